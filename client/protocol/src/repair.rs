//! Questions and orders about the repair of one node.

use quoit_ring::layout::Loss;
use quoit_ring::{TableId, VnodeIndex};
use serde::{Deserialize, Serialize};

use crate::facts::{Describe, Facts, Label, Needs, Repeat, Target};
use crate::rights::Need;
use crate::status::NodeStatus;

/// Accepts the losses that a node would [report](AskLosses) now. Acknowledged writes that only the replicas have which are
/// given up are then gone for good. Answered by the node's status, once the cluster record has the change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcceptLoss {
    /// The virtual node; `None` for all virtual nodes of the node.
    pub vnode: Option<VnodeIndex>,
}

impl Describe for AcceptLoss {
    type Answer = Box<NodeStatus>;

    fn facts(&self) -> Facts<'_> {
        Facts {
            target: Target::Node,
            needs: Needs::Other(Need::Operate),
            // A repetition would accept a later loss too.
            repeat: Repeat::Never,
            // The node's status shows whether the order was carried out.
            is_write: false,
            label: Some(Label::Status),
            audit: Some("accept_loss"),
        }
    }

    fn audit_target(&self) -> Option<String> {
        Some(
            self.vnode.map_or_else(|| "vnode all".to_owned(), |vnode| format!("vnode {}", vnode.0)),
        )
    }
}

/// Asks a node which data it cannot get back without an operator.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AskLosses {
    /// The virtual node; `None` for all virtual nodes of the node.
    pub vnode: Option<VnodeIndex>,
}

impl Describe for AskLosses {
    type Answer = Losses;

    fn facts(&self) -> Facts<'_> {
        Facts {
            target: Target::Node,
            needs: Needs::Other(Need::Observe),
            repeat: Repeat::Hedged,
            is_write: false,
            label: Some(Label::Status),
            audit: None,
        }
    }
}

/// The answer to [`AskLosses`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Losses {
    /// The losses that are not accepted yet.
    pub losses: Vec<Loss>,
    /// Whether the node is still trying to repair further data, which may turn out to be lost too.
    pub is_repairing: bool,
}

/// Has a node verify all its files and keys now. Answered by the node's status, in which the pass has begun.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunScrub {}

impl Describe for RunScrub {
    type Answer = Box<NodeStatus>;

    fn facts(&self) -> Facts<'_> {
        Facts {
            target: Target::Node,
            needs: Needs::Other(Need::Operate),
            repeat: Repeat::Never,
            // The node's status shows whether the order was carried out.
            is_write: false,
            label: Some(Label::Status),
            audit: Some("run_scrub"),
        }
    }
}

/// Asks how far a node's replicas have been compared with the others. Answered by the node's status, which then
/// contains a [`RepairStatus`](crate::status::RepairStatus).
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub struct AskRepair {
    /// Limits the answer to the replicas that hold this table; `None` for all tables.
    pub table: Option<TableId>,
    /// Limits the answer to one virtual node; `None` for all.
    pub vnode: Option<VnodeIndex>,
    /// Whether the node starts a comparison of these replicas. If `false`, it only reports on earlier ones.
    pub run: bool,
}

impl Describe for AskRepair {
    type Answer = Box<NodeStatus>;

    fn facts(&self) -> Facts<'_> {
        Facts {
            target: Target::Node,
            needs: Needs::Other(if self.run { Need::Operate } else { Need::Observe }),
            repeat: Repeat::Never,
            // The node's status shows whether the order was carried out.
            is_write: false,
            label: Some(Label::Status),
            audit: self.run.then_some("run_repair"),
        }
    }
}
