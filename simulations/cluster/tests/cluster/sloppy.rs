//! Sloppy quorums: fallbacks take writes for primaries that cannot be reached, answer reads, and deliver the writes
//! later.

use quoit_protocol::FailureCode;
use quoit_ring::{ConflictPolicy, Level, NodeId, TableId, TableOptions};
use quoit_storage::version::{Actor, Dot};

use crate::world::{POLICIES, Put, World, keep_hints, options, put, values};

/// Five nodes, a table with N = 2, and the primaries of the key `k`.
fn world(seed: u64, policy: ConflictPolicy, sloppy: bool) -> (World, TableId, Vec<NodeId>) {
    let of_table = TableOptions { replication: 2, sloppy, ..options(policy) };
    let (world, table) = World::with(seed, 5, keep_hints).and_table(of_table);
    let primaries = world.primaries(table, "k");
    (world, table, primaries)
}

fn run_until_delivered(world: &mut World) {
    world.run_until("all hints are delivered", |world| {
        world.ids().iter().all(|id| world.core(*id).hints_waiting() == 0)
    });
}

#[test]
fn without_a_quorum_of_primaries_a_strict_table_refuses_and_a_sloppy_one_uses_a_fallback() {
    for policy in POLICIES {
        let (mut world, table, primaries) = world(1, policy, false);
        world.crash(primaries[1], false);
        let failure = world.put(primaries[0], table, put("k", "v")).expect_err("one is down");
        assert_eq!((failure.code, failure.unknown), (FailureCode::Unavailable, false));
        let (mut world, table, primaries) = self::world(1, policy, true);
        world.crash(primaries[1], false);
        let written =
            world.put(primaries[0], table, put("k", "v")).expect("a fallback takes the write");
        assert_eq!(written.acknowledged, 2);
        assert_eq!(world.read(primaries[0], table, "k"), ["v"]);
        let waiting: u64 = world
            .ids()
            .iter()
            .filter(|id| **id != primaries[1])
            .map(|id| world.core(*id).hints_waiting())
            .sum();
        assert_eq!(waiting, 1, "the fallback stores the write, and the coordinator no hint");
        world.recover_all();
        run_until_delivered(&mut world);
        let [one, two] = [0, 1].map(|at| world.stored(primaries[at], table, "k"));
        assert!(one.is_some() && one == two, "{one:?} {two:?}");
        world.end();
    }
}

#[test]
fn without_any_primary_a_fallback_coordinates_and_no_sibling_is_lost() {
    let (mut world, table, primaries) = world(2, ConflictPolicy::Siblings, true);
    let by = world.outsiders(table, "k")[0];
    world.put(by, table, put("k", "before")).expect("all are up");
    primaries.iter().for_each(|id| world.crash(*id, true));
    world.run_ms(2_000);
    for value in ["one", "two"] {
        world.put(by, table, put("k", value)).expect("fallbacks take the write");
    }
    assert_eq!(world.read(by, table, "k"), ["one", "two"]);
    world.recover_all();
    run_until_delivered(&mut world);
    primaries.iter().for_each(|id| world.crash(*id, true));
    world.run_ms(2_000);
    // This node has handed over its earlier writes and forgotten them. The new write must not claim to have seen them.
    world.put(by, table, put("k", "three")).expect("fallbacks take the write");
    world.recover_all();
    run_until_delivered(&mut world);
    assert_eq!(world.read(primaries[0], table, "k"), ["before", "one", "three", "two"]);
    world.end();
}

#[test]
fn writes_taken_by_a_fallback_survive_its_restart_and_never_expire() {
    let (mut world, table, primaries) = world(3, ConflictPolicy::Latest, true);
    let by = world.outsiders(table, "k")[0];
    primaries.iter().for_each(|id| world.crash(*id, true));
    world.run_ms(2_000);
    world.put(by, table, put("k", "v")).expect("fallbacks take the write");
    world.ids().into_iter().filter(|id| !primaries.contains(id)).for_each(|id| {
        world.crash(id, true);
    });
    world.recover_all();
    run_until_delivered(&mut world);
    let all = Put { level: Some(Level::All), ..put("other", "v") };
    world.put(by, table, all).expect("all are up");
    assert_eq!(world.read(primaries[1], table, "k"), ["v"]);
    world.end();
}

#[test]
fn one_primary_without_any_fallback_is_no_quorum_of_two() {
    let (mut world, table, primaries) = world(4, ConflictPolicy::Latest, true);
    world.isolate(primaries[1]);
    let others = world.outsiders(table, "k");
    // All fallbacks are down, and only one primary is left.
    others.iter().for_each(|id| world.crash(*id, false));
    world.run_ms(2_000);
    let failure = world.put(primaries[0], table, put("k", "v")).expect_err("one copy is not two");
    assert_eq!(failure.code, FailureCode::Unavailable);
    world.recover_all();
    run_until_delivered(&mut world);
    world.end();
}

#[test]
fn a_key_stays_small_after_many_writes_by_a_fallback() {
    let (mut world, table, primaries) = world(5, ConflictPolicy::Siblings, true);
    let by = world.outsiders(table, "k")[0];
    primaries.iter().for_each(|id| world.crash(*id, false));
    world.run_ms(2_000);
    for _ in 0..100 {
        let context = world.get(by, table, "k").expect("others answer").context;
        let next = Put { context, ..put("k", "v") };
        world.put(by, table, next).expect("fallbacks take the write");
    }
    world.recover_all();
    run_until_delivered(&mut world);
    let held = world.stored(primaries[0], table, "k").expect("readable");
    assert_eq!((held.versions().len(), held.vector().entries().len()), (1, 1));
    world.end();
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn no_write_by_a_fallback_erases_another_one() {
    const VALUES: [&str; 12] = ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j", "k", "l"];
    for seed in 20..50 {
        let (mut world, table, primaries) = world(seed, ConflictPolicy::Siblings, true);
        let by = world.outsiders(table, "k")[0];
        let mut written = Vec::new();
        for value in VALUES {
            // One or both primaries are away, and may return and leave again before all writes are delivered.
            for id in &primaries {
                match world.random.below(3) {
                    0 if world.is_running(*id) => world.crash(*id, true),
                    1 if !world.is_running(*id) => world.start(*id),
                    _ => {}
                }
            }
            let pause_us = world.random.below(400_000);
            world.run_us(pause_us);
            if world.put(by, table, put("k", value)).is_ok() {
                written.push(value);
            }
        }
        world.recover_all();
        run_until_delivered(&mut world);
        let read = world.read(primaries[0], table, "k");
        let is_lost = |value: &&str| !read.iter().any(|read| read == value);
        let lost: Vec<&str> = written.iter().copied().filter(is_lost).collect();
        assert!(lost.is_empty(), "seed {seed}: {lost:?}");
        assert!(written.len() > 4, "seed {seed}: most of them are acknowledged");
        world.end();
    }
}

/// Siblings of the maximum size fit into one message. A fallback refuses what would not.
#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn all_large_siblings_that_fallbacks_have_acknowledged_reach_the_primaries() {
    let (mut world, table, primaries) = world(6, ConflictPolicy::Siblings, true);
    let by = world.outsiders(table, "k")[0];
    primaries.iter().for_each(|id| world.crash(*id, true));
    world.run_ms(2_000);
    // Four such values and their set have nearly the maximum size, 16 MiB.
    let value = |number: usize| number.to_string().repeat((4 << 20) - 1_000);
    let mut acknowledged = Vec::new();
    for number in 0..6 {
        if let Ok(written) = world.put(by, table, put("k", &value(number))) {
            let (actor, time) = written.dot;
            acknowledged.push(Dot { time, actor: Actor(actor) });
        }
    }
    assert_eq!(acknowledged.len(), 4);
    world.recover_all();
    run_until_delivered(&mut world);
    for id in primaries {
        let held = world.stored(id, table, "k").expect("readable");
        assert!(acknowledged.iter().all(|dot| held.holds(*dot)), "{id}");
    }
    world.end();
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn large_writes_of_a_fallback_reach_their_primary_over_a_slow_link() {
    let (mut world, table, primaries) = world(7, ConflictPolicy::Siblings, true);
    let by = world.outsiders(table, "k")[0];
    primaries.iter().for_each(|id| world.crash(*id, true));
    world.run_ms(2_000);
    let value = "v".repeat((4 << 20) - 1_000);
    for _ in 0..4 {
        world.put(by, table, put("k", &value)).expect("fallbacks take the write");
    }
    // All values are in one message, which takes 12 s.
    world.set_bytes_per_second(1_400_000);
    world.recover_all();
    run_until_delivered(&mut world);
    world.end();
}

#[test]
fn a_fallback_without_data_does_not_answer_for_a_slow_primary() {
    let (mut world, table, primaries) = world(9, ConflictPolicy::Latest, true);
    world.put(primaries[0], table, put("k", "v")).expect("all are up");
    primaries.iter().for_each(|id| world.pause(*id, 500));
    let request = world.send_get(world.outsiders(table, "k")[0], table, "k", Level::One);
    assert_eq!(values(&world.got(request).expect("the primaries answer in time")), ["v"]);
    world.end();
}
