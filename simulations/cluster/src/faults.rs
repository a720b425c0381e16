//! Faults of processes, connections, clocks and disks.
//!
//! Failing operations of a disk and damaged data need no help from the cluster: see the methods of
//! the parts of a [`Store`](crate::Store).

use crate::events::{Event, Task};
use crate::{At, SimulatedCluster, Watcher};

/// Maximum time until a machine loses its power after [`Fault::Tear`], if its disk has too little to do.
const TEAR_US_MAX: u64 = 200_000;
/// Maximum time until a node notices [`Fault::Break`].
const BREAK_NOTICED_US: u64 = 50_000;

/// Something that goes wrong. Faults that are *counted* last until each [`inject`](SimulatedCluster::inject) has had its
/// [`heal`](SimulatedCluster::heal), so they may overlap.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "the variants explain their fields")]
pub enum Fault {
    /// A process ends, if it runs. With `power`, its machine also loses what was not synced.
    Crash { node: usize, power: bool },
    /// A machine loses its power in the middle of a commit or flush, after this number of operations of its disk. At the
    /// latest, that happens when the fault is healed.
    Tear { node: usize, operations: u64 },
    /// A process does nothing for this time, or until the fault is healed. Its connections stay open.
    Pause { node: usize, for_us: u64 },
    /// Messages from one node to another wait, until their connection times out. Counted.
    Block { from: usize, to: usize },
    /// The connections of two nodes break. Each node notices that a little later, and connects again.
    Break { one: usize, two: usize },
    /// Like `Break`, but both nodes notice at once.
    Disconnect { one: usize, two: usize },
    /// Messages between two nodes take longer.
    Slow { one: usize, two: usize, more_us: u64 },
    /// Merges and accepted states that `to` has already applied arrive again.
    Echo { from: usize, to: usize },
    /// No client can reach a node. Counted.
    CutClients { node: usize },
    /// The wall clock is off by this time, beside the offset in the layout.
    JumpClock { node: usize, by_ms: i64 },
    /// The wall clock is off by this time in every other period of 10 ms.
    StrobeClock { node: usize, by_ms: i64 },
    /// Syncs take longer.
    SlowDisk { node: usize, more_us: u64 },
    /// Each read of a shard's disk, and each write, takes this time. Reads wait for each other, and so do writes.
    WeakDisk { node: usize, request_us: u64 },
    /// The saving of each document, such as the cluster record, takes longer. The log is not concerned.
    SlowDocuments { node: usize, more_us: u64 },
    /// A process needs this time for each message and each other task, and they wait for each other.
    SlowProcessor { node: usize, event_us: u64 },
    /// Commits do not return. Counted.
    HangDisk { node: usize },
    /// The data directory of a shard, which is one of several, fails. The shard stops soon, and is stopped at each start. A machine
    /// has one such fault at a time. After its end, the node needs a restart.
    FailDirectory { at: At },
    /// On all machines, some reads are held up while the store changes. Counted.
    SlowReads,
}

impl SimulatedCluster {
    /// Begins a fault.
    pub fn inject(&mut self, fault: Fault, watcher: &mut dyn Watcher) {
        match fault {
            Fault::Crash { node, power } => {
                if self.machines[node].process.is_some() {
                    self.crash(node, power, watcher);
                }
            }
            Fault::Tear { node, operations } => {
                let machine = &mut self.machines[node];
                if machine.process.is_some() {
                    machine.tears = true;
                    let struck = operations as usize % machine.stores.len();
                    machine.stores[struck].disk.crash_after_operations(operations);
                    self.schedule_task(TEAR_US_MAX, self.first_of(node), Task::Tear);
                }
            }
            Fault::Pause { node, for_us } => self.pause(node, for_us),
            Fault::Block { from, to } => self.block(from, to),
            Fault::Break { one, two } => {
                let ways = self.network.ways(one, two).chain(self.network.ways(two, one));
                // Of several shards, some keep their connections.
                let spared = (self.machines[one].stores.len() > 1).then_some(self.time_us % 3);
                for way in ways.filter(|way| Some(way.shard as u64 % 3) != spared) {
                    self.cut(way, BREAK_NOTICED_US);
                }
            }
            Fault::Disconnect { one, two } => {
                let ways = self.network.ways(one, two).chain(self.network.ways(two, one));
                ways.for_each(|way| self.disconnect(way));
            }
            Fault::Slow { one, two, more_us } => self.network.slow(one, two, more_us),
            Fault::Echo { from, to } => self.echo(from, to),
            Fault::CutClients { node } => {
                self.machines[node].client_cuts += 1;
                self.break_clients(node);
            }
            Fault::JumpClock { node, by_ms } => self.machines[node].jumped_ms = by_ms,
            Fault::StrobeClock { node, by_ms } => self.machines[node].strobe_ms = by_ms,
            Fault::SlowDisk { node, more_us } => self.machines[node].more_sync_us = more_us,
            Fault::WeakDisk { node, request_us } => self.machines[node].request_us = request_us,
            Fault::SlowDocuments { node, more_us } => self.machines[node].document_us = more_us,
            Fault::SlowProcessor { node, event_us } => self.machines[node].event_us = event_us,
            Fault::HangDisk { node } => self.machines[node].hangs += 1,
            Fault::FailDirectory { at } => self.fail_directory(at),
            Fault::SlowReads => self.slow_reads += 1,
        }
    }

    /// Ends a fault. A process that has ended stays down until it is [started](Self::start).
    pub fn heal(&mut self, fault: Fault, watcher: &mut dyn Watcher) {
        match fault {
            Fault::Crash { .. }
            | Fault::Break { .. }
            | Fault::Disconnect { .. }
            | Fault::Echo { .. } => {}
            Fault::Tear { node, .. } => self.tear(node, watcher),
            Fault::Pause { node, .. } => {
                self.machines[node].paused_until_us = self.time_us;
                self.wake(node, watcher);
            }
            Fault::Block { from, to } => self.unblock(from, to),
            Fault::Slow { one, two, .. } => self.network.slow(one, two, 0),
            Fault::CutClients { node } => self.machines[node].client_cuts -= 1,
            Fault::JumpClock { node, .. } => self.machines[node].jumped_ms = 0,
            Fault::StrobeClock { node, .. } => self.machines[node].strobe_ms = 0,
            Fault::SlowDisk { node, .. } => self.machines[node].more_sync_us = 0,
            Fault::WeakDisk { node, .. } => self.machines[node].request_us = 0,
            Fault::SlowDocuments { node, .. } => self.machines[node].document_us = 0,
            Fault::SlowProcessor { node, .. } => self.machines[node].event_us = 0,
            Fault::HangDisk { node } => self.machines[node].hangs -= 1,
            Fault::FailDirectory { at } => self.machines[at.node].failed = None,
            Fault::SlowReads => self.slow_reads -= 1,
        }
    }

    /// Pauses a process. A longer pause that is in progress continues.
    fn pause(&mut self, node: usize, for_us: u64) {
        let until_us = self.time_us + for_us;
        let machine = &mut self.machines[node];
        if machine.process.is_some() && until_us > machine.paused_until_us {
            machine.paused_until_us = until_us;
            self.queue.push(until_us, Event::Wake { node: node as u16 });
        }
    }

    /// Cuts the power of a machine, if a [`Fault::Tear`] is waiting there.
    pub(crate) fn tear(&mut self, node: usize, watcher: &mut dyn Watcher) {
        if std::mem::take(&mut self.machines[node].tears) && self.machines[node].process.is_some() {
            self.crash(node, true, watcher);
        }
    }
}
