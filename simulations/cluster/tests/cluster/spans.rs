//! Exports by spans: they skip the virtual nodes that enough replicas know to be empty, and no others.

use quoit_core::CoreConfig;
use quoit_ring::{ConflictPolicy, Level, TableId};

use crate::world::{Put, World, delete, key, named, node, options, put};

const QUORUM: (Level, u32) = (Level::Quorum, 500);

fn without_repair(config: &mut CoreConfig) {
    (config.repair_interval_ms, config.hint_bytes_max) = (0, 0);
}

/// A table with this number of keys, beside another one, in 1,024 virtual nodes.
fn world(nodes: u64, policy: ConflictPolicy, keys: usize) -> (World, TableId) {
    let mut world = World::sized(nodes, nodes, 1_024, without_repair);
    world.form();
    let (table, other) = (world.table("t", options(policy)), world.table("u", options(policy)));
    for number in 0..keys {
        world.put(node(1), table, put(named(number), "v")).expect("all are up");
        world.put(node(1), other, put(named(number + keys), "v")).expect("all are up");
    }
    world.run_ms(100);
    (world, table)
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn ten_keys_take_one_request_with_any_policy_and_any_number_of_nodes() {
    for (nodes, policy) in
        [(3, ConflictPolicy::Latest), (5, ConflictPolicy::Siblings), (4, ConflictPolicy::Register)]
    {
        let (mut world, table) = world(nodes, policy, 10);
        let expected = world.export(node(2), table, 500);
        assert_eq!(
            (expected.len(), world.export_spans(node(2), table, QUORUM)),
            (10, (expected, 1))
        );
    }
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn spans_with_any_limit_have_each_live_key_once_and_in_order() {
    let (mut world, table) = world(3, ConflictPolicy::Latest, 200);
    for number in 0..20 {
        world.put(node(1), table, delete(named(number))).expect("all are up");
    }
    let expected = world.export(node(2), table, 500);
    for limit in [1, 2, 7, 1_000] {
        assert_eq!(world.export_spans(node(3), table, (Level::Quorum, limit)).0, expected);
    }
}

/// A span, its page and the read of a key whose replicas differ are three operations.
#[test]
fn an_export_of_registers_goes_on_however_few_operations_a_node_takes() {
    let world = World::with(1, 3, |config| {
        without_repair(config);
        config.operations_max = 2;
    });
    let (mut world, table) = world.and_table(options(ConflictPolicy::Register));
    world.isolate(node(1));
    world.put(node(2), table, put("missed", "v")).expect("two are up");
    world.recover_all();
    world.crash(node(3), false);
    world.run_ms(1_000);
    assert_eq!(world.export_spans(node(1), table, QUORUM).0, [key("missed")]);
}

#[test]
fn a_key_that_one_replica_has_missed_is_not_skipped() {
    let (mut world, table) = world(3, ConflictPolicy::Latest, 0);
    world.crash(node(1), false);
    world.put(node(2), table, put("missed", "v")).expect("two are up");
    world.recover_all();
    world.run_ms(2_000);
    world.crash(node(3), false);
    assert_eq!(world.export_spans(node(1), table, QUORUM).0, [key("missed")]);
}

#[test]
fn the_level_decides_how_many_replicas_must_call_a_virtual_node_empty() {
    let (mut world, table) = world(3, ConflictPolicy::Latest, 0);
    world.isolate(node(3));
    let alone = Put { level: Some(Level::One), ..put("alone", "v") };
    world.put(node(3), table, alone).expect("one is enough");
    world.recover_all();
    world.run_ms(2_000);
    world.move_away(node(3), 5_000);
    assert_eq!(world.export_spans(node(1), table, QUORUM).0, []);
    assert_eq!(world.export_spans(node(1), table, (Level::All, 9)).0, [key("alone")]);
}

#[test]
fn a_replica_that_has_missed_a_key_does_not_hide_it_from_one_that_has_answered() {
    let (mut world, table) = world(3, ConflictPolicy::Latest, 0);
    world.crash(node(3), false);
    world.put(node(1), table, put("missed", "v")).expect("two are up");
    world.recover_all();
    world.run_ms(2_000);
    assert_eq!(world.export_spans(node(1), table, (Level::One, 9)).0, [key("missed")]);
}
