//! `/v1/buckets/{bucket}/objects/{key}`: the objects of buckets, as streams. Listings and uploads in parts need the S3 endpoint.

use std::time::Instant;

use hyper::body::{Body as _, Incoming};
use hyper::header::{
    CONTENT_LENGTH, CONTENT_RANGE, CONTENT_SECURITY_POLICY, CONTENT_TYPE, ETAG, HeaderValue,
};
use hyper::{HeaderMap, Method, Request, StatusCode};
use quoit_client::objects::{Bucket, KEY_BYTES_MAX, ObjectError, Writer};
use quoit_gateway::objects::{
    Verdict, Wanted, attributes_of, condition_of, content_range, download, headers_of, next_bytes,
};
use quoit_gateway::{Gateway, Refusal, Requester};

use crate::problem::{Kind, Problem, WriteOutcome};
use crate::query::{Query, TIMEOUT};
use crate::response::{self, OCTETS, Response};

/// The beginning of the headers with an object's metadata.
const METADATA: &str = "quoit-meta-";

/// Answers a request whose rights are checked.
pub(crate) async fn serve(
    gateway: &Gateway,
    requester: &Requester,
    (bucket, key): (&str, &str),
    request: Request<Incoming>,
) -> Result<Response, Problem> {
    let (head, body) = request.into_parts();
    let open = async {
        Query::parse(head.uri.query(), &[])?;
        if key.len() > KEY_BYTES_MAX {
            return Err(Refusal::KeyTooLong { bytes: key.len(), bytes_max: KEY_BYTES_MAX }.into());
        }
        let table = requester.readable_table(bucket, TIMEOUT).await?.table;
        Bucket::try_from(table)
            .map(Bucket::with_exact_times)
            .map_err(|error| Problem::new(Kind::UnknownTable, error.to_string()))
    };
    let of_write = |problem: Problem| {
        if problem.is_unknown() { problem } else { problem.with_outcome(WriteOutcome::NotDone) }
    };
    match head.method {
        Method::PUT => {
            async { put(gateway, requester, (&open.await?, key), &head.headers, body).await }
                .await
                .map_err(|it| of_write(it).closing())
        }
        Method::DELETE => {
            let delete = async {
                Ok::<_, Problem>(open.await?.delete(key, &condition_of(&head.headers)).await?)
            };
            delete.await.map(|_| response::empty(StatusCode::NO_CONTENT)).map_err(of_write)
        }
        _ => get(requester, (&open.await?, key), &head.headers, head.method == Method::GET).await,
    }
}

async fn put(
    gateway: &Gateway,
    requester: &Requester,
    (bucket, key): (&Bucket, &str),
    headers: &HeaderMap,
    mut body: Incoming,
) -> Result<Response, Problem> {
    let (attributes, size) = (attributes_of(headers, METADATA), body.size_hint().exact());
    attributes.check()?;
    let mut transfer = requester.transfer(size).await?;
    let mut writer = Writer::new(bucket.upload(key, size)?, ());
    while let (since, Some(bytes)) = (Instant::now(), next_bytes(&mut body).await?) {
        writer.set_ahead(transfer.pace(bytes.len(), since));
        writer.write(bytes).await?;
    }
    let info = writer
        .finish()
        .await
        .0
        .publish(attributes, None, gateway.host().corrected_clock(), &condition_of(headers))
        .await?;
    let mut response = response::empty(StatusCode::NO_CONTENT);
    response.headers_mut().extend(headers_of(&info, METADATA).remove(ETAG).map(|tag| (ETAG, tag)));
    Ok(response)
}

async fn get(
    requester: &Requester,
    (bucket, key): (&Bucket, &str),
    asked: &HeaderMap,
    has_body: bool,
) -> Result<Response, Problem> {
    let object = bucket
        .head(key)
        .await?
        .ok_or_else(|| Problem::new(Kind::Absent, "the key has no object"))?;
    let (info, mut headers) = (&object.info, headers_of(&object.info, METADATA));
    let range_header = |range| {
        HeaderValue::try_from(content_range(range, info.size))
            .expect("it has only digits and signs")
    };
    let (status, range) = match (Verdict::of(asked, "", info), Wanted::of(asked, info)) {
        (Verdict::Failed, _) => return Err(ObjectError::ConditionFalse.into()),
        (Verdict::NotModified, _) => (StatusCode::NOT_MODIFIED, 0..info.size),
        (Verdict::Send, Wanted::Whole) => (StatusCode::OK, 0..info.size),
        (Verdict::Send, Wanted::Range(range)) => (StatusCode::PARTIAL_CONTENT, range),
        (Verdict::Send, Wanted::Unsatisfiable) => {
            let problem =
                Problem::new(Kind::BeyondEnd, format!("the object has {} bytes", info.size));
            return Err(problem.with_header(CONTENT_RANGE, range_header(&(0..0))));
        }
    };
    let length = range.end - range.start;
    headers.extend(
        (status == StatusCode::PARTIAL_CONTENT).then(|| (CONTENT_RANGE, range_header(&range))),
    );
    headers.entry(CONTENT_TYPE).or_insert(OCTETS);
    // A stored page must not run in the origin of the node's web page.
    headers.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static("sandbox"));
    let mut response = response::empty(status);
    if status != StatusCode::NOT_MODIFIED {
        headers.insert(CONTENT_LENGTH, length.into());
        if has_body {
            response = download::<Problem>(requester, bucket, &object, range.clone()).await?;
            *response.status_mut() = status;
        }
    }
    *response.headers_mut() = headers;
    Ok(response)
}

impl From<ObjectError> for Problem {
    fn from(error: ObjectError) -> Self {
        let kind = match &error {
            ObjectError::NoObject => Kind::PreconditionFailed,
            ObjectError::NoUpload => Kind::TooSlow,
            ObjectError::Contended => Kind::Overloaded,
            error => crate::failure::kind_of(error.class()),
        };
        let problem = Self::new(kind, error.to_string());
        if error.is_unknown() { problem.with_outcome(WriteOutcome::Unknown) } else { problem }
    }
}
