//! Handlers for the letters of the member's other shards, and for what this shard passes on to them.

use std::sync::Arc;

use quoit_protocol::rights::Rights;
use quoit_protocol::{ClientRequest, ClientResponse, FailureCode, RecordAnswer};
use quoit_ring::{Epoch, NodeId, ShardCount, ShardId};

use super::clients::overloaded;
use super::{NodeCore, turn};
use crate::admission;
use crate::cluster::ClientRequestId;
use crate::event::{Asker, Effect, Effects, StatusDetail};
use crate::member::gathering::{Gathered, Question};
use crate::member::letters::{Content, Letter};
use crate::member::wishes::{self, Wishes};
use crate::messages::operation::{Origin, not_done};
use crate::time::Now;
use crate::turn::own_requests::OwnMessage;

impl NodeCore {
    /// The shard that this core works for.
    pub fn shard(&self) -> ShardId {
        self.cluster.config.shard
    }

    pub(super) fn on_letter(&mut self, letter: Letter, now: Now, effects: &mut Effects) {
        let Letter { from, time, content } = letter;
        self.adopt_peer_time(time, now);
        match content {
            Content::Client(client, message, rights) => {
                self.on_request(client, message, rights, now, effects);
            }
            Content::ClientClosed(connection) => {
                self.on_client_closed(connection, now, effects);
            }
            Content::Request(job, request, asked) => {
                let origin = Origin::Own { shard: from, job, request };
                self.begin_own_request(origin, asked, now, effects);
            }
            Content::Answer(job, request, answer) => {
                self.on_own_message(OwnMessage::Answer(job, request, answer), now, effects);
            }
            Content::Offer(offer) => self.on_own_message(OwnMessage::Offer(offer), now, effects),
            Content::Belief(node, is_alive) => self.on_belief(node, is_alive, now),
            Content::Record(record) if record.epoch > self.epoch() => {
                self.cluster.consensus.on_decided((*record).clone(), now.instant, effects);
                self.on_record_events(now, effects);
            }
            Content::Record(_) => {}
            Content::Wishes(wishes) => self.on_wishes(from, wishes, now, effects),
            Content::Question(number, question) => {
                self.answer_question(Asker::Shard(from, number), question, now, effects);
            }
            Content::Reply(number, reply) => self.on_reply(from, number, reply, now, effects),
        }
    }

    /// Sends the same letter to all other shards.
    pub(super) fn tell_siblings(&mut self, content: &Content, now: Now, effects: &mut Effects) {
        for sibling in self.shard().siblings() {
            turn!(self, now, effects).write_to(sibling, content.clone());
        }
    }

    /// Begins a client's request here, or passes it to the shard that has its keys. The first shard answers operators.
    pub(super) fn on_request(
        &mut self,
        client: ClientRequestId,
        message: ClientRequest,
        rights: Arc<Rights>,
        now: Now,
        effects: &mut Effects,
    ) {
        if let Some(to) = self.other_shard_for(&message) {
            let content = Content::Client(client, message, rights);
            return turn!(self, now, effects).write_to(to, content);
        }
        match rights.forbid(&message, self.record()) {
            None => self.on_client(client, rights, message, now, effects),
            Some(reason) => {
                let failure = not_done(FailureCode::Forbidden, reason);
                self.refuse_client(client, failure, now, effects);
            }
        }
    }

    fn other_shard_for(&self, message: &ClientRequest) -> Option<ShardId> {
        let own = Some(self.shard()).filter(|own| !own.is_whole())?;
        let to = match message {
            ClientRequest::Hello(_)
            | ClientRequest::AskRecord(_)
            | ClientRequest::AskNewerRecord(_)
            | ClientRequest::AskTime(_) => own,
            message => match message.head() {
                Some(head) => own.count().shard_of_vnode(head.vnode, self.cluster.vnode_count())?,
                None => own.count().first(),
            },
        };
        (to != own).then_some(to)
    }

    /// Gossip runs beside the first shard, and reports to that one.
    pub(super) fn on_gossip(
        &mut self,
        node: NodeId,
        is_alive: bool,
        now: Now,
        effects: &mut Effects,
    ) {
        self.on_belief(node, is_alive, now);
        self.tell_siblings(&Content::Belief(node, is_alive), now, effects);
    }

    fn on_belief(&mut self, node: NodeId, is_alive: bool, now: Now) {
        self.cluster.liveness.on_belief(node, is_alive);
        if is_alive {
            self.shard.handoff.on_alive(node, now.instant);
        }
    }

    /// Passes the record on: when it is new, and again with the pings. A shard may have missed it in all members, through crashes or
    /// failed disks, and then no peer of that shard has it.
    pub(super) fn share_record(&mut self, now: Now, effects: &mut Effects) {
        effects.extend(self.wanted_split().map(Effect::Split));
        let (own, epoch) = (self.shard(), self.epoch());
        let record = self.cluster.consensus.decided().filter(|_| !own.is_whole());
        let Some(content) = record.cloned().map(Content::Record) else { return };
        match own.is_first() {
            true => self.tell_siblings(&content, now, effects),
            false => turn!(self, now, effects).write_to(own.count().first(), content),
        }
        self.wish(|wishes| wishes.epoch = epoch, now, effects);
    }

    /// The number of shards in the record, if this member has fewer.
    pub(super) fn wanted_split(&self) -> Option<ShardCount> {
        Some(self.record()?.shard_count()).filter(|wanted| *wanted > self.shard().count())
    }

    /// Changes what this shard, which is one of several, wants of the record.
    pub(super) fn wish(
        &mut self,
        change: impl FnOnce(&mut Wishes),
        now: Now,
        effects: &mut Effects,
    ) {
        let own = self.shard();
        let mut wishes = self.siblings.wishes[own.index()].clone();
        change(&mut wishes);
        if wishes == self.siblings.wishes[own.index()] {
            return;
        }
        if own.is_first() {
            return self.on_wishes(own, wishes, now, effects);
        }
        self.siblings.wishes[own.index()] = wishes.clone();
        turn!(self, now, effects).write_to(own.count().first(), Content::Wishes(wishes));
    }

    /// Lets the first shard propose what the shards want together.
    fn on_wishes(&mut self, from: ShardId, wishes: Wishes, now: Now, effects: &mut Effects) {
        let (epoch, incarnation) = (wishes.epoch, wishes.incarnation);
        let before = std::mem::replace(&mut self.siblings.wishes[from.index()], wishes);
        if before.epoch != epoch && self.shard.holds.parts.is_busy() {
            self.wake_holds(now);
        }
        let (all, consensus) = (&self.siblings.wishes, &mut self.cluster.consensus);
        if before.incarnation != incarnation && !from.is_first() {
            consensus.set_incarnation_of(from, incarnation);
        }
        let changes = wishes::changes(all, self.cluster.config.node, consensus.epoch());
        consensus.set_wanted(wishes::steps(all), changes, now.instant, effects);
        self.on_record_events(now, effects);
    }

    /// The latest version of the record that all shards follow. Only the first shard knows it.
    pub(super) fn epoch_of_all(&self) -> Epoch {
        let others = self.siblings.wishes.iter().skip(1).map(|it| it.epoch);
        others.fold(self.epoch(), Epoch::min)
    }

    /// Answers a client's question about the whole member.
    pub(super) fn ask_all_shards(
        &mut self,
        client: ClientRequestId,
        question: Question,
        now: Now,
        effects: &mut Effects,
    ) {
        if self.shard().is_whole() && !matches!(question, Question::LossesToAccept(_)) {
            return self.answer_question(Asker::Client(client.0, client.1), question, now, effects);
        }
        // The answer names a time from which on new exchanges count. It must be later than all earlier exchanges, in any shard.
        match question {
            Question::Status(StatusDetail::Repair(what)) if what.run => {
                self.gather(client, Question::Time, Some(question), now, effects);
            }
            Question::LossesToAccept(_) => {
                self.gather(client, question.clone(), Some(question), now, effects)
            }
            question => self.gather(client, question, None, now, effects),
        }
    }

    /// Answers a client with the status of the member.
    pub(super) fn tell_status(&mut self, client: ClientRequestId, now: Now, effects: &mut Effects) {
        self.ask_all_shards(client, Question::Status(StatusDetail::Nothing), now, effects);
    }

    fn gather(
        &mut self,
        client: ClientRequestId,
        question: Question,
        next: Option<Question>,
        now: Now,
        effects: &mut Effects,
    ) {
        let own = self.shard();
        let Some(number) = self.siblings.gatherings.begin(client, next, own.count()) else {
            return self.refuse_client(client, overloaded(), now, effects);
        };
        self.tell_siblings(&Content::Question(number, question.clone()), now, effects);
        self.answer_question(Asker::Shard(own, number), question, now, effects);
    }

    fn answer_question(&mut self, to: Asker, question: Question, now: Now, effects: &mut Effects) {
        match question {
            Question::Time => {
                let time = self.shard.clock.read(now.wall);
                self.tell(to, Box::new(RecordAnswer::new(None, time)).into(), now, effects);
            }
            Question::Record => {
                let message = admission::tell_record(&turn!(self, now, effects));
                self.tell(to, message, now, effects);
            }
            Question::Members => self.tell(to, Box::new(self.members()).into(), now, effects),
            Question::Status(more) => self.on_ask_status(to, more, now, effects),
            Question::RunScrub => {
                match self.stop_reason() {
                    Some(_) => self.shard.scrub.skip_pass(now),
                    None => self.shard.scrub.run(now),
                }
                self.on_ask_status(to, StatusDetail::Nothing, now, effects);
            }
            Question::Losses(vnode) | Question::LossesToAccept(vnode) => {
                self.compare_for_operator(now);
                self.tell(to, self.losses(vnode, now).into(), now, effects);
            }
        }
    }

    /// Answers a client, or the shard that gathers the replies to a [`Question`].
    pub(super) fn tell(
        &mut self,
        to: Asker,
        message: ClientResponse,
        now: Now,
        effects: &mut Effects,
    ) {
        match (to, message) {
            (Asker::Client(connection, request), ClientResponse::Failure(failure)) => {
                self.refuse_client((connection, request), failure, now, effects);
            }
            (Asker::Client(connection, request), message) => {
                effects.push(Effect::ToClient { connection, request, message });
            }
            (Asker::Shard(shard, number), message) if shard == self.shard() => {
                self.on_reply(shard, number, message, now, effects);
            }
            (Asker::Shard(shard, number), message) => {
                turn!(self, now, effects).write_to(shard, Content::Reply(number, message));
            }
        }
    }

    fn on_reply(
        &mut self,
        from: ShardId,
        number: u64,
        reply: ClientResponse,
        now: Now,
        effects: &mut Effects,
    ) {
        match self.siblings.gatherings.on_reply(from, number, reply) {
            Some(Gathered::Answer((connection, request), answer)) => {
                self.tell(Asker::Client(connection, request), answer, now, effects);
            }
            Some(Gathered::Accept(client, losses)) => {
                self.accept_losses(client, losses, now, effects)
            }
            Some(Gathered::Ask(client, next)) => self.gather(client, next, None, now, effects),
            None => {}
        }
    }
}
