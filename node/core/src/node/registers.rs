//! Requests for keys of `register` tables: finds the node that coordinates each of them, and begins the rounds here.
//!
//! All requests that change a key meet at one node, so that their rounds do not hinder each other. This is the first of
//! the key's [coordinators](quoit_ring::ClusterRecord::register_coordinators) that can be reached and serves. Other
//! nodes forward to it, once: a primary that gets a forwarded request coordinates it. So two nodes may coordinate one
//! key for a while, if they do not reach the same nodes. Then some rounds are repeated, but no result is wrong.

use quoit_protocol::change::{ChangeId, ChangeKey, KeyAction, KeyCondition};
use quoit_protocol::{ClientResponse, Failure, FailureCode, Get, WriteId};
use quoit_ring::{ConflictPolicy, HybridTime, NodeId, TableId};
use quoit_storage::layout::StoredKey;
use smallvec::SmallVec;

use super::clients::overloaded;
use super::{NodeCore, turn};
use crate::admission::{self, KeyMessage, RoutedWrite};
use crate::coordinator::forward::ForwardOperation;
use crate::coordinator::register::{
    PerRequest, ROUND_REQUESTS_MAX, RegisterOperation, RegisterParts, RegisterRequest, RegisterTask,
};
use crate::event::Effects;
use crate::messages::operation::{OperationId, Origin, Progress, Routing, not_done};
use crate::messages::peer::ForwardChange;
use crate::shard::intent_waits::try_has_ended;
use crate::shard::key_queues::KeyRequest;
use crate::shard::operations::Operation;
use crate::shard::register_keys::LentToRound;
use crate::time::Now;
use crate::turn::outbox::Pending;
use crate::turn::rebuilds::Rebuild;

/// How long this node forwards nothing to a coordinator that has refused because it does not serve: it is starting, is
/// stopping, or has a problem with its clock or disk.
const AVOID_MS: u64 = 1_000;

impl NodeCore {
    /// Begins a change or an edit of a key that a client has sent, or that a peer has forwarded.
    pub(super) fn begin_change(
        &mut self,
        origin: Origin,
        change: KeyMessage,
        now: Now,
        effects: &mut Effects,
    ) {
        let id = self.new_id(origin);
        let mut turn = turn!(self, now, effects);
        let routed = match admission::route_message(&change, &mut turn) {
            Ok(routed) if routed.is_register() => routed,
            Ok(routed) => {
                return turn.refuse(origin, admission::no_conditions_in(&routed, turn.cluster));
            }
            Err(failure) => return turn.refuse(origin, unsearched(failure, change.is_repeated())),
        };
        if let Origin::Client { .. } = origin {
            let is_read = matches!(&change, KeyMessage::Change(it) if it.action == KeyAction::Keep);
            turn.observer.count_request(&routed.stored_key, !is_read, now.instant);
        }
        self.coordinate_or_forward(id, origin, change, routed, now, effects);
    }

    /// Coordinates a write or a change of a key in a `register` table, or forwards it.
    pub(super) fn coordinate_or_forward(
        &mut self,
        id: OperationId,
        origin: Origin,
        message: KeyMessage,
        routed: RoutedWrite,
        now: Now,
        effects: &mut Effects,
    ) {
        let coordinator = self.coordinator_of(routed.routing, &routed.stored_key, origin, now);
        let mut turn = turn!(self, now, effects);
        let to = match coordinator {
            Ok(node) => node,
            Err(failure) => return turn.refuse(origin, failure),
        };
        if to != turn.own() {
            let head = admission::forwarded_head(routed.routing, routed.deadline, None, &turn);
            let may_be_left = !matches!(message, KeyMessage::Write(_));
            let forward = ForwardOperation {
                origin,
                to,
                deadline: routed.deadline,
                is_read: false,
                may_be_left,
            };
            return self.send_forward(id, forward, message.into_forward(head), now, effects);
        }
        let (key, is_repeated) = (message.key().clone(), message.is_repeated());
        match admission::admit_register(origin, message, &routed, &mut turn) {
            Ok(request) => {
                let RoutedWrite { routing, stored_key, .. } = routed;
                let pressure = &mut self.shard.back_pressure;
                if matches!(&request.task, RegisterTask::Prepare(it) if it.step.may_change()) {
                    pressure.charge(&stored_key, &self.shard.due, &turn);
                } else if request.task.may_change()
                    && !request.may_be_done
                    && let Some(failure) = pressure.refusal(&stored_key, &self.shard.due, &turn)
                {
                    return turn.refuse(origin, failure);
                }
                self.coordinate(KeyRequest { routing, key, stored_key, request }, now, effects);
            }
            Err(failure) => turn.refuse(origin, unsearched(failure, is_repeated)),
        }
    }

    /// Coordinates the round that answers a read, or forwards the read. For reads that have found no state on a
    /// majority of the replicas, or an expired value.
    pub(super) fn coordinate_or_forward_read(
        &mut self,
        asked: KeyRequest,
        now: Now,
        effects: &mut Effects,
    ) {
        let RegisterRequest { origin, deadline, .. } = asked.request;
        let own = self.cluster.config.node;
        let to = match self.coordinator_of(asked.routing, &asked.stored_key, origin, now) {
            Ok(node) if node == own => return self.coordinate(asked, now, effects),
            Ok(node) => node,
            Err(failure) => {
                return turn!(self, now, effects).refuse(origin, failure);
            }
        };
        let id = self.new_id(origin);
        let turn = turn!(self, now, effects);
        let head = admission::forwarded_head(asked.routing, deadline, None, &turn);
        let change = ChangeKey {
            // Nothing is changed, so the id only has to differ from those of other requests.
            id: ChangeId { write: WriteId(own.0, id.number()), begun: head.time },
            head,
            key: asked.key,
            condition: KeyCondition::Any,
            action: KeyAction::Keep,
            is_repeated: false,
            is_listed: false,
        };
        let forward = ForwardOperation { origin, to, deadline, is_read: true, may_be_left: true };
        let message = Box::new(ForwardChange { change }).into();
        self.send_forward(id, forward, message, now, effects);
    }

    /// Begins the read of a key whose replicas differ in the pages of a scan.
    pub(super) fn begin_scan_read(
        &mut self,
        request: u64,
        get: Get,
        now: Now,
        effects: &mut Effects,
    ) {
        // The scan and its span are operations too. With a limit of two, no such read would ever begin.
        let (origin, is_full) =
            (Origin::Scan { request }, self.is_full() && self.foreground_count() > 2);
        let id = self.shard.operations.new_id();
        let mut turn = turn!(self, now, effects);
        match if is_full {
            Err(overloaded())
        } else {
            admission::admit_get(id, origin, get, &mut turn)
        } {
            Ok(parts) => self.begin_read(parts, now, effects),
            Err(failure) => turn.refuse(origin, failure),
        }
    }

    /// Passes the answer of such a read to its scan.
    pub(super) fn on_scan_read(
        &mut self,
        request: u64,
        response: ClientResponse,
        now: Now,
        effects: &mut Effects,
    ) {
        let (id, slot) = OperationId::of_request(request);
        self.with_operation(id, now, effects, |operation, turn, _| match operation {
            Operation::Scan(scan) => scan.on_key_read(slot, response, turn),
            Operation::Query(query) => query.on_key_read(slot, response, turn),
            Operation::Span(span) => span.on_page(slot, response, turn),
            _ => Progress::Continue,
        });
    }

    /// Rebuilds a key of a `register` table: a round brings it into one state on a majority of the replicas. If it is
    /// impossible now, the request is forgotten, like other rebuilds.
    ///
    /// Only a primary coordinates the round. The learner of a joint configuration forwards the request as a read, for which
    /// rounds write the state in a joint configuration.
    pub(super) fn begin_register_rebuild(
        &mut self,
        rebuild: &Rebuild,
        now: Now,
        effects: &mut Effects,
    ) {
        let mut turn = turn!(self, now, effects);
        let Ok(routed) = admission::route_rebuild(rebuild, &mut turn) else { return };
        let RoutedWrite { routing, stored_key, deadline, .. } = routed;
        let is_primary = admission::coordinated_routing(routing, turn.cluster).is_ok();
        if self.shard.key_queues.has_rebuild(&stored_key)
            || self.shard.pending.rebuilds.has_yielded(&stored_key, now.instant)
        {
            return;
        }
        let task = if is_primary { RegisterTask::Rebuild } else { RegisterTask::Read };
        let request = RegisterRequest::new(Origin::Nobody, deadline, task);
        let asked = KeyRequest { routing, key: rebuild.key.clone(), stored_key, request };
        match is_primary {
            true => self.coordinate(asked, now, effects),
            false => self.coordinate_or_forward_read(asked, now, effects),
        }
    }

    /// The node that coordinates a request for a key.
    pub(super) fn coordinator_of(
        &self,
        routing: Routing,
        key: &StoredKey,
        origin: Origin,
        now: Now,
    ) -> Result<NodeId, Failure> {
        let (own, liveness) = (self.cluster.config.node, &self.cluster.liveness);
        let Routing { vnode, placement, .. } = routing;
        let mut nodes = SmallVec::<[NodeId; 3]>::new();
        if let Some(record) = self.record() {
            nodes.extend(record.register_coordinators(vnode, placement, key.token()));
            // A plain write ends as unknown if its coordinator loses its seat during the round.
            let parting = record.parting_owners(vnode);
            nodes.sort_by_key(|node| parting.contains(node));
        }
        // A source that coordinates no more is still a replica.
        let mut replicas = nodes.clone();
        if self.shard.membership.coordination.ends_rounds(routing, now.instant)
            && nodes.contains(&own)
        {
            nodes.retain(|node| *node != own);
            if nodes.is_empty() || matches!(origin, Origin::Peer { .. }) {
                // The move takes about a second. Clients try for that long only after this code.
                let reason = "the key is moving to another node: try again";
                return Err(not_done(FailureCode::NotServing, reason));
            }
        }
        if let Origin::Peer { .. } = origin {
            return match nodes.contains(&own) {
                true => Ok(own),
                false => Err(not_done(
                    FailureCode::WrongConfiguration,
                    "the request was forwarded to a node that is no primary of its key: try again",
                )),
            };
        }
        replicas.retain(|node| *node == own || liveness.is_connected(*node));
        nodes.retain(|node| replicas.contains(node));
        // A job stays with a coordinator that is merely slow. At another one, its rounds would compete with those of the clients,
        // and would end the key's reservation, which puts hybrid time seconds ahead.
        let Pending { silences, vigil, .. } = &self.shard.pending;
        let penalty = |node: NodeId| match origin {
            _ if vigil.is_silent(node) => 1,
            Origin::Own { .. } => silences.job_penalty(node, now.instant, liveness),
            _ => silences.penalty(node, now.instant, &self.cluster),
        };
        // The first one that answers and serves or, if none seems to, the first one.
        let may_serve = |node: &NodeId| match *node == own {
            _ if self.cluster.is_left_behind(*node, replicas.iter().copied(), now.instant) => false,
            _ if self.cluster.is_slower_than_most(*node, replicas.iter().copied()) => false,
            true => self.coordination_problem().is_none(),
            false => penalty(*node) == 0 && !self.is_avoided(*node, now),
        };
        let serving = nodes.iter().copied().find(may_serve);
        serving.or(nodes.first().copied()).ok_or_else(|| {
            not_done(FailureCode::Unavailable, "no primary of the key can be reached")
        })
    }

    /// Whether a peer has lately refused a forwarded request because it does not serve.
    pub(super) fn is_avoided(&self, node: NodeId, now: Now) -> bool {
        self.shard.avoided.get(&node).is_some_and(|until| now.instant < *until)
    }

    /// A peer has answered a forwarded request. If it does not serve now, other nodes coordinate in its place for a
    /// while. The client may repeat the request.
    ///
    /// The client gets this node's time with the answer, and begins its next change at this time. So it must not be earlier
    /// than the state that the coordinator has found or written.
    pub(super) fn note_forwarded(
        &mut self,
        from: NodeId,
        result: &Result<ClientResponse, Failure>,
        now: Now,
    ) {
        if matches!(result, Err(failure) if failure.code == FailureCode::NotServing) {
            self.shard.avoided.insert(from, now.instant.plus_ms(AVOID_MS));
        }
        if !self.cluster.consensus.has_registers() {
            return;
        }
        let time = match result {
            Ok(ClientResponse::Written(written)) => written.time,
            Ok(ClientResponse::Changed(changed)) => changed.time,
            Ok(ClientResponse::Edited(edited)) => edited.time,
            Ok(_) => HybridTime::ZERO,
            Err(failure) => failure.time,
        };
        self.adopt_peer_time(time, now);
    }

    /// Whether a table has the policy `register`.
    pub(super) fn is_register(&self, table: TableId) -> bool {
        let table = self.cluster.table(table);
        table.is_some_and(|table| table.options.policy == ConflictPolicy::Register)
    }

    /// Begins a round for a request, or lets the request wait until the round in progress for its key has ended.
    fn coordinate(&mut self, asked: KeyRequest, now: Now, effects: &mut Effects) {
        if let Some(failure) = self.coordination_problem() {
            return self.refuse_request(&asked.request, failure, now, effects);
        }
        let (intents, mut turn) =
            (&mut self.shard.register_keys.intents, turn!(self, now, effects));
        if let RegisterTask::Release { try_id, .. } = asked.request.task {
            intents.on_ended(&asked.stored_key, try_id, &mut turn);
        }
        let Some(asked) = intents.divert(asked, &mut turn) else { return };
        // Most requests find their key idle. They need no place in its queue.
        let is_alone =
            now.instant < asked.request.deadline && self.shard.key_queues.begin_alone(&asked);
        if !is_alone
            && !asked.request.task.makes_room()
            && self.shard.key_queues.is_full(&asked.stored_key)
        {
            let reason = "the maximum number of requests waits for this key: try again later";
            let failure = not_done(FailureCode::Overloaded, reason);
            return self.refuse_request(&asked.request, failure, now, effects);
        }
        self.shard.pending.rebuilds.running += usize::from(asked.is_rebuild());
        let key = asked.stored_key.clone();
        if is_alone {
            if self.begin_round([asked], now, effects) == Progress::Done {
                self.on_round_ended(&key, now, effects);
            }
        } else if self.shard.key_queues.add(asked) {
            self.begin_rounds(&key, now, effects);
        }
    }

    /// Begins the next round of a key. A round that ends at once is followed by another one.
    pub(super) fn begin_rounds(&mut self, key: &StoredKey, now: Now, effects: &mut Effects) {
        self.refuse_late_requests(now, effects);
        // A loop, and no recursion through `on_round_ended`: many rounds in a row may end at once.
        while let Some(asked) = self.shard.key_queues.begin(key) {
            if self.begin_round(asked, now, effects) == Progress::Continue {
                return;
            }
            self.end_round(key);
        }
    }

    /// Notes that the round of a key has ended. Returns whether requests wait for the next one.
    fn end_round(&mut self, key: &StoredKey) -> bool {
        self.queue_returning(key);
        let ended = self.shard.key_queues.end(key);
        self.shard.pending.rebuilds.running -= ended.rebuilds;
        ended.has_waiting
    }

    /// Queues requests that have waited for an intent, if it may be gone. Returns whether the caller must begin their round.
    pub(super) fn queue_returning(&mut self, key: &StoredKey) -> bool {
        let mut is_idle = false;
        for asked in self.shard.register_keys.intents.take_returning(key, ROUND_REQUESTS_MAX) {
            self.shard.pending.rebuilds.running += usize::from(asked.is_rebuild());
            is_idle |= self.shard.key_queues.add(asked);
        }
        is_idle
    }

    /// Puts the releases of a round first, adds requests that wait for them, and refuses the prepares of tries that have ended.
    fn arrange_round(
        &mut self,
        key: &StoredKey,
        requests: &mut PerRequest<RegisterRequest>,
        now: Now,
        effects: &mut Effects,
    ) {
        let (intents, mut turn) =
            (&mut self.shard.register_keys.intents, turn!(self, now, effects));
        for request in requests.iter() {
            if let RegisterTask::Release { try_id, .. } = request.task {
                intents.on_released(key, try_id);
            }
        }
        let returning = intents.take_returning(key, ROUND_REQUESTS_MAX - requests.len());
        requests.insert_many(0, returning.into_iter().map(|it| it.request));
        requests.sort_by_key(|it| !matches!(it.task, RegisterTask::Release { .. }));
        requests.retain(|request| {
            let is_outdated = intents.is_outdated(request);
            if is_outdated {
                request.refuse(&try_has_ended(), &mut turn);
            }
            !is_outdated
        });
    }

    /// Begins a round that carries out these requests for one key.
    fn begin_round(
        &mut self,
        asked: impl AsRef<[KeyRequest]> + IntoIterator<Item = KeyRequest>,
        now: Now,
        effects: &mut Effects,
    ) -> Progress {
        let turn = turn!(self, now, effects);
        let all = asked.as_ref();
        // A round has one routing for all its requests. That of a traced request is preferred, so that the trace shows
        // the round.
        let traced = all.iter().find(|it| it.routing.trace.is_some()).unwrap_or(&all[0]);
        let routing = admission::coordinated_routing(traced.routing, turn.cluster);
        let mut asked = asked.into_iter();
        let KeyRequest { key, stored_key, request, .. } =
            asked.next().expect("a round has requests");
        let mut requests = PerRequest::from([request]);
        requests.extend(asked.map(|it| it.request));
        if requests
            .iter()
            .any(|it| matches!(it.task, RegisterTask::Prepare(_) | RegisterTask::Release { .. }))
        {
            self.arrange_round(&stored_key, &mut requests, now, effects);
            if requests.is_empty() {
                return Progress::Done;
            }
        }
        let routing = match routing {
            Ok(routing) => routing,
            Err(failure) => {
                for request in &requests {
                    self.refuse_request(request, failure.clone(), now, effects);
                }
                return Progress::Done;
            }
        };
        let id = self.shard.operations.new_id();
        let mut turn = turn!(self, now, effects);
        requests.iter().for_each(|it| turn.observer.traces.name(it.origin, id));
        turn.observer.counters.rounds += 1;
        let parts = RegisterParts { id, routing, key, stored_key, requests };
        let mut lent = LentToRound {
            dots: &mut self.shard.dots,
            hints: &mut self.shard.hints,
            hedge_delays: &mut self.shard.hedge_delays,
            back_pressure: &mut self.shard.back_pressure,
            register_keys: &mut self.shard.register_keys,
        };
        let (round, progress) = RegisterOperation::begin(parts, &mut turn, &mut lent);
        if progress == Progress::Continue {
            self.shard.operations.keep(id, Operation::Register(round));
        }
        progress
    }

    /// A round has ended, and all its requests are answered. Begins the next one, if requests wait for the same key.
    pub(super) fn on_round_ended(&mut self, key: &StoredKey, now: Now, effects: &mut Effects) {
        if self.end_round(key) {
            self.begin_rounds(key, now, effects);
        }
    }

    /// Refuses a request that was in no round.
    fn refuse_request(
        &mut self,
        request: &RegisterRequest,
        failure: Failure,
        now: Now,
        effects: &mut Effects,
    ) {
        let failure = unsearched(failure, request.may_be_done);
        turn!(self, now, effects).refuse(request.origin, failure);
    }

    /// Refuses the waiting requests whose deadline has passed.
    pub(super) fn refuse_late_requests(&mut self, now: Now, effects: &mut Effects) {
        for late in self.shard.key_queues.take_late(now.instant) {
            self.shard.pending.rebuilds.running -= usize::from(late.is_rebuild());
            let failure = not_done(
                FailureCode::Unavailable,
                "time ran out while the request waited for earlier ones of the same key; it was not begun",
            );
            self.refuse_request(&late.request, failure, now, effects);
        }
    }

    /// Passes a new version of the record to all rounds in progress. Replicas serve only the steps of rounds that began
    /// under the version that they follow.
    pub(super) fn renew_rounds(&mut self, now: Now, effects: &mut Effects) {
        for id in self.shard.operations.ids() {
            let is_round =
                matches!(self.shard.operations.get_mut(id), Some(Operation::Register(_)));
            if is_round {
                self.with_operation(id, now, effects, |operation, turn, lent| match operation {
                    Operation::Register(round) => round.on_new_record(turn, &mut lent.for_round()),
                    _ => Progress::Continue,
                });
            }
        }
    }
}

/// The failure of a request for which no round has searched its key. The request is certainly not done, unless the
/// client repeats a change: an earlier attempt may have made it, whatever is wrong with this one.
fn unsearched(failure: Failure, is_repeated: bool) -> Failure {
    Failure { unknown: is_repeated, ..failure }
}
