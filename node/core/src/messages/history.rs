//! What the hidden table of a history holds: for each batch of a lane, the values that its events have replaced.
//!
//! ```text
//! partition key u32 table | u8 lane | u64 number / 1,024; sort key u64 number; value: `HistoryBatch` in MessagePack
//! ```
//! The numbers in keys are big-endian. They have no gaps, so a reader notices a batch that has expired.

use bytes::{BufMut, Bytes, BytesMut};
use quoit_protocol::feed::lane_partition;
use quoit_protocol::past::{PastPage, PastValue};
use quoit_protocol::{Key, decode};
use quoit_ring::tracking::Lifetime;
use quoit_ring::{HybridTime, TableId, WallTime};
use serde::{Deserialize, Serialize};

use super::lane::{LaneId, LaneState};

/// Number of batches that have the same partition key.
const PARTITION_BATCHES: u64 = 1 << 10;

/// What the state of a lane knows about the history.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryHead {
    /// The history.
    pub history: TableId,
    /// Number of the batches before that of the state. They are stored, with the numbers from 1 on.
    pub stored: u64,
    /// No value in these batches was replaced later.
    pub stored_until: WallTime,
    /// When the batch of the state expires; `None` if it has no values for this history, and gets no number.
    pub expires: Option<HybridTime>,
}

/// The replaced values of one batch.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct HistoryBatch {
    /// Number of the earlier batches.
    pub earlier: u64,
    /// No value in these was replaced later.
    pub earlier_until: WallTime,
    /// The values.
    pub values: Vec<(PastValue, Lifetime)>,
}

impl HistoryBatch {
    /// The batch in the state of a lane. It is empty unless it gets a number in this history.
    pub fn of(state: &LaneState, history: TableId) -> Self {
        let Some(head) = state.history.filter(|head| head.history == history) else {
            return Self::default();
        };
        let events = state.events.iter().filter(|_| head.expires.is_some());
        let values = events.filter_map(|(it, _)| {
            let (bytes, checksum) =
                it.event.old.clone().map(|old| (old.value, old.checksum)).unzip();
            let key = it.event.key.clone();
            let expires = it.event.old.as_ref().and_then(|old| old.expires);
            let checksum = checksum.unwrap_or_default();
            Some((PastValue { key, bytes, checksum, expires }, it.lifetime?))
        });
        Self { earlier: head.stored, earlier_until: head.stored_until, values: values.collect() }
    }

    /// The key of the batch with this number.
    pub fn key(lane: LaneId, number: u64) -> Key {
        let mut partition = BytesMut::from(lane_partition(lane.table, lane.lane));
        partition.put_u64(number / PARTITION_BATCHES);
        Key { partition: partition.freeze(), sort: Bytes::copy_from_slice(&number.to_be_bytes()) }
    }

    /// The stored value.
    pub fn encode(&self) -> Bytes {
        rmp_serde::to_vec(self).expect("plain data always encodes into memory").into()
    }

    /// The batch with this stored value; `None` if the value is no batch.
    pub fn decode(value: &[u8]) -> Option<Self> {
        decode(value).ok()
    }

    /// What a restore to this time needs of the batch.
    pub fn into_page(self, at: WallTime) -> PastPage {
        let values = self.values.into_iter().filter(|(_, lifetime)| lifetime.contains(at));
        PastPage {
            values: values.map(|(value, _)| value).collect(),
            earlier: Some(self.earlier).filter(|_| self.earlier_until > at),
            ..PastPage::default()
        }
    }
}
