//! Each version of the cluster record is decided once, whatever happens to the voters.

use std::collections::BTreeMap;

use crate::world::{World, node, options, put};
use quoit_core::handshake::record_hash;
use quoit_core::{Effect, Event};
use quoit_protocol::{AskNewerRecord, ChangeTables, ClientResponse, FailureCode, TableChange};
use quoit_ring::{ConflictPolicy, Epoch, NodeId};

/// The content of each version, as any node has followed it.
#[derive(Default)]
pub struct Decided(BTreeMap<u64, u64>);

impl Decided {
    pub fn look(&mut self, world: &mut World) {
        for (id, effect) in world.seen.replace(Vec::new()).unwrap_or_default() {
            if let Effect::FollowRecord(record) = effect {
                let hash = record_hash(&record);
                let before = *self.0.entry(record.epoch.0).or_insert(hash);
                assert_eq!(before, hash, "{id} follows another record {}", record.epoch);
            }
        }
    }
}

pub fn create(name: &str) -> ChangeTables {
    let change =
        TableChange::Create { name: name.to_owned(), options: options(ConflictPolicy::Latest) };
    ChangeTables::new(change).within_ms(20_000)
}

pub fn drop_table(name: &str) -> ChangeTables {
    ChangeTables::new(TableChange::Drop { name: name.to_owned() }).within_ms(20_000)
}

#[test]
fn three_nodes_decide_exactly_one_first_record() {
    let mut world = World::new(1, 3);
    world.seen = Some(Vec::new());
    world.form();
    let mut decided = Decided::default();
    decided.look(&mut world);
    assert_eq!(decided.0.len(), 1);
}

/// Causes a random fault, or ends earlier ones.
fn attack(world: &mut World) {
    let count = world.ids().len() as u64;
    let one = node(1 + world.random.below(count));
    let two = node(1 + world.random.below(count));
    match world.random.below(8) {
        0 | 1 if world.is_running(one) => {
            let power = world.random.below(2) == 0;
            world.crash(one, power);
        }
        2 | 3 if !world.is_running(one) => world.start(one),
        4 if one != two => world.reconnect(one, two),
        5 if one != two => world.cut(one, two),
        6 => world.recover_all(),
        _ => {}
    }
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn no_version_of_the_record_ever_has_two_contents() {
    for seed in 0..300 {
        let mut world = World::new(seed, if seed % 3 == 0 { 5 } else { 3 });
        world.set_delay_us(if seed % 2 == 0 { 2_000 } else { 150_000 });
        world.seen = Some(Vec::new());
        let mut decided = Decided::default();
        for round in 0..40 {
            let step_ms = world.random.below(200);
            world.run_ms(step_ms);
            attack(&mut world);
            let id = node(1 + world.random.below(3));
            if world.is_running(id) && round % 5 == 0 {
                world.send(id, create(&format!("t{}", round % 3)));
                world.send(id, drop_table(&format!("t{}", round % 2)));
            }
            decided.look(&mut world);
        }
        world.recover_all();
        world.form();
        world.run_ms(25_000);
        decided.look(&mut world);
        let records: Vec<_> = world.ids().iter().map(|id| world.record(*id).clone()).collect();
        assert!(records.windows(2).all(|pair| pair[0] == pair[1]), "seed {seed}: all agree");
    }
}

#[test]
fn tables_created_during_a_partition_become_the_same_on_all_nodes() {
    for seed in 0..20 {
        let mut world = World::new(seed, 3);
        world.form();
        world.isolate(node(3));
        let here = world.send(node(1), create("a"));
        let there = world.send(node(3), create("b"));
        world.run_ms(3_000);
        assert!(matches!(world.answer(here), Some(ClientResponse::Record(_))));
        assert_eq!(world.answer(there), None, "a minority decides nothing");
        world.recover_all();
        assert!(matches!(world.wait(there), ClientResponse::Record(_)));
        world.run_ms(3_000);
        let records: Vec<_> = world.ids().iter().map(|id| world.record(*id).clone()).collect();
        assert!(records.windows(2).all(|pair| pair[0] == pair[1]));
        let names: Vec<_> = records[0].tables.iter().map(|table| table.name.as_str()).collect();
        assert_eq!(names, ["a", "b"]);
    }
}

#[test]
fn a_change_that_finds_no_majority_is_not_done() {
    let mut world = World::new(1, 3);
    world.form();
    world.isolate(node(1));
    let mut change = create("a");
    change.deadline_ms = 1_000;
    let request = world.send(node(1), change);
    let ClientResponse::Failure(failure) = world.wait(request) else { panic!("it cannot be") };
    assert_eq!((failure.code, failure.unknown), (FailureCode::Unavailable, false));
    world.recover_all();
    world.table("later", options(ConflictPolicy::Latest));
    assert_eq!(world.record(node(1)).table("a"), None);
}

#[test]
fn a_table_is_created_once_and_dropped_once() {
    let mut world = World::new(1, 3);
    world.form();
    assert!(matches!(world.ask(node(2), create("a")), ClientResponse::Record(_)));
    let epoch = world.core(node(2)).epoch();
    assert!(matches!(world.ask(node(2), create("a")), ClientResponse::Record(_)));
    assert_eq!(world.core(node(2)).epoch(), epoch, "it was there already");
    let other =
        TableChange::Create { name: "a".into(), options: options(ConflictPolicy::Siblings) };
    let other = ChangeTables::new(other).within_ms(1_000);
    let ClientResponse::Failure(failure) = world.ask(node(2), other) else { panic!("it differs") };
    assert_eq!(failure.code, FailureCode::Invalid);
    let id = world.record(node(2)).table("a").expect("it is there").id;
    assert!(matches!(world.ask(node(2), drop_table("a")), ClientResponse::Record(_)));
    let ClientResponse::Failure(failure) = world.ask(node(2), drop_table("a")) else {
        panic!("it is gone")
    };
    assert_eq!(failure.code, FailureCode::UnknownTable);
    assert!(matches!(world.ask(node(2), create("a")), ClientResponse::Record(_)));
    assert_ne!(world.record(node(2)).table("a").expect("a new one").id, id, "ids are used once");
}

/// Makes a change and waits until it is done.
fn change(world: &mut World, at: NodeId, change: ChangeTables) {
    assert!(matches!(world.ask(at, change), ClientResponse::Record(_)), "it is done");
}

#[test]
fn a_delayed_drop_does_not_remove_a_later_table_of_the_same_name() {
    let (mut world, old) = World::with_table(1, 3, options(ConflictPolicy::Latest));
    world.isolate(node(1));
    world.run_ms(10);
    let abandoned = world.send(node(1), drop_table("t"));
    world.run_ms(2_000);
    change(&mut world, node(2), drop_table("t"));
    change(&mut world, node(2), create("t"));
    let new = world.record(node(2)).table("t").expect("just made").id;
    assert_ne!(old, new);
    world.run_until("n3 knows the table", |world| world.record(node(3)).table_by_id(new).is_some());
    world.put(node(2), new, put("k", "v")).expect("two are connected");
    world.recover_all();
    world.run_ms(5_000);
    for id in world.ids() {
        assert_eq!(world.record(id).table("t").map(|table| table.id), Some(new), "{id}");
    }
    let ClientResponse::Failure(failure) = world.wait(abandoned) else { panic!("another has it") };
    assert_eq!((failure.code, failure.unknown), (FailureCode::UnknownTable, false));
    assert!(failure.message.contains("another table has its name now"), "{}", failure.message);
    assert_eq!(world.read(node(1), new, "k"), ["v"]);
    world.end();
}

#[test]
fn a_delayed_create_does_not_bring_a_dropped_table_back() {
    // In the second case other changes wait at the node, which follows every record.
    for is_cut_off in [true, false] {
        let mut world = World::new(1, 3);
        world.form();
        world.isolate(node(1));
        world.run_ms(10);
        if !is_cut_off {
            world.send(node(1), create("other"));
        }
        let abandoned = world.send(node(1), create("t"));
        world.run_ms(2_000);
        change(&mut world, node(2), create("t"));
        if !is_cut_off {
            world.recover_all();
            world.run_until("the record arrives", |world| {
                world.record(node(1)).table("t").is_some()
            });
        }
        change(&mut world, node(2), drop_table("t"));
        world.recover_all();
        world.run_ms(5_000);
        for id in world.ids() {
            assert_eq!(world.record(id).table("t"), None, "{id}");
        }
        let is_done = matches!(world.wait(abandoned), ClientResponse::Record(_));
        assert_eq!(is_done, !is_cut_off);
        world.end();
    }
}

#[test]
fn a_voter_with_a_full_disk_votes_again_once_there_is_space() {
    let mut world = World::new(3, 3);
    world.form();
    world.crash(node(3), false);
    world.fill_disk(node(2));
    let request = world.send(node(1), create("a"));
    world.run_ms(3_000);
    assert_eq!(world.answer(request), None, "one vote of three is no majority");
    world.free_disk(node(2));
    assert!(matches!(world.wait(request), ClientResponse::Record(_)));
}

#[test]
fn a_node_that_was_away_gets_the_newest_record_on_its_return() {
    let mut world = World::new(3, 3);
    world.form();
    world.crash(node(3), true);
    world.table("a", options(ConflictPolicy::Latest));
    world.start(node(3));
    world.run_until("the record arrives", |world| world.record(node(3)).table("a").is_some());
}

#[test]
fn wrong_reports_of_gossip_cause_no_failure() {
    let mut world = World::new(9, 3);
    for other in [1, 2, 3].map(NodeId) {
        world.pass_event(node(1), Event::SeemsDead { node: other });
        world.pass_event(node(2), Event::SeemsAlive { node: NodeId(99) });
    }
    world.form();
}

#[test]
fn a_record_is_decided_although_the_voters_are_too_distant_for_the_first_attempt() {
    let mut world = World::new(1, 3);
    world.form();
    world.run_ms(2_000);
    // A round trip takes 1.2 s, and the first attempt has 1 s.
    world.move_away(node(1), 600_000);
    let answer = world.ask(node(1), create("t"));
    assert!(matches!(answer, ClientResponse::Record(_)), "{answer:?}");
}

#[test]
fn a_client_that_has_the_record_gets_an_answer_without_it() {
    let mut world = World::new(1, 3);
    let refused = world.ask(node(1), AskNewerRecord::new(Epoch(1)));
    assert!(matches!(refused, ClientResponse::Failure(_)), "no record is decided: {refused:?}");
    world.form();
    let epoch = world.core(node(1)).epoch().0;
    for (have, is_sent) in [(epoch - 1, true), (epoch, false), (epoch + 1, false)] {
        let answer = world.ask(node(1), AskNewerRecord::new(Epoch(have)));
        let ClientResponse::Record(answer) = answer else { panic!("{answer:?}") };
        assert_eq!(answer.record.is_some(), is_sent, "{have}");
    }
}
