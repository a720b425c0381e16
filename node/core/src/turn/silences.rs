//! How long each peer has been silent since this node asked it something.
//!
//! Replicas that are slow to answer, or seem dead, are asked last. Otherwise one replica that hangs would raise the
//! median response time of every client.

use std::collections::BTreeMap;

use quoit_ring::NodeId;

use crate::cluster::Cluster;
use crate::cluster::liveness::Liveness;
use crate::time::Instant;

/// Response time in milliseconds after which a peer counts as slow.
const SLOW_AFTER_MS: u64 = 40;
/// The same for the tasks of jobs. The [vigil](super::vigil) finds a dead peer sooner.
const JOB_SLOW_AFTER_MS: u64 = 1_000;

/// The peers that owe an answer.
#[derive(Debug, Default)]
pub(crate) struct Silences {
    /// When the first request was sent after the last message from each peer.
    unanswered_since: BTreeMap<NodeId, Instant>,
    /// The latest instant at which a peer was asked, and the first such peer.
    first_asked: Option<(Instant, NodeId)>,
}

impl Silences {
    /// Notes that a request was sent to a peer.
    pub(crate) fn on_asked(&mut self, node: NodeId, now: Instant) {
        self.unanswered_since.entry(node).or_insert(now);
        self.first_asked = Some((now, self.first_asked(now).unwrap_or(node)));
    }

    /// The first peer that was asked at this instant. All events of a driver's batch have the same instant.
    pub(crate) fn first_asked(&self, now: Instant) -> Option<NodeId> {
        self.first_asked.filter(|(at, _)| *at == now).map(|(_, node)| node)
    }

    /// Ends a peer's silence. Call this when a message arrives from the peer, and when its connection begins or ends.
    pub(crate) fn end(&mut self, node: NodeId) {
        self.unanswered_since.remove(&node);
    }

    /// Penalty of a peer when replicas are ordered: 0 healthy, +1 slow, +1 suspected dead, 3 not connected. The distance
    /// of another datacenter is no slowness.
    pub(crate) fn penalty(&self, node: NodeId, now: Instant, cluster: &Cluster) -> u8 {
        let slow_after_ms =
            if cluster.is_far(node) { cluster.config.far_patience_ms } else { SLOW_AFTER_MS };
        self.penalty_after(slow_after_ms, node, now, &cluster.liveness)
    }

    /// [`Silences::penalty`] as if the peer were in this datacenter.
    pub(crate) fn near_penalty(&self, node: NodeId, now: Instant, liveness: &Liveness) -> u8 {
        self.penalty_after(SLOW_AFTER_MS, node, now, liveness)
    }

    /// [`Silences::penalty`] for a background job.
    pub(crate) fn job_penalty(&self, node: NodeId, now: Instant, liveness: &Liveness) -> u8 {
        self.penalty_after(JOB_SLOW_AFTER_MS, node, now, liveness)
    }

    /// [`Silences::penalty`] if a peer is slow after this time.
    fn penalty_after(
        &self,
        slow_after_ms: u64,
        node: NodeId,
        now: Instant,
        liveness: &Liveness,
    ) -> u8 {
        if !liveness.is_connected(node) {
            return 3;
        }
        let since = self.unanswered_since.get(&node);
        let is_slow = since.is_some_and(|since| now.ms_since(*since) >= slow_after_ms);
        u8::from(is_slow) + u8::from(!liveness.is_up(node))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_silent_peer_is_asked_last_until_it_is_heard() {
        let (mut silences, mut liveness) = (Silences::default(), Liveness::default());
        let peers = [NodeId(1), NodeId(2)];
        peers.into_iter().for_each(|peer| liveness.on_connected(peer, 6));
        silences.on_asked(NodeId(1), Instant(0));
        let later = Instant(0).plus_ms(100);
        assert_eq!(peers.map(|peer| silences.near_penalty(peer, later, &liveness)), [1, 0]);
        silences.end(NodeId(1));
        assert_eq!(silences.near_penalty(NodeId(1), later, &liveness), 0);
    }
}
