//! Reads frames from QUIC streams: from the long-lived streams, which carry one frame after another, and from
//! the streams that carry large frames.

use std::sync::Arc;
use std::time::Instant;

use bytes::{Buf, Bytes, BytesMut};
use quinn::{ReadError, ReadExactError, RecvStream};
use quoit_protocol::ClientRequest;
use quoit_protocol::frame::{
    BODY_BYTES_MAX, Frame, FrameError, HEADER_BYTES, SHARED_STREAM_BODY_BYTES_MAX, take_frame,
};
use tokio::io::AsyncReadExt;
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinSet;
use tokio::task::coop::consume_budget;
use tokio::time::timeout;

use super::allowance::{CONTROL_REQUEST_COST, REFUSAL_COST};
use super::closing::{Close, Fault};
use super::inbox::{Arrived, Inbound};
use super::limits::{LARGE_BYTES_PER_CONNECTION_MAX, LARGE_FRAME_TIMEOUT, peer_frame_timeout};
use super::link::Link;
use super::origin::Origin;
use super::shared::Shared;
use super::stats::add;

/// Maximum number of packets whose data is taken from QUIC at once. Each call takes a lock.
const CHUNKS: usize = 32;

/// Reads the frames of one stream in order.
pub(super) struct FrameReader {
    stream: RecvStream,
    shared: Arc<Shared>,
    buffer: BytesMut,
    chunks: [Bytes; CHUNKS],
    /// When the last bytes were read.
    filled_at: Instant,
}

impl FrameReader {
    /// Creates the reader of a long-lived stream, which carries no large frames.
    pub(super) fn new(stream: RecvStream, shared: Arc<Shared>) -> Self {
        let chunks = std::array::from_fn(|_| Bytes::new());
        Self { stream, shared, buffer: BytesMut::new(), chunks, filled_at: Instant::now() }
    }

    /// Reads the next frame; `None` at the end of the stream. Not cancel safe.
    pub(super) async fn next(&mut self) -> Result<Option<Frame>, Fault> {
        loop {
            let taken = take_frame(&mut self.buffer, SHARED_STREAM_BODY_BYTES_MAX)
                .map_err(Fault::garbage)?;
            if taken.is_some() {
                add(&self.shared.counters.received_messages, 1);
                return Ok(taken);
            }
            if !self.fill().await? {
                return if self.buffer.is_empty() {
                    Ok(None)
                } else {
                    Err(Fault::garbage("a stream ended within a frame"))
                };
            }
        }
    }

    /// Reads the next frame. The end of the stream is an error.
    pub(super) async fn first(&mut self) -> Result<Frame, Fault> {
        self.next().await?.ok_or_else(|| Fault::garbage("a stream ended before its first frame"))
    }

    /// Reads the bytes that have arrived. Returns `false` at the end of the stream.
    async fn fill(&mut self) -> Result<bool, Fault> {
        consume_budget().await;
        let read = self.stream.read_chunks(&mut self.chunks).await.map_err(lost)?;
        let Some(count) = read else { return Ok(false) };
        self.filled_at = Instant::now();
        let bytes: usize = self.chunks[..count].iter().map(Bytes::len).sum();
        self.buffer.reserve(bytes);
        for chunk in &mut self.chunks[..count] {
            self.buffer.extend_from_slice(chunk);
            *chunk = Bytes::new();
        }
        add(&self.shared.counters.received_bytes, bytes);
        Ok(true)
    }
}

/// Passes a peer's message or a client's key operation to the inbox. `bytes` is the size of its frame.
async fn deliver(
    link: &Link,
    shared: &Shared,
    arrived: Arrived,
    bytes: usize,
) -> Result<(), Fault> {
    link.on_request(arrived.at);
    link.on_operation(|| shared.client_count());
    shared.inbox.send_arrived(arrived, bytes).await
}

/// Whether this is a control request of a client (see `allowance`).
fn is_control_request(inbound: &Inbound) -> bool {
    matches!(inbound, Inbound::Client { message, .. } if message.head().is_none())
}

/// Whether this is gossip of a node that is no member.
fn is_foreign_gossip(inbound: &Inbound, from: Origin, shared: &Shared) -> bool {
    match from {
        Origin::Peer { node, .. } => {
            matches!(inbound, Inbound::Gossip { .. }) && !shared.may_gossip(node)
        }
        Origin::Client { .. } => false,
    }
}

/// The pending control request of a client. These requests have a rate limit of their own. Key operations
/// that come later do not wait for it, but the next control request does.
#[derive(Default)]
struct PendingControlRequest(JoinSet<Result<(), Fault>>);

impl PendingControlRequest {
    /// Has a task pass the request to the inbox when the rate limit allows it. Waits first until the request
    /// before it has been passed on, so a client never has more than one pending.
    async fn submit(
        &mut self,
        link: &Link,
        shared: &Arc<Shared>,
        inbound: Box<Inbound>,
        bytes: usize,
    ) -> Result<(), Fault> {
        // Noted first, so that the client does not count as idle while its request waits here.
        link.on_request(Instant::now());
        self.submitted().await?;
        // Changes of keys wait for the time, whose answer is as cheap as a refusal. The limits of other control requests
        // would delay them as soon as a few clients change keys.
        let is_time =
            matches!(*inbound, Inbound::Client { message: ClientRequest::AskTime(_), .. });
        link.charge(if is_time { REFUSAL_COST } else { CONTROL_REQUEST_COST });
        let shared = Arc::clone(shared);
        self.0.spawn(async move {
            if !is_time {
                shared.control_request_turn().await;
            }
            shared.inbox.send_arrived(Arrived { inbound, at: Instant::now() }, bytes).await
        });
        Ok(())
    }

    /// Waits until the pending request, if any, has been passed to the inbox.
    async fn submitted(&mut self) -> Result<(), Fault> {
        match self.0.join_next().await {
            Some(submitted) => submitted.expect("the task does not panic"),
            None => Ok(()),
        }
    }
}

/// Passes all messages of a long-lived stream to the inbox, until the stream ends.
pub(super) async fn read_stream(
    mut frames: FrameReader,
    from: Origin,
    link: Arc<Link>,
) -> Result<(), Fault> {
    let mut pending = PendingControlRequest::default();
    while let Some(frame) = frames.next().await? {
        pass_on((frame, frames.filled_at), (&link, from), &frames.shared, &mut pending).await?;
    }
    pending.submitted().await
}

/// Passes all requests of a client in this process to the inbox, under the same limits.
pub(super) async fn read_shortcut(
    mut chunks: mpsc::Receiver<Bytes>,
    from: Origin,
    link: Arc<Link>,
    shared: Arc<Shared>,
) -> Result<(), Fault> {
    let mut pending = PendingControlRequest::default();
    while let Some(mut chunk) = chunks.recv().await {
        let at = Instant::now();
        while let Some(frame) = take_frame(&mut chunk, BODY_BYTES_MAX).map_err(Fault::garbage)? {
            add(&shared.counters.received_messages, 1);
            pass_on((frame, at), (&link, from), &shared, &mut pending).await?;
        }
    }
    pending.submitted().await
}

/// Passes one frame to the inbox, and waits until its sender may send the next.
async fn pass_on(
    (frame, at): (Frame, Instant),
    (link, from): (&Link, Origin),
    shared: &Arc<Shared>,
    pending: &mut PendingControlRequest,
) -> Result<(), Fault> {
    let bytes = HEADER_BYTES + frame.body.len();
    match from.inbound(frame)? {
        Some(inbound) if is_foreign_gossip(&inbound, from, shared) => {}
        Some(inbound) if is_control_request(&inbound) => {
            pending.submit(link, shared, inbound, bytes).await?;
        }
        Some(inbound) => deliver(link, shared, Arrived { inbound, at }, bytes).await?,
        None => {}
    }
    link.wait_until_allowed().await;
    Ok(())
}

/// Passes the large frames of a connection to the inbox. QUIC limits the number of their streams.
pub(super) async fn read_large_streams(
    link: Arc<Link>,
    shared: Arc<Shared>,
    from: Origin,
) -> Result<(), Fault> {
    let own_room = Arc::new(Semaphore::new(LARGE_BYTES_PER_CONNECTION_MAX));
    let mut readers = JoinSet::new();
    loop {
        tokio::select! {
            stream = link.connection.accept_uni() => {
                let stream = stream.map_err(|_| Fault::Lost)?;
                let (link, own_room) = (Arc::clone(&link), Arc::clone(&own_room));
                readers.spawn(read_large(stream, (link, from), Arc::clone(&shared), own_room));
            }
            Some(read) = readers.join_next() => read.expect("readers do not panic")?,
        }
    }
}

async fn read_large(
    mut stream: RecvStream,
    (link, from): (Arc<Link>, Origin),
    shared: Arc<Shared>,
    own_room: Arc<Semaphore>,
) -> Result<(), Fault> {
    let mut header = [0; HEADER_BYTES];
    loop {
        link.wait_until_allowed().await;
        match stream.read_exact(&mut header).await {
            Err(ReadExactError::FinishedEarly(0)) => return Ok(()),
            read => read.map_err(cut_short)?,
        }
        let (length, limit) = ((&header[..]).get_u32_le() as usize, BODY_BYTES_MAX);
        if length > limit {
            return Err(Fault::garbage(FrameError::TooLong { length, limit }));
        }
        let room = u32::try_from(HEADER_BYTES + length).expect("frames are bounded");
        // Reserve memory for the whole frame before reading it. Until there is enough, its bytes stay in QUIC's
        // window, which stops the sender.
        let _own = own_room.acquire_many(room).await.map_err(|_| Fault::Lost)?;
        let _all = shared.large_room.acquire_many(room).await.map_err(|_| Fault::Lost)?;
        link.on_operation(|| shared.client_count());
        let limit = match from {
            Origin::Client { .. } => LARGE_FRAME_TIMEOUT,
            Origin::Peer { .. } => peer_frame_timeout(length),
        };
        let too_slow = |_| Fault::Close(Close::TooSlow, "a large frame took too long".into());
        let frame =
            timeout(limit, read_body(&mut stream, &header, length)).await.map_err(too_slow)??;
        deliver_large(frame, (&link, from), &shared).await?;
    }
}

/// Reads no byte of the next frame, so that the buffer never moves.
async fn read_body(stream: &mut RecvStream, header: &[u8], length: usize) -> Result<Frame, Fault> {
    let mut buffer = BytesMut::with_capacity(HEADER_BYTES + length);
    buffer.extend_from_slice(header);
    let mut body = stream.take(length as u64);
    loop {
        if let Some(frame) = take_frame(&mut buffer, length).map_err(Fault::garbage)? {
            return Ok(frame);
        }
        consume_budget().await;
        match body.read_buf(&mut buffer).await {
            Ok(0) => return Err(cut_short(ReadExactError::FinishedEarly(buffer.len()))),
            Ok(_) => {}
            Err(error) => return Err(error.downcast().map_or(Fault::Lost, lost)),
        }
    }
}

async fn deliver_large(
    frame: Frame,
    (link, from): (&Link, Origin),
    shared: &Shared,
) -> Result<(), Fault> {
    let length = HEADER_BYTES + frame.body.len();
    add(&shared.counters.received_messages, 1);
    add(&shared.counters.received_bytes, length);
    if let Some(inbound) = from.inbound(frame)?
        && !is_foreign_gossip(&inbound, from, shared)
    {
        if is_control_request(&inbound) {
            // Control requests are small. On a stream of its own, such a request would avoid the rule that a
            // client has only one pending.
            return Err(Fault::garbage("a control request came on a stream for large frames"));
        }
        deliver(link, shared, Arrived { inbound, at: Instant::now() }, length).await?;
    }
    Ok(())
}

fn cut_short(error: ReadExactError) -> Fault {
    match error {
        ReadExactError::FinishedEarly(_) => Fault::garbage("a stream ended within a frame"),
        ReadExactError::ReadError(error) => lost(error),
    }
}

fn lost(error: ReadError) -> Fault {
    match error {
        ReadError::Reset(_) => Fault::garbage("a stream was reset"),
        _ => Fault::Lost,
    }
}
