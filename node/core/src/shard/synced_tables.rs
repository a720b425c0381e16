//! The tables that the store syncs also with the durability `periodic`: the chunks of buckets, their fragments, and the pieces of
//! volumes. Manifests and cuts are always synced, and must not outlive this data in a power failure.

use std::collections::BTreeSet;

use quoit_ring::{ClusterRecord, Companion, Epoch, TableId};

use crate::event::{CoreTask, StorageRequest};
use crate::turn::Turn;

/// Whether a table is one of these.
pub(crate) fn is_synced(record: &ClusterRecord, table: TableId) -> bool {
    record.companion(table).is_some_and(|(_, companion)| companion >= Companion::Chunks)
}

/// The tables that the store was told to sync.
#[derive(Default)]
pub(crate) struct SyncedTables {
    /// The epoch of the record that `tables` follow.
    epoch: Option<Epoch>,
    tables: BTreeSet<TableId>,
}

impl SyncedTables {
    /// Follows the record in force. Call this before the node serves any write under that record.
    pub(crate) fn follow(&mut self, turn: &mut Turn<'_>) {
        let record = turn.cluster.consensus.current();
        let Some(record) = record.filter(|record| self.epoch != Some(record.epoch)) else { return };
        self.epoch = Some(record.epoch);
        let ids = record.tables.iter().map(|table| table.id);
        let tables = BTreeSet::from_iter(ids.filter(|id| is_synced(record, *id)));
        if tables != self.tables {
            self.tables = tables.clone();
            let request = StorageRequest::SyncTables(tables);
            turn.outbox.ask_storage_for_core(CoreTask::FireAndForget, request);
        }
    }
}
