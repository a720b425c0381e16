//! When a compaction is due, and of which files: lsm-tree's leveled strategy, with settings for the current level 0.
//!
//! Each flush has keys from the whole range, so a compaction of level 0 rewrites all of level 1. With more runs in
//! level 0 this happens less often, but a scan looks into all of them. lsm-tree counts files instead of runs, and the
//! flush of a default memtable makes two.
//!
//! A compaction of level 0 holds one block of each run in memory, and a block is as large as its largest value. So with
//! large values and little memory, level 0 is compacted earlier, and writers are slowed down and stopped earlier.

use lsm_tree::compaction::Leveled;
use lsm_tree::{AbstractTree, Table, Tree};

use super::TablesOptions;

/// Number of runs in level 0 that a compaction merges into level 1.
pub(super) const LEVEL_0_RUNS: u8 = 12;
/// Number of runs that level 0 may have however large their blocks are. With fewer, each flush would rewrite level 1.
const EARLY_RUNS_MIN: u8 = 3;
/// Size at which a flush of lsm-tree begins another file.
const FLUSHED_FILE_BYTES: u64 = 64 << 20;

/// The settings of compactions that follow from the size of the memtables.
#[derive(Debug, Clone, Copy)]
pub(super) struct Strategy {
    /// Level 0 is compacted when it has this many files, or [`LEVEL_0_RUNS`] runs. The size of level 1 is this number
    /// times [`FLUSHED_FILE_BYTES`]. Each further level is ten times as large as the one before.
    files_max: u8,
    /// See [`TablesOptions::compaction_bytes`].
    memory_bytes: u64,
}

impl Strategy {
    pub(super) fn new(options: &TablesOptions) -> Self {
        // Larger memtables do not raise this further, because a compaction needs free space for levels 0 and 1.
        let files_per_run = if options.memtable_bytes > FLUSHED_FILE_BYTES { 2 } else { 1 };
        Self { files_max: files_per_run * LEVEL_0_RUNS, memory_bytes: options.compaction_bytes }
    }

    /// Whether a compaction of level 0 would take half of its memory or more, and so is due.
    pub(super) fn is_crowded(self, level: LevelZero) -> bool {
        level.runs >= usize::from(EARLY_RUNS_MIN) && level.block_bytes >= self.memory_bytes / 2
    }

    /// Whether a compaction of level 0 would take all of its memory, so that no run may be added.
    pub(super) fn is_full(self, level: LevelZero) -> bool {
        level.runs > usize::from(EARLY_RUNS_MIN) && level.block_bytes >= self.memory_bytes
    }

    /// lsm-tree's strategy for the next compaction of a tree.
    pub(super) fn leveled(self, tree: &Tree) -> Leveled {
        let level = LevelZero::of(tree);
        // Each run has a file at least, so with enough runs the lower threshold is reached.
        let files = match u8::try_from(level.runs) {
            Ok(runs @ ..LEVEL_0_RUNS) if self.is_crowded(level) => runs,
            Ok(..LEVEL_0_RUNS) => self.files_max,
            Ok(_) | Err(_) => LEVEL_0_RUNS,
        };
        // lsm-tree takes the product of the threshold and the size of a compacted file as the size of level 1.
        let file_bytes = FLUSHED_FILE_BYTES * u64::from(self.files_max) / u64::from(files);
        Leveled::default().with_l0_threshold(files).with_table_target_size(file_bytes)
    }
}

/// The runs that wait for a compaction.
#[derive(Debug, Clone, Copy)]
pub(super) struct LevelZero {
    pub(super) runs: usize,
    /// The sum of the mean sizes of the runs' blocks.
    pub(super) block_bytes: u64,
}

impl LevelZero {
    /// Takes lsm-tree's lock.
    pub(super) fn of(tree: &Tree) -> Self {
        let version = tree.current_version();
        let runs = || version.level(0).into_iter().flat_map(|level| level.iter());
        let mean =
            |table: &Table| table.metadata.file_size / table.metadata.data_block_count.max(1);
        let block_bytes = runs().filter_map(|run| run.iter().map(mean).max()).sum();
        Self { runs: runs().count(), block_bytes }
    }
}
