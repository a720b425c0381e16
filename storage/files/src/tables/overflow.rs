//! Repairing a tree with more runs in level 0 than lsm-tree can read.
//!
//! Earlier versions of Quoit could leave such a tree if they were killed while they replayed a long log. No data is
//! missing (see `version_file`), so the repair compacts the oldest runs until few enough are left.
//!
//! lsm-tree deletes the files that its version lacks. So each step compacts a copy of the tree, which consists of hard
//! links and lacks the newer runs. One atomic change of `current` then puts the result into the tree itself, and a
//! crash at any point loses nothing.

use std::fs;
use std::io;
use std::path::Path;
use std::sync::Arc;

use lsm_tree::{AbstractTree, SequenceNumberCounter, Tree};
use quoit_storage::engine::EngineError;

use super::failure::caught;
use super::guard::{self, CURRENT_FILE, Contents, Flaw, TABLES_FOLDER};
use super::open::{OpenFailure, TreePaths, open_contained};
use super::reclaim::Brake;
use super::strategy::Strategy;
use super::version_file::VersionFile;
use super::{COLLECT_ALL, TablesOptions, record};
use crate::disk::remove_directory;

/// Number of runs that one step compacts. Each needs a file descriptor and a block in memory.
const STEP_RUNS: usize = 128;
/// Maximum number of compactions in one step. Lower levels that are too large come before level 0.
const ROUNDS_MAX: usize = 4_096;

/// Compacts the oldest runs of the tree in `paths` until lsm-tree can open it. Returns the files of the new version.
pub(super) fn repair(
    paths: &TreePaths,
    options: &TablesOptions,
    mut contents: Contents,
) -> Result<Contents, Flaw> {
    let copy = TreePaths { directory: paths.compacting() };
    let failed = |error| Flaw::Io(copy.directory.clone(), error);
    while contents.file.has_overflowed() {
        let runs = contents.file.levels[0].len();
        tracing::warn!(runs, "the tables have too many runs to be opened; compacting them first");
        remove_directory(&copy.directory).map_err(failed)?;
        let stepped = step(paths, &copy, options, &contents);
        // After a failure too: the copy may have filled the disk.
        remove_directory(&copy.directory).map_err(failed)?;
        stepped.map_err(|flaw| match flaw {
            Flaw::Damaged(reason) => Flaw::Damaged(format!(
                "they have {runs} runs, which is too many to open them, and damage prevents their compaction: {reason}"
            )),
            other => other,
        })?;
        contents = read_current(&paths.directory)?;
    }
    Ok(contents)
}

fn step(
    paths: &TreePaths,
    copy: &TreePaths,
    options: &TablesOptions,
    contents: &Contents,
) -> Result<(), Flaw> {
    let failed = |error| Flaw::Io(copy.directory.clone(), error);
    let mut older = contents.file.clone();
    let newer_count = older.levels[0].len() - STEP_RUNS;
    let newer: Vec<_> = older.levels[0].drain(..newer_count).collect();
    link_tables(&older, &paths.directory, &copy.directory, |_| true).map_err(failed)?;
    older.commit(&copy.directory, contents.version).map_err(failed)?;
    let tree =
        match open_contained(copy, options, (&SequenceNumberCounter::default(), &Brake::default()))
        {
            Ok(tree) => tree,
            Err(OpenFailure::Io(error)) => return Err(failed(error)),
            Err(OpenFailure::Damaged(reason)) => return Err(Flaw::Damaged(reason)),
        };
    // New files must not get the numbers of the runs that the copy lacks.
    let first_new = contents.tables.iter().max().map_or(0, |number| number + 1);
    tree.table_id_counter.set(first_new);
    compact_level_0(&tree, options).map_err(|error| match error {
        EngineError::Damaged(reason) => Flaw::Damaged(reason),
        EngineError::Io(reason) => failed(io::Error::other(reason)),
    })?;
    drop(tree);
    let mut result = read_current(&copy.directory)?.file;
    let is_new = |number| number >= first_new;
    link_tables(&result, &copy.directory, &paths.directory, is_new).map_err(failed)?;
    result.levels[0].splice(..0, newer);
    // The next open deletes the files that this version lacks.
    result.commit(&paths.directory, contents.version + 1).map_err(failed)
}

fn compact_level_0(tree: &Tree, options: &TablesOptions) -> Result<(), EngineError> {
    let strategy = Strategy::new(options);
    for _ in 0..ROUNDS_MAX {
        if tree.l0_run_count() < STEP_RUNS {
            return Ok(());
        }
        // A failed write says nothing about the stored data, and must not make the open give up the tables.
        caught(|| tree.compact(Arc::new(strategy.leveled(tree)), COLLECT_ALL)).map_err(
            |failure| if failure.is_io() { failure.of_write() } else { failure.of_read() },
        )?;
    }
    Err(EngineError::Io("the compactions do not reach level 0".to_owned()))
}

/// Durably links the tables of a version that `is_wanted` selects from one tree into another.
fn link_tables(
    version: &VersionFile,
    from: &Path,
    to: &Path,
    is_wanted: impl Fn(u64) -> bool,
) -> io::Result<()> {
    let (from, to) = (from.join(TABLES_FOLDER), to.join(TABLES_FOLDER));
    fs::create_dir_all(&to)?;
    for table in version.tables().filter(|table| is_wanted(table.number)) {
        let name = table.number.to_string();
        // A flush or a step that was interrupted may have left a file with this number.
        record::remove(&to.join(&name))?;
        fs::hard_link(from.join(&name), to.join(&name))?;
    }
    fs::File::open(&to)?.sync_all()
}

fn read_current(directory: &Path) -> Result<Contents, Flaw> {
    guard::read_version(directory, &directory.join(CURRENT_FILE))
}
