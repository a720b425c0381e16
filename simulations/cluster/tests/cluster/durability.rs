//! Refills take no longer than `quoit durability` calculates from the status of a node (invariant 58).

use quoit_protocol::status::REFILL_RATE_MAX;
use quoit_ring::durability::exposure_hours;
use quoit_ring::{ConflictPolicy, Level, NodeId, TableId};

use crate::world::{World, named, node, options, put};

/// What a refill takes beside its bytes: the start, a version of the record, and the first exchange. It stands for the replacement.
const START_S: f64 = 10.0;

/// Wipes a node, and returns the seconds until it counts again. Clients read from all nodes meanwhile.
fn refill_under_load(world: &mut World, id: NodeId, table: TableId) -> f64 {
    let began_us = world.time_us();
    world.wipe(id);
    world.start(id);
    world.run_until("the loss is noticed", |world| {
        world.core(id).record().is_some() && world.core(id).recovering().1 > 0
    });
    while world.status(id).recovering_vnodes > 0 {
        for asked in world.ids().repeat(10) {
            world.send_get(asked, table, "absent", Level::One);
        }
        world.run_ms(100);
        assert!(world.time_us() - began_us < 600_000_000, "the refill does not end");
    }
    (world.time_us() - began_us) as f64 / 1e6
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_refill_under_load_ends_within_the_calculated_time_and_its_rate_survives_a_restart() {
    let mut world = World::with(1, 3, |config| {
        config.repair_interval_ms = 60_000;
        (config.repair_busy_bytes_per_second, config.measured_refill_bytes_min) =
            (256 << 10, 1 << 20);
    });
    world.form();
    let table = world.table("t", options(ConflictPolicy::Latest));
    for number in 0..1_000 {
        world.put(node(1), table, put(named(number), &"v".repeat(10_000))).expect("all are up");
    }
    let before = world.status(node(3));
    let calculated_s = |rate: Option<u64>| {
        3_600.0 * exposure_hours(START_S / 3_600.0, before.tables[0].bytes, rate.expect("a rate"))
    };
    assert_eq!(before.refill_rate(), None);
    let (took_s, assumed_s) = (
        refill_under_load(&mut world, node(3), table),
        calculated_s(before.counter(REFILL_RATE_MAX)),
    );
    assert!(took_s <= assumed_s, "{took_s} s against {assumed_s} s");

    world.run_ms(2_000);
    world.restart(node(3), true);
    world.run_ms(5_000);
    let measured = world.status(node(3)).refill_rate();
    assert!((calculated_s(measured) - START_S - took_s).abs() < 2.0, "{measured:?} in {took_s} s");
    // Peers that begin exchanges of their own can make a refill faster than its limit. The command never counts on that.
    let measured_s = calculated_s(measured.min(before.counter(REFILL_RATE_MAX)));
    for id in [node(1), node(2)] {
        let took_s = refill_under_load(&mut world, id, table);
        assert!(
            (measured_s / 2.0..=measured_s).contains(&took_s),
            "{took_s} s against {measured_s} s"
        );
    }
}
