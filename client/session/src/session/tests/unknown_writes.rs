//! Writes that may have been done: reported as unknown, and repeated only if they are idempotent.

use super::*;

#[test]
fn a_write_that_is_not_answered_is_unknown_and_never_sent_twice() {
    let mut world = World::connected(3);
    let (id, node) = world.send(put(false));
    let effects = world.next();
    assert_eq!(world.now, Instant(7 * SECOND), "there is no timer but the deadline");
    let trail = trail(1, &[(node.link.0, "did not answer within 6000 ms")]);
    let unknown = OperationError::Unknown { acknowledged: 0, required: 0, trail };
    assert_eq!(ended(effects, id), Err(unknown));
}

#[test]
fn a_write_whose_connection_is_lost_is_unknown() {
    let mut world = World::connected(3);
    let (id, node) = world.send(put(false));
    let effects = world.lose(node.link);
    let trail = trail(1, &[(node.link.0, "was lost: gone")]);
    let unknown = OperationError::Unknown { acknowledged: 0, required: 0, trail };
    assert_eq!(ended(effects, id), Err(unknown));
}

#[test]
fn an_idempotent_write_whose_connection_is_lost_is_sent_elsewhere_under_the_same_id() {
    let mut world = World::connected(3);
    let (id, first) = world.send(put(true));
    let second = sent(world.lose(first.link));
    assert_ne!(first.link, second.link);
    let (ClientRequest::Write(one), ClientRequest::Write(other)) =
        (&first.message, &second.message)
    else {
        panic!("not two writes")
    };
    assert!(one.write_id.is_some());
    assert_eq!(one, other);
    let effects = world.answer(&second, written());
    assert_eq!(ended(effects, id), Ok(Answer::Written(written())));
}

#[test]
fn an_idempotent_write_in_doubt_goes_to_its_coordinator_again() {
    let mut world = World::connected(3);
    let (id, first) = world.send(put(true));
    assert_eq!(world.answer(&first, failure(FailureCode::Unavailable, true)), []);
    let second = sent(world.next());
    assert_eq!(first.link, second.link);
    // The second attempt is refused, but the first may have been done.
    let effects = world.answer(&second, failure(FailureCode::Invalid, false));
    let what = "refused (Unavailable): no";
    let node = first.link.0;
    let trail = trail(2, &[(node, what), (node, "refused (Invalid): no")]);
    let unknown = OperationError::Unknown { acknowledged: 1, required: 2, trail };
    assert_eq!(ended(effects, id), Err(unknown));
}

#[test]
fn an_idempotent_write_waits_for_replicas_to_come_back_and_a_plain_one_asks_each_primary_once() {
    let mut world = World::connected(3);
    let (id, mut effects) = world.submit(put(true));
    for _ in 0..10 {
        let attempt = sent(effects);
        assert_eq!(world.answer(&attempt, failure(FailureCode::Unavailable, false)), []);
        effects = world.next();
    }
    let last = sent(effects);
    let effects = world.answer(&last, written());
    assert_eq!(ended(effects, id), Ok(Answer::Written(written())));

    let (id, mut effects) = world.submit(put(false));
    let mut asked = Vec::new();
    for _ in 0..3 {
        let attempt = sent(effects);
        asked.push(attempt.link);
        effects = world.answer(&attempt, failure(FailureCode::Unavailable, false));
    }
    assert!(matches!(ended(effects, id), Err(OperationError::Refused { .. })));
    asked.sort();
    asked.dedup();
    assert_eq!(asked.len(), 3);
}

#[test]
fn a_write_with_an_unknown_outcome_ends_at_once_with_its_acknowledgements() {
    let mut world = World::connected(3);
    let (id, node) = world.send(put(false));
    let effects = world.answer(&node, failure(FailureCode::Unavailable, true));
    let trail = trail(1, &[(node.link.0, "refused (Unavailable): no")]);
    let unknown = OperationError::Unknown { acknowledged: 1, required: 2, trail };
    assert_eq!(ended(effects, id), Err(unknown));
}

#[test]
fn a_write_that_breaks_a_rule_fails_with_the_refusal_of_the_node() {
    let mut world = World::connected(3);
    let (id, node) = world.send(put(false));
    let failure = failure(FailureCode::TooManySiblings, false);
    let effects = world.answer(&node, failure.clone());
    let trail = trail(1, &[(node.link.0, "refused (TooManySiblings): no")]);
    assert_eq!(ended(effects, id), Err(OperationError::Refused { failure, trail }));
}

#[test]
fn a_plain_write_that_the_driver_could_not_send_is_tried_again() {
    let mut world = World::connected(1);
    let (id, first) = world.send(put(false));
    assert_eq!(world.handle(Event::NotSent { link: first.link, request: first.request }), []);
    let second = sent(world.next());
    let effects = world.answer(&second, written());
    assert_eq!(ended(effects, id), Ok(Answer::Written(written())));
}
