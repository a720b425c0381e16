//! The addresses at which members are tried. The cluster record has an address for each member. If a member has
//! moved, the configuration may have a newer one. The moved member then writes its new address into the record
//! itself.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use quoit_core::handshake::NamedMember;
use quoit_ring::{ClusterRecord, Member, Names, NodeId, ShardId, canonical};

use crate::log_target;
use crate::shards::ShardAddresses;
use crate::transport::Directory;

/// All known addresses of the members in the record.
pub(crate) fn places(recorded: &[Member], configured: &[Member]) -> Vec<(NodeId, SocketAddr)> {
    // Try the addresses in the configuration first: a copy of a cluster must not connect to the original nodes, whose
    // addresses are in the copied record.
    let moved = moved(recorded, configured).map(|(member, address)| (member.id, address));
    moved.chain(recorded.iter().map(|member| (member.id, member.address))).collect()
}

/// The names of the members, by the record and by the `configured` members with their `names`.
pub(crate) fn directory(
    record: Option<&ClusterRecord>,
    configured: &[Member],
    (names, shard): (&Names, ShardId),
) -> Directory {
    let mut directory = Directory::default();
    for node in record.map_or(configured, |record| &record.members).iter().map(|member| member.id) {
        // The configuration comes first, as for addresses: the record of a copy has the host names of the original.
        let is_listed = configured.iter().any(|member| member.id == node);
        let names = record.filter(|_| !is_listed).map_or(names, ClusterRecord::names);
        directory.hosts.extend(names.host_of(node).map(|host| (node, host.clone())));
        directory
            .named
            .extend(record.and_then(|it| NamedMember::of(it, node, shard)).map(|it| (node, it)));
    }
    directory
}

/// The members with the addresses of one of their further shards. These are unspecified until the first shard has heard them.
pub(crate) fn of_shard(members: &[Member], heard: &ShardAddresses, shard: ShardId) -> Vec<Member> {
    let placed = |member: &Member| {
        let address = heard.get(&member.id).and_then(|all| all.get(shard.index() - 1));
        let unknown = SocketAddr::from(([0, 0, 0, 0], 0));
        Member { address: address.copied().map_or(unknown, canonical), ..member.clone() }
    };
    members.iter().map(placed).collect()
}

/// All known addresses of the members that are in other datacenters than `node`. None if `node` is not a member.
pub(crate) fn far(
    recorded: &[Member],
    configured: &[Member],
    node: NodeId,
) -> BTreeSet<SocketAddr> {
    let Some(own) = recorded.iter().find(|member| member.id == node) else {
        return BTreeSet::new();
    };
    let is_far = |member: &&Member| member.zone.datacenter != own.zone.datacenter;
    let members: Vec<Member> = recorded.iter().filter(is_far).cloned().collect();
    places(&members, configured).into_iter().map(|(_, address)| address).collect()
}

/// Logs which members have different addresses in the record and in the configuration.
pub(crate) fn tell_moved(recorded: &[Member], configured: &[Member]) {
    for (member, configured) in moved(recorded, configured) {
        let (node, recorded) = (member.id, member.address);
        tracing::warn!(
            target: log_target::ADDRESSES,
            %node, %recorded, %configured, "the cluster record and the configuration have different addresses: both are tried"
        );
    }
}

/// Members whose address in the configuration differs from the record, with the configured address.
fn moved<'a>(
    recorded: &'a [Member],
    configured: &'a [Member],
) -> impl Iterator<Item = (&'a Member, SocketAddr)> {
    recorded.iter().filter_map(|member| {
        let there = configured.iter().find(|other| other.id == member.id)?.address;
        (there != canonical(member.address) && !there.ip().is_unspecified())
            .then_some((member, there))
    })
}

#[cfg(test)]
mod tests {
    use quoit_ring::Zone;

    use super::*;

    fn member(id: u64, datacenter: &str, port: u16) -> Member {
        Member {
            id: NodeId(id),
            address: ([127, 0, 0, 1], port).into(),
            zone: Zone { datacenter: datacenter.to_owned(), rack: "r1".to_owned() },
            capacity: 1,
        }
    }

    #[test]
    fn members_of_other_datacenters_are_far_at_each_of_their_addresses() {
        let recorded = [member(1, "dc1", 1), member(2, "dc1", 2), member(3, "dc2", 3)];
        // The zones of the record count, also if the configuration has others.
        let configured = [member(1, "dc1", 1), member(2, "dc2", 2), member(3, "dc2", 33)];
        let ports = |node| -> Vec<u16> {
            far(&recorded, &configured, NodeId(node)).iter().map(SocketAddr::port).collect()
        };
        assert_eq!(ports(1), [3, 33]);
        assert_eq!(ports(3), [1, 2]);
        assert!(ports(4).is_empty());
    }
}
