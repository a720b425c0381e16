//! Scrub: damage is found before a client asks for the data, and damaged keys are rebuilt.

use quoit_core::CoreConfig;
use quoit_protocol::{ChangeTables, TableChange, status::ScrubStatus};
use quoit_ring::{ConflictPolicy, Level, NodeId, TableId};

use crate::world::{POLICIES, Put, World, named, node, options, put};

fn often(config: &mut CoreConfig) {
    config.scrub_period_ms = 5_000;
    // Regular exchanges are too rare to matter here. The scrub asks for one if damage hides keys.
    config.repair_interval_ms = 0;
}

fn world(seed: u64, policy: ConflictPolicy) -> (World, TableId, Vec<&'static str>) {
    let (mut world, table) = World::with(seed, 3, often).and_table(options(policy));
    let keys: Vec<_> = (0..60).map(named).collect();
    for (at, key) in keys.iter().enumerate() {
        let value = if at % 9 == 0 { "long ".repeat(20_000) } else { "value".to_owned() };
        let all = Put { level: Some(Level::All), ..put(key, &value) };
        world.put(node(1 + at as u64 % 3), table, all).expect("all are up");
    }
    (world, table, keys)
}

fn scrub(world: &mut World, id: NodeId) -> ScrubStatus {
    world.status(id).scrub
}

fn is_whole(world: &mut World, table: TableId, keys: &[&str]) -> bool {
    keys.iter().all(|key| {
        let held = world.stored(node(1), table, key);
        held.is_some() && world.stored(node(3), table, key) == held
    })
}

fn expect_whole(world: &mut World, table: TableId, keys: &[&str]) {
    for _ in 0..40 {
        if is_whole(world, table, keys) {
            return;
        }
        world.run_ms(1_000);
    }
    let mut differ = Vec::new();
    for key in keys {
        let held = [1, 3].map(|id| world.stored(node(id), table, key));
        if held[0] != held[1] {
            differ.push((*key, held));
        }
    }
    panic!("{differ:?} {:?} {:?}", scrub(world, node(3)), world.core(node(3)).counters());
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn keys_hidden_by_damage_are_rebuilt_without_a_read() {
    for policy in POLICIES {
        let (mut world, table, keys) = world(1, policy);
        for key in keys.iter().step_by(7) {
            world.damage(node(3), table, key);
        }
        assert!(!is_whole(&mut world, table, &keys));
        expect_whole(&mut world, table, &keys);
        let counters = world.core(node(1)).counters();
        assert_eq!(counters.reads + world.core(node(2)).counters().reads, 0);
        world.end();
    }
}

#[test]
fn a_record_stored_under_the_wrong_key_is_found_and_rebuilt() {
    for policy in POLICIES {
        let (mut world, table, keys) = world(2, policy);
        for pair in [[1, 2], [10, 11], [30, 31]] {
            world.misplace(node(3), table, keys[pair[0]], keys[pair[1]]);
        }
        assert!(!is_whole(&mut world, table, &keys));
        world.run_ms(7_000);
        let found = scrub(&mut world, node(3));
        assert_eq!((found.damaged, found.hidden), (3, 0), "{found:?}");
        expect_whole(&mut world, table, &keys);
        world.run_ms(3_000);
        let found = scrub(&mut world, node(3));
        assert_eq!((found.mended, found.waiting), (3, 0), "{found:?}");
        assert_eq!(world.status(node(3)).problems, Vec::<String>::new());
        world.end();
    }
}

#[test]
fn a_lost_out_of_line_value_is_found_and_fetched() {
    let (mut world, table, keys) = world(3, ConflictPolicy::Siblings);
    world.damage_value(node(3), table, keys[9]);
    world.run_ms(7_000);
    expect_whole(&mut world, table, &keys);
    let found = scrub(&mut world, node(3));
    assert!(found.damaged + u64::from(found.hidden) > 0, "{found:?}");
    let request = world.send_get(node(3), table, keys[9], Level::One);
    assert_eq!(world.got(request).expect("it has it").siblings[0].value.len(), 100_000);
    world.end();
}

#[test]
fn the_data_of_a_dropped_table_is_deleted_soon_and_does_not_return() {
    let (mut world, _, _) = world(4, ConflictPolicy::Latest);
    let other = world.table("u", options(ConflictPolicy::Siblings));
    let all = Put { level: Some(Level::All), ..put("kept", "value") };
    world.put(node(1), other, all).expect("all are up");
    // One node gets the new record only later.
    world.crash(node(2), false);
    let change = TableChange::Drop { name: "t".to_owned() };
    world.ask(node(1), ChangeTables::new(change).within_ms(20_000));
    world.run_ms(3_000);
    world.recover_all();
    world.run_ms(5_000);
    for id in 1..=3 {
        let status = world.status(node(id));
        assert_eq!(status.scrub.dropped, 60, "n{id}");
        let held: u64 = status.tables.iter().map(|it| it.live_keys + it.tombstones).sum();
        assert_eq!(held, 1, "n{id} {:?}", status.tables);
        world.crash(node(id), true);
        world.recover_all();
        world.run_ms(2_000);
    }
    world.end();
}

#[test]
fn a_restarted_scrub_continues_where_it_was() {
    let (mut world, ..) = world(5, ConflictPolicy::Latest);
    world.run_ms(11_000);
    let ended_ms = scrub(&mut world, node(1)).ended_ms;
    assert!(ended_ms > 0);
    world.crash(node(1), false);
    world.recover_all();
    world.run_ms(100);
    assert!(scrub(&mut world, node(1)).ended_ms >= ended_ms);
    world.end();
}

#[test]
fn the_refill_of_a_block_waits_for_no_regular_exchange() {
    fn rarely(config: &mut CoreConfig) {
        config.repair_interval_ms = 600_000;
    }
    let (mut world, table) = World::with(1, 3, rarely).and_table(options(ConflictPolicy::Latest));
    world.put(node(1), table, put("a", "v")).expect("all are up");
    // The first exchanges follow soon after the start.
    world.run_ms(20_000);
    world.give_up(node(3), table, "a");
    world.run_ms(5_000);
    assert_eq!(world.distrusted(node(3)), 0);
    assert!(is_whole(&mut world, table, &["a"]));
}

#[test]
fn a_block_that_waits_for_its_removal_does_not_stop_the_refill_of_another_replica() {
    let (mut world, table, keys) = world(1, ConflictPolicy::Latest);
    world.damage(node(3), table, keys[1]);
    let now = world.machine(node(3)).now(world.time_us());
    world.core_mut(node(3)).set_file_state(false, true, now);
    world.give_up(node(2), table, keys[1]);
    // The scrub of node 3 meets the damage before node 2 can compare.
    world.cut(node(2), node(3));
    world.run_ms(15_000);
    world.recover_all();
    world.run_ms(20_000);
    assert_eq!(world.distrusted(node(2)), 0);
    // The driver has not removed the block in time, so the scrub brings the key back.
    world.run_ms(150_000);
    expect_whole(&mut world, table, &keys);
}
