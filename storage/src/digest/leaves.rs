//! One array of leaves, with their buckets.

use std::collections::BTreeMap;
use std::ops::Range;

use quoit_ring::HybridTime;

use super::sparse::SparseDigests;
use super::{BucketDelta, index_of, on_grid};

/// The leaves of one placement: those of a separate table, or those that the other tables share.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Leaves {
    /// For each leaf the XOR of the pairs that garbage collection never removes.
    pub(super) permanent: SparseDigests,
    /// The buckets by leaf, ascending by their ends. Leaves without buckets have no entry.
    pub(super) buckets: BTreeMap<u16, Vec<Bucket>>,
}

/// Pairs of one leaf that may be garbage-collected from the same time on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Bucket {
    pub(super) end: HybridTime,
    pub(super) digest: u64,
    pub(super) pairs: u32,
}

impl Leaves {
    pub(super) fn new() -> Self {
        Self { permanent: SparseDigests::new(), buckets: BTreeMap::new() }
    }

    /// Changes a bucket. Returns the change of the number of buckets.
    pub(super) fn change(&mut self, leaf: u16, change: BucketDelta) -> isize {
        let BucketDelta { end, digest, pairs } = change;
        let buckets = self.buckets.entry(leaf).or_default();
        let before = buckets.len();
        match buckets.binary_search_by_key(&end, |bucket| bucket.end) {
            Ok(at) => {
                let bucket = &mut buckets[at];
                bucket.digest ^= digest;
                bucket.pairs = bucket.pairs.saturating_add_signed(pairs);
                // After damage a bucket may have hashes without pairs or pairs without hashes: keep it until the next
                // recount.
                if bucket.pairs == 0 && bucket.digest == 0 {
                    buckets.remove(at);
                }
            }
            Err(at) => {
                let pairs = 0u32.saturating_add_signed(pairs);
                buckets.insert(at, Bucket { end, digest, pairs });
            }
        }
        let more = buckets.len().cast_signed() - before.cast_signed();
        if buckets.is_empty() {
            self.buckets.remove(&leaf);
        }
        more
    }

    /// The buckets of a range of leaves.
    pub(super) fn buckets_in(
        &self,
        range: Range<usize>,
    ) -> impl Iterator<Item = (usize, &Vec<Bucket>)> {
        let from = self.buckets.range(index_of(range.start)..);
        from.map(|(leaf, buckets)| (usize::from(*leaf), buckets))
            .take_while(move |(leaf, _)| *leaf < range.end)
    }

    /// Adds a range of other leaves to these. Returns the change of the number of buckets.
    pub(super) fn add(&mut self, other: &Self, range: Range<usize>, grid_bits: u32) -> isize {
        for (leaf, digest) in other.permanent.held(range.clone()) {
            *self.permanent.get_mut(leaf) ^= digest;
        }
        let mut more = 0;
        for (leaf, buckets) in other.buckets_in(range) {
            for &Bucket { end, digest, pairs } in buckets {
                let (end, pairs) = (on_grid(end, grid_bits), pairs.try_into().unwrap_or(i32::MAX));
                more += self.change(index_of(leaf), BucketDelta { end, digest, pairs });
            }
        }
        more
    }

    /// Empties a range of leaves. Returns the number of buckets that it had.
    pub(super) fn clear(&mut self, range: Range<usize>) -> usize {
        self.permanent.clear(range.clone());
        let held: Vec<u16> = self.buckets_in(range).map(|(leaf, _)| index_of(leaf)).collect();
        held.iter().filter_map(|leaf| self.buckets.remove(leaf)).map(|it| it.len()).sum()
    }

    /// Rounds the ends of all buckets up. Returns the number of buckets that are left.
    pub(super) fn coarsen(&mut self, grid_bits: u32) -> usize {
        for buckets in self.buckets.values_mut() {
            // Rounding up keeps the order, so buckets with the same end are neighbours. It only delays garbage collection.
            buckets.iter_mut().for_each(|it| it.end = on_grid(it.end, grid_bits));
            buckets.dedup_by(|next, kept| {
                let is_same = next.end == kept.end;
                if is_same {
                    kept.digest ^= next.digest;
                    kept.pairs = kept.pairs.saturating_add(next.pairs);
                }
                is_same
            });
        }
        self.bucket_count()
    }

    pub(super) fn bucket_count(&self) -> usize {
        self.buckets.values().map(Vec::len).sum()
    }
}
