//! Operations: the requests that a session carries out, their answers and their errors.

use std::sync::Arc;

use quoit_protocol::change::{ChangeId, Changed};
use quoit_protocol::edit::Edited;
use quoit_protocol::facts::Repeat;
use quoit_protocol::transaction::{Transacted, TransactionId};
use quoit_protocol::{Cause, Class};
use quoit_protocol::{ClientRequest, ClientResponse, Failure, Got, Page, Stage, TraceId, Written};
use quoit_ring::{ClusterRecord, Level, LevelError, NodeId, Table, TableId};

use crate::{DatacenterError, Instant, Throttling, Trail};

/// Identifies an operation between the driver and the session. The driver chooses the number, and never uses one
/// twice in a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct OperationId(pub u64);

/// A request with the conditions under which the session carries it out.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Operation {
    /// The request.
    pub request: Request,
    /// Consistency level; `None` for the table's default.
    pub level: Option<Level>,
    /// Whether a request at a local level may go to another datacenter if no node of the client's own can be reached. The
    /// level then counts the replicas there.
    pub may_leave_datacenter: bool,
    /// Deadline. The operation completes by then, with an error if need be.
    pub deadline: Instant,
    /// Limits on repeated attempts.
    pub retry: Retry,
    /// Trace id. If it is set, the nodes report where the time went, and name the trace in their logs.
    pub trace: Option<TraceId>,
}

/// How often and how soon a request is sent again, if it may be sent again at all.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct Retry {
    /// Maximum number of attempts, including the first. `None` means 6, or 64 for writes that may be done twice.
    pub attempts_max: Option<u32>,
    /// Time without an answer after which another node is asked as well, in microseconds. `None` means a third of
    /// the operation's time, but at most one second.
    pub hedge_after_us: Option<u64>,
    /// What the operation does while its table exceeds its rate.
    pub throttling: Throttling,
}

/// Which node served an operation, after how many attempts, and where the time went.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Service {
    /// The node that answered; `None` if the operation failed.
    pub coordinator: Option<NodeId>,
    /// Number of attempts, and why the earlier ones failed.
    pub trail: Trail,
    /// Stages of the answered attempt, if the operation was traced.
    pub stages: Vec<Stage>,
    /// The id of a change of a key. If its outcome is unknown, the change can be repeated under this id.
    pub change: Option<ChangeId>,
    /// The same for a transaction.
    pub transaction: Option<TransactionId>,
    /// Whether the nodes cannot find out any more if the change was made. To repeat it again would not help.
    pub is_forgotten: bool,
}

/// A message for the cluster. The session fills in its [blank](quoit_protocol::facts::Blank), its ids and its checksum.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    pub(crate) message: ClientRequest,
    /// The only node that can answer; `None` if several can.
    pub(crate) only_node: Option<NodeId>,
    /// The table as the caller knows it, if the request is for whichever table has this one's name.
    pub(crate) follows: Option<Arc<Table>>,
}

impl Request {
    /// A request for any node that can answer it.
    pub fn new(message: impl Into<ClientRequest>) -> Self {
        Self::to(None, message)
    }

    /// A request for this node alone, if there is one. Such a request is sent at most once: its caller knows whether this
    /// node is still the one to ask.
    pub fn to(only_node: Option<NodeId>, message: impl Into<ClientRequest>) -> Self {
        Self { message: message.into(), only_node, follows: None }
    }

    /// Lets a request for the keys of `table` go to its [successor](ClusterRecord::successor_of), also between two attempts.
    #[must_use]
    pub fn following(self, table: Option<Arc<Table>>) -> Self {
        Self { follows: table, ..self }
    }

    /// Whether a node is asked for its record only if that is newer. The record of one named node is passed on
    /// as it is.
    pub(crate) fn needs_only_newer_record(&self) -> bool {
        matches!(self.message, ClientRequest::AskRecord(_)) && self.only_node.is_none()
    }

    /// The message, with its blanks.
    pub fn message(&self) -> &ClientRequest {
        &self.message
    }

    /// The end of a request that is refused before it is sent. If it repeats a change, an earlier operation may have made that. Then even
    /// this refusal must not say that the change is not done (invariant 7).
    pub fn unsent(&self, error: OperationError) -> (OperationError, Service) {
        let change = self.repeated_change();
        let error = match change {
            Some(_) => error.into_unknown(0, 0, Trail::default()),
            None => error,
        };
        (error, Service { change, transaction: self.transaction_id(change), ..Service::default() })
    }

    pub(crate) fn is_write(&self) -> bool {
        self.message.facts().is_write
    }

    /// Whether the request changes keys of `register` tables, so that it needs an id and a beginning.
    pub(crate) fn is_change(&self) -> bool {
        match &self.message {
            ClientRequest::ChangeKey(_) | ClientRequest::EditKey(_) => true,
            // A transaction that only checks keys is committed like one that writes.
            ClientRequest::Transact(transact) => !transact.is_read_only(),
            _ => false,
        }
    }

    /// Whether the request reads a lane of a feed. Such a request costs a node little while it waits, so it counts neither
    /// for the node's load nor for its window.
    pub(crate) fn is_watch(&self) -> bool {
        matches!(self.message, ClientRequest::ReadLane(_))
    }

    /// How long a node may wait for events before it answers, in microseconds.
    pub(crate) fn wait_us(&self) -> u64 {
        let ClientRequest::ReadLane(read) = &self.message else { return 0 };
        u64::from(read.wait_ms) * 1_000
    }

    /// The id of an edit, if its caller has chosen it. The session begins such an edit only once.
    pub(crate) fn chosen_id(&self) -> Option<ChangeId> {
        let ClientRequest::EditKey(edit) = &self.message else { return None };
        edit.chosen_id()
    }

    /// The id of the change that this request repeats, because an earlier operation has ended as unknown. If no node finds
    /// out whether the change is made, the outcome is still unknown, even if nothing was sent.
    pub(crate) fn repeated_change(&self) -> Option<ChangeId> {
        match &self.message {
            ClientRequest::ChangeKey(change) => change.is_repeated.then_some(change.id),
            ClientRequest::EditKey(edit) => edit.is_repeated.then_some(edit.id),
            ClientRequest::Transact(transact) => {
                (transact.is_repeated && transact.writes()).then(|| transact.change_id())
            }
            _ => None,
        }
    }

    pub(crate) fn is_repeatable(&self) -> bool {
        self.only_node.is_none() && self.message.facts().repeat != Repeat::Never
    }

    pub(crate) fn is_hedged(&self) -> bool {
        self.only_node.is_none() && self.message.facts().repeat == Repeat::Hedged
    }

    pub(crate) fn version_min(&self) -> u16 {
        self.message.version_min()
    }

    /// The table whose keys are read or written; `None` for requests that are not for keys.
    pub(crate) fn table(&self) -> Option<TableId> {
        self.message.head().map(|head| head.table)
    }
}

/// The result of a completed operation. All values in it match their checksums.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    /// The values of a key.
    Got(Got),
    /// A write is done.
    Written(Written),
    /// The result of a change of a key.
    Changed(Box<Changed>),
    /// The result of an edit of an item.
    Edited(Box<Edited>),
    /// The result of a transaction. It has a result for each step if its verdict says so.
    Transacted(Box<Transacted>),
    /// A page of a scan or an export.
    Page(Page),
    /// The session's record, after any node was asked for its own or has changed the tables.
    Record(Arc<ClusterRecord>),
    /// Any other answer. It has the kind that the request names, and records about the members are consistent.
    Other(ClientResponse),
}

/// Why an operation failed. After any error but [`OperationError::Unknown`], the data has certainly not changed.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
pub enum OperationError {
    /// Too many operations are in flight; nothing was sent. Wait until some have completed.
    #[error("{in_flight_max} operations are in flight already, which is this client's limit")]
    Overloaded {
        /// Maximum number of operations in flight.
        in_flight_max: usize,
    },
    /// The request breaks a limit of the nodes; nothing was sent.
    #[error("{what} has {bytes} bytes; the limit is {bytes_max}")]
    TooLarge {
        /// The part that is too large: `the key`, `the value`, `the request`.
        what: &'static str,
        /// Length of this part, in bytes.
        bytes: usize,
        /// The limit in bytes.
        bytes_max: usize,
    },
    /// The table cannot offer this level; nothing was sent.
    #[error("{0}")]
    Level(LevelError),
    /// A request at a local level cannot be sent to the client's datacenter.
    #[error("{0}")]
    Datacenter(DatacenterError),
    /// The cluster has no such table (any more); nothing was done.
    #[error("the cluster has no table number {}", .0.0)]
    UnknownTable(TableId),
    /// The cluster has no such node.
    #[error("the cluster has no node {0}")]
    UnknownNode(NodeId),
    /// No node answered before the deadline, and nothing was done.
    #[error("not answered in time: {trail}")]
    Timeout {
        /// The attempts.
        trail: Trail,
    },
    /// No node can be reached, or not the one node that the request is for. Nothing was sent, unless that node lost
    /// its connection after it had received the request.
    #[error("no node can be reached: {trail}")]
    Unreachable {
        /// The attempts.
        trail: Trail,
    },
    /// A node refused the request, and nothing was done.
    #[error("refused: {} ({})", failure.message, trail.without(&failure.message))]
    Refused {
        /// The last refusal.
        failure: Failure,
        /// The attempts.
        trail: Trail,
    },
    /// The write may already be done, may be done later, or never.
    #[error(
        "it is unknown whether the write is done: {acknowledged} of {required} replicas acknowledged ({trail})"
    )]
    Unknown {
        /// Number of replicas that are known to have acknowledged.
        acknowledged: u8,
        /// Number of replicas that must acknowledge; 0 if no node has reported it.
        required: u8,
        /// The attempts.
        trail: Trail,
    },
    /// Every answer contained a value that does not match its checksum.
    #[error("the answers were damaged: {trail}")]
    Damaged {
        /// The attempts.
        trail: Trail,
    },
}

impl OperationError {
    /// The cause, and whether the outcome is unknown.
    pub fn class(&self) -> Class {
        match self {
            Self::Overloaded { .. } => Cause::Overloaded.not_done(),
            Self::TooLarge { .. } | Self::Level(_) => Cause::Invalid.not_done(),
            Self::Datacenter(error) => error.class(),
            Self::UnknownTable(_) | Self::UnknownNode(_) => Cause::Missing.not_done(),
            Self::Timeout { .. } | Self::Unreachable { .. } => Cause::Unavailable.not_done(),
            Self::Refused { failure, .. } => failure.cause().not_done(),
            Self::Unknown { .. } => Class::UNKNOWN,
            Self::Damaged { .. } => Cause::Damaged.not_done(),
        }
    }

    /// The error of a write that may have been done, although this error has ended its operation. The trail names this
    /// error if nothing was sent: then only an earlier operation may have done the write.
    pub(crate) fn into_unknown(self, acknowledged: u8, required: u8, mut trail: Trail) -> Self {
        if trail == Trail::default() {
            trail.note(None, self.to_string());
        }
        Self::Unknown { acknowledged, required, trail }
    }
}

quoit_ring::debug_as_sentence!(OperationError);
