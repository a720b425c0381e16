//! Damaged keys are rebuilt, also if the intact replicas are only half of all.

use super::*;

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
