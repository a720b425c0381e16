//! When nodes start and end, and what the checkers see then.

use quoit_ring::TableId;
use quoit_simulated_cluster::{self as simulated, Ending, SimulatedCluster};

use super::events::Event;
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
            self.plan_in(cluster, START_AGAIN_US, Event::Start { node });
        }
    }

    /// Forgets what the world knew of a node's earlier process.
    pub(super) fn begin_history(&mut self, cluster: &SimulatedCluster, node: usize) {
        let record = cluster.machines[node].running().core.record();
        self.histories[node].adopting = None;
        self.histories[node].recoveries = record.map_or(0, recovery::count);
    }

    /// Compares a store that was just opened with what it had reported as durable. After a disk was
    /// wiped or replaced there is nothing to compare with.
    pub(super) fn check_recovered(&mut self, cluster: &SimulatedCluster, node: usize) {
        self.forget_untrusted(cluster, node);
        let (history, process) = (&mut self.histories[node], cluster.machines[node].running());
        let is_disk_replaced = std::mem::take(&mut history.is_disk_replaced);
        if !is_disk_replaced {
            let policies = |table: TableId| self.tables.policy_of(table);
            self.checks.crashes.on_start(
                node,
                &process.worker.reader,
                &history.durable,
                history.is_damaged,
                policies,
                |key| process.worker.reader.floor_at(key.bytes()),
            );
            if !history.is_damaged {
                let now = |vnode| process.worker.reader.floor(vnode);
                self.checks.floors.on_start(node, &history.floors, now);
            }
        } else {
            history.durable.clear();
            history.floors.clear();
            self.checks.promises.on_disk_lost(node);
        }
        let may_go_back = self.schedule.expects_loss || is_disk_replaced;
        self.checks.records.on_start(node, process.core.epoch(), may_go_back);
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
        if history.standing != Standing::Gone {
            let has_others = self.may_lose_disk(cluster, node);
            self.on_loss(cluster, if has_others { Loss::Power } else { Loss::PowerWithoutOthers });
        }
    }
}
