//! Calls with one idempotency id commit once at most, and not at all after one of them was refused.

use std::sync::Arc;

use quoit_core::{ConnectionId, Event};
use quoit_protocol::FailureCode;
use quoit_protocol::change::{KeyAction, KeyCondition};
use quoit_protocol::rights::Rights;
use quoit_protocol::transaction::{IDEMPOTENCY_MS, Transact, TransactionVerdict};

use super::Bank;
use crate::world::node;

/// The verdict of a call at a node, or the code of its failure and whether its outcome is unknown.
fn outcome(
    bank: &mut Bank,
    at: u64,
    call: &Transact,
) -> Result<TransactionVerdict, (FailureCode, bool)> {
    let request = bank.world.send(node(at), Box::new(call.clone()));
    bank.wait(request).map(|it| it.verdict).map_err(|it| (it.code, it.unknown))
}

fn repeated(call: &Transact) -> Transact {
    Transact { is_repeated: true, ..call.clone() }
}

#[test]
fn a_delayed_call_does_not_commit_after_its_repetition_was_refused() {
    let mut bank = Bank::opened(1);
    let is_open = bank.step("door", KeyCondition::Present, KeyAction::Keep);
    let call = bank.call(node(1), vec![bank.add("sum", 1), is_open]);
    assert_eq!(outcome(&mut bank, 2, &repeated(&call)), Ok(TransactionVerdict::Refused));
    bank.write("door", "open");
    assert_eq!(outcome(&mut bank, 1, &call), Err((FailureCode::Conflict, false)));
    assert_eq!(outcome(&mut bank, 3, &repeated(&call)), Ok(TransactionVerdict::Refused));
    assert_eq!(bank.read("sum"), "");
}

#[test]
fn a_named_call_is_not_refused_because_of_its_own_earlier_write() {
    let mut bank = Bank::opened(2);
    let create = bank.put_if("user", KeyCondition::Absent, "ann");
    let call = Transact { is_named: true, ..*bank.call(node(1), vec![create]) };
    assert_eq!(outcome(&mut bank, 1, &call), Ok(TransactionVerdict::Done));
    let again = Transact { begun: bank.latest_time(), ..call };
    assert_eq!(outcome(&mut bank, 2, &again), Ok(TransactionVerdict::DoneEarlier));
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_call_does_not_commit_again_after_its_decision_has_expired() {
    let mut bank = Bank::opened(3);
    let call = bank.call(node(1), vec![bank.add("sum", 1)]);
    assert_eq!(outcome(&mut bank, 2, &repeated(&call)), Ok(TransactionVerdict::Done));
    bank.world.run_ms(IDEMPOTENCY_MS - 1_000);
    assert_eq!(outcome(&mut bank, 3, &repeated(&call)), Ok(TransactionVerdict::DoneEarlier));
    bank.world.run_ms(2_000);
    assert_eq!(outcome(&mut bank, 1, &call), Err((FailureCode::Conflict, false)));
    assert_eq!(outcome(&mut bank, 3, &repeated(&call)), Err((FailureCode::Invalid, true)));
    assert_eq!(bank.read("sum"), "1");
}

#[test]
fn a_repetition_must_have_the_same_actions() {
    for is_named in [false, true] {
        let mut bank = Bank::opened(6);
        let call = Transact { is_named, ..*bank.call(node(1), vec![bank.add("sum", 1)]) };
        assert_eq!(outcome(&mut bank, 1, &call), Ok(TransactionVerdict::Done));
        let other = Transact { steps: vec![bank.add("sum", 5)], ..repeated(&call) };
        assert_eq!(outcome(&mut bank, 2, &other), Ok(TransactionVerdict::Mismatch));
        assert_eq!(outcome(&mut bank, 3, &repeated(&call)), Ok(TransactionVerdict::DoneEarlier));
        assert_eq!(bank.read("sum"), "1");
    }
}

#[test]
fn two_clients_with_the_same_id_each_have_their_transaction() {
    let mut bank = Bank::opened(4);
    let call = Transact { is_named: true, ..*bank.call(node(1), vec![bank.add("sum", 1)]) };
    assert_eq!(outcome(&mut bank, 1, &call), Ok(TransactionVerdict::Done));
    let (request, message, rights) =
        (1 << 40, Box::new(call).into(), Arc::new(Rights::all("another")));
    bank.world.pass_event(
        node(1),
        Event::Client { connection: ConnectionId(2), request, message, rights },
    );
    assert_eq!(bank.wait(request).map(|it| it.verdict), Ok(TransactionVerdict::Done));
    assert_eq!(bank.read("sum"), "2");
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn calls_with_one_id_at_all_nodes_at_once_are_all_told_of_one_commit() {
    let mut bank = Bank::opened(5);
    for count in 1..=12 {
        let steps = ["x", "y", "z"].map(|name| bank.add(name, 1));
        let call = Box::new(repeated(&bank.call(node(1), steps.into())));
        let requests = [1, 2, 3].map(|at| bank.world.send(node(at), call.clone()));
        let verdicts = requests.map(|request| bank.wait(request).map(|it| it.verdict));
        let number_of = |verdict| verdicts.iter().filter(|it| **it == Ok(verdict)).count();
        let numbers = [TransactionVerdict::Done, TransactionVerdict::DoneEarlier].map(number_of);
        assert_eq!(numbers, [1, 2], "call {count}: {verdicts:?}");
        assert_eq!(["x", "y", "z"].map(|name| bank.read(name)), [&*count.to_string(); 3]);
    }
    bank.world.end();
}
