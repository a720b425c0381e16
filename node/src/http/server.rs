//! The HTTP server: accepts connections, decrypts them, and passes their requests to the [`Handler`].
//!
//! The server runs on a thread of its own. Three limits keep a slow or silent client from holding a connection:
//! a TLS handshake, the head of a request and the pause between two requests may take [`HEAD_TIMEOUT`] each; a client
//! that reads nothing of an answer is disconnected after [`WRITE_TIMEOUT`]; and if all connections are taken, the one
//! that has waited longest for a request is closed for a new one (`connections`).

use std::convert::Infallible;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::Duration;

use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::graceful::{GracefulShutdown, Watcher};
use quoit_certificates::material::TlsMaterial;
use quoit_ring::{Member, NodeId, canonical};
use quoit_server::audit::AuditLog;
use quoit_server::health::NodeHealth;
use quoit_server::metrics::Metrics;
use quoit_server::recorded_rules::RecordedRules;
use quoit_server::telemetry::Telemetry;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::{oneshot, watch};
use tokio_io_timeout::TimeoutStream;

use super::access::Remote;
use super::authentication::{Authentication, AuthenticationError, Caller};
use super::connections::{Connections, OpenConnection, Source};
use super::gateway::{ClusterAccess, Gateway};
use super::handler::{DataHandler, Handler};
use super::page::ClusterDocument;
use super::response;
use super::tls;
use crate::config::{Config, HttpSettings};

/// Deadline of a TLS handshake, and of the head of a request.
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a client may read nothing of an answer before it is disconnected.
const WRITE_TIMEOUT: Duration = Duration::from_secs(15);
/// Maximum size of the head of a request, and of one read from a connection, in bytes.
const HEAD_BYTES_MAX: usize = 64 << 10;
/// Maximum number of headers of a request.
const HEADERS_MAX: usize = 64;
/// How long requests in progress may continue when the node stops.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
/// Pause after the system has failed to accept a connection, for example for want of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// The server could not be started. Nothing has changed.
#[derive(Debug, thiserror::Error)]
pub enum HttpError {
    /// Another program uses the port. Stop that program, or choose another port.
    #[error("TCP port {0} is in use by another program: stop that one, or change http.listen")]
    InUse(SocketAddr),
    /// The address does not belong to this host, or this user may not use the port.
    #[error("cannot listen on {address} (http.listen)")]
    Listen {
        /// The address of `http.listen`.
        address: SocketAddr,
        /// The system's error.
        source: io::Error,
    },
    /// Tokens or certificates cannot be used.
    #[error(transparent)]
    Authentication(#[from] AuthenticationError),
    /// The system has refused a thread.
    #[error("the thread for HTTP cannot be started")]
    Thread(#[source] io::Error),
}

/// A server that has its port but does not accept connections yet.
#[derive(Debug)]
pub struct HttpServer {
    listener: TcpListener,
    address: SocketAddr,
    connections_max: usize,
    connections_per_source_max: usize,
    authentication: watch::Sender<Arc<Authentication>>,
    audit: AuditLog,
    telemetry: Telemetry,
    gateway: Option<GatewayOptions>,
    identity: GatewayIdentity,
}

/// Settings of the gateway, through which requests for data reach the cluster.
#[derive(Debug)]
struct GatewayOptions {
    access: watch::Receiver<ClusterAccess>,
    in_flight_max: usize,
    /// `http.data`
    data: bool,
    /// `http.page`
    page: bool,
    node: NodeId,
}

/// Changes how the gateway connects to the cluster. `None` on a node that serves neither data nor the page, because
/// such a node has no gateway.
#[derive(Debug, Clone, Default)]
pub struct GatewayIdentity(Option<Arc<watch::Sender<ClusterAccess>>>);

impl GatewayIdentity {
    /// Connects to the cluster again, with the certificates of `own`. Requests in progress end on the old
    /// connections.
    pub fn set(&self, config: &Config, own: &TlsMaterial) {
        if let Some(access) = &self.0 {
            access.send_modify(|access| access.configure(config, own));
        }
    }

    /// Connects to the cluster again, so that the certificates of all nodes are verified again.
    pub(crate) fn reconnect(&self) {
        if let Some(access) = &self.0 {
            access.send_modify(|access| access.reloads += 1);
        }
    }

    /// Sets the members of the cluster record, for later connections. A connected client follows the record by itself.
    pub(crate) fn set_members(&self, members: &[Member]) {
        if let Some(access) = &self.0 {
            // Connections stay as they are, unless the client learns its datacenter.
            access.send_if_modified(|access| access.set_recorded(members));
        }
    }

    /// Sets the version of the node's cluster record. An idle client does not notice a new one by itself.
    pub(crate) fn set_epoch(&self, epoch: quoit_ring::Epoch) {
        if let Some(access) = &self.0 {
            access.send_if_modified(|access| {
                access.epoch = epoch;
                false
            });
        }
    }
}

/// The thread of a running server. Dropping this value stops the server without waiting for it.
#[derive(Debug)]
pub struct HttpThread {
    stop: watch::Sender<bool>,
    ended: oneshot::Receiver<()>,
}

impl HttpServer {
    /// Opens a server that has only health and metrics. Port 0 means any free port.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub fn bind(address: SocketAddr) -> Result<Self, HttpError> {
        let failed = |source: io::Error| match source.kind() {
            io::ErrorKind::AddrInUse => HttpError::InUse(address),
            _ => HttpError::Listen { address, source },
        };
        let listener = TcpListener::bind(address).map_err(failed)?;
        listener.set_nonblocking(true).map_err(failed)?;
        let address = listener.local_addr().map_err(failed)?;
        Ok(Self {
            listener,
            address,
            connections_max: crate::config::HTTP_CONNECTIONS_MAX,
            connections_per_source_max: crate::config::HTTP_CONNECTIONS_MAX,
            authentication: watch::Sender::new(Arc::default()),
            audit: AuditLog::default(),
            telemetry: Telemetry::default(),
            gateway: None,
            identity: GatewayIdentity::default(),
        })
    }

    /// Opens the server that `[http]` of the configuration describes. `own` has the node's certificates, with which
    /// the gateway connects to the cluster.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub fn open(
        config: &Config,
        own: &TlsMaterial,
        recorded: &RecordedRules,
        audit: AuditLog,
    ) -> Result<Self, HttpError> {
        let HttpSettings { listen, data, page, connections_max, in_flight_max, .. } = config.http;
        let connections_per_source_max = config.http.connections_per_source_max;
        let rules = config.access.rules(config.is_local());
        let authentication =
            Authentication::open(&config.http, &rules, config.cluster.id, own, recorded.clone())?;
        let authentication = watch::Sender::new(Arc::new(authentication));
        let identity = GatewayIdentity((data || page).then(|| {
            let mut access = ClusterAccess::new(config, own);
            access.revoked = recorded.revoked().clone();
            Arc::new(watch::Sender::new(access))
        }));
        let gateway = identity.0.as_ref().map(|access| GatewayOptions {
            access: access.subscribe(),
            in_flight_max,
            data,
            page,
            node: config.node.id,
        });
        let server = Self::bind(listen)?;
        let bounded = Self { connections_max, connections_per_source_max, ..server };
        Ok(Self { authentication, audit, gateway, identity, ..bounded })
    }

    /// Sets where the spans of traced requests for data are sent.
    pub fn with_telemetry(self, telemetry: Telemetry) -> Self {
        Self { telemetry, ..self }
    }

    /// Changes how the gateway connects to the cluster while the server runs.
    pub fn identity(&self) -> GatewayIdentity {
        self.identity.clone()
    }

    /// Replaces the tokens and certificates of requests while the server runs.
    pub fn authentication(&self) -> watch::Sender<Arc<Authentication>> {
        self.authentication.clone()
    }

    /// The address on which the server listens, with the port that the system has chosen if that was 0.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Runs the server on a thread of its own, until the returned value is stopped or dropped.
    ///
    /// # Errors
    /// [`HttpError::Thread`].
    pub fn start(
        self,
        health: Arc<NodeHealth>,
        metrics: Arc<Metrics>,
    ) -> Result<HttpThread, HttpError> {
        let (stop, stopping) = watch::channel(false);
        let (end, ended) = oneshot::channel::<()>();
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .map_err(HttpError::Thread)?;
        let run = move || {
            if let Err(error) = runtime.block_on(self.serve(health, metrics, stopping)) {
                tracing::error!(%error, "HTTP has stopped");
            }
            drop(end);
        };
        std::thread::Builder::new()
            .name("http".to_owned())
            .spawn(run)
            .map_err(HttpError::Thread)?;
        Ok(HttpThread { stop, ended })
    }

    /// Runs the server until `stop` is true or its sender is dropped.
    ///
    /// # Errors
    /// If the runtime cannot take over the listening socket.
    pub async fn serve(
        self,
        health: Arc<NodeHealth>,
        metrics: Arc<Metrics>,
        mut stop: watch::Receiver<bool>,
    ) -> io::Result<()> {
        let listener = tokio::net::TcpListener::from_std(self.listener)?;
        let authentication = self.authentication.subscribe();
        let (mut data, mut cluster) = (None, None);
        if let Some(options) = self.gateway {
            let GatewayOptions { access, in_flight_max, .. } = options;
            // With `data`, connect to the cluster at once. For the page alone, connect when it is first opened.
            let gateway = Gateway::start(access, in_flight_max, options.data, stop.clone());
            let (authentication, audit) = (self.authentication.subscribe(), self.audit);
            cluster = options.page.then(|| {
                let (authentication, audit) = (authentication.clone(), audit.clone());
                ClusterDocument::new(options.node, gateway.clone(), authentication, audit)
            });
            let (is_served, telemetry) = (options.data, self.telemetry);
            data = Some(DataHandler { is_served, gateway, authentication, audit, telemetry });
        }
        let handler = Arc::new(Handler { health, metrics, data, cluster });
        let watched = Arc::clone(&handler);
        let history = tokio::spawn(async move {
            if let Some(cluster) = &watched.cluster {
                cluster.watch().await;
            }
        });
        let connections = Connections::new(self.connections_max, self.connections_per_source_max);
        let graceful = GracefulShutdown::new();
        loop {
            let accepted = tokio::select! {
                _ = stop.wait_for(|stopping| *stopping) => break,
                accepted = listener.accept() => accepted,
            };
            match accepted {
                Ok((stream, address)) => {
                    let address = canonical(address);
                    // `None`: all connections have a request in progress. Close the new one.
                    let source = Source::of(address.ip());
                    let Some(place) = connections.admit(source) else { continue };
                    let (handler, watcher) = (handler.clone(), graceful.watcher());
                    let authentication = Arc::clone(&authentication.borrow());
                    tokio::spawn(async move {
                        let connection = (stream, address);
                        let served =
                            serve_connection(connection, authentication, handler, &place, watcher);
                        tokio::select! {
                            () = place.evicted() => {}
                            () = served => {}
                        }
                    });
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot accept HTTP connections");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
        drop(listener);
        history.abort();
        // After the timeout, the remaining connections are cut off when the runtime ends.
        let _ = tokio::time::timeout(DRAIN_TIMEOUT, graceful.shutdown()).await;
        Ok(())
    }
}

impl HttpThread {
    /// Stops accepting connections, and waits up to 2 s for the requests in progress.
    pub async fn stop(self) {
        self.stop.send_replace(true);
        // The thread never sends anything: it drops the sender when it ends, and that is an error here.
        let _ = self.ended.await;
    }
}

/// Serves one connection until it ends: with TLS if HTTPS is configured and the client begins a handshake.
async fn serve_connection(
    (stream, address): (TcpStream, SocketAddr),
    authentication: Arc<Authentication>,
    handler: Arc<Handler>,
    place: &Arc<OpenConnection>,
    watcher: Watcher,
) {
    // Otherwise the system delays short answers until the client has acknowledged the bytes before (Nagle).
    let _ = stream.set_nodelay(true);
    let (generation, acceptor) = (authentication.generation(), authentication.acceptor());
    // A long connection must not keep tokens in memory that a reload has replaced.
    drop(authentication);
    let is_tls = match &acceptor {
        None => false,
        Some(_) => match tokio::time::timeout(HEAD_TIMEOUT, begins_tls(&stream)).await {
            Ok(Ok(is_tls)) => is_tls,
            Ok(Err(_)) | Err(_) => return,
        },
    };
    let mut stream = TimeoutStream::new(stream);
    stream.set_write_timeout(Some(WRITE_TIMEOUT));
    let stream = Box::pin(stream);
    match acceptor {
        Some(acceptor) if is_tls => {
            let handshake = tokio::time::timeout(HEAD_TIMEOUT, acceptor.accept(stream)).await;
            let Ok(Ok(stream)) = handshake else { return };
            let certificates = stream.get_ref().1.peer_certificates().unwrap_or_default().into();
            let remote = Remote { address: Some(address), encrypted: true, certificates };
            serve_requests(stream, Caller { remote, generation }, handler, place, watcher).await;
        }
        _ => {
            let remote = Remote { address: Some(address), ..Remote::default() };
            serve_requests(stream, Caller { remote, generation }, handler, place, watcher).await;
        }
    }
}

/// Whether the client begins a TLS handshake. Plain connections are accepted beside HTTPS too, for health and
/// metrics.
async fn begins_tls(stream: &TcpStream) -> io::Result<bool> {
    let mut first = [0];
    match stream.peek(&mut first).await? {
        0 => Err(io::ErrorKind::UnexpectedEof.into()),
        _ => Ok(first[0] == tls::FIRST_BYTE),
    }
}

/// Answers the requests of a connection, one after the other.
async fn serve_requests(
    stream: impl AsyncRead + AsyncWrite + Unpin + 'static,
    caller: Caller,
    handler: Arc<Handler>,
    place: &Arc<OpenConnection>,
    watcher: Watcher,
) {
    let caller = Arc::new(caller);
    let service = service_fn(|request| {
        let (handler, caller, busy) =
            (Arc::clone(&handler), Arc::clone(&caller), place.begin_request());
        async move {
            let answer = handler.answer(&caller, request).await;
            Ok::<_, Infallible>(response::holding(answer, busy))
        }
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_TIMEOUT)
        .max_buf_size(HEAD_BYTES_MAX)
        .max_headers(HEADERS_MAX)
        .serve_connection(TokioIo::new(stream), service);
    // A client that disconnects is an error too, and no reason for a warning.
    if let Err(error) = watcher.watch(connection).await {
        tracing::debug!(%error, "an HTTP connection ended");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::up::fetch;

    const TIMEOUT: Duration = Duration::from_secs(5);

    async fn get(address: SocketAddr, path: &str) -> (u16, String) {
        let fetched = fetch(address, path, TIMEOUT).await.unwrap();
        (fetched.status, fetched.body)
    }

    #[tokio::test]
    async fn readyz_answers_200_when_ready_and_otherwise_503_with_reasons() {
        let server = HttpServer::bind(([127, 0, 0, 1], 0).into()).unwrap();
        let address = server.address();
        let health = NodeHealth::new();
        let http = server.start(health.clone(), Metrics::new()).unwrap();

        assert_eq!(get(address, "/healthz").await, (200, "alive\n".into()));
        assert_eq!(get(address, "/readyz").await, (503, "starting\n".into()));
        health.set_ready();
        assert_eq!(get(address, "/readyz").await, (200, "ready\n".into()));
        health.set_unready(vec!["disk full".into(), "no record".into()]);
        assert_eq!(get(address, "/readyz").await, (503, "disk full\nno record\n".into()));
        assert_eq!(get(address, "/elsewhere").await.0, 404);
        let (status, text) = get(address, "/v1/tables").await;
        assert!(status == 404 && text.contains("http.data = true"), "{text}");
        let (status, text) = get(address, "/metrics").await;
        assert_eq!(status, 200);
        assert!(text.contains("quoit_requests_total"), "{text}");
        http.stop().await;
        assert!(fetch(address, "/healthz", TIMEOUT).await.is_err());
    }

    #[test]
    fn a_port_in_use_is_named() {
        let first = HttpServer::bind(([127, 0, 0, 1], 0).into()).unwrap();
        let error = HttpServer::bind(first.address()).unwrap_err();
        assert!(matches!(error, HttpError::InUse(address) if address == first.address()));
        assert!(error.to_string().contains("http.listen"), "{error}");
    }
}
