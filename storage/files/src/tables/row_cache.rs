//! The row cache: copies of small entries of the files, in memory.
//!
//! The files are ordered by a hash of the key, so the neighbours of an entry have nothing to do with it. A cache of
//! blocks spends 4 KiB on a row of 100 bytes, and a hit still searches a filter, an index and the block. Here a row takes
//! little more than its own size, and a hit looks at two places in memory.
//!
//! The cache lies between the memtables and the files, and a row is always the newest one that was flushed. So inserts
//! do not touch the cache. A flush updates it, before its memtable leaves the view.

mod shard;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard};

use bytes::Bytes;

pub(super) use self::shard::ROW_BYTES_MAX;
use self::shard::Shard;
use super::budget::lock;

/// Maximum size of a shard. Each shard has its own lock, so that threads rarely wait for each other.
const SHARD_BYTES: u64 = 16 << 20;
/// Maximum number of rows that a flush updates under one lock. Gets of the same shard wait meanwhile.
const LOCKED_ROWS_MAX: usize = 16;

/// Rows by their keys, with a limit on their total size. Callers pass each key with a hash of it.
pub(super) struct RowCache {
    shards: Box<[Mutex<Shard>]>,
    /// See [`Generation`].
    generation: AtomicU64,
    /// Number of calls of [`RowCache::clear`].
    clearings: AtomicU64,
}

/// Counts the changes of what the files hold. A row that was read in an earlier generation may be outdated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Generation(u64);

/// The changes of one flush.
pub(super) struct Update<'a> {
    cache: &'a RowCache,
    /// [`RowCache::clearings`] when the flush began. After a clearing, a mask may have removed entries that the flush writes.
    clearings: u64,
}

/// An entry that a flush writes.
pub(super) struct FlushedRow<'a> {
    pub(super) key: &'a [u8],
    pub(super) hash: u64,
    /// `None` for a removal.
    pub(super) value: Option<&'a [u8]>,
}

impl RowCache {
    /// An empty cache, which takes memory as it fills. With 0 bytes it keeps nothing.
    pub(super) fn new(bytes_max: u64) -> Self {
        let count = bytes_max.div_ceil(SHARD_BYTES).max(1);
        let shard = |_| Mutex::new(Shard::new((bytes_max / count) as usize));
        let (generation, clearings) = Default::default();
        Self { shards: (0..count).map(shard).collect(), generation, clearings }
    }

    /// The value of a key that no memtable has; `None` if the files must be read.
    pub(super) fn get(&self, key: &[u8], hash: u64) -> Option<Bytes> {
        self.shard(hash).get(key, hash).map(Bytes::copy_from_slice)
    }

    /// Loads the rows of keys into the processor's cache. Skips the shards that other threads are using.
    pub(super) fn prefetch(&self, mut hashes: Vec<u64>) {
        hashes.sort_unstable();
        // Lock all shards first: taking a lock waits for all earlier loads.
        let locked: Vec<(MutexGuard<'_, Shard>, &[u64])> = hashes
            .chunk_by(|one, other| self.shard_index(*one) == self.shard_index(*other))
            .filter_map(|of| Some((self.shards[self.shard_index(of[0])].try_lock().ok()?, of)))
            .collect();
        let wanted = locked.iter().flat_map(|(shard, of)| of.iter().map(|hash| (&**shard, *hash)));
        Shard::prefetch(wanted);
    }

    /// The present generation, for [`RowCache::keep`]. Take it before the view from which the row is read.
    pub(super) fn generation(&self) -> Generation {
        Generation(self.generation.load(Ordering::SeqCst))
    }

    /// Adds a row that a get has read from the files, unless the files may have changed since generation `read_in`. A
    /// full cache drops its oldest rows to make room.
    pub(super) fn keep(&self, key: &[u8], hash: u64, value: &[u8], read_in: Generation) {
        let mut shard = self.shard(hash);
        // Compared under the lock: a flush that begins later then finds the row, and updates it.
        if read_in == self.generation() {
            shard.put(key, hash, value);
        }
    }

    /// Begins the update for a flush.
    pub(super) fn update(&self) -> Update<'_> {
        self.generation.fetch_add(1, Ordering::SeqCst);
        Update { cache: self, clearings: self.clearings.load(Ordering::SeqCst) }
    }

    /// Drops all rows, because the files may have lost some. Gets must then agree with scans about what is left.
    pub(super) fn clear(&self) {
        self.generation.fetch_add(1, Ordering::SeqCst);
        self.clearings.fetch_add(1, Ordering::SeqCst);
        self.shards.iter().for_each(|shard| lock(shard).clear());
    }

    fn shard(&self, hash: u64) -> MutexGuard<'_, Shard> {
        lock(&self.shards[self.shard_index(hash)])
    }

    /// The index of a key's shard ascends with the key's hash. A shard uses the lower 48 bits.
    fn shard_index(&self, hash: u64) -> usize {
        ((hash >> 48) as usize * self.shards.len()) >> 16
    }
}

impl Update<'_> {
    /// Notes flushed entries, whose keys all differ. A new key is kept only while there is room, so that writes do not
    /// push out the rows that are read.
    ///
    /// The rows are scattered over the whole cache. So those of one shard are loaded from memory together.
    pub(super) fn set(&self, mut rows: Vec<FlushedRow<'_>>) {
        let shard_of = |row: &FlushedRow<'_>| self.cache.shard_index(row.hash);
        rows.sort_unstable_by_key(|row| row.hash);
        let of_shards = rows.chunk_by(|one, other| shard_of(one) == shard_of(other));
        for group in of_shards.flat_map(|rows| rows.chunks(LOCKED_ROWS_MAX)) {
            let mut shard = self.cache.shard(group[0].hash);
            Shard::prefetch(group.iter().map(|row| (&*shard, row.hash)));
            let is_current = self.clearings == self.cache.clearings.load(Ordering::SeqCst);
            for &FlushedRow { key, hash, value } in group {
                match value.filter(|_| is_current) {
                    Some(value) if shard.has_room(key, value) || shard.get(key, hash).is_some() => {
                        shard.put(key, hash, value);
                    }
                    Some(_) => {}
                    None => shard.remove(key, hash),
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use xxhash_rust::xxh3::xxh3_64;

    use super::*;

    fn flush(cache: &RowCache, keys: impl Iterator<Item = u32>, value: Option<&[u8]>) {
        let update = cache.update();
        let keys: Vec<_> = keys.map(u32::to_be_bytes).collect();
        for keys in keys.chunks(100) {
            update.set(
                keys.iter().map(|key| FlushedRow { key, hash: xxh3_64(key), value }).collect(),
            );
        }
    }

    fn keep(cache: &RowCache, key: u32, value: &[u8], read_in: Generation) {
        cache.keep(&key.to_be_bytes(), xxh3_64(&key.to_be_bytes()), value, read_in);
    }

    fn get(cache: &RowCache, key: u32) -> Option<Bytes> {
        cache.get(&key.to_be_bytes(), xxh3_64(&key.to_be_bytes()))
    }

    #[test]
    fn a_row_that_was_read_before_a_flush_or_a_loss_is_not_kept() {
        let cache = RowCache::new(1 << 20);
        let before = cache.generation();
        flush(&cache, 1..2, None);
        keep(&cache, 1, b"removed since", before);
        assert_eq!(get(&cache, 1), None);

        let before = cache.generation();
        keep(&cache, 2, b"two", before);
        assert_eq!(get(&cache, 2), Some("two".into()));
        cache.clear();
        keep(&cache, 3, b"lost since", before);
        assert_eq!((get(&cache, 2), get(&cache, 3)), (None, None));
    }

    #[test]
    fn flushes_fill_the_room_and_update_rows_but_push_out_none() {
        let cache = RowCache::new(1 << 20);
        keep(&cache, 0, &[1; 200], cache.generation());
        flush(&cache, 1..20_000, Some(&[2; 200]));
        assert_eq!(get(&cache, 0), Some(vec![1; 200].into()));
        assert!(get(&cache, 1).is_some() && get(&cache, 19_999).is_none());
        flush(&cache, 0..1, Some(&[3; 200]));
        assert_eq!(get(&cache, 0), Some(vec![3; 200].into()));
    }

    #[test]
    fn one_flush_updates_and_removes_rows_in_all_shards() {
        let cache = RowCache::new(3 * SHARD_BYTES);
        flush(&cache, 0..1_000, Some(b"old"));
        flush(&cache, 0..400, Some(b"newer"));
        flush(&cache, 400..800, None);
        for key in 0..1_000 {
            let expected = [Some("newer"), None, Some("old")][key as usize / 400];
            assert_eq!(get(&cache, key), expected.map(Bytes::from), "{key}");
        }
    }

    #[test]
    fn rows_of_200_bytes_fill_seven_eighths_of_the_memory() {
        const BYTES: u64 = 3 * SHARD_BYTES - 1;
        let (cache, count) = (RowCache::new(BYTES), (BYTES / 200) as u32);
        flush(&cache, 0..count, Some(&[0; 196]));
        let kept = (0..count).filter(|key| get(&cache, *key).is_some()).count();
        assert!((count / 8 * 7..count).contains(&(kept as u32)), "{kept} of {count}");
    }

    #[test]
    fn a_cache_without_room_keeps_nothing() {
        let cache = RowCache::new(0);
        keep(&cache, 1, b"", cache.generation());
        flush(&cache, 1..2, Some(b""));
        assert_eq!(get(&cache, 1), None);
    }
}
