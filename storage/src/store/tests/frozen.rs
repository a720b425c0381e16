//! Frozen stores, and the merge of several of them.

use super::*;
use crate::version::BUCKET_MS_BITS;

/// Length of the shortest garbage-collection bucket, as a hybrid time.
const BUCKET: u64 = 1 << (BUCKET_MS_BITS + 16);

impl Rig {
    fn freeze(&mut self) -> Frozen {
        let from = self.writer.begin_freeze().unwrap();
        let hold = || Ok(self.tables.copy());
        let (flushed, tables) = self.maintainer.freeze(from, hold).unwrap().unwrap();
        // Opening the simulated tables again leaves only the flushed data.
        Frozen::open(Arc::new(tables.open()), &flushed).unwrap()
    }
}

/// The knowledge of a replica about a key, with or without a row.
fn known(frozen: &Frozen, key: &StoredKey) -> Known {
    let row = frozen.row(Stream::Own, key).unwrap();
    row.map_or_else(|| frozen.absent(key.token(), placement(key)), |row| row.known)
}

fn tombstone(time: u64, actor: u64) -> Version {
    let dot = Dot { time: HybridTime(time), actor: Actor(actor) };
    Version::new(dot, Content::Tombstone, None)
}

#[test]
fn a_frozen_store_has_all_committed_writes_and_no_later_ones() {
    let mut rig = Rig::new(1);
    for number in 0..KEYS {
        rig.apply(write(&key(number), 1, "before"));
    }
    let frozen = rig.freeze();
    for number in 0..KEYS {
        rig.apply(write(&key(number), 2, "after"));
    }
    rig.flush();
    let rows = frozen.rows(Stream::Own, None, usize::MAX, usize::MAX).unwrap();
    let expected: BTreeMap<_, _> = (0..KEYS)
        .map(|number| (key(number), SiblingSet::of(version(&key(number), 1, 1, "before"))))
        .collect();
    let found: BTreeMap<_, _> = rows.into_iter().map(|row| (row.key, row.known.set)).collect();
    assert_eq!(found, expected);
    // Freezing works even if nothing was written since the last flush.
    rig.freeze();
    let again = known(&rig.freeze(), &key(2));
    assert_eq!(again.set, SiblingSet::of(version(&key(2), 2, 1, "after")));
}

#[test]
fn an_exact_freeze_has_no_later_write_however_many_memtables_wait_for_the_flush() {
    let mut rig = Rig::new(1);
    let (sender, frozen) = std::sync::mpsc::channel();
    for (time, value) in [(1, "first"), (3, "second")] {
        rig.apply(write(&key(0), time, value));
        let (sender, tables) = (sender.clone(), rig.tables.clone());
        let hold = move |state: Result<_, _>| sender.send((state.unwrap(), tables.copy())).unwrap();
        rig.writer.begin_exact_freeze(hold).unwrap();
        rig.apply(write(&key(1), time + 1, "later"));
        rig.writer.rotate();
    }
    rig.maintainer.flush().unwrap();
    assert!(!rig.maintainer.has_work());
    let rows = frozen.try_iter().map(|(state, tables)| {
        let frozen = Frozen::open(Arc::new(tables.open()), &state).unwrap();
        [0, 1].map(|number| known(&frozen, &key(number)).set.vector().greatest().0)
    });
    assert_eq!(Vec::from_iter(rows), [[1, 0], [3, 2]]);
}

#[test]
fn an_exact_freeze_of_an_empty_memtable_succeeds_although_a_write_follows() {
    let mut rig = Rig::new(1);
    rig.flush();
    let (sender, states) = std::sync::mpsc::channel();
    rig.writer.begin_exact_freeze(move |state| sender.send(state).unwrap()).unwrap();
    rig.apply(write(&key(0), 1, "later"));
    rig.maintainer.flush().unwrap();
    states.try_recv().unwrap().unwrap();
}

#[test]
fn a_pair_that_one_replica_has_garbage_collected_does_not_come_back_from_another() {
    for key in [key(0), key(1)] {
        let policy = policy(&key);
        let old = SiblingSet::of(version(&key, 1, 1, "old"));
        let (mut behind, mut ahead) = (Rig::new(1), Rig::new(2));
        behind.apply(merge(&key, old.clone()));
        ahead.apply(merge(&key, old.clone()));
        let gone = old.write(policy, old.vector(), tombstone(2, 2)).unwrap();
        ahead.apply(merge(&key, gone));
        for vnode in options().vnodes.all() {
            ahead.writer.raise_floor(vnode, HybridTime(BUCKET));
        }
        ahead.writer.commit().unwrap();
        ahead.apply(mutation(&key, Change::Collect));
        let (behind, ahead) = (behind.freeze(), ahead.freeze());
        assert_eq!(known(&behind, &key), Known { set: old, until: HybridTime::ZERO });
        let nothing = Known { set: SiblingSet::default(), until: HybridTime(BUCKET) };
        assert_eq!(known(&ahead, &key), nothing);
        for (a, b) in [(&behind, &ahead), (&ahead, &behind)] {
            let both = known(a, &key).merge(&known(b, &key), policy);
            assert!(!both.set.is_live(HybridTime(3)), "{both:?}");
        }
    }
}

#[test]
fn missing_pairs_of_an_incomplete_replica_do_not_count_as_deleted() {
    let key = key(0);
    let (mut whole, mut lost) = (Rig::new(1), Rig::new(2));
    whole.apply(write(&key, 1, "kept"));
    for vnode in options().vnodes.all() {
        lost.writer.raise_floor(vnode, HybridTime(BUCKET));
    }
    lost.writer.commit().unwrap();
    lost.writer.lose_all();
    lost.writer.commit().unwrap();
    let (whole, lost) = (whole.freeze(), lost.freeze());
    assert!(!lost.is_trusted(options().vnodes.vnode_of(key.token()), placement(&key)));
    let both = known(&lost, &key).merge(&known(&whole, &key), policy(&key));
    assert!(both.set.is_live(HybridTime(3)), "{both:?}");
}
