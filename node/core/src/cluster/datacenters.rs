//! Near and far nodes. If datacenters count separately, requests ask the nodes of this node's datacenter first, and do not
//! take the distance of others for slowness. Otherwise no node is far.

use quoit_ring::{Level, NodeId};

use crate::coordinator::quorum::Tally;
use crate::time::Instant;
use crate::turn::{Shared, Turn};

impl Shared {
    /// Whether a node is in another datacenter than this one. Always `false` unless datacenters count separately.
    pub(crate) fn is_far(&self, node: NodeId) -> bool {
        let record = self.consensus.current().filter(|record| record.is_separate());
        record.is_some_and(|it| it.datacenter(node) != it.datacenter(self.config.node))
    }

    /// Penalty of a peer when replicas are ordered (see [`crate::cluster::liveness::Liveness::penalty`]). The distance of another datacenter is no
    /// slowness.
    pub(crate) fn penalty(&self, node: NodeId, now: Instant) -> u8 {
        match self.is_far(node) {
            true => self.liveness.penalty_after(self.config.far_patience_ms, node, now),
            false => self.liveness.penalty(node, now),
        }
    }
}

impl Turn<'_> {
    /// The datacenter of this node; empty without a record.
    pub(crate) fn near(&self) -> &str {
        let record = self.shared.consensus.current();
        record.and_then(|record| record.datacenter(self.own())).unwrap_or_default()
    }

    /// " in datacenter dc2", for messages about nodes that are all in one datacenter.
    pub(crate) fn in_datacenter_of(&self, nodes: &[NodeId]) -> String {
        let record = self.shared.consensus.current();
        let name = nodes.first().and_then(|node| record?.datacenter(*node));
        name.map_or_else(String::new, |name| format!(" in datacenter {name}"))
    }

    /// Whether a request needs nodes of other datacenters, because the reachable replicas in this one cannot be enough.
    pub(crate) fn needs_far_nodes(&self, tally: &Tally) -> bool {
        let Some(record) = self.shared.consensus.current().filter(|record| record.is_separate())
        else {
            return false;
        };
        let near = record.datacenter(self.own());
        let is_near = |node: &NodeId| record.datacenter(*node) == near && self.is_reachable(*node);
        !tally.can_reach(tally.primaries().filter(is_near))
    }

    /// How long a request waits for the replicas that it has asked before it asks others in their place.
    pub(crate) fn patience_ms(&self, tally: &Tally) -> u64 {
        match self.needs_far_nodes(tally) {
            true => self.shared.config.far_patience_ms,
            false => self.shared.config.read_patience_ms,
        }
    }

    /// When a read that begins at this moment asks a further replica, unless enough have answered.
    pub(crate) fn hedge_at(&self, tally: &Tally) -> Instant {
        match self.needs_far_nodes(tally) {
            true => self.shared.far_hedge_delay.hedge_at(self.instant()),
            false => self.shared.hedge_delay.hedge_at(self.instant()),
        }
    }

    /// Notes that a replica has answered a read that was sent at `asked`.
    pub(crate) fn note_response(&mut self, node: NodeId, asked: Instant) {
        let now = self.instant();
        match self.shared.is_far(node) {
            true => self.shared.far_hedge_delay.on_answer(asked, now),
            false => self.shared.hedge_delay.on_answer(asked, now),
        }
    }

    /// Whether a node may coordinate a request at this level that has reached this node. At a local level, a far node
    /// would count the replicas of its own datacenter.
    pub(crate) fn may_coordinate(&self, node: NodeId, level: Level) -> bool {
        !matches!(level, Level::LocalOne | Level::LocalQuorum) || !self.shared.is_far(node)
    }
}
