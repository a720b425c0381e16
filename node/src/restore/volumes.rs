//! Restores tables of volumes. The merge delivers their pieces as the rows of the table; this module finds their catalog and cuts in the
//! folders.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quoit_admin::names_text;
use quoit_cli::{CommandError, Original, note};
use quoit_client::Client;
use quoit_nbd::{check_free, failure, volumes_of};
use quoit_ring::TableKind;
use quoit_ring::{Table, TableId};
use quoit_volumes::{Restoration, Volumes};

use super::Contents;
use super::coverage::Copies;
use super::report::Report;
use super::write::Target;

/// Removes the tables of volumes that lack copies, and returns a reason for each. A volume would show older data in place of a piece
/// that is left out, and an outdated catalog may name pieces that are gone.
pub(super) fn leave_out_short(tables: &mut Vec<Table>, copies: &Copies) -> Vec<String> {
    let short =
        tables.extract_if(.., |table| table.kind() == TableKind::Volumes && copies.may_lack(table));
    short
        .map(|it| format!("no volume of {} is restored, because copies are missing", it.name))
        .collect()
}

/// The names that the images of an old table get in the table `name`.
pub(super) async fn images(
    contents: &Contents,
    was: &Table,
    name: &str,
) -> Result<Vec<String>, CommandError> {
    let source = Volumes::new(contents.frozen(false), was.id, &contents.record);
    let renamed = |image: String| {
        if volume_of(&image) == was.name {
            image.replacen(&was.name, name, 1)
        } else if name == was.name {
            image
        } else {
            format!("{name}.{image}")
        }
    };
    Ok(source.images().await.map_err(failure)?.into_keys().map(renamed).collect())
}

/// Fails if a volume in another table has the name of one of these images. The name would mean two volumes.
pub(super) async fn check_names(
    client: &Client,
    images: &[String],
    table: &str,
) -> Result<(), CommandError> {
    for volume in BTreeSet::from_iter(images.iter().map(|image| volume_of(image))) {
        check_free(client, volume, table).await.map_err(|error| {
            error.advised(
                "nothing was restored: --table and --into give the restored volumes other names",
            )
        })?;
    }
    Ok(())
}

/// Fails if a volume is served whose table is to be replaced.
pub(super) async fn check_unused(
    client: &Client,
    originals: &[Original],
) -> Result<(), CommandError> {
    let present = originals.iter().filter_map(|it| it.present.as_ref());
    for table in present.filter(|it| it.definition().kind() == TableKind::Volumes) {
        volumes_of(client, table).check_all_unused().await.map_err(failure)?;
    }
    Ok(())
}

fn volume_of(image: &str) -> &str {
    image.split('@').next().unwrap_or(image)
}

/// Begins the restore of a table, if it holds volumes. The volume with the name of the old table gets that of the new one.
pub(super) async fn begin(
    client: &Client,
    contents: &Contents,
    was: &Table,
    target: &quoit_client::Table,
    name: &str,
) -> Result<Option<Arc<Restoration>>, CommandError> {
    if was.kind() != TableKind::Volumes {
        return Ok(None);
    }
    let source = Volumes::new(contents.frozen(false), was.id, &contents.record);
    let begun =
        Restoration::begin(&source, volumes_of(client, target), (&was.name, name), false).await;
    let begun = begun.map_err(failure)?;
    tokio::spawn(begun.heartbeat());
    if !begun.replaced().is_empty() {
        note(&format!(
            "when it ends, the restore replaces {}: to keep their present data, stop it and use --table and --into",
            names_text(begun.replaced())
        ));
    }
    Ok(Some(Arc::new(begun)))
}

/// Publishes the images of each table whose pieces are all restored. The report gets the reasons for the other tables.
pub(super) async fn publish(
    targets: &BTreeMap<TableId, Target>,
    allows_missing: bool,
    report: &mut Report,
) -> Result<(), CommandError> {
    let mut result = Ok(());
    for was in &report.tables {
        let Target { volumes: Some(volumes), name, .. } = &targets[&was.id] else {
            continue;
        };
        // A volume would show older data in place of a lost piece.
        if report.counts.lost_in.contains(&was.id) && !allows_missing {
            report.unpublished.push(format!(
                "no volume of {name} is restored, because the folders lack pieces: --allow-missing restores them with gaps"
            ));
            continue;
        }
        match volumes.finish().await {
            Ok(()) => {
                drop(report.images.insert(was.id, volumes.names().map(str::to_owned).collect()))
            }
            Err(error) => result = result.and(Err(failure(error).prefixed(name))),
        }
    }
    result
}

/// Frees the pieces that were copied for images that are not published.
pub(super) async fn abandon_unpublished(targets: &BTreeMap<TableId, Target>, report: &Report) {
    let unpublished = targets.iter().filter(|(id, _)| !report.images.contains_key(id));
    for volumes in unpublished.filter_map(|(_, target)| target.volumes.as_ref()) {
        // If this fails, a collection frees the pieces once the heartbeats have ended.
        let _ = volumes.abandon().await;
    }
}
