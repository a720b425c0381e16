//! What a round does so that the calls of SDKs are made once (`internals/items.md`).
//!
//! The promises do all the work. They store the **fence** of a repetition, name the fences that end earlier attempts, and bring the
//! **receipts** that tell whether one of these has made the call.

use quoit_protocol::{Failure, FailureCode};
use quoit_ring::{HybridTime, NodeId};
use quoit_storage::version::{ChangeFate, ChangeName, Dot, SiblingSet};

use super::{RegisterOperation, WaitingRequest};
use crate::cluster::quorum::Tally;
use crate::event::Effect;
use crate::messages::calls::{AskedCall, KnownCall};
use crate::messages::operation::{Progress, not_done};
use crate::messages::tasks::WireDot;
use crate::shard::fences::Fences;
use crate::shard::register_keys::LentToRound;
use crate::turn::Turn;

/// Number of attempts of a round up to which a doubt is worth another one, to hear a replica that has refused the ballot.
const DOUBTING_ATTEMPTS_MAX: u8 = 4;

/// A request is an attempt of a call.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Attempt {
    /// See [`quoit_protocol::edit::EditKey::attempt`].
    pub(crate) number: u64,
    /// Whether earlier attempts may still take effect under later ballots.
    pub(crate) needs_fence: bool,
}

/// What the receipts of a call prove.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Proof {
    /// A decided state has the call. Its ballot may be known.
    Made(Option<Dot>),
    NotMade,
    Nothing,
}

impl RegisterOperation {
    /// What a replica is asked about the calls of this round.
    pub(super) fn asked_calls(&self) -> Vec<AskedCall> {
        let asked = |waiting: &WaitingRequest| {
            let (call, attempt) = waiting.call()?;
            let fence = attempt.needs_fence.then_some(attempt.number);
            Some(AskedCall { call: call.0, fence, wants_receipts: waiting.may_be_done() })
        };
        self.requests.iter().filter_map(asked).collect()
    }

    pub(super) fn has_calls(&self) -> bool {
        self.requests.iter().any(|it| it.call().is_some())
    }

    pub(super) fn has_repeated_call(&self) -> bool {
        self.requests.iter().any(|it| it.call().is_some() && it.may_be_done())
    }

    /// Whether the calls of this round can do without promises.
    pub(super) fn may_skip_promises(&self, fences: &mut Fences, turn: &Turn<'_>) -> bool {
        !self.has_calls()
            || (!self.has_repeated_call() && fences.permit(self.ballot.time, &self.tally, turn))
    }

    /// Ends the attempts that are below a fence which this node or a promise knows. Returns whether any request is left.
    pub(super) fn end_fenced_attempts(&mut self, fences: &mut Fences, turn: &mut Turn<'_>) -> bool {
        if !self.has_calls() {
            return true;
        }
        let calls = self.requests.iter().filter_map(WaitingRequest::call);
        for (call, attempt) in calls.filter(|(_, attempt)| attempt.needs_fence) {
            fences.add(call, attempt.number, self.routing.vnode, turn.instant());
        }
        let is_fenced = |(call, attempt): (ChangeName, Attempt)| {
            let known = self.present.recollections.iter().flat_map(|(_, it)| &it.calls);
            let promised = known.filter(|it| it.call == call.0).filter_map(|it| it.fence);
            promised.chain(fences.of(call)).any(|fence| fence > attempt.number)
        };
        for fenced in self.requests.extract_if(.., |it| it.call().is_some_and(is_fenced)) {
            let reason = "the call was sent again meanwhile, and the later attempt has its outcome";
            let failure = Failure { unknown: true, ..not_done(FailureCode::Invalid, reason) };
            turn.refuse(fenced.request.origin, failure);
        }
        !self.requests.is_empty()
    }

    /// Checks fences and receipts once a majority has promised. Returns `None` if the round can carry out its requests.
    pub(super) fn judge_calls(
        &mut self,
        latest: &SiblingSet,
        turn: &mut Turn<'_>,
        lent: &mut LentToRound<'_>,
    ) -> Option<Progress> {
        if !self.end_fenced_attempts(&mut lent.register_keys.fences, turn) {
            return Some(Progress::Done);
        }
        let may_wait = self.is_patient && self.tally.has_waiting();
        if self.requests.iter().filter_map(WaitingRequest::call).any(|(_, it)| it.needs_fence) {
            let [answered, silent] = self.unfenced_ballots(turn.own());
            // An answer spares hybrid time the jump beyond the permits.
            if silent >= self.ballot.time && may_wait {
                return Some(self.wait_for_promises(turn));
            }
            let attempts = self.requests.iter_mut().filter_map(|it| it.request.attempt.as_mut());
            attempts.for_each(|attempt| attempt.needs_fence = false);
            if answered.max(silent) >= self.ballot.time {
                turn.outbox.clock.observe(answered.max(silent));
                return Some(self.begin_attempt(turn, lent));
            }
        }
        let mut has_doubt = false;
        for waiting in self.requests.iter_mut().filter(|it| it.may_be_done()) {
            let Some((call, _)) = waiting.call() else { continue };
            waiting.proof = proof(&self.tally, |node| {
                let (_, promise) = self.present.recollections.iter().find(|(it, _)| *it == node)?;
                promise.calls.iter().find(|known| known.call == call.0)
            });
            let begun = waiting.request.tried_since.unwrap_or_default().previous();
            has_doubt |=
                waiting.proof == Proof::Nothing && latest.fate(call, begun) == ChangeFate::Unknown;
        }
        let may_hear_more = self.present.older > HybridTime::ZERO || self.present.is_other_record;
        match has_doubt {
            true if may_wait => Some(self.wait_for_promises(turn)),
            true if may_hear_more && self.attempt < DOUBTING_ATTEMPTS_MAX => {
                Some(self.repeat(turn, lent))
            }
            _ => None,
        }
    }

    /// The greatest ballots under which others may skip promises without knowing the new fences: for the replicas that have stored these,
    /// and for those that have not.
    fn unfenced_ballots(&self, own: NodeId) -> [HybridTime; 2] {
        let [mut answered, mut silent] = [HybridTime::ZERO; 2];
        for (giver, promise) in &self.present.recollections {
            for (holder, time) in promise.permits.iter().filter(|(holder, _)| *holder != own) {
                if holder == giver {
                    answered = answered.max(*time);
                } else if self.tally.slot(*holder).is_some() && !self.tally.has_counted(*holder) {
                    silent = silent.max(*time);
                }
            }
        }
        [answered, silent]
    }

    /// Counts the calls that are carried out although an earlier attempt may have made them.
    pub(super) fn count_doubts(&mut self, turn: &mut Turn<'_>) {
        let table = self.table(turn).map_or("", |table| table.name.as_str());
        for waiting in &mut self.requests {
            let is_in_doubt = waiting.outcome.as_ref().is_some_and(|it| it.is_in_doubt);
            if is_in_doubt && !std::mem::replace(&mut waiting.request.is_counted, true) {
                turn.observer.counters.calls_in_doubt += 1;
                turn.outbox.push(Effect::Note(format!(
                    "call {:016x} is in doubt, and may count twice in the table {table}: the replicas that could tell are away or new",
                    waiting.name().0
                )));
            }
        }
    }
}

impl WaitingRequest {
    pub(super) fn call(&self) -> Option<(ChangeName, Attempt)> {
        self.request.name.zip(self.request.attempt)
    }
}

/// What the receipts of these replicas prove. `known` is `None` for a replica that has not promised.
fn proof<'a>(replicas: &Tally, known: impl Fn(NodeId) -> Option<&'a KnownCall>) -> Proof {
    let receipts =
        || replicas.nodes().filter_map(&known).flat_map(|it| it.receipts.iter().copied());
    let has =
        |node, ballot: Option<WireDot>| known(node).is_some_and(|it| it.receipts.contains(&ballot));
    // Receipts of different ballots add up to nothing: each of these states may have lost.
    let is_decided = |ballot: &Option<WireDot>| {
        ballot.is_none() || replicas.can_reach(replicas.nodes().filter(|node| has(*node, *ballot)))
    };
    if let Some(ballot) = receipts().filter(is_decided).max() {
        return Proof::Made(ballot.map(Dot::from));
    }
    let may_lack = |node| known(node).is_none_or(|it| !it.is_complete);
    // Each state that was decided, before a joint configuration or in it, has had a majority of the old list.
    let may_be_decided = |ballot| {
        let possible = replicas.old_list().filter(|node| has(*node, ballot) || may_lack(*node));
        2 * possible.count() > replicas.old_list().count()
    };
    // `None` stands for a ballot that no answer names.
    if receipts().chain([None]).any(may_be_decided) { Proof::Nothing } else { Proof::NotMade }
}
