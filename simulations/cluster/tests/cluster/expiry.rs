//! Values with a time to live, on nodes with wrong wall clocks.

use quoit_protocol::{ClientResponse, Expiry, Export, Failure, FailureCode, Get, Seen};
use quoit_ring::{ConflictPolicy, HybridTime, Level, NodeId, TableId, TableOptions, WallTime};
use quoit_storage::version::BUCKET_MS_BITS;

use crate::world::{Put, World, key, node, options, put, repair_seldom, values};

/// Wall-clock time at which each world begins, in milliseconds.
const BORN_MS: u64 = 1_700_000_000_000;
const MINUTE_MS: u64 = 60_000;
/// An error of a clock that is below the limit of five minutes.
const WRONG_MS: i64 = 280_000;

fn with_ttl(key: &'static str, ttl_ms: u64) -> Put {
    Put { ttl_ms: Some(ttl_ms), ..put(key, "v") }
}

#[track_caller]
fn assert_lives_everywhere(world: &mut World, table: TableId, key: &str, lives: bool) {
    for id in world.running_ids() {
        let expected: &[&str] = if lives { &["v"] } else { &[] };
        assert_eq!(world.read(id, table, key), expected, "{key} at {id}");
    }
}

#[test]
fn one_wrong_clock_neither_shortens_nor_extends_a_time_to_live() {
    for (wrong, skew_ms) in [(1, WRONG_MS), (3, WRONG_MS), (1, -WRONG_MS), (3, -WRONG_MS)] {
        let (mut world, table) = World::with_table(1, 3, options(ConflictPolicy::Latest));
        world.run_ms(3_000);
        world.put(node(1), table, with_ttl("before", 2 * MINUTE_MS)).expect("all are up");
        for skew_ms in [skew_ms, 0] {
            world.skew(node(wrong), skew_ms);
            assert_lives_everywhere(&mut world, table, "before", true);
            world.run_ms(2_000);
            assert_lives_everywhere(&mut world, table, "before", true);
            for (writer, key) in (1..=3).map(node).zip(["a", "b", "c"]) {
                world.put(writer, table, with_ttl(key, 2_000)).expect("all are up");
                world.run_ms(1_000);
                assert_lives_everywhere(&mut world, table, key, true);
                world.run_ms(1_500);
                assert_lives_everywhere(&mut world, table, key, false);
            }
        }
        world.run_ms(2 * MINUTE_MS);
        assert_lives_everywhere(&mut world, table, "before", false);
        world.end();
    }
}

#[test]
fn a_node_that_starts_with_a_wrong_clock_follows_the_clocks_of_its_peers() {
    for skew_ms in [WRONG_MS, -WRONG_MS] {
        let (mut world, table) = World::with_table(2, 3, options(ConflictPolicy::Latest));
        world.put(node(1), table, with_ttl("k", 2 * MINUTE_MS)).expect("all are up");
        world.crash(node(3), false);
        world.skew(node(3), skew_ms);
        world.run_ms(1_000);
        world.start(node(3));
        world.run_ms(3_000);
        assert_lives_everywhere(&mut world, table, "k", true);
        world.run_ms(2 * MINUTE_MS);
        assert_lives_everywhere(&mut world, table, "k", false);
        world.end();
    }
}

/// Two clocks do not show which of them is wrong, but each node remembers the time from before the jump.
#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_jumping_clock_expires_nothing_early_while_only_two_nodes_are_up() {
    for skew_ms in [WRONG_MS, -WRONG_MS] {
        let (mut world, table) = World::with_table(3, 3, options(ConflictPolicy::Latest));
        world.crash(node(3), false);
        world.run_ms(120 * MINUTE_MS);
        world.put(node(1), table, with_ttl("k", 2 * MINUTE_MS)).expect("two are up");
        world.skew(node(1), skew_ms);
        world.run_ms(20_000);
        assert_lives_everywhere(&mut world, table, "k", true);
        world.crash(node(2), false);
        world.run_ms(20_000);
        let request = world.send_get(node(1), table, "k", Level::One);
        assert_eq!(values(&world.got(request).expect("one is up")), ["v"], "one is left");
    }
}

#[test]
fn a_node_with_a_wrong_clock_answers_no_reads_of_values_that_expire() {
    for skew_ms in [400_000, -400_000] {
        let (mut world, table) = World::with_table(4, 3, options(ConflictPolicy::Latest));
        world.put(node(2), table, with_ttl("k", 1_440 * MINUTE_MS)).expect("all are up");
        world.put(node(2), table, put("for ever", "v")).expect("all are up");
        world.run_ms(3_000);
        world.skew(node(1), skew_ms);
        let refused = |failure: Failure| {
            assert_eq!((failure.code, failure.unknown), (FailureCode::NotServing, false));
            assert!(failure.message.contains("clock"), "{}", failure.message);
        };
        refused(world.get(node(1), table, "k").expect_err("its clock is wrong"));
        refused(world.scan(node(1), table, "k", b"", 10).expect_err("its clock is wrong"));
        let head = world.head(node(1), table, b"k");
        let request = world.send(node(1), Export { head, after: None, limit: 10 });
        let ClientResponse::Failure(failure) = world.wait(request) else { panic!("a page") };
        refused(failure);
        assert_eq!(
            world.read(node(1), table, "for ever"),
            ["v"],
            "a value without a time to live needs no clock"
        );
        assert_eq!(world.read(node(2), table, "k"), ["v"]);
        world.skew(node(1), 0);
        assert_eq!(world.read(node(1), table, "k"), ["v"], "its clock was set right");
        world.end();
    }
}

/// Reads the key in a session whose greatest hybrid time is `time`. Returns whether the value has not expired.
fn lives(world: &mut World, id: NodeId, table: TableId, time: &mut HybridTime) -> bool {
    let mut head = world.head(id, table, b"k");
    head.time = *time;
    let request = world.send(id, Get { head, key: key("k"), at_least: Seen::default() });
    let got = world.got(request).expect("all are up");
    *time = got.time.max(*time);
    !got.siblings.is_empty()
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_value_that_has_expired_for_a_session_does_not_return_at_a_node_with_a_slower_clock() {
    for seed in 0..20 {
        let (mut world, table) = World::with_table(seed, 3, options(ConflictPolicy::Latest));
        world.skew(node(1), 100);
        world.skew(node(3), -100);
        world.run_ms(3_000);
        world.put(node(1), table, with_ttl("k", 1_000)).expect("all are up");
        world.run_ms(800);
        let (mut time, mut lived) = (HybridTime::ZERO, true);
        for _ in 0..100 {
            let id = node(1 + world.random.below(3));
            let now = lives(&mut world, id, table, &mut time);
            assert!(lived || !now, "seed {seed}: it is back at {id}");
            lived = now;
        }
        world.run_ms(500);
        assert!(!lives(&mut world, node(3), table, &mut time), "seed {seed}: its time is over");
        world.end();
    }
}

#[test]
fn a_clock_that_jumps_back_and_forth_brings_no_expired_value_back() {
    for skew_ms in [WRONG_MS, -WRONG_MS] {
        let (mut world, table) = World::with_table(5, 3, options(ConflictPolicy::Latest));
        world.run_ms(3_000);
        world.put(node(1), table, with_ttl("k", 3_000)).expect("all are up");
        let (mut lived, mut steps) = (true, 0);
        for step in 0..200 {
            world.skew(node(2), if step % 2 == 0 { skew_ms } else { 0 });
            world.run_ms(20);
            let now = !world.read(node(1 + step % 3), table, "k").is_empty();
            assert!(lived || !now, "it is back in step {step}");
            lived = now;
            steps += u64::from(lived);
        }
        // A step takes 20 ms and the time of a read.
        assert!((100..150).contains(&steps), "it lived for {steps} steps");
        world.end();
    }
}

/// Floors are hybrid times, which follow the fastest clock, but values expire by the corrected clock.
#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn no_value_is_garbage_collected_early_because_one_clock_is_ahead() {
    let (mut world, table) =
        World::with(6, 3, repair_seldom).and_table(options(ConflictPolicy::Latest));
    world.skew(node(2), WRONG_MS);
    // The value expires just before a bucket of the digests ends, and can be garbage-collected with this bucket.
    let bucket_ms = 1 << BUCKET_MS_BITS;
    let left_ms = bucket_ms - (BORN_MS + world.time_us() / 1_000) % bucket_ms;
    assert!(left_ms > 5 * MINUTE_MS, "there is time for a round of settled time");
    let all = Put { level: Some(Level::All), ..with_ttl("k", left_ms - 1_000) };
    world.put(node(1), table, all).expect("all are up");
    world.run_ms(left_ms - 3_000);
    for id in world.ids() {
        let stored = world.stored(id, table, "k").expect("readable");
        assert_eq!(stored.versions().len(), 1, "it is collected at {id}");
    }
    assert_lives_everywhere(&mut world, table, "k", true);
    world.run_ms(20 * MINUTE_MS);
    for id in world.ids() {
        assert!(world.stored(id, table, "k").expect("readable").is_empty(), "it stays at {id}");
    }
    world.end();
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn the_expiry_that_a_write_states_is_kept_to_the_millisecond_also_by_forwarded_writes() {
    for policy in [ConflictPolicy::Latest, ConflictPolicy::Siblings] {
        let brief = TableOptions { ttl_ms: Some(MINUTE_MS), ..options(policy) };
        let (mut world, table) = World::with_table(7, 5, brief);
        let at_ms = BORN_MS + 10 * MINUTE_MS + 123;
        // The last time that can be stated is kept too, and does not overflow.
        let last_ms = (1 << 48) - 1;
        let expiries = [
            ("never", Expiry::Never, None),
            ("at", Expiry::AtMs(at_ms), Some(at_ms)),
            ("last", Expiry::AtMs(last_ms), Some(last_ms)),
        ];
        for (key, expiry, expires_ms) in expiries {
            let primaries = world.primaries(table, key);
            let outside = world.ids().into_iter().find(|id| !primaries.contains(id));
            for id in [outside.expect("five, N is 3"), primaries[0]] {
                // The second write replaces the first one.
                let context = world.get(id, table, key).expect("all are up").context;
                let put = Put { expiry, context, ..put(key, "v") };
                world.put(id, table, put).expect("all are up");
                let got = world.get(id, table, key).expect("all are up");
                let expires: Vec<_> = got.siblings.iter().map(|value| value.expires).collect();
                assert_eq!(expires, [expires_ms.map(|ms| HybridTime::at(WallTime(ms)))], "{key}");
            }
        }
        world.run_ms(11 * MINUTE_MS);
        for (key, lives) in [("never", true), ("at", false), ("last", true)] {
            assert_lives_everywhere(&mut world, table, key, lives);
        }
        world.end();
    }
}

#[test]
fn a_write_that_expires_in_the_past_replaces_values_and_leaves_none() {
    let (mut world, table) = World::with_table(8, 3, options(ConflictPolicy::Latest));
    world.put(node(1), table, put("k", "older")).expect("all are up");
    let past = Put { expiry: Expiry::AtMs(0), ..put("k", "v") };
    world.put(node(2), table, past).expect("all are up");
    assert_lives_everywhere(&mut world, table, "k", false);
    world.end();
}

/// A restart puts hybrid time several seconds ahead of the clocks.
#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn no_value_expires_early_or_late_after_a_restart_while_all_clocks_are_right() {
    const TTL_MS: u64 = 3_000;
    for policy in [ConflictPolicy::Latest, ConflictPolicy::Siblings, ConflictPolicy::Register] {
        let (mut world, table) = World::with_table(1, 3, options(policy));
        // The first value is written before the restart, and the second one while hybrid time is ahead.
        for name in ["before", "after"] {
            let sent_us = world.time_us();
            world.put(node(1), table, with_ttl(name, TTL_MS)).expect("all are up");
            world.restart(node(3), false);
            while !world.read(node(1), table, name).is_empty() {
                world.run_ms(1);
            }
            let lived_ms = (world.time_us() - sent_us) / 1_000;
            assert!(
                (TTL_MS - 1..TTL_MS + 50).contains(&lived_ms),
                "{policy}, {name}: {lived_ms} ms"
            );
        }
    }
}
