//! A node detects that its disk was wiped or replaced by an older copy, and does not count until it is refilled. A
//! crash is no such loss.

use std::collections::BTreeMap;

use quoit_protocol::FailureCode;
use quoit_ring::{ConflictPolicy, Level, NodeId, TableId, TableOptions};

use crate::record::{Decided, create, drop_table};
use crate::world::{POLICIES, Put, World, node, options, put, repair_often, values};

const KEYS: [&str; 6] = ["a", "b", "c", "d", "e", "f"];

fn world(seed: u64, nodes: u64, policy: ConflictPolicy) -> (World, TableId) {
    World::with(seed, nodes, repair_often).and_table(options(policy))
}

/// Writes all keys at a node.
fn write(world: &mut World, at: NodeId, table: TableId, value: &str) {
    for key in KEYS {
        world.put(at, table, put(key, value)).expect("a quorum is up");
    }
}

fn incarnations(world: &World) -> BTreeMap<NodeId, Option<u64>> {
    world.ids().into_iter().map(|id| (id, world.core(id).incarnation())).collect()
}

fn is_filled(world: &World, id: NodeId) -> bool {
    world.core(id).incarnation().is_some() && world.core(id).recovering().1 == 0
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn crashes_and_power_failures_do_not_look_like_a_loss() {
    for seed in 0..30 {
        let nodes = if seed % 3 == 0 { 5 } else { 3 };
        let (mut world, table) = world(seed, nodes, POLICIES[seed as usize % 2]);
        let before = incarnations(&world);
        assert!(before.values().all(Option::is_some));
        for round in 0..30 {
            for key in KEYS {
                let at = node(1 + world.random.below(nodes));
                if world.is_running(at) {
                    world.send_put(at, table, put(key, &format!("{round}")));
                }
            }
            let wait_us = world.random.below(1_500_000);
            world.run_us(wait_us);
            let all = world.random.below(5) == 0;
            let one = node(1 + world.random.below(nodes));
            let power = world.random.below(2) == 0;
            for id in world.ids().into_iter().filter(|id| all || *id == one) {
                if world.is_running(id) {
                    world.crash(id, power);
                }
            }
            if world.random.below(3) > 0 {
                world.recover_all();
            }
        }
        world.recover_all();
        world.run_ms(5_000);
        assert_eq!(incarnations(&world), before, "seed {seed}");
        for id in world.ids() {
            assert!(is_filled(&world, id), "seed {seed}: {id}");
        }
    }
}

#[test]
fn a_wiped_node_counts_for_no_request_until_it_is_refilled() {
    for policy in POLICIES {
        // Repair is switched off, so node 1 is not refilled.
        let (mut world, table) = World::with_table(1, 3, options(policy));
        world.isolate(node(3));
        write(&mut world, node(1), table, "kept");
        let before = world.core(node(1)).incarnation();
        world.wipe(node(1));
        world.isolate(node(2));
        world.recover_all();
        world.isolate(node(2));
        world.run_ms(3_000);
        // Only node 2 has the acknowledged writes, and it is cut off.
        assert!(!is_filled(&world, node(1)), "node 3 remembers more than the disk holds");
        for at in [1, 3] {
            for key in KEYS {
                let failure = world.get(node(at), table, key).expect_err("one of three counts");
                assert_eq!(failure.code, FailureCode::Unavailable);
            }
            let failure =
                world.scan(node(at), table, "a", b"", 5).expect_err("only one replica counts");
            assert_eq!(failure.code, FailureCode::Unavailable);
            let failure = world
                .put(node(at), table, put("g", "new"))
                .map(|_| ())
                .expect_err("only one counts");
            assert_ne!((failure.answered, failure.code), (2, FailureCode::Overloaded));
        }
        world.recover_all();
        world.run_ms(500);
        for key in KEYS {
            assert_eq!(values(&world.get(node(3), table, key).expect("two count")), ["kept"]);
        }
        let after = world.core(node(1)).incarnation();
        assert!(after > before, "{after:?}");
        let status = world.status(node(1));
        assert_eq!((status.replica_vnodes, status.recovering_vnodes), (8, 8));
        assert_eq!(Some(status.incarnation), after);
        assert!(status.problems.iter().any(|it| it.starts_with("recovering 8/8 vnodes")));
    }
}

#[test]
fn a_wiped_node_is_refilled_and_counts_again() {
    for policy in POLICIES {
        let (mut world, table) = world(2, 3, policy);
        write(&mut world, node(1), table, "kept");
        world.wipe(node(1));
        world.start(node(1));
        world.run_until("the node is refilled", |world| is_filled(world, node(1)));
        for key in KEYS {
            let got = world.get_at(node(1), table, key, Level::One).expect("the replica counts");
            assert_eq!(values(&got), ["kept"], "from its own disk");
        }
        assert_eq!(
            world.record(node(2)).incarnation(node(1)),
            world.core(node(1)).incarnation().expect("known")
        );
        // The next start does not detect the same loss again.
        let before = incarnations(&world);
        world.restart(node(1), true);
        world.run_ms(5_000);
        assert_eq!(incarnations(&world), before);
        assert!(is_filled(&world, node(1)));
        world.end();
    }
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_refill_continues_after_a_crash() {
    for seed in 0..20 {
        let (mut world, table) = world(seed, 3, POLICIES[seed as usize % 2]);
        write(&mut world, node(1), table, "kept");
        world.wipe(node(1));
        world.start(node(1));
        for _ in 0..6 {
            let wait_us = world.random.below(400_000);
            world.run_us(wait_us);
            let power = world.random.below(2) == 0;
            world.restart(node(1), power);
        }
        world.run_until("the node is refilled", |world| is_filled(world, node(1)));
        for key in KEYS {
            let got = world.get_at(node(1), table, key, Level::One).expect("the replica counts");
            assert_eq!(values(&got), ["kept"], "seed {seed}");
        }
    }
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn an_older_copy_of_a_disk_is_detected_and_refilled() {
    for (policy, restarts) in POLICIES.into_iter().flat_map(|it| [(it, false), (it, true)]) {
        let (mut world, table) = world(3, 3, policy);
        write(&mut world, node(1), table, "old");
        let copy = world.copy(node(1));
        if restarts {
            world.restart(node(1), true);
            world.run_ms(1_500);
        }
        world.isolate(node(3));
        for key in KEYS {
            let context = world.get(node(2), table, key).expect("two are up").context;
            world.put(node(2), table, Put { context, ..put(key, "new") }).expect("two are up");
        }
        // Pings report the lives to the peers.
        world.run_ms(3_000);
        let before = world.core(node(1)).incarnation();
        world.restore(node(1), &copy);
        world.isolate(node(2));
        world.recover_all();
        world.cut(node(1), node(3));
        world.run_ms(100);
        world.run_until("the node has detected the loss", |world| {
            world.core(node(1)).incarnation() > before
        });
        world.recover_all();
        world.run_until("the node is refilled", |world| is_filled(world, node(1)));
        for key in KEYS {
            let got = world.get_at(node(1), table, key, Level::One).expect("the replica counts");
            assert_eq!(values(&got), ["new"]);
        }
    }
}

#[test]
fn a_copy_that_lacks_a_single_write_is_detected_whoever_has_coordinated_it() {
    for policy in [ConflictPolicy::Latest, ConflictPolicy::Register] {
        let (mut world, table) = world(3, 3, policy);
        world.crash(node(3), false);
        for (coordinator, copied) in [(1, 2), (2, 2)] {
            world.run_ms(1_300);
            let (before, copy) = (world.core(node(copied)).incarnation(), world.copy(node(copied)));
            world.put(node(coordinator), table, put("k", "new")).expect("two are up");
            // The coordinator's own commit is reported after its answer to the client.
            world.run_ms(5);
            world.restore(node(copied), &copy);
            world.start(node(copied));
            world.run_until("it has ended its check", |world| {
                world.core(node(copied)).incarnation().is_some()
            });
            assert!(world.core(node(copied)).incarnation() > before, "{policy:?} at {coordinator}");
            world.start(node(3));
            world.run_until("the node is refilled", |world| is_filled(world, node(copied)));
            world.crash(node(3), false);
        }
    }
}

#[test]
fn an_older_copy_that_was_started_several_times_alone_is_still_detected() {
    let (mut world, table) = world(4, 3, ConflictPolicy::Latest);
    let copy = world.copy(node(1));
    write(&mut world, node(1), table, "new");
    world.run_ms(3_000);
    let before = world.core(node(1)).incarnation();
    world.restore(node(1), &copy);
    world.isolate(node(1));
    for _ in 0..5 {
        world.start(node(1));
        world.run_ms(20_000);
        assert_eq!(world.core(node(1)).incarnation(), None);
        world.crash(node(1), true);
    }
    world.recover_all();
    world.run_until("the node has detected the loss", |world| {
        world.core(node(1)).incarnation() > before
    });
    world.run_until("the node is refilled", |world| is_filled(world, node(1)));
}

#[test]
fn peers_remember_the_lives_of_others_after_a_restart() {
    let (mut world, table) = world(5, 3, ConflictPolicy::Latest);
    write(&mut world, node(1), table, "kept");
    let before = world.core(node(1)).incarnation();
    world.run_ms(1_000);
    for id in world.ids() {
        world.crash(id, true);
    }
    world.wipe(node(1));
    world.recover_all();
    world.run_until("the node has detected the loss", |world| {
        world.core(node(1)).incarnation() > before
    });
    world.run_until("the node is refilled", |world| is_filled(world, node(1)));
    assert_eq!(world.read(node(1), table, "a"), ["kept"]);
}

#[test]
fn if_all_replicas_are_lost_an_operator_must_accept_the_loss() {
    let (mut world, table) = world(6, 3, ConflictPolicy::Latest);
    write(&mut world, node(1), table, "kept");
    for id in [1, 2].map(node) {
        world.wipe(id);
        world.start(id);
        world.run_ms(100);
    }
    world.run_ms(20_000);
    for id in [1, 2].map(node) {
        assert_eq!(world.core(id).recovering(), (8, 8), "each of them needs the other");
    }
    world.accept_loss(node(1));
    world.run_until("the second is filled by the first", |world| {
        [1, 2].into_iter().all(|id| is_filled(world, node(id)))
    });
    assert_eq!(world.read(node(1), table, "a"), ["kept"], "it was filled by the third meanwhile");
}

#[test]
fn data_without_another_replica_is_unknown_until_the_loss_is_accepted() {
    let mut world = World::with(8, 3, repair_often);
    world.form();
    let one = TableOptions { replication: 1, ..options(ConflictPolicy::Latest) };
    let (one, three) =
        (world.table("one", one), world.table("three", options(ConflictPolicy::Latest)));
    for table in [one, three] {
        write(&mut world, node(1), table, "acknowledged");
    }
    world.wipe(node(1));
    world.start(node(1));
    let record = world.record(node(2)).clone();
    let own = record.vnodes.all().filter(|vnode| record.is_primary(node(1), *vnode, 1)).count();
    let is_left = |world: &World| world.core(node(1)).recovering().1 == u32::try_from(own).unwrap();
    world.run_until("the others are filled", is_left);
    world.run_ms(10_000);
    assert!(own > 0 && is_left(&world));
    let lost: Vec<&str> = KEYS
        .into_iter()
        .filter(|key| record.is_primary(node(1), world.head(node(2), one, key.as_bytes()).vnode, 1))
        .collect();
    assert!(!lost.is_empty());
    for key in &lost {
        let failure = world.get(node(2), one, key).expect_err("the replica may have lost the key");
        assert_eq!(failure.code, FailureCode::Unavailable);
    }
    world.accept_loss(node(1));
    world.run_until("the replica counts", |world| is_filled(world, node(1)));
    for key in KEYS {
        let expected: &[&str] = if lost.contains(&key) { &[] } else { &["acknowledged"] };
        assert_eq!(world.read(node(2), one, key), expected);
        assert_eq!(world.read(node(2), three, key), ["acknowledged"]);
    }
}

/// Runs with crashes and cuts while records are decided. One voter loses its disk or gets an older copy of it.
#[track_caller]
fn check_records(seeds: std::ops::Range<u64>) {
    let (mut losses, least) = (0, seeds.clone().count() / 2);
    for seed in seeds {
        let nodes = if seed % 3 == 0 { 5 } else { 3 };
        let mut world = World::new(seed, nodes);
        world.set_delay_us(if seed % 2 == 0 { 2_000 } else { 60_000 });
        world.form();
        world.run_ms(2_000);
        world.seen = Some(Vec::new());
        let mut decided = Decided::default();
        // Only one voter loses its disk.
        let loser = node(1 + world.random.below(nodes.min(3)));
        let copy = world.copy(loser);
        for round in 0..30 {
            let step_ms = world.random.below(300);
            world.run_ms(step_ms);
            match world.random.below(8) {
                0 => world.wipe(loser),
                1 if seed % 4 == 0 => world.restore(loser, &copy),
                2 => world.recover_all(),
                3 => world.isolate(loser),
                4 => {
                    let one = node(1 + world.random.below(nodes));
                    world.cut(one, loser);
                }
                5 => {
                    let one = node(1 + world.random.below(nodes));
                    let power = world.random.below(2) == 0;
                    if world.is_running(one) && one != loser {
                        world.crash(one, power);
                    }
                }
                _ => {}
            }
            if !world.is_running(loser) {
                world.start(loser);
            }
            for id in world.ids() {
                if world.is_running(id) && world.random.below(4) == 0 {
                    world.send(id, create(&format!("t{}", round % 3)));
                    world.send(id, drop_table(&format!("t{}", round % 2)));
                }
            }
            decided.look(&mut world);
        }
        world.recover_all();
        world.run_ms(25_000);
        decided.look(&mut world);
        let records: Vec<_> = world.ids().iter().map(|id| world.record(*id).clone()).collect();
        assert!(records.windows(2).all(|pair| pair[0] == pair[1]), "seed {seed}: all agree");
        losses += usize::from(records[0].incarnation(loser) > 0);
    }
    assert!(losses > least, "{losses} losses were found out");
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_voter_that_lost_its_votes_does_not_cause_two_records_of_one_version() {
    check_records(0..50);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_voter_that_lost_its_votes_causes_no_second_record_in_many_runs() {
    check_records(50..300);
}

#[test]
fn an_unconfirmed_node_names_the_members_that_it_waits_for() {
    let (mut world, _) = world(8, 3, ConflictPolicy::Latest);
    world.crash(node(1), false);
    world.isolate(node(1));
    world.start(node(1));
    world.run_ms(2_000);
    let status = world.status(node(1));
    assert_eq!(status.state, "starting");
    let problem = "0 of the 2 other members have said what they remember of it, and 1 must";
    let waits = status.problems.iter().find(|it| it.contains(problem));
    let places = "the cluster record has n2 at ";
    assert!(waits.is_some_and(|it| it.contains(places)), "{:?}", status.problems);
}

#[test]
fn the_status_names_running_nodes_that_have_the_same_id() {
    let (mut world, _) = world(8, 3, ConflictPolicy::Latest);
    world.run_ms(1_000);
    let address = |port: u16| ([10, 0, 0, 1], port).into();
    for (addresses, is_named) in [(vec![address(7201), address(7301)], true), (Vec::new(), false)] {
        world.core_mut(node(1)).set_shared_id(node(2), addresses);
        let problems = world.status(node(1)).problems;
        let names = |it: &String| it.contains("the id n2 (10.0.0.1:7201, 10.0.0.1:7301)");
        assert_eq!(problems.iter().any(names), is_named, "{problems:?}");
    }
}
