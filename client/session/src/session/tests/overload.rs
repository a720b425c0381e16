//! Operations that wait in the session for nodes that have refused requests.

use super::*;

/// A session with a window of one request for each node.
fn with_windows_of_one(nodes: u64) -> World {
    let mut world = World::connected(nodes);
    for node in 1..=nodes {
        let peer = world.session.peers.node_mut(NodeId(node)).unwrap();
        peer.window.on_refused(world.now, 1, 0);
    }
    world
}

/// A read in flight at the only node, and two writes that are queued for it.
fn with_two_held_back() -> (World, [OperationId; 3], Sent) {
    let mut world = with_windows_of_one(1);
    let (first, effects) = world.submit(get());
    let (second, held) = world.submit(put(false));
    assert_eq!(held, []);
    let (third, held) = world.submit(put(true));
    assert_eq!(held, []);
    (world, [first, second, third], sent(effects))
}

#[test]
fn operations_that_wait_for_an_overloaded_node_are_sent_one_by_one_in_their_order() {
    let (mut world, [first, second, third], asked) = with_two_held_back();
    let mut effects = world.answer(&asked, got(b"v", false));
    let next = sent(effects.split_off(1));
    assert_eq!(ended(effects, first), Ok(Answer::Got(got(b"v", false))));
    let mut effects = world.answer(&next, written());
    let next = sent(effects.split_off(1));
    assert_eq!(ended(effects, second), Ok(Answer::Written(written())));
    assert_eq!(ended(world.answer(&next, written()), third), Ok(Answer::Written(written())));
    assert_eq!(world.session.queued, 0);
}

#[test]
fn after_a_tenth_of_its_time_in_the_queue_a_plain_write_fails_and_an_idempotent_one_waits() {
    let (mut world, [first, second, third], asked) = with_two_held_back();
    world.now = Instant(world.now.0 + 6 * SECOND / 10);
    // The node is still refusing, so its request does not merely hang.
    world.session.peers.node_mut(NodeId(1)).unwrap().on_refused(world.now, 0);
    let outcome = ended(world.tick(), second);
    let Err(OperationError::Refused { failure, trail }) = outcome else { panic!("{outcome:?}") };
    assert_eq!((failure.code, failure.unknown), (FailureCode::Overloaded, false));
    assert!(trail.to_string().contains("waited 600 ms for overloaded nodes"), "{trail}");
    let mut effects = world.answer(&asked, got(b"v", false));
    let next = sent(effects.split_off(1));
    assert!(ended(effects, first).is_ok());
    assert_eq!(ended(world.answer(&next, written()), third), Ok(Answer::Written(written())));
}

#[test]
fn a_request_that_hangs_does_not_keep_others_from_its_node() {
    let mut world = with_windows_of_one(1);
    world.send(put(false));
    let [second, third] = [(); 2].map(|()| world.submit(put(false)).0);
    world.now = world.now.plus_us(6 * SECOND / 10);
    let mut effects = world.tick();
    // The node may be busy after all, so it gets only one more.
    assert!(matches!(ended(effects.split_off(1), third), Err(OperationError::Refused { .. })));
    assert!(ended(world.answer(&sent(effects), written()), second).is_ok());
    world.send(put(false));
}

#[test]
fn a_write_that_is_refused_late_goes_on_only_to_a_node_that_is_not_overloaded() {
    for (mut world, goes_on) in [(World::connected(3), true), (with_windows_of_one(3), false)] {
        let (id, first) = world.send(put(false));
        world.now = world.now.plus_us(3 * SECOND);
        let effects = world.answer(&first, failure(FailureCode::Overloaded, false));
        if goes_on {
            assert_ne!(sent(effects).link, first.link);
        } else {
            assert!(matches!(ended(effects, id), Err(OperationError::Refused { .. })));
        }
    }
}

#[test]
fn operations_that_wait_for_a_lost_node_are_sent_to_another() {
    let mut world = with_windows_of_one(2);
    let asked = [(); 2].map(|()| sent(world.submit(get()).1));
    assert_ne!(asked[0].link, asked[1].link);
    let (_, held) = world.submit(put(false));
    assert_eq!(held, []);
    // The lost read is queued for the other node too. It goes first, because it is older.
    assert_eq!(world.lose(asked[0].link), []);
    assert_eq!(world.session.queued, 2);
    let mut effects = world.answer(&asked[1], got(b"v", false));
    let next = sent(effects.split_off(1));
    assert_eq!(next.link, asked[1].link);
    assert!(matches!(next.message, ClientRequest::Get(_)), "{next:?}");
    let mut effects = world.answer(&next, got(b"v", false));
    let next = sent(effects.split_off(1));
    assert!(matches!(next.message, ClientRequest::Write(_)), "{next:?}");
    assert_eq!(world.session.queued, 0);
}

#[test]
fn the_first_node_with_room_gets_the_oldest_waiting_operation() {
    let mut world = with_windows_of_one(2);
    world.session.configuration.in_flight_max = 9;
    let asked = [(); 2].map(|()| sent(world.submit(get()).1));
    let waiting = [(); 4].map(|()| world.submit(put(false)).0);
    for (sent_before, answered) in [&asked[1], &asked[0]].into_iter().enumerate() {
        let mut effects = world.answer(answered, got(b"v", false));
        assert_eq!(sent(effects.split_off(1)).link, answered.link);
        let are_sent = waiting.map(|id| world.session.operations[&id].phase == Phase::InFlight);
        assert_eq!(are_sent, [0, 1, 2, 3].map(|at| at <= sent_before));
    }
}

#[test]
fn a_change_that_may_be_done_is_repeated_without_waiting_for_room() {
    let mut world = with_windows_of_one(2);
    let (_, first) = world.send(change(KeyCondition::Absent, None));
    let (_, read) = world.send(get());
    let repeated = sent(world.lose(first.link));
    assert!(matches!(repeated.message, ClientRequest::ChangeKey(_)) && repeated.link == read.link);
}

#[test]
fn a_queued_write_whose_earlier_attempt_is_refused_completes_and_leaves_all_queues() {
    let refusals = [FailureCode::Overloaded, FailureCode::NotServing, FailureCode::Unavailable];
    for code in refusals {
        let mut world = with_windows_of_one(3);
        world.session.configuration.in_flight_max = 99;
        // The write is unanswered at one node, and refused by the node that got the hedge.
        let (id, slow) = world.send(put(true));
        let company = sent(world.next());
        assert_ne!(company.link, slow.link);
        let others = [(); 2].map(|()| world.submit(get()).1);
        assert_eq!(
            others.iter().flatten().count(),
            1,
            "one node has room, and the others have none"
        );
        let room = sent(world.answer(&company, failure(FailureCode::Overloaded, false)));
        assert_eq!(room.link, company.link, "a read takes its place");
        while world.session.operations[&id].phase != Phase::Queued {
            world.next();
        }
        world.answer(&slow, failure(code, code == FailureCode::Unavailable));
        // It completes in any case, and is in no queue afterwards.
        for _ in 0..400 {
            if world.session.operations.is_empty() {
                break;
            }
            for effect in world.next() {
                if let Effect::Send { link, request, message } = effect {
                    let sent = Sent { link, request, message };
                    match sent.message {
                        ClientRequest::Write(_) => world.answer(&sent, written()),
                        _ => world.answer(&sent, got(b"v", false)),
                    };
                }
            }
        }
        assert!(world.session.operations.is_empty(), "{code:?}: {:?}", world.session.operations);
        assert_eq!(world.session.queued, 0);
        let held = |peer: &crate::peer::Peer| peer.window.queue.len();
        assert_eq!(world.session.peers.nodes.values().map(held).sum::<usize>(), 0);
    }
}

#[test]
fn a_quiet_client_holds_nothing_back_long_after_the_last_refusal() {
    let mut world = with_windows_of_one(1);
    world.now = Instant(world.now.0 + 10 * SECOND);
    for _ in 0..3 {
        world.submit(get());
    }
    assert_eq!(world.session.queued, 0);
}
