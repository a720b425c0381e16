//! Finds the largest partitions, in bounded memory and without reads of its own. The sizes are estimates, and are lost at a restart.
//!
//! - **Writes** find the partitions that grow. Each partition belongs to one of [`SLOTS`] slots, which follows one partition at a time.
//!   The writes of others wear its claim down, as in the majority vote of Boyer and Moore. So a partition is found if it has more than about
//!   a thousandth of all growth. Its growth is a lower bound of its size.
//! - **The scrub** counts each partition that it passes, so it finds those that nobody writes, and corrects the others.
//!
//! Once a partition is listed, each write and each deletion changes its size. Keys without a sort key do not count, and cost nothing.

use std::collections::BTreeMap;

use bytes::Bytes;
use quoit_ring::{TableId, Token};

use super::{Reader, lock};
use crate::digest::Delta;
use crate::layout::StoredKey;

/// Maximum number of partitions in the list.
const LISTED_MAX: usize = 64;
/// Number of partitions whose growth is followed at a time.
const SLOTS: usize = 1_024;
/// Number of bytes that weigh as much as one row.
const ROW_BYTES: u64 = 1_000;
/// Weight from which a partition is listed: 1,000 rows, or 1 MB.
const WEIGHT_MIN: u64 = 1_000_000;

/// The size of a partition on one replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct PartitionSize {
    /// Number of keys with a value, which may have expired.
    pub rows: u64,
    /// Size of the keys and values, with the keys of deleted rows.
    pub bytes: u64,
}

/// Tells partitions apart. Tokens of different partition keys are equal too seldom to matter for an estimate.
type PartitionId = (Token, TableId);

/// The largest partitions, and the candidates.
#[derive(Debug, Default)]
pub(super) struct Partitions {
    /// Each has one of its keys.
    listed: BTreeMap<PartitionId, (StoredKey, PartitionSize)>,
    /// Empty until the first write of a key with a sort key.
    slots: Vec<Slot>,
    /// The scrub's count between two of its steps, and the key with which the next step begins.
    paused: Option<(Bytes, Count)>,
}

#[derive(Debug, Clone, Copy, Default)]
struct Slot {
    partition: Option<PartitionId>,
    growth: PartitionSize,
    /// The weight of the partition's writes, less that of the other writes in this slot.
    claim: u64,
}

/// The scrub's count of the partition at which it is.
#[derive(Debug, Default)]
pub(super) struct Count {
    present: Option<(StoredKey, PartitionSize)>,
    /// Whether the scrub has begun in the middle of the store, and so perhaps within the present partition.
    is_partial: bool,
    /// The partitions that have ended in this step, each with whether its count is partial.
    ended: Vec<(StoredKey, PartitionSize, bool)>,
}

impl PartitionSize {
    /// The figure by which partitions are ranked, so that both many rows and many bytes count.
    pub fn weight(self) -> u64 {
        self.bytes.max(self.rows.saturating_mul(ROW_BYTES))
    }

    fn add(&mut self, delta: &Delta) {
        self.rows = self.rows.saturating_add_signed(delta.live.into());
        self.bytes = self.bytes.saturating_add_signed(delta.bytes);
    }
}

impl Partitions {
    /// Notes the change of a key that has a sort key.
    pub(super) fn on_written(&mut self, key: &StoredKey, delta: &Delta) {
        let id = id_of(key);
        if let Some((_, size)) = self.listed.get_mut(&id) {
            return size.add(delta);
        }
        self.slots.resize(SLOTS, Slot::default());
        // The high bits of a token are the same throughout a shard.
        let at = (key.token().0 ^ u64::from(key.table().0)) as usize % SLOTS;
        let slot = &mut self.slots[at];
        let mut written = PartitionSize::default();
        written.add(delta);
        if slot.partition != Some(id) {
            if let Some(claim) = slot.claim.checked_sub(written.weight()) {
                slot.claim = claim;
                return;
            }
            *slot = Slot { partition: Some(id), ..Slot::default() };
        }
        slot.growth.add(delta);
        // A partition that has shrunk again does not keep others out.
        slot.claim = (slot.claim + written.weight()).min(slot.growth.weight());
        let growth = slot.growth;
        if self.list(key, growth) {
            self.slots[at] = Slot::default();
        }
    }

    /// Adds a partition to the list, if it is large enough. Returns whether it is.
    fn list(&mut self, key: &StoredKey, size: PartitionSize) -> bool {
        if size.weight() < WEIGHT_MIN {
            return false;
        }
        if self.listed.len() >= LISTED_MAX {
            let least = self.listed.iter().map(|(id, (_, size))| (size.weight(), *id)).min();
            let Some((_, least)) = least.filter(|(weight, _)| *weight < size.weight()) else {
                return false;
            };
            self.listed.remove(&least);
        }
        // The key may be a part of a large buffer, which must not be kept.
        let Ok(key) = StoredKey::new(key.token(), key.table(), &key.partition(), b"") else {
            return false;
        };
        self.listed.insert(id_of(&key), (key, size));
        true
    }

    /// The count with which a step of the scrub begins at this key.
    pub(super) fn resume(&mut self, from: &Bytes) -> Count {
        match self.paused.take_if(|(until, _)| until == from) {
            Some((_, count)) => count,
            None => Count { is_partial: !from.is_empty(), ..Count::default() },
        }
    }

    /// Takes the count of a step. The next one begins at `until`; `None` at the end of the store.
    pub(super) fn on_scrubbed(&mut self, mut count: Count, until: Option<&Bytes>) {
        if until.is_none() {
            count.end_partition();
        }
        for (key, size, is_partial) in count.ended.drain(..) {
            match self.listed.get_mut(&id_of(&key)) {
                Some((_, known)) if is_partial && known.weight() > size.weight() => {}
                Some((_, known)) => *known = size,
                None => _ = self.list(&key, size),
            }
        }
        self.paused = until.map(|until| (until.clone(), count));
    }

    /// The large partitions, each as a key without a sort key.
    pub(super) fn large(&self) -> Vec<(StoredKey, PartitionSize)> {
        self.listed.values().filter(|(_, size)| size.weight() >= WEIGHT_MIN).cloned().collect()
    }
}

impl Count {
    /// Adds a key that has a sort key. `held` is the change from an absent key to this one.
    pub(super) fn add(&mut self, key: &StoredKey, held: &Delta) {
        if self.present.as_ref().is_some_and(|(first, _)| id_of(first) != id_of(key)) {
            self.end_partition();
        }
        self.present.get_or_insert_with(|| (key.clone(), PartitionSize::default())).1.add(held);
    }

    fn end_partition(&mut self) {
        let is_partial = std::mem::take(&mut self.is_partial);
        self.ended.extend(self.present.take().map(|(key, size)| (key, size, is_partial)));
    }
}

impl Reader {
    /// Takes the partitions out of the list of the largest that are of no interest, so that others have room.
    pub fn retain_large_partitions(&self, is_wanted: impl Fn(&StoredKey) -> bool) {
        lock(&self.shared.partitions).listed.retain(|_, (key, _)| is_wanted(key));
    }
}

fn id_of(key: &StoredKey) -> PartitionId {
    (key.token(), key.table())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(partition: u64) -> StoredKey {
        let token = Token(xxhash_rust::xxh3::xxh3_64(&partition.to_be_bytes()));
        StoredKey::new(token, TableId(1), &partition.to_be_bytes(), b"sort").unwrap()
    }

    fn row(bytes: i64) -> Delta {
        Delta { live: 1, bytes, ..Delta::default() }
    }

    fn rows(partitions: &Partitions) -> Vec<u64> {
        partitions.large().iter().map(|(_, size)| size.rows).collect()
    }

    #[test]
    fn a_partition_with_a_hundredth_of_the_writes_is_found_among_many_small_ones() {
        let mut partitions = Partitions::default();
        for number in 0..200_000 {
            partitions.on_written(&key(if number % 100 == 0 { 0 } else { number }), &row(50));
        }
        assert!(matches!(rows(&partitions)[..], [1_990..=2_000]), "{:?}", rows(&partitions));
    }

    #[test]
    fn the_list_is_bounded_and_the_largest_partitions_stay() {
        let mut partitions = Partitions::default();
        for number in 1..=200 {
            partitions.on_written(&key(number), &row(number as i64 * 1_000_000));
        }
        let large = partitions.large();
        assert_eq!(large.len(), LISTED_MAX);
        assert!(large.iter().all(|(_, size)| size.bytes > 136_000_000));
    }

    #[test]
    fn a_scrub_that_begins_within_a_partition_does_not_shrink_it() {
        let mut partitions = Partitions::default();
        (0..3_000).for_each(|_| partitions.on_written(&key(1), &row(50)));
        for (from, expected) in [(key(1).bytes().clone(), 3_000), (Bytes::new(), 2_000)] {
            let mut count = partitions.resume(&from);
            (0..2_000).for_each(|_| count.add(&key(1), &row(50)));
            partitions.on_scrubbed(count, None);
            assert_eq!(rows(&partitions), [expected]);
        }
    }
}
