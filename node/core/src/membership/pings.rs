//! Protects the joint configurations of learners that gossip calls dead by mistake.
//!
//! Owners abandon the joint configurations of a learner that is not up. That is always safe, but the learner then pauses
//! for half a minute. Gossip may suspect a member for a long time, for example while the member is busy with its copies.
//! A ping on the member's own connection is better evidence.

use std::collections::BTreeMap;

use quoit_ring::layout::Change;
use quoit_ring::{ClusterRecord, NodeId, VnodeIndex};

use crate::time::Instant;
use crate::turn::Turn;

/// How long a member counts as alive after its last ping, in milliseconds. Members ping every second.
const HEARD_MS: u64 = 2_000;

/// When each member has last pinged this node.
#[derive(Debug, Default)]
pub(crate) struct Pings(BTreeMap<NodeId, Instant>);

impl Pings {
    /// Notes the ping of a member.
    pub(crate) fn on_ping(&mut self, from: NodeId, now: Instant) {
        self.0.retain(|_, at| now.ms_since(*at) < HEARD_MS);
        self.0.insert(from, now);
    }

    /// The same change, but it abandons no joint configuration whose learner or driver is connected and still pings, and
    /// none of another shard. `None` if nothing is left of the change.
    pub(super) fn spare_heard(&self, change: Change, turn: &Turn<'_>) -> Option<Change> {
        let Change::Abandon(mut lost) = change else { return Some(change) };
        let record = turn.cluster.consensus.current()?;
        let is_heard = |node: NodeId| {
            turn.cluster.liveness.is_connected(node)
                && self.0.get(&node).is_some_and(|at| turn.instant().ms_since(*at) < HEARD_MS)
        };
        lost.retain(|(vnode, _)| {
            turn.cluster.has(*vnode) && !carried_out_by(record, *vnode).is_some_and(is_heard)
        });
        (!lost.is_empty()).then_some(Change::Abandon(lost))
    }
}

/// The learner or the driver of a virtual node's joint configuration.
fn carried_out_by(record: &ClusterRecord, vnode: VnodeIndex) -> Option<NodeId> {
    let learner = record.joint_move(vnode).map(|it| it.learner);
    learner.or_else(|| record.joint_closing(vnode).map(|it| it.driver))
}
