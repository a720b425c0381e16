//! Keeps the nodes busy. Background work keeps to its share of time only while clients are active, and the planned load
//! is too light for that.

use quoit_protocol::{Get, Head, Seen};
use quoit_ring::TableId;
use quoit_simulated_cluster::SimulatedCluster;

use super::World;
use super::operator::ask_all_nodes;
use crate::workloads;

/// Number of requests after which a node counts as busy for a second.
const REQUESTS: usize = 8;
/// Time between two bursts.
const INTERVAL_US: u64 = 900_000;

impl World {
    /// Sends each node a burst of reads, and plans the next burst while the load lasts. No table has the id of these
    /// reads, so they are refused at once, and cost the run little.
    pub(super) fn burst(&mut self, cluster: &mut SimulatedCluster) {
        let head = Head { deadline_ms: 1, ..Head::of(TableId(u32::MAX)) };
        let get = Get { head, key: workloads::key(0), at_least: Seen::default() };
        (0..REQUESTS).for_each(|_| ask_all_nodes(cluster, &get.clone().into()));
        let end_ms = self.schedule.operations.last().map_or(0, |last| last.at_ms);
        if cluster.time_us() < self.begun_us + end_ms * 1_000 {
            self.plan_in(cluster, INTERVAL_US, Self::burst);
        }
    }
}
