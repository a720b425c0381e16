//! Nodes whose disks are full, fail or hang.

use std::collections::BTreeMap;

use quoit_core::{Effect, StorageRequest};
use quoit_protocol::FailureCode;
use quoit_ring::ConflictPolicy;
use quoit_storage::store::Change;
use quoit_storage::version::Actor;

use crate::world::{Put, World, named, node, options, put};

#[test]
fn a_full_disk_stops_a_coordinator_until_there_is_space() {
    for policy in [ConflictPolicy::Latest, ConflictPolicy::Siblings] {
        let (mut world, table) = World::with_table(1, 3, options(policy));
        world.fill_disk(node(1));
        let big = "x".repeat(300_000);
        let written = world.put(node(1), table, put("k", &big)).expect("the two others are enough");
        assert_eq!(written.acknowledged, 2);
        let failure = world.put(node(1), table, put("k", "v")).expect_err("its disk is full");
        assert_eq!((failure.code, failure.unknown), (FailureCode::NotServing, false));
        assert_eq!(world.read(node(1), table, "k"), [big], "reads go on");
        world.free_disk(node(1));
        world.run_ms(12_000);
        world.put(node(1), table, put("j", "v")).expect("there is space again");
        world.end();
    }
}

#[test]
fn status_reports_that_tables_cannot_be_flushed_until_they_can() {
    let (mut world, table) = World::with_table(1, 3, options(ConflictPolicy::Latest));
    let problems = |world: &mut World| {
        let status = world.status(node(1));
        (status.state, status.problems.join("; "))
    };
    assert_eq!(problems(&mut world), ("serving".to_owned(), String::new()));
    world.machine(node(1)).stores[0].tables.fail_flushes(1);
    world.put(node(1), table, put("k", "v")).expect("all are up");
    world.flush(node(1));
    let (state, text) = problems(&mut world);
    assert_eq!(state, "degraded");
    assert!(text.contains("cannot be written to the tables"), "{text}");
    world.flush(node(1));
    assert_eq!(problems(&mut world), ("serving".to_owned(), String::new()));
    world.end();
}

#[test]
fn writes_that_fill_memtables_faster_than_they_are_flushed_wait() {
    let (mut world, table) = World::with_table(1, 3, options(ConflictPolicy::Latest));
    for id in world.ids() {
        world.crash(id, false);
        world.machine_mut(id).layout.store.memory_bytes_max = 1_000;
    }
    world.recover_all();
    world.run_ms(5_000);
    for number in 0..100 {
        world.put(node(1), table, put(named(number), &"x".repeat(1_000))).expect("it has waited");
    }
    world.end();
}

/// If a batch is not committed, peers may have its dots, but this node has lost them. Writes that the core has sent
/// to its store before it knew must not claim these dots.
#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn writes_after_a_lost_batch_do_not_erase_it_on_other_replicas() {
    for seed in 0..60 {
        let (mut world, table) = World::with_table(seed, 3, options(ConflictPolicy::Siblings));
        world.run_ms(6_000);
        world.fill_disk(node(1));
        let lost = world.send_put(node(1), table, put("k", &"x".repeat(300_000)));
        world.run_us(100);
        let more: Vec<u64> =
            (0..5).map(|_| world.send_put(node(1), table, put("k", "small"))).collect();
        // With some seeds, the first batch fails, and the next one, which was merged meanwhile, does not.
        world.run_us(200 + seed * 15);
        world.free_disk(node(1));
        let first = world.written(lost);
        more.into_iter().for_each(|request| drop(world.written(request)));
        world.run_ms(1_000);
        let read = world.read(node(2), table, "k");
        if first.is_ok() {
            assert!(read.iter().any(|value| value.len() > 5), "seed {seed}: it was acknowledged");
        }
        world.end();
    }
}

#[test]
fn a_core_uses_new_actors_after_a_lost_batch() {
    let (mut world, table) = World::with_table(2, 3, options(ConflictPolicy::Siblings));
    world.seen = Some(Vec::new());
    world.put(node(1), table, put("k", "a")).expect("a quorum is up");
    world.fill_disk(node(1));
    world.put(node(1), table, put("k", &"x".repeat(300_000))).expect("the others are enough");
    world.free_disk(node(1));
    world.run_ms(12_000);
    world.put(node(1), table, put("k", "b")).expect("there is space again");
    let mut dots: BTreeMap<Actor, u32> = BTreeMap::new();
    for (_, effect) in world.seen.take().expect("asked for") {
        if let Effect::ToStorage { request: StorageRequest::Apply { mutation, .. }, .. } = effect
            && let Change::Write { version, .. } = mutation.change
        {
            *dots.entry(version.dot.actor).or_default() += 1;
        }
    }
    assert_eq!(dots.into_values().sum::<u32>(), 3);
    let read = world.read(node(2), table, "k");
    assert_eq!(read.len(), 3, "nothing was erased");
}

#[test]
fn after_a_failed_sync_nothing_is_acknowledged_until_the_restart() {
    for policy in [ConflictPolicy::Latest, ConflictPolicy::Siblings] {
        let (mut world, table) = World::with_table(3, 3, options(policy));
        world.machine(node(1)).stores[0].disk.fail_syncs(1);
        let written = world.put(node(1), table, put("k", "a")).expect("the two others are enough");
        assert_eq!(written.acknowledged, 2);
        for _ in 0..3 {
            world.put(node(1), table, put("k", "b")).expect_err("its disk failed");
            world.run_ms(2_000);
        }
        world.restart(node(1), true);
        world.run_ms(1_000);
        assert_eq!(world.read(node(1), table, "k"), ["a"]);
        world.put(node(1), table, put("j", "b")).expect("it was restarted");
        world.end();
    }
}

#[test]
fn a_node_whose_disk_hangs_says_so_and_all_keys_take_writes_until_the_disk_answers() {
    for policy in [ConflictPolicy::Latest, ConflictPolicy::Siblings, ConflictPolicy::Register] {
        let (mut world, table) = World::with_table(1, 4, options(policy));
        let hung = node(1);
        // The next sync takes between 30 and 90 s.
        world.machine_mut(hung).layout.sync_us = 60_000_000;
        world.run_ms(10_000);
        world.machine_mut(hung).layout.sync_us = 500;
        let problem = world.core(hung).hanging_disk().expect("an idle node notices it too");
        for number in 0..40 {
            let (name, at) = (named(number), node(1 + number as u64 % 4));
            if let Err(failure) = world.put(at, table, put(name, "v")) {
                // Another node has forwarded the write to this one, and does not do that again.
                assert_ne!(at, hung, "{policy}: {failure:?}");
                assert_eq!((failure.code, failure.unknown), (FailureCode::NotServing, false));
                world.put(at, table, put(name, "v")).expect("two replicas work");
            }
            assert_eq!(world.read(at, table, name), ["v"], "{policy}");
        }
        let status = world.status(hung);
        assert!(status.problems.iter().any(|it| it == problem), "{status:?}");

        world.run_ms(90_000);
        assert_eq!((world.core(hung).hanging_disk(), world.core(hung).problems()), (None, vec![]));
        world.isolate(node(2));
        for number in 0..8 {
            world
                .put(hung, table, put(named(100 + number), "v"))
                .expect("its replicas count again");
        }
        world.end();
    }
}

#[test]
fn a_process_that_was_paused_does_not_blame_its_disk() {
    let (mut world, table) = World::with_table(1, 3, options(ConflictPolicy::Latest));
    world.machine_mut(node(1)).layout.sync_us = 1_000_000;
    world.put(node(1), table, put("k", "v")).expect("the two others are enough");
    world.pause(node(1), 20_000);
    let end_us = world.time_us() + 25_000_000;
    world.run_until("the pause is over", |world| {
        assert_eq!(world.core(node(1)).hanging_disk(), None);
        world.time_us() >= end_us
    });
}

#[test]
fn reads_and_scans_agree_while_only_one_replica_has_shed_an_expired_value() {
    for policy in [ConflictPolicy::Latest, ConflictPolicy::Siblings, ConflictPolicy::Register] {
        let (mut world, table) = World::with_table(1, 3, options(policy));
        for number in 0..6 {
            let large = Put { ttl_ms: Some(1_000), ..put(named(number), &"x".repeat(70_000)) };
            world.put(node(1), table, large).expect("all nodes run");
        }
        let held_bytes = |world: &mut World| {
            world.shed(node(1));
            world.sets(node(1), table).iter().map(|(_, set)| set.value_bytes()).sum::<usize>()
        };
        world.isolate(node(3));
        world.run_ms(10_000);
        assert_eq!(held_bytes(&mut world), 420_000, "a member has not confirmed the time");
        world.recover_all();
        world.run_ms(5_000);
        assert_eq!(held_bytes(&mut world), 0, "{policy:?}");
        for (number, id) in world.ids().into_iter().enumerate() {
            assert!(world.read(id, table, named(number)).is_empty());
            let page = world.scan(id, table, named(number + 3), b"", 10).expect("all nodes run");
            assert!(page.items.is_empty());
        }
        world.put(node(2), table, put(named(0), "new")).expect("all nodes run");
        assert_eq!(world.read(node(1), table, named(0)), ["new"]);
        world.end();
    }
}
