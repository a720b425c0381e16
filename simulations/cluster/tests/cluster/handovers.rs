//! Writes while their coordinators lose their seats or depart: none ends as unknown.

use quoit_protocol::{ClientResponse, FailureCode};
use quoit_ring::layout::Staged;
use quoit_ring::{ConflictPolicy, Level, NodeId, TableId, TableOptions};

use crate::closings::{at_level, begin, is_changing, often, write_keys};
use crate::removals::{begin_joining, single};
use crate::world::{WEST_AND_EAST, World, named, node, options};

/// Delay of each message, so that writes are under way whenever the record changes.
const DELAY_US: u64 = 20_000;

fn with_table(world: World, options: TableOptions) -> (World, TableId) {
    let (mut world, table) = world.and_table(options);
    world.set_delay_us(DELAY_US);
    (world, table)
}

/// Writes keys through these nodes without a pause, until the moves have ended. No write may end as unknown.
fn write_until_moves_end(
    world: &mut World,
    (table, level): (TableId, Level),
    nodes: &[NodeId],
    mut names: impl Iterator<Item = &'static str>,
) {
    let mut requests = Vec::new();
    while is_changing(world, 1) {
        for id in nodes {
            let name = names.next().expect("there are enough");
            requests.push(world.send_put(*id, table, at_level(name, level)));
        }
        world.run_ms(5);
    }
    world.run_ms(1_000);
    let mut written = 0;
    for answer in requests.into_iter().filter_map(|request| world.answer(request)) {
        match answer {
            ClientResponse::Failure(failure) => {
                assert!(!failure.unknown, "{failure:?}");
                // After other codes, clients give up before the move has finished.
                let is_held_up = failure.message.contains("is moving");
                assert!(!is_held_up || failure.code == FailureCode::NotServing, "{failure:?}");
            }
            _ => written += 1,
        }
    }
    assert!(written > 0);
}

fn new_keys() -> impl Iterator<Item = &'static str> {
    (0..).map(named)
}

/// Few enough keys that each has a round at any time.
fn busy_keys() -> impl Iterator<Item = &'static str> {
    (0..17).map(named).collect::<Vec<_>>().into_iter().cycle()
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn no_write_ends_as_unknown_while_its_datacenter_leaves() {
    let cases = [
        (ConflictPolicy::Latest, Level::Quorum),
        (ConflictPolicy::Latest, Level::LocalQuorum),
        (ConflictPolicy::Register, Level::Quorum),
    ];
    for (policy, level) in cases {
        let world = World::placed(1, &WEST_AND_EAST, 8, often);
        let (mut world, table) = with_table(world, options(policy));
        begin(&mut world, 1, [4, 5, 6].map(node).map(Staged::Leave).to_vec());
        let nodes = world.ids();
        write_until_moves_end(&mut world, (table, level), &nodes, new_keys());
    }
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn no_write_of_a_busy_register_ends_as_unknown_while_its_coordinator_changes() {
    for replication in [1, 3] {
        let options = TableOptions { replication, ..options(ConflictPolicy::Register) };
        let (mut world, table) = with_table(World::sized(1, 4, 8, often), options);
        begin(&mut world, 1, vec![Staged::Leave(node(4))]);
        let nodes = [1, 2, 3].map(node);
        write_until_moves_end(&mut world, (table, Level::Quorum), &nodes, busy_keys());
    }
}

#[test]
fn a_damaged_register_with_one_replica_is_written_again_while_its_move_waits() {
    let options = TableOptions { replication: 1, ..options(ConflictPolicy::Register) };
    let (mut world, table) = with_table(World::sized(1, 3, 8, often), options);
    let keys = write_keys(&mut world, 1, table, 20, Level::Quorum);
    begin_joining(&mut world, 4..=4, "d");
    world.crash(node(4), false);
    for key in keys {
        let owner = world.primaries(table, key)[0];
        world.damage(owner, table, key);
        world.put(owner, table, at_level(key, Level::Quorum)).expect("it replaces the damage");
    }
}

#[test]
fn a_member_departs_only_after_it_has_answered_the_writes_that_it_forwards() {
    let (mut world, table) = World::sized(1, 4, 8, often).and_table(single());
    begin(&mut world, 1, vec![Staged::Leave(node(4))]);
    world.run_until("n4 has no seat", |world| world.record(node(4)).owned_vnodes(node(4)) == 0);
    let name = new_keys().find(|name| world.primaries(table, name) == [node(3)]);
    let name = name.expect("n3 has some");
    world.set_delay_us(DELAY_US);
    let mut requests = Vec::new();
    for _ in 0..6_000 {
        if world.record(node(1)).member(node(4)).is_none() || !world.is_running(node(4)) {
            break;
        }
        requests.push(world.send_put(node(4), table, at_level(name, Level::One)));
        world.run_ms(5);
    }
    world.run_ms(1_000);
    assert!(world.record(node(1)).member(node(4)).is_none(), "its clients do not keep it");
    for request in requests {
        match world.answer(request).expect("it is answered") {
            ClientResponse::Failure(failure) => {
                assert_eq!((failure.code, failure.unknown), (FailureCode::NotServing, false));
            }
            answer => assert!(matches!(answer, ClientResponse::Written(_))),
        }
    }
}
