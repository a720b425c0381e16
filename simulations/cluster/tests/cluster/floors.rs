//! Data that was deleted and garbage-collected does not return, whichever replicas a reader asks, and even if one of
//! them has an old floor.

use quoit_core::event::Event;
use quoit_core::peer::{PeerHead, PeerMerge};
use quoit_ring::{ConflictPolicy, Level, TableId};

use crate::world::{
    POLICIES, Put, World, delete, merge_of, node, options, put, repair_seldom, values,
};

/// Time after which a deletion has been settled and garbage-collected: two buckets and two rounds.
const COLLECTED_MS: u64 = 45 * 60_000;

/// A cluster in which the key "k" was deleted and its tombstone garbage-collected. Node 3 has just got an older copy
/// of its disk, which still holds the value.
fn with_an_older_copy(seed: u64, policy: ConflictPolicy) -> (World, TableId) {
    let mut world = World::with(seed, 3, repair_seldom);
    world.form();
    let table = world.table("t", options(policy));
    let all = Put { level: Some(Level::All), ..put("k", "deleted") };
    world.put(node(1), table, all).expect("all are up");
    world.run_ms(15_000);
    world.flush(node(3));
    let copy = world.copy(node(3));
    let context = world.get(node(1), table, "k").expect("a quorum is up").context;
    let gone = Put { level: Some(Level::All), context, ..delete("k") };
    world.put(node(1), table, gone).expect("all are up");
    world.run_ms(COLLECTED_MS);
    for id in world.ids() {
        assert!(world.stored(id, table, "k").expect("readable").is_empty());
    }
    world.restore(node(3), &copy);
    world.recover_all();
    (world, table)
}

/// Reads the key at all nodes for a while, and checks that it is always deleted.
fn check_deleted(world: &mut World, table: TableId, what: &str) {
    for step in 0..100 {
        world.run_ms(100);
        let at = node(1 + step % 3);
        if let Ok(got) = world.get(at, table, "k") {
            assert_eq!(values(&got), [""; 0], "{what}: read at {at} after {step} steps");
        }
        if let Ok(page) = world.scan(at, table, "k", b"", 5) {
            assert_eq!(page.items, [], "{what}: scanned at {at} after {step} steps");
        }
    }
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_deleted_value_does_not_return_with_an_older_copy_of_a_disk() {
    for policy in POLICIES {
        for seed in 0..3 {
            let (mut world, table) = with_an_older_copy(seed, policy);
            check_deleted(&mut world, table, &format!("{policy}, seed {seed}"));
            world.end();
        }
    }
}

/// After a rebuild without a floor, the replica takes its old value for a live one.
#[test]
fn a_deleted_value_on_one_replica_is_ignored_if_another_has_a_higher_floor() {
    for policy in POLICIES {
        let (mut world, table) = with_an_older_copy(8, policy);
        world.run_until("node 3 has detected its loss", |world| {
            world.core(node(3)).incarnation().is_some()
        });
        world.run_ms(100);
        let head = PeerHead { deadline_ms: 10_000, ..world.peer_head(node(1), table, b"k") };
        let rebuild = PeerMerge { rebuild: true, ..merge_of(head, "k", Default::default()) };
        let (from, request) = (node(1), 99);
        world.pass_event(node(3), Event::Peer { from, request, message: rebuild.into() });
        world.run_ms(10);
        let held = world.stored(node(3), table, "k").expect("the key is complete");
        assert_eq!(held.versions().len(), 1, "the deleted value");
        check_deleted(&mut world, table, &policy.to_string());
        let held = world.stored(node(3), table, "k").expect("the key is complete");
        assert_eq!(held.versions(), [], "it was repaired");
        world.end();
    }
}
