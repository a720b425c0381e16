//! The table files that may have keys with lost data, although their own bytes are intact. `gaps` finds these keys.
//!
//! A file is a **suspect** until an inspection has found no such key in it. A new file becomes one only if it gets an incomplete set or
//! an emptied value, or takes over keys from a suspect. So healthy tables have no suspects, and read nothing for them.
//!
//! A note in the tables' directory names a file before the list does. If the note is missing or damaged, as in the tables
//! of earlier releases, all files are suspects.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::{fs, io};

use lsm_tree::{InternalValue, ValueType};
use quoit_storage::file_list::{Family, FileList, Piece, suspects as note};
use quoit_storage::layout::{StoredKey, is_value_key};
use quoit_storage::stored::seems_incomplete;

use super::files::NewFiles;
use super::open::TablesPaths;
use super::{Tables, marker};

/// Earlier releases delete a file with this prefix when they open the tables. They would not keep the note up to date.
pub(super) const NOTE_FILE: &str = ".tmp-suspects";

/// The keys of a file that may lack data; `None` until the file is inspected.
pub(super) type Findings = Option<Arc<[StoredKey]>>;

/// The suspects of open tables.
pub(super) struct Suspects {
    state: Mutex<State>,
    /// Locked while a file is inspected, and while data is given up, which outdates the findings.
    inspection: Mutex<()>,
}

struct State {
    /// By the numbers of the files. A file that has left the list stays, because a snapshot may hold it.
    files: BTreeMap<u64, Findings>,
    /// Whether the note names exactly these files.
    is_saved: bool,
    /// The numbers of new files that may have got a suspicious entry, until their commit.
    written: BTreeSet<u64>,
}

impl Suspects {
    pub(super) fn load(paths: &TablesPaths, list: &FileList) -> Self {
        let noted = fs::read(paths.directory.join(NOTE_FILE)).ok().and_then(|it| decode(&it));
        let is_suspect = |number: &u64| noted.as_ref().is_none_or(|it| it.contains(number));
        let files = list.files().into_keys().filter(is_suspect).map(|it| (it, None)).collect();
        let state = State { files, is_saved: noted.is_some(), written: BTreeSet::new() };
        Self { state: Mutex::new(state), inspection: Mutex::default() }
    }

    /// Notes that some of the new files with these numbers have a suspicious entry.
    pub(super) fn note_written(&self, numbers: impl Iterator<Item = u64>) {
        self.state().written.extend(numbers);
    }

    /// The suspects in a list.
    pub(super) fn among(&self, list: &FileList) -> BTreeMap<u64, Findings> {
        let state = self.state();
        let numbers = state.pieces_in(list).into_iter().map(|piece| piece.file.number);
        numbers.map(|number| (number, state.files[&number].clone())).collect()
    }

    /// The findings of a file, which are empty if it is no suspect.
    pub(super) fn findings(&self, number: u64) -> Findings {
        self.state().files.get(&number).cloned().unwrap_or_else(|| Some(Arc::default()))
    }

    /// Keeps the result of an inspection.
    pub(super) fn set_findings(&self, number: u64, keys: Arc<[StoredKey]>) {
        let mut state = self.state();
        if keys.is_empty() {
            state.is_saved &= state.files.remove(&number).is_none();
        } else {
            state.is_saved &= state.files.insert(number, Some(keys)).is_some();
        }
    }

    pub(super) fn lock_inspection(&self) -> MutexGuard<'_, ()> {
        self.inspection.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn pieces_in<'a>(&self, list: &'a FileList) -> Vec<&'a Piece> {
        if self.files.is_empty() {
            return Vec::new();
        }
        let pieces = list.families().values().flat_map(Family::pieces);
        pieces.filter(|piece| self.files.contains_key(&piece.file.number)).collect()
    }
}

impl Tables {
    /// Durably notes the suspects among the new files of a commit. Call this before the list `after` is saved.
    pub(super) fn pass_on_suspicion(
        &self,
        before: &FileList,
        after: &FileList,
        added: &NewFiles,
    ) -> io::Result<()> {
        let mut state = self.suspects.state();
        let inherits = state.pieces_in(before) != state.pieces_in(after);
        if inherits {
            // Frees the findings of replaced files. A snapshot that still holds such a file inspects it again.
            let listed = after.files();
            let replaced = state.files.iter_mut().filter(|(it, _)| !listed.contains_key(it));
            replaced.for_each(|(_, findings)| *findings = None);
        }
        let mut numbers = Vec::from_iter(added.tables.iter().map(|file| file.table.id()));
        numbers.retain(|number| state.written.remove(number) || inherits);
        drop(state);
        self.suspect(numbers)
    }

    /// Durably makes these files suspects that wait for their inspection.
    pub(super) fn suspect(&self, numbers: Vec<u64>) -> io::Result<()> {
        if numbers.is_empty() {
            return Ok(());
        }
        let mut state = self.suspects.state();
        state.files.extend(numbers.into_iter().map(|number| (number, None)));
        state.is_saved = false;
        drop(state);
        self.save_suspects()
    }

    /// Writes the note, if it is outdated.
    pub(super) fn save_suspects(&self) -> io::Result<()> {
        let mut state = self.suspects.state();
        if !state.is_saved {
            let path = self.paths.directory.join(NOTE_FILE);
            marker::replace(&*self.operations, &path, &encode(state.files.keys().copied()))?;
            state.is_saved = true;
        }
        Ok(())
    }
}

/// Whether an entry is an emptied value, or may be an incomplete set. Cheap enough for each entry that is written.
pub(super) fn is_suspicious(entry: &InternalValue) -> bool {
    entry.key.value_type == ValueType::Value
        && (entry.value.is_empty() && is_value_key(&entry.key.user_key)
            || seems_incomplete(&entry.key.user_key, &entry.value))
}

fn encode(numbers: impl Iterator<Item = u64>) -> Vec<u8> {
    marker::sealed(note::encode(numbers))
}

fn decode(bytes: &[u8]) -> Option<BTreeSet<u64>> {
    note::decode(marker::unsealed(bytes)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_note_reads_back_unless_it_is_cut_or_changed() {
        assert_eq!(encode([258].into_iter())[..9], [1, 2, 1, 0, 0, 0, 0, 0, 0]);
        for numbers in [BTreeSet::new(), BTreeSet::from([0, 7, u64::MAX])] {
            let bytes = encode(numbers.iter().copied());
            assert_eq!(decode(&bytes), Some(numbers));
            for at in 0..bytes.len() {
                let mut changed = bytes.clone();
                changed[at] ^= 1;
                assert_eq!((decode(&bytes[..at]), decode(&changed)), (None, None));
            }
        }
    }
}
