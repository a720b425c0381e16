//! What a call asks of its decision. The transaction takes effect when the state with its commit is decided.
//!
//! **Repetitions.** All calls of an idempotency id share one decision, and a commit needs a decision without a value. A commit also
//! needs a list of changes that goes back to the beginning of its call. The expiry of the value shortens this list, so a late
//! repetition cannot commit a second time.
//!
//! **Other homes.** If the numbers of replicas have changed, an earlier call with a named id may have had another of the tables as its
//! home. A call then reads and refuses at all of them. It reads again while it holds its keys: a rival needs the same keys, so
//! its commit is either decided by then, or comes after a reading of its own.

use std::collections::BTreeSet;

use quoit_protocol::transaction::{IDEMPOTENCY_MS, TransactionVerdict};
use quoit_protocol::{Failure, FailureCode, Got, Sibling};
use quoit_ring::{ClusterRecord, Table};

use super::{Call, Phase, Surroundings, faulty_answer};
use crate::messages::decision::{Decision, key_of};
use crate::messages::operation::{Progress, not_done};
use crate::messages::tasks::{KeyTask, TaskDone};
use crate::messages::transactions::{Finding, TransactionTask};
use crate::transaction::ending::Endings;
use crate::turn::own_requests::OwnAction;

/// The age of a call up to which another home still has its commit. The other half is left for clocks that differ.
const RECALLED_MS_MAX: u64 = IDEMPOTENCY_MS / 2;

impl Call {
    /// Reads the decision, so that a call that is done already writes nothing.
    pub(super) fn recall(&mut self, around: &mut Surroundings<'_, '_>) -> Progress {
        self.note_other_homes(around);
        self.ask_decision(Phase::Recalling, OwnAction::Get(None), around)
    }

    pub(super) fn on_recalled(&mut self, got: &Got, around: &mut Surroundings<'_, '_>) -> Progress {
        let is_free =
            |it: &&Sibling| !self.other_homes.is_empty() && self.is_own_reservation(&it.value);
        if let Some(sibling) = got.siblings.first().filter(|it| !is_free(it)) {
            self.end_try(Endings::give_up, around);
            return self.answer_earlier(&sibling.value, around);
        }
        if self.other_homes.pop().is_some() {
            // Only the home's own commit checks how far back a decision remembers. This one may have expired.
            if got.time >= self.parts.begun.plus_ms(RECALLED_MS_MAX) {
                return self.on_forgotten(self.parts.is_repeated, around);
            }
            return self.ask_decision(Phase::Recalling, OwnAction::Get(None), around);
        }
        if self.holds_keys { self.commit(around) } else { self.begin_try(around) }
    }

    /// The try has its intents, and its id is reserved.
    pub(super) fn on_all_reserved(&mut self, around: &mut Surroundings<'_, '_>) -> Progress {
        self.note_other_homes(around);
        if self.other_homes.is_empty() { self.commit(around) } else { self.recall(around) }
    }

    /// Sends the commit of a try whose intents are all decided.
    pub(super) fn commit(&mut self, around: &mut Surroundings<'_, '_>) -> Progress {
        if self.open_commits == 0
            && let Some(failure) = self.outage_of_decision(around.turn)
        {
            return self.fail(failure, around);
        }
        let try_id = self.owner.as_ref().expect("a try has begun").id.into();
        let steps = self.parts.steps.iter().zip(self.found.iter().flatten());
        let intents =
            steps.filter_map(|(step, found)| Some((step.table, step.key.clone(), found.intent?)));
        let cut = self.found.iter().flatten().filter_map(|found| found.cut).max();
        let request_hash = self.parts.request_hash;
        let decision = Decision { try_id, request_hash, intents: intents.collect(), cut };
        (self.commits, self.open_commits) = (self.commits + 1, self.open_commits + 1);
        let task =
            TransactionTask::Commit { try_id, begun: self.parts.begun, value: decision.encode() };
        self.ask_decision(Phase::Committing, OwnAction::Task(KeyTask::Transaction(task)), around)
    }

    pub(super) fn on_committed(
        &mut self,
        done: &TaskDone,
        around: &mut Surroundings<'_, '_>,
    ) -> Progress {
        let owner = self.owner.clone().expect("a try has begun");
        if let Some(Finding::Forgotten { is_retried }) = done.finding.as_deref() {
            let may_have_committed = *is_retried || self.commits > 1 + u32::from(self.aborts);
            return self.on_forgotten(self.parts.is_repeated || may_have_committed, around);
        }
        let Some(value) = &done.value else { return self.on_aborted(around) };
        match Decision::decode(value) {
            Some(decision) if decision.try_id == owner.id.into() => {
                around.endings.complete(owner.decision, decision, done.stamp, around.turn);
                self.answer(TransactionVerdict::Done, around)
            }
            Some(_) => {
                self.end_try(Endings::give_up, around);
                self.answer_earlier(value, around)
            }
            None => self.pause(faulty_answer(), around),
        }
    }

    /// Ends a call that has begun too long ago to commit.
    pub(super) fn on_forgotten(
        &mut self,
        may_be_done: bool,
        around: &mut Surroundings<'_, '_>,
    ) -> Progress {
        self.end_try(Endings::give_up, around);
        if may_be_done { self.refuse(around) } else { self.answer_outdated(around) }
    }

    /// Makes sure that no call with this id has committed, and that none which has begun so far ever will.
    pub(super) fn refuse(&mut self, around: &mut Surroundings<'_, '_>) -> Progress {
        self.note_other_homes(around);
        self.note_registries(around.turn);
        self.refuse_next(around)
    }

    pub(super) fn refuse_next(&mut self, around: &mut Surroundings<'_, '_>) -> Progress {
        let task = KeyTask::Transaction(TransactionTask::Refuse(self.parts.begun));
        self.ask_decision(Phase::Refusing, OwnAction::Task(task), around)
    }

    pub(super) fn on_refused(
        &mut self,
        done: &TaskDone,
        around: &mut Surroundings<'_, '_>,
    ) -> Progress {
        match (done.value.as_ref().filter(|it| !self.is_own_reservation(it)), &done.finding) {
            (Some(value), _) => self.answer_earlier(value, around),
            // The homes tell whether this call is done. A registry only tells of others.
            (None, _) if self.registries.pop().is_some() => self.refuse_next(around),
            (None, None) if self.other_homes.pop().is_some() => self.refuse_next(around),
            (None, None) => self.answer_refused(around),
            (None, Some(_))
                if !self.parts.is_repeated && self.commits == u32::from(self.aborts) =>
            {
                self.answer_outdated(around)
            }
            (None, Some(_)) => {
                let reason = "it is unknown whether an earlier attempt has made the transaction: its id is not remembered any more";
                let failure = Failure { unknown: true, ..not_done(FailureCode::Invalid, reason) };
                around.turn.refuse(self.parts.origin, failure);
                Progress::Done
            }
        }
    }

    fn note_other_homes(&mut self, around: &Surroundings<'_, '_>) {
        let record = around.turn.cluster.consensus.current().filter(|_| self.parts.is_named);
        let tables = self.parts.steps.iter().filter_map(|step| record?.table_by_id(step.table));
        // When a datacenter comes or goes, numbers for each datacenter add up differently, and clients see no N above the members.
        let placements = tables.clone().map(Table::placement);
        let may_have_moved = tables.clone().any(|it| it.is_rescaled || !it.datacenters.is_empty())
            || (record.is_some_and(ClusterRecord::is_separate)
                && placements.clone().min() != placements.max());
        let others = tables
            .filter(|it| may_have_moved && it.id != self.parts.home)
            .filter_map(|it| it.decisions);
        self.other_homes = BTreeSet::from_iter(others).into_iter().collect();
    }

    pub(super) fn ask_decision(
        &mut self,
        phase: Phase,
        action: OwnAction,
        around: &mut Surroundings<'_, '_>,
    ) -> Progress {
        self.enter(phase, around);
        let decision = self.decision.as_ref().expect("the table of decisions exists");
        // If the decision's coordinator is silent, another one gets the next task.
        let until = around.turn.instant().plus_ms(2 * u64::from(self.patience_ms(around.turn)));
        let other = self.registries.last().or(self.other_homes.last());
        let table = other.copied().unwrap_or(decision.table);
        self.ask(0, (table, key_of(decision)), action, until, around.turn);
        Progress::Continue
    }

    /// Another try of the idempotency id has committed, or has reserved it, with this value.
    pub(super) fn answer_earlier(
        &mut self,
        value: &[u8],
        around: &mut Surroundings<'_, '_>,
    ) -> Progress {
        match Decision::decode(value) {
            Some(_) if self.is_own_reservation(value) => self.leave_home(around),
            Some(it) if it.request_hash == self.parts.request_hash => {
                self.answer(TransactionVerdict::DoneEarlier, around)
            }
            Some(_) => self.answer(TransactionVerdict::Mismatch, around),
            None => self.pause(faulty_answer(), around),
        }
    }

    /// The decision does not go back to the beginning of a call that was sent only once. Its client may begin it again.
    fn answer_outdated(&self, around: &mut Surroundings<'_, '_>) -> Progress {
        let reason =
            "the transaction was begun too long ago, and has changed nothing: begin it again";
        around.turn.refuse(self.parts.origin, not_done(FailureCode::Conflict, reason));
        Progress::Done
    }
}
