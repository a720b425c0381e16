//! Notices soon that a peer was killed or paused, if requests wait for this peer alone. Its connection lasts for seconds.
//!
//! A peer that says nothing may only be waiting, for a disk or an intent. So it gets a probe, which it answers at once. If the answer does not
//! come, the peer is **silent**, and the requests go on without it. A wrong verdict costs rounds, and makes no result wrong.
//! [`quoit_protocol::vigil`] has the times.

use std::collections::{BTreeMap, BTreeSet};

use quoit_protocol::vigil::{LOOK_MS, QUIET_MS, RoundTrip};
use quoit_ring::NodeId;

use crate::cluster::Cluster;
use crate::time::Instant;

/// The peers for which requests wait.
#[derive(Debug, Default)]
pub(crate) struct Vigil {
    /// `None` while no request waits for a single peer.
    pub(crate) look_at: Option<Instant>,
    /// For how long each awaited peer has sent nothing, counted in whole looks.
    quiet_ms: BTreeMap<NodeId, u64>,
    round_trips: BTreeMap<NodeId, RoundTrip>,
    /// The peers that were given work which has no answer, and have sent nothing since.
    pub(crate) relied_on: BTreeSet<NodeId>,
    /// The peers that were found silent, and have sent nothing since.
    silent: BTreeSet<NodeId>,
}

/// The result of a look.
#[derive(Debug, Default)]
pub(crate) struct Findings {
    pub(crate) to_probe: Vec<NodeId>,
    pub(crate) silent: Vec<NodeId>,
}

impl Vigil {
    /// A request has begun to wait for a single peer.
    pub(crate) fn keep(&mut self, now: Instant) {
        self.look_at.get_or_insert(now.plus_ms(LOOK_MS));
    }

    pub(crate) fn on_message(&mut self, from: NodeId) {
        self.quiet_ms.remove(&from);
        self.relied_on.remove(&from);
        self.silent.remove(&from);
    }

    pub(crate) fn is_silent(&self, node: NodeId) -> bool {
        self.silent.contains(&node)
    }

    pub(crate) fn on_echo(&mut self, from: NodeId, round_trip_ms: u64) {
        self.round_trips.entry(from).or_default().note(round_trip_ms);
    }

    /// The usual round trip to the most distant peer.
    pub(crate) fn longest_round_trip_ms(&self) -> u64 {
        self.round_trips.values().map(|it| it.usual_ms()).max().unwrap_or(0)
    }

    /// How long a peer may leave a request unanswered before it counts as silent.
    fn patience_ms(&self, node: NodeId, cluster: &Cluster) -> u64 {
        let round_trip = self.round_trips.get(&node).copied().unwrap_or_default();
        if cluster.is_far(node) { cluster.config.far_patience_ms } else { round_trip.patience_ms() }
    }

    /// Call this at [`Vigil::look_at`], with the peers for which requests wait.
    pub(crate) fn look(
        &mut self,
        awaited: &BTreeSet<NodeId>,
        cluster: &Cluster,
        now: Instant,
    ) -> Findings {
        self.look_at = (!awaited.is_empty()).then(|| now.plus_ms(LOOK_MS));
        self.quiet_ms.retain(|node, _| awaited.contains(node));
        let mut findings = Findings::default();
        for &node in awaited {
            let patience_ms = self.patience_ms(node, cluster);
            let quiet_ms = self.quiet_ms.entry(node).or_default();
            *quiet_ms += LOOK_MS;
            if *quiet_ms == QUIET_MS {
                findings.to_probe.push(node);
            } else if *quiet_ms >= QUIET_MS + patience_ms {
                findings.silent.push(node);
                self.relied_on.remove(&node);
                self.silent.insert(node);
            }
        }
        findings
    }
}
