//! The gateway as endpoints see it.

use std::sync::Arc;
use std::time::Duration;

use hyper::HeaderMap;
use quoit_certificates::authority::{Parsed, token_hash};
use quoit_client::Client;
use quoit_client::feed::SharedReads;
use quoit_ring::access::Hex;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::cluster::ClusterClient;
use crate::pool::Pool;
use crate::pools::Pools;
use crate::sizes::RecentSizes;
use crate::stopping::{Stage, Stopping};
use crate::{
    ActionOutcome, AuditedAction, Authentication, Caller, GatewaySettings, Host, HttpRequest,
    Refusal, Requester, TraceParent,
};

/// How long a request waits for a starting node to learn the access rules. A balancer without probes sends requests at once.
const RULES_WAIT: Duration = Duration::from_secs(5);
const RULES_POLL: Duration = Duration::from_millis(20);

/// Authentication, the cluster's client, and the pools. Clones share all of these.
#[derive(Debug, Clone)]
pub struct Gateway(pub(crate) Arc<Inner>);

#[derive(Debug)]
pub(crate) struct Inner {
    host: Arc<dyn Host>,
    authentication: watch::Receiver<Arc<Authentication>>,
    pub(crate) cluster: ClusterClient,
    shared_reads: SharedReads,
    pub(crate) settings: GatewaySettings,
    pub(crate) stopping: Stopping,
    pub(crate) pools: Pools,
    pub(crate) sizes: RecentSizes,
}

impl Gateway {
    pub(crate) fn new(
        host: Arc<dyn Host>,
        authentication: watch::Receiver<Arc<Authentication>>,
        cluster: ClusterClient,
        settings: GatewaySettings,
    ) -> Self {
        Self(Arc::new(Inner {
            host,
            authentication,
            cluster,
            shared_reads: SharedReads::default(),
            stopping: Stopping::new(&settings),
            pools: Pools::new(&settings),
            sizes: RecentSizes::default(),
            settings,
        }))
    }

    /// The node in which the gateway runs.
    pub fn host(&self) -> &dyn Host {
        &*self.0.host
    }

    /// Finds the client of a request and its rights, by the rules that are in force at this moment. `token` is the access
    /// token that the endpoint has read from the request. A certificate of the connection has priority.
    pub async fn authenticate(
        &self,
        caller: &Caller,
        request: &HttpRequest,
        token: Option<&[u8]>,
    ) -> Result<Requester, Refusal> {
        self.await_rules().await;
        let mut claimed = None;
        let mut identify = || {
            let authentication = self.authentication();
            let recorded = authentication.check_connection(caller, self.host())?;
            let credential = authentication.access.check(
                &recorded,
                &caller.remote,
                token,
                request.headers(),
                request.uri(),
            )?;
            Requester::new(self, caller, credential, &mut claimed)
        };
        let identified = identify();
        // A browser first asks without a token.
        let has_credentials = token.is_some() || !caller.remote.certificates.is_empty();
        if let Err(Refusal::Unauthenticated(reason)) = identified
            && has_credentials
        {
            // The id is the one with which the audit log has noted the creation of the token.
            let unknown = || token.map(|it| format!("token {}", Hex(&token_hash(it)[..4])));
            self.audit_stranger(caller, claimed.or_else(unknown), reason);
        }
        identified
    }

    pub(crate) async fn await_rules(&self) {
        let mut waited = Duration::ZERO;
        while self.host().access().is_err() && self.serves_data() && waited < RULES_WAIT {
            tokio::time::sleep(RULES_POLL).await;
            waited += RULES_POLL;
        }
    }

    /// Whether this gateway serves data, or will do so when its node has started.
    pub(crate) fn serves_data(&self) -> bool {
        self.0.settings.connects_at_once
    }

    /// Notes a failed authentication in the audit log.
    pub(crate) fn audit_stranger(&self, caller: &Caller, claimed: Option<String>, reason: &str) {
        let certified = || Some(Parsed::read(caller.remote.certificates.first()?).ok()?.subject);
        self.host().audit(&AuditedAction {
            client: claimed.or_else(certified).as_deref().unwrap_or("unknown"),
            address: caller.remote.address,
            name: "authenticate",
            table: None,
            outcome: ActionOutcome::Unauthenticated(reason),
        });
    }

    /// Counts that a pool has no room for a client.
    pub(crate) fn refusal(&self, pool: &Pool, client: &str) -> Refusal {
        self.host().count_refusal(pool.name, client);
        Refusal::NoRoom(pool.name)
    }

    pub(crate) fn authentication(&self) -> Arc<Authentication> {
        Arc::clone(&self.0.authentication.borrow())
    }

    /// The trace of a request; `None` if the request has none that is sampled, or if the node exports no spans. Pass it to
    /// [`Requester::traced`], and [report](Host::report) the request when it is answered.
    pub fn trace_parent(&self, headers: &HeaderMap) -> Option<TraceParent> {
        self.host().exports_spans().then(|| TraceParent::sampled(headers)).flatten()
    }

    /// The requests that all watches of this gateway share.
    pub fn shared_reads(&self) -> &SharedReads {
        &self.0.shared_reads
    }

    /// Completes when answers without an end of their own must end: the server stops, or the tables that were given out so far
    /// have connections that may lead to a revoked node.
    pub fn interruption(&self) -> impl Future<Output = ()> + Send + use<> {
        let (closing, replacement) =
            (self.0.stopping.reached(Stage::Closing), self.0.cluster.replacement());
        async move {
            tokio::select! {
                () = closing => {}
                () = replacement => {}
            }
        }
    }

    /// Whether the cluster's client is connected. This does not start the connection.
    pub fn is_connected(&self) -> bool {
        self.0.cluster.is_connected()
    }

    /// The cluster's client, with all rights of the node, for work that belongs to no single request. Waits for the
    /// connection until `deadline`. For a request, use [`Requester::client`].
    pub async fn unchecked_client(&self, deadline: Instant) -> Result<Client, Refusal> {
        self.0.cluster.client(deadline).await
    }

    /// Like [`Gateway::unchecked_client`], with a record that is not older than the node's.
    pub async fn unchecked_current_client(&self, timeout: Duration) -> Result<Client, Refusal> {
        self.0.cluster.current_client(timeout).await
    }

    /// Whether the node's record has tables that need a worker. This does not start the connection.
    pub fn needs_workers(&self) -> bool {
        self.0.cluster.needs_workers()
    }
}
