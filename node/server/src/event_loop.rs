//! The event loop of a node. It collects the events that are waiting, has the core handle all of them, and
//! carries out the effects. It makes no decisions itself.
//!
//! Each iteration is one batch:
//! 1. `wait` collects received messages, storage answers and gossip events.
//! 2. `handle` passes each of them to the core, which returns effects.
//! 3. `carry_out` (in `effects`) executes the effects. All storage requests form one batch (one log write,
//!    one fsync), and all messages for one connection share one network write.
//!
//! Larger batches are cheaper, so under load the loop first lets other tasks run that may add more events. It
//! does not do that if only single events come, since that would merely delay them.

mod access;
mod effects;
mod observation;
mod parts;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use quoit_core::event::{Effect, Effects, Event};
use quoit_core::{NodeCore, Now};
use quoit_gossip::{Gossip, GossipEvent};
use quoit_quic::Distance;
use quoit_ring::{Address, Member, Names, NodeId, Standing};
use tokio::sync::mpsc::{Receiver, Sender, UnboundedReceiver};
use tokio::sync::watch;
use tokio::task::JoinHandle;

pub use parts::{Backups, Parts, RecordFollower, RequestLimits};

use crate::addresses;
use crate::callers::Callers;
use crate::clock::Clock;
use crate::disk_space::Forecast;
use crate::file_rules::{FileRules, Fingerprints};
use crate::health::NodeHealth;
use crate::log_target;
use crate::metrics::Metrics;
use crate::recorded_rules::RecordedRules;
use crate::relocation::Relocation;
use crate::service_manager::ServiceManager;
use crate::snapshots::{SnapshotAnswer, SnapshotService};
use crate::storage_worker::{Answered, Answers, StorageWorker};
use crate::telemetry::Telemetry;
use crate::transport::{Arrived, Directory, Inbound, InboundQueue, Transport};

/// Maximum number of events in one batch. It bounds how long the next event has to wait.
const BATCH_EVENTS_MAX: usize = 256;
/// Maximum time without an iteration. The health check uses the iterations as a sign that the loop is alive.
const IDLE_WAIT_MAX: Duration = Duration::from_millis(250);
/// How often the metrics that change slowly are updated.
const METRICS_INTERVAL: Duration = Duration::from_secs(1);
/// How long a stopping node waits for the operations that it coordinates.
const DRAIN_LIMIT: Duration = Duration::from_secs(5);
/// How long after the beginning of the stop a node may go on delivering hints to other nodes.
const HAND_OVER_LIMIT: Duration = Duration::from_secs(15);

/// The event loop, with everything that it connects: the core, the network, storage and gossip. See [`Parts`].
pub struct EventLoop {
    core: NodeCore,
    clock: Clock,
    transport: Transport,
    inbound: InboundQueue,
    storage: StorageWorker,
    answers: UnboundedReceiver<Answers>,
    snapshots: SnapshotService,
    snapshot_answers: UnboundedReceiver<SnapshotAnswer>,
    backups: Box<dyn Backups>,
    /// `None` after the node has left the gossip.
    gossip: Option<Gossip>,
    gossip_events: Receiver<GossipEvent>,
    to_gossip: Sender<(SocketAddr, bytes::Bytes)>,
    health: Arc<NodeHealth>,
    follower: Box<dyn RecordFollower>,
    metrics: Arc<Metrics>,
    telemetry: Telemetry,
    service: Arc<ServiceManager>,
    limits: watch::Receiver<RequestLimits>,
    reload_refusal: watch::Receiver<Option<String>>,
    file_rules: watch::Receiver<Arc<FileRules>>,
    /// The fingerprints of these rules and a problem with the cluster secret, for the status; `None` if they must be computed
    /// again.
    files_report: Option<(Fingerprints, Option<String>)>,
    recorded_rules: RecordedRules,
    stop: watch::Receiver<bool>,
    node: NodeId,
    advertise: SocketAddr,
    distance: Option<Arc<Distance>>,
    initial_members: Vec<Member>,
    initial_names: Names,
    contacts: Vec<Address>,
    /// The incarnation in the transport's hello.
    announced_incarnation: Option<u64>,
    /// The members of the record in force; empty before the first record.
    members: Vec<Member>,
    /// The epoch in which the stage of the running change of N began, as clients last heard of it.
    rescaling_stage: Option<quoit_ring::Epoch>,
    relocation: Relocation,
    data_directory: PathBuf,
    forecast: Forecast,
    callers: Callers,
    ready: bool,
    /// Whether the node has left the cluster. It then stops.
    has_left: bool,
    /// Whether the last batch had more than one event.
    was_crowded: bool,
    observed_at: std::time::Instant,
    damage_logged: Option<String>,
    /// The memory of an empty list of effects, kept for the next batch.
    spare_effects: Effects,
}

/// The events of one batch.
#[derive(Default)]
struct EventBatch {
    messages: Vec<Arrived>,
    answers: Vec<Answers>,
    gossip: Vec<GossipEvent>,
    /// An event of a thread that makes a part of a snapshot.
    part: Option<Event>,
}

impl EventBatch {
    fn count(&self) -> usize {
        self.messages.len() + self.answers.len() + self.gossip.len()
    }
}

/// How far a stopping node is.
enum Shutdown {
    NotStarted,
    /// Waiting for operations in progress. Holds the time at which draining began.
    Draining(tokio::time::Instant),
    /// Delivering hints to reachable nodes. Holds the time at which draining began.
    HandingOver(tokio::time::Instant),
    /// The node is leaving the gossip, so that the others know at once that it is gone.
    LeavingGossip(JoinHandle<()>),
}

impl EventLoop {
    /// Runs until the node has to stop, and ends the storage threads and the transport. Returns whether the node is
    /// still a member.
    pub async fn run(mut self) -> Standing {
        let mut batch = EventBatch::default();
        let mut effects = Effects::new();
        let mut shutdown = Shutdown::NotStarted;
        let members = match self.core.record() {
            Some(record) => {
                self.members.clone_from(&record.members);
                &self.members
            }
            None => &self.initial_members,
        };
        addresses::tell_moved(&self.relocation.members(members), &self.initial_members);
        self.connect_members(members);
        self.share_record();
        loop {
            self.wait(&mut batch, !matches!(shutdown, Shutdown::NotStarted)).await;
            let began = std::time::Instant::now();
            let (now, events) = (self.clock.now(), batch.count());
            self.was_crowded = events > 1;
            self.enforce_files();
            self.handle(now, &mut batch, &mut effects);
            self.carry_out(now, &mut effects).await;
            self.report(now, events, began);
            shutdown = match shutdown {
                Shutdown::LeavingGossip(task) if task.is_finished() => break,
                other => self.advance_shutdown(other),
            };
        }
        let standing = self.core.record().map_or(Standing::Member, |it| it.standing(self.node));
        self.shut_down().await;
        standing
    }

    /// Moves on to the next step of stopping, if the present one is complete. The loop goes on handling
    /// events meanwhile: clients that still send requests are told that the node is stopping, and turn to
    /// another node.
    fn advance_shutdown(&mut self, shutdown: Shutdown) -> Shutdown {
        match shutdown {
            Shutdown::NotStarted if *self.stop.borrow() || self.has_left => {
                self.health.set_unready(vec!["the node is stopping".to_owned()]);
                self.service.stopping();
                // From here on the core begins no new operation.
                self.core.drain();
                Shutdown::Draining(tokio::time::Instant::now())
            }
            Shutdown::Draining(since)
                if self.core.operation_count() == 0 || since.elapsed() >= DRAIN_LIMIT =>
            {
                let hints = self.core.deliverable_hints();
                tracing::info!(
                    target: log_target::EVENT_LOOP,
                    unfinished = self.core.operation_count(), hints, "drained"
                );
                self.service.status(&format!("draining: delivering {hints} hints to other nodes"));
                Shutdown::HandingOver(since)
            }
            Shutdown::HandingOver(since)
                if self.core.deliverable_hints() == 0 || since.elapsed() >= HAND_OVER_LIMIT =>
            {
                tracing::info!(
                    target: log_target::EVENT_LOOP,
                    hints_left = self.core.deliverable_hints(), "handed over"
                );
                let gossip = self.gossip.take();
                Shutdown::LeavingGossip(tokio::spawn(async move {
                    if let Some(gossip) = gossip
                        && let Err(error) = gossip.shutdown().await
                    {
                        tracing::debug!(
                            target: log_target::EVENT_LOOP,
                            %error, "gossip had already stopped"
                        );
                    }
                }))
            }
            other => other,
        }
    }

    /// Waits for the first event, and then collects all others that are ready.
    async fn wait(&mut self, batch: &mut EventBatch, draining: bool) {
        // While too many writes wait for the disk, no messages are taken. The inbox then fills up, and QUIC's
        // flow control stops the senders. Storage answers are still handled, so operations in progress go on.
        let has_room = self.storage.has_room();
        self.storage.polling().wait_for(self.first_event(batch, has_room, draining)).await;
        if batch.count() == 1 && !self.was_crowded {
            // A single event on an idle node: do not yield, there is nothing to batch it with.
            return;
        }
        tokio::task::yield_now().await;
        let room = BATCH_EVENTS_MAX.saturating_sub(batch.count());
        if has_room {
            self.inbound.take_ready(&mut batch.messages, room);
        }
        while let Ok(answers) = self.answers.try_recv() {
            batch.answers.push(answers);
        }
    }

    /// Waits for an event or for the core's next deadline. Takes messages only if the writer `has_room`.
    async fn first_event(&mut self, batch: &mut EventBatch, has_room: bool, draining: bool) {
        let now = self.clock.now().instant;
        let until_deadline = self.core.next_deadline().map_or(IDLE_WAIT_MAX, |deadline| {
            Duration::from_micros(deadline.0.saturating_sub(now.0)).min(IDLE_WAIT_MAX)
        });
        tokio::select! {
            _ = self.inbound.recv_many(&mut batch.messages, BATCH_EVENTS_MAX), if has_room => {}
            _ = self.answers.recv_many(&mut batch.answers, BATCH_EVENTS_MAX) => {}
            Some(event) = self.gossip_events.recv() => batch.gossip.push(event),
            Some(answer) = self.snapshot_answers.recv() => match answer {
                SnapshotAnswer::ToClient(connection, request, message) => {
                    self.callers.end(connection, request, &message, &self.metrics);
                    self.transport.send_client(connection, request, &message);
                }
                SnapshotAnswer::ToCore(event) => batch.part = Some(event),
            },
            _ = self.stop.changed(), if !draining => {}
            Ok(()) = self.limits.changed() => {
                let limits = *self.limits.borrow_and_update();
                let (all, of_one) = (limits.in_flight_max, limits.in_flight_per_client_max);
                self.core.set_limits(limits.data, all, of_one);
            }
            Ok(()) = self.reload_refusal.changed() => {
                let reason = self.reload_refusal.borrow_and_update().clone();
                self.core.set_reload_refusal(reason);
            }
            () = tokio::time::sleep(until_deadline) => {}
        }
    }

    /// Passes the events of a batch to the core, which adds its effects to `effects`.
    fn handle(&mut self, now: Now, batch: &mut EventBatch, effects: &mut Effects) {
        // Storage answers come first, since they complete operations that have already begun.
        for Answered { tag, answer, spent } in batch.answers.drain(..).flatten() {
            if let Some(spent) = spent {
                self.core.note_storage_time(tag, spent, now);
                if self.core.is_tracing() {
                    self.core.note_spent(tag, spent, now);
                }
            }
            self.core.handle(now, Event::Storage { tag, answer }, effects);
        }
        for Arrived { inbound, at } in batch.messages.drain(..) {
            let event = match inbound {
                Inbound::Peer { from, request, message } => {
                    if message.trace().is_some() {
                        self.core.note_arrival(self.clock.instant_of(at));
                    }
                    Event::Peer { from, request, message }
                }
                Inbound::Client { connection, request, message } => {
                    let transport = &self.transport;
                    let rights = self.callers.rights(connection, || transport.client(connection));
                    let Some(rights) = rights else { continue };
                    if message.trace().is_some() {
                        self.core.note_arrival(self.clock.instant_of(at));
                    }
                    if message.head().is_some() {
                        let waited_us = now.instant.0.saturating_sub(self.clock.instant_of(at).0);
                        self.core.note_wait(waited_us, now);
                    }
                    self.callers.begin(connection, request, &message, at);
                    if let Some(failure) = self.recorded_rules.put_off(&message) {
                        effects.push(Effect::ToClient {
                            connection,
                            request,
                            message: failure.into(),
                        });
                        continue;
                    }
                    Event::Client { connection, request, message, rights }
                }
                Inbound::PeerConnected { node, version } => {
                    tracing::info!(target: log_target::EVENT_LOOP, %node, version, "connected");
                    // Gossip may know the peer only by an address that it has had before.
                    if let (Some(gossip), Some(address)) =
                        (&self.gossip, self.transport.address_of(node))
                    {
                        gossip.contact(address);
                    }
                    Event::PeerConnected { node, version }
                }
                Inbound::PeerDisconnected { node } => {
                    tracing::warn!(target: log_target::EVENT_LOOP, %node, "connection lost");
                    Event::PeerDisconnected { node }
                }
                Inbound::ClientClosed { connection } => {
                    self.callers.closed(connection);
                    Event::ClientClosed { connection }
                }
                Inbound::Gossip { from, body } => {
                    // If the queue is full, the message is dropped. Gossip repeats its messages.
                    let _ = self.to_gossip.try_send((from, body));
                    continue;
                }
            };
            self.core.handle(now, event, effects);
        }
        if let Some(event) = batch.part.take() {
            self.core.handle(now, event, effects);
        }
        for event in batch.gossip.drain(..) {
            match &event {
                GossipEvent::Conflict { node, addresses } => {
                    self.core.set_shared_id(*node, addresses.iter().copied().collect());
                }
                GossipEvent::ConflictEnded { node } => self.core.set_shared_id(*node, Vec::new()),
                _ => {}
            }
            if let Some(event) = to_core_event(event) {
                self.core.handle(now, event, effects);
            }
        }
        if self.core.next_deadline().is_some_and(|deadline| deadline <= now.instant) {
            self.core.handle(now, Event::Tick, effects);
        }
    }

    /// Stays connected to these members, and to no other nodes.
    fn connect_members(&self, members: &[Member]) {
        let members = &self.relocation.members(members);
        self.follower.set_members(members);
        if let Some(distance) = &self.distance {
            distance.set_far(addresses::far(members, &self.initial_members, self.node));
        }
        let members = addresses::places(members, &self.initial_members);
        for (_, address) in &members {
            if let Some(gossip) = &self.gossip {
                gossip.contact(*address);
            }
        }
        self.transport.set_members(&members);
    }

    /// Passes on what the transport, the storage and the follower need from the core's present record.
    fn share_record(&mut self) {
        self.enforce_record();
        self.follower.set_epoch(self.core.epoch());
        self.transport.set_hello(self.core.hello(self.advertise));
        let directory =
            addresses::directory(self.core.record(), &self.initial_members, &self.initial_names);
        self.transport.set_directory(Directory { contacts: self.contacts.clone(), ..directory });
        self.storage.reader().set_coordinators_max(self.core.coordinators_max());
        self.share_record_with_backups();
    }

    fn share_record_with_backups(&self) {
        if let Some(record) = self.core.record().filter(|_| self.ready) {
            self.backups.follow(record);
        }
    }

    /// Updates the health check, the metrics and the service manager.
    fn report(&mut self, now: Now, events: usize, began: std::time::Instant) {
        self.clock.set_corrected(now.instant, self.core.corrected_wall(now));
        if self.announced_incarnation != self.core.incarnation() {
            self.announced_incarnation = self.core.incarnation();
            self.transport.set_hello(self.core.hello(self.advertise));
        }
        self.health.heartbeat();
        self.service.alive();
        self.metrics.event_loop_round(events, began.elapsed());
        self.metrics.set_in_flight(self.core.operation_count());
        if self.observed_at.elapsed() >= METRICS_INTERVAL {
            self.observed_at = began;
            self.observe(now);
        }
        if *self.stop.borrow() || self.has_left {
            return;
        }
        let mut reasons = self.core.not_ready(now);
        if !self.recorded_rules.are_known() {
            if self.core.has_caught_up() {
                self.enforce_record();
            } else if reasons.is_empty() {
                reasons.push("fetching the present access rules from the other members".to_owned());
            }
        }
        if reasons.is_empty() && !self.ready {
            tracing::info!(target: log_target::EVENT_LOOP, "ready");
            self.ready = true;
            self.share_record_with_backups();
            self.health.set_ready();
            self.service.ready();
        } else if !reasons.is_empty() {
            reasons.extend(self.transport.unresolved());
            self.service.status(&format!("joining: {}", reasons.join("; ")));
            self.health.set_unready(reasons);
        }
        if self.ready {
            self.report_disk();
        }
    }

    /// Makes a node that has been ready unready while its disk hangs.
    fn report_disk(&mut self) {
        let problem = self.core.hanging_disk();
        if problem.is_none() == self.health.is_ready() {
            return;
        }
        if let Some(problem) = problem {
            tracing::error!(target: log_target::EVENT_LOOP, "{problem}");
            self.health.set_unready(vec![problem.to_owned()]);
        } else {
            tracing::info!(target: log_target::EVENT_LOOP, "the disk answers again");
            self.health.set_ready();
        }
    }

    async fn shut_down(self) {
        tracing::info!(target: log_target::EVENT_LOOP, "stopping");
        self.service.status("stopping: telling the other nodes and closing the store");
        self.transport.close(Duration::from_secs(1)).await;
        let storage = self.storage;
        if tokio::task::spawn_blocking(move || storage.stop()).await.is_err() {
            tracing::error!(
                target: log_target::EVENT_LOOP,
                "the storage threads ended with an error"
            );
        }
        tracing::info!(target: log_target::EVENT_LOOP, "stopped");
    }
}

/// The core's event for a gossip event. `None` if the gossip event is only logged.
fn to_core_event(event: GossipEvent) -> Option<Event> {
    match event {
        GossipEvent::Alive { node, .. } => {
            tracing::info!(target: log_target::EVENT_LOOP, %node, "gossip: alive");
            Some(Event::SeemsAlive { node })
        }
        GossipEvent::Dead { node } => {
            tracing::warn!(target: log_target::EVENT_LOOP, %node, "gossip: seems dead");
            Some(Event::SeemsDead { node })
        }
        GossipEvent::Facts { .. } => None,
        GossipEvent::Conflict { node, addresses } => {
            tracing::error!(
                target: log_target::EVENT_LOOP,
                %node, ?addresses, "two nodes have the same id: give each node an id of its own"
            );
            None
        }
        GossipEvent::ConflictEnded { node } => {
            tracing::info!(target: log_target::EVENT_LOOP, %node, "one node has this id now");
            None
        }
        GossipEvent::Refused { address, reason } => {
            tracing::warn!(
                target: log_target::EVENT_LOOP,
                %address, %reason, "refused a gossip message"
            );
            None
        }
    }
}
