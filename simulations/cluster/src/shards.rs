//! What the driver of a node does for its shards: carries their letters, splits them, and stops those of a failed directory.

use quoit_core::{Event as CoreEvent, Letter};
use quoit_ring::{ShardCount, ShardId};

use crate::events::Task;
use crate::trace::beginning;
use crate::{At, Shard, SimulatedCluster, Watcher};

/// Maximum delay of most letters.
const LETTER_US_MAX: u64 = 100;
/// One letter of this many waits for a busy thread: usually, and while reads are held up.
const LATE_ONE_IN: (u64, u64) = (64, 16);
/// Maximum delay of such a letter: usually, and while reads are held up.
const LATE_US_MAX: (u64, u64) = (5_000, 1_500_000);
/// Maximum time until a node that is to split has stopped.
const STOP_US_MAX: u64 = 300_000;
/// Maximum time until a node notices that a data directory has failed.
const FAILURE_NOTICED_US: u64 = 1_000_000;

/// What a shard is told when its data directory has failed.
pub(crate) fn disk_failed() -> CoreEvent {
    CoreEvent::DiskFailed { reason: "a data directory has failed".to_owned() }
}

impl SimulatedCluster {
    /// A shard that is known to run.
    ///
    /// # Panics
    /// The node does not run.
    pub fn shard(&self, at: At) -> &Shard {
        &self.machines[at.node].running().shards[at.shard.index()]
    }

    /// Like [`SimulatedCluster::shard`], for changes.
    pub fn shard_mut(&mut self, at: At) -> &mut Shard {
        &mut self.machines[at.node].running_mut().shards[at.shard.index()]
    }

    /// The shards of a machine. Its node need not run.
    pub fn shards_of(&self, node: usize) -> impl Iterator<Item = At> + use<> {
        self.machines[node].count().all().map(move |shard| At { node, shard })
    }

    /// The shards of all nodes that run.
    pub fn running_shards(&self) -> Vec<At> {
        self.running_nodes().into_iter().flat_map(|node| self.shards_of(node)).collect()
    }

    /// The shard that acts for the node on a machine.
    pub fn first_of(&self, node: usize) -> At {
        At { node, shard: self.machines[node].count().first() }
    }

    pub(crate) fn send_letter(&mut self, from: At, to: ShardId, letter: Box<Letter>) {
        let of = |(usual, slow)| if self.slow_reads == 0 { usual } else { slow };
        let (one_in, late_us) = (of(LATE_ONE_IN), of(LATE_US_MAX));
        let random = &mut self.machines[from.node].latency;
        let delay_us_max = if random.below(one_in) == 0 { late_us } else { LETTER_US_MAX };
        let (now_us, delay_us) = (self.time_us, random.below(delay_us_max));
        let last_us = &mut self.shard_mut(from).letters_us[to.index()];
        *last_us = (now_us + delay_us).max(*last_us);
        let (delay_us, to) = (*last_us - now_us, At { shard: to, ..from });
        self.log(|| beginning(format_args!("{from} -> {to} {letter:?}")));
        self.schedule_task(delay_us, to, Task::Event(Box::new(CoreEvent::Letter(letter))));
    }

    pub(crate) fn fail_directory(&mut self, at: At) {
        let machine = &mut self.machines[at.node];
        machine.failed = Some(at.shard);
        let delay_us = machine.latency.below(FAILURE_NOTICED_US);
        self.schedule_task(delay_us, at, Task::Event(Box::new(disk_failed())));
    }

    /// Has a running node split soon.
    pub(crate) fn split_soon(&mut self, node: usize, count: ShardCount) {
        let machine = &mut self.machines[node];
        let before = machine.running().splits_into;
        machine.running_mut().splits_into = before.max(count);
        if before == machine.count() {
            let delay_us = machine.latency.below(STOP_US_MAX);
            self.schedule_task(delay_us, self.first_of(node), Task::Split);
        }
    }

    /// Ends a process, and gives each new shard a copy of the store that had its keys. A real node first finishes its operations,
    /// but may be killed meanwhile.
    pub(crate) fn split(&mut self, node: usize, watcher: &mut dyn Watcher) {
        let count = self.machines[node].running().splits_into;
        self.log(|| format!("n{} splits into {count} shards", node + 1));
        let has_failed = self.machines[node].has_failed();
        // What a failed sync has left in the page cache would not reach the copies.
        self.crash(node, has_failed, watcher);
        self.machines[node].split(count);
        watcher.on_split(self, node);
    }
}
