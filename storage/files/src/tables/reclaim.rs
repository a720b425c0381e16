//! Rewrites all files without removed entries, so that their space returns although nothing else is written.
//!
//! Meanwhile no other compaction runs. If writes come after all, level 0 would fill up and stop them. So this compaction
//! gives up once level 0 needs one of its own. It can do so only at an entry that stays: lsm-tree shows no others to a filter.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

use lsm_tree::AbstractTree;
use lsm_tree::compaction::filter::Context;
use lsm_tree::compaction::{CompactionFilter, Factory, ItemAccessor, Verdict};
use quoit_storage::engine::{Engine, EngineError, Pressure};

use super::failure::caught;
use super::strategy::LEVEL_0_RUNS;
use super::{COLLECT_ALL, Tables};

/// Size of the files that are written.
const FILE_BYTES: u64 = 64 << 20;

const IDLE: u8 = 0;
const RUNNING: u8 = 1;
const GIVEN_UP: u8 = 2;
/// The node is stopping: no reclaim begins any more.
const OFF: u8 = 3;

/// Ends the compaction. lsm-tree offers no other way than a filter that fails. Clones share their state.
#[derive(Debug, Clone, Default)]
pub(super) struct Brake(Arc<AtomicU8>);

impl Brake {
    /// Changes the state if it is `from`, and returns whether it was.
    fn change(&self, from: u8, to: u8) -> bool {
        self.0.compare_exchange(from, to, Ordering::Relaxed, Ordering::Relaxed).is_ok()
    }
}

impl Factory for Brake {
    fn name(&self) -> &'static str {
        "brake"
    }

    fn make_filter(&self, _: &Context) -> Box<dyn CompactionFilter> {
        Box::new(self.clone())
    }
}

impl CompactionFilter for Brake {
    fn filter_item(&mut self, _: ItemAccessor<'_>, _: &Context) -> lsm_tree::Result<Verdict> {
        match self.0.load(Ordering::Relaxed) {
            GIVEN_UP => Err(io::Error::other("the compaction was given up").into()),
            _ => Ok(Verdict::Keep),
        }
    }
}

/// What the files hold.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct FileContents {
    /// Size of the files.
    pub bytes: u64,
    /// Number of entries, with removals and what they have replaced.
    pub entries: u64,
    /// Number of removals.
    pub removals: u64,
}

impl Tables {
    /// Counts what the files hold. Reads no file.
    pub fn file_contents(&self) -> FileContents {
        let version = self.tree.current_version();
        version.iter_tables().fold(FileContents::default(), |sum, table| FileContents {
            bytes: sum.bytes + table.metadata.file_size,
            entries: sum.entries + table.metadata.item_count,
            removals: sum.removals + table.metadata.tombstone_count,
        })
    }

    /// Merges all files, and leaves out removed entries. Returns whether that was completed. Until then, old and new files
    /// take space together. Call this on the thread that compacts.
    ///
    /// # Errors
    /// The disk has failed, is full or is damaged. The files are as before.
    pub fn reclaim(&self) -> Result<bool, EngineError> {
        if !self.brake.change(IDLE, RUNNING) {
            return Ok(false);
        }
        let quiet = || self.quiet();
        let mut run = self.leftovers.begin_compaction(&quiet);
        let running = self.behind.watch(self.views.next_number());
        self.limit_reclaim(false);
        let compacted = caught(|| self.tree.major_compact(FILE_BYTES, COLLECT_ALL));
        let is_given_up = self.brake.0.swap(IDLE, Ordering::Relaxed) == GIVEN_UP;
        drop(running);
        // Also after an error: the compaction may have failed after its commit.
        self.note_commit(None);
        match compacted {
            Ok(()) => {
                run.succeed();
                Ok(true)
            }
            Err(_) if is_given_up => Ok(false),
            Err(failure) => Err(failure.of_write()),
        }
    }

    /// Ends a running [`Tables::reclaim`]. Call this after a flush has failed, because the next one waits for it.
    pub fn give_up_reclaim(&self) {
        self.brake.change(RUNNING, GIVEN_UP);
    }

    /// Ends a running [`Tables::reclaim`] if level 0 needs a compaction, or in any case if the node `is_stopping`.
    pub fn limit_reclaim(&self, is_stopping: bool) {
        let is_crowded = self.views.level_0().runs >= usize::from(LEVEL_0_RUNS);
        if is_stopping {
            self.brake.change(IDLE, OFF);
        }
        if is_stopping || is_crowded || self.pressure() != Pressure::None {
            self.give_up_reclaim();
        }
    }
}
