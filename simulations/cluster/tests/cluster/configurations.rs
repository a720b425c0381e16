//! Repairs while members join and leave: the cluster record has a new version very often, and each version may change
//! the owners of some virtual nodes.

use quoit_core::Event;
use quoit_core::peer::{AskPromise, Decided, PeerMessage, Settle};
use quoit_ring::layout::Layout;
use quoit_ring::{
    ClusterRecord, ConfigurationNumber, ConflictPolicy, HybridTime, Level, NodeId, TableId,
    TableOptions, VnodeIndex,
};
use quoit_storage::version::SiblingSet;

use crate::world::{
    Put, World, delete, keep_hints, node, options, put, repair_often, repair_seldom,
};

const KEYS: [&str; 12] = ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j", "k", "l"];

/// Lets all running nodes follow a new version of the cluster record, as if it had been decided.
fn follow(world: &mut World, change: impl FnOnce(&mut ClusterRecord)) {
    let running = world.running_ids();
    let records = running.iter().map(|id| world.record(*id));
    let mut record = records.max_by_key(|record| record.epoch).expect("one runs").clone();
    record.epoch.0 += 1;
    change(&mut record);
    for id in &running {
        let from = if *id == node(1) { node(2) } else { node(1) };
        world.tell(from, *id, Box::new(Decided { record: record.clone().into() }));
    }
    world.run_until("all follow the new version", |world| {
        running.iter().all(|id| world.core(*id).epoch() >= record.epoch)
    });
}

fn vnode_of(world: &World, name: &str) -> usize {
    world.vnode_of(name).0 as usize
}

fn failed_exchanges(world: &World) -> u64 {
    world.running_ids().iter().map(|id| world.core(*id).counters().failed_exchanges).sum()
}

#[test]
fn exchanges_continue_although_the_two_nodes_never_follow_the_same_version() {
    let (mut world, table) =
        World::with(1, 3, repair_often).and_table(options(ConflictPolicy::Latest));
    follow(&mut world, |_| {});
    world.run_ms(3_000);
    world.isolate(node(3));
    for key in KEYS {
        let quorum = Put { level: Some(Level::Quorum), ..put(key, "v") };
        world.put(node(1), table, quorum).expect("two are up");
    }
    let failed = failed_exchanges(&world);
    world.recover_all();
    // While a message is on its way, there are many new versions. All of them change the same virtual node.
    world.set_delay_us(400_000);
    let changing = vnode_of(&world, KEYS[0]);
    let others: Vec<&str> =
        KEYS.into_iter().filter(|key| vnode_of(&world, key) != changing).collect();
    assert!(others.len() > 4);
    let are_equal = |world: &mut World| {
        others
            .iter()
            .all(|key| world.stored(node(3), table, key) == world.stored(node(1), table, key))
    };
    let mut versions = 0;
    while !are_equal(&mut world) {
        follow(&mut world, |record| record.configurations[changing].0 += 1);
        world.run_ms(10);
        versions += 1;
        assert!(versions < 3_000, "the replicas do not become equal");
    }
    assert!(versions > 20);
    assert_eq!(failed_exchanges(&world), failed);
    world.end();
}

/// Writes a key on all replicas, and deletes it.
fn write_and_delete(world: &mut World, table: TableId, name: &'static str) {
    let all = Put { level: Some(Level::All), ..put(name, "v") };
    world.put(node(1), table, all).expect("all are up");
    let context = world.get(node(1), table, name).expect("all are up").context;
    world.put(node(1), table, Put { context, ..delete(name) }).expect("all are up");
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_virtual_node_is_settled_while_the_owners_of_others_change() {
    let (mut world, table) =
        World::with(2, 3, repair_seldom).and_table(options(ConflictPolicy::Siblings));
    write_and_delete(&mut world, table, "k");
    let settled = vnode_of(&world, "k");
    // A round takes longer than the time between two versions.
    for version in 0..240 {
        let changing = (settled + 1 + version % 7) % 8;
        follow(&mut world, |record| record.configurations[changing].0 += 1);
        world.run_ms(10_000);
    }
    for id in 1..=3 {
        assert_eq!(world.stored(node(id), table, "k"), Some(SiblingSet::default()), "n{id}");
    }
    world.end();
}

#[test]
fn a_report_of_settled_time_holds_only_for_the_owners_that_it_was_made_for() {
    let (mut world, _) = World::with_table(5, 3, options(ConflictPolicy::Latest));
    follow(&mut world, |_| {});
    world.run_ms(2_000);
    let record = world.record(node(1)).clone();
    let led_by_2 = |vnode: &VnodeIndex| record.primaries(*vnode, 1).next() == Some(node(2));
    let vnode = record.vnodes.all().find(led_by_2).expect("node 2 leads some");
    let mut settle = |until: u64, configurations: Vec<ConfigurationNumber>| {
        let (epoch, time, until) = (record.epoch, HybridTime::ZERO, HybridTime(until));
        let ask = AskPromise { epoch, time, until, is_clear: false };
        let settle = Settle { epoch, time, until, vnodes: vec![vnode], configurations };
        let messages: [PeerMessage; 2] = [ask.into(), settle.into()];
        for message in messages {
            world.pass_event(node(1), Event::Peer { from: node(2), request: 99, message });
            world.run_ms(100);
        }
        world.floor(node(1), vnode) == until
    };
    let number = record.configuration(vnode);
    assert!(settle(1 << 40, vec![number]));
    assert!(!settle(2 << 40, vec![ConfigurationNumber(number.0 + 1)]));
    assert!(!settle(3 << 40, Vec::new()), "the leader does not know of any change");
    assert!(settle(4 << 40, vec![number]));
    assert_eq!(world.disconnected, []);
}

/// A sloppy table in a cluster of five nodes. The last primary of the key `k` is down, and a fallback has taken a write
/// in its place. Returns the primaries and the fallback.
fn with_stand_in(seed: u64, replication: u8) -> (World, TableId, Vec<NodeId>, NodeId) {
    let sloppy = TableOptions { replication, sloppy: true, ..options(ConflictPolicy::Siblings) };
    let (mut world, table) = World::with(seed, 5, keep_hints).and_table(sloppy);
    let primaries = world.primaries(table, "k");
    world.crash(*primaries.last().expect("some"), false);
    let all = Put { level: Some(Level::All), ..put("k", "v") };
    world.put(primaries[0], table, all).expect("a fallback takes the write");
    let is_holder = |id: &NodeId| world.core(*id).hints_waiting() > 0;
    let holder = world.running_ids().into_iter().find(is_holder).expect("it holds the write");
    (world, table, primaries, holder)
}

fn run_until_nothing_is_held(world: &mut World) {
    world.run_until("nothing is held for others", |world| {
        world.running_ids().iter().all(|id| world.core(*id).hints_waiting() == 0)
    });
}

#[test]
fn writes_that_are_held_for_a_removed_member_reach_the_present_owners() {
    for new_owner_is_holder in [false, true] {
        let (mut world, table, primaries, holder) = with_stand_in(3, 2);
        let [stays, removed] = primaries[..] else { panic!("two replicas") };
        let record = world.record(stays).clone();
        let vnode = record.vnodes.vnode_of(record.token(b"k")).0 as usize;
        let is_new =
            |id: &NodeId| !primaries.contains(id) && (*id == holder) == new_owner_is_holder;
        let new = world.ids().into_iter().find(is_new).expect("three others");
        let index = record.members.iter().position(|member| member.id == new).expect("a member");
        let index = u16::try_from(index).expect("few members");
        follow(&mut world, |record| {
            let row = &mut record.owners[vnode];
            match row.iter().position(|owner| *owner == index) {
                Some(seat) => row.swap(1, seat),
                None => row[1] = index,
            }
            record.configurations[vnode].0 += 2;
            record.layout = Some(Layout { dead: vec![removed], ..Layout::default() });
        });
        run_until_nothing_is_held(&mut world);
        let held = world.stored(stays, table, "k");
        assert!(held.as_ref().is_some_and(|set| set.versions().len() == 1));
        assert_eq!(world.stored(new, table, "k"), held);
        world.end();
    }
}

#[test]
fn a_member_that_is_to_leave_keeps_nothing_for_members_that_are_down() {
    let (mut world, table, primaries, holder) = with_stand_in(4, 3);
    follow(&mut world, |record| {
        record.layout = Some(Layout { leaving: vec![holder], ..Layout::default() });
    });
    run_until_nothing_is_held(&mut world);
    for id in &primaries[..2] {
        let held = world.stored(*id, table, "k");
        assert!(held.is_some_and(|set| set.versions().len() == 1), "{id}");
    }
    world.end();
}

#[test]
fn writes_held_for_the_seats_of_a_dead_member_do_not_delay_those_for_moved_seats() {
    let sloppy = TableOptions { replication: 2, sloppy: true, ..options(ConflictPolicy::Siblings) };
    let (mut world, table) = World::with(5, 3, keep_hints).and_table(sloppy);
    // n1 and n3 are the primaries of all keys, so n2 is the only fallback.
    follow(&mut world, |record| {
        record.owners.iter_mut().for_each(|row| *row = vec![0, 2, 1]);
        record.configurations.iter_mut().for_each(|number| number.0 += 2);
    });
    world.crash(node(3), false);
    let moved = KEYS[0];
    let vnode = vnode_of(&world, moved);
    let unmoved = KEYS.into_iter().find(|key| vnode_of(&world, key) != vnode);
    for key in [moved, unmoved.expect("keys are in several virtual nodes")] {
        let all = Put { level: Some(Level::All), ..put(key, "v") };
        world.put(node(1), table, all).expect("n2 takes the write for n3");
    }
    let waiting = |world: &World| world.core(node(2)).hints_waiting();
    assert_eq!(waiting(&world), 2);
    follow(&mut world, |record| {
        record.owners[vnode] = vec![0, 1, 2];
        record.configurations[vnode].0 += 2;
        record.layout = Some(Layout { dead: vec![node(3)], ..Layout::default() });
    });
    world.run_until("the present owners have the write", |world| waiting(world) == 1);
    let held = world.stored(node(2), table, moved);
    assert!(held.as_ref().is_some_and(|set| set.versions().len() == 1));
    assert_eq!(world.stored(node(1), table, moved), held);
    world.end();
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_member_that_is_to_leave_hands_over_siblings_of_the_maximum_size() {
    let (mut world, table, primaries, holder) = with_stand_in(5, 3);
    let value = "v".repeat((4 << 20) - 1_000);
    for _ in 0..4 {
        let all = Put { level: Some(Level::All), ..put("k", &value) };
        world.put(primaries[0], table, all).expect("the fallback takes the write");
    }
    follow(&mut world, |record| {
        record.layout = Some(Layout { leaving: vec![holder], ..Layout::default() });
    });
    run_until_nothing_is_held(&mut world);
    for id in &primaries[..2] {
        let held = world.stored(*id, table, "k");
        assert!(held.is_some_and(|set| set.versions().len() == 5), "{id}");
    }
    world.end();
}
