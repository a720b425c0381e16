//! What the world remembers of each machine: its part in the cluster, its losses, and what its store has reported.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quoit_ring::{HybridTime, ShardId, TableId, VnodeIndex};
use quoit_simulated_cluster::DiskCopy;

use crate::invariants::by_shard::ByShard;

/// A copy of a disk, for [`crate::plan::Fault::Restore`].
pub(super) struct Copy {
    /// When the copy was made.
    pub(super) made_us: u64,
    pub(super) data: DiskCopy,
}

/// Whether a machine runs a node of the cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Standing {
    /// The node is no member yet. It waits until a plan makes it one.
    #[default]
    Outside,
    /// The node belongs to the cluster. It runs unless a fault keeps it down.
    Inside,
    /// The node has left, or the machine is destroyed. The node never runs again.
    Gone,
}

/// The history of one machine. It outlives the processes.
#[derive(Default)]
pub(super) struct History {
    pub(super) standing: Standing,
    pub(super) copy: Option<Copy>,
    /// Number of faults that keep the node down. It can start when there are none.
    pub(super) down: u32,
    /// Whether stored data was damaged at any time.
    pub(super) is_damaged: bool,
    /// Whether the node was to leave at any time. If that was cancelled, it may go on to give away what it held for
    /// members that were down.
    pub(super) was_leaving: bool,
    /// The shards whose data was wiped or replaced since the last start.
    pub(super) replaced: Vec<ShardId>,
    /// Whether that has ever happened to a shard.
    pub(super) was_replaced: ByShard<bool>,
    /// The index of the planned fault that keeps a data directory failed, and the shard that it has struck.
    pub(super) failed_directory: Option<(usize, ShardId)>,
    /// The shards that the latest process has started without their directory.
    pub(super) started_without: Vec<ShardId>,
    /// When the machine last lost data that it had acknowledged: by a wiped or replaced disk, or by
    /// a power failure before a sync.
    pub(super) lost_data_us: Option<u64>,
    /// The first table that no record of the machine has had so far, and at its latest power failure.
    pub(super) next_table: Option<TableId>,
    pub(super) next_table_at_power_failure: Option<TableId>,
    /// When the machine has last lost data that was synced. `register` tables have no other data.
    pub(super) lost_synced_us: Option<u64>,
    /// Whether a power failure has taken writes that were not synced, and the node does not count everywhere yet.
    pub(super) has_lost_unsynced: bool,
    /// For each key, the sibling set that the store last reported as durable.
    pub(super) durable: BTreeMap<Bytes, Bytes>,
    /// The last known floor of each virtual node.
    pub(super) floors: BTreeMap<VnodeIndex, HybridTime>,
    /// Virtual nodes that the core has told the store to distrust, and not to trust again since:
    /// the node learns them, or gives them up.
    pub(super) untrusted: BTreeSet<VnodeIndex>,
    /// Number of recoveries of the cluster in the record that the latest process follows.
    pub(super) recoveries: ByShard<usize>,
}

impl History {
    /// Whether any data of the machine was ever lost or damaged.
    pub(super) fn has_lost_data(&self) -> bool {
        self.is_damaged || self.lost_data_us.is_some()
    }
}
