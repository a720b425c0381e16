//! Versions: dots, version vectors, and the sibling set of a key.
//!
//! A sibling set is a version vector plus pairs of dot and value or tombstone (type [`Version`]): dotted version
//! vectors (Preguiça et al., "Dotted Version Vectors", 2010; Almeida et al., 2014), with hybrid times instead of
//! counters. For each actor, the vector claims every dot of that actor for this key up to a time. If a dot is claimed
//! but has no pair in the set, a later write has replaced its pair. (**Live** is something else: a live value is
//! neither a tombstone nor expired.)
//!
//! This is safe because of one rule: **an actor makes a dot for a key only while its node has kept every dot that
//! this actor ever made for the key.** Otherwise the vector would claim, and so erase, writes that were lost.
//! Therefore actors are random numbers that are never stored.
//!
//! A vector may have a **base**: it claims every dot up to this time, of any actor. The base replaces the entries
//! that were garbage-collected under a virtual node's floor. No replica makes or sends such old dots any more (see
//! `floor`).
//!
//! In a `latest` table a set has one pair, the one with the greatest dot, and a vector with only this dot.

use std::sync::Arc;

use bytes::Bytes;
use quoit_ring::{ConflictPolicy, HybridTime, Token, WallTime};
use smallvec::SmallVec;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The maker of dots: 64 random bits, which a running node draws for a virtual node. It draws new ones after each
/// start, and after it has lost data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Actor(pub u64);

/// The name of one write. In `latest` tables the greatest dot wins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Dot {
    /// Greater than every time that the coordinator had seen.
    pub time: HybridTime,
    /// The actor under which the coordinator made the dot.
    pub actor: Actor,
}

/// The greatest time seen from each actor. The vector claims all earlier dots of these actors as well.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct VersionVector {
    /// Every dot up to this time is claimed, of any actor.
    base: HybridTime,
    /// Ascending by actor, one entry each, all above the base.
    entries: SmallVec<[(Actor, HybridTime); 1]>,
}

impl VersionVector {
    /// Creates a vector from entries in any order. If an actor has several entries, the greatest time counts.
    pub fn new(entries: impl IntoIterator<Item = (Actor, HybridTime)>) -> Self {
        let mut vector = Self::default();
        for (actor, time) in entries {
            vector.add(Dot { time, actor });
        }
        vector
    }

    /// Creates a vector from its parts; `None` unless the entries ascend by actor and are all above the base.
    pub(crate) fn from_parts(
        base: HybridTime,
        entries: impl Iterator<Item = (Actor, HybridTime)>,
    ) -> Option<Self> {
        let vector = Self { base, entries: entries.collect() };
        let is_valid = vector.entries.is_sorted_by(|one, next| one.0 < next.0)
            && vector.entries.iter().all(|(_, time)| *time > base);
        is_valid.then_some(vector)
    }

    /// The time up to which every dot is claimed, of any actor.
    pub fn base(&self) -> HybridTime {
        self.base
    }

    /// Claims every dot up to `base`. A base never goes down.
    pub fn raise_base(&mut self, base: HybridTime) {
        if base > self.base {
            self.base = base;
            self.entries.retain(|(_, time)| *time > base);
        }
    }

    /// Whether this vector claims every dot that the other one claims.
    pub fn covers(&self, other: &Self) -> bool {
        let mut entries = other.entries.iter();
        other.base <= self.base && entries.all(|&(actor, time)| self.has_seen(Dot { time, actor }))
    }

    /// The entries, ascending by actor.
    pub fn entries(&self) -> &[(Actor, HybridTime)] {
        &self.entries
    }

    /// Whether no dot is claimed.
    pub fn is_empty(&self) -> bool {
        self.base == HybridTime::ZERO && self.entries.is_empty()
    }

    /// Whether the dot is claimed.
    pub fn has_seen(&self, dot: Dot) -> bool {
        dot.time <= self.base || self.has_entry_for(dot)
    }

    /// Whether an entry of the dot's actor claims the dot. Ignores the base.
    pub fn has_entry_for(&self, dot: Dot) -> bool {
        self.entries
            .binary_search_by_key(&dot.actor, |&(actor, _)| actor)
            .is_ok_and(|at| self.entries[at].1 >= dot.time)
    }

    /// Claims a dot.
    pub fn add(&mut self, dot: Dot) {
        if dot.time <= self.base {
            return;
        }
        match self.entries.binary_search_by_key(&dot.actor, |&(actor, _)| actor) {
            Ok(at) => self.entries[at].1 = self.entries[at].1.max(dot.time),
            Err(at) => self.entries.insert(at, (dot.actor, dot.time)),
        }
    }

    /// Claims every dot that another vector claims.
    pub fn join(&mut self, other: &Self) {
        self.raise_base(other.base);
        for &(actor, time) in &other.entries {
            self.add(Dot { time, actor });
        }
    }

    /// The greatest dot of the entries, in the order of `latest` tables.
    pub fn greatest_dot(&self) -> Option<Dot> {
        self.entries.iter().map(|&(actor, time)| Dot { time, actor }).max()
    }

    /// The greatest claimed time of any actor; zero for an empty vector.
    pub fn greatest(&self) -> HybridTime {
        self.entries.iter().map(|&(_, time)| time).max().unwrap_or_default().max(self.base)
    }
}

/// Maximum length of a value that is stored in its set. A longer one is an out-of-line value, which is stored under
/// (key, dot). Only one replica sends it to a reader, not R of them.
pub const INLINE_BYTES_MAX: usize = 64 << 10;

/// Length of the shortest bucket of [`Version::collectible_from`]: two to the power of this many milliseconds.
pub const BUCKET_MS_BITS: u32 = 20;

/// The content of a version: a value, or a tombstone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Content {
    /// A value of at most [`INLINE_BYTES_MAX`] bytes, with its end-to-end checksum.
    Value {
        /// The bytes.
        bytes: Bytes,
        /// XXH3-64 of the bytes, seeded with the token of the partition key. The client computes it.
        checksum: u64,
    },
    /// A longer value. Its bytes are stored separately, and sent only to replicas that lack them.
    OutOfLine {
        /// The length of the value.
        length: u32,
        /// The same checksum as that of a short value.
        checksum: u64,
    },
    /// The mark that the key was deleted.
    Tombstone,
}

impl Content {
    /// The content for a value, and the bytes of the value if it is out-of-line.
    ///
    /// # Panics
    /// If the value has 4 GiB or more. All limits are far below.
    pub fn of_value(bytes: Bytes, checksum: u64) -> (Self, Option<Bytes>) {
        if bytes.len() <= INLINE_BYTES_MAX {
            return (Self::Value { bytes, checksum }, None);
        }
        let length = u32::try_from(bytes.len()).expect("values are bounded far below");
        (Self::OutOfLine { length, checksum }, Some(bytes))
    }

    /// The length of the value, whether it is out-of-line or not.
    pub fn value_bytes(&self) -> usize {
        match self {
            Self::Value { bytes, .. } => bytes.len(),
            Self::OutOfLine { length, .. } => *length as usize,
            Self::Tombstone => 0,
        }
    }
}

/// An out-of-line value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OutOfLineValue {
    /// The write that the value belongs to.
    pub dot: Dot,
    /// The value.
    pub bytes: Bytes,
}

/// A pair of a sibling set: the dot of a write, and the value or the tombstone that it has written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Version {
    /// The name of the write.
    pub dot: Dot,
    /// The value or the tombstone.
    pub content: Content,
    /// From this time on readers do not see the value; `None` if it does not expire.
    pub expires: Option<HybridTime>,
    /// Only states of `register` tables have one: for feeds, indexes and transactions.
    pub extension: Option<Arc<Extension>>,
}

impl Version {
    /// A pair without an extension.
    pub fn new(dot: Dot, content: Content, expires: Option<HybridTime>) -> Self {
        Self { dot, content, expires, extension: None }
    }

    /// Whether a reader sees a value at this time.
    pub fn is_live(&self, at: HybridTime) -> bool {
        self.content != Content::Tombstone && self.expires.is_none_or(|end| at < end)
    }

    /// The time from which on the pair may be garbage-collected, once the floor has reached it. `None` for a value
    /// that does not expire, and for a state with a due time.
    ///
    /// The time depends on the pair alone, so all replicas agree. It is rounded up to the end of a bucket, so that
    /// the digests need few buckets. A bucket has 2^20 ms (17 minutes) for a tombstone, and about a sixteenth of the
    /// time to live for a value, if that is more.
    pub fn collectible_from(&self) -> Option<HybridTime> {
        if self.due().is_some() {
            return None;
        }
        let written = self.dot.time;
        let (last, lives_ms) = match (&self.content, self.expires) {
            (Content::Tombstone, None) => (written, 0),
            (Content::Value { .. } | Content::OutOfLine { .. }, None) => return None,
            (_, Some(expires)) => {
                (written.max(expires), expires.wall().0.saturating_sub(written.wall().0))
            }
        };
        let width_ms = lives_ms.div_ceil(16).next_power_of_two().max(1 << BUCKET_MS_BITS);
        let last_ms = last.wall().0 | (width_ms - 1);
        // The last bucket of all has no end, so its pairs stay.
        Some(HybridTime::at(WallTime(last_ms)).plus_ms(1).max(last))
    }

    /// Whether the value has the right checksum. True for out-of-line values, whose bytes are not here: see
    /// [`Version::is_value`].
    pub fn is_intact(&self, token: Token) -> bool {
        match &self.content {
            Content::Value { bytes, checksum } => xxh3_64_with_seed(bytes, token.0) == *checksum,
            Content::OutOfLine { .. } | Content::Tombstone => true,
        }
    }

    /// Whether the pair has an out-of-line value.
    pub fn is_out_of_line(&self) -> bool {
        matches!(self.content, Content::OutOfLine { .. })
    }

    /// Whether these bytes are the out-of-line value of the pair.
    pub fn is_value(&self, value: &[u8], token: Token) -> bool {
        match &self.content {
            Content::OutOfLine { length, checksum } => {
                value.len() == *length as usize && xxh3_64_with_seed(value, token.0) == *checksum
            }
            Content::Value { .. } | Content::Tombstone => false,
        }
    }
}

/// The state of a key on one replica.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SiblingSet {
    /// The dots that the replica has seen.
    vector: VersionVector,
    /// The pairs, ascending by dot. The vector claims each dot.
    versions: Versions,
}

/// The pairs of a set. Almost every set has one, which needs no allocation.
pub(crate) type Versions = SmallVec<[Version; 1]>;

/// The replica has seen a greater dot: the write has no effect here and does not count. The coordinator makes a dot
/// above this time, and sends the write again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Older(pub HybridTime);

impl SiblingSet {
    /// Creates a set from a vector and its pairs; `None` if the vector does not claim a dot, or if a dot occurs
    /// twice.
    pub fn new(vector: VersionVector, versions: Vec<Version>) -> Option<Self> {
        Self::from_parts(vector, versions.into())
    }

    /// As [`SiblingSet::new`], without an allocation for a single pair.
    pub(crate) fn from_parts(vector: VersionVector, mut versions: Versions) -> Option<Self> {
        versions.sort_by_key(|version| version.dot);
        let distinct = versions.windows(2).all(|pair| pair[0].dot != pair[1].dot);
        // Time zero is at or below every base, so even an empty vector would seem to claim such a dot.
        let is_claimed = |dot: Dot| dot.time > HybridTime::ZERO && vector.has_seen(dot);
        let claimed = versions.iter().all(|version| is_claimed(version.dot));
        (distinct && claimed).then_some(Self { vector, versions })
    }

    /// The set with one pair and a vector with its dot: that of a first write, and every set of a `latest` table.
    pub fn of(version: Version) -> Self {
        let vector = VersionVector::new([(version.dot.actor, version.dot.time)]);
        Self { vector, versions: [version].into() }
    }

    /// The memory that the set has allocated for its entries and pairs, without their values.
    #[cfg(test)]
    pub(crate) fn heap_bytes(&self) -> usize {
        let (entries, versions) = (&self.vector.entries, &self.versions);
        usize::from(entries.spilled()) * entries.capacity() * size_of::<(Actor, HybridTime)>()
            + usize::from(versions.spilled()) * versions.capacity() * size_of::<Version>()
    }

    /// The dots that the replica has seen.
    pub fn vector(&self) -> &VersionVector {
        &self.vector
    }

    /// The pairs, ascending by dot.
    pub fn versions(&self) -> &[Version] {
        &self.versions
    }

    /// The set with tombstones in the place of its values. It merges as this set does.
    pub fn dots(&self) -> Self {
        let hollow = |version: &Version| Version::new(version.dot, Content::Tombstone, None);
        Self { vector: self.vector.clone(), versions: self.versions.iter().map(hollow).collect() }
    }

    /// Whether the key was never written, as far as the set tells.
    pub fn is_empty(&self) -> bool {
        self.vector.is_empty()
    }

    /// Whether both sets have the same pairs. Their vectors may still differ, for instance after garbage
    /// collection.
    pub fn has_same_pairs(&self, other: &Self) -> bool {
        let dots = self.versions.iter().map(|version| version.dot);
        dots.eq(other.versions.iter().map(|version| version.dot))
    }

    /// Whether both sets have the same vector and the same pairs. Values need no comparison, because a dot never
    /// names two of them.
    pub fn has_same_dots(&self, other: &Self) -> bool {
        self.vector == other.vector && self.has_same_pairs(other)
    }

    /// The greatest dot that has a pair; `None` without pairs.
    pub fn greatest_dot(&self) -> Option<Dot> {
        self.versions.last().map(|version| version.dot)
    }

    /// Whether a reader sees a value at this time.
    pub fn is_live(&self, at: HybridTime) -> bool {
        self.versions.iter().any(|version| version.is_live(at))
    }

    /// The total length of all values.
    pub fn value_bytes(&self) -> usize {
        self.versions.iter().map(|version| version.content.value_bytes()).sum()
    }

    /// The pairs with out-of-line values, ascending by dot.
    pub fn out_of_line(&self) -> impl Iterator<Item = &Version> {
        self.versions.iter().filter(|version| version.is_out_of_line())
    }

    /// Whether the set has a pair with this dot.
    pub fn holds(&self, dot: Dot) -> bool {
        self.versions.binary_search_by_key(&dot, |version| version.dot).is_ok()
    }

    /// Merges the sets of two replicas. Commutative, associative and idempotent.
    ///
    /// A pair stays if both sets have it, or if one set has it and the other one has not seen its dot.
    pub fn merge(&self, other: &Self, policy: ConflictPolicy) -> Self {
        match policy {
            ConflictPolicy::Latest => self.merge_latest(other),
            ConflictPolicy::Siblings => self.merge_siblings(other),
            ConflictPolicy::Register => {
                self.merge_registers(HybridTime::ZERO, other, HybridTime::ZERO)
            }
        }
    }

    /// Merges two sets of a `latest` table: the pair with the greater dot wins.
    fn merge_latest(&self, other: &Self) -> Self {
        let (here, there) = (self.vector.base, other.vector.base);
        let mut merged = self.greater_pair(here, other, there);
        // `greater_pair` builds a new vector. Without the base, the result would accept the deleted pairs again.
        merged.vector.raise_base(here.max(there));
        merged
    }

    /// The set with the pair of a `latest` table that wins over that of the other set, where this side has seen every
    /// dot up to `seen_here`, and the other side up to `seen_there`. Empty if both pairs were deleted.
    fn greater_pair(&self, seen_here: HybridTime, other: &Self, seen_there: HybridTime) -> Self {
        // If a side has seen a pair and lacks it, the pair was deleted and garbage-collected there.
        let stays = |version: &&Version, other: &Self, seen: HybridTime| {
            version.dot.time > seen || other.holds(version.dot)
        };
        let own = self.versions.last().filter(|version| stays(version, other, seen_there));
        let theirs = other.versions.last().filter(|version| stays(version, self, seen_here));
        let greater = match (own, theirs) {
            (Some(own), Some(theirs)) if theirs.dot > own.dot => Some(theirs),
            (own, theirs) => own.or(theirs),
        };
        greater
            .map_or_else(Self::default, |version| Self::of(version.clone()))
            .with_traces_of(other)
    }

    fn merge_siblings(&self, other: &Self) -> Self {
        let mut versions = Versions::with_capacity(self.versions.len());
        for version in &self.versions {
            if other.holds(version.dot) || !other.vector.has_seen(version.dot) {
                versions.push(version.clone());
            }
        }
        for version in &other.versions {
            // Pairs that both sets hold were taken above. A pair that this side has seen and lacks was replaced here.
            if !self.holds(version.dot) && !self.vector.has_seen(version.dot) {
                versions.push(version.clone());
            }
        }
        versions.sort_by_key(|version| version.dot);
        let mut vector = self.vector.clone();
        vector.join(&other.vector);
        Self { vector, versions }.with_traces_of(other)
    }

    /// The set after a coordinated write. In a `siblings` table the new pair replaces the pairs that `context`
    /// covers, and the others stay. In a `latest` table it replaces all.
    ///
    /// # Errors
    /// [`Older`] if the set or the context has seen a time at or above that of the new dot. Make a greater dot. In a
    /// `siblings` table this happens only if a clock has lost its lease.
    pub fn write(
        &self,
        policy: ConflictPolicy,
        context: &VersionVector,
        version: Version,
    ) -> Result<Self, Older> {
        // A dot that is not later than every claimed time may be claimed already, and would then count as replaced. In
        // a `latest` table it could lose to the pair that it is to replace.
        let greatest = self.vector.greatest().max(context.greatest());
        if greatest >= version.dot.time {
            return Err(Older(greatest));
        }
        match policy {
            ConflictPolicy::Latest => return Ok(Self::of(version)),
            ConflictPolicy::Register => return Ok(Self::blind(version, &[])),
            ConflictPolicy::Siblings => {}
        }
        let mut versions: Versions =
            self.versions.iter().filter(|stored| !context.has_seen(stored.dot)).cloned().collect();
        let mut vector = self.vector.clone();
        // The context may cover pairs that have not reached this replica. The vector must claim them, so that they
        // count as replaced when they arrive, and at the replicas that hold them.
        vector.join(context);
        vector.add(version.dot);
        // The new dot is the greatest, so the pairs stay in order.
        versions.push(version);
        Ok(Self { vector, versions })
    }
}

mod calls;
mod extension;
mod floor;
mod intent;
mod register;
mod trace;

pub use calls::Receipt;
pub use extension::{EventCause, EventId, Extension, IndexRow, OldValue, OutboxEvent, Stamp};
pub use floor::may_be_floor;
pub use intent::{DecisionKey, IntendedWrite, Intent, Try};
pub use register::{CHANGES_MAX, ChangeFate, ChangeName};

#[cfg(test)]
mod tests;
