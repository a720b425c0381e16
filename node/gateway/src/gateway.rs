//! The gateway as endpoints see it.

use std::sync::Arc;

use hyper::HeaderMap;
use quoit_client::Client;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::Instant;

use crate::cluster::ClusterClient;
use crate::sizes::RecentSizes;
use crate::{
    Authentication, BodyMemory, Caller, Host, HttpRequest, Refusal, Requester, TraceParent,
};

/// Authentication, the cluster's client, and the limits on requests in progress and on memory. Clones share all of these.
#[derive(Debug, Clone)]
pub struct Gateway {
    host: Arc<dyn Host>,
    authentication: watch::Receiver<Arc<Authentication>>,
    pub(crate) cluster: Arc<ClusterClient>,
    in_flight: Arc<Semaphore>,
    pub(crate) body_memory: BodyMemory,
    pub(crate) sizes: Arc<RecentSizes>,
}

impl Gateway {
    pub(crate) fn new(
        host: Arc<dyn Host>,
        authentication: watch::Receiver<Arc<Authentication>>,
        cluster: ClusterClient,
        in_flight_max: usize,
    ) -> Self {
        let (cluster, in_flight) = (Arc::new(cluster), Arc::new(Semaphore::new(in_flight_max)));
        let (body_memory, sizes) = (BodyMemory::new(), Arc::default());
        Self { host, authentication, cluster, in_flight, body_memory, sizes }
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
        let rights = self.authentication().check(caller, request, token, self.host())?;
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

    /// Whether the cluster's client is connected. This does not start the connection.
    pub fn is_connected(&self) -> bool {
        self.cluster.is_connected()
    }

    /// The cluster's client, with all rights of the node, for work that belongs to no single request. Waits for the
    /// connection until `deadline`. For a request, use [`Requester::client`].
    pub async fn unchecked_client(&self, deadline: Instant) -> Result<Client, Refusal> {
        self.cluster.client(deadline).await
    }
}
