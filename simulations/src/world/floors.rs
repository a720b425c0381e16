//! Observes replicas for the checkers of invariants 14, 18 and 27: when a floor is raised, and when a
//! replica that had lost data counts again.

use std::collections::BTreeSet;

use quoit_ring::{ClusterRecord, ConflictPolicy, Table, VnodeIndex};
use quoit_simulated_cluster::{At, Process, SimulatedCluster, index_of, node_id};
use quoit_storage::codec;
use quoit_storage::layout::vnode_range;
use quoit_storage::store::{Found, PageRange, PageRow};
use quoit_storage::version::{Content, SiblingSet, Version};

use super::World;
use crate::ledger::Ledger;

impl World {
    /// Checks the floors that a node has just raised.
    pub(super) fn check_floors(&mut self, cluster: &SimulatedCluster, at: At) {
        let (node, reader) = (at.node, &cluster.shard(at).worker.reader);
        let before = &mut self.histories[node].floors;
        let mut raised = BTreeSet::new();
        for vnode in at.shard.vnodes(self.genesis.vnodes) {
            let floor = reader.floor(vnode);
            if floor > before.get(&vnode).copied().unwrap_or_default() {
                before.insert(vnode, floor);
                raised.insert(vnode);
                self.floor_max = self.floor_max.max(floor);
            }
        }
        if raised.is_empty() {
            return;
        }
        for held in self.replica_sets_of(cluster, node, |vnode| raised.contains(&vnode)) {
            let Some(own) = &held.own else { continue };
            let is_required = |version: &Version| {
                value_of(version).is_some_and(|it| self.ledger.requires(held.table_key, it))
            };
            for other in &held.all {
                let (floor, sets) = (reader.floor(held.vnode), (own, other));
                self.checks.floors.on_raised(node, floor, held.policy, sets, is_required);
            }
        }
    }

    /// Checks a virtual node that counts again after a loss: the node must know everything that was
    /// acknowledged before the loss and that other replicas hold.
    pub(super) fn check_trusted(&mut self, cluster: &SimulatedCluster, at: At, vnode: VnodeIndex) {
        let node = at.node;
        let (history, machine) = (&self.histories[node], &cluster.machines[node]);
        let (Some(lost_data_us), Some(process)) = (history.lost_data_us, &machine.process) else {
            return;
        };
        // Only some shards of the machine may have lost their disk.
        let lost_synced_us = history.lost_synced_us.filter(|_| history.was_replaced.get(at.shard));
        let floor = process.of_vnode(vnode).worker.reader.floor(vnode);
        let datacenter = self.schedule.datacenters.as_ref().map(|it| it.of(node));
        let next_table = history.next_table_at_power_failure;
        for held in self.replica_sets_of(cluster, node, |it| it == vnode) {
            // The refill is separate for each N, so tables with another N may not count yet.
            let Some(own) = held.own else { continue };
            let is_newer = next_table.is_some() && self.tables.get(held.table_key.0) >= next_table;
            let lost_data_us = match (held.policy, lost_synced_us) {
                // After a power failure, such a replica only lags, as after any restart.
                (ConflictPolicy::Register, None) => continue,
                // It has lost nothing of a table that it did not know then.
                (_, None) if is_newer => continue,
                (ConflictPolicy::Register, Some(lost_synced_us)) => {
                    self.check_followers(cluster, at, held.table_key);
                    lost_synced_us
                }
                (ConflictPolicy::Latest | ConflictPolicy::Siblings, _) => lost_data_us,
            };
            let was_required = |version: &Version| {
                must_know(&self.ledger, (&own, datacenter), (held.table_key, version), lost_data_us)
            };
            for other in &held.all {
                let sets = (&own, other);
                self.checks.losses.on_trusted(node, held.policy, floor, sets, was_required);
            }
        }
    }

    /// Checks the versions of the record that the other replicas of a key follow, when `at` counts for it again.
    fn check_followers(&mut self, cluster: &SimulatedCluster, at: At, (table, key): (u32, u32)) {
        let token = self.stored_key(table, key).expect("the cluster has a record").token();
        for (other, found) in self.found(cluster, table, key) {
            let other = index_of(other);
            let process =
                cluster.machines[other].process.as_ref().expect("it has returned its set");
            let core = &process.of(token).core;
            if other != at.node && found != Found::Unreadable && core.record().is_some() {
                self.checks.promises.on_trusted(at, other, core.epoch());
            }
        }
    }

    /// The sets of all replicas, for the keys of some virtual nodes that `node` replicates. Tables
    /// in which a later write may lose, or that a loss may have harmed, are left out: there a missing write proves nothing.
    pub(super) fn replica_sets_of(
        &self,
        cluster: &SimulatedCluster,
        node: usize,
        is_wanted: impl Fn(VnodeIndex) -> bool,
    ) -> Vec<ReplicaSets> {
        let mut held = Vec::new();
        for (table, key) in self.ledger.keys() {
            let plan = self.tables.plan(table);
            if self.tables.is_dropped(table)
                || self.ledger.may_have_lost(table)
                || !plan.orders_writes()
            {
                continue;
            }
            let Some(stored) = self.stored_key(table, key) else { continue };
            let vnode = self.genesis.vnodes.vnode_of(stored.token());
            if !is_wanted(vnode) {
                continue;
            }
            let found = self.found(cluster, table, key);
            if let Some((_, own)) = found.iter().find(|(id, _)| id.0 as usize == node + 1) {
                let all = found.iter().filter_map(|(_, found)| set_of(found)).collect();
                let (own, policy) = (set_of(own), plan.policy);
                held.push(ReplicaSets { table_key: (table, key), vnode, policy, own, all });
            }
        }
        held
    }
}

/// The sets that the replicas of one key hold.
pub(super) struct ReplicaSets {
    pub(super) table_key: (u32, u32),
    vnode: VnodeIndex,
    pub(super) policy: ConflictPolicy,
    /// The set of the replica that is checked; `None` if the replica does not count for this key.
    pub(super) own: Option<SiblingSet>,
    /// The sets of all replicas that count for this key.
    pub(super) all: Vec<SiblingSet>,
}

/// Whether a replica with the set `own`, in a datacenter, must know a version of another replica, because the version was
/// acknowledged before a time.
pub(super) fn must_know(
    ledger: &Ledger,
    (own, datacenter): (&SiblingSet, Option<u32>),
    (table_key, version): ((u32, u32), &Version),
    before_us: u64,
) -> bool {
    value_of(version).is_some_and(|value| {
        ledger.requires_from_before(table_key, value, before_us)
            && ledger.is_acknowledged_as(value, version.dot)
            && !ledger.is_reached_by(value, own.ballot())
            && datacenter.is_none_or(|own| ledger.concerns(value, own))
    })
}

/// The set that a store has returned for a key; `None` if the store cannot read the key.
pub(super) fn set_of(found: &Found) -> Option<SiblingSet> {
    match found {
        Found::Set(bytes) => Some(codec::decode(bytes).expect("the store has verified it")),
        Found::Unreadable => None,
    }
}

/// The rows of a table in the virtual nodes of which a machine is a primary, as far as its store can read them. One page of all keys
/// would be refused by every former owner, because its store distrusts what it has handed over.
pub(super) fn rows_of_primary(
    (node, process): (usize, &Process),
    record: &ClusterRecord,
    table: &Table,
) -> Vec<PageRow> {
    let rows_of = |vnode: VnodeIndex| {
        let (from, to) = vnode_range(record.vnodes, vnode);
        let range = PageRange::ascending(&from, to.as_deref());
        let reader = process.of_vnode(vnode).worker.reader.for_placement(table.placement());
        Some(reader.page(table.id, range, usize::MAX, usize::MAX, false)?.0)
    };
    let is_own = |vnode: &VnodeIndex| record.is_primary(node_id(node), *vnode, table.placement());
    record.vnodes.all().filter(is_own).filter_map(rows_of).flatten().collect()
}

/// The value of a version, unless it is an out-of-line value.
pub(super) fn value_of(version: &Version) -> Option<&[u8]> {
    match &version.content {
        Content::Value { bytes, .. } => Some(bytes),
        Content::OutOfLine { .. } | Content::Tombstone => None,
    }
}
