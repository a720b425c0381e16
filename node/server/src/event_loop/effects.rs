//! Carries out the effects that the core returns.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quoit_core::event::{Effect, Effects, Event, StorageRequest};
use quoit_core::{ConnectionId, Now, Spent};
use quoit_protocol::members::ANNOUNCED_RECORD;
use quoit_protocol::{ClientResponse, KnownTables, RecordAnswer};
use quoit_ring::{ClusterRecord, HybridTime};
use quoit_storage::layout::StoredKey;

use super::EventLoop;
use crate::directories::DiskQuestion;
use crate::log_target;
use crate::shards::{Ending, Post};
use crate::storage_worker::{Request, Requests};
use crate::telemetry::{Coordinated, FinishedRequest};
use crate::transport::shard_of;

/// The storage requests of one batch of events, and its facts for the gossip.
#[derive(Default)]
struct Collected {
    writes: Requests,
    reads: Requests,
    facts: Vec<(&'static str, String)>,
}

impl EventLoop {
    /// Carries out effects until none are left.
    pub(super) async fn carry_out(&mut self, now: Now, effects: &mut Effects) {
        // Messages may leave before the storage requests of the same batch are durable. If an effect depends on
        // the result of another one, the core emits it only after the event that reports this result. The docs of
        // `NodeCore` say which effects must stay in order.
        let mut batch = Collected::default();
        let is_write =
            |it: &&Effect| matches!(it, Effect::ToStorage { request, .. } if !request.is_read());
        batch.writes.reserve(effects.iter().filter(is_write).count());
        // A read on this thread is answered at once, and the core may add effects for the answer.
        while !effects.is_empty() {
            let mut current = std::mem::take(&mut self.spare_effects);
            std::mem::swap(&mut current, effects);
            self.storage.reader().prefetch(current.iter().filter_map(key_to_read));
            for effect in current.drain(..) {
                self.carry_out_one(now, effect, &mut batch, effects);
            }
            self.spare_effects = current;
        }
        self.storage.submit(batch.writes, batch.reads);
        self.transport.flush();
        self.send_post();
        for (key, value) in batch.facts {
            if let Some(gossip) = &self.gossip
                && let Err(error) = gossip.publish(key, &value).await
            {
                tracing::warn!(
                    target: log_target::EVENT_LOOP_EFFECTS,
                    %error, key, "cannot gossip a fact"
                );
            }
        }
    }

    /// Connects to the members of a new record. If they or their addresses have changed, also sends the record to all clients: an idle
    /// client might know no living member in the end.
    fn follow_record(&mut self, record: ClusterRecord) {
        let (epoch, tables) = (record.epoch, record.visible_tables().count());
        if self.shard.is_first() {
            tracing::info!(target: log_target::EVENT_LOOP_EFFECTS, %epoch, tables, "cluster record");
        }
        self.connect_members(&record.members);
        self.share_record();
        // Clients must not go on with the former N: they choose nodes and the levels of conditional puts by it.
        let stage = record.rescaling().map(|rescaling| rescaling.since);
        let has_new_stage = std::mem::replace(&mut self.rescaling_stage, stage) != stage;
        // Nor with a former name: no node refuses the id of a renamed table.
        let names = record.visible_tables().map(|table| (table.id, table.name.clone())).collect();
        let has_moved = |(id, name): &(_, String)| {
            let is_renamed = record.table_by_id(*id).is_some_and(|table| table.name != *name);
            is_renamed || record.table_by_id(*id).is_none() && record.table(name).is_some()
        };
        let has_new_names = std::mem::replace(&mut self.table_names, names).iter().any(has_moved);
        let has_new_members = self.members != record.members;
        self.members.clone_from(&record.members);
        if !self.shard.is_first() {
            return;
        }
        let shown = KnownTables::exactly(&record.for_clients());
        let before = std::mem::replace(&mut self.shown_tables, shown);
        if has_new_members || has_new_stage || has_new_names {
            // A client that has missed a version asks for what it lacks. After a change of the members, it might find nobody to ask.
            let known = Some(&before).filter(|_| !has_new_members);
            self.announce(record, self.callers.informed().collect(), known);
        }
    }

    /// Sends a record to these clients, although they have not asked for it. Leaves out the `known` tables.
    pub(super) fn announce(
        &self,
        record: ClusterRecord,
        clients: Vec<ConnectionId>,
        known: Option<&KnownTables>,
    ) {
        let answer = RecordAnswer::new(Some(record.into()), HybridTime::ZERO);
        let mut message = ClientResponse::from(Box::new(answer));
        self.relocation.adapt(&mut message);
        for group in self.callers.with_equal_records(clients) {
            let mut adapted = message.clone();
            self.callers.adapt(group[0], &mut adapted);
            if let (ClientResponse::Record(answer), Some(known)) = (&mut adapted, known)
                && !self.callers.is_previous(group[0])
            {
                answer.abridge(known);
            }
            self.transport.announce(group.into_iter(), ANNOUNCED_RECORD, &adapted);
        }
    }

    /// Completes an answer and sends it, or passes it to the shard that has the client's connection.
    pub(super) fn answer_client(
        &mut self,
        connection: ConnectionId,
        request: u64,
        mut message: ClientResponse,
    ) {
        let owner = shard_of(connection);
        if owner != self.shard.index() {
            return self.outgoing[owner].push(Post::Answer(connection, request, message));
        }
        self.transport.shed_read(connection, &mut message);
        self.callers.withhold_events(connection, request, &mut message, self.core.record());
        self.callers.end(connection, request, &message, &self.metrics);
        self.callers.adapt(connection, &mut message);
        self.relocation.adapt(&mut message);
        self.callers.abridge((connection, request), &mut message);
        match &mut message {
            ClientResponse::Welcome(welcome) => {
                welcome.shard_ports = self.shards.ports().to_vec();
            }
            ClientResponse::Status(status) => {
                self.report_files(status);
                status.problems.extend(self.directories.idle_problems());
                self.backups.report(status);
                status.jobs = self.metrics.jobs();
                if let Some(activity) = &mut status.activity {
                    activity.measured = self.metrics.measured();
                }
            }
            _ => {}
        }
        self.transport.send_client(connection, request, &message);
    }

    /// Answers the read of one key on this thread, unless it needs the disk. That takes a few microseconds, which is less than
    /// waking a reading thread and being woken by it. Returns whether the read was answered.
    fn read_in_memory(&mut self, read: &Request, mut now: Now, effects: &mut Effects) -> bool {
        let began = self.core.is_tracing().then(std::time::Instant::now);
        let Some(answer) = read.request.read_in_memory(self.storage.reader()) else { return false };
        if let Some(began) = began {
            let took_us = u64::try_from(began.elapsed().as_micros()).unwrap_or(u64::MAX);
            now = self.clock.now();
            self.core.note_spent(read.tag, Spent::Read { waited_us: 0, took_us }, now);
        }
        self.core.handle(now, Event::Storage { tag: read.tag, answer }, effects);
        true
    }

    fn carry_out_one(
        &mut self,
        now: Now,
        effect: Effect,
        batch: &mut Collected,
        effects: &mut Effects,
    ) {
        match effect {
            Effect::ToPeer { to, request, message } => {
                self.transport.send_peer(to, request, &message);
            }
            Effect::ToClient { connection, request, message } => {
                self.answer_client(connection, request, message);
            }
            Effect::ToStorage { tag, request, until } if request.is_read() => {
                let request = Request { tag, request, until, sent_at: now.instant };
                if !self.read_in_memory(&request, now, effects) {
                    batch.reads.push(request);
                }
            }
            Effect::ToStorage { tag, request, until } => {
                batch.writes.push(Request { tag, request, until, sent_at: now.instant });
            }
            Effect::ToShard { to, letter } => self.outgoing[to.index()].push(Post::Letter(letter)),
            Effect::AwaitDisks => self.shards.end(Ending::AwaitDisks),
            Effect::Split(count) => self.shards.end(Ending::Split(count)),
            Effect::Disconnect { node, reason } => {
                tracing::warn!(
                    target: log_target::EVENT_LOOP_EFFECTS,
                    %node, %reason, "closing the connections with a peer"
                );
                self.transport.refuse_peer(node, &reason);
            }
            Effect::Publish { key, value } => batch.facts.push((key, value)),
            Effect::FollowRecord(record) => self.follow_record(*record),
            Effect::LeftCluster => {
                tracing::info!(
                    target: log_target::EVENT_LOOP_EFFECTS,
                    "this node has left the cluster, and stops"
                );
                self.shards.end(Ending::Left);
            }
            Effect::Note(text) => {
                let shard = self.logged_shard();
                tracing::warn!(target: log_target::EVENT_LOOP_EFFECTS, shard, "{text}");
            }
            Effect::Traced(trace) => self.telemetry.record(|| {
                let ago_us = self.clock.instant().0.saturating_sub(trace.began.0);
                let began = SystemTime::now().checked_sub(Duration::from_micros(ago_us));
                FinishedRequest::Coordinated(Coordinated {
                    trace,
                    began: began.unwrap_or(UNIX_EPOCH),
                })
            }),
            Effect::AccessFiles { connection, request, question } => {
                let message = self.answer_from_files(question).unwrap_or_else(Into::into);
                effects.push(Effect::ToClient { connection, request, message });
            }
            Effect::Backups { connection, request, question, mut answer } => {
                self.backups.answer(question, self.core.record(), &mut answer);
                effects.push(Effect::ToClient { connection, request, message: answer.into() });
            }
            Effect::Disks { connection, request, action } => {
                let question = DiskQuestion { connection, request, action, on_success: None };
                self.ask_about_disks(question, effects);
            }
            Effect::Snapshots { connection, request, action } => {
                self.snapshots.ask(connection, request, action, self.core.record().is_some());
            }
            Effect::Part { snapshot, step } => self.snapshots.take_step(&snapshot, step),
        }
    }
}

/// The key of an effect that reads a single one.
fn key_to_read(effect: &Effect) -> Option<&StoredKey> {
    match effect {
        Effect::ToStorage { request: StorageRequest::Read { key, .. }, .. } => Some(key),
        _ => None,
    }
}
