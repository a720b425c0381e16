//! The workloads `s3-object` and `s3-coded`: registers whose values are objects, through the S3 endpoint.
//!
//! The bytes of an object follow from its number, so a get that returns a mixture of two objects, or a part of one, reads a number that
//! nobody has written. Some objects lie in their manifests, some have several chunks, and some are uploaded in parts. The grace period is
//! short, so the workers delete chunks during the test.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use fastrand::Rng;
use quoit_client::Client;
use quoit_client::objects::{BucketOptions, Code, Etag};

use super::Workload;
use super::allocation::Allocation;
use super::cas::{self, LastValues};
use super::encoding::name;
use super::request::{Completion, Request};
use crate::history::Value;
use crate::sdk::{Failure, Response, Sdk};

const GRACE: Duration = Duration::from_secs(20);
/// The grace period with a code. Chunks are converted only after it.
const CODED_GRACE: Duration = Duration::from_secs(5);
/// The argument of a read that finds its key in a listing.
const LIST: &str = "list";
/// What a read returns for an object that nobody has written.
const INVENTED: i64 = -1;

/// The workload's bucket, behind the endpoint.
#[derive(Debug)]
pub(crate) struct Objects {
    sdk: Sdk,
    bucket: &'static str,
    /// The number of each object that was sent, by its ETag.
    numbers: Mutex<BTreeMap<String, i64>>,
}

/// An operation of the workload `cas`. The argument of a read says how the object is read.
pub(super) fn next(allocation: &Allocation, last: &LastValues, random: &mut Rng) -> Request {
    let mut request = cas::next(allocation, last, random);
    if request.f == "read" {
        request.value = (random.u8(..3) == 0).then_some(LIST).into();
    }
    request
}

impl Objects {
    /// Creates the bucket.
    pub(crate) async fn create(
        client: &Client,
        sdk: Sdk,
        workload: Workload,
    ) -> Result<Self, String> {
        let mut options = BucketOptions::default();
        (options.grace, options.code) = match workload {
            Workload::S3Coded => (Some(CODED_GRACE), Some(Code::ALL[0])),
            _ => (Some(GRACE), None),
        };
        let bucket = workload.name();
        client.create_bucket(bucket, options).await.map_err(|error| error.to_string())?;
        Ok(Self { sdk, bucket, numbers: Mutex::default() })
    }

    pub(super) async fn perform(&self, request: &Request, moves_clocks: bool) -> Completion {
        let key = name(request.key);
        let read = match (&request.value, request.value.as_list()) {
            (Value::Int(new), _) => return self.put(&key, *new, None).await,
            (_, Some([Value::Nil, Value::Int(new)])) => {
                return self.put(&key, *new, Some(("if-none-match", "*".to_owned()))).await;
            }
            (_, Some([Value::Int(old), Value::Int(new)])) => {
                return self.put(&key, *new, Some(("if-match", etag_of(*old)))).await;
            }
            (Value::Text(_), _) => self.find_in_listing(&key).await,
            _ => self.get(&key, moves_clocks).await,
        };
        read.map_or_else(without_effect, |found| Completion::Read(found.into(), None))
    }

    /// No request is sent twice: S3 has no ids by which a node could recognise a repetition.
    async fn put(
        &self,
        key: &str,
        number: i64,
        condition: Option<(&'static str, String)>,
    ) -> Completion {
        self.numbers.lock().unwrap_or_else(PoisonError::into_inner).insert(etag_of(number), number);
        let (path, text) = (format!("/{}/{key}", self.bucket), text_of(number));
        let answer = if has_parts(number) {
            let target = match self.upload_part(&path, &text).await {
                Ok(target) => target,
                Err(failure) => return without_effect(failure),
            };
            let etag = Etag::of(text.as_bytes());
            let part = format!("<Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part>");
            let body = format!("<CompleteMultipartUpload>{part}</CompleteMultipartUpload>");
            self.sdk.send("POST", &target, condition, &body).await
        } else {
            self.sdk.send("PUT", &path, condition, &text).await
        };
        match answer.and_then(|response| expect(response, &[200, 404, 412])) {
            Ok(Response { status: 200, .. }) => Completion::Done,
            Ok(response) => Completion::Refused(reason_of(&response)),
            Err(Failure::NotDone(reason)) => Completion::Fail(reason),
            Err(Failure::Unknown(reason)) => Completion::Info(reason),
        }
    }

    /// Begins an upload with one part. Returns the target of its completion.
    async fn upload_part(&self, path: &str, text: &str) -> Result<String, Failure> {
        let begun =
            expect(self.sdk.send("POST", &format!("{path}?uploads"), None, "").await?, &[200])?;
        let target = format!("{path}?uploadId={}", element(&begun, "UploadId").unwrap_or_default());
        expect(self.sdk.send("PUT", &format!("{target}&partNumber=1"), None, text).await?, &[200])
            .map(|_| target)
    }

    async fn get(&self, key: &str, moves_clocks: bool) -> Result<Option<i64>, Failure> {
        let path = format!("/{}/{key}", self.bucket);
        let lacks_chunk = |response: &Response| {
            response.status == 500 && reason_of(response).contains("is missing")
        };
        let mut response = self.sdk.send("GET", &path, None, "").await?;
        // A leap of time can end the grace period under one reader, but not under the next.
        if lacks_chunk(&response) && !moves_clocks {
            response = self.sdk.send("GET", &path, None, "").await?;
            if lacks_chunk(&response) {
                return Ok(Some(INVENTED));
            }
        }
        if element(&response, "Code") == Some("NoSuchKey") {
            return Ok(None);
        }
        let body = expect(response, &[200])?.body;
        let number = body
            .split(|byte| *byte == b' ')
            .next()
            .and_then(|it| str::from_utf8(it).ok()?.parse().ok());
        Ok(Some(number.filter(|it| text_of(*it).as_bytes() == body).unwrap_or(INVENTED)))
    }

    async fn find_in_listing(&self, key: &str) -> Result<Option<i64>, Failure> {
        // No other key with this beginning comes before it.
        let target = format!("/{}?list-type=2&max-keys=1&prefix={key}", self.bucket);
        let listing = expect(self.sdk.send("GET", &target, None, "").await?, &[200])?;
        let etag = element(&listing, "ETag").filter(|_| element(&listing, "Key") == Some(key));
        let numbers = self.numbers.lock().unwrap_or_else(PoisonError::into_inner);
        Ok(etag.map(|etag| numbers.get(&etag.replace("&quot;", "")).copied().unwrap_or(INVENTED)))
    }
}

/// The completion after a failed request that changes no object, even if it was done.
fn without_effect((Failure::NotDone(reason) | Failure::Unknown(reason)): Failure) -> Completion {
    Completion::Fail(reason)
}

fn has_parts(number: i64) -> bool {
    number % 7 == 0
}

/// The bytes of the object with a number.
fn text_of(number: i64) -> String {
    let bytes = match number % 64 {
        0 => 1_100_000,
        1..=24 => 100,
        // Large enough for a code.
        25..=32 => 270_000,
        _ => 9_000,
    };
    let word = format!("{number} ");
    word.repeat(bytes / word.len())
}

fn etag_of(number: i64) -> String {
    let etag = Etag::of(text_of(number).as_bytes());
    if has_parts(number) { Etag::of_parts([etag]) } else { etag }.to_string()
}

/// Only after the status 500 may a request be done although it has failed.
fn expect(response: Response, statuses: &[u16]) -> Result<Response, Failure> {
    match response.status {
        status if statuses.contains(&status) => Ok(response),
        500 => Err(Failure::Unknown(reason_of(&response))),
        _ => Err(Failure::NotDone(reason_of(&response))),
    }
}

fn reason_of(response: &Response) -> String {
    ["Code", "Message"].map(|name| element(response, name).unwrap_or_default()).join(": ")
}

/// The text of the first element with a name.
fn element<'a>(response: &'a Response, name: &str) -> Option<&'a str> {
    str::from_utf8(&response.body).ok()?.split_once(&format!("<{name}>"))?.1.split('<').next()
}
