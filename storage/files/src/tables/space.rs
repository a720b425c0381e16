//! How the tables of one shard keep within the [budget](super::budget) of their file system.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use quoit_ring::TableId;
use quoit_storage::compaction::space_to_work;
use quoit_storage::disk::is_full;
use quoit_storage::engine::Room;

use super::budget::{Account, Balance, Budget, lock};
use super::failure::Failure;
use super::{Tables, TablesOptions};

/// Maximum age of the measurement by which writes are admitted. Other programs may take or free space meanwhile.
const MEASUREMENT_AGE_MAX: Duration = Duration::from_millis(100);
/// The free space is measured again after the size of a file divided by this was inserted.
const STEP_DIVISOR: u64 = 64;
/// A flush needs the size of its memtable divided by this for indexes and filters.
const FLUSH_OVERHEAD_DIVISOR: u64 = 4;
/// A flush or a compaction leaves the free space at its beginning divided by this to the log and to documents.
const UNTOUCHED_DIVISOR: u64 = 16;
/// Upper limit of that space.
const UNTOUCHED_BYTES_MAX: u64 = 64 << 20;
/// Space is short if the surplus has room for fewer jobs than this.
const ROOMY_JOBS: u64 = 4;

/// What the tables know about the space of their file system.
pub(super) struct Space {
    pub(super) account: Account,
    measured: Mutex<Option<Measured>>,
    /// The generation of the file list whose needs the account has.
    generation: Mutex<Option<u64>>,
    /// See [`Tables::is_starved`].
    pub(super) is_starved: AtomicBool,
    /// See [`Tables::set_bookkeeping`].
    pub(super) bookkeeping: Mutex<BTreeSet<TableId>>,
}

#[derive(Clone, Copy)]
struct Measured {
    at: Instant,
    /// The size of the memtable for inserts at that time.
    active_bytes: u64,
    balance: Balance,
}

/// Ends a flush or a compaction before it takes the last free space. No estimate can do that: only the job finds out how much of
/// its input is garbage.
pub(super) struct SpaceGuard<'a> {
    tables: &'a Tables,
    untouched_bytes: u64,
    unchecked_bytes: u64,
}

impl Space {
    /// Opens an account, and fits the size of files in `options` to the file system.
    pub(super) fn new(options: &mut TablesOptions) -> Self {
        let budget = options.budget.clone().unwrap_or_else(|| Budget::with_size(u64::MAX));
        let account = Account::open(budget);
        account.update(|needs| needs.log = options.segment_bytes);
        options.file_bytes = options.file_bytes.min(account.file_bytes_max());
        Self {
            account,
            measured: Mutex::default(),
            generation: Mutex::default(),
            is_starved: AtomicBool::new(false),
            bookkeeping: Mutex::default(),
        }
    }
}

impl Tables {
    /// Names the tables for [`Engine::is_bookkeeping`](quoit_storage::engine::Engine::is_bookkeeping).
    pub fn set_bookkeeping(&self, tables: BTreeSet<TableId>) {
        *lock(&self.space.bookkeeping) = tables;
    }

    /// Whether the last flush has found no room. The reserve prevents that, unless something else has filled the disk.
    pub fn is_starved(&self) -> bool {
        self.space.is_starved.load(Ordering::Relaxed)
    }

    /// The last measurement of the budget. Never waits for the disk.
    pub fn last_balance(&self) -> Option<Balance> {
        lock(&self.space.measured).map(|measured| measured.balance)
    }

    /// Tells the budget what these tables need, and measures the free space.
    pub(super) fn balance(&self) -> Balance {
        let account = &self.space.account;
        let mut generation = lock(&self.space.generation);
        let files = self.views.files();
        if generation.replace(files.list.generation) != Some(files.list.generation) {
            let stored = files.size.disk_bytes;
            let work = space_to_work(&files.list) + self.options.file_bytes.min(stored);
            account.update(|needs| (needs.stored, needs.work) = (stored, work));
        }
        let active_bytes = self.active_bytes.load(Ordering::Relaxed);
        let unflushed = active_bytes + self.closed_bytes();
        account.update(|needs| needs.flush = unflushed + unflushed / FLUSH_OVERHEAD_DIVISOR);
        drop((generation, files));
        let balance = account.balance(self.free_bytes());
        *lock(&self.space.measured) = Some(Measured { at: Instant::now(), active_bytes, balance });
        balance
    }

    /// What the store may still take. Cheap enough for each write.
    pub(super) fn present_room(&self) -> Room {
        let active_bytes = self.active_bytes.load(Ordering::Relaxed);
        let recent = lock(&self.space.measured).filter(|measured| {
            measured.active_bytes.abs_diff(active_bytes) < self.step_bytes()
                && measured.at.elapsed() < MEASUREMENT_AGE_MAX
        });
        recent.map_or_else(|| self.balance(), |measured| measured.balance).room()
    }

    /// Whether the jobs of the file system must be small, and run one at a time.
    pub(super) fn is_short_of_space(&self, balance: &Balance) -> bool {
        balance.surplus_bytes() < ROOMY_JOBS * self.options.limits().job_bytes
    }

    /// The size of the memtables that wait for their flush.
    pub(super) fn closed_bytes(&self) -> u64 {
        self.views.current().closed.iter().map(|closed| closed.bytes).sum()
    }

    pub(super) fn free_bytes(&self) -> u64 {
        self.space.account.free_bytes(&self.paths.directory)
    }

    fn step_bytes(&self) -> u64 {
        self.options.file_bytes / STEP_DIVISOR
    }
}

impl<'a> SpaceGuard<'a> {
    pub(super) fn new(tables: &'a Tables) -> Self {
        let untouched_bytes = (tables.free_bytes() / UNTOUCHED_DIVISOR).min(UNTOUCHED_BYTES_MAX);
        Self { tables, untouched_bytes, unchecked_bytes: 0 }
    }

    /// Fails if the disk has no room for this number of further bytes.
    pub(super) fn admit(&mut self, bytes: u64) -> io::Result<()> {
        self.unchecked_bytes += bytes;
        if self.unchecked_bytes < self.untouched_bytes / 4 {
            return Ok(());
        }
        self.unchecked_bytes = 0;
        if self.tables.free_bytes() < self.untouched_bytes + bytes {
            return Err(io::Error::new(ErrorKind::StorageFull, "the disk is full"));
        }
        Ok(())
    }
}

/// Whether a flush or a compaction has failed for lack of space.
pub(super) fn lacks_space(failure: &Failure) -> bool {
    matches!(failure, Failure::Returned(lsm_tree::Error::Io(error)) if is_full(error))
}
