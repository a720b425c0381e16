//! The promises of a settle round: to create no dot at or before the round's time any more. This module asks for
//! them, and gives them.

use quoit_ring::{HybridTime, NodeId};

use super::{Request, Settling};
use crate::event::{Effect, StorageRequest};
use crate::messages::peer::Refusal;
use crate::repair::hints::Hints;
use crate::repair::messages::{AskPromise, Promised};
use crate::shard::leftover_vnodes::LeftoverVnodes;
use crate::time::Instant;
use crate::turn::Turn;
use crate::turn::expiry;

/// Pause before nodes that have not promised are asked again, in milliseconds.
const ASK_AGAIN_MS: u64 = 5_000;
/// How long a node may take to answer a request for a promise, in milliseconds. Later answers are ignored.
const ANSWER_MS_MAX: u64 = 600_000;

impl Settling {
    /// Asks the nodes that have not promised yet. Once all have, asks for the hand-over of stand-ins.
    pub(super) fn ask_promises(
        &mut self,
        oldest_dot: Option<HybridTime>,
        turn: &mut Turn<'_>,
        hints: &Hints,
        leftover_vnodes: &LeftoverVnodes,
    ) {
        let now = turn.instant();
        let own = turn.own();
        let Some(round) = &mut self.round else { return };
        if round.ask_at > now {
            return;
        }
        round.ask_at = now.plus_ms(ASK_AGAIN_MS);
        let (epoch, until) = (round.epoch, round.until);
        let (missing, is_clear) = round.promises.missing();
        // The nodes that have not answered get a new request, because the old one may be lost. If it is not, its answer
        // still counts: a promise waits for the node's disk, and with a slow disk every answer comes after the pause.
        self.requests.retain(|_, request| match request {
            Request::PeerPromise { asked, .. } => now.ms_since(*asked) <= ANSWER_MS_MAX,
            _ => true,
        });
        for node in missing {
            if node == own && is_clear {
                if self.is_clear(own, until, turn, hints, leftover_vnodes) {
                    self.note_promise(own, until, is_clear, now);
                }
            } else if node == own {
                // A refusal is temporary: this node asks itself again after the pause.
                let _ = self.promise(until, None, oldest_dot, turn);
            } else if turn.cluster.liveness.is_up(node) {
                let request =
                    self.number(Request::PeerPromise { until, node, is_clear, asked: now });
                let message = AskPromise { epoch, time: turn.time(), until, is_clear }.into();
                turn.outbox.push(Effect::ToPeer { to: node, request, message });
            }
        }
    }

    /// Whether this node has handed over all stand-ins that it held when this leader first asked about `until`, and
    /// what it still holds as a former owner. Later stand-ins do not matter: with a dot at or before `until`, they
    /// belong to writes that were never acknowledged.
    fn is_clear(
        &mut self,
        leader: NodeId,
        until: HybridTime,
        turn: &Turn<'_>,
        hints: &Hints,
        leftover_vnodes: &LeftoverVnodes,
    ) -> bool {
        let since = self.clear_since.entry(leader).or_insert((until, turn.time()));
        if since.0 != until {
            *since = (until, turn.time());
        }
        !leftover_vnodes.has_any && hints.oldest_stand_in().is_none_or(|oldest| oldest > since.1)
    }

    /// A node has promised, or has handed over its stand-ins.
    fn note_promise(&mut self, node: NodeId, until: HybridTime, is_clear: bool, now: Instant) {
        let Some(round) = self.round.as_mut().filter(|round| round.until == until) else { return };
        round.promises.add(node, is_clear, now);
        if !is_clear && round.promises.missing().1 {
            // This was the last promise: now ask at once for the hand-over of stand-ins.
            round.ask_at = now;
            self.wake = Some(now);
        }
    }

    /// Promises to create no dot at or before `until` any more. The answer is sent once everything that this node has
    /// applied is durable.
    fn promise(
        &mut self,
        until: HybridTime,
        to: Option<(NodeId, u64)>,
        oldest_dot: Option<HybridTime>,
        turn: &mut Turn<'_>,
    ) -> Result<(), Refusal> {
        if !may_promise(until, oldest_dot, turn) {
            return Err(Refusal::Overloaded);
        }
        if !expiry::rules::may_collect(until, turn) {
            return Err(Refusal::Overloaded);
        }
        // First the clock, so that no further dot is at or before `until`. Then the barrier, which makes the writes
        // with earlier dots durable before the promise is sent.
        turn.outbox.clock.observe(until);
        turn.outbox.closed_time().close(until);
        let number = self.number(Request::Promise { until, to });
        turn.outbox.ask_storage_settling(number, StorageRequest::Barrier);
        Ok(())
    }

    /// A leader asks for a promise. The promise concerns the clock and the disk of this node, so it holds under every
    /// version of the record.
    pub(crate) fn on_ask_promise(
        &mut self,
        (from, request): (NodeId, u64),
        ask: &AskPromise,
        oldest_dot: Option<HybridTime>,
        turn: &mut Turn<'_>,
        hints: &Hints,
        leftover_vnodes: &LeftoverVnodes,
    ) {
        let is_served = turn.cluster.consensus.current().is_some();
        let answer = match is_served {
            _ if !turn.cluster.continuity.is_confirmed() => Err(Refusal::Recovering),
            true if ask.is_clear => {
                // A node that is behind may hold data of a virtual node whose seat it has lost, and not know it yet.
                let is_behind = turn.cluster.consensus.epoch() < ask.epoch;
                let is_clear =
                    self.is_clear(from, ask.until, turn, hints, leftover_vnodes) && !is_behind;
                let result = if is_clear { Ok(()) } else { Err(Refusal::Overloaded) };
                let message = Promised { time: turn.time(), result }.into();
                return turn.outbox.push(Effect::ToPeer { to: from, request, message });
            }
            true => self.promise(ask.until, Some((from, request)), oldest_dot, turn),
            false => Err(Refusal::WrongConfiguration),
        };
        if let Err(refusal) = answer {
            let message = Promised { time: turn.time(), result: Err(refusal) }.into();
            turn.outbox.push(Effect::ToPeer { to: from, request, message });
        }
    }

    /// A peer has answered a request for a promise.
    pub(crate) fn on_promised(
        &mut self,
        from: NodeId,
        request: u64,
        promised: &Promised,
        now: Instant,
    ) {
        let (until, is_clear) = match self.requests.get(&request) {
            Some(Request::PeerPromise { until, node, is_clear, .. }) if *node == from => {
                (*until, *is_clear)
            }
            Some(_) | None => return,
        };
        self.requests.remove(&request);
        if promised.result.is_ok() {
            self.forget_requests(|node, was_clear| (node, was_clear) == (from, is_clear));
            self.note_promise(from, until, is_clear, now);
        }
    }

    /// Forgets requests to peers, so that their answers are ignored. `is_forgotten` gets the peer, and whether the
    /// request was for the hand-over of stand-ins (`true`) or for a promise.
    pub(super) fn forget_requests(&mut self, is_forgotten: impl Fn(NodeId, bool) -> bool) {
        self.requests.retain(|_, request| match request {
            Request::PeerPromise { node, is_clear, .. } => !is_forgotten(*node, *is_clear),
            _ => true,
        });
    }

    pub(super) fn on_promise_durable(
        &mut self,
        until: HybridTime,
        to: Option<(NodeId, u64)>,
        turn: &mut Turn<'_>,
    ) {
        let Some((node, request)) = to else {
            let (own, now) = (turn.own(), turn.now.instant);
            return self.note_promise(own, until, false, now);
        };
        let promised = self.promised.entry(node).or_default();
        *promised = until.max(*promised);
        let message = Promised { time: turn.time(), result: Ok(()) }.into();
        turn.outbox.push(Effect::ToPeer { to: node, request, message });
    }
}

/// Whether this node can guarantee that it creates no dot at or before `until` any more. That needs three things: the
/// time is past on this node's clocks, no write with an older dot is in progress, and the durable lease is later, so
/// that a restart continues after it. The clock is never advanced to a future time for a promise.
pub(super) fn may_promise(
    until: HybridTime,
    oldest_dot: Option<HybridTime>,
    turn: &Turn<'_>,
) -> bool {
    let clock = &turn.outbox.clock;
    until < clock.read(turn.now.wall)
        && until <= turn.cluster.time_bound(turn.now)
        && until <= expiry::corrected_time(turn)
        && oldest_dot.is_none_or(|dot| dot > until)
        && clock.lease() > until
}
