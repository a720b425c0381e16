//! The messages between nodes. They use the same frames as the messages of clients (see [`quoit_protocol::frame`]).
//! Messages about the cluster record and for repair are defined in `record::messages` and `repair::messages`.
//!
//! A field that was added later is optional and is sent only to peers that know it (see
//! [`PEER_VERSION`](crate::messages::handshake::PEER_VERSION)).

use bytes::Bytes;
use quoit_protocol::change::{ChangeKey, Changed};
use quoit_protocol::edit::{EditKey, Edited};
use quoit_protocol::{Failure, Key, Stage, TraceId, Write, Written};
use quoit_ring::{ConfigurationNumber, Epoch, HybridTime, NodeId, TableId, VnodeIndex, WallTime};
use serde::{Deserialize, Serialize};

pub use super::calls::{
    AskFences, AskedCall, FenceCursor, FenceReport, KnownCall, Recalled, Recollection,
};
pub use super::dead_runs::{DeadRunAnswer, PeerDeadRun, WireRun};
pub use super::spans::{EmptyVnodesAnswer, PeerEmptyVnodes};
pub use crate::cluster::continuity::Life;
pub use crate::cluster::record::messages::{
    Accept, Accepted, AskRecord, Ballot, Decided, NotMember, Prepare, Promise,
};
pub use crate::messages::flags::{AskFlag, FlagAnswer};
pub use crate::messages::handshake::{PeerHello, PeerWelcome};
pub use crate::messages::holds::{PartReport, PartStage, RetirementReport};
pub use crate::messages::parts::{
    Detail, Refusal, WireRow, WireSet, WireValue, out_of_line_values, wire_values,
};
pub use crate::messages::rows::{PeerRows, RowRange, RowsAnswer, WireIndexRow};
pub use crate::messages::sweeps::{
    KeyList, KeyRange, ListedKey, Obstacle, SweepAnswer, SweepQuestion,
};
pub use crate::messages::tasks::{Offer, PeerTask, TaskDone};
pub use crate::repair::messages::{
    AskPromise, ChangesListed, CheckFragment, CompareNodes, CompareRoots, DifferingRoots, HandOver,
    ListChanges, NodesCompared, Promised, Push, Pushed, RangeDifferences, Reconcile, Reconciled,
    RepairHead, RepairRow, RootsCompared, Settle,
};
use crate::storage::tag::Fence;

/// The ALPN name of connections between nodes.
pub const ALPN_PEER: &[u8] = b"quoit-peer";

/// Minimum rate at which a large message must reach a peer, in bytes per second. Time limits for large messages follow
/// from it.
pub const LINK_BYTES_PER_SECOND_MIN: u64 = 128 << 10;
/// Maximum number of bytes that wait for one peer in a traffic class. Further messages are dropped.
pub const QUEUED_BYTES_MAX: usize = 64 << 20;

/// The common part of all requests to a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerHead {
    /// The table.
    pub table: TableId,
    /// The virtual node.
    pub vnode: VnodeIndex,
    /// Configuration number of the virtual node, in the coordinator's record. A replica with another number refuses.
    pub configuration: ConfigurationNumber,
    /// The coordinator's hybrid time.
    pub time: HybridTime,
    /// Time that is left for the request, in milliseconds. After that, the coordinator ignores the answer.
    pub deadline_ms: u32,
    /// If set, the replica sends [`PeerStages`] before its answer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trace: Option<TraceId>,
}

impl PeerHead {
    /// What the replica compares with its record again before it answers.
    pub fn fence(&self) -> Fence {
        let Self { table, vnode, configuration, .. } = *self;
        Fence { table, vnode, configuration, epoch: None }
    }
}

/// The times that a traced request has taken on the node that was asked. Sent before the answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerStages {
    /// Time from the arrival of the request to the answer, in microseconds.
    pub took_us: u64,
    /// The stages of the request. Each `began_us` counts from the arrival of the request.
    pub stages: Vec<Stage>,
}

/// Reads one key of a replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerRead {
    /// Common fields.
    pub head: PeerHead,
    /// The key.
    pub key: Key,
    /// What to send. If the out-of-line values do not fit into one message, the replica sends the first
    /// ones.
    pub detail: Detail,
    /// The replica sends traces in place of the values that have expired by this time. `None` for the previous release.
    #[serde(default, with = "super::expired")]
    pub expired_at: Option<HybridTime>,
    /// If set, the replica sends the out-of-line values after this dot (time and actor).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<(HybridTime, u64)>,
    /// The only bytes of the value that the client needs. Not sent: clients ask for parts at a replica, which reads its own store.
    #[serde(skip)]
    pub part: Option<(u32, u32)>,
}

/// Merges a sibling set into a key of a replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerMerge {
    /// Common fields.
    pub head: PeerHead,
    /// The key.
    pub key: Key,
    /// The encoded sibling set. Empty if the message has only values: they belong to a set that does not fit into the
    /// same message, and that follows.
    pub set: Bytes,
    /// Whether the set contains all that enough other replicas hold, so that it may replace an incomplete key.
    pub rebuild: bool,
    /// Out-of-line values of the set that the replica probably lacks.
    pub values: Vec<WireValue>,
    /// If set, the receiver is a fallback, and takes the set for this primary. Only in sloppy tables.
    #[serde(default)]
    pub stands_in_for: Option<NodeId>,
    /// The greatest floor of the replicas whose answers were merged into the set. Up to this time the set lacks only
    /// versions that were replaced or garbage-collected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub floor: Option<HybridTime>,
}

/// Asks a replica to accept no lower ballot for a key of a `register` table, and to return its state. Answered by
/// [`ReadAnswer`] with a floor.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerPromise {
    /// Common fields.
    pub head: PeerHead,
    /// Version of the coordinator's record. A replica that follows another one refuses: the promises of a replica that
    /// has lost its disk are lost, and count only until a record names the loss.
    pub epoch: Epoch,
    /// The key.
    pub key: Key,
    /// The ballot: time and actor.
    pub ballot: (HybridTime, u64),
    /// What to send.
    pub detail: Detail,
    /// The calls of the round. With any, the promise is [`Recalled`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub calls: Vec<AskedCall>,
}

/// Asks a replica to accept a state of a key in a `register` table. Answered by [`MergeAnswer`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerAccept {
    /// Common fields.
    pub head: PeerHead,
    /// As in [`PeerPromise`].
    pub epoch: Epoch,
    /// The key.
    pub key: Key,
    /// The encoded state. The dot of its version is the ballot.
    pub set: Bytes,
    /// Its out-of-line value, if it has one.
    pub values: Vec<WireValue>,
    /// The replica reserves the key for the sender until this time: it accepts lower ballots from the sender only.
    /// The time of the ballot releases the key.
    pub reserved_until: Option<HybridTime>,
}

/// Asks a replica in another datacenter to carry out a request, and to hand it on to other replicas there. All of them
/// answer the sender with [`MergeAnswer`]. Only if datacenters count separately.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Relay {
    /// The request.
    pub request: RelayedRequest,
    /// The other replicas, each with the number under which the sender awaits its answer.
    pub others: Vec<(NodeId, u64)>,
}

/// A request that a replica hands on. The receiver answers the coordinator, and not the sender.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Relayed {
    /// The coordinator of the request.
    pub coordinator: NodeId,
    /// The coordinator's number for the request to the receiver.
    pub number: u64,
    /// The request.
    pub request: RelayedRequest,
}

/// The requests that can be handed on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RelayedRequest {
    /// Merge a set.
    Merge(PeerMerge),
    /// Accept a state of a key in a `register` table.
    Accept(PeerAccept),
}

/// Reads a page of keys of one virtual node from a replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerPage {
    /// Common fields.
    pub head: PeerHead,
    /// Stored bytes of the first key (included).
    pub from: Bytes,
    /// Stored bytes of the key at which the page ends (excluded).
    pub to: Option<Bytes>,
    /// Maximum number of rows.
    pub rows_max: u32,
    /// What to send of each key.
    pub detail: Detail,
    /// The replica sends traces in place of the values that have expired by this time. `None` for the previous release.
    #[serde(default, with = "super::expired")]
    pub expired_at: Option<HybridTime>,
    /// See [`quoit_protocol::ScanFolders`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub folders: Option<(usize, Bytes)>,
}

/// Reads a page of the same range as a [`PeerPage`], but descending: the page begins with the last key before `to`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct PeerPageDescending(pub PeerPage);

/// The answer to [`PeerRead`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadAnswer {
    /// The replica's hybrid time.
    pub time: HybridTime,
    /// The encoded set, which is empty if the key was never written; or the reason for a refusal.
    pub found: Result<WireSet, Refusal>,
    /// Floor of the virtual node when the key was read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub floor: Option<HybridTime>,
}

/// The answer to [`PeerMerge`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MergeAnswer {
    /// The replica's hybrid time.
    pub time: HybridTime,
    /// `Ok`: the set is durable on the replica. Otherwise the reason why it may not be.
    pub merged: Result<(), Refusal>,
    /// The replica's life, which includes this write. So the coordinator recognises any older copy of its disk. Members of the previous
    /// release are not told.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub life: Option<Life>,
}

/// The answer to [`PeerPage`] and [`PeerPageDescending`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PageAnswer {
    /// The replica's hybrid time.
    pub time: HybridTime,
    /// The rows in the order of the request, and whether more may follow; or the reason for a refusal.
    pub page: Result<(Vec<WireRow>, bool), Refusal>,
    /// Floor of the virtual node when the page was read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub floor: Option<HybridTime>,
}

/// A client's write, forwarded to a node that can coordinate it. The receiver forwards it again only if it has handed
/// over the coordination (see [`TakeOver`]).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Forward {
    /// The write. Its deadline is the time that is left.
    pub write: Write,
}

/// The answer to [`Forward`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Forwarded {
    /// The result for the client.
    pub result: Result<Written, Failure>,
}

/// A client's change of a key in a `register` table, forwarded to a node that can coordinate it. Answered by
/// [`ChangeForwarded`], or by [`Forwarded`] if it has failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForwardChange {
    /// The change. Its deadline is the time that is left.
    pub change: ChangeKey,
}

/// The answer to [`ForwardChange`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeForwarded {
    /// The answer for the client.
    pub changed: Changed,
}

/// Like [`ForwardChange`], for an edit of an item. Answered by [`EditForwarded`], or by [`Forwarded`] if it has failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForwardEdit {
    /// The edit. Its deadline is the time that is left.
    pub edit: EditKey,
}

/// The answer to [`ForwardEdit`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EditForwarded {
    /// The answer for the client.
    pub edited: Edited,
}

/// The sender's clocks, record version and life. Sent to every connected peer each second.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ping {
    /// Reading of the sender's wall clock.
    pub wall: WallTime,
    /// The sender's hybrid time.
    pub time: HybridTime,
    /// Version of the sender's cluster record; 0 without a record.
    pub epoch: Epoch,
    /// The sender's life; `None` until its start is confirmed (see [`crate::cluster::continuity`]).
    pub life: Option<Life>,
    /// What the sender remembers of the receiver's life.
    pub remembered: Option<Life>,
    /// Whether the sender's disk is slow, or its processor or links. Members of the previous release are not told.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_slow: bool,
}

/// Asks whether a peer still runs. Answered at once by [`Echo`]. Members of the previous release do not know it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Probe {
    /// Reading of the sender's monotonic clock, in microseconds.
    pub sent_us: u64,
}

/// The answer to a [`Probe`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Echo(pub Probe);

/// Sent in place of a [`Ping`] by a shard whose data directory has failed. Only members with several shards exchange it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stopped {}

/// The learner of joint configurations has all data, and takes over the coordination of writes from the source. From
/// then on, the source forwards all writes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TakeOver {
    /// The learner's hybrid time.
    pub time: HybridTime,
    /// The virtual nodes, with the configuration numbers of their joint configurations.
    pub vnodes: Vec<(VnodeIndex, ConfigurationNumber)>,
}

/// The answer to [`TakeOver`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TookOver {
    /// The source's hybrid time.
    pub time: HybridTime,
    /// `Ok` once the source coordinates no write in any of these virtual nodes any more. `Overloaded`: it still does,
    /// so the learner asks again. `WrongConfiguration`: the two follow different records.
    pub result: Result<(), Refusal>,
}

quoit_protocol::messages! {
    /// A message between nodes. Its kind is in the frame's header.
    PeerMessage {
        Hello(PeerHello) = 129,
        Welcome(PeerWelcome) = 130,
        Read(PeerRead) = 131,
        ReadAnswer(ReadAnswer) = 132,
        Merge(PeerMerge) = 133,
        MergeAnswer(MergeAnswer) = 134,
        Page(PeerPage) = 135,
        PageAnswer(PageAnswer) = 136,
        Forward(Box<Forward>) = 137,
        Forwarded(Box<Forwarded>) = 138,
        Prepare(Prepare) = 139,
        Promise(Box<Promise>) = 140,
        Accept(Box<Accept>) = 141,
        Accepted(Accepted) = 142,
        Decided(Box<Decided>) = 143,
        AskRecord(AskRecord) = 144,
        Ping(Ping) = 145,
        CompareRoots(CompareRoots) = 146,
        RootsCompared(RootsCompared) = 147,
        CompareNodes(CompareNodes) = 148,
        NodesCompared(NodesCompared) = 149,
        Reconcile(Reconcile) = 150,
        Reconciled(Reconciled) = 151,
        Push(Push) = 152,
        Pushed(Pushed) = 153,
        AskPromise(AskPromise) = 154,
        Promised(Promised) = 155,
        Settle(Settle) = 156,
        HandOver(HandOver) = 157,
        Stages(PeerStages) = 158,
        NotMember(Box<NotMember>) = 159,
        TakeOver(TakeOver) = 160,
        TookOver(TookOver) = 161,
        PromiseKey(PeerPromise) = 162,
        AcceptKey(PeerAccept) = 163,
        ForwardChange(Box<ForwardChange>) = 164,
        ChangeForwarded(Box<ChangeForwarded>) = 165,
        Relay(Box<Relay>) = 166,
        Relayed(Box<Relayed>) = 167,
        ForwardEdit(Box<ForwardEdit>) = 168,
        EditForwarded(Box<EditForwarded>) = 169,
        PageDescending(PeerPageDescending) = 170,
        Task(Box<PeerTask>) = 171,
        TaskDone(Box<TaskDone>) = 172,
        Offer(Box<Offer>) = 173,
        Rows(Box<PeerRows>) = 178,
        RowsAnswer(RowsAnswer) = 179,
        SweepQuestion(Box<SweepQuestion>) = 182,
        SweepAnswer(Box<SweepAnswer>) = 183,
        AskFlag(Box<AskFlag>) = 187,
        FlagAnswer(Box<FlagAnswer>) = 188,
        PartReport(Box<PartReport>) = 191,
        RetirementReport(Box<RetirementReport>) = 192,
        EmptyVnodes(PeerEmptyVnodes) = 193,
        EmptyVnodesAnswer(EmptyVnodesAnswer) = 194,
        Stopped(Stopped) = 195,
        CheckFragment(CheckFragment) = 196,
        Recalled(Box<Recalled>) = 197,
        AskFences(AskFences) = 198,
        FenceReport(Box<FenceReport>) = 199,
        ListChanges(ListChanges) = 202,
        ChangesListed(ChangesListed) = 203,
        DeadRun(Box<PeerDeadRun>) = 204,
        DeadRunAnswer(Box<DeadRunAnswer>) = 205,
        Probe(Probe) = 206,
        Echo(Echo) = 207,
    }
}

/// The frame kind of gossip messages. Their body is opaque bytes of the gossip library, and they never reach the core.
pub const KIND_GOSSIP: u8 = 200;
/// The kind of the empty frame that the dialling node sends first on the foreground stream. QUIC announces a
/// stream to the other side only with its first byte, and the other side may have to send before this node
/// has a request.
pub const KIND_OPEN: u8 = 201;

/// The traffic class of a message. Each class has its own stream in a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Class {
    /// Messages for which clients wait.
    Foreground,
    /// Messages about the cluster record, pings, gossip and repair.
    Background,
}

impl PeerMessage {
    /// The traffic class of the message.
    pub fn class(&self) -> Class {
        match self {
            Self::Read(_)
            | Self::ReadAnswer(_)
            | Self::Merge(_)
            | Self::MergeAnswer(_)
            | Self::Page(_)
            | Self::PageDescending(_)
            | Self::PageAnswer(_)
            | Self::Rows(_)
            | Self::DeadRun(_)
            | Self::DeadRunAnswer(_)
            | Self::EmptyVnodes(_)
            | Self::EmptyVnodesAnswer(_)
            | Self::RowsAnswer(_)
            | Self::Forward(_)
            | Self::Forwarded(_)
            | Self::Stages(_)
            | Self::TakeOver(_)
            | Self::TookOver(_)
            | Self::PromiseKey(_)
            | Self::Recalled(_)
            | Self::AskFences(_)
            | Self::FenceReport(_)
            | Self::AcceptKey(_)
            | Self::ForwardChange(_)
            | Self::ChangeForwarded(_)
            | Self::ForwardEdit(_)
            | Self::EditForwarded(_)
            | Self::Task(_)
            | Self::TaskDone(_)
            | Self::Offer(_)
            | Self::AskFlag(_)
            | Self::FlagAnswer(_)
            | Self::PartReport(_)
            | Self::Probe(_)
            | Self::Echo(_)
            | Self::Relay(_)
            | Self::Relayed(_) => Class::Foreground,
            Self::Hello(_)
            | Self::Welcome(_)
            | Self::Prepare(_)
            | Self::Promise(_)
            | Self::Accept(_)
            | Self::Accepted(_)
            | Self::Decided(_)
            | Self::AskRecord(_)
            | Self::Ping(_)
            | Self::Stopped(_)
            | Self::CompareRoots(_)
            | Self::RootsCompared(_)
            | Self::CompareNodes(_)
            | Self::NodesCompared(_)
            | Self::ListChanges(_)
            | Self::ChangesListed(_)
            | Self::Reconcile(_)
            | Self::Reconciled(_)
            | Self::Push(_)
            | Self::Pushed(_)
            | Self::AskPromise(_)
            | Self::Promised(_)
            | Self::Settle(_)
            | Self::CheckFragment(_)
            | Self::HandOver(_)
            | Self::SweepQuestion(_)
            | Self::SweepAnswer(_)
            | Self::RetirementReport(_)
            | Self::NotMember(_) => Class::Background,
        }
    }

    /// Id of the trace, if the message is a traced request.
    pub fn trace(&self) -> Option<TraceId> {
        match self {
            Self::Read(read) => read.head.trace,
            Self::Merge(merge) => merge.head.trace,
            Self::Page(page) | Self::PageDescending(PeerPageDescending(page)) => page.head.trace,
            Self::Rows(rows) => rows.head.trace,
            Self::DeadRun(asked) => asked.head.trace,
            Self::Forward(forward) => forward.write.head.trace,
            Self::PromiseKey(promise) => promise.head.trace,
            Self::AcceptKey(accept) => accept.head.trace,
            Self::ForwardChange(forward) => forward.change.head.trace,
            Self::ForwardEdit(forward) => forward.edit.head.trace,
            _ => None,
        }
    }

    /// Whether the message answers a request of the receiver. Answers travel on the connection that the receiver has
    /// opened.
    pub fn is_answer(&self) -> bool {
        matches!(
            self,
            Self::ReadAnswer(_)
                | Self::Recalled(_)
                | Self::FenceReport(_)
                | Self::MergeAnswer(_)
                | Self::PageAnswer(_)
                | Self::RowsAnswer(_)
                | Self::DeadRunAnswer(_)
                | Self::EmptyVnodesAnswer(_)
                | Self::FlagAnswer(_)
                | Self::Forwarded(_)
                | Self::Promise(_)
                | Self::Accepted(_)
                | Self::Welcome(_)
                | Self::RootsCompared(_)
                | Self::NodesCompared(_)
                | Self::ChangesListed(_)
                | Self::Reconciled(_)
                | Self::Pushed(_)
                | Self::Promised(_)
                | Self::SweepAnswer(_)
                | Self::Stages(_)
                | Self::NotMember(_)
                | Self::TookOver(_)
                | Self::ChangeForwarded(_)
                | Self::EditForwarded(_)
                | Self::TaskDone(_)
                | Self::Echo(_)
        )
    }
}
