//! The operator: changes the members with the same requests as `quoit plan`, `quoit apply` and the
//! other commands. Commands are carried out one after the other. A request that fails or gets no
//! answer is repeated, at any running node.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::BytesMut;
use quoit_core::random::Random;
use quoit_core::{ConnectionId, Event as CoreEvent};
use quoit_protocol::members::{AskMembers, ChangeMembers, Members, MembersChange};
use quoit_protocol::{ClientRequest, ClientResponse, FailureCode};
use quoit_ring::layout::{self, Staged};
use quoit_ring::{ClusterRecord, Member, NodeId, Zone};

use super::events::{Event, Task};
use super::exposure::Loss;
use super::machine::Standing;
use super::recovery::Recovery;
use super::{World, index_of, member, node_id, read_frame};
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
    pub(super) fn order(&mut self, command: Command) {
        self.operator.commands.push_back(command);
        if self.operator.commands.len() == 1 {
            self.begin_command();
        }
    }

    /// Begins the first command that is possible now, and drops those before it.
    pub(super) fn begin_command(&mut self) {
        self.operator.failures = 0;
        while let Some(command) = self.operator.commands.pop_front() {
            if !self.may_begin(command) {
                continue;
            }
            *self.tally.commands.entry(command.kind()).or_default() += 1;
            let time_us = self.time_us;
            self.trace.line(time_us, || format!("OPERATOR {command:?}"));
            if let Command::LoseVoters { after_ms } = command {
                self.bring_about_loss(command);
                self.cut_off_voters(after_ms);
                continue;
            }
            self.operator.is_removing = matches!(
                command,
                Command::Remove { .. } | Command::Lose { .. } | Command::BurnDatacenter { .. }
            );
            self.bring_about_loss(command);
            // Without a majority of the voters, nothing can be staged.
            let needs_recovery = self.operator.is_removing && self.needs_recovery();
            let command = if needs_recovery { Command::Recover } else { command };
            self.operator.commands.push_front(command);
            return self.ask_for_command();
        }
    }

    /// Destroys the machines that a command is about, unless they are lost already, and notes the loss.
    fn bring_about_loss(&mut self, command: Command) {
        let (loss, nodes) = match command {
            Command::Lose { node } => (Loss::Machine, vec![node_id(node as usize)]),
            Command::Remove { node } => (Loss::RunningMember, vec![node_id(node as usize)]),
            Command::BurnDatacenter { datacenter } => {
                (Loss::Datacenter(datacenter), self.members_in(datacenter))
            }
            Command::LoseVoters { .. } => (Loss::Anything, Vec::new()),
            _ => return,
        };
        let is_gone = |node: &NodeId| self.machines[index_of(*node)].standing == Standing::Gone;
        if !nodes.is_empty() && nodes.iter().all(is_gone) {
            return;
        }
        self.tally.features.extend(Feature::of_command(command));
        self.on_loss(loss);
        if loss != Loss::RunningMember {
            nodes.into_iter().for_each(|node| self.lose(index_of(node)));
        }
    }

    /// A member may be given up only if the others have all of its data, and can replace it.
    fn may_begin(&self, command: Command) -> bool {
        if command.node().is_some_and(|node| node as usize >= self.machines.len()) {
            return false;
        }
        match command {
            Command::Remove { node } | Command::Lose { node } => {
                let node = node as usize;
                let is_lost = self.machines[node].standing == Standing::Gone;
                let may_be_lost = is_lost || self.may_lose_disk(node);
                self.is_member(node) && self.datacenter_in_need(Some(node)).is_none() && may_be_lost
            }
            Command::LoseVoters { .. } => self.schedule.expects_loss || self.are_intact(|_| true),
            Command::CloseDatacenter { datacenter } => !self.members_in(datacenter).is_empty(),
            Command::BurnDatacenter { datacenter } => self.may_burn(datacenter),
            _ => true,
        }
    }

    /// Sends the first request for the command under way.
    fn ask_for_command(&mut self) {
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
                return self.change_members(MembersChange::Stage(staged.collect()));
            }
            Command::BurnDatacenter { datacenter } if self.members_in(datacenter).is_empty() => {
                return self.end_command();
            }
            Command::BurnDatacenter { datacenter } => {
                let staged = self.members_in(datacenter).into_iter().map(Staged::Remove);
                return self.change_members(MembersChange::Stage(staged.collect()));
            }
            Command::Apply => {
                self.operator.has_plan = false;
                return self.ask_any_node(&AskMembers {}.into());
            }
            Command::Cancel => return self.change_members(MembersChange::Cancel),
            Command::Recover => return self.go_on_recovering(),
            Command::LoseVoters { .. } => unreachable!("nobody is asked for that"),
        };
        self.change_members(MembersChange::Stage(vec![staged]));
    }

    fn change_members(&mut self, change: MembersChange) {
        self.ask_any_node(&ChangeMembers { change, deadline_ms: DEADLINE_MS }.into());
    }

    pub(super) fn change_members_at(&mut self, node: usize, change: MembersChange) {
        self.ask_node(node, &ChangeMembers { change, deadline_ms: DEADLINE_MS }.into());
    }

    /// Sends a request to one of the running nodes.
    fn ask_any_node(&mut self, message: &ClientRequest) {
        let running = self.running_nodes();
        let at = self.operator.random.below(running.len() as u64) as usize;
        self.ask_node(running.get(at).copied().unwrap_or(0), message);
    }

    /// Sends a request to a node. If the node does not run, the request gets no answer.
    pub(super) fn ask_node(&mut self, node: usize, message: &ClientRequest) {
        self.operator.request += 1;
        let request = self.operator.request;
        self.queue.push(self.time_us + PATIENCE_US, Event::Operate { request });
        let mut buffer = BytesMut::new();
        message.put(request, &mut buffer);
        self.trace.add(&[self.time_us, node as u64]);
        self.trace.add_frame(&buffer);
        let frame = read_frame(buffer);
        let message = ClientRequest::read(&frame).expect("what an operator sends can be read");
        let (connection, rights) = (OPERATOR, Arc::clone(&self.rights));
        let event = CoreEvent::Client { connection, request, message, rights };
        let delay_us = self.operator.delay_us(SENT_US);
        self.schedule_task(delay_us, node, Task::Event(Box::new(event)));
    }

    /// Lets the command under way wait, like one whose request has failed.
    pub(super) fn try_again_later(&mut self) {
        self.operator.request += 1;
        self.queue.push(self.time_us + RETRY_US, Event::Operate { request: self.operator.request });
    }

    /// Repeats a request that has failed or has got no answer in time, unless another request has
    /// followed it. Gives the command up after [`FAILURES_MAX`] failures.
    pub(super) fn on_operator_waited(&mut self, request: u64) {
        if request != self.operator.request || self.operator.is_idle() {
            return;
        }
        self.operator.failures += 1;
        let is_recovering = self.operator.commands.front() == Some(&Command::Recover);
        // Runs that lose most voters plan their recovery, but the voters that are left may lose their disks afterwards.
        let is_planned = self.expects_loss() && !self.are_faults_over();
        if !is_recovering && !is_planned && self.needs_recovery() {
            self.operator.commands.push_front(Command::Recover);
        }
        if self.operator.failures > FAILURES_MAX {
            self.end_command();
        } else {
            self.ask_for_command();
        }
    }

    /// Handles the answer of a node to the operator.
    pub(super) fn on_operator_answered(&mut self, request: u64, message: &ClientResponse) {
        if request != self.operator.request {
            return;
        }
        let Some(&command) = self.operator.commands.front() else { return };
        match message {
            ClientResponse::Members(members)
                if command == Command::Apply && !self.operator.has_plan =>
            {
                self.apply_plan(members);
            }
            ClientResponse::Members(members) if command == Command::Recover => {
                self.on_recovery_answered(members);
            }
            ClientResponse::Members(_) => self.end_command(),
            ClientResponse::Failure(failure) => {
                let time_us = self.time_us;
                self.trace.line(time_us, || format!("OPERATOR gets for {command:?}: {failure:?}"));
                if command == Command::Apply && self.is_removed_member_back() {
                    self.operator.commands[0] = Command::Cancel;
                    return self.ask_for_command();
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
                if failure.code == FailureCode::Invalid && !may_succeed_later {
                    self.end_command();
                } else {
                    self.queue.push(time_us + RETRY_US, Event::Operate { request });
                }
            }
            other => panic!("{command:?} is answered by {other:?}"),
        }
    }

    /// Whether a member runs whose removal is staged. Then the plan may be refused.
    fn is_removed_member_back(&self) -> bool {
        let layout = self.record.as_ref().and_then(|record| record.layout.as_ref());
        let runs = |node: &NodeId| self.machines[index_of(*node)].process.is_some();
        layout.is_some_and(|layout| {
            let mut staged = layout.staged.iter();
            staged.any(|change| matches!(change, Staged::Remove(node) if runs(node)))
        })
    }

    /// Computes the plan for the staged changes, as `quoit plan` does, and starts it.
    fn apply_plan(&mut self, members: &Members) {
        let Some(record) = &members.record else { return };
        let staged = record.layout.as_ref().map_or(&[][..], |layout| layout.staged.as_slice());
        match layout::plan(record, staged) {
            Ok(plan) if plan.staged.is_empty() && plan.moves.is_empty() && !has_moves(record) => {
                let newest = self.record.as_ref().and_then(|record| record.layout.as_ref());
                if newest.is_some_and(|layout| !layout.staged.is_empty()) {
                    // This node has not heard of the staged changes yet. `quoit apply` asks all
                    // nodes, and plans with the newest record.
                    let request = self.operator.request;
                    self.queue.push(self.time_us + RETRY_US, Event::Operate { request });
                } else {
                    self.end_command();
                }
            }
            Ok(plan) => {
                self.operator.has_plan = true;
                self.change_members(MembersChange::Apply(plan));
            }
            // The staged changes are not possible any more, for instance because of a new table.
            Err(reason) => {
                let time_us = self.time_us;
                self.trace.line(time_us, || format!("OPERATOR cannot plan: {reason}"));
                // To cancel would not bring lost members back. Their replacements join after the faults.
                let is_lost =
                    |at: usize| self.is_member(at) && self.machines[at].standing == Standing::Gone;
                if (0..self.machines.len()).any(is_lost) && self.datacenter_in_need(None).is_some()
                {
                    return self.end_command();
                }
                self.operator.commands[0] = Command::Cancel;
                self.ask_for_command();
            }
        }
    }

    /// Ends the command under way. The next one begins with an event of its own, because it may end
    /// the process whose answer is being handled.
    pub(super) fn end_command(&mut self) {
        self.operator.commands.pop_front();
        self.operator.recovery = None;
        self.operator.request += 1;
        self.operator.is_removing = false;
        if !self.operator.is_idle() {
            self.queue.push(self.time_us, Event::NextCommand);
        }
    }
}

pub(super) fn has_moves(record: &ClusterRecord) -> bool {
    record.running_moves().next().is_some()
}
