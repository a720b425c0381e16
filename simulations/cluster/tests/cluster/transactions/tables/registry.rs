//! A named id belongs to one transaction, also among calls that have no table in common.

use std::sync::Arc;

use quoit_core::{ConnectionId, Event};
use quoit_protocol::change::{KeyAction, KeyCondition};
use quoit_protocol::rights::Rights;
use quoit_protocol::transaction::TransactionVerdict::{Done, DoneEarlier, Mismatch, Refused};
use quoit_ring::TableId;

use super::*;

impl Bank {
    fn with_tables(seed: u64) -> (Self, [TableId; 3]) {
        let mut bank = Self::new(seed);
        let [second, third] = ["second", "third"]
            .map(|name| bank.world.table(name, options(ConflictPolicy::Register)));
        let tables = [bank.table, second, third];
        for table in tables {
            bank.run(node(1), vec![Step { table, ..bank.add("first", 1) }]);
        }
        (bank, tables)
    }

    fn named(&mut self, at: u64, id: &str, steps: Vec<Step>) -> Box<Transact> {
        let home = steps[0].table;
        let id = id.to_owned().into();
        let mut call = Transact { id, is_named: true, ..*self.call(node(at), steps) };
        call.head = self.world.head(node(at), home, &call.id);
        call.head.deadline_ms = 10_000;
        Box::new(call)
    }

    /// Adds 1 to the key that is named like the id.
    fn send_payment(&mut self, at: u64, id: &str, table: TableId) -> u64 {
        let call = self.named(at, id, vec![Step { table, ..self.add(id, 1) }]);
        self.world.send(node(at), call)
    }

    fn pay(&mut self, at: u64, id: &str, table: TableId) -> TransactionVerdict {
        let request = self.send_payment(at, id, table);
        self.verdict(request)
    }

    fn verdict(&mut self, request: u64) -> TransactionVerdict {
        self.wait(request).expect("the call has a result").verdict
    }
}

#[test]
fn an_id_is_refused_for_any_other_table_and_still_repeats_its_own_call() {
    let (mut bank, tables) = Bank::with_tables(1);
    for (id, first) in ["a", "b", "c"].into_iter().zip(tables) {
        assert_eq!(bank.pay(1, id, first), Done);
        for table in tables {
            let is_first = table == first;
            assert_eq!(bank.pay(2, id, table), if is_first { DoneEarlier } else { Mismatch });
            assert_eq!(
                bank.world.read(node(3), table, id).concat(),
                if is_first { "1" } else { "" }
            );
        }
    }
}

#[test]
fn of_concurrent_calls_with_one_id_and_different_tables_one_is_done() {
    for seed in 1..=4 {
        let (mut bank, tables) = Bank::with_tables(seed);
        let steps = tables.map(|table| vec![Step { table, ..bank.add("k", 1) }]);
        let calls = Vec::from_iter((1..).zip(steps).map(|(at, it)| (at, bank.named(at, "id", it))));
        let requests =
            Vec::from_iter(calls.into_iter().map(|(at, it)| bank.world.send(node(at), it)));
        let verdicts = Vec::from_iter(requests.into_iter().map(|it| bank.verdict(it)));
        let count = |verdict| verdicts.iter().filter(|it| **it == verdict).count();
        assert_eq!([count(Done), count(Mismatch)], [1, 2], "{verdicts:?}");
    }
}

#[test]
fn a_false_condition_neither_spends_an_id_nor_hides_that_it_is_spent() {
    let (mut bank, [_, second, third]) = Bank::with_tables(2);
    let check = |bank: &mut Bank| {
        let step = bank.step("absent", KeyCondition::Present, KeyAction::Add(1));
        let call = bank.named(1, "id", vec![Step { table: second, ..step }]);
        let request = bank.world.send(node(1), call);
        bank.verdict(request)
    };
    assert_eq!(check(&mut bank), Refused);
    assert_eq!(bank.pay(1, "id", third), Done);
    assert_eq!(check(&mut bank), Mismatch);
}

#[test]
fn another_client_has_the_same_id_for_itself() {
    let (mut bank, [_, second, third]) = Bank::with_tables(3);
    assert_eq!(bank.pay(1, "id", second), Done);
    let call = bank.named(1, "id", vec![Step { table: third, ..bank.add("id", 1) }]);
    let (request, message, rights) = (1 << 40, call.into(), Arc::new(Rights::all("another")));
    let event = Event::Client { connection: ConnectionId(2), request, message, rights };
    bank.world.pass_event(node(1), event);
    assert_eq!(bank.verdict(request), Done);
}

#[test]
fn the_registry_outlives_its_table_and_goes_with_the_last_one_like_it() {
    let (mut bank, [first, second, third]) = Bank::with_tables(4);
    assert_eq!([bank.pay(1, "a", first), bank.pay(1, "b", second)], [Done; 2]);
    drop_table(&mut bank.world, node(1));
    bank.world.run_ms(12_000);
    assert_eq!(bank.pay(2, "c", second), Done);
    assert_eq!(["a", "b", "c"].map(|id| bank.pay(3, id, third)), [Mismatch; 3]);
    assert_eq!(bank.world.status(node(1)).problems, [""; 0]);
    for name in ["second", "third"] {
        bank.world.change_tables(node(1), TableChange::Drop { name: name.to_owned() });
    }
    bank.world.run_until("all decisions are removed", |world| !has_retired(world, node(1)));
}

#[test]
fn a_former_registry_is_asked_but_its_outage_stops_no_table_with_more_replicas() {
    let mut bank = Bank::new(5);
    let single = TableOptions { replication: 1, ..options(ConflictPolicy::Register) };
    let (narrow, wide) = (bank.world.table("narrow", single), bank.table);
    assert_eq!(bank.pay(1, "a", narrow), Done);
    assert_eq!(bank.pay(1, "a", wide), Mismatch);
    let only = bank.world.primaries(narrow, "b")[0];
    bank.world.crash(only, false);
    assert_eq!(bank.pay(only.0 % 3 + 1, "b", wide), Done);
}

#[test]
fn the_outage_of_a_table_with_four_replicas_stops_none_with_three() {
    let mut bank = Bank::in_world(World::sized(3, 4, 4, often));
    let four = TableOptions { replication: 4, ..options(ConflictPolicy::Register) };
    let (even, odd) = (bank.world.table("even", four), bank.table);
    assert_eq!([bank.pay(1, "a", even), bank.pay(1, "a", odd)], [Done, Mismatch]);
    let replicas = bank.world.primaries(even, "b");
    replicas[2..].iter().for_each(|it| bank.world.crash(*it, false));
    assert_eq!(bank.pay(replicas[0].0, "b", odd), Done);
}

#[test]
fn a_repetition_whose_home_has_moved_to_the_registry_finds_its_commit() {
    let mut bank = Bank::in_world(World::placed(3, &WEST_AND_EAST, 4, often));
    let (registry, other) =
        (bank.table, bank.world.table("other", options(ConflictPolicy::Register)));
    bank.run(node(1), vec![bank.add("a", 0)]);
    bank.world.rescale(other, 2);
    bank.world.run_until("N has changed", |world| {
        world.ids().iter().all(|id| world.record(*id).rescaling().is_none())
    });
    let steps = vec![Step { table: other, ..bank.add("b", 1) }, bank.add("a", 1)];
    let verdicts = [other, registry, other].map(|home| {
        let mut call = bank.named(1, "id", steps.clone());
        call.head = bank.world.head(node(1), home, &call.id);
        let request = bank.world.send(node(1), call);
        bank.verdict(request)
    });
    assert_eq!(verdicts, [Done, DoneEarlier, DoneEarlier]);
    assert_eq!(bank.read("a"), "1");
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_reservation_ends_after_ten_minutes() {
    let (mut bank, [_, second, third]) = Bank::with_tables(6);
    assert_eq!(bank.pay(1, "id", second), Done);
    bank.world.run_ms(IDEMPOTENCY_MS - 1_000);
    assert_eq!(bank.pay(1, "id", third), Mismatch);
    bank.world.run_ms(2_000);
    assert_eq!(bank.pay(1, "id", third), Done);
}
