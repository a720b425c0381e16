//! Expired values among live ones do not travel to the coordinators of reads, and no read takes them from a replica.

use quoit_core::handshake::PEER_VERSION_MIN;
use quoit_ring::{ConflictPolicy, Level, NodeId, TableId};

use super::dead_rows::write_items;
use crate::world::{POLICIES, Put, World, node, options, put};

/// The lengths of a value that is stored in its set, and of an out-of-line value.
const LENGTHS: [usize; 2] = [20_000, 70_000];

fn expiring(length: usize) -> Put {
    Put { ttl_ms: Some(1_000), ..put("q", &"x".repeat(length)) }
}

/// A table with a partition in which live items and expired ones alternate. The item without a sort key has expired.
fn with_expired_values(world: World, policy: ConflictPolicy, length: usize) -> (World, TableId) {
    let (mut world, table) = world.and_table(options(policy));
    world.put(node(1), table, expiring(length)).expect("all are up");
    for place in [0, 2, 4] {
        write_items(&mut world, node(1), table, place..place + 1, &put("q", "live"));
        write_items(&mut world, node(1), table, place + 1..place + 2, &expiring(length));
    }
    world.run_ms(2_000);
    (world, table)
}

/// The bytes that a scan, an export and a get move together.
fn bytes_of_reads(world: &mut World, at: NodeId, table: TableId) -> usize {
    let read = |world: &mut World| {
        assert_eq!(world.scan(at, table, "q", b"", 10).expect("all are up").items.len(), 3);
        assert_eq!(world.export(at, table, 10).len(), 3);
        assert!(world.read(at, table, "q").is_empty());
    };
    world.with_traffic(read).1
}

#[test]
fn expired_values_do_not_travel_to_a_coordinator_that_is_no_replica() {
    for policy in POLICIES.into_iter().chain([ConflictPolicy::Register]) {
        for length in LENGTHS {
            let (mut world, table) = with_expired_values(World::new(1, 4), policy, length);
            let at = world.outsiders(table, "q")[0];
            let bytes = bytes_of_reads(&mut world, at, table);
            assert!(bytes < 5_000, "{policy}, values of {length} bytes: {bytes} bytes");
        }
    }
}

#[test]
fn a_node_of_the_previous_release_is_asked_for_all_values() {
    let mut world = World::new(1, 4);
    world.ids().into_iter().for_each(|id| world.set_peer_version(id, PEER_VERSION_MIN));
    let (mut world, table) = with_expired_values(world, ConflictPolicy::Latest, LENGTHS[0]);
    let at = world.outsiders(table, "q")[0];
    let (_, bytes) = world.with_traffic(|world| world.read(at, table, "q"));
    assert!(bytes > LENGTHS[0], "{bytes} bytes for a get");
    let (page, bytes) = world.with_traffic(|world| world.scan(at, table, "q", b"", 10));
    assert!(page.is_ok_and(|it| it.items.len() == 3) && bytes > 4 * LENGTHS[0], "{bytes} bytes");
}

#[test]
fn a_replica_that_has_missed_an_expired_value_is_repaired_with_the_value() {
    for (policy, is_scan) in POLICIES.into_iter().flat_map(|it| [(it, false), (it, true)]) {
        for length in LENGTHS {
            let (mut world, table) = World::with_table(1, 3, options(policy));
            world.put(node(1), table, put("q", "old")).expect("all are up");
            let context =
                world.get_at(node(1), table, "q", Level::All).expect("all are up").context;
            world.isolate(node(3));
            world.put(node(1), table, Put { context, ..expiring(length) }).expect("two are up");
            world.run_ms(2_000);
            world.recover_all();
            world.crash(node(2), false);
            world.run_ms(100);
            if is_scan {
                assert_eq!(world.scan(node(3), table, "q", b"", 10).expect("two are up").items, []);
            } else {
                assert!(world.read(node(3), table, "q").is_empty());
            }
            // The coordinator's clock may be wrong, so the value must outlive its verdict.
            let held = world.stored(node(3), table, "q").expect("it is intact");
            assert_eq!(held.value_bytes(), length, "{policy}, scan: {is_scan}");
        }
    }
}
