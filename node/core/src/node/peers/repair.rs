//! Handlers for the messages by which replicas repair each other.

use quoit_ring::NodeId;

use crate::event::{Effect, Effects, Tag};
use crate::messages::peer::{PeerMessage, Refusal};
use crate::node::{NodeCore, turn};
use crate::repair::anti_entropy::serve::{ExchangeRequest, NotServed};
use crate::time::Now;

impl NodeCore {
    pub(super) fn on_repair_message(
        &mut self,
        from: NodeId,
        request: u64,
        message: PeerMessage,
        now: Now,
        effects: &mut Effects,
    ) {
        match message {
            PeerMessage::Pushed(pushed) if self.shard.handoff.awaits(from, request) => {
                self.adopt_peer_time(pushed.time, now);
                let mut turn = turn!(self, now, effects);
                self.shard.handoff.on_answer(
                    from,
                    request,
                    pushed,
                    &mut turn,
                    &mut self.shard.hints,
                );
            }
            answer @ (PeerMessage::RootsCompared(_)
            | PeerMessage::NodesCompared(_)
            | PeerMessage::ChangesListed(_)
            | PeerMessage::Reconciled(_)
            | PeerMessage::Pushed(_)) => {
                let mut turn = turn!(self, now, effects);
                self.shard.anti_entropy.on_peer(
                    from,
                    request,
                    answer,
                    &mut turn,
                    &mut self.shard.pacing,
                );
            }
            PeerMessage::AskPromise(ask) => {
                self.adopt_peer_time(ask.time, now);
                // A change that a feed lacks delays the promise as a write in progress does.
                let oldest_dot = self.shard.operations.oldest_dot();
                let oldest_dot = oldest_dot.into_iter().chain(self.shard.due.earliest_flag()).min();
                let mut turn = turn!(self, now, effects);
                self.shard.settling.on_ask_promise(
                    (from, request),
                    &ask,
                    oldest_dot,
                    &mut turn,
                    &self.shard.hints,
                    &self.shard.leftover_vnodes,
                );
            }
            PeerMessage::Promised(promised) => {
                self.adopt_peer_time(promised.time, now);
                self.shard.settling.on_promised(from, request, &promised, now.instant);
            }
            PeerMessage::CheckFragment(check) => {
                self.check_fragment(self.cluster.own(), check, now, effects)
            }
            PeerMessage::Settle(settle) => {
                self.adopt_peer_time(settle.time, now);
                let mut turn = turn!(self, now, effects);
                if let Err(what) = self.shard.settling.on_settle(from, settle, &mut turn) {
                    turn.refuse_malformed(from, what);
                }
            }
            other => unreachable!("{other:?} is not about repair"),
        }
    }

    /// Serves one step of an exchange that a peer has begun.
    pub(super) fn serve_exchange(
        &mut self,
        from: NodeId,
        request: u64,
        message: ExchangeRequest,
        now: Now,
        effects: &mut Effects,
    ) {
        let head = *message.head();
        self.adopt_peer_time(head.time, now);
        if let ExchangeRequest::Roots(roots) = &message {
            self.hasten_refill(&roots.giving_up, head.placement, now);
        }
        let mut turn = turn!(self, now, effects);
        let kind = message.kind();
        let distrust = |vnode| self.shard.refill.distrust(vnode);
        let waits_for_writes = message.first_comparisons().iter().any(|&compared| {
            self.shard.membership.coordination.delays_removal(compared, &turn)
                && self.shard.operations.is_writing(|vnode| vnode == compared.0)
        });
        let is_hint = matches!(message, ExchangeRequest::HandOver(_));
        let is_paced = turn.cluster.record().is_ok_and(|record| message.is_paced(record));
        if message.is_for_refill() {
            self.shard.pacing.share.on_refill(now.instant);
        }
        let is_declined = self.shard.anti_entropy.declines(from, &message, &turn);
        let gives_up_first = match (&message, &mut self.shard.anti_entropy.removal) {
            (ExchangeRequest::Roots(roots), Some(own)) => {
                own.on_announced(from, &roots.giving_up, &turn)
            }
            _ => false,
        };
        let refusal = match turn.cluster.record() {
            _ if waits_for_writes || is_declined => Refusal::Overloaded,
            _ if gives_up_first => Refusal::Recovering,
            _ if turn.is_storage_full() || turn.outbox.is_disk_hanging() => Refusal::Overloaded,
            _ if !turn.cluster.continuity.is_confirmed() => Refusal::Recovering,
            _ if turn.cluster.is_relabelling && !is_hint => Refusal::WrongConfiguration,
            Err(_) => Refusal::WrongConfiguration,
            Ok(record) => match message.admit(record, turn.own(), from, distrust) {
                Ok(storage) => {
                    let until = now.instant.plus_ms(u64::from(head.deadline_ms));
                    return turn.outbox.ask_storage(
                        Tag::PeerExchange { from, request, is_hint, is_paced },
                        storage,
                        until,
                    );
                }
                Err(NotServed::Malformed(what)) => return turn.refuse_malformed(from, what),
                Err(NotServed::OtherRecord) => Refusal::WrongConfiguration,
                Err(NotServed::Recovering) => Refusal::Recovering,
            },
        };
        let message = kind.refused(refusal, turn.time());
        turn.outbox.push(Effect::ToPeer { to: from, request, message });
    }
}
