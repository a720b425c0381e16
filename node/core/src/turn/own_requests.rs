//! Requests that the background jobs of a node make to the node itself. It coordinates or forwards them like those of a client,
//! at the end of the event, in the shard that has the key. Each gets exactly one answer, at its deadline at the latest.

use std::collections::VecDeque;
use std::sync::Arc;

use quoit_protocol::{ClientResponse, Key};
use quoit_ring::{Level, TableId};
use quoit_storage::layout::StoredKey;
use quoit_storage::version::{DecisionKey, Dot, Try};

use crate::messages::flags::KeyState;
use crate::messages::lane::{LaneId, LaneState};
use crate::messages::operation::Job;
use crate::messages::peer::PeerMessage;
use crate::messages::tasks::{KeyTask, Offer, TaskDone};
use crate::time::Instant;

/// A request of a job. It may name a hidden table.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct OwnRequest {
    pub(crate) table: TableId,
    /// For a scan, the sort key is the first one of the range.
    pub(crate) key: Key,
    pub(crate) deadline: Instant,
    pub(crate) action: OwnAction,
}

/// What a job wants done with a key.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum OwnAction {
    /// Answered by [`OwnAnswer::Task`].
    Task(KeyTask),
    /// A read at this level, or at that of the table. Answered by `Got`.
    Get(Option<Level>),
    /// A page of the partition key, up to the sort key `to` (excluded). Answered by `Page`.
    Scan { to: Option<bytes::Bytes>, limit: u32, direction: quoit_storage::engine::Direction },
}

/// The answer to an [`OwnRequest`].
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum OwnAnswer {
    Task(Box<TaskDone>),
    /// The answer to a read of [`Job::States`].
    State(Box<KeyState>),
    /// The answer to a read or a scan, or the failure of any request.
    Response(ClientResponse),
}

/// What waits for the end of the event.
#[derive(Debug)]
pub(crate) enum OwnMessage {
    /// A request, with the job's number for it.
    Request(Job, u64, OwnRequest),
    Answer(Job, u64, OwnAnswer),
    /// Work for the publisher of a lane, which may be another node.
    Offer(Offer),
    /// A question of a sweep to this node as a member, or the answer, with the number of the question.
    Sweep(u64, Box<PeerMessage>),
    /// A question about a flag of this replica, or its answer, with the number of the request.
    Flag(u64, PeerMessage),
    /// This node has appended a batch to a lane.
    Appended(LaneId, Arc<LaneState>),
    /// A call has begun or ceased to wait until its tables have transactions.
    EnableTransactions,
    /// The intent of this try at this key is to be resolved.
    Resolve(StoredKey, Box<Try>),
    /// That is done, or has failed. `has_ended`: the try is known to be committed or closed.
    Resolved {
        key: StoredKey,
        try_id: Dot,
        has_ended: bool,
    },
    /// This decision is overdue.
    Unfinished(DecisionKey),
}

/// The messages of this node to itself, oldest first.
pub(crate) type OwnMessages = VecDeque<OwnMessage>;
