//! The times in which a process runs no node: before it knows its addresses and its id, and after it has left the cluster.
//! HTTP answers health checks meanwhile, and says why the node does not serve.

use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;

use quoit_gateway::HttpThread;
use quoit_quic::NameResolver;
use quoit_ring::ClusterRecord;
use quoit_server::clock::Clock;
use quoit_server::health::NodeHealth;
use quoit_server::service_manager::ServiceManager;

use super::place::{Locator, Place, is_own};
use super::{ServeError, enrol};
use crate::config::Config;
use crate::endpoints::start_idle_http;

/// Shows why the node does not serve: in the log, to the service manager, and in `/readyz`.
#[derive(Debug)]
pub(super) struct Notices {
    health: Arc<NodeHealth>,
    service: Arc<ServiceManager>,
    last: RefCell<String>,
}

impl Notices {
    pub(super) fn new(health: &Arc<NodeHealth>, service: &Arc<ServiceManager>) -> Self {
        Self { health: Arc::clone(health), service: Arc::clone(service), last: RefCell::default() }
    }

    pub(super) fn report(&self, status: String) {
        if *self.last.borrow() != status {
            tracing::info!(status, "not serving");
            self.service.status(&status);
            self.health.set_unready(vec![status.clone()]);
            self.last.replace(status);
        }
    }
}

/// What a node knows before it opens its ports.
pub(super) struct Prepared {
    /// The configuration, with the node's id and the present addresses of the members.
    pub(super) config: Config,
    pub(super) place: Place,
    /// The first record of a node with a name, if its data directory has none yet.
    pub(super) joined: Option<ClusterRecord>,
}

/// Waits until the node's own names resolve, and until a node with a name has an id.
pub(super) async fn prepare(
    mut config: Config,
    clock: &Clock,
    service: &Arc<ServiceManager>,
) -> Result<Prepared, ServeError> {
    let health = NodeHealth::new();
    let notices = Notices::new(&health, service);
    let report = |status| notices.report(status);
    let locator = Locator { resolver: NameResolver::default(), is_own, report: &report };
    if let Some(host) = &config.http.host {
        config.http.listen = locator.own_address(host, Duration::MAX).await;
    }
    let node = &config.node;
    let may_wait = node.name.is_some() || node.listen.as_ip().and(node.advertise.as_ip()).is_none();
    let http = may_wait.then(|| start_idle_http(&config, clock, &health)).transpose()?;
    let place = locator.place(&config.node).await;
    locator.locate_members(&mut config, place).await;
    let mut joined = None;
    if let Some(name) = &config.node.name {
        let (node, record) = enrol::find_id(&config, name, place, clock, &notices).await?;
        (config, joined) = (config.with_id(node), record);
    }
    if let Some(http) = http {
        http.stop(quoit_gateway::Stop::Quick).await;
    }
    Ok(Prepared { config, place, joined })
}

/// Answers health checks with the reason why this process runs no node.
pub(super) fn idle(
    config: &Config,
    status: String,
    clock: &Clock,
    service: &Arc<ServiceManager>,
) -> Result<HttpThread, ServeError> {
    let health = NodeHealth::new();
    Notices::new(&health, service).report(status);
    start_idle_http(config, clock, &health)
}
