//! What a storage request is for. The driver returns this tag with the answer.

use quoit_protocol::AskRepair;
use quoit_ring::{ConfigurationNumber, Epoch, HybridTime, NodeId, ShardId, TableId, VnodeIndex};
use quoit_storage::layout::HintKind;

/// Id of a client's connection, chosen by the driver. The driver never reuses an id while the process runs, in any shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnectionId(pub u64);

/// The origin of a storage request. The driver returns it with the answer, so that the core knows what the answer is
/// for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Tag {
    /// An operation that this node coordinates; the number is the operation's request id.
    Operation(u64),
    /// A request of another coordinator to this replica.
    Peer {
        /// The coordinator.
        from: NodeId,
        /// The coordinator's request id.
        request: u64,
        /// Whether the coordinator takes abridged sets.
        takes_abridged: bool,
        /// The answer has no values that have expired by this time.
        expired_at: Option<HybridTime>,
        /// What the replica compares with its record again before it answers.
        fence: Fence,
    },
    /// A task of the core itself.
    Core(CoreTask),
    /// A step of an exchange that this node has begun.
    Exchange(u64),
    /// A step of an exchange that a peer has begun.
    PeerExchange {
        /// The peer.
        from: NodeId,
        /// The peer's request id.
        request: u64,
        /// Whether the peer delivers hints.
        is_hint: bool,
        /// Whether the answer waits for this node's share of the time.
        is_paced: bool,
    },
    /// A step of settled time or of garbage collection.
    Settling(u64),
    /// A step of a transfer that this node has begun, because owners change.
    Transfer(u64),
    /// A question of a sweep, of this node or of a peer.
    Sweep(u64),
}

/// The configuration under which a replica serves a request. If the replica has followed another one meanwhile, its
/// answer must not count: a learner may have copied the replica's data in between.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Fence {
    /// The table.
    pub table: TableId,
    /// The virtual node.
    pub vnode: VnodeIndex,
    /// The virtual node's configuration number when the request arrived.
    pub configuration: ConfigurationNumber,
    /// For a step of a change in a `register` table: the version of the record under which it was asked for.
    pub epoch: Option<Epoch>,
}

impl Tag {
    /// Whether the request saves a document. A document has a file of its own, outside of the store's batches.
    pub(crate) fn is_of_document(self) -> bool {
        match self {
            Self::Operation(_)
            | Self::Peer { .. }
            | Self::Exchange(_)
            | Self::PeerExchange { .. }
            | Self::Settling(_)
            | Self::Sweep(_)
            | Self::Transfer(_) => false,
            Self::Core(
                CoreTask::Vote | CoreTask::Record | CoreTask::Continuity | CoreTask::MinorDocument,
            ) => true,
            Self::Core(
                CoreTask::Lease
                | CoreTask::Figures { .. }
                | CoreTask::Durable
                | CoreTask::Era
                | CoreTask::Trust { .. }
                | CoreTask::Distrust
                | CoreTask::NextHints { .. }
                | CoreTask::Handoff { .. }
                | CoreTask::ChangeHints
                | CoreTask::DropFragment { .. }
                | CoreTask::Scrub
                | CoreTask::ScrubKey
                | CoreTask::ScrubLoss
                | CoreTask::ScrubRead
                | CoreTask::Recount
                | CoreTask::Cleanup
                | CoreTask::Due
                | CoreTask::Calls
                | CoreTask::Flag { .. }
                | CoreTask::FireAndForget,
            ) => false,
        }
    }
}

/// What the core itself needs storage for, without an operation or a peer behind the request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum CoreTask {
    /// Extends the lease of hybrid time.
    Lease,
    /// Saves this node's vote on the cluster record.
    Vote,
    /// Saves the cluster record.
    Record,
    /// Saves the lives of this node and its peers.
    Continuity,
    /// Asks how far the commit log is durable.
    Durable,
    /// Begins a new era of the store, after a loss.
    Era,
    /// Trusts a virtual node again.
    Trust {
        /// The virtual node.
        vnode: VnodeIndex,
    },
    /// Distrusts virtual nodes of which this node is no owner.
    Distrust,
    /// Reads the next hints to deliver.
    NextHints {
        /// Kind and target of the hints.
        queue: (HintKind, NodeId),
    },
    /// Reads the data that hints refer to.
    Handoff {
        /// Kind and target of the hints.
        queue: (HintKind, NodeId),
    },
    /// Adds and removes hints.
    ChangeHints,
    /// Removes a fragment if it is damaged.
    DropFragment {
        /// The virtual node of its chunk.
        vnode: VnodeIndex,
        /// Its seat.
        seat: u8,
    },
    /// Runs a step of the scrub.
    Scrub,
    /// Scrubs a key that a request could not read.
    ScrubKey,
    /// Verifies the keys whose loss an operator has accepted.
    ScrubLoss,
    /// Reads a key again that the scrub has found damaged.
    ScrubRead,
    /// Computes leaf digests anew.
    Recount,
    /// Runs a step of the cleanup.
    Cleanup,
    /// Stores fences and gaps, and removes expired entries about calls.
    Calls,
    /// Searches the due lists.
    Due,
    /// Reads or changes the flag of a key.
    Flag {
        /// The node that has asked.
        from: NodeId,
        /// Its request id.
        request: u64,
        /// Whether the table's feed was active when the request arrived.
        is_active: bool,
    },
    /// Deletes stray values, corrects derived entries, names the
    /// flagged tables, or confirms a reported loss. Nothing depends on the answer.
    FireAndForget,
    /// Saves a document that may be lost: the progress of the scrub, or the rate of a refill.
    MinorDocument,
    /// Reads the figures for a client's status request.
    Figures {
        /// Who gets the status.
        asker: Asker,
        /// What the client wants to know in addition to the figures.
        more: StatusDetail,
    },
}

/// What a client's status request asks for in addition to the node's figures.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum StatusDetail {
    /// Nothing else.
    Nothing,
    /// The times up to which replicas are in sync. May also start exchanges.
    Repair(AskRepair),
    /// The present activity of the node: hot keys, large sets, slow keys, exchanges.
    Activity,
}

/// Who waits for a shard's answer to a question about the whole member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Asker {
    /// A client, with its connection and its request id.
    Client(ConnectionId, u64),
    /// The shard that gathers the answers of all, with its number for the question.
    Shard(ShardId, u64),
}
