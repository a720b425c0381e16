//! What HTTP says about objects, for all endpoints that serve them: ranges, conditions and headers (RFC 9110), and bodies as streams.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::{Duration, Instant, UNIX_EPOCH};

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http_body_util::{BodyExt, Full};
use hyper::HeaderMap;
use hyper::body::Incoming;
use hyper::header::{ACCEPT_RANGES, ETAG, HeaderName, HeaderValue, IF_RANGE, LAST_MODIFIED, RANGE};
use quoit_client::objects::{
    Attributes, Bucket, Condition, Etag, HEADERS, Object, ObjectError, ObjectInfo, Reader, Tags,
};

use crate::transfers::CHUNK_BYTES;
use crate::{HttpResponse, Refusal, Requester, Transfer, WallTime, log_target, streamed};

/// How long the client of an upload may send nothing.
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// The last second of the year 9999. Later times cannot be written.
const SECONDS_MAX: u64 = 253_402_300_799;

/// The bytes of an object that a read asks for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Wanted {
    /// All. That is also the answer to several ranges, and to a header that cannot be read.
    Whole,
    /// These, of which there is at least one.
    Range(Range<u64>),
    /// The range begins after the end of the object.
    Unsatisfiable,
}

/// What the conditions of a read say.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// The object is sent.
    Send,
    /// The client has the object already: 304.
    NotModified,
    /// The object is not the one that the client expects: 412.
    Failed,
}

impl Wanted {
    /// Reads the headers `Range` and `If-Range`.
    pub fn of(headers: &HeaderMap, info: &ObjectInfo) -> Self {
        let is_same = |shown: &str| {
            Etag::parse(shown) == Some(info.etag)
                || seconds_of(shown) == Some(info.modified.0 / 1_000)
        };
        match text(headers, RANGE.as_str()) {
            Some(range) if text(headers, IF_RANGE.as_str()).is_none_or(is_same) => {
                Self::parse(range, info.size).unwrap_or(Self::Whole)
            }
            _ => Self::Whole,
        }
    }

    fn parse(header: &str, size: u64) -> Option<Self> {
        let (unit, range) = header.split_once('=')?;
        let (first, last) =
            range.trim().split_once('-').filter(|_| unit.trim().eq_ignore_ascii_case("bytes"))?;
        let number = |text: &str| {
            (!text.is_empty() && text.bytes().all(|it| it.is_ascii_digit()))
                .then(|| text.parse().unwrap_or(u64::MAX))
        };
        let range = match (first, last) {
            ("", length) => size.saturating_sub(number(length)?)..size,
            (first, "") => number(first)?..size,
            (first, last) => {
                let (first, last) =
                    number(first).zip(number(last)).filter(|(first, last)| first <= last)?;
                first..size.min(last.saturating_add(1))
            }
        };
        Some(if range.is_empty() { Self::Unsatisfiable } else { Self::Range(range) })
    }
}

impl Verdict {
    /// Evaluates `If-Match`, `If-None-Match` and the conditions on dates, whose names begin with `prefix`.
    pub fn of(headers: &HeaderMap, prefix: &str, info: &ObjectInfo) -> Self {
        let header = |name: &str| lossy(headers, &format!("{prefix}{name}"));
        let matches = |name| header(name).map(|tags| Tags::parse(&tags).contains(info.etag));
        let is_older = |name| Some(info.modified.0 / 1_000 <= seconds_of(&header(name)?)?);
        if matches("if-match").or_else(|| is_older("if-unmodified-since")) == Some(false) {
            Self::Failed
        } else if matches("if-none-match").or_else(|| is_older("if-modified-since")) == Some(true) {
            Self::NotModified
        } else {
            Self::Send
        }
    }
}

/// The condition of a put or a delete.
pub fn condition_of(headers: &HeaderMap) -> Condition {
    Condition::of_headers(
        lossy(headers, "if-match").as_deref(),
        lossy(headers, "if-none-match").as_deref(),
    )
}

/// The attributes that a put gives its object. The names of its metadata begin with `prefix`. They are not checked yet.
pub fn attributes_of(headers: &HeaderMap, prefix: &str) -> Attributes {
    let mut attributes = Attributes::default();
    attributes.headers = BTreeMap::from_iter(
        HEADERS.iter().filter_map(|name| Some(((*name).to_owned(), lossy(headers, name)?))),
    );
    let metadata = |name: &HeaderName| {
        Some((name.as_str().strip_prefix(prefix)?.to_owned(), lossy(headers, name.as_str())?))
    };
    attributes.metadata = headers.keys().filter_map(metadata).collect();
    attributes
}

/// The headers that describe an object. The names of its metadata begin with `prefix`.
pub fn headers_of(info: &ObjectInfo, prefix: &str) -> HeaderMap {
    let own = [
        (ETAG, format!("\"{}\"", info.etag)),
        (LAST_MODIFIED, http_date(info.modified)),
        (ACCEPT_RANGES, "bytes".to_owned()),
    ];
    let stored = info.attributes.headers.iter().map(|(name, value)| (name.clone(), value));
    let metadata =
        info.attributes.metadata.iter().map(|(name, value)| (format!("{prefix}{name}"), value));
    let texts = stored
        .chain(metadata)
        .filter_map(|(name, value)| Some((HeaderName::try_from(name).ok()?, value.clone())));
    own.into_iter()
        .chain(texts)
        .filter_map(|(name, value)| Some((name, HeaderValue::from_bytes(value.as_bytes()).ok()?)))
        .collect()
}

/// The value of `Content-Range`.
pub fn content_range(range: &Range<u64>, size: u64) -> String {
    match range.is_empty() {
        true => format!("bytes */{size}"),
        false => format!("bytes {}-{}/{size}", range.start, range.end - 1),
    }
}

/// An answer with a range of an object, which keeps the room of its transfer. The caller must add `Content-Length`: if a later
/// chunk cannot be read, the body ends early, and the client sees a broken connection.
///
/// # Errors
/// If the transfer gets no room, or if the first chunk cannot be read.
pub async fn download<E: From<Refusal> + From<ObjectError>>(
    requester: &Requester,
    bucket: &Bucket,
    object: &Object,
    range: Range<u64>,
) -> Result<HttpResponse, E> {
    let length = range.end - range.start;
    // Each chunk is fetched whole.
    let fetched_bytes = object.info.size.min(length.saturating_add(CHUNK_BYTES as u64));
    let transfer = requester.transfer(Some(fetched_bytes)).await?;
    let mut reader = bucket.read(object, range).await?;
    reader.set_ahead(transfer.ahead());
    let first = reader.next().await?.unwrap_or_default();
    if first.len() as u64 == length {
        return Ok(HttpResponse::new(Full::new(transfer.share.fill(first)).boxed_unsync()));
    }
    let rest = Download { reader, transfer, sent_bytes: first.len(), sent_at: Instant::now() };
    Ok(HttpResponse::new(streamed(
        stream::iter([first]).chain(stream::unfold(rest, Download::next)),
    )))
}

/// A download, and the bytes that its connection has got last.
struct Download {
    reader: Reader,
    transfer: Transfer,
    sent_bytes: usize,
    sent_at: Instant,
}

impl Download {
    async fn next(mut self) -> Option<(Bytes, Self)> {
        self.reader.set_ahead(self.transfer.pace(self.sent_bytes, self.sent_at));
        match self.reader.next().await {
            Ok(bytes) => {
                let bytes = bytes?;
                self.sent_bytes = bytes.len();
                self.sent_at = Instant::now();
                Some((bytes, self))
            }
            Err(error) => {
                tracing::warn!(target: log_target::SERVER, %error, "the download of an object is cut off");
                None
            }
        }
    }
}

/// The next bytes of an upload; `None` at its end.
pub async fn next_bytes(body: &mut Incoming) -> Result<Option<Bytes>, Refusal> {
    while let Some(frame) =
        tokio::time::timeout(SILENCE_MAX, body.frame()).await.map_err(|_| Refusal::BodyTooSlow)?
    {
        if let Ok(bytes) = frame.map_err(Refusal::BodyBroken)?.into_data() {
            return Ok(Some(bytes));
        }
    }
    Ok(None)
}

/// A time as HTTP writes it.
pub fn http_date(time: WallTime) -> String {
    httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_secs((time.0 / 1_000).min(SECONDS_MAX)))
}

fn seconds_of(date: &str) -> Option<u64> {
    Some(httpdate::parse_http_date(date).ok()?.duration_since(UNIX_EPOCH).ok()?.as_secs())
}

fn text<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}

/// All values of a header, separated by commas. Bytes that are no UTF-8 are read as Latin-1, which older clients send.
fn lossy(headers: &HeaderMap, name: &str) -> Option<String> {
    let values = Vec::from_iter(headers.get_all(name).iter().map(HeaderValue::as_bytes));
    let text = String::from_utf8(values.join(&b','))
        .unwrap_or_else(|it| it.as_bytes().iter().map(|byte| char::from(*byte)).collect());
    (!values.is_empty()).then_some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
        pairs
            .iter()
            .map(|(name, value)| (HeaderName::from_static(name), value.parse().unwrap()))
            .collect()
    }

    fn info() -> ObjectInfo {
        ObjectInfo::new(10, Etag::of(b"0123456789"), WallTime(784_111_777_500))
    }

    #[test]
    fn a_range_is_cut_to_the_object_and_a_wrong_one_is_ignored() {
        let wanted = |range| Wanted::of(&headers(&[("range", range)]), &info());
        for (range, expected) in
            [("bytes=2-4", 2..5), ("bytes=7-", 7..10), ("bytes=-3", 7..10), ("bytes=-99", 0..10)]
        {
            assert_eq!(wanted(range), Wanted::Range(expected), "{range}");
        }
        assert_eq!(wanted("bytes=9-99999999999999999999999"), Wanted::Range(9..10));
        for beyond in ["bytes=10-", "bytes=10-11", "bytes=-0", "bytes=99999999999999999999999-"] {
            assert_eq!(wanted(beyond), Wanted::Unsatisfiable, "{beyond}");
        }
        for wrong in ["bytes=4-2", "bytes=-", "bytes=1-2,4-5", "lines=1-2", "bytes=+1-2", ""] {
            assert_eq!(wanted(wrong), Wanted::Whole, "{wrong}");
        }
        let resumed = |tag: Etag| {
            Wanted::of(
                &headers(&[("range", "bytes=7-"), ("if-range", &format!("\"{tag}\""))]),
                &info(),
            )
        };
        assert_eq!(
            (resumed(info().etag), resumed(Etag::of(b"older"))),
            (Wanted::Range(7..10), Wanted::Whole)
        );
    }

    #[test]
    fn an_etag_has_priority_over_a_date() {
        let verdict = |pairs: &[(&'static str, &str)]| Verdict::of(&headers(pairs), "", &info());
        let (own, written, before) = (
            info().etag.to_string(),
            "Sun, 06 Nov 1994 08:49:37 GMT",
            "Sun, 06 Nov 1994 08:49:36 GMT",
        );
        assert_eq!(verdict(&[("if-modified-since", written)]), Verdict::NotModified);
        assert_eq!(
            verdict(&[("if-modified-since", before), ("if-unmodified-since", written)]),
            Verdict::Send
        );
        assert_eq!(verdict(&[("if-unmodified-since", before)]), Verdict::Failed);
        assert_eq!(verdict(&[("if-match", &own), ("if-unmodified-since", before)]), Verdict::Send);
        assert_eq!(
            verdict(&[("if-none-match", "\"other\""), ("if-modified-since", written)]),
            Verdict::Send
        );
        assert_eq!(verdict(&[("if-match", "\"other\""), ("if-none-match", &own)]), Verdict::Failed);
    }
}
