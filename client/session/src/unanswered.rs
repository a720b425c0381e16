//! Attempts that stay without an answer, although their node may run: it may be cut off from the others, or its disk may hang. The
//! module `vigil` finds the nodes that do not run.

use quoit_protocol::frame::SHARED_STREAM_BODY_BYTES_MAX;
use quoit_protocol::{ClientRequest, Write};

use crate::pending::Phase;
use crate::{Effect, Instant, OperationId, Session};

/// Age at which an unanswered attempt counts as the node's timeout.
const TIMEOUT_AGE_US_MIN: u64 = 250_000;
/// A change avoids a suspected coordinator for its remaining time divided by this number. Later the coordinator can be
/// asked, because the other nodes may be the ones that fail.
const SUSPICION_DIVISOR: u64 = 2;

impl Session {
    /// Asks a second node, because an attempt has been unanswered for long. If the operation is hedged, the first node
    /// may still answer.
    pub(crate) fn on_second_node_due(
        &mut self,
        now: Instant,
        id: OperationId,
        effects: &mut Vec<Effect>,
    ) {
        if let Some(until) = self.queued_until(id).filter(|until| *until > now) {
            return self.set_operation_timer(id, until);
        }
        if !self.operations[&id].operation.request.is_hedged() {
            return self.leave_silent_node(now, id, effects);
        }
        if let Some(&request) = self.operations[&id].open.last() {
            self.note_unanswered(now, request);
        }
        let open = self.operations[&id].open.len();
        self.dispatch(now, id, effects);
        // No other node could be asked: keep waiting for the open attempts.
        if let Some(pending) = self.operations.get_mut(&id)
            && pending.open.len() == open
            && open > 0
        {
            pending.phase = Phase::InFlight;
            let timer = pending.second_node_at(now);
            self.set_operation_timer(id, timer);
        }
    }

    /// Until when an attempt counts as waiting behind others, because its node keeps answering: if it is a large write, or if other
    /// operations find no node with room. A second attempt would lengthen the queues, and the first one would stay uncertain.
    fn queued_until(&self, id: OperationId) -> Option<Instant> {
        let pending = &self.operations[&id];
        let is_large = matches!(&pending.operation.request.message,
            ClientRequest::Write(Write { value: Some(value), .. }) if value.len() > SHARED_STREAM_BODY_BYTES_MAX);
        let node = self.attempts.get(pending.open.last()?)?.node;
        let answered_at = self.peers.nodes.get(&node)?.waits_since;
        (is_large || self.queued > 0).then(|| answered_at.plus_us(pending.hedge_after_us()))
    }

    /// Notes in the trail that an attempt has no answer, and puts its node last if the attempt is old.
    pub(crate) fn note_unanswered(&mut self, now: Instant, request: u64) {
        let attempt = self.attempts[&request];
        let age_us = now.since_us(attempt.sent);
        let pending =
            self.operations.get_mut(&attempt.operation).expect("attempts end with their operation");
        pending.trail.note_unanswered(attempt.node, age_us / 1_000);
        if age_us >= TIMEOUT_AGE_US_MIN
            && !attempt.is_penalised
            && let Some(peer) = self.peers.node_mut(attempt.node)
        {
            peer.on_timeout(now);
            self.attempts.get_mut(&request).expect("it was looked up above").is_penalised = true;
        }
    }

    /// Repeats a change of a key or the creation of a table at another node, as if the connection to the silent one
    /// were lost. The first node's answer is ignored. Otherwise the client might report a false condition, and the
    /// second node might still make the change.
    fn leave_silent_node(&mut self, now: Instant, id: OperationId, effects: &mut Vec<Effect>) {
        let pending = &self.operations[&id];
        let mut up = self.peers.nodes.iter().filter(|(_, peer)| peer.up().is_some());
        let has_other = match pending.routing {
            Some(_) => self.has_untried_primary(now, id),
            None => up.any(|(node, _)| !pending.tried.contains(node)),
        };
        if !has_other {
            return self.set_operation_timer(id, pending.operation.deadline);
        }
        self.suspect_coordinator(now, id);
        for request in self.operations[&id].open.clone() {
            self.note_unanswered(now, request);
            self.close_attempt(request);
        }
        self.dispatch(now, id, effects);
    }

    /// Puts the key's coordinator last for a change whose node is silent. That node may have forwarded the change, so
    /// the coordinator may be the one that has failed. An attempt there would use up all the time that is left.
    fn suspect_coordinator(&mut self, now: Instant, id: OperationId) {
        let coordinator = self.first_connected_coordinator(id);
        let pending = self.operations.get_mut(&id).expect("the operation is under way");
        let until = now.plus_us(pending.operation.deadline.since_us(now) / SUSPICION_DIVISOR);
        pending.suspect = coordinator.map(|node| (node, until));
    }
}
