//! Feeds and indexes in the changes of the cluster record.

use quoit_ring::tracking::TrackingChange;
use quoit_ring::{ClusterRecord, Table, TableId, WallTime};

use super::change_result::ChangeResult;

/// The changes of a table's feed and indexes that a client has requested.
#[derive(Debug, Clone, Default)]
pub(super) struct TrackingRequest {
    pub(super) changes: Vec<TrackingChange>,
    /// The corrected clock when the request arrived.
    pub(super) time: WallTime,
}

impl TrackingRequest {
    /// Makes the changes in the next record. `is_new` says that this record creates the table.
    pub(super) fn apply(
        &self,
        next: &mut ClusterRecord,
        table: TableId,
        is_new: bool,
    ) -> Result<(), ChangeResult> {
        let changed = next.change_tracking(table, &self.changes, is_new, self.time);
        changed.map_err(|error| ChangeResult::Invalid(error.to_string()))
    }

    /// Whether a table has all that the changes ask for.
    pub(super) fn is_met_by(&self, table: &Table) -> bool {
        self.changes.iter().all(|change| match change {
            TrackingChange::EnableFeed(options) => table.feed().is_some_and(|feed| {
                feed.last.is_none() && options.retention_ms.is_none_or(|it| it == feed.retention_ms)
            }),
            TrackingChange::DisableFeed => table.feed().is_none_or(|feed| feed.last.is_some()),
            TrackingChange::CreateIndex(definition) => {
                table.index(&definition.name).is_some_and(|index| index.definition == *definition)
            }
            TrackingChange::DropIndex(name) => table.index(name).is_none(),
        })
    }
}
