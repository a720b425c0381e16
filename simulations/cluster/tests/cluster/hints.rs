//! Hinted handoff: the coordinators of writes that a replica has missed deliver them when the replica is back.

use quoit_core::{CoreConfig, HintCounters};
use quoit_protocol::{ChangeTables, TableChange};
use quoit_ring::{ConflictPolicy, Level, NodeId, TableId};

use crate::world::{POLICIES, Put, World, delete, keep_hints, named, node, options, put};

fn world(seed: u64, policy: ConflictPolicy, configure: fn(&mut CoreConfig)) -> (World, TableId) {
    World::with(seed, 3, configure).and_table(options(policy))
}

fn write(world: &mut World, by: u64, table: TableId, key: &'static str, value: &str) {
    let quorum = Put { level: Some(Level::Quorum), ..put(key, value) };
    world.put(node(by), table, quorum).expect("two are up");
}

fn counters(world: &World, id: NodeId) -> HintCounters {
    world.core(id).counters().hints
}

fn waiting(world: &mut World, id: NodeId) -> u64 {
    world.status(id).hints.iter().map(|hints| hints.number).sum()
}

/// Runs until all three nodes hold the same set for each key, and no hints are left.
fn expect_delivered(world: &mut World, table: TableId, keys: &[&str]) {
    for _ in 0..60 {
        let equal = keys.iter().all(|key| {
            let held = world.stored(node(1), table, key);
            [2, 3].iter().all(|other| world.stored(node(*other), table, key) == held)
        });
        if equal && (1..=3).all(|id| waiting(world, node(id)) == 0) {
            return;
        }
        world.run_ms(1_000);
    }
    let differ = keys.iter().filter(|key| {
        let held = world.stored(node(1), table, key);
        [2, 3].iter().any(|other| world.stored(node(*other), table, key) != held)
    });
    let differ = differ.count();
    let left = [1, 2, 3].map(|id| (world.status(node(id)).hints, counters(world, node(id))));
    panic!("not everything was delivered: {differ} keys differ, {left:?}");
}

#[test]
fn writes_that_a_dead_node_missed_are_counted_and_delivered() {
    for policy in POLICIES {
        let (mut world, table) = world(1, policy, keep_hints);
        let keys: Vec<_> = (0..200).map(named).collect();
        keys[..50].iter().for_each(|key| write(&mut world, 1, table, key, "before"));
        world.crash(node(3), true);
        for (at, key) in keys.iter().enumerate() {
            write(&mut world, 1 + at as u64 % 2, table, key, "meanwhile");
        }
        let gone = Put { level: Some(Level::Quorum), ..delete(keys[5]) };
        world.put(node(2), table, gone).expect("two are up");
        world.run_ms(1_000);
        // A key has one hint, even if the target has missed several of its writes.
        let reported: Vec<_> = [1, 2].iter().flat_map(|id| world.status(node(*id)).hints).collect();
        assert!(reported.iter().all(|hints| hints.target == node(3)), "{reported:?}");
        let number: u64 = reported.iter().map(|hints| hints.number).sum();
        assert!((200..=201).contains(&number), "{reported:?}");
        assert!(
            reported.iter().all(|hints| hints.bytes > 0 && hints.oldest_ms >= 1_000),
            "{reported:?}"
        );
        world.recover_all();
        expect_delivered(&mut world, table, &keys);
        let counters = [1, 2].map(|id| counters(&world, node(id)));
        assert_eq!(counters.iter().map(|it| it.delivered).sum::<u64>(), number);
        assert_eq!(counters.iter().map(HintCounters::dropped).sum::<u64>(), 0);
        world.end();
    }
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn hints_are_delivered_despite_crashes_of_both_sides() {
    for seed in 10..30 {
        let (mut world, table) = world(seed, ConflictPolicy::Siblings, keep_hints);
        let keys: Vec<_> = (0..150).map(named).collect();
        world.crash(node(3), false);
        keys.iter().for_each(|key| write(&mut world, 1, table, key, "meanwhile"));
        world.run_ms(1_000);
        world.crash(node(1), true);
        world.recover_all();
        // The two sides crash in turn, at times that depend on the seed.
        for step in 0..4 {
            world.run_us(1_000 + 700 * (seed % 10));
            let victim = node(if (seed + step) % 2 == 0 { 1 } else { 3 });
            world.crash(victim, step % 2 == 0);
            world.recover_all();
        }
        expect_delivered(&mut world, table, &keys);
        world.end();
    }
}

#[test]
fn writes_during_a_delivery_are_delivered_too() {
    let (mut world, table) = world(3, ConflictPolicy::Latest, keep_hints);
    let keys: Vec<_> = (0..100).map(named).collect();
    world.isolate(node(3));
    keys.iter().for_each(|key| write(&mut world, 1, table, key, "first"));
    for round in 0..10 {
        world.recover_all();
        world.run_us(1_500);
        world.isolate(node(3));
        for key in keys.iter().skip(round).step_by(7) {
            write(&mut world, 1 + round as u64 % 2, table, key, "second");
        }
    }
    world.recover_all();
    expect_delivered(&mut world, table, &keys);
    world.end();
}

#[test]
fn a_replica_that_does_not_answer_in_time_gets_a_hint() {
    let (mut world, table) = world(4, ConflictPolicy::Latest, keep_hints);
    // The connection stays open, but the replica does not answer.
    world.pause(node(3), 20_000);
    write(&mut world, 1, table, "k", "v");
    assert_eq!(counters(&world, node(1)).noted, 0);
    world.run_ms(12_000);
    assert_eq!(counters(&world, node(1)).noted, 1);
    world.run_ms(10_000);
    expect_delivered(&mut world, table, &["k"]);
    world.end();
}

#[test]
fn a_replica_that_answers_after_the_client_has_its_result_gets_no_hint() {
    let (mut world, table) = world(5, ConflictPolicy::Siblings, keep_hints);
    (0..100).map(named).for_each(|key| write(&mut world, 1, table, key, "v"));
    world.run_ms(20_000);
    for id in 1..=3 {
        assert_eq!(counters(&world, node(id)), HintCounters::default());
    }
    world.end();
}

#[test]
fn hints_that_are_too_old_or_too_many_are_dropped_and_counted() {
    fn few(config: &mut CoreConfig) {
        config.hint_bytes_max = 1_000;
        config.hint_age_ms_max = 5_000;
    }
    let (mut world, table) = world(6, ConflictPolicy::Latest, few);
    world.crash(node(3), false);
    (0..50).map(named).for_each(|key| write(&mut world, 1, table, key, "v"));
    world.run_ms(1_000);
    let counted = counters(&world, node(1));
    let kept = waiting(&mut world, node(1));
    assert!(kept > 0 && counted.full > 0, "{counted:?}");
    assert_eq!((counted.noted, counted.dropped()), (50, 50 - kept));
    world.run_ms(10_000);
    assert_eq!(waiting(&mut world, node(1)), 0);
    assert_eq!(counters(&world, node(1)).expired, kept);
    world.end();
}

#[test]
fn hints_of_a_dropped_table_are_dropped() {
    let (mut world, table) = world(7, ConflictPolicy::Latest, keep_hints);
    world.crash(node(3), false);
    (0..20).map(named).for_each(|key| write(&mut world, 1, table, key, "v"));
    world.run_ms(1_000);
    let change = TableChange::Drop { name: "t".to_owned() };
    world.ask(node(1), ChangeTables::new(change).within_ms(20_000));
    world.recover_all();
    world.run_ms(5_000);
    assert_eq!(waiting(&mut world, node(1)), 0);
    assert_eq!(counters(&world, node(1)).table_dropped, 20);
    world.end();
}

#[test]
fn a_draining_node_delivers_its_hints_even_if_clients_are_active() {
    let slow: fn(&mut CoreConfig) = |config| {
        keep_hints(config);
        config.repair_busy_bytes_per_second = 1;
    };
    let (mut world, table) = world(9, ConflictPolicy::Latest, slow);
    let keys: Vec<_> = (0..100).map(named).collect();
    world.isolate(node(3));
    let missed = "x".repeat(4_000);
    keys.iter().for_each(|key| write(&mut world, 1, table, key, &missed));
    let are_busy = |world: &mut World| {
        for _ in 0..10 {
            for id in 1..=3 {
                world.send_get(node(id), table, "other", Level::One);
            }
        }
        world.run_ms(100);
    };
    are_busy(&mut world);
    world.recover_all();
    (0..20).for_each(|_| are_busy(&mut world));
    assert!(
        world.core(node(1)).deliverable_hints() > 50,
        "delivery is slow while clients are active"
    );
    world.core_mut(node(1)).drain();
    (0..5).for_each(|_| are_busy(&mut world));
    assert_eq!(world.core(node(1)).deliverable_hints(), 0);
    for key in keys {
        let held = world.stored(node(1), table, key);
        assert_eq!(world.stored(node(3), table, key), held, "{key}");
    }
    world.end();
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn dropping_a_table_while_its_hints_are_delivered_closes_no_connection() {
    let mut delivered = 0;
    for seed in 0..60 {
        let (mut world, table) = world(seed, ConflictPolicy::Latest, keep_hints);
        let other = world.table("other", options(ConflictPolicy::Latest));
        world.crash(node(3), false);
        world.run_ms(10);
        let large = "x".repeat(100_000);
        for key in ["a", "b", "c", "d", "e", "f"] {
            write(&mut world, 1, table, key, &large);
            write(&mut world, 1, other, key, "stays");
        }
        world.run_ms(2_500);
        world.start(node(3));
        let delay_ms = world.random.below(3_000);
        world.run_ms(delay_ms);
        let change = TableChange::Drop { name: "t".to_owned() };
        world.ask(node(2), ChangeTables::new(change).within_ms(5_000));
        expect_delivered(&mut world, other, &["a", "b", "c", "d", "e", "f"]);
        let counters = counters(&world, node(1));
        assert_eq!(counters.noted, counters.delivered + counters.table_dropped, "seed {seed}");
        delivered += u64::from(counters.table_dropped < 6);
        world.end();
    }
    assert!(delivered > 0, "in some runs the table is dropped during the delivery");
}
