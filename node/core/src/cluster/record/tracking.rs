//! The changes of feeds and indexes that clients request.

use quoit_ring::tracking::TrackingChange;
use quoit_ring::{ClusterRecord, Epoch, Table, TableId, WallTime};

use super::change_result::ChangeResult;

/// The changes of a table's feed and indexes that a client has requested.
#[derive(Debug, Clone, Default)]
pub(super) struct TrackingRequest {
    pub(super) changes: Vec<TrackingChange>,
    /// The corrected clock when the request arrived.
    pub(super) time: WallTime,
    /// The epoch of the newest record at that time.
    pub(super) epoch: Epoch,
    /// The id that the next table was to get at that time.
    pub(super) table_id_next: Option<TableId>,
}

impl TrackingRequest {
    /// Whether the request begins a restore.
    pub(super) fn is_restore(&self) -> bool {
        self.changes.iter().any(|change| matches!(change, TrackingChange::Restore { .. }))
    }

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

    /// Whether a table has all that the changes ask for. One request may drop an index and create another one with its name.
    pub(super) fn is_met_by(&self, table: &Table) -> bool {
        self.changes.iter().enumerate().all(|(at, change)| match change {
            _ if self.changes[at + 1..].iter().any(|later| supersedes(later, change)) => true,
            TrackingChange::EnableFeed(options) => table.feed().is_some_and(|feed| {
                let lanes = table.tracking.as_ref().map(|tracking| tracking.lanes);
                feed.last.is_none()
                    && options.retention_ms.is_none_or(|it| it == feed.retention_ms)
                    && options.lanes.is_none_or(|it| Some(it) == lanes)
            }),
            TrackingChange::DisableFeed => table.feed().is_none_or(|feed| feed.last.is_some()),
            TrackingChange::CreateIndex(definition) => {
                table.index(&definition.name).is_some_and(|index| index.definition == *definition)
            }
            TrackingChange::DropIndex(name) => {
                table.index(name).is_none_or(|index| index.created > self.epoch)
            }
            TrackingChange::DiscardEvents => table
                .tracking
                .as_ref()
                .is_none_or(|tracking| Some(tracking.log) >= self.table_id_next),
            TrackingChange::EnableHistory { period_ms, .. } => {
                table.history().is_some_and(|history| history.period_ms == *period_ms)
            }
            TrackingChange::DisableHistory => table.history().is_none(),
            TrackingChange::Restore { call, .. } => {
                table.restore.as_ref().is_some_and(|it| it.call == *call)
            }
            TrackingChange::EndRestore { .. } => table.running_restore().is_none(),
        })
    }
}

/// Whether a later change of a request leaves no trace of an earlier one in the table.
fn supersedes(later: &TrackingChange, earlier: &TrackingChange) -> bool {
    use TrackingChange::{CreateIndex, DisableFeed, DropIndex, EnableFeed};
    match (earlier, later) {
        (CreateIndex(created), DropIndex(dropped)) => created.name == *dropped,
        (EnableFeed(_) | DisableFeed, EnableFeed(_) | DisableFeed) => true,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use quoit_ring::ConflictPolicy;
    use quoit_ring::tracking::{IndexDefinition, IndexField, IndexKind};

    use super::*;
    use crate::turn::bench::record;

    #[test]
    fn an_index_that_is_built_anew_is_not_dropped_but_one_that_is_created_again_is() {
        let mut record = record(1, Vec::new());
        record.tables[0].options.policy = ConflictPolicy::Register;
        let (table, field) = (record.tables[0].id, IndexField::Pointer("/a".to_owned()));
        let create =
            TrackingChange::CreateIndex(IndexDefinition::new("i", IndexKind::Global(field), None));
        let drop = TrackingChange::DropIndex("i".to_owned());
        record
            .change_tracking(table, std::slice::from_ref(&create), true, WallTime(0))
            .expect("it is valid");
        let request = TrackingRequest {
            changes: vec![drop.clone()],
            time: WallTime(0),
            epoch: record.epoch,
            table_id_next: Some(record.table_id_next),
        };
        record.epoch.0 += 1;
        record
            .change_tracking(table, &[TrackingChange::DiscardEvents], false, WallTime(0))
            .expect("it is valid");
        assert!(!request.is_met_by(&record.tables[0]));
        record.change_tracking(table, &[drop, create], false, WallTime(0)).expect("it is valid");
        assert!(request.is_met_by(&record.tables[0]));
    }
}
