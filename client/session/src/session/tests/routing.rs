//! The node that a request is sent to.

use super::*;

#[test]
fn a_get_carries_the_configuration_number_and_the_time_that_the_session_knows() {
    let mut world = World::connected(3);
    let (id, sent) = world.send(get());
    let token = record(1, 3).token(b"k");
    let head = Head {
        table: TABLE,
        vnode: record(1, 3).vnodes.vnode_of(token),
        configuration: ConfigurationNumber(1),
        time: HybridTime(5),
        deadline_ms: 6_000,
        level: None,
        trace: None,
        is_exempt: false,
    };
    assert_eq!(sent.message, Get { head, key: key(), at_least: Seen::default() }.into());
    let effects = world.answer(&sent, got(b"v", false));
    assert_eq!(ended(effects, id), Ok(Answer::Got(got(b"v", false))));
    assert_eq!(world.session.time(), HybridTime(9));
    assert_eq!(world.session.next_deadline(), None, "nothing is left to wait for");
}

#[test]
fn requests_spread_over_the_primaries() {
    let mut world = World::connected(3);
    let links: BTreeSet<LinkId> = (0..3).map(|_| sent(world.submit(get()).1).link).collect();
    assert_eq!(links.len(), 3);
}

#[test]
fn a_node_that_timed_out_is_put_last() {
    let mut world = World::connected(2);
    let (_, slow) = world.send(get());
    let fast = sent(world.next());
    world.answer(&fast, got(b"v", false));
    for _ in 0..3 {
        assert_ne!(sent(world.submit(get()).1).link, slow.link);
    }
}

#[test]
fn a_node_in_the_datacenter_of_the_client_is_asked_first_while_it_answers_well() {
    let mut world = World::connected(3);
    let zone = |datacenter: &str| Zone { datacenter: datacenter.into(), rack: "r".into() };
    let far = |record: &mut ClusterRecord, node: usize| record.members[node].zone = zone("far");
    let mut newer = record(2, 3);
    far(&mut newer, 0);
    far(&mut newer, 2);
    world.session.configuration.zone = Some(zone("d"));
    world.session.record = Some(Arc::new(newer));
    for _ in 0..2 {
        let (_, effects) = world.submit(get());
        assert_eq!(sent(effects).link, LinkId(2), "with more in flight, too");
    }
    world.session.peers.node_mut(NodeId(2)).unwrap().avoid(world.now, SECOND);
    let (_, effects) = world.submit(get());
    assert_ne!(sent(effects).link, LinkId(2));
}

#[test]
fn a_write_refused_for_its_configuration_is_sent_again_under_the_new_record() {
    let mut world = World::connected(3);
    let (id, first) = world.send(put(false));
    let question = sent(world.answer(&first, failure(FailureCode::WrongConfiguration, false)));
    let known = quoit_protocol::KnownTables::briefly(&record(1, 3));
    assert_eq!(question.message, AskRecord { known }.into());
    assert_eq!(question.link, first.link);
    let answer = RecordAnswer::new(Some(record(2, 3).into()), HybridTime(10));
    let mut effects = world.answer(&question, Box::new(answer));
    assert_eq!(effects.remove(0), Effect::RecordChanged(Arc::new(record(2, 3))));
    let second = sent(effects);
    let ClientRequest::Write(Write { head, .. }) = &second.message else { panic!("no write") };
    assert_eq!((head.configuration, head.time), (ConfigurationNumber(2), HybridTime(10)));
    let effects = world.answer(&second, written());
    assert_eq!(ended(effects, id), Ok(Answer::Written(written())));
}

#[test]
fn a_status_request_for_one_node_is_never_sent_to_another() {
    let mut world = World::connected(2);
    world.lose(LinkId(2));
    let (id, effects) = world.submit(status_of(2));
    assert!(matches!(effects.as_slice(), [Effect::Connect { .. }]), "{effects:?}");
    let effects = world.lose(LinkId(3));
    let outcome = ended(effects, id);
    assert!(matches!(outcome, Err(OperationError::Unreachable { .. })), "{outcome:?}");
}

#[test]
fn a_silent_node_loses_the_preference_of_its_rack_but_not_that_of_its_datacenter() {
    for (datacenter, stays) in [("d", false), ("other", true)] {
        let mut world = World::connected(3);
        let zone = Zone { datacenter: datacenter.into(), rack: "own".into() };
        Arc::make_mut(world.session.record.as_mut().unwrap()).members[0].zone = zone.clone();
        world.session.configuration.zone = Some(zone);
        assert_eq!(world.send(put(false)).1.link, LinkId(1));
        world.now = world.now.plus_us(SECOND / 5);
        assert_eq!(world.send(put(false)).1.link == LinkId(1), stays);
    }
}
