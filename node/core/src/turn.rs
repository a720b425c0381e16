//! What coordinators, repair and moves get with each event: the clocks' readings, the [`Cluster`] to read, the
//! [`Observer`] to report to, and the [`Outbox`] for requests and answers.
//!
//! A [`Turn`] gives no access to other state. A function that needs a part of the shard, such as the dots or the hints,
//! has a parameter for that part. So its signature says what the function can change.
//!
//! The modules below keep track of what was sent and is still unanswered.

#[cfg(test)]
pub(crate) mod bench;
pub(crate) mod closed_time;
pub(crate) mod costly;
pub(crate) mod disk_watch;
pub(crate) mod expiry;
pub(crate) mod in_flight;
pub(crate) mod outbox;
pub(crate) mod overload_backoff;
pub(crate) mod own_requests;
pub(crate) mod rebuilds;
pub(crate) mod relays;
pub(crate) mod silences;
pub(crate) mod slices;
pub(crate) mod storage_queue;
pub(crate) mod throttles;
pub(crate) mod vigil;

use quoit_protocol::{ClientResponse, Failure, FailureCode, Got, StageKind, Traced};
use quoit_ring::{HybridTime, NodeId, ShardId};
use quoit_storage::version::SiblingSet;

use self::disk_watch::DISK_HANGS;
use self::outbox::Outbox;
use self::own_requests::{OwnAnswer, OwnMessage};
use crate::cluster::Cluster;
use crate::event::{Effect, StorageRequest, Tag};
use crate::member::letters::{Content, Letter};
use crate::messages::flags::KeyState;
use crate::messages::operation::{Job, Origin, not_done};
use crate::messages::peer::{ChangeForwarded, EditForwarded, Forwarded, Refusal, TaskDone};
use crate::observer::Observer;
use crate::repair::hints::Hints;
use crate::replica::{self, ReplicaAnswer, ReplicaRequest};
use crate::time::{Instant, Now};

/// What every part of the core may use while one event is handled.
pub(crate) struct Turn<'a> {
    pub(crate) now: Now,
    pub(crate) cluster: &'a Cluster,
    pub(crate) observer: &'a mut Observer,
    pub(crate) outbox: Outbox<'a>,
}

impl Turn<'_> {
    pub(crate) fn instant(&self) -> Instant {
        self.now.instant
    }

    /// The hybrid time that requests and answers carry.
    pub(crate) fn time(&self) -> HybridTime {
        self.outbox.clock.read(self.now.wall)
    }

    pub(crate) fn own(&self) -> NodeId {
        self.cluster.config.node
    }

    /// Adopts the hybrid time of a peer's message, unless it is too late (see [`Cluster::is_plausible`]).
    pub(crate) fn adopt_peer_time(&mut self, time: HybridTime) {
        if self.cluster.is_plausible(time, self.now) {
            self.outbox.clock.observe(time);
        }
    }

    /// Sends a request to a replica, or to this node's own one. This node's own stand-ins are stored with
    /// [`Turn::ask_storage_with_hints`] instead.
    pub(crate) fn ask(&mut self, node: NodeId, request: u64, message: ReplicaRequest) {
        if node == self.own() {
            self.ask_own(request, &message);
        } else {
            self.outbox.pending.silences.on_asked(node, self.now.instant);
            if message.head().trace.is_some() {
                let now = self.now.instant;
                self.observer.traces.on_asked(request, node, StageKind::Replica, now);
            }
            let message = message.into_message();
            self.outbox.push(Effect::ToPeer { to: node, request, message });
        }
    }

    fn ask_own(&mut self, request: u64, message: &ReplicaRequest) {
        let admitted = match self.cluster.consensus.current() {
            _ if !self.cluster.continuity.is_confirmed() => Err(Refusal::Recovering),
            Some(record) => {
                replica::admit(record, self.own(), message, self.cluster.config.message_bytes_max)
                    .and_then(|storage| self.verify_disk(storage))
            }
            None => Err(Refusal::WrongConfiguration),
        };
        match admitted {
            Ok(storage) => {
                self.outbox.before_merge(message);
                let until = self.instant().plus_ms(u64::from(message.head().deadline_ms));
                self.outbox.ask_storage(Tag::Operation(request), storage, until);
            }
            Err(refusal) => {
                // The operation that asks is in the middle of a step, and cannot take an answer yet.
                let answer = message.refused(refusal);
                self.outbox.pending.own_refusals.push_back((request, answer));
            }
        }
    }

    /// Refuses a request that has to write while the disk hangs. Its coordinator can then turn to others at once, and the
    /// storage worker's queue keeps room for reads.
    pub(crate) fn verify_disk(&self, request: StorageRequest) -> Result<StorageRequest, Refusal> {
        match self.outbox.is_disk_hanging() && !request.is_read() {
            true => Err(Refusal::Storage(DISK_HANGS.to_owned())),
            false => Ok(request),
        }
    }

    /// Whether the storage worker's queue is full.
    pub(crate) fn is_storage_full(&self) -> bool {
        self.outbox.pending.storage.len() >= self.cluster.config.storage_requests_max
    }

    /// [`Outbox::ask_storage`] for a request that may store a stand-in.
    pub(crate) fn ask_storage_with_hints(
        &mut self,
        tag: Tag,
        request: StorageRequest,
        until: Instant,
        hints: &mut Hints,
    ) {
        match request {
            StorageRequest::FallbackWrite { mut write, wants_prepared } => {
                // Before the request leaves, not with its answer: a delivery of the same key that ends in between must
                // not delete this write.
                hints.before_stand_in(&mut write, self.time());
                let request = StorageRequest::FallbackWrite { write, wants_prepared };
                self.outbox.send_to_storage(tag, request, Some(until));
            }
            request => self.outbox.ask_storage(tag, request, until),
        }
    }

    /// Counts a message that no correct node sends, and closes the connection to its sender.
    pub(crate) fn refuse_malformed(&mut self, node: NodeId, what: &str) {
        self.observer.counters.malformed += 1;
        let reason = format!("it sent {what}");
        self.outbox.push(Effect::Disconnect { node, reason });
    }

    /// Answers the request that an operation was begun for.
    pub(crate) fn reply(&mut self, origin: Origin, mut response: ClientResponse) {
        if let Some(failure) = expiry::expiry_problem(&response, self.cluster) {
            response = failure.into();
        }
        // The client's session carries this time to the next node, so that a value that has expired here is not
        // live again there.
        let time = self.time().max(expiry::expiry_time(self));
        match &mut response {
            ClientResponse::Got(got) => got.time = time,
            ClientResponse::Written(written) => written.time = time,
            ClientResponse::Changed(changed) => changed.time = time,
            ClientResponse::Edited(edited) => edited.time = time,
            ClientResponse::Transacted(answer) => answer.time = time,
            ClientResponse::Page(page) => page.time = time,
            ClientResponse::Lane(page) => page.time = time,
            ClientResponse::IndexPage(answer) => answer.page.time = time,
            ClientResponse::KeyPage(page) => page.time = time,
            ClientResponse::SpanPage(answer) => answer.page.time = time,
            // The coordinator of a forwarded request has named the time that it accepts.
            ClientResponse::Failure(Failure {
                code: FailureCode::TimeAhead, time: named, ..
            }) if *named > HybridTime::ZERO => {}
            ClientResponse::Failure(failure) => failure.time = time,
            ClientResponse::Welcome(_)
            | ClientResponse::Record(_)
            | ClientResponse::Status(_)
            | ClientResponse::Snapshots(_)
            | ClientResponse::PartGaps(_)
            | ClientResponse::KeptTables(_)
            | ClientResponse::PastPage(_)
            | ClientResponse::Origins(_)
            | ClientResponse::Losses(_)
            | ClientResponse::Access(_)
            | ClientResponse::Backups(_)
            | ClientResponse::Disks(_)
            | ClientResponse::Members(_)
            | ClientResponse::Traced(_) => {}
        }
        // The trace goes first, because the receiver forgets the request when the answer arrives.
        self.send_trace(origin, &response);
        if matches!(origin, Origin::Client { .. } | Origin::Peer { .. }) {
            self.observer.counters.on_response(&response);
        }
        match origin {
            Origin::Client { connection, request } => {
                self.outbox.pending.throttles.on_answered(
                    (connection, request),
                    &response,
                    self.now.instant,
                );
                self.outbox.pending.costly.on_answered(
                    (connection, request),
                    &response,
                    self.now.instant,
                );
                // After the quota is charged, because the whole value was read.
                if let Some((bytes, token)) =
                    self.outbox.pending.parts.remove(&(connection, request))
                    && let ClientResponse::Got(got) = &mut response
                {
                    got.siblings.iter_mut().for_each(|sibling| sibling.cut(bytes.clone(), token));
                }
                if self.outbox.pending.in_flight.end(connection, request) {
                    self.outbox.pending.overload_backoff.on_done();
                }
                self.outbox.push(Effect::ToClient { connection, request, message: response });
            }
            Origin::Peer { node, request } => {
                let message = match response {
                    ClientResponse::Written(written) => {
                        Box::new(Forwarded { result: Ok(written) }).into()
                    }
                    ClientResponse::Changed(changed) => {
                        Box::new(ChangeForwarded { changed: *changed }).into()
                    }
                    ClientResponse::Edited(edited) => {
                        Box::new(EditForwarded { edited: *edited }).into()
                    }
                    ClientResponse::Failure(failure) => {
                        Box::new(Forwarded { result: Err(failure) }).into()
                    }
                    other => unreachable!("a forwarded write is not answered by {other:?}"),
                };
                self.outbox.push(Effect::ToPeer { to: node, request, message });
            }
            Origin::Scan { request } => {
                self.outbox.pending.scan_answers.push_back((request, response))
            }
            Origin::Own { shard, job, request } => {
                self.answer_job((shard, job, request), OwnAnswer::Response(response));
            }
            Origin::Nobody => {}
        }
    }

    fn answer_job(&mut self, (shard, job, request): (ShardId, Job, u64), answer: OwnAnswer) {
        match shard == self.cluster.shard() {
            true => self.outbox.tell_own(OwnMessage::Answer(job, request, answer)),
            false => self.write_to(shard, Content::Answer(job, request, answer)),
        }
    }

    /// Sends a letter to another shard of this member.
    pub(crate) fn write_to(&mut self, to: ShardId, content: Content) {
        let letter = Box::new(Letter { from: self.cluster.shard(), time: self.time(), content });
        self.outbox.push(Effect::ToShard { to, letter });
    }

    /// Answers the task of a background job, of this node or of a peer.
    pub(crate) fn report(&mut self, origin: Origin, done: Box<TaskDone>) {
        match origin {
            Origin::Own { shard, job, request } => {
                self.answer_job((shard, job, request), OwnAnswer::Task(done));
            }
            Origin::Peer { node, request } => {
                self.outbox.push(Effect::ToPeer { to: node, request, message: done.into() });
            }
            // Only a faulty peer answers another request like a task.
            Origin::Client { .. } | Origin::Scan { .. } | Origin::Nobody => {
                let reason = "the coordinator has answered another request";
                self.refuse(
                    origin,
                    Failure { unknown: true, ..not_done(FailureCode::Unavailable, reason) },
                );
            }
        }
    }

    /// Answers a read for the feed of a `latest` or `siblings` table. `got` has the values that are live at the time `at`.
    pub(crate) fn report_state(
        &mut self,
        origin: Origin,
        set: SiblingSet,
        got: Got,
        at: HybridTime,
    ) {
        let may_expire = set.versions().iter().any(|version| version.expires.is_some());
        match (origin, self.cluster.clocks.problem.clone().filter(|_| may_expire)) {
            (_, Some(problem)) => self.refuse(origin, not_done(FailureCode::NotServing, problem)),
            (Origin::Own { shard, job, request }, None) => {
                let state = Box::new(KeyState { set, siblings: got.siblings, at });
                self.answer_job((shard, job, request), OwnAnswer::State(state));
            }
            (_, None) => self.reply(origin, got.into()),
        }
    }

    /// Answers a coordinator that asked this replica.
    pub(crate) fn answer_peer(&mut self, (to, request): (NodeId, u64), answer: ReplicaAnswer) {
        let now = self.instant();
        if let Some(report) = self.observer.traces.end_serving(to, request, now) {
            self.outbox.push(Effect::ToPeer { to, request, message: report.into() });
        }
        let life =
            self.cluster.continuity.life().filter(|_| !self.cluster.liveness.is_previous(to));
        let message = answer.into_message(self.time(), life);
        self.outbox.push(Effect::ToPeer { to, request, message });
    }

    /// Sends the trace of a request, if it is traced, ahead of its answer.
    fn send_trace(&mut self, origin: Origin, response: &ClientResponse) {
        let now = self.instant();
        let Some(ended) = self.observer.traces.end(origin, now) else { return };
        if let Some(finished) = ended.finished(response) {
            self.outbox.push(Effect::Traced(Box::new(finished)));
        }
        let report = ended.report;
        match origin {
            Origin::Client { connection, request } => {
                let message = Traced { stages: report.stages }.into();
                self.outbox.push(Effect::ToClient { connection, request, message });
            }
            Origin::Peer { node, request } => {
                self.outbox.push(Effect::ToPeer { to: node, request, message: report.into() });
            }
            Origin::Scan { .. } | Origin::Own { .. } | Origin::Nobody => {}
        }
    }

    /// Answers the request that an operation was begun for with a failure.
    pub(crate) fn refuse(&mut self, origin: Origin, failure: Failure) {
        self.reply(origin, failure.into());
    }

    /// Sorts replicas by expected response time: this node first, then healthy, slow and unreachable peers. Ties
    /// rotate with the number `rotation`. Callers pass a number that differs between operations, so that equal
    /// replicas share the load. If datacenters count separately, those of this one come before all others.
    pub(crate) fn by_responsiveness(
        &self,
        nodes: impl Iterator<Item = NodeId>,
        rotation: u64,
    ) -> Vec<NodeId> {
        let mut nodes: Vec<NodeId> = nodes.collect();
        if !nodes.is_empty() {
            let shift = usize::try_from(rotation).unwrap_or(0) % nodes.len();
            nodes.rotate_left(shift);
        }
        // The sort is stable, so equal replicas keep the rotated order.
        nodes.sort_by_key(|node| {
            if *node == self.own() {
                0
            } else {
                1 + self.outbox.silences().penalty(*node, self.now.instant, self.cluster)
            }
        });
        if let Some(record) = self.cluster.consensus.current() {
            record.near_first(self.own(), &mut nodes);
        }
        nodes
    }
}
