//! A settle round: one time that is being settled, and the progress of each virtual node.
//!
//! A round continues under new versions of the cluster record, unless they change owners or name a replica that has
//! lost its data. New versions may change which **kinds** of tables exist (see [`TableKind`]). Each kind is gathered
//! and scattered separately, and a virtual node is settled once that is done for all kinds in the record in force.
//! - A new kind begins with nothing gathered, and its replicas have to promise too.
//! - A kind without tables is not waited for. What was gathered of it stays valid: every node that can create dots
//!   for it had promised before, so a later table of this kind has no dot at or before the round's time.
//!
//! **While members join and leave**, there may be a new version every second. Then a round continues without the virtual
//! nodes whose owners change. The next round settles these, but no round has a virtual node in a joint configuration:
//! its floor would rise without the learner.

use std::collections::{BTreeMap, BTreeSet};

use quoit_ring::{
    ClusterRecord, ConfigurationNumber, Epoch, HybridTime, NodeId, Placement, ShardId, TableId,
    VnodeIndex,
};

use crate::repair::anti_entropy::Merged;
use crate::time::Instant;

/// Tables that are settled together, because the same nodes hold them and create dots for them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct TableKind {
    placement: Placement,
    /// Whether the tables use sloppy quorums: then any member may accept a write in place of a primary.
    is_sloppy: bool,
}

/// A settle round of the virtual nodes that this node leads.
pub(super) struct Round {
    /// The version of the record that the round follows.
    pub(super) epoch: Epoch,
    /// The configuration number of each virtual node. A new number means new owners. Then the round continues without
    /// the virtual node.
    configurations: Vec<ConfigurationNumber>,
    /// The incarnations of the replicas. A new one means that the replica has lost its data, and with it its promise.
    /// Then the round ends.
    incarnations: Vec<(NodeId, u64)>,
    pub(super) until: HybridTime,
    pub(super) began: Instant,
    pub(super) ask_at: Instant,
    shard: ShardId,
    /// The kinds of tables in the record.
    kinds: BTreeSet<TableKind>,
    pub(super) promises: Promises,
    /// The virtual nodes that are not settled yet, with the progress of each kind of table.
    vnodes: BTreeMap<VnodeIndex, BTreeMap<TableKind, Progress>>,
}

/// The promises of a round. Each has the time at which it arrived.
pub(super) struct Promises {
    /// This node, the leader of the round.
    own: NodeId,
    members: BTreeSet<NodeId>,
    /// The members that may accept writes of sloppy tables. Those without virtual nodes may not.
    fallbacks: BTreeSet<NodeId>,
    /// The nodes that have to promise.
    wanted: BTreeSet<NodeId>,
    given: BTreeMap<NodeId, Instant>,
    /// Whether any table uses sloppy quorums.
    is_sloppy: bool,
    /// When each node had handed over its stand-ins.
    cleared: BTreeMap<NodeId, Instant>,
}

/// The progress of one virtual node, for one kind of table.
struct Progress {
    /// The other replicas.
    others: BTreeSet<NodeId>,
    gathered: BTreeSet<NodeId>,
    gathered_at: Option<Instant>,
    scattered: BTreeSet<NodeId>,
}

impl Round {
    /// Begins a round; `None` if this node leads no virtual node, or if there are no tables.
    pub(super) fn begin(
        record: &ClusterRecord,
        (own, shard): (NodeId, ShardId),
        until: HybridTime,
        now: Instant,
    ) -> Option<Self> {
        let is_led =
            |vnode: &VnodeIndex| leader(record, *vnode) == Some(own) && !record.is_joint(*vnode);
        let led = shard.vnodes(record.vnodes).filter(is_led);
        let mut round = Self {
            epoch: record.epoch,
            configurations: record.configurations.clone(),
            shard,
            incarnations: record.incarnations_of(shard),
            until,
            began: now,
            ask_at: now,
            kinds: BTreeSet::new(),
            promises: Promises {
                own,
                members: BTreeSet::new(),
                fallbacks: BTreeSet::new(),
                wanted: BTreeSet::new(),
                given: BTreeMap::new(),
                is_sloppy: false,
                cleared: BTreeMap::new(),
            },
            vnodes: led.map(|vnode| (vnode, BTreeMap::new())).collect(),
        };
        round.promises.follow_members(record);
        round.follow_tables(record);
        (!round.vnodes.is_empty() && !round.kinds.is_empty()).then_some(round)
    }

    /// Follows the record in force, without the virtual nodes whose owners have changed. Returns whether the round can continue.
    pub(super) fn follow(&mut self, record: &ClusterRecord, now: Instant) -> bool {
        if record.epoch == self.epoch {
            return true;
        }
        if record.incarnations_of(self.shard) != self.incarnations {
            return false;
        }
        self.epoch = record.epoch;
        let before = &self.configurations;
        self.vnodes
            .retain(|vnode, _| before.get(vnode.0 as usize) == Some(&record.configuration(*vnode)));
        let asked = self.promises.wanted.clone();
        self.promises.follow_members(record);
        self.follow_tables(record);
        // Ask at once only if other nodes have to promise too, because there may be a new version every second.
        if !self.promises.wanted.is_subset(&asked) {
            self.ask_at = now;
        }
        !self.kinds.is_empty()
    }

    fn follow_tables(&mut self, record: &ClusterRecord) {
        self.kinds = kinds_of(record).into_keys().collect();
        self.promises.is_sloppy = self.kinds.iter().any(|kind| kind.is_sloppy);
        self.promises.wanted = BTreeSet::from([self.promises.own]);
        if self.promises.is_sloppy {
            self.promises.wanted.extend(&self.promises.fallbacks);
        }
        for (vnode, progress) in &mut self.vnodes {
            for kind in &self.kinds {
                let progress = progress.entry(*kind).or_insert_with(|| {
                    let replicas = record.primaries(*vnode, kind.placement);
                    let mut progress =
                        Progress::new(replicas.filter(|node| *node != self.promises.own).collect());
                    // The only replica of fragments has nothing to exchange, so its promise is enough.
                    if record.seat_of_placement(kind.placement).is_some() {
                        progress.scattered.clone_from(&progress.others);
                    }
                    progress
                });
                self.promises.wanted.extend(&progress.others);
            }
        }
    }

    /// Whether all virtual nodes are settled.
    pub(super) fn is_over(&self) -> bool {
        self.vnodes.is_empty()
    }

    /// Everything that a peer held of a virtual node is durable here. That counts if the exchange began after all
    /// promises.
    pub(super) fn on_merged(&mut self, merged: &Merged, now: Instant) {
        for (kind, progress) in self.vnodes.get_mut(&merged.vnode).into_iter().flatten() {
            // An exchange that began before the last promise may have missed a dot that a replica created just before
            // it promised.
            if kind.placement == merged.placement
                && let Some(promised_at) = self.promises.last_promise(*kind, &progress.others)
                && merged.began > promised_at
            {
                progress.on_merged(merged, now);
            }
        }
    }

    /// Removes and returns the virtual nodes that are settled.
    pub(super) fn take_settled(&mut self) -> Vec<VnodeIndex> {
        let is_settled = |progress: &BTreeMap<TableKind, Progress>| {
            self.kinds.iter().all(|kind| {
                progress.get(kind).is_some_and(|it| {
                    // With N = 1 there is nothing to scatter, so only the test of the promises keeps the round from
                    // ending at once.
                    it.is_scattered() && self.promises.last_promise(*kind, &it.others).is_some()
                })
            })
        };
        let settled = self.vnodes.iter().filter(|(_, progress)| is_settled(progress));
        let settled: Vec<VnodeIndex> = settled.map(|(vnode, _)| *vnode).collect();
        settled.iter().for_each(|vnode| drop(self.vnodes.remove(vnode)));
        settled
    }
}

impl Promises {
    fn follow_members(&mut self, record: &ClusterRecord) {
        self.members = record.members.iter().map(|member| member.id).collect();
        self.fallbacks = owners(record);
    }

    /// The nodes that have not promised yet. If all have, those that have not handed over their stand-ins, and
    /// `true`.
    pub(super) fn missing(&self) -> (Vec<NodeId>, bool) {
        let missing = |wanted: &BTreeSet<NodeId>, given: &BTreeMap<NodeId, Instant>| {
            wanted.iter().copied().filter(|node| !given.contains_key(node)).collect::<Vec<_>>()
        };
        let promises = missing(&self.wanted, &self.given);
        // A node that has not promised may still create dots up to the round's time, and leave them with any fallback.
        // So the delivery of stand-ins is asked for only after all promises.
        if promises.is_empty() && self.is_sloppy {
            return (missing(&self.members, &self.cleared), true);
        }
        (promises, false)
    }

    /// Adds a node's promise, or with `is_clear` that it has handed over its stand-ins.
    pub(super) fn add(&mut self, node: NodeId, is_clear: bool, now: Instant) {
        let given = if is_clear { &mut self.cleared } else { &mut self.given };
        // The first answer counts. With the time of a repeated answer, exchanges that began in between would not count.
        given.entry(node).or_insert(now);
    }

    /// Whether a node has promised, or has to.
    pub(super) fn concerns(&self, node: NodeId) -> bool {
        self.wanted.contains(&node) || self.given.contains_key(&node)
    }

    /// When the last promise arrived that concerns this kind of table, from this node and the other replicas; `None`
    /// if one is missing.
    fn last_promise(&self, kind: TableKind, others: &BTreeSet<NodeId>) -> Option<Instant> {
        let mut last = *self.given.get(&self.own)?;
        for node in others {
            last = last.max(*self.given.get(node)?);
        }
        // A stand-in reaches a primary when it is handed over, so it is gathered only by later exchanges. A kind
        // outlives its last table in the progress of a round, and then nobody is asked to hand over.
        if kind.is_sloppy && self.is_sloppy {
            for node in &self.fallbacks {
                last = last.max(*self.given.get(node)?);
            }
            for node in &self.members {
                last = last.max(*self.cleared.get(node)?);
            }
        }
        Some(last)
    }
}

impl Progress {
    fn new(others: BTreeSet<NodeId>) -> Self {
        let (gathered, scattered) = (BTreeSet::new(), BTreeSet::new());
        Self { others, gathered, gathered_at: None, scattered }
    }

    /// Everything that another replica held is durable here. The exchange began after all promises.
    fn on_merged(&mut self, merged: &Merged, now: Instant) {
        if !self.others.contains(&merged.peer) {
            return;
        }
        match self.gathered_at {
            None => {
                self.gathered.insert(merged.peer);
                if self.gathered.len() == self.others.len() {
                    self.gathered_at = Some(now);
                }
            }
            // An exchange that began earlier may have compared this peer before everything was gathered here.
            Some(gathered_at) if merged.began > gathered_at && merged.is_scattered => {
                self.scattered.insert(merged.peer);
            }
            Some(_) => {}
        }
    }

    fn is_scattered(&self) -> bool {
        self.scattered.len() == self.others.len()
    }
}

/// The kinds of tables in the record in force, and since when they have existed.
#[derive(Default)]
pub(super) struct KnownKinds {
    epoch: Epoch,
    tables: BTreeMap<TableKind, BTreeSet<TableId>>,
    /// All of these kinds have existed in every version of the record since this one. So a leader that follows this
    /// or a later version has settled all of these kinds.
    pub(super) since: Epoch,
}

impl KnownKinds {
    /// Follows the record in force.
    pub(super) fn follow(&mut self, record: &ClusterRecord) {
        if record.epoch == self.epoch {
            return;
        }
        let tables = kinds_of(record);
        // This node may have missed versions. Only a table that exists before and after proves that its kind has
        // existed all the time.
        let has_lasted = |(kind, tables): (&TableKind, &BTreeSet<TableId>)| {
            self.tables.get(kind).is_some_and(|before| !before.is_disjoint(tables))
        };
        if !tables.iter().all(has_lasted) {
            self.since = record.epoch;
        }
        (self.epoch, self.tables) = (record.epoch, tables);
    }
}

fn kinds_of(record: &ClusterRecord) -> BTreeMap<TableKind, BTreeSet<TableId>> {
    let mut kinds: BTreeMap<TableKind, BTreeSet<TableId>> = BTreeMap::new();
    for table in &record.tables {
        let (placement, is_sloppy) = (table.placement(), table.options.sloppy);
        kinds.entry(TableKind { placement, is_sloppy }).or_default().insert(table.id);
    }
    kinds
}

/// The node that leads the settle rounds of a virtual node: its first primary.
pub(super) fn leader(record: &ClusterRecord, vnode: VnodeIndex) -> Option<NodeId> {
    record.primaries(vnode, 1).next()
}

/// The members that own any virtual node.
pub(crate) fn owners(record: &ClusterRecord) -> BTreeSet<NodeId> {
    let indexes: BTreeSet<u16> = record.owners.iter().flatten().copied().collect();
    indexes.into_iter().map(|index| record.members[usize::from(index)].id).collect()
}

#[cfg(test)]
mod tests;
