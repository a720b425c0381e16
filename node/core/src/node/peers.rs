//! Handlers for messages of peers, for lost connections, and the pings.

use quoit_protocol::{ClientResponse, Failure};
use quoit_ring::NodeId;
use quoit_storage::engine::Direction;

use super::{NodeCore, turn};
use crate::admission::KeyMessage;
use crate::coordinator::operation::{OperationId, Origin, Progress};
use crate::event::{Effect, Effects, Tag};
use crate::messages::peer::{PeerMessage, Ping, Refusal, Relay, Relayed, Stopped};
use crate::repair::anti_entropy::serve::{ExchangeRequest, NotServed};
use crate::replica::{self, ReplicaAnswer, ReplicaRequest};
use crate::shard::operations::Operation;
use crate::time::Now;
use crate::turn::relays;

impl NodeCore {
    pub(super) fn on_peer(
        &mut self,
        from: NodeId,
        request: u64,
        message: PeerMessage,
        now: Now,
        effects: &mut Effects,
    ) {
        // A stranger is a peer that is no member of the record in force.
        if self.is_not_member(from) {
            return self.on_stranger(from, message, now, effects);
        }
        self.shard.pending.silences.end(from);
        // Transfers get the same kinds of answer as exchanges. Only the number of the request tells them apart.
        if self.shard.membership.awaits(from, request, &message) {
            let mut turn = turn!(self, now, effects);
            return self.shard.membership.on_peer(
                from,
                request,
                message,
                &mut turn,
                &mut self.shard.pacing,
            );
        }
        match message {
            PeerMessage::Read(read) => {
                self.serve_peer(from, request, &ReplicaRequest::Read(read), now, effects);
            }
            PeerMessage::Merge(merge) => {
                self.serve_peer(from, request, &ReplicaRequest::Merge(merge), now, effects);
            }
            PeerMessage::Page(page) => {
                self.serve_peer(
                    from,
                    request,
                    &ReplicaRequest::Page(page, Direction::Ascending),
                    now,
                    effects,
                );
            }
            PeerMessage::PageDescending(page) => {
                let page = ReplicaRequest::Page(page.0, Direction::Descending);
                self.serve_peer(from, request, &page, now, effects);
            }
            PeerMessage::Rows(rows) => {
                self.serve_peer(from, request, &ReplicaRequest::Rows(*rows), now, effects);
            }
            PeerMessage::RowsAnswer(answer) => {
                self.adopt_peer_time(answer.time, now);
                self.on_answer(from, request, ReplicaAnswer::Rows(answer.rows), now, effects);
            }
            PeerMessage::EmptyVnodes(asked) => {
                self.serve_peer(from, request, &ReplicaRequest::EmptyVnodes(asked), now, effects);
            }
            PeerMessage::EmptyVnodesAnswer(answer) => {
                self.adopt_peer_time(answer.time, now);
                self.on_answer(
                    from,
                    request,
                    ReplicaAnswer::EmptyVnodes(answer.empty),
                    now,
                    effects,
                );
            }
            PeerMessage::PromiseKey(promise) => {
                self.serve_peer(from, request, &ReplicaRequest::Promise(promise), now, effects);
            }
            PeerMessage::AcceptKey(accept) => {
                self.serve_peer(from, request, &ReplicaRequest::Accept(accept), now, effects);
            }
            PeerMessage::Relay(relay) => self.on_relay(from, request, *relay, now, effects),
            PeerMessage::Relayed(relayed) => self.on_relayed(*relayed, now, effects),
            PeerMessage::ReadAnswer(answer) => {
                self.adopt_peer_time(answer.time, now);
                let floor = answer.floor.unwrap_or_default();
                let answer = ReplicaAnswer::Read(answer.found, floor);
                self.on_answer(from, request, answer, now, effects);
            }
            PeerMessage::MergeAnswer(answer) => {
                self.adopt_peer_time(answer.time, now);
                self.on_merge_answer(from, request, answer.merged, now, effects);
            }
            PeerMessage::PageAnswer(answer) => {
                self.adopt_peer_time(answer.time, now);
                let floor = answer.floor.unwrap_or_default();
                let answer = ReplicaAnswer::Page(answer.page, floor);
                self.on_answer(from, request, answer, now, effects);
            }
            PeerMessage::Forward(forward) => {
                self.on_forward(from, request, KeyMessage::Write(forward.write), now, effects);
            }
            PeerMessage::ForwardChange(forward) => {
                self.on_forward(from, request, KeyMessage::Change(forward.change), now, effects);
            }
            PeerMessage::ForwardEdit(forward) => {
                self.on_forward(
                    from,
                    request,
                    KeyMessage::Edit(Box::new(forward.edit)),
                    now,
                    effects,
                );
            }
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
            PeerMessage::Stages(stages) => self.observer.traces.on_stages(from, request, stages),
            PeerMessage::Forwarded(forwarded) => {
                let result = forwarded.result.map(ClientResponse::from);
                self.on_forwarded(from, request, result, now, effects);
            }
            PeerMessage::ChangeForwarded(forwarded) => {
                let response = Box::new(forwarded.changed).into();
                self.on_forwarded(from, request, Ok(response), now, effects);
            }
            PeerMessage::EditForwarded(forwarded) => {
                let response = Box::new(forwarded.edited).into();
                self.on_forwarded(from, request, Ok(response), now, effects);
            }
            PeerMessage::CompareRoots(it) => {
                self.serve_exchange(from, request, ExchangeRequest::Roots(it), now, effects);
            }
            PeerMessage::CompareNodes(it) => {
                self.serve_exchange(from, request, ExchangeRequest::Nodes(it), now, effects);
            }
            PeerMessage::Reconcile(it) => {
                self.serve_exchange(from, request, ExchangeRequest::Reconcile(it), now, effects);
            }
            PeerMessage::Push(it) => {
                self.serve_exchange(from, request, ExchangeRequest::Push(it), now, effects);
            }
            PeerMessage::HandOver(it) => {
                self.serve_exchange(from, request, ExchangeRequest::HandOver(it), now, effects);
            }
            PeerMessage::Pushed(pushed) if self.shard.handoff.awaits(from, request) => {
                self.adopt_peer_time(pushed.time, now);
                let mut turn = turn!(self, now, effects);
                self.shard.handoff.on_answer(
                    from,
                    request,
                    pushed,
                    &mut turn,
                    &mut self.shard.hints,
                );
            }
            answer @ (PeerMessage::RootsCompared(_)
            | PeerMessage::NodesCompared(_)
            | PeerMessage::Reconciled(_)
            | PeerMessage::Pushed(_)) => {
                let mut turn = turn!(self, now, effects);
                self.shard.anti_entropy.on_peer(
                    from,
                    request,
                    answer,
                    &mut turn,
                    &mut self.shard.pacing,
                );
            }
            PeerMessage::AskPromise(ask) => {
                self.adopt_peer_time(ask.time, now);
                // A change that a feed lacks delays the promise as a write in progress does.
                let oldest_dot = self.shard.operations.oldest_dot();
                let oldest_dot = oldest_dot.into_iter().chain(self.shard.due.earliest_flag()).min();
                let mut turn = turn!(self, now, effects);
                self.shard.settling.on_ask_promise(
                    (from, request),
                    &ask,
                    oldest_dot,
                    &mut turn,
                    &self.shard.hints,
                    &self.shard.leftover_vnodes,
                );
            }
            PeerMessage::Promised(promised) => {
                self.adopt_peer_time(promised.time, now);
                self.shard.settling.on_promised(from, request, &promised, now.instant);
            }
            PeerMessage::CheckFragment(check) => {
                self.check_fragment(self.cluster.own(), check, now, effects)
            }
            PeerMessage::Settle(settle) => {
                self.adopt_peer_time(settle.time, now);
                let mut turn = turn!(self, now, effects);
                if let Err(what) = self.shard.settling.on_settle(from, settle, &mut turn) {
                    turn.refuse_malformed(from, what);
                }
            }
            sweep @ (PeerMessage::SweepQuestion(_) | PeerMessage::SweepAnswer(_)) => {
                self.on_sweep_message((from, request), sweep, now, effects)
            }
            PeerMessage::PartReport(report) => self.on_part_report(from, *report, now, effects),
            PeerMessage::RetirementReport(it) => self.on_retirement_report(from, *it, now, effects),
            PeerMessage::Ping(ping) => self.on_ping(from, &ping, now, effects),
            PeerMessage::Stopped(_) => self.on_peer_stopped(from, now, effects),
            PeerMessage::TakeOver(ask) => self.on_take_over(from, request, &ask, now, effects),
            // `Hello` and `Welcome` belong to the handshake, which the driver has completed. `membership` has taken
            // every `TookOver` above.
            PeerMessage::Hello(_) | PeerMessage::Welcome(_) | PeerMessage::TookOver(_) => {}
            record @ (PeerMessage::Prepare(_)
            | PeerMessage::Promise(_)
            | PeerMessage::Accept(_)
            | PeerMessage::Accepted(_)
            | PeerMessage::Decided(_)
            | PeerMessage::AskRecord(_)
            | PeerMessage::NotMember(_)) => {
                let mut events = Vec::new();
                let consensus = &mut self.cluster.consensus;
                consensus.on_message(from, request, record, now.instant, effects, &mut events);
                self.on_record_events(events, now, effects);
            }
        }
    }

    /// Serves a coordinator's request to this replica.
    fn serve_peer(
        &mut self,
        from: NodeId,
        request: u64,
        message: &ReplicaRequest,
        now: Now,
        effects: &mut Effects,
    ) {
        self.adopt_peer_time(message.head().time, now);
        self.shard.pacing.foreground.note(now.instant);
        if message.head().deadline_ms == 0 {
            // The time ran out on the way, and the coordinator has given up.
            self.observer.counters.too_late += 1;
            return;
        }
        if message.head().trace.is_some() {
            self.observer.traces.begin_serving(from, request, now.instant);
        }
        let mut turn = turn!(self, now, effects);
        let admitted = match turn.cluster.record() {
            _ if turn.is_storage_full() => Err(Refusal::Overloaded),
            _ if !turn.cluster.continuity.is_confirmed() => Err(Refusal::Recovering),
            Err(_) => Err(Refusal::WrongConfiguration),
            Ok(_) if !turn.cluster.has(message.head().vnode) => Err(Refusal::WrongConfiguration),
            Ok(record) => {
                replica::admit(record, turn.own(), message, turn.cluster.config.message_bytes_max)
                    .and_then(|storage| replica::verify_ballot(storage, &turn))
                    .and_then(|storage| turn.verify_disk(storage))
            }
        };
        match admitted {
            Ok(storage) => {
                turn.outbox.before_merge(message);
                let until = now.instant.plus_ms(u64::from(message.head().deadline_ms));
                let (takes_floor, fence) = (message.takes_floor(), message.fence());
                let tag = Tag::Peer { from, request, takes_floor, fence };
                turn.ask_storage_with_hints(tag, storage, until, &mut self.shard.hints);
            }
            Err(refusal) => {
                let answer = message.refused(refusal);
                turn.answer_peer((from, request), answer, false);
            }
        }
    }

    /// A coordinator in another datacenter asks this replica to carry out a request, and to hand it on to its neighbours.
    /// They come first, because they wait longer.
    fn on_relay(
        &mut self,
        from: NodeId,
        request: u64,
        relay: Relay,
        now: Now,
        effects: &mut Effects,
    ) {
        let Relay { request: relayed, others } = relay;
        let mut turn = turn!(self, now, effects);
        relays::hand_on(from, &relayed, others, &mut turn);
        self.serve_peer(from, request, &relayed.into(), now, effects);
    }

    /// A neighbour has handed a coordinator's request on. This replica checks it as if the coordinator had sent it, and
    /// answers the coordinator.
    fn on_relayed(&mut self, relayed: Relayed, now: Now, effects: &mut Effects) {
        let Relayed { coordinator, number, request } = relayed;
        let is_member = self.record().is_some_and(|record| record.member(coordinator).is_some());
        if is_member && coordinator != self.cluster.config.node {
            self.serve_peer(coordinator, number, &request.into(), now, effects);
        }
    }

    /// A replica has answered a request to store something.
    fn on_merge_answer(
        &mut self,
        from: NodeId,
        request: u64,
        merged: Result<(), Refusal>,
        now: Now,
        effects: &mut Effects,
    ) {
        let is_relayed = self.shard.pending.relays.on_answer(from, request);
        self.observer.counters.relayed_writes += u64::from(is_relayed);
        self.on_answer(from, request, ReplicaAnswer::Merge(merged), now, effects);
    }

    /// Serves one step of an exchange that a peer has begun.
    fn serve_exchange(
        &mut self,
        from: NodeId,
        request: u64,
        message: ExchangeRequest,
        now: Now,
        effects: &mut Effects,
    ) {
        let head = *message.head();
        self.adopt_peer_time(head.time, now);
        if let ExchangeRequest::Roots(roots) = &message {
            self.hasten_refill(&roots.giving_up, head.placement, now);
        }
        let mut turn = turn!(self, now, effects);
        let kind = message.kind();
        let distrust = |vnode| self.shard.recovery.distrust(vnode);
        let waits_for_writes = message.first_comparisons().iter().any(|&compared| {
            self.shard.membership.coordination.delays_removal(compared, &turn)
                && self.shard.operations.is_writing(|vnode| vnode == compared.0)
        });
        let is_hint = matches!(message, ExchangeRequest::HandOver(_));
        let exceeds_share = message.exceeds_share(&turn, &mut self.shard.pacing);
        let gives_up_first = match (&message, &mut self.shard.anti_entropy.removal) {
            (ExchangeRequest::Roots(roots), Some(own)) => {
                own.on_announced(from, &roots.giving_up, &turn)
            }
            _ => false,
        };
        let refusal = match turn.cluster.record() {
            _ if waits_for_writes || exceeds_share => Refusal::Overloaded,
            _ if gives_up_first => Refusal::Recovering,
            _ if turn.is_storage_full() || turn.outbox.is_disk_hanging() => Refusal::Overloaded,
            _ if !turn.cluster.continuity.is_confirmed() => Refusal::Recovering,
            _ if turn.cluster.is_relabelling && !is_hint => Refusal::WrongConfiguration,
            Err(_) => Refusal::WrongConfiguration,
            Ok(record) => match message.admit(record, turn.cluster.replica(), from, distrust) {
                Ok(storage) => {
                    let until = now.instant.plus_ms(u64::from(head.deadline_ms));
                    return turn.outbox.ask_storage(
                        Tag::PeerExchange { from, request, is_hint },
                        storage,
                        until,
                    );
                }
                Err(NotServed::Malformed(what)) => return turn.refuse_malformed(from, what),
                Err(NotServed::OtherRecord) => Refusal::WrongConfiguration,
                Err(NotServed::Recovering) => Refusal::Recovering,
            },
        };
        let message = kind.refused(refusal, turn.time());
        turn.outbox.push(Effect::ToPeer { to: from, request, message });
    }

    /// A peer has forwarded a client's request to this node.
    fn on_forward(
        &mut self,
        from: NodeId,
        request: u64,
        message: KeyMessage,
        now: Now,
        effects: &mut Effects,
    ) {
        let origin = Origin::Peer { node: from, request };
        if message.head().trace.is_some() {
            self.observer.traces.begin(origin, None, now.instant);
        }
        if let Some(failure) = self.node_refusal(now) {
            return turn!(self, now, effects).refuse(origin, failure);
        }
        match message {
            KeyMessage::Write(write) => self.begin_write(origin, write, now, effects),
            KeyMessage::Change(_) | KeyMessage::Edit(_) | KeyMessage::Task(_) => {
                self.begin_change(origin, message, now, effects)
            }
        }
    }

    fn on_forwarded(
        &mut self,
        from: NodeId,
        request: u64,
        result: Result<ClientResponse, Failure>,
        now: Now,
        effects: &mut Effects,
    ) {
        self.observer.traces.on_answered(from, request, now.instant);
        self.note_forwarded(from, &result, now);
        let (id, _) = OperationId::of_request(request);
        self.with_operation(id, now, effects, |operation, turn, _| match operation {
            Operation::Forward(forward) => forward.on_forwarded(from, result, turn),
            Operation::Write(_)
            | Operation::Read(_)
            | Operation::Scan(_)
            | Operation::Query(_)
            | Operation::Span(_)
            | Operation::Register(_) => Progress::Continue,
        });
    }

    /// Passes the answer of a replica to its operation. The replica may be this node.
    pub(super) fn on_answer(
        &mut self,
        from: NodeId,
        request: u64,
        answer: ReplicaAnswer,
        now: Now,
        effects: &mut Effects,
    ) {
        if from != self.cluster.config.node
            && let Some(Refusal::WrongConfiguration | Refusal::UnknownTable) = answer.refusal()
        {
            // One of the two nodes follows an older cluster record. The ping names this node's epoch, so that the node
            // that is behind asks for the newer record.
            self.send_ping(from, now, effects);
            // Without changes of members, only a peer that has no record yet refuses a configuration number. The steps
            // of a round are refused under any other record.
            let is_newer = self.cluster.liveness.epoch(from) > self.cluster.consensus.epoch()
                && !self.may_be_of_round(request);
            self.cluster.has_missed_changes |=
                is_newer && answer.refusal() == Some(&Refusal::WrongConfiguration);
            // While members change, operations are tried again as soon as both nodes follow the same record. Rounds
            // always are.
            if self.cluster.may_owners_change() || self.cluster.consensus.has_registers() {
                self.cluster.consensus.ask(from, now.instant, effects);
            }
        }
        self.observer.traces.on_answered(from, request, now.instant);
        let (id, slot) = OperationId::of_request(request);
        // An operation may end before all replicas have answered. A late answer still decides whether its replica
        // needs a hint, and whether the next round must spare that replica.
        if self.shard.operations.get_mut(id).is_none() {
            self.shard.register_keys.in_transit.on_answer(request);
            let mut turn = turn!(self, now, effects);
            return self.shard.unacknowledged_writes.on_answer(
                (id, slot),
                from,
                &answer,
                &mut turn,
                &mut self.shard.hints,
            );
        }
        self.with_operation(id, now, effects, |operation, turn, lent| {
            operation.on_answer(from, slot, answer, turn, lent)
        });
    }

    pub(super) fn on_peer_lost(&mut self, node: NodeId, now: Now, effects: &mut Effects) {
        // First, so that no operation below turns to the lost peer again.
        self.cluster.liveness.on_disconnected(node);
        self.give_up_on(node, now, effects);
    }

    /// Ends all that waits for a peer which counts as disconnected.
    pub(super) fn give_up_on(&mut self, node: NodeId, now: Now, effects: &mut Effects) {
        self.shard.pending.silences.end(node);
        self.shard.register_keys.in_transit.on_peer_lost(node);
        self.shard.holds.parts.on_peer_lost(node);
        for id in self.shard.operations.ids() {
            self.with_operation(id, now, effects, |operation, turn, lent| {
                operation.on_peer_lost(node, turn, lent)
            });
        }
        let mut turn = turn!(self, now, effects);
        self.shard.register_keys.intents.on_peer_lost(node, &mut turn);
        self.shard.anti_entropy.on_peer_lost(node, &mut turn);
        self.shard.membership.on_peer_lost(node, &mut turn);
        self.shard.sweeps.on_peer_lost(node, &mut turn, &self.shard.pacing);
        self.shard.handoff.on_peer_lost(node, &turn, &mut self.shard.hints);
        self.shard.unacknowledged_writes.on_peer_lost(node, &mut turn, &mut self.shard.hints);
        let unanswered = self.shard.pending.relays.on_peer_lost(node);
        let mut turn = turn!(self, now, effects);
        relays::ask_unanswered(unanswered, &mut turn);
        // If the node is a learner, its moves are abandoned after a while.
        self.wake_membership(now);
    }

    fn on_ping(&mut self, from: NodeId, ping: &Ping, now: Now, effects: &mut Effects) {
        self.adopt_peer_time(ping.time, now);
        self.cluster.liveness.set_stopped(from, false);
        self.cluster.liveness.on_clock(from, ping.wall, now.instant);
        self.cluster.liveness.on_epoch(from, ping.epoch);
        if ping.epoch <= self.cluster.consensus.epoch() {
            self.cluster.liveness.on_agreement(from);
        }
        self.cluster.consensus.on_epoch_seen(from, ping.epoch, now.instant, effects);
        self.check_clock(now);
        self.on_life_reported(from, ping.life, ping.remembered, now, effects);
    }

    pub(super) fn send_ping(&mut self, to: NodeId, now: Now, effects: &mut Effects) {
        if self.stop_reason().is_some() {
            return effects.push(Effect::ToPeer { to, request: 0, message: Stopped {}.into() });
        }
        let message = Ping {
            wall: now.wall,
            time: self.shard.clock.read(now.wall),
            epoch: self.cluster.consensus.epoch(),
            life: self.cluster.continuity.life(),
            remembered: self.cluster.continuity.life_of(to),
        };
        effects.push(Effect::ToPeer { to, request: 0, message: message.into() });
    }
}
