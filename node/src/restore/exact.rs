//! `--exact`: deletes the keys that are not in the snapshot, and spares those that were written after the restore began.
//!
//! The beginning is a hybrid time of the nodes, because that may be far ahead of all clocks. In `register` tables, the time
//! of a value does not tell when it was written: a round may write it again under a later ballot. So these tables are
//! cleared first, before any row is restored, and without regard to times.

use futures_util::future::join_all;
use quoit_cli::CommandError;
use quoit_client::objects::{Bucket, Condition};
use quoit_client::{Client, ConflictPolicy, HybridTime, Key, Table};

/// The greatest hybrid time of the nodes. No write that was acknowledged before is later, unless only nodes have it that
/// do not answer.
pub(super) async fn beginning(client: &Client) -> Result<HybridTime, CommandError> {
    let record = client.refresh_record().await?;
    let times = join_all(record.members.iter().map(|member| client.time_of(member.id))).await;
    times.into_iter().flatten().max().ok_or_else(|| {
        CommandError::NotDone("no node has told its time, and nothing was restored".to_owned())
    })
}

/// Whether the keys of a table are deleted before the rows are restored.
pub(super) fn is_cleared_first(table: &Table) -> bool {
    table.definition().options.policy == ConflictPolicy::Register
}

/// Deletes the keys that `is_wanted` refuses, unless they are known to be written after `began`. Returns the number of
/// deleted keys.
pub(super) async fn delete_others(
    client: &Client,
    table: &Table,
    began: HybridTime,
    is_wanted: &mut dyn FnMut(&Key) -> Result<bool, CommandError>,
) -> Result<u64, CommandError> {
    // The client's cluster record may be older than the table.
    let _ = client.refresh_record().await;
    let (mut pages, mut deleted, bucket) =
        (table.export(), 0, Bucket::try_from(table.clone()).ok());
    let incomplete = |error: CommandError| {
        error.prefixed(table.name()).advised("some keys that are not in the snapshot may remain")
    };
    while let Some(items) = pages.next().await.map_err(|error| incomplete(error.into()))? {
        for item in items {
            let is_newer = item.siblings.iter().any(|value| value.written > began);
            if (is_newer && !is_cleared_first(table)) || is_wanted(&item.key)? {
                continue;
            }
            if let Some(bucket) = &bucket {
                let key = String::from_utf8_lossy(&item.key.partition);
                let gone = bucket.delete(&key, &Condition::default()).await;
                gone.map_err(|error| incomplete(error.into()))?;
            } else {
                let policy = table.definition().options.policy;
                let context =
                    if policy.keeps_one() { Default::default() } else { item.context.clone() };
                let gone = table.delete(&item.key, &context).await;
                gone.map_err(|error| incomplete(error.into()))?;
            }
            deleted += 1;
        }
    }
    Ok(deleted)
}
