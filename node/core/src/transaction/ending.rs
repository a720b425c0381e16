//! The steps that end a try. They run in the background, so they delay no answer to a client:
//!
//! 1. **Close** the try, unless its fate is known. The decision then says whether it is committed.
//! 2. **Release** its keys.
//! 3. **Finish** the decision, if all its keys are released.
//!
//! An ending that fails for long is dropped. Its intents and its decision stay due, so the due job begins another one.

use std::collections::{BTreeMap, BTreeSet};

use quoit_protocol::transaction::IDEMPOTENCY_MS;
use quoit_protocol::{ClientResponse, FailureCode, Key};
use quoit_ring::{HybridTime, TableId, WallTime};
use quoit_storage::layout::StoredKey;
use quoit_storage::version::{DecisionKey, Dot, Try};

use super::Ticket;
use crate::messages::decision::{Decision, key_of};
use crate::messages::operation::{Job, Progress};
use crate::messages::parts::client_key;
use crate::messages::tasks::{KeyTask, PutCondition, TaskDone, WireDot};
use crate::messages::transactions::TransactionTask;
use crate::observer::stalls::Stall;
use crate::time::Instant;
use crate::turn::Turn;
use crate::turn::expiry::corrected_time;
use crate::turn::own_requests::{OwnAction, OwnAnswer, OwnMessage, OwnRequest};

/// Deadline of a task, in milliseconds.
const TASK_MS: u64 = 4_000;
/// For how long an ending repeats tasks that fail, in milliseconds.
const RETRIES_MS: u64 = 3_000;
/// The pause after the first failure, in milliseconds. It doubles with each further one.
const PAUSE_MS_FIRST: u64 = 10;

/// The endings of a node.
#[derive(Default)]
pub(crate) struct Endings {
    endings: BTreeMap<u64, Ending>,
    /// When each ending that pauses goes on.
    wakes: BTreeSet<(Instant, u64)>,
    /// The causes of the present endings, so that none has two.
    causes: BTreeSet<Cause>,
    number: u64,
}

/// Why a node ends a try that it does not coordinate.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Cause {
    /// The intent of this try at this key is overdue, or in the way of an older call.
    Intent(StoredKey, Dot),
    /// The decision is overdue.
    Decision(DecisionKey),
}

struct Ending {
    number: u64,
    decision: DecisionKey,
    /// `None` until the decision has named the try.
    try_id: Option<Dot>,
    /// The keys to release.
    keys: Vec<HeldKey>,
    /// [`Decision::cut`], once the try is known to be committed.
    cut: Option<WallTime>,
    /// The stamp of the decision and its finished value, if this ending releases all keys of a committed try.
    finished: Option<(WireDot, Decision)>,
    cause: Option<Cause>,
    step: Step,
    /// Number of unanswered tasks. A step ends only when all are answered, so every answer belongs to the present step.
    open: usize,
    failures: u32,
    began: Instant,
    wake_at: Option<Instant>,
}

struct HeldKey {
    table: TableId,
    key: Key,
    /// See [`TransactionTask::Release`].
    committed: Option<WireDot>,
    is_released: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    Closing,
    Releasing,
    Finishing,
}

impl Endings {
    pub(super) fn len(&self) -> usize {
        self.endings.len()
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.wakes.first().map(|(at, _)| *at)
    }

    /// Releases the keys of a committed try, and finishes its decision, which has this stamp.
    pub(super) fn complete(
        &mut self,
        key: DecisionKey,
        decision: Decision,
        stamp: Option<WireDot>,
        turn: &mut Turn<'_>,
    ) {
        let mut ending = self.ending(key, None, Vec::new(), turn);
        ending.adopt(decision, stamp);
        self.begin(ending, turn);
    }

    /// Removes the intents of a try for which no commit was sent, or which is closed.
    pub(super) fn give_up(&mut self, owner: Try, keys: Vec<(TableId, Key)>, turn: &mut Turn<'_>) {
        let ending = self.ending(owner.decision, Some(owner.id), keys, turn);
        self.begin(Ending { step: Step::Releasing, ..ending }, turn);
    }

    /// Ends a try whose commit was not answered.
    pub(super) fn abandon(&mut self, owner: Try, keys: Vec<(TableId, Key)>, turn: &mut Turn<'_>) {
        let ending = self.ending(owner.decision, Some(owner.id), keys, turn);
        self.begin(ending, turn);
    }

    /// Removes the intent of another call from one key. [`OwnMessage::Resolved`] follows.
    pub(crate) fn resolve(&mut self, at: StoredKey, owner: Try, turn: &mut Turn<'_>) {
        Stall::Decision.find(at.table(), (owner.decision.table, &owner.decision.id), turn);
        let key = (at.table(), client_key(&at));
        let cause = Cause::Intent(at, owner.id);
        if self.causes.insert(cause.clone()) {
            turn.observer.counters.resolved_intents += 1;
            let ending = self.ending(owner.decision, Some(owner.id), vec![key], turn);
            self.begin(Ending { cause: Some(cause), ..ending }, turn);
        }
    }

    /// Completes the try that an overdue decision commits.
    pub(crate) fn take_over(&mut self, decision: DecisionKey, turn: &mut Turn<'_>) {
        let cause = Cause::Decision(decision.clone());
        if self.causes.insert(cause.clone()) {
            let ending = self.ending(decision, None, Vec::new(), turn);
            self.begin(Ending { cause: Some(cause), ..ending }, turn);
        }
    }

    pub(crate) fn on_answer(&mut self, request: u64, answer: OwnAnswer, turn: &mut Turn<'_>) {
        let Ticket { number, place, .. } = Ticket::of_request(request);
        self.step(number, turn, |ending, turn| ending.on_answer(place, answer, turn));
    }

    pub(super) fn on_deadline(&mut self, turn: &mut Turn<'_>) {
        while let Some(&(_, number)) = self.wakes.first().filter(|(at, _)| *at <= turn.instant()) {
            self.wakes.pop_first();
            self.step(number, turn, Ending::ask);
        }
    }

    fn ending(
        &mut self,
        decision: DecisionKey,
        try_id: Option<Dot>,
        keys: Vec<(TableId, Key)>,
        turn: &Turn<'_>,
    ) -> Ending {
        let held = |(table, key)| HeldKey { table, key, committed: None, is_released: false };
        Ending {
            number: Ticket::next_number(&mut self.number),
            decision,
            try_id,
            keys: keys.into_iter().map(held).collect(),
            cut: None,
            finished: None,
            cause: None,
            step: Step::Closing,
            open: 0,
            failures: 0,
            began: turn.instant(),
            wake_at: None,
        }
    }

    fn begin(&mut self, ending: Ending, turn: &mut Turn<'_>) {
        let number = ending.number;
        self.endings.insert(number, ending);
        self.step(number, turn, Ending::ask);
    }

    fn step(
        &mut self,
        number: u64,
        turn: &mut Turn<'_>,
        step: impl FnOnce(&mut Ending, &mut Turn<'_>) -> Progress,
    ) {
        let Some(ending) = self.endings.get_mut(&number) else { return };
        if step(ending, turn) == Progress::Continue {
            return self.wakes.extend(ending.wake_at.take().map(|at| (at, number)));
        }
        let Some(Ending { cause: Some(cause), step, .. }) = self.endings.remove(&number) else {
            return;
        };
        self.causes.remove(&cause);
        if let Cause::Intent(key, try_id) = cause {
            turn.outbox.tell_own(OwnMessage::Resolved {
                key,
                try_id,
                has_ended: step != Step::Closing,
            });
        }
    }
}

impl Ending {
    /// Takes on all keys of a committed try.
    fn adopt(&mut self, mut decision: Decision, stamp: Option<WireDot>) {
        let held =
            |(table, key, dot)| HeldKey { table, key, committed: Some(dot), is_released: false };
        self.keys = std::mem::take(&mut decision.intents).into_iter().map(held).collect();
        (self.try_id, self.step) = (Some(decision.try_id.into()), Step::Releasing);
        self.cut = decision.cut;
        self.finished = stamp.filter(|_| !self.keys.is_empty()).map(|stamp| (stamp, decision));
    }

    /// Sends the tasks of the present step that are not done.
    fn ask(&mut self, turn: &mut Turn<'_>) -> Progress {
        if self.step == Step::Releasing && self.keys.iter().all(|it| it.is_released) {
            self.step = Step::Finishing;
        }
        let decision = (self.decision.table, key_of(&self.decision));
        match (self.step, self.try_id, &self.finished) {
            (Step::Closing, try_id, _) => {
                let time = try_id.map_or(HybridTime::ZERO, |id| id.time);
                self.send(0, decision, KeyTask::Transaction(TransactionTask::Close(time)), turn);
            }
            (Step::Releasing, Some(try_id), _) => {
                for place in 0..self.keys.len() {
                    let HeldKey { table, key, committed, is_released: false } = &self.keys[place]
                    else {
                        continue;
                    };
                    let cut = committed.and(self.cut);
                    let task = TransactionTask::Release {
                        try_id: try_id.into(),
                        committed: *committed,
                        cut,
                    };
                    self.send(place, (*table, key.clone()), KeyTask::Transaction(task), turn);
                }
            }
            (Step::Finishing, _, Some((stamp, finished))) => {
                let task = KeyTask::Put {
                    value: Some(finished.encode()),
                    expires: Some(corrected_time(turn).plus_ms(IDEMPOTENCY_MS)),
                    condition: PutCondition::Stamp(Some(*stamp)),
                };
                self.send(0, decision, task, turn);
            }
            (Step::Releasing, None, _) | (Step::Finishing, _, None) => return Progress::Done,
        }
        Progress::Continue
    }

    fn send(
        &mut self,
        place: usize,
        (table, key): (TableId, Key),
        task: KeyTask,
        turn: &mut Turn<'_>,
    ) {
        self.open += 1;
        let (deadline, action) = (turn.instant().plus_ms(TASK_MS), OwnAction::Task(task));
        let request = Ticket { number: self.number, stage: 0, place }.request();
        turn.outbox.ask_own(Job::Ending, request, OwnRequest { table, key, deadline, action });
    }

    fn on_answer(&mut self, place: usize, answer: OwnAnswer, turn: &mut Turn<'_>) -> Progress {
        self.open -= 1;
        let table = match self.step {
            Step::Releasing => self.keys[place].table,
            Step::Closing | Step::Finishing => self.decision.table,
        };
        let done = done_or_dropped(answer, table, turn);
        match (self.step, done) {
            (Step::Closing, Some(done)) if self.on_closed(&done) => return self.ask(turn),
            (Step::Releasing, done) => self.keys[place].is_released = done.is_some(),
            (Step::Finishing, Some(_)) => return Progress::Done,
            (Step::Closing | Step::Finishing, _) => {}
        }
        if self.open > 0 {
            return Progress::Continue;
        }
        if self.step == Step::Releasing && self.keys.iter().all(|it| it.is_released) {
            return self.ask(turn);
        }
        let wake_at = turn.instant().plus_ms(PAUSE_MS_FIRST << self.failures);
        (self.failures, self.wake_at) = (self.failures + 1, Some(wake_at));
        if wake_at.ms_since(self.began) > RETRIES_MS { Progress::Done } else { Progress::Continue }
    }

    /// The try is committed or closed. Returns `false` if the decision cannot be read, so that its fate is still unknown.
    fn on_closed(&mut self, done: &TaskDone) -> bool {
        let decision = match done.value.as_deref().map(Decision::decode) {
            Some(None) => return false,
            decision => decision.flatten(),
        };
        self.step = Step::Releasing;
        match (decision, self.try_id) {
            (Some(decision), None) => self.adopt(decision, done.stamp),
            (Some(decision), Some(try_id)) => {
                self.cut = decision.cut;
                self.keys
                    .iter_mut()
                    .for_each(|it| it.committed = decision.listed(try_id, it.table, &it.key));
            }
            (None, _) => {}
        }
        true
    }
}

/// The result of a task; `None` if it has failed. The keys of a dropped table count as released, and its tries as closed.
fn done_or_dropped(answer: OwnAnswer, table: TableId, turn: &Turn<'_>) -> Option<TaskDone> {
    let is_dropped = || turn.cluster.consensus.current().is_some_and(|it| it.has_dropped(table));
    match answer {
        OwnAnswer::Task(done) => Some(*done),
        OwnAnswer::Response(ClientResponse::Failure(it))
            if it.code == FailureCode::UnknownTable && is_dropped() =>
        {
            Some(TaskDone::default())
        }
        OwnAnswer::Response(_) | OwnAnswer::State(_) => None,
    }
}
