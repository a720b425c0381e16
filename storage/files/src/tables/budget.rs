//! The budget of a file system: one account of its free space for all shards that have their tables there.
//!
//! A part of the free space is the **reserve**: room to flush the memory of all shards, for the next segment of each log, and for one
//! compaction at a time. Stores refuse new values rather than take space of the reserve. So data can always be deleted, and its
//! space can be reclaimed.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::{fs, io};

use quoit_storage::engine::Room;

use crate::disk::usable_bytes;

/// A table file or a blob file has at most the size of its file system divided by this. Compactions need room for a few files.
const FILE_DIVISOR: u64 = 128;
/// Lower limit of that maximum size.
const FILE_BYTES_MIN: u64 = 1 << 20;
/// The reserve has the size of the file system divided by this for checkpoints, deletions, and writes between two measurements.
const MARGIN_DIVISOR: u64 = 64;
/// Upper limit of that part of the reserve.
const MARGIN_BYTES_MAX: u64 = 64 << 20;
/// The room for a compaction is at most the size of the file system divided by this. Files that came from a larger disk, or from
/// an earlier release, may need more. Such files are purged one by one.
const WORK_DIVISOR: u64 = 4;

/// The budgets of this process, by the device numbers of their file systems.
static BUDGETS: Mutex<BTreeMap<u64, Weak<Budget>>> = Mutex::new(BTreeMap::new());

/// The budget of one file system.
#[derive(Debug)]
pub struct Budget {
    size_bytes: u64,
    ledger: Mutex<Ledger>,
    /// While space is short, each compaction holds this lock, and so does each repetition of a failed flush.
    turn: Mutex<()>,
    /// A folder whose files count against a simulated size, in place of the file system.
    #[cfg(test)]
    pub(super) simulated: Mutex<Option<(std::path::PathBuf, u64)>>,
}

#[derive(Debug, Default)]
struct Ledger {
    needs: BTreeMap<u64, Needs>,
    /// The linked blob files that each account wants to evacuate.
    linked: BTreeMap<u64, Vec<LinkedBlob>>,
    /// Number of changes of `linked`.
    linked_changes: u64,
}

/// The space that the tables of one shard have and need, in bytes.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Needs {
    /// For the flush of all memtables.
    pub(super) flush: u64,
    /// For the next segment of the log.
    pub(super) log: u64,
    /// For the largest compaction or evacuation that cannot be divided.
    pub(super) work: u64,
    /// For the results of the running jobs.
    pub(super) running: u64,
    /// The size of the files.
    pub(super) stored: u64,
}

/// A blob file with several names: a split has given it to several shards, or a snapshot has it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct LinkedBlob {
    pub(super) number: u64,
    pub(super) inode: u64,
    pub(super) links: u64,
    pub(super) bytes: u64,
    /// The size of the values that one shard must copy.
    pub(super) live_bytes: u64,
}

/// The state of a budget at one moment.
#[derive(Debug, Clone, Copy)]
pub struct Balance {
    /// The free space of the file system.
    pub free_bytes: u64,
    /// The free space below which new values are refused.
    pub reserve_bytes: u64,
    /// The needs of all shards together.
    pub(super) needs: Needs,
    pub(super) shards: u64,
}

/// The part of one shard in a budget.
pub(super) struct Account {
    budget: Arc<Budget>,
    number: u64,
}

impl Budget {
    /// The budget of the file system that has this directory. All callers in this process get the same one.
    ///
    /// # Errors
    /// The directory cannot be examined.
    pub fn of(directory: &Path) -> io::Result<Arc<Self>> {
        let device = fs::metadata(directory)?.dev();
        let size_bytes = rustix::fs::statvfs(directory).ok().filter(|it| it.f_blocks > 0);
        let size_bytes = size_bytes.map_or(u64::MAX, |it| it.f_blocks.saturating_mul(it.f_frsize));
        let mut budgets = lock(&BUDGETS);
        let known = budgets.get(&device).and_then(Weak::upgrade);
        let budget = known.unwrap_or_else(|| Self::with_size(size_bytes));
        budgets.insert(device, Arc::downgrade(&budget));
        Ok(budget)
    }

    pub(super) fn with_size(size_bytes: u64) -> Arc<Self> {
        Arc::new(Self {
            size_bytes,
            ledger: Mutex::default(),
            turn: Mutex::default(),
            #[cfg(test)]
            simulated: Mutex::default(),
        })
    }
}

impl Balance {
    /// What stores may still take.
    pub fn room(&self) -> Room {
        match self.free_bytes {
            free if free >= self.reserve_bytes => Room::Ample,
            free if free >= self.reserve_bytes / 2 => Room::Scarce,
            _ => Room::Exhausted,
        }
    }

    /// The space that a job can take and keep for a while. Flushes go first, unless only jobs can make room for them.
    pub(super) fn job_room_bytes(&self) -> u64 {
        self.free_bytes.checked_sub(self.needs.flush).unwrap_or(self.free_bytes)
    }

    /// The space that further jobs can take without a refusal of writes.
    pub(super) fn surplus_bytes(&self) -> u64 {
        self.free_bytes.saturating_sub(self.reserve_bytes).saturating_sub(self.needs.running)
    }
}

impl Account {
    pub(super) fn open(budget: Arc<Budget>) -> Self {
        let mut ledger = lock(&budget.ledger);
        let number = ledger.needs.last_key_value().map_or(0, |(last, _)| last + 1);
        ledger.needs.insert(number, Needs::default());
        drop(ledger);
        Self { budget, number }
    }

    /// Maximum size of a new file.
    pub(super) fn file_bytes_max(&self) -> u64 {
        (self.budget.size_bytes / FILE_DIVISOR).max(FILE_BYTES_MIN)
    }

    pub(super) fn update(&self, change: impl FnOnce(&mut Needs)) {
        change(lock(&self.budget.ledger).needs.entry(self.number).or_default());
    }

    /// Measures the free space at a directory. It counts as unlimited if the system does not report it.
    pub(super) fn free_bytes(&self, directory: &Path) -> u64 {
        #[cfg(test)]
        if let Some((folder, size_bytes)) = &*lock(&self.budget.simulated) {
            return size_bytes.saturating_sub(super::tests::space::used_bytes(folder));
        }
        rustix::fs::statvfs(directory).ok().and_then(|it| usable_bytes(&it)).unwrap_or(u64::MAX)
    }

    /// The balance with this much free space.
    pub(super) fn balance(&self, free_bytes: u64) -> Balance {
        let ledger = lock(&self.budget.ledger);
        let needs = ledger.needs.values().fold(Needs::default(), |all, one| Needs {
            flush: all.flush + one.flush,
            log: all.log + one.log,
            work: all.work.max(one.work),
            running: all.running + one.running,
            stored: all.stored + one.stored,
        });
        let margin = (self.budget.size_bytes / MARGIN_DIVISOR).min(MARGIN_BYTES_MAX);
        let work = needs.work.min(self.budget.size_bytes / WORK_DIVISOR);
        let reserve_bytes = needs.flush + needs.log + work + margin;
        Balance { free_bytes, reserve_bytes, needs, shards: ledger.needs.len() as u64 }
    }

    /// Waits until no other job of the file system has the turn.
    pub(super) fn turn(&self) -> MutexGuard<'_, ()> {
        lock(&self.budget.turn)
    }

    /// A number that changes whenever a shard wants to evacuate other linked blob files.
    pub(super) fn linked_changes(&self) -> u64 {
        lock(&self.budget.ledger).linked_changes
    }

    /// Notes the linked blob files that this shard wants to evacuate, and returns the numbers of those that must wait.
    ///
    /// Such a file frees nothing until its last name is gone. So a file waits unless each name belongs to a shard that wants to
    /// evacuate it. All shards begin with the same files: as many as they can copy together into `room_bytes`.
    pub(super) fn waiting_blobs(&self, wanted: Vec<LinkedBlob>, room_bytes: u64) -> BTreeSet<u64> {
        let mut ledger = lock(&self.budget.ledger);
        let before = ledger.linked.insert(self.number, wanted.clone()).unwrap_or_default();
        ledger.linked_changes += u64::from(before != wanted);
        let own = BTreeMap::from_iter(wanted.iter().map(|blob| (blob.inode, *blob)));
        let links_before = BTreeMap::from_iter(before.iter().map(|blob| (blob.inode, blob.links)));
        let mut files = BTreeMap::<(u64, u64), Vec<LinkedBlob>>::new();
        for blob in ledger.linked.values_mut().flatten() {
            if let Some(links) = links_before.get(&blob.inode)
                && !own.contains_key(&blob.inode)
            {
                // This shard has left the file. The other shards count its names again only at their next choice.
                blob.links = links.saturating_sub(1);
            }
            files.entry((blob.number, blob.inode)).or_default().push(*blob);
        }
        let mut left_bytes = room_bytes;
        let mut waiting = BTreeSet::new();
        // The files that only other shards still have come into this too. Otherwise this shard would run ahead of them.
        for ((number, inode), shares) in files {
            let blob = own.get(&inode).unwrap_or(&shares[0]);
            let copied_bytes: u64 = shares.iter().map(|share| share.live_bytes).sum();
            if shares.len() as u64 >= blob.links && copied_bytes <= left_bytes {
                // The whole file counts, because the shards that have left it have taken space too.
                left_bytes = left_bytes.saturating_sub(blob.bytes);
            } else if own.contains_key(&inode) {
                waiting.insert(number);
            }
        }
        waiting
    }
}

impl Drop for Account {
    fn drop(&mut self) {
        let mut ledger = lock(&self.budget.ledger);
        ledger.needs.remove(&self.number);
        ledger.linked.remove(&self.number);
    }
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
