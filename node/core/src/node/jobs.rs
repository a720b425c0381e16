//! Handlers for what the background jobs of feeds, indexes and transactions ask of this node and of its peers.

use quoit_protocol::{Failure, FailureCode, Get, Head, Key, Scan, Seen};
use quoit_ring::{ConflictPolicy, NodeId, ShardId, TableId};
use quoit_storage::layout::StoredKey;

use super::clients::overloaded;
use super::{NodeCore, turn};
use crate::admission::{self, KeyMessage};
use crate::event::{Effect, Effects};
use crate::feed::states;
use crate::member::letters::Content;
use crate::messages::lane::LaneId;
use crate::messages::operation::{Job, OperationId, Origin, Progress, Routing, not_done};
use crate::messages::peer::PeerMessage;
use crate::messages::tasks::{KeyTask, Offer, PeerTask, TaskDone};
use crate::shard::operations::Operation;
use crate::time::Now;
use crate::turn::own_requests::{OwnAction, OwnMessage, OwnRequest};

impl NodeCore {
    /// Delivers a message of this node to itself.
    pub(super) fn on_own_message(&mut self, message: OwnMessage, now: Now, effects: &mut Effects) {
        match message {
            OwnMessage::Request(job, request, asked) => match self.other_shard_of(&asked.key) {
                Some(to) => {
                    turn!(self, now, effects).write_to(to, Content::Request(job, request, asked))
                }
                None => {
                    let origin = Origin::Own { shard: self.shard(), job, request };
                    self.begin_own_request(origin, asked, now, effects);
                }
            },
            OwnMessage::Answer(job, request, answer) => {
                if job == Job::Publisher
                    && let Some(lane) = self.shard.publishers.lane_of_state_task(request)
                {
                    let other = self.publisher_of(lane, now).filter(|it| *it != self.cluster.own());
                    self.shard.publishers.set_replaced(lane, other.is_some());
                }
                let mut turn = turn!(self, now, effects);
                match job {
                    Job::Publisher => self.shard.publishers.on_answer(request, answer, &mut turn),
                    Job::Watch => self.shard.watches.on_answer(request, answer, &mut turn),
                    Job::Past => self.shard.past_reads.on_answer(request, answer, &mut turn),
                    Job::States => self.shard.state_tasks.on_read(request, answer, &mut turn),
                    Job::Call => self.shard.transactions.on_answer(
                        request,
                        answer,
                        &mut self.shard.dots,
                        &mut turn,
                    ),
                    Job::Ending => {
                        self.shard.transactions.endings.on_answer(request, answer, &mut turn)
                    }
                    Job::Due => {
                        self.shard.due.on_answer(request, &mut turn, &mut self.shard.pacing)
                    }
                    Job::Sweep => {
                        self.shard.sweeps.on_answer(request, &answer, &mut turn, &self.shard.pacing)
                    }
                }
            }
            OwnMessage::Sweep(request, message) => {
                self.on_sweep_message((self.cluster.own(), request), *message, now, effects);
            }
            OwnMessage::Flag(request, message) => {
                self.on_flag_message(self.cluster.config.node, request, message, now, effects);
            }
            OwnMessage::EnableTransactions => self.enable_transactions(now, effects),
            OwnMessage::Resolve(key, owner) => {
                self.shard.transactions.endings.resolve(
                    key,
                    *owner,
                    &mut turn!(self, now, effects),
                );
            }
            OwnMessage::Resolved { key, try_id, has_ended } => {
                self.on_resolved(&key, try_id, has_ended, now, effects)
            }
            OwnMessage::Unfinished(decision) => {
                self.shard.transactions.endings.take_over(decision, &mut turn!(self, now, effects));
            }
            OwnMessage::Offer(offer) => self.pass_offer(offer, now, effects),
            OwnMessage::Appended(lane, state) => {
                self.shard.watches.on_appended(lane, &state, &mut turn!(self, now, effects));
            }
        }
    }

    /// Handles a message of a peer's jobs.
    pub(super) fn on_job_message(
        &mut self,
        from: NodeId,
        request: u64,
        message: PeerMessage,
        now: Now,
        effects: &mut Effects,
    ) {
        match message {
            PeerMessage::Task(task) => {
                self.on_task(Origin::Peer { node: from, request }, task, now, effects)
            }
            PeerMessage::TaskDone(done) => self.on_task_done(from, request, done, now, effects),
            PeerMessage::Offer(offer) => {
                self.shard.publishers.on_offer(*offer, &mut turn!(self, now, effects))
            }
            PeerMessage::AskFlag(_) | PeerMessage::FlagAnswer(_) => {
                self.on_flag_message(from, request, message, now, effects);
            }
            sweep @ (PeerMessage::SweepQuestion(_) | PeerMessage::SweepAnswer(_)) => {
                self.on_sweep_message((from, request), sweep, now, effects)
            }
            PeerMessage::PartReport(report) => self.on_part_report(from, *report, now, effects),
            PeerMessage::RetirementReport(it) => self.on_retirement_report(from, *it, now, effects),
            other => unreachable!("{other:?} is not about jobs"),
        }
    }

    /// The shard that has a key, if that is not this one.
    fn other_shard_of(&self, key: &Key) -> Option<ShardId> {
        let own = Some(self.shard()).filter(|own| !own.is_whole())?;
        Some(own.count().shard_of(self.record()?.token(&key.partition))).filter(|it| *it != own)
    }

    pub(super) fn begin_own_request(
        &mut self,
        origin: Origin,
        asked: OwnRequest,
        now: Now,
        effects: &mut Effects,
    ) {
        let OwnRequest { table, key, deadline, action } = asked;
        let routing = self.routing_of(table, &key).map(|(routing, _)| routing);
        let mut turn = turn!(self, now, effects);
        let head = match routing {
            Ok(routing) => admission::forwarded_head(routing, deadline, None, &turn),
            Err(failure) => return turn.refuse(origin, failure),
        };
        // A call was admitted as a whole. A node that is stopping finishes it like any other operation.
        let is_admitted = matches!(origin, Origin::Own { job: Job::Call | Job::Ending, .. });
        if !is_admitted && let Some(failure) = self.job_refusal(now) {
            return turn!(self, now, effects).refuse(origin, failure);
        }
        match action {
            OwnAction::Task(task) => {
                self.begin_task(origin, Box::new(PeerTask { head, key, task }), now, effects)
            }
            OwnAction::Get(level) => {
                let get = Get { head: Head { level, ..head }, key, at_least: Seen::default() };
                self.on_get(origin, get, now, effects);
            }
            OwnAction::Scan { to, limit, direction } => {
                let scan = Scan { head, partition: key.partition, from: key.sort, to, limit };
                self.on_scan(origin, scan, direction, now, effects);
            }
        }
    }

    /// A peer has forwarded a task of one of its jobs.
    pub(super) fn on_task(
        &mut self,
        origin: Origin,
        task: Box<PeerTask>,
        now: Now,
        effects: &mut Effects,
    ) {
        let frees_keys = matches!(&task.task, KeyTask::Transaction(it) if it.frees_keys());
        match self.job_refusal(now).filter(|it| !frees_keys || it.code != FailureCode::Overloaded) {
            Some(failure) => turn!(self, now, effects).refuse(origin, failure),
            None => self.begin_task(origin, task, now, effects),
        }
    }

    fn begin_task(&mut self, origin: Origin, task: Box<PeerTask>, now: Now, effects: &mut Effects) {
        let table = self.cluster.table(task.head.table);
        if table.is_none_or(|table| table.options.policy == ConflictPolicy::Register) {
            return self.begin_change(origin, KeyMessage::Task(task), now, effects);
        }
        let number = self.shard.operations.new_id().number();
        self.shard.state_tasks.begin(number, origin, *task, &mut turn!(self, now, effects));
    }

    /// A question about the flag of a key, or its answer.
    pub(super) fn on_flag_message(
        &mut self,
        from: NodeId,
        request: u64,
        message: PeerMessage,
        now: Now,
        effects: &mut Effects,
    ) {
        let mut turn = turn!(self, now, effects);
        match message {
            PeerMessage::AskFlag(it) => states::replica::on_question(
                from,
                request,
                *it,
                &mut self.shard.back_pressure,
                &mut turn,
            ),
            PeerMessage::FlagAnswer(it) => {
                self.shard.state_tasks.on_flag(from, request, *it, &mut turn)
            }
            other => unreachable!("{other:?} is not about a flag"),
        }
    }

    /// The coordinator of a key has carried out a task that this node has forwarded.
    pub(super) fn on_task_done(
        &mut self,
        from: NodeId,
        request: u64,
        done: Box<TaskDone>,
        now: Now,
        effects: &mut Effects,
    ) {
        let (id, _) = OperationId::of_request(request);
        self.with_operation(id, now, effects, |operation, turn, _| match operation {
            Operation::Forward(forward) => forward.on_task_done(from, done, turn),
            _ => Progress::Continue,
        });
    }

    /// Why this node begins no request of a job. Jobs have as much room again as clients: if clients could crowd them out, the lag
    /// would grow without a bound.
    pub(super) fn job_refusal(&mut self, now: Now) -> Option<Failure> {
        if self.cluster.process.draining || self.shard.membership.is_departing() {
            return self.node_refusal(now);
        }
        (self.operation_count() >= 2 * self.cluster.config.operations_max).then(overloaded)
    }

    /// Gives work to the publisher of a lane: the coordinator of the lane's state.
    fn pass_offer(&mut self, offer: Offer, now: Now, effects: &mut Effects) {
        let lane = LaneId { table: offer.table, lane: offer.lane };
        if let Some(to) = self.other_shard_of(&lane.state_key()) {
            return turn!(self, now, effects).write_to(to, Content::Offer(offer));
        }
        match self.publisher_of(lane, now) {
            Some(node) if node == self.cluster.config.node => {
                self.shard.publishers.on_offer(offer, &mut turn!(self, now, effects));
            }
            Some(to) => {
                // The key has earlier events. If its publisher is dead, its outbox will soon be full.
                if offer.events.is_empty() {
                    self.shard.pending.vigil.relied_on.insert(to);
                    self.shard.pending.vigil.keep(now.instant);
                }
                effects.push(Effect::ToPeer { to, request: 0, message: Box::new(offer).into() })
            }
            // The key stays due, and is offered again.
            None => {}
        }
    }

    /// The node that publishes a lane, as this node sees the cluster. Only the shard with the lane's state knows it.
    pub(super) fn publisher_of(&self, lane: LaneId, now: Now) -> Option<NodeId> {
        let log = self.cluster.table(lane.table)?.tracking.as_ref()?.log;
        let (routing, key) = self.routing_of(log, &lane.state_key()).ok()?;
        if !self.cluster.has(routing.vnode) {
            return None;
        }
        let origin = Origin::Own { shard: self.shard(), job: Job::Publisher, request: 0 };
        self.coordinator_of(routing, &key, origin, now).ok()
    }

    fn routing_of(&self, table: TableId, key: &Key) -> Result<(Routing, StoredKey), Failure> {
        let record = self.cluster.record()?;
        // The shard that asks may follow a later record.
        let dropped = || match table < record.table_id_next {
            true => not_done(FailureCode::UnknownTable, "the table was dropped meanwhile"),
            false => not_done(FailureCode::NotServing, "this node has not heard of the table yet"),
        };
        let (table, token) =
            (record.table_by_id(table).ok_or_else(dropped)?, record.token(&key.partition));
        let stored_key = StoredKey::new(token, table.id, &key.partition, &key.sort)
            .map_err(|error| not_done(FailureCode::Invalid, error.to_string()))?;
        Ok((Routing::new(record, table, record.vnodes.vnode_of(token)), stored_key))
    }
}
