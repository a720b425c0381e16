//! Refills and moves do not log their rows, and lose none of them.

use quoit_ring::{ConflictPolicy, NodeId};

use super::Bulk;
use crate::membership::move_seat;
use crate::world::{World, node, repair_often};

fn loaded(nodes: u64, policy: ConflictPolicy) -> Bulk {
    let mut world = World::with(1, nodes, |config| {
        repair_often(config);
        (config.repair_busy_bytes_per_second, config.copy_busy_bytes_per_second) =
            (500_000, 500_000);
        (config.repair_bytes_per_second, config.copy_bytes_per_second) = (500_000, 500_000);
    });
    for id in world.ids() {
        world.machine_mut(id).layout.store.separate_bytes_min = 1;
        world.restart(id, false);
    }
    world.recover_all();
    world.run_ms(3_000);
    let mut bulk = Bulk::with_policy(world, 1, policy);
    bulk.write(0..4_000, 1_000);
    bulk
}

/// Cuts the power of a node in the middle of its copy, and again once it `counts` as a replica.
fn assert_survives(bulk: &mut Bulk, id: NodeId, bytes: u64, counts: impl Fn(&mut World) -> bool) {
    bulk.world.recover_all();
    bulk.run_until(true, |it| it.held_bytes(id) > 0);
    bulk.world.flush(id);
    bulk.run_until(true, |it| it.held_bytes(id) > bytes / 2);
    let before = bulk.held_bytes(id);
    bulk.world.crash(id, true);
    bulk.world.recover_all();
    assert!(bulk.held_bytes(id) < before, "the log has not got the rows");
    bulk.run_until(true, |it| it.held_bytes(id) == bytes && counts(&mut it.world));
    bulk.world.crash(id, true);
    bulk.world.recover_all();
    assert_eq!(bulk.held_bytes(id), bytes);
}

const POLICIES: [ConflictPolicy; 3] =
    [ConflictPolicy::Latest, ConflictPolicy::Siblings, ConflictPolicy::Register];

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_refill_survives_power_failures() {
    for policy in POLICIES {
        let mut bulk = loaded(3, policy);
        let bytes = bulk.held_bytes(node(3));
        bulk.world.wipe(node(3));
        assert_survives(&mut bulk, node(3), bytes, |world| world.distrusted(node(3)) == 0);
    }
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_move_survives_power_failures() {
    for policy in POLICIES {
        let mut bulk = loaded(4, policy);
        let (table, vnode) = (bulk.table, bulk.world.vnode_of("0"));
        let learner = bulk.world.outsiders(table, "0")[0];
        let bytes = bulk.held_bytes(bulk.world.primaries(table, "0")[0]);
        move_seat(&mut bulk.world, vnode, learner);
        assert_survives(&mut bulk, learner, bytes, |world| {
            world.primaries(table, "0").contains(&learner) && !world.record(node(1)).is_joint(vnode)
        });
    }
}

#[test]
fn writes_to_a_replica_that_is_refilled_need_no_hints() {
    let world = World::with(1, 3, |config| {
        (config.repair_bytes_per_second, config.repair_busy_bytes_per_second) = (1, 1);
        config.hint_bytes_max = 1 << 20;
    });
    let mut bulk = Bulk::new(world, 1);
    bulk.write(0..20, 50_000);
    bulk.world.wipe(node(3));
    bulk.world.recover_all();
    bulk.world.run_ms(5_000);
    bulk.write(20..120, 10);
    assert!(bulk.world.distrusted(node(3)) > 0);
    assert_eq!(bulk.world.core(node(1)).counters().hints.noted, 0);
}
