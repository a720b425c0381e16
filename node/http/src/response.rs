//! Builds answers: their bodies, and the media types that several routes use.

use bytes::Bytes;
use futures_util::stream::Stream;
use http_body_util::{BodyExt, Full};
use hyper::StatusCode;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use quoit_gateway::{Body, streamed};
use serde::Serialize;

pub(crate) use quoit_gateway::HttpResponse as Response;

/// Media type of a JSON document.
pub(crate) const JSON: HeaderValue = HeaderValue::from_static("application/json");
/// Media type of JSON lines: one document per line.
const JSON_LINES: HeaderValue = HeaderValue::from_static("application/x-ndjson");
/// Media type of stored values, which may be any bytes.
pub(crate) const OCTETS: HeaderValue = HeaderValue::from_static("application/octet-stream");
const TEXT: HeaderValue = HeaderValue::from_static("text/plain; charset=utf-8");

/// A body that is complete in memory.
pub(crate) fn whole(bytes: impl Into<Bytes>) -> Body {
    Full::new(bytes.into()).boxed_unsync()
}

/// An answer with a body that is complete in memory.
pub(crate) fn with_body(
    status: StatusCode,
    content_type: HeaderValue,
    body: impl Into<Bytes>,
) -> Response {
    let mut response = Response::new(whole(body));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, content_type);
    response
}

/// An answer without a body.
pub(crate) fn empty(status: StatusCode) -> Response {
    let mut response = Response::new(whole(Bytes::new()));
    *response.status_mut() = status;
    response
}

/// An answer with plain text.
pub(crate) fn text(status: StatusCode, text: impl Into<String>) -> Response {
    with_body(status, TEXT, text.into())
}

/// An answer with a JSON document.
pub(crate) fn json(status: StatusCode, document: &impl Serialize) -> Response {
    with_body(status, JSON, json_text(document))
}

/// An answer with JSON lines, which are produced while the answer is sent.
pub(crate) fn json_lines(lines: impl Stream<Item = String> + Send + 'static) -> Response {
    let mut response = Response::new(streamed(lines));
    response.headers_mut().insert(CONTENT_TYPE, JSON_LINES);
    response
}

/// The text of a JSON document.
pub(crate) fn json_text(document: &impl Serialize) -> String {
    serde_json::to_string(document).expect("documents with text keys are always JSON")
}
