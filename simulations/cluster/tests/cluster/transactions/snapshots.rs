//! The hold, under which the nodes make parts of a snapshot that split no transaction.

use std::collections::BTreeMap;

use quoit_core::decision::{Decision, committed_pair, key_of};
use quoit_core::event::{Effect, Event, PartEvent, PartStep};
use quoit_core::peer::PeerMessage;
use quoit_protocol::Key;
use quoit_protocol::transaction::TransactionVerdict;
use quoit_ring::{Epoch, NodeId, TableId};
use quoit_storage::version::{Content, SiblingSet, Version};

use super::Bank;
use crate::world::{World, key, node, put};

const ACCOUNTS: u64 = 12;

/// A bank, and the drivers of its nodes as far as they make parts.
struct Snapshot {
    bank: Bank,
    /// The nodes that are to freeze their stores, each with the time at which it was told.
    freezing: BTreeMap<NodeId, u64>,
    frozen: BTreeMap<NodeId, BTreeMap<(TableId, Key), SiblingSet>>,
    /// The hold of each part that is stored.
    stored: BTreeMap<NodeId, Option<Epoch>>,
    /// Number of promises that coordinators have asked other nodes for.
    promises: usize,
}

impl Snapshot {
    fn new(bank: Bank) -> Self {
        let (freezing, frozen, stored) = Default::default();
        Self { bank, freezing, frozen, stored, promises: 0 }
    }

    /// A cluster whose table has had a transaction.
    fn with_transactions(seed: u64, nodes: u64) -> Self {
        let mut bank = Bank::in_world(World::new(seed, nodes));
        bank.run(node(1), (0..ACCOUNTS).map(|it| bank.add(&it.to_string(), 0)).collect());
        bank.world.run_ms(100);
        Self::new(bank)
    }

    fn tell(&mut self, id: NodeId, event: PartEvent) {
        self.bank.world.seen.get_or_insert_default();
        self.bank.world.pass_event(id, Event::Part { snapshot: "s".to_owned(), event });
    }

    fn ask_all(&mut self) {
        self.bank.world.ids().into_iter().for_each(|id| self.tell(id, PartEvent::Wanted));
    }

    /// Lets a moment pass. Each node takes `freeze_ms` to freeze its store.
    fn step(&mut self, freeze_ms: impl Fn(NodeId) -> u64) {
        self.bank.world.run_ms(5);
        let now = self.bank.world.time_us();
        assert!(now < 100_000_000, "the test ends");
        for (id, effect) in self.bank.world.seen.replace(Vec::new()).unwrap_or_default() {
            match effect {
                Effect::Part { step: PartStep::Freeze(_), .. } => _ = self.freezing.insert(id, now),
                Effect::Part { step: PartStep::Store { hold }, .. } => {
                    _ = self.stored.insert(id, hold)
                }
                Effect::ToPeer { message: PeerMessage::PromiseKey(_), .. } => self.promises += 1,
                _ => {}
            }
        }
        let is_due = |(id, since): &(&NodeId, &u64)| (now - **since) / 1_000 >= freeze_ms(**id);
        for id in Vec::from_iter(self.freezing.iter().filter(is_due).map(|(id, _)| *id)) {
            self.freezing.remove(&id);
            let mut part = BTreeMap::new();
            for table in self.bank.world.record(id).tables.clone() {
                let sets = self.bank.world.sets(id, table.id).into_iter();
                part.extend(sets.map(|(key, set)| ((table.id, key), set)));
            }
            self.frozen.insert(id, part);
            self.tell(id, PartEvent::Frozen);
        }
    }

    fn run_until(&mut self, freeze_ms: impl Fn(NodeId) -> u64, holds: impl Fn(&Self) -> bool) {
        while !holds(self) {
            self.step(&freeze_ms);
        }
    }

    /// The nodes whose parts count.
    fn counted(&self) -> Vec<u64> {
        self.stored.iter().filter(|(_, hold)| hold.is_some()).map(|(id, _)| id.0).collect()
    }

    /// The balances that a restore without the part of one node finds, and how many of them come from intents.
    fn restored_without(&self, missing: NodeId) -> (Vec<i64>, usize) {
        let latest = |table, key: Key| {
            let parts = self.frozen.iter().filter(|(id, _)| **id != missing);
            let states = parts.filter_map(|(_, part)| part.get(&(table, key.clone())));
            states.max_by_key(|it| it.ballot())?.versions().last().cloned()
        };
        let (table, mut applied) = (self.bank.table, 0);
        let balance = |account: u64| {
            let key = key(&account.to_string());
            let pair = latest(table, key.clone()).expect("the account exists");
            let committed = pair.intent().and_then(|intent| {
                let decision = latest(intent.owner.decision.table, key_of(&intent.owner.decision))?;
                committed_pair(table, &key, intent, &Decision::decode(value_of(&decision)?)?)
            });
            applied += usize::from(committed.is_some());
            let pair = committed.unwrap_or(pair);
            String::from_utf8_lossy(value_of(&pair).expect("it has one")).parse().expect("a number")
        };
        ((0..ACCOUNTS).map(balance).collect(), applied)
    }
}

fn value_of(pair: &Version) -> Option<&[u8]> {
    let Content::Value { bytes, .. } = &pair.content else { return None };
    Some(bytes)
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn parts_that_are_made_at_different_moments_split_no_transfer() {
    let mut applied = 0;
    // Releases are quick, so few seeds freeze a store between a commit and its release.
    for seed in 0..40 {
        let mut it = Snapshot::with_transactions(seed, 5);
        let (mut open, mut sent) = (Vec::new(), 0);
        while it.stored.len() < 5 || !open.is_empty() {
            for request in Vec::from_iter(
                open.extract_if(.., |request| it.bank.world.answer(*request).is_some()),
            ) {
                assert_eq!(
                    it.bank.wait(request).expect("no call fails").verdict,
                    TransactionVerdict::Done
                );
            }
            while open.len() < 4 && it.stored.len() < 5 {
                let from = it.bank.world.random.below(ACCOUNTS);
                let to = (from + 1 + it.bank.world.random.below(ACCOUNTS - 1)) % ACCOUNTS;
                sent += 1;
                let steps =
                    vec![it.bank.add(&from.to_string(), -sent), it.bank.add(&to.to_string(), sent)];
                open.push(it.bank.send(node(1 + from % 5), steps));
                if sent == 10 {
                    it.ask_all();
                }
            }
            it.step(|id| (id.0 + seed) % 5 * 30);
        }
        assert_eq!(it.counted(), [1, 2, 3, 4, 5]);
        for missing in 0..=5 {
            let (balances, from_intents) = it.restored_without(node(missing));
            assert_eq!(balances.iter().sum::<i64>(), 0, "seed {seed}, without n{missing}");
            assert!(balances.iter().any(|it| *it != 0));
            applied += from_intents;
        }
    }
    assert!(applied > 0, "some snapshot has a commit that is not released");
}

#[test]
fn a_commit_waits_quietly_for_the_end_of_the_hold_while_other_keys_are_served() {
    let mut it = Snapshot::with_transactions(1, 3);
    it.ask_all();
    it.run_until(|_| 3_000, |it| it.freezing.len() == 3);
    let transfer = it.bank.send(node(2), vec![it.bank.add("0", -1), it.bank.add("1", 1)]);
    it.bank.world.put(node(3), it.bank.table, put("other", "v")).expect("it is served");
    assert_eq!(it.bank.read("other"), "v");
    it.run_until(|_| 3_000, |it| it.frozen.len() == 3);
    assert_eq!(it.bank.world.answer(transfer), None);
    assert!(it.promises < 30, "{} promises", it.promises);
    assert_eq!(it.bank.wait(transfer).expect("it goes on").verdict, TransactionVerdict::Done);
    assert_eq!(it.bank.read("1"), "1");
}

#[test]
fn the_others_end_the_hold_of_a_node_that_dies_or_hangs() {
    for dies in [true, false] {
        let mut it = Snapshot::with_transactions(2, 3);
        let freeze_ms = |id: NodeId| if id == node(1) { 20_000 } else { 100 };
        it.ask_all();
        it.run_until(freeze_ms, |it| it.freezing.len() == 3);
        let began = it.bank.world.time_us();
        if dies {
            it.bank.world.crash(node(1), false);
        }
        it.run_until(freeze_ms, |it| it.stored.len() == 2);
        let held_ms = (it.bank.world.time_us() - began) / 1_000;
        assert!(held_ms < if dies { 1_000 } else { 11_000 }, "{held_ms} ms");
        assert_eq!(it.counted(), [2, 3]);
        it.bank.run(node(2), vec![it.bank.add("0", -1), it.bank.add("1", 1)]);
    }
}

#[test]
fn a_part_does_not_count_if_its_node_has_missed_the_end_of_the_hold() {
    let mut it = Snapshot::with_transactions(3, 3);
    let freeze_ms = |id: NodeId| if id == node(1) { 12_000 } else { 100 };
    it.ask_all();
    it.run_until(freeze_ms, |it| it.freezing.len() == 3);
    it.bank.world.isolate(node(1));
    it.run_until(freeze_ms, |it| it.frozen.len() == 3);
    assert!(it.bank.world.record(node(1)).holds().lasting().is_some());
    it.bank.world.recover_all();
    it.run_until(freeze_ms, |it| it.stored.len() == 3);
    assert_eq!(it.counted(), [2, 3]);
}

#[test]
fn a_majority_makes_a_snapshot_and_a_single_node_stops_no_transaction() {
    for (asked, counted) in [(vec![2, 3], vec![2, 3]), (vec![1], vec![])] {
        let mut it = Snapshot::with_transactions(4, 3);
        let epoch = it.bank.world.record(node(1)).epoch;
        asked.iter().for_each(|id| it.tell(node(*id), PartEvent::Wanted));
        it.run_until(|_| 0, |it| it.stored.len() == asked.len());
        assert_eq!(it.counted(), counted);
        assert_eq!(it.bank.world.record(node(1)).epoch == epoch, counted.is_empty());
    }
}

#[test]
fn a_cluster_without_transactions_needs_neither_a_hold_nor_a_majority() {
    let mut it = Snapshot::new(Bank::new(5));
    it.bank.world.isolate(node(1));
    it.tell(node(1), PartEvent::Wanted);
    it.bank.world.run_ms(1);
    let is_report = |(_, effect): &(NodeId, Effect)| {
        matches!(effect, Effect::ToPeer { message: PeerMessage::PartReport(_), .. })
    };
    assert!(!it.bank.world.seen.iter().flatten().any(is_report), "older nodes would hang up");
    (0..2).for_each(|_| it.step(|_| 0));
    assert_eq!(it.stored, [(node(1), None)].into());
}

#[test]
fn a_part_is_made_again_if_the_first_transaction_comes_while_the_store_is_frozen() {
    let mut it = Snapshot::new(Bank::new(6));
    it.ask_all();
    it.step(|_| 500);
    it.bank.run(node(1), vec![it.bank.add("0", -1), it.bank.add("1", 1)]);
    it.run_until(|_| 500, |it| it.stored.len() == 3);
    assert_eq!(it.counted(), [1, 2, 3]);
}
