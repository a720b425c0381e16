//! Writes and changes in `register` tables: they meet at the key's coordinator, and changes are repeated under their
//! id.

use quoit_protocol::WriteId;
use quoit_protocol::change::ChangeKey;

use super::*;

/// The coordinators of the key, the preferred one first. Node n is connected over link n.
fn coordinators() -> Vec<LinkId> {
    let record = record(1, 3);
    let token = record.token(b"k");
    let nodes: Vec<_> =
        record.register_coordinators(record.vnodes.vnode_of(token), 3, token).collect();
    nodes.into_iter().map(|node| LinkId(node.0)).collect()
}

pub(super) fn change_in(sent: &Sent) -> &ChangeKey {
    match &sent.message {
        ClientRequest::ChangeKey(change) => change,
        other => panic!("no change: {other:?}"),
    }
}

fn plain_write() -> Request {
    let (value, context) = (Some(Bytes::from_static(b"v")), Bytes::new());
    let (expiry, idempotent) = (Expiry::TableDefault, false);
    Request::new(Write::new(REGISTERS, key(), value, context, expiry, idempotent))
}

#[test]
fn all_writes_of_a_key_go_to_its_preferred_coordinator() {
    let mut world = World::connected(3);
    world.session.configuration.in_flight_max = 9;
    for _ in 0..4 {
        for request in [plain_write(), change(KeyCondition::Absent, None)] {
            assert_eq!(sent(world.submit(request).1).link, coordinators()[0]);
        }
    }
}

#[test]
fn new_writes_avoid_a_silent_coordinator_until_it_answers() {
    let mut world = World::connected(3);
    world.session.configuration.in_flight_max = 9;
    world.session.time_observed_at = Instant(u64::MAX);
    let (_, first) = world.send(plain_write());
    world.now = world.now.plus_us(SECOND / 5);
    assert_eq!(world.send(plain_write()).1.link, coordinators()[1]);
    world.answer(&first, changed(true));
    world.session.time_observed_at = Instant(u64::MAX);
    // That answer took 200 ms, so another wait of 200 ms does not count as silence.
    for _ in 0..2 {
        assert_eq!(world.send(plain_write()).1.link, first.link);
        world.now = world.now.plus_us(SECOND / 5);
    }
}

#[test]
fn an_idle_coordinator_is_not_silent_and_if_all_are_silent_the_preferred_one_is_asked() {
    let mut world = World::connected(3);
    world.session.configuration.in_flight_max = 9;
    world.session.time_observed_at = Instant(u64::MAX);
    for position in [0, 1, 2, 0] {
        world.now = world.now.plus_us(SECOND / 5);
        for _ in 0..2 {
            assert_eq!(world.send(plain_write()).1.link, coordinators()[position]);
        }
    }
}

#[test]
fn a_change_whose_connection_is_lost_is_repeated_at_the_next_coordinator() {
    let mut world = World::connected(3);
    let (id, first) = world.send(change(KeyCondition::Absent, None));
    let second = sent(world.lose(first.link));
    assert_eq!([first.link, second.link], coordinators()[..2]);
    assert_eq!(change_in(&first).id, change_in(&second).id);
    assert!(!change_in(&first).is_repeated && change_in(&second).is_repeated);
    let effects = world.answer(&second, changed(true));
    assert_eq!(ended(effects, id), Ok(Answer::Changed(changed(true))));
}

#[test]
fn a_change_without_an_answer_is_repeated_at_the_next_coordinator_after_half_its_time() {
    let mut world = World::connected(3);
    let (began, (id, effects)) = (world.now, world.submit(change(KeyCondition::Absent, None)));
    let first = sent(effects);
    let second = sent(world.next());
    assert_eq!((second.link, world.now), (coordinators()[1], began.plus_us(3 * SECOND)));
    assert!(change_in(&second).is_repeated && change_in(&second).id == change_in(&first).id);
    assert_eq!(world.answer(&first, changed(false)), [], "the second node may still make it");
    assert_eq!(ended(world.answer(&second, changed(true)), id), Ok(Answer::Changed(changed(true))));
}

#[test]
fn a_change_is_not_repeated_at_the_coordinator_to_which_a_silent_node_has_forwarded_it() {
    let [preferred, second, third] = coordinators()[..] else { panic!("N is 3") };
    for (asked, other) in [(second, third), (third, second)] {
        let mut world = World::connected(3);
        // The preferred coordinator is not asked first if it is connected only later, or is put last for a moment.
        for link in [preferred, other] {
            world.session.peers.node_mut(NodeId(link.0)).unwrap().avoid(world.now, SECOND);
        }
        let first = sent(world.submit(change(KeyCondition::Absent, None)).1);
        let repeated = sent(world.next());
        assert_eq!([first.link, repeated.link], [asked, other]);
        // The other node has forwarded the change as well, and has then lost its connection to the coordinator.
        assert_eq!(world.answer(&repeated, failure(FailureCode::Unavailable, true)), []);
        let again = sent(world.next());
        assert_eq!(again.link, other);
        // The coordinator gets its turn if the others keep failing.
        world.now = world.now.plus_us(2 * SECOND);
        assert_eq!(world.answer(&again, failure(FailureCode::Unavailable, true)), []);
        assert_eq!(sent(world.next()).link, preferred);
    }
}

#[test]
fn changes_of_many_keys_all_leave_the_same_silent_node() {
    const CHANGES: usize = 20;
    let mut world = World::connected(3);
    world.session.configuration.in_flight_max = CHANGES;
    for node in [2, 3] {
        world.session.peers.node_mut(NodeId(node)).unwrap().avoid(world.now, SECOND);
    }
    for number in 0..CHANGES {
        let mut request = change(KeyCondition::Absent, None);
        let ClientRequest::ChangeKey(change) = &mut request.message else { panic!("{request:?}") };
        change.key.partition = number.to_string().into();
        assert_eq!(sent(world.submit(request).1).link, LinkId(1));
    }
    let links: Vec<_> = world.next().into_iter().map(|effect| sent(vec![effect]).link).collect();
    assert_eq!(links.len(), CHANGES);
    assert_eq!(BTreeSet::from_iter(links), [LinkId(2), LinkId(3)].into());
}

#[test]
fn the_creation_of_a_table_leaves_a_silent_node_in_the_same_way() {
    let mut world = World::connected(3);
    let (name, options) = ("new".to_owned(), quoit_ring::TableOptions::default());
    let create = quoit_protocol::TableChange::Create { name, options };
    let first = sent(world.submit(Request::new(ChangeTables::new(create))).1);
    let second = sent(world.next());
    assert!(second.link != first.link && matches!(second.message, ClientRequest::ChangeTables(_)));
}

#[test]
fn a_change_waits_for_an_overloaded_coordinator() {
    let mut world = World::connected(3);
    let (_, first) = world.send(change(KeyCondition::Absent, None));
    assert_eq!(world.answer(&first, failure(FailureCode::Overloaded, false)), []);
    let second = sent(world.next());
    assert_eq!(second.link, first.link);
    assert!(!change_in(&second).is_repeated, "the first attempt is certainly not done");
    // The refusal has reduced the node's window to one request.
    let (_, held) = world.submit(plain_write());
    assert_eq!(held, []);
    let mut effects = world.answer(&second, changed(true));
    assert_eq!(sent(effects.split_off(1)).link, first.link);
}

#[test]
fn a_failure_names_the_id_under_which_the_change_can_be_repeated() {
    let mut world = World::connected(3);
    world.retry = Retry { attempts_max: Some(1), ..Retry::default() };
    let (_, first) = world.send(change(KeyCondition::Absent, None));
    let effects = world.lose(first.link);
    let [Effect::Complete { outcome, service, .. }] = effects.as_slice() else {
        panic!("{effects:?}")
    };
    assert!(matches!(outcome, Err(OperationError::Unknown { .. })), "{outcome:?}");
    assert_eq!(service.change, Some(change_in(&first).id));

    let (id, again) = world.send(change(KeyCondition::Absent, service.change));
    assert_eq!(change_in(&again).id, change_in(&first).id);
    assert!(change_in(&again).is_repeated);
    // The repetition is certainly not done, but the first attempt may be.
    let outcome = ended(world.answer(&again, failure(FailureCode::Forbidden, false)), id);
    assert!(matches!(outcome, Err(OperationError::Unknown { .. })), "{outcome:?}");
}

#[test]
fn a_repeated_change_that_a_node_finds_invalid_is_not_done() {
    let earlier = ChangeId { write: WriteId(1, 2), begun: HybridTime(3) };
    let invalid = || failure(FailureCode::Invalid, false);
    let mut world = World::connected(3);
    let (id, effects) = world.submit(change(KeyCondition::Absent, Some(earlier)));
    let outcome = ended(world.answer(&sent(effects), invalid()), id);
    assert!(matches!(outcome, Err(OperationError::Refused { .. })), "{outcome:?}");

    // Here, another node may still have the first attempt.
    let (id, effects) = world.submit(change(KeyCondition::Absent, Some(earlier)));
    let second = sent(world.lose(sent(effects).link));
    let outcome = ended(world.answer(&second, invalid()), id);
    assert!(matches!(outcome, Err(OperationError::Unknown { .. })), "{outcome:?}");
}

#[test]
fn the_outcome_of_a_repeated_change_stays_unknown_if_it_cannot_be_sent() {
    let mut world = World::connected(3);
    for _ in 0..3 {
        sent(world.submit(get()).1);
    }
    let earlier = ChangeId { write: WriteId(1, 2), begun: HybridTime(3) };
    let (id, effects) = world.submit(change(KeyCondition::Absent, Some(earlier)));
    let outcome = ended(effects, id);
    let Err(OperationError::Unknown { trail, .. }) = outcome else { panic!("{outcome:?}") };
    assert!(trail.to_string().contains("3 operations are in flight already"), "{trail}");
}

#[test]
fn a_false_condition_is_certain_whether_or_not_the_change_was_sent_before() {
    for is_repeated in [false, true] {
        let mut world = World::connected(3);
        let (id, mut asked) = world.send(change(KeyCondition::Absent, None));
        if is_repeated {
            asked = sent(world.lose(asked.link));
        }
        assert_eq!(change_in(&asked).is_repeated, is_repeated);
        let effects = world.answer(&asked, changed(false));
        assert_eq!(ended(effects, id), Ok(Answer::Changed(changed(false))));
    }
}

#[test]
fn after_a_conflict_a_change_is_begun_again_unless_it_may_have_been_made() {
    let mut world = World::connected(3);
    let (id, first) = world.send(change(KeyCondition::Absent, None));
    let conflict = Failure { time: HybridTime(99), ..failure(FailureCode::Conflict, false) };
    let second = sent(world.answer(&first, conflict));
    assert_eq!(second.link, first.link, "the same node coordinates the key");
    let (before, after) = (change_in(&first), change_in(&second));
    assert!(after.id.write != before.id.write && !after.is_repeated);
    assert_eq!(after.id.begun, HybridTime(99));

    let third = sent(world.lose(second.link));
    assert_eq!((change_in(&third).id, change_in(&third).is_repeated), (after.id, true));
    let outcome = ended(world.answer(&third, failure(FailureCode::Invalid, true)), id);
    assert!(matches!(outcome, Err(OperationError::Unknown { .. })), "{outcome:?}");
}

#[test]
fn a_repeated_change_says_whether_the_nodes_have_forgotten_it() {
    let earlier = ChangeId { write: WriteId(1, 2), begun: HybridTime(3) };
    // Only an invalid change whose outcome is unknown is forgotten: other nodes may know more about the second one.
    for (code, is_forgotten) in [(FailureCode::Invalid, true), (FailureCode::Unavailable, false)] {
        let mut world = World::connected(3);
        world.retry = Retry { attempts_max: Some(1), ..Retry::default() };
        let (_, effects) = world.submit(change(KeyCondition::Absent, Some(earlier)));
        let effects = world.answer(&sent(effects), failure(code, true));
        let [Effect::Complete { outcome, service, .. }] = effects.as_slice() else {
            panic!("{effects:?}")
        };
        assert!(matches!(outcome, Err(OperationError::Unknown { .. })), "{outcome:?}");
        assert_eq!((service.change, service.is_forgotten), (Some(earlier), is_forgotten));
    }
}

#[test]
fn a_change_that_was_begun_in_a_later_table_waits_for_a_newer_record() {
    let mut world = World::connected(3);
    let earlier = ChangeId::in_table(WriteId(1, 2), HybridTime(3), record(1, 3).table_id_next);
    let (_, asked) = world.send(change(KeyCondition::Absent, Some(earlier)));
    assert!(matches!(asked.message, ClientRequest::AskRecord(_)), "{:?}", asked.message);
}

#[test]
fn a_change_whose_time_is_refused_is_begun_again_with_the_time_of_the_node() {
    let mut world = World::connected(3);
    let (_, effects) = world.submit(get());
    let of_ms = |milliseconds| HybridTime::ZERO.plus_ms(milliseconds);
    let wrong = Got { time: of_ms(900_000), ..got(b"v", false) };
    world.answer(&sent(effects), wrong);
    let (_, first) = world.send(change(KeyCondition::Absent, None));
    assert_eq!(change_in(&first).id.begun, of_ms(900_000));
    let refused = Failure { time: of_ms(77), ..failure(FailureCode::TimeAhead, false) };
    assert_eq!(world.answer(&first, refused), []);
    let second = sent(world.next());
    let again = change_in(&second);
    assert_eq!(again.id.begun, again.head.time);
    assert!((of_ms(77)..of_ms(5_000)).contains(&again.id.begun), "{again:?}");
    assert_ne!(again.id.write, change_in(&first).id.write);
}

#[test]
fn a_node_that_reports_a_false_condition_for_a_change_without_one_is_disconnected() {
    let mut world = World::connected(3);
    let (_, first) = world.send(change(KeyCondition::Any, None));
    let mut effects = world.answer(&first, changed(false));
    let again = sent(effects.split_off(1));
    assert!(matches!(effects[..], [Effect::Close { link, .. }] if link == first.link));
    assert_ne!(again.link, first.link);
}
