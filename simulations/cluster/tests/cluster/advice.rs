//! Follows the advice of `quoit status` on faults that a test cannot give to a real host, until no problem is left. The stories
//! with real nodes are in `node/tests/program/advice.rs`.

use std::collections::BTreeMap;
use std::sync::Arc;

use quoit_admin::{Changes, ClusterView, Problem};
use quoit_protocol::members::MembersChange;
use quoit_ring::layout::Staged;
use quoit_ring::{ConflictPolicy, Level, NodeId};

use crate::closings::{begin, often};
use crate::feeds::Tracked;
use crate::feeds::indexes::{by_user, order, tracking};
use crate::slow_nodes::busy_world;
use crate::world::{Put, World, delete, keep_hints, named, node, options, put};

/// The problems that `quoit status` prints for a client that reaches all running nodes.
pub fn problems(world: &mut World) -> String {
    text_of(&view(world))
}

fn text_of(view: &ClusterView) -> String {
    view.problems().iter().map(Problem::render).collect()
}

fn view(world: &mut World) -> ClusterView {
    let answers =
        BTreeMap::from_iter(world.running_ids().into_iter().map(|it| (it, world.status(it))));
    let record = Arc::new(world.record(world.first_running()).clone());
    let silent = record.members.iter().filter(|it| !answers.contains_key(&it.id));
    let silent = silent.map(|it| (it.id, "no answer".to_owned())).collect();
    ClusterView { changes: Changes::of(&record), record, answers, silent }
}

/// Does one step after the other, until the status is as wanted.
#[track_caller]
fn until(world: &mut World, mut step: impl FnMut(&mut World), is_wanted: impl Fn(&str) -> bool) {
    for _ in 0..120 {
        step(world);
        if is_wanted(&problems(world)) {
            return;
        }
    }
    panic!("the status says: {}", problems(world));
}

fn idle(world: &mut World) {
    world.run_ms(1_000);
}

#[track_caller]
pub fn until_well(world: &mut World) {
    until(world, idle, str::is_empty);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_host_is_named_until_its_disk_its_processor_or_its_clock_is_mended() {
    type Fault = fn(&mut World, NodeId, u64);
    let faults: [(Fault, u64, &str); 3] = [
        (World::slow_down_disk, 400, "n3: the disk is slow"),
        (World::slow_down_processor, 50_000, "check the host of n3 for other programs"),
        (|world, id, ms| world.skew(id, -(ms as i64)), 3_600_000, "n3: this node's clock is"),
    ];
    for (fault, size, advice) in faults {
        let (mut world, mut callers) = busy_world(1);
        fault(&mut world, node(3), size);
        until(&mut world, |it| callers.run_ms(it, 1_000), |it| it.contains(advice));
        fault(&mut world, node(3), 0);
        until(&mut world, |it| callers.run_ms(it, 1_000), str::is_empty);
    }
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_link_is_named_until_it_is_as_fast_as_the_others() {
    let (mut world, _) = World::with_table(1, 4, options(ConflictPolicy::Latest));
    // The simulated transport measures no round trips.
    let measure = |slow_ms: u64| {
        move |world: &mut World| {
            for from in world.ids() {
                let peers = world.ids().into_iter().filter(|it| *it != from);
                let took_ms = |to: NodeId| if from.0 + to.0 == 3 { slow_ms } else { 1 };
                world.core_mut(from).note_round_trips(peers.map(|to| (to, took_ms(to))));
            }
            idle(world);
        }
    };
    until(&mut world, measure(300), |it| it.contains("check the network from n1 to n2"));
    until(&mut world, measure(1), str::is_empty);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn hints_are_delivered_once_their_holder_reaches_the_target_again() {
    let (mut world, table) =
        World::with(1, 3, keep_hints).and_table(options(ConflictPolicy::Latest));
    world.cut(node(1), node(3));
    world.put(node(1), table, put("k", "v")).expect("node 2 acknowledges");
    until(&mut world, idle, |it| it.contains("check whether UDP passes between n3"));
    until(&mut world, idle, |it| it.contains("check the log of n1, and whether it can reach n3"));
    world.recover_all();
    until_well(&mut world);
    world.run_ms(1_000);
    assert_eq!(world.stored(node(3), table, "k"), world.stored(node(1), table, "k"));
    assert_eq!(world.status(node(1)).hints, []);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn deleted_data_leaves_the_disk_once_all_replicas_can_be_reached() {
    let (mut world, table) = World::with(1, 3, often).and_table(options(ConflictPolicy::Latest));
    world.put(node(1), table, Put { level: Some(Level::All), ..put("k", "v") }).expect("all run");
    world.crash(node(3), false);
    world.put(node(1), table, delete("k")).expect("a majority runs");
    let wait = |world: &mut World| world.run_ms(60_000);
    until(&mut world, wait, |it| it.contains("stays on disk until n3 can be reached"));
    assert_eq!(world.keys_anywhere(table).len(), 1);
    world.start(node(3));
    until_well(&mut world);
    let is_gone = (0..120).any(|_| {
        wait(&mut world);
        world.keys_anywhere(table).is_empty()
    });
    assert!(is_gone);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_stopped_lane_and_a_parked_key_go_on_when_their_nodes_are_started() {
    let mut said = String::new();
    for down in [[1, 2], [2, 3], [3, 4], [4, 5], [1, 5]].map(|it| it.map(node)) {
        let world = World::new(1, 5);
        let mut it = Tracked::in_world(world, ConflictPolicy::Register, tracking(by_user()));
        it.world.run_ms(2_000);
        down.iter().for_each(|id| it.world.crash(*id, false));
        it.world.run_ms(2_000);
        let mut written = 0;
        for name in (0..20).map(named) {
            let mut replicas = it.world.primaries(it.table, name);
            replicas.retain(|id| !down.contains(id));
            if replicas.len() > 1 {
                it.world
                    .put(replicas[0], it.table, put(name, &order(name, 1)))
                    .expect("a majority");
                written += 1;
            }
        }
        it.world.run_ms(15_000);
        said += &problems(&mut it.world);
        it.world.recover_all();
        until_well(&mut it.world);
        it.world.run_ms(60_000);
        assert_eq!(it.stored_events().len(), written, "{down:?}");
    }
    for advice in ["a lane of the table t has stopped", "keys of the table t publish nothing"] {
        assert!(said.contains(advice), "{said}");
    }
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_feed_catches_up_when_its_slow_disks_are_mended() {
    let mut it = Tracked::new(1, tracking(by_user()));
    let table = it.table;
    (1..=3).for_each(|id| it.world.slow_down_disk(node(id), 700));
    let mut number = 0;
    let write = |world: &mut World| {
        for _ in 0..50 {
            number += 1;
            world.send_put(
                node(number as u64 % 3 + 1),
                table,
                put(named(number), &order("ann", number)),
            );
            world.run_ms(100);
        }
    };
    until(&mut it.world, write, |it| it.contains("then write less"));
    (1..=3).for_each(|id| it.world.slow_down_disk(node(id), 0));
    it.world.put(node(1), table, put("last", &order("ann", 0))).expect("the disks are fast");
    until_well(&mut it.world);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_removed_member_of_an_older_release_that_runs_again_is_stopped_or_kept() {
    for is_kept in [false, true] {
        let (mut world, table) =
            World::with(1, 4, often).and_table(options(ConflictPolicy::Latest));
        world.put(node(1), table, put("k", "v")).expect("all run");
        world.crash(node(4), false);
        // The removal is applied, but cannot end.
        world.crash(node(3), false);
        world.run_ms(15_000);
        begin(&mut world, 1, vec![Staged::Remove(node(4))]);
        world.start(node(4));
        world.run_ms(5_000);
        let mut view = view(&mut world);
        // A node of this release refuses to serve.
        view.answers.get_mut(&node(4)).expect("it runs").state = "serving".to_owned();
        let advice = text_of(&view);
        assert!(advice.contains("stop the process, or run `quoit cancel`"), "{advice}");
        match is_kept {
            true => world.change_members(node(1), MembersChange::Cancel),
            false => world.crash(node(4), false),
        }
        world.start(node(3));
        until_well(&mut world);
        assert_eq!(world.record(node(1)).member(node(4)).is_some(), is_kept);
    }
}
