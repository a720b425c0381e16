//! Digests of the stored keys, which anti-entropy compares (DeCandia et al., "Dynamo", section 4.7), and the figures
//! of the tables.
//!
//! For every placement there is an array of [`LEAVES`] leaves over the whole ring. A leaf is the XOR of a
//! 64-bit hash for each pair, computed from key and dot. So each mutation updates its leaf by the pairs that it
//! adds and removes. The log has this change with the mutation, and checkpoints have the arrays. They are computed by
//! a scan only after damage.
//!
//! **Garbage collection does not change a comparison.** Below a floor, each replica removes tombstones and expired
//! values at its own time. So such pairs are not part of the leaf itself, but of buckets by the time at which they
//! may be removed ([`Version::collectible_from`], which depends on the pair alone). A comparison under a floor ignores
//! the buckets up to it.
//!
//! **Version vectors are not part of the digests.** If two replicas hold the same pairs of a key, differences between
//! their vectors are harmless:
//! - A dot that a vector claims, but that has no pair, was replaced by a write whose context had seen it. The pair of
//!   that write is in the set, or was replaced in turn. The chain ends at a pair in the set, because every write that
//!   removes a pair adds one. (In a `latest` table a greater pair replaces the others, and the vector is the dot of
//!   this pair.)
//! - A replica has received the pair at the end of the chain in a whole set. The vector of this set claims
//!   everything that the context had seen, and so the whole chain. So replicas with equal pairs claim the same of all
//!   dots that may still arrive.
//! - For claims that were garbage-collected, the vector's base stands, or the floor itself if the key is gone (see
//!   `version::floor`).
//!
//! If a claim were missing nevertheless, the dot would be stored as a pair. The replicas would then differ in their
//! pairs, and the next exchange would merge them.
//!
//! **Large tables have leaves of their own** (see `separate`). The leaf that replicas compare is the XOR of all parts.
//!
//! **Marks are part of the digests.** A key that is marked as incomplete (see [`crate::stored`]) has an additional
//! hash, so its replica differs from the others until the key is rebuilt.

mod checkpoint;
mod leaves;
mod separate;
mod sparse;

use std::collections::BTreeMap;
use std::hint::black_box;
use std::ops::Range;

use quoit_ring::{HybridTime, Placement, TableId, Token, VnodeCount, VnodeIndex};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use self::leaves::Leaves;
use self::separate::Separate;
pub use self::separate::{Count, LeafCount};
use crate::file_list::FamilyId;
use crate::layout::StoredKey;
use crate::version::{BUCKET_MS_BITS, Content, Dot, SiblingSet, Version};

/// Number of leaves over the whole ring: 64 for each of 1,024 virtual nodes.
pub const LEAVES: usize = 1 << 16;
/// Maximum number of buckets, so that a checkpoint fits into its file. With more, the ends of the buckets are rounded
/// up further, and their pairs are garbage-collected later.
pub const BUCKETS_MAX: usize = 1 << 19;
/// Seed of the hash of a mark.
const MARK_SEED: u64 = 0x6d61_726b;
/// Size of a bucket in a checkpoint, and of its change in the log.
pub(crate) const BUCKET_BYTES: usize = 20;
/// The ends of all buckets are multiples of two to the power of this number or a greater one, as hybrid times.
const GRID_BITS_MIN: u32 = BUCKET_MS_BITS + 16;
/// Upper bound of this exponent.
const GRID_BITS_MAX: u32 = 63;

/// The change that a mutation of one key makes. The log contains it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Delta {
    /// XOR of the hashes of the pairs that garbage collection never removes.
    pub permanent: u64,
    /// The changes of the buckets, ascending by their ends.
    pub buckets: Vec<BucketDelta>,
    /// Change of the number of keys with a value.
    pub live: i8,
    /// Change of the number of keys that have only tombstones.
    pub tombstones: i8,
    /// Change of the size of keys and values.
    pub bytes: i64,
}

impl Delta {
    /// Sorts the changes of the buckets, and merges those with the same end.
    fn merge_buckets(&mut self) {
        self.buckets.sort_by_key(|change| change.end);
        self.buckets.dedup_by(|next, kept| {
            let is_same = next.end == kept.end;
            if is_same {
                kept.digest ^= next.digest;
                kept.pairs += next.pairs;
            }
            is_same
        });
    }

    /// The change that undoes this one.
    pub(crate) fn inverse(&self) -> Self {
        let inverse = |it: &BucketDelta| BucketDelta { pairs: it.pairs.saturating_neg(), ..*it };
        Self {
            permanent: self.permanent,
            buckets: self.buckets.iter().map(inverse).collect(),
            live: self.live.saturating_neg(),
            tombstones: self.tombstones.saturating_neg(),
            bytes: self.bytes.saturating_neg(),
        }
    }
}

/// The change of one bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BucketDelta {
    /// The pairs of the bucket may be removed once the floor is at or above this time.
    pub end: HybridTime,
    /// XOR of the hashes of the pairs.
    pub digest: u64,
    /// Change of the number of pairs.
    pub pairs: i32,
}

/// Number and size of one table's keys on this replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct TableFigures {
    /// Number of keys with a value. Includes expired values until they are garbage-collected.
    pub live: u64,
    /// Number of keys that have only tombstones.
    pub tombstones: u64,
    /// Size of keys, values and rows of local indexes. Release 0.4.0 has not counted the rows, so the figure may be too low by those that it stored.
    pub bytes: u64,
}

impl TableFigures {
    fn apply(&mut self, delta: &Delta) {
        self.live = self.live.saturating_add_signed(i64::from(delta.live));
        self.tombstones = self.tombstones.saturating_add_signed(i64::from(delta.tombstones));
        self.bytes = self.bytes.saturating_add_signed(delta.bytes);
    }
}

/// The digests and the figures of a store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Digests {
    /// The parts of the leaves of each placement.
    leaves: BTreeMap<(Placement, FamilyId), Leaves>,
    /// The tables that have leaves of their own, or are getting them.
    separate: BTreeMap<TableId, Separate>,
    bucket_count: usize,
    /// The ends of all buckets are multiples of two to the power of this number.
    grid_bits: u32,
    tables: BTreeMap<TableId, TableFigures>,
}

/// The hash of a pair.
fn pair_digest(key: &StoredKey, dot: Dot) -> u64 {
    let mut name = [0; 16];
    name[..8].copy_from_slice(&dot.time.0.to_le_bytes());
    name[8..].copy_from_slice(&dot.actor.0.to_le_bytes());
    xxh3_64_with_seed(key.bytes(), xxh3_64(&name))
}

/// The hash of the mark of an incomplete key.
pub fn mark_digest(key: &StoredKey) -> u64 {
    xxh3_64_with_seed(key.bytes(), MARK_SEED)
}

/// The digest of a key's pairs under a floor; 0 if garbage collection may remove all of them.
pub fn item_digest(key: &StoredKey, set: &SiblingSet, floor: HybridTime) -> u64 {
    let counts = |version: &&Version| version.collectible_from().is_none_or(|end| end > floor);
    let pairs = set.versions().iter().filter(counts);
    pairs.fold(0, |digest, version| digest ^ pair_digest(key, version.dot))
}

/// The change of the digests when a key's set is replaced.
pub fn delta(key: &StoredKey, before: &SiblingSet, after: &SiblingSet) -> Delta {
    // Count expired values as live: expiry depends on the clock, and the log must replay to the same figures.
    let is_live = |set: &SiblingSet| set.is_live(HybridTime::ZERO);
    let held = |set: &SiblingSet| !set.is_empty();
    let bytes = |set: &SiblingSet| {
        if held(set) {
            i64::try_from(key.bytes().len() + set.value_bytes() + row_bytes(key, set))
                .unwrap_or(i64::MAX)
        } else {
            0
        }
    };
    let change = |condition: &dyn Fn(&SiblingSet) -> bool| {
        i8::from(condition(after)) - i8::from(condition(before))
    };
    let mut delta = Delta {
        live: change(&is_live),
        tombstones: change(&|set| {
            held(set)
                && !is_live(set)
                && set.versions().iter().any(|v| v.content == Content::Tombstone)
        }),
        bytes: bytes(after) - bytes(before),
        ..Delta::default()
    };
    // XOR is its own inverse, so the same hash adds a pair and removes it. Only the count needs a sign.
    let gone = before.versions().iter().filter(|version| !after.holds(version.dot));
    let new = after.versions().iter().filter(|version| !before.holds(version.dot));
    for (version, pairs) in gone.map(|version| (version, -1)).chain(new.map(|version| (version, 1)))
    {
        let digest = pair_digest(key, version.dot);
        match version.collectible_from() {
            None => delta.permanent ^= digest,
            Some(end) => delta.buckets.push(BucketDelta { end, digest, pairs }),
        }
    }
    delta.merge_buckets();
    delta
}

/// The size of a key's rows in local indexes. The bytes of a row are stored in the set and as the key of an entry, whose value is the item's key.
fn row_bytes(key: &StoredKey, set: &SiblingSet) -> usize {
    let extensions = set.versions().iter().filter_map(|version| version.extension.as_deref());
    extensions.flat_map(|it| &it.rows).map(|row| 2 * row.sort.len() + key.bytes().len()).sum()
}

/// The leaf of a token.
pub fn leaf_of(token: Token) -> usize {
    usize::try_from(token.0 >> (u64::BITS - LEAVES.trailing_zeros())).expect("16 bits")
}

/// The first token of a leaf.
pub fn first_token(leaf: usize) -> Token {
    Token((leaf as u64) << (u64::BITS - LEAVES.trailing_zeros()))
}

/// The leaves of a virtual node.
pub fn leaves_of(vnodes: VnodeCount, vnode: VnodeIndex) -> Range<usize> {
    let first = leaf_of(vnodes.first_token(vnode));
    first..first + LEAVES / vnodes.get() as usize
}

impl Default for Digests {
    /// The digests of an empty store.
    fn default() -> Self {
        let (leaves, separate, tables) = Default::default();
        Self { leaves, separate, bucket_count: 0, grid_bits: GRID_BITS_MIN, tables }
    }
}

impl Digests {
    /// Applies the change of one key. `placement` is the placement of its table.
    pub fn apply(&mut self, key: &StoredKey, placement: Placement, delta: &Delta) {
        let (leaf, part) = (leaf_of(key.token()), self.part_of(key));
        self.change_leaf((placement, part), leaf, delta);
        self.tables.entry(key.table()).or_default().apply(delta);
        self.bound_buckets();
    }

    /// Changes a leaf of one part, and that part's figures if it keeps any.
    fn change_leaf(&mut self, part: (Placement, FamilyId), leaf: usize, delta: &Delta) {
        let leaves = self.leaves.entry(part).or_insert_with(Leaves::new);
        *leaves.permanent.get_mut(leaf) ^= delta.permanent;
        for change in &delta.buckets {
            // The delta has the end that follows from the pair alone. Rounding it here finds the bucket of a removed
            // pair also after the grid has become coarser.
            let end = on_grid(change.end, self.grid_bits);
            let more = leaves.change(index_of(leaf), BucketDelta { end, ..*change });
            self.bucket_count = self.bucket_count.saturating_add_signed(more);
        }
        if let FamilyId::Table(table) = part.1
            && let Some(separate) = self.separate.get_mut(&table)
        {
            separate.figures_at(leaf).apply(delta);
        }
    }

    /// Loads leaves into the processor's cache, so that [`Digests::apply`] need not wait for each in turn. Each key
    /// comes with the placement of its table.
    pub(crate) fn prefetch<'a>(&self, keys: impl Iterator<Item = (&'a StoredKey, Placement)>) {
        let digests = keys.filter_map(|(key, placement)| {
            let leaves = self.leaves.get(&(placement, self.part_of(key)))?;
            Some(leaves.permanent.get(leaf_of(key.token())))
        });
        black_box(digests.fold(0, |all, digest| all ^ digest));
    }

    /// Merges buckets while there are too many of them: those of several tables, and then by rounding up their ends.
    fn bound_buckets(&mut self) {
        // The grid can become finer only without buckets. Otherwise the removal of a pair would miss the bucket that
        // has it.
        if self.bucket_count == 0 {
            self.grid_bits = GRID_BITS_MIN;
        }
        while self.bucket_count > BUCKETS_MAX && self.grid_bits < GRID_BITS_MAX {
            if !self.share_buckets() {
                self.grid_bits += 1;
                let parts = self.leaves.values_mut();
                self.bucket_count = parts.map(|leaves| leaves.coarsen(self.grid_bits)).sum();
            }
        }
    }

    /// Replaces a range of leaves by that of other digests, which began as [`Digests::emptied`] of these.
    pub fn replace_leaves(&mut self, range: Range<usize>, other: &Self) {
        self.follow_sharing(other);
        for leaves in self.leaves.values_mut() {
            self.bucket_count -= leaves.clear(range.clone());
        }
        for (part, theirs) in &other.leaves {
            let own = self.leaves.entry(*part).or_insert_with(Leaves::new);
            let more = own.add(theirs, range.clone(), self.grid_bits);
            self.bucket_count = self.bucket_count.saturating_add_signed(more);
        }
        self.bound_buckets();
    }

    /// The placements that have leaves, ascending.
    pub fn placements(&self) -> impl Iterator<Item = Placement> {
        let mut placements: Vec<_> = self.leaves.keys().map(|(placement, _)| *placement).collect();
        placements.dedup();
        placements.into_iter()
    }

    /// A leaf under a floor, without the pairs that may be garbage-collected.
    pub fn leaf(&self, placement: Placement, leaf: usize, floor: HybridTime) -> u64 {
        self.leaves(placement, leaf..leaf + 1, floor)[0]
    }

    /// The leaves of a virtual node under a floor.
    pub fn leaves(&self, placement: Placement, range: Range<usize>, floor: HybridTime) -> Vec<u64> {
        let mut effective = vec![0; range.len()];
        for (_, part) in self.leaves.iter().filter(|((of, _), _)| *of == placement) {
            let permanent = part.permanent.held(range.clone());
            permanent.for_each(|(leaf, digest)| effective[leaf - range.start] ^= digest);
            for (leaf, buckets) in part.buckets_in(range.clone()) {
                let above = &buckets[buckets.partition_point(|bucket| bucket.end <= floor)..];
                above.iter().for_each(|bucket| effective[leaf - range.start] ^= bucket.digest);
            }
        }
        effective
    }

    /// The distance between the ends of buckets, in milliseconds. Floors should be multiples of it. Otherwise
    /// replicas look different for a while when one of them has garbage-collected a bucket.
    pub fn floor_step_ms(&self) -> u64 {
        1 << (self.grid_bits - 16)
    }

    /// The leaves of a range with pairs that may be garbage-collected under a floor, ascending, and the number of
    /// these pairs.
    pub fn collectible(
        &self,
        range: Range<usize>,
        floor: HybridTime,
    ) -> impl Iterator<Item = (usize, u64)> {
        let mut collectible: BTreeMap<usize, u64> = BTreeMap::new();
        for leaves in self.leaves.values() {
            for (leaf, buckets) in leaves.buckets_in(range.clone()) {
                let gone = buckets.iter().take_while(|bucket| bucket.end <= floor);
                let pairs: u64 = gone.map(|bucket| u64::from(bucket.pairs)).sum();
                if pairs > 0 {
                    *collectible.entry(leaf).or_default() += pairs;
                }
            }
        }
        collectible.into_iter()
    }

    /// The figures of each table.
    pub fn tables(&self) -> &BTreeMap<TableId, TableFigures> {
        &self.tables
    }

    /// Removes the figures of tables that hold nothing, and for which `is_gone` is true.
    pub(crate) fn forget_tables(&mut self, is_gone: impl Fn(TableId) -> bool) {
        self.tables
            .retain(|table, figures| *figures != TableFigures::default() || !is_gone(*table));
    }
}

fn index_of(leaf: usize) -> u16 {
    u16::try_from(leaf).expect("there are 2^16 leaves")
}

/// Rounds a time up to a multiple of two to the power of `bits`; the greatest time if there is none.
fn on_grid(end: HybridTime, bits: u32) -> HybridTime {
    let step = 1u64 << bits;
    HybridTime(end.0.checked_next_multiple_of(step).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests;
