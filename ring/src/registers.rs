//! What the cluster record says about `register` tables.

use crate::{ClusterRecord, ConflictPolicy, NodeId, Placement, Token, VnodeIndex};

impl ClusterRecord {
    /// Whether any table has the policy `register`.
    pub fn has_registers(&self) -> bool {
        self.tables.iter().any(|table| table.options.policy == ConflictPolicy::Register)
    }

    /// The nodes that may coordinate the writes of a key in a `register` table with this placement: first the preferred
    /// coordinator, then those that take its place, one after the other, if it cannot be reached. Clients and nodes use
    /// the same order, so that the writes of a key meet at one node and do not hinder each other.
    ///
    /// The keys of a virtual node are spread over its replicas. In a joint configuration, these are the old list.
    pub fn register_coordinators(
        &self,
        vnode: VnodeIndex,
        placement: impl Into<Placement>,
        token: Token,
    ) -> impl Iterator<Item = NodeId> {
        let placement = placement.into();
        // The highest bits are the number of the virtual node, so the lowest ones decide.
        let shift = usize::try_from(token.0 & 0xffff).expect("16 bits");
        let shift = shift % self.replica_count(vnode, placement).max(1);
        let primaries = || self.primaries(vnode, placement);
        primaries().skip(shift).chain(primaries().take(shift))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use crate::{ClusterId, Member, NodeId, RingKey, Token, VnodeCount, VnodeIndex, Zone};

    #[test]
    fn each_replica_is_the_preferred_coordinator_of_some_keys() {
        let member = |id| Member {
            id: NodeId(id),
            address: std::net::SocketAddr::from(([127, 0, 0, 1], 7_000)),
            zone: Zone { datacenter: "d".to_owned(), rack: format!("r{id}") },
            capacity: 1,
        };
        let vnodes = VnodeCount::new(8).expect("a power of two");
        let members = (1..=4).map(member).collect();
        let record =
            crate::assignment::initial_record(ClusterId(7), RingKey(1, 2), vnodes, 3, members)
                .expect("four members");
        let vnode = VnodeIndex(2);
        let replicas: BTreeSet<NodeId> = record.primaries(vnode, 3).collect();
        let mut preferred = BTreeSet::new();
        for token in 0..30 {
            let order: Vec<_> = record.register_coordinators(vnode, 3, Token(token)).collect();
            assert_eq!(order.iter().copied().collect::<BTreeSet<_>>(), replicas);
            preferred.insert(order[0]);
        }
        assert_eq!(preferred, replicas);
    }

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
        let record = crate::assignment::initial_record(
            ClusterId(7),
            RingKey(1, 2),
            vnodes,
            replication,
            all,
        );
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
    #[ignore = "slow: .ci/deep scenarios"]
    fn the_keys_of_a_member_that_is_down_are_spread_over_the_others() {
        for (members, replication) in [(3, 3), (5, 3), (5, 5), (9, 3)] {
            for down in [None].into_iter().chain((1..=members).map(|id| Some(NodeId(id)))) {
                let share = greatest_share(members, replication, down);
                assert!(share <= 1.1, "{members} members, N={replication}, down {down:?}: {share}");
            }
        }
    }
}
