//! What callers see: results, repetitions, conflicts, and coordinators that stop.

use quoit_protocol::FailureCode;
use quoit_protocol::change::{KeyAction, KeyCondition};
use quoit_protocol::transaction::{StepVerdict, Transact, TransactionVerdict};

use super::Bank;
use crate::world::{node, put};

#[test]
fn all_steps_take_effect_or_none_and_each_key_says_why() {
    let mut bank = Bank::new(1);
    let done = bank.run(node(1), vec![bank.add("a", 7), bank.put("b", "x"), bank.get("c")]);
    assert_eq!((done.verdict, done.results[0].sum), (TransactionVerdict::Done, Some(7)));
    assert_eq!([bank.read("a"), bank.read("b"), bank.read("c")], ["7", "x", ""]);

    let absent = bank.put_if("a", KeyCondition::Absent, "0");
    let refused = bank.run(node(2), vec![absent, bank.add("b", 1), bank.put("c", "new")]);
    let verdicts: Vec<_> = refused.results.into_iter().map(|it| it.verdict).collect();
    assert_eq!(refused.verdict, TransactionVerdict::Refused);
    assert!(
        matches!(
            verdicts[..],
            [StepVerdict::ConditionFalse, StepVerdict::Unfit(_), StepVerdict::Fine]
        ),
        "{verdicts:?}"
    );
    assert_eq!([bank.read("a"), bank.read("b"), bank.read("c")], ["7", "x", ""]);
    bank.world.end();
    assert!(["a", "b", "c"].iter().all(|name| !bank.is_held(name)));
}

#[test]
fn a_named_id_commits_once_and_is_usable_again_after_a_refusal() {
    let mut bank = Bank::new(2);
    let run = |bank: &mut Bank, at, steps| {
        let call = Transact { id: "order 1".into(), is_named: true, ..*bank.call(node(at), steps) };
        let head = bank.world.head(node(at), bank.table, &call.id);
        let request = bank.world.send(node(at), Box::new(Transact { head, ..call }));
        bank.wait(request).expect("a result").verdict
    };
    let steps = vec![bank.add("a", 1), bank.step("b", KeyCondition::Present, KeyAction::Keep)];
    assert_eq!(run(&mut bank, 1, steps.clone()), TransactionVerdict::Refused);
    bank.world.put(node(1), bank.table, put("b", "x")).expect("written");
    assert_eq!(run(&mut bank, 2, steps.clone()), TransactionVerdict::Done);
    assert_eq!(run(&mut bank, 3, steps), TransactionVerdict::DoneEarlier);
    let other = vec![bank.add("a", 2)];
    assert_eq!(run(&mut bank, 3, other), TransactionVerdict::Mismatch);
    assert_eq!(bank.read("a"), "1");
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn sixty_four_calls_on_ten_keys_all_commit_and_readers_see_one_total() {
    let mut bank = Bank::new(3);
    let name = |number: u64| (number % 10).to_string();
    let mut requests = Vec::new();
    for number in 0..64 {
        let (from, at) = (bank.world.random.below(10), node(1 + number % 3));
        let to = from + 1 + bank.world.random.below(9);
        requests.push(bank.send(at, vec![bank.add(&name(from), -5), bank.add(&name(to), 5)]));
        if number % 8 == 7 {
            requests.push(bank.send(at, (0..10).map(|it| bank.get(&name(it))).collect()));
        }
    }
    for request in requests {
        let answer = bank.wait(request).expect("a result");
        assert_eq!(answer.verdict, TransactionVerdict::Done);
        let values = answer.results.iter().flat_map(|it| &it.old);
        let number =
            |value: &[u8]| str::from_utf8(value).expect("text").parse::<i64>().expect("a number");
        assert_eq!(values.map(|it| number(&it.value)).sum::<i64>(), 0);
    }
    bank.world.end();
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn the_others_end_the_try_of_a_coordinator_that_dies_at_any_moment() {
    let mut outcomes = std::collections::BTreeSet::new();
    for after_ms in 0..20 {
        let mut bank = Bank::new(after_ms);
        bank.run(node(1), vec![bank.put("a", "old"), bank.put("b", "old")]);
        bank.world.run_ms(100);
        bank.send(node(1), vec![bank.put("a", "new"), bank.put("b", "new")]);
        bank.world.run_ms(after_ms);
        bank.world.crash(node(1), false);
        // Nobody asks for the keys, so only the due job can end the try.
        bank.world.run_ms(7_000);
        assert!(!bank.is_held("a") && !bank.is_held("b"), "after {after_ms} ms");
        assert_eq!(bank.read("a"), bank.read("b"), "after {after_ms} ms");
        outcomes.insert(bank.read("a"));
    }
    assert_eq!(outcomes.len(), 2, "some tries are committed, and some aborted");
}

#[test]
fn without_a_majority_the_reason_arrives_well_before_the_deadline() {
    let mut bank = Bank::opened(4);
    [2, 3].into_iter().for_each(|id| bank.world.crash(node(id), false));
    bank.world.run_ms(15_000);
    for (deadline_ms, is_named) in
        [(100, false), (600, false), (5_000, false), (100, true), (5_000, true)]
    {
        let mut call = bank.call(node(1), vec![bank.add("x", 1), bank.add("y", 1)]);
        (call.head.deadline_ms, call.is_named) = (deadline_ms, is_named);
        let (begun, request) = (call.begun, bank.world.send(node(1), call));
        let failure = bank.wait(request).expect_err("two of three nodes are down");
        // Only the decision could tell whether another call with the name has committed.
        assert_eq!((failure.code, failure.unknown), (FailureCode::Unavailable, is_named));
        assert!(failure.message.contains("replicas"), "{}", failure.message);
        let took_ms = bank.time_of(node(1)).wall().0 - begun.wall().0;
        assert!(took_ms + 50 < deadline_ms.into(), "{took_ms} of {deadline_ms} ms");
    }
}
