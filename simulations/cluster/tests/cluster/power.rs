//! Power failures of nodes with the durability `periodic`: a replica counts only after it has got back the acknowledged
//! writes that it has lost.

use quoit_ring::{ConflictPolicy, Level, TableId, TableOptions};
use quoit_storage::store::Durability;

use crate::world::{Put, World, node, options, put, repair_often, repair_seldom, values};

const KEYS: [&str; 6] = ["a", "b", "c", "d", "e", "f"];

/// Three nodes with two durable tables. All later writes stay unsynced.
fn world(seed: u64) -> (World, TableId, TableId) {
    let (mut world, table) =
        World::with(seed, 3, repair_often).and_table(options(ConflictPolicy::Latest));
    let one = TableOptions { replication: 1, ..options(ConflictPolicy::Latest) };
    let alone = world.table("alone", one);
    for id in world.ids() {
        world.crash(id, false);
        world.machine_mut(id).layout.store.durability = Durability::Periodic;
    }
    world.recover_all();
    for id in world.ids() {
        assert_eq!(world.distrusted(id), 0, "a change of the durability is no loss");
    }
    world.run_ms(5_000);
    (world, table, alone)
}

/// Number of keys that a replica has lost.
fn lost(world: &mut World, id: u64, table: TableId) -> usize {
    let mut holds = |key| world.stored(node(id), table, key).is_some_and(|set| !set.is_empty());
    KEYS.into_iter().filter(|key| !holds(key)).count()
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn no_read_misses_writes_that_one_replica_lost_in_a_power_failure() {
    let mut total = 0;
    for seed in 0..5 {
        let (mut world, table, _) = world(seed);
        world.isolate(node(1));
        for key in KEYS {
            world.put(node(2), table, put(key, "v")).expect("two are up");
        }
        world.crash(node(2), true);
        world.recover_all();
        total += lost(&mut world, 2, table);
        // Only node 3 still has the writes, so a majority without it would miss them.
        world.pause(node(3), 1_500);
        for key in KEYS {
            let request = world.send_get(node(1), table, key, Level::Quorum);
            let got = world.got(request).map(|got| got.siblings.len());
            assert!(got.is_err() || got == Ok(1), "{key}: {got:?}");
        }
        world.run_ms(15_000);
        assert_eq!((world.distrusted(node(2)), lost(&mut world, 2, table)), (0, 0));
        world.end();
    }
    assert!(total > 0, "no power failure has taken anything");
}

#[test]
fn a_cluster_recovers_by_itself_after_a_power_failure() {
    let (mut world, table, alone) = world(1);
    for key in KEYS {
        let all = Put { level: Some(Level::All), ..put(key, "v") };
        world.put(node(1), table, all).expect("all are up");
    }
    for id in world.ids() {
        world.crash(id, true);
    }
    // One node does not return.
    world.start(node(1));
    world.start(node(2));
    world.run_ms(30_000);
    for id in [1, 2] {
        assert_eq!(world.distrusted(node(id)), 0, "n{id}");
    }
    world.put(node(1), table, put("a", "new")).expect("two are up");
    assert_eq!(world.read(node(2), table, "a"), ["new"]);
    let mine = |world: &World, key: &str| world.primaries(alone, key) == [node(1)];
    let key = KEYS.into_iter().find(|key| mine(&world, key)).expect("one of them is node 1's");
    world.put(node(2), alone, put(key, "v")).expect("a table without other replicas counts, too");
    world.recover_all();
    world.end();
}

#[test]
fn a_damaged_key_at_another_replica_does_not_keep_a_replica_from_counting_again() {
    for powerless in [&[1][..], &[1, 3]] {
        let (mut world, table, _) = world(1);
        world.put(node(1), table, put("a", "old")).expect("all are up");
        world.isolate(node(1));
        world.isolate(node(3));
        // Exchanges meet the damage only if the replicas differ there.
        let one = Put { level: Some(Level::One), ..put("a", "lost") };
        world.put(node(2), table, one).expect("one is enough");
        world.damage(node(2), table, "a");
        powerless.iter().for_each(|id| world.crash(node(*id), true));
        world.recover_all();
        world.run_ms(40_000);
        for id in powerless {
            assert_eq!(world.distrusted(node(*id)), 0, "n{id} of {powerless:?}");
        }
        world.put(node(1), table, put("a", "new")).expect("all are up");
        assert_eq!(world.read(node(2), table, "a"), ["new"]);
    }
}

/// The replica with the higher floor cannot pass it on before it counts, and it cannot count before the other does.
#[test]
fn a_higher_floor_at_a_replica_that_is_refilled_does_not_keep_the_other_from_counting() {
    // The only voter keeps its disk.
    let (powerless, restored) = (node(1), node(2));
    let with = |replication| TableOptions { replication, ..options(ConflictPolicy::Latest) };
    let (mut world, alone) = World::with(1, 2, repair_seldom).and_table(with(1));
    world.crash(powerless, false);
    world.machine_mut(powerless).layout.store.durability = Durability::Periodic;
    world.recover_all();
    world.run_ms(60_000);
    let key = KEYS.into_iter().find(|key| world.primaries(alone, key) == [restored]);
    let key = key.expect("each node has some");
    world.flush(restored);
    let copy = world.copy(restored);
    let table = world.table("wider", with(2));
    world.put(restored, table, put(key, "v")).expect("both are up");
    world.run_ms(200);
    world.flush(powerless);
    world.restore(restored, &copy);
    world.recover_all();
    world.run_until("the loss is noticed", |it| it.core(restored).recovering().1 > 0);
    let vnode = world.vnode_of(key);
    assert!(world.floor(powerless, vnode) < world.floor(restored, vnode));

    world.restart(powerless, true);
    world.run_ms(180_000);
    assert_eq!(world.distrusted(powerless), 0);
    let got = world.get_at(restored, table, key, Level::All).expect("both count");
    assert_eq!(values(&got), ["v"]);
}

#[test]
fn a_killed_process_loses_no_write() {
    let (mut world, table, _) = world(1);
    world.put(node(1), table, put("a", "v")).expect("all are up");
    world.crash(node(1), false);
    world.recover_all();
    assert_eq!(world.distrusted(node(1)), 0);
    world.end();
}
