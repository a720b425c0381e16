//! The requests of an exchange: each part of it (the comparison of roots, and every job) has at most one, which waits
//! for an answer or for its turn to be sent.

use quoit_ring::{Placement, VnodeIndex};

use super::turns::may_be_declined;
use super::{Exchange, Requester};
use crate::event::{Effect, StorageRequest};
use crate::messages::peer::{PeerMessage, Refusal, RepairHead};
use crate::repair::anti_entropy::job::Failure;
use crate::repair::anti_entropy::pending_request::PendingRequest;
use crate::repair::anti_entropy::{ExchangeContext, STEP_MS, ask_storage_step};
use crate::time::Instant;
use crate::turn::Turn;

/// How long after a temporary refusal a message is sent again. The peer was overloaded, or one of the two replicas did
/// not follow the latest record yet.
const RESEND_MS: u64 = 100;

impl Exchange {
    /// Whether a request has had no answer by its deadline.
    pub(in super::super) fn is_late(&self, now: Instant) -> bool {
        self.pending().any(|pending| pending.is_late(now))
    }

    /// When the next deadline ends or the next held message may be sent.
    pub(in super::super) fn next_deadline(&self) -> Option<Instant> {
        self.pending().filter_map(PendingRequest::next_deadline).chain(self.look_at).min()
    }

    pub(super) fn pending(&self) -> impl Iterator<Item = &PendingRequest> {
        self.jobs.values().map(|(_, pending)| pending).chain([&self.roots])
    }

    fn pending_of(&mut self, requester: Requester) -> Option<&mut PendingRequest> {
        match requester {
            Requester::Roots => Some(&mut self.roots),
            Requester::Job(vnode) => self.jobs.get_mut(&vnode).map(|(_, pending)| pending),
        }
    }

    /// The common fields of a request to the peer.
    pub(super) fn head(&self, requester: Requester, turn: &Turn<'_>) -> RepairHead {
        RepairHead {
            epoch: self.epoch,
            placement: self.placements.front().copied().unwrap_or(Placement::NONE),
            time: turn.time(),
            deadline_ms: u32::try_from(STEP_MS).unwrap_or(u32::MAX),
            configuration: match requester {
                Requester::Roots => None,
                Requester::Job(vnode) => self.configuration(vnode),
            },
        }
    }

    pub(super) fn ask_storage(
        &mut self,
        requester: Requester,
        request: StorageRequest,
        context: &mut ExchangeContext<'_>,
        turn: &mut Turn<'_>,
    ) {
        let number = context.number(requester);
        ask_storage_step(number, request, turn);
        if let Some(pending) = self.pending_of(requester) {
            pending.on_storage_asked(turn.instant());
        }
    }

    pub(super) fn ask_peer(
        &mut self,
        requester: Requester,
        mut message: PeerMessage,
        context: &mut ExchangeContext<'_>,
        turn: &mut Turn<'_>,
    ) {
        let request = context.number(requester);
        // The message may have been held while the record changed: it needs the epoch that is in force when it is sent.
        if let Some(head) = head_of(&mut message) {
            *head = self.head(requester, turn);
        }
        if let Some(pending) = self.pending_of(requester) {
            pending.on_sent(message.clone(), 0, turn.instant());
        }
        turn.outbox.push(Effect::ToPeer { to: self.peer, request, message });
    }

    /// Holds a job's message until the rate limit allows it.
    pub(super) fn hold(&mut self, vnode: VnodeIndex, message: PeerMessage, until: Instant) {
        if let Some((_, pending)) = self.jobs.get_mut(&vnode) {
            pending.hold(message, until);
        }
    }

    /// Sends the held messages whose time has come.
    pub(super) fn send_held(&mut self, context: &mut ExchangeContext<'_>, turn: &mut Turn<'_>) {
        let jobs = self.jobs.keys().map(|vnode| Requester::Job(*vnode));
        for requester in jobs.chain([Requester::Roots]).collect::<Vec<_>>() {
            let Some(pending) = self.pending_of(requester) else { continue };
            let Some((message, held_until)) = pending.take_held() else { continue };
            // Other exchanges share the token bucket, and may have emptied it since this message was held.
            let ready = context.ready_at(turn).max(held_until);
            if ready > turn.instant() {
                pending.hold(message, ready);
            } else {
                self.ask_peer(requester, message, context, turn);
            }
        }
    }

    /// The peer has refused a message for the moment: it is sent again after [`RESEND_MS`]. The exchange fails if that
    /// goes on for longer than [`STEP_MS`]. Only the job ends whose virtual node has different configuration
    /// numbers at the two.
    pub(super) fn on_temporary_refusal(
        &mut self,
        requester: Requester,
        refusal: Refusal,
        context: &mut ExchangeContext<'_>,
        turn: &mut Turn<'_>,
    ) -> Result<(), Failure> {
        let is_other_record = refusal == Refusal::WrongConfiguration;
        let Some(pending) = self.pending_of(requester) else {
            return self.begin_work(context, turn);
        };
        if let Requester::Job(vnode) = requester
            && !is_other_record
            && pending.sent.as_ref().is_some_and(may_be_declined)
        {
            self.stand_back(vnode, turn);
            return self.begin_work(context, turn);
        }
        if pending.on_temporary_refusal(RESEND_MS, turn.instant()) {
            return Ok(());
        }
        match requester {
            Requester::Job(vnode) if is_other_record => {
                self.end_job(vnode, context);
                self.begin_work(context, turn)
            }
            Requester::Job(_) | Requester::Roots => Err(refusal.into()),
        }
    }
}

/// The refusal in an answer of the peer, if there is one.
pub(super) fn refusal_of(message: &PeerMessage) -> Option<&Refusal> {
    match message {
        PeerMessage::RootsCompared(answer) => answer.result.as_ref().err(),
        PeerMessage::NodesCompared(answer) => answer.result.as_ref().err(),
        PeerMessage::ChangesListed(answer) => answer.result.as_ref().err(),
        PeerMessage::Reconciled(answer) => answer.result.as_ref().err(),
        PeerMessage::Pushed(answer) => answer.result.as_ref().err(),
        _ => None,
    }
}

fn head_of(message: &mut PeerMessage) -> Option<&mut RepairHead> {
    match message {
        PeerMessage::CompareRoots(message) => Some(&mut message.head),
        PeerMessage::CompareNodes(message) => Some(&mut message.head),
        PeerMessage::ListChanges(message) => Some(&mut message.head),
        PeerMessage::Reconcile(message) => Some(&mut message.head),
        PeerMessage::Push(message) => Some(&mut message.head),
        _ => None,
    }
}
