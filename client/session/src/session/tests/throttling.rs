//! Operations whose table exceeds its quota.

use quoit_protocol::quota::Exceeded;

use super::*;
use crate::Throttling;

fn refusal(exceeded: Exceeded) -> Failure {
    let message = exceeded.message(&record(1, 1).tables[0]);
    Failure { message, retry_after_ms: 50, ..failure(FailureCode::Overloaded, false) }
}

fn limit_of(outcome: Result<Answer, OperationError>) -> Option<Exceeded> {
    let Err(OperationError::Refused { failure, .. }) = outcome else { panic!("{outcome:?}") };
    failure.exceeded()
}

/// A session that knows the quota of [`TABLE`].
fn limited(nodes: u64, throttling: Throttling) -> World {
    let mut world = World::connected(nodes);
    Arc::make_mut(world.session.record.as_mut().unwrap()).tables[0].quota.rate_max =
        std::num::NonZeroU64::new(10);
    (world.session.configuration.in_flight_max, world.retry.throttling) = (100, throttling);
    world
}

#[test]
fn a_throttled_table_leaves_the_window_and_most_of_the_room_to_other_tables() {
    let mut world = limited(1, Throttling::Wait);
    let asked = sent(world.submit(put(false)).1);
    assert_eq!(world.answer(&asked, refusal(Exceeded::Rate)), []);
    for _ in 0..200 {
        let (id, effects) = world.submit(put(false));
        assert!(effects.is_empty() || limit_of(ended(effects, id)) == Some(Exceeded::Rate));
    }
    for _ in 0..75 {
        let other = Get { head: Head::of(REGISTERS), key: key(), at_least: Default::default() };
        sent(world.submit(Request::new(other)).1);
    }
    let batches = [50_000, 4_000, 4_000, 4_000, 4_000].map(|us| {
        world.now = world.now.plus_us(us);
        world.tick().len()
    });
    assert_eq!((batches, world.session.lines.len()), ([1, 2, 4, 8, 5], 0));
}

#[test]
fn each_replica_is_tried_for_its_share_but_a_full_table_only_once() {
    for (exceeded, attempts) in [(Exceeded::Rate, 3), (Exceeded::Bytes, 1)] {
        let mut world = limited(3, Throttling::Fail);
        let ((id, mut effects), mut links) = (world.submit(put(true)), BTreeSet::new());
        for _ in 0..attempts {
            let asked = sent(effects);
            assert!(links.insert(asked.link));
            effects = world.answer(&asked, refusal(exceeded));
        }
        assert_eq!(limit_of(ended(effects, id)), Some(exceeded));
    }
}

#[test]
fn an_operation_waits_for_half_of_its_timeout_and_a_paced_one_for_ten_minutes() {
    for (throttling, seconds) in [(Throttling::Wait, 3), (Throttling::Pace, 600)] {
        let mut world = limited(1, throttling);
        let (began, (id, mut effects)) = (world.now, world.submit(put(false)));
        while !matches!(effects[..], [Effect::Complete { .. }]) {
            effects = if effects.is_empty() {
                world.next()
            } else {
                world.answer(&sent(effects), refusal(Exceeded::Rate))
            };
        }
        assert_eq!(
            (limit_of(ended(effects, id)), world.now.since_us(began)),
            (Some(Exceeded::Rate), seconds * SECOND)
        );
    }
}

#[test]
fn a_refusal_says_nothing_about_an_earlier_attempt() {
    let mut world = limited(1, Throttling::Fail);
    let (id, effects) = world.submit(put(true));
    world.answer(&sent(effects), failure(FailureCode::Unavailable, true));
    let again = sent(world.next());
    let outcome = ended(world.answer(&again, refusal(Exceeded::Bytes)), id);
    assert!(matches!(outcome, Err(OperationError::Unknown { .. })), "{outcome:?}");
}

#[test]
fn lag_holds_back_only_the_writes_that_may_wait() {
    let mut world = World::connected(1);
    world.session.configuration.in_flight_max = 100;
    let message = quoit_protocol::quota::lag_message(&record(1, 1).tables[0]);
    let asked = sent(world.submit(put(false)).1);
    assert_eq!(world.answer(&asked, Failure { message, ..refusal(Exceeded::Rate) }), []);
    assert_eq!(world.submit(put(false)).1, []);
    let get = Get { head: Head::of(TABLE), key: key(), at_least: Default::default() };
    sent(world.submit(Request::new(get)).1);
    world.retry.throttling = Throttling::Fail;
    sent(world.submit(put(false)).1);
}
