//! Notices soon that a node was killed or paused. Its connection lasts as long as most operations may.
//!
//! A node that owes answers and says nothing may only be waiting, for a disk or an intent. So it is asked for its time, which it tells at
//! once. If it does not, and no packet of it arrives either, the node is **unresponsive**, and operations leave it as if the connection
//! were lost. [`quoit_protocol::vigil`] has the times.

use quoit_protocol::ClientRequest;
use quoit_protocol::change::AskTime;
use quoit_protocol::frame::SHARED_STREAM_BODY_BYTES_MAX;
use quoit_protocol::vigil::{LOOK_MS, QUIET_MS, RoundTrip};
use quoit_ring::NodeId;

use crate::peer::Peer;
use crate::session::Timer;
use crate::{Effect, Instant, LinkId, OperationId, Session};

/// How much longer an operation waits if it cannot be repeated, or if that is costly.
const LAST_CHANCE_MS: u64 = 700;
/// The same for a transaction that writes: only the attempt that commits it has its values and sums. A repetition still ends within a second.
const TRANSACTION_CHANCE_MS: u64 = 550;
/// When in these times the node gets another probe. A multiple of [`LOOK_MS`].
const PROBED_AGAIN_MS: u64 = 350;

/// What a session knows about the signs of life of one connection.
#[derive(Debug, Default)]
pub(crate) struct Vigil {
    /// For how long the node has owed answers and sent none, counted in whole looks.
    quiet_ms: u64,
    /// The part of that time in which a question for the time was open, and no packet has arrived.
    probed_ms: u64,
    /// When the hello or the last question for the time was sent.
    pub(crate) asked_at: Instant,
    round_trip: RoundTrip,
    pub(crate) is_unresponsive: bool,
}

impl Vigil {
    pub(crate) fn on_response(&mut self) {
        (self.quiet_ms, self.probed_ms, self.is_unresponsive) = (0, 0, false);
    }

    /// The request of [`Vigil::asked_at`] is answered.
    pub(crate) fn on_echo(&mut self, now: Instant) {
        self.round_trip.note(now.since_us(self.asked_at) / 1_000);
    }
}

impl Session {
    /// The connections whose nodes have not told their time when they were asked. The driver reports [`Event::Heard`](crate::Event::Heard) for
    /// these.
    pub fn probed_links(&self) -> impl Iterator<Item = LinkId> {
        let is_probed = |peer: &&Peer| peer.time_request.is_some() && peer.in_flight > 0;
        self.peers.nodes.values().filter(is_probed).filter_map(Peer::up)
    }

    pub(crate) fn on_heard(&mut self, link: LinkId) {
        if let Some(peer) = self.peers.of_link(link).and_then(|id| self.peers.get_mut(id)) {
            peer.vigil.probed_ms = 0;
        }
    }

    /// A node owes an answer.
    pub(crate) fn keep_vigil(&mut self, now: Instant) {
        if !std::mem::replace(&mut self.is_vigilant, true) {
            self.timers.insert((now.plus_us(LOOK_MS * 1_000), Timer::Vigil));
        }
    }

    /// Looks at the nodes that owe answers. The timer was due at `due`.
    pub(crate) fn on_look(&mut self, now: Instant, due: Instant, effects: &mut Vec<Effect>) {
        self.timers.remove(&(due, Timer::Vigil));
        self.is_vigilant = false;
        let owing = self.peers.nodes.iter().filter(|(_, peer)| peer.in_flight > 0);
        for node in owing.map(|(node, _)| *node).collect::<Vec<_>>() {
            self.keep_vigil(now);
            // Operations that leave one node may bring a new record, without the next one.
            let Some(Peer { vigil, time_request, .. }) = self.peers.node_mut(node) else {
                continue;
            };
            vigil.quiet_ms += LOOK_MS;
            if time_request.is_none() {
                if vigil.quiet_ms >= QUIET_MS + vigil.round_trip.usual_ms() {
                    self.ask_time(now, node, effects);
                }
                continue;
            }
            vigil.probed_ms += LOOK_MS;
            if let Some(overdue_ms) = vigil.probed_ms.checked_sub(vigil.round_trip.patience_ms()) {
                vigil.is_unresponsive = true;
                if overdue_ms == PROBED_AGAIN_MS {
                    self.probe_again(node, effects);
                }
                self.leave_unresponsive(now, node, overdue_ms, effects);
            }
        }
    }

    /// A node that runs acknowledges the packet at once, even if its requests wait in a long queue. Nobody needs the answer.
    fn probe_again(&mut self, node: NodeId, effects: &mut Vec<Effect>) {
        let (request, link) = (self.next_request(), self.peers.nodes.get(&node).and_then(Peer::up));
        effects.extend(link.map(|link| Effect::Send { link, request, message: AskTime {}.into() }));
    }

    /// Ends the attempts at a node whose operations can go to another primary, and have had their chance. Writes that cannot be repeated end as
    /// unknown: their callers can do more about that than wait.
    fn leave_unresponsive(
        &mut self,
        now: Instant,
        node: NodeId,
        overdue_ms: u64,
        effects: &mut Vec<Effect>,
    ) {
        let at_node = self.attempts.iter().filter(|(_, it)| it.node == node && it.is_counted);
        let leaving = at_node.filter(|(_, it)| {
            self.has_untried_primary(now, it.operation)
                && overdue_ms >= self.chance_ms(it.operation)
        });
        let leaving = leaving.map(|(request, attempt)| (*request, *attempt)).collect();
        self.end_attempts(now, leaving, "has stopped responding", effects);
    }

    /// How long an operation still waits for an unresponsive node.
    fn chance_ms(&self, id: OperationId) -> u64 {
        let pending = &self.operations[&id];
        let message = &pending.operation.request.message;
        let bytes: usize = message.step_sizes().iter().map(|it| it.1).sum();
        let is_cheap_to_repeat = pending.is_repeatable()
            && pending.may_retry_now()
            && bytes <= SHARED_STREAM_BODY_BYTES_MAX;
        match message {
            _ if !is_cheap_to_repeat => LAST_CHANCE_MS,
            ClientRequest::Transact(transact) if transact.writes() => TRANSACTION_CHANCE_MS,
            _ => 0,
        }
    }
}
