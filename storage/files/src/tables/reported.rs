//! Damage that reads have met, and that no compaction is about to reach.
//!
//! Few files, or files of an old run, may wait for their next compaction for ever. Until then a damaged block hides
//! keys from every scan and every comparison with other replicas. So the tables note where reads have failed. The
//! compaction thread then searches the files that reads use there ([`Tables::search_reported`]), and cuts the damaged
//! blocks out ([`Tables::prepare_repair`]).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use lsm_tree::Table;
use quoit_storage::engine::{Direction, EngineError, Scope};
use quoit_storage::file_list::Border;
use quoit_storage::store::is_held_by_others;

use super::Tables;
use super::blocks::damaged_blocks;
use super::excision::{Excision, lost_ranges};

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
    /// After [`EngineError::Damaged`], a table has damage that cannot be cut out, or in data that only this node has;
    /// other damage was found all the same. After [`EngineError::Io`], the files cannot be read now.
    pub fn search_reported(&self) -> Result<(), EngineError> {
        let places = std::mem::take(&mut self.reported.state().places);
        let mut beyond_repair = None;
        for (number, table) in self.tables_at(&places) {
            match damaged_blocks(&table) {
                Ok(damaged) if damaged.is_empty() => {}
                Ok(damaged) => {
                    let lost = lost_ranges(&self.views.files(), &table, &damaged);
                    if is_held_by_others(&lost) {
                        self.reported.state().found.insert(number, lost);
                    } else {
                        let reason = format!("table {number} has damaged data for other nodes");
                        beyond_repair = Some(EngineError::Damaged(reason));
                    }
                }
                Err(error @ EngineError::Damaged(_)) => beyond_repair = Some(error),
                Err(error @ EngineError::Io(_)) => return Err(error),
            }
        }
        beyond_repair.map_or(Ok(()), Err)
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

    /// Forgets the damage that was found. Reads report it again if it is still there.
    pub fn forget_reported(&self) {
        self.reported.state().found.clear();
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
        self.excision_of(tables.map(|(_, table)| table.clone()).collect())
    }

    /// The tables in which reads at these places look, by their numbers.
    fn tables_at(&self, places: &BTreeSet<Place>) -> BTreeMap<u64, Table> {
        let (files, mut found) = (self.views.files(), BTreeMap::new());
        for (direction, key) in places {
            let beyond = match (direction, key) {
                (_, None) => Border::START..Border::END,
                (Direction::Ascending, Some(key)) => Border::before(key)..Border::END,
                (Direction::Descending, Some(key)) => {
                    Border::START..Border::before(&[key, &[0][..]].concat())
                }
            };
            for parts in files.parts_in(Scope::All, &beyond) {
                let tables = direction.walk(parts).take(FILES_SEARCHED);
                found.extend(tables.map(|(table, _)| (table.id(), table)));
            }
        }
        found
    }
}
