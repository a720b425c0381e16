//! Sends signed calls to the endpoints of a benchmark. Each call in flight has a connection of its own, which stays open for
//! later calls. New connections go to the endpoints in turn.

use std::collections::VecDeque;
use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard, Once};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::header::{CONTENT_TYPE, HOST, HeaderName, HeaderValue};
use hyper::{HeaderMap, Method, Request, StatusCode};
use quoit_cli::{CommandError, note};
use quoit_signature::{Credentials, Signer, Timestamp};

use super::call::{Call, CallError};
use super::connection::{Address, Sender};
use crate::measured::OperationResult;

/// Default of `--timeout-ms`.
const TIMEOUT_MS_DEFAULT: u64 = 5_000;
/// Maximum size of an answer, in bytes. A page has 1 MB, and more as JSON.
const ANSWER_BYTES_MAX: usize = 16 << 20;
/// The access key if the environment has none. Quoit takes this id for a caller without a token.
const DUMMY_KEY: &str = "local";
/// Room for the headers of a request.
const HEADERS: usize = 8;

/// The endpoints, and the connections to them that no call uses.
pub(crate) struct Endpoints {
    addresses: Vec<Address>,
    signer: Signer,
    timeout: Duration,
    idle: Mutex<VecDeque<Connection>>,
    /// Number of connections that were opened.
    opened: AtomicUsize,
    /// The first half of the ids of calls. It is not drawn from the seed: a server makes a call with a known id only once.
    id_prefix: u64,
    /// Number of calls, which is the second half of their ids.
    calls: AtomicU64,
    first_error: Once,
}

struct Connection {
    sender: Sender,
    /// Index of the address.
    address: usize,
    signer: Signer,
}

impl Endpoints {
    /// Reads the URLs, of which there is at least one, and AWS's environment variables. Connects to nothing yet.
    pub(crate) fn new(urls: &[String], timeout_ms: Option<u64>) -> Result<Self, CommandError> {
        let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
        let bundle = variable("AWS_CA_BUNDLE");
        Ok(Self {
            addresses: urls
                .iter()
                .map(|url| Address::parse(url, bundle.as_deref()))
                .collect::<Result<_, _>>()?,
            signer: signer(variable)?,
            timeout: Duration::from_millis(timeout_ms.unwrap_or(TIMEOUT_MS_DEFAULT)),
            idle: Mutex::default(),
            opened: AtomicUsize::new(0),
            id_prefix: RandomState::new().hash_one(std::process::id()),
            calls: AtomicU64::new(0),
            first_error: Once::new(),
        })
    }

    pub(super) fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Replaces the idle connections by `count` new ones, evenly spread over the endpoints.
    pub(super) async fn connect(&self, count: usize) -> Result<(), CallError> {
        self.idle().clear();
        for _ in 0..count {
            let connection = self.open().await?;
            self.idle().push_back(connection);
        }
        Ok(())
    }

    /// Makes a call, and returns the body of its answer.
    pub(super) async fn call(&self, call: Call, body: String) -> Result<Bytes, CallError> {
        let mut connection = self.take().await?;
        let request = self.request(&mut connection, call, body);
        let exchange = async {
            let (head, body) = connection.sender.send_request(request).await?.into_parts();
            let body = Limited::new(body, ANSWER_BYTES_MAX).collect().await?;
            Ok::<_, Box<dyn std::error::Error + Send + Sync>>((head.status, body.to_bytes()))
        };
        let answered = tokio::time::timeout(self.timeout, exchange).await;
        let url = &self.addresses[connection.address].url;
        let (status, answer) = answered
            .map_err(|_| {
                call.unanswered(
                    "timeout",
                    format!("{url} has not answered within {:?}", self.timeout),
                )
            })?
            .map_err(|error| {
                call.unanswered(
                    "connection lost",
                    format!("the connection to {url} broke: {error}"),
                )
            })?;
        self.idle().push_back(connection);
        if status == StatusCode::OK { Ok(answer) } else { Err(call.refused(status, &answer)) }
    }

    /// The result under which an error is counted. The results have only its name, so the first error is shown in full.
    pub(super) fn count(&self, error: &CallError) -> OperationResult {
        self.first_error.call_once(|| note(&format!("the first error: {}", error.text)));
        match error.is_unknown {
            true => OperationResult::Unknown(error.reason),
            false => OperationResult::Failed(error.reason),
        }
    }

    /// An idle connection that the server has not closed, or else a new one.
    async fn take(&self) -> Result<Connection, CallError> {
        loop {
            let Some(mut connection) = self.idle().pop_front() else { break };
            if connection.sender.ready().await.is_ok() {
                return Ok(connection);
            }
        }
        // The future of a handshake is large, and would be copied with each call.
        Box::pin(self.open()).await
    }

    async fn open(&self) -> Result<Connection, CallError> {
        let at = self.opened.fetch_add(1, Ordering::Relaxed) % self.addresses.len();
        let address = &self.addresses[at];
        let reason = match tokio::time::timeout(self.timeout, address.connect()).await {
            Ok(Ok(sender)) => {
                return Ok(Connection { sender, address: at, signer: self.signer.clone() });
            }
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("no connection within {:?}", self.timeout),
        };
        Err(CallError::not_done(
            "unreachable",
            format!("{} (--endpoint) cannot be reached: {reason}", address.url),
        ))
    }

    fn request(
        &self,
        connection: &mut Connection,
        call: Call,
        body: String,
    ) -> Request<Full<Bytes>> {
        let address = &self.addresses[connection.address];
        let (mut head, ()) = Request::new(()).into_parts();
        (head.method, head.uri, head.headers) =
            (Method::POST, address.path.clone(), HeaderMap::with_capacity(HEADERS));
        head.headers.insert(HOST, address.authority.clone());
        head.headers
            .insert(CONTENT_TYPE, const { HeaderValue::from_static("application/x-amz-json-1.0") });
        head.headers.insert(
            const { HeaderName::from_static("x-amz-target") },
            HeaderValue::from_static(call.target()),
        );
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        connection.signer.sign(
            &mut head,
            body.as_bytes(),
            Timestamp::of_unix_ms(since.as_secs() * 1_000),
        );
        // SDKs send these two headers, and a server that makes each call once has work with them.
        let id =
            format!("{:016x}{:016x}", self.id_prefix, self.calls.fetch_add(1, Ordering::Relaxed));
        let id = HeaderValue::try_from(id).expect("a header may have digits");
        head.headers.insert(const { HeaderName::from_static("amz-sdk-invocation-id") }, id);
        head.headers.insert(
            const { HeaderName::from_static("amz-sdk-request") },
            const { HeaderValue::from_static("attempt=1") },
        );
        Request::from_parts(head, Full::new(body.into()))
    }

    fn idle(&self) -> MutexGuard<'_, VecDeque<Connection>> {
        self.idle.lock().expect("nobody panics while holding the idle connections")
    }
}

/// The signer that the environment variables describe.
fn signer(variable: impl Fn(&str) -> Option<String>) -> Result<Signer, CommandError> {
    let bad = |text: &str| CommandError::BadInput(text.to_owned());
    let credentials = match (variable("AWS_ACCESS_KEY_ID"), variable("AWS_SECRET_ACCESS_KEY")) {
        (Some(id), Some(secret)) => {
            Credentials { id, secret, session_token: variable("AWS_SESSION_TOKEN") }
        }
        (None, None) => {
            Credentials { id: DUMMY_KEY.into(), secret: DUMMY_KEY.into(), session_token: None }
        }
        _ => return Err(bad("set both AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or neither")),
    };
    let region = variable("AWS_REGION").or_else(|| variable("AWS_DEFAULT_REGION"));
    Signer::new(credentials, region.as_deref().unwrap_or("us-east-1"), "dynamodb").map_err(|_| {
        bad("AWS_ACCESS_KEY_ID, AWS_SESSION_TOKEN or the region has a control character: remove it")
    })
}
