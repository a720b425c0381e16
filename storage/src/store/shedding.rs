//! Shedding: dropping the bytes of expired values before the floor lets their pairs go, which takes many minutes.
//!
//! The pair stays as a [trace](crate::version::Version::is_trace), and the digests stay as they are. So each replica sheds on its own.
//!
//! Each key costs a write. So the store takes samples of the leaves that have pairs to be collected, and makes a pass over all of
//! them only if a sample finds enough. Without such pairs, nothing is read. Tables that have reached their quota get passes
//! without a sample, because each byte counts for them, and the samples may only meet other tables.

use bytes::Bytes;
use quoit_ring::{HybridTime, Placement, TableId};

use super::Writer;
use super::held::Held;
use super::prepare::NewState;
use crate::digest::{LEAVES, leaf_of};
use crate::engine::{Direction, Scope};
use crate::layout::{StoredKey, end_of_keys, leaf_range, token_of};

/// Maximum number of entries that a step reads.
const ENTRIES_MAX: usize = 512;
/// A step ends once it has read this many bytes.
const BYTES_MAX: usize = 1 << 20;
/// Number of leaves that are looked up in the digests at a time.
const WINDOW_LEAVES: usize = 256;
/// The distance between the first leaves of two samples. The golden section spreads them evenly.
const SAMPLE_STRIDE: usize = 40_503;
/// A pass begins if the expired values of a sample are at least its data divided by this. On a full disk, any are enough.
const MUCH_DIVISOR: usize = 4;
/// Minimum size of the expired values of a key. Less is not worth a write.
const KEY_BYTES_MIN: usize = 64;
/// A pass over full tables is followed by one sample for this number of its steps. That bounds the cost of a table that stays full.
const STEPS_PER_SAMPLE: usize = 16;

/// The values that have expired for certain.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Expired {
    /// This time has passed on the clocks of all members, and the expiries up to it follow rules that were in force.
    pub until: HybridTime,
    /// The tables for which that holds, ascending, with their placements.
    pub tables: Vec<(TableId, Placement)>,
    /// The tables that have reached their quota.
    pub full: Vec<TableId>,
}

impl Expired {
    fn of_full_tables(&self) -> Self {
        let mut only = self.clone();
        only.tables.retain(|(id, _)| self.full.contains(id));
        only
    }
}

/// The progress of the shedding. Nothing of it is saved.
#[derive(Debug, Default)]
pub struct Shedding {
    /// Where the pass continues; `None` between passes.
    pass: Option<Bytes>,
    /// The first leaf of the next sample.
    sample_leaf: usize,
    /// Whether the pass is only for the full tables.
    is_for_full: bool,
    /// Number of steps of the last such pass that no sample has followed yet.
    steps_owed: usize,
    /// See [`Shedding::eager`].
    is_eager: bool,
}

impl Shedding {
    /// A shedding for which every expired byte is worth a write. For simulations, whose values are short.
    pub fn eager() -> Self {
        Self { is_eager: true, ..Self::default() }
    }
}

/// What a step has read.
#[derive(Default)]
struct Search {
    /// Minimum size of the expired values of a key in `keys`.
    key_bytes_min: usize,
    keys: Vec<StoredKey>,
    expired_bytes: usize,
    /// The size of all keys and values, with the out-of-line values.
    data_bytes: usize,
    entries: usize,
    read_bytes: usize,
    /// Where the next step continues; `None` at the end of the ring.
    next: Option<Bytes>,
}

impl Writer {
    /// Takes a sample, or adds a step of a pass to the batch. Returns whether a pass is under way. Call this between batches:
    /// every few seconds, and more often while it returns `true`. What a pass misses, a later one finds, or the garbage collection.
    pub fn continue_shedding(&mut self, shedding: &mut Shedding, expired: &Expired) -> bool {
        if expired.tables.is_empty() || self.check_writable().is_err() {
            return false;
        }
        let bytes_min = if shedding.is_eager { 1 } else { KEY_BYTES_MIN };
        if let Some(from) = &shedding.pass {
            let Search { keys, next, .. } = match shedding.is_for_full {
                true => self.search_expired(from, &expired.of_full_tables(), 1),
                false => self.search_expired(from, expired, bytes_min),
            };
            shedding.steps_owed += usize::from(shedding.is_for_full);
            keys.into_iter().for_each(|key| self.shed(key, expired));
            shedding.pass = next;
        } else {
            let sample =
                self.search_expired(&leaf_range(shedding.sample_leaf).0, expired, bytes_min);
            // A single partition may have all values, before the leaves of nearly all samples.
            shedding.sample_leaf = match sample.entries {
                0 => 0,
                _ => (shedding.sample_leaf + SAMPLE_STRIDE) % LEAVES,
            };
            let is_much = sample.expired_bytes >= sample.data_bytes / MUCH_DIVISOR;
            let is_due =
                !sample.keys.is_empty() && (is_much || shedding.is_eager || !self.has_room());
            shedding.steps_owed = shedding.steps_owed.saturating_sub(STEPS_PER_SAMPLE);
            // If both kinds of passes are due, they take turns.
            let yields = is_due && shedding.is_for_full;
            shedding.is_for_full =
                shedding.steps_owed == 0 && !yields && !expired.of_full_tables().tables.is_empty();
            shedding.pass = (is_due || shedding.is_for_full).then(|| leaf_range(0).0);
        }
        shedding.pass.is_some()
    }

    fn search_expired(&self, from: &Bytes, expired: &Expired, key_bytes_min: usize) -> Search {
        let ids: Vec<TableId> = expired.tables.iter().map(|(id, _)| *id).collect();
        let scope = Scope::Tables(&ids);
        let leaves = (leaf_of(token_of(from))..LEAVES).step_by(WINDOW_LEAVES).flat_map(|first| {
            self.digests.collectible(first..LEAVES.min(first + WINDOW_LEAVES), HybridTime(u64::MAX))
        });
        let mut search = Search { key_bytes_min, ..Search::default() };
        for (leaf, _) in leaves {
            let (first, end) = leaf_range(leaf);
            let first = first.max(from.clone());
            if !search.admits(&first) {
                break;
            }
            self.engine.scan_in(
                scope,
                Direction::Ascending,
                &first,
                end_of_keys(end.as_deref()),
                &mut |entry| {
                    let Some((key, sealed)) = entry.ok().filter(|(key, _)| search.admits(key))
                    else {
                        return false;
                    };
                    search.read_bytes += sealed.len();
                    let key = StoredKey::from_bytes(key).ok();
                    if let Some(key) = key.filter(|key| ids.binary_search(&key.table()).is_ok()) {
                        search.judge(key, &sealed, expired.until);
                    }
                    true
                },
            );
        }
        search
    }

    /// Replaces the expired values of a key by their traces. The key is read again, because the batch may have changed it.
    fn shed(&mut self, key: StoredKey, expired: &Expired) {
        let table = expired.tables.iter().find(|(id, _)| *id == key.table());
        let Some(&(_, placement)) = table else { return };
        let Some(held) = self.held(&key, placement).ok().filter(|it| !it.is_incomplete) else {
            return;
        };
        let set = held.set.clone().with_traces(expired.until);
        if set.value_bytes() < held.set.value_bytes() {
            self.put(key, placement, &held, NewState { flag: held.flag, ..NewState::of(set) });
        }
    }
}

impl Search {
    /// Counts a read at a key. If the step is over, notes where the next one begins, and returns `false`.
    fn admits(&mut self, key: &[u8]) -> bool {
        self.entries += 1;
        if self.entries > ENTRIES_MAX || self.read_bytes >= BYTES_MAX {
            self.next.get_or_insert_with(|| Bytes::copy_from_slice(key));
        }
        self.next.is_none()
    }

    fn judge(&mut self, key: StoredKey, sealed: &Bytes, until: HybridTime) {
        let Some(held) = Held::open(&key, sealed) else { return };
        let value_bytes = held.set.value_bytes();
        let expired_bytes = value_bytes - held.set.with_traces(until).value_bytes();
        self.data_bytes += key.bytes().len() + value_bytes;
        if expired_bytes >= self.key_bytes_min {
            self.expired_bytes += expired_bytes;
            self.keys.push(key);
        }
    }
}
