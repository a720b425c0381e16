//! Out-of-line values: they are added and removed in the same batch as their dots, and never written twice. A lost
//! value makes only its key unreadable.

use super::*;
use crate::version::{INLINE_BYTES_MAX, OutOfLineValue};

const LONG: usize = INLINE_BYTES_MAX + 1;

pub(super) fn long(key: &StoredKey, time: u64, actor: u64) -> (Version, OutOfLineValue) {
    let bytes = Bytes::from(vec![u8::try_from(time % 251).unwrap(); LONG + actor as usize]);
    let checksum = xxh3_64_with_seed(&bytes, key.token().0);
    let dot = Dot { time: HybridTime(time), actor: Actor(actor) };
    let (content, long) = Content::of_value(bytes, checksum);
    let bytes = long.expect("the value is out-of-line");
    (Version::new(dot, content, None), OutOfLineValue { dot, bytes })
}

pub(super) fn write_long(
    key: &StoredKey,
    context: VersionVector,
    time: u64,
    actor: u64,
) -> Mutation {
    let (version, value) = long(key, time, actor);
    Mutation {
        values: vec![value],
        ..mutation(key, Change::Write { context, version, is_copy: false })
    }
}

pub(super) fn rig() -> Rig {
    let options = StoreOptions { set_bytes_max: 1 << 20, segment_bytes: 1 << 20, ..options() };
    Rig::with(5, options)
}

/// A key of the `siblings` table.
fn siblings_key() -> StoredKey {
    StoredKey::new(Token(77), TableId(2), b"k", b"").unwrap()
}

/// The number of out-of-line values in the tables.
fn values_kept(rig: &Rig) -> usize {
    let mut count = 0;
    rig.reader.engine.scan(&[], None, &mut |entry| {
        let (key, _) = entry.unwrap();
        count += usize::from(StoredKey::from_bytes(key).unwrap().is_out_of_line());
        true
    });
    count
}

fn check_whole(rig: &Rig, key: &StoredKey, expected: &[(u64, u64)]) {
    let whole = rig.reader.read_with_values(key);
    let values: Vec<OutOfLineValue> =
        expected.iter().map(|&(time, actor)| long(key, time, actor).1).collect();
    assert_eq!(whole.values, values);
    let Found::Set(set) = whole.found else { panic!("it is readable") };
    assert!(set.len() < 1_000, "the set holds no long value");
    let (rows, _) = rig.reader.page(key.table(), PageRange::ALL, 10, 1 << 20, true).unwrap();
    assert_eq!(rows.len(), 1, "a value is no row");
    assert_eq!(rows[0].read, rig.reader.read_with_values(key));
}

#[test]
fn out_of_line_values_are_added_and_removed_with_their_dots_through_crashes_and_flushes() {
    let (key, mut rig) = (siblings_key(), rig());
    rig.apply(write_long(&key, VersionVector::default(), 1, 1));
    rig.apply(write_long(&key, VersionVector::default(), 2, 2));
    check_whole(&rig, &key, &[(1, 1), (2, 2)]);
    rig = rig.crash();
    check_whole(&rig, &key, &[(1, 1), (2, 2)]);
    rig.flush();
    rig = rig.crash();
    check_whole(&rig, &key, &[(1, 1), (2, 2)]);
    let seen = VersionVector::new([(Actor(1), HybridTime(1))]);
    rig.apply(write_long(&key, seen, 3, 1));
    check_whole(&rig, &key, &[(2, 2), (3, 1)]);
    let seen = VersionVector::new([(Actor(1), HybridTime(3)), (Actor(2), HybridTime(2))]);
    let short = version(&key, 4, 1, "short");
    rig.apply(mutation(&key, Change::Write { context: seen, version: short, is_copy: false }));
    assert_eq!(values_kept(&rig), 0);
    for _ in 0..2 {
        rig = rig.crash();
        assert_eq!(values_kept(&rig), 0);
        assert!(rig.is_clean());
        check_whole(&rig, &key, &[]);
        rig.flush();
    }
}

#[test]
fn a_set_whose_value_is_missing_changes_nothing() {
    let (key, mut rig) = (siblings_key(), rig());
    let (version, value) = long(&key, 1, 1);
    let set = SiblingSet::of(version.clone());
    assert_eq!(rig.apply(merge(&key, set.clone())), MutationOutcome::Lacks);
    assert_eq!(rig.read(&key), absent());
    let corrupt = OutOfLineValue { bytes: Bytes::from(vec![9; LONG + 1]), ..value.clone() };
    let with = |value| Mutation { values: vec![value], ..merge(&key, set.clone()) };
    assert_eq!(rig.apply(with(corrupt)), MutationOutcome::Corrupt);
    assert_eq!(rig.read(&key), absent());
    assert!(matches!(rig.apply(with(value.clone())), MutationOutcome::Merged(_)));
    // A stored value need not be sent again, and is not written again.
    let before = rig.writer.log.last_sequence();
    assert!(matches!(rig.apply(merge(&key, set.clone())), MutationOutcome::Merged(_)));
    assert!(matches!(rig.apply(with(value)), MutationOutcome::Merged(_)));
    assert_eq!(rig.writer.log.last_sequence(), before);
    check_whole(&rig, &key, &[(1, 1)]);
    // A set that has replaced the pair needs no value.
    let vector = VersionVector::new([(Actor(1), HybridTime(1)), (Actor(2), HybridTime(5))]);
    let later = self::version(&key, 5, 2, "later");
    let set = SiblingSet::new(vector, vec![later]).unwrap();
    assert!(matches!(rig.apply(merge(&key, set)), MutationOutcome::Merged(_)));
    assert_eq!(values_kept(&rig), 0);
}

#[test]
fn a_value_that_is_damaged_or_lost_makes_its_key_unreadable_until_it_is_rebuilt() {
    let (key, mut rig) = (siblings_key(), rig());
    let (version, value) = long(&key, 1, 1);
    rig.apply(write_long(&key, VersionVector::default(), 1, 1));
    rig.flush();
    rig.tables.damage(key.value_key(version.dot).bytes());
    assert_eq!(rig.reader.read_with_values(&key), ReadResult::without_values(Found::Unreadable));
    assert_eq!(rig.reader.page(TableId(2), PageRange::ALL, 9, 1 << 20, true), None);
    let set = SiblingSet::of(version);
    let whole = Mutation { values: vec![value], ..rebuild(&key, set) };
    assert!(matches!(rig.apply(whole), MutationOutcome::Merged(_)));
    check_whole(&rig, &key, &[(1, 1)]);
}

/// Afterwards the key has the set of the other replicas, and claims no dot that they may still receive.
#[test]
fn a_rebuild_forgets_an_old_write_whose_value_no_replica_has() {
    let (key, mut rig) = (siblings_key(), rig());
    for marked in [false, true] {
        let (version, _) = long(&key, 1, 1);
        rig.apply(write_long(&key, VersionVector::default(), 1, 1));
        rig.flush();
        rig.tables.damage(key.value_key(version.dot).bytes());
        if marked {
            rig.writer.mark_incomplete(key.clone(), placement(&key)).unwrap();
            rig.writer.commit().unwrap();
        }
        let others = SiblingSet::of(self::version(&key, 2, 2, "theirs"));
        // Another replica may have acknowledged the write after the rebuild had read it.
        rig.apply(rebuild(&key, others.clone()));
        assert_eq!(rig.reader.read(&key), Found::Unreadable);
        rig.writer.extend_lease(HybridTime(1).plus_ms(rig.options.forget_after_ms + 1));
        rig.writer.commit().unwrap();
        assert!(matches!(rig.apply(rebuild(&key, others.clone())), MutationOutcome::Merged(_)));
        assert_eq!(rig.reader.read_with_values(&key), ReadResult::without_values(found(&others)));
        rig = self::rig();
    }
}

#[test]
fn an_accepted_loss_takes_only_the_damaged_sibling_and_still_claims_its_dot() {
    let (key, mut rig) = (siblings_key(), rig());
    for writer in [1, 2] {
        rig.apply(write_long(&key, VersionVector::default(), writer, writer));
    }
    rig.flush();
    let lost = long(&key, 1, 1).0.dot;
    rig.tables.damage(key.value_key(lost).bytes());
    rig.apply(mutation(&key, Change::DropDamaged));
    check_whole(&rig, &key, &[(2, 2)]);
    assert!(
        matches!(rig.reader.read(&key), Found::Set(set) if codec::decode(&set).unwrap().vector().has_seen(lost))
    );
}

/// The lost write may have deleted or replaced what is left.
#[test]
fn an_accepted_loss_leaves_nothing_of_a_key_that_lacks_a_whole_write() {
    let (key, mut rig) = (siblings_key(), rig());
    rig.apply(write_long(&key, VersionVector::default(), 1, 1));
    rig.writer.mark_incomplete(key.clone(), placement(&key)).unwrap();
    rig.writer.commit().unwrap();
    rig.apply(mutation(&key, Change::DropDamaged));
    assert_eq!(rig.reader.read(&key), Found::Set(Bytes::new()));
}

/// The lost write has replaced a value here, but not on the other replicas. That value comes before the set of the rebuild.
#[test]
fn a_rebuild_in_several_messages_brings_back_what_a_lost_write_had_replaced() {
    let (key, mut rig) = (siblings_key(), rig());
    let (replaced, value) = long(&key, 1, 1);
    rig.apply(write_long(&key, VersionVector::default(), 1, 1));
    rig.apply(write_long(&key, VersionVector::new([(Actor(1), HybridTime(1))]), 2, 2));
    rig.flush();
    rig.tables.damage(key.value_key(long(&key, 2, 2).0.dot).bytes());
    rig.writer.extend_lease(HybridTime(2).plus_ms(rig.options.forget_after_ms + 1));
    rig.writer.commit().unwrap();
    for _ in 0..2 {
        rig.apply(Mutation { values: vec![value.clone()], ..mutation(&key, Change::KeepValues) });
        rig.apply(rebuild(&key, SiblingSet::of(replaced.clone())));
    }
    check_whole(&rig, &key, &[(1, 1)]);
}

/// A rebuild of a damaged value may be in one batch with a later write.
#[test]
fn a_rebuild_keeps_the_values_of_its_own_batch() {
    let key = siblings_key();
    for is_written_here in [false, true] {
        let mut rig = rig();
        let (old, old_value) = long(&key, 1, 1);
        rig.apply(write_long(&key, VersionVector::default(), 1, 1));
        rig.flush();
        rig.tables.damage(key.value_key(old.dot).bytes());
        let (new, new_value) = long(&key, 2, 2);
        let write = match is_written_here {
            true => write_long(&key, VersionVector::default(), 2, 2),
            false => Mutation { values: vec![new_value], ..merge(&key, SiblingSet::of(new)) },
        };
        assert!(
            matches!(rig.writer.prepare(write), MutationOutcome::Merged(_)),
            "it is acknowledged"
        );
        let gathered = Mutation { values: vec![old_value], ..rebuild(&key, SiblingSet::of(old)) };
        assert!(matches!(rig.writer.prepare(gathered), MutationOutcome::Merged(_)));
        rig.writer.commit().unwrap();
        check_whole(&rig, &key, &[(1, 1), (2, 2)]);
        check_whole(&rig.crash(), &key, &[(1, 1), (2, 2)]);
    }
}

/// The rebuild was read before a write. It reaches a replica that has acknowledged this write, and has lost its value
/// since.
#[test]
fn a_rebuild_from_before_a_write_does_not_make_its_replica_forget_it() {
    let (key, mut rig) = (siblings_key(), rig());
    let (old, old_value) = long(&key, 1, 1);
    let (new, new_value) = long(&key, 2, 2);
    rig.apply(write_long(&key, VersionVector::default(), 1, 1));
    rig.apply(write_long(&key, VersionVector::default(), 2, 2));
    rig.flush();
    rig.tables.damage(key.value_key(new.dot).bytes());
    let before =
        Mutation { values: vec![old_value.clone()], ..rebuild(&key, SiblingSet::of(old.clone())) };
    rig.apply(before);
    assert_eq!(rig.reader.read(&key), Found::Unreadable, "it does not count without the write");
    let both = SiblingSet::of(old).merge(&SiblingSet::of(new), ConflictPolicy::Siblings);
    let after = Mutation { values: vec![old_value, new_value], ..rebuild(&key, both) };
    assert!(matches!(rig.apply(after), MutationOutcome::Merged(_)));
    check_whole(&rig, &key, &[(1, 1), (2, 2)]);
}

/// If a set is too large for one message, its values come first.
#[test]
fn values_may_come_before_their_set_and_are_removed_if_it_never_comes() {
    let (key, mut rig) = (siblings_key(), rig());
    let (one, one_value) = long(&key, 1, 1);
    let (two, two_value) = long(&key, 2, 2);
    let keep = |value: &OutOfLineValue| Mutation {
        values: vec![value.clone()],
        ..mutation(&key, Change::KeepValues)
    };
    let both = SiblingSet::of(one.clone()).merge(&SiblingSet::of(two), ConflictPolicy::Siblings);
    rig.apply(keep(&one_value));
    assert_eq!(rig.read(&key), absent(), "the key is as it was");
    assert_eq!(rig.apply(merge(&key, both.clone())), MutationOutcome::Lacks);
    rig.apply(keep(&two_value));
    rig = rig.crash();
    assert!(matches!(rig.apply(merge(&key, both)), MutationOutcome::Merged(_)));
    check_whole(&rig, &key, &[(1, 1), (2, 2)]);
    // Stored values are not written again, and values of replaced pairs are ignored.
    let seen = VersionVector::new([(Actor(1), HybridTime(1))]);
    rig.apply(write_long(&key, seen, 3, 1));
    let before = rig.writer.log.last_sequence();
    rig.apply(keep(&one_value));
    rig.apply(keep(&two_value));
    assert_eq!(rig.writer.log.last_sequence(), before);

    let (stray, stray_value) = long(&key, 9, 9);
    rig.apply(keep(&stray_value));
    let step = || ScrubStep {
        listed: Default::default(),
        from: Bytes::new(),
        entries_max: 100,
        bytes_max: 1 << 20,
        unwanted: all_but(&[key.table()], &[]),
    };
    assert_eq!(rig.reader.scrub(&step()).strays, [], "its set may be under way");
    let seen = VersionVector::new([(Actor(9), HybridTime(10))]);
    rig.apply(merge(&key, SiblingSet::new(seen, Vec::new()).unwrap()));
    assert_eq!(rig.reader.scrub(&step()).strays, [(key.clone(), stray.dot)]);
    rig.apply(mutation(&key, Change::DropValue(stray.dot)));
    assert_eq!(rig.reader.scrub(&step()).strays, []);
    rig.apply(mutation(&key, Change::DropValue(one.dot)));
    check_whole(&rig, &key, &[(2, 2), (3, 1)]);
}

/// Damages each byte of the log in turn (within the values every 499th). The key must read as before or as
/// unreadable, never with a wrong value.
#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_damaged_log_loses_no_value_silently() {
    let (key, mut rig) = (siblings_key(), rig());
    rig.apply(write_long(&key, VersionVector::default(), 1, 1));
    rig.apply(write_long(&key, VersionVector::default(), 2, 2));
    rig.apply(write(&self::key(0), 3, "after"));
    let right = rig.reader.read_with_values(&key);
    let is_log = |path: &String| rig.disk.content(path).is_some_and(|it| it.len() >= 2 * LONG);
    let log = rig.disk.paths().into_iter().find(is_log).unwrap();
    let used = 2 * LONG + 1_000;
    for at in (0..used).filter(|at| at % LONG < 600 || at % 499 == 0) {
        let (disk, tables) = rig.copy_killed();
        disk.flip_bit(&log, at as u64, 3);
        let opened = try_open(&disk, &tables, &rig.options, None).unwrap();
        let read = opened.reader.read_with_values(&key);
        let is_reported = !opened.report.damage.is_empty();
        assert!(
            read == right || read.found == Found::Unreadable && is_reported,
            "byte {at}: {:?}",
            opened.report
        );
    }
}
