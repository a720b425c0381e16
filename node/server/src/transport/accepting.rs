//! Connections that others open. Peers send their requests on them and get the answers there. Clients are
//! never dialled.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use quinn::crypto::rustls::HandshakeData;
use quinn::{Connection, ConnectionError, Incoming, TransportErrorCode};
use quoit_certificates::bearer::{Bearer, bearer_of_connection};
use quoit_core::peer::{ALPN_PEER, PeerHello, PeerMessage, PeerWelcome};
use quoit_protocol::ClientRequest;
use quoit_protocol::frame::{Frame, HEADER_BYTES};
use quoit_quic::{Shortcut, let_others_run};
use quoit_ring::NodeId;
use tokio::time::{sleep_until, timeout};

use super::admission::{HandshakeQueue, HandshakeSlot};
use super::closing::{Close, Fault, explain};
use super::connection::{BACKGROUND_PRIORITY, FOREGROUND_PRIORITY, Tasks, framed};
use super::dialling::{own_hello, send_now};
use super::inbox::Inbound;
use super::limits::{
    CONNECTIONS_SPARE, FAREWELL_TIMEOUT, HANDSHAKE_TIMEOUT, HANDSHAKE_WAIT_MAX,
    HANDSHAKES_UNVALIDATED_MAX, PEER_LARGE_STREAMS_MAX, PEER_RECEIVE_WINDOW_BYTES,
};
use super::link::Link;
use super::load::Load;
use super::origin::Origin;
use super::revalidation::{audit_stranger, close_when_expired, revalidate_new};
use super::shared::Shared;
use super::stats::add;
use super::token_bucket::TokenBucket;
use super::twins;
use crate::log_target;

/// The reason that is sent when a connection is closed to make room for others.
const SHED_REASON: &str = "no hello came, and other connections need the place";

/// A connection that waits for its handshake, and since when it waits.
struct PendingConnection {
    incoming: Incoming,
    since: Instant,
}

/// Why a step of a handshake was given up.
enum StepError {
    /// The time limit ended.
    TooSlow,
    /// The handshake was dropped to make room for another one.
    Shed,
}

/// Accepts connections until the endpoint closes. It begins only when this node has its own hello, that is,
/// after recovery. Until then nothing is answered, so that others turn to another node.
pub(super) async fn accept(shared: Arc<Shared>) {
    own_hello(&shared).await;
    let mut waiting = HandshakeQueue::new();
    let mut bucket = TokenBucket::new(Instant::now());
    let mut load = Load::new(0, Instant::now());
    loop {
        tokio::select! {
            incoming = shared.endpoint.accept() => match incoming {
                Some(incoming) => enqueue(&shared, &mut waiting, incoming),
                None => return,
            },
            () = sleep_until(bucket.next_at().into()), if waiting.count() > 0 => {
                let messages = shared.counters.received_messages.load(Ordering::Relaxed);
                let is_busy = load.is_high(messages, Instant::now());
                start_next(&shared, &mut waiting, &mut bucket, is_busy);
                // If hundreds connect at once, those whose hello is here already must not be dropped for later ones.
                let_others_run().await;
            }
        }
    }
}

/// Queues a new connection for its handshake, has its sender prove its address first, or refuses it.
fn enqueue(shared: &Shared, waiting: &mut HandshakeQueue<PendingConnection>, incoming: Incoming) {
    let limits = shared.accept_limits();
    let most = limits.connections_max + limits.handshakes_max + CONNECTIONS_SPARE;
    let source = shared.source_of(incoming.remote_address());
    let pressure = waiting.count() + shared.handshakes.count();
    if pressure > HANDSHAKES_UNVALIDATED_MAX && incoming.may_retry() {
        add(&shared.counters.retried, 1);
        // Fails only if QUIC allows no retry here, which was checked above.
        let _ = incoming.retry();
        return;
    }
    let pending = PendingConnection { incoming, since: Instant::now() };
    // Above this number not even a member gets a connection.
    let refused = if shared.endpoint.open_connections() >= most {
        Some(pending)
    } else {
        waiting.push(source, pending, &limits)
    };
    if let Some(PendingConnection { incoming, .. }) = refused {
        add(&shared.counters.turned_away, 1);
        incoming.refuse();
    }
}

/// Starts the next handshake.
fn start_next(
    shared: &Arc<Shared>,
    waiting: &mut HandshakeQueue<PendingConnection>,
    bucket: &mut TokenBucket,
    is_busy: bool,
) {
    let limits = shared.accept_limits();
    let Some((source, PendingConnection { incoming, since })) = waiting.pop() else { return };
    if since.elapsed() > HANDSHAKE_WAIT_MAX {
        add(&shared.counters.turned_away, 1);
        return incoming.ignore();
    }
    bucket.take(Instant::now(), limits.handshake_rate(is_busy));
    let (slot, has_shed) = shared.handshakes.begin(source, &limits);
    add(&shared.counters.shed, usize::from(has_shed));
    tokio::spawn(serve(Arc::clone(shared), incoming, slot));
}

/// Completes the TLS handshake, and then serves the connection as a peer's or a client's.
async fn serve(shared: Arc<Shared>, incoming: Incoming, slot: HandshakeSlot) {
    let address = incoming.remote_address();
    let connection = match run_step(&slot, handshake(&shared, incoming)).await {
        Ok(Ok(connection)) => connection,
        // A node that only looks at the certificate may close the connection before its handshake has ended here.
        Ok(Err(error)) if is_given_up(&error) => return,
        Ok(Err(error)) => {
            if matches!(error, ConnectionError::TransportError(_)) {
                audit_stranger(&shared, None, address, &explain(&error));
            }
            return log_refusal(&shared, address, &explain(&error));
        }
        Err(StepError::Shed) => return,
        Err(StepError::TooSlow) => {
            return log_refusal(&shared, address, &explain(&ConnectionError::TimedOut));
        }
    };
    let bearer = bearer_of_connection(connection.peer_identity(), shared.cluster);
    match (bearer, is_peer(&connection)) {
        (Ok(bearer @ (Bearer::Node(_) | Bearer::Named(_))), true) => {
            serve_peer(&shared, connection, &bearer, slot).await;
        }
        (Ok(bearer), false) => serve_client(&shared, connection, bearer, slot).await,
        (Ok(Bearer::Client(_)), true) => {
            let reason = "a client's certificate does not make a node: use the node's own";
            Close::Refused.close(&connection, reason);
            log_refusal(&shared, address, reason);
        }
        (Err(error), _) => {
            Close::Refused.close(&connection, &error.to_string());
            audit_stranger(&shared, None, address, &error.to_string());
            log_refusal(&shared, address, &error.to_string());
        }
    }
}

/// Whether the other side has closed a connection on purpose during its handshake. QUIC does not send the code then.
fn is_given_up(error: &ConnectionError) -> bool {
    Close::Probed.is(error)
        || matches!(error, ConnectionError::ConnectionClosed(close) if close.error_code == TransportErrorCode::APPLICATION_ERROR)
}

async fn handshake(shared: &Shared, incoming: Incoming) -> Result<Connection, ConnectionError> {
    let config = shared.tls().accept(incoming.remote_address());
    incoming.accept_with(config)?.await
}

/// Runs one step of a handshake. The step ends early if it takes too long, or if the handshake is dropped for
/// another one.
async fn run_step<T>(slot: &HandshakeSlot, step: impl Future<Output = T>) -> Result<T, StepError> {
    tokio::select! {
        () = slot.shed() => Err(StepError::Shed),
        done = timeout(HANDSHAKE_TIMEOUT, step) => done.map_err(|_| StepError::TooSlow),
    }
}

pub(super) fn is_peer(connection: &Connection) -> bool {
    connection
        .handshake_data()
        .and_then(|data| data.downcast::<HandshakeData>().ok())
        .and_then(|data| data.protocol)
        .is_some_and(|protocol| protocol == ALPN_PEER)
}

fn log_refusal(shared: &Shared, address: SocketAddr, reason: &str) {
    if shared.record_refusal(address, reason) && !shared.is_closing() {
        tracing::warn!(
            target: log_target::TRANSPORT_ACCEPTING,
            %address, reason, "refused a connection"
        );
    }
}

async fn serve_peer(
    shared: &Arc<Shared>,
    connection: Connection,
    bearer: &Bearer,
    slot: HandshakeSlot,
) {
    connection.set_receive_window(PEER_RECEIVE_WINDOW_BYTES.into());
    connection.set_max_concurrent_uni_streams(PEER_LARGE_STREAMS_MAX.into());
    let address = connection.remote_address();
    let welcoming = welcome_peer(shared, &connection, bearer);
    let welcomed = run_step(&slot, welcoming).await;
    drop(slot);
    match welcomed {
        Ok(Ok((node, tasks, link))) => {
            tracing::info!(
                target: log_target::TRANSPORT_ACCEPTING,
                %node, %address, "accepted a peer's connection"
            );
            shared.add_accepted(node, &link);
            revalidate_new(shared, &link);
            let ending = tasks.run().await;
            shared.remove_accepted(node, &link);
            tracing::info!(
                target: log_target::TRANSPORT_ACCEPTING,
                %node, %address, reason = explain(&ending), "a peer's connection ended"
            );
        }
        Ok(Err(Fault::Close(close, reason))) => {
            if close == Close::Refused {
                // The welcome contains the reason. Give it time to arrive before the connection closes.
                let _ = timeout(FAREWELL_TIMEOUT, connection.closed()).await;
            } else {
                add(&shared.counters.garbage, 1);
            }
            close.close(&connection, &reason);
            log_refusal(shared, address, &reason);
        }
        Ok(Err(Fault::Lost)) => {
            let ending = connection.closed().await;
            if !Close::Probed.is(&ending) {
                log_refusal(shared, address, &explain(&ending));
            }
        }
        Err(StepError::Shed) => Close::Idle.close(&connection, SHED_REASON),
        Err(StepError::TooSlow) => {
            Close::TooSlow.close(&connection, "the first frames did not come");
            log_refusal(shared, address, "the first frames did not come");
        }
    }
}

/// Reads the peer's hello, checks it, and answers with a welcome. Then accepts the foreground stream, which
/// the peer opens next.
async fn welcome_peer(
    shared: &Arc<Shared>,
    connection: &Connection,
    bearer: &Bearer,
) -> Result<(NodeId, Tasks, Arc<Link>), Fault> {
    let streams = connection.accept_bi().await.map_err(|_| Fault::Lost)?;
    let (mut send, mut frames) = framed(shared, streams, BACKGROUND_PRIORITY)?;
    let theirs = read_hello(&frames.first().await?)?;
    let own = own_hello(shared).await;
    let node = theirs.node;
    let verdict = shared
        .certified_id(bearer, node)
        .and_then(|certified| shared.judge(&own, &theirs, certified))
        .and_then(|()| shared.check_process(&theirs));
    let verdict = match verdict {
        Ok(()) => twins::check(shared, connection, &theirs).await,
        refused => refused,
    };
    let welcome = PeerWelcome { hello: own.readable_by(&theirs), refused: verdict.clone().err() };
    send_now(&mut send, &PeerMessage::Welcome(welcome)).await?;
    if let Err(reason) = verdict {
        // Dropping the stream would discard a welcome that has not been sent yet.
        let _ = send.finish();
        let _ = timeout(FAREWELL_TIMEOUT, send.stopped()).await;
        return Err(Fault::Close(Close::Refused, reason));
    }
    let streams = connection.accept_bi().await.map_err(|_| Fault::Lost)?;
    let (answers, requests) = framed(shared, streams, FOREGROUND_PRIORITY)?;
    let link = shared.peer_link(connection.clone(), theirs.address);
    let from = Origin::Peer { node, address: link.address, dialled: false };
    let mut tasks = Tasks::new(Arc::clone(shared), Arc::clone(&link), from);
    tasks.background(send, frames);
    tasks.foreground(answers, requests);
    Ok((node, tasks, link))
}

fn read_hello(frame: &Frame) -> Result<PeerHello, Fault> {
    match PeerMessage::read(frame).map_err(Fault::garbage)? {
        PeerMessage::Hello(hello) => Ok(hello),
        _ => Err(Fault::garbage("a message came before hello")),
    }
}

async fn serve_client(
    shared: &Arc<Shared>,
    connection: Connection,
    bearer: Bearer,
    slot: HandshakeSlot,
) {
    let address = connection.remote_address();
    let link = shared.client_link(connection.clone(), bearer);
    // Registered before its hello, so that silent connections count towards the maximum too.
    let Some(id) = shared.add_client(&link) else {
        add(&shared.counters.turned_away, 1);
        if let Some((_, metrics)) = shared.witnesses.get() {
            metrics.refusals.count("connections by QUIC", link.client_name().unwrap_or("a node"));
        }
        return Close::TooMany.close(&connection, "this node has the maximum number of clients");
    };
    revalidate_new(shared, &link);
    let from = Origin::Client { connection: id };
    let welcoming = accept_client(shared, &link, from);
    let welcomed = run_step(&slot, welcoming).await;
    drop(slot);
    match welcomed {
        Ok(Ok(tasks)) => {
            tracing::debug!(
                target: log_target::TRANSPORT_ACCEPTING,
                ?id, %address, "a client connected"
            );
            let expiry = tokio::spawn(close_when_expired(Arc::clone(shared), Arc::clone(&link)));
            let ending = tasks.run().await;
            expiry.abort();
            shared.remove_client(id);
            shared.inbox.send_event(Inbound::ClientClosed { connection: id });
            tracing::debug!(
                target: log_target::TRANSPORT_ACCEPTING,
                ?id, %address, reason = explain(&ending), "a client's connection ended"
            );
            return;
        }
        Ok(Err(Fault::Close(close, reason))) => {
            add(&shared.counters.garbage, 1);
            close.close(&connection, &reason);
            tracing::warn!(
                target: log_target::TRANSPORT_ACCEPTING,
                %address, reason, "closing a client's connection"
            );
        }
        Ok(Err(Fault::Lost)) => {}
        Err(StepError::Shed) => Close::Idle.close(&connection, SHED_REASON),
        Err(StepError::TooSlow) => Close::TooSlow.close(&connection, "no hello came"),
    }
    shared.remove_client(id);
}

/// Accepts the client's stream and reads the hello on it. The core gets the hello like any other request.
async fn accept_client(
    shared: &Arc<Shared>,
    link: &Arc<Link>,
    from: Origin,
) -> Result<Tasks, Fault> {
    let streams = link.connection.accept_bi().await.map_err(|_| Fault::Lost)?;
    let (answers, mut requests) = framed(shared, streams, FOREGROUND_PRIORITY)?;
    let first = requests.first().await?;
    let bytes = HEADER_BYTES + first.body.len();
    match from.inbound(first)?.map(|it| *it) {
        Some(hello @ Inbound::Client { message: ClientRequest::Hello(_), .. }) => {
            link.on_request(Instant::now());
            shared.inbox.send(hello, bytes).await?;
        }
        _ => return Err(Fault::garbage("a message came before hello")),
    }
    let mut tasks = Tasks::new(Arc::clone(shared), Arc::clone(link), from);
    match Shortcut::accept(&link.connection) {
        Some(shortcut) => tasks.shortcut(shortcut, answers, requests),
        None => tasks.foreground(answers, requests),
    }
    Ok(tasks)
}
