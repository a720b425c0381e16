//! Scans and exports: pages merged from replicas that differ.

mod costly_partitions;
mod dead_rows;
mod directions;
mod expired_values;

use bytes::Bytes;
use quoit_protocol::{ClientResponse, FailureCode, Key, Scan};
use quoit_ring::{ConflictPolicy, Level, NodeId, TableId};

use crate::world::{Put, World, delete, node, options, put};

/// Writes an item, and returns the context that covers it.
fn write_item(world: &mut World, at: NodeId, table: TableId, sort: u8, put: Put) -> Bytes {
    let mut write = world.write(at, table, put);
    write.key.sort = Bytes::copy_from_slice(&[sort]);
    let request = world.send(at, write);
    world.written(request).expect("enough replicas are up").context
}

fn put_item(world: &mut World, table: TableId, sort: u8, bytes: usize, one: u64) {
    let put = Put { level: Some(Level::One), ..put("p", &"x".repeat(bytes)) };
    write_item(world, node(one), table, sort, put);
}

fn scan_all(world: &mut World, table: TableId, limit: u32) -> Vec<u8> {
    let (mut sorts, mut from) = (Vec::new(), Vec::new());
    loop {
        let page = world.scan(node(1), table, "p", &from, limit).expect("a quorum is up");
        assert!(page.items.len() <= limit as usize, "no more than was asked for");
        sorts.extend(page.items.iter().map(|item| item.key.sort[0]));
        let Some(after) = page.after else { return sorts };
        from = [&after.sort[..], &[0]].concat();
    }
}

#[test]
fn pages_of_different_replicas_are_merged_completely() {
    // Some pages end at their number of rows, others at their size.
    for (policy, bytes, limit) in [
        (ConflictPolicy::Latest, 1, 7),
        (ConflictPolicy::Siblings, 1, 7),
        (ConflictPolicy::Latest, 300_000, 100),
    ] {
        let (mut world, table) = World::with_table(1, 3, options(policy));
        for id in [1, 2, 3].map(node) {
            world.isolate(id);
        }
        world.run_ms(10);
        for sort in 0..30 {
            put_item(&mut world, table, sort, bytes, 1 + u64::from(sort) % 3);
        }
        world.recover_all();
        world.run_ms(1_000);
        // Each replica lacks some of the keys, so the pages of any two replicas end at different keys.
        let (mut sorts, mut from) = (Vec::new(), Bytes::new());
        loop {
            let all = Some(Level::All);
            let head = quoit_protocol::Head { level: all, ..world.head(node(1), table, b"p") };
            let partition = Bytes::from_static(b"p");
            let request = world.send(node(1), Scan { head, partition, from, to: None, limit });
            let ClientResponse::Page(page) = world.wait(request) else { panic!("all are up") };
            assert!(page.items.len() <= limit as usize, "no more than was asked for");
            sorts.extend(page.items.iter().map(|item| item.key.sort[0]));
            let Some(after) = page.after else { break };
            from = [&after.sort[..], &[0]].concat().into();
        }
        assert_eq!(sorts, (0..30).collect::<Vec<u8>>());
        world.end();
    }
}

#[test]
fn a_scan_returns_every_item_once_for_any_page_size() {
    let (mut world, table) = World::with_table(2, 3, options(ConflictPolicy::Latest));
    world.isolate(node(3));
    world.run_ms(10);
    for sort in 0..25 {
        write_item(&mut world, node(1), table, sort, put("p", "v"));
    }
    world.recover_all();
    world.run_ms(100);
    for limit in [1, 4, 10, 25, 100] {
        assert_eq!(scan_all(&mut world, table, limit), (0..25).collect::<Vec<u8>>());
    }
    world.end();
}

#[test]
fn a_page_reaches_the_first_item_after_many_deleted_ones() {
    let (mut world, table) = World::with_table(5, 3, options(ConflictPolicy::Latest));
    for sort in 0..=250 {
        put_item(&mut world, table, sort, 1, 1);
        if sort < 250 {
            write_item(&mut world, node(1), table, sort, delete("p"));
        }
    }
    for (from, sorts, limit) in [(0, vec![250], 1), (0, vec![250], 9), (250, vec![250], 1)] {
        let page = world.scan(node(1), table, "p", &[from], limit).expect("all are up");
        let found: Vec<u8> = page.items.iter().map(|item| item.key.sort[0]).collect();
        assert_eq!(found, sorts);
    }
    // There are only deleted items.
    world.put(node(1), table, delete("q")).expect("all are up");
    let page = world.scan(node(1), table, "q", b"", 1).expect("all are up");
    assert_eq!((page.items.len(), page.after), (0, None));
    world.end();
}

#[test]
fn an_export_returns_every_key_once() {
    let names = ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j", "k", "l", "m"];
    let (mut world, table) = World::with_table(3, 5, options(ConflictPolicy::Latest));
    let other = world.table("other", options(ConflictPolicy::Latest));
    for name in names {
        world.put(node(1), table, put(name, "v")).expect("a quorum is up");
        world.put(node(1), other, put(name, "v")).expect("a quorum is up");
    }
    let gone = world.get(node(1), table, "c").expect("read").context;
    let gone = Put { context: gone, ..crate::world::delete("c") };
    world.put(node(1), table, gone).expect("a quorum is up");
    for limit in [1, 3, 100] {
        let mut keys: Vec<Key> = world.export(node(2), table, limit);
        keys.sort();
        let expected: Vec<Key> =
            names.iter().filter(|name| **name != "c").map(|name| crate::world::key(name)).collect();
        assert_eq!(keys, expected);
    }
    world.end();
}

#[test]
fn a_range_that_ends_before_it_begins_is_refused() {
    let (mut world, table) = World::with_table(4, 3, options(ConflictPolicy::Latest));
    let scan = |world: &mut World, from: &'static [u8], to: &'static [u8]| {
        let head = world.head(node(1), table, b"p");
        let (partition, from) = (Bytes::from_static(b"p"), Bytes::from_static(from));
        let to = Some(Bytes::from_static(to));
        world.ask(node(1), Scan { head, partition, from, to, limit: 5 })
    };
    let ClientResponse::Failure(failure) = scan(&mut world, b"b", b"a") else {
        panic!("backwards")
    };
    assert_eq!(failure.code, FailureCode::Invalid);
    let ClientResponse::Page(page) = scan(&mut world, b"a", b"a") else { panic!("an empty range") };
    assert_eq!((page.items.len(), page.after), (0, None));
}

#[test]
fn scans_succeed_although_one_replica_is_full_or_lost() {
    for seed in 0..20 {
        let (mut world, table) = World::with_table(seed, 3, options(ConflictPolicy::Latest));
        world.isolate(node(3));
        world.run_ms(10);
        let big = "x".repeat(300_000);
        world.put(node(1), table, put("p", &big)).expect("a quorum is up");
        world.fill_disk(node(3));
        world.recover_all();
        world.run_ms(1_000);
        // One of the two replicas that are read is full, so the third must take the repaired row.
        for id in world.ids() {
            let page = world.scan(id, table, "p", b"", 5).expect("two replicas can hold it");
            assert_eq!(page.items.len(), 1);
        }
        world.end();
    }
}
