//! Requests for snapshots. Each node has its own snapshots, and is asked separately.

use std::collections::BTreeSet;

use quoit_ring::{NodeId, VnodeIndex};
use serde::{Deserialize, Serialize};

use crate::facts::{Describe, Facts, Label, Needs, Repeat, Target};
use crate::rights::Need;

/// Any request about snapshots, as a node's core passes it to its driver.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SnapshotQuestion {
    /// [`AskSnapshots`].
    Action(SnapshotAction),
    /// [`AskOrigins`].
    Origins,
    /// [`AskPartGaps`], with the name of the snapshot.
    Gaps(String),
}

/// Asks a node to create, list or delete snapshots of its data. Answered by [`NodeSnapshots`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AskSnapshots {
    /// What to do.
    pub action: SnapshotAction,
}

impl Describe for AskSnapshots {
    type Answer = Box<NodeSnapshots>;

    fn facts(&self) -> Facts<'_> {
        let (need, audit) = match self.action {
            SnapshotAction::List => (Need::Observe, None),
            SnapshotAction::Create { .. } | SnapshotAction::CreateWithId { .. } => {
                (Need::Operate, Some("create_snapshot"))
            }
            SnapshotAction::Delete { .. } => (Need::Operate, Some("delete_snapshot")),
        };
        Facts {
            target: Target::Node,
            needs: Needs::Other(need),
            repeat: Repeat::Never,
            // The list of snapshots shows whether an order was carried out.
            is_write: false,
            label: Some(Label::Status),
            audit,
        }
    }

    fn audit_target(&self) -> Option<String> {
        match &self.action {
            SnapshotAction::List => None,
            SnapshotAction::Create { name }
            | SnapshotAction::CreateWithId { name, .. }
            | SnapshotAction::Delete { name } => Some(name.clone()),
        }
    }
}

/// What a node does with its snapshots, before it answers with their list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SnapshotAction {
    /// Only list them.
    List,
    /// Start a snapshot. The list shows its progress.
    Create {
        /// Name of the snapshot.
        name: String,
    },
    /// Delete a snapshot.
    Delete {
        /// Name of the snapshot.
        name: String,
    },
    /// Start a snapshot whose parts a restore can tell from those of others with the same name.
    CreateWithId {
        /// Name of the snapshot.
        name: String,
        /// A random number, the same for all nodes.
        id: u64,
    },
}

/// Asks a node to which snapshots its parts belong. Answered by [`Origins`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AskOrigins {}

impl Describe for AskOrigins {
    type Answer = Origins;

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

/// The origins of the complete snapshots on a node's disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origins {
    /// One for each snapshot, ascending by name.
    pub snapshots: Vec<Origin>,
}

/// The snapshot to which a node's part belongs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    /// Name of the snapshot.
    pub name: String,
    /// The id of [`SnapshotAction::CreateWithId`], if the part was made with one.
    pub id: Option<u64>,
    /// The members of the cluster at that time.
    pub members: Vec<NodeId>,
}

/// Asks a node for which of its replicas its part of a snapshot does not count. Answered by [`PartGaps`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AskPartGaps {
    /// Name of the snapshot.
    pub name: String,
}

impl Describe for AskPartGaps {
    type Answer = PartGaps;

    fn facts(&self) -> Facts<'_> {
        AskOrigins {}.facts()
    }
}

/// The replicas of a node that had lost data, or whose shard was stopped, when it made its part of a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct PartGaps {
    /// The virtual node and the byte of the placement of each replica.
    pub replicas: BTreeSet<(VnodeIndex, u8)>,
}

/// The snapshots on a node's disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeSnapshots {
    /// The node.
    pub node: NodeId,
    /// Directory of the snapshots, on the node's host.
    pub directory: String,
    /// Free space on this disk.
    pub free_bytes: u64,
    /// The snapshots, ascending by name.
    pub snapshots: Vec<SnapshotInfo>,
}

/// A snapshot of one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotInfo {
    /// Name of the snapshot.
    pub name: String,
    /// Whether the snapshot is complete.
    pub state: SnapshotState,
    /// When the snapshot was created, by the node's clock, in milliseconds since 1970; 0 if that is unknown.
    pub made_ms: u64,
    /// How long that took, in milliseconds; 0 if the node has been restarted since.
    pub took_ms: u64,
    /// Number of files.
    pub files: u32,
    /// Total size of the files.
    pub bytes: u64,
    /// Size of the files that belong to this snapshot only. Deleting it frees as much.
    pub own_bytes: u64,
}

/// State of a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SnapshotState {
    /// The node is still creating it.
    Making,
    /// Complete and durable.
    Whole,
    /// Creation has failed, and left no files. Contains the reason, as text for people.
    Failed(String),
    /// The files exist, but cannot be read. Contains the reason, as text for people.
    Damaged(String),
}
