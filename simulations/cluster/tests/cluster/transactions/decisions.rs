//! A try is committed or aborted, never both, and its decision stays until all its keys are released.

use quoit_protocol::FailureCode;
use quoit_protocol::transaction::{Step, Transact, TransactionVerdict};
use quoit_ring::{ConflictPolicy, NodeId, TableOptions};

use super::Bank;
use crate::world::{World, node, options};

/// Maximum time until a tombstone has been settled and garbage-collected.
const COLLECTED_MINUTES_MAX: usize = 45;

#[test]
fn a_try_cannot_commit_once_a_reader_has_aborted_it() {
    let mut bank = Bank::opened(1);
    let it = bank.prepared(100);
    assert_eq!(bank.read("a"), "old");
    assert!(!bank.commit(&it));
    assert_eq!(bank.read("b"), "old");
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_floor_keeps_a_try_closed_but_does_not_replace_its_abort() {
    let mut bank = Bank::opened_with(2, |config| config.repair_interval_ms = 60_000);
    let (aborted, open) = (bank.prepared(100), bank.begin_try(node(1)));
    bank.close(&aborted);
    let (table, key) = aborted.decision();
    let is_collected = (0..COLLECTED_MINUTES_MAX).any(|_| {
        bank.world.run_ms(60_000);
        bank.world.latest_state(table, &key).is_empty()
    });
    assert!(is_collected);
    assert!(!bank.commit(&aborted));
    assert_eq!(bank.read_both(), ["old", "old"]);

    // One replica may hold a commit from before the floor has risen. Only a later state on a majority excludes that commit.
    let (table, key) = open.decision();
    let vnode = bank.world.head(node(1), table, &key.partition).vnode;
    let has_floor = (0..COLLECTED_MINUTES_MAX).any(|_| {
        bank.world.run_ms(60_000);
        (1..=3).all(|id| bank.world.floor(node(id), vnode) > open.owner.id.time)
    });
    assert!(has_floor);
    bank.close(&open);
    assert!(bank.world.latest_state(table, &key).ballot() > Some(open.owner.id));
}

#[test]
fn a_decision_outlasts_the_absence_of_a_key_that_it_commits() {
    let mut bank = Bank::opened(3);
    let table = bank
        .world
        .table("single", TableOptions { replication: 1, ..options(ConflictPolicy::Register) });
    let in_single = |step| Step { table, ..step };
    bank.run(node(1), vec![bank.get("a"), in_single(bank.put("b", "old"))]);
    bank.world.run_ms(100);
    let replica = bank.world.primaries(table, "b")[0];
    let mut it = bank.begin_try(replica);
    bank.prepare(&mut it, bank.put("a", "new"));
    bank.prepare(&mut it, in_single(bank.put("b", "new")));
    assert!(bank.commit(&it));
    bank.world.crash(replica, true);
    bank.world.run_ms(10_000);
    assert_eq!(bank.read("a"), "new");
    bank.world.recover_all();
    bank.world.run_ms(10_000);
    assert_eq!(bank.world.read(replica, table, "b"), ["new"]);
    let (table, key) = it.decision();
    let decision = bank.world.latest_state(table, &key);
    assert!(decision.versions()[0].expires.is_some(), "the decision is finished");
}

#[test]
fn a_call_counts_once_whenever_its_deadline_passes() {
    let mut bank = Bank::opened(4);
    let mut found_done = 0;
    for deadline_ms in 1..=30 {
        let mut call = bank.call(node(1), vec![bank.add("x", 1), bank.add("y", 1)]);
        let again = Box::new(Transact { is_repeated: true, ..*call.clone() });
        call.head.deadline_ms = deadline_ms;
        let request = bank.world.send(node(1), call);
        let failure = bank.wait(request).err();
        bank.world.run_ms(100);
        let request = bank.world.send(node(2), again);
        let is_done_earlier =
            bank.wait(request).expect("a result").verdict == TransactionVerdict::DoneEarlier;
        if let Some(failure) = failure.filter(|_| is_done_earlier) {
            assert!(failure.unknown, "{failure:?}");
            found_done += 1;
        }
        let count = deadline_ms.to_string();
        assert_eq!([bank.read("x"), bank.read("y")], [&*count; 2]);
    }
    assert!(found_done > 0, "some deadlines pass during the commit");
    bank.world.end();
}

#[test]
fn a_try_that_no_ballot_could_close_gets_no_intent() {
    let mut bank = Bank::opened(5);
    let mut it = bank.begin_try(node(1));
    it.owner.id.time = it.owner.id.time.plus_ms(3_600_000);
    let request = bank.send_prepare(None, &it, bank.put("a", "new"));
    assert_eq!(bank.task_done(request).map_err(|it| it.code), Err(FailureCode::NotServing));
    assert!(bank.latest_time() < it.owner.id.time, "no node has adopted the time");
    bank.write("a", "plain");
}

/// A bank of five nodes, and a call for the key `a`. Two replicas of its decision are none of the key's.
fn with_distant_decision() -> (Bank, Box<Transact>, Vec<NodeId>) {
    let mut bank = Bank::in_world(World::new(1, 5));
    bank.run(node(1), vec![bank.put("a", "old")]);
    let (at, others) =
        (bank.world.primaries(bank.table, "a")[0], bank.world.outsiders(bank.table, "a"));
    loop {
        let call = bank.call(at, vec![bank.put("a", "new")]);
        let replicas = bank.world.primaries(bank.table, &String::from_utf8_lossy(&call.id));
        if others.iter().all(|it| replicas.contains(it)) {
            return (bank, call, others);
        }
    }
}

#[test]
fn a_call_holds_no_key_if_the_disks_of_its_decision_hang() {
    let (mut bank, call, others) = with_distant_decision();
    others.iter().for_each(|id| bank.world.machine_mut(*id).layout.sync_us = 120_000_000);
    bank.world.run_ms(10_000);
    let request = bank.world.send(bank.world.primaries(bank.table, "a")[0], call);
    assert!(!bank.wait(request).expect_err("nothing can be committed").unknown);
    bank.world.run_ms(100);
    assert!(!bank.is_held("a"));
}

#[test]
fn the_error_and_the_status_name_the_decision_for_which_a_key_is_held() {
    let (mut bank, call, others) = with_distant_decision();
    let replicas = bank.world.primaries(bank.table, "a");
    others.iter().for_each(|id| bank.world.pause(*id, 60_000));
    bank.world.send(replicas[0], call);
    bank.world.run_ms(200);
    others.iter().for_each(|id| bank.world.crash(*id, false));
    bank.world.restart(replicas[0], false);
    bank.world.run_ms(10_000);
    let names_cause = |text: &String| text.contains("decision") && text.contains("no majority");
    let failure = bank.world.get(replicas[1], bank.table, "a").expect_err("the key is held");
    assert!(names_cause(&failure.message), "{failure:?}");
    let problems: Vec<_> = replicas.iter().flat_map(|id| bank.world.status(*id).problems).collect();
    assert!(problems.iter().any(names_cause), "{problems:?}");
    bank.world.recover_all();
    crate::advice::until_well(&mut bank.world);
    bank.world.get(replicas[1], bank.table, "a").expect("the decision has a majority again");
}
