//! The limits of request bodies, and the headers that describe a body.

use std::fmt::Display;
use std::time::Duration;

use hyper::HeaderMap;
use hyper::header::{ACCEPT_ENCODING, CONTENT_ENCODING, CONTENT_RANGE, CONTENT_TYPE, HeaderValue};

use crate::problem::{Kind, Problem};

/// Maximum size of a body that is one JSON value, in bytes. Valid ones are far smaller. The room lets a wrong body be
/// read, so that the answer can say what is wrong with it.
pub(crate) const JSON_BYTES_MAX: u32 = 64 << 10;
/// How long the next part of a streamed body may take to arrive.
pub(crate) const PART_TIMEOUT: Duration = Duration::from_secs(10);

/// The media type of a body, without its parameters; `None` if the header is missing.
pub(crate) fn media_type(headers: &HeaderMap) -> Option<&str> {
    let content_type = headers.get(CONTENT_TYPE)?.to_str().ok()?;
    Some(content_type.split(';').next().unwrap_or_default().trim())
}

/// Accepts only one media type. `detail` says what to send. This also keeps out web pages of other sites, which cannot
/// send JSON or JSON lines: see `access` in the gateway.
pub(crate) fn require_type(
    headers: &HeaderMap,
    wanted: &str,
    detail: impl Display,
) -> Result<(), Problem> {
    if media_type(headers).is_some_and(|given| given.eq_ignore_ascii_case(wanted)) {
        return Ok(());
    }
    Err(Problem::new(Kind::UnsupportedMediaType, detail.to_string()).closing())
}

/// Refuses a body that is encoded, or a part of a value: it would be stored as if it were the value.
pub(crate) fn check_headers(headers: &HeaderMap) -> Result<(), Problem> {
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
