//! Gives up damaged entries of the tables, as the compaction thread of a real node does once its core agrees. That ends
//! damage which no write replaces, such as that of a key whose deletion the other replicas have garbage-collected.

use std::ops::Range;

use bytes::Bytes;
use quoit_ring::VnodeIndex;
use quoit_simulated_cluster::{At, SimulatedCluster};
use quoit_storage::store::{is_held_by_others, vnodes_of};

use super::World;

impl World {
    /// Lets each damaged machine go on with the removal. Call it about once a second.
    pub(super) fn remove_damage(&mut self, cluster: &mut SimulatedCluster) {
        for at in cluster.running_shards() {
            let only = |key: Bytes| key.clone()..[&key[..], &[0]].concat().into();
            let machine = &cluster.machines[at.node];
            let (now, store) = (machine.now(cluster.time_us()), &machine.stores[at.shard.index()]);
            let lost: Vec<Range<Bytes>> = store.tables.damaged().into_iter().map(only).collect();
            let shard = cluster.shard_mut(at);
            let is_possible =
                shard.worker.is_idle() && !lost.is_empty() && is_held_by_others(&lost);
            if is_possible && shard.core.may_give_up(&lost, now) {
                self.cut_out(cluster, at, &lost);
            }
        }
    }

    /// Takes the steps of `quoit_storage::store`'s module `loss`.
    fn cut_out(&mut self, cluster: &mut SimulatedCluster, at: At, lost: &[Range<Bytes>]) {
        cluster.log(|| format!("{at} gives up {lost:?}"));
        let tables = cluster.machines[at.node].stores[at.shard.index()].tables.clone();
        let shard = cluster.shard_mut(at);
        let (life, worker) = (shard.life, &mut shard.worker);
        worker.writer.distrust_ranges(lost);
        if let Ok(sequence) = worker.writer.begin_freeze() {
            let cut_out = || {
                tables.cut_out_damage();
                Ok(())
            };
            // After a failure the damage stays, and is given up again.
            let _ = worker.maintainer.freeze(sequence, cut_out);
        }
        worker.writer.report_loss(lost);
        let mut vnodes: Vec<VnodeIndex> =
            vnodes_of(lost, self.genesis.vnodes).into_iter().collect();
        vnodes.retain(|vnode| at.shard.has(*vnode, self.genesis.vnodes));
        self.checks.dots.on_distrusted(life, &vnodes);
        self.on_distrusted(at.node, &vnodes);
    }
}
