//! The choice of the members that vote on the next versions of the record.
//!
//! If three or more datacenters have members that can vote, none of them has a majority of the voters. So tables and members
//! can change without any one datacenter.

use std::collections::BTreeMap;

use crate::{ClusterRecord, Member, NodeId, voter_count};

/// Least number of datacenters among which the voters can be spread so that none has a majority.
const SPREAD_FROM: usize = 3;

/// The best voters for a record, ascending by id.
///
/// - They own virtual nodes, are not to leave, and `is_up` holds for them.
/// - [`voter_count`] says how many there are. There are none if no member can vote.
/// - If such members are in three or more datacenters, no datacenter has a majority. This rule has priority: with
///   datacenters of five, one and one members, there are three voters.
/// - Otherwise present voters that can stay voters do so. The others are spread over the datacenters, and then over the
///   racks.
///
/// The result depends on the arguments only, so nodes that see the same members as up choose the same voters.
pub fn choose_voters(record: &ClusterRecord, is_up: impl Fn(NodeId) -> bool) -> Vec<NodeId> {
    let mut candidates = candidates(record);
    candidates.retain(|member| is_up(member.id));
    let sizes = sizes(candidates.iter().copied());
    let mut count = voter_count(candidates.len());
    let mut in_datacenter_max = count;
    if sizes.len() >= SPREAD_FROM {
        // Three voters always fit: one in each of three datacenters.
        while sizes.values().map(|size| (count / 2).min(*size)).sum::<usize>() < count {
            count -= 2;
        }
        in_datacenter_max = count / 2;
    }

    let mut chosen: Vec<&Member> = Vec::with_capacity(count);
    while chosen.len() < count {
        let rank = |member: &Member| {
            let zones = || chosen.iter().map(|other| &other.zone);
            let in_datacenter =
                zones().filter(|zone| zone.datacenter == member.zone.datacenter).count();
            let in_rack = zones().filter(|zone| **zone == member.zone).count();
            let is_full = in_datacenter >= in_datacenter_max;
            (is_full, !record.voters.contains(&member.id), in_datacenter, in_rack, member.id)
        };
        let next = (0..candidates.len()).min_by_key(|&at| rank(candidates[at]));
        let next = next.expect("there are at least as many candidates as voters");
        chosen.push(candidates.swap_remove(next));
    }
    let mut voters: Vec<NodeId> = chosen.into_iter().map(|member| member.id).collect();
    voters.sort_unstable();
    voters
}

/// The datacenter that has a majority of these voters, although three or more datacenters have members that can vote.
pub fn dominant_datacenter<'a>(record: &'a ClusterRecord, voters: &[NodeId]) -> Option<&'a str> {
    if record.datacenters().len() < SPREAD_FROM || sizes(candidates(record)).len() < SPREAD_FROM {
        return None;
    }
    let mut votes = sizes(voters.iter().filter_map(|voter| record.member(*voter))).into_iter();
    votes.find(|(_, votes)| 2 * votes > voters.len()).map(|(name, _)| name)
}

/// The members that own virtual nodes and are not to leave.
fn candidates(record: &ClusterRecord) -> Vec<&Member> {
    let mut owns = vec![false; record.members.len()];
    for &owner in record.owners.iter().flatten() {
        owns[usize::from(owner)] = true;
    }
    let is_leaving = |node| record.layout.as_ref().is_some_and(|layout| layout.is_leaving(node));
    let members = record.members.iter().zip(owns);
    members.filter(|(it, owns)| *owns && !is_leaving(it.id)).map(|(member, _)| member).collect()
}

/// Number of these members in each datacenter.
fn sizes<'a>(members: impl IntoIterator<Item = &'a Member>) -> BTreeMap<&'a str, usize> {
    let mut sizes = BTreeMap::new();
    for member in members {
        *sizes.entry(member.zone.datacenter.as_str()).or_default() += 1;
    }
    sizes
}
