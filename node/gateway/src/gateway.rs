//! The gateway as endpoints see it.

use std::sync::Arc;
use std::time::Duration;

use hyper::HeaderMap;
use quoit_client::Client;
use quoit_client::feed::SharedReads;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::Instant;

use crate::cluster::ClusterClient;
use crate::sizes::RecentSizes;
use crate::transfers::Room;
use crate::{
    Authentication, BodyMemory, Caller, EventMemory, GatewaySettings, Host, HttpRequest, Refusal,
    Requester, TraceParent,
};

/// Maximum number of watches of feeds, if the limit on connections allows as many.
const WATCHES_MAX: usize = 4_096;

/// Authentication, the cluster's client, and the limits on requests in progress and on memory. Clones share all of these.
#[derive(Debug, Clone)]
pub struct Gateway {
    host: Arc<dyn Host>,
    authentication: watch::Receiver<Arc<Authentication>>,
    pub(crate) cluster: Arc<ClusterClient>,
    in_flight: Arc<Semaphore>,
    watches: Arc<Semaphore>,
    watches_max: usize,
    shared_reads: SharedReads,
    event_memory: EventMemory,
    stop: watch::Receiver<bool>,
    pub(crate) body_memory: BodyMemory,
    pub(crate) transfers: Arc<Room>,
    pub(crate) sizes: Arc<RecentSizes>,
}

impl Gateway {
    pub(crate) fn new(
        host: Arc<dyn Host>,
        authentication: watch::Receiver<Arc<Authentication>>,
        cluster: ClusterClient,
        settings: &GatewaySettings,
        stop: watch::Receiver<bool>,
    ) -> Self {
        // A watch keeps its connection, and other requests must still find one.
        let watches_max = WATCHES_MAX.min(settings.connections_max * 3 / 4);
        Self {
            host,
            authentication,
            cluster: Arc::new(cluster),
            in_flight: Arc::new(Semaphore::new(settings.in_flight_max)),
            watches: Arc::new(Semaphore::new(watches_max)),
            watches_max,
            shared_reads: SharedReads::default(),
            event_memory: EventMemory::new(),
            stop,
            body_memory: BodyMemory::new(),
            transfers: Room::new(),
            sizes: Arc::default(),
        }
    }

    /// The node in which the gateway runs.
    pub fn host(&self) -> &dyn Host {
        &*self.host
    }

    /// Finds the client of a request and its rights, by the rules that are in force at this moment. `token` is the access
    /// token that the endpoint has read from the request. A certificate of the connection has priority.
    pub fn authenticate(
        &self,
        caller: &Caller,
        request: &HttpRequest,
        token: Option<&[u8]>,
    ) -> Result<Requester, Refusal> {
        let authentication = self.authentication();
        let recorded = authentication.check_connection(caller, self.host())?;
        let access = &authentication.access;
        let rights =
            access.check(&recorded, &caller.remote, token, request.headers(), request.uri())?;
        Ok(Requester::new(self.clone(), rights, caller.remote.address))
    }

    pub(crate) fn authentication(&self) -> Arc<Authentication> {
        Arc::clone(&self.authentication.borrow())
    }

    /// The trace of a request; `None` if the request has none that is sampled, or if the node exports no spans. Pass it to
    /// [`Requester::traced`], and [report](Host::report) the request when it is answered.
    pub fn trace_parent(&self, headers: &HeaderMap) -> Option<TraceParent> {
        self.host.exports_spans().then(|| TraceParent::sampled(headers)).flatten()
    }

    /// Admits a request, or refuses it if too many are in progress. Keep the permit until the answer has been sent: see
    /// [`holding`](crate::holding).
    pub fn admit(&self) -> Result<OwnedSemaphorePermit, Refusal> {
        Arc::clone(&self.in_flight).try_acquire_owned().map_err(|_| Refusal::TooManyRequests)
    }

    /// Admits a watch of a feed. Keep this permit until the watch ends, and not that of [`Gateway::admit`].
    ///
    /// # Errors
    /// The maximum number of watches, if it is reached.
    pub fn admit_watch(&self) -> Result<OwnedSemaphorePermit, usize> {
        Arc::clone(&self.watches).try_acquire_owned().map_err(|_| self.watches_max)
    }

    /// The requests that all watches of this gateway share.
    pub fn shared_reads(&self) -> &SharedReads {
        &self.shared_reads
    }

    /// The memory that all watches of this gateway share for large events.
    pub fn event_memory(&self) -> &EventMemory {
        &self.event_memory
    }

    /// Completes when answers without an end of their own must end: the server stops, or the tables that were given out so far
    /// have connections that may lead to a revoked node.
    pub fn interruption(&self) -> impl Future<Output = ()> + Send + use<> {
        let (mut stop, replacement) = (self.stop.clone(), self.cluster.replacement());
        async move {
            tokio::select! {
                _ = stop.wait_for(|stopping| *stopping) => {}
                () = replacement => {}
            }
        }
    }

    /// Whether the cluster's client is connected. This does not start the connection.
    pub fn is_connected(&self) -> bool {
        self.cluster.is_connected()
    }

    /// The cluster's client, with all rights of the node, for work that belongs to no single request. Waits for the
    /// connection until `deadline`. For a request, use [`Requester::client`].
    pub async fn unchecked_client(&self, deadline: Instant) -> Result<Client, Refusal> {
        self.cluster.client(deadline).await
    }

    /// Like [`Gateway::unchecked_client`], with a record that is not older than the node's.
    pub async fn unchecked_current_client(&self, timeout: Duration) -> Result<Client, Refusal> {
        self.cluster.current_client(timeout).await
    }

    /// Whether the node's record has tables that need a worker. This does not start the connection.
    pub fn needs_workers(&self) -> bool {
        self.cluster.needs_workers()
    }
}
