//! Hints, moves and refills reach their configured rate at 70 ms beside clients, whatever the size of the values.

use quoit_core::CoreConfig;
use quoit_ring::NodeId;

use super::Bulk;
use crate::membership::move_seat;
use crate::world::{World, node, repair_seldom};

/// The default between datacenters.
const RATE: u64 = 8 << 20;
/// Sizes of values, and their numbers.
const VALUES: [(usize, usize); 4] = [(250, 60_000), (4_000, 6_000), (70_000, 400), (600_000, 50)];

fn limit(config: &mut CoreConfig) {
    (config.repair_bytes_per_second, config.repair_busy_bytes_per_second) = (RATE, RATE);
    (config.copy_bytes_per_second, config.copy_busy_bytes_per_second) = (RATE, RATE);
}

/// Measures from the first byte that arrives to the last.
fn assert_rate(bulk: &mut Bulk, to: NodeId, bytes: u64) {
    bulk.world.move_away(to, 35_000);
    bulk.world.set_bytes_per_second(8 * RATE);
    bulk.world.recover_all();
    bulk.run_until(true, |it| it.held_bytes(to) > 0);
    let left = bytes - bulk.held_bytes(to);
    let share = left as f64 / bulk.run_until(true, |it| it.held_bytes(to) == bytes) / RATE as f64;
    println!("{share:.2} of the rate");
    // The first window is sent at once.
    assert!((0.8..1.5).contains(&share));
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn hints_reach_their_rate() {
    for (bytes, count) in VALUES {
        let world = World::with(1, 3, |config| {
            limit(config);
            config.hint_bytes_max = 1 << 30;
        });
        let mut bulk = Bulk::new(world, usize::MAX);
        bulk.world.isolate(node(3));
        bulk.write(0..count, bytes);
        let bytes = bulk.held_bytes(node(1));
        assert_rate(&mut bulk, node(3), bytes);
    }
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn refills_reach_their_rate_with_few_and_with_many_virtual_nodes() {
    for ((bytes, count), vnodes) in VALUES.into_iter().zip([4, 256, 1, 16]) {
        let mut bulk = Bulk::new(World::sized(2, 3, vnodes, limit), usize::MAX);
        bulk.write(0..count, bytes);
        bulk.world.wipe(node(3));
        let bytes = bulk.held_bytes(node(1));
        assert_rate(&mut bulk, node(3), bytes);
    }
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn the_move_of_a_single_virtual_node_reaches_its_rate() {
    for (bytes, count) in VALUES {
        let mut bulk = Bulk::new(World::with(3, 4, limit), 1);
        bulk.write(0..count, bytes);
        let (vnode, learner) = (bulk.world.vnode_of("0"), bulk.world.outsiders(bulk.table, "0")[0]);
        let bytes = bulk.held_bytes(bulk.world.primaries(bulk.table, "0")[0]);
        bulk.world.move_away(learner, 35_000);
        move_seat(&mut bulk.world, vnode, learner);
        assert_rate(&mut bulk, learner, bytes);
    }
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_refill_that_has_raised_its_floors_does_not_wait_for_the_next_regular_exchange() {
    let mut bulk = Bulk::new(World::with(4, 3, repair_seldom), usize::MAX);
    bulk.write(0..100, 0);
    bulk.world.run_ms(40 * 60_000);
    bulk.write(0..100, 100);
    bulk.world.wipe(node(3));
    bulk.world.recover_all();
    bulk.run_until(true, |it| it.held_bytes(node(3)) > 0);
    assert!(bulk.run_until(true, |it| it.world.distrusted(node(3)) == 0) < 6.0);
}
