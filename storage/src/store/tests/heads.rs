//! The cache of heads: it replaces reads of the tables if only dots are needed, and never if values are needed.

use super::*;

/// A write whose context covers everything under the key.
fn write_over(key: &StoredKey, time: u64, text: &str, seen: u64) -> Mutation {
    let context = VersionVector::new([(Actor(1), HybridTime(seen))]);
    mutation(key, Change::Write { context, version: version(key, time, 1, text), is_copy: false })
}

/// A store whose tables are damaged under every key that has a head.
fn rig_that_cannot_read() -> Rig {
    let mut rig = Rig::new(3);
    for number in [0, 1] {
        rig.apply(write(&key(number), 5, "value"));
    }
    rig.flush();
    for number in [0, 1] {
        rig.tables.damage(key(number).bytes());
    }
    rig
}

#[test]
fn a_write_that_replaces_everything_needs_no_read_of_the_tables() {
    let mut rig = rig_that_cannot_read();
    for number in [0, 1] {
        let key = key(number);
        let written = rig.apply(write_over(&key, 6, "written", 5));
        assert!(matches!(written, MutationOutcome::Merged(_)), "{written:?}");
        let after = SiblingSet::of(version(&key, 6, 1, "written"));
        assert_eq!(rig.read(&key), found(&after));
        rig.flush();
        rig.tables.damage(key.bytes());
        let merged = rig.apply(merge(&key, set(&key, 7, "merged")));
        assert!(matches!(merged, MutationOutcome::Merged(_)), "{merged:?}");
        assert_eq!(rig.read(&key), value("merged", &key, 7));
    }
    // The replaced pairs are known, so the digests stay right.
    let held = [0, 1].map(|number| (key(number), set(&key(number), 7, "merged")));
    rig.check_digests(&held.into());
    rig.crash().check_digests(&BTreeMap::from(
        [0, 1].map(|number| (key(number), set(&key(number), 7, "merged"))),
    ));
}

#[test]
fn a_write_that_is_too_old_is_refused_without_a_read_of_the_tables() {
    let mut rig = rig_that_cannot_read();
    let latest = [key(0), key(1)].into_iter().find(|key| policy(key) == ConflictPolicy::Latest);
    let latest = latest.expect("one of the two is");
    assert_eq!(rig.apply(write(&latest, 4, "late")), MutationOutcome::Older(HybridTime(5)));
    let merged = rig.apply(merge(&latest, set(&latest, 4, "late")));
    assert_eq!(merged, MutationOutcome::Older(HybridTime(5)));
}

#[test]
fn the_value_of_a_sibling_that_stays_is_read_from_the_tables() {
    let siblings = (0..KEYS).map(key).find(|key| policy(key) == ConflictPolicy::Siblings);
    let siblings = siblings.expect("there is one");
    for damaged in [false, true] {
        let mut rig = Rig::new(4);
        rig.apply(write(&siblings, 5, "first"));
        rig.flush();
        if damaged {
            rig.tables.damage(siblings.bytes());
            assert_eq!(rig.apply(write(&siblings, 6, "second")), MutationOutcome::Incomplete);
            continue;
        }
        rig.apply(write(&siblings, 6, "second"));
        let both = ["first", "second"].into_iter().zip(5..);
        let both = both.map(|(text, time)| version(&siblings, time, 1, text)).collect();
        let vector = VersionVector::new([(Actor(1), HybridTime(6))]);
        let both = SiblingSet::new(vector, both).expect("it is one");
        assert_eq!(rig.read(&siblings), found(&both));
        // A mutation without effect also returns the whole set.
        assert_eq!(
            rig.apply(merge(&siblings, set(&siblings, 5, "first"))),
            MutationOutcome::Merged(codec::encode(&both))
        );
    }
}

#[test]
fn uncommitted_writes_leave_no_heads() {
    let mut rig = Rig::new(5);
    let key = key(0);
    rig.apply(write(&key, 1, "kept"));
    rig.disk.limit(Some(rig.disk.used_bytes()));
    let mut time = 10;
    loop {
        // Fill the segment.
        rig.writer.prepare(write_over(&key, time, &"x".repeat(900), time - 1));
        match rig.writer.commit() {
            Ok(()) => time += 1,
            Err(CommitError::Full(_)) => break,
            Err(error) => panic!("{error}"),
        }
        assert!(time < 100, "the disk is never full");
    }
    let before = rig.read(&key);
    rig.disk.limit(None);
    // An actor makes no more dots after some of its dots were lost.
    let context = VersionVector::new([(Actor(1), HybridTime(time - 1))]);
    let change =
        Change::Write { context, version: version(&key, time, 2, "after"), is_copy: false };
    let after = rig.apply(mutation(&key, change));
    assert!(matches!(after, MutationOutcome::Merged(_)), "{after:?} over {before:?}");
    let held = match rig.read(&key) {
        Found::Set(encoded) => codec::decode(&encoded).expect("it is one"),
        other => panic!("{other:?}"),
    };
    assert_eq!(held.versions().len(), 1, "{held:?}");
}

#[test]
fn heads_are_not_used_in_a_distrusted_virtual_node() {
    let mut rig = Rig::new(6);
    rig.apply(write(&key(0), 5, "value"));
    rig.writer.lose_all();
    rig.writer.commit().unwrap();
    assert_eq!(rig.apply(write_over(&key(0), 6, "no", 5)), MutationOutcome::Incomplete);
}
