//! Reads the bodies of requests, with limits on their size, on the memory of all bodies together, and on time.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http_body_util::BodyExt;
use hyper::body::{Body as _, Incoming};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::Refusal;

/// Maximum size of all request bodies in memory together, in KiB.
const BODIES_KIB_MAX: u32 = 128 << 10;
/// Deadline for a body that is read as a whole.
const WHOLE_TIMEOUT: Duration = Duration::from_secs(30);

/// The memory that all request bodies share.
#[derive(Debug, Clone)]
pub struct BodyMemory(Arc<Semaphore>);

/// A body in memory. Its share of [`BodyMemory`] is free again when this value is dropped.
#[derive(Debug)]
pub struct WholeBody {
    /// The content, as the client has sent it.
    pub bytes: Bytes,
    _reserved: OwnedSemaphorePermit,
}

impl BodyMemory {
    pub(crate) fn new() -> Self {
        Self(Arc::new(Semaphore::new(BODIES_KIB_MAX as usize)))
    }

    /// Reserves memory for a body of this size, or refuses the request if too little is free.
    pub fn reserve(&self, bytes: u64) -> Result<OwnedSemaphorePermit, Refusal> {
        let kib = u32::try_from(bytes / 1_024 + 1).unwrap_or(u32::MAX);
        Arc::clone(&self.0).try_acquire_many_owned(kib).map_err(|_| Refusal::TooManyBodies)
    }

    /// Reads a whole body of at most `bytes_max` bytes.
    pub async fn read(&self, body: Incoming, bytes_max: u32) -> Result<WholeBody, Refusal> {
        let bytes_max = u64::from(bytes_max);
        let hint = body.size_hint();
        if hint.lower() > bytes_max {
            return Err(Refusal::BodyTooLarge(bytes_max));
        }
        // A chunked body does not say its size: reserve the maximum.
        let reserved = self.reserve(hint.exact().unwrap_or(bytes_max))?;
        let read = read_whole(body, bytes_max);
        let bytes =
            tokio::time::timeout(WHOLE_TIMEOUT, read).await.map_err(|_| Refusal::BodyTooSlow)??;
        Ok(WholeBody { bytes, _reserved: reserved })
    }
}

async fn read_whole(mut body: Incoming, bytes_max: u64) -> Result<Bytes, Refusal> {
    let mut whole = BytesMut::new();
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(Refusal::BodyBroken)?;
        let Ok(data) = frame.into_data() else { continue };
        if (whole.len() + data.len()) as u64 > bytes_max {
            return Err(Refusal::BodyTooLarge(bytes_max));
        }
        whole.extend_from_slice(&data);
    }
    Ok(whole.freeze())
}
