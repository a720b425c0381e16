//! Virtual nodes that move from one node to another: the new owner distrusts and copies them, and the former owner
//! distrusts them before its cleanup.

use super::*;

/// The virtual node of the keys 2 to 5.
const MOVED: VnodeIndex = VnodeIndex(1);

/// A store with one write of each key.
fn filled() -> Rig {
    let mut rig = Rig::new(2);
    for number in 0..KEYS {
        rig.apply(write(&key(number), 1, "old"));
    }
    rig
}

fn distrust(rig: &mut Rig, vnode: VnodeIndex) {
    rig.writer.distrust(&[vnode], Cause::Learning, Scope::All);
    rig.writer.commit().unwrap();
}

/// The numbers of the keys that cannot be read.
fn unreadable(rig: &Rig) -> Vec<u64> {
    (0..KEYS).filter(|number| rig.read(&key(*number)) == Found::Unreadable).collect()
}

#[test]
fn a_distrusted_virtual_node_leaves_the_others_as_they_are_through_crashes_and_flushes() {
    for flush in [false, true] {
        let mut rig = filled();
        rig.writer.distrust(&[], Cause::Learning, Scope::All);
        assert!(!rig.writer.has_prepared());
        rig.writer.distrust(&[MOVED, MOVED], Cause::Learning, Scope::All);
        assert!(unreadable(&rig).is_empty(), "it is not committed");
        assert_eq!(rig.writer.prepare(write(&key(2), 9, "no")), MutationOutcome::Incomplete);
        rig.writer.commit().unwrap();
        for time in [9, 10] {
            assert_eq!(unreadable(&rig), [2, 3, 4, 5]);
            assert_eq!(rig.reader.distrusted(), [(MOVED, Scope::All)]);
            assert!(matches!(rig.apply(write(&key(0), time, "yes")), MutationOutcome::Merged(_)));
            if flush {
                rig.flush();
            }
            rig = rig.crash();
            assert!(rig.report.damage.is_empty(), "{:?}", rig.report);
        }
        rig.writer.trust(MOVED);
        rig.writer.commit().unwrap();
        assert!(unreadable(&rig.crash()).is_empty());
    }
}

/// Tables with N = 1 would lose their trust for ever if a crash left an era that distrusts everything.
#[test]
fn a_crash_at_any_moment_distrusts_no_other_virtual_node() {
    let rig = filled();
    for operations in 0.. {
        let (disk, tables) = rig.copy_killed();
        let mut opened = try_open(&disk, &tables, &rig.options, None).unwrap();
        disk.crash_after_operations(operations);
        opened.writer.distrust(&[MOVED], Cause::Learning, Scope::All);
        let is_done = opened.writer.commit().is_ok();
        disk.crash();
        let after = try_open(&disk, &tables, &rig.options, None).unwrap();
        let found = unreadable(&after);
        assert!(found == [2, 3, 4, 5] || !is_done && found.is_empty(), "{operations}: {found:?}");
        if is_done {
            break;
        }
    }
}

#[test]
fn damage_at_any_byte_of_a_distrust_distrusts_everything() {
    let mut rig = filled();
    distrust(&mut rig, MOVED);
    rig.apply(write(&key(0), 5, "new"));
    let record: Vec<u8> = [
        &[11, 1, 0, 0, 0, 1, 0, 0, 0][..],
        &[0; 4],
        &[Cause::Learning as u8, 0, 0, 0],
        &[1, 0, 0, 0],
    ]
    .concat();
    for byte in 0..record.len() {
        let (disk, tables) = rig.copy_killed();
        let content = |path: &String| disk.content(path).unwrap();
        let place =
            |path: &String| content(path).windows(record.len()).position(|window| window == record);
        let log = disk.paths().into_iter().find(|path| place(path).is_some()).unwrap();
        disk.flip_bit(&log, (place(&log).unwrap() + byte) as u64, 3);
        let opened = try_open(&disk, &tables, &rig.options, None).unwrap();
        assert_eq!(opened.report.damage.len(), 1, "byte {byte}: {:?}", opened.report);
        assert_eq!(unreadable(&opened), [0, 1, 2, 3, 4, 5, 6], "byte {byte}");
    }
}

fn learn(rig: &mut Rig, mutation: Mutation) -> MutationOutcome {
    let outcome = rig.writer.learn(mutation);
    rig.writer.commit().unwrap();
    outcome
}

/// Keys 2 and 3: the one in a `latest` table, the other in a `siblings` table.
#[test]
fn a_learner_counts_for_all_that_it_stores() {
    for key in [key(2), key(3)] {
        let mut rig = Rig::new(2);
        rig.writer.raise_floor(MOVED, HybridTime(10));
        distrust(&mut rig, MOVED);
        let new = merge(&key, set(&key, 20, "new"));
        assert_eq!(rig.apply(new.clone()), MutationOutcome::Incomplete);
        assert!(is_merged(&learn(&mut rig, new)), "it is stored already");
        assert!(is_merged(&learn(&mut rig, merge(&key, set(&key, 21, "newer")))));
        // A pair up to the floor may have been deleted, unless a complete replica sends it.
        let late = SiblingSet::of(version(&key, 9, 2, "late"));
        assert_eq!(learn(&mut rig, merge(&key, late.clone())), MutationOutcome::Incomplete);
        let authority = Some(HybridTime(10));
        let trusted = Change::Merge { set: late, rebuild: false, authority };
        assert!(is_merged(&learn(&mut rig, mutation(&key, trusted))));
        let mut rig = rig.crash();
        assert_eq!(rig.read(&key), Found::Unreadable, "it still lacks the other writes");
        rig.writer.trust(MOVED);
        rig.writer.commit().unwrap();
        let Found::Set(held) = rig.read(&key) else { panic!("it is trusted") };
        let held = codec::decode(&held).unwrap();
        assert!(held.holds(Dot { time: HybridTime(21), actor: Actor(1) }), "{held:?}");
    }
}

#[test]
fn a_learner_leaves_the_order_of_writes_to_the_owners() {
    let key = key(2);
    let mut rig = Rig::new(2);
    distrust(&mut rig, MOVED);
    rig.apply(rebuild(&key, set(&key, 9, "greater")));
    let lesser = merge(&key, set(&key, 5, "lesser"));
    let older = MutationOutcome::Older(HybridTime(9));
    assert_eq!(rig.apply(lesser.clone()), older);
    assert!(is_merged(&learn(&mut rig, lesser.clone())));
    assert_eq!(rig.read(&key), value("greater", &key, 9), "the rebuilt key stays complete");
    rig.writer.trust(MOVED);
    rig.writer.commit().unwrap();
    assert_eq!(learn(&mut rig, lesser), older, "a trusted learner answers like an owner");
}

#[test]
fn a_learner_asks_only_for_out_of_line_values_that_it_lacks() {
    let key = StoredKey::new(Token(2 << 60), TableId(2), b"k", b"").unwrap();
    let mut rig = out_of_line::rig();
    distrust(&mut rig, MOVED);
    let (version, value) = out_of_line::long(&key, 1, 1);
    let bare = merge(&key, SiblingSet::of(version));
    assert_eq!(learn(&mut rig, bare.clone()), MutationOutcome::Lacks);
    let whole = Mutation { values: vec![value], ..bare.clone() };
    assert!(is_merged(&learn(&mut rig, whole)));
    assert!(is_merged(&learn(&mut rig, bare)));
}

#[test]
fn only_trusted_and_readable_virtual_nodes_without_keys_count_as_empty() {
    let mut rig = filled();
    let empty =
        |rig: &Rig, table| rig.reader.empty_vnodes(TableId(table), Placement::new(3), 0..99);
    let runs = |runs: &[(u32, u32)]| Vec::from_iter(runs.iter().map(|(from, to)| *from..*to));
    assert_eq!(
        [1, 2, 3].map(|it| empty(&rig, it)),
        [runs(&[(3, 8)]), runs(&[(2, 8)]), runs(&[(0, 8)])]
    );
    distrust(&mut rig, VnodeIndex(5));
    assert_eq!(empty(&rig, 1), runs(&[(3, 5), (6, 8)]));
    rig.flush();
    rig.tables.damage(key(6).bytes());
    assert_eq!(empty(&rig, 3), runs(&[(0, 1)]));
}
