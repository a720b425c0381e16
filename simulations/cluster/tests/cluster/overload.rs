//! More callers never mean less work done. The excess is refused as not done.

use quoit_protocol::{ClientRequest, ClientResponse, FailureCode};
use quoit_ring::{ConflictPolicy, Level, TableId};

use crate::world::{Callers, World, node, options, put, transaction_of};

/// Checks that ten times as many callers as saturate the cluster get 0.8 of its peak.
fn check_peak(prepare: fn(&mut World), count: usize, make: fn(TableId, u64) -> ClientRequest) {
    let [few, many] = [count, 10 * count].map(|count| {
        let (mut world, table) = World::with_table(1, 3, options(ConflictPolicy::Register));
        world.start_sessions();
        let mut first = Callers::new(1, 0, move |number| make(table, number));
        first.run_ms(&mut world, 1);
        first.finish(&mut world);
        prepare(&mut world);
        let mut callers = Callers::new(count, 10, move |number| make(table, number));
        callers.run_ms(&mut world, 15_000);
        (callers.seen.done, callers.finish(&mut world))
    });
    assert!(few.1.last_error.is_none() && few.0 >= 30, "{few:?}");
    assert!(many.0 * 10 >= few.0 * 8 && many.1.unknown == 0, "{few:?}, then {many:?}");
}

#[test]
fn transactions_on_a_shared_key_keep_their_peak() {
    let apart =
        |world: &mut World| world.ids().into_iter().for_each(|id| world.slow_down_links(id, 10));
    check_peak(apart, 12, |table, number| {
        transaction_of(table, ["shared".to_owned(), number.to_string()])
    });
}

#[test]
fn transactions_on_separate_keys_keep_their_peak() {
    let weak = |world: &mut World| {
        for id in world.ids() {
            let layout = &mut world.machine_mut(id).layout;
            (layout.sync_us, layout.batch_requests_max) = (10_000, 8);
        }
    };
    check_peak(weak, 6, |table, number| {
        transaction_of(table, (0..40).map(|it| format!("{number} {it}")))
    });
}

/// Three nodes with room for four answers to gets of the key "large", on slow links.
fn with_a_large_value() -> (World, TableId) {
    let world = World::with(1, 3, |config| config.answers_bytes_max = 400_000);
    let (mut world, table) = world.and_table(options(ConflictPolicy::Latest));
    world.put(node(1), table, put("large", &"x".repeat(100_000))).expect("all are up");
    world.ids().into_iter().for_each(|id| world.slow_down_links(id, 10));
    world.get(node(1), table, "large").expect("all are up");
    (world, table)
}

#[test]
fn large_reads_wait_for_room_and_let_small_requests_pass() {
    let (mut world, table) = with_a_large_value();
    let other = world.table("small", options(ConflictPolicy::Latest));
    world.get(node(1), other, "small").expect("all are up");
    let reads: Vec<u64> =
        (0..40).map(|_| world.send_get(node(1), table, "large", Level::Quorum)).collect();
    world.get(node(1), other, "small").expect("it does not wait");
    let answered = reads.iter().filter(|it| world.answer(**it).is_some()).count();
    assert!(answered <= 4, "{answered} large reads were in progress together");
    reads.into_iter().for_each(|read| _ = world.got(read).expect("its turn comes in time"));
    world.end();
}

#[test]
fn reads_are_refused_as_not_done_once_the_wait_for_room_is_long() {
    let (mut world, table) = with_a_large_value();
    let reads: Vec<u64> =
        (0..400).map(|_| world.send_get(node(1), table, "large", Level::Quorum)).collect();
    world.run_ms(300);
    let late = world.send_get(node(1), table, "large", Level::Quorum);
    world.run_ms(1);
    let is_refused = |answer: Option<&ClientResponse>| matches!(answer, Some(ClientResponse::Failure(it)) if it.code == FailureCode::Overloaded && !it.unknown);
    assert!(is_refused(world.answer(late)), "a new read does not join a standing queue");
    world.run_ms(400);
    let refused = reads.iter().filter(|it| is_refused(world.answer(**it))).count();
    let done = reads.iter().filter(|it| matches!(world.answer(**it), Some(ClientResponse::Got(_))));
    assert!(refused > 0 && refused + done.count() == reads.len(), "{refused} were refused");
    world.end();
}
