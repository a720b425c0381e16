//! Giving tables families of their own, and taking empty ones away. Compactions move the older entries.

use std::sync::{MutexGuard, PoisonError};

use quoit_ring::TableId;
use quoit_storage::file_list::FamilyId;

use super::Tables;
use super::commit::Memtables;
use super::failure::Failure;
use super::files::NewFiles;

impl Tables {
    /// Saves the unsaved masks, and the families that are wanted. Needs the lock of flushes: a flush that is under way would
    /// write to the families of the list before.
    pub(super) fn update_families(&self, _flushing: &MutexGuard<'_, bool>) -> Result<(), Failure> {
        let (added, removed) = self.changes_of_families();
        if self.masks.are_saved() && added.is_empty() && removed.is_empty() {
            return Ok(());
        }
        self.commit(NewFiles::default(), Memtables::Stay, |list| {
            added.into_iter().for_each(|table| list.add_family(table));
            removed.into_iter().for_each(|table| list.remove_family(table));
        })
    }

    /// Like [`Tables::update_families`], for a thread that compacts. So a table need not wait for a flush to become separate.
    pub(super) fn add_families_between_flushes(&self) -> Result<(), Failure> {
        let flushing = self.flushing.try_lock().ok().filter(|has_failed| !**has_failed);
        let flushing = flushing.filter(|_| !self.changes_of_families().0.is_empty());
        flushing.map_or(Ok(()), |flushing| self.update_families(&flushing))
    }

    /// The tables that are to get a family, and those that are to lose theirs.
    fn changes_of_families(&self) -> (Vec<TableId>, Vec<TableId>) {
        let wanted = self.wanted.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let Some(mut wanted) = wanted else { return Default::default() };
        let (files, mut removed) = (self.views.files(), Vec::new());
        for id in files.list.families().keys() {
            // A job may still be merging files that a mask has taken. It must not find a later family of the same table.
            if let FamilyId::Table(table) = id
                && !wanted.remove(table)
                && files.list.is_dispensable(*table)
                && !self.compactions.is_running_in(*id)
            {
                removed.push(*table);
            }
        }
        (wanted.into_iter().collect(), removed)
    }
}
