//! The peers that have lately stored writes which this node has coordinated.
//!
//! This node's own copy has counted for these writes, but no message has told the peers so. They therefore get a ping as soon as the
//! commit log has grown, without waiting for the regular one.

use std::collections::BTreeMap;

use quoit_ring::NodeId;

use crate::time::Instant;

/// How long a peer stays a witness after its last acknowledgement, in milliseconds. This node's own commit may end later than the peer's.
const WITNESS_MS: u64 = 1_000;
/// Witnesses get at most two pings in this many milliseconds: one may follow the acknowledgement, and one this node's own commit.
const TWICE_MS: u64 = 100;

#[derive(Debug, Default)]
pub(crate) struct Witnesses {
    /// When each has last acknowledged a write.
    peers: BTreeMap<NodeId, Instant>,
    /// Whether one of them may not know how far the log is durable.
    pub(super) has_news: bool,
    /// When the next two pings may be sent.
    turns: [Instant; 2],
}

impl Witnesses {
    pub(super) fn on_acknowledged(&mut self, peer: NodeId, now: Instant) {
        self.has_news |= self.peers.insert(peer, now).is_none();
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        (self.has_news && !self.peers.is_empty()).then_some(self.turns[0])
    }

    /// The peers that are to be pinged now.
    pub(crate) fn take_due(&mut self, now: Instant) -> Vec<NodeId> {
        if self.next_deadline().is_none_or(|at| at > now) {
            return Vec::new();
        }
        self.peers.retain(|_, at| now.ms_since(*at) < WITNESS_MS);
        (self.has_news, self.turns) = (false, [self.turns[1], now.plus_ms(TWICE_MS)]);
        self.peers.keys().copied().collect()
    }
}
