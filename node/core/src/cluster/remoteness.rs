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
    /// Whether these are most of the near peers.
    has_slow_links: bool,
    /// The verdict at the end of the last event.
    pub(crate) is_remote: bool,
}

impl Remoteness {
    /// A peer's message has waited for the processor. The slower that is, the later the next message shows it.
    pub(crate) fn on_wait(&mut self, waited_ms: u64, now: Instant) {
        self.backlog_until = if waited_ms >= LATE_MS { now.plus_ms(waited_ms) } else { now };
    }

    /// Whether further probes are needed. One late echo must not count for ever.
    pub(crate) fn has_doubts(&self) -> bool {
        self.is_remote || !self.late_peers.is_empty()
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
    pub(crate) fn reachable_members(&self) -> impl Iterator<Item = NodeId> {
        self.consensus.members().filter(|it| self.is_reachable(*it))
    }

    /// The connected members in this node's datacenter.
    pub(crate) fn near_peers(&self) -> impl Iterator<Item = NodeId> {
        let is_near = |it: &NodeId| *it != self.own() && !self.is_far(*it);
        self.consensus.members().filter(move |it| is_near(it) && self.liveness.is_connected(*it))
    }

    /// Call this after each echo, and once a second.
    pub(crate) fn judge_links(&mut self) {
        let late_peers = &self.process.remoteness.late_peers;
        let late_peers =
            BTreeSet::from_iter(self.near_peers().filter(|it| late_peers.contains(it)));
        let late = late_peers.len();
        self.process.remoteness.late_peers = late_peers;
        // A single late peer may be the slow one itself.
        self.process.remoteness.has_slow_links = late > 1 && 2 * late > self.near_peers().count();
    }

    /// Call this at the end of each event. Returns whether the shard has just become remote.
    pub(crate) fn judge_remoteness(&mut self, now: Instant) -> bool {
        let signs = &mut self.process.remoteness;
        let was_remote = signs.is_remote;
        signs.is_remote = now < signs.backlog_until || signs.has_slow_links;
        signs.is_remote && !was_remote
    }

    /// The failure for the requests of clients, if this shard is remote, and most other members that it reaches are not slow.
    pub(crate) fn remoteness_refusal(&self) -> Option<Failure> {
        let others = self.reachable_members().filter(|it| *it != self.own());
        let is_refused =
            self.process.remoteness.is_remote && self.is_slower_than_most(self.own(), others);
        is_refused.then(|| {
            not_done(
                FailureCode::NotServing,
                "this node's processor or links are slow: ask another",
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use crate::time::Instant;
    use crate::turn::bench::{Bench, record};

    #[test]
    fn a_backlog_counts_for_as_long_as_a_message_has_waited_or_until_one_has_not() {
        let (mut cluster, at) =
            (Bench::new(record(1, Vec::new())).cluster, |ms| Instant(0).plus_ms(ms));
        let mut is_remote = |wait_ms: Option<u64>, at_ms| {
            wait_ms.into_iter().for_each(|it| cluster.process.remoteness.on_wait(it, at(at_ms)));
            cluster.judge_remoteness(at(at_ms));
            cluster.process.remoteness.is_remote
        };
        assert!(is_remote(Some(900), 0) && is_remote(None, 800) && !is_remote(None, 900));
        assert!(is_remote(Some(900), 1_000) && !is_remote(Some(10), 1_100));
    }
}
