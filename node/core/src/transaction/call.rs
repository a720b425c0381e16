//! One call of a transaction, from its arrival to its answer.
//!
//! | file | job |
//! |---|---|
//! | this one | the events of a call, and its answers |
//! | `reading` | reads keys until two passes agree, for calls that only read |
//! | `preparing` | begins a try, and places its intents |
//! | `deciding` | the tasks for the decision: to recall an earlier commit, to commit, and to refuse |
//! | `reserving` | keeps calls on other tables from using the same named id |

mod deciding;
mod preparing;
mod reading;
mod reserving;

use bytes::Bytes;
use quoit_protocol::transaction::{
    Step, StepResult, StepVerdict, TRANSACTION_BYTES_MAX, Transacted, TransactionVerdict,
};
use quoit_protocol::{ClientResponse, Failure, FailureCode, Key};
use quoit_ring::{HybridTime, Table, TableId, WallTime};
use quoit_storage::version::{DecisionKey, Try};

use super::Ticket;
use super::ending::Endings;
use crate::messages::operation::{Job, Origin, Progress, not_done};
use crate::messages::tasks::WireDot;
use crate::shard::dots::Dots;
use crate::time::Instant;
use crate::turn::Turn;
use crate::turn::own_requests::{OwnAction, OwnAnswer, OwnMessage, OwnRequest};

/// Maximum number of unanswered requests of a call that may each return a value.
const READS_MAX: usize = 32;
/// Longest pause after a failure, in milliseconds.
const PAUSE_MS_MAX: u64 = 256;
/// Time before the deadline from which a failure ends a call that has sent no commit, in milliseconds. An answer at the deadline would
/// reach the client too late, and leave the outcome unknown there.
const ANSWER_MS: u64 = 250;

/// A call, already checked.
#[derive(Debug)]
pub(crate) struct CallParts {
    pub(crate) origin: Origin,
    pub(crate) deadline: Instant,
    pub(crate) home: TableId,
    /// The idempotency id.
    pub(crate) id: Bytes,
    /// See [`DecisionKey::client`].
    pub(crate) client: u64,
    pub(crate) begun: HybridTime,
    /// See [`Decision::request_hash`](crate::messages::decision::Decision::request_hash).
    pub(crate) request_hash: u64,
    pub(crate) is_named: bool,
    pub(crate) is_repeated: bool,
    pub(crate) is_read_only: bool,
    pub(crate) steps: Vec<Step>,
}

/// What a step of a call may use.
pub(super) struct Surroundings<'a, 'turn> {
    pub(super) turn: &'a mut Turn<'turn>,
    pub(super) dots: &'a mut Dots,
    pub(super) endings: &'a mut Endings,
}

pub(super) struct Call {
    number: u64,
    parts: CallParts,
    phase: Phase,
    /// See [`Ticket::stage`].
    stage: u16,
    /// The end of a pause, after which the phase begins again.
    paused_until: Option<Instant>,
    /// The key of the decision, once the record has its table.
    decision: Option<DecisionKey>,
    /// The tables of decisions that this phase asks before that of the home. The last one is being asked.
    other_homes: Vec<TableId>,
    /// The registries that this phase asks before all of these. The last one is being asked.
    registries: Vec<TableId>,
    /// The latest try.
    owner: Option<Try>,
    /// Whether the latest try may have intents for which no ending has begun.
    holds_keys: bool,
    /// Number of tries, or of passes.
    tries: u8,
    /// Number of tries that others have aborted.
    aborts: u8,
    /// When the latest try has begun.
    try_began: Instant,
    /// Number of tries whose prepares were not answered in time.
    timeouts: u8,
    /// Number of commits that were sent, of all tries.
    commits: u32,
    /// Number of commits of the latest try that may take effect. Without one, it can release its keys without the decision.
    open_commits: u32,
    /// Number of steps that this try or this pass has sent.
    asked: usize,
    /// The result of each step in this try or this pass.
    found: Vec<Option<Found>>,
    /// Total size of the values in `found`.
    found_bytes: usize,
    /// The contexts of the previous pass.
    previous: Vec<Bytes>,
    failures: u32,
    /// The latest failure of a request, for the answer.
    trouble: Option<Failure>,
}

/// The result of a step, and the dot of its intent if it has placed one.
#[derive(Debug, Clone)]
struct Found {
    result: StepResult,
    intent: Option<WireDot>,
    /// If the key's table has a history: the least cut time that the transaction may have.
    cut: Option<WallTime>,
}

impl Found {
    fn without_intent(result: StepResult) -> Self {
        Self { result, intent: None, cut: None }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Reading,
    /// The call waits for a record in which all its tables have transactions.
    Enabling,
    Recalling,
    Preparing,
    Reserving,
    Committing,
    Refusing,
}

impl Call {
    pub(super) fn new(number: u64, parts: CallParts) -> Self {
        Self {
            number,
            parts,
            phase: Phase::Reading,
            stage: 0,
            paused_until: None,
            decision: None,
            other_homes: Vec::new(),
            registries: Vec::new(),
            owner: None,
            holds_keys: false,
            tries: 0,
            aborts: 0,
            try_began: Instant::default(),
            timeouts: 0,
            commits: 0,
            open_commits: 0,
            asked: 0,
            found: Vec::new(),
            found_bytes: 0,
            previous: Vec::new(),
            failures: 0,
            trouble: None,
        }
    }

    pub(super) fn wake_at(&self) -> Instant {
        self.paused_until.map_or(self.parts.deadline, |at| at.min(self.parts.deadline))
    }

    /// The tables of the call, if it waits for a record in which all of them have transactions.
    pub(super) fn awaited_tables(&self) -> impl Iterator<Item = TableId> {
        let steps = if self.phase == Phase::Enabling { &self.parts.steps[..] } else { &[] };
        steps.iter().map(|step| step.table)
    }

    pub(super) fn begin(&mut self, around: &mut Surroundings<'_, '_>) -> Progress {
        match self.parts.is_read_only {
            true => self.begin_pass(around),
            false => self.begin_writing(around),
        }
    }

    pub(super) fn on_new_record(&mut self, around: &mut Surroundings<'_, '_>) -> Progress {
        self.begin_writing(around)
    }

    pub(super) fn on_answer(
        &mut self,
        ticket: Ticket,
        answer: OwnAnswer,
        around: &mut Surroundings<'_, '_>,
    ) -> Progress {
        if ticket.stage != self.stage {
            return Progress::Continue;
        }
        if let OwnAnswer::Task(done) = &answer {
            // The next try must be later than the ballot that has closed this one.
            around.turn.outbox.clock.observe(done.time);
        }
        match (self.phase, answer) {
            (Phase::Reading, OwnAnswer::Response(ClientResponse::Got(got))) => {
                self.on_read(ticket.place, got, around)
            }
            (Phase::Recalling, OwnAnswer::Response(ClientResponse::Got(got))) => {
                self.on_recalled(&got, around)
            }
            (Phase::Preparing, OwnAnswer::Task(done)) => {
                self.on_prepared(ticket.place, *done, around)
            }
            (Phase::Reserving, OwnAnswer::Task(done)) => self.on_reserved(&done, around),
            (Phase::Committing, OwnAnswer::Task(done)) => self.on_committed(&done, around),
            (Phase::Refusing, OwnAnswer::Task(done)) => self.on_refused(&done, around),
            (_, OwnAnswer::Response(ClientResponse::Failure(failure))) => {
                self.on_failure(ticket.place, failure, around)
            }
            _ => self.on_failure(ticket.place, faulty_answer(), around),
        }
    }

    pub(super) fn on_deadline(&mut self, around: &mut Surroundings<'_, '_>) -> Progress {
        if around.turn.instant() >= self.parts.deadline {
            return self.run_out_of_time(around);
        }
        match self.phase {
            Phase::Reading => self.begin_pass(around),
            Phase::Enabling => self.begin_writing(around),
            Phase::Recalling => self.recall(around),
            Phase::Preparing => self.begin_try(around),
            Phase::Reserving => self.reserve(around),
            Phase::Committing => self.commit(around),
            Phase::Refusing => self.refuse(around),
        }
    }

    /// Begins the tries, once the record lets the tables have intents.
    fn begin_writing(&mut self, around: &mut Surroundings<'_, '_>) -> Progress {
        let record = around.turn.cluster.consensus.current();
        let table = |id| record.and_then(|record| record.table_by_id(id));
        let tables = || self.parts.steps.iter().map(|step| table(step.table));
        if tables().any(|table| table.is_none()) {
            return self.fail(
                not_done(FailureCode::UnknownTable, "a table was dropped meanwhile"),
                around,
            );
        }
        let is_enabled = tables().flatten().all(Table::has_transactions);
        let Some(table) = table(self.parts.home).and_then(|it| it.decisions).filter(|_| is_enabled)
        else {
            if self.phase != Phase::Enabling {
                self.enter(Phase::Enabling, around);
            }
            return Progress::Continue;
        };
        self.decision =
            Some(DecisionKey { table, id: self.parts.id.clone(), client: self.parts.client });
        if self.may_be_repetition() { self.recall(around) } else { self.begin_try(around) }
    }

    /// The failure of a call whose decision or one of whose keys has no majority. Its intents would hold the other keys in vain, and
    /// without the decision nobody else could release them.
    fn outage(&self, turn: &Turn<'_>) -> Option<Failure> {
        let of_step = |(number, step): (u32, &Step)| {
            let outage = turn.cluster.outage(step.table, &step.key.partition)?;
            Some(not_done(FailureCode::Unavailable, format!("the key of action {number} {outage}")))
        };
        let of_keys = (1..).zip(&self.parts.steps).find_map(of_step);
        of_keys.or_else(|| self.outage_of_decision(turn)).or_else(|| self.outage_of_registry(turn))
    }

    fn outage_of_decision(&self, turn: &Turn<'_>) -> Option<Failure> {
        let decision = self.decision.as_ref()?;
        let outage = turn.cluster.outage(decision.table, &decision.id)?;
        let reason =
            format!("the decision of the transaction, which is stored by its id, {outage}");
        Some(not_done(FailureCode::Unavailable, reason))
    }

    /// Whether earlier calls may have had the same idempotency id.
    fn may_be_repetition(&self) -> bool {
        self.parts.is_named || self.parts.is_repeated
    }

    /// Begins a phase, or begins it again. Answers to earlier requests are ignored from now on.
    fn enter(&mut self, phase: Phase, around: &mut Surroundings<'_, '_>) {
        if (self.phase == Phase::Enabling) != (phase == Phase::Enabling) {
            around.turn.outbox.tell_own(OwnMessage::EnableTransactions);
        }
        if !matches!(phase, Phase::Reserving | Phase::Refusing) {
            self.registries.clear();
        }
        (self.phase, self.stage, self.paused_until) = (phase, self.stage.wrapping_add(1), None);
    }

    fn ask(
        &self,
        place: usize,
        (table, key): (TableId, Key),
        action: OwnAction,
        until: Instant,
        turn: &mut Turn<'_>,
    ) {
        let request = Ticket { number: self.number, stage: self.stage, place }.request();
        let deadline = until.min(self.parts.deadline);
        turn.outbox.ask_own(Job::Call, request, OwnRequest { table, key, deadline, action });
    }

    /// Forgets what the last try or pass has found.
    fn forget_found(&mut self) {
        (self.asked, self.found, self.found_bytes) = (0, vec![None; self.parts.steps.len()], 0);
    }

    /// The position of the next step to send; `None` if all are sent, or if `open_max` are unanswered.
    fn next_step(&mut self, open_max: usize) -> Option<usize> {
        let open = self.found[..self.asked].iter().filter(|found| found.is_none()).count();
        let place =
            Some(self.asked).filter(|place| *place < self.found.len() && open < open_max)?;
        self.asked += 1;
        Some(place)
    }

    /// Keeps the result of a step, as far as the answer has room for its value. Returns whether all steps have a result now.
    fn note(&mut self, place: usize, mut found: Found) -> bool {
        self.found_bytes += found.result.old.as_ref().map_or(0, |old| old.value.len());
        let is_cut =
            found.result.old.take_if(|_| self.found_bytes > TRANSACTION_BYTES_MAX).is_some();
        if is_cut && found.result.verdict == StepVerdict::Fine {
            let reason = format!(
                "the values that the transaction reads have more than {TRANSACTION_BYTES_MAX} bytes together"
            );
            found.result.verdict = StepVerdict::Unfit(reason);
        }
        self.found[place] = Some(found);
        self.found.iter().all(Option::is_some)
    }

    /// Whether a step was found impossible.
    fn has_obstacle(&self) -> bool {
        self.found.iter().flatten().any(|it| it.result.verdict != StepVerdict::Fine)
    }

    fn on_failure(
        &mut self,
        place: usize,
        failure: Failure,
        around: &mut Surroundings<'_, '_>,
    ) -> Progress {
        self.open_commits -= u32::from(self.phase == Phase::Committing && !failure.unknown);
        match self.phase {
            Phase::Reading | Phase::Enabling => self.fail(failure, around),
            _ if !self.registries.is_empty() => self.on_registry_failure(failure, around),
            _ if failure.code == FailureCode::UnknownTable => self.fail(failure, around),
            Phase::Preparing => self.on_unprepared(place, failure, around),
            Phase::Recalling | Phase::Reserving | Phase::Committing | Phase::Refusing => {
                self.pause(self.outage_of_decision(around.turn).unwrap_or(failure), around)
            }
        }
    }

    /// Begins the present phase again after a while, if there is time for that.
    fn pause(&mut self, failure: Failure, around: &mut Surroundings<'_, '_>) -> Progress {
        self.enter(self.phase, around);
        (self.failures, self.trouble) = (self.failures + 1, Some(failure));
        let longest_ms = (8_u64 << self.failures.min(8)).min(PAUSE_MS_MAX);
        let until = around.turn.instant().plus_ms(around.dots.draw_pause_ms(longest_ms));
        let is_before_commit = self.phase != Phase::Refusing && self.open_commits == 0;
        if is_before_commit && until.plus_ms(ANSWER_MS) > self.parts.deadline {
            return self.run_out_of_time(around);
        }
        self.paused_until = Some(until);
        Progress::Continue
    }

    /// Ends the call with the latest failure of a request, unless that was only a conflict.
    fn run_out_of_time(&mut self, around: &mut Surroundings<'_, '_>) -> Progress {
        let reason = match self.phase {
            Phase::Enabling => {
                "the first transaction of a table needs a majority of the voters, and none has agreed in time"
            }
            _ => "time ran out while the transaction waited for its keys",
        };
        let failure = self.trouble.take().filter(|it| it.code != FailureCode::Conflict);
        self.fail(failure.unwrap_or_else(|| not_done(FailureCode::Unavailable, reason)), around)
    }

    fn answer(
        &mut self,
        verdict: TransactionVerdict,
        around: &mut Surroundings<'_, '_>,
    ) -> Progress {
        let is_done = verdict == TransactionVerdict::Done;
        let result = |found: Option<Found>| match found.map(|it| it.result).unwrap_or_default() {
            // The step has no effect, so the key never gets this sum and this context.
            it if !is_done && it.verdict == StepVerdict::Fine => {
                StepResult { sum: None, context: Bytes::new(), ..it }
            }
            it => it,
        };
        let has_results = is_done || verdict == TransactionVerdict::Refused;
        let found = std::mem::take(&mut self.found).into_iter().filter(|_| has_results);
        let answer =
            Transacted { time: HybridTime::ZERO, verdict, results: found.map(result).collect() };
        around.turn.reply(self.parts.origin, Box::new(answer).into());
        Progress::Done
    }

    /// Ends the call without a result.
    fn fail(&mut self, failure: Failure, around: &mut Surroundings<'_, '_>) -> Progress {
        let is_committing = self.open_commits > 0 && self.holds_keys;
        match is_committing {
            // The commit may still take effect, so the intents stay until the try is closed.
            true => self.end_try(Endings::abandon, around),
            false => self.end_try(Endings::give_up, around),
        }
        // Once a named call has read its decision, it is as certain as a new one that it has changed nothing.
        let may_be_done = match self.phase {
            Phase::Preparing | Phase::Reserving => self.parts.is_repeated,
            _ => self.may_be_repetition(),
        };
        let is_unknown = is_committing || may_be_done || self.phase == Phase::Refusing;
        let unknown = is_unknown && self.parts.steps.iter().any(|step| step.work.writes());
        self.enter(Phase::Refusing, around);
        // After its first clause, a round's message states the outcome for one key. State the transaction's outcome instead.
        let reason = failure.message.split("; ").next().unwrap_or_default();
        let message = match unknown {
            true => format!(
                "{reason}; it is unknown whether the transaction is done: send it again with the same id"
            ),
            false => format!("{reason}; the transaction has changed nothing"),
        };
        around.turn.refuse(self.parts.origin, Failure { unknown, message, ..failure });
        Progress::Done
    }
}

fn faulty_answer() -> Failure {
    let reason = "a coordinator has sent an answer that does not fit the request";
    Failure { unknown: true, ..not_done(FailureCode::Unavailable, reason) }
}
