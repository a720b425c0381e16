//! The current load of a node: request rates, response times, hot keys, large sibling sets, running repairs.
//!
//! A client asks with [`AskActivity`], and the node answers with its status, which then contains an [`Activity`].
//! It contains keys, so it must be shown only to people who may read the data.

use bytes::Bytes;
use quoit_ring::{NodeId, TableId, VnodeIndex};
use serde::{Deserialize, Serialize};

use crate::exchange::ExchangeStatus;
use crate::facts::{Describe, Facts, Label, Needs, Repeat, Target};
use crate::message::Key;
use crate::rights::Need;

/// Asks a node for its status and its current load.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AskActivity {}

impl Describe for AskActivity {
    type Answer = Box<crate::status::NodeStatus>;

    fn facts(&self) -> Facts<'_> {
        Facts {
            target: Target::Node,
            needs: Needs::Other(Need::Observe),
            repeat: Repeat::Never,
            is_write: false,
            label: Some(Label::Status),
            audit: None,
        }
    }
}

/// Maximum number of bytes that are shown of a partition key, and of a sort key.
pub const SHOWN_KEY_BYTES_MAX: usize = 128;

/// The current load of a node.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Activity {
    /// The keys with the most requests recently, the hottest first.
    pub hot_keys: Vec<HotKey>,
    /// The largest sibling sets that recent requests have met, the largest first.
    pub large_sets: Vec<LargeSet>,
    /// The exchanges with each peer.
    pub exchanges: Vec<ExchangeStatus>,
    /// Figures of the node's program.
    pub measured: Measured,
    /// The keys of the slowest requests of the last minute, the slowest first.
    #[serde(default)]
    pub slow_keys: Vec<SlowKey>,
    /// The partitions that are costly to read. Clients of the previous release must get none.
    #[serde(default, skip_serializing_if = "CostlyPartitions::is_empty")]
    pub partitions: CostlyPartitions,
}

/// The partitions that are costly to read.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct CostlyPartitions {
    /// The largest partitions of which the node is a replica, the largest first.
    pub large: Vec<LargePartition>,
    /// The recent reads that have passed the most dead rows, at most one for each partition.
    pub dead_row_reads: Vec<DeadRowRead>,
}

impl CostlyPartitions {
    /// Whether both lists are empty.
    pub fn is_empty(&self) -> bool {
        self.large.is_empty() && self.dead_row_reads.is_empty()
    }
}

/// A partition of a table, or of one of its global indexes.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ShownPartition {
    /// The table, and the partition key in it or in its index.
    pub key: ShownKey,
    /// The name of the index.
    pub index: Option<String>,
}

/// A partition with many rows or many bytes. Both figures are estimates, and may be too low until the scrub has passed the partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LargePartition {
    /// The partition.
    pub partition: ShownPartition,
    /// Number of rows with a value, which may have expired.
    pub rows: u64,
    /// Size of the keys and values.
    pub bytes: u64,
    /// The figure by which partitions are ranked. It grows with both rows and bytes.
    pub weight: u64,
}

/// A request for a page that has passed many deleted or expired rows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeadRowRead {
    /// The partition. Its key is empty for an export.
    pub partition: ShownPartition,
    /// Whether the request has read across the partitions of the table.
    pub is_export: bool,
    /// Number of dead rows.
    pub dead_rows: u64,
    /// How long ago the request has passed them, in milliseconds.
    pub age_ms: u64,
}

/// A key with many requests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HotKey {
    /// The key.
    pub key: ShownKey,
    /// Requests per second that this node coordinates: a lower bound, estimated from a sample.
    pub per_second: u64,
    /// Share of writes, in thousandths.
    pub writes_permille: u16,
}

/// A key with several siblings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LargeSet {
    /// The key.
    pub key: ShownKey,
    /// Number of siblings.
    pub siblings: u32,
    /// Total size of the siblings.
    pub bytes: u64,
    /// How long ago a request met the sibling set, in milliseconds.
    pub age_ms: u64,
}

/// A slow request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlowKey {
    /// The key.
    pub key: ShownKey,
    /// Whether it was a write.
    pub is_write: bool,
    /// Response time at the coordinator, in microseconds.
    pub took_us: u64,
    /// How long ago the request ended, in milliseconds.
    pub age_ms: u64,
}

/// A key in a form that can be displayed, shortened if it is long.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ShownKey {
    /// The table.
    pub table: TableId,
    /// The key's virtual node.
    pub vnode: VnodeIndex,
    /// The key. Each part is cut after [`SHOWN_KEY_BYTES_MAX`] bytes.
    pub key: Key,
    /// Whether a part was cut.
    pub is_cut: bool,
}

impl ShownKey {
    /// Shortens a key where needed.
    pub fn new(table: TableId, vnode: VnodeIndex, partition: &[u8], sort: &[u8]) -> Self {
        let shown =
            |part: &[u8]| Bytes::copy_from_slice(part.get(..SHOWN_KEY_BYTES_MAX).unwrap_or(part));
        Self {
            table,
            vnode,
            key: Key { partition: shown(partition), sort: shown(sort) },
            is_cut: partition.len().max(sort.len()) > SHOWN_KEY_BYTES_MAX,
        }
    }
}

/// What the node's program measures, as opposed to its core.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Measured {
    /// Requests of clients, by kind.
    pub operations: Vec<OperationActivity>,
    /// Number of requests in progress.
    pub in_flight: u64,
    /// Number of connected clients.
    pub clients: u32,
    /// Bytes that wait to be sent.
    pub queued_bytes: u64,
    /// Memory of the process, in bytes; 0 if it is unknown.
    pub resident_bytes: u64,
    /// Share of the last second in which the event loop was busy, in thousandths.
    pub busy_permille: u32,
    /// Median time of recent log syncs, in microseconds.
    pub sync_p50_us: u64,
    /// 99th percentile of the time of recent log syncs, in microseconds.
    pub sync_p99_us: u64,
    /// Network round-trip time to each peer, in microseconds.
    pub round_trips_us: Vec<(NodeId, u64)>,
}

/// Rates and response times of one kind of request.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct OperationActivity {
    /// The kind: `get`, `put`, `delete` or `scan`; or an API and its operation, such as `dynamodb.PutItem`.
    pub name: String,
    /// Completed requests in the last second.
    pub per_second: u64,
    /// Requests in the last second that failed, or whose outcome is unknown.
    pub failed_per_second: u64,
    /// Median response time of the last five to ten seconds, in microseconds.
    pub p50_us: u64,
    /// 99th percentile of the response time of the last five to ten seconds, in microseconds.
    pub p99_us: u64,
    /// Maximum response time of the last five to ten seconds, in microseconds.
    pub max_us: u64,
}

impl OperationActivity {
    /// Whether this is an operation of an API, such as DynamoDB's. The node carries it out by requests to the cluster, which
    /// are counted too. So a total must leave it out.
    pub fn is_of_api(&self) -> bool {
        self.name.contains('.')
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_key_is_cut_and_says_so() {
        let long = [b'x'; SHOWN_KEY_BYTES_MAX + 1];
        let shown = ShownKey::new(TableId(1), VnodeIndex(2), &long, b"s");
        assert!(shown.is_cut && shown.key.partition.len() == SHOWN_KEY_BYTES_MAX);
        assert!(!ShownKey::new(TableId(1), VnodeIndex(2), &long[1..], b"s").is_cut);
    }
}
