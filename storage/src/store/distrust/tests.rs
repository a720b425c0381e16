use proptest::prelude::*;

use super::*;

const VNODE: VnodeIndex = VnodeIndex(0);

fn one_vnode() -> VnodeCount {
    VnodeCount::new(1).expect("a power of two")
}

fn scope_of(placements: &[u8]) -> Scope {
    let set = PlacementSet::of(placements.iter().copied().map(Placement::new));
    set.filter(|it| !it.is_empty()).map_or(Scope::All, Scope::Of)
}

#[test]
fn entries_of_different_causes_stay_beside_each_other_until_they_end() {
    let (mut list, [three, learned]) = (DistrustList::default(), [3, 200].map(Placement::new));
    list.add(&[VNODE], Cause::Unsynced, Scope::All, Era(1));
    list.add(&[VNODE], Cause::Learning, Scope::Of(learned.into()), Era(2));
    assert!(list.is_only_unsynced(VNODE, Some(three)));
    assert!(!list.is_only_unsynced(VNODE, Some(learned)) && !list.is_only_unsynced(VNODE, None));
    assert!(list.is_disowned(VNODE, Scope::Of(learned.into())));
    assert!(!list.is_disowned(VNODE, Scope::All));
    assert!(list.end(VNODE, learned.into()) && !list.end(VNODE, learned.into()));
    assert_eq!(
        (list.scope(VNODE), list.era(VNODE, learned)),
        (Some(scope_of(&[200])), Some(Era(2)))
    );
    assert!(list.end(VNODE, PlacementSet::EMPTY) && list.is_empty());
}

#[test]
fn a_virtual_node_whose_ranges_do_not_fit_may_have_lost_any_key() {
    let (mut list, long) = (DistrustList::default(), Bytes::from(vec![b'b'; RANGES_BYTES_MAX / 2]));
    let has_keys = |list: &DistrustList| list.entries(VNODE, None).all(|it| it.keys.is_some());
    list.add_ranges((&[VNODE], one_vnode()), &["a".into()..long.clone()], Era(1));
    assert!(has_keys(&list));
    list.add_ranges((&[VNODE], one_vnode()), &[long.."c".into()], Era(2));
    assert!(!has_keys(&list));
}

proptest! {
    #[test]
    fn the_list_is_bounded_covers_all_that_was_added_and_reads_back(
        added in prop::collection::vec((0_u8..5, prop::collection::vec(1_u8..7, 0..3)), 1..12),
        noise: (usize, u8),
    ) {
        let mut list = DistrustList::default();
        for (era, (cause, placements)) in (1..).map(Era).zip(&added) {
            match Cause::from_byte(*cause) {
                Some(cause) => list.add(&[VNODE], cause, scope_of(placements), era),
                None => list.add_ranges((&[VNODE], one_vnode()), &["a".into().."b".into()], era),
            }
        }
        prop_assert!(list.entries(VNODE, None).count() <= 4);
        for (era, (cause, placements)) in (1..).map(Era).zip(&added) {
            let Some(cause) = Cause::from_byte(*cause) else { continue };
            let concerned = (1..7).map(Placement::new).filter(|it| scope_of(placements).concerns(*it));
            for placement in concerned.map(Some) {
                let covers = |it: &Distrust| {
                    it.cause == cause && it.era >= era && it.keys_of(placement).is_none()
                };
                prop_assert!(list.entries(VNODE, placement).any(covers));
            }
        }
        let mut bytes = BytesMut::new();
        list.encode_into(&mut bytes);
        let decode = |mut bytes: &[u8]| DistrustList::decode(&mut bytes, one_vnode(), Era(12));
        prop_assert_eq!(decode(&bytes), Some(list));
        let at = noise.0 % bytes.len();
        prop_assert_eq!(decode(&bytes[..at]), None);
        bytes[at] = noise.1;
        prop_assert!(decode(&bytes).is_none_or(|it| it.era(VNODE, UNREPLICATED) <= Some(Era(12))));
    }
}
