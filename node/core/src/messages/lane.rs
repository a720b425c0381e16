//! What the log of a tracked table holds: the state of each lane, and the stored batches of each feed.
//!
//! ```text
//! a lane's state: partition key u32 table | u8 lane; no sort key
//!                 value: u8 1 if the batch has events, else 0 | `LaneState` in MessagePack
//! a stored batch: partition key u32 table | u8 lane | u64 feed | u64 last number / 65,536; sort key u64 last number
//!                 value: the events in MessagePack
//! ```
//! The numbers in keys are big-endian. No batch has events of two partitions.

use bytes::{BufMut, Bytes, BytesMut};
use quoit_protocol::feed::{FeedEvent, lane_partition};
use quoit_protocol::{Key, decode};
use quoit_ring::tracking::{FeedId, Lane, Tracking};
use quoit_ring::{ClusterRecord, HybridTime, TableId};
use quoit_storage::layout::StoredKey;
use serde::{Deserialize, Serialize};

use crate::messages::history::HistoryHead;
use crate::messages::tasks::{LaneEvent, WireEventId};

/// Number of events of a lane whose stored batches have the same partition key.
pub const PARTITION_EVENTS: u64 = 1 << 16;
/// Maximum number of events in a batch.
pub const BATCH_EVENTS_MAX: u64 = 1_000;
/// The number of a lane's first event.
pub const FIRST_NUMBER: u64 = 1;

/// A lane of a table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct LaneId {
    /// The tracked table.
    pub table: TableId,
    /// The lane.
    pub lane: Lane,
}

/// The state of a lane. Its events are final once a majority holds it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct LaneState {
    /// Counts the batches.
    pub sequence: u64,
    /// For each feed that has had events in this lane: the number after the last one, those of this batch included.
    pub next_numbers: Vec<(FeedId, u64)>,
    /// No event of this or an earlier batch was made later.
    pub made_until: HybridTime,
    /// When this batch expires. No earlier one expires later, back to the latest cut.
    pub expires: HybridTime,
    /// The feed in which this batch has numbers; `None` if it has none.
    pub feed: Option<FeedId>,
    /// The latest batch. With each event: whether it has a number.
    pub events: Vec<(LaneEvent, bool)>,
    /// The cuts, in the order of their batches.
    #[serde(default)]
    pub cuts: Vec<Cut>,
    /// The keys that may still have events of earlier batches, each with the last of these.
    #[serde(default)]
    pub parked: Vec<(Key, WireEventId)>,
    /// Set once the table's history has had a value of this lane.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub history: Option<HistoryHead>,
}

/// A batch that expires before earlier ones: the retention has become shorter, or the clocks were ahead. It leaves a gap, so from its
/// expiry on, no earlier event counts as the oldest one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cut {
    /// The feed of the batch.
    pub feed: FeedId,
    /// The number of the batch's first event.
    pub first: u64,
    /// When the batch expires.
    pub expires: HybridTime,
}

/// Successive events of a lane in one feed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Batch {
    /// The number of the first event.
    pub first: u64,
    /// At least one event.
    pub events: Vec<FeedEvent>,
}

impl LaneId {
    /// The lane of a key, if its table has any.
    pub(crate) fn of_item(key: &StoredKey, record: &ClusterRecord) -> Option<Self> {
        let lanes = record.table_by_id(key.table())?.tracking.as_ref()?.lanes;
        Some(Self { table: key.table(), lane: lanes.lane_of(key.token()) })
    }

    /// The key of the lane's state.
    pub fn state_key(self) -> Key {
        Key { partition: lane_partition(self.table, self.lane), sort: Bytes::new() }
    }

    /// The lane whose state has this key; `None` for other keys of the log.
    pub fn of_state_key(key: &Key) -> Option<Self> {
        let [table @ .., lane] = <[u8; 5]>::try_from(&key.partition[..]).ok()?;
        let lane = Self { table: TableId(u32::from_be_bytes(table)), lane: Lane(lane) };
        key.sort.is_empty().then_some(lane)
    }

    /// The key of the stored batch that ends with this number. The batch that contains the number is the first one at or after
    /// this key.
    pub fn batch_key(self, feed: FeedId, last: u64) -> Key {
        let mut partition = BytesMut::from(lane_partition(self.table, self.lane));
        partition.put_u64(feed.0);
        partition.put_u64(last / PARTITION_EVENTS);
        Key { partition: partition.freeze(), sort: Bytes::copy_from_slice(&last.to_be_bytes()) }
    }
}

impl LaneState {
    /// The number that the next event of a feed gets.
    pub fn next_number(&self, feed: FeedId) -> u64 {
        let next = self.next_numbers.iter().find(|(id, _)| *id == feed);
        next.map_or(FIRST_NUMBER, |(_, next)| *next)
    }

    /// The events of the latest batch that have numbers, with their feed.
    pub fn numbered(&self) -> Option<(FeedId, Batch)> {
        let numbered = self.events.iter().filter(|(_, has_number)| *has_number);
        let events: Vec<FeedEvent> = numbered.map(|(it, _)| it.event.clone()).collect();
        let feed = self.feed.filter(|_| !events.is_empty())?;
        let first = self.next_number(feed).checked_sub(events.len() as u64)?;
        Some((feed, Batch { first, events }))
    }

    /// The state as it counts after it was read. If a loss has interrupted its feed, its events have no numbers: it may be a state
    /// that a single replica had accepted, while the lost ones gave these numbers to other events.
    pub(crate) fn unless_interrupted(self, tracking: Option<&Tracking>) -> Self {
        let is_interrupted =
            |id| tracking.and_then(|it| it.feed_by_id(id)).is_some_and(|it| it.is_interrupted);
        Self { feed: self.feed.filter(|id| !is_interrupted(*id)), ..self }
    }

    /// The value of the lane's key.
    pub fn encode(&self) -> Bytes {
        let mut bytes = buffer_for(self.events.iter().map(|(event, _)| event.size_bytes()));
        bytes.push(u8::from(!self.events.is_empty()));
        let Self {
            sequence,
            next_numbers,
            made_until,
            expires,
            feed,
            events,
            cuts,
            parked,
            history,
        } = self;
        let known_to_all = (sequence, next_numbers, made_until, expires, feed, events);
        let written = match cuts.is_empty() && parked.is_empty() && history.is_none() {
            true => rmp_serde::encode::write(&mut bytes, &known_to_all),
            false => rmp_serde::encode::write(&mut bytes, self),
        };
        written.expect("plain data always encodes into memory");
        bytes.into()
    }

    /// The state with this value; `None` if the value is no state. A lane without a value has had no batch.
    pub fn decode(value: Option<&[u8]>) -> Option<Self> {
        value.map_or_else(|| Some(Self::default()), |value| decode(value.get(1..)?).ok())
    }

    /// Whether the batch of an encoded state has events.
    pub(crate) fn has_events(value: &[u8]) -> bool {
        value.first() == Some(&1)
    }
}

impl Batch {
    /// The number of the last event.
    pub fn last(&self) -> u64 {
        self.first + (self.events.len() as u64 - 1)
    }

    /// The value of the stored batch.
    pub fn encode(&self) -> Bytes {
        let mut bytes = buffer_for(self.events.iter().map(FeedEvent::size_bytes));
        rmp_serde::encode::write(&mut bytes, &self.events)
            .expect("plain data always encodes into memory");
        bytes.into()
    }

    /// The stored batch with this sort key and this value; `None` if they are none.
    pub fn decode(sort: &[u8], value: &[u8]) -> Option<Self> {
        let events: Vec<FeedEvent> = decode(value).ok()?;
        let last = u64::from_be_bytes(sort.try_into().ok()?);
        let first = last.checked_sub((events.len() as u64).checked_sub(1)?)?;
        Some(Self { first, events })
    }
}

/// A buffer for events with these estimated sizes. A buffer that grows would copy the whole batch once more.
fn buffer_for(sizes: impl Iterator<Item = usize>) -> Vec<u8> {
    /// Room for the fields that an estimate leaves out.
    const SPARE_BYTES: usize = 64;
    Vec::with_capacity(SPARE_BYTES + sizes.map(|bytes| bytes + SPARE_BYTES).sum::<usize>())
}
