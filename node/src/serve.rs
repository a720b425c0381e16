//! `quoit serve`: waits for the node's addresses and id if it has names (modules `lobby`, `place` and `enrol`), lets a new
//! node join its cluster (module `join`), opens the data directories (module `data`), starts
//! all parts of a node (modules `parts`, `shards` and `disks`), and runs the event loops until the node is told to stop.

mod backups;
mod data;
mod directory;
mod disks;
mod enrol;
mod error;
mod join;
mod lobby;
mod mounts;
mod parts;
mod place;
mod shards;
mod split;
mod start;

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quoit_gateway::{Authentication, HttpError, HttpThread, Stop};
use quoit_ring::{ShardCount, ShardId, Standing};
use quoit_server::audit::AuditLog;
use quoit_server::clock::Clock;
use quoit_server::directories::Directories;
use quoit_server::health::NodeHealth;
use quoit_server::service_manager::ServiceManager;
use quoit_server::shards::Ending;
use quoit_server::telemetry::Telemetry;
use quoit_server::transport::{TransportError, check_material};
use tokio::runtime::Handle;
use tokio::task::JoinSet;

pub use crate::disks::DisksError;
pub use crate::relocation::RelocationError;
pub use directory::DirectoryError;
pub use error::ServeError;
pub use join::{JoinClusterError, WAITS_FOR_PLAN, WAITS_TO_JOIN};
pub use quoit_server::file_rules::SecretError;

use crate::config::{Config, Source};
use crate::credentials::{read_credentials, token_secret};
use crate::disks::DataDirectories;
use crate::endpoints::NodeHost;
use crate::log::LogLevel;
use crate::reload::{self, CredentialWatch, Reloader};
use crate::shard_folders::ShardFolders;
use crate::stop::{StopReason, StopSignals};
pub(crate) use directory::check_rights;
use lobby::Prepared;
pub(crate) use parts::random;
pub(crate) use place::Place;
use shards::Port;
use start::{Loops, Services, Start};

/// The status of a node until its data directory is open.
const RECOVERING: &str = "recovering: opening the tables and replaying the log";
/// How long a node with a name serves HTTP through the other members after it has left. Nothing has announced that moment to
/// a load balancer, which needs several failed health checks to notice it.
const HTTP_LINGER: Duration = Duration::from_secs(15);
/// How long a node that splits waits for its requests by HTTP. The other members have stopped too, so few can still succeed.
const SPLIT_HTTP_WAIT: Duration = Duration::from_millis(100);
/// Maximum number of requests about the data directories that wait for their answer.
const DISK_QUESTIONS_MAX: usize = 16;

/// Why [`run`] has returned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Served {
    /// The node was told to stop, or is no member any more.
    Stopped,
    /// The node is to have more shards, or to use its directories differently. The program must start again, and does that then.
    StartsAgain,
}

/// Why [`run_node`] has returned.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Ended {
    /// The node is no member any more, or is a member that was told to stop.
    As(Standing),
    ToStartAgain,
    ToAwaitDisks,
}

/// Options of `quoit serve` that are not in the configuration.
#[derive(Debug, Clone)]
pub struct ServeOptions {
    /// The origin of the settings, which a reload reads again.
    pub source: Source,
    /// The level of the program's log, which a reload can change.
    pub log_level: Option<LogLevel>,
    /// Stop when standard input ends. `quoit up` sets this for its nodes.
    pub stop_on_stdin_close: bool,
}

/// Runs a node until SIGTERM or Ctrl-C, or until its terminal is closed. SIGHUP makes the node read its files again.
///
/// # Errors
/// See [`ServeError`].
pub fn run(config: Config, options: ServeOptions) -> Result<Served, ServeError> {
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
    Authentication::open(&config.gateway(), &rules, config.cluster.id, &tls, None)
        .map_err(HttpError::Authentication)?;
    token_secret(config)?;
    Ok(())
}

async fn serve(config: Config, options: ServeOptions) -> Result<Served, ServeError> {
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
    let preparing = lobby::prepare(config, &clock, &service);
    let Some(prepared) =
        until_stopped(preparing, &service, &mut signals, &AuditLog::default()).await
    else {
        return Ok(Served::Stopped);
    };
    let prepared = prepared?;
    let config = prepared.config.clone();
    let ended = run_node(prepared, options, clock.clone(), &service, &mut signals).await?;
    if ended == Ended::ToAwaitDisks {
        let waiting = mounts::wait(&config, &clock, &service);
        let waited = until_stopped(waiting, &service, &mut signals, &AuditLog::default()).await;
        return Ok(waited.transpose()?.map_or(Served::Stopped, |()| Served::StartsAgain));
    }
    let Ended::As(standing) = ended else {
        // The new start would not know of a signal that has come meanwhile.
        let signal = tokio::time::timeout(Duration::from_millis(1), signals.next()).await;
        let stops = signal.is_ok_and(|reason| reason != StopReason::Hangup);
        return Ok(if stops { Served::Stopped } else { Served::StartsAgain });
    };
    if standing != Standing::Member && config.node.name.is_some() {
        // If the process ended, its orchestrator would start it again, and it would ask to join.
        let status = match standing {
            Standing::Left => {
                "has left the cluster, and can be stopped; at its next start it joins as a new node"
            }
            Standing::Member | Standing::Removed => {
                "was removed from the cluster, and can be stopped; its disk may hold the only copy of some writes"
            }
        };
        let _http = lobby::idle(&config, status.to_owned(), &clock, &service)?;
        until_stopped(std::future::pending::<()>(), &service, &mut signals, &AuditLog::default())
            .await;
    }
    Ok(Served::Stopped)
}

/// Runs the node until it is told to stop, or stops by itself.
async fn run_node(
    prepared: Prepared,
    options: ServeOptions,
    clock: Clock,
    service: &Arc<ServiceManager>,
    signals: &mut StopSignals,
) -> Result<Ended, ServeError> {
    let Prepared { config, place, joined } = prepared;
    // Before the files are read, so that no change is missed.
    let watch = CredentialWatch::new(&config);
    let tls = read_credentials(&config)?;
    let finding = DataDirectories::find(config.node.directories());
    let Some(directories) = until_stopped(finding, service, signals, &AuditLog::default()).await
    else {
        return Ok(Ended::As(Standing::Member));
    };
    let directories = directories?;
    let audit = AuditLog::open(&config.audit_in(directories.home().0))?;
    let host = NodeHost::new(clock, NodeHealth::new());
    // `_export` sends the last spans when it is dropped. Declared early, it is dropped after everything that makes
    // spans.
    let (telemetry, _export) = Telemetry::start(&config.telemetry, config.node.id, &host.metrics)
        .map_err(ServeError::System)?;
    let host = NodeHost { audit, telemetry, ..host };
    // Start HTTP before the recovery, which may take long: health checks get answers meanwhile.
    let (start, http) = Start::with_http(&config, place, &tls, host, service)?;
    let first = Port::open(&config, (place.listen, ShardId::WHOLE), &tls, Handle::current())?;
    let opening = start.open_data(directories, joined);
    let Some(opened) = until_stopped(opening, service, signals, &start.host.audit).await else {
        return Ok(Ended::As(Standing::Member));
    };
    let (data, relocation) = opened?;
    let (services, loops) = start.begin(data, first, &relocation, &options.source).await?;
    tracing::info!(node = %config.node.id, cluster = %config.cluster.id, address = %place.listen, shards = %services.transports.len(), "serving");
    let reloader = start.reloader(&services, options, watch);
    watch_over(loops, &services, http, reloader, service, signals).await
}

/// Waits for whatever ends a node that serves, and stops its parts in the right order.
async fn watch_over(
    Loops { loops, shards, stopper, gossip_end }: Loops,
    services: &Services,
    http: HttpThread,
    reloader: Reloader,
    service: &ServiceManager,
    signals: &mut StopSignals,
) -> Result<Ended, ServeError> {
    let directories = &services.directories;
    let may_be_balanced = reloader.running.http.data && reloader.running.node.name.is_some();
    let mut running = std::pin::pin!(ended(loops));
    // A node that splits drops its gossip, and does not leave it.
    let gossip_end = async {
        let end = gossip_end.await;
        end.or_else(|error| if shards.ending().is_some() { Ok(()) } else { Err(error) })
    };
    let how = tokio::select! {
        mut standing = &mut running => {
            if let Some(Ending::Split(count)) = shards.ending() {
                let _ = tokio::time::timeout(SPLIT_HTTP_WAIT, http.stop(Stop::Quick)).await;
                want_split(directories, count)?;
                return Ok(Ended::ToStartAgain);
            }
            // The other members carry out the requests of a node that has left, and a balancer may still send some.
            let how = if standing == Standing::Left { Stop::Orderly } else { Stop::Quick };
            if standing == Standing::Left && may_be_balanced {
                let lingering = tokio::time::sleep(HTTP_LINGER);
                if until_stopped(lingering, service, signals, &AuditLog::default()).await.is_none() {
                    standing = Standing::Member;
                }
            }
            // The port is needed again if the process stays.
            http.stop(how).await;
            let awaits_disks = shards.ending() == Some(Ending::AwaitDisks);
            return Ok(if awaits_disks { Ended::ToAwaitDisks } else { Ended::As(standing) });
        }
        how = wait_for_stop(signals, reloader, service) => how,
        () = services.wants_restart() => {
            tokio::select! {
                () = http.stop(Stop::Orderly) => shards.end(Ending::Restart),
                _ = &mut running => return Ok(Ended::ToStartAgain),
            }
            running.await;
            return Ok(Ended::ToStartAgain);
        }
        // Stop at once: an orderly stop would go on acknowledging writes.
        lost = disks::watch(directories.clone()) => return Err(lost.into()),
        // Without gossip, the node would not notice which peers are alive. Stop with an error, after which systemd
        // starts the node again.
        Err(error) = gossip_end => {
            http.stop(Stop::Quick).await;
            stopper.send_replace(true);
            running.await;
            return Err(ServeError::Gossip(error));
        }
    };
    // Finish the requests by HTTP first. They are carried out through the cluster, perhaps by this very node.
    tokio::select! {
        () = http.stop(how) => {}
        // A second Ctrl-C does not wait for transfers. Nor does a node whose `quoit up` has ended.
        () = async { while matches!(signals.next().await, StopReason::Hangup | StopReason::Terminate) {} } => {}
        _ = &mut running => return Ok(Ended::As(Standing::Member)),
    }
    stopper.send_replace(true);
    running.await;
    Ok(Ended::As(Standing::Member))
}

/// Notes that the next start is to split the data. One directory is enough for that.
fn want_split(directories: &Directories, count: ShardCount) -> Result<(), ServeError> {
    let want = |top: &Path| {
        let noted = ShardFolders::of(top).and_then(|it| it.want(count));
        noted.map_err(|source| ServeError::Split { path: top.to_owned(), source })
    };
    let working = directories.all().iter().filter(|it| it.trouble().is_none());
    working.map(|it| want(&it.path)).reduce(Result::or).unwrap_or(Ok(()))
}

/// Waits for all event loops, and returns whether the node is still a member. A panic of one of them continues in this thread, so
/// that the process ends.
async fn ended(mut loops: JoinSet<Standing>) -> Standing {
    let mut standing = Standing::Member;
    while let Some(ended) = loops.join_next().await {
        let own = ended.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()));
        // Perhaps only one shard has followed the record without this node.
        standing = if own == Standing::Member { standing } else { own };
    }
    standing
}

/// Returns when the node is to stop. Until then, reloads the files at each SIGHUP, and the credentials when they
/// have changed.
async fn wait_for_stop(
    signals: &mut StopSignals,
    mut reloader: Reloader,
    service: &ServiceManager,
) -> Stop {
    loop {
        let reason = tokio::select! {
            reason = signals.next() => reason,
            present = reloader.next_look() => {
                reloader.on_look(present);
                continue;
            }
        };
        if reason != StopReason::Hangup || signals.has_lost_terminal() {
            tracing::info!(%reason, "stopping");
            return if reason == StopReason::Terminate { Stop::Orderly } else { Stop::Quick };
        }
        service.reloading();
        reloader.reload();
        service.reloaded();
    }
}

/// Does a step of the start on another thread, so that HTTP and signals are served meanwhile.
pub(crate) async fn blocking<T: Send + 'static>(
    step: impl FnOnce() -> Result<T, ServeError> + Send + 'static,
) -> Result<T, ServeError> {
    let ended = tokio::task::spawn_blocking(step).await;
    ended.unwrap_or_else(|error| Err(ServeError::System(io::Error::other(error))))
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
