//! Notices the moments of moves, and begins the faults that are planned for them
//! ([`crate::plan::MoveFault`]).

use std::collections::{BTreeMap, BTreeSet};

use quoit_ring::layout::RunningMove;
use quoit_ring::{ClusterRecord, ConfigurationNumber, Epoch, NodeId, VnodeIndex};
use quoit_simulated_cluster::{At, SimulatedCluster, ids_of, index_of, node_id};

use super::World;
use super::history::Standing;
use super::learners::Joint;
use crate::features::Feature;
use crate::plan::{Fault, Moment, Role};

/// The moments so far, and the faults that are not in the schedule.
#[derive(Default)]
pub(super) struct Moments {
    counts: BTreeMap<Moment, u32>,
    /// The faults that have begun and are not in the schedule. Their numbers follow those of the
    /// planned faults.
    faults: Vec<Fault>,
    /// The present joint configurations.
    pub(super) joint: BTreeMap<(VnodeIndex, ConfigurationNumber), Joint>,
    /// Members that were owners or learners of a virtual node and ceased to be. They may have become so again.
    pub(super) former_replicas: BTreeSet<(NodeId, VnodeIndex)>,
    /// The first known version of the record without each former member.
    departures: BTreeMap<NodeId, Epoch>,
    /// Whether all faults have ended, so that no further ones may begin.
    are_over: bool,
}

impl Moments {
    pub(super) fn end(&mut self) {
        self.are_over = true;
    }
}

/// The nodes that take part in a move.
#[derive(Clone, Copy)]
struct Parties {
    vnode: VnodeIndex,
    source: NodeId,
    learner: NodeId,
}

impl Parties {
    fn of(it: &RunningMove) -> Self {
        // A new seat has no source.
        let source = it.source.unwrap_or(it.learner);
        Self { vnode: it.vnode, source, learner: it.learner }
    }
}

impl World {
    /// The fault with this number: one of the schedule, or one that has begun at a moment of a move.
    pub(super) fn fault(&self, at: usize) -> Fault {
        let planned = &self.schedule.faults;
        match planned.get(at) {
            Some(planned) => planned.fault.clone(),
            None => self.moments.faults[at - planned.len()].clone(),
        }
    }

    /// Observes that a node follows a record.
    pub(super) fn observe_record(
        &mut self,
        cluster: &mut SimulatedCluster,
        at: At,
        record: Box<ClusterRecord>,
    ) {
        self.check_followed_recovery(cluster, at, &record);
        self.checks.records.on_followed(at, &record);
        self.checks.owners.on_record(&record);
        self.checks.tables.on_record(&record);
        self.checks.revocations.on_record(&record);
        self.follow_members(cluster, at.node, &record);
        if self.record.as_ref().is_none_or(|known| known.epoch < record.epoch) {
            let before = self.record.replace(record);
            self.note_new_tables(cluster);
            self.note_rescaling(cluster);
            if before.as_ref().is_some_and(|it| it.closings().next().is_some()) {
                self.expose_to_earlier_damage(cluster);
            }
            self.note_tracking(cluster.time_us());
            self.on_newer_record(cluster, before.as_deref());
        }
        self.note_followed_joint(cluster);
    }

    /// Compares the newest record with the one before it.
    fn on_newer_record(&mut self, cluster: &mut SimulatedCluster, before: Option<&ClusterRecord>) {
        let (Some(before), Some(record)) = (before, self.record.as_deref()) else { return };
        if record.datacenters().len() > before.datacenters().len() {
            self.tally.features.insert(Feature::DatacenterJoins);
        }
        if record.datacenters().len() < before.datacenters().len() {
            self.tally.features.insert(Feature::DatacenterLeaves);
        }
        self.tally.moved_seats += count_moved_seats(before, record);
        // By moment and learner, because one version may begin or end many joint configurations.
        let mut moments = BTreeMap::new();
        let joint = |record: &ClusterRecord| -> Vec<_> {
            record.running_moves().filter(|it| it.is_joint).collect()
        };
        let (now, then) = (joint(record), joint(before));
        let (mut entered, mut finished) = (Vec::new(), Vec::new());
        for it in now.iter().filter(|it| !is_among(it, &then)) {
            entered.push(*it);
            let parties = Parties::of(it);
            moments.entry((Moment::Entered, it.learner)).or_insert(parties);
            self.tally.joint += u64::from(!self.moments.are_over);
        }
        for it in then.iter().filter(|it| !is_among(it, &now)) {
            let has_seat = has_got_seat(record, it);
            let moment = if has_seat { Moment::Finished } else { Moment::Abandoned };
            finished.extend(has_seat.then_some(*it));
            let former = if has_seat { it.source } else { Some(it.learner) };
            self.moments.former_replicas.extend(former.map(|node| (node, it.vnode)));
            let parties = Parties::of(it);
            moments.entry((moment, it.learner)).or_insert(parties);
            let joint = self.moments.joint.remove(&(it.vnode, it.configuration));
            let for_ms = joint.map_or(0, |joint| (cluster.time_us() - joint.since_us) / 1_000);
            self.tally.joint_ms_max = self.tally.joint_ms_max.max(for_ms);
        }
        let is_new = |node: NodeId| before.member(node).is_none();
        // A new host may be destroyed between the decision about its join and this record.
        let is_gone = |node: NodeId| {
            let at = index_of(node);
            self.histories[at].standing == Standing::Gone && cluster.machines[at].starts() > 0
        };
        let again = record.members.iter().map(|member| member.id);
        // A recovery may continue a version from before the departure. That version may also have a plan with the join.
        let is_forgotten = |node: &NodeId| {
            self.moments
                .departures
                .get(node)
                .is_some_and(|epoch| super::recovery::has_lost(record, *epoch))
        };
        let again =
            again.filter(|node| is_new(*node) && !is_forgotten(node)).find(|node| is_gone(*node));
        let recoveries = |it: &ClusterRecord| it.layout.as_ref().map(|it| it.recovered.len());
        let is_recovered = recoveries(record) > recoveries(before);
        self.checks.moves.expect(again.is_none() || is_recovered, || {
            format!("{again:?} has left the cluster, and is a member again")
        });
        for left in before.members.iter().filter(|it| record.member(it.id).is_none()) {
            let parties = Parties { vnode: VnodeIndex(0), source: left.id, learner: left.id };
            moments.insert((Moment::Departed, left.id), parties);
            self.moments.departures.insert(left.id, record.epoch);
        }
        entered.iter().for_each(|it| self.on_entered(cluster, it));
        finished.iter().for_each(|it| self.check_finished(cluster, it));
        for ((moment, _), parties) in moments {
            self.on_moment(cluster, moment, parties);
        }
    }

    /// Handles that the store of a node trusts a virtual node again.
    pub(super) fn on_vnode_trusted(
        &mut self,
        cluster: &mut SimulatedCluster,
        node: usize,
        vnode: VnodeIndex,
    ) {
        let joint = self.record.as_ref().and_then(|record| record.joint_move(vnode));
        if let Some(it) = joint.filter(|it| it.learner == node_id(node)) {
            self.check_completed(cluster, &it);
            self.on_moment(cluster, Moment::Completed, Parties::of(&it));
        }
    }

    /// Handles that the core of a node has its store distrust some virtual nodes.
    pub(super) fn on_vnodes_distrusted(
        &mut self,
        cluster: &mut SimulatedCluster,
        node: usize,
        vnodes: &[VnodeIndex],
    ) {
        let own = node_id(node);
        let Some(record) = &self.record else { return };
        let learns = |vnode: VnodeIndex| {
            record.running_moves().any(|it| (it.vnode, it.learner) == (vnode, own))
        };
        let given_up = vnodes.iter().copied().find(|vnode| {
            // A learner distrusts before it copies.
            !record.has_seat(own, *vnode) && !learns(*vnode)
        });
        if let Some(vnode) = given_up {
            self.on_moment(cluster, Moment::GivenUp, Parties { vnode, source: own, learner: own });
        }
    }

    fn on_moment(&mut self, cluster: &mut SimulatedCluster, moment: Moment, parties: Parties) {
        let count = self.moments.counts.entry(moment).or_default();
        let number = *count;
        *count += 1;
        cluster.log(|| format!("MOMENT {moment:?} {} -> {}", parties.source, parties.learner));
        if self.moments.are_over {
            return;
        }
        for planned in self.schedule.membership.faults.clone() {
            let is_due = number >= planned.after && number - planned.after < planned.times;
            if planned.moment != moment || !is_due {
                continue;
            }
            for node in self.nodes_in(planned.role, parties) {
                self.begin_extra_fault(cluster, planned.strike.at(index_of(node) as u32));
            }
        }
    }

    /// Begins a fault that is not in the schedule, after the events that are already scheduled for
    /// this moment.
    pub(super) fn begin_extra_fault(&mut self, cluster: &mut SimulatedCluster, fault: Fault) {
        let at = self.schedule.faults.len() + self.moments.faults.len();
        self.moments.faults.push(fault);
        self.plan_in(cluster, 0, move |world, cluster| world.begin_fault(cluster, at));
    }

    pub(super) fn are_faults_over(&self) -> bool {
        self.moments.are_over
    }

    fn nodes_in(&self, role: Role, parties: Parties) -> Vec<NodeId> {
        let Some(record) = &self.record else { return Vec::new() };
        let is_other = |node: &NodeId| ![parties.source, parties.learner].contains(node);
        match role {
            Role::Learner => vec![parties.learner],
            Role::Source => vec![parties.source],
            Role::StayingOwner => {
                record.primaries(parties.vnode, u8::MAX).filter(is_other).take(1).collect()
            }
            Role::Voter => record.voters.iter().copied().filter(is_other).take(1).collect(),
            Role::Everyone => ids_of(record),
        }
    }
}

/// Whether a joint configuration is in a list. The number of its seat may differ: a new plan can shift seats.
fn is_among(it: &RunningMove, joint: &[RunningMove]) -> bool {
    joint.iter().any(|other| (other.vnode, other.configuration) == (it.vnode, it.configuration))
}

/// Number of seats that have another owner than before.
fn count_moved_seats(before: &ClusterRecord, record: &ClusterRecord) -> u64 {
    let moved = record.vnodes.all().map(|vnode| {
        let owners = record.primaries(vnode, u8::MAX);
        let both = owners.zip(before.primaries(vnode, u8::MAX));
        both.filter(|(now, then)| now != then).count() as u64
    });
    moved.sum()
}

/// Whether the learner of a move has the seat of this move. A new plan may end the move, and give the learner another seat
/// that no table uses.
fn has_got_seat(record: &ClusterRecord, it: &RunningMove) -> bool {
    if let Some(only) = it.only {
        return record.placements().contains(&only)
            && record.is_primary(it.learner, it.vnode, only);
    }
    let row = record.owners[it.vnode.0 as usize].iter();
    let owners = row.map(|index| record.members[usize::from(*index)].id);
    let is_near = |node: &NodeId| {
        !record.is_separate() || record.datacenter(*node) == record.datacenter(it.learner)
    };
    owners.filter(is_near).nth(it.rank.into()) == Some(it.learner)
}
