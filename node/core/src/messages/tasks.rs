//! The messages with which nodes do the background work for feeds, indexes and transactions.

use bytes::Bytes;
use quoit_protocol::feed::FeedEvent;
use quoit_protocol::{Head, Key};
use quoit_ring::tracking::{Lane, Lifetime};
use quoit_ring::{Epoch, HybridTime, TableId, WallTime};
use quoit_storage::version::{Actor, Dot, EventId};
use serde::{Deserialize, Serialize};

use super::flags::Published;
use super::transactions::{Finding, TransactionTask};

/// A dot as messages carry it: its time, then its actor. The order is that of dots.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct WireDot(pub HybridTime, pub u64);

/// An [`EventId`] as messages carry it, with the same order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct WireEventId(pub WireDot, pub u16);

/// A task for the coordinator of a key. Answered by [`TaskDone`], or by [`Forwarded`](super::peer::Forwarded) if it has failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerTask {
    /// Common fields. The deadline is the time that is left.
    pub head: Head,
    /// The key.
    pub key: Key,
    /// The task.
    pub task: KeyTask,
}

/// What a node wants done with a key. All tasks may be repeated. For keys of `latest` and `siblings` tables, see
/// `feed::states`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyTask {
    /// Return the value and the stamp of a key in a hidden table.
    Read,
    /// Write or delete a key of a hidden table.
    Put {
        /// The value; `None` deletes the key.
        value: Option<Bytes>,
        /// When the value expires.
        expires: Option<HybridTime>,
        /// What the key must hold.
        condition: PutCondition,
    },
    /// Return the first events of the key's outbox.
    Collect,
    /// Remove the events up to this one from the outbox, and return the next ones.
    Trim(WireEventId),
    /// A replica holds a state with this ballot. Decide that state, or replace it at all replicas. In a `latest` or `siblings`
    /// table, the time of the dot is that of the replica's flag.
    Settle(WireDot),
    /// Write the state again under a ballot after this time, with its due time and its rows of local indexes, and with an event
    /// for the global ones.
    Refresh(HybridTime),
    /// The feed has an event for this key of a `latest` or `siblings` table. Clear the flags that the event covers.
    Clear(Published),
    /// A step of a transaction.
    Transaction(TransactionTask),
    /// Return the value that the key had at this time, if the key or its outbox still has it. The task is not done if that value was
    /// too large for its event.
    ReadAt(WallTime),
}

/// The condition of a [`KeyTask::Put`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum PutCondition {
    /// None.
    Any,
    /// The key has this stamp; with `None`, it was never written.
    Stamp(Option<WireDot>),
    /// A **dated write**: the ballot of the latest state, or the floor of an absent key, is earlier than this date. The new ballot
    /// is later. So a delayed write never replaces one with a later date.
    Before(HybridTime),
    /// A dated write whose date may also be the new ballot, because the key gets no other value under it.
    OnlyAt(HybridTime),
}

/// The result of a [`KeyTask`]. A majority holds the state that it describes.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct TaskDone {
    /// A time at or after the ballot of the key's state.
    pub time: HybridTime,
    /// Whether the condition was true.
    pub is_done: bool,
    /// The stamp that the task has read or written; `None` if the key is absent, or if the task's write was replaced since.
    pub stamp: Option<WireDot>,
    /// For [`KeyTask::Read`], [`KeyTask::ReadAt`] and the tasks for decisions: the value.
    pub value: Option<Bytes>,
    /// For [`KeyTask::Collect`] and [`KeyTask::Trim`]: the first events of the outbox.
    pub events: Vec<LaneEvent>,
    /// Whether the outbox has further events.
    pub has_more: bool,
    /// For [`KeyTask::Transaction`] and [`KeyTask::ReadAt`]: what the round has found.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub finding: Option<Box<Finding>>,
}

/// Tells the publisher of a lane that it has work. It gets no answer: due lists replace a message that is lost.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offer {
    /// The tracked table.
    pub table: TableId,
    /// The lane.
    pub lane: Lane,
    /// A key with events; `None` if the lane's own state is overdue.
    pub key: Option<Key>,
    /// The whole outbox of a decided state of the key. If it is empty, the publisher reads the key.
    pub events: Vec<LaneEvent>,
}

/// An event on its way from an outbox to the feed and the indexes.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct LaneEvent {
    /// The id.
    pub id: WireEventId,
    /// The epoch in which the event was made.
    pub epoch: Epoch,
    /// Whether the event only writes index entries. Then it gets no number.
    pub is_refresh: bool,
    /// What readers get.
    pub event: FeedEvent,
    /// Only in `latest` and `siblings` tables: what the replicas need to clear their flags.
    #[serde(default)]
    pub published: Option<Published>,
    /// Only in tables with a history: when the key has held the old value.
    #[serde(default)]
    pub lifetime: Option<Lifetime>,
}

/// Leaves out the last fields while they have their defaults.
impl Serialize for LaneEvent {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self { id, epoch, is_refresh, event, published, lifetime } = self;
        match (published, lifetime) {
            (None, None) => (id, epoch, is_refresh, event).serialize(serializer),
            (_, None) => (id, epoch, is_refresh, event, published).serialize(serializer),
            _ => (id, epoch, is_refresh, event, published, lifetime).serialize(serializer),
        }
    }
}

impl LaneEvent {
    /// When the event was made, in hybrid time.
    pub fn made_at(&self) -> HybridTime {
        self.id.0.0
    }

    /// An estimate of the bytes that the event takes in a message.
    pub fn size_bytes(&self) -> usize {
        self.event.size_bytes() + self.published.as_ref().map_or(0, |it| 16 + it.dots.len())
    }
}

impl From<Dot> for WireDot {
    fn from(dot: Dot) -> Self {
        Self(dot.time, dot.actor.0)
    }
}

impl From<WireDot> for Dot {
    fn from(WireDot(time, actor): WireDot) -> Self {
        Self { time, actor: Actor(actor) }
    }
}

impl From<EventId> for WireEventId {
    fn from(id: EventId) -> Self {
        Self(id.ballot.into(), id.position)
    }
}

impl From<WireEventId> for EventId {
    fn from(WireEventId(ballot, position): WireEventId) -> Self {
        Self { ballot: ballot.into(), position }
    }
}
