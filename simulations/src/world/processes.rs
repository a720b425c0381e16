//! When nodes start and end, and what the checkers see then.

use quoit_ring::TableId;
use quoit_simulated_cluster::{self as simulated, At, Ending, SimulatedCluster};
use quoit_storage::layout::token_of;

use super::exposure::Loss;
use super::history::Standing;
use super::{World, recovery};

/// Time until a node that could not start tries again.
const START_AGAIN_US: u64 = 500_000;

impl World {
    /// Starts a node, unless it is running or a fault keeps it down.
    pub(super) fn start(&mut self, cluster: &mut SimulatedCluster, node: usize) {
        let history = &self.histories[node];
        let runs = cluster.machines[node].process.is_some();
        if runs || history.down > 0 || history.standing != Standing::Inside {
            return;
        }
        if !self.fetch_record(cluster, node) {
            return;
        }
        if let Err(error) = cluster.start(node, self.genesis_of(node), self) {
            cluster.log(|| format!("n{} does not start: {error}", node + 1));
            self.tally.failed_starts += 1;
            self.start_in(cluster, node, START_AGAIN_US);
        } else {
            self.start_supervisor(cluster, node);
        }
    }

    pub(super) fn start_in(&mut self, cluster: &mut SimulatedCluster, node: usize, delay_us: u64) {
        self.plan_in(cluster, delay_us, move |world, cluster| world.start(cluster, node));
    }

    /// Forgets what the world knew of a node's earlier process.
    pub(super) fn begin_history(&mut self, cluster: &SimulatedCluster, node: usize) {
        let history = &mut self.histories[node];
        history.started_without = cluster.machines[node].failed_shards();
        for core in cluster.machines[node].running().cores() {
            history.recoveries.set(core.shard(), core.record().map_or(0, recovery::count));
        }
    }

    /// Compares the stores that were just opened with what they had reported as durable. After a disk was
    /// wiped or replaced there is nothing to compare with.
    pub(super) fn check_recovered(&mut self, cluster: &SimulatedCluster, node: usize) {
        self.forget_untrusted(cluster, node);
        let (history, process) = (&mut self.histories[node], cluster.machines[node].running());
        let replaced = std::mem::take(&mut history.replaced);
        for &shard in &replaced {
            history.durable.retain(|key, _| !shard.has_token(token_of(key)));
            history.floors.retain(|vnode, _| !shard.has(*vnode, self.genesis.vnodes));
            self.checks.promises.on_disk_lost(At { node, shard });
        }
        let tables = |table: TableId| {
            let placement = self.record.as_ref()?.table_by_id(table)?.placement();
            Some((self.tables.policy_of(table)?, placement))
        };
        self.checks.crashes.on_start(node, process, &history.durable, history.is_damaged, tables);
        if !history.is_damaged {
            let now = |vnode| process.of_vnode(vnode).worker.reader.floor(vnode);
            self.checks.floors.on_start(node, &history.floors, now);
        }
        for at in cluster.shards_of(node) {
            let is_replaced = replaced.iter().any(|it| it.has_token(at.shard.first_token()));
            let may_go_back = self.schedule.expects_loss || is_replaced;
            self.checks.records.on_start(at, cluster.shard(at).core.epoch(), may_go_back);
        }
    }

    /// Ends a process, if it runs. With `power` the machine also loses data that was not synced.
    pub(super) fn crash(&mut self, cluster: &mut SimulatedCluster, node: usize, power: bool) {
        cluster.inject(simulated::Fault::Crash { node, power }, self);
    }

    /// With periodic syncs, acknowledged writes may be lost when a process ends, also after a failed sync. The node must
    /// notice that and be refilled, as after the loss of its disk.
    pub(super) fn note_unsynced_loss(
        &mut self,
        cluster: &mut SimulatedCluster,
        node: usize,
        ending: Ending,
    ) {
        if self.schedule.periodic_ms == 0 || !(ending.power || ending.has_failed) {
            return;
        }
        let history = &mut self.histories[node];
        history.durable.clear();
        history.lost_data_us = Some(cluster.time_us());
        history.has_lost_unsynced = true;
        history.next_table_at_power_failure = history.next_table;
        if history.standing != Standing::Gone {
            let has_others = self.may_lose_disk(cluster, node);
            self.on_loss(cluster, if has_others { Loss::Power } else { Loss::PowerWithoutOthers });
        }
    }
}
