//! The shares of the ring that members own.

use quoit_ring::{ClusterRecord, Member, NodeId};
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
