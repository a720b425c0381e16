//! The endpoint of an empty node that has no id yet. It takes the requests of `quoit init`
//! ([`quoit_protocol::founding`]), and tells everybody else that this node does not serve.
//!
//! The endpoint has a thread and a runtime of its own. When these have ended, the port is certainly free for the node's
//! [`Transport`](super::Transport). QUIC would otherwise keep it until all connections have drained.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use quinn::{Connection, Endpoint, Incoming, RecvStream, SendStream};
use quoit_certificates::bearer::bearer_of_connection;
use quoit_certificates::material::TlsMaterial;
use quoit_certificates::roles::AccessRules;
use quoit_core::operation::not_done;
use quoit_protocol::founding::{Found, FoundingMessage, Vacancy};
use quoit_protocol::frame::{BODY_BYTES_MAX, Frame, SHARED_STREAM_BODY_BYTES_MAX, take_frame};
use quoit_protocol::rights::Need;
use quoit_protocol::{ClientRequest, ClientResponse, FailureCode};
use quoit_revocation::RevokedSerials;
use quoit_ring::access::Access;
use quoit_ring::{ClusterId, NodeId};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::accepting::is_peer;
use super::closing::Close;
use super::limits::{HANDSHAKE_TIMEOUT, Limits};
use super::tls::TlsConfigs;
use super::{TransportError, endpoint_config, listen_error, socket};
use crate::log_target;

/// Maximum number of connections. Further ones are refused.
const VISITORS_MAX: usize = 256;
/// How long a room that closes waits until its last answers have arrived.
const LAST_ANSWERS_TIMEOUT: Duration = Duration::from_millis(200);
/// What peers and clients are told.
const EMPTY: &str = "this node is empty, and belongs to no cluster yet";

/// The endpoint. It closes when this value is dropped.
#[derive(Debug)]
pub struct WaitingRoom {
    questions: mpsc::Receiver<Question>,
    ended: oneshot::Receiver<()>,
}

/// A request of an administrator.
#[derive(Debug)]
pub struct Question {
    /// The request.
    pub request: Found,
    /// Takes the answer. Without one, the connection is closed.
    pub answer: oneshot::Sender<Vacancy>,
}

/// What the tasks of all connections share.
struct Reception {
    cluster: ClusterId,
    tls: TlsConfigs,
    rules: AccessRules,
    questions: mpsc::Sender<Question>,
}

impl WaitingRoom {
    /// Opens the port. The certificate of `tls` must have the node's name. `rules` say which clients are administrators.
    ///
    /// # Errors
    /// See [`TransportError`].
    pub fn open(
        listen: SocketAddr,
        cluster: ClusterId,
        tls: &TlsMaterial,
        rules: AccessRules,
    ) -> Result<Self, TransportError> {
        let tls = TlsConfigs::new(
            tls,
            NodeId(0),
            cluster,
            &Limits::default(),
            RevokedSerials::default(),
        )?;
        let (asked, questions) = mpsc::channel(1);
        let reception = Reception { cluster, tls, rules, questions: asked };
        let ended = start_thread(listen, reception).map_err(|error| listen_error(listen, error))?;
        Ok(Self { questions, ended })
    }

    /// Waits for the next request. Cancel safe.
    pub async fn next(&mut self) -> Question {
        match self.questions.recv().await {
            Some(question) => question,
            None => std::future::pending().await,
        }
    }

    /// Sends the last answers, and returns once the port is free.
    pub async fn close(self) {
        drop(self.questions);
        // The thread drops the sender when it ends.
        let _ = self.ended.await;
    }
}

fn start_thread(listen: SocketAddr, reception: Reception) -> io::Result<oneshot::Receiver<()>> {
    let socket = socket(listen)?;
    let (end, ended) = oneshot::channel();
    let run = move || -> io::Result<()> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(async {
            let server = Some((*reception.tls.accept(listen)).clone());
            let endpoint =
                quoit_quic::endpoint(endpoint_config(&reception.tls.secret), server, socket)?;
            receive(&endpoint, Arc::new(reception)).await;
            Ok(())
        })
    };
    std::thread::Builder::new().name("waiting room".to_owned()).spawn(move || {
        if let Err(error) = run() {
            tracing::error!(target: log_target::TRANSPORT, %error, "this node cannot answer `quoit init`");
        }
        drop(end);
    })?;
    Ok(ended)
}

/// Accepts connections until the room is closed.
async fn receive(endpoint: &Endpoint, reception: Arc<Reception>) {
    let mut visits = JoinSet::new();
    loop {
        tokio::select! {
            () = reception.questions.closed() => break,
            Some(_) = visits.join_next() => {}
            Some(incoming) = endpoint.accept() => match visits.len() {
                VISITORS_MAX.. => incoming.refuse(),
                _ => drop(visits.spawn(timeout(HANDSHAKE_TIMEOUT, visit(Arc::clone(&reception), incoming)))),
            },
        }
    }
    let _ = timeout(LAST_ANSWERS_TIMEOUT, visits.join_all()).await;
}

/// Serves one connection. `None` if it ends early; the other side knows why.
async fn visit(reception: Arc<Reception>, incoming: Incoming) -> Option<()> {
    let config = reception.tls.accept(incoming.remote_address());
    let connection = incoming.accept_with(config).ok()?.await.ok()?;
    if is_peer(&connection) {
        Close::Stopping.close(&connection, EMPTY);
        return None;
    }
    converse(&reception, &connection).await;
    // Closing first could discard the answer.
    connection.closed().await;
    Some(())
}

async fn converse(reception: &Reception, connection: &Connection) -> Option<()> {
    let bearer = bearer_of_connection(connection.peer_identity(), reception.cluster).ok()?;
    let (mut send, mut receive) = connection.accept_bi().await.ok()?;
    let hello = read(&mut receive, SHARED_STREAM_BODY_BYTES_MAX).await?;
    let Ok(ClientRequest::Hello(greeting)) = ClientRequest::read(&hello) else { return None };
    // Any other client is told the same, and cannot go on. The cluster's record may give it a role that this node does not
    // know, so a refusal for good would be wrong.
    let answer = ClientResponse::from(not_done(FailureCode::Unavailable, EMPTY));
    write(&mut send, |buffer| answer.put(hello.request, buffer)).await?;
    let rights = reception.rules.rights_of(Access::NONE, &bearer);
    if let Some(reason) = greeting.mismatch().or_else(|| rights.refuse(Need::Operate)) {
        let frame = read(&mut receive, SHARED_STREAM_BODY_BYTES_MAX).await?;
        let refusal = FoundingMessage::Forbidden(reason);
        return write(&mut send, |buffer| refusal.put(frame.request, buffer)).await;
    }
    let frame = read(&mut receive, BODY_BYTES_MAX).await?;
    let Ok(FoundingMessage::Found(request)) = FoundingMessage::read(&frame) else { return None };
    let (answer, answered) = oneshot::channel();
    reception.questions.send(Question { request, answer }).await.ok()?;
    let vacancy = answered.await.ok()?;
    let answer = FoundingMessage::Vacancy(Box::new(vacancy));
    write(&mut send, |buffer| answer.put(frame.request, buffer)).await
}

/// Reads one frame. The other side waits for the answer before it sends more.
async fn read(stream: &mut RecvStream, body_bytes_max: usize) -> Option<Frame> {
    let mut buffer = BytesMut::new();
    loop {
        if let Some(frame) = take_frame(&mut buffer, body_bytes_max).ok()? {
            return Some(frame);
        }
        buffer.extend_from_slice(&stream.read_chunk(usize::MAX, true).await.ok()??.bytes);
    }
}

async fn write(stream: &mut SendStream, put: impl FnOnce(&mut BytesMut)) -> Option<()> {
    let mut buffer = BytesMut::new();
    put(&mut buffer);
    stream.write_chunk(buffer.freeze()).await.ok()
}
