//! Reads the bodies of requests, with limits on their size, on the memory of all bodies together, and on time.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http_body_util::BodyExt;
use hyper::body::{Body as _, Incoming};
use hyper::header::EXPECT;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::{HttpRequest, Refusal};

/// Maximum size of all request bodies in memory together, in KiB.
const BODIES_KIB_MAX: u32 = 128 << 10;
/// Maximum size of the bodies whose signatures are not verified yet, in KiB. Anybody who knows a client's name can send them.
const UNVERIFIED_KIB_MAX: u32 = BODIES_KIB_MAX / 4;
/// The part of that memory which is left to small bodies, in KiB. So a few large bodies cannot lock out all clients.
const SMALL_ONLY_KIB: u32 = UNVERIFIED_KIB_MAX / 8;
/// Maximum size of a small body, in KiB.
const SMALL_KIB_MAX: u32 = 16;
/// Maximum number of bytes that are discarded of a refused body. The connection is closed if there are more.
const DISCARDED_BYTES_MAX: usize = 1 << 30;
/// Deadline for a body that is read as a whole, or discarded.
const WHOLE_TIMEOUT: Duration = Duration::from_secs(30);

/// The memory that all request bodies share.
#[derive(Debug, Clone)]
pub struct BodyMemory {
    all: Arc<Semaphore>,
    /// Unverified bodies need permits of both semaphores.
    unverified: Arc<Semaphore>,
}

/// A body in memory. Its share of [`BodyMemory`] is free again when this value is dropped.
#[derive(Debug)]
pub struct WholeBody {
    /// The content, as the client has sent it.
    pub bytes: Bytes,
    _reserved: OwnedSemaphorePermit,
}

/// What is known of the sender of a body while the body is read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sender {
    Known,
    /// Only the whole body shows whether the request's signature is right.
    Unverified,
}

impl BodyMemory {
    pub(crate) fn new() -> Self {
        let of = |kib: u32| Arc::new(Semaphore::new(kib as usize));
        Self { all: of(BODIES_KIB_MAX), unverified: of(UNVERIFIED_KIB_MAX) }
    }

    /// Reserves memory for a body of this size, or refuses the request if too little is free.
    pub fn reserve(&self, bytes: u64) -> Result<OwnedSemaphorePermit, Refusal> {
        take(&self.all, kib(bytes))
    }

    /// Reserves memory for a body, or for a part of it, whose signature is not verified yet. `whole_kib` is the size that
    /// the body has with this part.
    fn reserve_unverified(
        &self,
        kib: u32,
        whole_kib: u32,
    ) -> Result<OwnedSemaphorePermit, Refusal> {
        let permit = take(&self.unverified, kib)?;
        if whole_kib > SMALL_KIB_MAX
            && self.unverified.available_permits() < SMALL_ONLY_KIB as usize
        {
            return Err(Refusal::TooManyBodies);
        }
        Ok(permit)
    }

    /// Reads a whole body of at most `bytes_max` bytes.
    pub async fn read(&self, mut body: Incoming, bytes_max: u32) -> Result<WholeBody, Refusal> {
        self.read_from(&mut body, bytes_max, Sender::Known).await
    }

    /// Like [`BodyMemory::read`]. After a refusal, the caller still has the rest of the body.
    pub(crate) async fn read_from(
        &self,
        body: &mut (impl hyper::body::Body<Data = Bytes, Error = hyper::Error> + Unpin),
        bytes_max: u32,
        sender: Sender,
    ) -> Result<WholeBody, Refusal> {
        let (mut whole, bytes_max) = (BytesMut::new(), u64::from(bytes_max));
        let (mut reserved, mut unverified) = (take(&self.all, 0)?, take(&self.unverified, 0)?);
        let mut reserve = |bytes: u64| {
            if bytes > bytes_max {
                return Err(Refusal::BodyTooLarge(bytes_max));
            }
            let held = u32::try_from(reserved.num_permits()).unwrap_or(u32::MAX);
            if let more @ 1.. = kib(bytes).saturating_sub(held) {
                if sender == Sender::Unverified {
                    unverified.merge(self.reserve_unverified(more, kib(bytes))?);
                }
                reserved.merge(take(&self.all, more)?);
            }
            Ok(())
        };
        // A chunked body does not say its size. It gets its memory as it arrives.
        reserve(body.size_hint().lower())?;
        let read = async {
            while let Some(frame) = body.frame().await {
                let Ok(data) = frame.map_err(Refusal::BodyBroken)?.into_data() else { continue };
                reserve((whole.len() + data.len()) as u64)?;
                whole.extend_from_slice(&data);
            }
            Ok::<_, Refusal>(())
        };
        tokio::time::timeout(WHOLE_TIMEOUT, read).await.map_err(|_| Refusal::BodyTooSlow)??;
        Ok(WholeBody { bytes: whole.freeze(), _reserved: reserved })
    }
}

/// Receives and drops the body of a refused request, while the answer is sent. This takes no memory.
///
/// Most clients read the answer only after they have sent the whole body. If the server closed the connection instead, they
/// would see a broken connection, and send the request again.
pub fn discard_body(request: HttpRequest) {
    // After `Expect: 100-continue`, the client waits for the answer and then sends no body.
    if request.body().is_end_stream() || request.headers().contains_key(EXPECT) {
        return;
    }
    let (mut body, mut bytes) = (request.into_body(), 0);
    tokio::spawn(tokio::time::timeout(WHOLE_TIMEOUT, async move {
        while bytes <= DISCARDED_BYTES_MAX
            && let Some(Ok(frame)) = body.frame().await
        {
            bytes += frame.data_ref().map_or(0, Bytes::len);
        }
    }));
}

pub(crate) fn kib(bytes: u64) -> u32 {
    u32::try_from(bytes / 1_024 + 1).unwrap_or(u32::MAX)
}

fn take(memory: &Arc<Semaphore>, kib: u32) -> Result<OwnedSemaphorePermit, Refusal> {
    Arc::clone(memory).try_acquire_many_owned(kib).map_err(|_| Refusal::TooManyBodies)
}

#[cfg(test)]
mod tests {
    use futures_util::{FutureExt, StreamExt, stream};
    use http_body_util::StreamBody;
    use hyper::body::Frame;

    use super::*;

    #[test]
    fn unverified_bodies_get_a_quarter_of_the_memory_and_large_ones_leave_room_for_small_ones() {
        let memory = BodyMemory::new();
        let fill = |kib| {
            std::iter::from_fn(|| memory.reserve_unverified(kib, kib).ok()).collect::<Vec<_>>()
        };
        let (large, small) = (fill(1_024), fill(16));
        assert_eq!((large.len(), small.len()), (28, 256));
        drop((large, small));
        assert_eq!(fill(16).len() * 16, BODIES_KIB_MAX as usize / 4);
    }

    #[tokio::test]
    async fn a_chunked_body_takes_only_the_memory_of_what_has_arrived() {
        let memory = BodyMemory::new();
        let chunks = |count| {
            stream::repeat_with(|| Ok(Frame::data(Bytes::from(vec![0; 1_000])))).take(count)
        };
        let mut stalled = StreamBody::new(chunks(3).chain(stream::pending()));
        let mut reading = Box::pin(memory.read_from(&mut stalled, 16 << 20, Sender::Unverified));
        assert!((&mut reading).now_or_never().is_none());
        assert_eq!(memory.unverified.available_permits(), UNVERIFIED_KIB_MAX as usize - 3);
        let long =
            memory.read_from(&mut StreamBody::new(chunks(5)), 4_999, Sender::Unverified).await;
        assert!(matches!(long, Err(Refusal::BodyTooLarge(4_999))));
        drop(reading);
        assert_eq!(memory.all.available_permits(), BODIES_KIB_MAX as usize);
    }
}
