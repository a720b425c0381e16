//! When a compaction is due, and of which files: lsm-tree's leveled strategy, with settings for the current level 0.
//!
//! Each flush has keys from the whole range, so a compaction of level 0 rewrites all of level 1. With more runs in
//! level 0 this happens less often, but a scan looks into all of them. lsm-tree counts files instead of runs, and the
//! flush of a default memtable makes two.

use lsm_tree::compaction::Leveled;
use lsm_tree::{AbstractTree, Tree};

/// Number of runs in level 0 that a compaction merges into level 1.
pub(super) const LEVEL_0_RUNS: u8 = 12;
/// Size at which a flush of lsm-tree begins another file.
const FLUSHED_FILE_BYTES: u64 = 64 << 20;

/// The settings of compactions that follow from the size of the memtables.
#[derive(Debug, Clone, Copy)]
pub(super) struct Strategy {
    /// Level 0 is compacted when it has this many files, or [`LEVEL_0_RUNS`] runs. The size of level 1 is this number
    /// times [`FLUSHED_FILE_BYTES`]. Each further level is ten times as large as the one before.
    files_max: u8,
}

impl Strategy {
    pub(super) fn new(memtable_bytes: u64) -> Self {
        // Larger memtables do not raise this further, because a compaction needs free space for levels 0 and 1.
        let files_per_run = if memtable_bytes > FLUSHED_FILE_BYTES { 2 } else { 1 };
        Self { files_max: files_per_run * LEVEL_0_RUNS }
    }

    /// lsm-tree's strategy for the next compaction of a tree.
    pub(super) fn leveled(self, tree: &Tree) -> Leveled {
        let version = tree.current_version();
        let runs = version.level(0).map_or(0, |level| level.run_count());
        // Each run has a file at least, so with enough runs the lower threshold is reached.
        let files = if runs >= usize::from(LEVEL_0_RUNS) { LEVEL_0_RUNS } else { self.files_max };
        // lsm-tree takes the product of the threshold and the size of a compacted file as the size of level 1.
        let file_bytes = FLUSHED_FILE_BYTES * u64::from(self.files_max / files);
        Leveled::default().with_l0_threshold(files).with_table_target_size(file_bytes)
    }
}
