//! Feeds and indexes that are turned on and off while their table has data.

mod backfill;
mod losses;
mod placements;

use std::collections::BTreeSet;

use quoit_core::CoreConfig;
use quoit_protocol::feed::sweep_entry;
use quoit_protocol::index::IndexedValue;
use quoit_protocol::{ChangeTables, ClientResponse, Key, TableChange};
use quoit_ring::tracking::{IndexDefinition, IndexField, IndexKind, Phase, TrackingChange};
use quoit_ring::{ConflictPolicy, Epoch, Level, NodeId, TableOptions};

use super::{Tracked, feed};
use crate::membership::move_seat;
use crate::world::{Put, World, delete, key, named, node, options, put};

/// Nothing but rounds brings the replicas of a key together.
fn without_repair(config: &mut CoreConfig) {
    config.repair_interval_ms = 0;
    config.hint_bytes_max = 0;
}

fn pointer(name: &str) -> IndexField {
    IndexField::Pointer(format!("/{name}"))
}

/// Creates a global index with the name of its field.
fn index(name: &str) -> TrackingChange {
    TrackingChange::CreateIndex(IndexDefinition::new(name, IndexKind::Global(pointer(name)), None))
}

/// Writes a document with this text in the fields `a` and `b`.
fn document(name: &'static str, text: &str) -> Put {
    put(name, &format!(r#"{{"a":"{text}","b":"{text}"}}"#))
}

fn request_change(
    world: &mut World,
    at: NodeId,
    name: &str,
    tracking: Vec<TrackingChange>,
) -> ClientResponse {
    let change = TableChange::Track { name: name.to_owned(), tracking, since: Epoch(0) };
    world.try_change_tables(at, change)
}

/// A table that is not tracked yet, in a record that needs no more check of the members' versions.
fn untracked(mut world: World, options: TableOptions) -> Tracked {
    world.form();
    world.table("other", options.clone());
    request_change(&mut world, node(1), "other", vec![feed(1), TrackingChange::DiscardEvents]);
    Tracked { table: world.table("t", options), world }
}

fn registers(world: World) -> Tracked {
    untracked(world, options(ConflictPolicy::Register))
}

fn track(it: &mut Tracked, at: NodeId, change: TrackingChange) {
    let response = request_change(&mut it.world, at, "t", vec![change]);
    assert!(matches!(response, ClientResponse::Record(_)), "{response:?}");
}

fn phases(it: &Tracked, at: NodeId) -> Vec<Phase> {
    let table = it.world.record(at).table_by_id(it.table).expect("it exists");
    table.tracking.iter().flat_map(|tracking| tracking.phases()).collect()
}

/// Waits until all running nodes follow the same record, in which the table needs no sweep.
fn finish_sweeps(it: &mut Tracked) {
    let table = it.table;
    it.world.run_until("the sweeps have ended", |world| {
        let running = world.running_ids();
        let record = world.record(running[0]);
        let tracking = record.table_by_id(table).and_then(|table| table.tracking.as_ref());
        running.iter().all(|id| world.record(*id).epoch == record.epoch)
            && tracking.is_some_and(|tracking| tracking.sweeps().next().is_none())
    });
}

/// The problems of all running nodes, as one text.
fn problems(it: &mut Tracked) -> String {
    let running = it.world.running_ids();
    running.into_iter().flat_map(|id| it.world.status(id).problems).collect::<Vec<_>>().join("\n")
}

fn progress(it: &mut Tracked, at: NodeId) -> Option<u64> {
    let name = sweep_entry(it.table);
    let counters = it.world.status(at).counters;
    counters.into_iter().find(|(other, _)| *other == name).map(|(_, permille)| permille)
}

fn sweeper(it: &Tracked) -> NodeId {
    it.first_coordinator(&it.table.0.to_be_bytes())
}

fn write_documents(it: &mut Tracked, count: usize) {
    for numbers in (0..count).collect::<Vec<_>>().chunks(100) {
        let write = |number: &usize| document(named(*number), &format!("u{}", number % 7));
        let requests: Vec<u64> = numbers
            .iter()
            .map(|number| it.world.send_put(node(1), it.table, write(number)))
            .collect();
        requests
            .into_iter()
            .for_each(|request| drop(it.world.written(request).expect("all nodes run")));
    }
    it.world.run_ms(100);
}

/// Checks that each global index is active, and has exactly the entries of the table's values. Returns their number.
fn check_indexes(it: &mut Tracked) -> usize {
    let (ring_key, mut count) = (it.world.record(node(1)).ring_key, 0);
    let keys = it.world.keys_anywhere(it.table);
    let values: Vec<_> =
        keys.into_iter().filter_map(|key| Some((it.hidden_value(it.table, &key)?, key))).collect();
    for index in it.tracking().indexes {
        assert_eq!(index.phase, Phase::Active);
        let entries = values.iter().filter_map(|(value, key)| {
            IndexedValue::new(key, value, false, ring_key).entry(&index.definition).ok()?
        });
        let expected: BTreeSet<Key> = entries.map(|entry| entry.key).collect();
        let mut held = it.world.keys_anywhere(index.id);
        held.retain(|key| it.hidden_value(index.id, key).is_some());
        assert_eq!(held, expected, "{}", index.definition.name);
        count += held.len();
    }
    count
}

/// A key whose last replica coordinates it, with that replica and the two others.
fn key_of_last_replica(it: &Tracked) -> (&'static str, NodeId, [NodeId; 2]) {
    let mut keys = (0..).map(named).map(|name| (name, it.world.primaries(it.table, name)));
    let (name, nodes) = keys
        .find(|(name, nodes)| it.first_coordinator(name.as_bytes()) == nodes[2])
        .expect("a third of them");
    (name, nodes[2], [nodes[0], nodes[1]])
}

/// Has a write accepted by its coordinator alone, which stays cut off.
fn write_to_one_replica(it: &mut Tracked, holder: NodeId, write: Put) {
    let name = write.key;
    it.world.seen = Some(Vec::new());
    let request = it.world.send_put(holder, it.table, write);
    it.wait_for_proposal();
    it.world.isolate(holder);
    it.world.seen = None;
    assert!(it.world.written(request).is_err_and(|failure| failure.unknown));
    it.world.run_ms(10);
    let held = it.world.stored(holder, it.table, name);
    assert_eq!(
        it.world
            .ids()
            .into_iter()
            .filter(|id| it.world.stored(*id, it.table, name) == held)
            .count(),
        1
    );
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_feed_of_a_small_table_is_active_within_a_second_and_rewrites_only_values_that_expire() {
    let mut it = registers(World::sized(1, 3, 1_024, without_repair));
    it.world.put(node(1), it.table, put("stays", "v")).expect("all nodes run");
    it.world
        .put(node(1), it.table, Put { ttl_ms: Some(60_000), ..put("expires", "v") })
        .expect("all nodes run");
    it.world.run_ms(100);
    let (before, began) = (it.world.latest_state(it.table, &key("stays")), it.world.time_us());
    track(&mut it, node(1), feed(1));
    finish_sweeps(&mut it);
    assert!(it.world.time_us() - began < 1_000_000);
    assert_eq!(phases(&it, node(1)), [Phase::Active]);
    assert_eq!(it.world.latest_state(it.table, &key("stays")), before);
    let state = it.world.latest_state(it.table, &key("expires"));
    assert!(
        state
            .versions()
            .iter()
            .all(|version| version.due().is_some() && version.due() == version.expires)
    );
    it.world.put(node(2), it.table, put("stays", "w")).expect("all nodes run");
    it.world.run_ms(500);
    assert_eq!(it.shown_events(), ["put stays: v -> w"]);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn indexes_that_come_and_go_during_a_backfill_are_exact_and_count_what_they_omit() {
    let mut it = registers(World::sized(2, 3, 64, without_repair));
    write_documents(&mut it, 150);
    it.world.put(node(1), it.table, document("long", &"x".repeat(5_000))).expect("all nodes run");
    it.world.put(node(1), it.table, put("plain", "no document")).expect("all nodes run");
    track(&mut it, node(1), index("a"));
    let sweeper = sweeper(&it);
    while phases(&it, sweeper) != [Phase::Filling] || progress(&mut it, sweeper) < Some(200) {
        it.world.run_ms(1);
    }
    track(&mut it, sweeper, index("b"));
    assert_eq!(phases(&it, sweeper), [Phase::Filling; 2]);
    track(&mut it, sweeper, index("dropped"));
    for number in (0..150).step_by(15) {
        it.world.put(node(2), it.table, document(named(number), "new")).expect("all nodes run");
        it.world.put(node(3), it.table, delete(named(number + 1))).expect("all nodes run");
    }
    track(&mut it, sweeper, TrackingChange::DropIndex("dropped".to_owned()));
    finish_sweeps(&mut it);
    it.world.run_ms(2_000);
    assert_eq!(check_indexes(&mut it), 2 * 140);
    assert_eq!(it.tracking().indexes.iter().map(|index| index.omitted).collect::<Vec<_>>(), [1, 1]);
    assert_eq!(progress(&mut it, sweeper), None);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_sweep_waits_visibly_for_its_lost_sweeper_and_goes_on_where_it_was() {
    let mut it = registers(World::sized(3, 3, 64, without_repair));
    write_documents(&mut it, 100);
    it.world.set_delay_us(100_000);
    track(&mut it, node(1), index("a"));
    let sweeper = sweeper(&it);
    while phases(&it, sweeper) != [Phase::Filling] || progress(&mut it, sweeper) < Some(500) {
        it.world.run_ms(20);
    }
    it.world.crash(sweeper, true);
    it.world.set_delay_us(2_000);
    it.world.run_ms(5_000);
    let others = it.world.ids().into_iter().filter(|id| *id != sweeper);
    let reached: Vec<u64> = others.filter_map(|id| progress(&mut it, id)).collect();
    assert!(matches!(reached[..], [250..1_000]), "{reached:?}");
    let problems = problems(&mut it);
    assert!(
        problems.contains(&format!("the new index of table t waits for {sweeper}")),
        "{problems}"
    );
    it.world.recover_all();
    finish_sweeps(&mut it);
    assert_eq!(check_indexes(&mut it), 100);
}

#[test]
fn a_blind_write_on_one_replica_cannot_replace_a_value_that_has_an_entry() {
    let mut it = registers(World::with(4, 3, without_repair));
    let (name, holder, [other, _]) = key_of_last_replica(&it);
    it.world.skew(holder, 60_000);
    write_to_one_replica(&mut it, holder, document(name, "blind"));
    track(&mut it, other, index("a"));
    it.world.run_ms(2_000);
    it.world.put(other, it.table, document(name, "later")).expect("two are a majority");
    it.world.run_ms(2_000);
    it.world.recover_all();
    it.world.run_ms(100);
    it.world.get(holder, it.table, name).expect("all nodes run");
    finish_sweeps(&mut it);
    assert_eq!(check_indexes(&mut it), 1);
}

#[test]
fn a_write_on_one_replica_takes_effect_before_the_feed_is_active_or_never() {
    let mut it = registers(World::with(5, 3, without_repair));
    let (name, holder, [first, second]) = key_of_last_replica(&it);
    write_to_one_replica(&mut it, holder, put(name, "v"));
    it.world.recover_all();
    track(&mut it, first, feed(1));
    finish_sweeps(&mut it);
    let read = [holder, second].map(|away| {
        it.world.isolate(away);
        let values = it.world.read(first, it.table, name);
        it.world.recover_all();
        it.world.run_ms(100);
        values
    });
    assert_eq!(read[0], read[1]);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_sweep_waits_until_a_former_owner_has_handed_its_keys_over() {
    let mut it = registers(World::sized(6, 5, 16, |_| {}));
    let (sweeper, table) = (sweeper(&it), it.table);
    let name = (0..)
        .map(named)
        .find(|name| !it.world.primaries(table, name).contains(&sweeper))
        .expect("some are");
    it.world.put(node(1), table, put(name, "v")).expect("all nodes run");
    let (vnode, former) = (it.world.vnode_of(name), it.world.primaries(table, name)[2]);
    let outsiders = it.world.outsiders(table, name);
    let learner = outsiders.into_iter().find(|id| *id != sweeper).expect("two are no owners");
    move_seat(&mut it.world, vnode, learner);
    it.world.run_until("the seat has moved", |world| !world.record(former).has_seat(former, vnode));
    let owners: Vec<NodeId> = it.world.record(former).primaries(vnode, 3).collect();
    owners.into_iter().for_each(|owner| it.world.cut(former, owner));
    track(&mut it, sweeper, feed(1));
    it.world.run_ms(5_000);
    assert_eq!(phases(&it, sweeper), [Phase::Preparing]);
    assert!(
        problems(&mut it)
            .contains(&format!("waits for {former}, which still has data to hand over"))
    );
    it.world.recover_all();
    finish_sweeps(&mut it);
}

#[test]
fn a_feed_ends_with_all_acknowledged_writes_while_any_one_replica_is_down() {
    for down in 1..=3 {
        let world = World::with(down, 3, without_repair);
        let mut it = Tracked::in_world(world, ConflictPolicy::Register, vec![feed(1)]);
        let up = node(down % 3 + 1);
        for name in (0..8).map(named) {
            it.world.put(up, it.table, put(name, "v")).expect("all nodes run");
        }
        // The last events are not published yet.
        it.world.crash(node(down), false);
        track(&mut it, up, TrackingChange::DisableFeed);
        it.world.run_until("the feed ends", |world| {
            world.record(up).table("t").is_some_and(|table| table.feed().is_none())
        });
        it.world.recover_all();
        it.world.run_ms(3_000);
        assert_eq!(it.shown_events().len(), 8);
    }
}

#[test]
fn a_write_that_only_an_absent_replica_holds_adds_nothing_to_a_feed_that_has_ended() {
    let world = World::with(7, 3, without_repair);
    let mut it = Tracked::in_world(world, ConflictPolicy::Register, vec![feed(1)]);
    let (name, holder, [other, _]) = key_of_last_replica(&it);
    write_to_one_replica(&mut it, holder, put(name, "unknown"));
    track(&mut it, other, TrackingChange::DisableFeed);
    it.world.run_until("the feed ends", |world| {
        world.record(other).table("t").is_some_and(|table| table.feed().is_none())
    });
    assert!(it.world.read(other, it.table, name).is_empty());
    it.world.recover_all();
    it.world.run_ms(5_000);
    assert_eq!(it.shown_events(), [""; 0]);
    let state = it.world.latest_state(it.table, &key(name));
    let extension = state.versions().last().and_then(|it| it.extension.as_ref());
    assert!(extension.is_none_or(|it| it.outbox.is_empty()));
}

#[test]
fn a_feed_does_not_end_while_its_only_replica_of_some_keys_is_down() {
    let single = TableOptions { replication: 1, ..options(ConflictPolicy::Register) };
    let mut it = untracked(World::with(7, 3, without_repair), single);
    track(&mut it, node(1), feed(1));
    finish_sweeps(&mut it);
    let up = sweeper(&it);
    it.world.crash(node(up.0 % 3 + 1), false);
    track(&mut it, up, TrackingChange::DisableFeed);
    it.world.run_ms(10_000);
    assert_eq!(phases(&it, up), [Phase::Draining]);
    it.world.recover_all();
    finish_sweeps(&mut it);
}

#[test]
fn a_feed_ends_after_its_last_event_and_leaves_the_record_after_its_retention() {
    let mut it = Tracked::in_world(
        World::with(7, 3, without_repair),
        ConflictPolicy::Register,
        vec![feed(1)],
    );
    let (name, holder, [other, _]) = key_of_last_replica(&it);
    write_to_one_replica(&mut it, holder, put(name, "last"));
    it.world.recover_all();
    it.world.run_ms(100);
    track(&mut it, other, TrackingChange::DisableFeed);
    it.world.put(other, it.table, put("late", "v")).expect("all nodes run");
    finish_sweeps(&mut it);
    it.world.run_ms(500);
    assert_eq!(it.world.read(other, it.table, name), ["last"]);
    assert_eq!(it.shown_events(), [format!("put {name}:  -> last")]);
    let log = it.tracking().log;
    for (hours, feeds) in [(23, 1), (25, 0)] {
        it.world.ids().into_iter().for_each(|id| it.world.skew(id, hours * 3_600_000));
        it.world.run_ms(65_000);
        assert_eq!(it.tracking().feeds.len(), feeds);
        assert_eq!(
            it.world.record(other).table_by_id(log).is_some(),
            feeds > 0,
            "its events go too"
        );
    }
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_feed_of_states_has_the_expiries_of_earlier_values_and_the_last_change_of_each_replica() {
    for policy in [ConflictPolicy::Latest, ConflictPolicy::Siblings] {
        let mut it = untracked(World::with(10, 3, without_repair), options(policy));
        it.world.put(node(1), it.table, put("stays", "v")).expect("all nodes run");
        it.world
            .put(node(1), it.table, Put { ttl_ms: Some(2_000), ..put("expires", "v") })
            .expect("all nodes run");
        track(&mut it, node(1), feed(1));
        finish_sweeps(&mut it);
        it.world.run_ms(6_000);
        assert_eq!(it.shown_events(), ["expire expires:  -> "]);
        it.world.isolate(node(3));
        it.world
            .put(node(3), it.table, Put { level: Some(Level::One), ..put("last", "v") })
            .expect("one is enough");
        track(&mut it, node(1), TrackingChange::DisableFeed);
        it.world.recover_all();
        finish_sweeps(&mut it);
        it.world.run_ms(500);
        assert_eq!(it.shown_events().last().map(String::as_str), Some("put last:  -> v"));
    }
}

#[test]
fn the_rows_of_a_local_index_come_and_go_without_a_change_of_contexts() {
    let mut it = registers(World::with(8, 3, without_repair));
    let written = it.world.put(node(1), it.table, document("k", "v")).expect("all nodes run");
    let local = IndexDefinition::new("local", IndexKind::Local, Some(pointer("a")));
    for (change, rows) in [
        (TrackingChange::CreateIndex(local), 1),
        (TrackingChange::DropIndex("local".to_owned()), 0),
    ] {
        track(&mut it, node(1), change);
        finish_sweeps(&mut it);
        let state = it.world.latest_state(it.table, &key("k"));
        assert_eq!(state.versions()[0].extension.as_ref().map(|it| it.rows.len()), Some(rows));
        assert_eq!(
            it.world.get(node(2), it.table, "k").expect("all nodes run").context,
            written.context
        );
    }
}

#[test]
fn the_id_of_a_local_index_is_not_taken_for_a_table_that_was_dropped() {
    let mut world = World::new(11, 3);
    world.form();
    let local = IndexDefinition::new("local", IndexKind::Local, Some(pointer("a")));
    let requests = ["first", "second"].map(|name| {
        let (name, options) = (name.to_owned(), options(ConflictPolicy::Register));
        let tracking = vec![TrackingChange::CreateIndex(local.clone())];
        let change =
            TableChange::CreateTracked { name, options, datacenters: Vec::new(), tracking };
        world.send(node(1), ChangeTables::new(change).within_ms(10_000))
    });
    for response in requests.map(|request| world.wait(request)) {
        assert!(matches!(response, ClientResponse::Record(_)), "{response:?}");
    }
}
