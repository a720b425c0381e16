//! The HTTP server: accepts connections, decrypts them, and passes their requests to an [`Endpoint`].
//!
//! The server runs on threads of its own. Three limits keep a slow or silent client from holding a connection:
//! a TLS handshake may take [`HANDSHAKE_TIMEOUT`], and the wait for a request [`GatewaySettings::idle`]; a client that reads nothing of
//! an answer is disconnected after [`WRITE_TIMEOUT`]; and if all connections are taken, an idle one is closed for a new one
//! (`connections`).

use std::convert::Infallible;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use futures_util::future::OptionFuture;
use hyper::header::{CONNECTION, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::graceful::{GracefulShutdown, Watcher};
use quoit_certificates::authority::{ClusterSecret, Parsed};
use quoit_certificates::material::TlsMaterial;
use quoit_certificates::roles::AccessRules;
use quoit_ring::{WallTime, canonical};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::{oneshot, watch};
use tokio_io_timeout::TimeoutStream;

use crate::access::Remote;
use crate::authentication::{Authentication, AuthenticationError, Caller};
use crate::cluster::ClusterClient;
use crate::connections::Connections;
use crate::stopping::{Stage, Stop};
use crate::{
    ClusterSettings, Endpoint, Gateway, GatewayIdentity, GatewaySettings, Host, HttpRequest,
    log_target, response, tls,
};

/// Deadline of a TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a client may read nothing of an answer before it is disconnected.
const WRITE_TIMEOUT: Duration = Duration::from_secs(15);
/// The same on the port of the S3 endpoint, whose clients often pass a download on to a slower program.
const S3_WRITE_TIMEOUT: Duration = Duration::from_secs(120);
/// Maximum size of the head of a request, and of one read from a connection, in bytes.
const HEAD_BYTES_MAX: usize = 64 << 10;
/// Maximum number of headers of a request. The 2 KiB of an object's metadata may have a thousand entries.
const HEADERS_MAX: usize = 1_200;
/// Maximum number of connections that wait to be accepted. If the system drops one, its client loses a second.
const BACKLOG: i32 = 4_096;
/// How long the cluster's client may then take to close its connections.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(200);
/// Pause after the system has failed to accept a connection, for example for want of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// The server could not be started. Nothing has changed.
#[derive(Debug, thiserror::Error)]
pub enum HttpError {
    /// Another program uses the port. Stop that program, or choose another port.
    #[error("TCP port {0} is in use by another program: stop that one, or change {1}")]
    InUse(SocketAddr, &'static str),
    /// The address does not belong to this host, or this user may not use the port.
    #[error("cannot listen on {address} ({setting})")]
    Listen {
        /// The address.
        address: SocketAddr,
        /// The setting that has the address.
        setting: &'static str,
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
    s3_listener: Option<TcpListener>,
    address: SocketAddr,
    settings: GatewaySettings,
    host: Arc<dyn Host>,
    authentication: watch::Sender<Arc<Authentication>>,
    identity: GatewayIdentity,
}

/// The thread of a running server. Dropping this value stops the server without waiting for it.
#[derive(Debug)]
pub struct HttpThread {
    stop: oneshot::Sender<Stop>,
    ended: oneshot::Receiver<()>,
}

/// What the tasks of all connections share.
struct Handler<E> {
    endpoint: E,
    gateway: Gateway,
    connections: Arc<Connections>,
}

impl HttpServer {
    /// Reads the files of the settings, and takes the port. `own` has the node's certificates, with which the gateway
    /// connects to the cluster. `rules` are the roles in the node's configuration, and `secret` is its token secret.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub fn open(
        settings: GatewaySettings,
        cluster: ClusterSettings,
        own: &TlsMaterial,
        rules: &AccessRules,
        secret: Option<ClusterSecret>,
        host: Arc<dyn Host>,
    ) -> Result<Self, HttpError> {
        let authentication = Authentication::open(&settings, rules, cluster.id, own, secret)?;
        let authentication = watch::Sender::new(Arc::new(authentication));
        let identity = GatewayIdentity::new(cluster, own, host.revoked().clone());
        let (listener, address) = listen(settings.listen, "http.listen")?;
        let s3_listener = settings
            .s3_listen
            .map(|it| listen(it, "s3.listen"))
            .transpose()?
            .map(|(listener, _)| listener);
        Ok(Self { listener, s3_listener, address, settings, host, authentication, identity })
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

    /// The address of the S3 endpoint, with the port that the system has chosen if that was 0.
    pub fn s3_address(&self) -> Option<SocketAddr> {
        self.s3_listener.as_ref()?.local_addr().ok()
    }

    /// Runs the server on threads of its own, until the returned value is stopped or dropped.
    ///
    /// # Errors
    /// [`HttpError::Thread`].
    pub fn start(self, endpoint: impl Endpoint) -> Result<HttpThread, HttpError> {
        let (stop, stopping) = oneshot::channel();
        let (end, ended) = oneshot::channel::<()>();
        // One thread alone needs no work stealing, and wakes no other for a new connection.
        let mut builder = match self.settings.threads {
            1 => tokio::runtime::Builder::new_current_thread(),
            _ => tokio::runtime::Builder::new_multi_thread(),
        };
        builder.worker_threads(self.settings.threads).thread_name("http").enable_all();
        let runtime = builder.build().map_err(HttpError::Thread)?;
        let run = move || {
            if let Err(error) = runtime.block_on(self.serve(endpoint, stopping)) {
                tracing::error!(target: log_target::SERVER, %error, "HTTP has stopped");
            }
            drop(end);
        };
        std::thread::Builder::new()
            .name("http".to_owned())
            .spawn(run)
            .map_err(HttpError::Thread)?;
        Ok(HttpThread { stop, ended })
    }

    /// Runs the server until `stop` has a value or its sender is dropped.
    ///
    /// # Errors
    /// If the runtime cannot take over the listening socket.
    async fn serve(self, endpoint: impl Endpoint, stop: oneshot::Receiver<Stop>) -> io::Result<()> {
        let listener = tokio::net::TcpListener::from_std(self.listener)?;
        let s3_listener = self.s3_listener.map(tokio::net::TcpListener::from_std).transpose()?;
        let authentication = self.authentication.subscribe();
        // The client must outlast `stop`, because the requests in progress need it.
        let (drained, is_drained) = watch::channel(false);
        let cluster =
            ClusterClient::start(&self.identity, self.settings.connects_at_once, is_drained);
        let connections = Connections::new(self.settings.connections_max);
        let gateway = Gateway::new(self.host, authentication, cluster, self.settings);
        let handler = Arc::new(Handler { endpoint, gateway, connections });
        let background = tokio::spawn({
            let handler = Arc::clone(&handler);
            async move { handler.endpoint.run_in_background(&handler.gateway).await }
        });
        let graceful = GracefulShutdown::new();
        let stopping = &handler.gateway.0.stopping;
        let mut notice = std::pin::pin!(async {
            let stop = stop.await.unwrap_or(Stop::Quick);
            stopping.pass(Stage::Unready, stop).await;
            stop
        });
        let stop = loop {
            let (accepted, is_of_s3) = tokio::select! {
                stop = &mut notice => break stop,
                accepted = listener.accept() => (accepted, false),
                Some(accepted) = OptionFuture::from(s3_listener.as_ref().map(|it| it.accept())) => (accepted, true),
            };
            match accepted {
                Ok((stream, address)) => handler.accept(stream, address, is_of_s3, &graceful),
                Err(error) => {
                    tracing::warn!(
                        target: log_target::SERVER,
                        %error, "cannot accept HTTP connections"
                    );
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        };
        // The system resets the connections that wait at a port when it closes, and their requests may have been sent.
        for (listener, is_of_s3) in
            s3_listener.map(|it| (it, true)).into_iter().chain([(listener, false)])
        {
            let listener = listener.into_std()?;
            for (stream, address) in (0..BACKLOG).map_while(|_| listener.accept().ok()) {
                stream.set_nonblocking(true)?;
                handler.accept(TcpStream::from_std(stream)?, address, is_of_s3, &graceful);
            }
        }
        background.abort();
        stopping.pass(Stage::Closing, stop).await;
        stopping.pass(Stage::Draining, stop).await;
        // After the timeout, the remaining connections are cut off when the runtime ends.
        let _ = tokio::time::timeout(stop.drain(), graceful.shutdown()).await;
        drained.send_replace(true);
        let _ = tokio::time::timeout(CLOSE_TIMEOUT, drained.closed()).await;
        Ok(())
    }
}

impl HttpThread {
    /// Stops accepting connections, and waits for the requests in progress.
    pub async fn stop(self, how: Stop) {
        _ = self.stop.send(how);
        // The thread never sends anything: it drops the sender when it ends, and that is an error here.
        let _ = self.ended.await;
    }
}

/// Takes a port. Also returns its address, with the port that the system has chosen if that was 0.
fn listen(
    address: SocketAddr,
    setting: &'static str,
) -> Result<(TcpListener, SocketAddr), HttpError> {
    let failed = |source: io::Error| match source.kind() {
        io::ErrorKind::AddrInUse => HttpError::InUse(address, setting),
        _ => HttpError::Listen { address, setting, source },
    };
    let listener = TcpListener::bind(address).map_err(failed)?;
    socket2::SockRef::from(&listener).listen(BACKLOG).map_err(failed)?;
    listener.set_nonblocking(true).map_err(failed)?;
    let address = listener.local_addr().map_err(failed)?;
    Ok((listener, address))
}

impl<E: Endpoint> Handler<E> {
    /// Serves a new connection in a task of its own, or closes it if there is no room.
    fn accept(
        self: &Arc<Self>,
        stream: TcpStream,
        address: SocketAddr,
        is_of_s3: bool,
        graceful: &GracefulShutdown,
    ) {
        let settings = &self.gateway.0.settings;
        let address = canonical(address);
        let is_proxy = settings.trusted_proxies.contains(address.ip());
        let source_max = if is_proxy { usize::MAX } else { settings.connections_per_source_max };
        let Some(connection) = self.connections.admit(address.ip(), source_max) else {
            return self.gateway.host().count_refusal("connections", &address.ip().to_string());
        };
        let remote = Remote {
            address: Some(address),
            encrypted: is_proxy && settings.plain_from_proxies,
            may_name_any_host: settings.test_access.as_ref().is_some_and(|it| it.allows_any_host),
            ..Remote::default()
        };
        let caller =
            Caller { connection: Arc::clone(&connection), remote, generation: 0, is_of_s3 };
        let served = serve_connection(stream, caller, Arc::clone(self), graceful.watcher());
        tokio::spawn(async move {
            tokio::select! {
                () = connection.evicted() => {}
                () = served => {}
            }
        });
    }
}

/// Serves one connection until it ends: with TLS if HTTPS is configured and the client begins a handshake.
async fn serve_connection(
    stream: TcpStream,
    mut caller: Caller,
    handler: Arc<Handler<impl Endpoint>>,
    watcher: Watcher,
) {
    let gateway = &handler.gateway;
    // Otherwise the system delays short answers until the client has acknowledged the bytes before (Nagle).
    let _ = stream.set_nodelay(true);
    let is_tls = tokio::select! {
        begun = tokio::time::timeout(gateway.0.settings.idle, begins_tls(&stream)) => begun.ok().and_then(Result::ok),
        // A connection that was never used must not delay a stop.
        () = gateway.0.stopping.reached(Stage::Draining) => None,
    };
    let Some(is_tls) = is_tls else { return };
    let mut stream = TimeoutStream::new(stream);
    stream.set_write_timeout(Some(if caller.is_of_s3 { S3_WRITE_TIMEOUT } else { WRITE_TIMEOUT }));
    let stream = Box::pin(stream);
    let authentication = gateway.authentication();
    let acceptor = authentication.acceptor().filter(|_| is_tls);
    caller.generation = authentication.generation;
    // A long connection must not keep tokens in memory that a reload has replaced.
    drop(authentication);
    let Some(acceptor) = acceptor else {
        return serve_requests(stream, caller, handler, watcher).await;
    };
    let stream = match tokio::time::timeout(HANDSHAKE_TIMEOUT, acceptor.accept(stream)).await {
        Ok(Ok(stream)) => stream,
        // Other errors are those of clients that have gone, as many probes do.
        Ok(Err(error)) if error.kind() == io::ErrorKind::InvalidData => {
            return gateway.audit_stranger(&caller, None, &format!("TLS has failed: {error}"));
        }
        Ok(Err(_)) | Err(_) => return,
    };
    let remote = &mut caller.remote;
    remote.encrypted = true;
    remote.certificates = stream.get_ref().1.peer_certificates().unwrap_or_default().into();
    let end = remote
        .certificates
        .first()
        .and_then(|it| Parsed::read(it).ok()?.not_after.duration_since(UNIX_EPOCH).ok());
    remote.expires = end.map(|it| WallTime((it.as_secs() + 1) * 1_000));
    serve_requests(stream, caller, handler, watcher).await;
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
    handler: Arc<Handler<impl Endpoint>>,
    watcher: Watcher,
) {
    let settings = &handler.gateway.0.settings;
    let service = service_fn(|mut request: HttpRequest| {
        let visitor = settings.test_access.as_ref().and_then(|it| it.admit(&mut request));
        let handler = Arc::clone(&handler);
        let busy = caller.connection.begin_request();
        let mut caller = caller.clone();
        caller.remote.address = caller
            .remote
            .address
            .map(|peer| settings.trusted_proxies.client_of(peer, request.headers()));
        async move {
            let gateway = &handler.gateway;
            let mut answer = match visitor.as_ref().and_then(|it| it.preflight(&request)) {
                Some(permission) => permission,
                None => handler.endpoint.serve(&caller, request, gateway).await,
            };
            if let Some(visitor) = visitor {
                visitor.show(&mut answer);
            }
            if gateway.0.stopping.stage() >= Stage::Closing {
                answer.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
            }
            if let Some(tenant) = caller.connection.payer() {
                answer = response::counted(answer, &gateway.0.pools.answers, tenant);
            }
            Ok::<_, Infallible>(response::holding(answer, busy))
        }
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(settings.idle)
        .max_buf_size(HEAD_BYTES_MAX)
        // One read may fill more than the buffer, so the buffer alone does not limit the head.
        .max_header_size(HEAD_BYTES_MAX)
        .max_headers(HEADERS_MAX)
        .serve_connection(TokioIo::new(stream), service);
    // A client that disconnects is an error too, and no reason for a warning.
    if let Err(error) = watcher.watch(connection).await {
        tracing::debug!(target: log_target::SERVER, %error, "an HTTP connection ended");
    }
}
