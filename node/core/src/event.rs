//! Input and output of the core: events and effects. The docs of [`crate::NodeCore`] say how to use them.

use std::sync::Arc;

use quoit_protocol::access::FileQuestion;
use quoit_protocol::backup::{BackupAnswer, BackupQuestion};
use quoit_protocol::disks::DisksAction;
use quoit_protocol::snapshot::SnapshotQuestion;
use quoit_protocol::{ClientRequest, ClientResponse, SharedRecord};
use quoit_ring::{Epoch, NodeId, ShardCount, ShardId};

use crate::member::letters::Letter;
use crate::messages::peer::PeerMessage;
use crate::observer::trace::FinishedTrace;
pub use crate::storage::tag::{Asker, ConnectionId, CoreTask, Fence, StatusDetail, Tag};
pub use crate::storage::{HintChanges, ReadClass, StorageAnswer, StorageRequest, TreeLevel};
use crate::time::Instant;
use quoit_protocol::rights::Rights;

/// Something that has happened to the node.
#[derive(Debug, Clone, PartialEq)]
pub enum Event {
    /// A client has sent a request.
    Client {
        /// The client's connection.
        connection: ConnectionId,
        /// The client's request id, which the answer repeats.
        request: u64,
        /// The request.
        message: ClientRequest,
        /// The client's rights, from its certificate and the node's configuration.
        rights: Arc<Rights>,
    },
    /// A client's connection has ended. Its requests may be answered all the same.
    ClientClosed {
        /// The connection.
        connection: ConnectionId,
    },
    /// A peer has sent a request or an answer. This may happen before [`Event::PeerConnected`], on a connection that
    /// the peer has opened.
    Peer {
        /// The peer, according to its certificate.
        from: NodeId,
        /// Request id, chosen by the node that has sent the request.
        request: u64,
        /// The message.
        message: PeerMessage,
    },
    /// This node has connected to a peer, so requests can be sent.
    PeerConnected {
        /// The peer.
        node: NodeId,
        /// Version of the peer protocol that both nodes speak.
        version: u16,
    },
    /// The connection to a peer is lost. Open requests on it may never be answered.
    PeerDisconnected {
        /// The peer.
        node: NodeId,
    },
    /// Gossip considers a member alive.
    SeemsAlive {
        /// The member.
        node: NodeId,
    },
    /// Gossip considers a member dead.
    SeemsDead {
        /// The member.
        node: NodeId,
    },
    /// Another shard of this member has sent a letter.
    Letter(Box<Letter>),
    /// The storage worker has answered.
    Storage {
        /// The tag of the request.
        tag: Tag,
        /// The answer.
        answer: StorageAnswer,
    },
    /// The driver is making this node's part of a snapshot or a backup. Answered by [`Effect::Part`], unless the part has failed.
    Part {
        /// A name that all nodes use for this snapshot, and for no other one at the same time.
        snapshot: String,
        /// What has happened.
        event: PartEvent,
    },
    /// The data directory of this shard, which is one of several, has failed or is missing. The shard stops until the process
    /// ends. If this is the first event, the store may be an empty one: the core never uses it.
    DiskFailed {
        /// What has happened and what to do, as text for operators.
        reason: String,
    },
    /// The instant [`crate::NodeCore::next_deadline`] has come. Also the first event of a core whose disk works.
    Tick,
}

/// Something that the driver must do. The docs of [`crate::NodeCore`] say what the order of effects means.
#[derive(Debug, Clone, PartialEq)]
pub enum Effect {
    /// Send a message to a peer. Drop it if there is no connection.
    ToPeer {
        /// The peer.
        to: NodeId,
        /// Request id, chosen by the node that has sent the request.
        request: u64,
        /// The message.
        message: PeerMessage,
    },
    /// Send an answer to a client. Drop it if the connection is closed. It may be a connection to another shard.
    ToClient {
        /// The client's connection.
        connection: ConnectionId,
        /// The client's request id.
        request: u64,
        /// The answer.
        message: ClientResponse,
    },
    /// Give a letter to another shard of this member. Letters from one shard to another stay in order, and none is lost.
    ToShard {
        /// The receiver.
        to: ShardId,
        /// The letter.
        letter: Box<Letter>,
    },
    /// Stop all shards, and start this greater number of them, each with a copy of the store and the documents that had its keys.
    /// It counts as a start of the node. The effect is repeated until then.
    Split(ShardCount),
    /// Pass a request to the storage worker.
    ToStorage {
        /// Must be returned with the answer.
        tag: Tag,
        /// The request.
        request: StorageRequest,
        /// If the request has not begun by this time, drop it and answer with [`StorageRequest::too_late`].
        until: Option<Instant>,
    },
    /// Close the connections with a peer that has sent an invalid message. They may be opened again at once.
    Disconnect {
        /// The peer.
        node: NodeId,
        /// What was invalid, as text for operators.
        reason: String,
    },
    /// Publish a fact by gossip. It may get lost.
    Publish {
        /// Name of the fact.
        key: &'static str,
        /// Value of the fact.
        value: String,
    },
    /// Connect to the members of this new cluster record, and to no other nodes.
    FollowRecord(Box<quoit_ring::ClusterRecord>),
    /// Stop the process: the record in force has this node as a member no more, so it has left the cluster.
    LeftCluster,
    /// Stop the node until an operator acts: its data directories were missing, but the members remember that it had data.
    AwaitDisks,
    /// Write a line to the log.
    Note(String),
    /// Export the trace of a client's request, which is answered now.
    Traced(Box<FinishedTrace>),
    /// Answer a client from the node's files of access rules, which the core does not know.
    AccessFiles {
        /// The client's connection.
        connection: ConnectionId,
        /// The client's request id.
        request: u64,
        /// What the client asks for.
        question: FileQuestion,
    },
    /// Complete an answer about backups, and send it to the client.
    Backups {
        /// The client's connection.
        connection: ConnectionId,
        /// The client's request id.
        request: u64,
        /// What the client asks for.
        question: BackupQuestion,
        /// The part of the answer that the core knows.
        answer: Box<BackupAnswer>,
    },
    /// Answer a client about the data directories, which the core does not know.
    Disks {
        /// The client's connection.
        connection: ConnectionId,
        /// The client's request id.
        request: u64,
        /// What the client asks for.
        action: DisksAction,
    },
    /// Create, list or delete snapshots, and answer the client. Snapshots are files, which the core does not know.
    Snapshots {
        /// The client's connection.
        connection: ConnectionId,
        /// The client's request id.
        request: u64,
        /// What the client asks for.
        action: SnapshotQuestion,
    },
    /// Take the next step for this node's part of a snapshot or a backup.
    Part {
        /// The name in [`Event::Part`].
        snapshot: String,
        /// The step.
        step: PartStep,
    },
}

/// What has happened to a node's part of a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PartEvent {
    /// An operator or the schedule of backups asks for the part.
    Wanted,
    /// [`PartStep::Freeze`] is done.
    Frozen,
    /// [`PartStep::Freeze`] has failed, and no part is made.
    Failed,
}

/// What the driver does next for a node's part of a snapshot.
#[derive(Debug, Clone, PartialEq)]
pub enum PartStep {
    /// Take the present state of the store, in place of any earlier one. The part gets this record.
    Freeze(SharedRecord),
    /// Store the frozen state as the part.
    Store {
        /// The hold under which the state was taken. `None` if the record needs no hold, or if the part has missed it.
        hold: Option<Epoch>,
    },
}

/// The effects of one or more events.
pub type Effects = Vec<Effect>;
