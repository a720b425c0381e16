use super::*;
use crate::layout::vnode_range;
use proptest::prelude::*;

fn vnodes(count: u32, era: u32, trusted: &[u32]) -> Vnodes {
    let mut vnodes = Vnodes::new(VnodeCount::new(count).expect("a power of two"));
    vnodes.lose_all(Era(era));
    trusted
        .iter()
        .for_each(|vnode| assert!(vnodes.list.end(VnodeIndex(*vnode), PlacementSet::EMPTY)));
    vnodes
}

fn lost(era: Era, vnodes: &[VnodeIndex]) -> NewEra {
    NewEra { era, vnodes: vnodes.to_vec(), cause: Cause::Lost, scope: Scope::All, keys: None }
}

fn key(token: u64) -> StoredKey {
    StoredKey::new(Token(token), quoit_ring::TableId(1), b"", b"").expect("short")
}

fn with_floors(mut vnodes: Vnodes) -> Vnodes {
    assert!(vnodes.raise_floor(VnodeIndex(3), HybridTime(7)));
    assert!(vnodes.raise_floor(VnodeIndex(1), HybridTime(9)));
    vnodes
}

fn encode(vnodes: &Vnodes) -> BytesMut {
    let mut out = BytesMut::new();
    vnodes.encode_summary(&mut out);
    out
}

#[test]
fn an_encoded_state_decodes_and_has_fixed_bytes() {
    for case in [
        vnodes(8, 0, &[]),
        vnodes(1, 3, &[]),
        vnodes(1, 3, &[0]),
        vnodes(64, 7, &[63]),
        vnodes(256, 7, &[0, 64, 255]),
        vnodes(65_536, 1, &[]),
        with_floors(vnodes(8, 0, &[])),
        with_floors(vnodes(64, 1, &[5])),
    ] {
        let bytes = encode(&case);
        let mut input = &bytes[..];
        assert_eq!(Vnodes::decode_summary(&mut input, false), Some(case));
        assert!(input.is_empty());
        for length in (0..bytes.len()).take(400) {
            assert_eq!(Vnodes::decode_summary(&mut &bytes[..length], false), None);
        }
    }
    #[rustfmt::skip]
    let golden = [
        4, 0, 0, 0, 2, 0, 0, 0, 3, 0, 0, 0,
        0b1101, 0, 0, 0, 0, 0, 0, 0,
        2, 0, 0, 0,
        1, 0, 0, 0, 9, 0, 0, 0, 0, 0, 0, 0,
        3, 0, 0, 0, 7, 0, 0, 0, 0, 0, 0, 0,
    ];
    let partly = with_floors(vnodes(4, 2, &[1]));
    assert_eq!(&encode(&partly)[..], golden);
    // Refused: distrusted virtual nodes in era 0, and bits for virtual nodes that do not exist.
    assert_eq!(
        Vnodes::decode_summary(&mut &[4, 0, 0, 0, 0, 0, 0, 0, 4, 0, 0, 0, 0, 0, 0, 0][..], false),
        None
    );
    let mut damaged = golden;
    damaged[12] = 0b11101;
    assert_eq!(Vnodes::decode_summary(&mut &damaged[..], false), Some(partly));
    damaged[12] = 0b1001;
    assert_eq!(Vnodes::decode_summary(&mut &damaged[..], false), None);
}

#[test]
fn trust_returns_for_each_virtual_node_and_ends_with_a_new_era() {
    let mut vnodes = vnodes(4, 1, &[2]);
    assert_eq!(vnodes.list.scopes().map(|(vnode, _)| vnode.0).collect::<Vec<_>>(), [0, 1, 3]);
    assert_eq!(vnodes.trusted_from(&key(2 << 62), None), Era(0));
    assert_eq!(vnodes.absent_era(&key(2 << 62), Placement::new(3)), Era(1));
    assert_eq!(vnodes.trusted_from(&key(3 << 62), None), Era(1));
    assert_eq!(vnodes.absent_era(&key(3 << 62), Placement::new(3)), Era(0));
    assert!(!vnodes.list.end(VnodeIndex(2), PlacementSet::EMPTY));
    assert!(!vnodes.list.end(VnodeIndex(99), PlacementSet::EMPTY));
    vnodes.lose_all(Era(1));
    assert_eq!(vnodes.distrusted_count(), 3);
    vnodes.lose_all(Era(2));
    assert_eq!(vnodes.distrusted_count(), 4);
    (0..4).for_each(|vnode| assert!(vnodes.list.end(VnodeIndex(vnode), PlacementSet::EMPTY)));
    assert!(!vnodes.has_distrusted());
    assert_eq!((vnodes.era(), vnodes.trusted_from(&key(0), None)), (Era(2), Era(0)));
}

#[test]
fn trust_returns_for_one_placement_at_a_time() {
    let of = |placements: &[u8]| {
        PlacementSet::of(placements.iter().copied().map(Placement::new)).expect("few")
    };
    let (vnode, key) = (VnodeIndex(2), key(2 << 62));
    let mut vnodes = vnodes(4, 1, &[]);
    assert!(vnodes.list.end(vnode, of(&[1, 2])));
    assert!(!vnodes.list.end(vnode, of(&[2, 1, 3])), "what is trusted stays so");
    assert!(
        vnodes.is_distrusted(vnode, None) && vnodes.is_distrusted(vnode, Some(Placement::new(2)))
    );
    assert!(!vnodes.is_distrusted(vnode, Some(Placement::new(3))));
    assert_eq!(vnodes.list.scopes().nth(2), Some((vnode, Scope::Of(of(&[1, 2])))));
    assert_eq!(
        (
            vnodes.trusted_from(&key, Some(Placement::new(3))),
            vnodes.trusted_from(&key, Some(Placement::new(1)))
        ),
        (Era(0), Era(1))
    );
    assert_eq!(
        (vnodes.absent_era(&key, Placement::new(3)), vnodes.absent_era(&key, Placement::new(1))),
        (Era(1), Era(0))
    );
    let (from, to) = ((2_u64 << 62).to_be_bytes(), (3_u64 << 62).to_be_bytes());
    assert!(vnodes.distrusts_range(&from, Some(&to), None));
    assert!(vnodes.distrusts_range(&from, Some(&to), Some(Placement::new(1))));
    assert!(!vnodes.distrusts_range(&from, Some(&to), Some(Placement::new(3))));
    assert!(vnodes.list.end(vnode, of(&[1])));
    let bytes = encode(&vnodes);
    let mut input = &bytes[..];
    assert_eq!(Vnodes::decode_summary(&mut input, true), Some(vnodes.clone()));
    assert!(input.is_empty());
    #[rustfmt::skip]
    let golden = [
        4, 0, 0, 0, 1, 0, 0, 0, 4, 0, 0, 0,
        0, 0, 0, 0,
        1, 0, 0, 0,
        2, 0, 0, 0, 1, 0, 0, 0,
    ];
    assert_eq!(&bytes[..], golden);
    for length in 0..bytes.len() {
        assert_eq!(Vnodes::decode_summary(&mut &bytes[..length], true), None);
    }
    for (byte, wrong) in [(20, 4), (24, 0), (25, 1)] {
        let mut damaged = golden;
        damaged[byte] = wrong;
        assert_eq!(Vnodes::decode_summary(&mut &damaged[..], true), None, "byte {byte}");
    }
    let other = VnodeCount::new(16).expect("a power of two");
    assert!(vnodes.clone().with_count(other).is_err());
    assert!(vnodes.list.end(vnode, PlacementSet::EMPTY));
    assert!(!vnodes.is_distrusted(vnode, None) && !vnodes.has_partly_distrusted());
    assert!(vnodes.list.end(VnodeIndex(1), of(&[1])));
    vnodes.lose_all(Era(2));
    assert!(vnodes.list.scopes().all(|(_, distrust)| distrust == Scope::All));
}

#[test]
fn an_era_may_distrust_some_virtual_nodes_and_leave_the_others() {
    let one = PlacementSet::of([1].map(Placement::new)).expect("one");
    let mut vnodes = with_floors(vnodes(4, 1, &[0, 1]));
    assert!(vnodes.list.end(VnodeIndex(2), one));
    let before = vnodes.clone();
    vnodes.begin(&lost(Era(1), &[VnodeIndex(0)]));
    assert_eq!(vnodes, before, "the era is not later");
    vnodes.begin(&lost(Era(2), &[VnodeIndex(1), VnodeIndex(99)]));
    let distrusted: Vec<_> = vnodes.list.scopes().map(|(vnode, it)| (vnode.0, it)).collect();
    assert_eq!(distrusted, [(1, Scope::All), (2, Scope::Of(one)), (3, Scope::All)]);
    assert_eq!((vnodes.era(), vnodes.floor(VnodeIndex(3))), (Era(2), HybridTime(7)));
    assert_eq!(vnodes.trusted_from(&key(0), None), Era(0));
    assert_eq!(vnodes.trusted_from(&key(3 << 62), None), Era(1), "its rebuilt keys go on counting");
    vnodes.begin(&lost(Era(3), &[VnodeIndex(2)]));
    assert_eq!(vnodes.list.scope(VnodeIndex(2)), Some(Scope::All));
    let mut bytes = BytesMut::new();
    vnodes.encode_into(&mut bytes);
    assert_eq!(Vnodes::decode(&mut &bytes[..]), Some(vnodes));
    let mut empty = Vnodes::new(VnodeCount::new(4).expect("a power of two"));
    empty.begin(&lost(Era(1), &[VnodeIndex(4)]));
    assert!(!empty.has_distrusted());
}

#[test]
fn a_virtual_node_that_is_distrusted_as_a_whole_may_lack_any_key() {
    let mut vnodes = vnodes(1, 0, &[]);
    let keys = Some(KeyRanges::of(["a".into().."b".into()]));
    vnodes.begin(&NewEra { keys, ..lost(Era(1), &[VnodeIndex(0)]) });
    assert_eq!(vnodes.trusted_from(&key(0), Some(Placement::new(1))), Era(0));
    vnodes.begin(&lost(Era(2), &[VnodeIndex(0)]));
    assert_eq!(vnodes.trusted_from(&key(0), Some(Placement::new(1))), Era(2));
}

#[test]
fn a_floor_is_raised_and_never_lowered() {
    let mut vnodes = with_floors(vnodes(4, 0, &[]));
    assert_eq!(vnodes.floor_of(Token(1 << 62)), HybridTime(9));
    assert_eq!(vnodes.floor_of(Token(2 << 62)), HybridTime::ZERO);
    assert!(!vnodes.raise_floor(VnodeIndex(1), HybridTime(9)));
    assert!(!vnodes.raise_floor(VnodeIndex(4), HybridTime(9)));
    assert!(vnodes.raise_floor(VnodeIndex(1), HybridTime(10)));
    vnodes.lose_all(Era(1));
    assert_eq!(vnodes.floor(VnodeIndex(1)), HybridTime(10));
    let other = VnodeCount::new(16).expect("a power of two");
    assert!(vnodes.with_count(other).is_err());
}

#[test]
fn another_number_of_virtual_nodes_is_accepted_only_if_all_have_the_same_state() {
    let other = VnodeCount::new(16).expect("a power of two");
    let all = vnodes(8, 3, &[]).with_count(other).expect("all are distrusted");
    assert_eq!((all.era(), all.distrusted_count()), (Era(3), 16));
    let none = vnodes(2, 3, &[0, 1]).with_count(other).expect("none is");
    assert_eq!((none.era(), none.distrusted_count()), (Era(3), 0));
    assert_eq!(vnodes(2, 3, &[0]).with_count(other), Err(VnodeCount::new(2).expect("two")));
}

proptest! {
    #[test]
    fn a_range_is_distrusted_if_it_overlaps_a_distrusted_virtual_node(
        trusted in prop::collection::btree_set(0u32..8, 0..8),
        from: u64, bytes in 0usize..10, to in prop::option::of((any::<u64>(), 0usize..10)),
    ) {
        let vnodes = vnodes(8, 1, &trusted.iter().copied().collect::<Vec<_>>());
        let cut = |token: u64, bytes: usize| {
            let mut key = token.to_be_bytes().to_vec();
            key.resize(bytes, 0);
            key
        };
        // Often at the beginning of a virtual node.
        let round = |token: u64| if token.is_multiple_of(3) { token & (7 << 61) } else { token };
        let from = cut(round(from), bytes);
        let to = to.map(|(to, bytes)| cut(round(to), bytes));
        prop_assume!(to.as_ref().is_none_or(|to| from < *to));
        // A stored key has at least a whole token.
        let first_key = [&from[..], &[0; 8][from.len().min(8)..]].concat();
        let touches = vnodes.list.scopes().any(|(vnode, _)| {
            let (first, end) = vnode_range(VnodeCount::new(8).expect("eight"), vnode);
            to.as_ref().is_none_or(|to| first[..] < to[..])
                && end.is_none_or(|end| first_key[..] < end[..])
        });
        prop_assert_eq!(vnodes.distrusts_range(&from, to.as_deref(), None), touches);
    }
}
