//! The hybrid time at which a change begins (see [`ChangeId::begun`](quoit_protocol::change::ChangeId::begun)).
//!
//! It must not be too late: nodes adopt it, so clients that guessed the time would keep hybrid time ahead of the clocks.
//! And it must not be earlier than the key's last plain write: otherwise a repetition cannot find out whether the change
//! was made. Hybrid time may jump at any moment, so no estimate meets both needs. A change therefore begins at the greatest
//! time that the session has seen, and after a pause the session first asks the key's primaries for theirs.

use quoit_protocol::ClientResponse;
use quoit_protocol::change::AskTime;
use quoit_ring::{ClusterRecord, HybridTime, NodeId, Table};

use crate::check;
use crate::peer::PeerId;
use crate::pending::Phase;
use crate::{Effect, Instant, OperationId, Session};

/// Maximum age of an answer whose time a change may begin at.
const AGE_US_MAX: u64 = 20_000;
/// Number of primaries whose times are enough. With N = 3, one of two has seen the key's last write. With more replicas
/// that is very likely, and the change does not have to wait for other datacenters.
const ANSWERS_MIN: usize = 2;
/// Maximum time for which a change waits for these answers. An older time makes no result wrong.
const WAIT_US_MAX: u64 = 250_000;
/// The wait also ends after the operation's remaining time divided by this number.
const WAIT_DIVISOR: u64 = 8;

impl Session {
    /// Adopts the time of a response. Returns whether the response has one.
    pub(crate) fn observe_time(
        &mut self,
        now: Instant,
        from: PeerId,
        response: &ClientResponse,
    ) -> bool {
        let time = check::time_of(response);
        if time == HybridTime::ZERO {
            return false;
        }
        self.time = self.time.max(time);
        self.peers.get_mut(from).expect("a link's peer is known").time_told_at = Some(now);
        // A single answer to a question for the time is not enough.
        if !matches!(response, ClientResponse::Record(_)) {
            self.time_observed_at = now;
        }
        true
    }

    /// Whether an operation is a change that has to wait for the time of its key's primaries. If so, they are asked, and
    /// the operation is dispatched again after each answer.
    pub(crate) fn waits_for_time(
        &mut self,
        now: Instant,
        id: OperationId,
        (record, table): (&ClusterRecord, &Table),
        effects: &mut Vec<Effect>,
    ) -> bool {
        let pending = self.operations.get_mut(&id).expect("the operation is under way");
        // A repetition keeps the time of its first attempt, and a refused change takes the time of the refusal. The caller
        // that has chosen an id has named a time with it.
        if !pending.operation.request.is_change()
            || pending.operation.request.chosen_id().is_some()
            || pending.uncertain > 0
            || pending.accepted_time.is_some()
        {
            return false;
        }
        let since = pending.time_asked_at.take().unwrap_or(now);
        let is_recent = |at: Instant| since.since_us(at) <= AGE_US_MAX;
        let wait_us = pending.operation.deadline.since_us(since) / WAIT_DIVISOR;
        let until = since.plus_us(wait_us.min(WAIT_US_MAX));
        if is_recent(self.time_observed_at) || now >= until {
            return false;
        }
        let vnode = pending.routing.expect("prepare has computed the routing").vnode;
        let primaries = record.primaries(vnode, table.placement());
        let peers = primaries.filter_map(|node| Some((node, self.peers.nodes.get(&node)?)));
        let (told, others): (Vec<_>, Vec<_>) = peers
            .filter(|(_, peer)| peer.up().is_some())
            .partition(|(_, peer)| peer.time_told_at.is_some_and(is_recent));
        if told.len() >= ANSWERS_MIN || others.is_empty() {
            return false;
        }
        (pending.phase, pending.time_asked_at) = (Phase::WaitingForTime, Some(since));
        let others: Vec<NodeId> = others.into_iter().map(|(node, _)| node).collect();
        others.into_iter().for_each(|node| self.ask_time(now, node, effects));
        self.waiting_for_time.insert(id);
        self.set_operation_timer(id, until);
        true
    }

    /// Asks a node for its time, unless such a question is unanswered.
    pub(crate) fn ask_time(&mut self, now: Instant, node: NodeId, effects: &mut Vec<Effect>) {
        let request = self.next_request();
        let peer = self.peers.node_mut(node).expect("the node is connected");
        if let (Some(link), None) = (peer.up(), peer.time_request) {
            (peer.time_request, peer.vigil.asked_at) = (Some(request), now);
            effects.push(Effect::Send { link, request, message: AskTime {}.into() });
        }
    }

    /// Tries again to send the changes that wait for the time, because a node has told it.
    pub(crate) fn dispatch_waiting_for_time(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        for id in std::mem::take(&mut self.waiting_for_time) {
            if self.operations.get(&id).is_some_and(|it| it.phase == Phase::WaitingForTime) {
                self.dispatch(now, id, effects);
            }
        }
    }
}
