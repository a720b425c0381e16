//! When a compaction is due, and of which files: lsm-tree's leveled strategy, with settings for the current level 0.
//!
//! Each flush has keys from the whole range, so a compaction of level 0 rewrites all of level 1. With more runs in level 0
//! this happens less often, but a scan looks into all of them. lsm-tree counts files instead of runs, and the flush of a
//! default memtable makes one or two.

use lsm_tree::compaction::Leveled;
use lsm_tree::{AbstractTree, Tree};

/// Number of runs in level 0 that a compaction merges into level 1.
pub(super) const LEVEL_0_RUNS: u8 = 12;
/// Number of files in level 0 that are merged even if they are fewer runs. A flush makes files of at most 64 MiB.
pub(super) const LEVEL_0_FILES_MAX: u8 = 24;
/// Size of level 1: that of a full level 0. Each further level is ten times as large.
const LEVEL_1_BYTES: u64 = LEVEL_0_FILES_MAX as u64 * (64 << 20);

/// The strategy for the next compaction of a tree.
pub(super) fn strategy(tree: &Tree) -> Leveled {
    let version = tree.current_version();
    let runs = version.level(0).map_or(0, |level| level.run_count());
    // Each run has a file at least, so with enough runs the lower threshold is reached.
    let files = if runs >= usize::from(LEVEL_0_RUNS) { LEVEL_0_RUNS } else { LEVEL_0_FILES_MAX };
    // lsm-tree takes the product of these two as the size of level 1.
    Leveled::default()
        .with_l0_threshold(files)
        .with_table_target_size(LEVEL_1_BYTES / u64::from(files))
}
