//! One slow replica of three fails no request, also while the cluster record changes.

use quoit_core::peer::{Decided, Echo, Probe};
use quoit_protocol::delays::Delayed;
use quoit_protocol::{ClientRequest, ClientResponse, FailureCode, TableChange};
use quoit_ring::layout::Staged;
use quoit_ring::{ClusterRecord, ConflictPolicy, TableId};

use crate::closings::often;
use crate::membership::change_member;
use crate::world::{
    Callers, World, addition_of, get_of, member, named, node, options, plain_put_of, put,
    transaction_of,
};

/// Three nodes with tables of two policies, and callers that send them requests of all kinds.
pub fn busy_world(seed: u64) -> (World, Callers) {
    let (mut world, registers) =
        World::with(seed, 3, often).and_table(options(ConflictPolicy::Register));
    let latest = world.table("latest", options(ConflictPolicy::Latest));
    world.start_sessions();
    let mut callers = Callers::new(6, 40, move |number| any_request(registers, latest, number));
    callers.run_ms(&mut world, 1_000);
    let seen = callers.finish(&mut world);
    assert!(seen.last_error.is_none(), "{seen:?}");
    (world, callers)
}

fn any_request(registers: TableId, latest: TableId, number: u64) -> ClientRequest {
    let name = format!("key {number}");
    match number % 6 {
        0 => plain_put_of(registers, &name),
        1 => addition_of(registers, &name),
        2 => transaction_of(registers, [format!("{name} a"), format!("{name} b")]),
        3 => get_of(registers, &name),
        4 => plain_put_of(latest, &name),
        _ => get_of(latest, &name),
    }
}

type Slowness = fn(&mut World);

const SLOWNESSES: [(&str, Slowness); 8] = [
    ("a sync of 0.4 s", |world| world.slow_down_disk(node(3), 400)),
    ("a sync of 3 s", |world| world.slow_down_disk(node(3), 3_000)),
    ("links of 0.2 s", |world| world.slow_down_links(node(3), 200)),
    ("documents of 0.4 s", |world| world.slow_down_documents(node(3), 400)),
    ("documents of 3 s", |world| world.slow_down_documents(node(3), 3_000)),
    ("events of 5 ms", |world| world.slow_down_processor(node(3), 5_000)),
    ("events of 30 ms", |world| world.slow_down_processor(node(3), 30_000)),
    ("a disk with 50 requests a second", |world| world.weaken_disk(node(3), 20)),
];

/// Plays a story with each of these slownesses. No request may fail in it, and more than `done_min` must be done.
fn check_each(
    slownesses: &[(&str, Slowness)],
    done_min: usize,
    story: fn(&mut World, &mut Callers),
) {
    let mut failed = Vec::new();
    for (seed, (name, slow_down)) in (1..).zip(slownesses) {
        let (mut world, mut callers) = busy_world(seed);
        slow_down(&mut world);
        story(&mut world, &mut callers);
        let seen = callers.finish(&mut world);
        if seen.last_error.is_some() || seen.done <= done_min {
            failed.push((name, seen));
        }
    }
    assert!(failed.is_empty(), "{failed:?}");
}

#[test]
fn one_slow_node_fails_no_request_while_tables_are_created() {
    check_each(&SLOWNESSES, 400, |world, callers| {
        callers.run_ms(world, 2_000);
        for name in ["a", "b", "c", "d"].map(str::to_owned) {
            let options = options(ConflictPolicy::Latest);
            world.change_tables(node(1), TableChange::Create { name, options });
            callers.run_ms(world, 2_000);
        }
    });
}

fn join_a_node(world: &mut World, callers: &mut Callers) {
    callers.run_ms(world, 10_000);
    change_member(world, Staged::Join(member(node(4), "d")));
    world.add(node(4), node(1));
    let before = world.core(node(1)).epoch();
    callers.run_ms(world, 20_000);
    assert!(world.core(node(1)).epoch() > before, "the moves go on");
}

#[test]
fn one_slow_node_fails_no_request_while_another_node_joins() {
    check_each(&SLOWNESSES[..3], 1_000, join_a_node);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn slow_records_or_a_slow_processor_fail_no_request_while_another_node_joins() {
    check_each(&SLOWNESSES[3..], 1_000, join_a_node);
}

#[test]
fn a_node_passes_writes_on_while_its_first_slow_sync_lasts() {
    let (mut world, table) = World::with_table(1, 3, options(ConflictPolicy::Siblings));
    world.slow_down_disk(node(3), 3_000);
    world.put(node(1), table, put("first", "v")).expect("two disks are well");
    world.run_ms(700);
    check_passes_writes_on(&mut world, table);
}

#[test]
fn a_node_passes_writes_on_while_its_disk_has_a_long_queue_of_quick_commits() {
    let (mut world, table) = World::with_table(1, 3, options(ConflictPolicy::Siblings));
    let busy = world.table("busy", options(ConflictPolicy::Latest));
    world.weaken_disk(node(3), 8);
    // Twice as many writes as that disk can take.
    for _ in 0..1_000 {
        world.send_put(node(1), busy, put("first", "v"));
        world.run_ms(4);
    }
    check_passes_writes_on(&mut world, table);
}

/// Checks that a put at n3 does not wait for the disk of n3. The coordinator of a `siblings` table would.
#[track_caller]
fn check_passes_writes_on(world: &mut World, table: TableId) {
    let request = world.send_put(node(3), table, put("second", "v"));
    world.run_ms(100);
    assert!(matches!(world.answer(request), Some(ClientResponse::Written(_))));
}

/// Tells all nodes of the next record, which n3 takes this time to save.
fn leave_third_behind(world: &mut World, save_ms: u64, change: impl FnOnce(&mut ClusterRecord)) {
    world.slow_down_documents(node(3), save_ms);
    let mut record = world.record(node(1)).clone();
    record.epoch.0 += 1;
    change(&mut record);
    for (from, to) in [(2, 1), (1, 2), (1, 3)] {
        world.tell(node(from), node(to), Box::new(Decided { record: record.clone().into() }));
    }
    world.run_ms(50);
}

/// Checks that a round at n1 takes one attempt, although n3 has lagged for this time and these disks take 100 ms.
fn check_one_attempt(lag_ms: u64, slow: &[u64]) {
    let (mut world, table) = World::with_table(1, 3, options(ConflictPolicy::Register));
    leave_third_behind(&mut world, 10_000, |_| {});
    world.run_ms(lag_ms);
    slow.iter().for_each(|id| world.slow_down_disk(node(*id), 100));
    let name = (0..).map(named).find(|it| world.coordinators(table, it.as_bytes())[0] == node(1));
    let before = world.core(node(1)).counters().round_attempts;
    world.put(node(1), table, put(name.expect("n1 has keys"), "v")).expect("two follow");
    assert_eq!(world.core(node(1)).counters().round_attempts, before + 1);
}

#[test]
fn a_replica_that_is_left_behind_does_not_cut_short_the_wait_for_the_others() {
    check_one_attempt(1_000, &[2]);
}

#[test]
fn a_replica_that_has_just_begun_to_lag_does_not_cut_short_the_wait_for_the_own_disk() {
    check_one_attempt(0, &[1, 2]);
}

#[test]
fn a_node_that_still_saves_a_change_of_the_owners_begins_no_write() {
    let (mut world, table) = World::with_table(1, 3, options(ConflictPolicy::Siblings));
    let vnode = world.vnode_of("k").0 as usize;
    leave_third_behind(&mut world, 10_000, |record| record.configurations[vnode].0 += 1);
    let failure = world.put(node(3), table, put("k", "v")).expect_err("it cannot finish");
    assert!(!failure.unknown, "{failure:?}");
}

#[test]
fn a_write_asks_a_replica_that_has_lagged_again_while_the_disk_of_another_hangs() {
    for policy in [ConflictPolicy::Latest, ConflictPolicy::Siblings, ConflictPolicy::Register] {
        let (mut world, table) = World::with_table(1, 3, options(policy));
        let vnode = world.vnode_of("k").0 as usize;
        leave_third_behind(&mut world, 400, |record| record.configurations[vnode].0 += 1);
        world.slow_down_disk(node(2), 60_000);
        let written = world.put(node(1), table, put("k", "v"));
        assert!(written.is_ok(), "{policy}: {written:?}");
    }
}

/// Tells n1 that the echo of a peer has taken 300 ms.
fn echo_late(world: &mut World, from: u64) {
    let sent_us = world.machine(node(1)).now(world.time_us()).instant.0 - 300_000;
    world.tell(node(from), node(1), Echo(Probe { sent_us }));
}

#[test]
fn a_node_sends_its_clients_away_only_while_most_echoes_are_late_together() {
    let (mut world, table) = World::with_table(1, 3, options(ConflictPolicy::Latest));
    // This member does not run yet.
    change_member(&mut world, Staged::Join(member(node(4), "d")));
    world.run_ms(1_000);
    echo_late(&mut world, 2);
    world.run_ms(2_000);
    echo_late(&mut world, 3);
    assert!(world.get(node(1), table, "k").is_ok());
    [2, 3].into_iter().for_each(|from| echo_late(&mut world, from));
    let code = world.get(node(1), table, "k").err().map(|failure| failure.code);
    assert_eq!(code, Some(FailureCode::NotServing));
}

#[test]
fn a_node_with_a_slow_processor_sends_its_clients_away() {
    let (mut world, mut callers) = busy_world(1);
    let table = world.table("own", options(ConflictPolicy::Latest));
    world.slow_down_processor(node(3), 30_000);
    callers.run_ms(&mut world, 2_000);
    let request = world.send_put(node(3), table, put("k", "v"));
    callers.run_ms(&mut world, 4_000);
    let answer = world.answer(request);
    let is_sent_away =
        matches!(&answer, Some(ClientResponse::Failure(it)) if it.code == FailureCode::NotServing);
    assert!(is_sent_away, "{answer:?}");
}

#[test]
fn a_node_that_lags_saves_only_the_newest_of_the_records_that_wait() {
    let (mut world, _) = World::with_table(1, 3, options(ConflictPolicy::Latest));
    world.machine_mut(node(3)).layout.batch_requests_max = 1;
    world.slow_down_disk(node(3), 1_000);
    for number in 0..20 {
        let (name, options) = (format!("t{number}"), options(ConflictPolicy::Latest));
        world.change_tables(node(1), TableChange::Create { name, options });
    }
    world.run_ms(8_000);
    assert_eq!(world.core(node(3)).epoch(), world.core(node(1)).epoch());
}

#[test]
fn the_status_of_a_node_says_while_its_disk_is_slow() {
    let (mut world, mut callers) = busy_world(1);
    let is_named = |world: &mut World, id| {
        world.status(node(id)).problems.iter().any(|it| it.contains("the disk is slow"))
    };
    world.slow_down_disk(node(3), 400);
    callers.run_ms(&mut world, 3_000);
    assert_eq!([1, 2, 3].map(|id| is_named(&mut world, id)), [false, false, true]);
    world.slow_down_disk(node(3), 0);
    callers.run_ms(&mut world, 1_000);
    assert!(!is_named(&mut world, 3));
}

#[test]
fn the_status_of_a_node_says_while_it_lags_in_saving_the_record_unless_all_do() {
    for (syncs_ms, expected) in [([0, 0, 1_500], [false, false, true]), ([400; 3], [false; 3])] {
        let (mut world, _) = World::with_table(1, 3, options(ConflictPolicy::Latest));
        let named = |world: &mut World| {
            let mut problems = |id| world.status(node(id)).problems.concat();
            [1, 2, 3].map(|id| problems(id).contains("slow to save the cluster record"))
        };
        (1..).zip(syncs_ms).for_each(|(id, sync_ms)| world.slow_down_disk(node(id), sync_ms));
        for number in 0..16 {
            let (name, options) = (format!("t{number}"), options(ConflictPolicy::Latest));
            world.change_tables(node(1), TableChange::Create { name, options });
            world.run_ms(500);
            assert!(number > 2 || named(&mut world) == [false; 3], "a short lag is no problem");
        }
        assert_eq!(named(&mut world), expected);
        world.slow_down_disk(node(3), 0);
        world.run_ms(8_000);
        assert_eq!(named(&mut world), [false; 3]);
    }
}

#[test]
fn a_node_that_stands_still_again_and_again_reports_a_lasting_delay_but_not_after_one_pause() {
    let (mut world, _) = World::with_table(1, 3, options(ConflictPolicy::Latest));
    let delay_ms = |world: &mut World, id| {
        Delayed::EventLoop.of(&world.status(node(id))).expect("all nodes report it").lasting_ms
    };
    world.run_ms(20_000);
    world.pause(node(3), 20_000);
    world.run_ms(21_000);
    assert_eq!(delay_ms(&mut world, 3), 0);
    for _ in 0..16 {
        world.pause(node(3), 1_500);
        world.run_ms(1_510);
    }
    assert!(delay_ms(&mut world, 3) >= 400 && delay_ms(&mut world, 1) == 0);
    world.run_ms(4_000);
    assert_eq!(delay_ms(&mut world, 3), 0);
}
