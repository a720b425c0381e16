//! The loss of a majority of the voters, and `quoit recover`.
//!
//! Before these voters are lost, they are cut off from all others for a while. So they may decide
//! versions of the cluster record that nobody else knows. One of them comes back later, with such a
//! version on its disk.

use quoit_core::NodeCore;
use quoit_core::handshake::PEER_VERSION;
use quoit_protocol::AcceptLoss;
use quoit_protocol::members::{
    AskMembers, Members, MembersChange, latest_record, recovered_record,
};
use quoit_ring::{ClusterRecord, Epoch, NodeId};
use quoit_simulated_cluster::{At, SimulatedCluster, index_of, node_id};

use super::World;
use super::history::Standing;
use super::operator::ask_all_nodes;
use crate::plan::Fault;

/// How long the last of the cut-off voters is away. It comes back; the others are lost.
const AWAY_MS: u64 = 15_000;

/// Time after its start by which a node has found out whether it has lost data, if enough members can answer it.
const CONFIRMED_US: u64 = 15_000_000;

/// How often the operator accepts losses at the end of a run, with two seconds in between.
const ACCEPTANCES_MAX: usize = 40;

/// How far `quoit recover` has come, and the nodes that are still to be asked.
pub(super) enum Recovery {
    /// Asks all running members for their records.
    Asking { left: Vec<usize>, answers: Vec<Members> },
    /// Tells each member that has answered to follow the record of the recovered cluster.
    Telling { left: Vec<usize>, record: Box<ClusterRecord> },
}

impl World {
    /// Cuts a majority of the voters off from all others, and lets them be lost after that.
    pub(super) fn cut_off_voters(&mut self, cluster: &mut SimulatedCluster, for_ms: u64) {
        let Some(record) = &self.record else { return };
        let majority = record.voters.iter().take(record.voters.len() / 2 + 1);
        let side: Vec<u32> = majority.map(|voter| index_of(*voter) as u32).collect();
        let voters = side.clone();
        self.plan_in(cluster, for_ms * 1_000, move |world, cluster| {
            world.lose_voters(cluster, &voters)
        });
        self.begin_extra_fault(cluster, Fault::Split { side, for_ms });
    }

    /// Loses all of these voters but the last one, which only stays away for a while.
    pub(super) fn lose_voters(&mut self, cluster: &mut SimulatedCluster, voters: &[u32]) {
        let Some((&back, lost)) = voters.split_last() else { return };
        if self.are_faults_over() {
            return;
        }
        for &node in lost {
            self.lose(cluster, node as usize);
        }
        self.begin_extra_fault(cluster, Fault::Crash { node: back, power: false, for_ms: AWAY_MS });
    }

    /// Whether members are lost for good, and the others cannot decide without them. A voter that has restarted cannot
    /// vote until half of the other owners have answered it. After a loss of data, it cannot vote until a record names that.
    pub(super) fn needs_recovery(&self, cluster: &SimulatedCluster) -> bool {
        let known = self.record_of_survivors(cluster).filter(|_| self.are_faults_over());
        self.record
            .as_deref()
            .into_iter()
            .chain(known)
            .any(|record| self.lacks_voters(cluster, record))
    }

    /// The newest record of the members that are left, if all of them run. Lost voters may have decided a later one.
    fn record_of_survivors<'a>(&self, cluster: &'a SimulatedCluster) -> Option<&'a ClusterRecord> {
        let inside =
            (0..self.histories.len()).filter(|at| self.histories[*at].standing == Standing::Inside);
        let records = inside.map(|at| {
            let cores = cluster.machines[at].process.as_ref()?.cores();
            cores.max_by_key(|core| core.epoch())?.record()
        });
        records.collect::<Option<Vec<_>>>()?.into_iter().max_by_key(|record| record.epoch)
    }

    /// Whether too few of the record's voters can vote.
    fn lacks_voters(&self, cluster: &SimulatedCluster, record: &ClusterRecord) -> bool {
        let is_left = |node: NodeId| self.histories[index_of(node)].standing != Standing::Gone;
        let can_be_answered = |node: NodeId| {
            let is_owner = |it: &NodeId| record.owned_vnodes(*it) > 0;
            let others = record.members.iter().map(|it| it.id).filter(|it| *it != node);
            let awaited: Vec<NodeId> =
                others.filter(|it| is_owner(it) && !record.is_dead(*it)).collect();
            2 * awaited.iter().filter(|it| is_left(**it)).count() >= awaited.len()
        };
        let waits_in_vain = |node: NodeId| {
            let process = cluster.machines[index_of(node)].process.as_ref();
            let has_waited = process.filter(|it| cluster.time_us() - it.started_us > CONFIRMED_US);
            has_waited.is_some_and(|it| match it.first().core.votes_as() {
                Some(incarnation) => incarnation != record.incarnation(node),
                None => !can_be_answered(node),
            })
        };
        let voting =
            record.voters.iter().filter(|voter| is_left(**voter) && !waits_in_vain(**voter));
        2 * voting.count() <= record.voters.len()
    }

    /// Begins `quoit recover`, or continues it after a failed request.
    pub(super) fn go_on_recovering(&mut self, cluster: &mut SimulatedCluster) {
        if let Some(Recovery::Telling { .. }) = self.operator.recovery {
            return self.ask_next_member(cluster);
        }
        let left = cluster.running_nodes();
        let can_vote = |voter: &&NodeId| left.contains(&index_of(**voter));
        let can_decide = self.record.as_ref().is_none_or(|record| {
            record.voters.iter().filter(can_vote).count() > record.voters.len() / 2
        });
        if (can_decide && !self.needs_recovery(cluster)) || left.is_empty() {
            return self.end_command(cluster);
        }
        // Members that do not answer are given up. A careful operator waits for those that only restart.
        let restarts =
            |at: usize| self.histories[at].standing == Standing::Inside && !left.contains(&at);
        if !self.expects_loss() && (0..self.histories.len()).any(restarts) {
            return self.try_again_later(cluster);
        }
        self.operator.recovery = Some(Recovery::Asking { left, answers: Vec::new() });
        self.ask_next_member(cluster);
    }

    fn ask_next_member(&mut self, cluster: &mut SimulatedCluster) {
        match &mut self.operator.recovery {
            Some(Recovery::Asking { left, answers }) => {
                if let Some(node) = left.pop() {
                    return self.ask_node(cluster, node, &AskMembers {}.into());
                }
                let answers = std::mem::take(answers);
                let left = answers.iter().map(|members| index_of(members.node)).collect();
                let Some(record) = recovered(answers) else { return self.end_command(cluster) };
                self.operator.recovery = Some(Recovery::Telling { left, record });
                self.ask_next_member(cluster);
            }
            Some(Recovery::Telling { left, record }) => match left.pop() {
                Some(node) => {
                    let change = MembersChange::Recover(record.clone());
                    self.change_members_at(cluster, node, change);
                }
                None => self.end_command(cluster),
            },
            None => {}
        }
    }

    /// Handles the answer of a member to `quoit recover`.
    pub(super) fn on_recovery_answered(
        &mut self,
        cluster: &mut SimulatedCluster,
        members: &Members,
    ) {
        if let Some(Recovery::Asking { answers, .. }) = &mut self.operator.recovery {
            answers.push(members.clone());
        }
        self.ask_next_member(cluster);
    }

    /// Checks a member that follows a recovered record although it had followed a later version than
    /// the one that the recovery has continued. It must distrust all its data: it may have given up
    /// virtual nodes that it owns again now.
    pub(super) fn check_followed_recovery(
        &mut self,
        cluster: &SimulatedCluster,
        at: At,
        record: &ClusterRecord,
    ) {
        let node = at.node;
        // A former member only leaves.
        let is_member = record.member(node_id(node)).is_some();
        let Some(layout) = record.layout.as_ref().filter(|_| is_member) else { return };
        let known = self.histories[node].recoveries.set(at.shard, count(record));
        let last = self.checks.records.followed_by(at);
        if layout.recovered.iter().skip(known).any(|continued| last > *continued) {
            let distrusted = cluster.shard(at).worker.reader.distrusted().len();
            self.checks.losses.verdict.expect(distrusted == record.owners.len(), || {
                format!("n{} trusts data from versions of the record that are lost", node + 1)
            });
        }
    }

    /// Upgrades the node that may still run the previous release.
    pub(super) fn finish_upgrade(&mut self, cluster: &mut SimulatedCluster) {
        if std::mem::replace(&mut cluster.machines[0].layout.peer_version, PEER_VERSION)
            != PEER_VERSION
        {
            for two in 1..cluster.machines.len() {
                cluster.inject(quoit_simulated_cluster::Fault::Disconnect { one: 0, two }, self);
            }
        }
    }

    /// Accepts all losses at all running nodes, as an operator does if no other replica is left. That needs this release everywhere.
    pub(super) fn accept_losses(&mut self, cluster: &mut SimulatedCluster) {
        self.finish_upgrade(cluster);
        ask_all_nodes(cluster, &AcceptLoss { vnode: None }.into());
    }

    /// Accepts losses until all replicas count again. A node may learn only by and by what the others have lost too.
    pub(super) fn accept_all_losses(&mut self, cluster: &mut SimulatedCluster) {
        let find_waiting = |cluster: &SimulatedCluster| {
            let waits = |core: &NodeCore| {
                core.recovering().1 > core.marked_vnodes()
                    || core.record().is_some_and(|it| !it.layout().losses.is_empty())
            };
            let mut machines = cluster.machines.iter();
            machines.position(|it| it.process.as_ref().is_some_and(|it| it.cores().any(waits)))
        };
        for _ in 0..ACCEPTANCES_MAX {
            self.accept_losses(cluster);
            self.run_for(cluster, 2_000_000);
            if find_waiting(cluster).is_none() || self.checks.is_violated() {
                return;
            }
        }
        let waiting = find_waiting(cluster).map(node_id);
        let losses = self.newest_record().layout().losses.clone();
        self.checks.losses.verdict.expect(false, || {
            format!("{waiting:?} still waits, although all losses are accepted: {losses:?}")
        });
    }
}

/// Number of recoveries that a record contains.
pub(super) fn count(record: &ClusterRecord) -> usize {
    record.layout.as_ref().map_or(0, |layout| layout.recovered.len())
}

/// Whether a recovery has passed over a version. The upper half of an epoch's bits counts the recoveries.
pub(super) fn has_lost(record: &ClusterRecord, version: Epoch) -> bool {
    let mut continued = record.layout.iter().flat_map(|layout| &layout.recovered);
    continued.any(|last| *last < version && last.0 >> 32 == version.0 >> 32)
}

/// The record that `quoit recover` makes from the answers of all members that are left.
fn recovered(answers: Vec<Members>) -> Option<Box<ClusterRecord>> {
    let answers = answers.into_iter().map(|members| (members.node, members)).collect();
    let latest = latest_record(&answers)?;
    let members = latest.members.iter().map(|member| member.id);
    let lost = Vec::from_iter(members.filter(|node| !answers.contains_key(node)));
    recovered_record(latest, &lost, &answers).ok().map(Box::new)
}
