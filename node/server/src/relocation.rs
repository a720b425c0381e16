//! Replaces the addresses from which a cluster has moved, so that the node neither dials them nor names them to clients.
//! If the node's folders are a copy, the original cluster may run there.

use std::net::SocketAddr;

use quoit_protocol::{ClientResponse, SharedRecord};
use quoit_ring::{ClusterRecord, Member, NodeId, canonical};

/// The members whose address in the cluster record must not be used, each with this address and the configured one.
#[derive(Debug, Clone, Default)]
pub struct Relocation(pub Vec<(NodeId, SocketAddr, SocketAddr)>);

impl Relocation {
    /// The members with their configured addresses in place of former ones.
    pub fn members(&self, members: &[Member]) -> Vec<Member> {
        let moved = |member: &Member| {
            let place = (member.id, canonical(member.address));
            let found = self.0.iter().find(|(id, former, _)| (*id, *former) == place);
            Member { address: found.map_or(member.address, |it| it.2), ..member.clone() }
        };
        members.iter().map(moved).collect()
    }

    /// Replaces the former addresses in a record that is sent to a client.
    pub(crate) fn adapt(&self, response: &mut ClientResponse) {
        let record = match response {
            _ if self.0.is_empty() => return,
            ClientResponse::Welcome(welcome) => &mut welcome.record,
            ClientResponse::Record(answer) => &mut answer.record,
            _ => return,
        };
        let Some(record) = record else { return };
        let members = self.members(&record.members);
        if members != record.members {
            *record = SharedRecord::from(ClusterRecord { members, ..ClusterRecord::clone(record) });
        }
    }
}
