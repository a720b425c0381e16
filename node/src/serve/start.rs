//! The stages of a node's start: HTTP, then the data, then the services and the event loops.

use std::io;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use quoit_backup::BackupService;
use quoit_certificates::material::TlsMaterial;
use quoit_gateway::{Authentication, GatewayIdentity, HttpThread};
use quoit_gossip::GossipError;
use quoit_ring::{ClusterRecord, Standing};
use quoit_server::directories::{Directories, DiskQuestion};
use quoit_server::event_loop::{
    self, Backups, EventLoop, MemberParts, RecordFollower, RequestLimits,
};
use quoit_server::file_rules::FileRules;
use quoit_server::relocation::Relocation;
use quoit_server::service_manager::ServiceManager;
use quoit_server::shards::Shards;
use quoit_server::snapshots::SnapshotService;
use quoit_server::transport::Transport;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use super::backups::ServedBackups;
use super::data::{Data, has_record, open_data, stored_record};
use super::disks::DiskService;
use super::join::Candidate;
use super::lobby::Notices;
use super::parts::start_gossip;
use super::place::Place;
use super::shards::{Port, Worker};
use super::split::{Ports, SplitCheck};
use super::{
    DISK_QUESTIONS_MAX, RECOVERING, ServeError, ServeOptions, backups, blocking, mounts, shards,
};
use crate::config::{Config, Source};
use crate::credentials::{expiry_times, token_secret};
use crate::descriptors::Descriptors;
use crate::disks::DataDirectories;
use crate::endpoints::{GatewayFollower, NodeHost, open_http};
use crate::reload::{CredentialWatch, Reloader};
use crate::relocation;

/// A node that answers by HTTP, and what its later parts share.
pub(super) struct Start<'a> {
    config: &'a Config,
    place: Place,
    tls: &'a TlsMaterial,
    pub(super) host: NodeHost,
    service: &'a Arc<ServiceManager>,
    gateway: GatewayIdentity,
    // What a reload changes.
    authentication: watch::Sender<Arc<Authentication>>,
    file_rules: watch::Sender<Arc<FileRules>>,
    limits: watch::Sender<RequestLimits>,
    reload_refusal: watch::Sender<Option<String>>,
}

/// What works for all shards.
pub(super) struct Services {
    pub(super) directories: Arc<Directories>,
    pub(super) transports: Vec<Transport>,
    snapshots: SnapshotService,
    backups: BackupService,
    disks: Arc<DiskService>,
    disk_questions: mpsc::Sender<DiskQuestion>,
}

/// The event loops that run.
pub(super) struct Loops {
    pub(super) loops: JoinSet<Standing>,
    pub(super) shards: Arc<Shards>,
    pub(super) stopper: watch::Sender<bool>,
    pub(super) gossip_end: BoxFuture<'static, Result<(), GossipError>>,
}

impl<'a> Start<'a> {
    pub(super) fn with_http(
        config: &'a Config,
        place: Place,
        tls: &'a TlsMaterial,
        host: NodeHost,
        service: &'a Arc<ServiceManager>,
    ) -> Result<(Self, HttpThread), ServeError> {
        let secret = token_secret(config)?;
        let (http, endpoints) = open_http(config, place, tls, secret.clone(), host.clone())?;
        host.metrics.set_certificates(expiry_times(config, tls));
        let authentication = http.authentication();
        let rules = config.access.rules(config.is_local());
        let files = FileRules::new(
            &config.access,
            secret,
            config.http.data,
            rules,
            tls,
            authentication.borrow().tokens(),
        )
        .serving(config.s3.listen.is_some(), config.makes_backups());
        let start = Self {
            config,
            place,
            tls,
            host,
            service,
            gateway: http.identity(),
            authentication,
            file_rules: watch::Sender::new(Arc::new(files)),
            limits: watch::Sender::new(config.limits.of_requests()),
            reload_refusal: watch::Sender::new(None),
        };
        Ok((start, http.start(endpoints)?))
    }

    /// Gets the cluster record if the node has none, and opens the stores.
    pub(super) async fn open_data(
        &self,
        mut directories: DataDirectories,
        mut joined: Option<ClusterRecord>,
    ) -> Result<(Data, Relocation), ServeError> {
        let Self { config, tls, host, service, gateway, .. } = self;
        // Until this node serves, HTTP reaches the cluster through the other members.
        let follow_rules = |record: &ClusterRecord| {
            if host.rules.follow(record, false) {
                gateway.reconnect();
            }
        };
        let may_join = config.dev.is_none() && joined.is_none();
        if may_join && !has_record(config, &host.clock, &mut directories)? {
            let notices = Notices::new(&host.health, service);
            let files = self.file_rules.borrow().clone();
            joined = Some(
                Candidate::new(config, tls, files, &host.clock, &notices)
                    .join(follow_rules)
                    .await?,
            );
        }
        service.status(RECOVERING);
        host.health.set_unready(vec![RECOVERING.to_owned()]);
        let stored = stored_record(&directories);
        if let Some(record) = stored.as_ref().or(joined.as_ref()) {
            follow_rules(record);
        }
        let home = directories.home().1.clone();
        let client = quoit_gateway::client_builder(config.cluster.id, tls);
        let relocation = relocation::check(config, stored.as_ref(), client, home).await?;
        let recorded = stored.map_or_else(Vec::new, |record| record.members);
        gateway.set_members(&relocation.members(&recorded));
        let config = Config::clone(config);
        let clock = host.clock.clone();
        Ok((blocking(move || open_data(&config, &clock, directories, joined)).await?, relocation))
    }

    /// Starts gossip, the threads of the stores, the services and the event loops.
    pub(super) async fn begin(
        &self,
        data: Data,
        first: Port,
        relocation: &Relocation,
        source: &Source,
    ) -> Result<(Services, Loops), ServeError> {
        let &Self { config, place, tls, .. } = self;
        let NodeHost { clock, health, metrics, .. } = &self.host;
        let must_be_new = mounts::must_be_new(&data, health);
        let Data { identity, directories, shards: stores } = data;
        let (count, home) = (stores[0].shard.count(), directories.home().0.to_owned());
        Descriptors::of_process().warn(count, config.http.connections_max);
        let running_directories = Arc::new(directories.running(config.node.id, count));
        let (gossip, gossip_events, to_gossip) =
            start_gossip(config, place, &first.transport, identity.generation()).await?;
        let reserved =
            shards::ports_of_members(config, stores[0].recovered.record.record.as_ref(), place);
        let ports = first.open_further(config, (place.listen, count), tls, &reserved)?;
        let transports: Vec<_> = ports.iter().map(|port| port.transport.clone()).collect();
        transports.iter().for_each(|it| it.report_to(self.host.audit.clone(), metrics.clone()));
        let tables = stores.iter().map(|store| Arc::downgrade(&store.tables)).collect();
        if config.dev.is_some() {
            self.host.publishing.follow(Arc::downgrade(&stores[0].tables));
        }
        let start = |store| Worker::start(config, &identity, store, (clock, metrics));
        let workers: io::Result<Vec<Worker>> = stores.into_iter().map(start).collect();
        let mut workers = workers.map_err(ServeError::System)?;
        if must_be_new {
            workers.iter_mut().for_each(|worker| worker.core.expect_to_be_new());
        }
        let (answered, snapshot_answers) = mpsc::unbounded_channel();
        let snapshots = SnapshotService::new(
            &config.snapshot_directory_in(&home),
            config.node.id,
            config.storage.durability,
            (workers.iter().map(|it| it.storage.freezer()).collect(), running_directories.clone()),
            clock.clone(),
            answered.clone(),
        );
        let (own, all) = ((config.node.id, identity.boot_count), running_directories.clone());
        let further =
            transports.iter().skip(1).flat_map(|it| it.local_address()).map(|it| it.port());
        let taken = Ports { listen: place.listen, own: further.collect(), reserved };
        let split = SplitCheck {
            source: source.clone(),
            config: config.clone(),
            ports: taken,
            tables,
            gateway: self.gateway.clone(),
        };
        let disks = DiskService::new(own, (directories, count), all, snapshots.clone(), split);
        let (disk_questions, questions) = mpsc::channel(DISK_QUESTIONS_MAX);
        tokio::spawn(disks.clone().answer_all(questions, answered));
        let backups =
            backups::service(config, &home, snapshots.clone(), clock.clone(), self.gateway.clone());
        let services = Services {
            directories: running_directories,
            transports,
            snapshots,
            backups,
            disks,
            disk_questions,
        };
        let member = MemberParts { snapshot_answers, gossip, gossip_events, to_gossip };
        let loops = self.spawn_loops(workers.into_iter().zip(ports), member, &services, relocation);
        Ok((services, loops))
    }

    /// Spawns the event loops. To wake the main future of a runtime costs a system call; to wake a task does not.
    fn spawn_loops(
        &self,
        of_shards: impl Iterator<Item = (Worker, Port)>,
        member: MemberParts,
        services: &Services,
        relocation: &Relocation,
    ) -> Loops {
        let Self { config, place, host, .. } = self;
        let served_backups: Arc<dyn Backups> = Arc::new(ServedBackups(services.backups.clone()));
        let follower: Arc<dyn RecordFollower> = Arc::new(GatewayFollower(self.gateway.clone()));
        let (shards, queues) = Shards::new(&services.transports);
        let stopper = watch::Sender::new(false);
        let gossip_end = Box::pin(member.gossip.stopped());
        // The first shard speaks for the member.
        let mut member = Some(member);
        let mut loops = JoinSet::new();
        for ((worker, port), post) in of_shards.zip(queues) {
            let event_loop = EventLoop::new(event_loop::Parts {
                core: worker.core,
                clock: host.clock.clone(),
                transport: port.transport,
                inbound: port.inbound,
                storage: worker.storage,
                answers: worker.answers,
                snapshots: services.snapshots.clone(),
                backups: served_backups.clone(),
                member: member.take(),
                shards: shards.clone(),
                post,
                health: host.health.clone(),
                follower: follower.clone(),
                metrics: host.metrics.clone(),
                telemetry: host.telemetry.clone(),
                service: self.service.clone(),
                limits: self.limits.subscribe(),
                reload_refusal: self.reload_refusal.subscribe(),
                stop: stopper.subscribe(),
                file_rules: self.file_rules.subscribe(),
                recorded_rules: host.rules.clone(),
                node: config.node.id,
                advertise: place.advertise,
                distance: port.distance,
                initial_members: config.cluster.members.clone(),
                initial_names: config.cluster.names.clone(),
                contacts: config.cluster.contacts.clone(),
                relocation: relocation.clone(),
                directories: services.directories.clone(),
                disk_questions: services.disk_questions.clone(),
                audit: host.audit.clone(),
            });
            loops.spawn_on(event_loop.run(), &port.thread);
        }
        Loops { loops, shards, stopper, gossip_end }
    }

    pub(super) fn reloader(
        self,
        services: &Services,
        options: ServeOptions,
        watch: CredentialWatch,
    ) -> Reloader {
        Reloader {
            source: options.source,
            watch,
            running: self.config.clone(),
            log_level: options.log_level,
            transports: services.transports.clone(),
            gateway: self.gateway,
            authentication: self.authentication,
            limits: self.limits,
            file_rules: self.file_rules,
            refusal: self.reload_refusal,
            backups: services.backups.clone(),
            metrics: self.host.metrics,
            audit: self.host.audit,
        }
    }
}

impl Services {
    /// Ends when a change of the disks, or damage, needs a new start.
    pub(super) async fn wants_restart(&self) {
        tokio::select! {
            () = self.disks.wants_restart() => {}
            () = self.directories.wants_restart() => {}
        }
    }
}
