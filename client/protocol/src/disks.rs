//! Operators' requests about the data directories of one node.

use quoit_ring::{NodeId, ShardCount};
use serde::{Deserialize, Serialize};

use crate::facts::{Describe, Facts, Label, Needs, Repeat, Target};
use crate::rights::Need;

/// Asks a node about its data directories, or gives it an order about them. Answered at once, by [`Disks`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AskDisks {
    /// What the node is to do before it answers.
    pub action: DisksAction,
}

/// What a node can do about its data directories.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum DisksAction {
    /// Nothing.
    List,
    /// Give up the data that was in the directory with this path, and start again. Its shards are then refilled.
    Replace(String),
    /// Copy shards until each directory has its share, and start again.
    Balance,
    /// Refuse, with the reason, unless the node has the space, the file descriptors and the ports for this number of shards.
    CheckSplit(ShardCount),
}

impl Describe for AskDisks {
    type Answer = Box<Disks>;

    fn facts(&self) -> Facts<'_> {
        let audit = match self.action {
            DisksAction::List | DisksAction::CheckSplit(_) => None,
            DisksAction::Replace(_) => Some("replace_disk"),
            DisksAction::Balance => Some("balance_disks"),
        };
        let is_check = matches!(self.action, DisksAction::CheckSplit(_));
        Facts {
            target: Target::Node,
            needs: Needs::Other(if audit.is_some() || is_check {
                Need::Operate
            } else {
                Need::Observe
            }),
            // A repetition could give up a later loss too.
            repeat: Repeat::Never,
            is_write: audit.is_some(),
            label: Some(Label::Status),
            audit,
        }
    }

    fn audit_target(&self) -> Option<String> {
        let DisksAction::Replace(path) = &self.action else { return None };
        Some(path.clone())
    }
}

/// The data directories of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Disks {
    /// The node that answers.
    pub node: NodeId,
    /// Number of starts of the node. It rises when an order has been carried out.
    pub boot_count: u64,
    /// Those of the configuration in their order, and then those that have shards but are not listed any more.
    pub directories: Vec<DataDirectory>,
    /// Whether the directories have their shares of the shards.
    pub balance: Balance,
}

/// One data directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataDirectory {
    /// The path on the node's host.
    pub path: String,
    /// The indexes of its shards.
    pub shards: Vec<u32>,
    /// Why the node does not use it, and what to do, as text for people; `None` if it works.
    pub problem: Option<String>,
    /// The free space of its file system; `None` if it is unknown.
    pub free_bytes: Option<u64>,
    /// The free and the used space together.
    pub size_bytes: Option<u64>,
}

/// How far a node is from giving each directory its share of the shards.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Balance {
    /// No move of a shard would help, or none is possible because a directory does not work.
    Even,
    /// [`DisksAction::Balance`] would move shards.
    Uneven,
    /// The node is copying shards, and starts again afterwards.
    Copying {
        /// What has arrived.
        copied_bytes: u64,
        /// What the shards have at present.
        total_bytes: u64,
    },
    /// The last attempt has failed for this reason. All shards are where they were.
    Failed(String),
}
