//! The operator: changes the members with the same requests as `quoit plan`, `quoit apply` and the
//! other commands. Commands are carried out one after the other. A request that fails or gets no
//! answer is repeated, at any running node.

use std::collections::VecDeque;

use quoit_core::ConnectionId;
use quoit_core::random::Random;
use quoit_protocol::members::{AskMembers, ChangeMembers, Members, MembersChange};
use quoit_protocol::{ClientRequest, ClientResponse, FailureCode};
use quoit_ring::layout::{self, Staged};
use quoit_ring::{ClusterRecord, Member, NodeId, Zone};
use quoit_simulated_cluster::{SimulatedCluster, index_of, node_id};

use super::World;
use super::exposure::Loss;
use super::history::Standing;
use super::layout::member;
use super::recovery::Recovery;
use crate::features::Feature;
use crate::plan::{Command, stream};

/// The connection of the operator. Those of clients have ascending numbers from 1.
pub(super) const OPERATOR: ConnectionId = ConnectionId(u64::MAX);
/// Deadline of a change of members.
const DEADLINE_MS: u32 = 4_000;
/// How long the operator waits for an answer before the request is repeated.
const PATIENCE_US: u64 = 5_000_000;
/// Pause after a failed request.
const RETRY_US: u64 = 700_000;
/// Maximum number of failed requests for one command. Then the operator gives it up.
const FAILURES_MAX: u32 = 40;
/// Number of refusals after which the operator gives up a change of N, so that later commands still meet the load.
const RESCALING_FAILURES_MAX: u32 = 10;
/// Maximum time that a request is on its way.
const SENT_US: u64 = 3_000;

/// The commands of the operator, and the request under way.
pub(super) struct Operator {
    random: Random,
    /// The command under way, and those that wait for its end.
    commands: VecDeque<Command>,
    /// Number of the last request. Answers to earlier ones are ignored.
    request: u64,
    /// Number of failed requests for the command under way.
    failures: u32,
    /// Whether the last request was a plan, and not the question for the present members.
    has_plan: bool,
    /// Whether the command under way gives up the data of a member.
    is_removing: bool,
    /// The progress of `quoit recover`, if that is under way.
    pub(super) recovery: Option<Recovery>,
}

impl Operator {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            random: stream(seed, "operator", 0),
            commands: VecDeque::new(),
            request: 0,
            failures: 0,
            has_plan: false,
            is_removing: false,
            recovery: None,
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.commands.is_empty()
    }

    /// Whether the command under way gives up the data of a member.
    pub(super) fn is_removing(&self) -> bool {
        self.is_removing
    }

    /// Draws a delay.
    pub(super) fn delay_us(&mut self, max_us: u64) -> u64 {
        self.random.below(max_us)
    }
}

impl World {
    /// Adds a command to those that wait.
    pub(super) fn order(&mut self, cluster: &mut SimulatedCluster, command: Command) {
        self.operator.commands.push_back(command);
        if self.operator.commands.len() == 1 {
            self.begin_command(cluster);
        }
    }

    /// Begins the first command that is possible now, and drops those before it.
    pub(super) fn begin_command(&mut self, cluster: &mut SimulatedCluster) {
        self.operator.failures = 0;
        while let Some(command) = self.operator.commands.pop_front() {
            if !self.may_begin(cluster, command) {
                continue;
            }
            *self.tally.commands.entry(command.kind()).or_default() += 1;
            cluster.log(|| format!("OPERATOR {command:?}"));
            if let Command::LoseVoters { after_ms } = command {
                self.bring_about_loss(cluster, command);
                self.cut_off_voters(cluster, after_ms);
                continue;
            }
            self.operator.is_removing = matches!(
                command,
                Command::Remove { .. } | Command::Lose { .. } | Command::BurnDatacenter { .. }
            );
            self.bring_about_loss(cluster, command);
            // Without a majority of the voters, nothing can be staged.
            let needs_recovery = self.operator.is_removing && self.needs_recovery(cluster);
            let command = if needs_recovery { Command::Recover } else { command };
            self.operator.commands.push_front(command);
            return self.ask_for_command(cluster);
        }
    }

    /// Destroys the machines that a command is about, unless they are lost already, and notes the loss.
    fn bring_about_loss(&mut self, cluster: &mut SimulatedCluster, command: Command) {
        let (loss, nodes) = match command {
            Command::Lose { node } => (Loss::Machine, vec![node_id(node as usize)]),
            Command::Remove { node } => (Loss::RunningMember, vec![node_id(node as usize)]),
            Command::BurnDatacenter { datacenter } => {
                (Loss::Datacenter(datacenter), self.members_in(datacenter))
            }
            Command::LoseVoters { .. } => (Loss::Anything, Vec::new()),
            _ => return,
        };
        let is_gone = |node: &NodeId| self.histories[index_of(*node)].standing == Standing::Gone;
        if !nodes.is_empty() && nodes.iter().all(is_gone) {
            return;
        }
        self.tally.features.extend(Feature::of_command(command));
        self.on_loss(cluster, loss);
        if loss != Loss::RunningMember {
            nodes.into_iter().for_each(|node| self.lose(cluster, index_of(node)));
        }
    }

    /// A member may be given up only if the others have all of its data, and can replace it.
    fn may_begin(&self, cluster: &SimulatedCluster, command: Command) -> bool {
        if command.node().is_some_and(|node| node as usize >= self.histories.len()) {
            return false;
        }
        match command {
            Command::Remove { node } | Command::Lose { node } => {
                let node = node as usize;
                let is_lost = self.histories[node].standing == Standing::Gone;
                let may_be_lost = is_lost || self.may_lose_disk(cluster, node);
                self.is_member(node) && self.datacenter_in_need(Some(node)).is_none() && may_be_lost
            }
            Command::LoseVoters { .. } => {
                self.schedule.expects_loss || self.are_intact(cluster, |_| true)
            }
            Command::CloseDatacenter { datacenter } => !self.members_in(datacenter).is_empty(),
            Command::BurnDatacenter { datacenter } => self.may_burn(cluster, datacenter),
            _ => true,
        }
    }

    /// Sends the first request for the command under way.
    fn ask_for_command(&mut self, cluster: &mut SimulatedCluster) {
        let Some(&command) = self.operator.commands.front() else { return };
        let schedule = &self.schedule;
        let joining = |node: u32, capacity| Member { capacity, ..member(node as usize, schedule) };
        let id = |node: u32| node_id(node as usize);
        let staged = match command {
            Command::Join { node, capacity } => Staged::Join(joining(node, capacity)),
            Command::Leave { node } => Staged::Leave(id(node)),
            Command::Remove { node } | Command::Lose { node } => Staged::Remove(id(node)),
            Command::Set { node, capacity } => {
                Staged::Set { node: id(node), capacity, zone: joining(node, capacity).zone }
            }
            Command::SetRack { node, rack } => {
                let zone = Zone { rack: format!("r{rack}"), ..joining(node, 1).zone };
                Staged::Set { node: id(node), capacity: 1, zone }
            }
            Command::CloseDatacenter { datacenter } => {
                let staged = self.members_in(datacenter).into_iter().map(Staged::Leave);
                return self.change_members(cluster, MembersChange::Stage(staged.collect()));
            }
            Command::BurnDatacenter { datacenter } if self.members_in(datacenter).is_empty() => {
                return self.end_command(cluster);
            }
            Command::BurnDatacenter { datacenter } => {
                let staged = self.members_in(datacenter).into_iter().map(Staged::Remove);
                return self.change_members(cluster, MembersChange::Stage(staged.collect()));
            }
            Command::Apply => {
                self.operator.has_plan = false;
                return self.ask_any_node(cluster, &AskMembers {}.into());
            }
            Command::Cancel => return self.change_members(cluster, MembersChange::Cancel),
            Command::Rescale { table, replicas, is_uneven } => {
                return match self.rescaling_request(table, replicas, is_uneven) {
                    Some(change) => self.change_members(cluster, change),
                    None => self.end_command(cluster),
                };
            }
            Command::Recover => return self.go_on_recovering(cluster),
            Command::LoseVoters { .. } => unreachable!("nobody is asked for that"),
        };
        self.change_members(cluster, MembersChange::Stage(vec![staged]));
    }

    fn change_members(&mut self, cluster: &mut SimulatedCluster, change: MembersChange) {
        self.ask_any_node(cluster, &ChangeMembers { change, deadline_ms: DEADLINE_MS }.into());
    }

    pub(super) fn change_members_at(
        &mut self,
        cluster: &mut SimulatedCluster,
        node: usize,
        change: MembersChange,
    ) {
        self.ask_node(cluster, node, &ChangeMembers { change, deadline_ms: DEADLINE_MS }.into());
    }

    /// Sends a request to one of the running nodes.
    fn ask_any_node(&mut self, cluster: &mut SimulatedCluster, message: &ClientRequest) {
        let running = cluster.running_nodes();
        let at = self.operator.random.below(running.len() as u64) as usize;
        self.ask_node(cluster, running.get(at).copied().unwrap_or(0), message);
    }

    /// Sends a request to a node. If the node does not run, the request gets no answer.
    pub(super) fn ask_node(
        &mut self,
        cluster: &mut SimulatedCluster,
        node: usize,
        message: &ClientRequest,
    ) {
        self.operator.request += 1;
        let request = self.operator.request;
        self.let_operator_wait(cluster, PATIENCE_US);
        cluster.ask_node(node, (OPERATOR, request), message, self.operator.delay_us(SENT_US));
    }

    /// Lets the command under way wait, like one whose request has failed.
    pub(super) fn try_again_later(&mut self, cluster: &mut SimulatedCluster) {
        self.operator.request += 1;
        self.let_operator_wait(cluster, RETRY_US);
    }

    fn let_operator_wait(&mut self, cluster: &mut SimulatedCluster, for_us: u64) {
        let request = self.operator.request;
        self.plan_in(cluster, for_us, move |world, cluster| {
            world.on_operator_waited(cluster, request)
        });
    }

    /// Repeats a request that has failed or has got no answer in time, unless another request has
    /// followed it. Gives the command up after [`FAILURES_MAX`] failures.
    pub(super) fn on_operator_waited(&mut self, cluster: &mut SimulatedCluster, request: u64) {
        if request != self.operator.request || self.operator.is_idle() {
            return;
        }
        self.operator.failures += 1;
        let is_recovering = self.operator.commands.front() == Some(&Command::Recover);
        // Runs that lose most voters plan their recovery, but the voters that are left may lose their disks afterwards.
        let is_planned = self.expects_loss() && !self.are_faults_over();
        if !is_recovering && !is_planned && self.needs_recovery(cluster) {
            self.operator.commands.push_front(Command::Recover);
        }
        if self.operator.failures > FAILURES_MAX {
            self.end_command(cluster);
        } else {
            self.ask_for_command(cluster);
        }
    }

    /// Handles the answer of a node to the operator.
    pub(super) fn on_operator_answered(
        &mut self,
        cluster: &mut SimulatedCluster,
        request: u64,
        message: &ClientResponse,
    ) {
        if request != self.operator.request {
            return;
        }
        let Some(&command) = self.operator.commands.front() else { return };
        let is_rescaling = matches!(command, Command::Rescale { .. });
        match message {
            ClientResponse::Members(members)
                if command == Command::Apply && !self.operator.has_plan =>
            {
                self.apply_plan(cluster, members);
            }
            ClientResponse::Members(members) if command == Command::Recover => {
                self.on_recovery_answered(cluster, members);
            }
            ClientResponse::Members(members) if is_rescaling && has_staged_replicas(members) => {
                self.try_again_later(cluster);
            }
            ClientResponse::Members(_) => self.end_command(cluster),
            ClientResponse::Failure(failure) => {
                cluster.log(|| format!("OPERATOR gets for {command:?}: {failure:?}"));
                if command == Command::Apply && self.is_removed_member_back(cluster) {
                    self.operator.commands[0] = Command::Cancel;
                    return self.ask_for_command(cluster);
                }
                // A plan may be outdated, and a member that was just lost still seems to answer.
                let may_succeed_later = matches!(
                    command,
                    Command::Apply
                        | Command::Remove { .. }
                        | Command::Lose { .. }
                        | Command::BurnDatacenter { .. }
                        | Command::Recover
                );
                // A change of N is refused until the earlier plan has ended.
                let is_patient = is_rescaling && self.operator.failures < RESCALING_FAILURES_MAX;
                if failure.code == FailureCode::Invalid && !may_succeed_later && !is_patient {
                    self.end_command(cluster);
                } else {
                    self.let_operator_wait(cluster, RETRY_US);
                }
            }
            other => panic!("{command:?} is answered by {other:?}"),
        }
    }

    /// Whether a member runs whose removal is staged. Then the plan may be refused.
    fn is_removed_member_back(&self, cluster: &SimulatedCluster) -> bool {
        let layout = self.record.as_ref().and_then(|record| record.layout.as_ref());
        let runs = |node: &NodeId| cluster.machines[index_of(*node)].process.is_some();
        layout.is_some_and(|layout| {
            let mut staged = layout.staged.iter();
            staged.any(|change| matches!(change, Staged::Remove(node) if runs(node)))
        })
    }

    /// Computes the plan for the staged changes, as `quoit plan` does, and starts it.
    fn apply_plan(&mut self, cluster: &mut SimulatedCluster, members: &Members) {
        let Some(record) = &members.record else { return };
        let staged = record.layout.as_ref().map_or(&[][..], |layout| layout.staged.as_slice());
        match layout::plan(record, staged) {
            Ok(plan) if plan.staged.is_empty() && plan.moves.is_empty() && !has_moves(record) => {
                let newest = self.record.as_ref().and_then(|record| record.layout.as_ref());
                if newest.is_some_and(|layout| !layout.staged.is_empty()) {
                    // This node has not heard of the staged changes yet. `quoit apply` asks all
                    // nodes, and plans with the newest record.
                    self.let_operator_wait(cluster, RETRY_US);
                } else {
                    self.end_command(cluster);
                }
            }
            Ok(plan) => {
                self.operator.has_plan = true;
                self.change_members(cluster, MembersChange::Apply(plan));
            }
            // The staged changes are not possible any more, for instance because of a new table.
            Err(reason) => {
                cluster.log(|| format!("OPERATOR cannot plan: {reason}"));
                // To cancel would not bring lost members back. Their replacements join after the faults.
                let is_lost =
                    |at: usize| self.is_member(at) && self.histories[at].standing == Standing::Gone;
                if (0..self.histories.len()).any(is_lost) && self.datacenter_in_need(None).is_some()
                {
                    return self.end_command(cluster);
                }
                self.operator.commands[0] = Command::Cancel;
                self.ask_for_command(cluster);
            }
        }
    }

    /// Ends the command under way. The next one begins with an event of its own, because it may end
    /// the process whose answer is being handled.
    pub(super) fn end_command(&mut self, cluster: &mut SimulatedCluster) {
        self.operator.commands.pop_front();
        self.operator.recovery = None;
        self.operator.request += 1;
        self.operator.is_removing = false;
        if !self.operator.is_idle() {
            self.plan_in(cluster, 0, Self::begin_command);
        }
    }
}

/// Sends a request to all running nodes. The answers belong to no command of the operator, and are ignored.
pub(super) fn ask_all_nodes(cluster: &mut SimulatedCluster, message: &ClientRequest) {
    for node in 0..cluster.machines.len() {
        cluster.notify(node, cluster.request_event((OPERATOR, 0), message.clone()));
    }
}

fn has_staged_replicas(members: &Members) -> bool {
    let layouts = members.record.iter().flat_map(|record| &record.layout);
    layouts.flat_map(|layout| layout.staged_replicas()).next().is_some()
}

/// Whether seats are moving. The steps of a change of N move none.
pub(super) fn has_moves(record: &ClusterRecord) -> bool {
    record.running_moves().any(|it| it.only.is_none())
}
