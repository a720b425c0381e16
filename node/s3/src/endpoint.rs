//! Answers a request: has its client authenticated, runs its operation, and reports it to the node's metrics and traces.

use std::hash::{BuildHasher, RandomState};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Instant, SystemTime};

use hyper::header::{
    CONNECTION, CONTENT_SECURITY_POLICY, HeaderName, HeaderValue, ORIGIN, X_CONTENT_TYPE_OPTIONS,
};
use hyper::http::request::Parts;
use hyper::{HeaderMap, Method};
use quoit_client::NodeId;
use quoit_gateway::{
    Caller, Endpoint, FinishedOperation, FinishedRequest, Gateway, Hosted, HttpRequest,
    HttpResponse, Need, SignedHead, TraceParent, TracedCall,
};

use crate::address::{Address, Query};
use crate::call::Call;
use crate::checksum::is_of_some_bytes;
use crate::error::{Code, Error, excerpt};
use crate::host::{check_path_style, resolve};
use crate::operation::Operation;
use crate::payload::Payload;
use crate::reply::{Outcome, Reply};
use crate::{buckets, cors, lifecycle, listing, multipart, objects, probe, unsupported};

/// The endpoint with S3's API. It needs a port of its own: the names of buckets would collide with other paths, and a stored page must not
/// run in the origin of the node's web page.
#[derive(Debug)]
pub struct S3 {
    domain: Option<String>,
    /// The random beginning of the ids of requests. The rest counts them.
    request_prefix: u64,
    request_count: AtomicU64,
}

/// What a request leaves behind for its answer and its span.
#[derive(Default)]
struct Progress {
    name: Option<&'static str>,
    trace: Option<TraceParent>,
    bucket: Option<String>,
    /// Headers of the answer, whatever its outcome.
    headers: Vec<(HeaderName, String)>,
}

impl S3 {
    /// The endpoint of `node`. Each bucket has a host name under `domain`, which is in lower case.
    pub fn new(node: NodeId, domain: Option<String>) -> Self {
        Self {
            domain,
            request_prefix: RandomState::new().hash_one(node),
            request_count: AtomicU64::new(0),
        }
    }

    async fn answer(
        &self,
        caller: &Caller,
        head: &Parts,
        payload: &mut Payload,
        gateway: &Gateway,
        progress: &mut Progress,
    ) -> Outcome {
        let query = Query::parse(head.uri.query().unwrap_or_default());
        let (mut hosted, is_by_existence) =
            resolve(gateway, head, self.domain.as_deref(), &query).await?;
        let mut signed = None;
        if is_by_existence && head.method != Method::OPTIONS {
            let result = signed.insert(gateway.authenticate_head(caller, head, &hosted).await);
            // A bucket that the client may not read must seem absent.
            if let (Ok(SignedHead { requester, .. }), Hosted::Bucket(name)) = (result, &hosted)
                && !requester.has_right(Need::Read(name))
            {
                hosted = Hosted::Elsewhere;
            }
        }
        let address = Address::of(head.uri.path(), &hosted)?;
        if head.method == Method::OPTIONS {
            progress.name = Some("Preflight");
            return cors::preflight(gateway, &address.bucket, &head.headers).await;
        }
        progress.headers = cors::headers_of_answer(gateway, &address.bucket, head).await;
        let headers = with_parameters(&head.headers, &query);
        let is_copy = headers.as_ref().is_ok_and(|it| it.contains_key(objects::COPY_SOURCE));
        let operation = Operation::find(&head.method, &address, &query, is_copy);
        progress.name = operation.as_ref().ok().map(|it| it.name());
        // A form has its signature in the body, so it would be refused as unsigned.
        if operation.is_err() {
            unsupported::check_form(head)?;
        }

        let SignedHead { requester, chunks } = match signed {
            Some(signed) => signed?,
            None => gateway.authenticate_head(caller, head, &hosted).await?,
        };
        if chunks.is_none() {
            // A browser shows its certificate also for the pages of other sites.
            if head.headers.contains_key(ORIGIN) && progress.headers.is_empty() {
                return Err(Code::AccessDenied
                    .with("No CORS rule of the bucket allows this request of a web page."));
            }
            // Any signature is accepted, so the script of a stored page could read all buckets.
            progress.headers.push((CONTENT_SECURITY_POLICY, "sandbox".to_owned()));
        }
        payload.signatures = chunks;
        requester.admit()?;
        if hosted == Hosted::Elsewhere {
            check_path_style(gateway, &requester, head, &address, &query).await?;
        }
        let (operation, headers) = (operation?, headers?);
        unsupported::check(&headers, &query)?;
        unsupported::check_conditions(operation, head, &headers)?;
        progress.trace = gateway.trace_parent(&headers);
        let requester = match progress.trace {
            Some(parent) => requester.traced(parent.trace),
            None => requester,
        };
        let call = Call {
            gateway,
            requester,
            head,
            is_encrypted: caller.is_encrypted(),
            headers: &headers,
            address: &address,
            query: &query,
            bucket: OnceLock::new(),
        };
        let outcome = run(operation, &call, payload).await;
        progress.bucket = call.bucket.get().map(|it| it.name().to_owned());
        outcome
    }
}

async fn run(operation: Operation, call: &Call<'_>, payload: &mut Payload) -> Outcome {
    let absent = |code| buckets::absent(call, code);
    match operation {
        Operation::ListBuckets => buckets::list(call).await,
        Operation::CreateBucket => buckets::create(call, payload).await,
        Operation::DeleteBucket => buckets::delete(call).await,
        Operation::HeadBucket => buckets::head(call).await,
        Operation::GetBucketLocation => buckets::empty_document(call, "LocationConstraint").await,
        Operation::GetBucketVersioning => {
            buckets::empty_document(call, "VersioningConfiguration").await
        }
        Operation::GetBucketAcl | Operation::GetObjectAcl => buckets::acl(call).await,
        Operation::PutBucketAcl | Operation::PutObjectAcl => buckets::keep_private(call).await,
        Operation::GetBucketTagging | Operation::GetObjectTagging => buckets::tags(call).await,
        Operation::GetBucketPolicy | Operation::GetBucketPolicyStatus => {
            absent(Code::NoSuchBucketPolicy).await
        }
        Operation::GetObjectLockConfiguration => {
            absent(Code::ObjectLockConfigurationNotFoundError).await
        }
        Operation::GetBucketEncryption => {
            absent(Code::ServerSideEncryptionConfigurationNotFoundError).await
        }
        Operation::GetBucketWebsite => absent(Code::NoSuchWebsiteConfiguration).await,
        Operation::GetBucketReplication => {
            absent(Code::ReplicationConfigurationNotFoundError).await
        }
        Operation::GetPublicAccessBlock => absent(Code::NoSuchPublicAccessBlockConfiguration).await,
        Operation::GetBucketOwnershipControls => absent(Code::OwnershipControlsNotFoundError).await,
        Operation::GetBucketCors => {
            buckets::setting(call, cors::SETTING, Code::NoSuchCORSConfiguration).await
        }
        Operation::PutBucketCors => cors::put(call, payload).await,
        Operation::DeleteBucketCors => buckets::delete_setting(call, cors::SETTING).await,
        Operation::GetBucketLifecycleConfiguration => {
            buckets::setting(call, lifecycle::SETTING, Code::NoSuchLifecycleConfiguration).await
        }
        Operation::PutBucketLifecycleConfiguration => lifecycle::put(call, payload).await,
        Operation::DeleteBucketLifecycle => buckets::delete_setting(call, lifecycle::SETTING).await,
        Operation::ListObjects => listing::objects(call).await,
        Operation::ListObjectsV2 => listing::objects_v2(call).await,
        Operation::ListObjectVersions => listing::versions(call).await,
        Operation::ListMultipartUploads => listing::uploads(call).await,
        Operation::GetObject => objects::get(call, true).await,
        Operation::HeadObject => objects::get(call, false).await,
        Operation::GetObjectAttributes => objects::attributes(call).await,
        Operation::PutObject => objects::put(call, payload).await,
        Operation::CopyObject => objects::copy(call).await,
        Operation::DeleteObject => objects::delete(call).await,
        Operation::DeleteObjects => objects::delete_many(call, payload).await,
        Operation::CreateMultipartUpload => multipart::create(call).await,
        Operation::UploadPart => multipart::upload_part(call, payload).await,
        Operation::UploadPartCopy => multipart::copy_part(call).await,
        Operation::CompleteMultipartUpload => multipart::complete(call, payload).await,
        Operation::AbortMultipartUpload => multipart::abort(call).await,
        Operation::ListParts => multipart::list_parts(call).await,
    }
}

/// The headers of a request, and those that a presigned URL has as parameters.
fn with_parameters(headers: &HeaderMap, query: &Query) -> Result<HeaderMap, Error> {
    let mut headers = headers.clone();
    let is_header = |name: &str, value: &str| {
        if name.starts_with("x-amz-checksum-") {
            // An SDK that does not know the body puts the checksum of an empty one into a presigned URL.
            return is_of_some_bytes(name, value);
        }
        name.starts_with("x-amz-") || matches!(name, "content-type" | "content-md5")
    };
    for (name, value) in query.all().filter(|(name, value)| is_header(name, value)) {
        let wrong = || {
            Code::InvalidArgument
                .with(format!("The parameter {} cannot stand for a header.", excerpt(name)))
        };
        let value = HeaderValue::from_bytes(value.as_bytes()).map_err(|_| wrong())?;
        headers.try_entry(name).map_err(|_| wrong())?.or_try_insert(value).map_err(|_| wrong())?;
    }
    Ok(headers)
}

impl Endpoint for S3 {
    async fn serve(
        &self,
        caller: &Caller,
        request: HttpRequest,
        gateway: &Gateway,
    ) -> HttpResponse {
        if probe::is_probe(&request) {
            return probe::answer(gateway);
        }
        let (began, (head, body), mut progress) =
            (Instant::now(), request.into_parts(), Progress::default());
        let mut payload = Payload::new(&head.headers, body);
        let outcome = self.answer(caller, &head, &mut payload, gateway, &mut progress).await;

        let request_id = format!(
            "{:016X}{:X}",
            self.request_prefix,
            self.request_count.fetch_add(1, Ordering::Relaxed)
        );
        let (took, name, failure) = (
            began.elapsed(),
            progress.name.unwrap_or("Unknown"),
            outcome.as_ref().err().map(|it| it.code),
        );
        gateway.host().count_operation(&FinishedOperation {
            api: "s3",
            name,
            outcome: failure.map_or("done", Code::outcome),
            took,
        });
        let Reply(response) = outcome
            .unwrap_or_else(|error| Reply::of_error(&error, &request_id))
            .header("x-amz-request-id", &request_id)
            .header(X_CONTENT_TYPE_OPTIONS, "nosniff")
            .headers(progress.headers)
            .headers(payload.is_withheld().then_some((CONNECTION, "close")));
        if let Some(TraceParent { trace, span }) = progress.trace {
            gateway.host().report(FinishedRequest {
                trace,
                parent: span,
                method: head.method.to_string(),
                route: "/{bucket}/{key}",
                call: Some(TracedCall {
                    service: "S3",
                    operation: name,
                    request_id,
                    error: failure.map(Code::outcome),
                }),
                table: progress.bucket,
                status: response.status().as_u16(),
                began: SystemTime::now() - took,
                took,
            });
        }
        response
    }
}
