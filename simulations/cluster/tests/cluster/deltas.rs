//! A change of one table costs that table, however many others there are.

use std::cell::Cell;
use std::num::NonZeroU64;

use quoit_core::peer::{Decided, PeerMessage};
use quoit_core::record::{CHANGES_FILE, RECORD_FILE};
use quoit_core::{Effect, StorageRequest};
use quoit_protocol::{ChangeTables, TableChange};
use quoit_ring::{
    ConflictPolicy, Epoch, QuotaChange, RingKey, Table, TableId, TableSchema, assignment,
};

use crate::record::{create, drop_table};
use crate::world::{Callers, World, node, options};

/// A table with a schema and some tags.
fn table(id: u32) -> Table {
    let name = format!("t{id}");
    let mut schema = TableSchema::new(&name, crate::items::keys("id"));
    schema.settings = "tag ".repeat(50);
    let plain = Table::new(TableId(id), name, options(ConflictPolicy::Register));
    Table { schema: Some(schema.into()), ..plain }
}

/// Three nodes with the default number of virtual nodes, and with this number of tables.
fn with_tables(seed: u64, count: u32) -> World {
    let mut world = World::sized(seed, 3, 1_024, |_| {});
    world.form();
    world.run_ms(2_000);
    let mut record = world.record(node(1)).clone();
    assert!(record.is_upgraded() && record.tables.is_empty());
    record.tables.extend((1..=count).map(table));
    (record.epoch, record.table_id_next) = (Epoch(record.epoch.0 + 1), TableId(count + 1));
    assert_eq!(record.check(), Ok(()));
    for (from, to) in [(2, 1), (1, 2), (1, 3)] {
        world.tell(node(from), node(to), Box::new(Decided { record: record.clone().into() }));
    }
    world.run_until("all follow", |it| it.ids().iter().all(|id| it.record(*id) == &record));
    world
}

/// Creates, limits and drops a table in turn.
fn change(number: u32) -> ChangeTables {
    let Table { id, name, .. } = table(1 + number * 37 % 100);
    let changes = vec![QuotaChange::Rate(NonZeroU64::new(100))];
    match number % 3 {
        0 => create(&format!("new{number}")),
        1 => {
            let change = TableChange::ChangeQuota { name, table: id, changes, since: Epoch(0) };
            ChangeTables::new(change).within_ms(5_000)
        }
        _ => drop_table(&name),
    }
}

/// The names and the lengths of the documents that were saved.
fn saves(seen: &[(quoit_ring::NodeId, Effect)]) -> impl Iterator<Item = (&str, usize)> {
    seen.iter().filter_map(|(_, effect)| match effect {
        Effect::ToStorage { request: StorageRequest::Save { name, bytes }, .. } => {
            Some((*name, bytes.len()))
        }
        _ => None,
    })
}

/// The bytes that 60 changes write, and those that nodes and clients send meanwhile. Two clients compete at different nodes.
fn cost_of_changes(tables: u32) -> [usize; 2] {
    let mut world = with_tables(1, tables);
    world.start_sessions();
    world.seen = Some(Vec::new());
    let (before, number) = (world.received_bytes(), Cell::new(0));
    let mut callers = Callers::new(2, 0, move |_| change(number.replace(number.get() + 1)).into());
    while callers.seen.done < 60 {
        callers.run_ms(&mut world, 1);
        assert!(callers.seen.last_error.is_none(), "{:?}", callers.seen);
    }
    callers.finish(&mut world);
    let written = saves(world.seen.as_deref().expect("it was set")).map(|(_, bytes)| bytes).sum();
    [written, world.received_bytes() - before]
}

#[test]
fn ten_times_the_tables_make_a_change_at_most_three_times_as_dear() {
    let (few, many) = (cost_of_changes(100), cost_of_changes(1_000));
    println!("written and sent with 100 tables: {few:?}; with 1,000: {many:?}");
    assert!(many[0] <= 3 * few[0] && many[1] <= 3 * few[1], "{few:?}, then {many:?}");
}

#[test]
fn a_node_that_has_missed_changes_gets_only_the_tables_near_them() {
    let mut world = with_tables(1, 1_000);
    world.crash(node(3), false);
    (0..3).for_each(|number| _ = world.ask(node(1), change(number)));
    let before = world.received_bytes();
    world.start(node(3));
    world.run_until("it follows", |it| it.record(node(3)) == it.record(node(1)));
    let whole = rmp_serde::to_vec(world.record(node(1))).expect("plain data").len();
    let sent = world.received_bytes() - before;
    assert!(sent < whole / 4, "{sent} bytes for a record of {whole}");
}

#[test]
fn each_record_outlasts_a_power_failure_whichever_document_has_it() {
    let mut world = with_tables(1, 100);
    let mut last_documents = Vec::new();
    let mut numbers = 0..;
    for changes in [2, 1, 3, 1, 4] {
        world.seen = Some(Vec::new());
        for number in numbers.by_ref().take(changes) {
            world.change_tables(node(1), change(number).change);
        }
        let mut seen = world.seen.take().expect("it was set");
        seen.retain(|(id, _)| *id == node(1));
        let names = saves(&seen).map(|(name, _)| name.to_owned());
        last_documents.extend(names.filter(|it| it.starts_with(RECORD_FILE)).last());
        let record = world.record(node(1)).clone();
        world.restart(node(1), true);
        assert_eq!(world.record(node(1)), &record);
        world.run_ms(3_000);
    }
    let count = |name| last_documents.iter().filter(|it| *it == name).count();
    assert!(count(RECORD_FILE) >= 2 && count(CHANGES_FILE) >= 2, "{last_documents:?}");
}

#[test]
fn a_new_cluster_of_24_nodes_forms_without_a_proposal() {
    let mut world = World::unstarted(1, 24);
    let (cluster, vnodes) = (world.genesis.cluster, world.genesis.vnodes);
    let members = world.genesis.members.clone();
    let genesis = assignment::initial_record(cluster, RingKey(1, 2), vnodes, 3, members);
    let genesis = genesis.expect("enough members").reshaped();
    world.seen = Some(Vec::new());
    world.ids().into_iter().for_each(|id| world.start_with(id, &genesis));
    world.form();
    world.run_ms(2_000);
    let is_proposal =
        |it: &Effect| matches!(it, Effect::ToPeer { message: PeerMessage::Prepare(_), .. });
    assert_eq!(world.seen.iter().flatten().find(|(_, effect)| is_proposal(effect)), None);
}
