//! A bucket of Amazon S3, or of a server with the same API.

use std::error::Error;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::StreamExt;
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey, Checksum};
use object_store::client::HttpError;
use object_store::multipart::MultipartStore;
use object_store::path::Path;
use object_store::{
    Certificate, ClientOptions, MultipartId, ObjectStore, ObjectStoreExt, PutPayload, RetryConfig,
};
use quoit_ring::backup::Destination;
use tokio::runtime::Runtime;

use super::{Bucket, Entries, Source};
use crate::error::BackupError;
use crate::sealing::Sink;
use crate::settings::{Connection, Credentials};

/// Size of the parts of a multipart upload, in bytes, and so the memory that an upload needs. S3 allows 10,000 parts.
const PART_BYTES: usize = 8 << 20;
/// How long the server may be silent. A whole object may take any time.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// How long an idle connection is kept. Servers close theirs after about 20 s.
const IDLE_MAX: Duration = Duration::from_secs(15);
/// Limits for the repetitions of one request. They are low, because a node repeats the whole step anyway, restores and
/// verifications have a patience of their own, and an operator should soon see the cause.
const RETRIES_MAX: usize = 5;
const RETRY_TIME_MAX: Duration = Duration::from_secs(20);
/// Maximum length of a text from the server in an error, in characters.
const QUOTE_CHARACTERS_MAX: usize = 64;
/// The codes with which a server may refuse a header that it does not know.
const UNKNOWN_HEADER_CODES: [&str; 3] = ["NotImplemented", "InvalidArgument", "InvalidRequest"];

/// The connections to a bucket. They have a runtime of their own, which runs only on the threads that call.
pub(crate) struct S3Bucket {
    store: AmazonS3,
    /// The same bucket, for uploads with a checksum header. A bucket with Object Lock needs the header, and not every server knows it.
    with_checksums: AmazonS3,
    /// Whether the server has refused this header.
    refuses_checksums: AtomicBool,
    runtime: Runtime,
    prefix: String,
    /// The destination and its server, for errors.
    place: String,
}

impl S3Bucket {
    /// Sends no request yet.
    pub(crate) fn new(
        destination: &Destination,
        connection: &Connection,
    ) -> Result<Self, BackupError> {
        let place = match &connection.endpoint {
            Some(endpoint) => format!("{destination} at {endpoint}"),
            None => format!("{destination} in {}", connection.region),
        };
        let unusable = |error: &dyn Error| {
            BackupError::Settings(format!("no client for {place} can be made: {}", cause(error)))
        };
        let builder = builder(connection)?.with_bucket_name(destination.bucket());
        let store = builder.clone().build().map_err(|error| unusable(&error))?;
        let builder = builder.with_credentials(store.credentials().clone());
        let with_checksums = builder.with_checksum_algorithm(Checksum::SHA256).build();
        let with_checksums = with_checksums.map_err(|error| unusable(&error))?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| unusable(&error))?;
        Ok(Self {
            store,
            with_checksums,
            refuses_checksums: AtomicBool::new(false),
            runtime,
            prefix: destination.prefix().to_owned(),
            place,
        })
    }

    fn location(&self, path: &str) -> Path {
        Path::from(format!("{}/{path}", self.prefix))
    }

    fn run<T>(
        &self,
        path: &str,
        request: impl Future<Output = object_store::Result<T>>,
    ) -> Result<T, BackupError> {
        self.runtime.block_on(request).map_err(|error| explain(&error, &self.place, path))
    }

    /// Like [`Self::run`], for a request with a body. S3 answers `400 RequestTimeout` if the body stalls, and the library repeats no
    /// request with this status.
    fn send<T>(
        &self,
        path: &str,
        request: impl AsyncFn() -> object_store::Result<T>,
    ) -> Result<T, BackupError> {
        for _ in 0..RETRIES_MAX {
            match self.run(path, request()) {
                Err(error) if is_answer(&error, &["RequestTimeout"]) => {}
                result => return result,
            }
        }
        self.run(path, request())
    }

    /// Uploads an object that begins with `first`.
    fn put_object(
        &self,
        store: &AmazonS3,
        path: &str,
        first: &mut Option<PutPayload>,
        parts: &mut Parts<'_>,
    ) -> Result<(), BackupError> {
        let location = self.location(path);
        if let Some(whole) = first.as_ref().filter(|it| it.content_length() < PART_BYTES) {
            return self.send(path, async || store.put(&location, whole.clone()).await).map(drop);
        }
        let id = self.run(path, store.create_multipart(&location))?;
        let uploaded = self.put_parts(store, path, &id, first, parts);
        if uploaded.is_err() {
            // If this fails too, the parts stay until a lifecycle rule of the bucket removes them.
            let _ = self.run(path, store.abort_multipart(&location, &id));
        }
        uploaded
    }

    /// Uploads all parts. Clears `first` once the server has it.
    fn put_parts(
        &self,
        store: &AmazonS3,
        path: &str,
        id: &MultipartId,
        first: &mut Option<PutPayload>,
        parts: &mut Parts<'_>,
    ) -> Result<(), BackupError> {
        let location = self.location(path);
        let mut done = Vec::new();
        loop {
            let part = first.clone().map_or_else(|| parts.cut().map(PutPayload::from), Ok)?;
            if part.content_length() == 0 {
                return self.run(path, store.complete_multipart(&location, id, done)).map(drop);
            }
            let index = done.len();
            done.push(
                self.send(path, async || store.put_part(&location, id, index, part.clone()).await)?,
            );
            *first = None;
        }
    }
}

impl Bucket for S3Bucket {
    fn list(&self, folder: &str) -> Result<Entries, BackupError> {
        let listed =
            self.run(folder, self.store.list_with_delimiter(Some(&self.location(folder))))?;
        let name = |path: &Path| path.filename().map(str::to_owned);
        let objects = listed.objects.iter().filter_map(|it| Some((name(&it.location)?, it.size)));
        let folders = listed.common_prefixes.iter().filter_map(name);
        Ok(Entries { objects: objects.collect(), folders: folders.collect() })
    }

    fn get(&self, path: &str, sink: Sink<'_>) -> Result<(), BackupError> {
        let mut pieces = self.run(path, self.store.get(&self.location(path)))?.into_stream();
        while let Some(piece) = self.run(path, async { pieces.next().await.transpose() })? {
            sink(&piece)?;
        }
        Ok(())
    }

    fn put(&self, path: &str, source: Source<'_>) -> Result<(), BackupError> {
        let mut parts = Parts::new(source);
        let mut first = Some(parts.cut()?.into());
        if !self.refuses_checksums.load(Ordering::Relaxed) {
            match self.put_object(&self.with_checksums, path, &mut first, &mut parts) {
                Err(error) if first.is_some() && is_answer(&error, &UNKNOWN_HEADER_CODES) => {}
                result => return result,
            }
        }
        let uploaded = self.put_object(&self.store, path, &mut first, &mut parts);
        self.refuses_checksums.store(uploaded.is_ok(), Ordering::Relaxed);
        uploaded
    }

    fn delete(&self, path: &str) -> Result<(), BackupError> {
        match self.run(path, self.store.delete(&self.location(path))) {
            Err(BackupError::Missing(_)) => Ok(()),
            result => result,
        }
    }
}

/// The library asks the cloud's metadata address whenever it has no credentials. So it always gets some, unless the operator
/// has chosen [`Credentials::Cloud`].
fn builder(connection: &Connection) -> Result<AmazonS3Builder, BackupError> {
    let mut builder = match &connection.credentials {
        Credentials::Cloud => AmazonS3Builder::from_env(),
        Credentials::Static { id, secret, token } => {
            let builder =
                AmazonS3Builder::new().with_access_key_id(id).with_secret_access_key(secret);
            token.iter().fold(builder, AmazonS3Builder::with_token)
        }
    };
    let mut options = ClientOptions::new()
        .with_timeout_disabled()
        .with_read_timeout(SILENCE_MAX)
        .with_pool_idle_timeout(IDLE_MAX);
    if let Some(endpoint) = &connection.endpoint {
        builder = builder.with_config(AmazonS3ConfigKey::S3Endpoint, endpoint.to_string());
        let is_plain = !endpoint.has_tls();
        // Without TLS the system's certificates are not needed, and a host may have none.
        let needs_none = is_plain && connection.credentials != Credentials::Cloud;
        options = options.with_allow_http(is_plain).with_no_system_certificates(needs_none);
    }
    if let Some(pem) = &connection.authority_pem {
        let found = Certificate::from_pem_bundle(pem).ok().filter(|found| !found.is_empty());
        let wrong = "the file of [backup] authority has no certificate in PEM";
        let found = found.ok_or_else(|| BackupError::Settings(wrong.to_owned()))?;
        options = found.into_iter().fold(options, ClientOptions::with_root_certificate);
    }
    let retry = RetryConfig {
        max_retries: RETRIES_MAX,
        retry_timeout: RETRY_TIME_MAX,
        ..RetryConfig::default()
    };
    // Not every server has the request that deletes many objects.
    let builder = builder.with_region(&connection.region).with_disable_bulk_delete(true);
    Ok(builder.with_client_options(options).with_retry(retry))
}

/// Cuts a source into parts of exactly [`PART_BYTES`]. Some servers allow another length only for the last part.
struct Parts<'a> {
    /// `None` after its end.
    source: Option<Source<'a>>,
    /// What is left of the last piece.
    rest: Vec<u8>,
}

impl<'a> Parts<'a> {
    fn new(source: Source<'a>) -> Self {
        Self { source: Some(source), rest: Vec::new() }
    }

    /// The next part; empty after the last one.
    fn cut(&mut self) -> Result<Vec<u8>, BackupError> {
        let mut part = std::mem::take(&mut self.rest);
        while part.len() < PART_BYTES
            && let Some(source) = &mut self.source
        {
            let Some(piece) = source()? else {
                self.source = None;
                break;
            };
            // Doubling would take twice the memory for the last piece.
            if part.len() + piece.len() > PART_BYTES {
                part.reserve_exact(piece.len());
            }
            part.extend_from_slice(&piece);
        }
        self.rest = part.split_off(part.len().min(PART_BYTES));
        Ok(part)
    }
}

/// Translates an error of the library. Its text is never passed on: it has the server's answer, in which S3 repeats the
/// access key and the session token.
fn explain(error: &object_store::Error, place: &str, path: &str) -> BackupError {
    let place = place.to_owned();
    let mut sources = std::iter::successors(Some(error as &dyn Error), |error| (*error).source());
    if let Some(failure) = sources.find(|error| error.is::<HttpError>()) {
        return BackupError::Unavailable { place, reason: cause(failure) };
    }
    // The library has the status and the code of most failures only in the text.
    let text = quoit_ring::with_sources(error);
    let between = |start: &str, end: char| {
        let found = text.split_once(start)?.1.split(end).next()?;
        let plain = found.chars().filter(|c| c.is_ascii_alphanumeric() || *c == ' ');
        Some(plain.take(QUOTE_CHARACTERS_MAX).collect::<String>())
    };
    let (status, code) = (between("status code: ", ':'), between("<Code>", '<'));
    let answer = status.iter().chain(&code).cloned().collect::<Vec<_>>().join(", ");
    match (status.as_deref().and_then(|status| status.get(..3)), code.as_deref()) {
        (_, Some("NoSuchBucket")) => BackupError::NoBucket(place),
        (Some("401" | "403"), _)
        | (_, Some("ExpiredToken" | "InvalidToken" | "AuthorizationHeaderMalformed")) => {
            BackupError::Denied { place, answer }
        }
        (_, None | Some("NoSuchKey")) if matches!(error, object_store::Error::NotFound { .. }) => {
            BackupError::Missing(path.to_owned())
        }
        (None, None) if text.contains("redirect") => BackupError::Settings(format!(
            "{place} redirects the request: set [backup] region to the region of the bucket"
        )),
        (None, None) => {
            let reason = "the answer is not that of an S3 server: check the endpoint".to_owned();
            BackupError::Unavailable { place, reason }
        }
        _ => BackupError::Unavailable { place, reason: format!("the answer is {answer}") },
    }
}

/// Whether an error of [`explain`] is an answer with one of these codes.
fn is_answer(error: &BackupError, codes: &[&str]) -> bool {
    matches!(error, BackupError::Unavailable { reason, .. } if codes.iter().any(|code| reason.ends_with(code)))
}

/// The innermost cause of an error, such as `Connection refused`.
fn cause(error: &dyn Error) -> String {
    error.source().map_or_else(|| error.to_string(), cause)
}

#[cfg(test)]
mod upload_tests;

#[cfg(test)]
mod tests {
    use super::*;

    fn explained(status: &str, code: &str) -> String {
        let text = format!(
            "Error performing GET http://127.0.0.1/b in 1ms - Server returned non-2xx status code: {status}: \
             <Error><Code>{code}</Code><CanonicalRequest>x-amz-security-token:SECRET</CanonicalRequest></Error>"
        );
        let error = object_store::Error::Generic { store: "S3", source: text.into() };
        quoit_ring::with_sources(&explain(&error, "s3://b", "p"))
    }

    #[test]
    fn all_parts_but_the_last_have_the_same_length() {
        for pieces in
            [&[40, PART_BYTES, PART_BYTES][..], &[PART_BYTES - 1, 1], &[2 * PART_BYTES + 1]]
        {
            let pieces: Vec<Vec<u8>> =
                pieces.iter().zip(1..).map(|(n, byte)| vec![byte; *n]).collect();
            let (whole, mut pieces) = (pieces.concat(), pieces.into_iter());
            let mut source = || Ok(pieces.next());
            let mut parts = Parts::new(&mut source);
            for expected in whole.chunks(PART_BYTES).chain([&[][..]]) {
                let part = parts.cut().expect("no faults");
                assert!(part == expected, "{} bytes instead of {}", part.len(), expected.len());
            }
        }
    }

    #[test]
    fn errors_name_the_cause_and_leave_out_the_rest_of_the_answer() {
        for (status, code, expected) in [
            ("403 Forbidden", "SignatureDoesNotMatch", "credentials (403 Forbidden, SignatureD"),
            ("400 Bad Request", "ExpiredToken", "refuses the credentials"),
            ("404 Not Found", "NoSuchBucket", "the bucket of s3://b does not exist"),
            ("503 Service Unavailable", "SlowDown", "is 503 Service Unavailable, SlowDown"),
        ] {
            let text = explained(status, code);
            assert!(text.contains(expected) && !text.contains("SECRET"), "{text}");
        }
    }
}
