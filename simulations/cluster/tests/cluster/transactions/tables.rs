//! Tables that are dropped while they keep the decisions of transactions.

mod registry;

use quoit_protocol::TableChange;
use quoit_protocol::transaction::{IDEMPOTENCY_MS, Step, Transact, TransactionVerdict};
use quoit_ring::layout::Stage;
use quoit_ring::{ConflictPolicy, NodeId, TableOptions};

use super::Bank;
use crate::closings::often;
use crate::world::{WEST_AND_EAST, World, node, options};

fn drop_table(world: &mut World, at: NodeId) {
    let change = TableChange::Drop { name: "t".to_owned() };
    world.change_tables(at, change);
}

fn has_retired(world: &World, at: NodeId) -> bool {
    world.record(at).retired_tables().next().is_some()
}

#[test]
fn the_decisions_of_a_dropped_table_stay_until_their_commits_are_released() {
    let mut bank = Bank::new(1);
    let other = bank
        .world
        .table("other", TableOptions { replication: 1, ..options(ConflictPolicy::Register) });
    let replica = bank.world.primaries(other, "b")[0];
    let at = node(replica.0 % 3 + 1);
    let steps = vec![bank.add("a", -1), Step { table: other, ..bank.add("b", 1) }];
    assert_eq!(bank.run(at, steps).verdict, TransactionVerdict::Done);
    // The release is on its way.
    bank.world.crash(replica, false);
    drop_table(&mut bank.world, at);
    bank.world.run_ms(11_000);
    let status = bank.world.status(at);
    bank.world.recover_all();
    bank.world.run_until("the table is removed", |world| !has_retired(world, at));
    bank.world.run_ms(3_000);
    assert_eq!(bank.world.read(at, other, "b"), ["1"]);
    assert!(status.problems.iter().any(|it| it.contains("of the dropped table t ")), "{status:?}");
    crate::advice::until_well(&mut bank.world);
    bank.world.end();
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn the_decisions_of_a_dropped_table_go_although_a_member_is_down_and_free_their_seats() {
    let mut bank = Bank::in_world(World::sized(2, 5, 4, often));
    bank.run(node(1), vec![bank.add("a", -1), bank.add("b", 1)]);
    bank.world.rescale(bank.table, 5);
    bank.world
        .run_until("N is 5", |world| world.record(node(2)).tables[0].options.replication == 5);
    bank.world.run_until("the change ends", |world| world.record(node(2)).rescaling().is_none());
    bank.world.crash(node(1), false);
    bank.world.run_ms(5_000);
    drop_table(&mut bank.world, node(2));
    let began = bank.world.time_us();
    bank.world.run_until("the table is removed", |world| !has_retired(world, node(2)));
    assert!(bank.world.time_us() - began < 1_000_000);
    assert!(bank.world.record(node(2)).owners.iter().all(|row| row.len() == 3));
    bank.world.end();
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn decisions_finish_the_change_of_n_during_which_their_table_is_dropped() {
    for replicas in [4, 2] {
        let mut bank = Bank::in_world(World::sized(3, 5, 4, often));
        let other = bank
            .world
            .table("other", TableOptions { replication: 1, ..options(ConflictPolicy::Register) });
        let replica = bank.world.primaries(other, "b")[0];
        let at = node(replica.0 % 5 + 1);
        bank.run(at, vec![bank.add("a", 0), Step { table: other, ..bank.add("b", 0) }]);
        bank.world.rescale(bank.table, replicas);
        bank.world.run_until("the steps begin", |world| {
            world.record(at).rescaling().is_some_and(|it| it.stage == Stage::Stepping)
        });
        let steps = vec![bank.add("a", -1), Step { table: other, ..bank.add("b", 1) }];
        assert_eq!(bank.run(at, steps).verdict, TransactionVerdict::Done);
        bank.world.crash(replica, false);
        drop_table(&mut bank.world, at);
        bank.world.run_ms(5_000);
        assert!(has_retired(&bank.world, at) && bank.world.record(at).rescaling().is_some());
        bank.world.recover_all();
        bank.world.run_until("the table is removed", |world| !has_retired(world, at));
        bank.world.end();
        assert_eq!(bank.world.read(at, other, "b"), ["1"]);
        assert!(bank.world.record(at).rescaling().is_none());
    }
}

#[test]
fn a_named_id_pays_once_although_a_change_of_n_has_moved_its_home() {
    // One home is the registry, where the calls meet anyway.
    pay_before_and_after_a_change_of_n(Bank::in_world(World::sized(3, 4, 4, often)));

    let mut bank = Bank::in_world(World::sized(3, 4, 4, often));
    let table = bank.world.table("registry", options(ConflictPolicy::Register));
    bank.run(node(1), vec![Step { table, ..bank.add("first", 1) }]);
    pay_before_and_after_a_change_of_n(bank);
}

fn pay_before_and_after_a_change_of_n(mut bank: Bank) {
    let other = bank.world.table("other", options(ConflictPolicy::Register));
    let steps = vec![bank.add("a", 1), Step { table: other, ..bank.add("b", 1) }];
    let send = |bank: &mut Bank, id: &'static str, home, at| {
        let mut call =
            Transact { id: id.into(), is_named: true, ..*bank.call(node(at), steps.clone()) };
        call.head = bank.world.head(node(at), home, &call.id);
        call.head.deadline_ms = 10_000;
        bank.world.send(node(at), Box::new(call))
    };
    let verdict = |bank: &mut Bank, request| bank.wait(request).expect("all are up").verdict;
    let first = send(&mut bank, "first", other, 1);
    assert_eq!(verdict(&mut bank, first), TransactionVerdict::Done);
    bank.world.rescale(bank.table, 4);
    bank.world.run_until("N has changed", |world| {
        world.ids().iter().all(|id| world.record(*id).rescaling().is_none())
    });
    let table = bank.table;
    let again = send(&mut bank, "first", table, 2);
    assert_eq!(verdict(&mut bank, again), TransactionVerdict::DoneEarlier);
    // One of two clients has not heard of the change.
    let twins = [send(&mut bank, "second", other, 1), send(&mut bank, "second", table, 2)];
    assert!(twins.map(|it| verdict(&mut bank, it)).contains(&TransactionVerdict::DoneEarlier));
    assert_eq!(bank.read("a"), "2");
}

/// Clients see no N above the number of members. So the tables' numbers may become equal when a datacenter has gone.
#[test]
fn a_named_id_pays_once_at_any_home_of_a_cluster_with_datacenters() {
    let mut bank = Bank::in_world(World::placed(3, &WEST_AND_EAST, 4, often));
    let narrow = TableOptions { replication: 2, ..options(ConflictPolicy::Register) };
    let other = bank.world.table("other", narrow);
    let steps = vec![bank.add("a", 1), Step { table: other, ..bank.add("b", 1) }];
    let verdicts = [bank.table, other].map(|home| {
        let call = bank.call(node(1), steps.clone());
        let mut call = Transact { id: "once".into(), is_named: true, ..*call };
        call.head = bank.world.head(node(1), home, &call.id);
        let request = bank.world.send(node(1), Box::new(call));
        bank.wait(request).expect("all are up").verdict
    });
    assert_eq!(verdicts, [TransactionVerdict::Done, TransactionVerdict::DoneEarlier]);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_late_repetition_does_not_pay_again_what_another_home_has_forgotten() {
    let mut bank = Bank::in_world(World::sized(3, 4, 4, often));
    let other = bank.world.table("other", options(ConflictPolicy::Register));
    bank.world.rescale(bank.table, 4);
    bank.world.run_until("N has changed", |world| {
        world.ids().iter().all(|id| world.record(*id).rescaling().is_none())
    });
    let steps = vec![bank.add("a", 1), Step { table: other, ..bank.add("b", 1) }];
    let call = Transact { is_named: true, ..*bank.call(node(1), steps) };
    let first = bank.world.send(node(1), Box::new(call.clone()));
    assert_eq!(bank.wait(first).map(|it| it.verdict), Ok(TransactionVerdict::Done));
    bank.world.run_ms(IDEMPOTENCY_MS + 1_000);
    let head = bank.world.head(node(2), other, &call.id);
    let late = bank.world.send(node(2), Box::new(Transact { head, is_repeated: true, ..call }));
    assert!(bank.wait(late).is_err_and(|it| it.unknown));
    assert_eq!(bank.read("a"), "1");
}
