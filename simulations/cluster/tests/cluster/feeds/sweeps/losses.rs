//! Tracked tables that lose data for good.

use quoit_protocol::feed::lane_partition;
use quoit_ring::layout::Staged;
use quoit_ring::tracking::{Lane, Phase, Tracking, TrackingChange};
use quoit_ring::{ConflictPolicy, Level, NodeId, TableOptions};

use super::{
    Tracked, check_indexes, document, feed, finish_sweeps, index, phases, problems, progress,
    registers, request_change, sweeper, track, untracked, without_repair, write_documents,
};
use crate::closings::{begin, finish, often, read, recover_without};
use crate::removals::{accept_losses, single};
use crate::world::{Put, WEST_AND_EAST, World, key, named, node, options, put};

/// Gives the table documents, a feed and an index. Returns the feed and the index.
fn track_documents(it: &mut Tracked) -> Tracking {
    track(it, node(1), feed(1));
    track(it, node(1), index("a"));
    finish_sweeps(it);
    write_documents(it, 20);
    it.world.run_ms(1_000);
    it.tracking()
}

/// Checks that the feed has ended, and that a new one and the index have begun by themselves.
fn check_interrupted(it: &mut Tracked, before: &Tracking) {
    let feeds = it.tracking().feeds;
    assert!(
        matches!(&feeds[..], [feed, _] if feed.phase == Phase::Ended && feed.is_interrupted),
        "{feeds:?}"
    );
    finish_sweeps(it);
    assert_eq!(it.tracking().feed().map(|feed| feed.phase), Some(Phase::Active));
    assert_ne!(it.tracking().indexes[0].id, before.indexes[0].id);
    assert!(check_indexes(it) > 0);
}

#[test]
fn an_accepted_loss_ends_the_feed_before_its_lane_goes_on() {
    let lonely = TableOptions { policy: ConflictPolicy::Register, ..single() };
    let mut it = untracked(World::with(1, 3, often), lonely);
    let before = track_documents(&mut it);
    let lost = it.first_coordinator(&lane_partition(it.table, Lane(0)));
    it.world.wipe(lost);
    it.world.start(lost);
    it.world.run_ms(5_000);
    accept_losses(&mut it.world, &[lost.0]);
    it.world.run_until("the replica counts", |world| world.core(lost).recovering().1 == 0);
    assert_eq!(phases(&it, lost), [Phase::Preparing; 2]);
    it.world.run_ms(100);
    check_interrupted(&mut it, &before);
    it.world.put(lost, it.table, put("k", "v")).expect("all nodes run");
    it.world.run_ms(500);
    assert_eq!(it.shown_events(), ["put k:  -> v"]);
}

#[test]
fn a_single_lost_key_of_a_table_or_of_its_log_is_given_up_only_after_the_end_of_the_feed() {
    for is_of_log in [true, false] {
        let lonely = TableOptions { policy: ConflictPolicy::Register, ..single() };
        let world = World::with(1, 3, |config| config.scrub_period_ms = 5_000);
        let mut it = untracked(world, lonely);
        let before = track_documents(&mut it);
        // For a moment, the state of the lane has the value too.
        it.world.put(node(1), it.table, put("k", &"long ".repeat(20_000))).expect("all nodes run");
        it.world.run_ms(100);
        let lane = lane_partition(it.table, Lane(0));
        let lane = str::from_utf8(&lane).expect("small numbers");
        let (table, name) = if is_of_log { (before.log, lane) } else { (it.table, "k") };
        let owner = it.world.primaries(table, name)[0];
        it.world.damage_value(owner, table, name);
        it.world.run_ms(10_000);

        // Without the other voters, the feed cannot end.
        let others = Vec::from_iter((1..=3).map(node).filter(|id| *id != owner));
        others.iter().for_each(|id| it.world.crash(*id, false));
        accept_losses(&mut it.world, &[owner.0]);
        it.world.run_ms(2_000);
        assert!(problems(&mut it).contains("cannot rebuild"));
        others.iter().for_each(|id| it.world.start(*id));
        it.world.run_ms(5_000);
        accept_losses(&mut it.world, &[owner.0]);
        it.world.run_ms(5_000);
        assert!(!problems(&mut it).contains("cannot rebuild"));
        it.world.put(owner, it.table, put("k", "v")).expect("nothing is damaged any more");
        check_interrupted(&mut it, &before);
    }
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_refill_and_the_accepted_loss_of_another_table_leave_feed_and_index_alone() {
    let mut it = registers(World::with(2, 3, often));
    it.world.table("single", single());
    let before = track_documents(&mut it);
    it.world.wipe(node(3));
    it.world.start(node(3));
    it.world.run_ms(20_000);
    assert!(it.world.core(node(3)).recovering().1 > 0);
    accept_losses(&mut it.world, &[3]);
    it.world.run_until("the replica counts", |world| world.core(node(3)).recovering().1 == 0);
    it.world.crash(node(2), false);
    assert_eq!((it.tracking(), it.stored_events().len(), check_indexes(&mut it)), (before, 20, 20));
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn only_the_removal_of_a_majority_of_the_replicas_interrupts_a_table() {
    for count in [1, 2] {
        let mut it = registers(World::sized(3, 5, 8, often));
        let before = track_documents(&mut it);
        let mut rows = (0..).map(|number| it.world.primaries(it.table, named(number)));
        let dead: Vec<NodeId> =
            rows.find(|row| !row.contains(&node(1))).expect("some lack n1")[..count].to_vec();
        dead.iter().for_each(|id| it.world.crash(*id, true));
        it.world.run_ms(1_000);
        begin(&mut it.world, 1, dead.iter().copied().map(Staged::Remove).collect());
        let living: Vec<u64> = (1..=5).filter(|id| !dead.contains(&node(*id))).collect();
        finish(&mut it.world, 1, |world| accept_losses(world, &living));
        match count {
            1 => assert_eq!((it.tracking(), it.stored_events().len()), (before, 20)),
            _ => check_interrupted(&mut it, &before),
        }
    }
}

#[test]
fn a_move_that_gives_up_a_damaged_key_interrupts_its_table() {
    let lonely = TableOptions { policy: ConflictPolicy::Register, ..single() };
    let mut it = untracked(World::with(6, 3, often), lonely);
    let before = track_documents(&mut it);
    let name = (0..20)
        .map(named)
        .find(|name| it.world.primaries(it.table, name) == [node(3)])
        .expect("n3 has some");
    it.world.damage(node(3), it.table, name);
    it.world.put(node(3), it.table, put(name, "v")).expect_err("the key is damaged");
    begin(&mut it.world, 1, vec![Staged::Leave(node(3))]);
    it.world.run_ms(5_000);
    assert_eq!(it.tracking(), before);
    finish(&mut it.world, 1, |world| accept_losses(world, &[3]));
    check_interrupted(&mut it, &before);
}

/// Half of the replicas are dead, and the voters are not. Only the damaged replica had the latest state besides them.
#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_rebuild_without_a_dead_datacenter_interrupts_its_table() {
    for damaged in 0..2 {
        let pairs = TableOptions { replication: 2, ..options(ConflictPolicy::Register) };
        let mut it = untracked(World::placed(3, &WEST_AND_EAST, 1, often), pairs);
        let before = track_documents(&mut it);
        let (world, lost, left) = (&mut it.world, [4, 5, 6].map(node), [1, 2, 3]);
        let mut living = world.primaries(it.table, named(0));
        living.retain(|id| !lost.contains(id));
        world.isolate(living[1 - damaged]);
        world.put(living[damaged], it.table, document(named(0), "later")).expect("three of four");
        world.damage(living[damaged], it.table, named(0));
        world.restart(living[damaged], false);
        world.recover_all();
        lost.into_iter().for_each(|id| world.wipe(id));
        world.run_ms(5_000);
        begin(world, 1, lost.map(Staged::Remove).to_vec());
        world.run_ms(20_000);
        accept_losses(world, &left);
        // The refusal leads to a rebuild before the next comparison.
        for id in &living {
            world.send_get(*id, it.table, named(0), Level::One);
        }
        // The node that rebuilds the key may crash at any moment, so the interruption must come first.
        while it.world.stored(living[damaged], it.table, named(0)).is_none() {
            assert!(it.world.time_us() < 300_000_000, "the key is not rebuilt");
            it.world.run_us(100);
        }
        let is_interrupted = |id: &NodeId| {
            let table = it.world.record(*id).table_by_id(it.table).expect("it exists");
            table.tracking.as_ref().is_some_and(|it| it.feeds[0].is_interrupted)
        };
        assert!(living.iter().all(is_interrupted), "the key has gone back under a feed");
        finish(&mut it.world, 1, |_| {});
        check_interrupted(&mut it, &before);
    }
}

/// After the removal, one intact copy of three would be too few for a rebuild.
#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn the_removal_of_a_datacenter_lets_a_rebuild_follow_the_interruption() {
    for intact in 0..3 {
        let world = World::placed(3, &WEST_AND_EAST, 1, often);
        let mut it = untracked(world, options(ConflictPolicy::Register));
        let before = track_documents(&mut it);
        let (world, lost, left) = (&mut it.world, [4, 5, 6].map(node), [1, 2, 3]);
        let mut damaged = world.primaries(it.table, named(0));
        damaged.retain(|id| !lost.contains(id));
        let intact = damaged.remove(intact);
        damaged.iter().for_each(|id| world.isolate(*id));
        world.put(intact, it.table, document(named(0), "later")).expect("four of six");
        for id in &damaged {
            world.damage(*id, it.table, named(0));
            world.restart(*id, false);
        }
        world.recover_all();
        lost.into_iter().for_each(|id| world.wipe(id));
        world.run_ms(5_000);
        begin(world, 1, lost.map(Staged::Remove).to_vec());
        world.run_ms(20_000);
        finish(&mut it.world, 1, |world| accept_losses(world, &left));
        let found = read(&mut it.world, 1, it.table, named(0), Level::Quorum);
        assert_eq!(found, [r#"{"a":"later","b":"later"}"#]);
        check_interrupted(&mut it, &before);
    }
}

#[test]
fn an_accepted_loss_interrupts_a_feed_that_was_turned_off() {
    let lonely = TableOptions { policy: ConflictPolicy::Register, ..single() };
    let mut it = untracked(World::with(1, 3, often), lonely);
    track(&mut it, node(1), feed(1));
    finish_sweeps(&mut it);
    write_documents(&mut it, 3);
    track(&mut it, node(1), TrackingChange::DisableFeed);
    finish_sweeps(&mut it);
    let lost = it.first_coordinator(&lane_partition(it.table, Lane(0)));
    it.world.wipe(lost);
    it.world.start(lost);
    it.world.run_ms(5_000);
    accept_losses(&mut it.world, &[lost.0]);
    it.world.run_until("the replica counts", |world| world.core(lost).recovering().1 == 0);
    it.world.run_ms(100);
    assert!(it.tracking().feeds[0].is_interrupted, "readers would take its lane for empty");
}

#[test]
fn a_recovery_interrupts_a_table_only_with_the_loss_of_its_replicas() {
    let wide = TableOptions { replication: 1, ..options(ConflictPolicy::Register) };
    let mut it = untracked(World::with(4, 3, often), wide);
    let before = track_documents(&mut it);
    [2, 3].into_iter().for_each(|id| it.world.crash(node(id), true));
    recover_without(&mut it.world, &[2, 3], &[1]);
    assert_eq!(it.tracking(), before);
    begin(&mut it.world, 1, Vec::new());
    finish(&mut it.world, 1, |world| accept_losses(world, &[1]));
    check_interrupted(&mut it, &before);
}

#[test]
fn an_operator_discards_the_events_if_a_lost_key_stops_the_end_of_a_feed() {
    let mut it = Tracked::in_world(
        World::with(5, 3, without_repair),
        ConflictPolicy::Register,
        vec![feed(1)],
    );
    it.world.put(node(1), it.table, put("k", "v")).expect("all nodes run");
    it.world.run_ms(500);
    [1, 2].into_iter().for_each(|id| it.world.damage(node(id), it.table, "k"));
    track(&mut it, node(1), TrackingChange::DisableFeed);
    it.world.run_ms(10_000);
    assert_eq!(phases(&it, node(1)), [Phase::Draining]);
    let problems = problems(&mut it);
    assert!(problems.contains("`quoit tables alter t --feed discard`"), "{problems}");
    track(&mut it, node(1), TrackingChange::DiscardEvents);
    finish_sweeps(&mut it);
    it.world.put(node(1), it.table, put("k", "again")).expect("a plain write replaces a lost key");
    track(&mut it, node(1), feed(1));
    finish_sweeps(&mut it);
    it.world.put(node(1), it.table, put("k", "w")).expect("all nodes run");
    it.world.run_ms(500);
    assert_eq!(it.shown_events(), ["put k: again -> w"]);
}

/// The written document that a sweep meets first.
fn first_document(it: &Tracked, count: usize) -> &'static str {
    let token = |name: &&str| it.world.record(node(1)).token(name.as_bytes());
    (0..count).map(named).min_by_key(token).expect("there are documents")
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn sweeps_that_wait_for_lost_keys_let_further_ones_begin() {
    let lonely = TableOptions { policy: ConflictPolicy::Register, ..single() };
    let mut it = untracked(World::with(8, 1, without_repair), lonely.clone());
    for name in (0..17).map(|number| format!("t{number}")) {
        let table = it.world.table(&name, lonely.clone());
        it.world.put(node(1), table, document("k", "v")).expect("the node runs");
        it.world.damage(node(1), table, "k");
        request_change(&mut it.world, node(1), &name, vec![index("a")]);
    }
    it.world.run_ms(8_000);
    let problems = problems(&mut it);
    assert_eq!(problems.matches("waits for").count(), 17, "16 run at a time: {problems}");
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn the_build_of_an_index_goes_on_after_a_lost_key() {
    let mut it = registers(World::sized(7, 3, 64, without_repair));
    write_documents(&mut it, 40);
    let lost = first_document(&it, 40);
    let sweeper = sweeper(&it);
    track(&mut it, sweeper, index("a"));
    while phases(&it, sweeper) != [Phase::Filling] {
        it.world.run_us(100);
    }
    [1, 2].into_iter().for_each(|id| it.world.damage(node(id), it.table, lost));
    it.world.run_ms(45_000);
    let entries = it.tracking().indexes[0].id;
    assert_eq!(it.world.keys_anywhere(entries).len(), 39);
    assert_eq!(phases(&it, sweeper), [Phase::Filling]);
    assert!(problems(&mut it).contains("the new index of table t waits for"));
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_sweep_postpones_a_key_whose_round_fails_and_comes_back_to_it_also_after_a_restart() {
    for restarts in [false, true] {
        let pairs = TableOptions { replication: 2, ..options(ConflictPolicy::Register) };
        let mut it = untracked(World::sized(7, 3, 64, without_repair), pairs);
        let sweeper = sweeper(&it);
        let is_elsewhere = |name: &&str| !it.world.primaries(it.table, name).contains(&sweeper);
        let token = |name: &&str| it.world.record(sweeper).token(name.as_bytes());
        let name = (0..100).map(named).filter(is_elsewhere).min_by_key(token).expect("a third are");
        let replicas = it.world.primaries(it.table, name);
        let expiring = Put { ttl_ms: Some(600_000), ..put(name, "v") };
        it.world.put(sweeper, it.table, expiring).expect("all nodes run");
        it.world.cut(replicas[0], replicas[1]);
        track(&mut it, sweeper, feed(1));
        it.world.run_ms(45_000);
        if restarts {
            it.world.restart(sweeper, false);
            it.world.run_ms(15_000);
        }
        let reached = progress(&mut it, sweeper);
        assert!(matches!(reached, Some(500..=750)), "{reached:?}");
        assert!(problems(&mut it).contains("of table t waits for a key"));
        it.world.recover_all();
        finish_sweeps(&mut it);
        assert!(it.world.latest_state(it.table, &key(name)).versions()[0].due().is_some());
    }
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_sweep_goes_on_after_a_virtual_node_that_cannot_be_listed() {
    let lonely = TableOptions { policy: ConflictPolicy::Register, ..single() };
    let mut it = untracked(World::sized(8, 3, 64, without_repair), lonely);
    write_documents(&mut it, 10);
    let lost = first_document(&it, 10);
    let holder = it.world.primaries(it.table, lost)[0];
    it.world.give_up(holder, it.table, lost);
    let sweeper = sweeper(&it);
    track(&mut it, sweeper, index("a"));
    it.world.run_ms(40_000);
    let reached = progress(&mut it, sweeper);
    assert!(matches!(reached, Some(984..=985)), "{reached:?}");
    assert!(problems(&mut it).contains(&format!("of table t waits for {holder}")));
    accept_losses(&mut it.world, &[holder.0]);
    finish_sweeps(&mut it);
    assert_eq!(check_indexes(&mut it), 10);
}
