//! Refilling: when a replica that has lost data counts again (`internals/record.md`). That is decided for each virtual
//! node and each placement separately, so a table that cannot be refilled delays only tables with the same placement.
//!
//! After a loss the store distrusts its data (see `quoit_storage::store`): the replica accepts writes and repairs,
//! but its answers do not count. A virtual node is trusted again once everything that enough of the other replicas
//! held after the loss is durable here.
//!
//! - **Enough** are merged if the others, this replica included, cannot form a quorum ([`quoit_ring::Quorum`]) at any of
//!   these levels. It is also enough for a level if all other replicas are merged that it counts. At least one must be.
//!   - R and W of all tables with this N. Otherwise the replicas that were not merged, and this one before its loss, may
//!     have acknowledged a write alone. R is included because requests may name other levels than their table. If one of
//!     these tables was ever altered, the level is taken as 1, so that all others must be merged: the record does not
//!     contain earlier levels. (A record on which a node of the first release has voted may lack the mark that a table
//!     was altered.) The same holds for `register` tables, because the replica has lost its promises as well.
//!   - `quorum`, and `local-quorum` in the datacenter of this replica. What a read at a majority has returned is durable
//!     on a majority. If none of these replicas were merged, a later read could return an earlier state.
//!
//!   If datacenters do not count separately, this is a number: the greater of N - min(R, W) + 1 and N / 2 rounded up, and
//!   at most the number of other replicas.
//! - **Several replicas of a `register` table** may have lost their data. Each must still merge all others, but those that
//!   distrust their own data only show that they follow the record. The trusted ones must meet every majority.
//! - **With N = 1** there are no other replicas. Nobody knows what was lost, so such tables stay distrusted.
//! - **Fragments** have no other replica either. They are trusted once the record has a mark for their seat (see `marking`).
//! - **A record must name the loss.** Only merges count that began after this node had a record with its new
//!   incarnation. This record contains every table that had data before the loss; with an earlier one, both replicas
//!   might have left out a table. It also ends all rounds of `register` tables that rely on what this node had promised
//!   or accepted before the loss. The coordinators of other writes forget the acknowledgement of a node as soon as they
//!   lose the connection to it.
//! - **The floor comes first.** The others may have garbage-collected a deletion, so that their data does not show
//!   it. With a lower floor this replica would accept the deleted value from a late message. So a merge counts only
//!   if the peer's floor was not higher than this replica's. Otherwise the floor is raised first (`repair::settle`),
//!   and the two replicas are compared again.
//! - **After a power failure** with `durability = "periodic"`, only the writes since the last sync are lost, and the
//!   operator has accepted this risk. The replica counts once it has merged all others that can be reached, even if
//!   these distrust their own data. Together they must be a majority. So the cluster recovers by itself after all
//!   replicas have lost power. `register` tables, buckets and volumes are always synced, so a placement without other
//!   tables needs no merges. A key that is damaged at another replica can be rebuilt only once this one counts. So
//!   after a while, the merge of all other keys is enough.
//! - **If the others have lost the data as well**, an operator has to accept the loss ([`Recovery::accept_loss`]).
//! - **While members change** (see `membership`), four rules are added:
//!   - Only owners are refilled. The store also distrusts what a learner or a former owner holds, and must not trust it
//!     before the move says so ([`Recovery::expect_trust`]).
//!   - No merge counts after the owners of the virtual node have changed. Otherwise a replica might count that had
//!     merged the former owners only, while a present owner alone has an acknowledged write.
//!   - A joint configuration interrupts the refill. It lasts about a second.
//!   - A new table may give a seat to a node that distrusts the virtual node, for example to a former owner. The node has
//!     lost nothing of tables that were created after the last record in which it had no seat. So it needs no merges for
//!     them. Otherwise several such nodes would wait for each other.
//! - **While a table's N changes**, two more:
//!   - An owner that learns the table distrusts it without a loss, and only its step ends that.
//!   - The placement that the table is about to get stays distrusted wherever its present one does.
//!
//! The list of merges is kept in memory only: after a restart all others are merged again.

mod marking;
mod required_merges;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use quoit_ring::{
    ClusterRecord, ConfigurationNumber, ConflictPolicy, NodeId, Placement, TableId, VnodeIndex,
};
use quoit_storage::store::{Distrust, PlacementSet};

use self::marking::Marking;
pub(crate) use self::required_merges::RequiredMerges;
use super::anti_entropy::Merged;
use crate::shard::synced_tables::is_synced;
use crate::time::Instant;

/// Maximum number of virtual nodes that the store is asked to trust at a time.
const TRUST_MAX: usize = 256;
/// How long a replica waits after a power failure for another replica that cannot be reached or has damaged keys, in
/// milliseconds.
const UNREACHABLE_MS: u64 = 10_000;

/// The virtual nodes that are distrusted, and the replicas that were merged there.
#[derive(Debug, Default)]
pub(crate) struct Recovery {
    /// Since when this node has followed a record that names the loss. Merges that began earlier do not count.
    since: Option<Instant>,
    /// When the node started, if a power failure was the only loss.
    power_failed: Option<Instant>,
    /// When each other node was last reachable. Known only after a power failure.
    last_up: BTreeMap<NodeId, Instant>,
    distrusted: BTreeMap<VnodeIndex, Distrust>,
    merged: BTreeMap<VnodeIndex, BTreeSet<(Placement, NodeId)>>,
    /// The merges from replicas that distrust their own data, as far as they do not count like the others.
    merged_distrusted: BTreeMap<VnodeIndex, BTreeSet<(Placement, NodeId)>>,
    /// The merges that have left out damaged keys, each with the beginning of the first one.
    merged_damaged: BTreeMap<VnodeIndex, BTreeMap<(Placement, NodeId), Instant>>,
    /// The virtual nodes in which this node has got a seat since its start and its last loss. Each has the lowest id of
    /// the tables that the node cannot have served before.
    seated: BTreeMap<VnodeIndex, TableId>,
    accepted: BTreeSet<VnodeIndex>,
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
    /// The configuration number of each virtual node.
    configurations: Vec<ConfigurationNumber>,
    /// Virtual nodes of which this node is an owner.
    owned: BTreeSet<VnodeIndex>,
    /// Virtual nodes in a joint configuration.
    joint: BTreeSet<VnodeIndex>,
    /// The id that the next table gets. `None` if this node may have followed a later record before a loss.
    table_id_next: Option<TableId>,
    /// Virtual nodes in which this node learns a table whose N is raised, each with the table's placement.
    learned: BTreeMap<VnodeIndex, Placement>,
    /// The present placement of a rescaled table and its next one, while that is announced.
    announced: Option<(Placement, Placement)>,
}

impl Seats {
    fn of(record: &ClusterRecord, own: NodeId) -> Self {
        Self {
            configurations: record.configurations.clone(),
            owned: record.vnodes.all().filter(|vnode| record.has_seat(own, *vnode)).collect(),
            joint: record.vnodes.all().filter(|vnode| record.is_joint(*vnode)).collect(),
            table_id_next: None,
            learned: record.learned_placements(own).collect(),
            announced: record.announced_placement(),
        }
    }

    /// Whether a virtual node is distrusted only because this node learns a table there.
    fn is_only_learned(&self, vnode: VnodeIndex, distrust: Distrust) -> bool {
        self.learned.get(&vnode).is_some_and(|it| distrust == Distrust::Of((*it).into()))
    }

    /// The placements that stay distrusted after a refill: those in `left`, and those that a rescaling keeps distrusted.
    /// `None` if the store need not change its distrust, or cannot store that many placements.
    fn with_rescaled(
        &self,
        vnode: VnodeIndex,
        distrust: Distrust,
        left: PlacementSet,
    ) -> Option<PlacementSet> {
        let next = self.announced.filter(|(present, _)| left.contains(*present)).map(|it| it.1);
        let kept = self.learned.get(&vnode).copied().into_iter().chain(next);
        let left = kept.filter(|it| distrust.concerns(*it)).try_fold(left, PlacementSet::with)?;
        (distrust != Distrust::Of(left)).then_some(left)
    }

    fn is_refilled(&self, vnode: VnodeIndex) -> bool {
        self.owned.contains(&vnode) && !self.joint.contains(&vnode)
    }

    /// Whether a virtual node is trusted as it is if an operator accepts the loss. What a learner holds is not: there,
    /// the move goes on without the data of dead owners (`membership::learner`).
    fn accepts_loss(&self, vnode: VnodeIndex) -> bool {
        self.owned.contains(&vnode)
    }
}

/// This node's replica of a virtual node, for the tables with one N.
#[derive(Clone, Copy)]
struct Replica<'a> {
    record: &'a ClusterRecord,
    vnode: VnodeIndex,
    placement: Placement,
    own: NodeId,
}

impl Replica<'_> {
    fn others(self) -> impl Iterator<Item = NodeId> {
        self.record.primaries(self.vnode, self.placement).filter(move |node| *node != self.own)
    }

    fn has_only_synced_tables(self) -> bool {
        let mut tables = self.record.tables.iter().filter(|it| it.placement() == self.placement);
        tables.all(|it| {
            it.options.policy == ConflictPolicy::Register || is_synced(self.record, it.id)
        })
    }

    /// Whether a list has a merge of a peer into this replica.
    fn is_in(
        self,
        merges: &BTreeMap<VnodeIndex, BTreeSet<(Placement, NodeId)>>,
        peer: NodeId,
    ) -> bool {
        merges.get(&self.vnode).is_some_and(|it| it.contains(&(self.placement, peer)))
    }
}

impl Recovery {
    /// Begins a refill of these virtual nodes, for some or all of their tables. Earlier merges are forgotten.
    pub(crate) fn begin(&mut self, distrusted: impl Iterator<Item = (VnodeIndex, Distrust)>) {
        let distrusted: BTreeMap<VnodeIndex, Distrust> = distrusted.collect();
        let to_judge = distrusted.keys().copied().collect();
        let seats = self.seats.take().map(|seats| Seats { table_id_next: None, ..seats });
        self.marking.drawn.clear();
        let marking = std::mem::take(&mut self.marking);
        *self = Self { distrusted, to_judge, seats, marking, ..Self::default() };
    }

    /// The store distrusts these virtual nodes now, for all of their tables or for `only` one placement. Their merges are
    /// forgotten, and other virtual nodes stay as they are.
    pub(crate) fn add(&mut self, vnodes: &[VnodeIndex], only: Option<Placement>) {
        for vnode in vnodes {
            // A loss may have been found meanwhile, and the store has left such a virtual node as it was.
            if only.is_some() && self.distrusted.contains_key(vnode) {
                continue;
            }
            self.distrusted
                .insert(*vnode, only.map_or(Distrust::All, |it| Distrust::Of(it.into())));
            self.merged.remove(vnode);
            self.merged_distrusted.remove(vnode);
            self.merged_damaged.remove(vnode);
            self.accepted.remove(vnode);
            self.marking.drawn.remove(vnode);
            // The store was asked to trust the virtual node before it was asked to distrust it.
            self.trusting.remove(vnode);
            self.to_judge.insert(*vnode);
        }
    }

    /// The store was asked to trust a virtual node for all of its tables, because a learner has copied everything.
    /// [`Recovery::on_trusted`] handles the answer.
    pub(crate) fn expect_trust(&mut self, vnode: VnodeIndex) {
        self.trusting.insert(vnode, PlacementSet::EMPTY);
    }

    /// Follows the owners in a new record, or in the record with which the node starts.
    pub(crate) fn on_owners(&mut self, record: &ClusterRecord, own: NodeId) {
        let seats = Seats::of(record, own);
        self.seated.retain(|vnode, _| seats.owned.contains(vnode));
        if let Some(Seats { owned, table_id_next: Some(first), .. }) = &self.seats {
            self.seated.extend(seats.owned.difference(owned).map(|vnode| (*vnode, *first)));
        }
        let before = self.seats.take().map(|seats| seats.configurations).unwrap_or_default();
        let is_same = |vnode: &VnodeIndex| {
            before.get(vnode.0 as usize) == Some(&record.configuration(*vnode))
        };
        self.merged.retain(|vnode, _| is_same(vnode));
        self.merged_distrusted.retain(|vnode, _| is_same(vnode));
        self.merged_damaged.retain(|vnode, _| is_same(vnode));
        self.seats = Some(seats);
    }

    /// Notes that this node has served no other tables than those of the record in [`Recovery::on_owners`]. That holds if
    /// the record names the node's last loss. If the node finds a further loss, [`Recovery::begin`] takes this back.
    pub(crate) fn on_tables_known(&mut self, record: &ClusterRecord) {
        if let Some(seats) = &mut self.seats {
            seats.table_id_next = Some(record.table_id_next);
        }
    }

    /// Whether all tables with this N were created after the last record in which this node had no seat in a virtual node.
    fn has_only_new_tables(
        &self,
        record: &ClusterRecord,
        vnode: VnodeIndex,
        placement: Placement,
    ) -> bool {
        let mut tables = record.tables.iter().filter(|it| it.placement() == placement);
        self.seated.get(&vnode).is_some_and(|first| tables.all(|table| table.id >= *first))
    }

    /// A power failure was the only loss.
    pub(crate) fn on_power_failure(&mut self, now: Instant) {
        self.power_failed = Some(now);
    }

    /// Handles a new record. `is_new` is whether the record names the loss.
    pub(crate) fn on_record(&mut self, is_new: bool, now: Instant) {
        // The time of the first record that names the loss is kept. A later time would discard exchanges that are under
        // way.
        self.since = self.since.or(Some(now)).filter(|_| is_new);
    }

    /// Whether this node is being refilled: it distrusts a virtual node of which it is a replica.
    pub(crate) fn is_under_way(&self) -> bool {
        match &self.seats {
            Some(seats) => self.lost().any(|vnode| seats.owned.contains(&vnode)),
            None => !self.distrusted.is_empty(),
        }
    }

    /// Whether this node is being refilled for a placement, or has not stored the end of that yet. Virtual nodes without a seat
    /// are never refilled, and need not be: a learner distrusts all that it copies.
    pub(crate) fn is_refilling(&self, placement: Placement) -> bool {
        let is_owned = |vnode| self.seats.as_ref().is_none_or(|it| it.owned.contains(&vnode));
        self.distrusted().any(|(vnode, it)| {
            it.concerns(placement) && (is_owned(vnode) || self.is_trusting(vnode))
        })
    }

    /// Whether the store was asked to trust a virtual node, for some tables at least, and has not answered.
    pub(crate) fn is_trusting(&self, vnode: VnodeIndex) -> bool {
        self.trusting.contains_key(&vnode)
    }

    /// Whether a power failure is the only reason why this node distrusts virtual nodes that it owns.
    pub(crate) fn has_only_lost_power(&self) -> bool {
        self.power_failed.is_some()
    }

    /// The distrusted virtual nodes, ascending, without those in which this node only learns a table whose N is raised.
    pub(crate) fn lost(&self) -> impl Iterator<Item = VnodeIndex> {
        let is_lost = |(vnode, distrust): &(VnodeIndex, Distrust)| {
            self.seats.as_ref().is_none_or(|seats| !seats.is_only_learned(*vnode, *distrust))
        };
        self.distrusted().filter(is_lost).map(|(vnode, _)| vnode)
    }

    /// The virtual nodes that are distrusted, ascending, each with the tables for which it is.
    pub(crate) fn distrusted(&self) -> impl Iterator<Item = (VnodeIndex, Distrust)> {
        self.distrusted.iter().map(|(vnode, distrust)| (*vnode, *distrust))
    }

    /// Everything that a peer held of a virtual node is durable here.
    pub(crate) fn on_merged(&mut self, merged: &Merged) {
        let Merged { vnode, placement, peer, is_trusted, began, catches_up_to, .. } = *merged;
        let is_after_loss = self.since.is_some_and(|since| began > since);
        if !is_after_loss || !self.distrusted.contains_key(&vnode) {
            return;
        }
        if merged.lacks_damaged {
            // Such a merge never raises the floor, so it must count under a lower one. That is safe after a power
            // failure: all deletions below the peer's floor were durable here.
            self.merged_damaged.entry(vnode).or_default().entry((placement, peer)).or_insert(began);
        } else if catches_up_to.is_none() {
            // Only a merge with a peer whose floor was not higher counts. Otherwise a late message could still bring
            // back a value that the peer has deleted and garbage-collected (invariant 14).
            let merges = match is_trusted || self.power_failed.is_some() {
                true => &mut self.merged,
                false => &mut self.merged_distrusted,
            };
            merges.entry(vnode).or_default().insert((placement, peer));
        }
        self.to_judge.insert(vnode);
    }

    /// The tables for which a virtual node is distrusted; `None` if there are none.
    pub(crate) fn distrust(&self, vnode: VnodeIndex) -> Option<Distrust> {
        self.distrusted.get(&vnode).copied()
    }

    /// Decides about all virtual nodes again, because the tables may have changed or the store has failed.
    pub(crate) fn judge_all(&mut self) {
        self.to_judge = self.distrusted.keys().copied().collect();
    }

    /// Accepts that nobody has more than this replica: one virtual node, or all of them, will be trusted. Returns how
    /// many these are.
    pub(crate) fn accept_loss(&mut self, vnode: Option<VnodeIndex>) -> usize {
        let is_accepted = |it: &VnodeIndex| {
            vnode.is_none_or(|vnode| vnode == *it)
                && self.seats.as_ref().is_none_or(|seats| seats.accepts_loss(*it))
        };
        let accepted: Vec<VnodeIndex> = self.lost().filter(is_accepted).collect();
        self.to_judge.extend(&accepted);
        self.accepted.extend(&accepted);
        accepted.len()
    }

    /// The virtual nodes that have merged enough to be trusted, each with the placements that stay distrusted.
    pub(crate) fn due(
        &mut self,
        record: Option<&ClusterRecord>,
        own: NodeId,
        now: Instant,
        is_up: impl Fn(NodeId) -> bool,
    ) -> Vec<(VnodeIndex, PlacementSet)> {
        if self.to_judge.is_empty() {
            return Vec::new();
        }
        if let Some(record) = record.filter(|_| self.power_failed.is_some()) {
            let up = record.members.iter().map(|member| member.id).filter(|peer| is_up(*peer));
            self.last_up.extend(up.map(|peer| (peer, now)));
        }
        let required = record.filter(|_| self.since.is_some()).map(|record| {
            (record, RequiredMerges::of(record), RequiredMerges::after_all_comparisons(record))
        });
        let room = TRUST_MAX.saturating_sub(self.trusting.len());
        let judge = |vnode: &VnodeIndex| {
            let distrust =
                self.distrusted.get(vnode).filter(|_| !self.trusting.contains_key(vnode))?;
            let seats = self.seats.as_ref();
            let with_rescaled = |left| match seats {
                Some(seats) => Some((*vnode, seats.with_rescaled(*vnode, *distrust, left)?)),
                None => Some((*vnode, left)),
            };
            if self.accepted.contains(vnode) && seats.is_none_or(|it| it.accepts_loss(*vnode)) {
                return with_rescaled(PlacementSet::EMPTY);
            }
            if seats.is_some_and(|it| !it.is_refilled(*vnode)) {
                return None;
            }
            let (record, required, after_all) = required.as_ref()?;
            let is_met = |placement: Placement| {
                if record.seat_of_placement(placement).is_some() {
                    return self.power_failed.is_some() || self.marking.is_done(*vnode);
                }
                let replica = Replica { record, vnode: *vnode, placement, own };
                self.has_only_new_tables(record, *vnode, placement)
                    || match self.power_failed {
                        Some(_) if replica.has_only_synced_tables() => true,
                        Some(started) => self.has_merged_reachable(replica, started, now),
                        None => self.has_merged_enough(replica, required, after_all),
                    }
            };
            with_rescaled(required.still_distrusted(record, *vnode, own, *distrust, is_met)?)
        };
        let due: Vec<(VnodeIndex, PlacementSet)> =
            self.to_judge.iter().filter_map(judge).take(room).collect();
        self.trusting.extend(due.iter().copied());
        // With `room` results there may be more: only what was asked of the store is taken off the list.
        if due.len() < room {
            self.to_judge.clear();
        } else {
            self.to_judge.retain(|vnode| !self.trusting.contains_key(vnode));
        }
        due
    }

    /// Whether enough other replicas were merged after a loss. `after_all` is enough once all of them were compared.
    fn has_merged_enough(
        &self,
        replica: Replica<'_>,
        required: &RequiredMerges,
        after_all: &RequiredMerges,
    ) -> bool {
        let Replica { record, vnode, placement, own } = replica;
        let is_merged = |peer, _| replica.is_in(&self.merged, peer);
        let is_compared = |peer| {
            replica.is_in(&self.merged, peer) || replica.is_in(&self.merged_distrusted, peer)
        };
        let rule = if replica.others().all(is_compared) { after_all } else { required };
        rule.is_met(record, vnode, placement, own, Some(own), is_merged)
    }

    /// Whether every replica was merged that is reachable, or was a moment ago, and whether these are a majority with this
    /// one. That is enough after a power failure. `started` is the start of this node.
    fn has_merged_reachable(&self, replica: Replica<'_>, started: Instant, now: Instant) -> bool {
        let is_awaited = |peer: NodeId| {
            let seen = self.last_up.get(&peer).copied().unwrap_or(started);
            now.ms_since(seen) < UNREACHABLE_MS
        };
        // Rebuilds of the keys that were left out get some time first.
        let stays_damaged = |peer: NodeId| {
            let merges = self.merged_damaged.get(&replica.vnode);
            let first = merges.and_then(|merges| merges.get(&(replica.placement, peer)));
            first.is_some_and(|first| now.ms_since(*first) >= UNREACHABLE_MS)
        };
        let (merged, left): (Vec<_>, Vec<_>) = replica
            .others()
            .partition(|peer| replica.is_in(&self.merged, *peer) || stays_damaged(*peer));
        let count = replica.record.replica_count(replica.vnode, replica.placement);
        // Half of the replicas, rounded down, are a majority together with this one.
        merged.len() >= count / 2 && !left.into_iter().any(is_awaited)
    }

    /// The store has answered a request to trust a virtual node. If it could not save that, [`Recovery::judge_all`]
    /// repeats the request.
    pub(crate) fn on_trusted(&mut self, vnode: VnodeIndex, is_durable: bool) {
        let Some(left) = self.trusting.remove(&vnode).filter(|_| is_durable) else { return };
        if left.is_empty() {
            self.distrusted.remove(&vnode);
            self.merged.remove(&vnode);
            self.merged_distrusted.remove(&vnode);
            self.merged_damaged.remove(&vnode);
            self.accepted.remove(&vnode);
        } else {
            self.distrusted.insert(vnode, Distrust::Of(left));
        }
    }
}
