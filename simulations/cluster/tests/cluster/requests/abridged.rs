//! Abridged answers and the promises of a bare majority, while replicas differ, fail or run an earlier release.

use quoit_protocol::change::KeyCondition;
use quoit_ring::{Level, NodeId, TableId};

use super::{POLICIES, kibibyte};
use crate::transactions::Bank;
use crate::world::{Put, World, node, options, put};

/// Leaves one node with the value "a" under the key "k", and the others with "b".
fn make_stale(world: &mut World, table: TableId, stale: NodeId) {
    let other = node(stale.0 % 3 + 1);
    let context = world.put(other, table, put("k", &kibibyte("a"))).expect("all nodes run").context;
    world.run_ms(100);
    world.isolate(stale);
    world.run_ms(10);
    world.put(other, table, Put { context, ..put("k", &kibibyte("b")) }).expect("a majority runs");
    world.recover_all();
    world.run_ms(10);
    assert_ne!(world.stored(stale, table, "k"), world.stored(other, table, "k"));
}

#[test]
fn a_stale_coordinator_returns_the_values_of_the_other_replicas() {
    for policy in POLICIES {
        let (mut world, table) = World::with_table(1, 3, options(policy));
        make_stale(&mut world, table, node(1));
        assert_eq!(world.read(node(1), table, "k"), [kibibyte("b")], "{policy:?}");

        let (mut world, table) = World::with_table(2, 3, options(policy));
        make_stale(&mut world, table, node(1));
        let page = world.scan(node(1), table, "k", b"", 10).expect("all nodes run");
        assert_eq!(page.items[0].siblings[0].value, kibibyte("b"), "{policy:?}");
    }
}

#[test]
fn a_stale_coordinator_checks_a_condition_on_the_state_of_the_other_replicas() {
    let mut it = Bank::new(3);
    let at = it.world.coordinators(it.table, b"k")[0];
    make_stale(&mut it.world, it.table, at);
    it.replace(at, KeyCondition::Value(kibibyte("b").into()), "c");
}

#[test]
fn a_read_does_not_wait_for_the_values_of_a_replica_that_has_lost_them() {
    for level in [Level::Quorum, Level::All] {
        let (mut world, table) = World::with_table(4, 3, options(POLICIES[0]));
        world.put(node(1), table, put("k", &kibibyte("a"))).expect("all nodes run");
        world.run_ms(100);
        world.damage(node(1), table, "k");
        let began_us = world.time_us();
        assert_eq!(world.get_at(node(1), table, "k", level).is_ok(), level == Level::Quorum);
        assert!(world.time_us() - began_us < 20_000);
    }
}

#[test]
fn a_paused_replica_delays_a_round_only_until_the_hedge() {
    for paused in 1..3 {
        let mut it = Bank::new(5);
        let nodes = it.world.coordinators(it.table, b"k");
        it.world.pause(nodes[paused], 5_000);
        let began_us = it.world.time_us();
        it.replace(nodes[0], KeyCondition::Absent, "a");
        assert!(it.world.time_us() - began_us < 70_000);
    }
}
