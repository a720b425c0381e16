//! Checks that the learner of a move has all data when it begins to count as a replica. Clients notice a
//! mistake here only if they happen to read a key that the learner lacks, or that was deleted.
//!
//! A learner is like a replica that has lost its data of one virtual node (invariant 18):
//! 1. When a joint configuration begins, the learner's store distrusts the virtual node. What it has
//!    from an earlier ownership, or from an abandoned move, may be outdated.
//! 2. When the learner trusts its copy, it knows every write that was acknowledged before the joint
//!    configuration and that the source had. If the source is dead, it knows what all others had.
//! 3. When the learner gets the seat, its store trusts the virtual node.
//!
//! When the learner trusts its copy, its floor must have reached the one of the source. Otherwise it
//! would take back what the source has deleted and garbage-collected (invariant 14).
//!
//! Afterwards W of the present owners must have each acknowledged write (invariant 10).
//!
//! Runs that expect loss, and learners that have lost data, are not judged. After any disk has lost or
//! damaged data, nobody looks for single writes: an owner may have learned from this disk.

use quoit_ring::layout::RunningMove;
use quoit_ring::{HybridTime, NodeId, TableId, VnodeIndex};
use quoit_simulated_cluster::{SimulatedCluster, index_of};
use quoit_storage::version::{SiblingSet, Version};

use super::World;
use super::floors::{ReplicaSets, must_know, set_of, value_of};
use super::history::History;
use crate::invariants::{knows_version, lists};

/// A joint configuration, and what the owners had when it began.
pub(super) struct Joint {
    pub(super) since_us: u64,
    /// Since when all owners have followed the joint configuration; `None` before that.
    pub(super) followed_us: Option<u64>,
    /// Whether the source was alive, so that its data alone was needed.
    had_source: bool,
    /// The floor of the source; 0 if it was down or to be removed.
    source_floor: HybridTime,
    /// The tables that used the seat. Later ones have nothing below the floor.
    tables: Vec<TableId>,
    /// The sets that the learner must merge, by key.
    needed: Vec<ReplicaSets>,
}

impl World {
    /// Handles the begin of a joint configuration.
    pub(super) fn on_entered(&mut self, cluster: &SimulatedCluster, it: &RunningMove) {
        if let Some(is_trusted) = self.trusts(cluster, it.learner, it.vnode) {
            self.checks.losses.verdict.expect(!is_trusted, || {
                format!("{} begins to learn {} with old data that it trusts", it.learner, it.vnode)
            });
        }
        let source = self.living_source(it);
        let had_source = source.is_some();
        let source = source.and_then(|node| cluster.machines[index_of(node)].process.as_ref());
        let source_floor =
            source.map(|process| process.of_vnode(it.vnode).worker.reader.floor(it.vnode));
        let joint = Joint {
            since_us: cluster.time_us(),
            followed_us: None,
            had_source,
            source_floor: source_floor.unwrap_or_default(),
            tables: self.tables_at_seat(it).collect(),
            needed: self.sets_to_learn(cluster, it),
        };
        self.moments.joint.insert((it.vnode, it.configuration), joint);
    }

    /// The tables of the newest record that use the seat of a move.
    fn tables_at_seat(&self, it: &RunningMove) -> impl Iterator<Item = TableId> {
        self.record.iter().flat_map(move |record| {
            let tables = record.tables.iter();
            tables
                .filter(move |table| record.uses_seat(it, table.placement()))
                .map(|table| table.id)
        })
    }

    /// The sets of the source, or of all owners if there is no living source.
    fn sets_to_learn(&self, cluster: &SimulatedCluster, it: &RunningMove) -> Vec<ReplicaSets> {
        let Some(record) = self.record.as_ref().filter(|_| !self.expects_loss()) else {
            return Vec::new();
        };
        let source = self.living_source(it);
        let runs = |node: &NodeId| cluster.machines[index_of(*node)].process.is_some();
        let mut owners = record.primaries(it.vnode, u8::MAX).filter(runs);
        let may_have_all = |node: &NodeId| match source {
            Some(source) => *node == source,
            None => Some(*node) != it.source,
        };
        let Some(owner) = owners.find(may_have_all) else {
            return Vec::new();
        };
        let mut sets = self.replica_sets_of(cluster, index_of(owner), |vnode| vnode == it.vnode);
        sets.retain(|held| record.uses_seat(it, self.tables.placement(held.table_key.0)));
        if source.is_some() {
            sets.iter_mut().for_each(|held| held.all = held.own.take().into_iter().collect());
        }
        sets
    }

    /// Checks a move whose learner trusts its copy in the joint configuration.
    pub(super) fn check_completed(&mut self, cluster: &SimulatedCluster, it: &RunningMove) {
        let has_source = self.living_source(it).is_some();
        let is_judged = self.trusts(cluster, it.learner, it.vnode).is_some();
        let Some(joint) = self.moments.joint.get(&(it.vnode, it.configuration)) else { return };
        let learner = index_of(it.learner);
        let Some(process) = cluster.machines[learner].process.as_ref().filter(|_| is_judged) else {
            return;
        };
        let (floor, source_floor) =
            (process.of_vnode(it.vnode).worker.reader.floor(it.vnode), joint.source_floor);
        // Without a living source, other owners have completed the copy. Without a table, there is nothing to copy.
        let has_data = self.tables_at_seat(it).any(|table| joint.tables.contains(&table));
        self.checks.floors.verdict.expect(
            !has_source || !has_data || floor >= source_floor,
            || {
                let (learner, vnode) = (it.learner, it.vnode);
                format!("{learner} trusts {vnode} with the floor {floor}, not {source_floor}")
            },
        );
        // If the removal of the source was cancelled since, the learner needs only what the source had then. Nobody knows
        // what that was.
        let is_source_back = has_source && !joint.had_source;
        if !self.is_all_data_intact() || is_source_back {
            return;
        }
        let datacenter = self.schedule.datacenters.as_ref().map(|it| it.of(learner));
        for held in joint.needed.iter().filter(|it| !self.tables.is_dropped(it.table_key.0)) {
            // With fallbacks, a single owner may have an acknowledged write. Only a source hands over all that it has.
            if !has_source && self.tables.plan(held.table_key.0).sloppy {
                continue;
            }
            let Some(own) = self.set_at(cluster, learner, held.table_key) else { continue };
            let was_required = |version: &Version| {
                must_know(
                    &self.ledger,
                    (&own, datacenter),
                    (held.table_key, version),
                    joint.since_us,
                )
            };
            for other in &held.all {
                let sets = (&own, other);
                self.checks.losses.on_trusted(learner, held.policy, floor, sets, was_required);
            }
        }
    }

    /// The source of a move, unless it is to be removed.
    fn living_source(&self, it: &RunningMove) -> Option<NodeId> {
        let is_dead = |node: NodeId| self.record.as_ref().is_some_and(|it| it.is_dead(node));
        it.source.filter(|source| !is_dead(*source))
    }

    /// What a node holds of a key, whether it is an owner or not; `None` if that cannot be read.
    fn set_at(
        &self,
        cluster: &SimulatedCluster,
        node: usize,
        (table, key): (u32, u32),
    ) -> Option<SiblingSet> {
        let key = self.stored_key(table, key)?;
        let reader = cluster.machines[node].process.as_ref()?.reader(key.token());
        let reader = reader.for_placement(self.tables.placement(table));
        set_of(&reader.read(&key))
    }

    /// Checks a move whose learner has got the seat.
    pub(super) fn check_finished(&mut self, cluster: &SimulatedCluster, it: &RunningMove) {
        let Some(is_trusted) = self.trusts(cluster, it.learner, it.vnode) else { return };
        self.checks.losses.verdict.expect(is_trusted, || {
            format!("{} gets a seat of {} without all data", it.learner, it.vnode)
        });
        // The numbers of the plan say nothing about several datacenters.
        if self.is_all_data_intact() && self.schedule.datacenters.is_none() {
            self.check_acknowledged(cluster, it);
        }
    }

    /// Checks that W owners have each acknowledged write of a virtual node. Owners that cannot tell
    /// count as having it.
    fn check_acknowledged(&mut self, cluster: &SimulatedCluster, it: &RunningMove) {
        for held in self.replica_sets_of(cluster, index_of(it.learner), |vnode| vnode == it.vnode) {
            let plan = self.tables.plan(held.table_key.0);
            let record = self.record.as_ref().expect("a seat has moved");
            let replicas = record.replica_count(it.vnode, self.tables.placement(held.table_key.0));
            let is_rescaled = self.tables.is_rescaled(held.table_key.0);
            let required = if is_rescaled { replicas as u8 / 2 + 1 } else { plan.write };
            let silent = replicas - held.all.len();
            if plan.sloppy {
                continue;
            }
            for version in held.all.iter().flat_map(SiblingSet::versions) {
                let is_acknowledged = version.collectible_from().is_none()
                    && value_of(version).is_some_and(|value| {
                        self.ledger.requires(held.table_key, value)
                            && self.ledger.is_acknowledged_as(value, version.dot)
                    });
                if !is_acknowledged {
                    continue;
                }
                let has = |set: &&SiblingSet| knows_version(set, version, held.policy);
                let found = held.all.iter().filter(has).count() + silent;
                lists::check(&mut self.checks.lists, (found, required), || {
                    format!("{:?} of {:?}, after {it:?}", version.dot, held.table_key)
                });
            }
        }
    }

    /// Whether the store of a node trusts a virtual node for all tables. `None` if that says nothing
    /// about moves, because the node is down, or has lost data.
    fn trusts(&self, cluster: &SimulatedCluster, node: NodeId, vnode: VnodeIndex) -> Option<bool> {
        if self.histories[index_of(node)].has_lost_data() || self.expects_loss() {
            return None;
        }
        let mut distrusted = cluster.machines[index_of(node)].process.as_ref()?.distrusted();
        Some(distrusted.all(|(it, _)| it != vnode))
    }

    fn is_all_data_intact(&self) -> bool {
        !self.histories.iter().any(History::has_lost_data)
    }
}
