//! Views: the memtables and files of one moment. So gets and inserts need not wait for lsm-tree's lock.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock, Weak};
use std::time::Duration;
use std::{mem, thread};

use bytes::Bytes;
use lsm_tree::{AbstractTree, Slice, Tree};
use quoit_storage::engine::{EngineSize, Sequence};

use super::files::{Files, Flushed, TableFile};
use super::leftovers::Reading;
use super::memtable::{Entry, Memtable, SortedRuns};
use super::strategy::LevelZero;

/// Pause between two checks whether a replaced view is still in use.
const LAST_USE_PAUSE: Duration = Duration::from_millis(1);
/// Maximum number of these checks.
const LAST_USE_CHECKS_MAX: u32 = 1_000;
/// Minimum length of a value that is returned without a copy. A shorter value would keep its whole block in memory.
const SHARED_BYTES_MIN: usize = 4_096;

/// A memtable that takes no more inserts, and waits for its flush.
#[derive(Clone)]
pub(super) struct Closed {
    pub(super) memtable: Arc<Memtable>,
    /// The sequence of the last insert.
    pub(super) last: Sequence,
    /// The memory that the memtable takes.
    pub(super) bytes: u64,
}

/// Memtables and files that together contain everything that was inserted.
#[derive(Clone)]
pub(super) struct View {
    /// The memtable for inserts.
    active: Arc<Memtable>,
    /// Closed memtables, the newest last. The oldest may be in the files already.
    closed: Vec<Closed>,
    files: Arc<Files>,
    /// Keeps the files from being deleted while the view is in use.
    reading: Reading,
}

impl View {
    /// The newest change of a key that is in a memtable.
    pub(super) fn unflushed(&self, key: &[u8]) -> Option<Entry> {
        self.memtables().find_map(|memtable| memtable.get(key))
    }

    /// Loads the entries of keys into the processor's cache. Returns the keys that are in no memtable.
    pub(super) fn prefetch<'a>(&self, keys: &[&'a [u8]]) -> Vec<&'a [u8]> {
        self.memtables().fold(keys.to_vec(), |keys, memtable| memtable.prefetch(keys))
    }

    /// The value of a key in the files; `None` if the key is absent or removed there. `hash` is that of lsm-tree's
    /// filters.
    pub(super) fn flushed(&self, key: &[u8], hash: u64) -> lsm_tree::Result<Option<Bytes>> {
        let found = self.files.find(key, hash)?;
        Ok(found.filter(|item| !item.key.is_tombstone()).map(|item| into_bytes(item.value)))
    }

    /// The entries of each memtable in order, the newest memtable first.
    pub(super) fn sorted(&self) -> Vec<SortedRuns> {
        self.memtables().map(Memtable::sorted).collect()
    }

    /// Whether no memtable was closed between this view and another one.
    pub(super) fn has_same_memtable(&self, other: &View) -> bool {
        Arc::ptr_eq(&self.active, &other.active)
    }

    pub(super) fn size(&self) -> EngineSize {
        let in_memory: usize = self.memtables().map(Memtable::len).sum();
        EngineSize {
            keys_estimate: self.files.size.keys_estimate + in_memory as u64,
            ..self.files.size
        }
    }

    #[cfg(test)]
    pub(super) fn files(&self) -> &Files {
        &self.files
    }

    /// The newest first.
    fn memtables(&self) -> impl Iterator<Item = &Memtable> {
        let closed = self.closed.iter().rev().map(|closed| &*closed.memtable);
        [&*self.active].into_iter().chain(closed)
    }
}

/// The current view, and its changes.
pub(super) struct Views {
    /// Locked for a moment only, never during input or output.
    current: RwLock<Arc<View>>,
    /// Locked while the list of files is read and replaced, so that an older list never replaces a newer one.
    committing: Mutex<()>,
    /// [`Files::level_0`] of the current files, to read it without the lock.
    runs_count: AtomicUsize,
    block_bytes: AtomicU64,
}

impl Views {
    pub(super) fn new(files: Files) -> Self {
        let (active, files) = (Arc::new(Memtable::first()), Arc::new(files));
        let runs_count = AtomicUsize::new(files.level_0.runs);
        let block_bytes = AtomicU64::new(files.level_0.block_bytes);
        let view = View { active, closed: Vec::new(), files, reading: Reading::default() };
        Self {
            current: RwLock::new(Arc::new(view)),
            committing: Mutex::default(),
            runs_count,
            block_bytes,
        }
    }

    pub(super) fn current(&self) -> Arc<View> {
        Arc::clone(&self.current.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Keeps files from being deleted, for readers that use the tree itself instead of a view. Take it before the first
    /// access, and keep it until the last one.
    pub(super) fn reading(&self) -> Reading {
        Reading::clone(&self.current().reading)
    }

    /// The memtable for inserts. Unlike a view, it keeps no files.
    pub(super) fn active(&self) -> Arc<Memtable> {
        let current = self.current.read().unwrap_or_else(PoisonError::into_inner);
        current.active.clone()
    }

    /// The closed memtable that is flushed next.
    pub(super) fn oldest_closed(&self) -> Option<Closed> {
        self.current().closed.first().cloned()
    }

    /// lsm-tree's number of the version that gets read.
    pub(super) fn version(&self) -> u64 {
        self.current().files.version
    }

    /// Later files have this number or a greater one.
    pub(super) fn next_number(&self) -> u64 {
        self.current().files.next_number
    }

    /// The overlapping runs that wait for a compaction.
    pub(super) fn level_0(&self) -> LevelZero {
        let runs = self.runs_count.load(Ordering::Relaxed);
        LevelZero { runs, block_bytes: self.block_bytes.load(Ordering::Relaxed) }
    }

    fn note_level_0(&self, level: LevelZero) {
        self.runs_count.store(level.runs, Ordering::Relaxed);
        self.block_bytes.store(level.block_bytes, Ordering::Relaxed);
    }

    /// Pins the indexes of at most `count` files that lack one, the newest first. Slow: for a maintenance thread.
    pub(super) fn pin_indexes(&self, count: usize) {
        // Copied, because a commit waits for the last use of a view.
        let files: Vec<TableFile> = self.current().files.to_pin().take(count).cloned().collect();
        files.iter().for_each(TableFile::pin);
    }

    /// Closes the memtable for inserts, which takes `bytes` and whose last insert was `last`, and begins a new one.
    pub(super) fn rotate(&self, last: Sequence, bytes: u64) {
        let next = Arc::new(self.active().next());
        drop(self.change(|view| {
            let memtable = mem::replace(&mut view.active, next);
            view.closed.push(Closed { memtable, last, bytes });
        }));
    }

    /// Updates the view after a possible commit of the tree. Frees the memtable that was flushed, if any, and the files
    /// that were replaced. Slow: for a maintenance thread.
    pub(super) fn on_commit(&self, flushed: Option<Flushed>, tree: &Tree) {
        let committing = self.committing.lock().unwrap_or_else(PoisonError::into_inner);
        if flushed.is_none() && tree.current_version().id() == self.current().files.version {
            return;
        }
        let flushed_count = usize::from(flushed.is_some());
        let files = Arc::new(self.current().files.renewed(tree, flushed));
        self.note_level_0(files.level_0);
        let before = self.change(|view| {
            view.closed.drain(..flushed_count);
            view.files = files;
        });
        drop(committing);
        // The last user of the old view frees it, which takes time. Wait, so that this is no thread with a get.
        for _ in 0..LAST_USE_CHECKS_MAX {
            if Arc::strong_count(&before) == 1 {
                break;
            }
            thread::sleep(LAST_USE_PAUSE);
        }
    }

    /// Makes all later readers use the tree's current version, with a new [`Reading`]. Returns the files of this
    /// version, and the [`Reading`] of the earlier readers. Call this only while no flush and no compaction runs.
    pub(super) fn renew(&self, tree: &Tree) -> (BTreeSet<u64>, Weak<()>) {
        let _committing = self.committing.lock().unwrap_or_else(PoisonError::into_inner);
        let files = Arc::new(self.current().files.renewed(tree, None));
        let numbers = tree.current_version().iter_tables().map(|table| table.id()).collect();
        self.note_level_0(files.level_0);
        let before = self.change(|view| {
            view.files = files;
            view.reading = Reading::default();
        });
        (numbers, Arc::downgrade(&before.reading))
    }

    /// Replaces the view by a changed copy, and returns the old one.
    fn change(&self, change: impl FnOnce(&mut View)) -> Arc<View> {
        let mut current = self.current.write().unwrap_or_else(PoisonError::into_inner);
        let mut view = View::clone(&current);
        change(&mut view);
        mem::replace(&mut *current, Arc::new(view))
    }
}

/// Converts a key or a value of lsm-tree without a copy, unless it is short: see [`SHARED_BYTES_MIN`].
pub(super) fn into_bytes(slice: Slice) -> Bytes {
    if slice.len() < SHARED_BYTES_MIN {
        Bytes::copy_from_slice(&slice)
    } else {
        Bytes::from_owner(slice)
    }
}
