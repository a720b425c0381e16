//! The messages between the shards of one member. They never leave the process, so they have no encoding.

use std::sync::Arc;

use quoit_protocol::rights::Rights;
use quoit_protocol::{ClientRequest, ClientResponse, SharedRecord};
use quoit_ring::{HybridTime, NodeId, ShardId};

use super::gathering::Question;
use super::wishes::Wishes;
use crate::cluster::ClientRequestId;
use crate::event::ConnectionId;
use crate::messages::operation::Job;
use crate::messages::tasks::Offer;
use crate::turn::own_requests::{OwnAnswer, OwnRequest};

/// A message from one shard to another one of the same member. The driver passes it on unopened.
#[derive(Debug, Clone, PartialEq)]
pub struct Letter {
    pub(crate) from: ShardId,
    /// The sender's hybrid time.
    pub(crate) time: HybridTime,
    pub(crate) content: Content,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Content {
    /// A client's request that has arrived at the wrong shard. The receiver answers the client itself.
    Client(ClientRequestId, ClientRequest, Arc<Rights>),
    ClientClosed(ConnectionId),
    /// The request of a job for a key of the receiver, with the job's number for it.
    Request(Job, u64, OwnRequest),
    Answer(Job, u64, OwnAnswer),
    /// Work for the publisher of a lane whose state belongs to the receiver.
    Offer(Offer),
    /// Whether gossip considers a member alive.
    Belief(NodeId, bool),
    /// A cluster record that the sender has just adopted. The receiver adopts it too, unless it has a later one.
    Record(SharedRecord),
    /// All that the sender wants of the record, in place of its earlier wishes.
    Wishes(Wishes),
    /// A question to all shards, with the number of its gathering.
    Question(u64, Question),
    Reply(u64, ClientResponse),
}

impl Letter {
    /// The connection and the request id, if the letter passes on a client's write. A driver whose disk is behind may refuse
    /// that, as it would stop reading from its own clients.
    pub fn passed_write(&self) -> Option<(ConnectionId, u64)> {
        let Content::Client(client, message, _) = &self.content else { return None };
        (message.head().is_some() && message.facts().is_write).then_some(*client)
    }
}
