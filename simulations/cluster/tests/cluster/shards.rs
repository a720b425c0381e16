//! Members with several shards: how a cluster gets them, and what a split keeps.

use quoit_protocol::ClientResponse;
use quoit_protocol::members::MembersChange;
use quoit_ring::{ConflictPolicy, Level, NodeId, ShardCount, TableId, TableOptions};

use crate::world::{Put, World, keep_hints, named, node, options, put, repair_often};

const KEYS: usize = 24;

fn count(count: u32) -> ShardCount {
    ShardCount::new(count).expect("a power of two")
}

fn ask_for(world: &mut World, shards: u32) -> ClientResponse {
    let change = MembersChange::Shards(count(shards));
    world.try_change_members(node(1), change)
}

/// Starts the nodes that have stopped for a split, until all serve with this number of shards.
fn settle(world: &mut World, shards: u32) {
    let serves = |world: &World, id| {
        let cores = world.machine(id).process.iter().flat_map(|it| it.cores());
        cores.filter(|it| it.incarnation().is_some() && it.recovering().1 == 0).count()
    };
    for _ in 0..600 {
        if world.ids().into_iter().all(|id| serves(world, id) == count(shards).get()) {
            return;
        }
        world.run_ms(100);
        for id in world.ids() {
            if !world.is_running(id) {
                world.restart(id, false);
            }
        }
        world.connect_all();
    }
    panic!("the members do not serve with {shards} shards");
}

fn split(world: &mut World, shards: u32) {
    let answer = ask_for(world, shards);
    assert!(matches!(answer, ClientResponse::Members(_)), "{answer:?}");
    settle(world, shards);
}

fn write(world: &mut World, table: TableId, value: &str) {
    for key in (0..KEYS).map(named) {
        world.put(node(1), table, put(key, value)).expect("a quorum is up");
    }
}

#[track_caller]
fn check(world: &mut World, table: TableId, value: &str) {
    for key in (0..KEYS).map(named) {
        assert_eq!(world.read(node(2), table, key), [value], "{key}");
    }
}

/// The incarnation of each shard of a node.
fn incarnations(world: &World, id: NodeId) -> Vec<Option<u64>> {
    world.machine(id).running().cores().map(|core| core.incarnation()).collect()
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_split_keeps_all_keys_and_is_no_loss_of_data() {
    for policy in [ConflictPolicy::Latest, ConflictPolicy::Siblings, ConflictPolicy::Register] {
        let (mut world, table) = World::with_table(1, 3, options(policy));
        write(&mut world, table, "v");
        let before = incarnations(&world, node(3));
        for shards in [2, 8] {
            split(&mut world, shards);
            check(&mut world, table, "v");
            assert_eq!(incarnations(&world, node(3)), before.repeat(count(shards).get()));
        }
    }
}

#[test]
fn the_status_of_a_member_counts_the_keys_of_all_shards_once() {
    let (mut world, table) = World::with_table(2, 3, options(ConflictPolicy::Latest));
    write(&mut world, table, "v");
    split(&mut world, 4);
    world.run_ms(120_000);
    let status = world.status(node(3));
    assert_eq!((status.shards(), status.replica_vnodes), (4, 8));
    assert_eq!(status.tables[0].live_keys, KEYS as u64);
}

#[test]
fn a_split_is_refused_with_the_reason() {
    let refusal = |world: &mut World, shards| match ask_for(world, shards) {
        ClientResponse::Failure(failure) => failure.message,
        answer => panic!("{answer:?}"),
    };
    let (mut world, _) = World::with_table(3, 3, options(ConflictPolicy::Latest));
    world.crash(node(3), false);
    assert!(refusal(&mut world, 2).contains("n3 cannot be reached"));
    world.start(node(3));
    world.run_ms(2_000);
    assert!(refusal(&mut world, 16).contains("at most 8 shards"));
    split(&mut world, 4);
    assert!(refusal(&mut world, 2).contains('4'));
}

#[test]
fn a_new_cluster_begins_with_the_configured_shards_if_its_members_have_enough_seats() {
    for (vnodes, shards) in [(64, 4), (16, 2), (8, 1)] {
        let mut world = World::sized(4, 3, vnodes, |config| config.first_shards = count(4));
        world.run_until("a node has the first record", |world| {
            let has_record = |id| !world.is_running(id) || world.core(id).record().is_some();
            world.ids().into_iter().all(has_record)
        });
        for id in world.ids().into_iter().filter(|id| shards > 1 && world.is_running(*id)) {
            assert!(!world.core(id).problems().is_empty(), "{id} seems ready before its split");
        }
        settle(&mut world, shards);
        assert_eq!(world.record(node(1)).shard_count(), count(shards));
    }
}

#[test]
fn a_disk_from_before_a_split_is_recognised_and_refilled() {
    let (mut world, table) =
        World::with(5, 3, repair_often).and_table(options(ConflictPolicy::Latest));
    write(&mut world, table, "old");
    let (copy, before) = (world.copy(node(3)), incarnations(&world, node(3))[0]);
    write(&mut world, table, "new");
    world.run_ms(30_000);
    // Only what the peers remember from before the split can tell that n3 has lost something.
    let answer = ask_for(&mut world, 2);
    assert!(matches!(answer, ClientResponse::Members(_)), "{answer:?}");
    world.restore(node(3), &copy);
    world.run_until("the others have split", |world| {
        !world.is_running(node(1)) && !world.is_running(node(2))
    });
    settle(&mut world, 2);
    assert!(incarnations(&world, node(3)).iter().all(|it| *it > before));
    world.crash(node(1), false);
    check(&mut world, table, "new");
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn the_loss_of_one_shard_leaves_the_others_trusted() {
    let (mut world, table) =
        World::with(6, 3, repair_often).and_table(options(ConflictPolicy::Latest));
    split(&mut world, 4);
    write(&mut world, table, "v");
    world.run_ms(30_000);
    let before = incarnations(&world, node(3));
    world.crash(node(3), false);
    world.machine_mut(node(3)).lose_shard(2, None);
    settle(&mut world, 4);
    let after = incarnations(&world, node(3));
    let renewed: Vec<usize> = (0..4).filter(|at| before[*at] != after[*at]).collect();
    assert_eq!(renewed, [2]);
    world.crash(node(1), false);
    check(&mut world, table, "v");
}

#[test]
fn writes_that_a_fallback_keeps_reach_their_primary_after_a_split() {
    let sloppy = TableOptions { replication: 1, sloppy: true, ..options(ConflictPolicy::Latest) };
    let (mut world, table) = World::with(7, 5, keep_hints).and_table(sloppy);
    let of_third = |key: &&str| world.primaries(table, key) == [node(3)];
    let keys: Vec<&'static str> = (0..KEYS).map(named).filter(of_third).collect();
    assert!(!keys.is_empty());
    world.crash(node(3), false);
    for key in &keys {
        let one = Put { level: Some(Level::One), ..put(key, "v") };
        world.put(node(2), table, one).expect("a fallback takes the write");
    }
    for id in world.ids() {
        world.crash(id, false);
        world.machine_mut(id).split(count(2));
    }
    world.recover_all();
    settle(&mut world, 2);
    world.run_ms(30_000);
    for key in keys {
        assert_eq!(world.read(node(3), table, key), ["v"], "{key}");
    }
}
