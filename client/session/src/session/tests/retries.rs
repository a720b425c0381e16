//! Operations that are sent again: after timeouts, refusals and damaged answers, and how often.

use super::*;

#[test]
fn a_slow_read_asks_a_second_node_and_still_accepts_the_answer_of_the_first() {
    let mut world = World::connected(3);
    let (id, first) = world.send(get());
    let second = sent(world.next());
    assert_eq!(world.now, Instant(2 * SECOND), "after the attempt's timeout");
    assert_ne!(first.link, second.link);
    let effects = world.answer(&first, got(b"v", false));
    assert_eq!(ended(effects, id), Ok(Answer::Got(got(b"v", false))));
    assert_eq!(world.answer(&second, got(b"v", false)), [], "a late answer is dropped");
}

#[test]
fn a_read_times_out_at_its_deadline() {
    let mut world = World::connected(1);
    let (id, node) = world.send(get());
    let mut effects = Vec::new();
    while effects.is_empty() {
        effects = world.next();
    }
    assert_eq!(world.now, Instant(7 * SECOND));
    let outcome = ended(effects, id);
    let Err(OperationError::Timeout { trail }) = outcome else { panic!("{outcome:?}") };
    assert_eq!(trail.attempts, 1);
    assert_eq!(trail.entries.last().unwrap().what, "did not answer within 6000 ms");
    assert_eq!(world.answer(&node, got(b"v", false)), []);
}

#[test]
fn a_write_that_is_certainly_not_done_is_sent_elsewhere() {
    for code in [FailureCode::Overloaded, FailureCode::NotServing, FailureCode::Conflict] {
        let mut world = World::connected(3);
        let (id, first) = world.send(put(false));
        assert_eq!(world.answer(&first, failure(code, false)), []);
        let second = sent(world.next());
        assert_ne!(first.link, second.link, "{code:?}");
        let effects = world.answer(&second, written());
        assert_eq!(ended(effects, id), Ok(Answer::Written(written())));
    }
}

#[test]
fn an_operation_sets_how_often_and_how_soon_it_is_sent_again() {
    let mut world = World::connected(3);
    world.retry = Retry { attempts_max: Some(2), hedge_after_us: Some(7_000), ..Retry::default() };
    let (id, first) = world.send(get());
    let begun = world.now;
    let second = sent(world.next());
    assert_eq!(world.now, Instant(begun.0 + 7_000));
    assert_ne!(first.link, second.link);
    assert!(ended(world.next(), id).is_err(), "and then no more");
    assert_eq!(world.now, Instant(begun.0 + 6 * SECOND));
    world.retry = Retry { attempts_max: Some(1), ..Retry::default() };
    let (id, effects) = world.submit(get());
    let refused = failure(FailureCode::Overloaded, false);
    assert!(ended(world.answer(&sent(effects), refused), id).is_err());
}

#[test]
fn a_session_whose_time_is_refused_adopts_the_time_of_the_node_and_tries_again() {
    let mut world = World::connected(3);
    let (_, effects) = world.submit(get());
    let wrong = Got { time: HybridTime(u64::MAX / 2), ..got(b"v", false) };
    world.answer(&sent(effects), wrong);
    assert_eq!(world.session.time(), HybridTime(u64::MAX / 2));
    let (id, effects) = world.submit(put(false));
    let refused = Failure { time: HybridTime(77), ..failure(FailureCode::TimeAhead, false) };
    assert_eq!(world.answer(&sent(effects), refused), []);
    let again = sent(world.next());
    let ClientRequest::Write(write) = &again.message else { panic!("{again:?}") };
    assert_eq!(write.head.time, HybridTime(77));
    assert_eq!(ended(world.answer(&again, written()), id), Ok(Answer::Written(written())));
}

#[test]
fn a_refused_time_does_not_come_back_with_the_answer_to_another_operation() {
    for request in [get(), put(false), change(KeyCondition::Absent, None)] {
        let mut world = World::connected(3);
        let (refused, other) = (sent(world.submit(request).1), sent(world.submit(get()).1));
        let refusal = Failure { time: HybridTime(77), ..failure(FailureCode::TimeAhead, false) };
        assert_eq!(world.answer(&refused, refusal), []);
        world.answer(&other, Got { time: HybridTime(u64::MAX / 2), ..got(b"v", false) });
        assert_eq!(sent(world.next()).message.head().map(|head| head.time), Some(HybridTime(77)));
    }
}

#[test]
fn attempts_are_bounded() {
    let mut world = World::connected(3);
    let (id, mut effects) = world.submit(put(false));
    let mut attempts = 0;
    loop {
        if let [Effect::Send { .. }] = effects.as_slice() {
            attempts += 1;
            let node = sent(effects);
            effects = world.answer(&node, failure(FailureCode::Overloaded, false));
        } else if effects.is_empty() {
            effects = world.next();
        } else {
            let outcome = ended(effects, id);
            assert!(matches!(outcome, Err(OperationError::Refused { .. })), "{outcome:?}");
            break;
        }
    }
    assert_eq!(attempts, 6);
}

#[test]
fn a_table_that_is_new_to_some_nodes_can_be_used_at_once() {
    for request in [get(), put(false)] {
        let mut world = World::connected(3);
        let (id, mut effects) = world.submit(request);
        // The nodes receive the table, but sync it to a slow disk first.
        while world.now < Instant(2 * SECOND) {
            effects = match effects.as_slice() {
                [] => world.next(),
                _ => world.answer(&sent(effects), failure(FailureCode::NotServing, false)),
            };
        }
        while effects.is_empty() {
            effects = world.next();
        }
        let attempt = sent(effects);
        let effects = match attempt.message {
            ClientRequest::Write(_) => world.answer(&attempt, written()),
            _ => world.answer(&attempt, got(b"v", false)),
        };
        assert!(ended(effects, id).is_ok());
    }
}

#[test]
fn a_read_never_returns_a_damaged_value_but_asks_another_node() {
    let mut world = World::connected(2);
    let (id, first) = world.send(get());
    assert_eq!(world.answer(&first, got(b"v", true)), []);
    let second = sent(world.next());
    assert_ne!(first.link, second.link);
    let effects = world.answer(&second, got(b"v", false));
    assert_eq!(ended(effects, id), Ok(Answer::Got(got(b"v", false))));

    let (id, mut effects) = world.submit(get());
    let outcome = loop {
        effects = match effects.as_slice() {
            [] => world.next(),
            [Effect::Send { .. }] => {
                let node = sent(effects);
                world.answer(&node, got(b"v", true))
            }
            _ => break ended(effects, id),
        };
    };
    assert!(matches!(outcome, Err(OperationError::Damaged { .. })), "{outcome:?}");
}

#[test]
fn a_large_write_is_not_hedged_while_its_node_answers_others() {
    let mut world = World::connected(3);
    let (table, value) = (put(true).table().unwrap(), Bytes::from(vec![1; 100_000]));
    let large = Write::new(table, key(), Some(value), Bytes::new(), Expiry::TableDefault, true);
    let (_, first) = world.send(Request::new(large));
    world.now = world.now.plus_us(SECOND / 2);
    let answered_at = world.now;
    world.answer(
        &Sent { request: first.request + 100, message: first.message.clone(), ..first },
        written(),
    );
    assert_eq!(world.next(), []);
    assert_ne!(sent(world.next()).link, first.link);
    assert_eq!(world.now, answered_at.plus_us(SECOND));
}

#[test]
fn a_request_follows_its_name_also_after_its_last_attempt() {
    let mut world = World::connected(3);
    let table = record(1, 3).tables[0].clone();
    let (id, mut attempt) = world.send(get().following(Some(table.into())));
    let is_get = |it: &Effect| matches!(it, Effect::Send { message: ClientRequest::Get(_), .. });
    for code in [FailureCode::Unavailable; 5].into_iter().chain([FailureCode::UnknownTable]) {
        let mut effects = world.answer(&attempt, failure(code, false));
        while !effects.iter().any(is_get) {
            assert_eq!(world.session.in_flight(), 1, "{effects:?}");
            effects = world.next();
        }
        attempt = sent(effects.into_iter().filter(is_get).collect());
    }
    assert!(ended(world.answer(&attempt, got(b"v", false)), id).is_ok());
}

#[test]
fn a_request_that_cannot_follow_its_name_any_more_says_to_try_again() {
    for request in [get(), put(false)] {
        for is_late in [false, true] {
            let mut world = World::connected(3);
            let attempts_max = if is_late { None } else { Some(1) };
            world.retry = Retry { attempts_max, hedge_after_us: Some(9 * SECOND), ..world.retry };
            let table = record(1, 3).tables[0].clone();
            let (id, attempt) = world.send(request.clone().following(Some(table.into())));
            if is_late {
                world.now = world.now.plus_us(6 * SECOND - 1);
            }
            let mut effects = world.answer(&attempt, failure(FailureCode::UnknownTable, false));
            effects.retain(|it| !matches!(it, Effect::Send { .. }));
            let class = ended(effects, id).unwrap_err().class();
            assert!(class.is_transient() && !class.is_unknown, "{class:?}");
        }
    }
}
