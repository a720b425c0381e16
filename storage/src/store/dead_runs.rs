//! Runs of dead rows: consecutive keys of a table without a live value, as at the head of a queue.
//!
//! A replica sends a digest of such a run in place of its rows. It also remembers the runs that it has walked, so that the next
//! reader goes on where the last one has stopped.
//!
//! Invariant: a remembered position is forgotten before any reader can see a change of a key up to it. The writer holds the lock
//! of the runs while it changes the tables, and a walk is entered under this lock before it reads anything.

use std::sync::{Mutex, MutexGuard};

use bytes::Bytes;
use quoit_ring::{HybridTime, TableId};
use xxhash_rust::xxh3::xxh3_128;

use super::reader::open;
use super::skipping::scan_table;
use super::trust::Trust;
use super::{Found, PageRange, Reader, lock};
use crate::codec;
use crate::engine::Direction;
use crate::layout::{StoredKey, table_of};
use crate::stored::Era;
use crate::version::SiblingSet;

/// Maximum number of rows that one search walks.
pub const DEAD_ROWS_MAX: u32 = 1 << 18;
/// Number of rows between two remembered positions. After a write into a run, the rows since the position before it are walked again.
const POSITION_ROWS: u32 = 1 << 10;
/// Minimum number of rows of a run that is remembered.
const REMEMBERED_ROWS_MIN: u32 = 64;
/// Maximum number of remembered runs. The writer compares each key with all of them.
const RUNS_MAX: usize = 64;

/// Asks for the dead rows at the beginning of a range.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeadRunSearch {
    /// The table.
    pub table: TableId,
    /// Stored bytes of the least key (included).
    pub from: Bytes,
    /// Stored bytes of the upper bound (excluded); `None` for no bound.
    pub to: Option<Bytes>,
    /// The order of the rows. A descending run begins with the greatest key.
    pub direction: Direction,
    /// The time by which values have expired or not.
    pub at: HybridTime,
    /// Rows that may be garbage-collected under this floor do not count, because another replica may have forgotten them.
    pub floor: HybridTime,
    /// Maximum number of rows that count.
    pub rows_max: u32,
}

/// The dead rows at the beginning of a range.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DeadRun {
    /// Stored bytes of the last key; `None` if the range begins with no dead row.
    pub last: Option<Bytes>,
    /// Number of rows that count.
    pub rows: u32,
    /// The hash of the keys and dots of these rows.
    pub digest: u128,
}

/// How far a walk has come.
#[derive(Debug, Clone, Default)]
struct Position {
    run: DeadRun,
    /// Number of all rows so far.
    walked: u32,
    /// The latest expiry so far. For an earlier time, the rows are not all dead.
    dead_since: HybridTime,
}

/// A run that is being walked, or was walked.
#[derive(Debug)]
struct KnownRun {
    search: DeadRunSearch,
    era: Era,
    /// In the order of the walk.
    positions: Vec<Position>,
    /// The number of the walk, until it ends.
    walk: Option<u64>,
    /// The first key of the range that was changed since the walk began.
    changed: Option<Bytes>,
}

/// The runs that a store remembers, the least recently used first.
#[derive(Debug, Default)]
pub(super) struct DeadRuns {
    known: Vec<KnownRun>,
    walks: u64,
}

impl DeadRuns {
    /// Forgets what a change of these keys outdates. The caller keeps the lock until the change is visible.
    pub(super) fn before_change<'a, 'key>(
        runs: &'a Mutex<Self>,
        keys: impl Iterator<Item = &'key Bytes>,
    ) -> MutexGuard<'a, Self> {
        let mut runs = lock(runs);
        if !runs.known.is_empty() {
            for key in keys {
                let table = table_of(key);
                let of_table = runs.known.iter_mut().filter(|it| Some(it.search.table) == table);
                of_table.for_each(|run| run.on_changed(key));
            }
            runs.known.retain(|run| run.walk.is_some() || !run.positions.is_empty());
        }
        runs
    }

    /// Like [`DeadRuns::before_change`], for a change of any keys.
    pub(super) fn before_removal(runs: &Mutex<Self>) -> MutexGuard<'_, Self> {
        let mut runs = lock(runs);
        runs.known.clear();
        runs
    }

    /// Enters a walk. Returns its number, and the position from which it goes on.
    fn begin(&mut self, search: &DeadRunSearch, era: Era) -> (u64, Position) {
        let same = self.known.iter().find(|it| it.walk.is_none() && it.is_of(search, era));
        let positions = same.map_or_else(Vec::new, |it| it.positions.clone());
        let fits = |it: &&Position| it.run.rows <= search.rows_max && it.dead_since <= search.at;
        let start = positions.iter().take_while(fits).last().cloned().unwrap_or_default();
        self.walks += 1;
        let walk = Some(self.walks);
        self.known.push(KnownRun { search: search.clone(), era, positions, walk, changed: None });
        (self.walks, start)
    }

    /// Ends a walk, and remembers those of its positions that no change has outdated meanwhile.
    fn end(&mut self, walk: u64, reached: Vec<Position>) {
        let Some(at) = self.known.iter().position(|it| it.walk == Some(walk)) else { return };
        let mut run = self.known.remove(at);
        let known_rows = run.positions.last().map_or(0, |it| it.walked);
        run.positions.extend(reached.into_iter().filter(|it| it.walked > known_rows));
        if let Some(changed) = run.changed.take() {
            run.forget_from(&changed);
        }
        let Some(rows) = run.positions.last().map(|it| it.walked) else { return };
        if rows < REMEMBERED_ROWS_MIN {
            return;
        }
        run.positions.retain(|it| it.walked == rows || it.walked.is_multiple_of(POSITION_ROWS));
        self.known.retain(|it| it.walk.is_some() || !it.is_of(&run.search, run.era));
        if self.known.len() >= RUNS_MAX {
            self.known.remove(0);
        }
        self.known.push(KnownRun { walk: None, ..run });
    }
}

impl KnownRun {
    fn is_of(&self, other: &DeadRunSearch, era: Era) -> bool {
        let DeadRunSearch { table, from, to, direction, floor, .. } = &self.search;
        (table, direction, floor, self.era) == (&other.table, &other.direction, &other.floor, era)
            && (from, to) == (&other.from, &other.to)
    }

    fn on_changed(&mut self, key: &Bytes) {
        let DeadRunSearch { from, to, direction, .. } = &self.search;
        if key < from || to.as_ref().is_some_and(|to| key >= to) {
            return;
        }
        let is_first = self.changed.as_ref().is_none_or(|it| direction.compare(key, it).is_lt());
        if self.walk.is_some() && is_first {
            self.changed = Some(key.clone());
        }
        self.forget_from(key);
    }

    fn forget_from(&mut self, key: &[u8]) {
        let direction = self.search.direction;
        let is_before = |last: &Bytes| direction.compare(last, key).is_lt();
        let count =
            self.positions.partition_point(|it| it.run.last.as_ref().is_some_and(is_before));
        self.positions.truncate(count);
    }
}

impl Position {
    fn add(&mut self, key: &Bytes, set: SiblingSet, floor: HybridTime, buffer: &mut Vec<u8>) {
        let expiries = set.versions().iter().filter_map(|version| version.expires);
        self.dead_since = expiries.fold(self.dead_since, HybridTime::max);
        (self.run.last, self.walked) = (Some(key.clone()), self.walked + 1);
        let set = set.without_collectible(floor);
        if set.versions().is_empty() {
            return;
        }
        buffer.clear();
        buffer.extend_from_slice(&self.run.digest.to_le_bytes());
        buffer.extend_from_slice(&(key.len() as u64).to_le_bytes());
        buffer.extend_from_slice(key);
        for version in set.versions() {
            buffer.extend_from_slice(&version.dot.time.0.to_le_bytes());
            buffer.extend_from_slice(&version.dot.actor.0.to_le_bytes());
        }
        (self.run.digest, self.run.rows) = (xxh3_128(buffer), self.run.rows + 1);
    }

    /// A copy that keeps no block of the tables in memory.
    fn detached(&self) -> Self {
        let last = self.run.last.as_deref().map(Bytes::copy_from_slice);
        Self { run: DeadRun { last, ..self.run }, ..*self }
    }
}

impl Reader {
    /// The dead rows at the beginning of a range. A row that is damaged, or that a transaction may have changed, ends the run like a
    /// live one. `None` if rows may be missing, as in [`Reader::page`].
    pub fn dead_run(&self, search: &DeadRunSearch) -> Option<DeadRun> {
        self.with_trust(|trust| {
            if !trust.covers_range(&search.from, search.to.as_deref(), self.placement) {
                return None;
            }
            let era = self.vnodes.get().era();
            let (walk, start) = lock(&self.shared.dead_runs).begin(search, era);
            let reached = self.walk_dead_rows(search, start, trust);
            let run = reached.as_ref().and_then(|it| it.last()).map(|it| it.run.clone());
            lock(&self.shared.dead_runs).end(walk, reached.unwrap_or_default());
            run
        })
    }

    /// The positions that are worth remembering, and the last one; `None` if the tables cannot be read.
    fn walk_dead_rows(
        &self,
        search: &DeadRunSearch,
        mut position: Position,
        trust: &Trust,
    ) -> Option<Vec<Position>> {
        let DeadRunSearch { table, direction, at, floor, rows_max, .. } = *search;
        let (mut from, mut to) = (search.from.clone(), search.to.clone());
        match (position.run.last.clone(), direction) {
            (None, _) => {}
            (Some(last), Direction::Ascending) => from = [&last[..], &[0]].concat().into(),
            (Some(last), Direction::Descending) => to = Some(last),
        }
        let range = PageRange { from: &from, to: to.as_deref(), direction, folders: None };
        let (mut reached, mut buffer, mut is_broken) = (Vec::new(), Vec::new(), false);
        scan_table(&*self.engine, table, range, &mut |entry| {
            let entry = entry.inspect_err(|error| self.note_damage(error)).ok();
            let Some((Ok(key), sealed)) = entry.map(|(key, it)| (StoredKey::from_bytes(key), it))
            else {
                is_broken = true;
                return false;
            };
            if key.table() != table {
                return true;
            }
            let Found::Set(set) = open(&key, &sealed, trust, self.placement) else { return false };
            let Ok(set) = codec::decode(&set) else { return false };
            let is_full = position.run.rows >= rows_max || position.walked >= DEAD_ROWS_MAX;
            if is_full || set.is_live(at) || set.has_intended_write() {
                return false;
            }
            position.add(key.bytes(), set, floor, &mut buffer);
            if position.walked.is_multiple_of(POSITION_ROWS) {
                reached.push(position.detached());
            }
            true
        });
        if reached.last().is_none_or(|last| last.walked < position.walked) {
            reached.push(position.detached());
        }
        (!is_broken).then_some(reached)
    }
}
