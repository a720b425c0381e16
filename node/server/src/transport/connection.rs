//! The tasks of a connection after its handshake. When the first one fails, the connection is closed and all
//! of them end.

use std::sync::Arc;
use std::time::Duration;

use quinn::{ConnectionError, RecvStream, SendStream};
use quoit_quic::Shortcut;
use tokio::task::JoinSet;

use super::closing::{Close, Fault};
use super::limits::STREAM_RECEIVE_WINDOW_BYTES;
use super::link::Link;
use super::origin::Origin;
use super::outbox::Outbox;
use super::reading::{FrameReader, read_large_streams, read_shortcut, read_stream};
use super::shared::Shared;
use super::stats::add;
use crate::log_target;

/// Priorities of QUIC streams; higher ones are sent first. Foreground comes first, and large frames let the
/// small ones of their class pass.
pub(super) const FOREGROUND_PRIORITY: i32 = 2;
const FOREGROUND_LARGE_PRIORITY: i32 = 1;
/// Background messages such as pings and votes are few and small, so they share the bandwidth with large
/// foreground frames.
pub(super) const BACKGROUND_PRIORITY: i32 = 1;
const BACKGROUND_LARGE_PRIORITY: i32 = 0;

/// The tasks of one connection.
pub(super) struct Tasks {
    shared: Arc<Shared>,
    link: Arc<Link>,
    from: Origin,
    set: JoinSet<Result<(), Fault>>,
}

impl Tasks {
    pub(super) fn new(shared: Arc<Shared>, link: Arc<Link>, from: Origin) -> Self {
        if let Origin::Peer { node, .. } = from {
            shared.peer_traffic().begin(node, &link.connection);
        }
        Self { shared, link, from, set: JoinSet::new() }
    }

    /// Starts reading and writing the foreground stream.
    pub(super) fn foreground(&mut self, send: SendStream, frames: FrameReader) {
        let outbox = Arc::clone(&self.link.foreground);
        self.stream(outbox, send, frames, FOREGROUND_LARGE_PRIORITY);
    }

    /// Starts reading and writing the background stream.
    pub(super) fn background(&mut self, send: SendStream, frames: FrameReader) {
        let outbox = Arc::clone(&self.link.background);
        self.stream(outbox, send, frames, BACKGROUND_LARGE_PRIORITY);
    }

    /// Serves a client in this process. All answers take the shortcut. Its first requests may still come on the stream.
    pub(super) fn shortcut(
        &mut self,
        Shortcut { sender, receiver }: Shortcut,
        send: SendStream,
        frames: FrameReader,
    ) {
        let outbox = Arc::clone(&self.link.foreground);
        self.set.spawn(async move { outbox.write_shortcut(sender, send).await });
        self.set.spawn(read_shortcut(
            receiver,
            self.from,
            Arc::clone(&self.link),
            Arc::clone(&self.shared),
        ));
        self.set.spawn(read_stream(frames, self.from, Arc::clone(&self.link)));
    }

    fn stream(
        &mut self,
        outbox: Arc<Outbox>,
        send: SendStream,
        frames: FrameReader,
        large_priority: i32,
    ) {
        let connection = self.link.connection.clone();
        let series_bytes = match self.from {
            // The next stream has a window of its own.
            Origin::Peer { .. } => STREAM_RECEIVE_WINDOW_BYTES as usize / 2,
            // A client reads such a stream to its end, and expects one answer in it.
            _ => 0,
        };
        self.set.spawn(async move {
            outbox.write(&connection, send, large_priority, series_bytes).await
        });
        self.set.spawn(read_stream(frames, self.from, Arc::clone(&self.link)));
    }

    /// Runs the tasks until the connection ends, and returns why it ended.
    pub(super) async fn run(mut self) -> ConnectionError {
        let connection = self.link.connection.clone();
        let shared = Arc::clone(&self.shared);
        let reading = read_large_streams(Arc::clone(&self.link), shared, self.from);
        self.set.spawn(reading);
        if let Origin::Client { .. } = self.from {
            let (outbox, time) = (
                Arc::clone(&self.link.foreground),
                Duration::from_millis(self.shared.limits.unread_ms_max),
            );
            self.set.spawn(async move { outbox.until_unread(time).await });
        }
        let ending = loop {
            tokio::select! {
                error = connection.closed() => break error,
                Some(ended) = self.set.join_next() => {
                    let ended = ended.expect("the tasks of a connection do not panic");
                    if let Err(Fault::Close(close, reason)) = ended {
                        self.close(close, &reason);
                    }
                }
            }
        };
        // The caller reports the end of the connection next. No message of the connection may be delivered
        // after that, so all tasks must have ended here.
        self.set.shutdown().await;
        ending
    }

    fn close(&self, close: Close, reason: &str) {
        let Self { from, link, .. } = self;
        let address = link.connection.remote_address();
        if close == Close::Garbage {
            add(&self.shared.counters.garbage, 1);
        }
        tracing::warn!(
            target: log_target::TRANSPORT_CONNECTION,
            ?from, %address, reason, "closing a connection"
        );
        close.close(&link.connection, reason);
    }
}

impl Drop for Tasks {
    fn drop(&mut self) {
        if matches!(self.from, Origin::Peer { .. }) {
            self.shared.peer_traffic().end(&self.link.connection);
        }
    }
}

/// Sets the priority of what is sent on a stream, and wraps the receiving half in a frame reader.
pub(super) fn framed(
    shared: &Arc<Shared>,
    (send, receive): (SendStream, RecvStream),
    priority: i32,
) -> Result<(SendStream, FrameReader), Fault> {
    send.set_priority(priority).map_err(|_| Fault::Lost)?;
    Ok((send, FrameReader::new(receive, Arc::clone(shared))))
}
