//! A small client of the DynamoDB endpoint, which repeats calls as AWS's SDKs do: after throttling, a status of 5xx, a
//! timeout or a lost connection. All attempts of a call have one `amz-sdk-invocation-id`, and `amz-sdk-request` numbers
//! them. An attempt goes to the node of the previous attempt or to another node, as behind a load balancer.
//!
//! Faults alone would rarely hit a call between its effect and its answer. So the client also spoils some attempts on
//! purpose ([`Mishap`]). It holds up others as a paused node or proxy would, and delivers them seconds after the call was answered.
//!
//! Requests to the S3 endpoint are sent once ([`Sdk::send`]), and are spoiled in the same ways.

mod answer;
mod connection;
mod counts;
pub(crate) mod doubts;
#[cfg(test)]
mod tests;

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use fastrand::Rng;
use quoit_signature::{Signer, Timestamp};
use rustls::ClientConfig;
use serde_json::Value as Json;
use tokio::time::{sleep, timeout};

use self::answer::Answer;
pub(crate) use self::connection::Response;
use self::connection::{Connection, Mishap};
pub(crate) use self::counts::Counts;
use crate::cluster::{Api, Endpoint};

/// The choices for the maximum number of attempts of a call.
const ATTEMPTS_MAX: [u32; 4] = [1, 3, 5, 5];
/// Timeout of connecting, and of waiting for an answer. It is shorter than a node's deadline, so the node may still work
/// on an attempt when the next one arrives.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum pause before the second attempt, in milliseconds. It doubles with each further attempt.
const BACK_OFF_MS: u64 = 25;
/// Percentage of the attempts that are held up, and for how long at most, in milliseconds.
const LATE_PERCENT: u8 = 5;
const LATE_MS_MAX: u64 = 8_000;

/// How a call has ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The call is done. Contains the body of the answer.
    Done(Json),
    /// The call's condition was false, so no attempt may have an effect. Contains the body of the answer.
    ConditionFalse(Json),
    /// Every attempt was refused or not sent, so no attempt may have an effect. Contains the last reason.
    Refused(String),
    /// An attempt may have an effect. A refusal of a later attempt does not change that, because the earlier one may still
    /// wait at another node.
    Unknown(String),
}

/// Why a single request has got no answer.
#[derive(Debug)]
pub(crate) enum Failure {
    NotDone(String),
    Unknown(String),
}

/// The client. All processes of a test share it, with its idle connections.
#[derive(Debug)]
pub(crate) struct Sdk {
    addresses: Vec<SocketAddr>,
    tls: Arc<ClientConfig>,
    /// Without invocation ids, the endpoint takes each attempt for a new call.
    sends_ids: bool,
    /// Whether attempts are held up.
    pub(crate) sends_late: bool,
    client: String,
    shared: Mutex<Shared>,
}

#[derive(Debug)]
struct Shared {
    random: Rng,
    signer: Signer,
    /// The idle connections to each host.
    idle: Vec<Vec<Connection>>,
    counts: Counts,
}

/// A call, and the attempt that it has reached.
#[derive(Debug)]
struct Call<'a> {
    operation: &'a str,
    body: String,
    id: u128,
    attempt: u32,
    attempts_max: u32,
    /// Index of the host that gets the attempt.
    host: usize,
    /// The time of a node that has refused the client's own time in a signature.
    node_time: Option<Timestamp>,
}

impl Sdk {
    pub(crate) fn new(endpoint: Endpoint, sends_ids: bool, seed: u64) -> Self {
        let Endpoint { api, addresses, tls, credentials } = endpoint;
        let client = credentials.id.clone();
        let signer =
            Signer::new(credentials, "local", if api == Api::S3 { "s3" } else { "dynamodb" })
                .expect("the suite's name for its client has no control character");
        let idle = addresses.iter().map(|_| Vec::new()).collect();
        let (random, counts) = (Rng::with_seed(seed), Counts::default());
        let shared = Mutex::new(Shared { random, signer, idle, counts });
        Self { addresses, tls, sends_ids, sends_late: false, client, shared }
    }

    /// Makes a call of an operation, such as `GetItem`.
    pub(crate) async fn call(&self, operation: &str, request: &Json) -> Outcome {
        let mut random = self.shared().random.fork();
        let mut call = Call {
            operation,
            body: request.to_string(),
            id: random.u128(..),
            attempt: 1,
            attempts_max: ATTEMPTS_MAX[random.usize(..ATTEMPTS_MAX.len())],
            host: random.usize(..self.addresses.len()),
            node_time: None,
        };
        let (mut doubt, mut hosts) = (None, Vec::new());
        let mut late = Vec::new();
        let outcome = loop {
            let answer = if self.sends_late && random.u8(..100) < LATE_PERCENT {
                late.push((call.host, self.head(&call, call.host)));
                Answer::not_sent("the attempt is held up")
            } else {
                self.attempt(&mut call, Mishap::draw(&mut random)).await
            };
            hosts.push(call.host);
            let refusal = match answer {
                Answer::Done(body) => break Outcome::Done(body),
                Answer::ConditionFalse(body) => break Outcome::ConditionFalse(body),
                Answer::Unexpected(text) => {
                    self.shared().counts.unexpected.get_or_insert(format!("{operation}: {text}"));
                    break Outcome::Unknown(text);
                }
                Answer::Refused { reason, node_time } => {
                    call.node_time = node_time.or(call.node_time);
                    reason
                }
                Answer::Unknown(reason) => doubt.insert(reason).clone(),
            };
            if call.attempt == call.attempts_max {
                break doubt.map_or(Outcome::Refused(refusal), Outcome::Unknown);
            }
            sleep(Duration::from_millis(random.u64(..=BACK_OFF_MS << (call.attempt - 1)))).await;
            call.attempt += 1;
            if random.bool() {
                call.host = random.usize(..self.addresses.len());
            }
        };
        self.shared().counts.add(&hosts, &outcome);
        if call.attempt > 1 {
            doubts::note_repeated(
                &format!("{:032x}", call.id),
                &self.client,
                operation,
                &call.body,
            );
        }
        // Without an answer, a late attempt might rightly take effect, even after the final reads.
        if matches!(outcome, Outcome::Done(_) | Outcome::ConditionFalse(_)) {
            for (host, head) in late {
                self.send_late(host, head, call.body.clone(), random.u64(..LATE_MS_MAX));
            }
        }
        outcome
    }

    fn send_late(&self, host: usize, head: http::request::Parts, body: String, after_ms: u64) {
        let (address, tls) = (self.addresses[host], self.tls.clone());
        self.shared().counts.late += 1;
        tokio::spawn(async move {
            sleep(Duration::from_millis(after_ms)).await;
            let exchange =
                async { Connection::open(address, &tls).await?.exchange(&head, &body).await };
            let _ = timeout(TIMEOUT, exchange).await;
        });
    }

    /// The counts since the last call of this method.
    pub(crate) fn take_counts(&self) -> Counts {
        std::mem::take(&mut self.shared().counts)
    }

    /// Sends one request to any host.
    pub(crate) async fn send(
        &self,
        method: &str,
        target: &str,
        header: Option<(&'static str, String)>,
        body: &str,
    ) -> Result<Response, Failure> {
        let mut random = self.shared().random.fork();
        let head = |host: usize| {
            let request = http::Request::builder()
                .method(method)
                .uri(target)
                .header("content-length", body.len());
            self.signed(
                header.iter().fold(request, |it, (name, value)| it.header(*name, value)),
                host,
                body,
                None,
            )
        };
        // A request without a body cannot be cut off in it.
        let mishap =
            Mishap::draw(&mut random).filter(|it| *it != Mishap::CutRequest || !body.is_empty());
        self.exchange(&mut random.usize(..self.addresses.len()), head, body, mishap).await
    }

    async fn attempt(&self, call: &mut Call<'_>, mishap: Option<Mishap>) -> Answer {
        let mut host = call.host;
        let exchanged =
            self.exchange(&mut host, |host| self.head(call, host), &call.body, mishap).await;
        call.host = host;
        match exchanged {
            Ok(response) => Answer::of(response.status, &response.body),
            Err(Failure::NotDone(reason)) => Answer::not_sent(&reason),
            Err(Failure::Unknown(reason)) => Answer::Unknown(reason),
        }
    }

    /// `head` makes the head for a host. `host` names the one that has got the request afterwards.
    async fn exchange(
        &self,
        host: &mut usize,
        head: impl Fn(usize) -> http::request::Parts,
        body: &str,
        mishap: Option<Mishap>,
    ) -> Result<Response, Failure> {
        let mut connection = match timeout(TIMEOUT, self.connect(host)).await {
            Ok(Ok(connection)) => connection,
            Ok(Err(error)) => return Err(Failure::NotDone(error.to_string())),
            Err(_) => return Err(Failure::NotDone("no connection in time".to_owned())),
        };
        let head = head(*host);
        if let Some(mishap) = mishap {
            // The client learns nothing in any case, so errors do not matter.
            let _ = timeout(TIMEOUT, connection.spoil(&head, body, mishap)).await;
            return Err(mishap.failure());
        }
        let reason = match timeout(TIMEOUT, connection.exchange(&head, body)).await {
            Ok(Ok(response)) => {
                if !response.closes {
                    self.shared().idle[*host].push(connection);
                }
                return Ok(response);
            }
            Ok(Err(error)) => format!("the connection is lost: {error}"),
            Err(_) => "no answer in time".to_owned(),
        };
        // The other connections to this host are probably broken too.
        self.shared().idle[*host].clear();
        Err(Failure::Unknown(reason))
    }

    /// A connection to the host, or else to the next host on which a node listens. `host` names that host afterwards.
    async fn connect(&self, host: &mut usize) -> std::io::Result<Connection> {
        let mut hosts_left = self.addresses.len();
        loop {
            if let Some(connection) = self.shared().idle[*host].pop() {
                return Ok(connection);
            }
            hosts_left -= 1;
            match Connection::open(self.addresses[*host], &self.tls).await {
                Err(_) if hosts_left > 0 => *host = (*host + 1) % self.addresses.len(),
                opened => return opened,
            }
        }
    }

    /// The signed head of the call's present attempt.
    fn head(&self, call: &Call<'_>, host: usize) -> http::request::Parts {
        let Call { operation, body, id, attempt, attempts_max, .. } = call;
        let mut request = http::Request::post("/")
            .header("content-type", "application/x-amz-json-1.0")
            .header("content-length", body.len())
            .header("x-amz-target", format!("DynamoDB_20120810.{operation}"))
            .header("amz-sdk-request", format!("attempt={attempt}; max={attempts_max}"));
        if self.sends_ids {
            request = request.header("amz-sdk-invocation-id", format!("{id:032x}"));
        }
        self.signed(request, host, body, call.node_time)
    }

    /// Signs a request to a host, at the time of a node or else at the client's own.
    fn signed(
        &self,
        request: http::request::Builder,
        host: usize,
        body: &str,
        node_time: Option<Timestamp>,
    ) -> http::request::Parts {
        let request = request.header("host", self.addresses[host].to_string());
        let (mut head, ()) = request.body(()).expect("all headers are ASCII").into_parts();
        let now = node_time.unwrap_or_else(|| {
            let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
            Timestamp::of_unix_ms(since_1970.as_secs() * 1_000)
        });
        self.shared().signer.sign(&mut head, body.as_bytes(), now);
        head
    }

    fn shared(&self) -> MutexGuard<'_, Shared> {
        self.shared.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
