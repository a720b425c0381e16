//! The tables that the store syncs also with the durability `periodic`: the chunks of buckets, and their fragments. A manifest is
//! always synced, and must not outlive its chunks in a power failure.

use std::collections::BTreeSet;

use quoit_ring::{Companion, Epoch, TableId};

use crate::event::{CoreTask, StorageRequest};
use crate::turn::Turn;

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
        let companions = record.buckets().flat_map(|bucket| {
            bucket.companions().filter(|it| *it >= Companion::Chunks).map(|it| it.of(bucket.id))
        });
        let tables = BTreeSet::from_iter(companions);
        if tables != self.tables {
            self.tables = tables.clone();
            let request = StorageRequest::SyncTables(tables);
            turn.outbox.ask_storage_for_core(CoreTask::FireAndForget, request);
        }
    }
}
