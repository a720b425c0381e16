//! The end of all changes of members, after the faults: see [`crate::invariants::moves`].

use std::collections::{BTreeMap, BTreeSet};

use quoit_ring::layout::{choose_voters, dominant_datacenter};
use quoit_ring::{ConfigurationNumber, NodeId, VnodeIndex};
use quoit_simulated_cluster::{SimulatedCluster, node_id};

use super::World;
use super::history::Standing;
use super::shards::holds_keys;
use crate::invariants::moves::JOINT_MS_MAX;
use crate::plan::Command;

/// Maximum time until all moves have ended, in seconds.
const ENDED_S: u32 = 600;
/// Maximum number of plans that balance the ring in the end.
const PLANS_MAX: u32 = 11;
/// Interval at which the operator accepts losses in runs that expect some, in seconds. By then, all
/// replicas have been refilled whose data is left.
const ACCEPT_LOSS_S: u32 = 30;
/// Maximum time until the leftover keys of former owners are deleted, in seconds, beside the time
/// for which they are kept.
const DELETED_S: u64 = 120;

/// When each joint configuration that is still going on was first seen.
type JointSince = BTreeMap<(VnodeIndex, ConfigurationNumber), u64>;

impl World {
    /// Lets the operator complete the changes of members, and waits until nothing of them is left.
    /// Returns whether all changes have ended. If not, the cluster cannot pass later checks either.
    pub(super) fn end_moves(&mut self, cluster: &mut SimulatedCluster) -> bool {
        if !self.schedule.membership.is_planned() {
            return true;
        }
        if !self.wait_for_moves(cluster) {
            return false;
        }
        // Cancelled plans may have left the ring unbalanced. No member changes its seat within a row, so the racks may
        // need several plans.
        for _ in 0..PLANS_MAX {
            self.order(cluster, Command::Apply);
            if !self.wait_for_moves(cluster) {
                return false;
            }
            let counts = self.record.iter().flat_map(|record| record.rack_counts());
            if counts.into_iter().all(|count| count.uneven == 0) {
                break;
            }
        }
        if let Some(record) = &self.record {
            self.checks.owners.on_balanced(record);
        }
        self.wait_for_deletions(cluster);
        true
    }

    /// Returns whether all changes have ended in time.
    fn wait_for_moves(&mut self, cluster: &mut SimulatedCluster) -> bool {
        let mut joint_since = JointSince::new();
        for second in 0..ENDED_S {
            if self.may_wait_for_operator() && second % ACCEPT_LOSS_S == ACCEPT_LOSS_S - 1 {
                self.accept_losses(cluster);
            }
            if second >= ACCEPT_LOSS_S {
                self.remove_damage(cluster);
            }
            if self.checks.is_violated() {
                return false;
            }
            self.stop_stranded_nodes(cluster);
            if self.operator.is_idle() {
                match self.command_left(cluster) {
                    Some(command) => self.order(cluster, command),
                    None if self.are_members_settled(cluster) => return true,
                    None => {}
                }
            }
            // While the operator is still busy with lost members, the cluster may be unable to decide anything.
            let is_lost =
                |at: usize| self.is_member(at) && self.histories[at].standing == Standing::Gone;
            if self.operator.is_idle() || !(0..self.histories.len()).any(is_lost) {
                self.check_joint_configurations(cluster, &mut joint_since);
            } else {
                joint_since.clear();
            }
            self.run_for(cluster, 1_000_000);
        }
        let layout = self.record.as_ref().and_then(|record| record.layout.as_ref());
        let nodes = cluster.machines.iter().zip(&self.histories).map(|(machine, history)| {
            let cores = machine.process.iter().flat_map(|process| process.cores());
            (history.standing, Vec::from_iter(cores.map(|core| (core.epoch(), core.plan_waits()))))
        });
        let nodes: Vec<_> = nodes.collect();
        self.checks.moves.expect(false, || {
            format!("changes of members do not end: {layout:?}; the nodes, their epochs and reasons: {nodes:?}")
        });
        false
    }

    /// Whether no change is left, the members have the best voters that they can, all follow the same record, and no other
    /// node runs.
    fn are_members_settled(&self, cluster: &SimulatedCluster) -> bool {
        let Some(record) = &self.record else { return false };
        let is_over = record.layout.as_ref().is_none_or(|layout| {
            let nodes = [&layout.joining, &layout.leaving, &layout.dead];
            let has_nobody = nodes.iter().all(|nodes| nodes.is_empty());
            has_nobody
                && layout.staged.is_empty()
                && layout.moves.is_empty()
                && layout.rescalings.is_empty()
        });
        let is_settled = |at: usize| match &cluster.machines[at].process {
            Some(process) => self.is_member(at) && process.epoch() == record.epoch,
            None => !self.is_member(at),
        };
        let has_all_voters = record.voters.len() == choose_voters(record, |_| true).len()
            && dominant_datacenter(record, &record.voters).is_none();
        is_over && has_all_voters && (0..self.histories.len()).all(is_settled)
    }

    fn check_joint_configurations(&mut self, cluster: &SimulatedCluster, since: &mut JointSince) {
        let Some(record) = &self.record else { return };
        let joint = record.running_moves().filter(|it| it.is_joint);
        let joint = joint.map(|it| (it.vnode, it.configuration));
        let closings = record.closings().filter(|it| it.is_joint);
        let closings = closings.map(|it| (it.vnode, it.configuration));
        let joint: BTreeSet<_> = joint.chain(closings).collect();
        since.retain(|which, _| joint.contains(which));
        for which in joint {
            let began_us = *since.entry(which).or_insert(cluster.time_us());
            let for_ms = (cluster.time_us() - began_us) / 1_000;
            self.checks.moves.expect(for_ms <= JOINT_MS_MAX, || {
                format!("{which:?} has been a joint configuration for {for_ms} ms")
            });
        }
    }

    fn wait_for_deletions(&mut self, cluster: &mut SimulatedCluster) {
        let within_s = self.schedule.membership.leftover_ms / 1_000 + DELETED_S;
        let mut left = self.wait_until_gone(cluster, within_s as u32, Self::leftover);
        if left.is_some() && self.may_wait_for_operator() {
            // An owner that has lost its data takes nothing from a former one.
            self.accept_all_losses(cluster);
            left = self.wait_until_gone(cluster, within_s as u32, Self::leftover);
        }
        self.checks.moves.expect(left.is_none(), || {
            format!("a node keeps keys of a virtual node that it does not own: {left:?}")
        });
    }

    /// Whether a member may count again only once its loss is accepted. Members that replace a whole datacenter cannot know that
    /// nobody has written at a local level there.
    fn may_wait_for_operator(&self) -> bool {
        self.has_exposed_tables() || self.has_lost_datacenter()
    }

    /// A node that holds keys of a virtual node without a seat there. Damaged disks are left out,
    /// because their digests may count keys that are not there.
    fn leftover(&self, cluster: &SimulatedCluster) -> Option<(NodeId, VnodeIndex)> {
        let record = self.record.as_ref()?;
        for (at, machine) in cluster.machines.iter().enumerate() {
            let (Some(process), false) = (&machine.process, self.histories[at].is_damaged) else {
                continue;
            };
            let own = node_id(at);
            for vnode in record.vnodes.all().filter(|vnode| !record.has_seat(own, *vnode)) {
                if holds_keys(process.of_vnode(vnode), vnode) {
                    return Some((own, vnode));
                }
            }
        }
        None
    }
}
