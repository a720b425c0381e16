//! A try is committed or aborted, never both, and its decision stays until all its keys are released.

use quoit_protocol::FailureCode;
use quoit_protocol::transaction::{Step, Transact, TransactionVerdict};
use quoit_ring::{ConflictPolicy, TableOptions};

use super::Bank;
use crate::world::{node, options};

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
#[ignore = "slow: .ci/run scenarios"]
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
