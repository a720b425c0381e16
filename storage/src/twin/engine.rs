//! Simulated sorted tables in memory, for the simulator and for tests.
//!
//! They keep the same contract as the real tables, and [`super::contract`] checks both: inserts are readable at once,
//! only flushed data survives a crash, and [`Engine::persisted_sequence`] tells how much was flushed. [`TwinTables`]
//! is the disk, which survives a crash. [`TwinEngine`] is the process that has opened it.
//!
//! The data is in `BTreeMap`s with copy-on-write, so a scan sees the state in which it began, while others insert.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    iter::Peekable,
    ops::Bound,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use bytes::Bytes;
use quoit_ring::TableId;

use crate::engine::{
    Change, Direction, Engine, EngineError, EngineSize, Mask, Pressure, Room, Scope, Sequence,
    Visit,
};
use crate::layout::table_of;

/// Number of closed memtables that wait for a flush at which the writer should slow down.
const SEALED_SLOW: usize = 3;
/// Number of closed memtables that wait for a flush at which the writer must stop.
const SEALED_HALT: usize = 4;
/// Number of flushes whose keys are remembered.
const FLUSHES_MAX: usize = 64;
/// Memory of an entry besides its bytes, about as in the real tables.
const ENTRY_OVERHEAD_BYTES: u64 = 64;

/// An entry of one layer.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Entry {
    Value(Bytes),
    /// The key is removed. Hides the entries of the layers below.
    Removed,
    /// Stored bytes that cannot be read.
    Damaged,
}

type Layer = BTreeMap<Bytes, Entry>;

#[derive(Debug, Clone)]
struct Sealed {
    layer: Arc<Layer>,
    sequence: Sequence,
}

#[derive(Debug, Default)]
struct State {
    /// The number of times that the tables were opened. Engines from before a crash fail.
    incarnation: u64,
    stored: Arc<Layer>,
    /// The keys of the last flushes, the newest first. Real tables have them in runs of their own.
    flushes: VecDeque<Arc<BTreeSet<Bytes>>>,
    persisted: Sequence,
    /// The separate tables, and the sequence of the last mask that `stored` has.
    separate: BTreeSet<TableId>,
    masked: Sequence,
    /// See [`Engine::want_separate`]; `None` before the first call.
    wanted: Option<BTreeSet<TableId>>,
    /// Masks that hide entries of `stored` until a crash.
    unsaved: Vec<(Mask, Sequence)>,
    /// The persisted sequence when the tables were opened. A replay may begin before it.
    opened_at: Sequence,
    published: Sequence,
    active: Arc<Layer>,
    active_bytes: u64,
    /// See [`TwinTables::take_changed`].
    changed: BTreeSet<Bytes>,
    sealed: VecDeque<Sealed>,
    flush_failures_left: u32,
    flushes_singly: bool,
    failed_scans: u64,
    read_bytes: u64,
    room: Room,
    bookkeeping: Option<TableId>,
}

impl State {
    /// The layers, newest first.
    fn layers(&self) -> Vec<Arc<Layer>> {
        let mut layers = vec![self.active.clone()];
        layers.extend(self.sealed.iter().rev().map(|sealed| sealed.layer.clone()));
        let mut stored = self.stored.clone();
        self.unsaved.iter().for_each(|(mask, _)| apply(mask, &mut stored));
        layers.push(stored);
        layers
    }

    /// The flushes to which a scan is limited, if it is.
    fn newest(&self, scope: Scope<'_>) -> Option<Vec<Arc<BTreeSet<Bytes>>>> {
        let Scope::Newest(divisor) = scope else { return None };
        let mut count = 0;
        let fitting = self.flushes.iter().take_while(|keys| {
            count += keys.len();
            count * usize::from(divisor) <= self.stored.len()
        });
        Some(fitting.cloned().collect())
    }

    /// Makes the masks durable, and the wanted tables separate.
    fn save_list(&mut self) {
        for (mask, sequence) in std::mem::take(&mut self.unsaved) {
            apply(&mask, &mut self.stored);
            self.masked = self.masked.max(sequence);
        }
        let Some(wanted) = &self.wanted else { return };
        let has_files = |table: TableId| self.stored.keys().any(|key| table_of(key) == Some(table));
        self.separate.retain(|table| {
            wanted.contains(table) || self.masked > self.persisted || has_files(*table)
        });
        self.separate.extend(wanted);
    }

    fn drop_memory(&mut self) {
        self.wanted = None;
        self.unsaved.clear();
        self.active = Arc::default();
        self.active_bytes = 0;
        self.sealed.clear();
        self.published = self.persisted;
        self.opened_at = self.persisted;
    }
}

/// The part that survives a crash: the flushed data, and the faults that are set. Clones share the same data.
#[derive(Debug, Clone, Default)]
pub struct TwinTables {
    state: Arc<Mutex<State>>,
}

impl TwinTables {
    /// Empty tables.
    pub fn new() -> Self {
        Self::default()
    }

    /// Opens the tables as after a crash: unflushed data is lost, and engines that were opened before fail from now on.
    pub fn open(&self) -> TwinEngine {
        let mut state = lock(&self.state);
        state.incarnation += 1;
        state.drop_memory();
        TwinEngine { state: self.state.clone(), incarnation: state.incarnation }
    }

    /// Makes the stored entry of `key` unreadable, if there is one, until a newer insert replaces it. An entry in
    /// memory hides the damage.
    pub fn damage(&self, key: &[u8]) {
        let mut state = lock(&self.state);
        if let Some(entry) = Arc::make_mut(&mut state.stored).get_mut(key) {
            *entry = Entry::Damaged;
        }
    }

    /// The keys whose stored entries are unreadable.
    pub fn damaged(&self) -> Vec<Bytes> {
        let state = lock(&self.state);
        let damaged = state.stored.iter().filter(|(_, entry)| **entry == Entry::Damaged);
        damaged.map(|(key, _)| key.clone()).collect()
    }

    /// The keys that inserts have written or removed since the last call.
    pub fn take_changed(&self) -> BTreeSet<Bytes> {
        std::mem::take(&mut lock(&self.state).changed)
    }

    /// The number of scans that have met damage.
    pub fn failed_scans(&self) -> u64 {
        lock(&self.state).failed_scans
    }

    /// The size of the entries that gets and scans have returned since the last call.
    pub fn take_read_bytes(&self) -> u64 {
        std::mem::take(&mut lock(&self.state).read_bytes)
    }

    /// Removes the unreadable entries, so that their keys look absent.
    pub fn cut_out_damage(&self) {
        Arc::make_mut(&mut lock(&self.state).stored).retain(|_, entry| *entry != Entry::Damaged);
    }

    /// Replaces the stored entry of `key` by that of `other`, as a disk does that reads or writes the wrong sector.
    /// Does nothing if `other` is not stored.
    pub fn misplace(&self, key: &[u8], other: &[u8]) {
        let mut state = lock(&self.state);
        if let Some(entry) = state.stored.get(other).cloned() {
            Arc::make_mut(&mut state.stored).insert(Bytes::copy_from_slice(key), entry);
        }
    }

    /// Creates an independent copy of the data that survives a crash.
    pub fn copy(&self) -> Self {
        let state = lock(&self.state);
        let (stored, persisted) = (state.stored.clone(), state.persisted);
        let (separate, masked) = (state.separate.clone(), state.masked);
        let state = State { stored, persisted, separate, masked, ..State::default() };
        Self { state: Arc::new(Mutex::new(state)) }
    }

    /// An engine for reads of the present data, unflushed inserts included. Later changes do not reach it.
    pub fn moment(&self) -> TwinEngine {
        let state = lock(&self.state);
        let sealed = state.sealed.clone();
        let (stored, active) = (state.stored.clone(), state.active.clone());
        let (separate, unsaved) = (state.separate.clone(), state.unsaved.clone());
        let state = State { stored, separate, unsaved, active, sealed, ..State::default() };
        TwinEngine { state: Arc::new(Mutex::new(state)), incarnation: 0 }
    }

    /// Makes the next `count` flushes fail with [`EngineError::Io`]. Nothing is lost.
    pub fn fail_flushes(&self, count: u32) {
        lock(&self.state).flush_failures_left = count;
    }

    /// Sets [`Engine::room`], and the table of [`Engine::is_bookkeeping`].
    pub fn set_room(&self, room: Room, bookkeeping: Option<TableId>) {
        let mut state = lock(&self.state);
        state.room = room;
        state.bookkeeping = bookkeeping;
    }

    /// Gives each flush space for one memtable only. A flush of several memtables then writes the oldest, and fails
    /// with [`EngineError::Io`], as the real tables do.
    pub fn flush_singly(&self, is_nearly_full: bool) {
        lock(&self.state).flushes_singly = is_nearly_full;
    }

    /// Loses all data, as when the real tables were rebuilt. Engines that were opened before fail from now on.
    pub fn lose(&self) {
        let mut state = lock(&self.state);
        state.incarnation += 1;
        state.stored = Arc::default();
        state.separate.clear();
        (state.persisted, state.masked) = (Sequence(0), Sequence(0));
        state.drop_memory();
    }
}

/// An open engine on [`TwinTables`]. Clones are the same engine.
#[derive(Debug, Clone)]
pub struct TwinEngine {
    state: Arc<Mutex<State>>,
    incarnation: u64,
}

impl TwinEngine {
    /// Opens empty tables, for tests that need no access to the disk behind them.
    pub fn new() -> Self {
        TwinTables::new().open()
    }

    /// The part that survives this engine.
    pub fn tables(&self) -> TwinTables {
        TwinTables { state: self.state.clone() }
    }

    /// Loses unflushed data, and opens the tables again.
    pub fn crash(&self) -> TwinEngine {
        self.tables().open()
    }

    fn alive(&self) -> Result<MutexGuard<'_, State>, EngineError> {
        let state = lock(&self.state);
        if state.incarnation == self.incarnation {
            Ok(state)
        } else {
            Err(EngineError::Io("this engine has crashed".into()))
        }
    }
}

impl Default for TwinEngine {
    fn default() -> Self {
        Self::new()
    }
}

impl Engine for TwinEngine {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        let mut state = self.alive()?;
        let layers = state.layers();
        match layers.iter().find_map(|layer| layer.get(key)) {
            Some(Entry::Value(value)) => {
                state.read_bytes += (key.len() + value.len()) as u64;
                Ok(Some(value.clone()))
            }
            Some(Entry::Removed) | None => Ok(None),
            Some(Entry::Damaged) => Err(damaged(key)),
        }
    }

    fn get_part(&self, key: &[u8], bytes: std::ops::Range<usize>) -> Option<(Bytes, u64)> {
        let value = self.get(key).ok()??;
        let checksum = xxhash_rust::xxh3::xxh3_64_with_seed(&value, crate::layout::token_of(key).0);
        Some((value.slice_ref(value.get(bytes)?), checksum))
    }

    fn get_in_memory(&self, key: &[u8]) -> Option<Option<Bytes>> {
        self.get(key).ok()
    }

    fn scan_in(
        &self,
        scope: Scope<'_>,
        direction: Direction,
        from: &[u8],
        to: Option<&[u8]>,
        visit: &mut Visit<'_>,
    ) {
        if to.is_some_and(|to| to <= from) {
            return;
        }
        let (layers, separate) = match self.alive() {
            Ok(state) => (state.layers(), state.separate.clone()),
            Err(error) => {
                visit(Err(error));
                return;
            }
        };
        let reads_shared = match scope {
            Scope::All | Scope::Newest(_) => true,
            Scope::Tables(tables) => tables.iter().any(|table| !separate.contains(table)),
        };
        let newest = lock(&self.state).newest(scope);
        let is_old = |key: &Bytes| {
            newest.as_ref().is_some_and(|flushes| {
                let in_memory = &layers[..layers.len() - 1];
                !in_memory.iter().any(|it| it.contains_key(key))
                    && !flushes.iter().any(|it| it.contains(key))
            })
        };
        let is_shared = |key: &[u8]| table_of(key).is_none_or(|table| !separate.contains(&table));
        let bounds = (Bound::Included(from), to.map_or(Bound::Unbounded, Bound::Excluded));
        let mut sources: Vec<_> = layers
            .iter()
            .map(|layer| direction.walk(layer.range::<[u8], _>(bounds)).peekable())
            .collect();
        let mut read_bytes = 0;
        while let Some((key, entry)) = next_newest(&mut sources, direction) {
            let goes_on = match entry {
                _ if is_old(key) || !(scope.has(key) || reads_shared && is_shared(key)) => true,
                Entry::Value(value) => {
                    read_bytes += (key.len() + value.len()) as u64;
                    visit(Ok((key.clone(), value.clone())))
                }
                Entry::Removed => true,
                Entry::Damaged => {
                    lock(&self.state).failed_scans += 1;
                    visit(Err(damaged(key)));
                    false
                }
            };
            if !goes_on {
                break;
            }
        }
        lock(&self.state).read_bytes += read_bytes;
    }

    fn insert(&self, changes: Vec<Change>, sequence: Sequence) -> Result<(), EngineError> {
        let mut state = self.alive()?;
        if sequence <= state.opened_at {
            assert_eq!(state.published, state.opened_at, "a replay comes before new inserts");
            return Ok(());
        }
        assert!(sequence > state.published, "inserts come in the log's order");
        let state = &mut *state;
        let active = Arc::make_mut(&mut state.active);
        for change in changes {
            let value_bytes = change.value.as_ref().map_or(0, Bytes::len);
            state.active_bytes += (change.key.len() + value_bytes) as u64 + ENTRY_OVERHEAD_BYTES;
            let entry = change.value.map_or(Entry::Removed, Entry::Value);
            state.changed.insert(change.key.clone());
            active.insert(change.key, entry);
        }
        state.published = sequence;
        Ok(())
    }

    fn want_separate(&self, tables: BTreeSet<TableId>) {
        if let Ok(mut state) = self.alive() {
            state.wanted = Some(tables);
        }
    }

    fn is_separate(&self, table: TableId) -> bool {
        lock(&self.state).separate.contains(&table)
    }

    fn mask(&self, masks: Vec<Mask>, sequence: Sequence) {
        let Ok(mut state) = self.alive() else { return };
        let state = &mut *state;
        for mask in masks {
            if sequence > state.opened_at && state.separate.contains(&mask.table) {
                apply(&mask, &mut state.active);
                state.sealed.iter_mut().for_each(|sealed| apply(&mask, &mut sealed.layer));
                state.unsaved.push((mask, sequence));
            }
        }
    }

    fn masked_sequence(&self) -> Sequence {
        let state = lock(&self.state);
        state.unsaved.iter().map(|(_, sequence)| *sequence).fold(state.masked, Sequence::max)
    }

    fn has_unsaved_masks(&self) -> bool {
        !lock(&self.state).unsaved.is_empty()
    }

    fn memory_bytes(&self) -> u64 {
        lock(&self.state).active_bytes
    }

    fn rotate(&self) -> Option<Sequence> {
        let mut state = self.alive().ok()?;
        if state.active_bytes == 0 {
            return None;
        }
        let sequence = state.published;
        let layer = std::mem::take(&mut state.active);
        state.active_bytes = 0;
        state.sealed.push_back(Sealed { layer, sequence });
        Some(sequence)
    }

    fn flush_through(&self, last: Sequence) -> Result<Sequence, EngineError> {
        let mut state = self.alive()?;
        state.save_list();
        if state.flush_failures_left > 0 {
            state.flush_failures_left -= 1;
            return Err(EngineError::Io("a simulated fault: flush".into()));
        }
        let lacks_space = state.flushes_singly && state.sealed.len() > 1;
        while state.sealed.front().is_some_and(|it| it.sequence <= last)
            && let Some(sealed) = state.sealed.pop_front()
        {
            let stored = Arc::make_mut(&mut state.stored);
            for (key, entry) in sealed.layer.iter() {
                match entry {
                    Entry::Removed => stored.remove(key),
                    Entry::Value(_) | Entry::Damaged => stored.insert(key.clone(), entry.clone()),
                };
            }
            state.persisted = sealed.sequence;
            state.flushes.push_front(Arc::new(sealed.layer.keys().cloned().collect()));
            state.flushes.truncate(FLUSHES_MAX);
            if lacks_space {
                return Err(EngineError::Io("there is space for one memtable only".into()));
            }
        }
        // Records without changes for the tables need no flush: the log may drop them.
        if state.active_bytes == 0 && state.sealed.is_empty() {
            state.persisted = state.published;
        } else if last <= state.published {
            state.persisted = state.persisted.max(last);
        }
        Ok(state.persisted)
    }

    fn compact(&self) -> Result<(), EngineError> {
        self.alive().map(|mut state| state.save_list())
    }

    fn persisted_sequence(&self) -> Sequence {
        lock(&self.state).persisted
    }

    fn pressure(&self) -> Pressure {
        match lock(&self.state).sealed.len() {
            SEALED_HALT.. => Pressure::Halt,
            SEALED_SLOW.. => Pressure::Slow,
            _ => Pressure::None,
        }
    }

    fn room(&self) -> Room {
        lock(&self.state).room
    }

    fn is_bookkeeping(&self, table: TableId) -> bool {
        lock(&self.state).bookkeeping == Some(table)
    }

    fn size(&self) -> EngineSize {
        let state = lock(&self.state);
        let keys_in_memory: usize = state.sealed.iter().map(|sealed| sealed.layer.len()).sum();
        EngineSize {
            disk_bytes: state
                .stored
                .iter()
                .map(|(key, entry)| (key.len() + entry_bytes(entry)) as u64)
                .sum(),
            keys_estimate: (state.stored.len() + keys_in_memory + state.active.len()) as u64,
        }
    }
}

/// The smallest key of all layers, and its entry in the newest layer that has one. Moves all layers past this key.
fn next_newest<'a, I>(
    sources: &mut [Peekable<I>],
    direction: Direction,
) -> Option<(&'a Bytes, &'a Entry)>
where
    I: Iterator<Item = (&'a Bytes, &'a Entry)>,
{
    let keys = sources.iter_mut().filter_map(|source| source.peek().map(|(key, _)| *key));
    let next = keys.min_by(|one, other| direction.compare(one, other))?;
    let mut newest = None;
    for source in sources {
        if let Some(found) = source.next_if(|(key, _)| *key == next) {
            newest = newest.or(Some(found));
        }
    }
    newest
}

fn apply(mask: &Mask, layer: &mut Arc<Layer>) {
    Arc::make_mut(layer).retain(|key, _| !mask.covers(key));
}

fn entry_bytes(entry: &Entry) -> usize {
    match entry {
        Entry::Value(value) => value.len(),
        Entry::Removed | Entry::Damaged => 0,
    }
}

fn damaged(key: &[u8]) -> EngineError {
    EngineError::Damaged(format!("the bytes under {key:02x?} do not check"))
}

/// A panic elsewhere in a test must not hide behind a poisoned lock.
fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests;
