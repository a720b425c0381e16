//! The due lists: for each table, the keys that need background work, in the order of their due times (see `derived`).
//!
//! A due list is a queue, and most entries are removed within milliseconds. In sorted tables each leaves a tombstone, which every
//! later scan must step over. So the writer keeps the **front** of each list in memory. It scans the tables only for the entries
//! after the front, and only once these may be due. A list that fits into its front is never scanned again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use quoit_ring::{HybridTime, Placement, TableId, VnodeIndex};

use super::Writer;
use super::derived::entries_of;
use crate::engine::{Direction, EngineError, Scope};
use crate::layout::{StoredKey, after_prefix, due_prefix};
use crate::stored::Flag;
use crate::version::Dot;

/// Maximum size of a front: about 1,000 short keys.
const FRONT_BYTES_MAX: usize = 128 << 10;
/// The memory that an entry of a front takes beside its bytes.
const ENTRY_OVERHEAD_BYTES: usize = 64;
/// Maximum number of entries that a search looks at, with those of other virtual nodes.
const ENTRIES_MAX: usize = 4_096;
/// A search ends once the sets that it has read have this many bytes.
const READ_BYTES_MAX: usize = 2 << 20;

/// A step through the due list of a table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DueSearch {
    /// The table.
    pub table: TableId,
    /// The placement of the table.
    pub placement: Placement,
    /// Only the keys of these virtual nodes count.
    pub vnodes: Arc<BTreeSet<VnodeIndex>>,
    /// Where the previous step ended; empty in the first step.
    pub from: Bytes,
    /// The latest due time of a key that is listed.
    pub until: HybridTime,
    /// Maximum number of keys. With 0, only [`DueKeys::earliest`] is found.
    pub keys_max: usize,
}

/// The result of a [`DueSearch`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct DueKeys {
    /// The keys, ascending by due time.
    pub keys: Vec<DueKey>,
    /// Where the next step continues; `None` if no further key is due.
    pub next: Option<Bytes>,
    /// No key of the whole list has an earlier due time; `None` if the list is empty.
    pub earliest: Option<HybridTime>,
    /// Whether the list has all keys. After damage it may not.
    pub is_complete: bool,
    /// Whether lost entries are being derived again. Each search takes a step of that work.
    pub is_deriving: bool,
}

/// A key on a due list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DueKey {
    /// The key.
    pub key: StoredKey,
    /// The due time.
    pub due: HybridTime,
    /// The ballot of the state that is due; `None` if the key has a flag instead.
    pub ballot: Option<Dot>,
    /// Whether a publisher finds an event if it reads the key. Otherwise a value is due to expire, or the key is a lane's state.
    pub has_events: bool,
    /// Whether the key has the flag of a change. Its due time is then a hybrid time, and may be ahead of the clocks.
    pub is_flagged_change: bool,
}

/// The fronts of the due lists that were searched.
#[derive(Default)]
pub(super) struct Fronts(BTreeMap<TableId, Front>);

/// The first entries of a due list, as they are committed.
struct Front {
    /// All entries before `end`.
    entries: BTreeSet<Bytes>,
    bytes: usize,
    /// `None` if the front is the whole list.
    end: Option<Bytes>,
}

impl Fronts {
    pub(super) fn clear(&mut self) {
        self.0.clear();
    }

    pub(super) fn remove(&mut self, table: TableId) {
        self.0.remove(&table);
    }

    /// Follows a committed change of a derived entry.
    pub(super) fn on_committed(&mut self, at: &StoredKey, exists: bool) {
        let Some(front) = at.due_key().and_then(|(_, key)| self.0.get_mut(&key.table())) else {
            return;
        };
        match exists {
            true => front.insert(at.bytes()),
            false => front.remove(at.bytes()),
        }
    }
}

impl Front {
    fn insert(&mut self, at: &Bytes) {
        if self.end.as_ref().is_none_or(|end| at < end) && self.entries.insert(at.clone()) {
            self.bytes += at.len() + ENTRY_OVERHEAD_BYTES;
        }
        while self.bytes > FRONT_BYTES_MAX
            && let Some(last) = self.entries.last().cloned()
        {
            self.remove(&last);
            self.end = Some(last);
        }
    }

    fn remove(&mut self, at: &Bytes) {
        if self.entries.remove(at) {
            self.bytes -= at.len() + ENTRY_OVERHEAD_BYTES;
        }
    }

    /// Whether an entry after the front may be due at this time.
    fn ends_before(&self, time: HybridTime) -> bool {
        self.end.as_ref().is_some_and(|end| due_key(end).is_none_or(|(due, _)| due <= time))
    }
}

fn due_key(at: &Bytes) -> Option<(HybridTime, StoredKey)> {
    StoredKey::from_bytes(at.clone()).ok()?.due_key()
}

impl Writer {
    /// Takes a step through each of these due lists. Removes the entries that it finds outdated, and the
    /// flags that their table does not want any more, with the next commit.
    pub fn due(&mut self, searches: &[DueSearch]) -> Vec<DueKeys> {
        let is_derived = self.check_writable().is_ok() && self.continue_deriving().unwrap_or(false);
        let is_deriving = !is_derived && super::lock(&self.shared.underived).is_some();
        let step = |search: &DueSearch| {
            let mut found = DueKeys { is_deriving, ..DueKeys::default() };
            let searched = self.search_due(search, &mut found);
            if let Err(error @ EngineError::Damaged(_)) = &searched {
                self.shared.note_damage(error);
            }
            DueKeys { is_complete: searched.is_ok() && !is_deriving, ..found }
        };
        searches.iter().map(step).collect()
    }

    fn search_due(&mut self, search: &DueSearch, found: &mut DueKeys) -> Result<(), EngineError> {
        let loaded = self.load_front(search);
        found.earliest = self.earliest_due(search);
        let mut listed = Vec::new();
        let next = self.list_due(search, &mut listed);
        found.next = next.as_ref().ok().cloned().flatten().map(|at| at.bytes().clone());
        let mut bytes = 0;
        for at in listed {
            if bytes >= READ_BYTES_MAX {
                found.next = Some(at.bytes().clone());
                break;
            }
            bytes += self.verify_due(at, search.placement, &mut found.keys)?;
        }
        loaded.and(next).map(drop)
    }

    /// See [`DueKeys::earliest`]. If the front has only keys of other virtual nodes, its end is a lower bound.
    fn earliest_due(&self, search: &DueSearch) -> Option<HybridTime> {
        let front = self.due_fronts.0.get(&search.table)?;
        let counts = |(_, key): &(HybridTime, StoredKey)| self.counts_for(search, key);
        let first = front.entries.iter().filter_map(due_key).find(counts);
        first.or_else(|| due_key(front.end.as_ref()?)).map(|(due, _)| due)
    }

    fn counts_for(&self, search: &DueSearch, key: &StoredKey) -> bool {
        search.vnodes.contains(&self.options.vnodes.vnode_of(key.token()))
    }

    /// Extends the front of a list, if it has room and the search needs what follows it.
    fn load_front(&mut self, search: &DueSearch) -> Result<(), EngineError> {
        let prefix = due_prefix(search.table);
        let unknown = || Front { entries: BTreeSet::new(), bytes: 0, end: Some(prefix.clone()) };
        let front = self.due_fronts.0.entry(search.table).or_insert_with(unknown);
        let is_needed = front.entries.is_empty() || front.ends_before(search.until);
        let has_room = front.bytes <= FRONT_BYTES_MAX / 2;
        let Some(from) = front.end.take_if(|_| is_needed && has_room) else { return Ok(()) };
        let (mut last, mut failed) = (from.clone(), None);
        let (scope, to) = (Scope::Tables(&[search.table]), after_prefix(&prefix));
        self.engine.scan_in(scope, Direction::Ascending, &from, to.as_deref(), &mut |entry| {
            match entry {
                Ok((at, _)) => {
                    // The scan's bytes would keep a whole block in memory.
                    last = Bytes::copy_from_slice(&at);
                    front.insert(&last);
                }
                Err(error) => failed = Some(error),
            }
            failed.is_none() && front.end.is_none()
        });
        if failed.is_some() {
            front.remove(&last);
            front.end = Some(last);
        }
        failed.map_or(Ok(()), Err)
    }

    /// Adds the entries of a search to `listed`. Returns the entry at which the next step continues.
    fn list_due(
        &self,
        search: &DueSearch,
        listed: &mut Vec<StoredKey>,
    ) -> Result<Option<StoredKey>, EngineError> {
        let Some(front) = self.due_fronts.0.get(&search.table) else { return Ok(None) };
        let (mut next, mut seen, mut failed) = (None, 0, None);
        let mut visit = |at: Bytes| {
            let Ok(at) = StoredKey::from_bytes(at) else { return true };
            let Some((_, key)) = at.due_key().filter(|(due, _)| *due <= search.until) else {
                return false;
            };
            seen += 1;
            if listed.len() >= search.keys_max || seen > ENTRIES_MAX {
                next = Some(at);
                return false;
            }
            if self.counts_for(search, &key) {
                listed.push(at);
            }
            true
        };
        let goes_on = front.entries.range(search.from.clone()..).cloned().all(&mut visit);
        // The front is enough, unless it is full of keys that are due.
        if let Some(end) = front.end.as_ref().filter(|_| goes_on && front.ends_before(search.until))
        {
            let to = after_prefix(&due_prefix(search.table));
            let (scope, from) = (Scope::Tables(&[search.table]), end.max(&search.from));
            self.engine.scan_in(scope, Direction::Ascending, from, to.as_deref(), &mut |entry| {
                entry.map_err(|error| failed = Some(error)).is_ok_and(|(at, _)| visit(at))
            });
        }
        failed.map_or(Ok(next), Err)
    }

    /// Compares an entry with its key, and adds the key to `keys` if it is due. Returns the size of the key's set.
    fn verify_due(
        &mut self,
        at: StoredKey,
        placement: Placement,
        keys: &mut Vec<DueKey>,
    ) -> Result<usize, EngineError> {
        let Some((due, key)) = at.due_key() else { return Ok(0) };
        let held = self.held(&key, placement)?;
        let is_writable = self.check_writable().is_ok();
        if !entries_of(&key, &held.set, held.flag).contains(&at) {
            // A key that is rebuilt gets a new entry.
            if is_writable {
                self.put_value(at, Placement::NONE, None);
            }
        } else if held.flag.is_none() || self.wants_flag(&key, due) {
            let ballot = held.set.ballot().filter(|_| held.flag.is_none());
            let mut extensions = held.set.versions().iter().filter_map(|it| it.extension.as_ref());
            let has_events = held.flag.is_some() || extensions.any(|it| !it.outbox.is_empty());
            let is_flagged_change = matches!(held.flag, Some(Flag::Changed(_)));
            keys.push(DueKey { key, due, ballot, has_events, is_flagged_change });
        } else if is_writable {
            self.put_flag(key, placement, &held, None);
        }
        Ok(held.encoded.len())
    }
}
