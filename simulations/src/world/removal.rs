//! Gives up damaged entries of the tables, as the compaction thread of a real node does once its core agrees. That ends
//! damage which no write replaces, such as that of a key whose deletion the other replicas have garbage-collected.

use std::ops::Range;

use bytes::Bytes;
use quoit_ring::VnodeIndex;
use quoit_simulated_cluster::SimulatedCluster;
use quoit_storage::store::{is_held_by_others, vnodes_of};

use super::World;

impl World {
    /// Lets each damaged machine go on with the removal. Call it about once a second.
    pub(super) fn remove_damage(&mut self, cluster: &mut SimulatedCluster) {
        for node in 0..self.histories.len() {
            let only = |key: Bytes| key.clone()..[&key[..], &[0]].concat().into();
            let now = cluster.machines[node].now(cluster.time_us());
            let machine = &mut cluster.machines[node];
            let lost: Vec<Range<Bytes>> = machine.tables.damaged().into_iter().map(only).collect();
            let Some(process) = machine.process.as_mut().filter(|it| it.worker.is_idle()) else {
                continue;
            };
            if !lost.is_empty() && is_held_by_others(&lost) && process.core.may_give_up(&lost, now)
            {
                self.cut_out(cluster, node, &lost);
            }
        }
    }

    /// Takes the steps of `quoit_storage::store`'s module `loss`.
    fn cut_out(&mut self, cluster: &mut SimulatedCluster, node: usize, lost: &[Range<Bytes>]) {
        cluster.log(|| format!("n{} gives up {lost:?}", node + 1));
        let machine = &mut cluster.machines[node];
        let process = machine.process.as_mut().expect("the process runs");
        let (life, worker) = (process.life, &mut process.worker);
        worker.writer.distrust_ranges(lost);
        if let Ok(sequence) = worker.writer.begin_freeze() {
            let cut_out = || {
                machine.tables.cut_out_damage();
                Ok(())
            };
            // After a failure the damage stays, and is given up again.
            let _ = worker.maintainer.freeze(sequence, cut_out);
        }
        worker.writer.report_loss(lost);
        let vnodes: Vec<VnodeIndex> = vnodes_of(lost, self.genesis.vnodes).into_iter().collect();
        self.checks.dots.on_distrusted(life, &vnodes);
        self.on_distrusted(node, &vnodes);
    }
}
