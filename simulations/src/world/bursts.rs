//! Keeps the nodes busy. Background work keeps to its share of time only while clients are active, and the planned load
//! is too light for that.

use quoit_core::Event as CoreEvent;
use quoit_protocol::{Get, Head, Seen};
use quoit_ring::{ConfigurationNumber, HybridTime, TableId, VnodeIndex};

use super::World;
use super::events::Event;
use super::operator::OPERATOR;
use crate::workloads;

/// Number of requests after which a node counts as busy for a second.
const REQUESTS: usize = 8;
/// Time between two bursts.
const INTERVAL_US: u64 = 900_000;

impl World {
    /// Sends each node a burst of reads, and plans the next burst while the load lasts. No table has the id of these
    /// reads, so they are refused at once, and cost the run little.
    pub(super) fn burst(&mut self) {
        let head = Head {
            table: TableId(u32::MAX),
            vnode: VnodeIndex(0),
            configuration: ConfigurationNumber(0),
            time: HybridTime::ZERO,
            deadline_ms: 1,
            level: None,
            trace: None,
        };
        let get = Get { head, key: workloads::key(0), at_least: Seen::default() };
        (0..REQUESTS).for_each(|_| self.ask_all_nodes(&get));
        let end_ms = self.schedule.operations.last().map_or(0, |last| last.at_ms);
        if self.time_us < self.begun_us + end_ms * 1_000 {
            self.queue.push(self.time_us + INTERVAL_US, Event::Burst);
        }
    }

    /// Sends a read to all running nodes, and ignores the answers.
    pub(super) fn ask_all_nodes(&mut self, get: &Get) {
        for node in 0..self.machines.len() {
            // The answer belongs to no command of the operator.
            let (connection, request, rights) = (OPERATOR, 0, self.rights.clone());
            self.notify(
                node,
                CoreEvent::Client { connection, request, message: get.clone().into(), rights },
            );
        }
    }
}
