//! The HTTP server: accepts connections, decrypts them, and passes their requests to an [`Endpoint`].
//!
//! The server runs on threads of its own. Three limits keep a slow or silent client from holding a connection:
//! a TLS handshake, the head of a request and the pause between two requests may take [`HEAD_TIMEOUT`] each; a client
//! that reads nothing of an answer is disconnected after [`WRITE_TIMEOUT`]; and if all connections are taken, the one
//! that has waited longest for a request is closed for a new one (`connections`).

use std::convert::Infallible;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::OptionFuture;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::graceful::{GracefulShutdown, Watcher};
use quoit_certificates::authority::ClusterSecret;
use quoit_certificates::material::TlsMaterial;
use quoit_certificates::roles::AccessRules;
use quoit_ring::canonical;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::{oneshot, watch};
use tokio_io_timeout::TimeoutStream;

use crate::access::Remote;
use crate::authentication::{Authentication, AuthenticationError, Caller};
use crate::cluster::ClusterClient;
use crate::connections::{Connections, OpenConnection, Source};
use crate::{
    ClusterSettings, Endpoint, Gateway, GatewayIdentity, GatewaySettings, Host, log_target,
    response, tls,
};

/// Deadline of a TLS handshake, and of the head of a request.
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a client may read nothing of an answer before it is disconnected.
const WRITE_TIMEOUT: Duration = Duration::from_secs(15);
/// The same on the port of the S3 endpoint, whose clients often pass a download on to a slower program.
const S3_WRITE_TIMEOUT: Duration = Duration::from_secs(120);
/// Maximum size of the head of a request, and of one read from a connection, in bytes.
const HEAD_BYTES_MAX: usize = 64 << 10;
/// Maximum number of headers of a request.
const HEADERS_MAX: usize = 64;
/// How long requests in progress may continue when the node stops.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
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
    stop: watch::Sender<bool>,
    ended: oneshot::Receiver<()>,
}

/// What the tasks of all connections share.
struct Handler<E> {
    endpoint: E,
    gateway: Gateway,
}

impl HttpServer {
    /// Reads the files of the settings, and takes the port. `own` has the node's certificates, with which the gateway
    /// connects to the cluster. `rules` are the roles in the node's configuration, and `secret` is its cluster secret.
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

    /// Runs the server on threads of its own, until the returned value is stopped or dropped.
    ///
    /// # Errors
    /// [`HttpError::Thread`].
    pub fn start(self, endpoint: impl Endpoint) -> Result<HttpThread, HttpError> {
        let (stop, stopping) = watch::channel(false);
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

    /// Runs the server until `stop` is true or its sender is dropped.
    ///
    /// # Errors
    /// If the runtime cannot take over the listening socket.
    async fn serve(
        self,
        endpoint: impl Endpoint,
        mut stop: watch::Receiver<bool>,
    ) -> io::Result<()> {
        let listener = tokio::net::TcpListener::from_std(self.listener)?;
        let s3_listener = self.s3_listener.map(tokio::net::TcpListener::from_std).transpose()?;
        let authentication = self.authentication.subscribe();
        let settings = self.settings;
        // The client must outlast `stop`, because the requests in progress need it.
        let (drained, is_drained) = watch::channel(false);
        let cluster = ClusterClient::start(&self.identity, settings.connects_at_once, is_drained);
        let gateway =
            Gateway::new(self.host, authentication.clone(), cluster, &settings, stop.clone());
        let handler = Arc::new(Handler { endpoint, gateway });
        let background = tokio::spawn({
            let handler = Arc::clone(&handler);
            async move { handler.endpoint.run_in_background(&handler.gateway).await }
        });
        let connections =
            Connections::new(settings.connections_max, settings.connections_per_source_max);
        let graceful = GracefulShutdown::new();
        loop {
            let (accepted, is_of_s3) = tokio::select! {
                _ = stop.wait_for(|stopping| *stopping) => break,
                accepted = listener.accept() => (accepted, false),
                Some(accepted) = OptionFuture::from(s3_listener.as_ref().map(|it| it.accept())) => (accepted, true),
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
                        let connection = (stream, address, is_of_s3);
                        let served =
                            serve_connection(connection, authentication, handler, &place, watcher);
                        tokio::select! {
                            () = place.evicted() => {}
                            () = served => {}
                        }
                    });
                }
                Err(error) => {
                    tracing::warn!(
                        target: log_target::SERVER,
                        %error, "cannot accept HTTP connections"
                    );
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
        drop((listener, s3_listener));
        background.abort();
        // After the timeout, the remaining connections are cut off when the runtime ends.
        let _ = tokio::time::timeout(DRAIN_TIMEOUT, graceful.shutdown()).await;
        drained.send_replace(true);
        let _ = tokio::time::timeout(CLOSE_TIMEOUT, drained.closed()).await;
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
    listener.set_nonblocking(true).map_err(failed)?;
    let address = listener.local_addr().map_err(failed)?;
    Ok((listener, address))
}

/// Serves one connection until it ends: with TLS if HTTPS is configured and the client begins a handshake.
async fn serve_connection(
    (stream, address, is_of_s3): (TcpStream, SocketAddr, bool),
    authentication: Arc<Authentication>,
    handler: Arc<Handler<impl Endpoint>>,
    place: &Arc<OpenConnection>,
    watcher: Watcher,
) {
    // Otherwise the system delays short answers until the client has acknowledged the bytes before (Nagle).
    let _ = stream.set_nodelay(true);
    let (generation, acceptor) = (authentication.generation, authentication.acceptor());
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
    stream.set_write_timeout(Some(if is_of_s3 { S3_WRITE_TIMEOUT } else { WRITE_TIMEOUT }));
    let stream = Box::pin(stream);
    let remote = Remote { address: Some(address), encrypted: is_tls, ..Remote::default() };
    let mut caller = Caller { remote, generation, is_of_s3 };
    let Some(acceptor) = acceptor.filter(|_| is_tls) else {
        return serve_requests(stream, caller, handler, place, watcher).await;
    };
    let handshake = tokio::time::timeout(HEAD_TIMEOUT, acceptor.accept(stream)).await;
    let Ok(Ok(stream)) = handshake else { return };
    caller.remote.certificates = stream.get_ref().1.peer_certificates().unwrap_or_default().into();
    serve_requests(stream, caller, handler, place, watcher).await;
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
    place: &Arc<OpenConnection>,
    watcher: Watcher,
) {
    let caller = Arc::new(caller);
    let service = service_fn(|request| {
        let (handler, caller, busy) =
            (Arc::clone(&handler), Arc::clone(&caller), place.begin_request());
        async move {
            let answer = handler.endpoint.serve(&caller, request, &handler.gateway).await;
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
        tracing::debug!(target: log_target::SERVER, %error, "an HTTP connection ended");
    }
}
