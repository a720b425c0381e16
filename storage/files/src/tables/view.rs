//! Views: the memtables and files of one moment. So reads and inserts never wait for a commit.

use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;
use std::{mem, thread};

use bytes::Bytes;
use lsm_tree::Slice;
use quoit_storage::engine::{EngineSize, Mask, Sequence};

use super::commit::Memtables;
use super::files::{Files, TableFile};
use super::memtable::{Entry, Memtable, SortedRuns};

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
    /// Closed memtables, the newest last.
    pub(super) closed: Vec<Closed>,
    pub(super) files: Arc<Files>,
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

    /// The entries of each memtable in order, the newest memtable first.
    pub(super) fn sorted(&self) -> Vec<SortedRuns> {
        self.memtables().map(Memtable::sorted).collect()
    }

    pub(super) fn size(&self) -> EngineSize {
        let in_memory: usize = self.memtables().map(Memtable::len).sum();
        EngineSize {
            keys_estimate: self.files.size.keys_estimate + in_memory as u64,
            ..self.files.size
        }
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
    /// The greatest number of runs that a get may look into, to read it without the lock.
    runs: AtomicUsize,
    /// The same for the lag of compactions.
    lag: AtomicU32,
}

/// A view that was replaced.
pub(super) struct Outdated(Arc<View>);

impl Views {
    pub(super) fn new(files: Arc<Files>) -> Self {
        let (runs, lag) = (files.backlog.runs.into(), files.backlog.lag.into());
        let active = Arc::new(Memtable::first());
        Self {
            current: RwLock::new(Arc::new(View { active, closed: Vec::new(), files })),
            runs,
            lag,
        }
    }

    pub(super) fn current(&self) -> Arc<View> {
        Arc::clone(&self.current.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// The current files. Unlike a view, they may be held for long.
    pub(super) fn files(&self) -> Arc<Files> {
        Arc::clone(&self.current().files)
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

    /// The greatest number of runs that a get may look into.
    pub(super) fn runs(&self) -> usize {
        self.runs.load(Ordering::Relaxed)
    }

    /// See [`Backlog::lag`](quoit_storage::compaction::Backlog::lag).
    pub(super) fn lag(&self) -> u32 {
        self.lag.load(Ordering::Relaxed)
    }

    /// Pins the indexes of at most `count` files that lack one, the newest first. Slow: for a maintenance thread.
    pub(super) fn pin_indexes(&self, count: usize) {
        let files: Vec<TableFile> = self.files().to_pin().take(count).cloned().collect();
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

    /// Shows readers the files of a commit. One call at a time.
    pub(super) fn replace(&self, files: Arc<Files>, memtables: Memtables) -> Outdated {
        self.note_backlog(&files);
        Outdated(self.change(|view| {
            view.closed.drain(..usize::from(memtables == Memtables::OldestLeaves));
            view.files = files;
        }))
    }

    /// Shows readers masked files, together with copies of the memtables that lack the masked entries. No other change of the
    /// view, and no insert, may run meanwhile.
    pub(super) fn mask(&self, files: Arc<Files>, masks: &[Mask]) {
        self.note_backlog(&files);
        let mut masked = View { files, ..View::clone(&self.current()) };
        let closed = masked.closed.iter_mut().map(|closed| &mut closed.memtable);
        for memtable in closed.chain([&mut masked.active]) {
            if let Some(copy) = memtable.without(|key| masks.iter().any(|mask| mask.covers(key))) {
                *memtable = Arc::new(copy);
            }
        }
        drop(self.change(|view| *view = masked));
    }

    fn note_backlog(&self, files: &Files) {
        self.runs.store(files.backlog.runs, Ordering::Relaxed);
        self.lag.store(files.backlog.lag, Ordering::Relaxed);
    }

    /// Replaces the view by a changed copy, and returns the old one.
    fn change(&self, change: impl FnOnce(&mut View)) -> Arc<View> {
        let mut current = self.current.write().unwrap_or_else(PoisonError::into_inner);
        let mut view = View::clone(&current);
        change(&mut view);
        mem::replace(&mut *current, Arc::new(view))
    }
}

impl Outdated {
    /// Frees the view's memtable and files, which takes time. Waits for other users first, so that no thread with a get has to.
    pub(super) fn free(self) {
        for _ in (0..LAST_USE_CHECKS_MAX).take_while(|_| Arc::strong_count(&self.0) > 1) {
            thread::sleep(LAST_USE_PAUSE);
        }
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
