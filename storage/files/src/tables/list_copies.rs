//! The two copies of the file list on the disk.
//!
//! A save writes and syncs two new files, renames both, and syncs the directory. A crash leaves each copy old or new. Either
//! is right, because no file is deleted and no sequence is reported before both copies are durable.

use std::path::{Path, PathBuf};
use std::{io, mem};

use quoit_storage::file_list::{FileList, ListError};

use super::guard::{Flaw, read_bounded};
use super::marker::{FORMAT, remove, temporary};
use crate::file_operations::FileOperations;

const COPIES: [&str; 2] = ["list.a", "list.b"];
/// Maximum size of a list: room for four million files. A shard of 16 TB has about a twentieth of that.
const LIST_BYTES_MAX: u64 = 1 << 30;

/// Why a list was not saved.
#[derive(Debug)]
pub(super) enum SaveError {
    /// Both copies are as before.
    Unchanged(io::Error),
    /// The next open may find the old list or the new one.
    Unknown(io::Error),
}

/// The newest intact copy.
pub(super) struct Loaded {
    pub(super) list: FileList,
    /// The other copy, if it is older, damaged or missing.
    pub(super) stale: Option<PathBuf>,
}

impl From<SaveError> for io::Error {
    fn from((SaveError::Unchanged(error) | SaveError::Unknown(error)): SaveError) -> Self {
        error
    }
}

/// Replaces both copies; durable on return.
pub(super) fn save(
    operations: &dyn FileOperations,
    directory: &Path,
    list: &FileList,
) -> Result<(), SaveError> {
    save_within(operations, directory, list, LIST_BYTES_MAX)
}

fn save_within(
    operations: &dyn FileOperations,
    directory: &Path,
    list: &FileList,
    bytes_max: u64,
) -> Result<(), SaveError> {
    let (bytes, paths) = (list.encode(), COPIES.map(|name| directory.join(name)));
    if bytes.len() as u64 > bytes_max {
        let reason = "the file list would be too long to be read again: use more shards or nodes";
        return Err(SaveError::Unchanged(io::Error::other(reason)));
    }
    // Both files come first, so that a full disk changes nothing.
    if let Err(error) = paths.iter().try_for_each(|it| operations.write(&temporary(it), &bytes)) {
        // If this fails too, the next save overwrites the files.
        paths.iter().for_each(|it| drop(operations.remove_file(&temporary(it))));
        return Err(SaveError::Unchanged(error));
    }
    let renamed = paths.iter().try_for_each(|path| operations.rename(&temporary(path), path));
    renamed.and_then(|()| operations.sync_directory(directory)).map_err(SaveError::Unknown)
}

/// Reads both copies; `None` if neither exists.
pub(super) fn load(directory: &Path) -> Result<Option<Loaded>, Flaw> {
    let [mut one, mut other] = COPIES.map(|name| directory.join(name));
    let exists = |path: &Path| path.try_exists().map_err(|error| Flaw::Io(path.to_owned(), error));
    if !exists(&one)? && !exists(&other)? {
        return Ok(None);
    }
    let list = match (read(&one), read(&other)) {
        (Ok(list), Ok(same)) if list == same => return Ok(Some(Loaded { list, stale: None })),
        (Ok(list), Ok(older)) if list.generation >= older.generation => list,
        (Ok(list), Err(Flaw::Damaged(_))) => list,
        (Ok(_) | Err(Flaw::Damaged(_)), Ok(list)) => {
            mem::swap(&mut one, &mut other);
            list
        }
        (Err(Flaw::Damaged(one)), Err(Flaw::Damaged(other))) => {
            return Err(Flaw::Damaged(format!("{one}, and {other}")));
        }
        (Ok(_) | Err(Flaw::Damaged(_)), Err(flaw)) | (Err(flaw), _) => return Err(flaw),
    };
    Ok(Some(Loaded { list, stale: Some(other) }))
}

/// Reads one list.
pub(super) fn read(path: &Path) -> Result<FileList, Flaw> {
    FileList::decode(&read_bounded(path, LIST_BYTES_MAX)?).map_err(|error| match error {
        ListError::Damaged => Flaw::of_file(path, "is damaged"),
        ListError::Newer(_) => Flaw::Newer(FORMAT + 1),
    })
}

impl Loaded {
    /// Makes sure that no later open finds another list. Only then may the files be deleted that this list lacks.
    pub(super) fn settle(
        &self,
        operations: &dyn FileOperations,
        directory: &Path,
    ) -> io::Result<()> {
        // The last process may have ended between its renames and their sync.
        operations.sync_directory(directory)?;
        let Some(stale) = &self.stale else { return Ok(()) };
        tracing::warn!(file = %stale.display(), "a copy of the file list is outdated or damaged; writing it again");
        // A full disk must not prevent the start. The next save makes a second copy again.
        save(operations, directory, &self.list).or_else(|_| remove(operations, stale))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::file_operations::FileSystem;

    #[test]
    fn a_list_that_is_too_long_to_be_read_is_not_saved() {
        let directory = tempfile::tempdir().unwrap();
        let mut list = FileList::default();
        let saved = list.encode();
        let bytes_max = saved.len() as u64;
        save_within(&FileSystem, directory.path(), &list, bytes_max).unwrap();
        list.add_family(quoit_ring::TableId(1));
        let refused = save_within(&FileSystem, directory.path(), &list, bytes_max);
        assert!(matches!(refused, Err(SaveError::Unchanged(_))));
        for name in COPIES {
            assert_eq!(std::fs::read(directory.path().join(name)).unwrap(), saved);
        }
    }
}
