//! What the program gives to the event loop at its start.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quoit_core::NodeCore;
use quoit_gossip::{Gossip, GossipEvent};
use quoit_protocol::Limits;
use quoit_protocol::backup::{BackupAnswer, BackupQuestion};
use quoit_protocol::status::NodeStatus;
use quoit_quic::Distance;
use quoit_ring::{Address, ClusterRecord, Epoch, Member, Names, NodeId, WallTime};
use tokio::sync::mpsc::{Receiver, Sender, UnboundedReceiver, channel, unbounded_channel};
use tokio::sync::watch;

use super::EventLoop;
use crate::audit::AuditLog;
use crate::callers::Callers;
use crate::clock::Clock;
use crate::directories::{Directories, DiskQuestion};
use crate::disk_space::Forecast;
use crate::file_rules::FileRules;
use crate::health::NodeHealth;
use crate::metrics::Metrics;
use crate::recorded_rules::RecordedRules;
use crate::relocation::Relocation;
use crate::service_manager::ServiceManager;
use crate::shards::{Post, STARTING, Shards};
use crate::snapshots::{SnapshotAnswer, SnapshotService};
use crate::storage_worker::{Answers, StorageWorker};
use crate::telemetry::Telemetry;
use crate::transport::{InboundQueue, Transport};

/// The running parts of a shard and of its node that the event loop connects, and the loop's settings.
pub struct Parts {
    /// The state machine that makes all decisions.
    pub core: NodeCore,
    /// The source of the time that the core is told.
    pub clock: Clock,
    /// Sends messages to peers and clients.
    pub transport: Transport,
    /// The messages that the transport has received.
    pub inbound: InboundQueue,
    /// The storage threads.
    pub storage: StorageWorker,
    /// The answers of the storage threads.
    pub answers: UnboundedReceiver<Answers>,
    /// Makes, lists and deletes snapshots.
    pub snapshots: SnapshotService,
    /// Makes and uploads backups.
    pub backups: Arc<dyn Backups>,
    /// What only the first shard has.
    pub member: Option<MemberParts>,
    /// What the loops of all shards share.
    pub shards: Arc<Shards>,
    /// What the other loops send to this one.
    pub post: UnboundedReceiver<Vec<Post>>,
    /// Where the loop notes that it is alive, and whether the node serves.
    pub health: Arc<NodeHealth>,
    /// Is told about changes of the cluster record.
    pub follower: Arc<dyn RecordFollower>,
    /// The metrics that the loop updates.
    pub metrics: Arc<Metrics>,
    /// Takes the traced requests that have ended.
    pub telemetry: Telemetry,
    /// Is told the state of the node.
    pub service: Arc<ServiceManager>,
    /// The limits for clients' requests. A reload of the configuration changes them.
    pub limits: watch::Receiver<RequestLimits>,
    /// Why the last reload of the configuration was refused, if it was.
    pub reload_refusal: watch::Receiver<Option<String>>,
    /// The access rules in the node's files. A reload changes them.
    pub file_rules: watch::Receiver<Arc<FileRules>>,
    /// Where the loop puts the access rules of the cluster record into force.
    pub recorded_rules: RecordedRules,
    /// Becomes `true` when the node has to stop.
    pub stop: watch::Receiver<bool>,
    /// The id of this node.
    pub node: NodeId,
    /// The address at which peers and clients reach this node.
    pub advertise: SocketAddr,
    /// Delays packets to other datacenters, for tests.
    pub distance: Option<Arc<Distance>>,
    /// The members according to the configuration. They are used until there is a cluster record, and later
    /// as further addresses of members that may have moved.
    pub initial_members: Vec<Member>,
    /// The host names of these members.
    pub initial_names: Names,
    /// Addresses at which members are looked for that cannot be reached.
    pub contacts: Vec<Address>,
    /// The addresses in the record that belong to the place from which the cluster has moved.
    pub relocation: Relocation,
    /// The node's data directories.
    pub directories: Arc<Directories>,
    /// Takes the requests of operators about them. The answers come as those of the snapshot service do.
    pub disk_questions: Sender<DiskQuestion>,
    /// Takes administrative actions and refusals.
    pub audit: AuditLog,
}

/// The parts that a node has once, and that talk to the core of its first shard.
pub struct MemberParts {
    /// The answers of the snapshot service.
    pub snapshot_answers: UnboundedReceiver<SnapshotAnswer>,
    /// The running failure detector.
    pub gossip: Gossip,
    /// What gossip finds out about peers.
    pub gossip_events: Receiver<GossipEvent>,
    /// Passes gossip messages from peers to the gossip library.
    pub to_gossip: Sender<(SocketAddr, bytes::Bytes)>,
}

/// The limits for clients' requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RequestLimits {
    /// Size limits, which clients are told too.
    pub data: Limits,
    /// Maximum number of concurrent client requests.
    pub in_flight_max: usize,
    /// Maximum number of concurrent requests of one client.
    pub in_flight_per_client_max: usize,
}

/// A part of the program that has its own connections to the cluster, and so must follow the node's cluster record.
///
/// The event loop calls these methods before any answer names the epoch of the new record. So a change must be in force
/// when its method returns. The methods must not wait.
pub trait RecordFollower: Send + Sync {
    /// Sets the members, with the addresses at which they may be dialled.
    fn set_members(&self, members: &[Member]);

    /// Sets the version of the record, and the record if there is one.
    fn set_epoch(&self, epoch: Epoch, record: Option<&quoit_ring::ClusterRecord>);

    /// Handles the revocation of a further certificate, which [`RecordedRules::revoked`] already contains.
    fn on_revocation(&self);
}

/// The node's backups to object storage. They work on threads of their own, and the methods must not wait.
pub trait Backups: Send + Sync {
    /// Takes each record that the node follows once it has been ready. An earlier record may have an outdated schedule.
    fn follow(&self, record: &ClusterRecord);

    /// Adds the state of the backups to the node's status.
    fn report(&self, status: &mut NodeStatus);

    /// Whether parts of backups wait on the disk for their upload.
    fn has_pending(&self) -> bool;

    /// Takes the time until which the schedule in this version of the record certainly holds.
    fn renew_lease(&self, epoch: Epoch, end: WallTime);

    /// Takes the result of each measurement of the free space.
    fn set_disk_nearly_full(&self, is_nearly_full: bool);

    /// Completes the core's answer to an operator.
    fn answer(
        &self,
        question: BackupQuestion,
        record: Option<&ClusterRecord>,
        answer: &mut BackupAnswer,
    );
}

impl EventLoop {
    /// Connects the parts. Nothing happens until [`EventLoop::run`].
    pub fn new(parts: Parts) -> Self {
        let roles = parts.file_rules.borrow().roles.clone();
        let (shard, shards) = (parts.core.shard(), parts.shards);
        // The other shards get channels that are closed.
        let (snapshot_answers, gossip, gossip_events, to_gossip) = match parts.member {
            Some(it) => (it.snapshot_answers, Some(it.gossip), it.gossip_events, it.to_gossip),
            None => (unbounded_channel().1, None, channel(1).1, channel(1).0),
        };
        let mut latest_record = shards.latest.subscribe();
        latest_record.mark_changed();
        Self {
            core: parts.core,
            shard,
            post: parts.post,
            outgoing: shard.count().all().map(|_| Vec::new()).collect(),
            shard_addresses: shards.addresses.subscribe(),
            latest_record,
            ending: shards.ending.subscribe(),
            shards,
            clock: parts.clock,
            transport: parts.transport,
            inbound: parts.inbound,
            storage: parts.storage,
            answers: parts.answers,
            snapshots: parts.snapshots,
            snapshot_answers,
            backups: parts.backups,
            gossip,
            gossip_events,
            to_gossip,
            health: parts.health,
            follower: parts.follower,
            metrics: parts.metrics,
            telemetry: parts.telemetry,
            service: parts.service,
            limits: parts.limits,
            reload_refusal: parts.reload_refusal,
            file_rules: parts.file_rules,
            files_report: None,
            recorded_rules: parts.recorded_rules,
            stop: parts.stop,
            node: parts.node,
            advertise: parts.advertise,
            distance: parts.distance,
            initial_members: parts.initial_members,
            initial_names: parts.initial_names,
            contacts: parts.contacts,
            announced_incarnation: None,
            members: Vec::new(),
            rescaling_stage: None,
            table_names: Vec::new(),
            shown_tables: quoit_protocol::KnownTables::default(),
            relocation: parts.relocation,
            directories: parts.directories,
            disk_questions: parts.disk_questions,
            forecast: Forecast::default(),
            callers: Callers::new(roles, parts.audit),
            ready: false,
            unready: vec![STARTING.to_owned()],
            is_stopping: false,
            is_sibling_stuck: false,
            busy: Duration::ZERO,
            was_crowded: false,
            room_since: std::time::Instant::now(),
            observed_at: std::time::Instant::now(),
            damage_logged: None,
            spare_effects: Vec::new(),
        }
    }
}
