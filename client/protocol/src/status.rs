//! The status of a node, and its view of the other nodes.

use quoit_ring::{Epoch, HybridTime, NodeId, TableId, VnodeIndex};
use serde::{Deserialize, Serialize};

use crate::activity::Activity;
pub use crate::exchange::{ExchangeStatus, RunningExchange};
use crate::facts::{Describe, Facts, Label, Needs, Repeat, Target};
use crate::rights::Need;

/// Number of equal parts of the ring for which a node counts requests separately. A power of two.
pub const RING_PARTS: usize = 64;

/// The beginning of each of [`NodeStatus::problems`] that says why a plan for changes of members cannot go on.
pub const PLAN_WAITS: &str = "the plan waits";
/// Name of the entry in [`NodeStatus::counters`] with the free space of the node's disk. Older clients would refuse a field.
pub const DISK_FREE_BYTES: &str = "disk_free_bytes";
/// Name of the entry with the size of this disk.
pub const DISK_SIZE_BYTES: &str = "disk_size_bytes";
/// Name of the entry with a fingerprint of the roles that the node's configuration gives.
pub const ROLES_FINGERPRINT: &str = "roles_fingerprint";
/// Name of the entry with a fingerprint of the certificates that the node's files revoke.
pub const REVOKED_FINGERPRINT: &str = "revoked_fingerprint";

/// Name of the entry that is 1 if the node serves data by HTTP, and otherwise 0.
pub const SERVES_HTTP: &str = "serves_http";
/// The same for the S3 endpoint.
pub const SERVES_S3: &str = "serves_s3";
/// The same for the settings with which a node makes backups.
pub const SERVES_BACKUPS: &str = "serves_backups";

/// Name of the entry that is present if the node has left the keys out of its activity, because the client's role may not see them.
pub const KEYS_WITHHELD: &str = "keys_withheld";

/// Name of the entry with the limit of refills while clients are active, in bytes per second.
pub const REFILL_RATE_MAX: &str = "refill_bytes_per_second_max";
/// Name of the entry with the sum of the rates of each shard's last large refill, in bytes per second.
pub const REFILL_RATE: &str = "refill_bytes_per_second";
/// Name of the entry with the number of shards that have had such a refill.
pub const REFILLED_SHARDS: &str = "refill_measured_shards";

/// Name of the entry with the number of shards that the node runs. Absent if it has one.
pub const SHARDS: &str = "shards";

/// Name of the entry with the number of requests that one of several shards has answered.
pub fn shard_counter(index: usize) -> String {
    format!("shard_{index}_requests")
}

/// Name of the counter of a table's reads or writes. A node that knows these counters includes them in an answer
/// with [`Activity`].
pub fn table_counter(table: TableId, is_write: bool) -> String {
    format!("table_{}_{}", table.0, if is_write { "writes" } else { "reads" })
}

/// Name of the counter of requests for keys in one of [`RING_PARTS`] parts of the ring, clockwise from token 0.
/// Included in the same answers as [`table_counter`].
pub fn ring_part_counter(part: usize) -> String {
    format!("ring_part_{part}")
}

/// Asks a node for its [`NodeStatus`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AskStatus {}

impl Describe for AskStatus {
    type Answer = Box<NodeStatus>;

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

/// The status of a node, and its view of the other nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeStatus {
    /// The node that answers.
    pub node: NodeId,
    /// State of the node: `starting`, `serving`, `degraded` or `stopping`.
    pub state: String,
    /// Problems, as text for people; empty if there are none.
    pub problems: Vec<String>,
    /// Epoch of the cluster record that the node uses. If its shards differ, this is the earliest one.
    pub epoch: Epoch,
    /// Number of times that the node was started.
    pub boot_count: u64,
    /// Time since the start, in milliseconds.
    pub uptime_ms: u64,
    /// Version of the program.
    pub version: String,
    /// All members as this node sees them, itself included, ascending by id.
    pub members: Vec<MemberStatus>,
    /// Size of each table on this node.
    pub tables: Vec<TableStatus>,
    /// Figures of the storage layer.
    pub storage: StorageStatus,
    /// Counters of requests since the start, by name.
    pub counters: Vec<(String, u64)>,
    /// Incarnation of the node's data. It grows after each loss of data; 0 until the node has contacted other
    /// members.
    #[serde(default)]
    pub incarnation: u64,
    /// Number of virtual nodes of which this node is a replica.
    #[serde(default)]
    pub replica_vnodes: u32,
    /// Number of these whose data was lost or damaged. Until the others have refilled them, this node does not
    /// count as their replica.
    #[serde(default)]
    pub recovering_vnodes: u32,
    /// Hints and writes that this node keeps for others.
    #[serde(default)]
    pub hints: Vec<HintStatus>,
    /// Progress and results of the scrub, which verifies all stored data.
    #[serde(default)]
    pub scrub: ScrubStatus,
    /// How far replicas were compared, if the client asked with [`AskRepair`](crate::AskRepair).
    #[serde(default)]
    pub repair: Option<RepairStatus>,
    /// Current load, if the client asked with [`AskActivity`](crate::activity::AskActivity).
    #[serde(default)]
    pub activity: Option<Box<Activity>>,
    /// The background jobs that run on this node.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub jobs: Vec<JobStatus>,
}

/// A background job on one node.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct JobStatus {
    /// The name of the job, such as `lifecycle`.
    pub job: String,
    /// The name of its table; `None` if it works for all tables.
    pub table: Option<String>,
    /// How far the job is, as text for people; empty until it knows.
    pub progress: String,
    /// Number of steps that have ended since the job began on this node.
    pub steps: u64,
    /// Number of steps that have failed since the last one that has succeeded.
    pub failures_in_a_row: u64,
    /// Whether these failures last longer than the restart of a member.
    pub keeps_failing: bool,
    /// The error of the last step that has failed, also if later ones have succeeded.
    pub last_error: Option<String>,
}

/// Progress and results of the scrub, which verifies all stored data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ScrubStatus {
    /// When the current pass began, in milliseconds since 1970; 0 if there was none yet.
    pub began_ms: u64,
    /// When the last complete pass ended, in milliseconds since 1970; 0 if there was none yet.
    pub ended_ms: u64,
    /// Progress of the current pass, in thousandths.
    pub permille: u32,
    /// Bytes that were read since the node was started.
    pub bytes: u64,
    /// Approximate number of bytes to read in a pass.
    pub total_bytes: u64,
    /// Number of damaged keys that were found since the node was started.
    pub damaged: u64,
    /// Number of damaged keys that were rebuilt since the node was started.
    pub mended: u64,
    /// Number of damaged keys that still have to be rebuilt.
    pub waiting: u64,
    /// Number of ranges of keys that this pass could not read. Damage may hide keys there.
    pub hidden: u32,
    /// Number of keys of dropped tables that were deleted since the node was started.
    pub dropped: u64,
}

/// Hints and writes that are kept for one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HintStatus {
    /// The node that has missed the writes.
    pub target: NodeId,
    /// Whether the writes themselves are kept, because this node is a fallback (sloppy tables only). Otherwise only
    /// the keys are noted.
    pub is_data: bool,
    /// Number of keys with missed writes. A key that is written again during delivery counts twice.
    pub number: u64,
    /// Size of the hints, without the values of their keys.
    pub bytes: u64,
    /// Age of the oldest hint, in milliseconds.
    pub oldest_ms: u64,
    /// Recent rate of delivery, in hints per second.
    pub per_second: u64,
}

/// How far a node's replicas were compared with the others.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepairStatus {
    /// Hybrid time of the node when it answered. If the request has started a comparison, the comparison is complete
    /// once no time in [`VnodeRepair::in_sync`] of a later answer is before this one.
    pub time: HybridTime,
    /// The exchanges with each other replica.
    pub peers: Vec<ExchangeStatus>,
    /// The node's virtual nodes, once for each placement.
    pub vnodes: Vec<VnodeRepair>,
}

/// How far one virtual node was compared.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VnodeRepair {
    /// The virtual node.
    pub vnode: VnodeIndex,
    /// Id of the [`quoit_ring::Placement`] of the tables concerned. It is no number of replicas.
    pub replication: u8,
    /// For each other replica, a time: all that the replica held then is durable here. 0 if no comparison has shown
    /// that since the node was started.
    pub in_sync: Vec<(NodeId, HybridTime)>,
    /// Whether this replica counts. It does not while lost data is being refilled.
    pub is_trusted: bool,
}

/// How one node sees a member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberStatus {
    /// The member.
    pub node: NodeId,
    /// Whether the member seems to be up.
    pub up: bool,
    /// How far the member's wall clock is ahead of the observer's, in milliseconds; negative if it is behind.
    pub clock_offset_ms: i64,
}

/// Size of a table on one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableStatus {
    /// The table.
    pub table: TableId,
    /// Number of keys with at least one live value.
    pub live_keys: u64,
    /// Number of keys with tombstones only.
    pub tombstones: u64,
    /// Size of keys and values.
    pub bytes: u64,
}

/// Figures of the storage layer.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct StorageStatus {
    /// Size of the sorted tables and the commit log on disk.
    pub disk_bytes: u64,
    /// Size of the data in memory that is not flushed yet.
    pub memory_bytes: u64,
    /// Sequence number of the last record in the commit log.
    pub log_sequence: u64,
    /// Number of reads since the start that met unreadable data.
    pub unreadable: u64,
}

impl NodeStatus {
    /// The free space of the node's disk, in bytes; `None` if the node does not report it.
    pub fn disk_free_bytes(&self) -> Option<u64> {
        self.counter(DISK_FREE_BYTES)
    }

    /// The rate of the node's last large refill, in bytes per second; `None` if it has had none. If only the shards of one disk were
    /// refilled, the others count as equally fast.
    pub fn refill_rate(&self) -> Option<u64> {
        self.counter(REFILL_RATE)?
            .saturating_mul(self.shards())
            .checked_div(self.counter(REFILLED_SHARDS)?)
    }

    /// The number of shards that the node runs.
    pub fn shards(&self) -> u64 {
        self.counter(SHARDS).unwrap_or(1)
    }

    /// An entry of [`Self::counters`]; `None` if the node does not report it.
    pub fn counter(&self, name: &str) -> Option<u64> {
        self.counters.iter().find(|(known, _)| known == name).map(|(_, count)| *count)
    }
}
