//! The shares of the ring that members own.

use quoit_ring::{ClusterRecord, Member};
use serde_json::Value;

use crate::json::holder_json;

/// A node's share of the ring.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Share {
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
    let mut shares = vec![Share::default(); record.members.len()];
    for owners in &record.owners {
        for (rank, &owner) in owners.iter().enumerate() {
            let Share { first, other, .. } = &mut shares[usize::from(owner)];
            *if rank == 0 { first } else { other } += 1;
        }
    }
    for share in &mut shares {
        share.percent = 100.0 * (share.first + share.other) as f64 / pairs.max(1) as f64;
    }
    shares
}

/// Returns a member and its share of the ring as JSON.
pub fn share_json(member: &Member, share: &Share) -> Value {
    let mut json = holder_json(member);
    json["capacity"] = member.capacity.into();
    json["vnodes_first"] = share.first.into();
    json["vnodes_other"] = share.other.into();
    json["share_percent"] = share.percent.into();
    json
}
