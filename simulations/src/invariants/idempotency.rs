//! Invariant 41: at most one try of an idempotency id commits, and each caller is told the truth. A call that was told "not done"
//! never commits.
//!
//! A call is a client's steps under an id, however often they are sent. An id gets a further call only once the outcome of the last one
//! is known, so a commit belongs to the call that is known to be done, or else to the latest one.
//! No run uses an id for as long as it is remembered.

use std::collections::BTreeMap;

use bytes::Bytes;
use quoit_protocol::transaction::TransactionVerdict;
use quoit_storage::version::Dot;

/// The calls and commits of one idempotency id.
#[derive(Debug, Default)]
pub(crate) struct IdHistory {
    /// Oldest first.
    pub(crate) calls: Vec<CallHistory>,
}

/// The history of each idempotency id.
pub(crate) type IdHistories = BTreeMap<Bytes, IdHistory>;

/// What has become of a call. Times are virtual, in microseconds.
#[derive(Debug, Default)]
pub(crate) struct CallHistory {
    /// The numbers of the steps.
    pub(crate) steps: Vec<u32>,
    pub(crate) answers: Vec<Told>,
    /// Whether the clients know in the end that the call is not done.
    pub(crate) is_refused: bool,
    /// Whether the id was reserved for this call's steps. It then stays theirs, also if no try commits.
    pub(crate) has_reserved: bool,
    /// The tries that have committed, each with the time at which a majority was seen to hold the commit.
    pub(crate) commits: Vec<(Dot, u64)>,
}

/// An answer to a call.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Told {
    pub(crate) verdict: TransactionVerdict,
    pub(crate) asked_us: u64,
    pub(crate) answered_us: u64,
}

impl IdHistory {
    /// The call that is in progress, or has ended last.
    pub(crate) fn latest(&mut self) -> &mut CallHistory {
        self.calls.last_mut().expect("an id has a call")
    }

    /// The call to which a commit belongs. If repair has spread the commit, the stores may report it only after the next call has begun.
    pub(crate) fn committing(&mut self) -> &mut CallHistory {
        match self.calls.iter().position(|call| call.done_us().is_some()) {
            Some(done) => &mut self.calls[done],
            None => self.latest(),
        }
    }

    /// Looks for a contradiction between the commits and the answers. With `is_complete`, all commits must have been seen.
    pub(crate) fn find_fault(&self, is_complete: bool) -> Option<&'static str> {
        let commits = || self.calls.iter().flat_map(|call| &call.commits);
        if commits().count() > 1 {
            return Some("several tries have committed");
        }
        let committed_us = commits().next().map(|(_, at_us)| *at_us);
        let is_reserved = self.calls.iter().any(|call| call.has_reserved);
        self.calls.iter().find_map(|call| {
            let (is_own, is_others) =
                (!call.commits.is_empty(), call.commits.is_empty() && committed_us.is_some());
            let is_unseen = committed_us.is_none() && !is_complete;
            let is_true = |told: &Told| match told.verdict {
                TransactionVerdict::Done | TransactionVerdict::DoneEarlier => is_own || is_unseen,
                TransactionVerdict::Mismatch => is_others || is_unseen || (is_reserved && !is_own),
                TransactionVerdict::Refused => {
                    committed_us.is_none_or(|at_us| at_us > told.asked_us)
                }
            };
            if call.is_refused && is_own {
                Some("a call was told that it is not done, and has committed")
            } else if call
                .answers
                .iter()
                .filter(|told| told.verdict == TransactionVerdict::Done)
                .count()
                > 1
            {
                Some("two answers say that their own try has committed")
            } else {
                (!call.answers.iter().all(is_true)).then_some("an answer does not fit the commits")
            }
        })
    }
}

impl CallHistory {
    /// When a client first heard that the call is done.
    pub(crate) fn done_us(&self) -> Option<u64> {
        let is_done = |told: &&Told| {
            matches!(told.verdict, TransactionVerdict::Done | TransactionVerdict::DoneEarlier)
        };
        self.answers.iter().find(is_done).map(|told| told.answered_us)
    }

    /// When the call has taken effect. A reader may find a commit that repair has spread, before any store reports it.
    pub(crate) fn moment_us(&self) -> Option<u64> {
        self.commits
            .first()
            .map(|(_, at_us)| self.done_us().map_or(*at_us, |done_us| done_us.min(*at_us)))
    }
}

#[cfg(test)]
mod tests {
    use TransactionVerdict::{Done, DoneEarlier, Mismatch, Refused};

    use super::super::tries::tests::dot;
    use super::*;

    /// A call whose tries commit at 10 us. Its requests are sent at 5, 15, 25 us and so on.
    fn call(verdicts: &[TransactionVerdict], commits: u64) -> CallHistory {
        let told = |(at, verdict): (u64, &TransactionVerdict)| Told {
            verdict: *verdict,
            asked_us: 10 * at + 5,
            answered_us: 10 * at + 14,
        };
        let commits = (0..commits).map(|time| (dot(time), 10)).collect();
        CallHistory {
            answers: (0..).zip(verdicts).map(told).collect(),
            commits,
            ..CallHistory::default()
        }
    }

    fn fails<const N: usize>(calls: [CallHistory; N]) -> bool {
        IdHistory { calls: calls.into() }.find_fault(true).is_some()
    }

    #[test]
    fn repetitions_twins_and_further_calls_of_an_id_are_no_faults() {
        assert!(!fails([call(&[Done, DoneEarlier], 1), call(&[Mismatch], 0)]));
        assert!(!fails([
            CallHistory { is_refused: true, ..call(&[Refused], 0) },
            call(&[Done], 1)
        ]));
        assert!(!fails([call(&[Refused, Done], 1)]) && !fails([call(&[], 1)]));
    }

    #[test]
    fn a_commit_may_be_seen_after_the_next_call_of_its_id() {
        let mut history = IdHistory { calls: vec![call(&[DoneEarlier], 0), call(&[Mismatch], 0)] };
        history.committing().commits.push((dot(1), 30));
        assert_eq!(history.find_fault(true), None);
    }

    #[test]
    fn a_second_commit_and_untrue_answers_are_found() {
        assert!(fails([call(&[Done], 2)]) && fails([call(&[Done], 1), call(&[], 1)]));
        assert!(fails([CallHistory { is_refused: true, ..call(&[Refused], 1) }]));
        assert!(fails([call(&[Done], 0)]) && fails([call(&[Done], 1), call(&[DoneEarlier], 0)]));
        assert!(
            fails([call(&[Mismatch], 0)])
                && fails([call(&[Done, Refused], 1)])
                && fails([call(&[Done, Done], 1)])
        );
    }
}
