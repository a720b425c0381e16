//! The session's copy of the cluster record: checks, updates, and the connections that follow from it.

use std::sync::Arc;

use quoit_protocol::{ClientRequest, KnownTables, PROTOCOL_VERSION};
use quoit_ring::{ClusterRecord, Member, NodeId};

use crate::peer::{CONNECT_TIMEOUT_US, Peer, PeerId};
use crate::pending::Phase;
use crate::{Effect, Instant, OperationId, Session};

/// Maximum number of members that a client connects to. In a larger cluster these nodes forward requests to the
/// others.
const CONNECTIONS_MAX: usize = 256;

/// A record as a request has described it. Only this record is sure to complete the answer.
#[derive(Debug)]
pub(crate) struct Described {
    pub(crate) record: Arc<ClusterRecord>,
    tables: KnownTables,
}

impl Session {
    /// If the answer to a request is a record, tells the node which tables it may leave out: those of `earlier`, or else those of the
    /// session's record. Returns what it has described.
    pub(crate) fn describe_tables(
        &mut self,
        message: &mut ClientRequest,
        node: NodeId,
        earlier: Option<Arc<Described>>,
    ) -> Option<Arc<Described>> {
        let (Some(known), Some(record)) = (message.known_tables_mut(), &self.record) else {
            return earlier;
        };
        if self.peers.nodes[&node].is_older_than(PROTOCOL_VERSION) {
            return earlier;
        }
        let describe = || {
            Arc::new(Described { tables: KnownTables::briefly(record), record: Arc::clone(record) })
        };
        let described =
            earlier.unwrap_or_else(|| Arc::clone(self.described.get_or_insert_with(describe)));
        known.clone_from(&described.tables);
        Some(described)
    }

    /// Checks a record that a node has sent. The error says for people why the record cannot be used.
    pub(crate) fn check_record(&self, record: &ClusterRecord) -> Result<(), String> {
        // A table that cannot be served must not close the others.
        record.check_for_clients().map_err(|error| error.to_string())?;
        let cluster = self.configuration.cluster;
        if record.cluster != cluster {
            return Err(format!(
                "the node belongs to cluster {}, not to {cluster}",
                record.cluster
            ));
        }
        // A cluster never changes these. The session keeps the routing of its operations across records.
        match &self.record {
            Some(own) if own.ring_key != record.ring_key || own.vnodes != record.vnodes => {
                Err("the node's ring differs from that of this cluster".to_owned())
            }
            _ => Ok(()),
        }
    }

    /// Adopts a checked record if it is newer than the session's own, or shows further tables of the same version. The latter happens
    /// when a node's configuration or a new certificate gives the client another role.
    pub(crate) fn adopt(
        &mut self,
        now: Instant,
        record: Arc<ClusterRecord>,
        effects: &mut Vec<Effect>,
    ) {
        let has_all = |own: &ClusterRecord| {
            record.tables.iter().all(|table| own.table_by_id(table.id).is_some())
        };
        let is_known = |own: &ClusterRecord| {
            own.epoch > record.epoch || (own.epoch == record.epoch && has_all(own))
        };
        if self.record.as_deref().is_some_and(is_known) {
            return;
        }
        (self.record, self.described) = (Some(Arc::clone(&record)), None);
        effects.push(Effect::RecordChanged(Arc::clone(&record)));
        self.remove_former_members(now, &record, effects);
        self.add_members(now, &record, effects);
        self.arm_peers();
        // These were refused because the record was outdated. They need not wait for the end of their pause.
        let lacked: Vec<OperationId> = self
            .operations
            .iter()
            .filter(|(_, pending)| pending.phase == Phase::BackingOff { wants_record: true })
            .map(|(&id, _)| id)
            .collect();
        for id in lacked {
            self.dispatch(now, id, effects);
        }
    }

    /// Closes the connections to nodes that are no longer members, and finds other nodes for their operations.
    fn remove_former_members(
        &mut self,
        now: Instant,
        record: &ClusterRecord,
        effects: &mut Vec<Effect>,
    ) {
        let former_members: Vec<NodeId> =
            self.peers.nodes.keys().copied().filter(|&id| record.member(id).is_none()).collect();
        let mut queued = Vec::new();
        for node in former_members {
            self.set_peer_timer(PeerId::Node(node), None);
            let peer = self.peers.nodes.remove(&node).expect("it was just listed");
            if let Some(link) = peer.link() {
                let reason = format!("{node} is no member any more");
                self.peers.unbind(link);
                effects.push(Effect::Close { link, reason: reason.clone() });
                self.fail_attempts(now, link, &reason, effects);
            }
            queued.extend(peer.window.queue);
        }
        for id in queued {
            // `fail_attempts` or an earlier pass of this loop may have ended the operation.
            if self.operations.get(&id).is_some_and(|pending| pending.phase == Phase::Queued) {
                self.dispatch(now, id, effects);
            }
        }
    }

    /// Adds the new members. A cluster with more than [`CONNECTIONS_MAX`] is read from a random member on, so that
    /// its clients spread over all members. If a contact point with the member's address is being connected, the
    /// member waits: the connection probably becomes its own.
    fn add_members(&mut self, now: Instant, record: &ClusterRecord, effects: &mut Vec<Effect>) {
        let count = record.members.len();
        let start = if count > CONNECTIONS_MAX {
            usize::try_from(self.random.below(count as u64)).expect("the number is below a usize")
        } else {
            0
        };
        let mut members: Vec<&Member> =
            record.members.iter().cycle().skip(start).take(count).collect();
        if let Some(own) = self.configuration.own_datacenter()
            && record.is_separate()
        {
            // Requests at local levels need connections to these.
            members.sort_by_key(|member| member.zone.datacenter != own);
        }
        for member in members {
            let contacting = self.peers.is_contacting(member.address);
            if self.peers.nodes.contains_key(&member.id) {
                self.follow_address(now, member, effects);
            } else if self.peers.nodes.len() < CONNECTIONS_MAX {
                let pause_us = if contacting { CONNECT_TIMEOUT_US } else { 0 };
                let peer = Peer::new(member.address, now.plus_us(pause_us));
                self.peers.nodes.insert(member.id, peer);
            }
        }
    }

    /// Tries the new address of a member that has moved at once. Failures at the former one say nothing about it.
    fn follow_address(&mut self, now: Instant, member: &Member, effects: &mut Vec<Effect>) {
        let peer = self.peers.node_mut(member.id).expect("the caller looked it up");
        let has_moved = std::mem::replace(&mut peer.address, member.address) != member.address;
        if !has_moved || peer.up().is_some() {
            return;
        }
        let opening = peer.link();
        peer.failures = 0;
        peer.go_idle(now, None);
        if let Some(link) = opening {
            self.peers.unbind(link);
            effects.push(Effect::Close { link, reason: format!("{} has moved", member.id) });
        }
    }
}
