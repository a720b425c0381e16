//! A part of the row cache: a circular buffer of rows, and an index that may forget some of them (Lim and others, "MICA:
//! A Holistic Approach to Fast In-Memory Key-Value Storage", 2014).
//!
//! New rows overwrite the oldest ones. Each row has a **position**: the number of bytes that were appended before it. The
//! position tells whether the row is still there, so the index needs no update when a row is overwritten.
//!
//! ```text
//! a row:  u16 length of the key | u16 length of the value | key | value
//! a slot: 16 bits of the key's hash | 48 bits of the row's position
//! ```

use std::hint::black_box;
use std::ops::Range;

use quoit_storage::prefetch;

/// Maximum size of a key and its value. A larger row fills a block of its file, so the cache of blocks suits it.
pub(in crate::tables) const ROW_BYTES_MAX: usize = 4 << 10;
/// Size of the two lengths before a row.
const HEADER_BYTES: usize = 4;
/// Number of slots in which a key may be: two lines of the processor's cache. With one line, full buckets would forget
/// a row in a thousand, and each of those costs a get the read of a file.
const BUCKET_SLOTS: usize = 16;
/// Number of bytes that a prefetch loads from the beginning of a row. The row's length is not known at that time.
const PREFETCHED_BYTES: usize = 192;
/// Size of a shard divided by that of its index. Rows of 200 bytes then fill less than half of the slots, and few
/// buckets are full.
const INDEX_DIVISOR: usize = 12;
/// Number of bits of a position.
const POSITION_BITS: u32 = 48;
/// The greatest position.
const POSITION_MAX: u64 = (1 << POSITION_BITS) - 1;

/// Rows by their keys, in a fixed amount of memory. Uses the lower 48 bits of a hash.
pub(super) struct Shard {
    bytes_max: usize,
    /// The rows; empty before the first one. A row never wraps around the end.
    buffer: Vec<u8>,
    /// Size of the buffer once it exists.
    capacity: u64,
    /// The buckets, one after the other; empty before the first row.
    slots: Vec<u64>,
    /// Rows before this position are gone. Never 0, which is the position in an empty slot.
    start: u64,
    /// The position of the next row.
    end: u64,
}

/// Where a row is.
struct Found {
    /// The index in [`Shard::slots`].
    slot: usize,
    /// The bytes of its value in [`Shard::buffer`].
    value: Range<usize>,
}

impl Shard {
    /// An empty shard. It allocates its memory for the first row.
    pub(super) fn new(bytes_max: usize) -> Self {
        let capacity = (bytes_max - bytes_max / INDEX_DIVISOR) as u64;
        Self { bytes_max, buffer: Vec::new(), capacity, slots: Vec::new(), start: 1, end: 1 }
    }

    pub(super) fn get(&self, key: &[u8], hash: u64) -> Option<&[u8]> {
        self.find(key, hash).map(|found| &self.buffer[found.value])
    }

    /// Loads the buckets of keys, and then the beginnings of their rows, into the processor's cache. Each hash comes
    /// with its shard.
    pub(super) fn prefetch<'a>(wanted: impl Iterator<Item = (&'a Shard, u64)> + Clone) {
        let buckets = wanted.clone().map(|(shard, hash)| &shard.slots[shard.bucket(hash)]);
        let ends = buckets.filter_map(|slots| Some(slots.first()? ^ slots.last()?));
        black_box(ends.fold(0, |all, slots| all ^ slots));
        let beginning = |(shard, hash): (&'a Shard, u64)| {
            let (_, row) = shard.candidates(hash).next()?;
            Some(&shard.buffer[row..shard.buffer.len().min(row + PREFETCHED_BYTES)])
        };
        prefetch::slices(wanted.filter_map(beginning).collect::<Vec<_>>());
    }

    /// Whether a new row would overwrite no other one.
    pub(super) fn has_room(&self, key: &[u8], value: &[u8]) -> bool {
        let length = (HEADER_BYTES + key.len() + value.len()) as u64;
        length <= self.capacity && self.next_position(length) + length - self.start <= self.capacity
    }

    /// Adds or replaces a row. If it is too large, the key has no row afterwards.
    pub(super) fn put(&mut self, key: &[u8], hash: u64, value: &[u8]) {
        match self.find(key, hash) {
            Some(found) if found.value.len() == value.len() => {
                return self.buffer[found.value].copy_from_slice(value);
            }
            Some(found) => self.slots[found.slot] = 0,
            None => {}
        }
        let length = key.len() + value.len();
        if length <= ROW_BYTES_MAX && (HEADER_BYTES + length) as u64 <= self.capacity {
            self.append(key, hash, value);
        }
    }

    pub(super) fn remove(&mut self, key: &[u8], hash: u64) {
        if let Some(found) = self.find(key, hash) {
            self.slots[found.slot] = 0;
        }
    }

    pub(super) fn clear(&mut self) {
        self.start = self.end;
    }

    fn find(&self, key: &[u8], hash: u64) -> Option<Found> {
        self.candidates(hash).find_map(|(slot, row)| {
            let length = |at| u16::from_le_bytes([self.buffer[at], self.buffer[at + 1]]);
            let value = row + HEADER_BYTES + usize::from(length(row));
            (self.buffer[row + HEADER_BYTES..value] == *key)
                .then(|| Found { slot, value: value..value + usize::from(length(row + 2)) })
        })
    }

    /// The slots that may belong to a key, each with the offset of its row in [`Shard::buffer`].
    fn candidates(&self, hash: u64) -> impl Iterator<Item = (usize, usize)> {
        self.bucket(hash).filter_map(move |slot| {
            let (tag, position) = (self.slots[slot] >> POSITION_BITS, self.position_in(slot));
            (tag == tag_of(hash) && position >= self.start)
                .then(|| (slot, (position % self.capacity) as usize))
        })
    }

    /// Adds the row of a key that has none. It takes the slot of the oldest row in its bucket.
    fn append(&mut self, key: &[u8], hash: u64, value: &[u8]) {
        if self.end + 2 * self.capacity > POSITION_MAX {
            *self = Self::new(self.bytes_max);
        }
        if self.buffer.is_empty() {
            let buckets = self.bytes_max / INDEX_DIVISOR / size_of::<[u64; BUCKET_SLOTS]>();
            self.slots = vec![0; buckets.max(1) * BUCKET_SLOTS];
            self.buffer = vec![0; self.capacity as usize];
        }
        let length = (HEADER_BYTES + key.len() + value.len()) as u64;
        let position = self.next_position(length);
        self.end = position + length;
        self.start = self.start.max(self.end.saturating_sub(self.capacity));
        let lengths = [key, value].map(|part| (part.len() as u16).to_le_bytes());
        let mut at = (position % self.capacity) as usize;
        for part in [lengths.as_flattened(), key, value] {
            self.buffer[at..at + part.len()].copy_from_slice(part);
            at += part.len();
        }
        let oldest = self.bucket(hash).min_by_key(|slot| self.position_in(*slot));
        self.slots[oldest.expect("a bucket has slots")] = tag_of(hash) << POSITION_BITS | position;
    }

    /// The position of the next row if it has this length: the rest of the buffer is skipped if it is too short.
    fn next_position(&self, length: u64) -> u64 {
        let rest = self.capacity - self.end % self.capacity;
        if length <= rest { self.end } else { self.end + rest }
    }

    fn position_in(&self, slot: usize) -> u64 {
        self.slots[slot] & POSITION_MAX
    }

    /// The slots in which a key may be; none before the first row.
    fn bucket(&self, hash: u64) -> Range<usize> {
        let buckets = (self.slots.len() / BUCKET_SLOTS) as u64;
        let first = ((u64::from(hash as u32) * buckets) >> u32::BITS) as usize * BUCKET_SLOTS;
        first..(first + BUCKET_SLOTS).min(self.slots.len())
    }
}

/// The bits of a hash that its slot keeps. They spare most comparisons with the keys of other rows.
fn tag_of(hash: u64) -> u64 {
    u64::from((hash >> u32::BITS) as u16)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::collection::vec;
    use proptest::prelude::*;
    use xxhash_rust::xxh3::xxh3_64;

    use super::*;

    #[derive(Debug, Clone)]
    enum Step {
        Put(Vec<u8>, Vec<u8>),
        Remove(Vec<u8>),
        Clear,
    }

    fn step() -> impl Strategy<Value = Step> {
        let key = || vec(0..3_u8, 0..4);
        let length =
            prop_oneof![4 => 0..3_usize, 4 => 90..92_usize, 1 => ROW_BYTES_MAX - 3..=ROW_BYTES_MAX];
        let value = (any::<u8>(), length).prop_map(|(byte, length)| vec![byte; length]);
        prop_oneof![
            30 => (key(), value).prop_map(|(key, value)| Step::Put(key, value)),
            5 => key().prop_map(Step::Remove),
            1 => Just(Step::Clear),
        ]
    }

    /// A bad hash, so that keys share tags and buckets.
    fn hash(key: &[u8]) -> u64 {
        u64::from(key.iter().sum::<u8>() % 3) * 0x7fff_ffff
    }

    proptest! {
        #[test]
        fn a_key_has_its_last_value_or_none(
            bytes_max in prop_oneof![0..2_000_usize, Just(10_000)],
            is_old in any::<bool>(),
            steps in vec(step(), 1..200),
        ) {
            let (mut shard, mut model) = (Shard::new(bytes_max), BTreeMap::new());
            if is_old {
                shard.end = POSITION_MAX - 3 * shard.capacity;
                shard.clear();
            }
            for step in steps {
                match step {
                    Step::Put(key, value) => {
                        shard.put(&key, hash(&key), &value);
                        Shard::prefetch([(&shard, hash(&key))].into_iter());
                        let length = key.len() + value.len();
                        let fits = length <= ROW_BYTES_MAX
                            && (HEADER_BYTES + length) as u64 <= shard.capacity;
                        prop_assert_eq!(shard.get(&key, hash(&key)).is_some(), fits);
                        model.insert(key, Some(value));
                    }
                    Step::Remove(key) => {
                        shard.remove(&key, hash(&key));
                        model.insert(key, None);
                    }
                    Step::Clear => {
                        shard.clear();
                        model.values_mut().for_each(|value| *value = None);
                    }
                }
                for (key, last) in &model {
                    let found = shard.get(key, hash(key));
                    prop_assert!(found.is_none() || found == last.as_deref());
                }
            }
        }
    }

    #[test]
    fn the_index_forgets_hardly_any_row_of_a_shard_that_is_two_thirds_full() {
        const ROWS: u32 = 50_000;
        let mut shard = Shard::new(16 << 20);
        let keys = || (0..ROWS).map(u32::to_be_bytes);
        keys().for_each(|key| shard.put(&key, xxh3_64(&key), &[0; 196]));
        let forgotten = keys().filter(|key| shard.get(key, xxh3_64(key)).is_none()).count();
        assert!(forgotten <= 1, "{forgotten}");
    }

    #[test]
    fn new_rows_overwrite_the_oldest_and_a_value_of_the_same_length_takes_no_room() {
        let mut shard = Shard::new(1_200);
        for (key, byte) in [(b"a", 1), (b"b", 2), (b"c", 3), (b"b", 4), (b"b", 5), (b"d", 6)] {
            shard.put(key, 0, &[byte; 300]);
        }
        let firsts = [b"a", b"b", b"c", b"d"].map(|key| shard.get(key, 0).map(|value| value[0]));
        assert_eq!(firsts, [None, Some(5), Some(3), Some(6)]);
    }
}
