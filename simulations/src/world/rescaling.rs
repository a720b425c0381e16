//! Changes of a table's N: what the operator sends, and what must be true of the stores afterwards (invariants 12 and 24).

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use quoit_protocol::members::MembersChange;
use quoit_ring::{ClusterRecord, NodeId, Replicas};
use quoit_simulated_cluster::{SimulatedCluster, node_id};
use quoit_storage::layout::StoredKey;
use quoit_storage::store::{LabelSearch, Reader};

use super::World;
use crate::features::Feature;
use crate::plan::PlannedTable;

impl World {
    /// The next request for a change of N: its staging, or the start of what is staged. `None` if the table does not exist.
    pub(super) fn rescaling_request(
        &self,
        table: PlannedTable,
        replicas: u8,
        is_uneven: bool,
    ) -> Option<MembersChange> {
        let record = self.record.as_ref()?;
        let staged = record.layout.as_ref().map(|layout| layout.staged_replicas());
        if let Some(staged) = staged.filter(|staged| !staged.is_empty()) {
            return Some(MembersChange::Rescale(staged));
        }
        let table = record.table(&table.name())?;
        let mut most = replicas.min(record.members.len() as u8);
        // Most runs should change something.
        if most == table.replicas_max() && !is_uneven {
            most = if most > 1 { most - 1 } else { 2 };
        }
        let names = record.datacenters().into_iter().filter(|_| is_uneven && record.is_separate());
        let numbers = [most, most.div_ceil(2)].into_iter().cycle();
        let datacenters = names.map(str::to_owned).zip(numbers).collect();
        Some(MembersChange::StageReplicas(table.id, Replicas { most, datacenters }))
    }

    /// Follows the rescaled table of the newest record.
    pub(super) fn note_rescaling(&mut self, cluster: &mut SimulatedCluster) {
        let Some(record) = self.record.as_deref() else { return };
        self.tables.follow_placements(record);
        let Some(rescaling) = record.rescaling() else { return };
        if rescaling.taken.iter().any(|taken| *taken > 0) {
            self.tally.features.insert(Feature::Rescaling);
        }
        // With fewer replicas, the table may not survive a loss whose traces are still there.
        if let Some(table) = self.tables.number_of(rescaling.table) {
            self.expose_to_earlier_losses(cluster, table);
        }
    }

    /// Checks that every key has the placement of its table as its label, and that former replicas of rescaled tables have
    /// deleted their keys. Damage may hide keys from a node, so damaged disks are left out.
    pub(super) fn check_labels(&mut self, cluster: &SimulatedCluster) {
        let Some(record) = self.record.as_deref() else { return };
        for (at, machine) in cluster.machines.iter().enumerate() {
            let (Some(process), false) = (&machine.process, self.histories[at].is_damaged) else {
                continue;
            };
            // An older copy of a disk, or a seat that a former owner gets again, brings keys that no step deletes.
            let may_have_others =
                self.histories[at].has_lost_data() || self.schedule.membership.changes_members();
            let mut readers = process.shards.iter().map(|shard| &shard.worker.reader);
            let wrong = readers.find_map(|it| wrong_key(it, record, node_id(at), !may_have_others));
            self.checks.moves.expect(wrong.is_none(), || {
                format!("n{} keeps {wrong:?} with a former label, or as no replica", at + 1)
            });
        }
    }
}

/// A key of a replica with a wrong label or, with `judges_others`, a key of a rescaled table on a node that is no replica.
fn wrong_key(
    reader: &Reader,
    record: &ClusterRecord,
    node: NodeId,
    judges_others: bool,
) -> Option<StoredKey> {
    let labels = record.tables.iter().map(|table| (table.id, table.placement()));
    let labels: Arc<BTreeMap<_, _>> = Arc::new(labels.collect());
    let find = |table: Option<_>| {
        let (mut from, mut keys) = (Some(Bytes::new()), Vec::new());
        while let Some(first) = from {
            let unwanted = table.into_iter().collect();
            let search = LabelSearch { from: first, to: None, labels: labels.clone(), unwanted };
            let found = reader.mislabelled(&search).unwrap_or_default();
            keys.extend(found.keys);
            from = found.until;
        }
        keys.into_iter()
    };
    let is_replica = |key: &StoredKey| {
        record.is_primary(node, record.vnodes.vnode_of(key.token()), labels[&key.table()])
    };
    let mut rescaled = record.tables.iter().filter(|table| judges_others && table.is_rescaled);
    find(None).find(is_replica).or_else(|| {
        rescaled
            .find_map(|it| find(Some(it.id)).find(|key| key.table() == it.id && !is_replica(key)))
    })
}
