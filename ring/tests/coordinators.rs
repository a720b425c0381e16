//! How the keys of `register` tables are spread over their coordinators.

use std::collections::BTreeMap;

use quoit_ring::{ClusterId, Member, NodeId, RingKey, Token, VnodeCount, Zone, assignment};

/// Number of keys for each virtual node.
const KEYS: u64 = 60;

/// The greatest number of keys that a member coordinates, divided by the mean, in a cluster of this many members. The
/// member `down` cannot be reached.
fn greatest_share(members: u64, replication: u8, down: Option<NodeId>) -> f64 {
    let member = |id| Member {
        id: NodeId(id),
        address: std::net::SocketAddr::from(([127, 0, 0, 1], 7_000)),
        zone: Zone { datacenter: "d".to_owned(), rack: format!("r{id}") },
        capacity: 1,
    };
    let vnodes = VnodeCount::DEFAULT;
    let all = (1..=members).map(member).collect();
    let record = assignment::initial_record(ClusterId(7), RingKey(1, 2), vnodes, replication, all);
    let record = record.expect("the members are valid");
    let mut keys: BTreeMap<NodeId, u64> = BTreeMap::new();
    for vnode in vnodes.all() {
        for token in 0..KEYS {
            let nodes: Vec<_> =
                record.register_coordinators(vnode, replication, Token(token)).collect();
            let first = nodes.into_iter().find(|node| Some(*node) != down);
            *keys.entry(first.expect("several replicas")).or_default() += 1;
        }
    }
    let mean = keys.values().sum::<u64>() as f64 / keys.len() as f64;
    keys.into_values().max().unwrap_or(0) as f64 / mean
}

#[test]
fn the_keys_of_a_member_that_is_down_are_spread_over_the_others() {
    for (members, replication) in [(3, 3), (5, 3), (5, 5), (9, 3)] {
        for down in [None].into_iter().chain((1..=members).map(|id| Some(NodeId(id)))) {
            let share = greatest_share(members, replication, down);
            assert!(share <= 1.1, "{members} members, N={replication}, down {down:?}: {share}");
        }
    }
}
