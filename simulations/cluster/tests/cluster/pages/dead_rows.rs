//! Scans pass runs of deleted and expired items without sending them.

use bytes::Bytes;
use quoit_protocol::{Scan, ScanDescending};
use quoit_ring::{ConflictPolicy, Level, NodeId, TableId};

use crate::world::{Put, WEST_AND_EAST, World, delete, node, options, put};

pub(super) fn write_items(
    world: &mut World,
    at: NodeId,
    table: TableId,
    places: std::ops::Range<u32>,
    put: &Put,
) {
    for chunk in places.collect::<Vec<_>>().chunks(1_000) {
        let mut send = |place: &u32| {
            let mut write = world.write(at, table, put.clone());
            write.key.sort = Bytes::copy_from_slice(&place.to_be_bytes());
            world.send(at, write)
        };
        for request in chunk.iter().map(&mut send).collect::<Vec<_>>() {
            world.written(request).expect("enough replicas are up");
        }
    }
    world.run_ms(100);
}

/// The place of the first item, and the number of bytes that the nodes send each other to find it.
fn head_of_queue(world: &mut World, table: TableId) -> (u32, usize) {
    let (page, bytes) = world.with_traffic(|world| world.scan(node(1), table, "q", b"", 1));
    let page = page.expect("a quorum is up");
    let sort = page.items.first().expect("the queue has an item").key.sort[..].try_into();
    (u32::from_be_bytes(sort.expect("four bytes")), bytes)
}

/// Compares the costs of the head of a queue after 1,000 deletions and after many.
fn check_queue((mut world, table): (World, TableId), deletions: u32, is_one_away: bool) {
    if is_one_away {
        world.crash(node(3), false);
    }
    write_items(&mut world, node(1), table, deletions..deletions + 1, &put("q", "job"));
    let [few_bytes, many_bytes] = [0..1_000, 1_000..deletions].map(|places| {
        write_items(&mut world, node(1), table, places, &delete("q"));
        let (place, bytes) = head_of_queue(&mut world, table);
        assert_eq!(place, deletions);
        bytes
    });
    assert!(many_bytes <= 2 * few_bytes, "{few_bytes} bytes, then {many_bytes}");
    write_items(&mut world, node(1), table, 5_000..5_001, &put("q", "urgent"));
    assert_eq!(
        head_of_queue(&mut world, table).0,
        5_000,
        "the replicas forget what a write outdates"
    );
}

#[test]
fn the_head_of_a_queue_costs_no_more_after_many_deletions_while_a_replica_is_away() {
    check_queue(World::with_table(1, 3, options(ConflictPolicy::Register)), 10_000, true);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn the_head_of_a_queue_costs_no_more_after_a_hundred_thousand_deletions() {
    for (policy, is_one_away) in [
        (ConflictPolicy::Register, false),
        (ConflictPolicy::Register, true),
        (ConflictPolicy::Latest, true),
    ] {
        check_queue(World::with_table(1, 3, options(policy)), 100_000, is_one_away);
    }
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn the_head_of_a_queue_costs_no_more_after_many_deletions_in_two_datacenters() {
    let mut world = World::placed(1, &WEST_AND_EAST, 8, |_| {});
    (4..=6).for_each(|id| world.move_away(node(id), 35_000));
    check_queue(world.and_table(options(ConflictPolicy::Register)), 10_000, true);
}

#[test]
fn expired_values_do_not_travel_in_either_direction() {
    let (mut world, table) = World::with_table(1, 3, options(ConflictPolicy::Latest));
    let expiring = Put { ttl_ms: Some(1_000), ..put("q", &"x".repeat(3_000)) };
    write_items(&mut world, node(1), table, 0..1_001, &expiring);
    write_items(&mut world, node(1), table, 500..501, &put("q", "job"));
    world.run_ms(2_000);
    let (place, bytes) = head_of_queue(&mut world, table);
    assert!(place == 500 && bytes < 6_000, "item {place}, {bytes} bytes");
    let (head, partition) = (world.head(node(1), table, b"q"), Bytes::from("q"));
    let scan = ScanDescending(Scan { head, partition, from: Bytes::new(), to: None, limit: 1 });
    let request = world.send(node(1), scan);
    assert_eq!(
        world.page(request).expect("all are up").items[0].key.sort[..],
        500_u32.to_be_bytes()
    );
}

#[test]
fn a_deletion_that_a_scan_has_passed_is_on_a_majority_afterwards() {
    let (mut world, table) = World::with_table(1, 3, options(ConflictPolicy::Latest));
    write_items(&mut world, node(1), table, 0..300, &delete("q"));
    write_items(&mut world, node(1), table, 301..600, &delete("q"));
    write_items(&mut world, node(1), table, 600..601, &put("q", "last"));
    // Node 2 never hears of the item, and only node 1 of its deletion. So neither has a live row there.
    world.isolate(node(2));
    write_items(&mut world, node(1), table, 300..301, &put("q", "job"));
    world.isolate(node(1));
    write_items(
        &mut world,
        node(1),
        table,
        300..301,
        &Put { level: Some(Level::One), ..delete("q") },
    );
    world.recover_all();
    world.crash(node(3), false);
    world.run_ms(100);
    assert_eq!(head_of_queue(&mut world, table).0, 600);
    world.crash(node(1), false);
    world.start(node(3));
    world.run_ms(2_000);
    let page = world.scan(node(2), table, "q", b"", 1).expect("a quorum is up");
    assert_eq!(page.items[0].siblings[0].value, "last", "reads do not go back");
}
