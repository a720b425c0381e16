//! Damaged keys are rebuilt, also if the intact replicas are only half of all.

use super::*;
use crate::world::{Callers, plain_put_of};

/// A cluster in which half of the replicas of the key "k" are damaged. It has no regular repair.
fn half_damaged(replicas: u8, first_damaged: usize, value: &str) -> Client {
    let mut client = Client::of(World::new(1, 4), replicas);
    let (world, table) = (&mut client.world, client.table);
    client.seen = world.put(node(1), table, put("k", value)).expect("all are up").time;
    world.run_ms(100);
    for id in world.primaries(table, "k").into_iter().skip(first_damaged).step_by(2) {
        world.damage(id, table, "k");
    }
    client
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_read_rebuilds_a_key_from_half_of_its_replicas() {
    let large = "x".repeat(70_000);
    for (replicas, value) in [(2, "v"), (2, &*large), (4, "v")] {
        for (first_damaged, at) in
            [0, 1].into_iter().flat_map(|it| (1..=4).map(move |at| (it, node(at))))
        {
            let mut client = half_damaged(replicas, first_damaged, value);
            let _ = client.world.get(at, client.table, "k");
            client.world.run_ms(1_000);
            assert_eq!(
                client.world.read(at, client.table, "k"),
                [value],
                "N = {replicas}, at {at}"
            );
            client.world.end();
        }
    }
}

#[test]
fn an_addition_rebuilds_a_key_from_the_other_one_of_two_replicas_and_counts_once() {
    for first_damaged in [0, 1] {
        let mut client = half_damaged(2, first_damaged, "5");
        assert!(client.make("k", KeyCondition::Any, KeyAction::Add(1)));
        client.check_end("k", "6");
    }
}

#[test]
fn a_plain_put_that_arrives_after_its_window_replaces_a_key_that_most_replicas_have_lost() {
    for (lost, distance_ms) in [(2, 0), (2, 200), (3, 200)] {
        let Client { mut world, table, .. } = Client::of(World::new(1, 3), 3);
        world.put(node(1), table, put("k", "old")).expect("all are up");
        world.run_ms(100);
        world
            .primaries(table, "k")
            .into_iter()
            .take(lost)
            .for_each(|id| world.damage(id, table, "k"));
        // Only the clients are far away. A put arrives one round trip after the time with which it begins.
        world.ids().into_iter().for_each(|id| world.move_away(id, distance_ms * 1_000));
        world.start_sessions();
        world.run_ms(2_000);
        let mut caller = Callers::new(1, 60_000, move |_| plain_put_of(table, "k"));
        caller.run_ms(&mut world, 1);
        let seen = caller.finish(&mut world);
        assert_eq!(seen.done, 1, "{lost} lost, {distance_ms} ms: {seen:?}");
        assert_eq!(world.read(node(1), table, "k"), ["v"]);
    }
}

#[test]
fn a_late_first_attempt_does_not_replace_what_was_written_after_its_repetition() {
    let mut client = Client::of(World::new(1, 3), 3);
    let (table, [first, second, third]) = (client.table, client.coordinators("k"));
    let mut change = client.change("k", KeyCondition::Any, client.put("k", "late"));
    change.id = ChangeId::blind(change.id.write, change.id.begun, 250);
    client.world.run_ms(300);
    let request = client.send(first, &ChangeKey { is_repeated: true, ..change.clone() });
    assert!(client.answer(request).is_some_and(|it| it.is_done));
    client.world.put(first, table, put("k", "later")).expect("all are up");
    client.world.run_ms(100);
    [second, third].into_iter().for_each(|id| client.world.damage(id, table, "k"));
    let request = client.send(first, &change);
    assert_eq!(client.answer(request), None);
    let state = client.world.latest_state(table, &key("k"));
    assert_eq!(state.value_bytes(), "later".len());
}
