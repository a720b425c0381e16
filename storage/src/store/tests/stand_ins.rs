//! Data that is kept for other nodes: it is merged, is durable together with its hint, has a size limit, and is
//! removed without a trace.

use super::out_of_line::{long, rig, write_long};
use super::*;
use crate::layout::HintKind;
use crate::version::OutOfLineValue;
use quoit_ring::NodeId;

const PRIMARY: NodeId = NodeId(2);

/// A key of the `siblings` table.
fn siblings_key() -> StoredKey {
    StoredKey::new(Token(77), TableId(2), b"k", b"").unwrap()
}

fn take(rig: &mut Rig, time: u64, mutation: Mutation) -> (MutationOutcome, Option<Hint>) {
    let time = HybridTime(time);
    let written = rig.writer.write_as_fallback(FallbackWrite { primary: PRIMARY, time, mutation });
    rig.writer.commit().unwrap();
    written
}

fn waiting(rig: &Rig) -> Vec<Hint> {
    rig.reader.hints(HintKind::StandIn, PRIMARY, HybridTime::ZERO, 100).hints
}

fn rows(rig: &Rig, key: &StoredKey) -> Vec<Row> {
    rig.reader.gather_stand_ins(PRIMARY, std::slice::from_ref(key), 1 << 20).unwrap().1
}

fn forget(rig: &mut Rig, hint: &Hint) {
    rig.writer.change_hints(&[], [hint]).unwrap();
    rig.writer.commit().unwrap();
}

#[test]
fn all_writes_that_are_kept_for_a_key_have_one_hint() {
    let (mut rig, key) = (rig(), siblings_key());
    let written = |time, actor| merge(&key, SiblingSet::of(version(&key, time, actor, "v")));
    let (outcome, hint) = take(&mut rig, 5, written(3, 1));
    let hint = hint.expect("it is the first");
    assert!(matches!(outcome, MutationOutcome::Merged(_)));
    assert_eq!((hint.target, hint.time, &hint.key), (PRIMARY, HybridTime(5), &key));
    assert_eq!(take(&mut rig, 6, written(4, 2)).1, None);
    let mut rig = rig.crash();
    assert_eq!(waiting(&rig), std::slice::from_ref(&hint));
    assert_eq!(rig.reader.count_hints().waiting[&(HintKind::StandIn, PRIMARY)].number, 1);
    let [row] = &rows(&rig, &key)[..] else { panic!("the write was kept") };
    let set = codec::decode(&row.set).unwrap();
    assert_eq!(set.versions().len(), 2);
    let Found::Set(read) =
        rig.reader.read_stand_ins(&key, &[NodeId(1), PRIMARY], policy(&key)).found
    else {
        panic!("it is readable");
    };
    assert_eq!(read, row.set);
    // Reads, digests and figures ignore the data.
    assert_eq!(rig.reader.read(&key), absent());
    assert!(rig.reader.figures().tables.iter().all(|(_, figures)| figures.live == 0));
    let bytes = rig.reader.figures().stand_in_bytes;
    assert!(bytes > 0);
    forget(&mut rig, &hint);
    assert_eq!(rig.reader.figures().stand_in_bytes, 0);
    let rig = rig.crash();
    assert_eq!((waiting(&rig), rows(&rig, &key)), (vec![], vec![]));
    assert_eq!(rig.reader.figures().stand_in_bytes, 0);
}

#[test]
fn a_coordinated_write_replaces_what_its_context_covers_and_keeps_the_rest() {
    let (mut rig, key) = (rig(), siblings_key());
    let write = |context: &VersionVector, time, actor| {
        let version = version(&key, time, actor, "v");
        mutation(&key, Change::Write { context: context.clone(), version, is_copy: false })
    };
    take(&mut rig, 1, write(&VersionVector::default(), 3, 1));
    take(&mut rig, 1, write(&VersionVector::default(), 4, 2));
    let seen = VersionVector::new([(Actor(1), HybridTime(3))]);
    let (outcome, _) = take(&mut rig, 1, write(&seen, 5, 3));
    let MutationOutcome::Merged(set) = outcome else { panic!("{outcome:?}") };
    let set = codec::decode(&set).unwrap();
    let times: Vec<u64> = set.versions().iter().map(|version| version.dot.time.0).collect();
    assert_eq!(times, [4, 5]);
    assert!(set.vector().covers(&seen));
    let (outcome, _) = take(&mut rig, 1, write(&seen, 5, 4));
    assert_eq!(outcome, MutationOutcome::Older(HybridTime(5)));
}

#[test]
fn long_values_are_stored_with_their_set_and_a_missing_or_damaged_one_is_refused() {
    let (mut rig, key) = (rig(), siblings_key());
    let (version, value) = long(&key, 3, 1);
    let set = SiblingSet::of(version);
    assert_eq!(take(&mut rig, 1, merge(&key, set.clone())), (MutationOutcome::Lacks, None));
    let damaged = OutOfLineValue { dot: value.dot, bytes: Bytes::from_static(b"other") };
    let with = |value: OutOfLineValue| Mutation { values: vec![value], ..merge(&key, set.clone()) };
    assert_eq!(take(&mut rig, 1, with(damaged)), (MutationOutcome::Corrupt, None));
    assert!(matches!(take(&mut rig, 1, with(value.clone())).0, MutationOutcome::Merged(_)));
    // A stored value need not be sent again.
    assert!(matches!(take(&mut rig, 1, merge(&key, set.clone())).0, MutationOutcome::Merged(_)));
    let seen = VersionVector::new([(value.dot.actor, value.dot.time)]);
    assert!(matches!(
        take(&mut rig, 1, write_long(&key, seen, 9, 2)).0,
        MutationOutcome::Merged(_)
    ));
    let rig = rig.crash();
    let [row] = &rows(&rig, &key)[..] else { panic!("the write was kept") };
    assert_eq!(row.values, [long(&key, 9, 2).1], "what was replaced is gone");
}

#[test]
fn writes_above_the_size_limit_are_refused_until_data_is_removed() {
    let options = StoreOptions { stand_in_bytes_max: 2_000, ..options() };
    let mut rig = Rig::with(9, options);
    let text = "v".repeat(400);
    let written = |of: u64| {
        let key = key(2 * of);
        merge(&key, SiblingSet::of(version(&key, 3, 1, &text)))
    };
    let mut hints = Vec::new();
    let refused = (0..7).find(|of| match take(&mut rig, 1, written(*of)) {
        (MutationOutcome::Merged(_), hint) => {
            hints.extend(hint);
            false
        }
        (outcome, _) => matches!(outcome, MutationOutcome::Refused(_)),
    });
    let refused = refused.expect("the bound is reached");
    assert!(hints.len() > 2 && rig.reader.figures().stand_in_bytes <= 2_000);
    let mut rig = rig.crash();
    assert!(matches!(take(&mut rig, 1, written(refused)).0, MutationOutcome::Refused(_)));
    forget(&mut rig, &hints[0]);
    assert!(matches!(take(&mut rig, 1, written(refused)).0, MutationOutcome::Merged(_)));
}

/// What is held of a key is handed over in one message, so it must not outgrow one.
#[test]
fn a_write_is_refused_if_the_siblings_of_its_key_would_be_too_large_together() {
    let options = StoreOptions { set_bytes_max: 200_000, segment_bytes: 1 << 20, ..options() };
    let (mut rig, key) = (Rig::with(10, options), siblings_key());
    let mut write = |number| {
        let sibling = write_long(&key, VersionVector::default(), number, number);
        take(&mut rig, 1, sibling).0
    };
    for number in 1..=3 {
        assert!(matches!(write(number), MutationOutcome::Merged(_)));
    }
    assert_eq!(write(4), MutationOutcome::TooLarge);
    let [row] = &rows(&rig, &key)[..] else { panic!("the write was kept") };
    assert_eq!(row.values.len(), 3);
    assert!(row.bytes() <= key.bytes().len() + 200_000);
}

#[test]
fn a_latest_table_refuses_an_older_pair() {
    let (mut rig, key) = (Rig::new(1), key(2));
    let written = |time| merge(&key, SiblingSet::of(version(&key, time, 1, "v")));
    take(&mut rig, 1, written(7));
    assert_eq!(take(&mut rig, 1, written(6)).0, MutationOutcome::Older(HybridTime(7)));
}

#[test]
fn a_start_creates_missing_hints() {
    let (mut rig, key) = (rig(), siblings_key());
    let written = |time| merge(&key, SiblingSet::of(version(&key, time, 1, "v")));
    let hint = take(&mut rig, 5, written(3)).1.expect("it is the first");
    let at = key.hint(HintKind::StandIn, PRIMARY, hint.time);
    rig.writer.put_value(at, Placement::NONE, None);
    rig.writer.commit().unwrap();
    assert_eq!(waiting(&rig), []);
    let rig = rig.crash();
    let anew = Hint { time: HybridTime(3), ..hint };
    assert_eq!(waiting(&rig), [anew]);
    assert_eq!(rows(&rig, &key).len(), 1);
}

#[test]
fn an_actor_whose_dot_was_damaged_makes_no_more_dots_as_a_fallback() {
    for is_merged_over in [false, true] {
        let (mut rig, key) = (rig(), siblings_key());
        let write = |time, actor| {
            let (context, version) = (VersionVector::default(), version(&key, time, actor, "v"));
            mutation(&key, Change::Write { context, version, is_copy: false })
        };
        assert!(matches!(take(&mut rig, 1, write(3, 1)).0, MutationOutcome::Merged(_)));
        rig.flush();
        rig.tables.damage(key.stand_in_for(PRIMARY).bytes());
        if is_merged_over {
            let other = merge(&key, SiblingSet::of(version(&key, 4, 9, "v")));
            assert!(matches!(take(&mut rig, 1, other).0, MutationOutcome::Merged(_)));
        }
        let (outcome, _) = take(&mut rig, 1, write(5, 1));
        assert!(matches!(outcome, MutationOutcome::Refused(_)), "it would claim the dot of time 3");
        let (outcome, _) = take(&mut rig, 1, write(6, 2));
        let MutationOutcome::Merged(set) = outcome else { panic!("{outcome:?}") };
        let lost = Dot { time: HybridTime(3), actor: Actor(1) };
        assert!(!codec::decode(&set).unwrap().vector().has_seen(lost));
    }
}

#[test]
fn the_loss_of_a_block_with_kept_writes_retires_their_actor() {
    let (mut rig, key) = (rig(), siblings_key());
    assert!(is_merged(&take(&mut rig, 5, write(&key, 3, "v")).0));
    let first = key.stand_in_for(PRIMARY).bytes().clone();
    let lost = first.clone()..Bytes::from([&first[..], &[0]].concat());
    rig.writer.distrust_ranges(&[lost]);
    rig.writer.commit().unwrap();
    assert!(matches!(take(&mut rig, 6, write(&key, 4, "w")).0, MutationOutcome::Refused(_)));
}
