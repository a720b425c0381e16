//! A node that is killed or paused is silent, and its connections last for seconds. Nobody waits for that.

use std::collections::BTreeSet;

use quoit_ring::{ConflictPolicy, TableId};

use crate::feeds::{Tracked, feed};
use crate::transactions::Bank;
use crate::world::{
    Callers, Outcomes, WEST_AND_EAST, World, addition_of, get_of, named, node, options,
    plain_put_of, transaction_of,
};

/// What 30 callers see, at about 500 operations a second, while one node of three is silent.
fn during_a_pause(
    policy: ConflictPolicy,
    make: fn(TableId, &str) -> quoit_protocol::ClientRequest,
) -> Outcomes {
    let (mut world, table) = World::with_table(1, 3, options(policy));
    world.start_sessions();
    let mut callers = Callers::new(30, 50, move |number| make(table, &format!("key {number}")));
    callers.run_ms(&mut world, 500);
    world.pause(node(3), 10_000);
    callers.run_ms(&mut world, 1_000);
    callers.finish(&mut world)
}

#[test]
fn requests_that_may_be_repeated_are_done_within_300_ms() {
    let kinds: [fn(TableId, &str) -> _; 3] = [plain_put_of, addition_of, get_of];
    for (kind, make) in kinds.into_iter().enumerate() {
        let seen = during_a_pause(ConflictPolicy::Register, make);
        assert!(seen.last_error.is_none() && seen.slowest_ms <= 300, "kind {kind}: {seen:?}");
    }
}

#[test]
fn transactions_whose_coordinator_dies_are_done_within_a_second() {
    let seen = during_a_pause(ConflictPolicy::Register, |table, name| {
        transaction_of(table, ["a", "b", "c"].map(|it| format!("{name} {it}")))
    });
    assert!(seen.last_error.is_none() && seen.slowest_ms <= 1_000, "{seen:?}");
}

/// Twelve callers write about 400 times a second to a table with a feed. One write in `busy_one_in` is for the same key. One node is paused
/// for 10 s. No write may fail or take long. Returns how many events each node has published in the last 500 ms.
fn play_busy_feed(nodes: u64, paused: u64, busy_one_in: u64, load_ms: u64) -> Vec<u64> {
    let Tracked { mut world, table } =
        Tracked::in_world(World::new(1, nodes), ConflictPolicy::Register, vec![feed(1)]);
    // The busy key has further events whenever a batch is finished.
    world.ids().into_iter().for_each(|id| world.slow_down_disk(id, 8));
    world.start_sessions();
    let name = move |number| format!("key {}", if number % busy_one_in == 0 { 0 } else { number });
    let mut callers = Callers::new(12, 20, move |number| addition_of(table, &name(number)));
    callers.run_ms(&mut world, 200);
    world.pause(node(paused), 10_000);
    callers.run_ms(&mut world, load_ms - 500);
    let published = |world: &World, id| world.core(id).counters().published_events;
    let before = Vec::from_iter(world.ids().into_iter().map(|id| (id, published(&world, id))));
    callers.run_ms(&mut world, 500);
    let seen = callers.finish(&mut world);
    assert!(seen.last_error.is_none() && seen.slowest_ms <= 500, "n{paused}: {seen:?}");
    before.into_iter().map(|(id, before)| published(&world, id) - before).collect()
}

#[test]
fn a_silent_node_does_not_hold_up_a_feed_until_a_busy_key_is_refused() {
    (1..=3).for_each(|paused| _ = play_busy_feed(3, paused, 2, 2_800));
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_silent_publisher_is_replaced_also_by_nodes_that_ask_it_nothing_else() {
    (1..=7).for_each(|paused| _ = play_busy_feed(7, paused, 1, 2_500));
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn after_a_long_pause_the_first_publisher_has_its_busy_lane_again_at_once() {
    let mut publishers = BTreeSet::new();
    for (paused, busy_one_in) in (1..=3).flat_map(|paused| [(paused, 1), (paused, 2)]) {
        let published = play_busy_feed(3, paused, busy_one_in, 12_500);
        publishers.extend((1..=3).zip(published).filter(|it| it.1 > 0).map(|(id, _)| id));
    }
    assert_eq!(publishers.len(), 1, "whichever node was paused: {publishers:?}");
}

#[test]
fn a_write_that_cannot_be_repeated_ends_within_a_second() {
    let seen = during_a_pause(ConflictPolicy::Latest, plain_put_of);
    assert!(seen.unknown > 0 && seen.refused == 0 && seen.slowest_ms <= 1_000, "{seen:?}");
}

#[test]
fn a_transaction_at_a_living_node_waits_at_most_300_ms_for_the_coordinator_of_a_key() {
    let mut bank = Bank::in_world(World::new(1, 5));
    bank.run(node(1), vec![bank.add("first", 1)]);
    // Node 1 must forward the prepare.
    let is_of_third = |name: &&str| {
        let order = bank.world.coordinators(bank.table, name.as_bytes());
        order[0] == node(3) && !order.contains(&node(1))
    };
    let name = (0..).map(named).find(is_of_third).expect("each node coordinates keys");
    bank.world.run_ms(100);
    bank.world.pause(node(3), 10_000);
    let began_us = bank.world.time_us();
    bank.run(node(1), vec![bank.add("first", 1), bank.add(name, 1)]);
    let took_ms = (bank.world.time_us() - began_us) / 1_000;
    assert!(took_ms <= 300, "{took_ms} ms");
    assert_eq!(bank.read(name), "1");
}

#[test]
fn nodes_that_are_merely_far_apart_are_not_taken_for_dead() {
    let mut world = World::new(1, 5);
    world.ids().into_iter().for_each(|id| world.slow_down_links(id, 100));
    let mut bank = Bank::in_world(world);
    bank.run(node(1), vec![bank.add("first", 1)]);
    let Bank { mut world, table, .. } = bank;
    world.start_sessions();
    let mut caller = Callers::new(1, 0, move |number| {
        transaction_of(table, ["a", "b", "c"].map(|it| format!("{number} {it}")))
    });
    caller.run_ms(&mut world, 30_000);
    let seen = caller.finish(&mut world);
    assert!(seen.last_error.is_none() && seen.done >= 15, "{seen:?}");
}

#[test]
fn with_two_datacenters_neither_distance_nor_a_pause_fails_a_request() {
    for paused in [3, 6] {
        let mut world = World::placed(1, &WEST_AND_EAST, 8, |_| {});
        (4..=6).for_each(|id| world.move_away(node(id), 35_000));
        let (mut world, table) = world.and_table(options(ConflictPolicy::Register));
        world.start_sessions();
        let mut callers = Callers::new(12, 50, move |number| {
            let make = if number % 2 == 0 { plain_put_of } else { addition_of };
            make(table, &format!("key {number}"))
        });
        callers.run_ms(&mut world, 1_000);
        let usual = callers.finish(&mut world);
        world.pause(node(paused), 10_000);
        callers.run_ms(&mut world, 2_000);
        let seen = callers.finish(&mut world);
        assert!(usual.last_error.is_none() && seen.last_error.is_none(), "{usual:?}, {seen:?}");
        // A node in the other datacenter may forward a change to the paused one, and waits a second for such a distant peer.
        assert!(seen.slowest_ms <= usual.slowest_ms + 1_300, "node {paused}: {usual:?}, {seen:?}");
    }
}
