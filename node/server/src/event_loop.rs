//! The event loop of a node's shard. It collects the events that are waiting, has the core handle all of them, and
//! carries out the effects. It makes no decisions itself.
//!
//! Each iteration is one batch:
//! 1. `wait` collects received messages, storage answers, gossip events and the post of other shards.
//! 2. `handle` passes each of them to the core, which returns effects.
//! 3. `carry_out` (in `effects`) executes the effects. All storage requests form one batch (one log write,
//!    one fsync), and all messages for one connection share one network write.
//!
//! Larger batches are cheaper, so under load the loop first lets other tasks run that may add more events. It
//! does not do that if only single events come, since that would merely delay them.

mod access;
mod directory;
mod effects;
mod observation;
mod parts;
mod reporting;
mod siblings;
mod stopping;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quoit_core::event::{Effect, Effects, Event};
use quoit_core::{NodeCore, Now};
use quoit_gossip::{Gossip, GossipEvent};
use quoit_quic::Distance;
use quoit_ring::{Address, ClusterRecord, Member, Names, NodeId, ShardId, Standing};
use tokio::sync::mpsc::{Receiver, Sender, UnboundedReceiver};
use tokio::sync::watch;

pub(crate) use observation::Observation;
pub use parts::{Backups, MemberParts, Parts, RecordFollower, RequestLimits};

use self::stopping::Shutdown;
use crate::addresses;
use crate::callers::Callers;
use crate::clock::Clock;
use crate::directories::{Directories, DiskQuestion};
use crate::disk_space::Forecast;
use crate::file_rules::{FileRules, Fingerprints};
use crate::health::NodeHealth;
use crate::log_target;
use crate::metrics::Metrics;
use crate::recorded_rules::RecordedRules;
use crate::relocation::Relocation;
use crate::service_manager::ServiceManager;
use crate::shards::{Ending, Post, ShardAddresses, Shards};
use crate::snapshots::{SnapshotAnswer, SnapshotService};
use crate::storage_worker::{Answered, Answers, StorageWorker};
use crate::telemetry::Telemetry;
use crate::transport::{Arrived, Directory, Inbound, InboundQueue, Transport};

/// Maximum number of events in one batch. It bounds how long the next event has to wait.
const BATCH_EVENTS_MAX: usize = 256;
/// Maximum time without an iteration. The health check uses the iterations as a sign that the loop is alive.
const IDLE_WAIT_MAX: Duration = Duration::from_millis(250);
/// The same while the node starts or stops.
const HURRIED_WAIT_MAX: Duration = Duration::from_millis(10);

/// The event loop, with everything that it connects: the core, the network, storage and gossip. See [`Parts`].
pub struct EventLoop {
    core: NodeCore,
    shard: ShardId,
    shards: Arc<Shards>,
    post: UnboundedReceiver<Vec<Post>>,
    /// The post for each shard that this batch has made so far.
    outgoing: Vec<Vec<Post>>,
    shard_addresses: watch::Receiver<ShardAddresses>,
    latest_record: watch::Receiver<Option<Arc<ClusterRecord>>>,
    ending: watch::Receiver<Option<Ending>>,
    clock: Clock,
    transport: Transport,
    inbound: InboundQueue,
    storage: StorageWorker,
    answers: UnboundedReceiver<Answers>,
    snapshots: SnapshotService,
    snapshot_answers: UnboundedReceiver<SnapshotAnswer>,
    backups: Arc<dyn Backups>,
    /// `None` after the node has left the gossip, and in all shards but the first one.
    gossip: Option<Gossip>,
    gossip_events: Receiver<GossipEvent>,
    to_gossip: Sender<(SocketAddr, bytes::Bytes)>,
    health: Arc<NodeHealth>,
    follower: Arc<dyn RecordFollower>,
    metrics: Arc<Metrics>,
    telemetry: Telemetry,
    service: Arc<ServiceManager>,
    limits: watch::Receiver<RequestLimits>,
    reload_refusal: watch::Receiver<Option<String>>,
    file_rules: watch::Receiver<Arc<FileRules>>,
    /// The fingerprints of these rules and a problem with the token secret, for the status; `None` if they must be computed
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
    /// The names of the tables in the record in force.
    table_names: Vec<(quoit_ring::TableId, String)>,
    /// The tables that clients get with the record in force. Only the first shard keeps them.
    shown_tables: quoit_protocol::KnownTables,
    relocation: Relocation,
    directories: Arc<Directories>,
    disk_questions: Sender<DiskQuestion>,
    forecast: Forecast,
    callers: Callers,
    /// Whether the node has been ready. Only the first shard knows.
    ready: bool,
    /// Why this shard does not serve, as the others were told.
    unready: Vec<String>,
    is_stopping: bool,
    /// Whether the loop of another shard was silent for too long, at the last observation.
    is_sibling_stuck: bool,
    /// How long this loop has worked since the start.
    busy: Duration,
    /// Whether the last batch had more than one event.
    was_crowded: bool,
    /// The last time at which the loop took no messages, because too many writes waited for the disk.
    room_since: std::time::Instant,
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
    post: Vec<Vec<Post>>,
    /// An event of a thread that makes a part of a snapshot, or a request for a split that has passed its check.
    part: Option<Event>,
}

impl EventBatch {
    fn count(&self) -> usize {
        self.messages.len() + self.answers.len() + self.gossip.len() + self.post.len()
    }
}

impl EventLoop {
    /// Runs until the node has to stop, and ends the storage threads and the transport. Returns whether the node is
    /// still a member.
    pub async fn run(mut self) -> Standing {
        let mut batch = EventBatch::default();
        let mut effects = Effects::new();
        let mut shutdown = Shutdown::NotStarted;
        self.members = self.core.record().map_or_else(Vec::new, |record| record.members.clone());
        if self.shard.is_first() {
            let members = self.relocation.members(self.known_members());
            addresses::tell_moved(&members, &self.initial_members);
        }
        self.connect_members(self.known_members());
        self.share_record();
        loop {
            let due = self.wait(&mut batch).await;
            let began = std::time::Instant::now();
            let (now, events) = (self.clock.now(), batch.count());
            self.was_crowded = events > 1;
            self.enforce_files();
            self.enforce_latest();
            self.check_directory(now, &mut effects);
            self.handle(now, &mut batch, &mut effects);
            self.carry_out(now, &mut effects).await;
            self.core.note_delay(observation::milliseconds(due.elapsed()));
            self.report(now, events, began);
            shutdown = match shutdown {
                Shutdown::Done => break,
                other => self.advance_shutdown(other),
            };
        }
        let standing = self.core.record().map_or(Standing::Member, |it| it.standing(self.node));
        self.shut_down().await;
        standing
    }

    /// Waits for the first event, and then collects all others that are ready. Returns since when the batch is due.
    async fn wait(&mut self, batch: &mut EventBatch) -> std::time::Instant {
        // While too many writes wait for the disk, no messages are taken. The inbox then fills up, and QUIC's
        // flow control stops the senders. Storage answers are still handled, so operations in progress go on.
        let has_room = self.has_room();
        let timeout = self.timeout();
        let planned = std::time::Instant::now() + timeout;
        self.storage.polling().wait_for(self.first_event(batch, has_room, timeout)).await;
        let woken = std::time::Instant::now();
        if !has_room {
            self.room_since = woken;
        }
        // Clients are left out: they wait behind their own requests. Nor is the loop to blame for a wait for the disk.
        let of_peer = batch.messages.iter().find(|it| matches!(*it.inbound, Inbound::Peer { .. }));
        let due = of_peer.map_or(woken, |it| it.at.max(self.room_since)).min(planned);
        if batch.count() == 1 && !self.was_crowded {
            // A single event on an idle node: do not yield, there is nothing to batch it with.
            return due;
        }
        tokio::task::yield_now().await;
        let room = BATCH_EVENTS_MAX.saturating_sub(batch.count());
        if has_room {
            self.inbound.take_ready(&mut batch.messages, room);
        }
        while let Ok(answers) = self.answers.try_recv() {
            batch.answers.push(answers);
        }
        while batch.post.len() < BATCH_EVENTS_MAX
            && let Ok(post) = self.post.try_recv()
        {
            batch.post.push(post);
        }
        due
    }

    /// Whether the writer can take more. A stopped shard gives it nothing, and must go on hearing gossip and operators.
    fn has_room(&self) -> bool {
        self.storage.has_room() || self.core.stop_reason().is_some()
    }

    /// How long the loop waits if no event comes.
    fn timeout(&self) -> Duration {
        let now = self.clock.now().instant;
        // The steps of a start and of a stop also wait for other shards, which send no event for that.
        let is_starting = !self.ready && self.shard.is_first();
        let is_hurried = self.is_stopping || (is_starting && !self.shard.is_whole());
        let wait_max = if is_hurried { HURRIED_WAIT_MAX } else { IDLE_WAIT_MAX };
        self.core.next_deadline().map_or(wait_max, |deadline| {
            Duration::from_micros(deadline.0.saturating_sub(now.0)).min(wait_max)
        })
    }

    /// Waits for an event or for the timeout. Takes messages only if the writer `has_room`.
    async fn first_event(&mut self, batch: &mut EventBatch, has_room: bool, timeout: Duration) {
        let has_siblings = !self.shard.is_whole();
        tokio::select! {
            _ = self.inbound.recv_many(&mut batch.messages, BATCH_EVENTS_MAX), if has_room => {}
            _ = self.answers.recv_many(&mut batch.answers, BATCH_EVENTS_MAX) => {}
            _ = self.post.recv_many(&mut batch.post, BATCH_EVENTS_MAX), if has_siblings => {}
            Ok(()) = self.shard_addresses.changed(), if !self.shard.is_first() => {
                self.connect_members(self.known_members());
            }
            Ok(()) = self.ending.changed(), if has_siblings => {}
            Some(event) = self.gossip_events.recv() => batch.gossip.push(event),
            Some(answer) = self.snapshot_answers.recv() => match answer {
                SnapshotAnswer::ToClient(connection, request, message) => {
                    self.answer_client(connection, request, message);
                }
                SnapshotAnswer::ToCore(event) => batch.part = Some(event),
            },
            _ = self.stop.changed(), if !self.is_stopping => {}
            Ok(()) = self.limits.changed() => {
                let limits = *self.limits.borrow_and_update();
                let (all, of_one) = (limits.in_flight_max, limits.in_flight_per_client_max);
                self.core.set_limits(limits.data, all, of_one);
            }
            Ok(()) = self.reload_refusal.changed() => {
                let reason = self.reload_refusal.borrow_and_update().clone();
                self.core.set_reload_refusal(reason);
            }
            () = tokio::time::sleep(timeout) => {}
        }
    }

    /// Passes the events of a batch to the core, which adds its effects to `effects`.
    fn handle(&mut self, now: Now, batch: &mut EventBatch, effects: &mut Effects) {
        self.core.note_durable(self.storage.reader().durable_sequence());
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
        for post in batch.post.drain(..).flatten() {
            self.on_post(post, now, effects);
        }
        for Arrived { inbound, at } in batch.messages.drain(..) {
            let event = match *inbound {
                Inbound::Peer { from, request, message } => {
                    let arrival = self.clock.instant_of(at);
                    if message.trace().is_some() {
                        self.core.note_arrival(arrival);
                    }
                    self.core.note_peer_wait(now.instant.0.saturating_sub(arrival.0), now);
                    Event::Peer { from, request, message }
                }
                Inbound::Client { connection, request, mut message } => {
                    let transport = &self.transport;
                    let rights = self.callers.rights(connection, || transport.client(connection));
                    let Some(rights) = rights else { continue };
                    if let Some(head) = message.head() {
                        let arrival = self.clock.instant_of(at);
                        if head.trace.is_some() {
                            self.core.note_arrival(arrival);
                        }
                        self.core.note_wait(now.instant.0.saturating_sub(arrival.0), now);
                    }
                    self.callers.keep_known((connection, request), &mut message);
                    self.callers.begin(connection, request, &message, at, self.core.record());
                    if let Some(failure) = self.recorded_rules.put_off(&message) {
                        effects.push(Effect::ToClient {
                            connection,
                            request,
                            message: failure.into(),
                        });
                        continue;
                    }
                    let event = Event::Client { connection, request, message, rights };
                    if let Some(question) = self.split_question(&event) {
                        self.ask_about_disks(question, effects);
                        continue;
                    }
                    event
                }
                Inbound::PeerConnected { node, version } => {
                    let shard = self.logged_shard();
                    tracing::info!(target: log_target::EVENT_LOOP, %node, version, shard, "connected");
                    self.share_addresses_of(node);
                    // Gossip may know the peer only by an address that it has had before.
                    if let (Some(gossip), Some(address)) =
                        (&self.gossip, self.transport.address_of(node))
                    {
                        gossip.contact(address);
                    }
                    Event::PeerConnected { node, version }
                }
                Inbound::PeerDisconnected { node } => {
                    let shard = self.logged_shard();
                    tracing::warn!(target: log_target::EVENT_LOOP, %node, shard, "connection lost");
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

    /// The members of the record in force, or else those of the configuration.
    fn known_members(&self) -> &[Member] {
        self.core.record().map_or(&self.initial_members, |record| &record.members)
    }

    /// Stays connected to these members, and to no other nodes.
    fn connect_members(&self, members: &[Member]) {
        let (members, configured) = match self.shard.is_first() {
            true => (self.relocation.members(members), &self.initial_members[..]),
            false => {
                (addresses::of_shard(members, &self.shard_addresses.borrow(), self.shard), &[][..])
            }
        };
        if self.shard.is_first() {
            self.follower.set_members(&members);
        }
        if let Some(distance) = &self.distance {
            distance.set_far(addresses::far(&members, configured, self.node));
        }
        let members = addresses::places(&members, configured);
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
        if self.shard.is_first() {
            self.follower.set_epoch(self.core.epoch(), self.core.record());
        }
        self.share_hello();
        let names = (&self.initial_names, self.shard);
        let directory = addresses::directory(self.core.record(), &self.initial_members, names);
        self.transport.set_directory(match self.shard.is_first() {
            true => Directory { contacts: self.contacts.clone(), ..directory },
            false => Directory { named: directory.named, ..Directory::default() },
        });
        self.storage.reader().set_coordinators_max(self.core.coordinators_max());
        self.share_record_with_backups();
    }

    fn share_hello(&mut self) {
        self.announced_incarnation = self.core.incarnation();
        let mut hello = self.core.hello(self.advertise);
        match self.shards.port_of(self.shard) {
            Some(port) => hello.address.set_port(port),
            None => hello.shard_ports = self.shards.ports().to_vec(),
        }
        self.transport.set_hello(hello);
    }

    fn share_record_with_backups(&self) {
        if let Some(record) = self.core.record().filter(|_| self.ready) {
            self.backups.follow(record);
        }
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
