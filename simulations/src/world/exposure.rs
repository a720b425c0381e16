//! When machines may lose data, and which tables a loss may have harmed, by the promises of `node/docs/guarantees.md`.
//!
//! No store can keep a write whose only copies are destroyed. So at each loss, the world asks for each table whether
//! its levels allow that the lost machines alone have a write. If so, the table is **exposed**: the checkers stop
//! judging what is missing from it, and the operator accepts its losses in the end. All other tables of the run are
//! judged as before.
//!
//! The questions are answered by [`Place::allows`], not by the product's quorums, which the runs are to check.

use std::collections::BTreeSet;

use quoit_core::NodeCore;
use quoit_ring::layout::choose_voters;
use quoit_ring::{ConflictPolicy, Level, NodeId};
use quoit_simulated_cluster::{At, SimulatedCluster, node_id};

use super::World;
use super::operator::has_moves;
use crate::features::Feature;
use crate::ledger::Harm;
use crate::plan::levels::Held;
use crate::plan::{Place, Table};

/// Time after its start from which a replica that has lost its power may count without the replicas that it cannot
/// reach: 10 s on a clock that may be fast.
const ALONE_AFTER_US: u64 = 9_000_000;

/// What has happened to the data of some machines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Loss {
    /// The data of one machine is destroyed or damaged.
    Machine,
    /// A member that still runs is declared dead. Until it hears of that, it serves its own clients.
    RunningMember,
    /// The power of one machine fails, with writes that were acknowledged before they were synced.
    Power,
    /// The same, but other replicas are lost or out of reach too.
    PowerWithoutOthers,
    /// All machines of a datacenter are destroyed.
    Datacenter(u32),
    /// Any number of machines is lost.
    Anything,
}

impl World {
    /// Whether this machine may lose its disk now.
    ///
    /// The promises are about one loss at a time. A write on two replicas survives only if the other one is intact and
    /// counts, since only then can it refill the first. So all other members must be intact, and none of them may be
    /// about to be given up. If the cluster can have only a single voter, this one keeps its disk: otherwise only
    /// `quoit recover` would help.
    pub(super) fn may_lose_disk(&self, cluster: &SimulatedCluster, node: usize) -> bool {
        let is_only_voter = self.record.as_ref().is_some_and(|record| {
            let may_be_single = has_moves(record) || choose_voters(record, |_| true).len() == 1;
            may_be_single && record.voters == [node_id(node)]
        });
        self.schedule.expects_loss
            || (!self.is_removing() && !is_only_voter && self.are_intact(cluster, |at| at != node))
    }

    /// Whether all of some members run, have no damage, and count everywhere.
    pub(super) fn are_intact(
        &self,
        cluster: &SimulatedCluster,
        is_meant: impl Fn(usize) -> bool,
    ) -> bool {
        let mut meant = (0..self.histories.len()).filter(|at| is_meant(*at) && self.is_member(*at));
        meant.all(|at| {
            // Cores that have not yet found out whether they have lost data report a problem.
            // A core may also have missed its loss so far, if only members that never knew its disk have answered it.
            let has_missed_loss = |core: &NodeCore| {
                self.histories[at].was_replaced.get(core.shard()) && core.votes_as() == Some(0)
            };
            let counts = |core: &NodeCore| {
                core.problems().is_empty()
                    && core.recovering().1 == 0
                    && core.marked_vnodes() == 0
                    && !has_missed_loss(core)
            };
            !self.histories[at].is_damaged
                && cluster.machines[at]
                    .process
                    .as_ref()
                    .is_some_and(|process| process.cores().all(counts))
        })
    }

    /// Whether stored data of this machine may be damaged now.
    ///
    /// Only one machine of a run is damaged. So the other replicas are intact, unless the run has other losses, or
    /// members change. Then damage could destroy the last copy.
    pub(super) fn may_damage_disk(&self, cluster: &SimulatedCluster, node: usize) -> bool {
        let has_other_losses = self.schedule.membership.is_planned()
            || self.schedule.periodic_ms > 0
            || Feature::LostDisks.is_planned(&self.schedule);
        !has_other_losses || self.may_lose_disk(cluster, node)
    }

    /// Records that stored data of a machine is damaged.
    pub(super) fn on_damaged(&mut self, cluster: &mut SimulatedCluster, node: usize) {
        self.histories[node].is_damaged = true;
        self.tally.features.insert(Feature::Damage);
        self.on_loss(cluster, Loss::Machine);
    }

    /// Records that the data of a shard was wiped or replaced.
    pub(super) fn on_disk_lost(&mut self, cluster: &mut SimulatedCluster, at: At) {
        let history = &mut self.histories[at.node];
        history.replaced.push(at.shard);
        history.was_replaced.set(at.shard, true);
        history.lost_data_us = Some(cluster.time_us());
        history.lost_synced_us = Some(cluster.time_us());
        self.tally.features.insert(Feature::LostDisks);
        self.on_loss(cluster, Loss::Machine);
    }

    /// Exposes the tables that a loss may have harmed.
    pub(super) fn on_loss(&mut self, cluster: &mut SimulatedCluster, loss: Loss) {
        self.ledger.has_loss = true;
        if !self.losses.contains(&loss) {
            self.losses.push(loss);
        }
        (0..self.tables.len() as u32).for_each(|table| self.expose(cluster, table, loss));
    }

    /// Whether any number of machines may be lost, so that nothing is known about the data of any table.
    pub(super) fn expects_loss(&self) -> bool {
        self.losses.contains(&Loss::Anything)
    }

    /// Whether all machines of a datacenter were destroyed.
    pub(super) fn has_lost_datacenter(&self) -> bool {
        self.losses.iter().any(|loss| matches!(loss, Loss::Datacenter(_)))
    }

    /// Whether any table may have lost writes.
    pub(super) fn has_exposed_tables(&self) -> bool {
        self.ledger.count_tables().1 > 0
    }

    /// Exposes a new table to the earlier losses. A replica that is still being refilled cannot know that the table
    /// is younger than its loss.
    pub(super) fn expose_to_earlier_losses(&mut self, cluster: &mut SimulatedCluster, table: u32) {
        self.losses.clone().into_iter().for_each(|loss| self.expose(cluster, table, loss));
    }

    /// Handles that a datacenter has closed its replicas. If a single one is left, nobody can replace what is still damaged there.
    pub(super) fn expose_to_earlier_damage(&mut self, cluster: &mut SimulatedCluster) {
        if self.histories.iter().any(|history| history.is_damaged) {
            self.on_loss(cluster, Loss::Machine);
        }
    }

    /// Handles that a replica counts again. After a power failure it may have stopped waiting for others.
    pub(super) fn note_trust_after_power_failure(
        &mut self,
        cluster: &mut SimulatedCluster,
        node: usize,
    ) {
        let waited_us =
            cluster.machines[node].process.as_ref().map(|it| cluster.time_us() - it.started_us);
        if self.histories[node].has_lost_unsynced && waited_us >= Some(ALONE_AFTER_US) {
            self.on_loss(cluster, Loss::PowerWithoutOthers);
        }
    }

    fn expose(&mut self, cluster: &mut SimulatedCluster, table: u32, loss: Loss) {
        let (plan, levels) = (self.tables.plan(table), self.levels_of_table(table));
        // Hidden tables have the replicas of their owner, but always ask a majority.
        let hidden = Table { policy: ConflictPolicy::Register, sloppy: false, ..plan.clone() };
        if self.harm((table, &hidden), (Level::Quorum, Level::Quorum), loss).is_some() {
            self.tracking.exposed.insert(table);
        }
        if let Some(harm) = self.harm((table, plan), levels, loss)
            && self.ledger.expose(table, harm)
        {
            cluster.log(|| format!("table {table} is exposed by {loss:?}: {harm:?}"));
            self.expose_partners();
        }
    }

    fn harm(
        &self,
        (table, plan): (u32, &Table),
        (read, write): (Level, Level),
        loss: Loss,
    ) -> Option<Harm> {
        let is_enough = |level: Level| match loss {
            // A fallback counts for a primary in any datacenter.
            Loss::Datacenter(_) if plan.sloppy => true,
            Loss::Datacenter(lost) => self.any_replicas(table, |replicas| {
                self.is_met(level, replicas, |node| self.datacenter_of(node) == lost)
            }),
            // Seats move, so any replica may be the lost one.
            _ => self.any_replicas(table, |replicas| {
                replicas.iter().any(|lost| self.is_met(level, replicas, |node| node == *lost))
            }),
        };
        match loss {
            Loss::Anything => Some(Harm::Data),
            // Writes to `register` tables are synced in any case.
            Loss::Power | Loss::PowerWithoutOthers if plan.policy == ConflictPolicy::Register => {
                None
            }
            Loss::PowerWithoutOthers => Some(Harm::Data),
            _ if is_enough(write) => Some(Harm::Data),
            Loss::RunningMember if is_enough(read) => Some(Harm::Data),
            _ => is_enough(read).then_some(Harm::OrderOfReads),
        }
    }

    /// R and W of a table.
    pub(super) fn levels_of_table(&self, table: u32) -> (Level, Level) {
        let plan = self.tables.plan(table);
        match self.tables.levels(table) {
            Some(levels) => (levels.read, levels.write),
            None if self.tables.is_rescaled(table) => (Level::Quorum, Level::Quorum),
            None => (Level::Exactly(plan.read), Level::Exactly(plan.write)),
        }
    }

    /// Whether the levels of a table can be met for every key, and in every datacenter, without one node.
    pub(super) fn can_do_without(&self, table: u32, node: NodeId) -> bool {
        // An alteration may have raised the planned levels.
        let present = self.record.as_ref().zip(self.tables.get(table));
        let Some(present) = present.and_then(|(record, id)| record.table_by_id(id)) else {
            return false;
        };
        let (read, write) = (present.options.read_level, present.options.write_level);
        !self.any_replicas(table, |replicas| {
            let held = self.held_by_datacenter(replicas, |other| other != node);
            let fails = |level| {
                held.iter().any(|it| !Place { level, datacenter: it.datacenter }.allows(&held))
            };
            fails(read) || fails(write)
        })
    }

    /// Whether the replicas of any virtual node have a property.
    fn any_replicas(&self, table: u32, has: impl Fn(&[NodeId]) -> bool) -> bool {
        let record = self.newest_record();
        let placement = self.tables.placement(table);
        record
            .vnodes
            .all()
            .any(|vnode| has(&record.primaries(vnode, placement).collect::<Vec<_>>()))
    }

    /// Whether some of the replicas of a key are enough for a level, with a coordinator in any of their datacenters.
    fn is_met(&self, level: Level, replicas: &[NodeId], answers: impl Fn(NodeId) -> bool) -> bool {
        let held = self.held_by_datacenter(replicas, answers);
        held.iter().any(|it| Place { level, datacenter: it.datacenter }.allows(&held))
    }

    /// For each datacenter of some replicas, how many of them have something.
    pub(super) fn held_by_datacenter(
        &self,
        replicas: &[NodeId],
        has: impl Fn(NodeId) -> bool,
    ) -> Vec<Held> {
        let datacenters: BTreeSet<u32> =
            replicas.iter().map(|node| self.datacenter_of(*node)).collect();
        let held = |datacenter| {
            let near = replicas.iter().filter(|node| self.datacenter_of(**node) == datacenter);
            Held {
                datacenter,
                count: near.clone().filter(|node| has(**node)).count(),
                of: near.count(),
            }
        };
        datacenters.into_iter().map(held).collect()
    }
}
