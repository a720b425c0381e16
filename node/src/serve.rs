//! `quoit serve`: lets a new node join its cluster (module `join`), opens the data directory (module `data`), starts
//! all parts of a node, and runs the event loop until the node is told to stop.

mod data;
mod directory;
mod join;

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quoit_certificates::material::TlsMaterial;
use quoit_core::handshake::Genesis;
use quoit_core::record::StateError;
use quoit_core::{CoreConfig, NodeCore};
use quoit_gateway::{Authentication, HttpError};
use quoit_gossip::{Gossip, GossipConfig, GossipError, Link};
use quoit_quic::Distance;
use quoit_ring::ClusterRecord;
use quoit_server::audit::{AuditError, AuditLog};
use quoit_server::clock::Clock;
use quoit_server::event_loop::{self, EventLoop};
use quoit_server::file_rules::FileRules;
use quoit_server::health::NodeHealth;
use quoit_server::metrics::Metrics;
use quoit_server::recorded_rules::RecordedRules;
use quoit_server::service_manager::ServiceManager;
use quoit_server::snapshots::SnapshotService;
use quoit_server::storage_worker::{self, StorageWorker};
use quoit_server::telemetry::Telemetry;
use quoit_server::transport::{
    self, InboundQueue, Transport, TransportConfig, TransportError, check_material,
};
use quoit_storage::disk::Disk;
use quoit_storage::small_file::SmallFileError;
use quoit_storage::store::OpenError;
use quoit_storage_files::tables::TablesError;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinError;

pub use crate::relocation::RelocationError;
pub use directory::DirectoryError;
pub use join::{JoinClusterError, WAITS_TO_JOIN};
pub use quoit_server::file_rules::SecretError;

use crate::config::Config;
use crate::credentials::{CredentialFileError, expiry_times, read_credentials};
use crate::endpoints::{GatewayFollower, NodeHost, open_http};
use crate::identity::IdentityError;
use crate::log::LogLevel;
use crate::reload::{self, Reloader};
use crate::relocation;
use crate::stop::{StopReason, StopSignals};
use data::{Data, has_record, open_data, open_disk, stored_record};
use directory::{Presence, check_rights};
use join::Candidate;

/// Maximum number of gossip messages that wait in either direction. Further ones are dropped, because gossip repeats
/// itself.
const GOSSIP_QUEUE: usize = 1_024;
/// Maximum number of answered writes whose last acknowledgements the core still waits for. Beyond it, hints are
/// stored for the missing replicas at once.
const UNACKNOWLEDGED_WRITES_MAX: usize = 8_192;
/// The status of a node until its data directory is open.
const RECOVERING: &str = "recovering: opening the tables and replaying the log";
/// Number of storage threads that read.
const READER_COUNT: usize = 2;
/// How long a former owner keeps its data while the present owners are up, in milliseconds. The nodes begin their parts of
/// a snapshot within 5 s.
const LEFTOVER_MS: u64 = 15_000;

/// Why a node did not start, or had to stop.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// The node's folders are a copy of a cluster that runs.
    #[error(transparent)]
    Relocation(#[from] RelocationError),
    /// The node may not use its data directory, or the directory has gone.
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    /// The data directory cannot be used: another process uses it, or the system refuses access.
    #[error("cannot use the data directory {path}")]
    DataDirectory {
        /// The directory.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// The data directory does not belong to this node.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// Both copies of a small file are damaged: the cluster record, the vote, or what this node remembers of its
    /// peers' lives.
    #[error(transparent)]
    SmallFile(#[from] SmallFileError),
    /// The node cannot join the cluster with its present configuration.
    #[error(transparent)]
    Join(#[from] JoinClusterError),
    /// A small file is intact, but its content is not understood.
    #[error(transparent)]
    State(#[from] StateError),
    /// The tables cannot be opened.
    #[error("cannot open the tables")]
    Tables(#[from] TablesError),
    /// The store cannot be opened.
    #[error("cannot open the store")]
    Store(#[from] OpenError),
    /// A certificate or key file cannot be read.
    #[error(transparent)]
    CredentialFile(#[from] CredentialFileError),
    /// The cluster secret cannot be used.
    #[error(transparent)]
    Secret(#[from] SecretError),
    /// The file with the offset of a test clock cannot be used.
    #[error("cannot read clock.offset_file, {}: leave this setting out, it is only for tests", path.display())]
    ClockFile {
        /// The file.
        path: PathBuf,
        /// The reason.
        source: io::Error,
    },
    /// The node cannot listen for peers and clients, or its certificates are refused.
    #[error(transparent)]
    Transport(#[from] TransportError),
    /// The audit log cannot be opened.
    #[error(transparent)]
    Audit(#[from] AuditError),
    /// The HTTP server cannot start.
    #[error(transparent)]
    Http(#[from] HttpError),
    /// Gossip did not start, or has stopped.
    #[error("gossip does not run")]
    Gossip(#[from] GossipError),
    /// The system refuses a thread, a runtime or signals.
    #[error("the system refuses a thread or a signal handler that the node needs")]
    System(#[source] io::Error),
}

impl ServeError {
    /// Whether the configuration is wrong, so that another start with it would fail too.
    pub fn is_bad_input(&self) -> bool {
        matches!(
            self,
            Self::Join(_)
                | Self::Relocation(RelocationError::Copy { .. } | RelocationError::Unlisted(_))
        )
    }
}

/// Options of `quoit serve` that are not in the configuration.
#[derive(Debug, Clone)]
pub struct ServeOptions {
    /// The configuration file, which a reload reads again.
    pub config_path: PathBuf,
    /// The level of the program's log, which a reload can change.
    pub log_level: Option<LogLevel>,
    /// Stop when standard input ends. `quoit up` sets this for its nodes.
    pub stop_on_stdin_close: bool,
}

/// Runs a node until SIGTERM or Ctrl-C, or until its terminal is closed. SIGHUP makes the node read its files again.
///
/// # Errors
/// See [`ServeError`].
pub fn run(config: Config, options: ServeOptions) -> Result<(), ServeError> {
    // The event loop and the network share one thread. Each message passes both, and to wake another thread for each
    // message would cost more than the work itself.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(ServeError::System)?;
    let served = runtime.block_on(serve(config, options));
    // Do not wait for a recovery that was interrupted. It is safe to abandon: the next start recovers as after a
    // crash.
    runtime.shutdown_background();
    served
}

/// Checks the files that a configuration names, as a start would. Starts nothing.
///
/// # Errors
/// The error that [`run`] would return.
pub fn check_files(config: &Config) -> Result<(), ServeError> {
    let tls = read_credentials(config)?;
    check_material(&tls, config.node.id, config.cluster.id).map_err(TransportError::Tls)?;
    let rules = config.access.rules(config.is_local());
    Authentication::open(&config.http.gateway(), &rules, config.cluster.id, &tls)
        .map_err(HttpError::Authentication)?;
    FileRules::read(&config.access, &config.tls.key, rules, &tls, &[])?;
    Ok(())
}

async fn serve(config: Config, options: ServeOptions) -> Result<(), ServeError> {
    let mut signals =
        StopSignals::listen(options.stop_on_stdin_close).map_err(ServeError::System)?;
    let service = ServiceManager::new();
    service.status("starting");
    crate::memory::fit_pages_to(config.limits.memory.limit);
    let clock = Clock::new(config.clock.offset_ms);
    if let Some(path) = &config.clock.offset_file {
        let followed = clock.follow(path.clone());
        followed.map_err(|source| ServeError::ClockFile { path: path.clone(), source })?;
        tracing::warn!(path = %path.display(), "this node uses a test clock: a file sets its offset");
    }
    let health = NodeHealth::new();
    let metrics = Metrics::new();
    let tls = read_credentials(&config)?;
    check_rights(&config.node.data_directory)?;
    let audit = AuditLog::open(&config.audit)?;
    // `_export` sends the last spans when it is dropped. Declared early, it is dropped after everything that makes
    // spans.
    let (telemetry, _export) = Telemetry::start(&config.telemetry, config.node.id, &metrics)
        .map_err(ServeError::System)?;
    let recorded_rules = RecordedRules::default();
    let host = NodeHost {
        health: health.clone(),
        metrics: metrics.clone(),
        rules: recorded_rules.clone(),
        audit: audit.clone(),
        telemetry: telemetry.clone(),
    };
    // Start HTTP before the recovery, which may take long: health checks get answers meanwhile.
    let (http, api) = open_http(&config, &tls, host)?;
    let (gateway, authentication) = (http.identity(), http.authentication());
    metrics.set_certificates(expiry_times(&config, &tls));
    let http = http.start(api)?;
    let (stopper, stop) = watch::channel(false);

    let rules = config.access.rules(config.is_local());
    let files = Arc::new(FileRules::read(
        &config.access,
        &config.tls.key,
        rules,
        &tls,
        authentication.borrow().tokens(),
    )?);
    let (file_rules_changed, file_rules) = watch::channel(Arc::clone(&files));
    let candidate = Candidate::new(&config, &tls, files, &clock, &health, &service);
    let client = quoit_gateway::client_builder(config.cluster.id, &tls);
    let distance = distance(&config);
    let (transport, inbound) = bind_transport(&config, tls, distance.clone())?;
    let disk = open_disk(&config)?;
    // Until this node serves, HTTP reaches the cluster through the other members.
    let follow_rules = |record: &ClusterRecord| {
        if recorded_rules.follow(record, false) {
            gateway.reconnect();
        }
    };
    let mut joined = None;
    if let Some(candidate) = candidate
        && !has_record(&config, &clock, &disk)?
    {
        let joining = until_stopped(candidate.join(follow_rules), &service, &mut signals, &audit);
        let Some(record) = joining.await else { return Ok(()) };
        joined = Some(record?);
    }
    service.status(RECOVERING);
    health.set_unready(vec![RECOVERING.to_owned()]);
    let stored = stored_record(&disk);
    if let Some(record) = stored.as_ref().or(joined.as_ref()) {
        follow_rules(record);
    }
    let recorded = stored.map_or_else(Vec::new, |record| record.members);
    let relocation = relocation::check(&config, &recorded, client, disk.clone()).await?;
    gateway.set_members(&relocation.members(&recorded));
    let opening = recover(&config, clock.clone(), disk, joined);
    let Some(data) = until_stopped(opening, &service, &mut signals, &audit).await else {
        return Ok(());
    };
    let data = data?;
    let presence = Presence::of(&config.node.data_directory);
    let core = NodeCore::new(core_config(&config, &data), data.recovered, clock.now());
    let (gossip, gossip_events, to_gossip) =
        start_gossip(&config, &transport, data.identity.generation()).await?;
    let gossip_end = gossip.stopped();
    let (storage, answers) = StorageWorker::start(storage_worker::Parts {
        writer: data.opened.writer,
        reader: data.opened.reader,
        maintainer: data.opened.maintainer,
        tables: data.tables,
        durability: config.storage.durability,
        periodic_interval: Duration::from_millis(config.storage.periodic_interval_ms.max(1)),
        poll_us: config.storage.poll_us,
        reader_count: READER_COUNT,
        waiting_bytes_max: config.limits.memory.waiting_writes,
        metrics: metrics.clone(),
        clock: clock.clone(),
    })
    .map_err(ServeError::System)?;
    let (answered, snapshot_answers) = mpsc::unbounded_channel();
    let snapshots = SnapshotService::new(
        &config.snapshot_directory(),
        config.node.id,
        config.storage.durability,
        storage.freezer(),
        clock.clone(),
        answered,
    );
    let (limits_changed, limits) = watch::channel(config.limits.of_requests());
    let (refusal, reload_refusal) = watch::channel(None);
    let event_loop = EventLoop::new(event_loop::Parts {
        core,
        clock,
        transport: transport.clone(),
        inbound,
        storage,
        answers,
        snapshots,
        snapshot_answers,
        gossip,
        gossip_events,
        to_gossip,
        health,
        follower: Box::new(GatewayFollower(gateway.clone())),
        metrics: metrics.clone(),
        telemetry,
        service: service.clone(),
        limits,
        reload_refusal,
        stop,
        file_rules,
        recorded_rules,
        node: config.node.id,
        advertise: config.node.advertise,
        distance,
        initial_members: config.cluster.members.clone(),
        relocation,
        data_directory: config.node.data_directory.clone(),
        audit: audit.clone(),
    });
    tracing::info!(node = %config.node.id, cluster = %config.cluster.id, address = %config.node.listen, "serving");
    let reloader = Reloader {
        path: options.config_path,
        running: config,
        log_level: options.log_level,
        transport,
        gateway,
        authentication,
        limits: limits_changed,
        file_rules: file_rules_changed,
        refusal,
        metrics,
        audit,
    };
    // Spawn the event loop. To wake the main future of a runtime costs a system call; to wake a task does not.
    let mut running = tokio::spawn(event_loop.run());
    tokio::select! {
        ended = &mut running => return or_resume_panic(ended),
        () = wait_for_stop(&mut signals, reloader, &service) => {}
        // Stop at once: an orderly stop would go on acknowledging writes.
        lost = presence.lost() => return Err(lost.into()),
        // Without gossip, the node would not notice which peers are alive. Stop with an error, after which systemd
        // starts the node again.
        end = gossip_end => {
            drop(http);
            stopper.send_replace(true);
            or_resume_panic(running.await)?;
            return end.map_err(ServeError::Gossip);
        }
    }
    // Finish the requests by HTTP first. They are carried out through the cluster, perhaps by this very node.
    tokio::select! {
        () = http.stop() => {}
        ended = &mut running => return or_resume_panic(ended),
    }
    stopper.send_replace(true);
    or_resume_panic(running.await)
}

/// The result of the event loop. A panic of the event loop continues in this thread, so that the process ends.
fn or_resume_panic(ended: Result<(), JoinError>) -> Result<(), ServeError> {
    ended.or_else(|error| std::panic::resume_unwind(error.into_panic()))
}

/// Returns when the node is to stop. Until then, reloads the files at each SIGHUP.
async fn wait_for_stop(
    signals: &mut StopSignals,
    mut reloader: Reloader,
    service: &ServiceManager,
) {
    loop {
        let reason = signals.next().await;
        if reason != StopReason::Hangup || signals.has_lost_terminal() {
            tracing::info!(%reason, "stopping");
            return;
        }
        service.reloading();
        reloader.reload();
        service.reloaded();
    }
}

/// Opens the store and the tables on another thread, so that HTTP answers meanwhile.
async fn recover(
    config: &Config,
    clock: Clock,
    disk: Arc<dyn Disk>,
    joined: Option<ClusterRecord>,
) -> Result<Data, ServeError> {
    let config = config.clone();
    let opening = tokio::task::spawn_blocking(move || open_data(&config, &clock, disk, joined));
    opening.await.unwrap_or_else(|error| Err(ServeError::System(io::Error::other(error))))
}

/// Waits for a step of the start. Meanwhile the service manager is told that the node is alive. Returns `None` if the
/// node was told to stop.
async fn until_stopped<T>(
    step: impl Future<Output = T>,
    service: &ServiceManager,
    signals: &mut StopSignals,
    audit: &AuditLog,
) -> Option<T> {
    let mut step = std::pin::pin!(step);
    let mut ticks = tokio::time::interval(Duration::from_secs(1));
    loop {
        tokio::select! {
            done = &mut step => return Some(done),
            _ = ticks.tick() => service.alive(),
            reason = signals.next() => {
                if reason != StopReason::Hangup || signals.has_lost_terminal() {
                    tracing::info!(%reason, "stopping before the node serves");
                    return None;
                }
                reload::refuse_while_starting(audit);
            }
        }
    }
}

/// The distance to other datacenters that the configuration adds for tests.
fn distance(config: &Config) -> Option<Arc<Distance>> {
    let distance_ms = config.node.distance_ms;
    if distance_ms == 0 {
        return None;
    }
    tracing::warn!(distance_ms, "this node delays its packets to other datacenters, for tests");
    Some(Distance::new(Duration::from_millis(distance_ms)))
}

fn bind_transport(
    config: &Config,
    tls: TlsMaterial,
    distance: Option<Arc<Distance>>,
) -> Result<(Transport, InboundQueue), ServeError> {
    let memory = config.limits.memory;
    Ok(Transport::bind(TransportConfig {
        listen: config.node.listen,
        node: config.node.id,
        cluster: config.cluster.id,
        tls,
        limits: transport::Limits {
            accept: config.limits.accept,
            queued_bytes_max: memory.queued,
            queued_bytes_total_max: memory.queued_total,
            inbound_bytes_max: memory.inbound,
            large_bytes_max: memory.large,
            ..transport::Limits::default()
        },
        distance,
    })?)
}

fn core_config(config: &Config, data: &Data) -> CoreConfig {
    let defaults = CoreConfig::new(config.node.id, genesis(config, data), random());
    CoreConfig {
        boot_count: data.identity.boot_count,
        incarnation: data.identity.incarnation,
        limits: config.limits.data,
        operations_max: config.limits.in_flight_max,
        unacknowledged_writes_max: UNACKNOWLEDGED_WRITES_MAX,
        operations_per_client_max: config.limits.in_flight_per_client_max,
        clock_offset_ms_max: config.clock.offset_bound_ms,
        repair_interval_ms: config.repair.interval_ms,
        repair_bytes_per_second: config.repair.bytes_per_second,
        repair_busy_bytes_per_second: config.repair.busy_bytes_per_second,
        leftover_beside_owners_ms: LEFTOVER_MS,
        copy_busy_bytes_per_second: defaults.copy_bytes_per_second,
        foreground_wait_ms: config.repair.foreground_wait_ms,
        hint_age_ms_max: config.repair.hint_age_ms,
        hint_bytes_max: config.repair.hint_bytes,
        scrub_period_ms: config.repair.scrub_period_ms,
        datacenter_interval_ms: config.repair.datacenter_interval_ms,
        datacenter_bytes_per_second: config.repair.datacenter_bytes_per_second,
        ..defaults
    }
}

/// The settings of a new cluster. The configuration of a node that has joined has none, so they are taken from the
/// record.
fn genesis(config: &Config, data: &Data) -> Genesis {
    match &data.recovered.record.record {
        Some(record) if !config.cluster.contacts.is_empty() => {
            let replication = record.owners.first().map_or(1, Vec::len);
            let replication = u8::try_from(replication).unwrap_or(u8::MAX);
            Genesis { vnodes: record.vnodes, replication, ..config.genesis() }
        }
        _ => config.genesis(),
    }
}

/// A random number that nobody can guess.
fn random() -> u64 {
    let mut bytes = [0; 8];
    getrandom::fill(&mut bytes).expect("the system gives random numbers");
    u64::from_le_bytes(bytes)
}

/// Passes gossip messages from other nodes to the gossip task.
type GossipInlet = mpsc::Sender<(SocketAddr, Bytes)>;

/// Starts gossip, which sends its messages through the connections between nodes.
async fn start_gossip(
    config: &Config,
    transport: &Transport,
    generation: u64,
) -> Result<(Gossip, mpsc::Receiver<quoit_gossip::GossipEvent>, GossipInlet), ServeError> {
    let (outgoing, mut sent) = mpsc::channel::<(SocketAddr, Bytes)>(GOSSIP_QUEUE);
    let (to_gossip, incoming) = mpsc::channel(GOSSIP_QUEUE);
    let mut gossip_config =
        GossipConfig::new(config.cluster.id, config.node.id, generation, config.node.advertise);
    gossip_config.seeds = config.known_addresses().collect();
    let (gossip, events) = Gossip::start(gossip_config, Link { outgoing, incoming }).await?;
    let transport = transport.clone();
    tokio::spawn(async move {
        while let Some((to, body)) = sent.recv().await {
            transport.send_gossip(to, &body);
        }
    });
    Ok((gossip, events, to_gossip))
}
