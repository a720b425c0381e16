//! Floors: deleted pairs never come back, and live pairs are never dropped, whenever each replica garbage-collects.

mod collecting;
mod replicas;

use super::*;
use crate::version::BUCKET_MS_BITS;

/// Length of the shortest bucket, as a hybrid time.
const BUCKET: u64 = 1 << (BUCKET_MS_BITS + 16);

fn tombstone(time: u64, actor: u64) -> Version {
    let dot = Dot { time: HybridTime(time), actor: Actor(actor) };
    Version::new(dot, Content::Tombstone, None)
}

fn vnode_of(key: &StoredKey) -> VnodeIndex {
    options().vnodes.vnode_of(key.token())
}

fn latest_key() -> StoredKey {
    key(0)
}

fn siblings_key() -> StoredKey {
    key(1)
}

fn collect(key: &StoredKey) -> Mutation {
    mutation(key, Change::Collect)
}

fn merge_under(key: &StoredKey, set: SiblingSet, authority: u64) -> Mutation {
    let authority = Some(HybridTime(authority));
    mutation(key, Change::Merge { set, rebuild: false, authority })
}

impl Rig {
    fn raise_floor(&mut self, floor: u64) {
        for vnode in options().vnodes.all() {
            self.writer.raise_floor(vnode, HybridTime(floor));
        }
        self.writer.commit().unwrap();
    }

    fn set(&self, key: &StoredKey) -> SiblingSet {
        let Found::Set(set) = self.read(key) else { panic!("{key:?} is readable") };
        codec::decode(&set).unwrap()
    }

    /// The number of keys in the tables.
    fn entries(&self) -> usize {
        let mut count = 0;
        self.writer.engine.scan(&[], None, &mut |_| {
            count += 1;
            true
        });
        count
    }
}

fn older(floor: u64) -> MutationOutcome {
    MutationOutcome::Older(HybridTime(floor))
}

#[test]
fn a_floor_outlives_crashes_and_flushes_and_never_goes_down() {
    let mut rig = Rig::new(1);
    rig.writer.raise_floor(VnodeIndex(3), HybridTime(7));
    assert!(rig.writer.has_prepared());
    assert_eq!(rig.reader.floor(VnodeIndex(3)), HybridTime::ZERO);
    rig.writer.commit().unwrap();
    rig.writer.raise_floor(VnodeIndex(3), HybridTime(6));
    assert!(!rig.writer.has_prepared());
    for flush in [false, true, false] {
        if flush {
            rig.apply(write(&key(0), 1, "value"));
            rig.flush();
        }
        rig = rig.crash();
        assert_eq!(rig.reader.floor(VnodeIndex(3)), HybridTime(7));
        assert_eq!(rig.reader.floor(VnodeIndex(2)), HybridTime::ZERO);
    }
}

#[test]
fn a_damaged_floor_is_reported_and_falls_back_to_a_lower_one() {
    let mut rig = Rig::new(1);
    rig.writer.raise_floor(VnodeIndex(3), HybridTime(7));
    rig.writer.commit().unwrap();
    rig.apply(write(&key(0), 1, "value"));
    let (disk, tables) = rig.copy_killed();
    let log = disk.paths().into_iter().find(|path| path.ends_with(".log")).unwrap();
    let record = [8, 3, 0, 0, 0, 7, 0, 0, 0];
    let content = disk.content(&log).unwrap();
    let at = content.windows(9).position(|window| window == record).unwrap();
    disk.flip_bit(&log, at as u64 + 5, 1);
    let opened = try_open(&disk, &tables, &rig.options, None).unwrap();
    assert_eq!((opened.report.damage.len(), opened.report.distrusted), (1, 0));
    assert_eq!(opened.reader.floor(VnodeIndex(3)), HybridTime::ZERO);
}

#[test]
fn an_unknown_pair_below_the_floor_is_refused() {
    for key in [latest_key(), siblings_key()] {
        let mut rig = Rig::new(1);
        let early = SiblingSet::of(version(&key, 5, 1, "early"));
        rig.apply(merge(&key, early.clone()));
        rig.raise_floor(10);
        // Pairs that are held stay, and are merged as before.
        assert!(matches!(rig.apply(merge(&key, early.clone())), MutationOutcome::Merged(_)));
        assert_eq!(rig.set(&key), early);
        let late = SiblingSet::of(version(&key, 9, 2, "late"));
        assert_eq!(rig.apply(merge(&key, late.clone())), older(10));
        assert_eq!(rig.apply(write(&key, 10, "late")), older(10));
        assert_eq!(rig.set(&key), early);
        // A newer pair in the same set does not bring the old one in.
        let seen = VersionVector::new([(Actor(1), HybridTime(5))]);
        let newer = version(&key, 11, 3, "newer");
        rig.apply(mutation(&key, Change::Write { context: seen, version: newer, is_copy: false }));
        let mut both = late.merge(&rig.set(&key), ConflictPolicy::Siblings);
        both = if policy(&key) == ConflictPolicy::Latest { rig.set(&key) } else { both };
        assert!(matches!(rig.apply(merge(&key, both)), MutationOutcome::Merged(_)));
        assert_eq!(rig.set(&key).versions().len(), 1);
        // The key is absent, so the pair was garbage-collected.
        let (never, policy_of) = (self::key(4), policy(&self::key(4)));
        assert_eq!(policy_of, ConflictPolicy::Latest);
        let late = SiblingSet::of(version(&never, 9, 2, "late"));
        assert_eq!(rig.apply(merge(&never, late)), older(10));
        assert_eq!(rig.read(&never), absent());
    }
}

#[test]
fn a_superseded_dot_below_the_floor_is_merged() {
    let (key, mut rig) = (siblings_key(), Rig::new(1));
    let first = SiblingSet::of(version(&key, 5, 1, "first"));
    rig.apply(merge(&key, first.clone()));
    let second = version(&key, 20, 1, "second");
    let context = first.vector().clone();
    rig.apply(mutation(&key, Change::Write { context, version: second, is_copy: false }));
    rig.raise_floor(10);
    assert!(matches!(rig.apply(merge(&key, first)), MutationOutcome::Merged(_)));
    assert_eq!(rig.set(&key).greatest_dot().unwrap().time, HybridTime(20));
}

#[test]
fn a_tombstone_goes_with_its_key_and_leaves_nothing_in_the_tables() {
    for key in [latest_key(), siblings_key()] {
        let mut rig = Rig::new(1);
        rig.apply(write(&key, 5, "value"));
        let seen = VersionVector::new([(Actor(1), HybridTime(5))]);
        let deletion = Change::Write { context: seen, version: tombstone(9, 2), is_copy: false };
        rig.apply(mutation(&key, deletion));
        let deleted = rig.set(&key);
        rig.flush();
        assert_eq!(rig.entries(), 2, "the key, and its place on the garbage list");
        // The tombstone's bucket ends above this floor.
        rig.raise_floor(10);
        let sequence = rig.writer.log.last_sequence();
        assert!(matches!(rig.apply(collect(&key)), MutationOutcome::Merged(_)));
        assert_eq!(rig.writer.log.last_sequence(), sequence, "nothing goes");
        rig.raise_floor(BUCKET);
        assert_eq!(rig.apply(collect(&key)), MutationOutcome::Merged(Bytes::new()));
        let sequence = rig.writer.log.last_sequence();
        for _ in 0..3 {
            assert_eq!((rig.read(&key), rig.entries()), (absent(), 0));
            rig.check_digests(&BTreeMap::new());
            assert_eq!(rig.apply(collect(&key)), MutationOutcome::Merged(Bytes::new()));
            assert_eq!(rig.writer.log.last_sequence(), sequence);
            // A replica that has not garbage-collected yet brings nothing back.
            assert_eq!(rig.apply(merge(&key, deleted.clone())), older(BUCKET));
            assert_eq!(rig.entries(), 0);
            rig = rig.crash();
        }
        // The key was deleted, garbage-collected and created again.
        assert!(matches!(rig.apply(write(&key, BUCKET + 1, "again")), MutationOutcome::Merged(_)));
        assert_eq!(rig.set(&key).versions().len(), 1);
    }
}

/// A write has replaced an old value, and its set has no entry for the old value's actor any more. It must still
/// remove the old value on a replica that missed the write.
#[test]
fn a_garbage_collected_vector_entry_still_removes_the_old_pair_elsewhere() {
    let key = siblings_key();
    let (mut one, mut other) = (Rig::new(1), Rig::new(2));
    let old = SiblingSet::of(version(&key, 5, 1, "old"));
    for rig in [&mut one, &mut other] {
        rig.apply(merge(&key, old.clone()));
        rig.raise_floor(10);
    }
    let context = old.vector().clone();
    let new = version(&key, 20, 2, "new");
    one.apply(mutation(&key, Change::Write { context, version: new.clone(), is_copy: false }));
    let set = one.set(&key);
    assert_eq!(set.vector().base(), HybridTime(10));
    assert_eq!(set.vector().entries(), [(Actor(2), HybridTime(20))]);
    other.apply(merge(&key, set.clone()));
    assert_eq!(other.set(&key), set);
    assert_eq!(other.set(&key).versions(), [new]);
}

#[test]
fn an_incomplete_key_accepts_possibly_deleted_pairs_only_from_complete_replicas() {
    for key in [latest_key(), siblings_key()] {
        let mut rig = Rig::new(1);
        rig.raise_floor(10);
        rig.writer.mark_incomplete(key.clone(), placement(&key)).unwrap();
        let late = SiblingSet::of(version(&key, 9, 1, "late"));
        assert_eq!(rig.apply(merge(&key, late.clone())), MutationOutcome::Incomplete);
        // Tombstones of an incomplete key stay.
        let deleted = SiblingSet::of(tombstone(8, 3));
        rig.raise_floor(BUCKET);
        rig.apply(merge_under(&key, deleted, BUCKET));
        assert_eq!(rig.apply(collect(&key)), MutationOutcome::Incomplete);
        assert_eq!(rig.read(&key), Found::Unreadable);
        // A rebuild brings the live pairs, and removes those that were deleted and garbage-collected.
        let kept = if policy(&key) == ConflictPolicy::Latest {
            late
        } else {
            SiblingSet::of(version(&key, 7, 4, "kept"))
        };
        assert!(matches!(rig.apply(rebuild(&key, kept.clone())), MutationOutcome::Merged(_)));
        assert_eq!(rig.set(&key).versions(), kept.versions());
        rig.writer.mark_incomplete(key.clone(), placement(&key)).unwrap();
        assert!(matches!(
            rig.apply(rebuild(&key, SiblingSet::default())),
            MutationOutcome::Merged(_)
        ));
        assert_eq!((rig.read(&key), rig.entries()), (absent(), 0));
    }
}

#[test]
fn a_distrusted_virtual_node_accepts_pairs_below_the_floor_from_complete_replicas() {
    let (key, mut rig) = (siblings_key(), Rig::new(1));
    rig.raise_floor(10);
    rig.writer.lose_all();
    let whole = SiblingSet::of(version(&key, 9, 1, "live elsewhere"));
    assert_eq!(
        rig.apply(merge_under(&key, whole.clone(), 10)),
        MutationOutcome::Incomplete,
        "taken in"
    );
    let gone = self::key(0);
    let stale = SiblingSet::of(version(&gone, 8, 1, "deleted elsewhere"));
    assert_eq!(rig.apply(merge(&gone, stale)), MutationOutcome::Incomplete);
    assert_eq!(rig.entries(), 1, "not taken in");
    // Before its floor was raised the replica may have accepted deleted pairs, so it follows the complete replica.
    rig.apply(merge(&gone, SiblingSet::of(version(&gone, 11, 1, "deleted elsewhere"))));
    rig.raise_floor(12);
    rig.apply(merge_under(&gone, SiblingSet::default(), 12));
    assert_eq!(rig.entries(), 1, "it is as unknown as any absent key");
    rig.writer.trust(vnode_of(&key));
    rig.writer.commit().unwrap();
    assert_eq!(rig.read(&key), found(&whole));
    assert_eq!(rig.read(&gone), absent());
}

#[test]
fn a_restored_copy_drops_pairs_that_a_complete_replica_has_garbage_collected() {
    for key in [latest_key(), siblings_key()] {
        let mut rig = Rig::new(1);
        rig.raise_floor(3);
        let old = SiblingSet::of(version(&key, 5, 1, "deleted since"));
        rig.apply(merge(&key, old));
        let empty = rig.apply(merge_under(&key, SiblingSet::default(), 10));
        assert_eq!(empty, MutationOutcome::Merged(Bytes::new()));
        assert_eq!((rig.read(&key), rig.entries()), (absent(), 0));
        // Pairs above the peer's floor stay, and the peer's pairs are added.
        let later = version(&key, 12, 1, "later");
        rig.apply(merge(&key, SiblingSet::of(later.clone())));
        let theirs = version(&key, 4, 2, "theirs");
        rig.apply(merge_under(&key, SiblingSet::of(theirs.clone()), 10));
        let expected = match policy(&key) {
            ConflictPolicy::Latest | ConflictPolicy::Register => vec![later],
            ConflictPolicy::Siblings => vec![theirs, later],
        };
        assert_eq!(rig.set(&key).versions(), expected);
        // An older pair of a `latest` table is accepted as well, because the newer one is known to be deleted.
        let theirs = SiblingSet::of(version(&key, 4, 2, "theirs"));
        rig.apply(merge_under(&key, theirs.clone(), 20));
        assert_eq!(rig.set(&key).versions(), theirs.versions());
        let rig = rig.crash();
        assert_eq!(rig.set(&key).versions(), theirs.versions());
    }
}

#[test]
fn an_expired_out_of_line_value_is_removed_with_its_bytes() {
    let key = siblings_key();
    let options = StoreOptions { set_bytes_max: 1 << 20, segment_bytes: 1 << 20, ..options() };
    let mut rig = Rig::with(1, options);
    let bytes = Bytes::from(vec![3; crate::version::INLINE_BYTES_MAX + 1]);
    let checksum = xxh3_64_with_seed(&bytes, key.token().0);
    let (content, value) = Content::of_value(bytes, checksum);
    let dot = Dot { time: HybridTime(5), actor: Actor(1) };
    let long = Version::new(dot, content, Some(HybridTime(BUCKET + 1)));
    let values = vec![crate::version::OutOfLineValue { dot, bytes: value.unwrap() }];
    let change = Change::Write { context: VersionVector::default(), version: long, is_copy: false };
    rig.apply(Mutation { values, ..mutation(&key, change) });
    assert_eq!(rig.entries(), 3, "the key, its value, and its place on the garbage list");
    rig.raise_floor(2 * BUCKET - 1);
    rig.apply(collect(&key));
    assert_eq!(rig.entries(), 3);
    rig.raise_floor(2 * BUCKET);
    rig.apply(collect(&key));
    assert_eq!((rig.read(&key), rig.entries()), (absent(), 0));
    let rig = rig.crash();
    assert_eq!((rig.read(&key), rig.entries()), (absent(), 0));
}

/// Checks the merged result of a read. `answers` has the floor of each replica and the times of its pairs.
#[track_caller]
fn check_read(key: &StoredKey, answers: &[(u64, &[u64])], expected: &[u64]) {
    let set = |times: &[u64]| {
        let versions: Vec<Version> =
            times.iter().map(|time| version(key, *time, *time, "value")).collect();
        let vector = VersionVector::new(versions.iter().map(|it| (it.dot.actor, it.dot.time)));
        SiblingSet::new(vector, versions).unwrap()
    };
    let answers: Vec<_> =
        answers.iter().map(|(floor, times)| (HybridTime(*floor), set(times))).collect();
    for answers in [answers.clone(), answers.into_iter().rev().collect()] {
        let read = SiblingSet::merge_under_floors(answers, policy(key));
        assert_eq!(read.versions(), set(expected).versions());
        assert_eq!(read.vector().base(), HybridTime::ZERO, "contexts claim no more for it");
    }
}

#[test]
fn a_read_trusts_the_replica_with_the_greatest_floor_about_deletions() {
    for key in [latest_key(), siblings_key()] {
        check_read(&key, &[(0, &[5]), (10, &[])], &[]);
        check_read(&key, &[(0, &[]), (10, &[5])], &[5]);
        check_read(&key, &[(0, &[11]), (10, &[])], &[11]);
        check_read(&key, &[(0, &[5]), (0, &[5]), (10, &[])], &[]);
        // A replica that received a late write just before its floor was raised.
        check_read(&key, &[(10, &[5]), (10, &[])], &[5]);
        check_read(&key, &[(0, &[5]), (10, &[5]), (10, &[])], &[5]);
        check_read(&key, &[(0, &[5]), (7, &[]), (10, &[5])], &[5]);
    }
    check_read(&siblings_key(), &[(0, &[5, 7]), (10, &[5, 12])], &[5, 12]);
}

#[test]
fn a_rebuild_uses_the_floor_of_its_sources() {
    for key in [latest_key(), siblings_key()] {
        let mut rig = Rig::new(1);
        rig.apply(merge(&key, set(&key, 5, "deleted since")));
        rig.writer.lose_all();
        rig.writer.commit().unwrap();
        assert_eq!(rig.read(&key), Found::Unreadable);
        let (set, authority) = (SiblingSet::default(), Some(HybridTime(10)));
        let rebuild = mutation(&key, Change::Merge { set, rebuild: true, authority });
        assert!(matches!(rig.apply(rebuild), MutationOutcome::Merged(_)));
        assert_eq!(rig.set(&key).versions(), []);
        // Without a floor in the message, the base of the set decides.
        let mut rig = Rig::new(1);
        rig.apply(merge(&key, self::set(&key, 5, "deleted since")));
        rig.writer.lose_all();
        rig.writer.commit().unwrap();
        let set = SiblingSet::default().with_base(HybridTime(10));
        assert!(matches!(rig.apply(self::rebuild(&key, set)), MutationOutcome::Merged(_)));
        assert_eq!(rig.set(&key).versions(), []);
    }
}

#[test]
fn a_late_write_spreads_between_two_replicas_with_the_same_floor() {
    for key in [latest_key(), siblings_key()] {
        let (mut a, mut b) = (Rig::new(1), Rig::new(2));
        let held = |rig: &Rig| rig.set(&key).versions().to_vec();
        a.apply(merge(&key, SiblingSet::of(version(&key, 5, 1, "late"))));
        for rig in [&mut a, &mut b] {
            rig.raise_floor(10);
        }
        // From an unknown sender the pair counts as deleted, from a complete replica with the same floor it does not.
        let set = a.set(&key);
        assert_eq!(b.apply(merge(&key, set.clone())), MutationOutcome::Older(HybridTime(10)));
        assert!(matches!(b.apply(merge_under(&key, set, 10)), MutationOutcome::Merged(_)));
        assert_eq!(held(&a), held(&b));
        // The pair also survives a merge from the replica that lacks it.
        let nothing = SiblingSet::default();
        assert!(matches!(
            a.apply(merge_under(&key, nothing.clone(), 10)),
            MutationOutcome::Merged(_)
        ));
        assert_eq!(held(&a), held(&b));
        // A replica with a higher floor removes the pair.
        assert!(matches!(a.apply(merge_under(&key, nothing, 11)), MutationOutcome::Merged(_)));
        assert_eq!(held(&a), []);
    }
}
