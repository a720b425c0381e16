//! Holds: versions of the record under which no round changes or reads a decision of a transaction (`internals/transactions.md`).
//!
//! Replicas serve only the rounds of their own epoch. So once half of a decision's replicas follow a record with a hold, no commit
//! and no abort can succeed, and no node can learn of one that it did not know of.
//!
//! - A **snapshot** holds all tables of decisions while the nodes make their parts. It holds the manifests of all buckets too, so that
//!   no part names an object whose chunks were written after another part. The same goes for the cuts and pieces of volumes.
//! - A retired table of decisions is **sealed** before it is removed.
//!
//! Invariant: a step has an effect only on the hold or the version for which it was made. So it may be proposed late, and by
//! several nodes.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::{ClusterRecord, Epoch, NodeId, Placement, RecordError, Table, TableId};

/// Number of snapshots whose holds the record keeps. A node that misses some versions still learns whether its part counts.
const HOLDS_MAX: usize = 4;

/// The holds in a cluster record.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Holds {
    /// The holds of the latest snapshots, oldest first. All but the last one have ended.
    snapshots: Vec<Hold>,
    /// The sealed tables.
    sealed: BTreeSet<TableId>,
}

/// The hold for a snapshot or a backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hold {
    /// The name of the snapshot.
    pub snapshot: String,
    /// The epoch in which the hold began. It identifies the hold.
    pub since: Epoch,
    /// The nodes that have made their parts before the end of the hold; `None` while the hold lasts.
    pub parts: Option<BTreeSet<NodeId>>,
}

/// A change of the holds that a node proposes by itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HoldStep {
    /// Begins the hold for a snapshot, unless another hold lasts.
    Begin {
        /// The name of the snapshot.
        snapshot: String,
        /// The epoch in which the part was asked for. A later hold with this name is that of the same snapshot.
        after: Epoch,
    },
    /// Ends a hold.
    End {
        /// See [`Hold::since`].
        since: Epoch,
        /// See [`Hold::parts`].
        parts: BTreeSet<NodeId>,
    },
    /// Seals these retired tables, and removes those among them that are sealed already.
    Retire {
        /// The epoch under which the replicas have found no unfinished decision.
        checked: Epoch,
        /// The tables.
        tables: BTreeSet<TableId>,
    },
    /// Lets the rounds of all sealed tables go on.
    Unseal,
}

impl Holds {
    const NONE: &'static Self = &Self { snapshots: Vec::new(), sealed: BTreeSet::new() };

    pub(crate) fn is_empty(&self) -> bool {
        self == Self::NONE
    }

    /// The hold for a snapshot that has not ended.
    pub fn lasting(&self) -> Option<&Hold> {
        self.snapshots.last().filter(|hold| hold.parts.is_none())
    }

    /// The first hold for a snapshot with this name that has begun after an epoch.
    pub fn of_snapshot(&self, snapshot: &str, after: Epoch) -> Option<&Hold> {
        self.snapshots.iter().find(|hold| hold.snapshot == snapshot && hold.since > after)
    }

    /// The retired tables that are sealed.
    pub fn sealed(&self) -> &BTreeSet<TableId> {
        &self.sealed
    }
}

impl ClusterRecord {
    /// The holds.
    pub fn holds(&self) -> &Holds {
        self.extension.as_ref().map_or(Holds::NONE, |extension| &extension.holds)
    }

    fn holds_mut(&mut self) -> &mut Holds {
        &mut self.extension.get_or_insert_default().holds
    }

    /// Whether holds stop the rounds of a table.
    pub fn obeys_holds(&self, table: &Table) -> bool {
        table.names_data() || self.is_of_decisions(table)
    }

    /// Whether a snapshot needs a hold.
    pub fn needs_hold(&self) -> bool {
        self.tables.iter().any(|table| self.obeys_holds(table))
    }

    /// Whether the rounds of a table that obeys holds must wait for a later record.
    pub fn is_held(&self, table: TableId) -> bool {
        self.holds().lasting().is_some() || self.holds().sealed.contains(&table)
    }

    /// Whether every majority of the replicas of every decision and every manifest contains one of these nodes.
    pub fn meets_all_held(&self, nodes: &BTreeSet<NodeId>) -> bool {
        let held = self.tables.iter().filter(|table| self.obeys_holds(table));
        let placements: BTreeSet<Placement> = held.map(Table::placement).collect();
        placements.into_iter().all(|placement| {
            self.vnodes.all().all(|vnode| {
                let among = self.primaries(vnode, placement).filter(|it| nodes.contains(it));
                2 * among.count() >= self.replica_count(vnode, placement)
            })
        })
    }

    /// Takes a step, unless it is outdated. Call it for a record that has its new epoch already. Returns whether the record has
    /// changed.
    pub fn take_hold_step(&mut self, step: &HoldStep) -> bool {
        let (holds, epoch) = (self.holds(), self.epoch);
        match step {
            HoldStep::Begin { snapshot, after }
                if holds.lasting().is_none() && holds.of_snapshot(snapshot, *after).is_none() =>
            {
                let snapshots = &mut self.holds_mut().snapshots;
                snapshots.drain(..snapshots.len().saturating_sub(HOLDS_MAX - 1));
                snapshots.push(Hold { snapshot: snapshot.clone(), since: epoch, parts: None });
            }
            HoldStep::End { since, parts }
                if holds.lasting().is_some_and(|hold| hold.since == *since) =>
            {
                let hold = self.holds_mut().snapshots.last_mut().expect("a hold lasts");
                hold.parts = Some(parts.clone());
            }
            // The removal aborts the open tries, which must not happen between the parts of a snapshot.
            HoldStep::Retire { checked, tables }
                if checked.0.checked_add(1) == Some(epoch.0) && holds.lasting().is_none() =>
            {
                return tables.iter().filter(|table| self.seal_or_remove(**table)).count() > 0;
            }
            HoldStep::Unseal if !holds.sealed.is_empty() => self.holds_mut().sealed.clear(),
            _ => return false,
        }
        true
    }

    fn seal_or_remove(&mut self, id: TableId) -> bool {
        let Some(table) = self.table_by_id(id).filter(|it| self.is_retired(it)).cloned() else {
            return false;
        };
        if self.holds_mut().sealed.insert(id) {
            return true;
        }
        let mut next = self.clone();
        next.holds_mut().sealed.remove(&id);
        next.without_table(&table).map(|next| *self = next).is_ok()
    }

    /// Ends the hold for a snapshot so that no part counts: a version that is lost may have ended it long ago.
    pub(crate) fn end_hold_after_recovery(&mut self) {
        if let Some(since) = self.holds().lasting().map(|hold| hold.since) {
            self.take_hold_step(&HoldStep::End { since, parts: BTreeSet::new() });
        }
    }

    pub(crate) fn check_holds(&self) -> Result<(), RecordError> {
        let Holds { snapshots, sealed } = self.holds();
        let is_retired = |id: &TableId| self.table_by_id(*id).is_some_and(|it| self.is_retired(it));
        let is_right = snapshots.len() <= HOLDS_MAX
            && snapshots.is_sorted_by(|a, b| a.since < b.since && a.parts.is_some())
            && snapshots.iter().all(|hold| hold.since <= self.epoch)
            && sealed.iter().all(is_retired);
        if is_right { Ok(()) } else { Err(RecordError("its holds are not in order")) }
    }
}
