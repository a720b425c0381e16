//! Keys that get another label, because the N of their table changes.

use super::*;

/// The keys whose labels differ from the placements of their tables.
fn mislabelled(rig: &Rig) -> Vec<StoredKey> {
    let labels = [key(0), key(1)].map(|key| (key.table(), placement(&key)));
    let labels = Arc::new(labels.into());
    let search = LabelSearch { from: Bytes::new(), to: None, labels, unwanted: Vec::new() };
    rig.reader.mislabelled(&search).unwrap().keys
}

#[test]
fn a_relabelled_key_changes_its_digests_once_whenever_the_process_ends() {
    for is_flushed in [false, true] {
        let mut rig = Rig::new(1);
        let (moved, other) = (key(0), key(1));
        rig.apply(Mutation { placement: placement(&other), ..write(&moved, 1, "old") });
        rig.apply(write(&other, 2, "other"));
        if is_flushed {
            rig.flush();
        }
        // Other mutations keep the label, whichever placement they name.
        rig.apply(write(&moved, 3, "new"));
        assert_eq!(mislabelled(&rig), std::slice::from_ref(&moved));
        let held =
            [(moved.clone(), set(&moved, 3, "new")), (other.clone(), set(&other, 2, "other"))];
        let held = BTreeMap::from(held);
        for _ in 0..2 {
            rig.apply(mutation(&moved, Change::Relabel));
            rig.check_digests(&held);
            rig = rig.kill();
            rig.check_digests(&held);
            assert_eq!(mislabelled(&rig), []);
            assert_eq!(rig.read(&moved), value("new", &moved, 3));
        }
    }
}

#[test]
fn a_comparison_finds_a_key_with_a_former_label_by_its_table() {
    let mut rig = Rig::new(1);
    let (key, former) = (key(0), Placement::new(2));
    rig.apply(Mutation { placement: former, ..write(&key, 1, "value") });
    let listed = |listed: Placement| {
        let (vnode, floor) = (options().vnodes.vnode_of(key.token()), HybridTime::ZERO);
        let rescaled = vec![(key.table(), placement(&key))];
        let range = Range {
            vnode,
            placement: listed,
            rescaled,
            floor,
            from: Bytes::new(),
            to: None,
            parts: Vec::new(),
            newest: None,
        };
        rig.reader.survey(&range, 9).items.len()
    };
    assert_eq!((listed(placement(&key)), listed(former)), (1, 0));
}

#[test]
fn a_key_with_a_former_label_is_trusted_only_with_its_table() {
    let mut rig = Rig::new(1);
    let (key, former) = (key(0), Placement::new(2));
    rig.apply(Mutation { placement: former, ..write(&key, 1, "value") });
    rig.writer.lose_all();
    rig.writer.trust_except(options().vnodes.vnode_of(key.token()), placement(&key).into());
    rig.writer.commit().unwrap();
    let reader = rig.reader.for_placement(placement(&key));
    assert_eq!((reader.read(&key), reader.flag_state(&key)), (Found::Unreadable, None));
}
