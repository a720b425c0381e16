//! The copies of all disks together, which are like a snapshot of the cluster. Nodes make their
//! copies at different moments, and seats may move in between.

use std::collections::BTreeSet;

use quoit_ring::{NodeId, ShardCount};
use quoit_simulated_cluster::{SimulatedCluster, ids_of, index_of};
use quoit_storage::store::Reader;
use quoit_storage::version::SiblingSet;

use super::World;
use super::floors::set_of;

impl World {
    /// Checks that a restore would find all data in the copies. Does nothing unless each member has
    /// a copy of its disk that was made after the load.
    pub(super) fn check_copies(&mut self, cluster: &SimulatedCluster, keys: &BTreeSet<(u32, u32)>) {
        let Some(readers) = self.copies_after_load(cluster) else { return };
        for &(table, key) in keys {
            let stored = self.stored_key(table, key).expect("the cluster has a record");
            let placement = self.tables.placement(table);
            let copied = readers.iter().map(|shards| {
                let shard = ShardCount::at_most(shards.len()).shard_of(stored.token());
                shards[shard.index()].for_placement(placement)
            });
            let copied: Vec<SiblingSet> =
                copied.filter_map(|reader| set_of(&reader.read(&stored))).collect();
            let present = self.found(cluster, table, key).into_iter();
            let present = present.filter_map(|(_, found)| set_of(&found));
            let mut dots = present.flat_map(|set| set.versions().to_vec()).map(|it| it.dot);
            let lost = dots.find(|dot| !copied.iter().any(|set| set.holds(*dot)));
            self.checks.acknowledged.expect(lost.is_none(), || {
                format!("the copies of all disks lack {lost:?} of key {key} in table {table}")
            });
        }
    }

    /// The stores in the copies of all members; `None` if a member has no copy that was made after
    /// the load.
    fn copies_after_load(&self, cluster: &SimulatedCluster) -> Option<Vec<Vec<Reader>>> {
        let last_ms = self.schedule.operations.last().map_or(0, |operation| operation.at_ms);
        let load_ended_us = self.begun_us + last_ms * 1_000;
        let reader = |node: NodeId| {
            let at = index_of(node);
            let copy =
                self.histories[at].copy.as_ref().filter(|copy| copy.made_us > load_ended_us)?;
            let opened = copy.data.open(&cluster.machines[at]);
            Some(opened.expect("the copy of an intact disk can be opened"))
        };
        ids_of(self.record.as_ref()?).into_iter().map(reader).collect()
    }
}
