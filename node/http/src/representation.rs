//! The representation of a key in the answer to a read: the value itself, or several siblings as multipart or JSON.

use aws_lc_rs::digest;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::{BufMut, Bytes, BytesMut};
use hyper::header::{CACHE_CONTROL, HeaderName, HeaderValue, VARY};
use hyper::{HeaderMap, StatusCode};
use quoit_admin::{Notation, put_bytes};
use quoit_client::{Item, Reading, Value};
use serde_json::{Map, Value as Json, json};

use crate::accept;
use crate::problem::Problem;
use crate::response::{self, JSON, OCTETS, Response};
use crate::tag::{Tag, context_text, put_context, put_tag};

/// Header with the time when the value was written, in milliseconds since 1970.
const WRITTEN: HeaderName = HeaderName::from_static("quoit-written-ms");
/// Header with the time when the value expires, in milliseconds since 1970.
const EXPIRES: HeaderName = HeaderName::from_static("quoit-expires-ms");
/// Header with the number of replicas that have answered.
const ANSWERED: HeaderName = HeaderName::from_static("quoit-answered");
/// Header that says that the key has more siblings than this answer.
const PARTIAL: HeaderName = HeaderName::from_static("quoit-partial");
/// `Cache-Control` value by which a cache must ask this server each time whether its copy is still valid.
const REVALIDATE: HeaderValue = HeaderValue::from_static("no-cache");

/// The form of an answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Form {
    /// The bytes of a single value.
    Plain,
    /// `multipart/mixed` with one part for each value.
    Multipart,
    /// One JSON document with all values.
    Json,
}

impl Form {
    /// The letter in the entity tag. The forms have different bytes, so they need different tags.
    pub(crate) fn letter(self) -> &'static str {
        match self {
            Self::Plain => "",
            Self::Multipart => "m",
            Self::Json => "j",
        }
    }

    /// The form that the request accepts. The default is the plain value, or multipart for several.
    pub(crate) fn choose(headers: &HeaderMap, reading: &Reading) -> Result<Self, Problem> {
        let first = match reading.siblings.len() {
            0 | 1 => ("application/octet-stream", Self::Plain),
            _ => ("multipart/mixed", Self::Multipart),
        };
        accept::choose(headers, &[first, ("application/json", Self::Json)])
    }
}

/// The answer in the given form. The key must have a value.
pub(crate) fn render(reading: &Reading, form: Form, notation: &Notation) -> Response {
    let several = reading.siblings.len() > 1;
    let status = if several { StatusCode::MULTIPLE_CHOICES } else { StatusCode::OK };
    let mut response = match form {
        Form::Plain => {
            let bytes = reading.single().map(|value| notation.written_value(&value.bytes));
            response::with_body(status, OCTETS, bytes.unwrap_or_default())
        }
        Form::Multipart => multipart(status, reading),
        Form::Json => {
            response::with_body(status, JSON, reading_json(reading, notation).to_string())
        }
    };
    let headers = response.headers_mut();
    if let Some(value) = reading.single() {
        put_times(headers, value);
    }
    put_validators(headers, reading, form);
    response
}

/// Adds the headers that an answer with the value and a 304 answer have in common: context, entity tag, caching.
pub(crate) fn put_validators(headers: &mut HeaderMap, reading: &Reading, form: Form) {
    put_context(headers, &reading.context);
    if reading.context.is_partial() {
        headers.insert(PARTIAL, HeaderValue::from_static("true"));
    }
    if let Some(tag) = Tag::of(reading) {
        put_tag(headers, &tag, form.letter());
    }
    headers.insert(CACHE_CONTROL, REVALIDATE);
    headers.insert(VARY, HeaderValue::from_static("accept"));
    headers.insert(ANSWERED, u16::from(reading.answered).into());
}

fn put_times(headers: &mut HeaderMap, value: &Value) {
    headers.insert(WRITTEN, value.written.wall().0.into());
    if let Some(expires) = value.expires {
        headers.insert(EXPIRES, expires.wall().0.into());
    }
}

fn multipart(status: StatusCode, reading: &Reading) -> Response {
    let boundary = boundary(reading);
    let size: usize = reading.siblings.iter().map(|value| value.bytes.len() + 256).sum();
    let mut body = BytesMut::with_capacity(size);
    for value in &reading.siblings {
        body.put_slice(
            format!("--{boundary}\r\ncontent-type: application/octet-stream\r\n").as_bytes(),
        );
        let mut headers = HeaderMap::new();
        put_times(&mut headers, value);
        for (name, value) in &headers {
            body.put_slice(name.as_str().as_bytes());
            body.put_slice(b": ");
            body.put_slice(value.as_bytes());
            body.put_slice(b"\r\n");
        }
        body.put_slice(b"\r\n");
        body.put_slice(&value.bytes);
        body.put_slice(b"\r\n");
    }
    body.put_slice(format!("--{boundary}--\r\n").as_bytes());
    let content_type = format!("multipart/mixed; boundary={boundary}");
    let content_type = HeaderValue::from_str(&content_type).expect("the boundary is a token");
    response::with_body(status, content_type, body.freeze())
}

/// The separator of the parts, which occurs in none of them. The same values always get the same separator, because
/// equal entity tags promise equal bodies.
fn boundary(reading: &Reading) -> String {
    let mut attempt = 0_u32;
    loop {
        let mut digest = digest::Context::new(&digest::SHA256);
        digest.update(&attempt.to_le_bytes());
        digest.update(reading.context.as_bytes());
        let name = format!("quoit-{}", URL_SAFE_NO_PAD.encode(&digest.finish().as_ref()[..15]));
        let within = |value: &Value| contains(&value.bytes, name.as_bytes());
        if !reading.siblings.iter().any(within) {
            return name;
        }
        attempt += 1;
    }
}

fn contains(bytes: &Bytes, part: &[u8]) -> bool {
    bytes.windows(part.len()).any(|window| window == part)
}

/// The siblings and the context of a key, as JSON.
pub(crate) fn reading_json(reading: &Reading, notation: &Notation) -> Json {
    let mut document = json!({
        "context": context_text(&reading.context),
        "siblings": notation.siblings_json(&reading.siblings),
    });
    if reading.context.is_partial() {
        document["partial"] = true.into();
    }
    document
}

/// An item of a scan, as JSON.
pub(crate) fn item_json(item: &Item, notation: &Notation) -> Json {
    let mut object = Map::new();
    put_bytes(&mut object, "sort", &notation.written_key(&item.key).sort);
    object.insert("context".into(), context_text(&item.context).into());
    object.insert("siblings".into(), notation.siblings_json(&item.siblings));
    object.into()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use http_body_util::BodyExt;
    use quoit_client::{Context, HybridTime, Level, NodeId, Service, Trail};

    use super::*;

    fn reading(values: &[&'static [u8]]) -> Reading {
        let value = |bytes: &&'static [u8]| Value {
            bytes: Bytes::from_static(bytes),
            expires: None,
            // The upper 48 bits are milliseconds.
            written: HybridTime(1_000 << 16),
        };
        Reading {
            siblings: values.iter().map(value).collect(),
            context: Context::from_bytes(vec![1, 2, 3]),
            answered: 2,
            repaired: false,
            service: Service {
                coordinator: NodeId(1),
                level: Level::Quorum,
                trail: Trail::default(),
                took: Duration::ZERO,
                stages: Vec::new(),
            },
        }
    }

    async fn body(response: Response) -> Vec<u8> {
        response.into_body().collect().await.unwrap().to_bytes().to_vec()
    }

    #[tokio::test]
    async fn a_single_value_is_the_body_of_the_answer() {
        let response = render(&reading(&[b"\0\xff"]), Form::Plain, &Notation::default());
        assert_eq!(response.status(), 200);
        let headers = response.headers();
        assert_eq!(headers["etag"], "\"1.AQID\"");
        assert_eq!(headers["quoit-context"], "AQID");
        assert_eq!(headers["quoit-written-ms"], "1000");
        assert_eq!(body(response).await, b"\0\xff");
    }

    #[tokio::test]
    async fn siblings_are_parts_with_a_boundary_that_none_of_them_contains() {
        let first = boundary(&reading(&[b"a", b"b"]));
        let hostile: &'static [u8] = format!("\r\n--{first}--").leak().as_bytes();
        let siblings = reading(&[b"a", hostile]);
        let other = boundary(&siblings);
        assert_ne!(first, other);
        let response = render(&siblings, Form::Multipart, &Notation::default());
        assert_eq!(response.status(), 300);
        assert_eq!(response.headers()["etag"], "\"2m.AQID\"");
        let text = String::from_utf8(body(response).await).unwrap();
        let parts: Vec<_> = text.split(&format!("--{other}")).collect();
        assert_eq!(parts.len(), 4, "{text}");
        assert!(parts[1].ends_with("quoit-written-ms: 1000\r\n\r\na\r\n"), "{text}");
        assert!(parts[2].ends_with(&format!("\r\n\r\n\r\n--{first}--\r\n")), "{text}");
        assert_eq!(parts[3], "--\r\n");
    }

    #[tokio::test]
    async fn siblings_can_be_a_json_document() {
        let response =
            render(&reading(&["é".as_bytes(), b"\xff"]), Form::Json, &Notation::default());
        assert_eq!(
            (response.status().as_u16(), &response.headers()["etag"]),
            (300, &HeaderValue::from_static("\"2j.AQID\""))
        );
        let document: Json = serde_json::from_slice(&body(response).await).unwrap();
        let expected = json!({"context": "AQID", "siblings": [
            {"value": "é", "written_ms": 1_000}, {"value_base64": "/w==", "written_ms": 1_000},
        ]});
        assert_eq!(document, expected);
    }
}
