//! `POST .../keys/{key}/add`: adds to the number that a key holds. Only `register` tables have additions.

use bytes::Bytes;
use hyper::body::Incoming;
use hyper::{HeaderMap, Request, StatusCode};
use quoit_admin::fields;
use quoit_gateway::Requester;

use crate::changes::{self, Changed, ExactConditions};
use crate::problem::Problem;
use crate::query::Query;
use crate::response::{self, JSON, Response};
use crate::tag::{self, Preconditions, Tag};
use crate::{body, keys};

/// Answers `POST .../keys/{key}/add`: adds the number in the body to the value, and returns the sum.
pub(crate) async fn add(
    requester: &Requester,
    table: &str,
    partition: Bytes,
    request: Request<Incoming>,
) -> Result<Response, Problem> {
    let query = Query::parse(request.uri().query(), &["sort", "ttl", "timeout"])?;
    let ttl = query.ttl()?;
    check_type(request.headers())?;
    body::check_headers(request.headers())?;
    let preconditions = Preconditions::of_headers(request.headers())?;
    let conditions =
        ExactConditions::new(preconditions, changes::repeats_of_headers(request.headers())?);
    let target = requester.writable_table(table, query.timeout()?).await?;
    keys::notation(&target).check_addition()?;
    let key = keys::key(partition, &query, &target)?;
    let held = requester.read(request.into_body(), body::JSON_BYTES_MAX).await?;
    let action = changes::add_action(amount(&held.bytes)?, ttl);
    let Changed { done, .. } = conditions.change(&target, &key, action).await?;
    let Some(sum) = done.sum else {
        // An earlier attempt has added the number, and others have replaced the sum since.
        return Ok(keys::acknowledged(StatusCode::NO_CONTENT, &done.written));
    };
    let mut response = response::with_body(StatusCode::OK, JSON, sum.to_string());
    keys::put_written(response.headers_mut(), &done.written);
    tag::put_tag(response.headers_mut(), &Tag::of_single(done.written.context), "");
    Ok(response)
}

/// Accepts only JSON, also without a body. This keeps out web pages of other sites, which cannot send this type: see
/// `access`.
fn check_type(headers: &HeaderMap) -> Result<(), Problem> {
    let detail = "send Content-Type: application/json, and the number to add as the body";
    body::require_type(headers, "application/json", detail)
}

/// Reads the number to add. An empty body stands for 1.
fn amount(body: &[u8]) -> Result<i64, Problem> {
    if body.trim_ascii().is_empty() {
        return Ok(1);
    }
    serde_json::from_slice(body).ok().and_then(fields::whole_number).ok_or_else(|| {
        Problem::invalid("the body is not a whole number of 64 bits, such as 1 or -5")
    })
}

#[cfg(test)]
mod tests {
    use hyper::header::{CONTENT_TYPE, HeaderValue};

    use super::*;

    #[test]
    fn an_amount_is_a_whole_number() {
        for (body, expected) in [
            ("", 1),
            (" \n", 1),
            ("5", 5),
            ("-5\n", -5),
            ("3.0", 3),
            ("-0.0", 0),
            ("0e99", 0),
            ("1.25e2", 125),
            ("300e-2", 3),
            ("-9007199254740993.0", -9_007_199_254_740_993),
            ("1e+18", 1_000_000_000_000_000_000),
            ("9223372036854775807", i64::MAX),
            ("-9223372036854775808", i64::MIN),
        ] {
            assert_eq!(amount(body.as_bytes()), Ok(expected), "{body:?}");
        }
        for body in [
            "1.5",
            "5e-1",
            "1e19",
            "1e999999999999",
            "1.25e1",
            "9223372036854775808",
            "\"5\"",
            "five",
            "null",
            "1 2",
            "+1",
        ] {
            assert!(amount(body.as_bytes()).is_err(), "{body:?}");
        }
    }

    #[test]
    fn a_web_page_of_another_site_cannot_send_an_addition() {
        let check = |content_type: Option<&'static str>| {
            let mut headers = HeaderMap::new();
            headers.extend(content_type.map(|text| (CONTENT_TYPE, HeaderValue::from_static(text))));
            check_type(&headers).is_ok()
        };
        assert!(check(Some("application/json; charset=utf-8")));
        // These are the types that a page can send without permission, and a request without a body.
        for refused in ["text/plain", "application/x-www-form-urlencoded", "multipart/form-data"] {
            assert!(!check(Some(refused)), "{refused}");
        }
        assert!(!check(None));
    }
}
