//! Members and datacenters that join a running cluster, or take the place of others: no acknowledged write is lost.

use quoit_core::peer::{Detail, PeerAccept, PeerPromise};
use quoit_protocol::ClientResponse;
use quoit_protocol::members::MembersChange;
use quoit_ring::layout::Staged;
use quoit_ring::{ConflictPolicy, Level, NodeId, TableId, TableOptions};
use quoit_storage::codec;
use quoit_storage::version::{Actor, Content, Dot, SiblingSet, Version};

use crate::closings::{
    at_level, begin, check_keys, finish, often, read, recover_without, write_keys,
};
use crate::removals::by_voters;
use crate::world::{WEST_AND_EAST, World, key, member, named, node, options, put, repair_seldom};

/// A cluster with a node in each of these datacenters, and a table with N = 3.
fn world(seed: u64, datacenters: &[&str], policy: ConflictPolicy) -> (World, TableId) {
    World::placed(seed, datacenters, 8, often).and_table(options(policy))
}

fn joins(members: &[(u64, &str)]) -> Vec<Staged> {
    members.iter().map(|(id, datacenter)| Staged::Join(member(node(*id), datacenter))).collect()
}

/// Starts a plan with which these members join and others go, and then the nodes that join.
fn begin_joining(world: &mut World, at: u64, members: &[(u64, &str)], going: Vec<Staged>) {
    begin(world, at, joins(members).into_iter().chain(going).collect());
    members.iter().for_each(|(id, _)| world.add(node(*id), node(at)));
}

/// The number of owners of each virtual node.
fn widths(world: &World, at: u64) -> Vec<usize> {
    world.record(node(at)).owners.iter().map(Vec::len).collect()
}

/// An operator accepts what is lost with dead owners.
fn accept_losses(world: &mut World, nodes: &[u64]) {
    for id in nodes {
        world.accept_loss(node(*id));
    }
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_second_datacenter_joins_while_clients_write() {
    for policy in [ConflictPolicy::Latest, ConflictPolicy::Siblings] {
        let (mut world, table) = world(1, &["west"; 3], policy);
        let mut keys = write_keys(&mut world, 1, table, 20, Level::Quorum);
        begin_joining(&mut world, 1, &[(4, "east"), (5, "east"), (6, "east")], Vec::new());
        finish(&mut world, 1, |world| {
            let key = named(keys.len());
            world.put(node(2), table, at_level(key, Level::Quorum)).expect("all are up");
            keys.push(key);
            let first = read(world, 3, table, keys[0], Level::LocalQuorum);
            assert_eq!(first, ["v"]);
        });
        assert!(keys.len() > 20, "clients wrote during the plan");
        assert!(widths(&world, 1).into_iter().all(|width| width == 6));
        check_keys(&mut world, [4, 5, 6], table, &keys, Level::LocalQuorum);
        check_keys(&mut world, [1, 2, 3], table, &keys, Level::LocalQuorum);
        let voters = &world.record(node(1)).voters;
        assert!(voters.len() == 5 && voters.iter().any(|voter| voter.0 > 3), "{voters:?}");
        world.end();
    }
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_datacenter_that_was_added_half_way_is_completed_or_leaves_again() {
    for is_completed in [true, false] {
        let (mut world, table) = world(2, &["west"; 3], ConflictPolicy::Latest);
        let keys = write_keys(&mut world, 1, table, 20, Level::Quorum);
        begin_joining(&mut world, 1, &[(4, "east"), (5, "east"), (6, "east")], Vec::new());
        world.run_until("some seats are open", |world| {
            widths(world, 1).into_iter().any(|width| width > 3)
        });
        world.change_members(node(1), MembersChange::Cancel);
        world.run_ms(5_000);
        assert!(
            widths(&world, 1).into_iter().any(|width| width < 6),
            "the plan was cancelled early"
        );
        for key in &keys {
            assert_eq!(read(&mut world, 2, table, key, Level::LocalQuorum), ["v"]);
            assert_eq!(read(&mut world, 2, table, key, Level::Quorum), ["v"]);
        }
        let record = world.record(node(1));
        let is_leaving = |id: NodeId| record.layout.as_ref().is_some_and(|it| it.is_leaving(id));
        let joined = record.members.iter().map(|member| member.id);
        let joined: Vec<NodeId> = joined.filter(|id| id.0 > 3 && !is_leaving(*id)).collect();
        assert!(!joined.is_empty(), "some own virtual nodes");
        if is_completed {
            begin(&mut world, 1, Vec::new());
            finish(&mut world, 1, |_| {});
            assert!(widths(&world, 1).into_iter().all(|width| width == 3 + joined.len()));
        } else {
            begin(&mut world, 1, joined.into_iter().map(Staged::Leave).collect());
            finish(&mut world, 1, |_| {});
            world.run_ms(30_000);
            assert_eq!(world.record(node(1)).members.len(), 3);
        }
        check_keys(&mut world, [1, 2, 3], table, &keys, Level::LocalQuorum);
    }
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_member_is_replaced_within_its_datacenter() {
    for is_dead in [false, true] {
        let (mut world, table) = world(3, &WEST_AND_EAST, ConflictPolicy::Latest);
        let keys: Vec<&str> = (0..40).map(named).collect();
        let (everywhere, without_n4) = keys.split_at(20);
        for key in everywhere {
            world.put(node(1), table, at_level(key, Level::EachQuorum)).expect("all are up");
        }
        world.isolate(node(4));
        world.run_ms(10);
        for key in without_n4 {
            world.put(node(1), table, at_level(key, Level::EachQuorum)).expect("two are in east");
        }
        world.recover_all();
        let going = match is_dead {
            true => {
                world.wipe(node(5));
                world.run_ms(2_000);
                Staged::Remove(node(5))
            }
            false => Staged::Leave(node(5)),
        };
        begin_joining(&mut world, 1, &[(7, "east")], vec![going]);
        finish(&mut world, 1, |world| {
            let put = at_level(named(99), Level::EachQuorum);
            world.put(node(1), table, put).expect("two of three are in each");
        });
        check_keys(&mut world, [4, 6, 7], table, &keys, Level::LocalQuorum);
        world.run_ms(30_000);
        assert!(world.record(node(1)).member(node(5)).is_none(), "n5 has left");
    }
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_datacenter_is_removed_although_one_of_its_members_dies_meanwhile() {
    let (mut world, table) = world(4, &WEST_AND_EAST, ConflictPolicy::Latest);
    let keys = write_keys(&mut world, 4, table, 40, Level::EachQuorum);
    begin(&mut world, 1, [4, 5, 6].map(node).map(Staged::Leave).to_vec());
    world.wipe(node(5));
    world.run_ms(60_000);
    assert!(widths(&world, 1).contains(&6), "the plan waits for n5");
    begin(&mut world, 1, vec![Staged::Remove(node(5))]);
    finish(&mut world, 1, |_| {});
    check_keys(&mut world, [1, 2, 3], table, &keys, Level::Quorum);
    world.run_ms(30_000);
    assert_eq!(world.record(node(1)).members.len(), 3);
}

/// No move takes the seats of the removed member.
#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_new_datacenter_replaces_one_with_a_removed_member() {
    for policy in [ConflictPolicy::Latest, ConflictPolicy::Register] {
        let (mut world, table) = world(1, &["west"; 3], policy);
        let keys = write_keys(&mut world, 1, table, 20, Level::Quorum);
        world.table(
            "loose",
            TableOptions { write_level: Level::One, ..options(ConflictPolicy::Latest) },
        );
        world.wipe(node(3));
        replace_west_without_node_3(&mut world);
        finish(&mut world, 4, |_| {});
        check_keys(&mut world, [4, 5, 6], table, &keys, Level::Quorum);
    }
}

fn replace_west_without_node_3(world: &mut World) {
    let going = vec![Staged::Leave(node(1)), Staged::Leave(node(2)), Staged::Remove(node(3))];
    begin_joining(world, 1, &[(4, "east"), (5, "east"), (6, "east")], going);
}

/// The removed member may hold a state under the promised ballot, which `quoit cancel` would bring back.
#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_new_seat_beside_a_removed_member_gets_no_state_that_a_promise_forbids() {
    (1..=6).for_each(check_seat_beside_a_removed_member);
}

fn check_seat_beside_a_removed_member(seed: u64) {
    let world = World::placed(seed, &["west"; 3], 8, repair_seldom);
    let (mut world, table) = world.and_table(options(ConflictPolicy::Register));
    let time = world.put(node(1), table, put("k", "decided")).expect("all are up").time;
    let (head, epoch) = (world.peer_head(node(1), table, b"k"), world.record(node(1)).epoch);
    let ballot = Dot { time: time.plus_ms(1), actor: Actor(7) };
    let set =
        codec::encode(&SiblingSet::blind(Version::new(ballot, Content::Tombstone, None), &[]));
    let accept =
        PeerAccept { head, epoch, key: key("k"), set, values: Vec::new(), reserved_until: None };
    world.tell(node(3), node(1), accept);
    let promised = time.plus_ms(2);
    let promise = PeerPromise {
        head,
        epoch,
        key: key("k"),
        ballot: (promised, 8),
        detail: Detail::Set,
        calls: Vec::new(),
    };
    world.tell(node(3), node(2), promise);
    world.run_ms(100);
    world.crash(node(3), false);
    assert_eq!(world.latest_state(table, &key("k")).ballot(), Some(ballot));

    replace_west_without_node_3(&mut world);
    let row = world.vnode_of("k").0 as usize;
    world.run_until("a seat is open", |world| widths(world, 1)[row] > 3);
    let held = world.stored(node(2), table, "k").and_then(|state| state.ballot());
    assert!(held.is_some_and(|it| it.time > promised), "{held:?}");
}

/// After the loss of half of the members, in both datacenters, new ones take their places.
#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_cluster_is_complete_again_after_half_of_its_members_are_lost_in_both_datacenters() {
    for has_restarted in [false, true] {
        let (mut world, table) = world(5, &WEST_AND_EAST, ConflictPolicy::Latest);
        let keys = write_keys(&mut world, 1, table, 40, Level::All);
        world.run_ms(5_000);
        // Three of the five voters.
        let voters: Vec<u64> = world.record(node(1)).voters.iter().map(|voter| voter.0).collect();
        let lost = &voters[1..4];
        let left: Vec<u64> = (1..=6).filter(|id| !lost.contains(id)).collect();
        let place = |id: &u64| WEST_AND_EAST[*id as usize - 1];
        assert!(lost.iter().any(|id| place(id) != place(&lost[0])), "{voters:?}");
        lost.iter().for_each(|id| world.wipe(node(*id)));
        if has_restarted {
            left.iter().for_each(|id| world.crash(node(*id), true));
            left.iter().for_each(|id| world.start(node(*id)));
        }
        world.run_ms(500);
        recover_without(&mut world, lost, &left);
        let new: Vec<(u64, &str)> = (7..).zip(lost.iter().map(place)).collect();
        begin_joining(&mut world, left[0], &new, Vec::new());
        let joined: Vec<u64> = new.iter().map(|(id, _)| *id).collect();
        finish(&mut world, left[0], |world| accept_losses(world, &joined));
        world.run_ms(30_000);
        let record = world.record(node(left[0]));
        assert_eq!(record.members.len(), 6, "the lost members are gone");
        for datacenter in ["west", "east"] {
            let members = world.record(node(left[0])).members.iter();
            let near = members.filter(|member| member.zone.datacenter == datacenter);
            let near: Vec<u64> = near.map(|member| member.id.0).collect();
            let near: [u64; 3] = near.try_into().expect("three members");
            check_keys(&mut world, near, table, &keys, Level::LocalQuorum);
        }
    }
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn another_datacenter_takes_the_place_of_one_that_has_burnt_with_most_voters() {
    let (mut world, table) = world(6, &WEST_AND_EAST, ConflictPolicy::Latest);
    let keys = write_keys(&mut world, 1, table, 40, Level::EachQuorum);
    world.run_ms(5_000);
    let (lost, left) = by_voters(&world);
    lost.into_iter().for_each(|id| world.wipe(node(id)));
    world.run_ms(2_000);
    recover_without(&mut world, &lost, &left);
    begin_joining(&mut world, left[0], &[(7, "north"), (8, "north"), (9, "north")], Vec::new());
    finish(&mut world, left[0], |world| {
        let put = at_level(named(99), Level::LocalQuorum);
        world.put(node(left[1]), table, put).expect("local levels go on");
    });
    check_keys(&mut world, [7, 8, 9], table, &keys, Level::LocalQuorum);
    check_keys(&mut world, left, table, &keys, Level::LocalQuorum);
    assert_eq!(world.record(node(left[0])).members.len(), 6, "the dead members are gone");
}

#[test]
fn members_do_not_leave_the_first_datacenter_too_small_while_the_second_one_joins() {
    let (mut world, _) = world(20, &["west"; 3], ConflictPolicy::Latest);
    let mut staged = joins(&[(4, "east"), (5, "east"), (6, "east")]);
    staged.extend([2, 3].map(node).map(Staged::Leave));
    let answer = world.try_change_members(node(1), MembersChange::Stage(staged));
    let ClientResponse::Failure(failure) = answer else { panic!("it was staged") };
    assert!(format!("{failure:?}").contains("would stay in datacenter west"), "{failure:?}");
    world.end();
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn the_first_of_three_datacenters_gives_up_its_majority_of_the_voters() {
    let (mut world, _) = world(21, &["west"; 5], ConflictPolicy::Latest);
    for members in [[(6, "east"), (7, "east")], [(8, "north"), (9, "north")]] {
        begin_joining(&mut world, 1, &members, Vec::new());
        finish(&mut world, 1, |_| {});
        world.run_until("there are seven voters", |world| world.record(node(1)).voters.len() == 7);
    }
    world.run_until("the voters are spread", |world| {
        world.record(node(6)).voters.iter().filter(|voter| voter.0 <= 5).count() == 3
    });
    (1..=5).for_each(|id| world.crash(node(id), false));
    world.change_members(node(6), MembersChange::Stage(joins(&[(10, "east")])));
}

#[test]
fn two_members_go_on_without_the_larger_datacenter() {
    let zones = ["west", "west", "west", "east", "east"];
    let (mut world, table) = world(22, &zones, ConflictPolicy::Latest);
    let keys = write_keys(&mut world, 1, table, 10, Level::All);
    (1..=3).for_each(|id| world.wipe(node(id)));
    world.run_ms(10_000);
    recover_without(&mut world, &[1, 2, 3], &[4, 5]);
    begin(&mut world, 4, Vec::new());
    finish(&mut world, 4, |_| {});
    world.run_ms(10_000);
    for key in &keys {
        assert_eq!(read(&mut world, 4, table, key, Level::Quorum), ["v"]);
    }
    world.run_until("the last lost member departs", |it| it.record(node(5)).members.len() == 2);
    world.put(node(5), table, at_level("k", Level::Quorum)).expect("both are up");
}
