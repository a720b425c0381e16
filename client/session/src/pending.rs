//! The state of an operation that has not completed yet.

use quoit_protocol::change::ChangeId;
use quoit_protocol::{Failure, Stage, WriteId};
use quoit_ring::{Epoch, HybridTime, NodeId, Token, VnodeIndex};

use crate::idempotent::Reform;
use crate::throttling::LineId;
use crate::{Instant, LinkId, Operation, OperationId, Trail};

/// Default for the maximum number of attempts.
pub(crate) const ATTEMPTS_MAX: u32 = 6;
/// Default for the maximum number of attempts of a write that may be done twice, and of an operation that came too early
/// for some nodes. With the pauses between them, 64 attempts take about half a minute.
const PATIENT_ATTEMPTS_MAX: u32 = 64;
/// Maximum of the default time after which a second node is asked as well.
const HEDGE_AFTER_US_MAX: u64 = 1_000_000;
/// By default, a second node is asked after the operation's time divided by this number.
const HEDGE_AFTER_DIVISOR: u64 = 3;
/// A write that is not hedged but may be repeated goes to another node after its time divided by this number. That is
/// later than a hedge: the nodes must notice the failure first, and a busy key may forget whether a change was made.
const SILENCE_DIVISOR: u64 = 2;
/// Minimum time for which such a write waits for one node.
const SILENCE_US_MIN: u64 = 1_000_000;
/// An operation may wait for overloaded nodes for its time divided by this number. Writes that may be done twice wait
/// longer.
const OVERLOAD_WAIT_DIVISOR: u64 = 10;
/// These leave their time divided by this number for their last attempt. A later one would end as unknown.
const LAST_ATTEMPT_DIVISOR: u64 = 2;

/// What an operation waits for. Its deadline ends each of these states.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    /// The cluster record, or a connection to a node that can be asked.
    WaitingForNode,
    /// The hybrid time of the key's primaries, at which a change can begin (see [`crate::beginning`]).
    WaitingForTime,
    /// Answers to the attempts in `open`.
    InFlight,
    /// A pause before the next attempt. If the last one failed because the session's record is outdated
    /// (`wants_record`), a newer record ends the pause.
    BackingOff { wants_record: bool },
    /// Room at one of the nodes in `queued_for`, which have refused requests for overload.
    Queued,
    /// Its turn in the line of a table that exceeds its rate. With [`Pace`](crate::Throttling::Pace), this may outlast the deadline.
    Throttled { line: LineId, since: Instant },
}

/// A request that was sent and not answered yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Attempt {
    pub(crate) operation: OperationId,
    pub(crate) node: NodeId,
    pub(crate) link: LinkId,
    pub(crate) sent: Instant,
    /// Whether the node was already put last because this attempt took too long.
    pub(crate) is_penalised: bool,
    /// Whether the attempt counts for its node's `in_flight`.
    pub(crate) is_counted: bool,
}

/// The part of the ring that a request is for. It determines the primaries, and never changes in a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Routing {
    /// Token of the partition key; `None` for an export, which reads a whole virtual node.
    pub(crate) token: Option<Token>,
    pub(crate) vnode: VnodeIndex,
}

/// An operation that has not completed yet.
#[derive(Debug)]
pub(crate) struct Pending {
    pub(crate) operation: Operation,
    pub(crate) submitted: Instant,
    /// Version of the client's cluster record when the operation was submitted; 0 if it had none.
    pub(crate) epoch: Epoch,
    pub(crate) timer: Instant,
    pub(crate) phase: Phase,
    /// `None` until a cluster record is known, and for requests that are not for keys.
    pub(crate) routing: Option<Routing>,
    /// Id of an idempotent write, drawn before the first attempt. Its coordinator recognises repetitions by it.
    pub(crate) write_id: Option<WriteId>,
    /// Id of a change, chosen before each attempt that is no repetition. Nodes recognise repetitions by it.
    pub(crate) change_id: Option<ChangeId>,
    /// The time of the last refusal, once a node has refused the session's time as too far ahead. Attempts then carry it.
    pub(crate) accepted_time: Option<HybridTime>,
    /// Since when a change waits in [`Phase::WaitingForTime`].
    pub(crate) time_asked_at: Option<Instant>,
    /// `Some` if the change stands for the caller's write (see [`crate::idempotent`]).
    pub(crate) reform: Option<Reform>,
    /// When the session has chosen `change_id`.
    pub(crate) id_chosen_at: Instant,
    /// Whether a node has answered that nobody can find out any more if the change was made.
    pub(crate) is_forgotten: bool,
    /// Request numbers of the attempts that are not answered yet.
    pub(crate) open: Vec<u64>,
    /// Nodes to which the operation was sent.
    pub(crate) tried: Vec<NodeId>,
    /// The coordinator to which a silent node may have forwarded a change, and until when this change avoids it. Other
    /// operations do not: if the silent node is the one that has failed, they would soon avoid all that work.
    pub(crate) suspect: Option<(NodeId, Instant)>,
    /// Nodes in whose queues the operation is.
    pub(crate) queued_for: Vec<NodeId>,
    /// Whether only nodes in the client's datacenter may be asked (see [`crate::datacenter`]).
    pub(crate) is_confined: bool,
    /// Coordinator to ask first when a write is repeated, because it knows the write id.
    pub(crate) prefer: Option<NodeId>,
    /// Number of attempts of a write that may have been carried out. While it is not 0, the outcome is unknown. For a
    /// repeated change, the earlier operation counts as an attempt.
    pub(crate) uncertain: u32,
    /// Number of replicas that have acknowledged, as far as nodes have reported it, and the number that the level
    /// needs.
    pub(crate) acknowledged: u8,
    pub(crate) required: u8,
    pub(crate) failure: Option<Box<Failure>>,
    /// Whether a node has refused the operation because it cannot serve it yet: the node has just started, has not
    /// received a new table yet, or needs a later beginning of the change.
    pub(crate) is_early: bool,
    /// Number of attempts that were refused for a quota, or for a table that another has replaced. They count only for a limit
    /// of attempts that the caller has set.
    pub(crate) spared_attempts: u32,
    /// By how much waits for a table's rate have moved the deadline.
    pub(crate) paced_us: u64,
    /// Whether an answer contained a value that does not match its checksum.
    pub(crate) damaged: bool,
    /// The record whose tables the answers to all attempts may leave out.
    pub(crate) described: Option<std::sync::Arc<crate::record::Described>>,
    /// Stages of a traced request. They arrive before the answer.
    pub(crate) stages: Vec<Stage>,
    pub(crate) trail: Trail,
}

impl Pending {
    pub(crate) fn new(now: Instant, epoch: Epoch, operation: Operation) -> Self {
        let change_id = operation.request.repeated_change();
        Self {
            submitted: now,
            epoch,
            timer: operation.deadline,
            operation,
            phase: Phase::WaitingForNode,
            routing: None,
            write_id: None,
            change_id,
            accepted_time: None,
            time_asked_at: None,
            reform: None,
            id_chosen_at: now,
            is_forgotten: false,
            described: None,
            open: Vec::new(),
            tried: Vec::new(),
            suspect: None,
            queued_for: Vec::new(),
            is_confined: false,
            prefer: None,
            uncertain: u32::from(change_id.is_some()),
            acknowledged: 0,
            required: 0,
            failure: None,
            is_early: false,
            spared_attempts: 0,
            paced_us: 0,
            damaged: false,
            stages: Vec::new(),
            trail: Trail::default(),
        }
    }

    /// Treats the operation as if it had been submitted this much later.
    pub(crate) fn postpone(&mut self, by_us: u64) {
        self.submitted = self.submitted.plus_us(by_us);
        self.operation.deadline = self.operation.deadline.plus_us(by_us);
        self.paced_us += by_us;
    }

    /// Whether a node is the [`Pending::suspect`] at this time.
    pub(crate) fn suspects(&self, now: Instant, node: NodeId) -> bool {
        self.suspect.is_some_and(|(suspect, until)| suspect == node && now < until)
    }

    /// Until when nodes may wait for events instead of answering. For most requests, this is when they were submitted.
    pub(crate) fn wait_end(&self) -> Instant {
        self.submitted.plus_us(self.operation.request.wait_us())
    }

    /// How long a node may leave an attempt unanswered before a second node is asked as well.
    pub(crate) fn hedge_after_us(&self) -> u64 {
        let whole = self.operation.deadline.since_us(self.wait_end());
        let usual = (whole / HEDGE_AFTER_DIVISOR).min(HEDGE_AFTER_US_MAX);
        self.operation.retry.hedge_after_us.unwrap_or(usual).max(1)
    }

    /// Whether this is a write that may be sent twice: an idempotent write, a change of a `register` table's key, or
    /// the creation of a table. Its caller would send it again anyway, so the session waits and repeats for longer.
    fn is_repeatable_write(&self) -> bool {
        self.operation.request.is_write() && self.is_repeatable()
    }

    /// Whether the operation is sent again until its deadline. A plain write is repeated only to learn its outcome.
    pub(crate) fn is_repeatable(&self) -> bool {
        self.operation.request.is_repeatable()
            && (self.reform != Some(Reform::Plain) || self.uncertain > 0)
    }

    /// Until when the operation may wait for overloaded nodes.
    pub(crate) fn overload_deadline(&self) -> Instant {
        let whole = self.operation.deadline.since_us(self.submitted);
        self.submitted.plus_us(match self.is_repeatable_write() {
            // The outcome is unknown already, so another attempt can only help.
            true if self.uncertain > 0 => whole,
            true => whole - whole / LAST_ATTEMPT_DIVISOR,
            false => whole / OVERLOAD_WAIT_DIVISOR,
        })
    }

    /// Whether the operation repeats a change of an earlier operation, which has ended as unknown.
    pub(crate) fn repeats_operation(&self) -> bool {
        self.operation.request.repeated_change().is_some()
    }

    pub(crate) fn may_retry_later(&self) -> bool {
        let is_patient = self.is_repeatable_write() || self.is_early;
        let usual = if is_patient { PATIENT_ATTEMPTS_MAX } else { ATTEMPTS_MAX };
        self.trail.attempts
            < self.operation.retry.attempts_max.unwrap_or(usual + self.spared_attempts)
    }

    /// Whether another attempt may be sent without a pause. Even idempotent writes get only [`ATTEMPTS_MAX`] of
    /// these.
    pub(crate) fn may_retry_now(&self) -> bool {
        self.trail.attempts
            < self.operation.retry.attempts_max.unwrap_or(ATTEMPTS_MAX + self.spared_attempts)
    }

    /// Whether the next attempt does not wait for room at an overloaded node: a hedge, whose first node may never answer, or the repetition
    /// of a change that an attempt may have made. These are few, because only a request that a node had room for gets them.
    pub(crate) fn is_urgent(&self) -> bool {
        let is_hedge = self.phase == Phase::InFlight && !self.open.is_empty();
        let is_in_doubt = self.uncertain > u32::from(self.repeats_operation());
        is_hedge || is_in_doubt && self.operation.request.is_change()
    }

    /// When to ask a second node, with a hedge or a repetition, if the first one is asked at `now` and does not answer.
    /// The deadline if no second node may be asked.
    pub(crate) fn second_node_at(&self, now: Instant) -> Instant {
        if self.operation.request.is_hedged() && self.may_retry_now() {
            now.max(self.wait_end()).plus_us(self.hedge_after_us())
        } else if (self.is_repeatable_write() || self.operation.request.is_change())
            && self.may_retry_now()
        {
            let whole = self.operation.deadline.since_us(self.submitted);
            now.plus_us((whole / SILENCE_DIVISOR).max(SILENCE_US_MIN))
        } else {
            self.operation.deadline
        }
    }
}
