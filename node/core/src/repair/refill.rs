//! Refilling: when a replica that has lost data counts again (`internals/losses.md`).
//!
//! After a loss the store distrusts its data: the replica accepts writes and repairs, but its answers do not count. This module follows
//! the store's list of distrust, and ends an entry once [`Rule::next`] says that it is done. That is decided for each virtual node and
//! each placement separately, so a table that cannot be refilled delays only tables with the same placement. Exchanges do the copying.
//!
//! - **Only owners are refilled.** The store also distrusts what a learner or a former owner holds, and must not trust it before the
//!   move says so ([`Refill::expect_trust`]). A joint configuration interrupts the refill. It lasts about a second.
//! - **Fragments** have no other replica. They are trusted once the record has a mark for their seat (see `marking`).
//! - **A new table** may give a seat to a node that distrusts the virtual node, for example to a former owner. The node has lost nothing
//!   of tables that were created after the last record in which it had no seat. Otherwise several such nodes would wait for each other.
//! - **While a table's N changes**, only its step ends the distrust of an owner that learns it. And the placement that the table is
//!   about to get stays distrusted wherever its present one does.

mod marking;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use quoit_ring::{ClusterRecord, NodeId, Placement, TableId, VnodeIndex};
use quoit_storage::store::{Cause, DistrustList, PlacementSet, Scope};
use quoit_storage::stored::Era;

use self::marking::Marking;
use super::anti_entropy::Merged;
use super::completion::{Goal, LASTING_MS, Ledger, Next, OwnLoss, Rule, Subject};
use crate::cluster::Cluster;
use crate::time::Instant;

/// Maximum number of virtual nodes that the store is asked to trust at a time.
const TRUST_MAX: usize = 256;

/// What this shard distrusts, and with whom it has compared.
#[derive(Debug, Default)]
pub(crate) struct Refill {
    /// The store's list, as far as the store has reported its changes.
    list: DistrustList,
    pub(crate) ledger: Ledger,
    /// When each other member was last reachable, as far as a refill has looked.
    last_up: BTreeMap<NodeId, Instant>,
    /// The virtual nodes in which this node has got a seat since its start and its last loss. Each has the lowest id of
    /// the tables that the node cannot have served before.
    seated: BTreeMap<VnodeIndex, TableId>,
    /// Virtual nodes that the store was asked to trust, each with the placements that stay distrusted.
    trusting: BTreeMap<VnodeIndex, PlacementSet>,
    /// Virtual nodes for which the decision may have changed.
    to_judge: BTreeSet<VnodeIndex>,
    /// The owners of the virtual nodes; `None` without a record.
    seats: Option<Seats>,
    marking: Marking,
}

/// What the record in force says about the owners of the virtual nodes.
#[derive(Debug)]
struct Seats {
    /// Virtual nodes of which this node is an owner.
    owned: BTreeSet<VnodeIndex>,
    /// The id that the next table gets. `None` if this node may have followed a later record before a loss.
    table_id_next: Option<TableId>,
    /// Virtual nodes in which this node learns a table whose N is raised, each with the table's placement.
    learned: BTreeMap<VnodeIndex, Placement>,
}

impl Refill {
    /// Follows the list with which the store has started, or which it has after a loss. Earlier comparisons are forgotten.
    pub(crate) fn begin(&mut self, list: DistrustList) {
        let seats = self.seats.take().map(|seats| Seats { table_id_next: None, ..seats });
        self.marking.drawn.clear();
        let marking = std::mem::take(&mut self.marking);
        *self = Self { list, seats, marking, ..Self::default() };
        self.judge_all();
    }

    /// The store has lost all its data in these virtual nodes.
    pub(crate) fn lose(&mut self, vnodes: &[VnodeIndex], era: Era) {
        self.list.add(vnodes, Cause::Lost, Scope::All, era);
        self.begin(self.list.clone());
    }

    /// The store has added an entry for these virtual nodes, which ascend. Others stay as they are.
    pub(crate) fn add(&mut self, vnodes: &[VnodeIndex], cause: Cause, scope: Scope, era: Era) {
        self.list.add(vnodes, cause, scope, era);
        self.ledger.void(vnodes);
        for vnode in vnodes {
            self.marking.drawn.remove(vnode);
            // The store was asked to trust the virtual node before it was asked to distrust it.
            self.trusting.remove(vnode);
            self.to_judge.insert(*vnode);
        }
    }

    /// The store was asked to trust a virtual node for all of its tables, because a learner has copied everything.
    /// [`Refill::on_trusted`] handles the answer.
    pub(crate) fn expect_trust(&mut self, vnode: VnodeIndex) {
        self.trusting.insert(vnode, PlacementSet::EMPTY);
    }

    /// Follows the owners in a new record, or in the record with which the node starts. If the record `is_named`, because it names the
    /// node's last loss, the node has served no other tables than those of the record.
    pub(crate) fn on_record(&mut self, record: &ClusterRecord, own: NodeId, is_named: bool) {
        let seats = Seats {
            owned: record.vnodes.all().filter(|vnode| record.has_seat(own, *vnode)).collect(),
            table_id_next: is_named.then_some(record.table_id_next),
            learned: record.learned_placements(own).collect(),
        };
        self.seated.retain(|vnode, _| seats.owned.contains(vnode));
        if let Some(Seats { owned, table_id_next: Some(first), .. }) = &self.seats {
            self.seated.extend(seats.owned.difference(owned).map(|vnode| (*vnode, *first)));
        }
        self.seats = Some(seats);
        self.ledger.on_record(record);
        self.last_up.retain(|peer, _| record.member(*peer).is_some());
    }

    /// The store's list.
    pub(crate) fn list(&self) -> &DistrustList {
        &self.list
    }

    /// The tables for which a virtual node is distrusted; `None` if there are none.
    pub(crate) fn distrust(&self, vnode: VnodeIndex) -> Option<Scope> {
        self.list.scope(vnode)
    }

    /// Whether this node is being refilled: it distrusts a virtual node of which it is a replica.
    pub(crate) fn is_under_way(&self) -> bool {
        self.lost().any(|vnode| self.is_owned(vnode))
    }

    /// Whether this node is being refilled for a placement, or has not stored the end of that yet. Virtual nodes without a seat
    /// are never refilled, and need not be: a learner distrusts all that it copies.
    pub(crate) fn is_refilling(&self, placement: Placement) -> bool {
        self.list.scopes().any(|(vnode, scope)| {
            scope.concerns(placement) && (self.is_owned(vnode) || self.is_trusting(vnode))
        })
    }

    /// Without a record, a node counts as an owner of all.
    fn is_owned(&self, vnode: VnodeIndex) -> bool {
        self.seats.as_ref().is_none_or(|seats| seats.owned.contains(&vnode))
    }

    /// Whether the store was asked to trust a virtual node, for some tables at least, and has not answered.
    pub(crate) fn is_trusting(&self, vnode: VnodeIndex) -> bool {
        self.trusting.contains_key(&vnode)
    }

    /// The distrusted virtual nodes, ascending, without those in which this node only learns a table whose N is raised.
    pub(crate) fn lost(&self) -> impl Iterator<Item = VnodeIndex> {
        let is_lost = |(vnode, scope): &(VnodeIndex, Scope)| {
            self.learned(*vnode).is_none_or(|it| *scope != Scope::Of(it.into()))
        };
        self.list.scopes().filter(is_lost).map(|(vnode, _)| vnode)
    }

    fn learned(&self, vnode: VnodeIndex) -> Option<Placement> {
        self.seats.as_ref()?.learned.get(&vnode).copied()
    }

    /// An exchange has finished a virtual node.
    pub(crate) fn on_merged(&mut self, merged: &Merged, record: &ClusterRecord, now: Instant) {
        self.ledger.note(merged, record, now);
        if self.distrust(merged.vnode).is_some() {
            self.to_judge.insert(merged.vnode);
        }
    }

    /// Decides about all virtual nodes again, because the tables may have changed or the store has failed.
    pub(crate) fn judge_all(&mut self) {
        self.to_judge = self.list.scopes().map(|(vnode, _)| vnode).collect();
    }

    /// The virtual nodes that the store is to trust now, each with the placements that stay distrusted.
    pub(crate) fn due(
        &mut self,
        cluster: &Cluster,
        now: Instant,
    ) -> Vec<(VnodeIndex, PlacementSet)> {
        let mut due = Vec::new();
        let Some(record) = cluster.consensus.current().filter(|_| self.ledger.is_open()) else {
            self.to_judge.clear();
            return due;
        };
        if self.to_judge.is_empty() {
            return due;
        }
        let up = record.members.iter().map(|it| it.id).filter(|peer| cluster.is_alive(*peer));
        self.last_up.extend(up.map(|peer| (peer, now)));
        let rule = Rule::new(record, cluster.own(), now);
        while self.trusting.len() < TRUST_MAX
            && let Some(vnode) = self.to_judge.pop_first()
        {
            if let Some(left) = self.judge(vnode, &rule, record, cluster, now) {
                self.trusting.insert(vnode, left);
                due.push((vnode, left));
            }
        }
        due
    }

    /// The placements that stay distrusted in a virtual node; `None` if nothing changes, or if the store cannot keep that many.
    fn judge(
        &self,
        vnode: VnodeIndex,
        rule: &Rule<'_>,
        record: &ClusterRecord,
        cluster: &Cluster,
        now: Instant,
    ) -> Option<PlacementSet> {
        let is_due = self.is_owned(vnode) && !record.is_joint(vnode) && !self.is_trusting(vnode);
        let scope = self.distrust(vnode).filter(|_| is_due)?;
        let is_unmet = |placement: &Placement| {
            if record.seat_of_placement(*placement).is_some() {
                // Fragments are always synced.
                return !self.list.is_only_unsynced(vnode, Some(*placement))
                    && !self.marking.is_done(vnode);
            }
            !self.has_only_new_tables(record, vnode, *placement)
                && self.ask((vnode, *placement), cluster, now, |it, goal| rule.next(it, goal))
                    != Next::Done
        };
        let lacking = Vec::from_iter(self.lacking(vnode, rule, record, cluster.own()));
        // Placements that no table uses become trusted too, because tables that are created later have lost nothing.
        let left = PlacementSet::of(lacking.iter().copied().filter(is_unmet))?;
        if !left.is_empty() && left.iter().count() == lacking.len() {
            return None;
        }
        let next = record.announced_placement().filter(|(present, _)| left.contains(*present));
        let kept = self.learned(vnode).into_iter().chain(next.map(|(_, next)| next));
        let left = kept.filter(|it| scope.concerns(*it)).try_fold(left, PlacementSet::with)?;
        (scope != Scope::Of(left)).then_some(left)
    }

    /// The placements for which this node is a replica of a virtual node, and does not count.
    pub(crate) fn lacking(
        &self,
        vnode: VnodeIndex,
        rule: &Rule<'_>,
        record: &ClusterRecord,
        own: NodeId,
    ) -> impl Iterator<Item = Placement> {
        rule.placements().filter(move |it| {
            self.list.era(vnode, *it).is_some() && record.is_primary(own, vnode, *it)
        })
    }

    /// Asks the rule about the refill of a copy that is distrusted.
    pub(crate) fn ask<T>(
        &self,
        (vnode, placement): (VnodeIndex, Placement),
        cluster: &Cluster,
        now: Instant,
        question: impl FnOnce(Subject<'_>, Goal<'_>) -> T,
    ) -> T {
        let loss = self.own_loss(vnode, placement, cluster).expect("the copy is distrusted");
        let is_unsynced = self.list.is_only_unsynced(vnode, Some(placement));
        // After a power failure, the machines come back one after the other.
        let is_awaited = |peer: NodeId| {
            let seen = self.last_up.get(&peer).copied().unwrap_or(cluster.process.started);
            is_unsynced && now.ms_since(seen) < LASTING_MS
        };
        let is_up = &|peer| cluster.is_alive(peer) || is_awaited(peer);
        let goal = if is_unsynced { Goal::Resync(loss) } else { Goal::Refill(loss) };
        question(Subject { vnode, placement, ledger: &self.ledger, is_up }, goal)
    }

    /// The latest loss of a copy; `None` if it is trusted.
    pub(crate) fn own_loss(
        &self,
        vnode: VnodeIndex,
        placement: Placement,
        cluster: &Cluster,
    ) -> Option<OwnLoss> {
        let era = self.list.era(vnode, placement)?.0;
        Some(OwnLoss { incarnation: cluster.continuity.incarnation(), era })
    }

    /// Whether all tables of a placement were created after the last record in which this node had no seat in a virtual node.
    fn has_only_new_tables(
        &self,
        record: &ClusterRecord,
        vnode: VnodeIndex,
        placement: Placement,
    ) -> bool {
        let mut tables = record.tables.iter().filter(|it| it.placement() == placement);
        self.seated.get(&vnode).is_some_and(|first| tables.all(|table| table.id >= *first))
    }

    /// The store has answered a request to trust a virtual node. If it could not save that, [`Refill::judge_all`]
    /// repeats the request.
    pub(crate) fn on_trusted(&mut self, vnode: VnodeIndex, is_durable: bool) {
        if let Some(left) = self.trusting.remove(&vnode).filter(|_| is_durable) {
            self.list.end(vnode, left);
        }
    }
}
