//! The change feed: its events, where a lane is published, and how it is read.

pub(crate) mod cursor;
mod page;

use bytes::{BufMut, Bytes, BytesMut};
use quoit_ring::tracking::Lane;
use quoit_ring::{HybridTime, TableId, WallTime};
use serde::{Deserialize, Serialize};

pub use self::cursor::{Cursor, ParseCursorError};
pub use self::page::{KeyFilter, LaneOutcome, LanePage, LanePosition, ReadLane};
use crate::{Key, Sibling};

/// What has happened to a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum EventKind {
    /// A value was written.
    Put,
    /// The key was deleted.
    Delete,
    /// A value has expired.
    Expire,
}

/// A write of a `register` table, or the state of a key in another table.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeedEvent {
    /// The key.
    pub key: Key,
    /// What has happened.
    pub kind: EventKind,
    /// When it has happened, by the corrected clock of a node.
    pub time: WallTime,
    /// The value before the event. Only `register` tables know it.
    pub old: Option<Sibling>,
    /// The values after the event. Only keys of `siblings` tables can have several.
    pub new: Vec<Sibling>,
    /// The dot of the write, as in [`Written::dot`](crate::Written::dot).
    pub stamp: (u64, HybridTime),
    /// Whether values were left out, because they are too large for an event.
    pub is_cut: bool,
}

impl FeedEvent {
    /// An upper bound of the bytes that the event takes in a message.
    pub fn size_bytes(&self) -> usize {
        let values = self.old.iter().chain(&self.new).map(|sibling| 40 + sibling.value.len());
        96 + self.key.size_bytes() + values.sum::<usize>()
    }
}

/// The partition key of a lane's state. The coordinator of this key publishes the lane.
pub fn lane_partition(table: TableId, lane: Lane) -> Bytes {
    let mut partition = BytesMut::with_capacity(5);
    partition.put_u32(table.0);
    partition.put_u8(lane.0);
    partition.freeze()
}

/// Name of the entry in [`NodeStatus::counters`](crate::status::NodeStatus::counters) with a tracked table's **lag** at this
/// node: the age of the oldest event on its due list, in milliseconds.
pub fn lag_entry(table: TableId) -> String {
    format!("table_{}{LAG_ENTRY_END}", table.0)
}

/// How each [`lag_entry`] ends.
pub const LAG_ENTRY_END: &str = "_lag_ms";

/// The words in each of [`NodeStatus::problems`](crate::status::NodeStatus::problems) that says why a sweep of this table
/// cannot go on.
pub fn sweep_waits(table: &str) -> String {
    format!("of table {table} waits for")
}

/// Name of the entry with the progress of a table's sweep, in thousandths. Only the node that runs the sweep has it.
pub fn sweep_entry(table: TableId) -> String {
    format!("table_{}{SWEEP_ENTRY_END}", table.0)
}

/// How each [`sweep_entry`] ends.
pub const SWEEP_ENTRY_END: &str = "_sweep_permille";
