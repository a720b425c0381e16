//! Handlers for peers that may be [silent](crate::turn::vigil).

use quoit_ring::NodeId;

use super::{NodeCore, turn};
use crate::cluster::remoteness::LATE_MS;
use crate::event::{Effect, Effects};
use crate::messages::peer::Probe;
use crate::time::Now;

impl NodeCore {
    /// Sends a probe to each quiet peer that a request waits for. If a probe stays unanswered, requests stop waiting for that peer.
    pub(super) fn look_at_awaited(&mut self, now: Now, effects: &mut Effects) {
        let mut awaited = self.shard.pending.vigil.relied_on.clone();
        self.shard.operations.add_awaited(&mut awaited);
        awaited.extend(self.shard.register_keys.intents.awaited());
        awaited.retain(|node| self.knows_probes(*node));
        let findings = self.shard.pending.vigil.look(&awaited, &self.cluster, now.instant);
        for to in findings.to_probe {
            self.shard.pending.silences.on_asked(to, now.instant);
            self.probe(to, now, effects);
        }
        for node in findings.silent {
            self.stop_waiting_for(node, now, effects);
            self.shard.register_keys.intents.on_peer_lost(node, &mut turn!(self, now, effects));
        }
    }

    /// A peer has said whether it is slow. Requests that have chosen it before it knew that go on without it.
    pub(super) fn follow_slowness(
        &mut self,
        node: NodeId,
        is_slow: bool,
        now: Now,
        effects: &mut Effects,
    ) {
        let was_slow = self.cluster.liveness.is_slow(node);
        self.cluster.liveness.set_slow(node, is_slow);
        if !was_slow && self.cluster.is_slower_than_most(node, self.cluster.reachable_members()) {
            self.stop_waiting_for(node, now, effects);
        }
    }

    fn stop_waiting_for(&mut self, node: NodeId, now: Now, effects: &mut Effects) {
        for id in self.shard.operations.ids() {
            self.with_operation(id, now, effects, |it, turn, lent| it.on_silent(node, turn, lent));
        }
    }

    /// A probe was answered. Admission allows for the round trip, and many long ones make this shard remote.
    pub(super) fn follow_echo(&mut self, from: NodeId, round_trip_ms: u64) {
        let pending = &mut self.shard.pending;
        pending.costly.on_round_trip(pending.vigil.longest_round_trip_ms());
        self.cluster.process.remoteness.on_echo(from, round_trip_ms);
        self.cluster.judge_links();
    }

    /// Measures the links while they may be slow. Call this once a second.
    pub(super) fn probe_links(&mut self, now: Now, effects: &mut Effects) {
        self.cluster.judge_links();
        let slowest_ms = std::mem::take(&mut self.shard.pending.costly.slowest_ms);
        if slowest_ms >= LATE_MS || self.cluster.process.remoteness.has_doubts() {
            self.cluster.near_peers().for_each(|peer| self.probe(peer, now, effects));
        }
    }

    /// Also sent on each new connection, to learn its round trip.
    pub(super) fn probe(&self, to: NodeId, now: Now, effects: &mut Effects) {
        if self.knows_probes(to) {
            let message = Probe { sent_us: now.instant.0 }.into();
            effects.push(Effect::ToPeer { to, request: 0, message });
        }
    }

    fn knows_probes(&self, node: NodeId) -> bool {
        let liveness = &self.cluster.liveness;
        liveness.is_connected(node) && !liveness.is_previous(node)
    }
}
