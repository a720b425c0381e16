//! Which owners have handed over the coordination of writes.
//!
//! When a move finishes, the source must not coordinate writes any more, and a write in progress would end with an
//! unknown outcome. So the learner takes over before that ([`TakeOver`](crate::messages::peer::TakeOver)): from then on, the
//! source forwards all writes of the virtual node. A learner coordinates no rounds of `register` tables. So if no other
//! owner can, the source refuses such requests until the move has finished, and clients repeat them.
//!
//! The owners in a datacenter that is removed need no request, because those that stay have all data. They forward
//! writes during the whole joint configuration. Until their earlier writes have ended, they let the driver's comparison
//! wait, without which the removal cannot finish.

use std::collections::BTreeMap;

use quoit_ring::{ClusterRecord, ConfigurationNumber, NodeId, VnodeIndex};

use crate::admission::RoutedWrite;
use crate::cluster::quorum::Tally;
use crate::messages::operation::Routing;
use crate::time::Instant;
use crate::turn::Turn;

/// How long a change of members waits for the writes of an owner that loses its seat, in milliseconds.
pub(super) const TAKE_OVER_MS: u64 = 5_000;

/// Lists virtual nodes that are moving: those whose coordination this node has handed over, and those whose removal
/// this node delays. Each entry includes the configuration number that the virtual node has during the move.
#[derive(Debug, Default)]
pub(crate) struct Coordination {
    /// When the learner has first asked for the coordination.
    handed_over: BTreeMap<(VnodeIndex, ConfigurationNumber), Instant>,
    /// Since when the removal of this node's datacenter has waited for writes.
    delayed: BTreeMap<(VnodeIndex, ConfigurationNumber), Instant>,
}

impl Coordination {
    /// The learner of a joint configuration coordinates the writes of this virtual node from now on.
    pub(crate) fn hand_over(&mut self, joint: (VnodeIndex, ConfigurationNumber), now: Instant) {
        self.handed_over.entry(joint).or_insert(now);
    }

    /// Whether this node is about to lose its seat, so that it must begin no more rounds. If the move does not finish in
    /// time, it goes on with them.
    pub(crate) fn ends_rounds(&self, routing: Routing, now: Instant) -> bool {
        let since = self.handed_over.get(&(routing.vnode, routing.configuration));
        since.is_some_and(|since| now.ms_since(*since) < TAKE_OVER_MS)
    }

    /// Whether this node must forward a write, although it is a primary.
    pub(crate) fn is_handed_over(
        &self,
        write: &RoutedWrite,
        tally: &Tally,
        turn: &Turn<'_>,
    ) -> bool {
        let Routing { vnode, configuration, .. } = write.routing;
        let closed = turn.cluster.closed_owners(vnode);
        let may_take_over = |node: NodeId| {
            !closed.contains(&node)
                && turn.cluster.is_reachable(node)
                && turn.cluster.may_coordinate(node, write.level)
        };
        self.handed_over.contains_key(&(vnode, configuration))
            || (closed.contains(&turn.own()) && tally.primaries().any(may_take_over))
    }

    /// Whether a comparison under this configuration is to wait for the writes that this node coordinates.
    pub(crate) fn delays_removal(
        &mut self,
        compared: (VnodeIndex, ConfigurationNumber),
        turn: &Turn<'_>,
    ) -> bool {
        let now = turn.instant();
        turn.cluster.closed_owners(compared.0).contains(&turn.own())
            && now.ms_since(*self.delayed.entry(compared).or_insert(now)) < TAKE_OVER_MS
    }

    /// Forgets the joint configurations that have ended.
    pub(crate) fn on_record(&mut self, record: &ClusterRecord) {
        for joints in [&mut self.handed_over, &mut self.delayed] {
            joints.retain(|(vnode, number), _| record.configuration(*vnode) == *number);
        }
    }
}
