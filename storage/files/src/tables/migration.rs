//! Tables of format 1, whose files lsm-tree has listed: those of the releases `46fd861` and `a47eb65`.
//!
//! The table files have not changed, so a migration copies no data. The first open:
//!
//! 1. builds the file list from lsm-tree's version file, and saves it;
//! 2. raises the format in the marker. From then on the list counts, and older programs refuse the directory;
//! 3. deletes the files that only format 1 has.
//!
//! After a crash before step 2, the next open begins again, so an older program may have run in between. Snapshots are read
//! in the same way, and are not changed.
//!
//! All these files are in the shared family. Large tables leave it afterwards, as they do when they grow.

mod excised;
mod persisted;
mod version_file;

use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

use lsm_tree::Table;
use quoit_storage::engine::Sequence;
use quoit_storage::file_list::{Border, Family, FileList, ListedFile, Piece};

use self::excised::Excised;
use self::persisted::{PERSISTED_FILE, Persisted};
use self::version_file::{CURRENT_FILE, VersionFile};
use super::NUMBERS_START;
use super::files::describe;
use super::guard::{Flaw, open_table};
use super::marker::remove;
use super::open::{Contents, TablesPaths};
use super::pinned::BlockReader;
use crate::disk::remove_directory;
use crate::file_operations::FileOperations;

/// Whether a directory has a list of format 1.
pub(super) fn has_list(directory: &Path) -> Result<bool, Flaw> {
    let current = directory.join(CURRENT_FILE);
    current.try_exists().map_err(|error| Flaw::Io(current, error))
}

/// The numbers of the files in a list of format 1.
pub(super) fn numbers(directory: &Path) -> Result<Vec<u64>, Flaw> {
    Ok(read(directory)?.0.runs.iter().flatten().map(|file| file.number).collect())
}

/// Opens the files in a list of format 1, and makes a file list of them. Changes nothing.
pub(super) fn open(paths: &TablesPaths, blocks: &BlockReader) -> Result<Contents, Flaw> {
    let (version, persisted) = read(&paths.directory)?;
    let excised = Excised::read(&paths.beside(".excised"));
    let (mut runs, mut tables) = (Vec::new(), Vec::new());
    for run in version.runs.iter().rev() {
        let mut files = Vec::new();
        for listed in run {
            let (table, bytes) = open_table(paths, blocks, listed.number)?;
            let checksum = excised.checksum(listed.number, listed.checksum);
            files.push(describe(&table, checksum, bytes));
            tables.push(table);
        }
        runs.push(pieces_of(files)?);
    }
    let mut list = FileList::of_shared(Family::of_runs(runs));
    // The record lags behind after a crash, and the entries do after a compaction has dropped the newest removals.
    let highest = tables.iter().map(Table::get_highest_seqno).max().unwrap_or(0);
    list.sequence = persisted.sequence.max(Sequence(highest.saturating_sub(NUMBERS_START)));
    Ok(Contents { list, tables })
}

/// Deletes the files that only format 1 has, if there are any.
pub(super) fn clean(operations: &dyn FileOperations, paths: &TablesPaths) -> io::Result<()> {
    // First, and durably: without it, nothing takes the other files for a list.
    remove(operations, &paths.directory.join(CURRENT_FILE))?;
    for entry in fs::read_dir(&paths.directory)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let is_version = name.strip_prefix('v').is_some_and(|it| it.parse::<u64>().is_ok());
        if is_version || name == PERSISTED_FILE {
            operations.remove_file(&entry.path())?;
        }
    }
    remove(operations, &paths.beside(".excised"))?;
    [".opening", ".compacting"].iter().try_for_each(|it| remove_directory(&paths.beside(it)))
}

fn read(directory: &Path) -> Result<(VersionFile, Persisted), Flaw> {
    let version = VersionFile::read(directory)?;
    let persisted = Persisted::read(directory);
    let persisted = persisted.map_err(|error| Flaw::Io(directory.join(PERSISTED_FILE), error))?;
    if persisted.version > version.number {
        return Err(Flaw::Damaged(format!(
            "`current` names version {}, though {} was made durable",
            version.number, persisted.version
        )));
    }
    Ok((version, persisted))
}

/// Divides all keys among the files of a run.
fn pieces_of(mut files: Vec<ListedFile>) -> Result<Vec<Piece>, Flaw> {
    files.sort_by(|one, other| one.first.cmp(&other.first));
    if !files.is_sorted_by(|one, next| one.last < next.first) {
        return Err(Flaw::Damaged("the files of a run overlap".to_owned()));
    }
    let inner: Vec<Border> = files.iter().skip(1).map(|file| file.first.clone()).collect();
    let starts = [Border::START].into_iter().chain(inner.clone());
    let ranges = starts.zip(inner.into_iter().chain([Border::END])).map(|(from, to)| from..to);
    Ok(files
        .into_iter()
        .zip(ranges)
        .map(|(it, range)| Piece { file: Arc::new(it), range })
        .collect())
}
