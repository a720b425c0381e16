//! Repair between datacenters that count separately: it begins less often, and has a rate limit of its own.

use quoit_core::peer::PeerMessage;
use quoit_core::{CoreConfig, Effect};
use quoit_ring::{ConflictPolicy, Level, NodeId, TableId};

use crate::world::{Put, WEST_AND_EAST, World, named, node, options, put};

/// Nodes 1 to 3 are in `west`, and 4 to 6 in `east`.
fn world(seed: u64, configure: fn(&mut CoreConfig)) -> World {
    let mut world = World::placed(seed, &WEST_AND_EAST, 8, configure);
    world.form();
    world.table("t", options(ConflictPolicy::Latest));
    world
}

/// The exchanges that begin while this time passes, each with the node that begins it and its peer: those within a
/// datacenter, and those between the two.
fn exchanges(world: &mut World, milliseconds: u64) -> [Vec<(NodeId, NodeId)>; 2] {
    world.seen = Some(Vec::new());
    world.run_ms(milliseconds);
    let seen = world.seen.take().expect("just set").into_iter();
    // There are few virtual nodes, so each exchange compares their roots in one message.
    let pairs = seen.filter_map(|(from, effect)| match effect {
        Effect::ToPeer { to, message: PeerMessage::CompareRoots(_), .. } => Some((from, to)),
        _ => None,
    });
    let (far, near) = pairs.partition(|(from, to)| (from.0 > 3) != (to.0 > 3));
    [near, far]
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn exchanges_within_a_datacenter_and_between_two_have_intervals_of_their_own() {
    let mut world = world(1, |config| {
        config.repair_interval_ms = 2_000;
        config.datacenter_interval_ms = 20_000;
    });
    world.run_ms(10_000);
    let [near, far] = exchanges(&mut world, 100_000);
    // Each node has two near peers and three far ones. A pause may be a quarter shorter or longer than the interval.
    assert!((450..=850).contains(&near.len()), "{}", near.len());
    assert!((60..=130).contains(&far.len()), "{}", far.len());
}

#[test]
fn two_datacenters_compare_soon_after_a_lost_connection_is_back() {
    let mut world = world(2, |config| config.repair_interval_ms = 2_000);
    world.run_ms(30_000);
    let [near, far] = exchanges(&mut world, 30_000);
    assert!(!near.is_empty() && far.is_empty(), "the next ones are due after minutes: {far:?}");
    world.reconnect(node(1), node(4));
    let [_, mut far] = exchanges(&mut world, 5_000);
    far.sort();
    assert_eq!(far, [(node(1), node(4)), (node(4), node(1))]);
}

#[test]
fn regular_exchanges_between_datacenters_can_be_switched_off() {
    let mut world = world(3, |config| {
        config.repair_interval_ms = 2_000;
        config.datacenter_interval_ms = 0;
    });
    let [near, far] = exchanges(&mut world, 20_000);
    assert!(!near.is_empty() && far.is_empty(), "{far:?}");
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_refill_turns_to_another_datacenter_if_the_disk_of_a_neighbour_hangs() {
    let mut world = world(5, |config| config.repair_interval_ms = 2_000);
    world.run_ms(3_000);
    world.machine_mut(node(2)).layout.sync_us = 600_000_000;
    world.run_ms(10_000);
    world.wipe(node(1));
    world.start(node(1));
    world.run_until("it knows its loss", |world| world.core(node(1)).recovering().1 > 0);
    world.run_ms(5_000);
    let [_, far] = exchanges(&mut world, 60_000);
    assert!(far.iter().any(|(from, _)| *from == node(1)), "{far:?}");
}

/// Number of long values that the test of the rate limit writes.
const KEYS: usize = 80;

/// Number of keys that a replica lacks.
fn lacking(world: &mut World, id: NodeId, table: TableId) -> usize {
    let mut lacks = |number| {
        let set = world.stored(id, table, named(number)).expect("it is readable");
        set.versions().is_empty()
    };
    (0..KEYS).filter(|number| lacks(*number)).count()
}

#[test]
fn the_rate_limit_between_datacenters_delays_repairs_there_only() {
    let mut world = World::placed(4, &["west", "west", "east"], 1, |config| {
        config.repair_interval_ms = 2_000;
        config.datacenter_bytes_per_second = 200_000;
    });
    world.form();
    let table = world.table("t", options(ConflictPolicy::Latest));
    let (near, far) = (node(2), node(3));
    world.isolate(near);
    world.isolate(far);
    world.run_ms(10);
    let value = "v".repeat(100_000);
    for number in 0..KEYS {
        let put = Put { level: Some(Level::LocalOne), ..put(named(number), &value) };
        world.put(node(1), table, put).expect("one replica is enough");
    }
    world.run_ms(10_000);
    world.recover_all();
    // Of the 8 MB, the first messages to the other datacenter carry 1 MB each. The next ones wait for 5 s.
    world.run_ms(4_000);
    assert_eq!(lacking(&mut world, near, table), 0);
    assert!(lacking(&mut world, far, table) > 0);
    world.run_ms(60_000);
    assert_eq!(lacking(&mut world, far, table), 0);
}
