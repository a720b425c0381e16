//! Commits: the changes of the file list, and the deletion of files.
//!
//! A file is deleted when its last user drops it, if it is marked. New files are marked until their commit, so a failed flush or
//! compaction leaves nothing behind. Replaced files are marked once both copies of the list are durable. Whatever a crash
//! leaves, the next open deletes.

use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};

use lsm_tree::Table;
use quoit_storage::file_list::FileList;

use super::Tables;
use super::failure::Failure;
use super::files::{Files, NewFiles};
use super::list_copies::{self, SaveError};

/// What commits remember of each other.
pub(super) struct Commits {
    /// The generation of the last list that may have reached the disk.
    generation: u64,
    /// The files of the last list that is known to be durable. Readers see them without what unsaved masks remove.
    durable: Arc<Files>,
    /// The new files of commits whose outcome is unknown. A restart may need them, until a later commit succeeds.
    doubtful: Vec<NewFiles>,
}

/// What a commit does to the memtables.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Memtables {
    Stay,
    /// The new files replace the oldest closed memtable.
    OldestLeaves,
}

impl Commits {
    pub(super) fn after(durable: Arc<Files>) -> Self {
        Self { generation: durable.list.generation, durable, doubtful: Vec::new() }
    }
}

impl Tables {
    /// Changes the list durably, and then shows it to readers. The list gets all unsaved masks, and then `edit`, which
    /// adds the files `added` unless they are masked. After an error, readers see what they saw before.
    pub(super) fn commit(
        &self,
        mut added: NewFiles,
        memtables: Memtables,
        edit: impl FnOnce(&mut FileList),
    ) -> Result<(), Failure> {
        let mut commits = self.commits.lock().unwrap_or_else(PoisonError::into_inner);
        let before = commits.durable.clone();
        let mut list = before.list.clone();
        let saved_masks = self.masks.edit(&mut list, edit);
        list.update_blobs(added.blobs.iter().map(|(number, blob)| (*number, blob.listed)));
        commits.generation += 1;
        list.generation = commits.generation;
        let listed = list.checksums();
        // The others are deleted here.
        added.blobs.retain(|number, _| listed.contains_key(number));
        added.tables.retain(|file| listed.contains_key(&file.table.id()));
        self.pass_on_suspicion(&before.list, &list, &added)?;
        match list_copies::save(&*self.operations, &self.paths.directory, &list) {
            Ok(()) => added.set_deleted(false),
            Err(SaveError::Unchanged(error)) => return Err(error.into()),
            Err(SaveError::Unknown(error)) => {
                added.set_deleted(false);
                commits.doubtful.extend(Some(added).filter(|it| !it.tables.is_empty()));
                return Err(error.into());
            }
        }
        commits.doubtful.drain(..).for_each(|files| files.set_deleted(true));
        let replaced = before.tables().into_iter().filter(|(it, _)| !listed.contains_key(it));
        replaced.for_each(|(_, table)| set_deleted(table, true));
        let unused = before.blobs.iter().filter(|(it, _)| !listed.contains_key(it));
        unused.for_each(|(_, blob)| blob.set_deleted(true));
        commits.durable = Arc::new(before.followed_by(list, added));
        let outdated = self.show_commit(commits.durable.clone(), saved_masks, memtables);
        drop(commits);
        drop(before);
        outdated.free();
        Ok(())
    }

    /// Saves the present list again if the outcome of a commit is unknown, and so deletes that commit's files. Call this before
    /// files are written: otherwise each new attempt would leave more of them, until the disk is full.
    pub(super) fn end_doubt(&self) -> Result<(), Failure> {
        let commits = self.commits.lock().unwrap_or_else(PoisonError::into_inner);
        let is_certain = commits.doubtful.is_empty();
        drop(commits);
        if is_certain { Ok(()) } else { self.commit(NewFiles::default(), Memtables::Stay, |_| {}) }
    }
}

impl NewFiles {
    fn set_deleted(&self, is_deleted: bool) {
        self.tables.iter().for_each(|file| set_deleted(&file.table, is_deleted));
        self.blobs.values().for_each(|blob| blob.set_deleted(is_deleted));
    }
}

/// Sets whether the last user of a table deletes its file.
pub(super) fn set_deleted(table: &Table, is_deleted: bool) {
    table.is_deleted.store(is_deleted, Ordering::Release);
}
