//! One QUIC connection: a task that opens it, writes the frames that the driver has queued, and reads the
//! responses.
//!
//! Small frames share one long-lived bidirectional stream. Large frames go on other streams, so that they
//! do not delay others. To save writes, the task lets other tasks run before it takes the queue, and then takes
//! all of it.

#[cfg(test)]
mod tests;

use std::net::SocketAddr;
use std::ops::Deref;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use quinn::{Connection, ConnectionError, Endpoint, ReadError, RecvStream, SendStream, WriteError};
use quoit_protocol::frame::{
    BODY_BYTES_MAX, HEADER_BYTES, SHARED_STREAM_BODY_BYTES_MAX, take_frame,
};
use quoit_protocol::{ClientRequest, ClientResponse};
use quoit_quic::{Offer, Shortcut, let_others_run, with_dates};
use quoit_session::{LinkFailure, LinkId};
use tokio::sync::{Notify, mpsc};
use tokio::task::JoinSet;

use crate::transport::credentials::Credentials;

/// Beginning of the reason why a node cannot be reached, if the node refuses the certificate of this client.
pub const CERTIFICATE_REFUSED: &str = "the node does not accept this client: ";

/// Beginning of the reason why a node cannot be reached, if this client refuses the node's certificate.
pub(crate) const NODE_REFUSED: &str = "the node's certificate is not accepted: ";

/// Maximum number of bytes that wait to be written to a connection.
const QUEUE_BYTES_MAX: usize = 64 << 20;
/// Maximum number of bytes per read from a stream.
const READ_BYTES_MAX: usize = 256 << 10;
/// Maximum time that closing a connection waits until the node has been informed.
pub(crate) const CLOSE_TIMEOUT: Duration = Duration::from_millis(100);
/// How often closing checks whether the packet for the node was sent.
const CLOSE_CHECK_INTERVAL: Duration = Duration::from_millis(1);
/// What TLS calls a certificate of another authority, in the text of its error. The second one is for authorities with
/// the same name.
const OTHER_ISSUER: [&str; 2] = ["UnknownIssuer", "BadSignature"];
/// Initial size of the buffer for outgoing frames.
const QUEUE_BYTES_START: usize = 16 << 10;

/// One of the connections of a [link](crate::transport::link).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ConnectionId {
    pub(crate) link: LinkId,
    /// The index of the node's shard whose port the connection goes to.
    pub(crate) shard: usize,
    /// Tells the successive connections to one shard apart.
    pub(crate) attempt: u32,
}

impl ConnectionId {
    /// The connection to the node's usual port. It lives as long as its link.
    pub(crate) fn main(link: LinkId) -> Self {
        Self { link, shard: 0, attempt: 0 }
    }
}

/// An event of a connection, for the driver.
#[derive(Debug)]
pub(crate) enum LinkEvent {
    Opened {
        id: ConnectionId,
    },
    Received {
        id: ConnectionId,
        responses: Vec<(u64, ClientResponse)>,
    },
    Lost {
        id: ConnectionId,
        failure: LinkFailure,
    },
    /// The host names of the contact points have resolved to these addresses.
    Resolved {
        addresses: Vec<SocketAddr>,
    },
}

/// What is needed to open a connection.
pub(crate) struct Target {
    pub(crate) id: ConnectionId,
    pub(crate) address: SocketAddr,
    pub(crate) server_name: String,
    pub(crate) credentials: Arc<Credentials>,
    /// Whether the client runs in the process of a node, so that the connection may have a [`Shortcut`].
    pub(crate) is_inside_node: bool,
}

/// The queue of frames for a connection.
#[derive(Debug, Default)]
pub(crate) struct Outgoing {
    queue: Mutex<Queue>,
    changed: Notify,
}

#[derive(Debug, Default)]
struct Queue {
    /// Frames for the shared stream.
    shared: BytesMut,
    /// Large frames.
    large: Vec<Bytes>,
    /// Number of bytes that were queued and not written yet.
    bytes: usize,
    closed: Option<String>,
    /// The connection, while it is open.
    connection: Option<Connection>,
}

impl Outgoing {
    /// Number of packets that have arrived on the connection; 0 unless it is open.
    pub(crate) fn received_packets(&self) -> u64 {
        self.queue().connection.as_ref().map_or(0, |it| it.stats().udp_rx.datagrams)
    }

    /// Queues a request, to be written after [`Outgoing::flush`]. Returns `false`, and queues nothing, if the queue is
    /// full.
    pub(crate) fn put(&self, request: u64, message: &ClientRequest) -> bool {
        let mut queue = self.queue();
        if queue.bytes > QUEUE_BYTES_MAX {
            return false;
        }
        if queue.shared.capacity() == 0 {
            queue.shared.reserve(QUEUE_BYTES_START);
        }
        let start = queue.shared.len();
        message.put(request, &mut queue.shared);
        let length = queue.shared.len() - start;
        queue.bytes += length;
        if length > HEADER_BYTES + SHARED_STREAM_BODY_BYTES_MAX {
            let frame = queue.shared.split_off(start).freeze();
            queue.large.push(frame);
        }
        true
    }

    /// Wakes the task that writes the queued requests.
    pub(crate) fn flush(&self) {
        self.changed.notify_one();
    }

    /// Closes the connection. Queued frames are not written.
    pub(crate) fn close(&self, reason: String) {
        self.queue().closed = Some(reason);
        self.changed.notify_one();
    }

    async fn write(&self, stream: &mut SendStream, frames: Bytes) -> Result<(), WriteError> {
        let bytes = frames.len();
        stream.write_chunk(frames).await?;
        self.queue().bytes -= bytes;
        Ok(())
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        // No code panics while it changes the queue, so the queue is consistent even if the lock is poisoned.
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until there is something to write, and takes all of it. Returns the reason as an error once the
    /// connection is to be closed.
    async fn take(&self) -> Result<(Bytes, Vec<Bytes>), String> {
        loop {
            {
                let mut queue = self.queue();
                if let Some(reason) = queue.closed.clone() {
                    return Err(reason);
                }
                if !queue.shared.is_empty() || !queue.large.is_empty() {
                    let shared = queue.shared.split().freeze();
                    return Ok((shared, std::mem::take(&mut queue.large)));
                }
            }
            self.changed.notified().await;
            // Let tasks run that are about to queue more frames, so that these share the write.
            let_others_run().await;
        }
    }

    /// Waits until the driver closes the connection.
    async fn closed(&self) -> String {
        loop {
            if let Some(reason) = self.queue().closed.clone() {
                return reason;
            }
            self.changed.notified().await;
        }
    }
}

/// Opens a connection and keeps it until either side ends it.
pub(crate) async fn run(
    target: Target,
    endpoint: Endpoint,
    outgoing: Arc<Outgoing>,
    events: mpsc::Sender<LinkEvent>,
) {
    let id = target.id;
    let opened = tokio::select! {
        opened = open(&target, &endpoint) => opened,
        _ = outgoing.closed() => return,
    };
    let failure = match opened {
        Ok((connection, send, receive)) => {
            if events.send(LinkEvent::Opened { id }).await.is_err() {
                return;
            }
            outgoing.queue().connection = Some(connection.clone());
            let ended =
                converse(id, target.is_inside_node, &connection, send, receive, &outgoing, &events)
                    .await;
            outgoing.queue().connection = None;
            match ended {
                EndReason::Closed(_) => return,
                EndReason::Broken(what) => LinkFailure::Unreachable(what),
                EndReason::Lost => lost(&target, &connection.closed().await),
            }
        }
        Err(failure) => failure,
    };
    // An error means that the driver has ended.
    let _ = events.send(LinkEvent::Lost { id, failure }).await;
}

/// Why a connection has ended.
enum EndReason {
    /// The client has closed it.
    Closed(String),
    /// The node has violated the protocol, or ended the shared stream.
    Broken(String),
    /// The connection was lost, or closed by the node.
    Lost,
}

/// Writes and reads until the connection ends, and closes it if it is still open.
async fn converse(
    id: ConnectionId,
    is_inside_node: bool,
    connection: &Connection,
    mut send: SendStream,
    mut receive: RecvStream,
    outgoing: &Arc<Outgoing>,
    events: &mpsc::Sender<LinkEvent>,
) -> EndReason {
    let ((large_frames, queued), mut large) = (mpsc::unbounded_channel(), None);
    let offered = is_inside_node.then(|| Shortcut::offer(connection)).flatten();
    let (requests, answers) =
        offered.map(|(offer, end)| ((offer, end.sender), end.receiver)).unzip();
    let ended = tokio::select! {
        ended = write(&mut send, large_frames, requests, outgoing) => ended,
        Some(ended) = read_shortcut(id, answers, events) => ended,
        Err(error) = write_large(connection, &mut large, queued, outgoing) => unwritten(&error),
        ended = read_shared(id, &mut receive, events) => ended,
        ended = read_large(id, connection, events) => ended,
    };
    // All streams must exist until here. Dropping a stream earlier sends its end to the node, and the packet that
    // closes the connection then waits for congestion control.
    match &ended {
        EndReason::Closed(reason) => close(connection, reason).await,
        EndReason::Broken(what) => connection.close(1_u32.into(), what.as_bytes()),
        EndReason::Lost => {}
    }
    ended
}

pub(crate) async fn open(
    target: &Target,
    endpoint: &Endpoint,
) -> Result<(Connection, SendStream, RecvStream), LinkFailure> {
    let config = target.credentials.client_config(target.address).await;
    let connecting = endpoint
        .connect_with(config, target.address, &target.server_name)
        .map_err(|error| LinkFailure::Unreachable(error.to_string()))?;
    let connection = connecting.await.map_err(|error| lost(target, &error))?;
    let (send, receive) = connection.open_bi().await.map_err(|error| lost(target, &error))?;
    Ok((connection, send, receive))
}

/// Closes a connection, and returns once the packet that informs the node was sent.
pub(crate) async fn close(connection: &Connection, reason: &str) {
    if connection.close_reason().is_some() {
        return;
    }
    let sent = || connection.stats().udp_tx.datagrams;
    let sent_before = sent();
    connection.close(0_u32.into(), reason.as_bytes());
    let until_sent = async {
        // The connection's own task sends the packet when it runs next.
        tokio::task::yield_now().await;
        // The packet may be delayed: by congestion control if there are unsent requests, or because the task runs
        // on another thread.
        while sent() == sent_before {
            tokio::time::sleep(CLOSE_CHECK_INTERVAL).await;
        }
    };
    // After the timeout, the node detects the end by its own idle timeout.
    let _ = tokio::time::timeout(CLOSE_TIMEOUT, until_sent).await;
}

/// Whether trying again may help after a connection has ended with this error.
pub(crate) fn lost(target: &Target, error: &ConnectionError) -> LinkFailure {
    match error {
        ConnectionError::TransportError(error) if is_crypto(error.code) => {
            let advice = match OTHER_ISSUER.iter().any(|text| error.reason.contains(text)) {
                true => ": correct the address or the secret if it belongs to another cluster",
                false => "",
            };
            LinkFailure::Refused(format!(
                "{NODE_REFUSED}{}; it was checked with {}{advice}",
                with_dates(&error.to_string()),
                target.credentials.trusted()
            ))
        }
        ConnectionError::ConnectionClosed(close) if is_crypto(close.error_code) => {
            LinkFailure::Refused(format!(
                "{CERTIFICATE_REFUSED}{}; it was shown {}",
                with_dates(&close.to_string()),
                target.credentials.shown()
            ))
        }
        ConnectionError::VersionMismatch => {
            LinkFailure::Refused("the node speaks another version of QUIC".into())
        }
        ConnectionError::TimedOut => LinkFailure::Unreachable("no answer".into()),
        error => LinkFailure::Unreachable(with_dates(&error.to_string()).into_owned()),
    }
}

/// Whether TLS was the reason for a failed handshake (RFC 9001, section 4.8).
fn is_crypto(code: quinn::TransportErrorCode) -> bool {
    (0x100..0x200).contains(&u64::from(code))
}

async fn write(
    shared: &mut SendStream,
    large_frames: mpsc::UnboundedSender<Bytes>,
    shortcut: Option<(Offer, mpsc::Sender<Bytes>)>,
    outgoing: &Outgoing,
) -> EndReason {
    loop {
        let (frames, large) = match outgoing.take().await {
            Ok(taken) => taken,
            Err(reason) => return EndReason::Closed(reason),
        };
        if let Some((_, sender)) = shortcut.as_ref().filter(|(offer, _)| offer.is_accepted()) {
            for chunk in [frames].into_iter().chain(large) {
                outgoing.queue().bytes -= chunk.len();
                // An error means that the node closes the connection. The readers report why.
                let _ = sender.send(chunk).await;
            }
            continue;
        }
        // The receiver lives as long as this function runs.
        large.into_iter().for_each(|frame| drop(large_frames.send(frame)));
        if let Err(error) = outgoing.write(shared, frames).await {
            return unwritten(&error);
        }
    }
}

/// Writes the large frames one after the other, to one stream.
async fn write_large(
    connection: &Connection,
    open: &mut Option<SendStream>,
    mut frames: mpsc::UnboundedReceiver<Bytes>,
    outgoing: &Outgoing,
) -> Result<(), WriteError> {
    while let Some(frame) = frames.recv().await {
        let stream = match open {
            Some(stream) => stream,
            None => open.insert(connection.open_uni().await?),
        };
        outgoing.write(stream, frame).await?;
    }
    Ok(())
}

fn unwritten(error: &WriteError) -> EndReason {
    match error {
        WriteError::ConnectionLost(_) => EndReason::Lost,
        error => EndReason::Broken(format!("a stream cannot be written: {error}")),
    }
}

/// Reads the shared stream. Responses that arrive together are passed on together.
async fn read_shared(
    id: ConnectionId,
    stream: &mut RecvStream,
    events: &mpsc::Sender<LinkEvent>,
) -> EndReason {
    let mut buffer = BytesMut::new();
    loop {
        match stream.read_chunk(READ_BYTES_MAX, true).await {
            Ok(Some(chunk)) => buffer.extend_from_slice(&chunk.bytes),
            Ok(None) => return EndReason::Broken("the node has ended the stream".into()),
            Err(ReadError::ConnectionLost(_)) => return EndReason::Lost,
            Err(error) => return EndReason::Broken(format!("the stream cannot be read: {error}")),
        }
        let responses = match take_responses(&mut buffer) {
            Ok(responses) => responses,
            Err(what) => return EndReason::Broken(what),
        };
        if !responses.is_empty()
            && events.send(LinkEvent::Received { id, responses }).await.is_err()
        {
            return EndReason::Closed("the client is gone".into());
        }
    }
}

/// Reads the responses of a node in this process. `None` if none come this way any more.
async fn read_shortcut(
    id: ConnectionId,
    chunks: Option<mpsc::Receiver<Bytes>>,
    events: &mpsc::Sender<LinkEvent>,
) -> Option<EndReason> {
    let mut chunks = chunks?;
    loop {
        match take_responses(&mut chunks.recv().await?) {
            Ok(responses) => events.send(LinkEvent::Received { id, responses }).await.ok()?,
            Err(what) => return Some(EndReason::Broken(what)),
        }
    }
}

/// Reads the large responses, each from its own stream.
async fn read_large(
    id: ConnectionId,
    connection: &Connection,
    events: &mpsc::Sender<LinkEvent>,
) -> EndReason {
    let mut streams = JoinSet::new();
    loop {
        tokio::select! {
            accepted = connection.accept_uni() => match accepted {
                Ok(stream) => {
                    streams.spawn(read_one(stream));
                }
                Err(_) => return EndReason::Lost,
            },
            Some(read) = streams.join_next() => {
                let responses = match read {
                    Ok(Ok(responses)) => responses,
                    Ok(Err(what)) => return EndReason::Broken(what),
                    Err(error) => return EndReason::Broken(format!("a stream's reader ended: {error}")),
                };
                if events.send(LinkEvent::Received { id, responses }).await.is_err() {
                    return EndReason::Closed("the client is gone".into());
                }
            }
        }
    }
}

async fn read_one(mut stream: RecvStream) -> Result<Vec<(u64, ClientResponse)>, String> {
    let bytes = stream
        .read_to_end(HEADER_BYTES + BODY_BYTES_MAX)
        .await
        .map_err(|error| format!("a large answer cannot be read: {error}"))?;
    let mut buffer = Bytes::from(bytes);
    let responses = take_responses(&mut buffer)?;
    if responses.len() != 1 || !buffer.is_empty() {
        return Err("a stream for one large response contains something else".into());
    }
    Ok(responses)
}

fn take_responses(
    buffer: &mut (impl Buf + Deref<Target = [u8]>),
) -> Result<Vec<(u64, ClientResponse)>, String> {
    let mut responses = Vec::new();
    loop {
        let frame = match take_frame(buffer, BODY_BYTES_MAX) {
            Ok(Some(frame)) => frame,
            Ok(None) => return Ok(responses),
            Err(error) => return Err(format!("the node has sent an invalid frame: {error}")),
        };
        let response = ClientResponse::read(&frame)
            .map_err(|error| format!("the node has sent an invalid response: {error}"))?;
        responses.push((frame.request, response));
    }
}
