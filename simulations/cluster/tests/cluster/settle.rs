//! Settled time: deleted data is garbage-collected after every replica has seen the deletion, and not before.

use quoit_core::peer::{AskPromise, MergeAnswer, PeerHead, PeerMessage, Promised, Refusal, Settle};
use quoit_core::{CoreConfig, Effect};
use quoit_ring::{
    ConflictPolicy, Epoch, HybridTime, Level, NodeId, TableId, TableOptions, VnodeIndex, WallTime,
};
use quoit_storage::codec;
use quoit_storage::version::{BUCKET_MS_BITS, SiblingSet};

use crate::record::drop_table;
use crate::world::{POLICIES, Put, World, delete, merge_of, node, options, put, repair_seldom};

const MINUTE_MS: u64 = 60_000;
/// Time after which a deletion has been settled and garbage-collected: two buckets and two rounds.
const COLLECTED_MS: u64 = 40 * MINUTE_MS;

fn world(seed: u64, policy: ConflictPolicy) -> (World, TableId) {
    World::with(seed, 3, repair_seldom).and_table(options(policy))
}

fn held(world: &mut World, id: u64, table: TableId, name: &str) -> SiblingSet {
    world.stored(node(id), table, name).expect("the key is complete")
}

/// Writes a key on all replicas, and deletes it on a quorum. Returns the set from before the deletion.
fn write_and_delete(world: &mut World, table: TableId, name: &'static str) -> SiblingSet {
    world
        .put(node(1), table, Put { level: Some(Level::All), ..put(name, "v") })
        .expect("all are up");
    world.run_ms(1_000);
    let before = held(world, 1, table, name);
    let context = world.get(node(1), table, name).expect("a quorum is up").context;
    let delete = Put { level: Some(Level::Quorum), context, ..delete(name) };
    world.put(node(1), table, delete).expect("a quorum is up");
    before
}

fn collected(world: &World) -> u64 {
    world.running_ids().into_iter().map(|id| world.core(id).counters().collected).sum()
}

/// Sends a write-back that is late: a reader has merged its set before the deletion.
fn write_back(
    world: &mut World,
    at: NodeId,
    table: TableId,
    name: &str,
    set: &SiblingSet,
) -> MergeAnswer {
    let head = PeerHead { deadline_ms: 10_000, ..world.peer_head(node(1), table, name.as_bytes()) };
    let answers = world.answers_to_peer(at, merge_of(head, name, codec::encode(set)), 100);
    let answer = answers.into_iter().find_map(|message| match message {
        PeerMessage::MergeAnswer(it) => Some(it),
        _ => None,
    });
    answer.expect("it is answered")
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn deleted_data_is_garbage_collected_and_does_not_return() {
    for policy in POLICIES {
        let (mut world, table) = world(1, policy);
        let before = write_and_delete(&mut world, table, "k");
        world
            .put(node(1), table, Put { level: Some(Level::All), ..put("kept", "v") })
            .expect("all are up");
        world.run_ms(COLLECTED_MS);
        for id in 1..=3 {
            assert_eq!(
                held(&mut world, id, table, "k"),
                SiblingSet::default(),
                "{policy} at n{id}"
            );
            assert_eq!(held(&mut world, id, table, "kept").versions().len(), 1);
        }
        let answer = write_back(&mut world, node(1), table, "k", &before);
        assert!(matches!(answer.merged, Err(Refusal::Older(_))), "{answer:?}");
        assert_eq!(world.read(node(2), table, "k"), Vec::<String>::new());
        // The floor survives a restart.
        for id in [1, 2, 3].map(node) {
            world.crash(id, true);
        }
        world.recover_all();
        world.run_ms(5_000);
        let answer = write_back(&mut world, node(1), table, "k", &before);
        assert!(matches!(answer.merged, Err(Refusal::Older(_))), "{answer:?}");
        world.put(node(1), table, put("k", "new")).expect("all are up");
        assert_eq!(world.read(node(2), table, "k"), ["new"]);
        world.end();
    }
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn deletions_are_kept_until_an_absent_replica_has_seen_them() {
    for policy in POLICIES {
        let (mut world, table) = world(2, policy);
        world
            .put(node(1), table, Put { level: Some(Level::All), ..put("k", "v") })
            .expect("all are up");
        world.crash(node(3), true);
        world.run_ms(100);
        let context = world.get(node(1), table, "k").expect("a quorum is up").context;
        world.put(node(1), table, Put { context, ..delete("k") }).expect("two are up");
        world.run_ms(2 * COLLECTED_MS);
        assert_eq!(collected(&world), 0);
        assert!(
            !held(&mut world, 1, table, "k").versions().is_empty(),
            "the tombstone is still stored"
        );
        world.recover_all();
        world.run_ms(COLLECTED_MS);
        for id in 1..=3 {
            assert_eq!(
                held(&mut world, id, table, "k"),
                SiblingSet::default(),
                "{policy} at n{id}"
            );
        }
        assert_eq!(world.read(node(3), table, "k"), Vec::<String>::new());
        world.end();
    }
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn expired_values_are_garbage_collected() {
    let (mut world, table) = world(3, ConflictPolicy::Latest);
    let short = Put { level: Some(Level::All), ttl_ms: Some(5_000), ..put("short", "v") };
    world.put(node(1), table, short).expect("all are up");
    let day = Put { level: Some(Level::All), ttl_ms: Some(86_400_000), ..put("day", "v") };
    world.put(node(1), table, day).expect("all are up");
    world.run_ms(COLLECTED_MS);
    for id in 1..=3 {
        assert_eq!(held(&mut world, id, table, "short"), SiblingSet::default(), "n{id}");
        assert_eq!(held(&mut world, id, table, "day").versions().len(), 1, "n{id}");
    }
    world.end();
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn settled_time_advances_after_a_restart_during_a_round() {
    let (mut world, table) = world(4, ConflictPolicy::Siblings);
    write_and_delete(&mut world, table, "k");
    for round in 0..60 {
        world.run_ms(MINUTE_MS);
        if round < 20 {
            let victim = node(1 + world.random.below(3));
            world.crash(victim, true);
            world.recover_all();
        }
    }
    for id in 1..=3 {
        assert_eq!(held(&mut world, id, table, "k"), SiblingSet::default(), "n{id}");
    }
    world.end();
}

/// Lets a second pass. Returns the numbers of the requests in which node 1 asks node 3 for a promise, and of those that
/// node 3 answers with a promise.
fn asked_and_promised(world: &mut World) -> (Vec<u64>, Vec<u64>) {
    world.seen = Some(Vec::new());
    world.run_ms(1_000);
    let (mut asked, mut promised) = (Vec::new(), Vec::new());
    for (from, effect) in world.seen.take().unwrap_or_default() {
        let Effect::ToPeer { to, request, message } = effect else { continue };
        match message {
            PeerMessage::AskPromise(_) if (from, to) == (node(1), node(3)) => asked.push(request),
            PeerMessage::Promised(Promised { result: Ok(()), .. })
                if (from, to) == (node(3), node(1)) =>
            {
                promised.push(request);
            }
            _ => {}
        }
    }
    (asked, promised)
}

#[test]
fn a_promise_counts_although_the_node_was_asked_again_before_it_answered() {
    let (mut world, _) = world(9, ConflictPolicy::Latest);
    // A promise waits for an fsync, which takes 8 to 24 seconds on this disk.
    world.machine_mut(node(3)).layout.sync_us = 16_000_000;
    let (mut asked, mut promised) = (Vec::new(), Vec::new());
    while asked.is_empty() || promised.is_empty() {
        assert!(world.time_us() < COLLECTED_MS * 1_000, "it never promises");
        let (more, answered) = asked_and_promised(&mut world);
        asked.extend(more);
        promised = answered;
    }
    let last = asked.last().expect("it was asked");
    assert!(!promised.contains(last), "it was asked again before it answered");
    for _ in 0..20 {
        let (again, _) = asked_and_promised(&mut world);
        assert!(again.is_empty(), "it has promised already");
    }
    world.end();
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn settled_time_advances_while_tables_are_created_and_dropped() {
    let (mut world, table) = world(6, ConflictPolicy::Latest);
    write_and_delete(&mut world, table, "k");
    // Two changes a minute, each with a new version of the record.
    for (replication, sloppy) in
        [(2, false), (3, true), (1, false), (3, false)].into_iter().cycle().take(40)
    {
        let other = TableOptions { replication, sloppy, ..options(ConflictPolicy::Latest) };
        world.table("other", other);
        world.run_ms(MINUTE_MS / 2);
        world.ask(node(2), drop_table("other"));
        world.run_ms(MINUTE_MS / 2);
    }
    for id in 1..=3 {
        assert_eq!(held(&mut world, id, table, "k"), SiblingSet::default(), "n{id}");
    }
    world.end();
}

#[test]
fn promises_and_settled_time_stay_valid_under_other_versions_of_the_record() {
    let (mut world, _) = world(7, ConflictPolicy::Latest);
    let first = world.record(node(1)).epoch;
    world.run_ms(2_000);
    world.table("of-the-same-kind", options(ConflictPolicy::Latest));
    let record = world.record(node(1)).clone();
    let led_by_2 = |vnode: &VnodeIndex| record.primaries(*vnode, 1).next() == Some(node(2));
    let vnode = record.vnodes.all().find(led_by_2).expect("node 2 leads some");
    let mut settle = |epoch: Epoch, until: u64| {
        let (time, until) = (HybridTime::ZERO, HybridTime(until));
        let ask = AskPromise { epoch, time, until, is_clear: false };
        let mut answers = world.answers_to_peer(node(1), ask, 100);
        answers.retain(|message| matches!(message, PeerMessage::Promised(_)));
        assert!(matches!(answers[..], [PeerMessage::Promised(Promised { result: Ok(()), .. })]));
        let (vnodes, configurations) = (vec![vnode], vec![record.configuration(vnode)]);
        let settle = Settle { epoch, time, until, vnodes, configurations };
        world.tell(node(2), node(1), settle);
        world.run_ms(100);
        world.floor(node(1), vnode) == until
    };
    assert!(settle(record.epoch, 1 << 40));
    assert!(settle(first, 2 << 40), "that record had tables with every N");
    assert!(settle(Epoch(record.epoch.0 + 1), 3 << 40));
    assert!(!settle(Epoch(first.0 - 1), 4 << 40), "that record had no table with this N");
    assert_eq!(world.disconnected, []);
}

/// The floor of a key's virtual node.
fn floor_of(world: &mut World, at: NodeId, name: &str) -> HybridTime {
    world.floor(at, world.vnode_of(name))
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_refilled_replica_has_the_floor_of_the_others_before_it_counts() {
    for policy in POLICIES {
        let (mut world, table) = world(8, policy);
        world
            .put(node(1), table, Put { level: Some(Level::All), ..put("k", "v") })
            .expect("all are up");
        world.run_ms(15_000);
        world.flush(node(3));
        let copy = world.copy(node(3));
        let before = write_and_delete(&mut world, table, "k");
        world.run_ms(COLLECTED_MS);
        assert_eq!(held(&mut world, 1, table, "k"), SiblingSet::default());
        let floor = floor_of(&mut world, node(1), "k");
        world.restore(node(3), &copy);
        world.recover_all();
        assert!(floor_of(&mut world, node(3), "k") < floor);
        // Late write-backs bring the deleted value meanwhile.
        for _ in 0..1_000 {
            write_back(&mut world, node(3), table, "k", &before);
            if let Some(set) = world.stored(node(3), table, "k") {
                assert_eq!(set.versions(), [], "{policy}: it counts, and knows of no deletion");
                break;
            }
        }
        assert!(world.stored(node(3), table, "k").is_some(), "{policy}: it counts again");
        assert_eq!(floor_of(&mut world, node(3), "k"), floor);
        world.run_ms(60_000);
        for id in 1..=3 {
            assert_eq!(held(&mut world, id, table, "k"), SiblingSet::default(), "{policy}: n{id}");
        }
        world.end();
    }
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn replicas_that_are_refilled_together_do_not_bring_deleted_data_back() {
    for seed in 0..4 {
        let policy = POLICIES[seed as usize % 2];
        let five = TableOptions { replication: 5, ..options(policy) };
        let (mut world, table) = World::with(seed, 5, repair_seldom).and_table(five);
        let all = Put { level: Some(Level::All), ..put("k", "v") };
        world.put(node(1), table, all).expect("all are up");
        world.run_ms(15_000);
        let lost = [node(4), node(5)];
        lost.iter().for_each(|id| world.flush(*id));
        let copies = lost.map(|id| world.copy(id));
        write_and_delete(&mut world, table, "k");
        world.run_ms(COLLECTED_MS);
        lost.iter().zip(&copies).for_each(|(id, copy)| world.restore(*id, copy));
        world.recover_all();
        for _ in 0..1_000 {
            world.run_ms(100);
            for id in lost {
                let held = world.stored(id, table, "k").unwrap_or_default();
                assert_eq!(held.versions(), [], "seed {seed}: {id} counts with what was deleted");
            }
        }
        for id in 1..=5 {
            assert_eq!(held(&mut world, id, table, "k"), SiblingSet::default(), "n{id}");
        }
        world.end();
    }
}

#[test]
fn settled_time_that_is_invalid_or_not_from_the_leader_raises_no_floor() {
    let (mut world, _) = world(5, ConflictPolicy::Latest);
    let record = world.record(node(1)).clone();
    let led_by_2 = |vnode: &VnodeIndex| record.primaries(*vnode, 1).next() == Some(node(2));
    let (led, others): (Vec<_>, Vec<_>) = record.vnodes.all().partition(led_by_2);
    let until = HybridTime(u64::MAX / 2);
    let settle = |vnodes: Vec<VnodeIndex>| Settle {
        epoch: record.epoch,
        time: HybridTime::ZERO,
        until,
        configurations: vec![record.configurations[0]; vnodes.len()],
        vnodes,
    };
    for bad in [settle(vec![VnodeIndex(8)]), settle(vec![led[0]; 5_000])] {
        world.tell(node(2), node(1), bad);
        world.run_ms(10);
        assert_eq!(std::mem::take(&mut world.disconnected).len(), 1);
    }
    // Time that the replica has not promised is not settled.
    world.tell(node(2), node(1), settle(led));
    world.tell(node(2), node(1), settle(others));
    world.run_ms(100);
    world.put(node(1), TableId(1), put("k", "v")).expect("all are up");
    assert_eq!(world.read(node(1), TableId(1), "k"), ["v"]);
    world.end();
}

fn repair_and_scrub(config: &mut CoreConfig) {
    repair_seldom(config);
    config.scrub_period_ms = 5_000;
}

/// A cluster with a value in one table, and a deleted key next to it on the disk in another table.
fn beside_a_deleted_one(configure: fn(&mut CoreConfig)) -> (World, TableId, TableId) {
    let mut world = World::with(10, 3, configure);
    world.form();
    let kept = world.table("kept", options(ConflictPolicy::Latest));
    let other = world.table("other", options(ConflictPolicy::Latest));
    let value = Put { level: Some(Level::All), ..put("k", "v") };
    world.put(node(1), kept, value).expect("all are up");
    write_and_delete(&mut world, other, "k");
    (world, kept, other)
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn damage_beside_garbage_does_not_keep_it_from_being_collected() {
    for configure in [repair_seldom, repair_and_scrub] {
        let (mut world, ..) = beside_a_deleted_one(configure);
        while collected(&world) == 0 {
            world.run_ms(1_000);
        }
        let first_ms = world.time_us() / 1_000;
        // Run the same again, and stop when one node has collected the garbage and another has not.
        let (mut world, kept, other) = beside_a_deleted_one(configure);
        world.run_ms(first_ms - 1_000 - world.time_us() / 1_000);
        while collected(&world) == 0 {
            world.run_us(20);
        }
        let holds =
            |world: &mut World, id| world.stored(id, other, "k") != Some(SiblingSet::default());
        let late = world.ids().into_iter().find(|id| holds(&mut world, *id)).expect("one is later");
        world.damage(late, kept, "k");
        world.run_ms(100);
        assert!(!holds(&mut world, late), "the garbage list names the key");
        for _ in 0..20 {
            world.run_ms(1_000);
            assert_eq!(world.read(late, kept, "k"), ["v"]);
        }
        world.end();
    }
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn garbage_that_was_skipped_during_a_refill_is_collected_afterwards() {
    // Without regular exchanges, a node neither leads rounds nor collects garbage.
    let (mut world, table) = World::with_table(11, 3, options(ConflictPolicy::Latest));
    write_and_delete(&mut world, table, "k");
    let deleted = held(&mut world, 1, table, "k").greatest_dot().expect("a tombstone").time;
    let bucket_ms = 1 << BUCKET_MS_BITS;
    let floor = HybridTime::at(WallTime(deleted.wall().0.next_multiple_of(bucket_ms)));
    world.run_ms(bucket_ms);
    let vnode = world.vnode_of("k");
    for id in world.ids() {
        let writer = &mut world.machine_mut(id).running_mut().first_mut().worker.writer;
        writer.raise_floor(vnode, floor);
        writer.commit().expect("the disk is well");
    }
    // The replica must not be the leader, because the end of a round starts a collection too.
    let refilled = world.primaries(table, "k")[1];
    assert_eq!(held(&mut world, refilled.0, table, "k").versions().len(), 1);
    world.distrust(refilled);
    world.crash(refilled, true);
    world.isolate(refilled);
    world.set_configuration(repair_seldom);
    world.start(refilled);
    world.run_ms(2_000);
    assert_eq!(collected(&world), 0, "the pass after the start skips distrusted keys");
    world.recover_all();
    world.run_ms(MINUTE_MS);
    assert_eq!(held(&mut world, refilled.0, table, "k"), SiblingSet::default());
    world.end();
}
