//! The memtable: the changes since the last flush, in memory.
//!
//! lsm-tree's own memtable is a skip list with three allocations for each entry. An insert follows some twenty pointers
//! there, and most of them miss the processor's caches. Here an insert appends key and value to a large block of memory,
//! and puts the entry into a hash table. Only scans and the flush need the keys in order, so they sort them (`sorted`).

mod blocks;
mod sorted;

use std::hash::{BuildHasher, RandomState};
use std::mem;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use bytes::Bytes;
use hashbrown::HashTable;
use quoit_storage::engine::{COPIED_BYTES_MAX, Change, ValueFile};
use quoit_storage::layout::token_of;
use quoit_storage::prefetch;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use blocks::Blocks;
pub(super) use sorted::{Merged, SortedRuns};

/// Maximum size of a key and its value in a shared block. A larger entry gets memory of its own.
const SHARED_BYTES_MAX: usize = 4 << 10;
/// Number of entries that are copied into one block together. With [`SHARED_BYTES_MAX`], it bounds the unused end of a
/// block.
const GROUP_ENTRIES: usize = 16;
/// Memory of an entry besides its key and value: in a sorted run, and in a hash table that is half full.
const OVERHEAD_BYTES: usize = 3 * size_of::<Entry>();

/// A key with its value, or the removal of a key. Clones share the bytes.
#[derive(Debug, Clone)]
pub(super) struct Entry {
    body: Body,
    /// The first bytes of the key, which decide most comparisons.
    prefix: u64,
    /// The hash of the key. With it, the hash table can grow without reading every key.
    hash: u32,
    key_bytes: u16,
    is_removal: bool,
}

#[derive(Debug, Clone)]
enum Body {
    /// The key, then the value.
    Joined(Bytes),
    /// The key, and a value that is too large to be copied.
    Apart(Arc<(Box<[u8]>, Bytes)>),
}

impl Entry {
    pub(super) fn key(&self) -> &[u8] {
        &self.bytes()[..usize::from(self.key_bytes)]
    }

    /// `None` for a removal.
    pub(super) fn value(&self) -> Option<&[u8]> {
        (!self.is_removal).then(|| match &self.body {
            Body::Joined(bytes) => &bytes[usize::from(self.key_bytes)..],
            Body::Apart(both) => &both.1,
        })
    }

    /// The memory that the entry takes in a memtable.
    pub(super) fn memory_bytes(&self) -> usize {
        usize::from(self.key_bytes) + self.value().map_or(0, <[u8]>::len) + OVERHEAD_BYTES
    }

    /// The key, and then the value unless it is large.
    pub(super) fn bytes(&self) -> &[u8] {
        match &self.body {
            Body::Joined(bytes) => bytes,
            Body::Apart(both) => &both.0,
        }
    }

    /// As [`Entry::value`], for callers that keep the value. A value in a shared block is copied, because it would keep
    /// the whole block in memory.
    pub(super) fn owned_value(&self) -> Option<Bytes> {
        self.value().map(|value| match &self.body {
            Body::Joined(bytes) if bytes.len() <= SHARED_BYTES_MAX => Bytes::copy_from_slice(value),
            Body::Joined(bytes) => bytes.slice_ref(value),
            Body::Apart(both) => both.1.clone(),
        })
    }
}

/// The changes between two rotations. Any thread may read, and one at a time may insert.
pub(super) struct Memtable {
    contents: RwLock<Contents>,
    /// The entries that have left [`Contents::unsorted`]. Locked while entries move here, so that no scan misses them.
    sorted: Mutex<SortedRuns>,
    /// After the fields with entries, so that the blocks are unused when they become spares.
    blocks: Mutex<Blocks>,
    /// The secret seed of the hashes, so that no client can choose keys with the same hash.
    seed: u64,
    /// The files that have large values of this memtable already.
    pub(super) offered: Mutex<Vec<ValueFile>>,
}

struct Contents {
    /// The newest entry of each key.
    newest: HashTable<Entry>,
    /// The entries since the last scan, oldest first.
    unsorted: Vec<Entry>,
}

impl Contents {
    /// An entry whose key has this hash. Reads no key.
    fn with_hash(&self, hash: u32) -> Option<&Entry> {
        self.newest.find(widened(hash), |entry| entry.hash == hash)
    }
}

impl Memtable {
    /// The first memtable of the tables.
    pub(super) fn first() -> Self {
        Self::with_room(0, Blocks::default())
    }

    /// An empty memtable that follows this one. It probably gets as many keys.
    pub(super) fn next(&self) -> Self {
        Self::with_room(self.len(), self.blocks().next())
    }

    /// A copy without some entries; `None` if the memtable has none of them. It shares the bytes of the others.
    pub(super) fn without(&self, is_removed: impl Fn(&[u8]) -> bool) -> Option<Self> {
        let mut newest = self.contents().newest.clone();
        let count = newest.len();
        newest.retain(|entry| !is_removed(entry.key()));
        (newest.len() < count).then(|| Self {
            contents: RwLock::new(Contents { unsorted: newest.iter().cloned().collect(), newest }),
            sorted: Mutex::default(),
            blocks: Mutex::new(self.blocks().next()),
            seed: self.seed,
            offered: Mutex::default(),
        })
    }

    /// An empty memtable with room for `keys` keys. Readers wait while the hash table grows beyond that.
    fn with_room(keys: usize, blocks: Blocks) -> Self {
        Self {
            contents: RwLock::new(Contents {
                newest: HashTable::with_capacity(keys),
                unsorted: Vec::with_capacity(keys),
            }),
            sorted: Mutex::default(),
            blocks: Mutex::new(blocks),
            seed: RandomState::new().hash_one(()),
            offered: Mutex::default(),
        }
    }

    /// Inserts changes, and returns the memory that they take. A reader sees all of them or none.
    pub(super) fn insert(&self, changes: &[Change]) -> u64 {
        // Copy before locking the contents: readers then wait for the hash table only.
        let mut entries = Vec::with_capacity(changes.len());
        changes.chunks(GROUP_ENTRIES).for_each(|group| self.copy(group, &mut entries));
        let bytes = entries.iter().map(Entry::memory_bytes).sum::<usize>();
        self.prefetch_replaced(&entries);
        let mut contents = self.contents_mut();
        contents.unsorted.extend_from_slice(&entries);
        for entry in entries {
            let is_same = |other: &Entry| other.hash == entry.hash && other.key() == entry.key();
            let rehash = |other: &Entry| widened(other.hash);
            contents.newest.entry(widened(entry.hash), is_same, rehash).insert(entry);
        }
        bytes as u64
    }

    /// The newest entry of a key; `None` if no change here has this key.
    pub(super) fn get(&self, key: &[u8]) -> Option<Entry> {
        let hash = self.hash(key);
        let is_same = |entry: &Entry| entry.hash == hash && entry.key() == key;
        self.contents().newest.find(widened(hash), is_same).cloned()
    }

    /// Loads the entries of keys into the processor's cache. Returns the keys that have none.
    pub(super) fn prefetch<'a>(&self, keys: Vec<&'a [u8]>) -> Vec<&'a [u8]> {
        let hashes: Vec<u32> = keys.iter().map(|key| self.hash(key)).collect();
        let contents = self.contents();
        let found: Vec<_> = hashes.into_iter().map(|hash| contents.with_hash(hash)).collect();
        prefetch::beginnings(found.iter().flatten().map(|entry| entry.bytes()));
        keys.into_iter().zip(found).filter_map(|(key, it)| it.is_none().then_some(key)).collect()
    }

    /// Number of different keys.
    pub(super) fn len(&self) -> usize {
        self.contents().newest.len()
    }

    /// The entries in the order of their keys. Later inserts do not change the result. Sorts what was inserted since the
    /// last call, which takes some milliseconds for 100,000 entries. Gets and inserts do not wait for that.
    pub(super) fn sorted(&self) -> SortedRuns {
        let mut sorted = self.sorted.lock().unwrap_or_else(PoisonError::into_inner);
        let unsorted = mem::take(&mut self.contents_mut().unsorted);
        sorted.add(unsorted);
        sorted.clone()
    }

    /// Loads the entries that `new` will probably replace into the processor's cache, and their keys.
    fn prefetch_replaced(&self, new: &[Entry]) {
        let contents = self.contents();
        let replaced: Vec<_> = new.iter().filter_map(|it| contents.with_hash(it.hash)).collect();
        prefetch::slices(replaced.into_iter().map(Entry::key));
    }

    /// Copies changes, and adds their entries to `entries`.
    fn copy(&self, changes: &[Change], entries: &mut Vec<Entry>) {
        let length_of = |change: &Change| parts_of(change).map(<[u8]>::len).iter().sum::<usize>();
        let is_shared = |change: &&Change| length_of(change) <= SHARED_BYTES_MAX;
        let mut blocks = self.blocks();
        let block = blocks.with_room(changes.iter().filter(is_shared).map(length_of).sum());
        // Copy all changes before splitting the block. A split is an atomic operation, which waits until all earlier copies
        // have reached the cache.
        for part in changes.iter().filter(is_shared).flat_map(parts_of) {
            block.extend_from_slice(part);
        }
        entries.extend(changes.iter().map(|change| Entry {
            body: match &change.value {
                _ if is_shared(&change) => Body::Joined(block.split_to(length_of(change)).freeze()),
                Some(value) if value.len() > COPIED_BYTES_MAX => {
                    Body::Apart(Arc::new((change.key[..].into(), value.clone())))
                }
                _ => Body::Joined(parts_of(change).concat().into()),
            },
            prefix: token_of(&change.key).0,
            hash: self.hash(&change.key),
            key_bytes: u16::try_from(change.key.len()).expect("keys are bounded by their layout"),
            is_removal: change.value.is_none(),
        }));
    }

    fn hash(&self, key: &[u8]) -> u32 {
        xxh3_64_with_seed(key, self.seed) as u32
    }

    fn blocks(&self) -> MutexGuard<'_, Blocks> {
        self.blocks.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn contents(&self) -> RwLockReadGuard<'_, Contents> {
        self.contents.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn contents_mut(&self) -> RwLockWriteGuard<'_, Contents> {
        self.contents.write().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The key and the value of a change, as an entry has them.
fn parts_of(change: &Change) -> [&[u8]; 2] {
    [&change.key, change.value.as_deref().unwrap_or_default()]
}

/// A hash for the hash table, which uses the lowest and the highest bits.
fn widened(hash: u32) -> u64 {
    u64::from(hash) << 32 | u64::from(hash)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    type Model = BTreeMap<Bytes, Option<Bytes>>;

    /// Few different keys, many of which agree in their first eight bytes, or differ only in zeros at their end.
    fn key() -> impl Strategy<Value = Bytes> {
        (prop_oneof![Just(0), Just(7)], vec(0..2_u8, 1..4))
            .prop_map(|(zeros, end)| [vec![0; zeros], end].concat().into())
    }

    fn change() -> impl Strategy<Value = Change> {
        let length = prop_oneof![0..3_usize, SHARED_BYTES_MAX - 12..SHARED_BYTES_MAX + 2];
        let value = (any::<u8>(), length).prop_map(|(byte, length)| vec![byte; length].into());
        (key(), proptest::option::of(value)).prop_map(|(key, value)| Change { key, value })
    }

    fn listed<'a>(entries: impl Iterator<Item = &'a Entry>) -> Vec<(Bytes, Option<Bytes>)> {
        entries.map(|entry| (Bytes::copy_from_slice(entry.key()), entry.owned_value())).collect()
    }

    proptest! {
        #[test]
        fn gets_and_scans_agree_with_an_ordered_map_and_scans_keep_their_moment(
            batches in vec((vec(change(), 0..2 * GROUP_ENTRIES), any::<bool>()), 1..30),
            from in key(),
            to in proptest::option::of(key()),
        ) {
            let (memtable, mut model) = (Memtable::first(), Model::new());
            let mut scans = Vec::new();
            for (changes, is_scanned) in batches {
                memtable.insert(&changes);
                model.extend(changes.into_iter().map(|change| (change.key, change.value)));
                if is_scanned {
                    scans.push((memtable.sorted(), model.clone()));
                }
            }
            prop_assert_eq!(memtable.len(), model.len());
            for key in model.keys().chain([&from]) {
                prop_assert_eq!(memtable.get(key).map(|it| it.owned_value()), model.get(key).cloned());
            }
            for (sorted, mut model) in scans {
                model.retain(|key, _| *key >= from && to.as_ref().is_none_or(|to| key < to));
                let sorted = [sorted];
                let backwards = listed(Merged::new(&sorted, &from, to.as_deref()).rev());
                prop_assert_eq!(backwards, model.clone().into_iter().rev().collect::<Vec<_>>());
                let scanned = listed(Merged::new(&sorted, &from, to.as_deref()));
                prop_assert_eq!(scanned, model.into_iter().collect::<Vec<_>>());
            }
        }
    }

    #[test]
    fn a_prefetch_names_the_keys_that_must_be_looked_for_elsewhere() {
        let memtable = Memtable::first();
        let change = |key: &'static str, value| Change { key: key.into(), value };
        memtable.insert(&[change("stored", Some("value".into())), change("removed", None)]);
        assert_eq!(memtable.prefetch(vec![b"stored", b"absent", b"removed"]), [b"absent"]);
    }

    #[test]
    fn replaced_values_count_because_their_memory_stays_in_use() {
        let memtable = Memtable::first();
        let change = [Change { key: "key".into(), value: Some(vec![0; 1_000].into()) }];
        let sizes = [memtable.insert(&change), memtable.insert(&change)];
        assert_eq!(sizes, [1_003 + OVERHEAD_BYTES as u64; 2]);
    }
}
