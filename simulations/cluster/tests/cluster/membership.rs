//! Moves of virtual nodes between members: no write is lost, whatever happens to the nodes meanwhile.

use quoit_protocol::members::MembersChange;
use quoit_ring::layout::{Plan, PlannedMove, Staged, plan};
use quoit_ring::{ConflictPolicy, HybridTime, Level, NodeId, TableId, VnodeIndex};
use quoit_storage::version::Version;

use crate::closings::often;
use crate::world::{POLICIES, Put, World, delete, named, node, options, put};

/// Four members, and a table with N = 3.
fn world(seed: u64, policy: ConflictPolicy) -> (World, TableId) {
    World::with(seed, 4, often).and_table(options(policy))
}

fn quorum(key: &'static str, value: &str) -> Put {
    Put { level: Some(Level::Quorum), deadline_ms: Some(10_000), ..put(key, value) }
}

/// Keys that are in the same virtual node.
pub fn neighbours(world: &World, count: usize) -> Vec<&'static str> {
    let (keys, vnode) = ((0..).map(named), world.vnode_of(named(0)));
    keys.filter(|key| world.vnode_of(key) == vnode).take(count).collect()
}

/// Performs the staged change, with the moves that the planner chooses.
pub fn change_member(world: &mut World, staged: Staged) {
    let staged = vec![staged];
    world.change_members(node(1), MembersChange::Stage(staged.clone()));
    let planned = plan(world.record(node(1)), &staged).expect("a possible change");
    world.change_members(node(1), MembersChange::Apply(planned));
}

/// Starts the move of the last seat of a virtual node.
pub fn move_seat(world: &mut World, vnode: VnodeIndex, to: NodeId) {
    let moves = vec![PlannedMove { vnode, seat: 2, to }];
    world.change_members(node(1), MembersChange::Apply(Plan { staged: Vec::new(), moves }));
}

fn is_moving(world: &World) -> bool {
    world.record(node(1)).running_moves().next().is_some()
}

/// Waits until all moves have ended.
pub fn finish(world: &mut World) {
    for _ in 0..180 {
        if !is_moving(world) {
            return;
        }
        world.run_ms(1_000);
    }
    let left: Vec<_> = world.record(node(1)).running_moves().collect();
    panic!("these moves do not end: {left:?}");
}

/// What a key holds on a replica; `None` if the key is incomplete there.
fn live(world: &mut World, id: NodeId, table: TableId, key: &str) -> Option<Vec<Version>> {
    world.stored(id, table, key).map(|set| set.versions().to_vec())
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_seat_moves_to_another_member_and_back_while_clients_write() {
    for policy in POLICIES {
        let (mut world, table) = world(1, policy);
        let keys = neighbours(&world, 60);
        let vnode = world.vnode_of(keys[0]);
        let [first, second, source] = world.primaries(table, keys[0])[..] else { panic!("N is 3") };
        let learner = world.outsiders(table, keys[0])[0];
        let (before, during) = keys.split_at(20);
        for key in before {
            world.put(first, table, quorum(key, "v")).expect("all are up");
        }
        move_seat(&mut world, vnode, learner);
        for key in during {
            world.put(first, table, quorum(key, "v")).expect("all are up");
            world.run_ms(100);
        }
        finish(&mut world);
        assert_eq!(world.primaries(table, keys[0]), [first, second, learner]);
        // The new owner is needed for a quorum.
        world.crash(first, false);
        for key in &keys {
            assert_eq!(world.read(second, table, key), ["v"], "{key}");
        }
        world.recover_all();
        // The former owner gives up its data.
        world.run_ms(20_000);
        assert_eq!(world.distrusted(source), 1);
        let got = world.get(second, table, keys[0]).expect("all are up");
        let gone = Put { context: got.context, ..delete(keys[0]) };
        world.put(second, table, gone).expect("all are up");
        move_seat(&mut world, vnode, source);
        finish(&mut world);
        world.run_ms(20_000);
        assert_eq!((world.distrusted(source), world.distrusted(learner)), (0, 1));
        for key in &keys {
            let held = live(&mut world, second, table, key);
            assert!(held.is_some() && live(&mut world, source, table, key) == held, "{key}");
        }
        assert_eq!(world.read(source, table, keys[0]), [""; 0]);
        world.end();
    }
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn the_others_get_the_seats_of_a_member_that_leaves_or_is_dead() {
    for is_dead in [false, true] {
        let (mut world, table) = world(2, ConflictPolicy::Siblings);
        let keys: Vec<&str> = (0..40).map(named).collect();
        for key in &keys {
            world.put(node(1), table, quorum(key, "v")).expect("all are up");
        }
        if is_dead {
            world.crash(node(4), true);
            world.run_ms(1_000);
            change_member(&mut world, Staged::Remove(node(4)));
        } else {
            change_member(&mut world, Staged::Leave(node(4)));
        }
        finish(&mut world);
        world.run_ms(30_000);
        assert!(world.record(node(1)).member(node(4)).is_none(), "n4 has left");
        for id in [2, 3] {
            world.crash(node(id), false);
            for key in &keys {
                assert_eq!(world.read(node(1), table, key), ["v"], "{key} without n{id}");
            }
            world.start(node(id));
            world.run_ms(5_000);
        }
        world.end();
    }
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn no_write_is_lost_if_a_node_loses_its_disk_during_a_move() {
    // The node that loses its disk: the position of an owner in the preference list, or `None` for the learner.
    for (seed, lost) in (10..).zip([Some(0), Some(2), None]) {
        for after_ms in [50, 400, 1_100] {
            let (mut world, table) = world(seed, ConflictPolicy::Latest);
            let keys = neighbours(&world, 20);
            let vnode = world.vnode_of(keys[0]);
            let row = world.primaries(table, keys[0]);
            let learner = world.outsiders(table, keys[0])[0];
            for key in &keys {
                world.put(row[0], table, quorum(key, "v")).expect("all are up");
            }
            move_seat(&mut world, vnode, learner);
            world.run_ms(after_ms);
            world.wipe(lost.map_or(learner, |position: usize| row[position]));
            world.recover_all();
            world.run_until("every node has a record", |world| {
                world.ids().iter().all(|id| world.core(*id).record().is_some())
            });
            finish(&mut world);
            // The wiped node is refilled.
            world.run_ms(60_000);
            assert_eq!(world.primaries(table, keys[0]), [row[0], row[1], learner]);
            for crashed in [row[0], row[1], learner] {
                let reader = if crashed == row[0] { row[1] } else { row[0] };
                world.crash(crashed, false);
                for key in &keys {
                    assert_eq!(world.read(reader, table, key), ["v"], "{key} without {crashed}");
                }
                world.recover_all();
                world.run_ms(5_000);
            }
            world.end();
        }
    }
}

#[test]
fn a_learner_has_the_floor_of_the_owners_before_it_counts() {
    let (mut world, table) = world(3, ConflictPolicy::Siblings);
    let keys = neighbours(&world, 4);
    let vnode = world.vnode_of(keys[0]);
    let source = world.primaries(table, keys[0])[2];
    let learner = world.outsiders(table, keys[0])[0];
    for key in &keys {
        let all = Put { level: Some(Level::All), ..quorum(key, "v") };
        world.put(node(1), table, all).expect("all are up");
    }
    // Floors rise after a while.
    world.run_ms(300_000);
    let floor = world.floor(source, vnode);
    assert!(floor > HybridTime::ZERO);
    move_seat(&mut world, vnode, learner);
    finish(&mut world);
    assert!(world.floor(learner, vnode) >= floor);
    world.end();
}

/// Concurrent writes may leave siblings that are too large for one message. They are sent in several messages.
#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn siblings_that_are_too_large_for_a_message_move_too() {
    let (mut world, table) = world(4, ConflictPolicy::Siblings);
    let key = named(0);
    let (vnode, row) = (world.vnode_of(key), world.primaries(table, key));
    let learner = world.outsiders(table, key)[0];
    let value = |number: usize| number.to_string().repeat(crate::large_siblings::CONCURRENT_BYTES);
    let requests: Vec<u64> = (0..6)
        .map(|number| world.send_put(row[number % 3], table, put(key, &value(number))))
        .collect();
    for request in requests {
        // Some of them may be refused because of the siblings.
        let _ = world.written(request);
    }
    world.run_ms(10_000);
    let held = live(&mut world, row[0], table, key).expect("it is complete");
    assert!(held.len() > 4, "no message has room for all");
    move_seat(&mut world, vnode, learner);
    finish(&mut world);
    assert!(live(&mut world, learner, table, key) == Some(held));
    world.end();
}
