//! Transactions beside moves, lost disks, datacenters, upgrades, wrong clocks and expiry, and at their limits.

use quoit_protocol::FailureCode;
use quoit_protocol::change::{KeyAction, KeyCondition};
use quoit_protocol::transaction::{STEPS_MAX, StepVerdict, TransactionVerdict, Work};
use quoit_ring::NodeId;

use super::Bank;
use crate::membership::{finish, move_seat};
use crate::world::{Put, WEST_AND_EAST, World, node, put, repair_often};

const MIB: usize = 1 << 20;

/// Writes a value to the keys "a" and "b" in one call, which must commit.
fn put_both(bank: &mut Bank, at: NodeId, value: &str) {
    let verdict = bank.run(at, vec![bank.put("a", value), bank.put("b", value)]).verdict;
    assert_eq!(verdict, TransactionVerdict::Done);
}

#[test]
fn a_try_commits_although_its_keys_have_moved_since_the_prepare() {
    let mut bank = Bank::in_world(World::with(1, 4, repair_often)).open();
    let it = bank.prepared(600_000);
    let (vnode, learner) = (bank.world.vnode_of("a"), bank.world.outsiders(bank.table, "a")[0]);
    move_seat(&mut bank.world, vnode, learner);
    finish(&mut bank.world);
    let moved = bank.world.stored(learner, bank.table, "a").expect("the move has ended");
    assert!(moved.has_intended_write());
    bank.world.crash(bank.world.primaries(bank.table, "a")[0], false);
    assert!(bank.commit(&it));
    assert_eq!(bank.read_both(), ["new", "new"]);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_committed_try_takes_effect_although_a_replica_loses_its_disk() {
    for lost in [1, 2, 3].map(node) {
        let mut bank = Bank::opened_with(2, repair_often);
        let it = bank.prepared(1_000);
        assert!(bank.commit(&it));
        bank.world.wipe(lost);
        bank.world.recover_all();
        bank.world.run_ms(15_000);
        bank.world.crash(node(lost.0 % 3 + 1), false);
        assert_eq!(bank.read_both(), ["new", "new"], "{lost}");
    }
}

#[test]
fn a_call_over_two_datacenters_commits_in_one_try_and_changes_nothing_while_they_are_cut() {
    let mut bank = Bank::in_world(World::placed(3, &WEST_AND_EAST, 8, |_| {})).open();
    (4..=6).for_each(|id| bank.world.move_away(node(id), 150_000));
    put_both(&mut bank, node(5), "new");
    bank.world.run_ms(3_000);
    assert!(bank.world.ids().iter().all(|id| bank.world.core(*id).counters().aborted_tries == 0));
    bank.world.cut_datacenters();
    let request = bank.send(node(1), vec![bank.put("a", "cut"), bank.put("b", "cut")]);
    let failure = bank.wait(request).expect_err("neither side has a majority");
    assert_eq!((failure.code, failure.unknown), (FailureCode::Unavailable, false));
    bank.world.recover_all();
    bank.world.run_ms(2_000);
    assert_eq!(bank.read_both(), ["new", "new"]);
}

#[test]
fn a_node_that_is_stopping_finishes_its_calls_and_the_others_go_on_without_it() {
    for stopping in [1, 2, 3].map(node) {
        let mut bank = Bank::opened(5);
        let request = bank.send(stopping, vec![bank.put("a", "new"), bank.put("b", "new")]);
        bank.world.run_us(100);
        bank.world.core_mut(stopping).drain();
        assert_eq!(bank.wait(request).map(|it| it.verdict), Ok(TransactionVerdict::Done));
        bank.world
            .run_until("the node is idle", |world| world.core(stopping).operation_count() == 0);
        assert!(!bank.is_held("a") && !bank.is_held("b"));
        put_both(&mut bank, node(stopping.0 % 3 + 1), "next");
    }
}

#[test]
fn calls_commit_although_a_clock_is_minutes_off() {
    for skew_ms in [-240_000, 240_000] {
        let mut bank = Bank::opened(6);
        bank.world.skew(node(3), skew_ms);
        for number in 1..=12 {
            let steps = vec![bank.add("x", 1), bank.add("y", -1)];
            assert_eq!(bank.run(node(1 + number % 2), steps).verdict, TransactionVerdict::Done);
            bank.world.run_ms(500);
        }
        assert_eq!([bank.read("x"), bank.read("y")], ["12", "-12"]);
    }
}

#[test]
fn a_step_takes_an_expired_value_for_absent_and_its_own_value_expires() {
    let mut bank = Bank::opened(7);
    let lease = Put { ttl_ms: Some(100), ..put("a", "first") };
    bank.world.put(node(1), bank.table, lease).expect("all nodes run");
    let mut take = bank.put_if("a", KeyCondition::Absent, "second");
    if let Work::Change { action: KeyAction::Put { ttl_ms, .. }, .. } = &mut take.work {
        *ttl_ms = Some(500);
    }
    assert_eq!(bank.run(node(2), vec![take.clone()]).verdict, TransactionVerdict::Refused);
    bank.world.run_ms(200);
    assert_eq!(bank.run(node(2), vec![take]).verdict, TransactionVerdict::Done);
    assert_eq!(bank.read("a"), "second");
    bank.world.run_ms(600);
    assert_eq!(bank.read("a"), "");
}

#[test]
fn the_others_complete_a_call_of_a_hundred_long_keys_whose_coordinator_dies_after_its_answer() {
    let mut bank = Bank::opened(8);
    // With these keys, the decision is an out-of-line value.
    let names: Vec<String> = (0..STEPS_MAX).map(|number| format!("{number:800}")).collect();
    let done = bank.run(node(1), names.iter().map(|name| bank.add(name, 1)).collect());
    assert_eq!(done.verdict, TransactionVerdict::Done);
    bank.world.crash(node(1), true);
    bank.world.run_ms(6_000);
    assert!(names.iter().all(|name| !bank.is_held(name)));
    let request = bank.send(node(2), names.iter().map(|name| bank.get(name)).collect());
    assert_eq!(bank.values_of(request), ["1"; STEPS_MAX]);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn large_values_are_written_and_a_step_is_refused_if_no_message_could_carry_its_values() {
    let mut bank = Bank::opened_with(9, |config| {
        (config.limits.value_bytes_max, config.limits.set_bytes_max) = (16 << 20, 16 << 20);
    });
    let (large, huge) = ("l".repeat(3 * MIB), "h".repeat(14 * MIB));
    bank.write("a", &huge);
    for steps in
        [vec![bank.put("a", &large), bank.put("b", "new")], vec![bank.get("a"), bank.get("b")]]
    {
        let refused = bank.run(node(2), steps);
        assert_eq!(refused.verdict, TransactionVerdict::Refused);
        let verdict = &refused.results[0].verdict;
        assert!(
            matches!(verdict, StepVerdict::Unfit(it) if it.contains("bytes together")),
            "{verdict:?}"
        );
    }
    let done = bank.run(node(2), vec![bank.put("a", "new"), bank.put("b", &large)]);
    assert_eq!(done.verdict, TransactionVerdict::Done);
    assert!(bank.read_both() == ["new", &*large]);
}
