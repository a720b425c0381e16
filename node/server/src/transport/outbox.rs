//! Messages that wait to be sent on one stream. Senders append without waiting, and a writing task passes
//! everything that has gathered to QUIC in one write.

use std::collections::VecDeque;
use std::mem;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use quinn::{Connection, SendStream, WriteError};
use quoit_protocol::frame::{HEADER_BYTES, SHARED_STREAM_BODY_BYTES_MAX};
use quoit_protocol::share::leaves_room;
use quoit_quic::let_others_run;
use tokio::sync::{Notify, mpsc};
use tokio::time::{sleep, timeout};

use super::closing::{Close, Fault, NOT_READING};
use super::limits::UNREAD_SHARE;
use super::stats::{Counters, add, sub};

/// Size in bytes at which a chunk of the queue is complete; the next message begins a new one.
const CHUNK_BYTES: usize = 64 << 10;
/// Minimum capacity in bytes of a new chunk.
const NEW_CHUNK_BYTES: usize = 1 << 10;

/// What happened to a message that was put into an outbox.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PutResult {
    /// The message is queued, and the outbox is already on the list for the next flush.
    Queued,
    /// The message is queued. The caller must put the outbox on the list for the next flush.
    QueuedFirst,
    /// The queue is full. The message was not taken.
    Full,
}

/// The queue of one long-lived stream, and of the large frames of the same traffic class.
#[derive(Debug)]
pub(super) struct Outbox {
    queue: Mutex<Queue>,
    ready: Notify,
    large_ready: Notify,
    written: Notify,
    /// Signalled whenever QUIC has taken bytes.
    progress: Notify,
    /// Number of bytes in the queue or held by the writing tasks.
    bytes: AtomicUsize,
    counters: Arc<Counters>,
    bytes_max: usize,
    total_bytes_max: usize,
}

#[derive(Debug, Default)]
struct Queue {
    /// Complete chunks of the shared stream. Each contains many frames.
    full: Vec<Bytes>,
    /// The chunk to which frames are appended.
    open: BytesMut,
    /// Size of the last chunk. The next one begins with room for more than that, so it is rarely moved.
    last_chunk_bytes: usize,
    /// Large frames, which go on other streams.
    large: VecDeque<Bytes>,
    /// Whether the outbox is on the list for the next flush.
    is_listed: bool,
    /// Whether no more messages will come.
    is_finishing: bool,
}

impl Outbox {
    pub(super) fn new(
        counters: Arc<Counters>,
        bytes_max: usize,
        total_bytes_max: usize,
    ) -> Arc<Self> {
        Arc::new(Self {
            queue: Mutex::default(),
            ready: Notify::new(),
            large_ready: Notify::new(),
            written: Notify::new(),
            progress: Notify::new(),
            bytes: AtomicUsize::new(0),
            counters,
            bytes_max,
            total_bytes_max,
        })
    }

    /// Appends the frame that `write` encodes.
    pub(super) fn put(&self, write: impl FnOnce(&mut BytesMut)) -> PutResult {
        self.append(self.bytes_now_max(), |queue| queue.encode(write))
    }

    /// Like [`Outbox::put`], also if the queue is full. The caller bounds the size and the number of such frames.
    pub(super) fn put_beyond_limit(&self, write: impl FnOnce(&mut BytesMut)) -> PutResult {
        self.append(usize::MAX, |queue| queue.encode(write))
    }

    /// Whether the answer to a read may be added. Such answers leave half of this queue, and a quarter of all queues, to messages
    /// that cannot be refused.
    pub(super) fn has_room_for_reads(&self) -> bool {
        let total = usize::try_from(self.counters.queued_bytes.load(Ordering::Relaxed))
            .unwrap_or(usize::MAX);
        let free = (self.total_bytes_max / 4 * 3).saturating_sub(total);
        free > 0 && self.bytes() < self.bytes_max / 2 && leaves_room(self.bytes(), free)
    }

    /// Appends an encoded frame. Several outboxes may share its bytes.
    pub(super) fn put_encoded(&self, frame: Bytes) -> PutResult {
        self.append(self.bytes_now_max(), |queue| queue.push_encoded(frame))
    }

    /// Appends a frame with `push`, which returns the size of the frame.
    fn append(&self, bytes_max: usize, push: impl FnOnce(&mut Queue) -> usize) -> PutResult {
        let mut queue = self.queue();
        // The limit is checked before the frame is encoded, so one frame may exceed it.
        if self.bytes() >= bytes_max {
            return PutResult::Full;
        }
        let length = push(&mut queue);
        self.bytes.fetch_add(length, Ordering::Relaxed);
        add(&self.counters.queued_bytes, length);
        if mem::replace(&mut queue.is_listed, true) {
            PutResult::Queued
        } else {
            PutResult::QueuedFirst
        }
    }

    /// Wakes the writing tasks.
    pub(super) fn wake(&self) {
        let mut queue = self.queue();
        queue.is_listed = false;
        let large = !queue.large.is_empty() || queue.is_finishing;
        drop(queue);
        self.ready.notify_one();
        if large {
            self.large_ready.notify_one();
        }
    }

    /// Has the writing tasks end after they have sent everything.
    pub(super) fn finish(&self) {
        self.queue().is_finishing = true;
        self.wake();
    }

    /// Writes the queue to its stream, and large frames to others. Each of these ends once it has `series_bytes`.
    /// Returns `Ok` only after [`Outbox::finish`], once the other side has received everything.
    pub(super) async fn write(
        &self,
        connection: &Connection,
        mut stream: SendStream,
        large_priority: i32,
        series_bytes: usize,
    ) -> Result<(), Fault> {
        let written = tokio::try_join!(
            self.write_shared(&mut stream),
            self.write_large(connection, large_priority, series_bytes)
        );
        self.written.notify_one();
        written.map(|_| ())
    }

    /// Like [`Outbox::write`], for a client in this process. The stream only tells it the end.
    pub(super) async fn write_shortcut(
        &self,
        sender: mpsc::Sender<Bytes>,
        mut stream: SendStream,
    ) -> Result<(), Fault> {
        let mut chunks = Vec::new();
        loop {
            let is_finishing = self.take(&mut chunks);
            chunks.extend(self.queue().large.drain(..));
            for chunk in chunks.drain(..) {
                self.on_written(chunk.len());
                sender.send(chunk).await.map_err(|_| Fault::Lost)?;
            }
            if is_finishing {
                break;
            }
            self.ready.notified().await;
        }
        // All places of the channel are free once the client has read everything.
        drop(sender.reserve_many(sender.max_capacity()).await);
        let ended = end(&mut stream).await;
        self.written.notify_one();
        ended
    }

    /// Waits until the writing tasks have ended after [`Outbox::finish`]. May be called once.
    pub(super) async fn finished(&self) {
        self.written.notified().await;
    }

    async fn write_shared(&self, stream: &mut SendStream) -> Result<(), Fault> {
        let mut chunks = Vec::new();
        loop {
            let is_finishing = self.take(&mut chunks);
            if chunks.is_empty() {
                if is_finishing {
                    return end(stream).await;
                }
                self.ready.notified().await;
                // Other tasks that are ready may add messages for this stream. Let them run first, so that
                // one write carries all of these messages.
                let_others_run().await;
                continue;
            }
            self.write_all_chunks(stream, &mut chunks).await?;
            chunks.clear();
        }
    }

    async fn write_large(
        &self,
        connection: &Connection,
        priority: i32,
        series_bytes: usize,
    ) -> Result<(), Fault> {
        let mut open: Option<(SendStream, usize)> = None;
        loop {
            let (frame, is_finishing) = {
                let mut queue = self.queue();
                (queue.large.pop_front(), queue.is_finishing)
            };
            let Some(frame) = frame else {
                if is_finishing {
                    return match &mut open {
                        Some((stream, _)) => end(stream).await,
                        None => Ok(()),
                    };
                }
                self.large_ready.notified().await;
                continue;
            };
            let (mut stream, bytes) = match open.take() {
                Some((stream, bytes)) => (stream, bytes + frame.len()),
                None => (connection.open_uni().await.map_err(|_| Fault::Lost)?, frame.len()),
            };
            stream.set_priority(priority).map_err(|_| Fault::Lost)?;
            self.write_all_chunks(&mut stream, &mut [frame]).await?;
            if bytes < series_bytes {
                open = Some((stream, bytes));
            } else if self.queue().is_finishing {
                end(&mut stream).await?;
            } else {
                stream.finish().map_err(|_| Fault::Lost)?;
            }
        }
    }

    async fn write_all_chunks(
        &self,
        stream: &mut SendStream,
        mut chunks: &mut [Bytes],
    ) -> Result<(), Fault> {
        while !chunks.is_empty() {
            let written = stream.write_chunks(chunks).await.map_err(unwritten)?;
            chunks = &mut chunks[written.chunks..];
            self.on_written(written.bytes);
            add(&self.counters.sent_bytes, written.bytes);
        }
        Ok(())
    }

    fn on_written(&self, bytes: usize) {
        self.bytes.fetch_sub(bytes, Ordering::Relaxed);
        self.progress.notify_waiters();
        sub(&self.counters.queued_bytes, bytes);
    }

    /// Waits until no more than a sixteenth ([`UNREAD_SHARE`]) of the permitted bytes is queued.
    pub(super) async fn wait_until_read(&self) {
        loop {
            // Register before looking at the queue, so that no signal is missed in between.
            let progress = self.progress.notified();
            if self.is_mostly_read() {
                return;
            }
            progress.await;
        }
    }

    /// Fails once more than that has been queued for this time, in which the other side has taken nothing.
    pub(super) async fn until_unread(&self, time: Duration) -> Result<(), Fault> {
        loop {
            let progress = self.progress.notified();
            if self.is_mostly_read() {
                sleep(time / 4).await;
            } else if timeout(time, progress).await.is_err() && !self.is_mostly_read() {
                add(&self.counters.cut_off, 1);
                return Err(Fault::Close(Close::NotReading, NOT_READING.into()));
            }
        }
    }

    fn is_mostly_read(&self) -> bool {
        self.bytes() <= self.bytes_now_max() / UNREAD_SHARE
    }

    fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Takes everything that waits for the shared stream. Returns whether no more will come.
    fn take(&self, chunks: &mut Vec<Bytes>) -> bool {
        let mut queue = self.queue();
        queue.end_chunk();
        mem::swap(&mut queue.full, chunks);
        queue.is_finishing
    }

    /// The present limit of this outbox. While all outboxes together hold too much, each one may hold only a
    /// hundredth of the total limit.
    fn bytes_now_max(&self) -> usize {
        let total = self.counters.queued_bytes.load(Ordering::Relaxed);
        let crowded = total >= self.total_bytes_max as u64;
        if crowded { self.bytes_max.min(self.total_bytes_max / 100) } else { self.bytes_max }
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Queue {
    /// Appends the frame that `write` encodes, and returns its size.
    fn encode(&mut self, write: impl FnOnce(&mut BytesMut)) -> usize {
        if self.open.capacity() == 0 {
            self.open.reserve((2 * self.last_chunk_bytes).clamp(NEW_CHUNK_BYTES, CHUNK_BYTES));
        }
        let start = self.open.len();
        write(&mut self.open);
        let length = self.open.len() - start;
        if is_large(length) {
            let frame = self.open.split_off(start).freeze();
            self.large.push_back(frame);
        }
        // End the chunk if another frame of this size would not fit, because growing it would copy its bytes.
        let is_filled = self.open.len() + length > self.open.capacity();
        if is_filled || self.open.len() >= CHUNK_BYTES {
            self.end_chunk();
        }
        length
    }

    /// Appends an encoded frame, and returns its size.
    fn push_encoded(&mut self, frame: Bytes) -> usize {
        let length = frame.len();
        if is_large(length) {
            self.large.push_back(frame);
        } else {
            // The frames that came before stay before it.
            self.end_chunk();
            self.full.push(frame);
        }
        length
    }

    fn end_chunk(&mut self) {
        if !self.open.is_empty() {
            self.last_chunk_bytes = self.open.len();
            self.full.push(mem::take(&mut self.open).freeze());
        }
    }
}

/// Whether a frame of this size goes on another stream.
fn is_large(frame_bytes: usize) -> bool {
    frame_bytes > HEADER_BYTES + SHARED_STREAM_BODY_BYTES_MAX
}

impl Drop for Outbox {
    fn drop(&mut self) {
        sub(&self.counters.queued_bytes, self.bytes());
    }
}

fn unwritten(error: WriteError) -> Fault {
    match error {
        WriteError::Stopped(_) => Fault::garbage("the other side stopped reading a stream"),
        _ => Fault::Lost,
    }
}

/// Ends a stream and waits until the other side has received all of it.
async fn end(stream: &mut SendStream) -> Result<(), Fault> {
    // Fails only if the stream was already finished.
    let _ = stream.finish();
    stream.stopped().await.map(|_| ()).map_err(|_| Fault::Lost)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_encoded_frame_keeps_its_place_and_is_not_copied() {
        let outbox = Outbox::new(Arc::default(), 1 << 10, 1 << 10);
        let frame = Bytes::from(vec![2, 2]);
        outbox.put(|buffer| buffer.extend_from_slice(&[1]));
        outbox.put_encoded(frame.clone());
        outbox.put(|buffer| buffer.extend_from_slice(&[3]));
        let mut chunks = Vec::new();
        outbox.take(&mut chunks);
        let bytes: Vec<u8> = chunks.iter().flatten().copied().collect();
        assert_eq!(bytes, [1, 2, 2, 3]);
        assert_eq!(chunks[1].as_ptr(), frame.as_ptr());
    }
}
