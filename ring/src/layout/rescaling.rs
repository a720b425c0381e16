//! **Rescaling**: a change of a table's N, while the table is in use (`internals/rescaling.md`).
//!
//! Each virtual node gains or loses one replica at a time. Such a **step** is a move that concerns one table only: the owner
//! of the next seat is a learner ([`RunningMove`](super::RunningMove)), or the owner of the last seat is closed
//! ([`Closing`](super::Closing)). No row changes.
//!
//! Replicas keep digests and distrust for each [`Placement`], and all tables of a placement have the same replicas. So the
//! table has a **temporary placement** during the steps. Each stored key is **labelled** with its placement, and every member
//! relabels its keys of the table twice: before the first step, and after the last one.
//!
//! This file has the state in the record. `stages` has its changes, and `steps` what it means for a virtual node.

mod stages;
mod steps;

use serde::{Deserialize, Serialize};

pub use self::stages::end_rescaling;
use super::Layout;
use crate::{ClusterRecord, Epoch, NodeId, Placement, RecordError, Replicas, TableId, VnodeIndex};

/// A change of one table's N. Tables are rescaled one after the other.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rescaling {
    /// The table. If it is dropped meanwhile, its retired table of decisions takes its place.
    pub table: TableId,
    /// The numbers that the table had before.
    pub from: Replicas,
    /// The numbers that the operator has asked for.
    pub to: Replicas,
    /// How far the change has come.
    pub stage: Stage,
    /// Whether the operator has cancelled the change after its beginning. Then the steps are taken back.
    pub is_cancelled: bool,
    /// The epoch in which the stage began.
    pub since: Epoch,
    /// The members that have not finished their part of the stage, ascending.
    pub pending: Vec<NodeId>,
    /// The placement that the table gets when the stage ends, if it gets another one.
    pub announced: Option<Placement>,
    /// The steps that each virtual node takes, in their order.
    pub steps: Vec<Step>,
    /// For each virtual node the number of steps that it has taken. Empty until the table has its temporary placement.
    pub taken: Vec<u8>,
    /// The virtual nodes that are in a joint configuration for their next step, ascending.
    pub joint: Vec<VnodeIndex>,
}

/// The stages of a [`Rescaling`], in their order. A stage ends when no member is [pending](Rescaling::pending).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Stage {
    /// The change waits for `quoit apply`.
    Staged,
    /// The change waits for the end of another one, or of moves.
    Queued,
    /// The temporary placement is announced. Each member confirms that it will distrust this placement wherever it
    /// distrusts the present one. Otherwise keys that a replica has lost would become trusted with their new placement.
    Announcing,
    /// The table has its temporary placement, and each member relabels its keys.
    Separating,
    /// The virtual nodes take their steps.
    Stepping,
    /// As [`Stage::Announcing`], for the placement of the new N. Former replicas still have their keys.
    Concluding,
    /// The table has the placement of its new N. Replicas relabel their keys, and former replicas delete theirs.
    Merging,
}

/// One replica more or less.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    /// The datacenter of the replica; `None` unless datacenters count separately.
    pub datacenter: Option<String>,
    /// Whether the step adds the replica.
    pub raises: bool,
}

impl Rescaling {
    /// The numbers that the table has in the end.
    pub fn target(&self) -> &Replicas {
        if self.is_cancelled { &self.from } else { &self.to }
    }

    /// Whether the table has its temporary placement.
    pub fn is_apart(&self) -> bool {
        (Stage::Separating..=Stage::Concluding).contains(&self.stage)
    }

    /// Whether the members relabel their keys in this stage.
    pub fn is_relabelling(&self) -> bool {
        matches!(self.stage, Stage::Separating | Stage::Merging)
    }

    /// Whether some replicas cease to be replicas.
    pub fn has_former_replicas(&self) -> bool {
        self.is_cancelled || self.steps.iter().any(|step| !step.raises)
    }

    /// Number of steps that are left, in all virtual nodes together. Known once the table has its temporary placement.
    pub fn steps_left(&self) -> usize {
        self.taken.iter().map(|taken| usize::from(taken.abs_diff(self.goal()))).sum()
    }

    /// Number of steps that each virtual node has taken in the end.
    fn goal(&self) -> u8 {
        if self.is_cancelled { 0 } else { u8::try_from(self.steps.len()).unwrap_or(u8::MAX) }
    }

    /// Checks what the other methods rely on.
    fn check(&self, record: &ClusterRecord) -> bool {
        let Some(table) = record.table_by_id(self.table) else { return false };
        let vnodes = if self.is_apart() { record.vnodes.get() as usize } else { 0 };
        let is_announcing = matches!(self.stage, Stage::Announcing | Stage::Concluding);
        (!table.is_hidden() || record.is_retired(table))
            && self.is_apart() == table.temporary_placement.is_some()
            && is_announcing == self.announced.is_some()
            && self.pending.is_sorted_by(|a, b| a < b)
            && self.pending.iter().all(|node| record.member(*node).is_some())
            && u8::try_from(self.steps.len()).is_ok()
            && self.taken.len() == vnodes
            && self.taken.iter().all(|taken| usize::from(*taken) <= self.steps.len())
            && self.joint.is_sorted_by(|a, b| a < b)
            && self.joint.iter().all(|vnode| (vnode.0 as usize) < vnodes)
    }
}

impl Layout {
    /// The rescaling that has begun.
    pub fn rescaling(&self) -> Option<&Rescaling> {
        self.rescalings.first().filter(|it| it.stage > Stage::Queued)
    }

    /// The changes of N that wait for [`Change::Rescale`](super::Change::Rescale).
    pub fn staged_replicas(&self) -> Vec<(TableId, Replicas)> {
        let staged = self.rescalings.iter().filter(|it| it.stage == Stage::Staged);
        staged.map(|it| (it.table, it.to.clone())).collect()
    }

    /// The changes of N that were applied, and have not ended.
    pub fn applied_rescalings(&self) -> impl Iterator<Item = &Rescaling> {
        self.rescalings.iter().filter(|it| it.stage > Stage::Staged)
    }

    /// Whether no change of members is staged or under way. Only then may an operator begin to change an N.
    pub fn are_members_settled(&self) -> bool {
        self.staged.is_empty()
            && self.moves.is_empty()
            && self.leaving.is_empty()
            && self.dead.is_empty()
    }

    pub(super) fn check_rescalings(&self, record: &ClusterRecord) -> Result<(), RecordError> {
        let is_right = |(at, it): (usize, &Rescaling)| {
            it.check(record)
                && (at == 0 || it.stage <= Stage::Queued)
                && self.rescalings[..at].iter().all(|other| other.table != it.table)
                && it.joint.iter().all(|vnode| self.moves_of(*vnode).is_empty())
        };
        match self.rescalings.iter().enumerate().all(is_right) {
            true => Ok(()),
            false => Err(RecordError("a change of a table's N contradicts the table or the moves")),
        }
    }
}

impl ClusterRecord {
    /// The rescaling that has begun.
    pub fn rescaling(&self) -> Option<&Rescaling> {
        self.layout.as_ref()?.rescaling()
    }

    /// The placements of the tables whose N has ever changed. Their keys may have other labels.
    pub fn rescaled_placements(&self) -> Vec<(TableId, Placement)> {
        let rescaled = self.tables.iter().filter(|table| table.is_rescaled);
        rescaled.map(|table| (table.id, table.placement())).collect()
    }

    /// The present placement of the rescaled table and its next one, while the next one is announced.
    pub fn announced_placement(&self) -> Option<(Placement, Placement)> {
        let rescaling = self.rescaling()?;
        Some((self.table_by_id(rescaling.table)?.placement(), rescaling.announced?))
    }
}
