//! Restores tables of volumes. The merge delivers their pieces as the rows of the table; this module finds their catalog and cuts in the
//! folders.

use std::sync::Arc;

use quoit_cli::CommandError;
use quoit_client::Client;
use quoit_nbd::{failure, volumes_of};
use quoit_ring::Table;
use quoit_volumes::{Restoration, Volumes};

use super::Contents;

/// Begins the restore of a table, if it holds volumes. The volume with the name of the old table gets that of the new one.
pub(super) async fn begin(
    client: &Client,
    contents: &Contents,
    (was, target): (&Table, &quoit_client::Table),
    is_exact: bool,
) -> Result<Option<Arc<Restoration>>, CommandError> {
    if !was.has_volumes {
        return Ok(None);
    }
    let source = Volumes::new(contents.frozen(), was.id, &contents.record);
    let begun = Restoration::begin(
        &source,
        volumes_of(client, target),
        (&was.name, target.name()),
        is_exact,
    )
    .await;
    Ok(Some(Arc::new(begun.map_err(failure)?)))
}
