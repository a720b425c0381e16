//! Operations: the requests that a session carries out, their answers and their errors.

use std::sync::Arc;

use bytes::Bytes;
use quoit_protocol::access::{ACCESS_SINCE, AccessAction, AccessAnswer, AskAccess};
use quoit_protocol::activity::AskActivity;
use quoit_protocol::change::{ChangeId, Changed, KeyAction, KeyCondition};
use quoit_protocol::members::{AskMembers, ChangeMembers, MEMBERS_SINCE, Members, MembersChange};
use quoit_protocol::snapshot::{
    AskOrigins, AskSnapshots, NodeSnapshots, Origins, SNAPSHOT_IDS_SINCE, SnapshotAction,
};
use quoit_protocol::{
    AcceptLoss, AskRecord, AskRepair, AskStatus, ClientRequest, ClientResponse, Expiry, Failure,
    Got, Key, PROTOCOL_VERSION_MIN, Page, Seen, Stage, TableChange, TraceId, Written, expiry,
    status::NodeStatus,
};
use quoit_ring::{ClusterRecord, HybridTime, Level, LevelError, NodeId, TableId, VnodeIndex};

use crate::{DatacenterError, Instant, Trail};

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
    /// The id of a [`Request::ChangeKey`]. If its outcome is unknown, the change can be repeated under this id.
    pub change: Option<ChangeId>,
    /// Whether the nodes cannot find out any more if the change was made. To repeat it again would not help.
    pub is_forgotten: bool,
}

/// A request to the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    /// Reads one key.
    Get {
        /// The table.
        table: TableId,
        /// The key.
        key: Key,
        /// Versions that the caller has seen of the key. The answer includes all of them, or the read fails.
        at_least: Seen,
    },
    /// Writes or deletes one key.
    Write {
        /// The table.
        table: TableId,
        /// The key.
        key: Key,
        /// The value, or `None` to delete.
        value: Option<Bytes>,
        /// Context of the reading that this write replaces; empty if the writer has read nothing.
        context: Bytes,
        /// When the value expires.
        expiry: Expiry,
        /// Whether the write may be done twice. If so, it is sent again under the same write id when its outcome is
        /// unknown. In a `register` table, it is done once all the same.
        idempotent: bool,
    },
    /// Changes one key of a `register` table.
    ChangeKey {
        /// The table.
        table: TableId,
        /// The key.
        key: Key,
        /// What the key must hold.
        condition: KeyCondition,
        /// What to do if the condition is true. The session computes the checksum of a value.
        action: KeyAction,
        /// The id of a change that has ended as unknown, and is to be made once at most. If no node finds out whether
        /// it is made, the outcome is still unknown, even if nothing was sent. `None` for a new change: the session
        /// chooses an id.
        repeats: Option<ChangeId>,
    },
    /// Reads a page of one partition key's items.
    Scan {
        /// The table.
        table: TableId,
        /// The partition key.
        partition: Bytes,
        /// First sort key, inclusive.
        from: Bytes,
        /// End of the sort keys, exclusive; `None` for no end.
        to: Option<Bytes>,
        /// Maximum number of items on the page.
        limit: u32,
    },
    /// Reads a page of the part of a table that belongs to one virtual node.
    Export {
        /// The table.
        table: TableId,
        /// The virtual node.
        vnode: VnodeIndex,
        /// Last key of the previous page; `None` for the first page.
        after: Option<Key>,
        /// Maximum number of items on the page.
        limit: u32,
    },
    /// Creates, drops or alters a table.
    ChangeTables(TableChange),
    /// Asks any node for the cluster record.
    Record,
    /// Asks any node for the members and their changes.
    Members,
    /// Changes the members, through any node.
    ChangeMembers(MembersChange),
    /// Asks one node about itself, or gives it an order. No other node can answer.
    Node {
        /// The node.
        node: NodeId,
        /// The question or the order.
        request: NodeRequest,
    },
}

/// A request that concerns one node alone. It is sent at most once.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NodeRequest {
    /// Asks for the node's status.
    Status,
    /// Asks for the node's status with its current load.
    Activity,
    /// Asks for the node's hybrid time.
    Time,
    /// Accepts that data which the node has lost cannot be restored. Answered by the node's status.
    AcceptLoss {
        /// The virtual node whose data is lost; `None` for all virtual nodes of the node.
        vnode: Option<VnodeIndex>,
    },
    /// Asks how far the node's replicas are in sync with the others, or starts a comparison. Answered by the
    /// node's status.
    Repair(AskRepair),
    /// Creates, lists or deletes snapshots on the node.
    Snapshots(SnapshotAction),
    /// Asks to which snapshots the node's parts belong.
    Origins,
    /// Asks for the members and their changes, as this node knows them.
    Members,
    /// Asks about access rules, or changes them through this node.
    Access(AccessAction),
    /// Changes the members, through this node.
    ChangeMembers(MembersChange),
}

impl Request {
    /// Whether the request may change stored data, tables or members. If its answer is lost, its outcome is unknown.
    pub fn is_write(&self) -> bool {
        match self {
            Self::Write { .. }
            | Self::ChangeKey { .. }
            | Self::ChangeTables(_)
            | Self::ChangeMembers(_) => true,
            Self::Node { request, .. } => request.is_write(),
            Self::Get { .. }
            | Self::Scan { .. }
            | Self::Export { .. }
            | Self::Record
            | Self::Members => false,
        }
    }

    /// The id of the change that this request repeats, because an earlier operation has ended as unknown.
    pub(crate) fn repeated_change(&self) -> Option<ChangeId> {
        match self {
            Self::ChangeKey { repeats, .. } => *repeats,
            _ => None,
        }
    }

    /// Whether the request may be sent again although an earlier attempt may have been carried out.
    pub(crate) fn is_repeatable(&self) -> bool {
        match self {
            Self::Get { .. }
            | Self::Scan { .. }
            | Self::Export { .. }
            | Self::Record
            | Self::Members => true,
            // An order may have been carried out: a repeated `AcceptLoss` would accept a later loss too.
            // A question is repeated by the caller, who knows whether this node is still the one to ask.
            Self::Node { .. } => false,
            Self::Write { idempotent, .. } => *idempotent,
            // Nodes recognise the change by its id.
            Self::ChangeKey { .. } => true,
            Self::ChangeTables(TableChange::Create { .. } | TableChange::CreatePlaced { .. }) => {
                true
            }
            // A repeated change could hit a newer table of the same name, or undo another client's change.
            Self::ChangeTables(TableChange::Drop { .. } | TableChange::Alter { .. }) => false,
            // A repeated change could undo what another operator has done meanwhile.
            Self::ChangeMembers(_) => false,
        }
    }

    /// Whether the request is sent to a second node while the first has not answered yet.
    pub(crate) fn is_hedged(&self) -> bool {
        match self {
            Self::Get { .. }
            | Self::Scan { .. }
            | Self::Export { .. }
            | Self::Record
            | Self::Members => true,
            Self::Write { idempotent, .. } => *idempotent,
            // Two nodes that make or propose the same change would only delay each other.
            Self::ChangeKey { .. } | Self::ChangeTables(_) | Self::ChangeMembers(_) => false,
            Self::Node { .. } => false,
        }
    }

    /// The oldest client protocol that has this request. Nodes that speak an older one are not asked.
    pub(crate) fn version_min(&self) -> u16 {
        match self {
            Self::ChangeTables(change) => change.version_min(),
            Self::Write { expiry, .. } => expiry::version_min(*expiry),
            Self::Get { .. } | Self::Scan { .. } | Self::Export { .. } | Self::Record => {
                PROTOCOL_VERSION_MIN
            }
            Self::Members | Self::ChangeMembers(_) => MEMBERS_SINCE,
            Self::ChangeKey { action, .. } => action.version_min(),
            Self::Node { request, .. } => request.version_min(),
        }
    }

    /// The only node that can answer; `None` if several can.
    pub(crate) fn only_node(&self) -> Option<NodeId> {
        match self {
            Self::Node { node, .. } => Some(*node),
            Self::Get { .. }
            | Self::Write { .. }
            | Self::ChangeKey { .. }
            | Self::Scan { .. }
            | Self::Export { .. }
            | Self::ChangeTables(_)
            | Self::Record
            | Self::Members
            | Self::ChangeMembers(_) => None,
        }
    }

    /// The table whose keys are read or written; `None` for requests that are not for keys.
    pub(crate) fn table(&self) -> Option<TableId> {
        match self {
            Self::Get { table, .. }
            | Self::Write { table, .. }
            | Self::ChangeKey { table, .. }
            | Self::Scan { table, .. }
            | Self::Export { table, .. } => Some(*table),
            Self::ChangeTables(_)
            | Self::Record
            | Self::Members
            | Self::ChangeMembers(_)
            | Self::Node { .. } => None,
        }
    }
}

impl NodeRequest {
    /// Whether the outcome is reported as unknown if the answer is lost. See [`Request::is_write`].
    fn is_write(&self) -> bool {
        match self {
            Self::Access(action) => matches!(action, AccessAction::Change(_)),
            Self::ChangeMembers(_) => true,
            Self::Status
            | Self::Activity
            | Self::Time
            | Self::Members
            | Self::Origins
            // The node's status or its list of snapshots shows whether one of these orders was carried out.
            | Self::AcceptLoss { .. }
            | Self::Repair(_)
            | Self::Snapshots(_) => false,
        }
    }

    /// The oldest client protocol that has this request.
    fn version_min(&self) -> u16 {
        match self {
            Self::Status
            | Self::Activity
            | Self::Time
            | Self::AcceptLoss { .. }
            | Self::Repair(_) => PROTOCOL_VERSION_MIN,
            Self::Snapshots(action) => action.version_min(),
            Self::Access(_) => ACCESS_SINCE,
            Self::Origins => SNAPSHOT_IDS_SINCE,
            Self::Members | Self::ChangeMembers(_) => MEMBERS_SINCE,
        }
    }

    /// The message that is sent to the node. The client waits for `deadline_ms`.
    pub(crate) fn into_message(self, deadline_ms: u32) -> ClientRequest {
        match self {
            Self::Status => AskStatus {}.into(),
            Self::Activity => AskActivity {}.into(),
            // Nodes of all versions tell their time with the record.
            Self::Time => AskRecord {}.into(),
            Self::AcceptLoss { vnode } => AcceptLoss { vnode }.into(),
            Self::Repair(ask) => ask.into(),
            Self::Snapshots(action) => AskSnapshots { action }.into(),
            Self::Access(action) => AskAccess { action, deadline_ms }.into(),
            Self::Origins => AskOrigins {}.into(),
            Self::Members => AskMembers {}.into(),
            Self::ChangeMembers(change) => ChangeMembers { change, deadline_ms }.into(),
        }
    }

    /// The answer that a response of `node` contains; `None` if it answers another request, or for another node.
    pub(crate) fn answer(&self, node: NodeId, response: ClientResponse) -> Option<Answer> {
        match (self, response) {
            (Self::Snapshots(_), ClientResponse::Snapshots(snapshots))
                if snapshots.node == node =>
            {
                Some(Answer::Snapshots(snapshots))
            }
            (Self::Access(_), ClientResponse::Access(answer)) if answer.node == node => {
                Some(Answer::Access(answer))
            }
            (Self::Origins, ClientResponse::Origins(origins)) => Some(Answer::Origins(origins)),
            (Self::Members | Self::ChangeMembers(_), ClientResponse::Members(members))
                if members.node == node =>
            {
                Some(Answer::Members(members))
            }
            (
                Self::Status | Self::Activity | Self::AcceptLoss { .. } | Self::Repair(_),
                ClientResponse::Status(status),
            ) if status.node == node => Some(Answer::Status(status)),
            (Self::Time, ClientResponse::Record(answer)) => Some(Answer::Time(answer.time)),
            _ => None,
        }
    }
}

/// The result of a completed operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    /// Answer to [`Request::Get`]. All values match their checksums.
    Got(Got),
    /// Answer to [`Request::Write`]: the write is done.
    Written(Written),
    /// Answer to [`Request::ChangeKey`]. The value matches its checksum.
    Changed(Box<Changed>),
    /// Answer to [`Request::Scan`] or [`Request::Export`]. All values match their checksums.
    Page(Page),
    /// Answer to [`Request::Record`], or to [`Request::ChangeTables`] once the change is done.
    Record(Arc<ClusterRecord>),
    /// Status of a node: answer to the kinds of [`NodeRequest`] that have no answer of their own.
    Status(Box<NodeStatus>),
    /// Answer to [`NodeRequest::Snapshots`].
    Snapshots(Box<NodeSnapshots>),
    /// Answer to [`NodeRequest::Origins`].
    Origins(Origins),
    /// The members and their changes, with a consistent record. After a change, this record includes the change.
    Members(Box<Members>),
    /// Answer to [`NodeRequest::Access`].
    Access(Box<AccessAnswer>),
    /// Answer to [`NodeRequest::Time`].
    Time(HybridTime),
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
    /// its connection after it had received a [`NodeRequest`].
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
