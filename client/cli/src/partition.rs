//! `quoit delete --all-items`, and the note of a plain `quoit delete` that items stay.

use std::time::Duration;

use bytes::Bytes;
use quoit_admin::count_of;
use quoit_client::{ScanRange, Table};
use serde_json::json;

use crate::arguments::KeyArguments;
use crate::command;
use crate::failure::CommandError;
use crate::output::{Output, note};

/// Timeout of the search for items that stay. The deletion is done, so the search must not hold the command up.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(1);

/// Deletes all items of a partition key, and prints their number.
pub(crate) async fn delete(
    table: &Table,
    partition: Bytes,
    output: Output,
) -> Result<(), CommandError> {
    let deleted = table.delete_partition(partition).await.map_err(|failure| {
        let done = count_of(failure.deleted, "item");
        let error = CommandError::from(failure.error);
        match failure.deleted {
            0 => error,
            _ => {
                error.advised(&format!("{done} deleted before: run the command again to continue"))
            }
        }
    })?;
    output.tell(&json!({ "deleted": deleted }), &format!("deleted: {}", count_of(deleted, "item")))
}

/// Says so if a key has items with sort keys, which a deletion without a sort key has left.
pub(crate) async fn note_items_left(table: &Table, key: &KeyArguments) {
    let range = ScanRange { from: Bytes::from_static(&[0]), to: None, limit: Some(1) };
    let mut pages =
        table.clone().with_timeout(SEARCH_TIMEOUT).scan(key.written_key().partition, range);
    if let Ok(Some(_)) = pages.next().await {
        note(&format!(
            "the items of this key that have sort keys stay; to delete them: `{} delete {} --all-items`",
            command::client(),
            key.suggested()
        ));
    }
}
