//! Handlers for messages of peers, for lost connections, and the pings.

mod repair;
mod subject;

use quoit_protocol::{ClientResponse, Failure};
use quoit_ring::NodeId;

use self::subject::Subject;
use super::{NodeCore, turn};
use crate::admission::KeyMessage;
use crate::event::{Effect, Effects, Tag};
use crate::messages::operation::{OperationId, Origin, Progress};
use crate::messages::peer::{
    Echo, MergeAnswer, PeerMessage, Ping, Refusal, Relay, Relayed, Stopped,
};
use crate::replica::{self, ReplicaAnswer, ReplicaRequest};
use crate::shard::fences::Fences;
use crate::shard::operations::Operation;
use crate::time::{Instant, Now};
use crate::turn::{Turn, relays};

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
        self.shard.pending.vigil.on_message(from);
        if let PeerMessage::MergeAnswer(MergeAnswer { merged: Ok(()), life, .. }) = message {
            self.cluster.continuity.on_acknowledged(from, life, now.instant);
        }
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
        match Subject::of(message) {
            Subject::Request(it) => self.serve_peer(from, request, &it, now, effects),
            Subject::Answer(time, answer) => {
                self.adopt_peer_time(time, now);
                match answer {
                    ReplicaAnswer::Merge(it) => {
                        self.on_merge_answer(from, request, it, now, effects)
                    }
                    answer => self.on_answer(from, request, answer, now, effects),
                }
            }
            Subject::Forward(it) => self.on_forward(from, request, it, now, effects),
            Subject::Forwarded(it) => self.on_forwarded(from, request, it, now, effects),
            Subject::Exchange(it) => self.serve_exchange(from, request, it, now, effects),
            Subject::Repair(it) => self.on_repair_message(from, request, it, now, effects),
            Subject::Jobs(it) => self.on_job_message(from, request, it, now, effects),
            Subject::Member(it) => self.on_member_message(from, request, it, now, effects),
            Subject::Record(it) => {
                self.cluster.consensus.on_message(from, request, it, now.instant, effects);
                self.on_record_events(now, effects);
            }
        }
    }

    fn on_member_message(
        &mut self,
        from: NodeId,
        request: u64,
        message: PeerMessage,
        now: Now,
        effects: &mut Effects,
    ) {
        match message {
            PeerMessage::Relay(relay) => self.on_relay(from, request, *relay, now, effects),
            PeerMessage::Relayed(relayed) => self.on_relayed(*relayed, now, effects),
            PeerMessage::Stages(stages) => self.observer.traces.on_stages(from, request, stages),
            PeerMessage::Ping(ping) => self.on_ping(from, &ping, now, effects),
            PeerMessage::Probe(probe) => {
                effects.push(Effect::ToPeer { to: from, request, message: Echo(probe).into() })
            }
            PeerMessage::Echo(Echo(probe)) => {
                self.shard
                    .pending
                    .vigil
                    .on_echo(from, now.instant.ms_since(Instant(probe.sent_us)));
                self.follow_echo(from, now.instant.ms_since(Instant(probe.sent_us)));
            }
            PeerMessage::AskFences(asked) => {
                self.adopt_peer_time(asked.time, now);
                self.with_fences(now, effects, |fences, turn| fences.on_asked(from, &asked, turn));
            }
            PeerMessage::FenceReport(report) => {
                self.with_fences(now, effects, |fences, turn| {
                    fences.on_report(from, *report, turn)
                });
            }
            PeerMessage::Stopped(_) => self.on_peer_stopped(from, now, effects),
            PeerMessage::TakeOver(ask) => self.on_take_over(from, request, &ask, now, effects),
            // `Hello` and `Welcome` belong to the handshake, which the driver has completed. `membership` has taken
            // every `TookOver` before.
            PeerMessage::Hello(_) | PeerMessage::Welcome(_) | PeerMessage::TookOver(_) => {}
            other => unreachable!("{other:?} is not about members"),
        }
    }

    /// A shard without its disk knows no fences, and can store none.
    pub(super) fn with_fences(
        &mut self,
        now: Now,
        effects: &mut Effects,
        step: impl FnOnce(&mut Fences, &mut Turn<'_>),
    ) {
        if self.stop_reason().is_none() {
            step(&mut self.shard.register_keys.fences, &mut turn!(self, now, effects));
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
                let (takes_abridged, fence) = (message.takes_abridged(), message.fence());
                let expired_at = message.expired_at();
                let tag = Tag::Peer { from, request, takes_abridged, expired_at, fence };
                turn.ask_storage_with_hints(tag, storage, until, &mut self.shard.hints);
            }
            Err(refusal) => {
                let answer = message.refused(refusal);
                turn.answer_peer((from, request), answer);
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
            // Operations are tried again as soon as both nodes follow the same record.
            self.cluster.consensus.ask(from, now.instant, effects);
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

    fn on_ping(&mut self, from: NodeId, ping: &Ping, now: Now, effects: &mut Effects) {
        self.adopt_peer_time(ping.time, now);
        self.cluster.liveness.set_stopped(from, false);
        self.cluster.liveness.on_clock(from, ping.wall, now.instant);
        self.cluster.liveness.on_epoch(from, ping.epoch);
        self.cluster.epochs.note(ping.epoch, now.instant);
        if ping.epoch <= self.cluster.consensus.epoch() {
            self.cluster.liveness.on_agreement(from);
        }
        self.cluster.consensus.on_epoch_seen(from, ping.epoch, now.instant, effects);
        self.check_clock(now);
        self.on_life_reported(from, ping.life, ping.remembered, now, effects);
        self.follow_slowness(from, ping.is_slow, now, effects);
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
            is_slow: self.cluster.process.is_slow() && !self.cluster.liveness.is_previous(to),
        };
        effects.push(Effect::ToPeer { to, request: 0, message: message.into() });
    }
}
