//! Feeds and indexes get each committed write once, and no aborted one.

use quoit_protocol::change::{KeyAction, KeyCondition};
use quoit_protocol::transaction::TransactionVerdict;
use quoit_protocol::{FailureCode, TableChange};
use quoit_ring::Epoch;
use quoit_ring::tracking::{IndexDefinition, Lane};

use super::Bank;
use crate::feeds::Tracked;
use crate::feeds::indexes::{by_day, by_user, order, tracking};
use crate::world::node;

/// Each kind of index, with the partition key under which it has the orders of Ann in the key "k".
fn indexes() -> [(IndexDefinition, &'static str); 2] {
    [(by_user(), "ann"), (by_day(), "k")]
}

/// The entry of such an order.
fn entry(day: usize) -> String {
    format!("k {}", order("ann", day))
}

/// An opened bank whose table has a feed with one lane, and this index.
fn tracked_bank(seed: u64, index: IndexDefinition) -> Bank {
    Bank::from(Tracked::new(seed, tracking(index))).open()
}

impl From<Tracked> for Bank {
    fn from(Tracked { world, table }: Tracked) -> Self {
        Self { world, table, calls: 0 }
    }
}

impl From<Bank> for Tracked {
    fn from(Bank { world, table, .. }: Bank) -> Self {
        Self { world, table }
    }
}

#[test]
fn a_feed_and_an_index_get_each_committed_write_once_and_no_aborted_one() {
    for (index, partition) in indexes() {
        let mut bank = tracked_bank(1, index);
        let delete = bank.step("a", KeyCondition::Any, KeyAction::Delete);
        let false_check = bank.step("b", KeyCondition::Absent, KeyAction::Keep);
        bank.run(node(1), vec![bank.put("k", &order("ann", 1)), delete, bank.get("b")]);
        bank.run(node(2), vec![bank.put("k", &order("ann", 2)), false_check]);
        // The coordinators of these tries stop: one before its commit, and one after it.
        for (day, commits) in [(3, false), (4, true)] {
            let mut it = bank.begin_try(node(1));
            it.patience_ms = 100;
            bank.prepare(&mut it, bank.put("k", &order("ann", day)));
            assert!(!commits || bank.commit(&it));
            bank.world.run_ms(4_000);
        }
        let mut it = Tracked::from(bank);
        let mut events = it.shown_events().split_off(3);
        events[..2].sort();
        let (first, last) = (order("ann", 1), order("ann", 4));
        assert_eq!(
            events,
            [
                "delete a: old -> ".to_owned(),
                format!("put k:  -> {first}"),
                format!("put k: {first} -> {last}")
            ]
        );
        assert_eq!(it.found(node(2), partition), [entry(4)]);
    }
}

#[test]
fn a_local_index_has_an_item_that_is_committed_and_not_released_yet() {
    let mut bank = tracked_bank(2, by_day());
    let mut it = bank.begin_try(node(1));
    it.patience_ms = 500;
    bank.prepare(&mut it, bank.put("k", &order("ann", 1)));
    assert!(bank.commit(&it));
    assert_eq!(Tracked::from(bank).found(node(2), "k"), [entry(1)]);
}

#[test]
fn a_feed_and_an_index_that_come_while_a_key_has_an_intent_get_its_write() {
    for (index, partition) in indexes() {
        let mut bank = Bank::opened(3);
        let mut it = bank.begin_try(node(1));
        bank.prepare(&mut it, bank.put("k", &order("ann", 1)));
        let change =
            TableChange::Track { name: "t".to_owned(), tracking: tracking(index), since: Epoch(0) };
        bank.world.change_tables(node(1), change);
        bank.world.run_until("the sweeps have ended", |world| {
            let tracking = |id| world.record(id).table("t")?.tracking.clone();
            world
                .ids()
                .into_iter()
                .all(|id| tracking(id).is_some_and(|it| it.sweeps().next().is_none()))
        });
        assert!(bank.commit(&it), "no sweep has aborted the try");
        // Nobody releases the key for two seconds. Only a local index shows each committed write at once.
        let mut it = Tracked::from(bank);
        if partition == "k" {
            assert_eq!(it.found(node(2), partition), [entry(1)]);
        }
        it.world.run_ms(4_000);
        assert_eq!(it.shown_events(), [format!("put k:  -> {}", order("ann", 1))]);
        assert_eq!(it.found(node(2), partition), [entry(1)]);
    }
}

#[test]
fn a_full_outbox_refuses_the_whole_call_at_once() {
    let mut it = Tracked::new(4, tracking(by_day()));
    it.set_lane_stopped(Lane(0), true);
    let mut bank = Bank::from(it).open();
    (0..3).for_each(|_| bank.write("a", &"x".repeat(200_000)));
    for is_named in [false, true] {
        let mut call = bank.call(node(1), vec![bank.put("a", "new"), bank.put("b", "new")]);
        call.is_named = is_named;
        let (begun, request) = (call.begun, bank.world.send(node(1), call));
        let failure = bank.wait(request).expect_err("the events are not published");
        assert_eq!(
            (failure.code, failure.unknown),
            (FailureCode::Overloaded, false),
            "{failure:?}"
        );
        // Further tries would write all keys again, and so delay the publisher.
        assert!(bank.time_of(node(1)).wall().0 - begun.wall().0 < 200);
    }
    assert_eq!(bank.read("b"), "old");
    let check = bank.step("a", KeyCondition::Present, KeyAction::Keep);
    let verdict = bank.run(node(1), vec![check, bank.put("b", "new")]).verdict;
    assert_eq!(verdict, TransactionVerdict::Done, "a check makes no event");
}
