//! Descending pages, compared with ascending ones.

use std::collections::BTreeMap;
use std::ops::Range;

use quoit_core::random::Random;
use quoit_protocol::{Expiry, Failure, Page, ScanDescending};
use quoit_ring::NodeId;
use quoit_storage::engine::Direction;

use super::*;
use crate::membership::move_seat;

const POLICIES: [ConflictPolicy; 3] =
    [ConflictPolicy::Latest, ConflictPolicy::Siblings, ConflictPolicy::Register];

/// Reads the items of the partition key "p" at one node. Their sort keys have one byte.
#[derive(Debug, Clone, Copy)]
struct Scanner {
    at: NodeId,
    table: TableId,
    direction: Direction,
    limit: u32,
}

impl Scanner {
    fn send(self, world: &mut World, from: &[u8], to: Option<&[u8]>) -> u64 {
        let scan = Scan {
            head: world.head(self.at, self.table, b"p"),
            partition: Bytes::from_static(b"p"),
            from: Bytes::copy_from_slice(from),
            to: to.map(Bytes::copy_from_slice),
            limit: self.limit,
        };
        match self.direction {
            Direction::Ascending => world.send(self.at, scan),
            Direction::Descending => world.send(self.at, ScanDescending(scan)),
        }
    }

    fn first_page(self, world: &mut World) -> Result<Page, Failure> {
        let request = self.send(world, b"", None);
        world.page(request)
    }

    /// The sort key and the length of the value of each item in a range, from as many pages as it takes.
    fn all(self, world: &mut World, sorts: Range<u8>) -> Vec<(u8, usize)> {
        let (mut all, mut from, mut to) = (Vec::new(), vec![sorts.start], vec![sorts.end]);
        loop {
            let request = self.send(world, &from, Some(&to));
            let page = world.page(request).expect("a quorum is up");
            assert!(page.items.len() <= self.limit as usize, "no more than was asked for");
            all.extend(page.items.iter().map(|it| (it.key.sort[0], it.siblings[0].value.len())));
            match (page.after, self.direction) {
                (None, _) => return all,
                (Some(after), Direction::Ascending) => from = [&after.sort[..], &[0]].concat(),
                (Some(after), Direction::Descending) => to = after.sort.to_vec(),
            }
        }
    }
}

/// Writes 45 items, of which each replica misses a third. Some are deleted and some have expired. Returns the lengths
/// of the live values.
fn fill_unevenly(
    world: &mut World,
    table: TableId,
    seed: u64,
    bytes: usize,
) -> BTreeMap<u8, usize> {
    let has_siblings = world.record(node(1)).table_by_id(table).expect("a table").options.policy
        == ConflictPolicy::Siblings;
    let (mut random, mut live) = (Random::new(seed), BTreeMap::new());
    let away: Vec<u64> = (0..45).map(|_| 1 + random.below(3)).collect();
    for id in 1..=3 {
        world.isolate(node(id));
        world.run_ms(10);
        let at = node(id % 3 + 1);
        for sort in (0..45).filter(|sort| away[usize::from(*sort)] == id) {
            let value = put("p", &"x".repeat(bytes + usize::from(sort)));
            match random.below(4) {
                0 => {
                    let context = write_item(world, at, table, sort, value);
                    let context = if has_siblings { context } else { Bytes::new() };
                    write_item(world, at, table, sort, Put { context, ..delete("p") });
                }
                1 => drop(write_item(
                    world,
                    at,
                    table,
                    sort,
                    Put { expiry: Expiry::AfterMs(1), ..value },
                )),
                _ => {
                    write_item(world, at, table, sort, value);
                    live.insert(sort, bytes + usize::from(sort));
                }
            }
        }
        // The next node is cut off before the hints for this one are handed over.
        world.recover_all();
    }
    world.isolate(node(1));
    world.run_ms(1_000);
    live
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn both_directions_return_the_live_items_of_replicas_that_differ() {
    // Pages of small values end at their number of rows, and pages of large ones at their size.
    let cases = [(1, 1), (1, 2), (1, 5), (1, 100), (150_000, 100)];
    for (seed, (bytes, limit)) in (0..).zip(cases) {
        for policy in POLICIES {
            for direction in Direction::ALL {
                let (mut world, table) = World::with_table(seed, 3, options(policy));
                let live = fill_unevenly(&mut world, table, seed, bytes);
                let scanner = Scanner { at: node(2 + seed % 2), table, direction, limit };
                for sorts in [10..30, 0..45, 7..7] {
                    let expected = live.range(sorts.clone()).map(|(sort, bytes)| (*sort, *bytes));
                    let expected: Vec<_> = direction.walk(expected).collect();
                    assert_eq!(scanner.all(&mut world, sorts), expected, "{policy:?}, {scanner:?}");
                }
            }
        }
    }
}

#[test]
fn a_descending_page_repairs_what_it_returns() {
    let (mut world, table) = World::with_table(1, 3, options(ConflictPolicy::Latest));
    world.isolate(node(1));
    world.run_ms(10);
    for sort in 0..5 {
        put_item(&mut world, table, sort, 1, 1);
    }
    world.recover_all();
    world.isolate(node(3));
    world.run_ms(10);
    let scanner = Scanner { at: node(2), table, direction: Direction::Descending, limit: 2 };
    assert_eq!(scanner.first_page(&mut world).expect("two are up").items.len(), 2);
    world.recover_all();
    world.isolate(node(1));
    world.run_ms(10);
    assert_eq!(scanner.all(&mut world, 0..5), [(4, 1), (3, 1)]);
}

#[test]
fn one_descending_page_reaches_the_last_item_before_many_deleted_ones() {
    for policy in [ConflictPolicy::Latest, ConflictPolicy::Register] {
        let (mut world, table) = World::with_table(5, 3, options(policy));
        for sort in 0..100 {
            let change = if sort < 3 { put("p", "v") } else { delete("p") };
            write_item(&mut world, node(1), table, sort, put("p", "old"));
            write_item(&mut world, node(1), table, sort, change);
        }
        let scanner = Scanner { at: node(1), table, direction: Direction::Descending, limit: 1 };
        let page = scanner.first_page(&mut world).expect("all are up");
        let sorts: Vec<u8> = page.items.iter().map(|item| item.key.sort[0]).collect();
        assert_eq!(sorts, [2]);
        world.end();
    }
}

#[test]
fn descending_pages_are_complete_while_their_virtual_node_moves() {
    let (mut world, table) = World::with_table(7, 4, options(ConflictPolicy::Latest));
    for sort in 0..20 {
        let change = if sort < 2 { put("p", "v") } else { delete("p") };
        write_item(&mut world, node(1), table, sort, change);
    }
    let primaries = world.primaries(table, "p");
    let other = world.outsiders(table, "p")[0];
    let scanner = Scanner { at: primaries[0], table, direction: Direction::Descending, limit: 1 };
    let vnode = world.vnode_of("p");
    move_seat(&mut world, vnode, other);
    // Each page takes several stretches, and one page follows the other. So new configurations meet scans midway.
    let mut pages = 0;
    while world.record(scanner.at).running_moves().next().is_some() {
        match scanner.first_page(&mut world) {
            Ok(page) => assert_eq!(page.items[0].key.sort[..], [1]),
            Err(failure) => assert_eq!(failure.code, FailureCode::WrongConfiguration),
        }
        pages += 1;
        assert!(pages < 100_000, "the move does not end");
    }
    assert!(pages > 1 && world.record(scanner.at).primaries(vnode, 3).any(|id| id == other));
}
