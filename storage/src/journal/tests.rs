use proptest::prelude::*;
use quoit_ring::TableId;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::*;
use crate::digest::first_token;

const N: Placement = Placement::new(3);

fn key(leaf: usize, number: u8) -> StoredKey {
    StoredKey::new(first_token(leaf), TableId(1), b"p", &[number]).unwrap()
}

/// The digest of each key, and the journal.
struct Replica(BTreeMap<StoredKey, u64>, Journal);

impl Replica {
    fn new(memtable_bytes: u64) -> Self {
        Self(BTreeMap::new(), Journal::new(memtable_bytes))
    }

    fn write(&mut self, key: StoredKey, time: u64) {
        let after = xxh3_64_with_seed(key.bytes(), time << 32 | time);
        let flipped = after ^ self.0.insert(key.clone(), after).unwrap_or(0);
        let (time, key_bytes) = (HybridTime(time), key.bytes().len() as u32);
        self.1.add(&key, Note { time, after, flipped, key_bytes, placement: N });
    }

    fn changes(&self, leaf: usize) -> LeafChanges {
        let digest = self.0.values().fold(0, |sum, digest| sum ^ digest);
        (digest, self.1.latest(N, &[leaf], usize::MAX).0.remove(0))
    }
}

proptest! {
    #[test]
    fn whole_journals_find_the_differing_keys_and_short_ones_never_find_others(
        writes in prop::collection::vec((0..20_u8, 0..8_usize), 0..100),
        memtable_bytes in [0..80_000_u64, 0..80_000],
    ) {
        let mut replicas = memtable_bytes.map(Replica::new);
        for (time, (number, misses)) in (1..).zip(writes) {
            (0..2).filter(|side| *side != misses).for_each(|side| replicas[side].write(key(0, number), time));
        }
        let [one, other] = &replicas;
        let differing = (0..20).map(|it| key(0, it)).filter(|it| one.0.get(it) != other.0.get(it));
        match differing_keys([&one.changes(0), &other.changes(0)]) {
            Some(found) => prop_assert_eq!(found, Vec::from_iter(differing.map(StoredKey::into_bytes))),
            None => prop_assert!(memtable_bytes.iter().any(|bytes| *bytes < 40_000)),
        }
    }
}

#[test]
fn old_data_that_is_copied_does_not_displace_a_new_write() {
    let mut replica = Replica::new(8_000);
    replica.write(key(0, 0), 5_000);
    (1..1_000).for_each(|time| replica.write(key(0, 1), time));
    assert_eq!(replica.changes(0).1[0].1, HybridTime(5_000));
    assert!(replica.1.strips.iter().map(Strip::bytes).sum::<usize>() <= 1_000);
}

#[test]
fn a_leaf_that_is_being_moved_keeps_its_changes_while_others_forget() {
    let mut replica = Replica::new(400_000);
    replica.1.prefer(0..1);
    (0..10_000).for_each(|it| replica.write(key(it % 100 * STRIP_LEAVES, 0), 1 + it as u64));
    assert_eq!(replica.changes(0).1.len(), 100);
    assert!(replica.changes(STRIP_LEAVES).1.len() < 20);
}
