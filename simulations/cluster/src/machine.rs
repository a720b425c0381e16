//! A machine: its clocks, the stores of its shards, and the process that runs on it.

use std::collections::VecDeque;

use quoit_core::random::Random;
use quoit_core::{Instant, Now};
use quoit_ring::{ShardCount, ShardId, Token, WallTime};
use quoit_storage::store::BootId;
use quoit_storage::twin::disk::TwinDisk;
use quoit_storage::twin::engine::TwinTables;

use crate::events::Event;
use crate::{MachineLayout, Process, stream};

const MILLION: i128 = 1_000_000;

/// A machine, on which one node runs or not.
pub struct Machine {
    /// Place, clocks and speed. Changes of `store` hold from the next start on, and all others at once.
    pub layout: MachineLayout,
    /// The data of each shard, by its index.
    pub stores: Vec<Store>,
    /// `None` while the node does not run.
    pub process: Option<Process>,
    /// The part of the ring whose data directory has failed. Its shards are stopped.
    pub(crate) failed: Option<ShardId>,
    /// The correct wall clock time at which virtual time began.
    born: WallTime,
    /// The random stream of the disk's latency.
    pub(crate) latency: Random,
    /// Offset of the wall clock by faults.
    pub(crate) jumped_ms: i64,
    /// Offset that the wall clock has half of the time, during a strobe.
    pub(crate) strobe_ms: i64,
    /// Additional duration of an fsync on a slow disk.
    pub(crate) more_sync_us: u64,
    /// Duration of each request on a weak disk.
    pub(crate) request_us: u64,
    /// Additional duration of the saving of a document.
    pub(crate) document_us: u64,
    /// Duration of each event on a slow processor.
    pub(crate) event_us: u64,
    /// Until when the processor is busy with the last event.
    pub(crate) busy_until_us: u64,
    /// Number of faults that keep writes to the disk from returning.
    pub(crate) hangs: u32,
    /// Number of faults that keep clients away.
    pub(crate) client_cuts: u32,
    /// Whether the power fails during the next commit.
    pub(crate) tears: bool,
    pub(crate) paused_until_us: u64,
    /// Events that wait for the end of a pause or for a slow processor, in order.
    pub(crate) held: VecDeque<Event>,
    /// The messages of peers that wait for a slow processor. As in a real node, other events do not wait behind them.
    pub(crate) backlog: VecDeque<Event>,
    /// Whether the backlog has the next turn.
    is_turn_of_backlog: bool,
    pub(crate) starts: u64,
    /// A power failure changes this id, and a crash of the process does not.
    pub(crate) boot: BootId,
}

/// The data of one shard. Its clones share their contents.
#[derive(Clone)]
pub struct Store {
    /// The disk with the log and the documents.
    pub disk: TwinDisk,
    /// The sorted tables.
    pub tables: TwinTables,
}

/// A copy of all data of a machine.
pub struct DiskCopy {
    pub(crate) stores: Vec<Store>,
}

impl Clone for DiskCopy {
    fn clone(&self) -> Self {
        // Clones of the stores would share their contents.
        Self { stores: self.stores.iter().map(Store::copy).collect() }
    }
}

impl DiskCopy {
    /// The number of shards in the copy.
    pub fn count(&self) -> ShardCount {
        ShardCount::at_most(self.stores.len())
    }
}

impl Store {
    fn copy(&self) -> Self {
        Self { disk: self.disk.copy(), tables: self.tables.copy() }
    }

    fn restore(&mut self, copy: Self) {
        self.disk.restore(&copy.disk);
        self.disk.crash();
        self.tables = copy.tables;
    }

    fn wipe(&mut self) {
        for path in self.disk.paths() {
            self.disk.lose(&path);
        }
        self.tables = TwinTables::new();
    }
}

impl Machine {
    pub(crate) fn new(layout: MachineLayout, born: WallTime, seed: u64, at: usize) -> Self {
        let disk = TwinDisk::new(stream(seed, "disk", at as u64).draw());
        Self {
            layout,
            stores: vec![Store { disk, tables: TwinTables::new() }],
            process: None,
            failed: None,
            born,
            latency: stream(seed, "latency", at as u64),
            jumped_ms: 0,
            strobe_ms: 0,
            more_sync_us: 0,
            request_us: 0,
            document_us: 0,
            event_us: 0,
            busy_until_us: 0,
            hangs: 0,
            client_cuts: 0,
            tears: false,
            paused_until_us: 0,
            held: VecDeque::new(),
            backlog: VecDeque::new(),
            is_turn_of_backlog: false,
            starts: 0,
            boot: BootId(1),
        }
    }

    /// Takes the next event that waits, from both queues in turn.
    pub(crate) fn take_waiting(&mut self) -> Option<Event> {
        self.is_turn_of_backlog = !self.is_turn_of_backlog;
        if self.is_turn_of_backlog {
            self.backlog.pop_front().or_else(|| self.held.pop_front())
        } else {
            self.held.pop_front().or_else(|| self.backlog.pop_front())
        }
    }

    /// Number of attempts to start the node.
    pub fn starts(&self) -> u64 {
        self.starts
    }

    /// The number of shards that the machine has data for.
    pub fn count(&self) -> ShardCount {
        ShardCount::at_most(self.stores.len())
    }

    /// The data of the shard that has the keys with a token.
    pub fn store_of(&self, token: Token) -> &Store {
        &self.stores[self.count().shard_of(token).index()]
    }

    /// The shards whose data directory has failed. After a split, both parts are in the same directory.
    pub fn failed_shards(&self) -> Vec<ShardId> {
        let is_in = |shard: &ShardId| {
            self.failed
                .is_some_and(|it| it.count() <= shard.count() && shard.parent(it.count()) == it)
        };
        self.count().all().filter(is_in).collect()
    }

    /// Whether requests wait for a storage thread.
    pub fn is_behind(&self) -> bool {
        self.process.iter().flat_map(|it| &it.shards).any(|shard| shard.worker.is_behind())
    }

    /// Whether a store accepts no more writes, so that the node needs a restart.
    pub fn has_failed(&self) -> bool {
        self.process.iter().flat_map(|it| &it.shards).any(|shard| shard.worker.has_failed())
    }

    /// Gives each of `count` shards a copy of the store that has its keys. The node must not run.
    pub fn split(&mut self, count: ShardCount) {
        let copy = |shard: ShardId| self.store_of(shard.first_token()).copy();
        self.stores = count.all().map(copy).collect();
    }

    /// The clocks of the machine at a time of the cluster. The monotonic clock drifts but never runs backwards. The wall
    /// clock also jumps.
    pub fn now(&self, at_us: u64) -> Now {
        let drifted = at_us as i128 * (MILLION + self.layout.drift_ppm as i128) / MILLION;
        let local_us = u64::try_from(drifted).expect("time is positive");
        let strobe_ms = if (at_us / 10_000).is_multiple_of(2) { 0 } else { self.strobe_ms };
        let off_ms = self.layout.offset_ms + self.jumped_ms + strobe_ms;
        let wall = (self.born.0 + local_us / 1_000).saturating_add_signed(off_ms);
        Now { instant: Instant(local_us), wall: WallTime(wall) }
    }

    /// The time of the cluster at which the monotonic clock shows `instant`, rounded up: a tick must not come before its
    /// deadline.
    pub(crate) fn when(&self, instant: Instant) -> u64 {
        let rate = MILLION + self.layout.drift_ppm as i128;
        let at_us = (instant.0 as i128 * MILLION + rate - 1) / rate;
        u64::try_from(at_us).unwrap_or(u64::MAX)
    }

    /// Copies all data of the machine. The node may run.
    pub fn copy(&self) -> DiskCopy {
        DiskCopy { stores: self.stores.iter().map(Store::copy).collect() }
    }

    /// Replaces all data by a copy. What was not synced when the copy was made may be missing.
    ///
    /// # Panics
    /// The node runs.
    pub fn restore(&mut self, copy: DiskCopy) {
        assert!(self.process.is_none(), "the disk of a running node is replaced");
        if copy.count() != self.count() {
            self.split(copy.count());
        }
        self.stores.iter_mut().zip(copy.stores).for_each(|(store, copy)| store.restore(copy));
    }

    /// Replaces the data of one shard by that in a copy with as many shards, or else deletes it. The others keep their data.
    ///
    /// # Panics
    /// The node runs.
    pub fn lose_shard(&mut self, index: usize, copy: Option<DiskCopy>) {
        assert!(self.process.is_none(), "the disk of a running node is replaced");
        match copy.filter(|copy| copy.count() == self.count()) {
            Some(mut copy) => self.stores[index].restore(copy.stores.swap_remove(index)),
            None => self.stores[index].wipe(),
        }
    }

    /// Deletes all data.
    ///
    /// # Panics
    /// The node runs.
    pub fn wipe(&mut self) {
        assert!(self.process.is_none(), "the disk of a running node is wiped");
        self.stores.truncate(1);
        self.stores[0].wipe();
    }

    /// The process of a node that is known to run.
    ///
    /// # Panics
    /// The node does not run.
    pub fn running(&self) -> &Process {
        self.process.as_ref().expect("the process runs")
    }

    /// Like [`Machine::running`], for changes.
    pub fn running_mut(&mut self) -> &mut Process {
        self.process.as_mut().expect("the process runs")
    }
}
