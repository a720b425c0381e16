//! Damage that reads have met, and that no compaction is about to reach.
//!
//! Few files, or files of an old run, may wait for their next compaction for ever. Until then a damaged block hides
//! keys from every scan and every comparison with other replicas. So the tables note where reads have failed. The
//! compaction thread then searches the files that reads use there ([`Tables::search_reported`]), and cuts the damaged
//! blocks out ([`Tables::prepare_repair`]).
//!
//! Uploads, copies and merges know a file and no key. They **doubt** the file, and the same thread verifies it
//! ([`Tables::verify_doubted`]).

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::ops::Range;
use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use lsm_tree::Table;
use quoit_storage::engine::{Direction, EngineError, Scope};
use quoit_storage::file_list::Border;
use quoit_storage::layout::StoredKey;

use super::Tables;
use super::excision::{Diagnosis, Excision, lost_ranges, next_key};
use super::files::Files;
use super::guard::says_damage;
use super::salvage::key_span;
use crate::disk::checksum_of;

/// Maximum number of places that are remembered. Reads report the others again.
const PLACES_MAX: usize = 64;
/// Number of files that are searched in each run of files for one place. The place is the last key that a scan could
/// read, so the damaged block may be at the beginning of the next file.
const FILES_SEARCHED: usize = 2;

/// What reads have reported, and what a search has found.
#[derive(Default)]
pub(super) struct Reported(Mutex<State>);

/// A read in this direction has failed at this key, or beyond it. Without a key, it has failed before its first key.
type Place = (Direction, Option<Bytes>);

#[derive(Default)]
struct State {
    places: BTreeSet<Place>,
    /// The table files and blob files that wait for their verification.
    doubted: BTreeSet<u64>,
    /// The number of the last file whose verification was begun.
    verified: u64,
    /// The keys whose values the disk could not read for an evacuation.
    keys: BTreeSet<StoredKey>,
    /// The blob files that were found damaged. A snapshot may still hold one that is evacuated.
    blobs: BTreeSet<u64>,
    /// Damaged tables, by their numbers, each with the ranges of keys that may be lost.
    found: BTreeMap<u64, Vec<Range<Bytes>>>,
}

impl Reported {
    /// Notes that a read has met damage at a [`Place`].
    pub(super) fn note(&self, direction: Direction, key: Option<&[u8]>) {
        let mut state = self.state();
        if state.places.len() < PLACES_MAX {
            state.places.insert((direction, key.map(Bytes::copy_from_slice)));
        }
    }

    /// Notes that the disk cannot read the out-of-line value with this stored key.
    pub(super) fn note_value(&self, at: &[u8]) {
        let at = StoredKey::from_bytes(Bytes::copy_from_slice(at));
        self.state().keys.extend(at.ok().and_then(|it| it.owner()).map(|(key, _)| key));
    }

    pub(super) fn take_keys(&self) -> BTreeSet<StoredKey> {
        std::mem::take(&mut self.state().keys)
    }

    /// Has the files with these numbers verified.
    pub(super) fn doubt(&self, numbers: impl IntoIterator<Item = u64>) {
        self.state().doubted.extend(numbers);
    }

    /// Whether a table file waits for its verification or its repair.
    pub(super) fn has(&self, table: u64) -> bool {
        let state = self.state();
        state.doubted.contains(&table) || state.found.contains_key(&table)
    }

    pub(super) fn set_found(&self, table: u64, lost: Vec<Range<Bytes>>) {
        self.state().found.insert(table, lost);
    }

    /// Forgets the damage of a table after its damaged blocks were cut out.
    pub(super) fn forget(&self, table: u64) {
        self.state().found.remove(&table);
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Tables {
    /// Whether reads have met damage since the last search.
    pub fn has_reports(&self) -> bool {
        !self.reported.state().places.is_empty()
    }

    /// Searches for the damage that reads have met since the last search. Slow: reads whole files, for each place one or
    /// two of each run. Call it from the compaction thread.
    ///
    /// # Errors
    /// The files cannot be read now. They are doubted instead.
    pub fn search_reported(&self) -> Result<(), EngineError> {
        let places = std::mem::take(&mut self.reported.state().places);
        let tables = self.tables_at(&places);
        let searched = tables.values().try_for_each(|table| self.search_in(table).map(drop));
        searched.inspect_err(|_| self.reported.doubt(tables.into_keys()))
    }

    /// Notes the damage of a table file, and returns whether there is any.
    fn search_in(&self, table: &Table) -> Result<bool, EngineError> {
        let lost = match self.diagnose_with_cache(table)? {
            None => return Ok(false),
            Some(Diagnosis::Blocks(damaged)) => lost_ranges(&self.views.files(), table, &damaged),
            Some(Diagnosis::Broken) => {
                self.remains_of(table)?.into_iter().filter_map(|it| it.lost).collect()
            }
        };
        self.reported.set_found(table.id(), lost);
        Ok(true)
    }

    /// Like [`Tables::diagnose`], but has a file replaced if the cache still has its damaged blocks. Comparisons do not see such damage,
    /// so two replicas could give up the same keys, each relying on the other.
    fn diagnose_with_cache(&self, table: &Table) -> Result<Option<Diagnosis>, EngineError> {
        let diagnosis = self.diagnose(table)?;
        if let Some(Diagnosis::Blocks(damaged)) = &diagnosis
            && !lost_ranges(&self.views.files(), table, damaged).is_empty()
            && self.remains_of(table)?.iter().all(|it| it.lost.is_none())
        {
            return Ok(Some(Diagnosis::Broken));
        }
        Ok(diagnosis)
    }

    /// Has the files verified whose checksums in the list are selected. A false alarm costs only the read.
    pub fn doubt_files(&self, is_selected: impl Fn(u128) -> bool) {
        let files = self.views.files().list.checksums().into_iter();
        self.reported.doubt(files.filter(|(_, it)| is_selected(*it)).map(|(number, _)| number));
    }

    /// Has a damaged blob file evacuated.
    pub(super) fn note_damaged_blob(&self, number: u64) {
        self.reported.state().blobs.insert(number);
        self.evacuations.note_damage(number);
    }

    /// The ranges of keys in which some files are known to be damaged. Has those verified that are missing, or have another length.
    pub(super) fn damaged_ranges(&self, files: &Files) -> Vec<Range<Bytes>> {
        let list = &files.list;
        let mut damaged = self.reported.state().blobs.clone();
        let tables = list.files().into_iter().map(|(number, file)| (number, file.bytes));
        let blobs = list.blobs().iter().map(|(number, blob)| (*number, blob.bytes));
        for (number, bytes) in tables.chain(blobs) {
            if !fs::metadata(self.paths.table(number)).is_ok_and(|found| found.len() == bytes) {
                self.reported.doubt([number]);
                damaged.insert(number);
            }
        }
        let (tables, mut ranges) = (files.tables(), self.reported_damage().unwrap_or_default());
        for (number, file) in list.files() {
            if damaged.iter().any(|it| *it == number || file.blobs.by_number().contains_key(it)) {
                ranges.push(key_span(tables[&number]));
            }
        }
        ranges
    }

    /// Whether files wait for [`Tables::verify_doubted`].
    pub fn has_doubts(&self) -> bool {
        !self.reported.state().doubted.is_empty()
    }

    /// Verifies the next doubted file, past all caches. Slow. Call it from the compaction thread.
    ///
    /// # Errors
    /// The file cannot be read now. It has its next turn after all others.
    pub fn verify_doubted(&self) -> Result<(), EngineError> {
        let mut state = self.reported.state();
        let next = state.doubted.range(state.verified + 1..).next().or(state.doubted.first());
        let Some(&number) = next else { return Ok(()) };
        state.verified = number;
        drop(state);
        let files = self.views.files();
        if let Some(table) = files.tables().get(&number) {
            if self.search_in(table)? {
                tracing::warn!(file = number, "a table file is damaged; repairing it");
            } else {
                self.inspect(table, &files)?;
            }
        } else if self.differs_from_list(number)? {
            tracing::warn!(file = number, "a blob file is damaged; copying its intact values");
            self.note_damaged_blob(number);
        }
        self.reported.state().doubted.remove(&number);
        Ok(())
    }

    /// Whether a file is in the list, and does not have its checksum.
    pub(super) fn differs_from_list(&self, number: u64) -> Result<bool, EngineError> {
        let files = self.views.files();
        let Some(listed) = files.list.checksums().remove(&number) else { return Ok(false) };
        match fs::File::open(self.paths.table(number)).and_then(|it| checksum_of(it, &mut |_| {})) {
            Ok(found) => Ok(found != listed),
            Err(error) if says_damage(&error) => Ok(true),
            Err(error) => Err(EngineError::Io(format!("file {number}: {error}"))),
        }
    }

    /// Whether damage was met that is neither repaired nor found to have passed.
    pub fn knows_damage(&self) -> bool {
        self.has_reports() || self.reported_damage().is_some() || self.has_damaged_blobs()
    }

    /// The ranges of keys that may be lost if the damage that was found is cut out; `None` if there is none. Damage of
    /// indexes and filters alone loses no keys.
    pub fn reported_damage(&self) -> Option<Vec<Range<Bytes>>> {
        let mut state = self.reported.state();
        if state.found.is_empty() {
            return None;
        }
        // A compaction may have replaced tables whose index or filter was damaged.
        let files = self.views.files();
        state.found.retain(|number, _| files.ranges_of(*number).next().is_some());
        let lost = state.found.values().flatten().cloned().collect();
        (!state.found.is_empty()).then_some(lost)
    }

    /// Prepares to cut out the damage that was found; `None` if there is none any more. Call it from the compaction
    /// thread.
    ///
    /// # Errors
    /// As [`Tables::prepare_excision`].
    pub fn prepare_repair(&self) -> Result<Option<Excision<'_>>, EngineError> {
        let found: BTreeSet<u64> = self.reported.state().found.keys().copied().collect();
        let files = self.views.files();
        let tables = files.tables().into_iter().filter(|(number, _)| found.contains(number));
        self.excision_by(
            tables.map(|(_, table)| table.clone()).collect(),
            Self::diagnose_with_cache,
        )
    }

    /// The tables in which reads at these places look, by their numbers.
    fn tables_at(&self, places: &BTreeSet<Place>) -> BTreeMap<u64, Table> {
        let (files, mut found) = (self.views.files(), BTreeMap::new());
        for (direction, key) in places {
            let beyond = match (direction, key) {
                (_, None) => Border::START..Border::END,
                (Direction::Ascending, Some(key)) => Border::before(key)..Border::END,
                (Direction::Descending, Some(key)) => Border::START..Border::before(&next_key(key)),
            };
            for parts in files.parts_in(Scope::All, &beyond) {
                let tables = direction.walk(parts).take(FILES_SEARCHED);
                found.extend(tables.map(|(table, _)| (table.id(), table)));
            }
        }
        found
    }
}
