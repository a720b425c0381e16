//! The losses that an operator has accepted (`internals/losses.md`).
//!
//! A node reports what it cannot get back, and [`Change::AcceptLoss`](super::Change::AcceptLoss) puts that into the record. The same
//! version interrupts the tables that may have lost writes, so no replica can count without them while a feed goes on. An entry names
//! what is given up so exactly that it covers no later loss.

use serde::{Deserialize, Serialize};

use super::Rejected;
use super::draft::Draft;
use crate::{
    ClusterRecord, ConflictPolicy, Gap, NodeId, Placement, Table, TableId, Token, VnodeIndex,
};

/// Data of some virtual nodes that cannot be repaired without certain replicas.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Loss {
    /// The member that waits for the data.
    pub node: NodeId,
    /// What the member waits for.
    pub lost: Lost,
    /// The placement of the tables concerned.
    pub placement: Placement,
    /// The other replicas that are given up, ascending. They are dead, away, or have lost data themselves.
    pub without: Vec<NodeId>,
    /// The virtual nodes, ascending.
    pub vnodes: Vec<VnodeIndex>,
}

/// The subject of a [`Loss`].
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Lost {
    /// The member's own copy. It counts again once it has what the remaining replicas hold.
    Copy {
        /// The incarnation of the member's shard. A lost disk leads to another one.
        incarnation: u64,
        /// The latest era in which its store has distrusted one of the virtual nodes. Any further loss begins a later one.
        era: u32,
        /// Whether it has only lost what was not synced when the power failed.
        is_unsynced: bool,
    },
    /// The copies of dead owners. Their seats move without them, to any member.
    Seats,
    /// Unreadable blocks of the member's tables. It cuts them out, which is a loss of its [copy](Self::Copy).
    Blocks,
    /// Damaged keys. They are rebuilt from the intact copies that are left, or deleted if there is none.
    Keys {
        /// The table of the keys.
        table: TableId,
        /// The tokens of their partitions, ascending.
        tokens: Vec<Token>,
    },
}

impl Loss {
    /// Whether the loss concerns the tables of a placement in a virtual node.
    pub fn covers(&self, vnode: VnodeIndex, placement: Placement) -> bool {
        self.placement == placement && self.vnodes.binary_search(&vnode).is_ok()
    }

    /// Whether the loss concerns a table, or one of its hidden tables.
    pub fn concerns(&self, table: &Table) -> bool {
        match &self.lost {
            Lost::Keys { table: damaged, .. } => {
                table.with_hidden_tables().any(|it| it == *damaged)
            }
            Lost::Copy { .. } | Lost::Seats | Lost::Blocks => {
                table.with_hidden_tables().any(|it| table.placement_of(it) == self.placement)
            }
        }
    }

    /// Whether a replica is given up.
    pub fn gives_up(&self, replica: NodeId) -> bool {
        self.without.contains(&replica) || (replica == self.node && self.lost != Lost::Seats)
    }

    /// Whether a replica's writes to a table are given up. Those to `register` tables are synced, so they outlast a power failure.
    pub fn takes_from(&self, replica: NodeId, table: &Table) -> bool {
        let is_synced = replica == self.node
            && matches!(self.lost, Lost::Copy { is_unsynced: true, .. })
            && table.options.policy == ConflictPolicy::Register;
        self.gives_up(replica) && !is_synced
    }

    /// Whether a table may lose a write that a majority has acknowledged. Otherwise at most writes at lower levels are at risk.
    pub fn interrupts(&self, table: &Table, record: &ClusterRecord) -> bool {
        let has_majority = |vnode: &VnodeIndex| {
            let replicas = record.primaries(*vnode, self.placement);
            2 * replicas.filter(|it| self.takes_from(*it, table)).count()
                > record.replica_count(*vnode, self.placement)
        };
        // The report of damaged keys does not say at which other replicas they are damaged too.
        self.concerns(table)
            && (matches!(self.lost, Lost::Keys { .. }) || self.vnodes.iter().any(has_majority))
    }

    /// Whether the lists are in order, and name only virtual nodes of the record.
    pub(super) fn is_well_formed(&self, record: &ClusterRecord) -> bool {
        let is_keyed = match &self.lost {
            Lost::Keys { tokens, .. } => tokens.is_sorted_by(|a, b| a < b),
            Lost::Copy { .. } | Lost::Seats | Lost::Blocks => true,
        };
        is_keyed
            && self.vnodes.is_sorted_by(|a, b| a < b)
            && self.vnodes.last().is_some_and(|last| last.0 < record.vnodes.get())
    }
}

impl ClusterRecord {
    /// The accepted losses that concern the tables of a placement in a virtual node.
    pub fn accepted_losses(
        &self,
        vnode: VnodeIndex,
        placement: Placement,
    ) -> impl Iterator<Item = &Loss> {
        self.layout().losses.iter().filter(move |it| it.covers(vnode, placement))
    }

    /// Whether the keys of a partition may be rebuilt without the dead replicas, and without those that have lost them.
    pub fn may_salvage(&self, table: &Table, token: Token) -> bool {
        let (vnode, placement) = (self.vnodes.vnode_of(token), table.placement());
        self.accepted_losses(vnode, placement).any(|loss| {
            matches!(&loss.lost, Lost::Keys { table: damaged, tokens }
                if *damaged == table.id && tokens.binary_search(&token).is_ok())
                && self.primaries(vnode, placement).all(|it| !self.is_dead(it) || loss.gives_up(it))
        })
    }

    /// Whether an accepted loss may still take writes from a table. Meanwhile none of its feeds and indexes may begin.
    pub fn is_losing(&self, table: &Table) -> bool {
        self.layout().losses.iter().any(|it| it.interrupts(table, self))
    }
}

impl Draft {
    /// `before` is the record to which the change is applied.
    pub(super) fn accept_losses(
        &mut self,
        before: &ClusterRecord,
        losses: &[Loss],
    ) -> Result<(), Rejected> {
        let mut new = Vec::new();
        for loss in losses {
            if before.member(loss.node).is_none() {
                return Err(Rejected::NotMember(loss.node));
            }
            // A removal may have been cancelled since the report.
            let is_back = |it: &NodeId| loss.lost == Lost::Seats && !before.is_dead(*it);
            if !loss.is_well_formed(before) || loss.without.iter().any(is_back) {
                return Err(Rejected::OutdatedLoss);
            }
            if let Err(at) = self.layout.losses.binary_search(loss) {
                self.layout.losses.insert(at, loss.clone());
                new.push(loss);
            }
        }
        if new.is_empty() {
            return Err(Rejected::NothingToDo);
        }
        self.record.interrupt_tables(|table| new.iter().any(|it| it.interrupts(table, before)));
        // Seats are lost only when they have moved, and blocks take the member's copy with them.
        for loss in new {
            let (epoch, count) = (self.record.epoch, self.record.vnodes);
            let gap = match &loss.lost {
                Lost::Copy { .. } => Gap::new(epoch, count, &loss.vnodes, &[]),
                Lost::Keys { tokens, .. } => Gap::new(epoch, count, &[], tokens),
                Lost::Seats | Lost::Blocks => continue,
            };
            self.record
                .tables
                .iter_mut()
                .filter(|it| loss.interrupts(it, before))
                .for_each(|it| it.add_gap(gap.clone()));
        }
        self.record.upgrade();
        Ok(())
    }

    pub(super) fn end_losses(&mut self, ended: &[Loss]) -> Result<(), Rejected> {
        let count = self.layout.losses.len();
        self.layout.losses.retain(|it| !ended.contains(it));
        if self.layout.losses.len() == count { Err(Rejected::NothingToDo) } else { Ok(()) }
    }

    /// Ends the entries that the members and the seats have outdated. Other entries end when their member says so.
    pub(super) fn end_outdated_losses(&mut self) {
        let (record, dead) = (&self.record, &self.layout.dead);
        self.layout.losses.retain(|loss| match loss.lost {
            Lost::Seats => loss.vnodes.iter().any(|vnode| {
                loss.without.iter().any(|it| dead.contains(it) && record.has_seat(*it, *vnode))
            }),
            _ => record.member(loss.node).is_some() && !dead.contains(&loss.node),
        });
    }
}
