//! Refilling: a replica that has lost writes counts again only after it has merged the data of enough other replicas.

use quoit_protocol::members::{ChangeMembers, MembersChange};
use quoit_protocol::{AskLosses, ClientResponse};
use quoit_ring::{ConflictPolicy, Level, TableId, TableOptions};

use crate::world::{POLICIES, Put, World, named, node, options, put, repair_often, values};

fn world(seed: u64, options: TableOptions) -> (World, TableId) {
    World::with(seed, 3, repair_often).and_table(options)
}

/// Restarts a node with a store that has lost an unknown set of writes.
fn lose(world: &mut World, id: u64) {
    world.distrust(node(id));
    world.restart(node(id), true);
    assert_eq!(world.distrusted(node(id)), 8);
}

#[test]
fn a_replica_that_has_lost_writes_is_refilled_and_counts_again() {
    for policy in POLICIES {
        let (mut world, table) = world(1, options(policy));
        for key in ["a", "b", "c"] {
            world.put(node(1), table, put(key, "v")).expect("all are up");
        }
        world.run_ms(100);
        lose(&mut world, 3);
        // Until the node is refilled, it does not even know which keys are absent. The other replicas answer.
        assert_eq!(world.stored(node(3), table, "a"), None);
        assert_eq!(world.stored(node(3), table, "never written"), None);
        assert_eq!(world.read(node(3), table, "a"), ["v"]);
        world.run_ms(15_000);
        assert_eq!(world.distrusted(node(3)), 0);
        for key in ["a", "b", "c"] {
            assert_eq!(world.stored(node(3), table, key), world.stored(node(1), table, key));
        }
        assert!(world.stored(node(3), table, "never written").is_some_and(|set| set.is_empty()));
        // The node still counts after a restart.
        world.crash(node(3), true);
        world.recover_all();
        assert_eq!(world.distrusted(node(3)), 0);
        world.end();
    }
}

#[test]
fn a_replica_that_gave_up_a_part_of_its_tables_is_refilled_while_it_runs() {
    for policy in POLICIES {
        let (mut world, table) = world(7, options(policy));
        for key in ["a", "b", "c"] {
            world.put(node(1), table, put(key, "v")).expect("all are up");
        }
        world.run_ms(100);
        world.give_up(node(3), table, "a");
        assert_eq!(world.distrusted(node(3)), 1);
        assert_eq!(world.stored(node(3), table, "a"), None);
        assert_eq!(world.read(node(3), table, "a"), ["v"]);
        world.run_ms(15_000);
        assert_eq!(world.distrusted(node(3)), 0);
        assert_eq!(world.stored(node(3), table, "a"), world.stored(node(1), table, "a"));
        world.end();
    }
}

#[test]
fn a_refill_from_one_replica_is_not_enough_if_two_acknowledge_writes() {
    for policy in POLICIES {
        let (mut world, table) = world(2, options(policy));
        // Only nodes 2 and 3 have this write.
        world.isolate(node(1));
        world.put(node(3), table, put("k", "v")).expect("two are up");
        world.recover_all();
        world.crash(node(2), true);
        lose(&mut world, 3);
        world.run_ms(30_000);
        assert_eq!(world.distrusted(node(3)), 8, "node 1 alone does not know what was lost");
        let got = world.get_at(node(3), table, "k", Level::One);
        assert!(got.is_err() || got.is_ok_and(|got| got.answered == 1));
        world.recover_all();
        world.run_ms(20_000);
        assert_eq!(world.distrusted(node(3)), 0);
        assert_eq!(world.read(node(3), table, "k"), ["v"]);
        world.end();
    }
}

/// Even if all replicas must acknowledge a write, a quorum read may return a value that only a majority has.
#[test]
fn quorum_reads_do_not_go_back_after_a_refill() {
    let all = TableOptions { write_level: Level::All, ..options(ConflictPolicy::Latest) };
    let (mut world, table) = World::with(3, 5, repair_often).and_table(all);
    world.put(node(1), table, put("k", "old")).expect("all are up");
    let [behind, ahead, lost] = world.primaries(table, "k")[..] else { panic!("three replicas") };
    world.pause(behind, 60_000);
    let unknown = world.put(ahead, table, put("k", "new")).map(|_| ()).expect_err("one is silent");
    assert!(unknown.unknown);
    assert_eq!(world.read(ahead, table, "k"), ["new"]);
    world.crash(ahead, true);
    world.crash(behind, true);
    world.wipe(lost);
    world.start(behind);
    world.start(lost);
    world.run_ms(20_000);
    let got = world.get_at(behind, table, "k", Level::Quorum).map(|got| values(&got));
    assert!(got.is_err(), "only one that missed it counts: {got:?}");
    world.recover_all();
    world.run_ms(20_000);
    assert_eq!(world.read(behind, table, "k"), ["new"]);
    world.end();
}

#[test]
fn a_table_without_other_replicas_does_not_delay_the_refill_of_other_tables() {
    const KEYS: [&str; 10] = ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j"];
    let (mut world, table) = world(5, options(ConflictPolicy::Latest));
    let one = TableOptions { replication: 1, ..options(ConflictPolicy::Latest) };
    let alone = world.table("alone", one);
    for key in KEYS {
        let all = Put { level: Some(Level::All), ..put(key, "v") };
        world.put(node(1), table, all).expect("all are up");
    }
    world.wipe(node(3));
    world.recover_all();
    world.run_ms(30_000);
    assert_eq!(world.distrusted(node(3)), 0);
    let only_here: Vec<&str> =
        KEYS.into_iter().filter(|key| world.primaries(alone, key) == [node(3)]).collect();
    assert!(!only_here.is_empty());
    // After a restart, the refilled tables still count, and the lost one still does not.
    world.crash(node(3), true);
    world.crash(node(1), true);
    world.start(node(3));
    world.run_ms(2_000);
    for key in KEYS {
        assert_eq!(world.read(node(2), table, key), ["v"]);
    }
    for key in &only_here {
        assert_eq!(world.stored(node(3), alone, key), None, "the key may be lost");
        world.put(node(2), alone, put(key, "v")).expect_err("no replica knows the key");
    }
    world.recover_all();
    let status = world.status(node(3));
    let problems = status.problems.join("; ");
    let expected = "such as alone, wait for `quoit repair accept-loss --node n3 --all`";
    assert!(problems.contains(expected), "{problems}");
    world.accept_loss(node(3));
    world.run_ms(1_000);
    for key in only_here {
        world.put(node(2), alone, put(key, "v")).expect("the loss was accepted");
    }
    world.end();
}

#[test]
fn a_table_without_other_replicas_distrusts_only_the_lost_keys() {
    const KEYS: [&str; 17] =
        ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j", "k", "l", "m", "n", "o", "p", "q"];
    let (mut world, _) = world(8, options(ConflictPolicy::Latest));
    let one = TableOptions { replication: 1, ..options(ConflictPolicy::Latest) };
    let alone = world.table("alone", one);
    let record = world.record(node(1));
    let vnode_of = |key: &str| record.vnodes.vnode_of(record.token(key.as_bytes()));
    let keys_of = |vnode| -> Vec<&'static str> {
        KEYS.into_iter().filter(|key| vnode_of(key) == vnode).collect()
    };
    let together = record.vnodes.all().map(keys_of).find(|keys| keys.len() >= 3);
    let together = together.expect("17 keys lie in 8 virtual nodes");
    let [lost, kept, new] = together[..3] else { panic!("three keys") };
    let holder = world.primaries(alone, lost)[0];
    for key in [lost, kept] {
        world.put(holder, alone, put(key, "v")).expect("it is up");
    }
    world.give_up(holder, alone, lost);
    world.run_ms(15_000);
    assert_eq!(world.stored(holder, alone, lost), None, "the key may be lost");
    world.put(holder, alone, put(lost, "no")).expect_err("no replica knows the key");
    assert_eq!(world.read(holder, alone, kept), ["v"]);
    world.put(holder, alone, put(new, "v")).expect("nothing was lost there");
    assert_eq!(world.read(holder, alone, new), ["v"]);
    world.accept_loss(holder);
    world.run_ms(1_000);
    world.put(holder, alone, put(lost, "v")).expect("the loss was accepted");
    world.end();
}

#[test]
fn an_accepted_loss_deletes_a_damaged_key_that_only_a_request_has_found() {
    for policy in [ConflictPolicy::Siblings, ConflictPolicy::Latest, ConflictPolicy::Register] {
        let (mut world, alone) = world(8, TableOptions { replication: 1, ..options(policy) });
        let holder = world.primaries(alone, "lost")[0];
        world.put(holder, alone, put("lost", "v")).expect("it is up");
        world.damage(holder, alone, "lost");
        world.get(holder, alone, "lost").expect_err("the key is damaged");
        world.run_ms(10);
        world.accept_loss(holder);
        world.run_ms(1_000);
        assert_eq!(world.read(holder, alone, "lost"), [""; 0], "{policy:?}");
        world.end();
    }
}

#[test]
fn two_replicas_that_have_lost_writes_do_not_refill_each_other() {
    let (mut world, table) = world(4, options(ConflictPolicy::Siblings));
    world.put(node(1), table, put("k", "v")).expect("all are up");
    world.run_ms(100);
    for id in [2, 3] {
        world.distrust(node(id));
        world.crash(node(id), true);
    }
    world.start(node(2));
    world.start(node(3));
    world.run_ms(30_000);
    assert_eq!((world.distrusted(node(2)), world.distrusted(node(3))), (8, 8));
    world.end();
}

/// Damages a key at some of its three replicas, and lets these find that out.
fn with_damage(policy: ConflictPolicy, damaged: &[u64]) -> (World, TableId) {
    let (mut world, table) = world(4, options(policy));
    for key in ["k", "other"] {
        world.put(node(1), table, put(key, "v")).expect("all are up");
    }
    world.run_ms(100);
    damaged.iter().for_each(|id| world.damage(node(*id), table, "k"));
    damaged.iter().for_each(|id| drop(world.get(node(*id), table, "k")));
    world.run_ms(10_000);
    let advice = format!("`quoit repair accept-loss --node n{} --all`", damaged[0]);
    assert!(world.status(node(damaged[0])).problems.join("; ").contains(&advice), "{policy}");
    (world, table)
}

#[test]
fn a_key_with_one_intact_copy_is_rebuilt_at_any_time_after_its_loss_was_accepted() {
    for policy in [ConflictPolicy::Siblings, ConflictPolicy::Latest, ConflictPolicy::Register] {
        let (mut world, table) = with_damage(policy, &[1, 2]);
        let ClientResponse::Losses(found) = world.ask(node(1), AskLosses { vnode: None }) else {
            panic!("no report")
        };
        world.crash(node(3), false);
        let change = MembersChange::AcceptLoss(found.losses);
        world.ask(node(1), ChangeMembers { change, deadline_ms: 5_000 });
        // The restart empties the list of damaged keys.
        world.crash(node(1), false);
        world.start(node(1));
        world.run_ms(60_000);
        assert_eq!(world.stored(node(1), table, "k"), None, "the intact copy is only away");
        world.start(node(3));
        world.run_until("the loss has ended", |it| it.record(node(1)).layout().losses.is_empty());
        world.run_ms(5_000);
        for id in [1, 2] {
            assert!(
                world.stored(node(id), table, "k").is_some_and(|it| !it.is_empty()),
                "{policy}"
            );
        }
        world.crash(node(3), false);
        assert_eq!(world.read(node(1), table, "k"), ["v"], "{policy}");
        world.end();
    }
}

/// Lets all nodes find the damage of the key, and then accepts each loss that a node reports, until none is left.
fn give_up_damage(world: &mut World, table: TableId) {
    world.ids().into_iter().for_each(|id| drop(world.get(id, table, "k")));
    world.run_ms(10_000);
    let mut accepted = 0;
    for _ in 0..20 {
        for id in world.ids() {
            if world.status(id).problems.concat().contains("accept-loss") {
                world.accept_loss(id);
                accepted += 1;
            }
            world.run_ms(1_000);
        }
    }
    assert!(accepted > 0);
    for id in world.ids() {
        assert_eq!(world.status(id).scrub.waiting, 0, "{id}");
        assert_eq!(world.record(id).layout().losses, []);
    }
}

/// A cluster in which each node is a replica of the key `k`, which has a value that is stored out of line.
fn with_long_value(policy: ConflictPolicy, replication: u8) -> (World, TableId) {
    let world = World::with(1, replication.into(), |config| {
        repair_often(config);
        config.scrub_period_ms = 5_000;
    });
    let (mut world, table) = world.and_table(TableOptions { replication, ..options(policy) });
    world.put(node(1), table, put("k", &"long ".repeat(20_000))).expect("all are up");
    world.run_ms(1_000);
    (world, table)
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_value_that_all_replicas_have_lost_is_given_up_without_its_intact_siblings() {
    for policy in [ConflictPolicy::Siblings, ConflictPolicy::Latest, ConflictPolicy::Register] {
        for replicas in [1, 3, 11] {
            println!("{policy} with {replicas} replicas");
            let (mut world, table) = with_long_value(policy, replicas);
            world.ids().into_iter().for_each(|id| world.damage_value(id, table, "k"));
            let kept = Vec::from_iter((policy == ConflictPolicy::Siblings).then_some("later"));
            for value in &kept {
                world.put(node(1), table, put("k", value)).expect("it needs no other value");
            }
            // Its write may be under way to other replicas until then.
            world.run_ms(200_000);
            give_up_damage(&mut world, table);
            assert_eq!(world.read(node(1), table, "k"), kept);
            world.end();
        }
    }
}

/// A further dot of the same actor would claim the earlier ones, and so erase their values at the other replicas.
#[test]
fn a_replica_that_gives_up_a_key_writes_as_another_actor() {
    let (mut world, table) = with_damage(ConflictPolicy::Siblings, &[1, 2, 3]);
    let vnode = world.vnode_of("k");
    let beside = (0..).map(named).find(|it| world.vnode_of(it) == vnode).expect("endless");
    let before = world.put(node(1), table, put(beside, "w")).expect("it is intact").dot;
    world.accept_loss(node(1));
    world.run_ms(3_000);
    let after = world.put(node(1), table, put(beside, "x")).expect("it is intact").dot;
    assert_ne!(before.0, after.0);
}

#[test]
fn a_key_without_an_intact_copy_is_absent_only_after_its_loss_was_accepted() {
    for policy in [ConflictPolicy::Siblings, ConflictPolicy::Latest, ConflictPolicy::Register] {
        let (mut world, table) = with_damage(policy, &[1, 2, 3]);
        world.get(node(1), table, "k").expect_err("no replica can read it");
        for id in 1..=3 {
            world.accept_loss(node(id));
            world.run_ms(3_000);
        }
        assert_eq!(world.read(node(1), table, "k"), [""; 0], "{policy}");
        assert_eq!(world.read(node(1), table, "other"), ["v"]);
        assert_eq!(world.record(node(1)).layout().losses, []);
        world.end();
    }
}
