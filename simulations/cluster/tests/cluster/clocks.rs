//! Hybrid time, its lease, and nodes with wrong wall clocks. `expiry` tests the effect of wrong clocks on values that
//! expire.

use quoit_core::context;
use quoit_protocol::{ClientResponse, FailureCode, Get, Hello, PROTOCOL_VERSION, Seen, Write};
use quoit_ring::{ConflictPolicy, HybridTime, Level, TableOptions, WallTime};
use quoit_storage::layout::StoredKey;
use quoit_storage::version::{Actor, VersionVector};

use crate::world::{Put, World, node, options, put};

#[test]
fn without_a_durable_lease_no_write_is_coordinated() {
    let (mut world, table) = World::with_table(1, 3, options(ConflictPolicy::Latest));
    // An fsync takes an hour, so nothing becomes durable, and the lease is not extended.
    world.machine_mut(node(1)).layout.sync_us = 3_600_000_000;
    world.run_ms(15_000);
    world.put(node(1), table, put("k", "v")).expect("another node coordinates it");
    assert_eq!(world.core(node(1)).counters().forwards, 1);
    world.isolate(node(1));
    world.run_ms(10);
    let failure = world.put(node(1), table, put("k", "v")).expect_err("its lease is over");
    assert_eq!((failure.code, failure.unknown), (FailureCode::NotServing, false));
    world.put(node(2), table, put("k", "v")).expect("the others go on");
    world.end();
}

#[test]
fn a_lease_that_cannot_be_saved_is_tried_again_after_a_pause() {
    let (mut world, table) = World::with_table(2, 3, options(ConflictPolicy::Latest));
    let big = "x".repeat(300_000);
    world.fill_disk(node(1));
    let _ = world.put(node(1), table, put("k", &big));
    world.seen = Some(Vec::new());
    world.run_ms(20_000);
    let asked = world.seen.take().expect("asked for").into_iter().filter(|(id, effect)| {
        *id == node(1)
            && matches!(
                effect,
                quoit_core::Effect::ToStorage {
                    request: quoit_core::StorageRequest::ExtendLease { .. },
                    ..
                }
            )
    });
    let asked = asked.count();
    assert!(asked < 60, "{asked} times in 20 s");
    world.free_disk(node(1));
    world.run_ms(2_000);
    world.put(node(1), table, put("k", "v")).expect("there is space again");
    world.end();
}

#[test]
fn hybrid_time_never_goes_back_after_a_restart() {
    // The node is alone and writes a new key each time. So neither peers nor stored dots tell it the latest hybrid
    // time.
    let alone = TableOptions { replication: 1, ..options(ConflictPolicy::Latest) };
    let (mut world, table) = World::with_table(3, 1, alone);
    let mut last = HybridTime::ZERO;
    for (round, key) in (0_i64..).zip(["a", "b", "c", "d", "e", "f"]) {
        world.skew(node(1), -20_000 * round);
        world.run_ms(500);
        let one = Put { level: Some(Level::One), ..put(key, "v") };
        world.put(node(1), table, one).expect("one is enough");
        let stored = world.stored(node(1), table, key).expect("readable");
        let dot = stored.greatest_dot().expect("just written");
        assert!(dot.time > last, "round {round}");
        last = dot.time;
        world.restart(node(1), true);
    }
}

#[test]
fn each_start_creates_its_dots_with_a_new_actor() {
    let (mut world, table) = World::with_table(4, 3, options(ConflictPolicy::Siblings));
    for _ in 0..4 {
        world.put(node(1), table, put("k", "v")).expect("a quorum is up");
        world.restart(node(1), true);
        world.run_ms(100);
    }
    let stored = world.stored(node(1), table, "k").expect("readable");
    assert_eq!(stored.vector().entries().len(), 4);
}

#[test]
fn a_node_with_a_wrong_clock_coordinates_no_writes_but_still_acknowledges_them() {
    for ahead in [1_i64, -1] {
        let (mut world, table) = World::with_table(5, 3, options(ConflictPolicy::Latest));
        world.skew(node(1), ahead * 86_400_000);
        world.run_ms(3_000);
        let failure = world.put(node(1), table, put("k", "v")).expect_err("its clock is wrong");
        assert_eq!((failure.code, failure.unknown), (FailureCode::NotServing, false));
        assert_eq!(world.core(node(1)).problems().len(), 1);
        world.crash(node(3), false);
        world.run_ms(10);
        world.put(node(2), table, put("k", "w")).expect("node 1 acknowledges");
        assert_eq!(world.read(node(2), table, "k"), ["w"]);
        world.start(node(3));
        world.skew(node(1), 0);
        world.run_ms(3_000);
        world.put(node(1), table, put("k", "x")).expect("its clock was set right");
        assert_eq!(world.read(node(3), table, "k"), ["x"]);
    }
}

/// If a dot had a time that is hours ahead, so would every context of its key. Nodes with right clocks refuse such a
/// context, so the key could not be overwritten for hours.
#[test]
fn a_clock_that_jumps_ahead_for_a_while_has_no_lasting_effect() {
    let (mut world, table) = World::with_table(10, 3, options(ConflictPolicy::Siblings));
    world.run_ms(3_000);
    world.skew(node(1), 7_200_000);
    let failure = world.put(node(1), table, put("k", "v")).expect_err("it has jumped just now");
    assert_eq!((failure.code, failure.unknown), (FailureCode::NotServing, false));
    // Sessions return the times that they get from the node.
    for _ in 0..20 {
        let Write { mut head, key, .. } = world.write(node(1), table, put("k", "v"));
        head.time = HybridTime::at(WallTime(1_700_000_000_000 + 7_200_000));
        world.ask(node(1), Get { head, key, at_least: Seen::default() });
        world.run_ms(1_000);
    }
    for is_restarted in [false, true] {
        world.skew(node(1), 0);
        if is_restarted {
            world.restart(node(1), false);
        }
        world.run_ms(3_000);
        world.put(node(1), table, put("k", "v")).expect("its clock is right again");
        let context = world.get(node(2), table, "k").expect("read").context;
        let over = Put { context, ..put("k", "w") };
        world.put(node(2), table, over).expect("the context is of the present");
        assert_eq!(world.read(node(3), table, "k"), ["w"]);
    }
    world.end();
}

/// With a lease that is hours ahead, the node would take no part in `register` tables for hours.
#[test]
fn a_start_with_a_clock_that_is_ahead_has_no_lasting_effect() {
    let (mut world, table) = World::with_table(10, 3, options(ConflictPolicy::Register));
    for skew_ms in [7_200_000, 0] {
        world.crash(node(1), false);
        world.skew(node(1), skew_ms);
        world.start(node(1));
        world.run_ms(10_000);
    }
    world.crash(node(3), false);
    world.run_ms(3_000);
    let written = world.put(node(1), table, put("k", "v")).expect("two replicas take part");
    assert!(written.dot.1 < HybridTime::at(WallTime(1_700_000_000_000 + 600_000)), "{written:?}");
    world.start(node(3));
    world.end();
}

/// The corrected clock still counts the reading of the first node when the second one goes wrong.
#[test]
fn two_clocks_that_are_ahead_in_turn_do_not_move_the_lease_of_a_right_one() {
    let (mut world, table) = World::with_table(10, 3, options(ConflictPolicy::Register));
    world.skew(node(2), 7_200_000);
    world.run_ms(3_000);
    world.crash(node(2), false);
    world.skew(node(3), 7_200_000);
    world.run_ms(3_000);
    world.ids().into_iter().for_each(|id| world.crash(id, false));
    world.wipe(node(3));
    world.skew(node(2), 0);
    [1, 2].map(node).into_iter().for_each(|id| world.start(id));
    world.run_ms(15_000);
    let written = world.put(node(1), table, put("k", "v")).expect("two replicas take part");
    assert!(written.dot.1 < HybridTime::at(WallTime(1_700_000_000_000 + 600_000)), "{written:?}");
}

#[test]
fn two_nodes_that_start_after_a_long_time_trust_their_clocks_in_the_end() {
    let (mut world, table) = World::with_table(10, 3, options(ConflictPolicy::Latest));
    for id in [1, 2, 3].map(node) {
        world.crash(id, false);
        world.skew(id, 7_200_000);
    }
    [1, 2].map(node).into_iter().for_each(|id| world.start(id));
    world.run_ms(10_000);
    world.put(node(1), table, put("k", "v")).expect("both have leases");
    world.start(node(3));
    world.end();
}

/// Otherwise one wrong clock would expire values on all nodes.
#[test]
fn one_wrong_clock_does_not_move_the_hybrid_time_of_other_nodes() {
    let (mut world, table) = World::with_table(6, 3, options(ConflictPolicy::Latest));
    let day = Put { ttl_ms: Some(86_400_000), ..put("k", "v") };
    world.put(node(2), table, day).expect("a quorum is up");
    world.skew(node(1), 400 * 86_400_000);
    world.restart(node(1), false);
    world.run_ms(3_000);
    for id in [node(2), node(3)] {
        assert_eq!(world.read(id, table, "k"), ["v"]);
        let request = world.send(
            id,
            Hello {
                version_min: PROTOCOL_VERSION,
                version_max: PROTOCOL_VERSION,
                cluster: None,
                client: "test".to_owned(),
            },
        );
        let ClientResponse::Welcome(welcome) = world.wait(request) else { panic!("no welcome") };
        let year = HybridTime::at(WallTime(1_700_000_000_000 + 365 * 86_400_000));
        assert!(welcome.time < year);
    }
}

#[test]
fn sessions_cannot_push_hybrid_time_ahead_step_by_step() {
    let (mut world, table) = World::with_table(7, 3, options(ConflictPolicy::Latest));
    let mut refused = 0;
    for step in 1..10 {
        let mut write = world.write(node(1), table, put("k", "v"));
        write.head.time = HybridTime::at(WallTime(1_700_000_000_000 + step * 240_000));
        let request = world.send(node(1), write);
        if world.written(request).is_err_and(|failure| failure.code == FailureCode::TimeAhead) {
            refused += 1;
        }
        world.run_ms(100);
    }
    assert_eq!(refused, 8, "five minutes ahead of the wall clock is the end");
}

#[test]
fn a_session_with_a_time_above_the_lease_is_served_once_the_lease_is_extended() {
    let (mut world, table) = World::with_table(8, 3, options(ConflictPolicy::Latest));
    let mut write = world.write(node(1), table, put("k", "v"));
    write.head.time = HybridTime::at(WallTime(1_700_000_000_000 + 240_000));
    let request = world.send(node(1), write);
    let failure = world.written(request).expect_err("the lease must grow first");
    assert_eq!((failure.code, failure.unknown), (FailureCode::NotServing, false));
    world.run_ms(100);
    world.put(node(1), table, put("k", "v")).expect("it has grown");
}

/// Answers carry the corrected time, and sessions send it back.
#[test]
fn the_lease_of_a_node_with_a_slow_clock_covers_the_time_of_its_own_answers() {
    let (mut world, table) = World::with_table(8, 3, options(ConflictPolicy::Latest));
    world.skew(node(1), -30_000);
    world.run_ms(20_000);
    for _ in 0..10 {
        let mut write = world.write(node(1), table, put("k", "v"));
        write.head.time = world.get(node(1), table, "k").expect("all are up").time;
        let request = world.send(node(1), write);
        world.written(request).expect("the lease is long enough");
        world.run_ms(330);
    }
}

#[test]
fn a_forged_context_cannot_push_hybrid_time_into_the_far_future() {
    let (mut world, table) = World::with_table(9, 3, options(ConflictPolicy::Siblings));
    // Everyone with the record has the ring key, and so can seal a context that no read has returned.
    let record = world.record(node(1)).clone();
    let key = StoredKey::new(record.token(b"k"), table, b"k", b"").expect("short");
    let seen = VersionVector::new([(Actor(1), HybridTime(u64::MAX))]);
    let mut write = world.write(node(1), table, put("k", "v"));
    write.context = context::seal(record.cluster, record.ring_key, &key, &seen);
    let request = world.send(node(1), write);
    let failure = world.written(request).expect_err("it is refused");
    assert_eq!((failure.code, failure.unknown), (FailureCode::Invalid, false));
    world.put(node(1), table, put("k", "v")).expect("the clock goes on");
}

#[test]
fn many_restarts_move_hybrid_time_ahead_by_one_lease_at_most() {
    const LEASE_MS: u64 = 10_000;
    let mut world = World::with(3, 1, |config| config.lease_ms = LEASE_MS);
    world.form();
    let table =
        world.table("t", TableOptions { replication: 1, ..options(ConflictPolicy::Latest) });
    let time_of_write = |world: &mut World| {
        world.put(node(1), table, put("k", "v")).expect("the only replica is up");
        let stored = world.stored(node(1), table, "k").expect("readable");
        stored.greatest_dot().expect("just written").time
    };
    let first = time_of_write(&mut world);
    for _ in 0..10 {
        world.restart(node(1), true);
        world.run_ms(500);
    }
    let last = time_of_write(&mut world);
    assert!(last <= first.plus_ms(world.time_us() / 1_000 + LEASE_MS), "from {first} to {last}");
}

#[test]
fn clocks_that_are_right_again_end_all_refusals() {
    for policy in [ConflictPolicy::Latest, ConflictPolicy::Register] {
        let (mut world, table) = World::with_table(1, 3, options(policy));
        world.ids().into_iter().for_each(|id| world.skew(id, 3_600_000));
        world.run_ms(2_500);
        world.put(node(1), table, put("k", "v")).expect("the clocks agree");
        world.ids().into_iter().for_each(|id| world.skew(id, 0));
        world.run_ms(3_000);
        // Each write carries the time of the previous answer to another node, as a session does.
        let mut time = HybridTime::ZERO;
        for id in [1, 2, 3, 1, 3, 2, 1].map(node) {
            let mut write = world.write(id, table, put("k", "v"));
            write.head.time = time;
            let request = world.send(id, write);
            time = world.written(request).expect("the time is the cluster's own").time;
        }
        let mut write = world.write(node(1), table, put("k", "v"));
        write.head.time = time.plus_ms(3_600_000);
        let request = world.send(node(1), write);
        let failure = world.written(request).expect_err("no node has had this time");
        assert_eq!(failure.code, FailureCode::TimeAhead);
    }
}
