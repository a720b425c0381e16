//! Blind writes, which skip the promises, and what makes that safe for plain edits.
//!
//! A plain write without an id is sent once, so it can always be blind. A plain edit may be sent again, to another node,
//! while its first attempt is still on its way. If that attempt were blind and came late, it would make the edit a second
//! time, and replace later writes. Calls have fences against that (see `calls`). For other edits, two rules exclude it:
//!
//! - The first attempt is blind only under a ballot within [`BLIND_MS`] of the edit's beginning. Later it searches the
//!   key's list of changes, like any change.
//! - A repetition takes a ballot after this time. So a blind attempt has a lower ballot than all repetitions, and cannot
//!   replace them. The repetition also waits for [`BLIND_MS`]: otherwise repetitions would drive hybrid time ever further
//!   ahead of the clocks.
//!
//! The library gives its plain writes an id too. Their window is a part of that id, and the library keeps the second rule itself.
//!
//! Only a blind write can replace a key that most replicas have lost. So a first attempt that is too late for that goes back to its client,
//! which begins the write again.

use quoit_protocol::FailureCode;
use quoit_ring::HybridTime;
use quoit_storage::version::Dot;

use super::{RegisterOperation, RegisterTask, Step, WaitingRequest};
use crate::messages::operation::not_done;
use crate::time::Instant;
use crate::turn::Turn;

/// Maximum time between the beginning of a plain edit and a ballot under which it is blind, in milliseconds.
const BLIND_MS: u64 = 250;

/// What the repetition of a plain edit waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct BlindWindow {
    ends: Instant,
    /// The latest time of a ballot under which the first attempt may be blind.
    ballot_max: HybridTime,
}

impl BlindWindow {
    /// The window of a repetition that has just arrived. The first attempt began earlier than its repetition, so the window
    /// counts from this node's hybrid time. The edit's own `begun` would not do: it may be only a lower bound.
    pub(crate) fn from_now(turn: &Turn<'_>) -> Self {
        Self { ends: turn.instant().plus_ms(BLIND_MS), ballot_max: turn.time().plus_ms(BLIND_MS) }
    }
}

impl RegisterOperation {
    /// Whether no request needs the latest state, under the ballot of this attempt. In a tracked table, a blind write would lose the
    /// outbox, and its event would lack the old value.
    pub(super) fn is_blind(&self) -> bool {
        !self.is_tracked && self.requests.iter().all(|waiting| waiting.is_blind(self.ballot))
    }

    /// Refuses the requests that only the end of their window keeps from being blind. A conflict makes a client choose a new id, which
    /// has a new window. Returns whether requests are left.
    pub(super) fn return_late_writes(&mut self, turn: &mut Turn<'_>) -> bool {
        let (ballot, may_be_blind) = (self.ballot, !self.is_tracked);
        let earliest = Dot { time: HybridTime::ZERO, ..ballot };
        let is_late =
            |it: &mut WaitingRequest| may_be_blind && it.is_blind(earliest) && !it.is_blind(ballot);
        for waiting in self.requests.extract_if(.., is_late) {
            let reason = "replicas have lost the key, and the write has arrived too late to replace it: \
                          send it with a new id";
            waiting.request.refuse(&not_done(FailureCode::Conflict, reason), turn);
        }
        !self.requests.is_empty()
    }

    /// Pauses the round while first attempts of its repeated plain edits may be blind, and returns whether it does.
    /// Otherwise the next ballot will be above theirs.
    pub(super) fn waits_for_blind_attempts(&mut self, turn: &mut Turn<'_>) -> bool {
        let windows = self.requests.iter().filter_map(|waiting| match &waiting.request.task {
            RegisterTask::Edit(task) => task.blind_window,
            _ => None,
        });
        let ends = windows.clone().map(|window| window.ends).max();
        if ends.is_some_and(|ends| turn.instant() < ends) {
            (self.step, self.wake_at) = (Step::Pause, ends);
            return true;
        }
        windows.for_each(|window| turn.outbox.clock.observe(window.ballot_max));
        false
    }
}

impl WaitingRequest {
    /// Whether the request is a plain write or a plain edit that no other attempt can have made under a lower ballot than
    /// this one. Such a request needs no promises.
    pub(super) fn is_blind(&self, ballot: Dot) -> bool {
        let request = &self.request;
        match &request.task {
            RegisterTask::Write(_) => match request.blind_until {
                Some(until) => !request.may_be_done && ballot.time <= until,
                None => request.name.is_none() && request.tried_since.is_none(),
            },
            RegisterTask::Edit(task) => {
                let is_early = |begun: HybridTime| ballot.time <= begun.plus_ms(BLIND_MS);
                task.edit.is_plain()
                    && !request.may_be_done
                    && (request.attempt.is_some() || request.tried_since.is_some_and(is_early))
            }
            RegisterTask::Change { .. }
            | RegisterTask::Read
            | RegisterTask::Rebuild
            | RegisterTask::Upkeep(_)
            | RegisterTask::Prepare(_)
            | RegisterTask::Release { .. }
            | RegisterTask::Decide(_) => false,
        }
    }
}
