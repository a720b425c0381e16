//! The shares of the ring that members own, and the factors that turn their sizes into the size of a table.

use std::collections::BTreeMap;

use quoit_protocol::status::NodeStatus;
use quoit_ring::{ClusterRecord, Member, NodeId, Table};
use serde_json::{Value, json};

/// A node's share of the ring.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Share {
    node: NodeId,
    /// Number of virtual nodes of which the node is the first owner.
    pub first: usize,
    /// Number of virtual nodes of which the node is another owner.
    pub other: usize,
    /// Percentage of all pairs of a virtual node and one of its owners.
    pub percent: f64,
}

/// Returns the share of each member, in the order of the record.
pub fn shares(record: &ClusterRecord) -> Vec<Share> {
    let pairs: usize = record.owners.iter().map(Vec::len).sum();
    let mut counts = vec![(0, 0); record.members.len()];
    for owners in &record.owners {
        for (rank, &owner) in owners.iter().enumerate() {
            let (first, other) = &mut counts[usize::from(owner)];
            *if rank == 0 { first } else { other } += 1;
        }
    }
    record
        .members
        .iter()
        .zip(counts)
        .map(|(member, (first, other))| Share {
            node: member.id,
            first,
            other,
            percent: 100.0 * (first + other) as f64 / pairs.max(1) as f64,
        })
        .collect()
}

/// Returns a member and its share of the ring as JSON.
pub fn share_json(member: &Member, share: &Share) -> Value {
    json!({
        "node": member.id.to_string(),
        "address": member.address.to_string(),
        "datacenter": member.zone.datacenter,
        "rack": member.zone.rack,
        "capacity": member.capacity,
        "vnodes_first": share.first,
        "vnodes_other": share.other,
        "share_percent": share.percent,
    })
}

/// Returns the share of all replicas whose nodes have answered, from 0 to 1.
///
/// The sum of a table's keys over these nodes, divided by this share and by N, is an estimate for the table. Without
/// the share, a table would seem to shrink when a node is down.
pub fn answered_share(record: &ClusterRecord, answers: &BTreeMap<NodeId, NodeStatus>) -> f64 {
    let answered: Vec<bool> =
        record.members.iter().map(|member| answers.contains_key(&member.id)).collect();
    let owners = || record.owners.iter().flatten();
    let there = owners().filter(|owner| answered[usize::from(**owner)]).count();
    there as f64 / owners().count().max(1) as f64
}

/// Number of replicas of a table's keys, on average: virtual nodes differ while a datacenter is added or removed.
pub fn replicas_of(record: &ClusterRecord, table: &Table) -> f64 {
    if !record.is_separate() {
        return f64::from(table.replicas_max().max(1));
    }
    let replicas = |vnode| record.replica_count(vnode, table.placement());
    let sum: usize = record.vnodes.all().map(replicas).sum();
    (sum as f64 / f64::from(record.vnodes.get())).max(1.0)
}
