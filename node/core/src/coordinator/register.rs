//! The coordinator of writes and changes in `register` tables. It carries out the requests that wait for one key
//! together, in a **round**. Each **attempt** of a round is one run of CASPaxos (Rystsov, 2018): it gets the promises
//! of a majority, computes the new state from the latest one that they hold, and has a majority accept it. The new
//! state is based on the latest one, so the changes of a key form one line.
//!
//! | file | job |
//! |---|---|
//! | this one | the events of a round |
//! | `request` | the requests |
//! | `attempt` | begins an attempt, and begins another one if too many replicas refuse |
//! | `promises` | the first step: asks the replicas for promises and for their states |
//! | `compute` | carries out the requests on the latest state |
//! | `blind` | skips the first step for plain writes and plain edits |
//! | `dated` | skips the first step for entries of indexes |
//! | `calls` | receipts and fences, by which the calls of SDKs are made once |
//! | `blocking` | lets requests wait for the intent of a transaction |
//! | `reserving` | skips the first step for reserved keys |
//! | `acceptance` | the second step: sends the new state to the replicas, and answers the requests |
//! | `reporting` | answers background jobs, and offers the events of tracked tables to their publishers |
//!
//! **Ballots.** Each attempt has a ballot, which is a dot, and is greater than all that this node has seen. Each request
//! has a dot of its own; the last dot of the attempt is the ballot.
//!
//! **Reserved keys.** If this node changes a key repeatedly, the replicas reserve the key for it (`crate::shard::reserved_keys`).
//! The next round continues from the state that this node wrote last, and skips the first step too.
//!
//! **Refusals.** If too many replicas refuse, another attempt begins, with a greater ballot. The states that earlier
//! attempts have sent may have reached some replicas, and may still take effect. So the next attempt first searches the
//! latest state for the changes that were tried, and makes none of them twice. It also answers no request before a
//! majority has accepted a state under its ballot: then the earlier states can no longer take effect.
//!
//! **Repeated changes.** A client that gets no answer sends its change again, perhaps to another node, while the first
//! node may still have it. So a node searches the latest state for every change, also when it sees the change for the
//! first time. If the state does not list its changes since the client has begun this one, the change is not made. A
//! client that has sent it only once then begins it again, under a new id. A state also lists repeated changes whose
//! condition was false, so that no other node makes them later.
//!
//! **The cluster record.** Replicas serve the steps of an attempt only under the version of the record under which it
//! began. So a new version ends the attempt.

mod acceptance;
mod attempt;
mod blind;
mod blocking;
mod calls;
mod compute;
mod dated;
mod promises;
mod reporting;
mod request;
mod reserving;

use bytes::Bytes;
use quoit_protocol::Key;
use quoit_ring::{Epoch, HybridTime, NodeId};
use quoit_storage::layout::StoredKey;
use quoit_storage::version::{Actor, ChangeName, Dot, OutOfLineValue, SiblingSet};
use smallvec::SmallVec;

pub(crate) use self::blind::BlindWindow;
pub(crate) use self::calls::Attempt;
use self::calls::Proof;
use self::compute::Outcome;
pub(crate) use self::compute::has_expired;
pub(crate) use self::request::{
    Action, Condition, DecisionTask, EditTask, NewValue, PrepareTask, RegisterRequest,
    RegisterTask, Upkeep,
};
use super::abridged::AbridgedAnswers;
use super::describe_refusal;
use crate::cluster::quorum::Tally;
use crate::event::Fence;
use crate::messages::operation::{OperationId, Progress, Routing};
use crate::messages::peer::{Recalled, Recollection, Refusal};
use crate::messages::tasks::LaneEvent;
use crate::replica::ReplicaAnswer;
use crate::shard::register_keys::LentToRound;
use crate::shard::reserved_keys::Reserved;
use crate::time::Instant;
use crate::turn::Turn;

/// Maximum number of requests that one round carries out.
pub(crate) const ROUND_REQUESTS_MAX: usize = 16;
/// A round takes no further request once its edits have this size. The event loop evaluates all of them in one step.
pub(crate) const ROUND_EDITS_BYTES_MAX: usize = 1 << 20;
/// Maximum number of attempts of a round. Slots have 7 bits for the attempt.
const ATTEMPTS_MAX: u8 = 64;
/// Longest pause before the second attempt. It doubles with each attempt, up to [`PAUSE_MS_MAX`].
const PAUSE_MS_FIRST: u64 = 1;
/// Longest pause before an attempt.
const PAUSE_MS_MAX: u64 = 64;
/// Takes the place of [`PAUSE_MS_MAX`] for attempts that take long.
const SLOW_PAUSE_MS_MAX: u64 = 4_000;
/// How long a round waits for the lease before it leaves its requests to other coordinators.
const LEASE_WAIT_MS: u64 = 250;
/// Longest time for which a node leaves a rebuild to its rivals, for each replica of the key.
const YIELD_MS: u64 = 5_000;

/// A list with an item for each request of a round. Most rounds have one request, which needs no allocation.
pub(crate) type PerRequest<T> = SmallVec<[T; 1]>;

/// The arguments with which a round begins, already checked.
#[derive(Debug)]
pub(crate) struct RegisterParts {
    pub(crate) id: OperationId,
    pub(crate) routing: Routing,
    pub(crate) key: Key,
    pub(crate) stored_key: StoredKey,
    /// At least one, and at most [`ROUND_REQUESTS_MAX`], in the order in which they are carried out.
    pub(crate) requests: PerRequest<RegisterRequest>,
}

/// A round: carries out requests for one key together. All of them are answered when a function returns
/// [`Progress::Done`].
#[derive(Debug)]
pub(crate) struct RegisterOperation {
    id: OperationId,
    routing: Routing,
    key: Key,
    stored_key: StoredKey,
    /// Whether the round has begun with nothing but trims, entries and other work of feeds and indexes.
    is_of_job: bool,
    began: Instant,
    /// The requests without an answer, in the order in which they are carried out.
    requests: Vec<WaitingRequest>,
    /// Number of the attempt; 0 before the first one. The slots of its requests contain it.
    attempt: u8,
    attempt_began: Instant,
    present: AttemptState,
    /// Version of the cluster record under which the attempt began.
    epoch: Epoch,
    /// Whether the table has a feed or an index in that version. Then every request needs the latest state and its value.
    is_tracked: bool,
    /// The ballot of the attempt.
    ballot: Dot,
    /// The answers to the present step.
    tally: Tally,
    /// Whether `tally` has all replicas of the key. A rebuild may leave out members that were declared dead.
    has_all_replicas: bool,
    step: Step,
    /// When the round goes on even if no answer comes: a pause has ended, or replicas have not answered although
    /// another attempt may succeed without them.
    wake_at: Option<Instant>,
    /// When the round stops waiting for slow replicas, if it does so to spare the key a new ballot (see `promises`).
    patience_ends: Option<Instant>,
    /// Whether that wait has not ended in this attempt.
    is_patient: bool,
    /// Whether later messages to a replica may arrive before the state that was sent.
    may_be_overtaken: bool,
    /// Longest pause before the next attempt.
    pause_ms_max: u64,
    /// The ballot of such an attempt that has succeeded.
    settled: Option<Dot>,
    /// Whether all replicas are asked for out-of-line values, and not this node's own one alone.
    wants_values: bool,
    /// Whether too many replicas have lost the key for plain writes to continue its list of changes.
    is_list_lost: bool,
    /// Time of the ballot of the first state that was sent; `None` if no attempt has sent one. A replica may still
    /// accept it, whatever the others have answered.
    first_sent: Option<HybridTime>,
    /// When a replica has last required that.
    interrupted_at: Instant,
    /// Number of attempts in which any has.
    interruptions: u8,
    /// See [`SiblingSet::absent_under`], for the latest state.
    absent_under: HybridTime,
    /// The latest problem, for the error message.
    trouble: Option<String>,
}

/// What holds for one ballot only. The states that came with earlier promises may have been replaced since.
#[derive(Debug, Default)]
struct AttemptState {
    /// The replicas that have promised, each with its floor and its state. The floor of a learner without all data is
    /// zero.
    promises: Vec<(NodeId, HybridTime, SiblingSet)>,
    /// The encoded state of the first promise. Abridged promises are restored from it.
    first_promised: Option<Bytes>,
    abridged: AbridgedAnswers,
    /// When the other replicas are asked for promises, while only a majority was.
    hedge_at: Option<Instant>,
    /// When each replica was asked for its promise.
    asked_at: SmallVec<[(NodeId, Instant); 3]>,
    /// What these replicas know about the calls of the round.
    recollections: Vec<(NodeId, Recollection)>,
    /// Out-of-line values that came with the promises.
    values: Vec<OutOfLineValue>,
    /// The outbox of the state from which the outcomes follow.
    events: Vec<LaneEvent>,
    /// Replicas that have lost the key or a part of it.
    incomplete: Vec<NodeId>,
    /// Greatest time that a replica requires the next ballot to exceed.
    older: HybridTime,
    /// Whether a replica follows another cluster record than this attempt.
    is_other_record: bool,
    /// Whether the connection to a replica was lost during this attempt.
    has_lost_peer: bool,
    /// Whether this attempt has sent a blind write to a table with transactions.
    may_meet_intent: bool,
    /// Whether a replica has refused it, perhaps because of an intent.
    has_met_intent: bool,
    /// What is reserved for this node once this attempt has succeeded.
    reserving: Option<Reserved>,
    /// Whether this attempt carries out no request, and only has the latest state decided.
    is_settling: bool,
}

/// What a round waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    /// A longer lease of the clock. Without it, no ballot can be drawn.
    Lease,
    /// The end of the pause before the next attempt.
    Pause,
    /// A record without the hold for the key's table of decisions.
    Hold,
    /// The promises of a majority.
    Promises,
    /// The acceptances of a majority.
    Acceptance,
}

/// A request without an answer.
#[derive(Debug)]
struct WaitingRequest {
    request: RegisterRequest,
    /// The request's own dot in this attempt.
    dot: Dot,
    /// The result, once this attempt has computed it. It holds if a majority accepts the new state.
    outcome: Option<Outcome>,
    /// The outcomes of attempts that have sent the change, each with its ballot.
    made: SmallVec<[(Dot, Outcome); 1]>,
    /// For a repeated call: what the promises of this attempt prove.
    proof: Proof,
}

impl WaitingRequest {
    fn new(request: RegisterRequest) -> Self {
        let dot = Dot { time: HybridTime::ZERO, actor: Actor(0) };
        Self { request, dot, outcome: None, made: SmallVec::new(), proof: Proof::Nothing }
    }

    /// The name under which states list the change.
    fn name(&self) -> ChangeName {
        self.request.name.unwrap_or_else(|| ChangeName::of_dot(self.dot))
    }

    /// Whether the outcome is unknown if the round ends without a result, because an earlier attempt may have made the
    /// change, or may still make it.
    fn may_be_done(&self) -> bool {
        self.request.may_be_done && self.request.task.may_change()
    }

    /// Whether the client wants the edit made although an earlier request may have made it. That does not hold for what
    /// this request has sent.
    fn may_be_made_again(&self) -> bool {
        matches!(&self.request.task, RegisterTask::Edit(it) if it.may_be_made_again)
    }
}

impl RegisterOperation {
    /// Begins a round with its first attempt.
    pub(crate) fn begin(
        parts: RegisterParts,
        turn: &mut Turn<'_>,
        lent: &mut LentToRound<'_>,
    ) -> (Box<Self>, Progress) {
        let RegisterParts { id, routing, key, stored_key, requests } = parts;
        let mut operation = Box::new(Self {
            id,
            routing,
            key,
            stored_key,
            began: turn.instant(),
            is_of_job: requests.iter().all(|it| {
                matches!(
                    it.task,
                    RegisterTask::Upkeep(_)
                        | RegisterTask::Change { condition: Condition::Before { .. }, .. }
                )
            }),
            requests: requests.into_iter().map(WaitingRequest::new).collect(),
            attempt: 0,
            attempt_began: turn.instant(),
            present: AttemptState::default(),
            epoch: Epoch(0),
            is_tracked: false,
            ballot: Dot { time: HybridTime::ZERO, actor: Actor(0) },
            tally: Tally::strict(std::iter::empty(), 0_u8),
            has_all_replicas: true,
            step: Step::Pause,
            wake_at: None,
            patience_ends: None,
            is_patient: true,
            may_be_overtaken: false,
            pause_ms_max: PAUSE_MS_FIRST,
            settled: None,
            wants_values: false,
            is_list_lost: false,
            first_sent: None,
            interrupted_at: turn.instant(),
            interruptions: 0,
            absent_under: HybridTime::ZERO,
            trouble: None,
        });
        let progress = operation.begin_attempt(turn, lent);
        (operation, progress)
    }

    /// When [`RegisterOperation::on_deadline`] is to be called.
    pub(crate) fn next_deadline(&self) -> Instant {
        let deadlines = self.requests.iter().map(|waiting| waiting.request.deadline);
        deadlines
            .chain(self.wake_at)
            .chain(self.patience_ends)
            .chain(self.present.hedge_at)
            .min()
            .unwrap_or_default()
    }

    /// The routing that all messages of this attempt have.
    pub(crate) fn routing(&self) -> Routing {
        self.routing
    }

    /// What this node's own replica compares with the record again before its answer counts.
    pub(crate) fn fence(&self) -> Fence {
        Fence { epoch: Some(self.epoch), ..self.routing.fence() }
    }

    pub(crate) fn is_of_job(&self) -> bool {
        self.is_of_job
    }

    pub(crate) fn stored_key(&self) -> &StoredKey {
        &self.stored_key
    }

    /// Time of the oldest ballot under which replicas may still accept a state of this round. Settled time must
    /// stay below it.
    pub(crate) fn oldest_ballot(&self) -> Option<HybridTime> {
        self.first_sent.or(self.is_asking().then_some(self.ballot.time))
    }

    /// Whether the round waits for the answers of replicas.
    fn is_asking(&self) -> bool {
        matches!(self.step, Step::Promises | Step::Acceptance)
    }

    /// The slot of a request to a node: the attempt in the highest 7 bits, then the step, and the node's position in the
    /// preference list in the low 8 bits.
    fn slot(&self, node: NodeId) -> u16 {
        let place = self.tally.slot(node).expect("only nodes of the list are asked");
        let step = u16::from(self.step == Step::Acceptance);
        u16::from(self.attempt) << 9 | step << 8 | u16::try_from(place).expect("N has 8 bits")
    }

    /// A replica has answered. Answers to earlier steps are ignored.
    pub(crate) fn on_answer(
        &mut self,
        from: NodeId,
        slot: u16,
        answer: ReplicaAnswer,
        turn: &mut Turn<'_>,
        lent: &mut LentToRound<'_>,
    ) -> Progress {
        if !self.is_asking() || !self.tally.is_waiting(from) || slot != self.slot(from) {
            return Progress::Continue;
        }
        if let Some(refusal) = answer.refusal().cloned() {
            return self.on_refused(from, &refusal, turn, lent);
        }
        let is_measured = self.step == Step::Promises && !turn.cluster.is_far(from);
        if is_measured
            && let Some((_, asked)) = self.present.asked_at.iter().find(|(node, _)| *node == from)
        {
            lent.hedge_delays.promises.on_answer(*asked, turn.instant());
        }
        match (self.step, answer) {
            (Step::Promises, ReplicaAnswer::Read(Ok(found), floor)) => {
                self.on_promised(from, found, floor, turn, lent)
            }
            (Step::Promises, ReplicaAnswer::Recalled(recalled)) => {
                let Recalled { found, floor, recollection, .. } = *recalled;
                self.present.recollections.push((from, recollection));
                self.on_promised(from, found, floor, turn, lent)
            }
            (Step::Acceptance, ReplicaAnswer::Merge(Ok(()))) => {
                self.tally.count(from);
                self.conclude(turn, lent)
            }
            // The answer to another question: only a faulty peer sends it.
            (
                _,
                ReplicaAnswer::Read(..)
                | ReplicaAnswer::Merge(_)
                | ReplicaAnswer::Page(..)
                | ReplicaAnswer::Rows(_)
                | ReplicaAnswer::Recalled(_)
                | ReplicaAnswer::DeadRun(_)
                | ReplicaAnswer::EmptyVnodes(_),
            ) => Progress::Continue,
        }
    }

    fn on_refused(
        &mut self,
        node: NodeId,
        refusal: &Refusal,
        turn: &mut Turn<'_>,
        lent: &mut LentToRound<'_>,
    ) -> Progress {
        let is_promise = self.step == Step::Promises;
        match refusal {
            Refusal::Older(time) => {
                self.interruptions += u8::from(self.present.older == HybridTime::ZERO);
                (self.present.older, self.interrupted_at) =
                    (self.present.older.max(*time), turn.instant());
                self.limit_wait(turn);
            }
            // A replica with an older record may not know a new table.
            Refusal::WrongConfiguration | Refusal::UnknownTable => {
                self.present.is_other_record = true;
                // A replica that lags would refuse the next attempt too.
                if !turn.cluster.is_left_behind(node, self.tally.old_list(), turn.instant()) {
                    self.limit_wait(turn);
                }
            }
            // An acceptance makes the key complete again. If it is refused for this reason, the replica lacks the data
            // of the whole virtual node, and gets the key with all others.
            Refusal::Unreadable if is_promise && !self.tally.is_learner(node) => {
                self.present.incomplete.push(node);
            }
            // The next attempt asks for promises, because its requests have been sent.
            Refusal::Unreadable if self.present.may_meet_intent => {
                self.present.has_met_intent = true;
                self.limit_wait(turn);
            }
            _ => {}
        }
        self.trouble = Some(describe_refusal(node, refusal));
        self.tally.refuse(node);
        self.conclude(turn, lent)
    }

    /// The connection to a peer is lost. Its answer no longer counts, as for other writes: the peer may have lost its
    /// disk.
    pub(crate) fn on_peer_lost(
        &mut self,
        node: NodeId,
        turn: &mut Turn<'_>,
        lent: &mut LentToRound<'_>,
    ) -> Progress {
        let is_asked = self.tally.is_waiting(node) || self.tally.has_counted(node);
        if !self.is_asking() || !is_asked {
            return Progress::Continue;
        }
        self.present.promises.retain(|(other, ..)| *other != node);
        self.tally.lose(node);
        self.trouble = Some(format!("the connection to {node} was lost"));
        self.present.has_lost_peer = true;
        self.limit_wait(turn);
        self.conclude(turn, lent)
    }

    /// The time of [`RegisterOperation::next_deadline`] has come.
    pub(crate) fn on_deadline(
        &mut self,
        turn: &mut Turn<'_>,
        lent: &mut LentToRound<'_>,
    ) -> Progress {
        self.yield_late_rebuild(turn, lent);
        self.refuse_late_requests(turn);
        if self.requests.is_empty() {
            return Progress::Done;
        }
        if self.present.hedge_at.take_if(|at| *at <= turn.instant()).is_some()
            && self.step == Step::Promises
        {
            self.ask_unasked(&[], turn);
            return self.conclude(turn, lent);
        }
        if self.patience_ends.take_if(|at| *at <= turn.instant()).is_some() {
            self.is_patient = false;
            return self.conclude(turn, lent);
        }
        if self.wake_at.is_none_or(|at| turn.instant() < at) {
            return Progress::Continue;
        }
        self.wake_at = None;
        match self.step {
            Step::Lease => self.on_lease_late(turn),
            Step::Hold => Progress::Continue,
            Step::Pause => self.begin_attempt(turn, lent),
            Step::Promises | Step::Acceptance => self.repeat_unless_queued(turn, lent),
        }
    }

    /// Another version of the cluster record is in force. Replicas refuse the steps of the present attempt from now on.
    pub(crate) fn on_new_record(
        &mut self,
        turn: &mut Turn<'_>,
        lent: &mut LentToRound<'_>,
    ) -> Progress {
        if self.step == Step::Hold {
            return self.begin_attempt(turn, lent);
        }
        if !self.is_asking() || self.epoch == turn.cluster.consensus.epoch() {
            return Progress::Continue;
        }
        self.trouble = Some("the cluster record has changed".to_owned());
        self.present.is_other_record = true;
        self.repeat(turn, lent)
    }

    /// Whether [`RegisterOperation::on_lease`] is to be called once the clock's lease is longer.
    pub(crate) fn waits_for_lease(&self) -> bool {
        self.step == Step::Lease
    }

    /// Begins the attempt that had to wait, since the clock's lease is longer.
    pub(crate) fn on_lease(&mut self, turn: &mut Turn<'_>, lent: &mut LentToRound<'_>) -> Progress {
        match self.step {
            Step::Lease => self.begin_attempt(turn, lent),
            Step::Pause | Step::Hold | Step::Promises | Step::Acceptance => Progress::Continue,
        }
    }
}

#[cfg(test)]
mod tests;
