//! Incomplete keys: a replica never treats them as absent, and they are rebuilt from the other replicas.

use quoit_protocol::FailureCode;
use quoit_ring::{ConflictPolicy, Level, TableOptions};

use crate::world::{POLICIES, Put, World, key, node, options, put, values};

#[test]
fn a_damaged_key_is_read_from_the_others_and_rebuilt() {
    for policy in POLICIES {
        for damaged in [node(1), node(2)] {
            let (mut world, table) = World::with_table(1, 3, options(policy));
            let all = Put { level: Some(Level::All), ..put("k", "v") };
            world.put(node(1), table, all).expect("all are up");
            let before = world.stored(damaged, table, "k");
            world.damage(damaged, table, "k");
            assert_eq!(world.stored(damaged, table, "k"), None);
            for _ in 0..3 {
                assert_eq!(world.read(node(1), table, "k"), ["v"]);
            }
            world.run_ms(1_000);
            assert_eq!(
                world.stored(damaged, table, "k"),
                before,
                "the key is rebuilt on {damaged}"
            );
            world.end();
        }
    }
}

#[test]
fn a_read_at_level_one_also_starts_a_rebuild() {
    for policy in POLICIES {
        let weak = TableOptions { read_level: Level::One, ..options(policy) };
        let (mut world, table) = World::with_table(2, 3, weak);
        let all = Put { level: Some(Level::All), ..put("k", "v") };
        world.put(node(1), table, all).expect("all are up");
        world.damage(node(1), table, "k");
        let request = world.send_get(node(1), table, "k", Level::One);
        assert_eq!(values(&world.got(request).expect("another one answers")), ["v"]);
        world.run_ms(1_000);
        assert!(world.stored(node(1), table, "k").is_some(), "{policy}");
        world.end();
    }
}

#[test]
fn a_failed_read_at_level_all_starts_a_rebuild() {
    let (mut world, table) = World::with_table(3, 3, options(ConflictPolicy::Latest));
    let all = Put { level: Some(Level::All), ..put("k", "v") };
    world.put(node(1), table, all).expect("all are up");
    world.damage(node(3), table, "k");
    world.get_at(node(1), table, "k", Level::All).expect_err("the key is incomplete on one");
    world.run_ms(1_000);
    let request = world.send_get(node(1), table, "k", Level::All);
    assert_eq!(values(&world.got(request).expect("it was rebuilt")), ["v"]);
    world.end();
}

#[test]
fn a_scan_starts_the_rebuild_of_a_damaged_key_on_any_replica() {
    for damaged in [1, 2, 3].map(node) {
        let (mut world, table) = World::with_table(4, 3, options(ConflictPolicy::Latest));
        let all = Put { level: Some(Level::All), ..put("k", "v") };
        world.put(node(1), table, all).expect("all are up");
        world.damage(damaged, table, "k");
        // Like a damaged block, the damage hides which key was there. A merge into the key makes it visible again,
        // and marks it as incomplete.
        for _ in 0..6 {
            let _ = world.put(node(2), table, put("k", "w"));
            let page = world.scan(node(1), table, "k", b"", 10).expect("two hold it whole");
            assert_eq!(page.items.len(), 1);
            world.run_ms(200);
        }
        assert!(world.stored(damaged, table, "k").is_some(), "{damaged}");
        assert_eq!(world.export(node(2), table, 10), [key("k")]);
        world.end();
    }
}

#[test]
fn a_replica_that_lost_a_key_does_not_coordinate_it_before_it_is_rebuilt() {
    let (mut world, table) = World::with_table(5, 3, options(ConflictPolicy::Siblings));
    let all = Put { level: Some(Level::All), ..put("k", "v") };
    world.put(node(1), table, all).expect("all are up");
    world.damage(node(1), table, "k");
    let failure = world.put(node(1), table, put("k", "w")).expect_err("it does not know the key");
    assert_eq!((failure.code, failure.unknown), (FailureCode::NotServing, false));
    world.run_ms(500);
    world.put(node(1), table, put("k", "w")).expect("rebuilt meanwhile");
    assert_eq!(world.read(node(2), table, "k"), ["v", "w"]);
    world.end();
}

/// A peer may have a dot that this replica has lost. A new dot of the same actor would claim that this replica knows
/// it.
#[test]
fn a_node_uses_a_new_actor_after_it_has_rebuilt_a_key() {
    let (mut world, table) = World::with_table(6, 3, options(ConflictPolicy::Siblings));
    world.put(node(1), table, put("k", "a")).expect("all are up");
    world.run_ms(100);
    world.damage(node(1), table, "k");
    world.read(node(1), table, "k");
    world.run_ms(500);
    world.put(node(1), table, put("k", "b")).expect("rebuilt meanwhile");
    let stored = world.stored(node(1), table, "k").expect("readable");
    assert_eq!(stored.vector().entries().len(), 2);
}

/// A replica that has lost a later write would accept an earlier dot as the greatest, so its answer must not count.
#[test]
fn a_replica_that_lost_a_key_does_not_decide_the_order_of_writes() {
    let (mut world, table) = World::with_table(7, 3, options(ConflictPolicy::Latest));
    world.cut(node(1), node(3));
    world.skew(node(1), 400_000);
    world.run_ms(3_000);
    world.put(node(1), table, put("k", "first")).expect("nodes 1 and 2 are a quorum");
    world.isolate(node(1));
    world.damage(node(2), table, "k");
    world.run_ms(100);
    // Nodes 2 and 3 do not know the first write, whose dot is minutes ahead.
    let second = world.put(node(3), table, put("k", "second"));
    assert!(second.is_err_and(|failure| failure.unknown), "nobody knows whether it is the latest");
    world.skew(node(1), 0);
    world.recover_all();
    world.run_ms(3_000);
    world.put(node(3), table, put("k", "third")).expect("all are up");
    assert_eq!(world.read(node(1), table, "k"), ["third"]);
    world.end();
}

#[test]
fn a_key_of_a_table_with_write_level_one_is_rebuilt_from_all_other_replicas() {
    let weak = TableOptions { write_level: Level::One, ..options(ConflictPolicy::Latest) };
    let (mut world, table) = World::with_table(8, 3, weak);
    let all = Put { level: Some(Level::All), ..put("k", "v") };
    world.put(node(1), table, all).expect("all are up");
    world.damage(node(1), table, "k");
    assert_eq!(world.read(node(1), table, "k"), ["v"]);
    world.run_ms(500);
    assert!(world.stored(node(1), table, "k").is_some());
}

#[test]
fn rebuilds_that_cannot_succeed_end_and_do_not_pile_up() {
    let (mut world, table) = World::with_table(9, 3, options(ConflictPolicy::Siblings));
    let all = Put { level: Some(Level::All), ..put("k", "v") };
    world.put(node(1), table, all).expect("all are up");
    world.damage(node(1), table, "k");
    world.crash(node(2), false);
    world.run_ms(10);
    for _ in 0..200 {
        let _ = world.get(node(1), table, "k").expect_err("only one of three holds it whole");
    }
    assert!(world.core(node(1)).operation_count() <= 64);
    world.end();
}

/// Otherwise the replica would report an acknowledged write as absent.
#[test]
fn a_key_is_not_rebuilt_from_too_few_replicas_to_have_every_acknowledged_write() {
    let weak = TableOptions { read_level: Level::One, ..options(ConflictPolicy::Latest) };
    let (mut world, table) = World::with_table(10, 3, weak);
    world.isolate(node(3));
    world.run_ms(10);
    world.put(node(1), table, put("k", "v")).expect("nodes 1 and 2 are a quorum");
    world.recover_all();
    world.run_ms(10);
    world.damage(node(1), table, "k");
    world.crash(node(2), false);
    world.run_ms(10);
    let request = world.send_get(node(1), table, "k", Level::One);
    assert_eq!(values(&world.got(request).expect("node 3 answers")), [""; 0]);
    world.run_ms(1_000);
    world.get(node(1), table, "k").expect_err("node 3 alone holds the key whole");
    world.start(node(2));
    world.run_ms(1_000);
    assert_eq!(world.read(node(1), table, "k"), ["v"]);
    world.end();
}

/// The rebuild of a damaged value and a later write may be in one batch of the log.
#[test]
fn an_acknowledged_write_survives_the_rebuild_of_an_earlier_value() {
    let long = |letter: &str| letter.repeat(100_000);
    for seed in 0..20 {
        let (mut world, table) = World::with_table(seed, 3, options(ConflictPolicy::Siblings));
        let all = Put { level: Some(Level::All), ..put("k", &long("a")) };
        world.put(node(2), table, all).expect("all are up");
        world.run_ms(500);
        world.damage_value(node(1), table, "k");
        // Messages from node 2 do not reach node 3, and the disk of node 1 is slow.
        world.cut(node(2), node(3));
        world.machine_mut(node(1)).layout.sync_us = 20_000;
        world.run_ms(5);
        let filler = Put { level: Some(Level::One), ..put("j", "x") };
        let filler = world.send_put(node(1), table, filler);
        let read = world.send_get(node(1), table, "k", Level::Quorum);
        let delay = world.random.below(5_000);
        world.run_us(delay);
        let write = world.send_put(node(2), table, put("k", &long("b")));
        let written = world.written(write);
        let _ = (world.got(read), world.written(filler));
        if written.is_err() {
            continue;
        }
        world.isolate(node(2));
        world.run_ms(10);
        if let Ok(got) = world.get(node(1), table, "k") {
            let letters: Vec<char> =
                values(&got).iter().filter_map(|value| value.chars().next()).collect();
            assert_eq!(letters, ['a', 'b'], "seed {seed}");
        }
    }
}

#[test]
fn a_damaged_block_is_given_up_only_while_the_other_replicas_can_replace_it() {
    for policy in POLICIES {
        let (mut world, table) = World::with_table(9, 3, options(policy));
        world.put(node(1), table, put("k", "v")).expect("all are up");
        let waits_until_agreed = |world: &mut World| {
            (0..20).any(|_| {
                world.run_ms(1_000);
                world.may_give_up(node(1), table, "k")
            })
        };
        assert!(!world.may_give_up(node(1), table, "k"), "nothing was compared yet");
        assert!(waits_until_agreed(&mut world));
        // The next block needs new comparisons.
        assert!(!world.may_give_up(node(1), table, "k"));
        world.crash(node(3), false);
        assert!(!waits_until_agreed(&mut world));
        world.recover_all();
        assert!((0..3).any(|_| waits_until_agreed(&mut world)));
        world.end();
    }
}

/// Each would wait for the other to refill it, until an operator accepts a loss.
#[test]
fn replicas_never_give_up_blocks_of_one_virtual_node_together() {
    // The pause between the questions of two nodes, and the time that a node takes to cut its block out.
    for (apart_ms, cutting_s) in [(0, 0), (300, 0), (0, 12)] {
        let (mut world, table) = World::with_table(11, 3, options(ConflictPolicy::Latest));
        world.put(node(1), table, put("k", "v")).expect("all are up");
        let mut waiting = world.ids();
        let mut cutting = None;
        for second in 0..150 {
            for id in waiting.clone() {
                if world.may_give_up(id, table, "k") {
                    assert_eq!(cutting.replace((id, second + cutting_s)), None, "{id} agrees too");
                    assert!(world.ids().into_iter().all(|it| world.distrusted(it) == 0));
                    waiting.retain(|it| *it != id);
                }
                world.run_ms(apart_ms);
            }
            if let Some((id, _)) = cutting.take_if(|(_, at)| *at == second) {
                world.give_up(id, table, "k");
            }
            world.run_ms(1_000 - 3 * apart_ms);
            if waiting.is_empty() && cutting.is_none() {
                break;
            }
        }
        assert_eq!(waiting, [], "each replica gets its turn");
        world.run_ms(3_000);
        let request = world.send_get(node(1), table, "k", Level::All);
        assert_eq!(values(&world.got(request).expect("all are refilled")), ["v"]);
    }
}

/// It refuses all ballots up to its lease then. If it missed states, repair would write them again, and their contexts would not fit.
#[test]
fn a_replica_that_has_given_up_a_block_goes_on_accepting_states() {
    let (mut world, table) = World::with_table(1, 3, options(ConflictPolicy::Register));
    world.put(node(1), table, put("lost", "v")).expect("all are up");
    let [coordinator, _, replica] = world.coordinators(table, b"k")[..] else { panic!("N is 3") };
    world.run_ms(100);
    world.damage(replica, table, "lost");
    world.give_up(replica, table, "lost");
    world.run_ms(2_500);
    world.put(coordinator, table, put("k", "v")).expect("all are up");
    world.run_ms(100);
    assert_eq!(world.stored(replica, table, "k"), world.stored(coordinator, table, "k"));
}
