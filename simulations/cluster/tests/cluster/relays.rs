//! Writes cross to another datacenter once: one replica there hands them on to its neighbours.

use quoit_core::Effect;
use quoit_core::peer::PeerMessage;
use quoit_ring::{ConflictPolicy, Level, NodeId, TableId};

use crate::world::{Put, WEST_AND_EAST, World, node, options, put};

/// Nodes 1 to 3 are in `west`, and 4 to 6 in `east`. All of them are replicas of each key.
fn world(seed: u64, policy: ConflictPolicy) -> (World, TableId) {
    let (mut world, table) =
        World::placed(seed, &WEST_AND_EAST, 8, |_| {}).and_table(options(policy));
    world.run_ms(100);
    world.seen = Some(Vec::new());
    (world, table)
}

/// The messages between nodes that were sent since the world was made, with their senders and receivers.
fn sent(world: &World) -> impl Iterator<Item = (NodeId, NodeId, &PeerMessage)> {
    let seen = world.seen.as_ref().expect("it is collected").iter();
    seen.filter_map(|(from, effect)| match effect {
        Effect::ToPeer { to, message, .. } => Some((*from, *to, message)),
        _ => None,
    })
}

fn is_write(message: &PeerMessage) -> bool {
    matches!(
        message,
        PeerMessage::Merge(_)
            | PeerMessage::AcceptKey(_)
            | PeerMessage::Relay(_)
            | PeerMessage::Relayed(_)
    )
}

/// Number of versions of the key that a replica has stored.
fn versions(world: &mut World, id: NodeId, table: TableId) -> usize {
    world.stored(id, table, "k").expect("it is readable").versions().len()
}

#[test]
fn a_write_crosses_once_and_every_replica_answers_the_coordinator() {
    for policy in [ConflictPolicy::Latest, ConflictPolicy::Siblings, ConflictPolicy::Register] {
        let (mut world, table) = world(1, policy);
        world.put(node(1), table, put("k", "v")).expect("all are up");
        world.run_ms(100);
        let crossings: Vec<NodeId> = sent(&world)
            .filter(|(from, to, message)| is_write(message) && (from.0 > 3) != (to.0 > 3))
            .map(|(from, ..)| from)
            .collect();
        let [coordinator] = crossings[..] else { panic!("{policy:?}: {crossings:?}") };
        let mut answered: Vec<NodeId> = sent(&world)
            .filter(|(_, to, message)| {
                matches!(message, PeerMessage::MergeAnswer(_)) && *to == coordinator
            })
            .map(|(from, ..)| from)
            .collect();
        answered.sort();
        let ids = world.ids();
        let others: Vec<NodeId> = ids.iter().filter(|id| **id != coordinator).copied().collect();
        assert_eq!(answered, others, "{policy:?}");
        assert_eq!(world.core(coordinator).counters().relayed_writes, 2);
        assert!(ids.into_iter().all(|id| versions(&mut world, id, table) == 1), "{policy:?}");
        world.end();
    }
}

#[test]
fn a_write_succeeds_at_once_if_the_relay_dies_before_or_after_it_has_handed_it_on() {
    let moments: [fn(&PeerMessage) -> bool; 3] = [
        |message| matches!(message, PeerMessage::Relay(_)),
        |message| matches!(message, PeerMessage::Relayed(_)),
        |message| matches!(message, PeerMessage::MergeAnswer(_)),
    ];
    for (seed, has_come) in (2..).zip(moments) {
        let (mut world, table) = world(seed, ConflictPolicy::Latest);
        let began_us = world.time_us();
        let put = Put { level: Some(Level::EachQuorum), ..put("k", "v") };
        let request = world.send_put(node(1), table, put);
        world.run_until("the write is on its way", |world| {
            sent(world).any(|(_, _, message)| has_come(message))
        });
        let relay = sent(&world)
            .find_map(|(_, to, message)| matches!(message, PeerMessage::Relay(_)).then_some(to));
        let relay = relay.expect("the other datacenter has three replicas");
        world.crash(relay, false);
        world.written(request).expect("two replicas are left in each datacenter");
        assert!(world.time_us() - began_us < 500_000, "nothing waits for the relay");
        world.run_ms(100);
        for id in world.ids().into_iter().filter(|id| *id != relay) {
            assert_eq!(versions(&mut world, id, table), 1, "{id}");
        }
        world.end();
    }
}

/// The relay cannot reach its neighbours, so the coordinator sends them the write itself after a while.
#[test]
fn an_acknowledged_write_is_on_all_replicas() {
    let (mut world, table) = world(5, ConflictPolicy::Latest);
    for (one, two) in [(4, 5), (4, 6), (5, 6)] {
        world.cut(node(one), node(two));
    }
    world.run_ms(10);
    let put = Put { level: Some(Level::All), ..put("k", "v") };
    world.put(node(1), table, put).expect("the coordinator reaches all replicas");
    for id in world.ids() {
        assert_eq!(versions(&mut world, id, table), 1, "{id}");
    }
    assert_eq!(world.core(node(1)).counters().repeated_relays, 2);
}

#[test]
fn a_write_is_not_relayed_within_a_datacenter() {
    let (mut world, table) = World::with_table(6, 3, options(ConflictPolicy::Latest));
    world.seen = Some(Vec::new());
    world.put(node(1), table, put("k", "v")).expect("all are up");
    world.run_ms(100);
    let writes: Vec<&PeerMessage> =
        sent(&world).map(|(.., message)| message).filter(|message| is_write(message)).collect();
    assert!(matches!(writes[..], [PeerMessage::Merge(_), PeerMessage::Merge(_)]), "{writes:?}");
}
