//! A key of a `latest` or `siblings` table has a flag until an event covers its set.

use super::derived::{NEVER, derived_entries, due_search, step};
use super::*;
use crate::stored::Flag;

fn flagging(rig: &mut Rig, until: u64) {
    rig.writer.flag_tables([1, 2].map(|id| (TableId(id), HybridTime(until))).into());
}

fn rig() -> Rig {
    let mut rig = Rig::new(1);
    flagging(&mut rig, NEVER);
    rig
}

fn flag(rig: &Rig, key: &StoredKey) -> Option<Flag> {
    rig.reader.flag_state(key).unwrap().flag
}

fn changed(time: u64) -> Option<Flag> {
    Some(Flag::Changed(HybridTime(time)))
}

fn expires(time: u64) -> Option<Flag> {
    Some(Flag::Expires(HybridTime(time)))
}

fn change(rig: &mut Rig, key: &StoredKey, change: &FlagChange) -> Option<Flag> {
    let after = rig.writer.change_flag(key.clone(), placement(key), policy(key), change).unwrap();
    rig.writer.commit().unwrap();
    assert_eq!((flag(rig, key), derived_entries(rig)), (after, usize::from(after.is_some())));
    after
}

/// The event of what a key holds now, with the expiries up to `at`.
fn event(rig: &Rig, key: &StoredKey, at: u64) -> FlagChange {
    FlagChange::Published(rig.reader.flag_state(key).unwrap().set, HybridTime(at))
}

fn repair(key: &StoredKey, set: SiblingSet, floor: u64) -> Mutation {
    mutation(key, Change::Merge { set, rebuild: false, authority: Some(HybridTime(floor)) })
}

fn expiring(key: &StoredKey, time: u64, end: u64) -> SiblingSet {
    SiblingSet::of(Version { expires: Some(HybridTime(end)), ..version(key, time, time, "v") })
}

#[test]
fn an_older_event_advances_a_flag_but_does_not_clear_it() {
    for key in [key(0), key(1)] {
        let mut rig = rig();
        rig.apply(write(&key, 10, "a"));
        let first = event(&rig, &key, 11);
        rig.apply(write(&key, 20, "b"));
        let mut rig = rig.crash();
        flagging(&mut rig, NEVER);
        assert_eq!(flag(&rig, &key), changed(10));
        assert_eq!(change(&mut rig, &key, &first), changed(20));
        let second = event(&rig, &key, 21);
        assert_eq!(change(&mut rig, &key, &second), None);
        assert_eq!(change(&mut rig, &key, &first), None);
    }
}

#[test]
fn repair_flags_what_is_later_than_the_floor_of_its_source() {
    let mut rig = rig();
    rig.apply(repair(&key(0), set(&key(0), 10, "settled"), 15));
    rig.apply(repair(&key(2), set(&key(2), 20, "recent"), 15));
    rig.apply(repair(&key(4), expiring(&key(4), 10, 90), 15));
    assert_eq!([0, 2, 4].map(|it| flag(&rig, &key(it))), [None, changed(20), expires(90)]);
}

#[test]
fn a_sibling_that_is_replaced_without_a_new_pair_needs_an_event() {
    let (mut rig, key) = (rig(), key(1));
    let (old, new) = (version(&key, 10, 1, "old"), version(&key, 30, 3, "new"));
    let replaced = VersionVector::new([(Actor(1), HybridTime(10)), (Actor(3), HybridTime(30))]);
    rig.apply(merge(&key, SiblingSet::new(replaced.clone(), vec![old, new.clone()]).unwrap()));
    let both = event(&rig, &key, 31);
    assert_eq!(change(&mut rig, &key, &both), None);
    rig.apply(merge(&key, SiblingSet::new(replaced, vec![new]).unwrap()));
    assert_eq!(change(&mut rig, &key, &both), changed(30));
}

#[test]
fn a_flag_moves_from_one_expiry_to_the_next() {
    let (mut rig, key) = (rig(), key(1));
    rig.apply(merge(&key, expiring(&key, 10, 50)));
    rig.apply(merge(&key, expiring(&key, 11, 70)));
    for (at, expected) in [(20, expires(50)), (50, expires(70)), (80, None)] {
        let event = event(&rig, &key, at);
        assert_eq!(change(&mut rig, &key, &event), expected, "{at}");
    }
}

#[test]
fn a_value_that_an_event_shows_again_after_the_clock_went_back_expires_again() {
    let (mut rig, key) = (rig(), key(1));
    rig.apply(merge(&key, expiring(&key, 10, 50)));
    rig.apply(merge(&key, expiring(&key, 11, 70)));
    for (at, expected) in [(80, None), (60, expires(70)), (20, expires(50))] {
        let event = event(&rig, &key, at);
        assert_eq!(change(&mut rig, &key, &event), expected, "{at}");
    }
}

#[test]
fn a_new_feed_awaits_the_expiries_after_its_beginning() {
    let (mut rig, key) = (Rig::new(2), key(1));
    rig.apply(merge(&key, expiring(&key, 10, 50)));
    rig.apply(merge(&key, expiring(&key, 11, 70)));
    assert_eq!(derived_entries(&rig), 0, "an untracked table has no flags");
    flagging(&mut rig, NEVER);
    assert_eq!(change(&mut rig, &key, &FlagChange::Expiring(HybridTime(60))), expires(70));
}

#[test]
fn a_flag_outlives_the_garbage_collection_of_its_deletion() {
    let (mut rig, key) = (rig(), key(0));
    let deletion = Version { content: Content::Tombstone, ..version(&key, 10, 1, "") };
    rig.apply(merge(&key, SiblingSet::of(deletion)));
    rig.writer.raise_floor(VnodeIndex(0), HybridTime(1 << 50));
    rig.apply(mutation(&key, Change::Collect));
    assert_eq!((rig.read(&key), flag(&rig, &key)), (absent(), changed(10)));
    let event = event(&rig, &key, 11);
    assert_eq!(change(&mut rig, &key, &event), None);
    assert_eq!(rig.writer.engine.get(key.bytes()).unwrap(), None);
}

#[test]
fn a_draining_feed_keeps_its_earlier_flags_and_an_ended_one_discards_them() {
    let mut rig = rig();
    rig.apply(write(&key(0), 10, "a"));
    flagging(&mut rig, 15);
    rig.apply(write(&key(2), 20, "b"));
    assert_eq!(step(&mut rig, &due_search(TableId(1), NEVER)).keys.len(), 1);
    rig.writer.flag_tables(BTreeMap::new());
    assert_eq!(step(&mut rig, &due_search(TableId(1), NEVER)).keys, []);
    assert_eq!((derived_entries(&rig), rig.read(&key(0))), (0, value("a", &key(0), 10)));
}

#[test]
fn a_draining_feed_gets_an_event_for_a_write_that_a_later_one_has_replaced() {
    for key in [key(0), key(1)] {
        let mut rig = rig();
        let replace = |rig: &mut Rig, time| {
            rig.apply(merge(&key, SiblingSet::of(version(&key, time, 1, "v"))));
        };
        replace(&mut rig, 10);
        let first = event(&rig, &key, 11);
        replace(&mut rig, 12);
        flagging(&mut rig, 15);
        replace(&mut rig, 20);
        // Two publishers may report the same event.
        assert_eq!([(); 2].map(|()| change(&mut rig, &key, &first)), [changed(15); 2]);
        let second = event(&rig, &key, 21);
        replace(&mut rig, 30);
        assert_eq!(change(&mut rig, &key, &second), None, "a busy key does not delay the end");
    }
}
