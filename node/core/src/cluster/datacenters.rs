//! Near and far nodes. If datacenters count separately, requests ask the nodes of this node's datacenter first, and do not
//! take the distance of others for slowness. Otherwise no node is far.

use quoit_ring::{Level, NodeId};

use super::Cluster;
use crate::cluster::quorum::Tally;

impl Cluster {
    /// Whether a node is in another datacenter than this one. Always `false` unless datacenters count separately.
    pub(crate) fn is_far(&self, node: NodeId) -> bool {
        let record = self.consensus.current().filter(|record| record.is_separate());
        record.is_some_and(|it| it.datacenter(node) != it.datacenter(self.config.node))
    }

    /// Whether there are several datacenters, which count separately.
    pub(crate) fn has_far_nodes(&self) -> bool {
        self.consensus.current().is_some_and(|it| it.is_separate() && it.datacenters().len() > 1)
    }

    /// The datacenter of this node; empty without a record.
    pub(crate) fn near(&self) -> &str {
        let record = self.consensus.current();
        record.and_then(|record| record.datacenter(self.own())).unwrap_or_default()
    }

    /// " in datacenter dc2", for messages about nodes that are all in one datacenter.
    pub(crate) fn in_datacenter_of(&self, nodes: &[NodeId]) -> String {
        let record = self.consensus.current();
        let name = nodes.first().and_then(|node| record?.datacenter(*node));
        name.map_or_else(String::new, |name| format!(" in datacenter {name}"))
    }

    /// Whether a request needs nodes of other datacenters, because the reachable replicas in this one cannot be enough.
    pub(crate) fn needs_far_nodes(&self, tally: &Tally) -> bool {
        let Some(record) = self.consensus.current().filter(|record| record.is_separate()) else {
            return false;
        };
        let near = record.datacenter(self.own());
        let is_near = |node: &NodeId| record.datacenter(*node) == near && self.is_reachable(*node);
        !tally.can_reach(tally.primaries().filter(is_near))
    }

    /// How long a request waits for the replicas that it has asked before it asks others in their place.
    pub(crate) fn patience_ms(&self, tally: &Tally) -> u64 {
        match self.needs_far_nodes(tally) {
            true => self.config.far_patience_ms,
            false => self.config.read_patience_ms,
        }
    }

    /// Whether a node may coordinate a request at this level that has reached this node. At a local level, a far node
    /// would count the replicas of its own datacenter.
    pub(crate) fn may_coordinate(&self, node: NodeId, level: Level) -> bool {
        !matches!(level, Level::LocalOne | Level::LocalQuorum) || !self.is_far(node)
    }
}
