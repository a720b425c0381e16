//! Notices that the answers of peers reach this shard late, because its processor or its links are slow. Whatever such a shard coordinates
//! takes many times as long as elsewhere, and may end as unknown. So it sends its clients to the other nodes, which pass over it too.

use std::collections::BTreeSet;

use quoit_protocol::{Failure, FailureCode};
use quoit_ring::NodeId;

use super::Cluster;
use crate::messages::operation::not_done;
use crate::time::Instant;

/// The wait of a peer's message for the processor, or the round trip within a datacenter, from which on a shard is remote.
pub(crate) const LATE_MS: u64 = 200;

/// The signs that a shard is remote.
#[derive(Debug, Default)]
pub(crate) struct Remoteness {
    /// Until when the last message of a peer shows a slow processor.
    backlog_until: Instant,
    /// The peers whose last echo was late.
    late_peers: BTreeSet<NodeId>,
    /// The verdict at the end of the last event.
    pub(crate) is_remote: bool,
}

impl Remoteness {
    /// A peer's message has waited for the processor.
    pub(crate) fn on_wait(&mut self, waited_ms: u64, now: Instant) {
        self.backlog_until = if waited_ms >= LATE_MS { now.plus_ms(LATE_MS) } else { now };
    }

    pub(crate) fn on_echo(&mut self, from: NodeId, round_trip_ms: u64) {
        if round_trip_ms >= LATE_MS {
            self.late_peers.insert(from);
        } else {
            self.late_peers.remove(&from);
        }
    }
}

impl Cluster {
    /// The connected members in this node's datacenter.
    pub(crate) fn near_peers(&self) -> impl Iterator<Item = NodeId> {
        let is_near = |it: &NodeId| *it != self.own() && !self.is_far(*it);
        self.consensus.members().filter(move |it| is_near(it) && self.liveness.is_connected(*it))
    }

    /// Call this at the end of each event. Returns whether the shard has just become remote.
    pub(crate) fn judge_remoteness(&mut self, now: Instant) -> bool {
        let Remoteness { backlog_until, late_peers, is_remote: was_remote } =
            &self.process.remoteness;
        // A single late peer may be the slow one itself.
        let has_slow_links = late_peers.len() > 1
            && self.near_peers().all(|it| late_peers.contains(&it))
            && self.near_peers().count() > 1;
        let is_remote = now < *backlog_until || has_slow_links;
        let is_new = is_remote && !was_remote;
        self.process.remoteness.is_remote = is_remote;
        is_new
    }

    /// The failure for the requests of clients, if this shard is remote and most members are not slow.
    pub(crate) fn remoteness_refusal(&self) -> Option<Failure> {
        let is_refused = self.process.remoteness.is_remote
            && self.has_slower_disk(self.own(), self.consensus.members());
        is_refused.then(|| {
            not_done(
                FailureCode::NotServing,
                "this node's processor or links are slow: ask another",
            )
        })
    }
}
