//! The search for keys to garbage-collect.

use super::*;

/// All keys that the steps through a virtual node find, and the number of steps.
pub(super) fn list(rig: &Rig, vnode: VnodeIndex, keys_max: usize) -> (Vec<StoredKey>, usize) {
    let (mut keys, mut steps, mut from) = (Vec::new(), 0, Bytes::new());
    loop {
        let found = rig.writer.collectible(vnode, &from, keys_max).unwrap();
        assert!(found.keys.len() <= keys_max);
        keys.extend(found.keys.into_iter().map(|(key, placement)| {
            assert_eq!(placement, self::placement(&key));
            key
        }));
        steps += 1;
        match found.next {
            Some(next) => from = next,
            None => return (keys, steps),
        }
    }
}

fn many_options() -> StoreOptions {
    StoreOptions { memory_bytes_max: 1 << 20, segment_bytes: 1 << 20, ..options() }
}

fn leaf_key(leaf: u64, number: u64) -> StoredKey {
    let token = Token(leaf << 48 | number);
    StoredKey::new(token, TableId(1), &number.to_be_bytes(), b"").unwrap()
}

#[test]
fn keys_to_collect_are_found_in_steps_that_skip_all_other_leaves() {
    let mut rig = Rig::with(1, many_options());
    for (leaf, number) in (0..40).flat_map(|leaf| (0..20).map(move |number| (leaf, number))) {
        let key = leaf_key(leaf, number);
        let deletes = leaf % 10 == 3 && number % 4 == 1;
        let version = match deletes {
            true => tombstone(5, 1),
            false => version(&key, 5, 1, "value"),
        };
        rig.writer.prepare(merge(&key, SiblingSet::of(version)));
    }
    rig.writer.commit().unwrap();
    let expected: Vec<StoredKey> = [3, 13, 23, 33]
        .into_iter()
        .flat_map(|leaf| [1, 5, 9, 13, 17].map(|number| leaf_key(leaf, number)))
        .collect();
    let vnode = VnodeIndex(0);
    assert_eq!(list(&rig, vnode, 100), (Vec::new(), 1), "there is no floor");
    rig.raise_floor(BUCKET - 1);
    assert_eq!(list(&rig, vnode, 100), (Vec::new(), 1), "they may not go yet");
    rig.raise_floor(BUCKET);
    assert_eq!(list(&rig, vnode, 100), (expected.clone(), 1));
    assert_eq!(list(&rig, VnodeIndex(1), 3), (Vec::new(), 1));
    assert_eq!(list(&rig, VnodeIndex(999), 3), (Vec::new(), 1));
    // Collected keys are not found again, and no longer count in the figures.
    assert_eq!(rig.reader.figures().tables[0].1.tombstones, 20);
    let mut from = Bytes::new();
    for keys in expected[..18].chunks(3) {
        let found = rig.writer.collectible(vnode, &from, 3).unwrap();
        assert!(found.keys.iter().map(|(key, _)| key).eq(keys));
        keys.iter()
            .for_each(|key| assert!(matches!(rig.apply(collect(key)), MutationOutcome::Merged(_))));
        from = found.next.unwrap();
    }
    assert_eq!(list(&rig, vnode, 100).0, expected[18..]);
    assert_eq!(rig.reader.figures().tables[0].1.tombstones, 2);
    assert_eq!(rig.reader.figures().tables[0].1.live, 780);
    rig.check_digests_cover("collected");
    let mut rig = rig.crash();
    assert_eq!(list(&rig, vnode, 100).0, expected[18..]);
    // Incomplete keys are not collected, and neither are keys of a distrusted virtual node.
    rig.writer.mark_incomplete(expected[18].clone(), Placement::new(3)).unwrap();
    rig.writer.commit().unwrap();
    assert_eq!(list(&rig, vnode, 100).0, expected[19..]);
    rig.writer.lose_all();
    rig.writer.commit().unwrap();
    assert_eq!(list(&rig, vnode, 100), (Vec::new(), 1));
}

#[test]
fn a_large_leaf_is_read_only_if_its_list_lacks_a_key_and_then_in_steps() {
    let mut rig = Rig::with(1, many_options());
    for number in 0..1_300 {
        let key = leaf_key(3, number);
        let version = match number {
            0 | 1_299 => tombstone(5, 1),
            _ => version(&key, 5, 1, "value"),
        };
        rig.writer.prepare(merge(&key, SiblingSet::of(version)));
    }
    rig.writer.commit().unwrap();
    rig.raise_floor(BUCKET);
    let expected = vec![leaf_key(3, 0), leaf_key(3, 1_299)];
    assert_eq!(list(&rig, VnodeIndex(0), 100), (expected.clone(), 1));
    // As in the data of an earlier release.
    let listed = expected[1].garbage_at(tombstone(5, 1).collectible_from().unwrap()).unwrap();
    rig.writer.put_value(listed, Placement::NONE, None);
    rig.writer.commit().unwrap();
    assert_eq!(list(&rig, VnodeIndex(0), 100), (expected, 3));
}

#[test]
fn damage_that_hides_keys_to_collect_is_reported() {
    let mut rig = Rig::with(1, many_options());
    for number in 0..3 {
        let set = SiblingSet::of(tombstone(5, 1));
        rig.writer.prepare(merge(&leaf_key(3, number), set));
    }
    rig.writer.commit().unwrap();
    rig.raise_floor(BUCKET);
    rig.flush();
    rig.tables.damage(leaf_key(3, 1).bytes());
    let found = rig.writer.collectible(VnodeIndex(0), &[], 100).unwrap();
    assert_eq!(found.keys, [(leaf_key(3, 0), placement(&leaf_key(3, 0)))]);
    assert!(found.hides_keys);
    rig.apply(Mutation { change: Change::Drop, ..collect(&leaf_key(3, 1)) });
    let found = rig.writer.collectible(VnodeIndex(0), &[], 100).unwrap();
    assert_eq!((found.keys.len(), found.hides_keys), (2, false));
}
