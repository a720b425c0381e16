//! The first half of a try: each key's coordinator checks its step, and places an intent.

use quoit_protocol::transaction::{Step, StepResult, StepVerdict, TransactionVerdict};
use quoit_protocol::{Failure, FailureCode, Key};
use quoit_ring::TableId;
use quoit_storage::version::{Dot, Try};

use super::{Call, Found, Phase, READS_MAX, Surroundings, faulty_answer};
use crate::messages::operation::Progress;
use crate::messages::tasks::{KeyTask, TaskDone};
use crate::messages::transactions::{Finding, PrepareKey, TransactionTask};
use crate::shard::intent_waits::WAIT_MS_MAX;
use crate::transaction::ending::Endings;
use crate::turn::Turn;
use crate::turn::own_requests::OwnAction;

/// Maximum number of tries of a call.
const TRIES_MAX: u8 = 16;
/// How often a transaction pauses until this node has saved its lease of hybrid time: about 250 ms in all.
const LEASE_PAUSES_MAX: u32 = 5;
/// How long others wait for the intents of a first try, in milliseconds.
const PATIENCE_MS: u32 = 1_000;
/// The same if rounds need several datacenters.
const FAR_PATIENCE_MS: u32 = 4_000;
/// The patience after each number of aborts and timeouts, in halves of the first. Otherwise a call with many large values, or with slow
/// replicas, could never commit.
const PATIENCE_HALVES: [u32; 5] = [2, 3, 4, 8, 16];
/// How many times the patience a prepare may take: long enough to wait for another intent, and to resolve it.
const PREPARE_PATIENCES: u64 = 3;

impl Call {
    pub(super) fn begin_try(&mut self, around: &mut Surroundings<'_, '_>) -> Progress {
        self.open_commits = 0;
        if self.tries >= TRIES_MAX {
            return self.on_last_try(around);
        }
        self.enter(Phase::Preparing, around);
        if let Some(failure) = self.outage(around.turn) {
            return self.fail(failure, around);
        }
        self.try_began = around.turn.instant();
        let decision =
            self.decision.clone().expect("tries begin once the table of decisions exists");
        let id = around.turn.cluster.record().and_then(|record| {
            around.dots.draw(record.vnodes.vnode_of(record.token(&decision.id)), None, around.turn)
        });
        let id = match id {
            Ok(id) => id,
            // The lease of hybrid time is not saved yet. If the disk is slow, another node does better.
            Err(failure) if self.failures >= LEASE_PAUSES_MAX => return self.fail(failure, around),
            Err(failure) => return self.pause(failure, around),
        };
        // The oldest call wins every conflict, so a call keeps its age: also that of earlier attempts, and of its passes.
        let has_waited = self.parts.is_repeated || self.parts.is_read_only;
        let first = Dot { time: if has_waited { self.parts.begun } else { id.time }, ..id };
        let priority = self.owner.as_ref().map_or(first, |last| last.priority);
        self.owner = Some(Try { id, decision, priority, coordinator: around.turn.own() });
        (self.tries, self.holds_keys) = (self.tries + 1, true);
        self.forget_found();
        self.prepare_next(around)
    }

    fn prepare_next(&mut self, around: &mut Surroundings<'_, '_>) -> Progress {
        let returns_value =
            |step: &Step| step.work.returns_old(true) || step.work.returns_old(false);
        let open_max =
            if self.parts.steps.iter().any(returns_value) { READS_MAX } else { usize::MAX };
        while let Some(place) = self.next_step(open_max) {
            let Step { table, key, work } = self.parts.steps[place].clone();
            let owner = self.owner.clone().expect("a try has begun").into();
            let patience_ms = self.patience_ms(around.turn);
            let task = TransactionTask::Prepare(Box::new(PrepareKey { owner, patience_ms, work }));
            let until = around.turn.instant().plus_ms(PREPARE_PATIENCES * u64::from(patience_ms));
            self.ask(
                place,
                (table, key),
                OwnAction::Task(KeyTask::Transaction(task)),
                until,
                around.turn,
            );
        }
        Progress::Continue
    }

    /// How long others wait for the intents of the present try, in milliseconds.
    pub(super) fn patience_ms(&self, turn: &Turn<'_>) -> u32 {
        let first = if turn.cluster.has_far_nodes() { FAR_PATIENCE_MS } else { PATIENCE_MS };
        let setbacks = usize::from(self.aborts + self.timeouts).min(PATIENCE_HALVES.len() - 1);
        (first * PATIENCE_HALVES[setbacks] / 2).min(WAIT_MS_MAX as u32)
    }

    pub(super) fn on_prepared(
        &mut self,
        place: usize,
        done: TaskDone,
        around: &mut Surroundings<'_, '_>,
    ) -> Progress {
        match done.finding.map(|finding| *finding) {
            Some(Finding::Step(result, intent, cut))
                if intent.is_some() || result.verdict != StepVerdict::Fine =>
            {
                self.on_found(place, Found { result, intent, cut }, around)
            }
            _ => self.on_unprepared(place, faulty_answer(), around),
        }
    }

    /// A prepare has failed. It may have placed its intent all the same.
    pub(super) fn on_unprepared(
        &mut self,
        place: usize,
        failure: Failure,
        around: &mut Surroundings<'_, '_>,
    ) -> Progress {
        if failure.code == FailureCode::Invalid {
            let result = StepResult {
                verdict: StepVerdict::Unfit(failure.message),
                ..StepResult::default()
            };
            return self.on_found(place, Found::without_intent(result), around);
        }
        let allowed_ms = PREPARE_PATIENCES * u64::from(self.patience_ms(around.turn));
        self.timeouts += u8::from(around.turn.instant().ms_since(self.try_began) >= allowed_ms);
        // The other keys must not stay held while this one is away.
        self.end_try(Endings::give_up, around);
        if self.has_obstacle() {
            self.conclude_refused(around)
        } else if failure.code == FailureCode::Overloaded {
            // Each further try would write all other keys twice, and add to the load. The client backs off instead.
            self.fail(failure, around)
        } else {
            self.pause(failure, around)
        }
    }

    /// A step has its result. The try goes on after a false condition, so that the answer has the reasons of all keys.
    fn on_found(
        &mut self,
        place: usize,
        found: Found,
        around: &mut Surroundings<'_, '_>,
    ) -> Progress {
        if !self.note(place, found) {
            return self.prepare_next(around);
        }
        if !self.has_obstacle() {
            return self.reserve(around);
        }
        self.end_try(Endings::give_up, around);
        self.conclude_refused(around)
    }

    /// Others have aborted the try.
    pub(super) fn on_aborted(&mut self, around: &mut Surroundings<'_, '_>) -> Progress {
        around.turn.observer.counters.aborted_tries += 1;
        (self.aborts, self.trouble) = (self.aborts + 1, None);
        self.end_try(Endings::give_up, around);
        self.begin_try(around)
    }

    fn on_last_try(&mut self, around: &mut Surroundings<'_, '_>) -> Progress {
        match self.trouble.take() {
            Some(failure) if failure.code != FailureCode::Conflict => self.fail(failure, around),
            Some(_) | None => self.conclude_refused(around),
        }
    }

    /// Answers that the call is refused. If other calls may have its id, they must be refused first.
    fn conclude_refused(&mut self, around: &mut Surroundings<'_, '_>) -> Progress {
        if self.may_be_repetition() { self.refuse(around) } else { self.answer_refused(around) }
    }

    pub(super) fn answer_refused(&mut self, around: &mut Surroundings<'_, '_>) -> Progress {
        if !self.has_obstacle() {
            // The decision does not say for which key the tries were aborted.
            let result = StepResult { verdict: StepVerdict::Conflict, ..StepResult::default() };
            self.found = vec![Some(Found::without_intent(result)); self.parts.steps.len()];
        }
        self.answer(TransactionVerdict::Refused, around)
    }

    /// Passes the keys that may have an intent of the present try on to an ending.
    pub(super) fn end_try(
        &mut self,
        end: fn(&mut Endings, Try, Vec<(TableId, Key)>, &mut Turn<'_>),
        around: &mut Surroundings<'_, '_>,
    ) {
        let Some(owner) = self.owner.clone().filter(|_| std::mem::take(&mut self.holds_keys))
        else {
            return;
        };
        let asked = self.parts.steps.iter().zip(&self.found).take(self.asked);
        let held = asked.filter(|(_, found)| found.as_ref().is_none_or(|it| it.intent.is_some()));
        end(
            around.endings,
            owner,
            held.map(|(step, _)| (step.table, step.key.clone())).collect(),
            around.turn,
        );
    }
}
