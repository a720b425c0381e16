//! Invariant 22: a table disappears only by a drop that was requested while this table existed. A
//! drop that is decided late never removes a later table of the same name. Table ids are never used
//! again, and an alteration changes only what may be altered. N changes only by a rescaling, and a name only by a renaming.

use std::collections::{BTreeMap, BTreeSet};

use quoit_ring::{ClusterRecord, Epoch, Renaming, Table, TableAlteration, TableId, TableOptions};

use super::Verdict;

#[derive(Default)]
pub(crate) struct Tables {
    pub(crate) verdict: Verdict,
    epoch: Epoch,
    /// Number of recoveries in the newest record.
    recoveries: usize,
    /// The tables of the newest cluster record.
    current: BTreeMap<TableId, Table>,
    /// Tables that have disappeared.
    dropped: BTreeSet<TableId>,
    /// Tables that some client has asked to drop.
    requested: BTreeSet<TableId>,
    /// The names that some client has asked to give to tables.
    names: BTreeSet<(TableId, String)>,
}

impl Tables {
    /// Records a request to drop a table.
    pub(crate) fn on_drop(&mut self, table: TableId) {
        self.requested.insert(table);
    }

    /// Records a request to rename a table.
    pub(crate) fn on_renaming(&mut self, renaming: &Renaming) {
        self.names.insert((renaming.table, renaming.stored_name()));
    }

    /// Checks a record that a node adopts. Records that are not newer than the last one are
    /// ignored.
    pub(crate) fn on_record(&mut self, record: &ClusterRecord) {
        if record.epoch <= self.epoch {
            return;
        }
        self.epoch = record.epoch;
        let now: BTreeMap<TableId, Table> =
            record.visible_tables().map(|table| (table.id, table.clone())).collect();
        let recoveries = record.layout.as_ref().map_or(0, |layout| layout.recovered.len());
        if std::mem::replace(&mut self.recoveries, recoveries) != recoveries {
            // Creations and drops that only the lost voters knew are undone.
            self.dropped.retain(|id| !now.contains_key(id));
            self.current.clear();
        }
        for id in now.keys() {
            self.verdict.expect(!self.dropped.contains(id), || format!("{id:?} is there again"));
        }
        for (id, before) in std::mem::replace(&mut self.current, now) {
            let name = &before.name;
            if let Some(now) = self.current.get(&id) {
                let TableOptions { replication, .. } =
                    if now.is_rescaled { now } else { &before }.options;
                let allowed = TableOptions { replication, ..before.options.clone() };
                let is_named = now.name == *name || self.names.contains(&(id, now.name.clone()));
                let is_kept = is_named && TableAlteration::reaches(&allowed, &now.options);
                self.verdict.expect(is_kept, || format!("{before:?} has become {now:?}"));
                continue;
            }
            self.dropped.insert(id);
            self.verdict.expect(self.requested.contains(&id), || {
                format!("{:?}: {id:?} ({name}) is gone, and no drop had found it", self.epoch)
            });
        }
    }
}
