//! The choice of the node that a request is sent to: the least busy primary of its key, since any primary can
//! coordinate (Dynamo, section 6.4). In `register` tables, each key has a preferred coordinator for its writes. A client inside a node
//! prefers that node.

use quoit_protocol::FailureCode;
use quoit_ring::{ClusterRecord, NodeId, Placement, Table};

use crate::peer::Peer;
use crate::pending::{Pending, Routing};
use crate::{Instant, LinkId, OperationId, Session};

/// Penalty of a node that was already sent this operation. A node's penalties are added up.
const TRIED: u32 = 1;
/// Penalty of a node that is no primary of the key, and so has to forward the request.
const NOT_PRIMARY: u32 = 2;
/// Penalty of a node that has not answered in time, or cannot serve at the moment.
const AVOIDED: u32 = 4;
/// The client's own node is chosen until it has this many more open requests than another one. Then it is probably slow.
const OWN_NODE_LEAD: u32 = 32;

/// Rank of a node. The node with the lowest is chosen; fields are compared in order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    penalty: u32,
    is_in_other_datacenter: bool,
    is_silent: bool,
    is_in_other_rack: bool,
    load: u32,
}

/// The node with the lowest rank so far. Ties are broken at random.
#[derive(Default)]
struct Best {
    key: Option<(Rank, u64)>,
    node: Option<(NodeId, LinkId)>,
}

/// Where an operation goes.
pub(crate) enum Choice {
    Send(NodeId, LinkId),
    /// All suitable nodes are overloaded: wait for the first one that has room.
    Queue(Vec<NodeId>),
    NoNode,
}

impl Best {
    fn choice(&self) -> Choice {
        self.node.map_or(Choice::NoNode, |(node, link)| Choice::Send(node, link))
    }

    fn offer(
        &mut self,
        rank: Option<Rank>,
        node: NodeId,
        peer: &Peer,
        tie_breaker: impl FnOnce() -> u64,
    ) {
        let (Some(rank), Some(link)) = (rank, peer.up()) else {
            return;
        };
        let key = (rank, tie_breaker());
        if self.key.is_none_or(|best| key < best) {
            *self = Self { key: Some(key), node: Some((node, link)) };
        }
    }
}

impl Session {
    /// The node for a write or a change in a `register` table: the first of the key's coordinators that can be reached,
    /// was not tried and is not silent. So the writes of a key meet at one node, and do not hinder each other. The read of a lane
    /// goes to the coordinator of the lane's state, which publishes the lane. `None` for other reads, and while no coordinator is
    /// connected and responsive.
    pub(crate) fn choose_coordinator(
        &self,
        now: Instant,
        id: OperationId,
        record: &ClusterRecord,
        table: &Table,
    ) -> Option<Choice> {
        let pending = &self.operations[&id];
        let is_watch = pending.operation.request.is_watch();
        if !pending.operation.request.is_write() && !is_watch {
            return None;
        }
        let routing = pending.routing.expect("prepare has computed the routing");
        let token = routing.token.expect("a write has a key");
        // An overloaded coordinator is asked again, because any other node would forward the request to it. One that has
        // answered `Conflict` is asked again too, because it only wants a new id for the change.
        let failure = pending.failure.as_ref();
        let is_asked_again = failure
            .filter(|it| !is_watch && it.exceeded().is_none())
            .is_some_and(|it| matches!(it.code, FailureCode::Overloaded | FailureCode::Conflict));
        let nodes = record.register_coordinators(routing.vnode, table.placement(), token);
        let mut able = nodes.filter_map(|node| {
            let peer = self.peers.nodes.get(&node)?;
            let Rank { penalty, is_silent, .. } = self.rank(now, pending, node, peer, record)?;
            let doubts = (penalty == TRIED && !is_asked_again, is_silent && !is_watch);
            (penalty <= TRIED).then_some((doubts, node, peer))
        });
        let (_, node, peer) = match able.next()? {
            first @ ((false, false), ..) => first,
            first => [first].into_iter().chain(able).min_by_key(|(doubts, ..)| *doubts)?,
        };
        if pending.is_urgent() || is_watch || peer.has_room() {
            Some(Choice::Send(node, peer.up()?))
        } else {
            Some(Choice::Queue(vec![node]))
        }
    }

    /// The first connected coordinator of a change's key. A node that reaches the same nodes as the client forwards the
    /// change to this one. `None` for requests that are not for a key.
    pub(crate) fn first_connected_coordinator(&self, id: OperationId) -> Option<NodeId> {
        let (record, routing, placement) = self.placement(&self.operations[&id])?;
        let mut nodes = record.register_coordinators(routing.vnode, placement, routing.token?);
        nodes.find(|node| self.peers.nodes.get(node).and_then(Peer::up).is_some())
    }

    /// Whether a primary of the operation's key is connected and responsive, and was not asked yet.
    pub(crate) fn has_untried_primary(&self, now: Instant, id: OperationId) -> bool {
        self.any_untried_primary(now, id, |_| true)
    }

    /// Whether such a primary has not refused any request for overload lately.
    pub(crate) fn has_calm_primary(&self, now: Instant, id: OperationId) -> bool {
        self.any_untried_primary(now, id, |peer| !peer.window.is_limited())
    }

    fn any_untried_primary(&self, now: Instant, id: OperationId, fits: fn(&Peer) -> bool) -> bool {
        let pending = &self.operations[&id];
        let Some((record, routing, placement)) = self.placement(pending) else { return false };
        record.primaries(routing.vnode, placement).into_iter().any(|node| {
            let peer = self.peers.nodes.get(&node).filter(|peer| fits(peer));
            let rank = peer.and_then(|peer| self.rank(now, pending, node, peer, record));
            rank.is_some_and(|rank| rank.penalty == 0)
        })
    }

    /// What determines the primaries of an operation: the cluster record, the routing and the table's N.
    fn placement(&self, pending: &Pending) -> Option<(&ClusterRecord, Routing, Placement)> {
        let record = self.record.as_deref()?;
        let table = pending.operation.request.table()?;
        Some((record, pending.routing?, record.table_or_owner(table)?.placement_of(table)))
    }

    /// The best node for the next attempt of an operation. Nodes with an unanswered attempt are left out.
    /// `table` is the result of `prepare`.
    pub(crate) fn choose(
        &mut self,
        now: Instant,
        id: OperationId,
        record: &ClusterRecord,
        table: Option<&Table>,
    ) -> Choice {
        let pending = self.operations.get_mut(&id).expect("the operation is under way");
        if let Some(node) = pending.operation.request.only_node {
            let version = pending.operation.request.version_min();
            let peer = self.peers.nodes.get(&node).filter(|peer| peer.version >= version);
            let link = peer.and_then(Peer::up);
            return link.map_or(Choice::NoNode, |link| Choice::Send(node, link));
        }
        let ignores_room = pending.is_urgent() || pending.operation.request.is_watch();
        if let Some(node) = pending.prefer
            && let Some(peer) = self.peers.nodes.get(&node)
            && let Some(link) = peer.up()
        {
            if !ignores_room && !peer.has_room() {
                return Choice::Queue(vec![node]);
            }
            pending.prefer = None;
            return Choice::Send(node, link);
        }
        pending.prefer = None;
        let pending = &self.operations[&id];
        let (mut best, mut full) = (Best::default(), Vec::new());
        if let (Some(routing), Some(table)) = (pending.routing, table) {
            let named = table.code().and_then(|_| pending.operation.request.table());
            for node in
                record.primaries(routing.vnode, table.placement_of(named.unwrap_or(table.id)))
            {
                if let Some(peer) = self.peers.nodes.get(&node) {
                    let rank = self.rank(now, pending, node, peer, record);
                    if ignores_room || peer.has_room() {
                        best.offer(rank, node, peer, || self.random.below(1 << 32));
                    } else if rank.is_some_and(|rank| rank.penalty <= TRIED) {
                        full.push(node);
                    }
                }
            }
        }
        if best.key.is_some_and(|(rank, _)| rank.penalty <= TRIED) {
            return best.choice();
        }
        // Sending to another member would not help: it would forward the request to the same overloaded primaries.
        if !full.is_empty() {
            return Choice::Queue(full);
        }
        // No primary is connected and responsive. Any other member forwards the request to one.
        let needs_room = pending.routing.is_some() && !ignores_room;
        for (&node, peer) in &self.peers.nodes {
            let mut rank = self.rank(now, pending, node, peer, record);
            if let Some(rank) = &mut rank {
                rank.penalty += NOT_PRIMARY;
            }
            if !needs_room || peer.has_room() {
                best.offer(rank, node, peer, || self.random.below(1 << 32));
            } else if rank.is_some() {
                full.push(node);
            }
        }
        match best.choice() {
            Choice::NoNode if !full.is_empty() => Choice::Queue(full),
            choice => choice,
        }
    }

    /// Rank of a node for an operation; `None` if the node cannot be asked.
    fn rank(
        &self,
        now: Instant,
        pending: &Pending,
        node: NodeId,
        peer: &Peer,
        record: &ClusterRecord,
    ) -> Option<Rank> {
        let is_open =
            |request: &u64| self.attempts.get(request).is_some_and(|open| open.node == node);
        let knows_request = peer.version >= pending.operation.request.version_min();
        if peer.up().is_none() || !knows_request || pending.open.iter().any(is_open) {
            return None;
        }
        if !self.is_within(pending, node, record) {
            return None;
        }
        let is_avoided =
            now < peer.avoid_until || peer.vigil.is_unresponsive || pending.suspects(now, node);
        let avoided = if is_avoided { AVOIDED } else { 0 };
        let tried = if pending.tried.contains(&node) { TRIED } else { 0 };
        let penalty = avoided + tried;
        let lead = if self.prefers(node, pending, record) { 0 } else { OWN_NODE_LEAD };
        let zones = self
            .configuration
            .own_datacenter()
            .and_then(|own| Some((own, &record.member(node)?.zone)));
        let other_rack = zones.filter(|(_, zone)| Some(*zone) != self.configuration.zone.as_ref());
        Some(Rank {
            penalty,
            is_in_other_datacenter: other_rack.is_some_and(|(own, zone)| zone.datacenter != own),
            is_silent: peer.is_silent(now),
            is_in_other_rack: other_rack.is_some(),
            load: peer.in_flight + lead,
        })
    }

    /// Whether a node is the client's own, and may get all requests of this table. A limited rate is divided among the nodes.
    fn prefers(&self, node: NodeId, pending: &Pending, record: &ClusterRecord) -> bool {
        let table = || record.table_or_owner(pending.operation.request.table()?);
        // Hidden tables count towards the rate of their owner.
        self.configuration.own_node == Some(node)
            && table().is_none_or(|it| it.quota.rate_max.is_none())
    }
}
