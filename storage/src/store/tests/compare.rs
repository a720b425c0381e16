//! Comparison of two stores: it finds every difference, and only differences.

use quoit_ring::Placement;

use super::*;
use crate::layout::vnode_range;

const N: Placement = Placement::new(3);

/// Keys of the first table in the first virtual node, ascending.
fn near(number: u64) -> StoredKey {
    StoredKey::new(Token(number << 40), TableId(1), format!("key {number}").as_bytes(), b"")
        .unwrap()
}

fn whole_vnode(vnode: u32) -> Range {
    let (from, to) = vnode_range(options().vnodes, VnodeIndex(vnode));
    Range {
        parts: Vec::new(),
        newest: None,
        vnode: VnodeIndex(vnode),
        placement: N,
        rescaled: Vec::new(),
        floor: HybridTime::ZERO,
        from,
        to,
    }
}

fn items_of(survey: &Survey) -> Vec<u64> {
    survey.items.iter().map(|(_, digest)| *digest).collect()
}

fn keys_of(rows: &[Row]) -> Vec<StoredKey> {
    rows.iter().map(|row| row.key.clone()).collect()
}

/// Two stores that differ in four ways.
fn two() -> (Rig, Rig) {
    let (mut a, mut b) = (Rig::new(1), Rig::new(2));
    for number in 0..50 {
        a.apply(write(&near(number), number + 1, "same"));
        b.apply(write(&near(number), number + 1, "same"));
    }
    a.apply(write(&near(60), 100, "only here"));
    b.apply(write(&near(61), 101, "only there"));
    a.apply(write(&near(7), 102, "later here"));
    b.apply(write(&near(8), 103, "later there"));
    // A key with another placement, which the comparison must ignore.
    let other = StoredKey::new(Token(5), TableId(2), b"other", b"").unwrap();
    a.apply(write(&other, 104, "not counted"));
    (a, b)
}

#[test]
fn roots_differ_where_the_pairs_do_and_nowhere_else() {
    let (mut a, mut b) = two();
    let all: Vec<_> = options().vnodes.all().collect();
    let theirs = a.writer.roots(N, &all);
    let compared = b.writer.compare_roots(N, &all, &theirs);
    assert_eq!(compared.differ, [(0, HybridTime::ZERO)]);
    assert!(compared.distrusted.is_empty());
    // Roots under different floors cannot be compared.
    a.writer.raise_floor(VnodeIndex(3), HybridTime(9));
    a.writer.lose_all();
    a.writer.commit().unwrap();
    let compared = a.writer.compare_roots(N, &all, &b.writer.roots(N, &all));
    assert_eq!(compared.differ, [(0, HybridTime::ZERO), (3, HybridTime(9))]);
    assert_eq!(compared.distrusted.len(), 8);
}

#[test]
fn a_comparison_of_a_range_reports_only_the_differences() {
    let (a, b) = two();
    let range = whole_vnode(0);
    let survey = a.reader.survey(&range, 1_000);
    assert_eq!((survey.items.len(), &survey.until), (51, &None));
    let found = b.reader.reconcile(&range, &items_of(&survey), 1_000, 1 << 20);
    assert_eq!(keys_of(&found.rows), [near(7), near(8), near(61)]);
    let unmatched = |at: &u32| survey.items[*at as usize].0.clone();
    let unmatched: Vec<_> = found.unmatched.iter().map(unmatched).collect();
    assert_eq!(unmatched, [near(7), near(8), near(60)]);
    assert!(found.is_trusted && found.until.is_none() && found.unknown == Unknown::default());
}

#[test]
fn several_small_steps_find_the_same_as_a_large_one() {
    let (a, b) = two();
    let whole = whole_vnode(0);
    for (items_max, rows_max, bytes_max) in [(1, 1, 1), (3, 2, 50), (7, 100, 1 << 20)] {
        let (mut rows, mut unmatched, mut from) = (Vec::new(), Vec::new(), whole.from.clone());
        loop {
            let range = Range { from: from.clone(), ..whole.clone() };
            let survey = a.reader.survey(&range, items_max);
            let to = survey.until.clone().or(whole.to.clone());
            let range = Range { to: to.clone(), ..range };
            let found = b.reader.reconcile(&range, &items_of(&survey), rows_max, bytes_max);
            rows.extend(keys_of(&found.rows));
            let is_reported =
                |key: &StoredKey| found.until.as_ref().is_none_or(|at| key.bytes() < at);
            let keys = found.unmatched.iter().map(|at| survey.items[*at as usize].0.clone());
            unmatched.extend(keys.filter(is_reported));
            match found.until.or(survey.until) {
                Some(until) => {
                    assert!(until > from, "each step gets on");
                    from = until;
                }
                None => break,
            }
        }
        assert_eq!(rows, [near(7), near(8), near(61)]);
        assert_eq!(unmatched, [near(7), near(8), near(60)]);
    }
}

#[test]
fn merging_the_reported_differences_makes_two_stores_equal() {
    let (mut a, mut b) = two();
    let range = whole_vnode(0);
    let survey = a.reader.survey(&range, 1_000);
    let found = b.reader.reconcile(&range, &items_of(&survey), 1_000, 1 << 20);
    let mut back: Vec<_> =
        found.unmatched.iter().map(|at| survey.items[*at as usize].0.clone()).collect();
    for Row { key, set, .. } in found.rows {
        a.apply(merge(&key, codec::decode(&set).unwrap()));
        back.push(key);
    }
    let (count, rows, is_complete) = a.reader.gather_keys(&back, usize::MAX);
    assert_eq!((count, rows.len(), is_complete), (6, 6, true));
    for Row { key, set, .. } in rows {
        b.apply(merge(&key, codec::decode(&set).unwrap()));
    }
    let all: Vec<_> = options().vnodes.all().collect();
    let compared = b.writer.compare_roots(N, &all, &a.writer.roots(N, &all));
    assert_eq!(compared, RootsCompared::default());
}

#[test]
fn a_marked_key_differs_from_a_complete_one_and_is_reported() {
    let (mut a, mut b) = (Rig::new(1), Rig::new(2));
    for rig in [&mut a, &mut b] {
        rig.apply(write(&near(1), 1, "same"));
    }
    b.writer.mark_incomplete(near(1), N).unwrap();
    b.writer.commit().unwrap();
    let vnodes = [VnodeIndex(0)];
    let theirs = a.writer.roots(N, &vnodes);
    assert_eq!(b.writer.compare_roots(N, &vnodes, &theirs).differ.len(), 1);
    let survey = a.reader.survey(&whole_vnode(0), 10);
    let found = b.reader.reconcile(&whole_vnode(0), &items_of(&survey), 10, 1 << 10);
    assert_eq!(found.unknown.keys, [near(1)]);
    // The digests count the mark after a restart, and no longer after a rebuild.
    let mut b = b.kill();
    assert_eq!(b.writer.compare_roots(N, &vnodes, &theirs).differ.len(), 1);
    b.apply(rebuild(&near(1), SiblingSet::of(version(&near(1), 1, 1, "same"))));
    assert_eq!(b.writer.compare_roots(N, &vnodes, &theirs).differ, []);
}

#[test]
fn distrust_is_reported_for_the_virtual_node_and_not_for_its_keys() {
    let (a, mut b) = two();
    b.writer.lose_all();
    b.writer.commit().unwrap();
    let survey = a.reader.survey(&whole_vnode(0), 100);
    let found = b.reader.reconcile(&whole_vnode(0), &items_of(&survey), 100, 1 << 20);
    assert!(!found.is_trusted);
    assert_eq!(found.unknown, Unknown::default());
    assert_eq!(found.rows.len(), 3);
}

#[test]
fn damage_is_skipped_and_reported() {
    let (a, mut b) = two();
    b.flush();
    b.tables.damage(near(8).bytes());
    let range = whole_vnode(0);
    let survey = a.reader.survey(&range, 1_000);
    let found = b.reader.reconcile(&range, &items_of(&survey), 1_000, 1 << 20);
    assert!(
        found.unknown == Unknown { keys: vec![near(8)], hides_keys: false }
            || found.unknown.hides_keys
    );
    assert!(keys_of(&found.rows).iter().all(|key| [near(7), near(61)].contains(key)));
}

#[test]
fn a_row_that_is_gathered_after_a_loss_is_not_complete() {
    let (mut rig, key) = (out_of_line::rig(), near(1));
    rig.apply(out_of_line::write_long(&key, VersionVector::default(), 1, 1));
    let keys = [key];
    assert!(rig.reader.gather_keys(&keys, usize::MAX).2);
    rig.writer.lose_all();
    rig.writer.commit().expect("the disk works");
    let (_, rows, is_complete) = rig.reader.gather_keys(&keys, usize::MAX);
    assert_eq!((rows.len(), is_complete), (1, false));
}

#[test]
fn rows_contain_the_out_of_line_values() {
    let (mut rig, key) = (out_of_line::rig(), near(1));
    rig.apply(out_of_line::write_long(&key, VersionVector::default(), 1, 1));
    let found = rig.reader.reconcile(&whole_vnode(0), &[], 10, 1);
    assert_eq!(found.rows.len(), 1);
    assert_eq!(found.rows[0].values, [out_of_line::long(&key, 1, 1).1]);
}

#[test]
fn a_recount_does_not_try_each_leaf_that_damage_hides() {
    let (mut rig, key) = (out_of_line::rig(), near(10_000_000));
    rig.apply(out_of_line::write_long(&key, VersionVector::default(), 1, 1));
    rig.flush();
    rig.tables.damage(key.bytes());
    assert!(rig.writer.recount_leaves(0..usize::MAX));
    assert!(rig.tables.failed_scans() < 40, "{}", rig.tables.failed_scans());
}
