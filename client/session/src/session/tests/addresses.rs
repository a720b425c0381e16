//! Members that move, and contact points whose names resolve to other addresses.

use quoit_protocol::members::ANNOUNCED_RECORD;

use super::*;

/// The links and the ports of the connections that these effects open.
fn connects(effects: &[Effect]) -> Vec<(u64, u16)> {
    let connect = |effect: &Effect| match effect {
        Effect::Connect { link, address, .. } => Some((link.0, address.port())),
        _ => None,
    };
    effects.iter().filter_map(connect).collect()
}

/// A later record, in which node n has the address of `places[n - 1]`.
fn moved(places: &[u64]) -> ClusterRecord {
    let mut record = record(2, places.len() as u64);
    record.members.iter_mut().zip(places).for_each(|(it, place)| it.address = address(*place));
    record
}

#[test]
fn a_session_that_is_cut_off_finds_the_cluster_at_the_new_addresses_of_its_contacts() {
    let mut world = World::connected(2);
    assert!(!world.session.is_cut_off());
    for link in [1, 2] {
        world.lose(LinkId(link));
    }
    assert!(world.session.is_cut_off());
    let effects = world.handle(Event::Resolved { addresses: vec![address(11)] });
    let [(link, 7_111)] = connects(&effects)[..] else { panic!("{effects:?}") };
    // The same result again does not disturb the attempt, although its index changes.
    let effects = world.handle(Event::Resolved { addresses: vec![address(13), address(11)] });
    assert!(matches!(effects[..], [Effect::Connect { .. }]), "{effects:?}");

    let (link, request) = (LinkId(link), world.hello(LinkId(link)));
    let effects =
        world.handle(Event::Received { link, request, response: welcome(1, moved(&[11, 12])) });
    assert!(!world.session.is_cut_off());
    assert!(matches!(connects(&effects)[..], [(_, 7_112)]), "{effects:?}");
}

#[test]
fn a_member_that_has_moved_is_tried_at_once_whatever_its_back_off() {
    let mut world = World::connected(2);
    world.lose(LinkId(2));
    while world.now < Instant(60 * SECOND) {
        world.next();
    }
    let answer = RecordAnswer::new(Some(moved(&[1, 12]).into()), HybridTime::ZERO);
    let response = Box::new(answer).into();
    let effects =
        world.handle(Event::Received { link: LinkId(1), request: ANNOUNCED_RECORD, response });
    assert!(matches!(connects(&effects)[..], [(_, 7_112)]), "{effects:?}");
}

#[test]
fn another_member_at_an_address_is_no_refusal_and_its_record_is_used() {
    let mut world = World::new();
    world.tick();
    world.open(1, 1, 3);
    let (link, request) = (LinkId(2), world.hello(LinkId(2)));
    let effects =
        world.handle(Event::Received { link, request, response: welcome(3, record(1, 3)) });
    assert!(matches!(effects[..], [Effect::Close { .. }]), "{effects:?}");
    let problem = world.session.peers.nodes[&NodeId(2)].problem.clone();
    assert_eq!(problem, Some(LinkFailure::Unreachable("n3 answered instead of n2".to_owned())));

    let (link, request) = (LinkId(3), world.hello(LinkId(3)));
    let effects =
        world.handle(Event::Received { link, request, response: welcome(2, moved(&[1, 3, 2])) });
    assert!(matches!(connects(&effects)[..], [(_, 7_103), (_, 7_102)]), "{effects:?}");
}
