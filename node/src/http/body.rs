//! Reads the bodies of requests, with limits on their size, on the memory of all bodies together, and on time.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http_body_util::BodyExt;
use hyper::HeaderMap;
use hyper::body::{Body as _, Incoming};
use hyper::header::{ACCEPT_ENCODING, CONTENT_ENCODING, CONTENT_RANGE, CONTENT_TYPE, HeaderValue};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::problem::{Kind, Problem};

/// Maximum size of all request bodies in memory together, in KiB.
const BODIES_KIB_MAX: u32 = 128 << 10;
/// Maximum size of a body that is one JSON value, in bytes. Valid ones are far smaller. The room lets a wrong body be
/// read, so that the answer can say what is wrong with it.
pub(super) const JSON_BYTES_MAX: u32 = 64 << 10;
/// Deadline for a body that is read as a whole.
const WHOLE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the next part of a streamed body may take to arrive.
pub(super) const PART_TIMEOUT: Duration = Duration::from_secs(10);

/// The memory that all request bodies share.
#[derive(Debug, Clone)]
pub(super) struct BodyMemory(Arc<Semaphore>);

/// A body in memory. Its share of [`BodyMemory`] is free again when this value is dropped.
#[derive(Debug)]
pub(super) struct WholeBody {
    pub(super) bytes: Bytes,
    _reserved: OwnedSemaphorePermit,
}

impl BodyMemory {
    pub(super) fn new() -> Self {
        Self(Arc::new(Semaphore::new(BODIES_KIB_MAX as usize)))
    }

    /// Reserves memory for a body of this size, or refuses the request if too little is free.
    pub(super) fn reserve(&self, bytes: u64) -> Result<OwnedSemaphorePermit, Problem> {
        let kib = u32::try_from(bytes / 1_024 + 1).unwrap_or(u32::MAX);
        Arc::clone(&self.0).try_acquire_many_owned(kib).map_err(|_| {
            Problem::new(
                Kind::Overloaded,
                "too many request bodies are being received: try again later",
            )
            .closing()
        })
    }

    /// Reads a whole body of at most `bytes_max` bytes.
    pub(super) async fn read(&self, body: Incoming, bytes_max: u32) -> Result<WholeBody, Problem> {
        let bytes_max = u64::from(bytes_max);
        let hint = body.size_hint();
        if hint.lower() > bytes_max {
            return Err(too_large(bytes_max));
        }
        // A chunked body does not say its size: reserve the maximum.
        let reserved = self.reserve(hint.exact().unwrap_or(bytes_max))?;
        let read = read_whole(body, bytes_max);
        let bytes = tokio::time::timeout(WHOLE_TIMEOUT, read).await.map_err(|_| too_slow())??;
        Ok(WholeBody { bytes, _reserved: reserved })
    }
}

async fn read_whole(mut body: Incoming, bytes_max: u64) -> Result<Bytes, Problem> {
    let mut whole = BytesMut::new();
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| broken(&error))?;
        let Ok(data) = frame.into_data() else { continue };
        if (whole.len() + data.len()) as u64 > bytes_max {
            return Err(too_large(bytes_max));
        }
        whole.extend_from_slice(&data);
    }
    Ok(whole.freeze())
}

/// The media type of a body, without its parameters; `None` if the header is missing.
pub(super) fn media_type(headers: &HeaderMap) -> Option<&str> {
    let content_type = headers.get(CONTENT_TYPE)?.to_str().ok()?;
    Some(content_type.split(';').next().unwrap_or_default().trim())
}

/// Refuses a body that is encoded, or a part of a value: it would be stored as if it were the value.
pub(super) fn check_headers(headers: &HeaderMap) -> Result<(), Problem> {
    // Several lines of a header are one list.
    let lines = headers.get_all(CONTENT_ENCODING).iter();
    let mut codings = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b','));
    let is_plain = |coding: &[u8]| coding.is_empty() || coding.eq_ignore_ascii_case(b"identity");
    if !codings.all(|coding| is_plain(coding.trim_ascii())) {
        let detail = "values are stored as they are sent: remove the header Content-Encoding";
        let problem = Problem::new(Kind::UnsupportedMediaType, detail);
        return Err(problem.with_header(ACCEPT_ENCODING, HeaderValue::from_static("identity")));
    }
    if headers.contains_key(CONTENT_RANGE) {
        return Err(Problem::invalid(
            "a value can only be written as a whole: remove the header Content-Range",
        ));
    }
    Ok(())
}

fn too_large(bytes_max: u64) -> Problem {
    Problem::new(Kind::TooLarge, format!("the body may have at most {bytes_max} bytes")).closing()
}

/// The problem of a body that has not arrived in time.
pub(super) fn too_slow() -> Problem {
    Problem::new(Kind::TooSlow, "the request body did not arrive in time: send the request again")
        .closing()
}

/// The problem of a body that ended too early or is not valid HTTP.
pub(super) fn broken(error: &hyper::Error) -> Problem {
    Problem::invalid(format!("the body cannot be read: {error}")).closing()
}
