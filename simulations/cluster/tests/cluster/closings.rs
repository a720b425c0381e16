//! Datacenters that leave, burn and come back in a running cluster: no acknowledged write is lost.

use quoit_core::CoreConfig;
use quoit_protocol::ClientResponse;
use quoit_protocol::members::{AskMembers, ChangeMembers, Members, MembersChange};
use quoit_ring::layout::{Staged, plan, recover};
use quoit_ring::{ConflictPolicy, Level, NodeId, TableId, TableOptions};

use crate::removals::accept_losses;
use crate::world::{Put, WEST_AND_EAST, World, named, node, options, put, values};

pub fn often(config: &mut CoreConfig) {
    config.repair_interval_ms = 2_000;
    config.leftover_ms = 1_000;
}

fn world(seed: u64, vnodes: u32, policy: ConflictPolicy) -> (World, TableId) {
    World::placed(seed, &WEST_AND_EAST, vnodes, often).and_table(options(policy))
}

/// Asks each of these nodes for the members.
fn ask_members(world: &mut World, nodes: &[u64]) -> Vec<Members> {
    let requests: Vec<u64> = nodes.iter().map(|id| world.send(node(*id), AskMembers {})).collect();
    let answers = requests.into_iter().map(|request| match world.wait(request) {
        ClientResponse::Members(members) => *members,
        other => panic!("{other:?}"),
    });
    answers.collect()
}

/// Has the nodes that are left continue without the lost ones, as `quoit recover` does.
///
/// The record must name the incarnations under which they vote. For a node that has never lost data, this is 0, and not
/// its own incarnation. Otherwise no node would vote on the next version.
pub fn recover_without(world: &mut World, lost: &[u64], left: &[u64]) {
    let answers = ask_members(world, left);
    let records = answers.iter().filter_map(|members| members.record.as_ref());
    let latest = records.max_by_key(|record| record.epoch).expect("they have a record");
    let votes_as = |members: &Members| {
        (members.node, members.votes_as.unwrap_or(latest.incarnation(members.node)))
    };
    let incarnations: Vec<(NodeId, u64)> = answers.iter().map(votes_as).collect();
    let lost: Vec<NodeId> = lost.iter().copied().map(node).collect();
    let recovered = recover(latest, &lost, &incarnations).expect("some nodes are left");
    let requests: Vec<u64> = left
        .iter()
        .map(|id| {
            let change = MembersChange::Recover(Box::new(recovered.clone()));
            world.send(node(*id), ChangeMembers { change, deadline_ms: 10_000 })
        })
        .collect();
    for request in requests {
        let answer = world.wait(request);
        assert!(matches!(answer, ClientResponse::Members(_)), "{answer:?}");
    }
}

/// Stages these changes, and starts their plan.
pub fn begin(world: &mut World, at: u64, staged: Vec<Staged>) {
    if !staged.is_empty() {
        world.change_members(node(at), MembersChange::Stage(staged));
    }
    let record = world.record(node(at));
    let staged = record.layout.as_ref().map_or(&[][..], |layout| layout.staged.as_slice());
    let planned = plan(record, staged).expect("possible changes");
    world.change_members(node(at), MembersChange::Apply(planned));
}

pub fn is_changing(world: &World, at: u64) -> bool {
    let record = world.record(node(at));
    record.running_moves().next().is_some() || record.closings().next().is_some()
}

/// Waits until all moves have ended. `meanwhile` is called every second.
pub fn finish(world: &mut World, at: u64, mut meanwhile: impl FnMut(&mut World)) {
    for _ in 0..300 {
        if !is_changing(world, at) {
            return;
        }
        world.run_ms(1_000);
        meanwhile(world);
    }
    panic!("the moves do not end: {:?}", world.record(node(at)).layout);
}

pub fn at_level(name: &'static str, level: Level) -> Put {
    Put { level: Some(level), deadline_ms: Some(10_000), ..put(name, "v") }
}

pub fn read(world: &mut World, at: u64, table: TableId, name: &str, level: Level) -> Vec<String> {
    values(&world.get_at(node(at), table, name, level).expect("enough replicas are up"))
}

/// Writes this number of keys through a node while all replicas are up. [`check_keys`] expects their value.
pub fn write_keys(
    world: &mut World,
    at: u64,
    table: TableId,
    count: usize,
    level: Level,
) -> Vec<&'static str> {
    let keys: Vec<&str> = (0..count).map(named).collect();
    for key in &keys {
        world.put(node(at), table, at_level(key, level)).expect("all are up");
    }
    keys
}

/// Checks that two of these three nodes have every key, whichever they are.
pub fn check_keys(world: &mut World, nodes: [u64; 3], table: TableId, keys: &[&str], level: Level) {
    for (at, crashed) in nodes.into_iter().enumerate() {
        world.crash(node(crashed), false);
        world.run_ms(10);
        let reader = nodes[(at + 1) % nodes.len()];
        for key in keys {
            assert_eq!(read(world, reader, table, key, level), ["v"], "{key} without n{crashed}");
        }
        world.start(node(crashed));
        world.run_ms(5_000);
    }
}

#[test]
fn a_datacenter_leaves_and_the_others_have_all_writes() {
    for policy in [ConflictPolicy::Latest, ConflictPolicy::Siblings] {
        let (mut world, table) = world(1, 8, policy);
        let keys: Vec<&str> = (0..40).map(named).collect();
        let (everywhere, in_one_western_node) = keys.split_at(20);
        for key in everywhere {
            world.put(node(1), table, at_level(key, Level::Quorum)).expect("all are up");
        }
        [2, 3].map(node).into_iter().for_each(|id| world.isolate(id));
        world.run_ms(10);
        for key in in_one_western_node {
            world.put(node(1), table, at_level(key, Level::Quorum)).expect("four of six are up");
        }
        world.recover_all();
        world.run_ms(10);
        begin(&mut world, 1, [4, 5, 6].map(node).map(Staged::Leave).to_vec());
        finish(&mut world, 1, |_| {});
        for vnode in world.record(node(1)).vnodes.all() {
            let mut replicas: Vec<NodeId> = world.record(node(1)).primaries(vnode, 3).collect();
            replicas.sort_unstable();
            assert_eq!(replicas, [1, 2, 3].map(node));
        }
        check_keys(&mut world, [1, 2, 3], table, &keys, Level::Quorum);
        world.run_ms(30_000);
        assert_eq!(world.record(node(1)).members.len(), 3, "the others have left");
    }
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_datacenter_stays_after_all_and_gets_its_seats_and_data_back() {
    // The cancellation competes with the steps of the plan, and with some seeds it comes after the last one.
    let cancelled_half_way = |seed| {
        let (mut world, table) = world(seed, 256, ConflictPolicy::Latest);
        let keys = write_keys(&mut world, 1, table, 40, Level::Quorum);
        begin(&mut world, 1, [4, 5, 6].map(node).map(Staged::Leave).to_vec());
        world.run_until("some virtual nodes have no owner in the east", |world| {
            world.record(node(1)).owners.iter().any(|row| row.len() == 3)
        });
        world.change_members(node(1), MembersChange::Cancel);
        let lengths: Vec<usize> = world.record(node(1)).owners.iter().map(Vec::len).collect();
        assert!(lengths.iter().all(|it| [3, 6].contains(it)), "whole datacenters: {lengths:?}");
        (lengths.contains(&3) && lengths.contains(&6)).then_some((world, table, keys))
    };
    let (mut world, table, keys) =
        (3..8).find_map(cancelled_half_way).expect("a plan is cancelled half way");
    begin(&mut world, 1, Vec::new());
    finish(&mut world, 1, |_| {});
    assert!(world.record(node(1)).owners.iter().all(|row| row.len() == 6));
    check_keys(&mut world, [4, 5, 6], table, &keys, Level::LocalQuorum);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_burnt_datacenter_is_removed_while_the_other_one_serves_its_local_levels() {
    for is_majority_lost in [false, true] {
        let (mut world, table) = world(3, 8, ConflictPolicy::Latest);
        let keys = write_keys(&mut world, 1, table, 20, Level::EachQuorum);
        world.run_ms(5_000);
        let voters = &world.record(node(1)).voters;
        let is_west_larger = 2 * voters.iter().filter(|voter| voter.0 <= 3).count() > voters.len();
        let (west, east) = ([1, 2, 3], [4, 5, 6]);
        let (lost, left) =
            if is_west_larger == is_majority_lost { (west, east) } else { (east, west) };
        lost.into_iter().for_each(|id| world.wipe(node(id)));
        world.run_ms(5_000);
        if is_majority_lost {
            recover_without(&mut world, &lost, &left);
            begin(&mut world, left[0], Vec::new());
        } else {
            begin(&mut world, left[0], lost.map(node).map(Staged::Remove).to_vec());
        }
        finish(&mut world, left[0], |world| {
            let put = at_level(named(99), Level::LocalQuorum);
            world.put(node(left[1]), table, put).expect("local levels go on");
        });
        world.put(node(left[0]), table, at_level(named(98), Level::Quorum)).expect("two of three");
        check_keys(&mut world, left, table, &keys, Level::Quorum);
        assert_eq!(world.record(node(left[0])).members.len(), 3, "the dead members are gone");
    }
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn after_an_accepted_loss_the_living_owners_rebuild_a_damaged_key() {
    for (replication, intact) in [(2, 0), (2, 1), (3, 0), (3, 1), (3, 2)] {
        let options = TableOptions { replication, ..options(ConflictPolicy::Register) };
        let (mut world, table) = World::placed(3, &WEST_AND_EAST, 1, often).and_table(options);
        let (lost, left) = ([4, 5, 6], [1, 2, 3]);
        let mut damaged = world.primaries(table, "k");
        damaged.retain(|id| left.contains(&id.0));
        let intact = damaged.remove(intact);
        world.put(node(1), table, put("k", "old")).expect("all are up");
        world.run_ms(5_000);
        // Comparisons meet the damage only if the digests differ.
        damaged.iter().for_each(|id| world.isolate(*id));
        world.put(intact, table, put("k", "v")).expect("a majority is left");
        for id in damaged {
            world.damage(id, table, "k");
            // Now it refuses copies of earlier states.
            world.restart(id, false);
        }
        world.recover_all();
        lost.into_iter().for_each(|id| world.wipe(node(id)));
        world.run_ms(5_000);
        recover_without(&mut world, &lost, &left);
        begin(&mut world, 1, Vec::new());
        world.run_ms(40_000);
        assert!(is_changing(&world, 1), "the damaged copy may have had a later state");
        finish(&mut world, 1, |world| accept_losses(world, &left));
        world.run_ms(10_000);
        assert_eq!(read(&mut world, 1, table, "k", Level::Quorum), ["v"]);
    }
}
