//! Sends spans to the collector in batches. A failed batch is sent again, after pauses that grow while the collector
//! does not accept spans.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::header::{CONTENT_TYPE, HOST, RETRY_AFTER, USER_AGENT};
use hyper::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use prost::Message;
use quoit_protocol::Backoff;
use quoit_ring::NodeId;
use tokio::net::TcpStream;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::CollectorUrl;
use super::message::{
    ExportTraceServiceRequest, ExportTraceServiceResponse, InstrumentationScope, KeyValue,
    Resource, ResourceSpans, ScopeSpans, Span,
};
use super::span::FinishedRequest;
use crate::log_target;
use crate::metrics::Metrics;

/// How long the first request of a batch waits for others.
const BATCH_WAIT: Duration = Duration::from_secs(1);
/// Number of spans at which a batch is sent at once. The last request may exceed it.
const BATCH_SPANS_MAX: usize = 2_048;
/// Deadline for sending a batch.
const POST_TIMEOUT: Duration = Duration::from_secs(5);
/// Deadline for sending a batch while the node stops.
const LAST_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of attempts to send a batch. After the last, the batch is dropped.
const ATTEMPTS_MAX: u32 = 5;
/// The pauses after failed attempts.
const PAUSES: Backoff = Backoff::new(500, PAUSE_MAX.as_millis() as u64);
/// Longest pause between two attempts.
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// Maximum size of an answer of the collector, in bytes. A longer one is ignored.
const ANSWER_BYTES_MAX: usize = 64 << 10;

/// The reason why a batch was not accepted.
#[derive(Debug, thiserror::Error)]
enum PostError {
    /// No connection, or it ended early. The collector may have accepted the batch nevertheless.
    #[error("the collector cannot be reached: {0}")]
    Away(#[from] io::Error),
    /// The answer is not valid HTTP, or incomplete. The collector may have accepted the batch nevertheless.
    #[error("the collector does not answer in HTTP: {0}")]
    Http(#[from] hyper::Error),
    /// No answer before the deadline. The collector may have accepted the batch nevertheless.
    #[error("the collector does not answer in time")]
    TooSlow,
    /// The collector is overloaded or not available. Send the batch again later.
    #[error("the collector is busy: {status}")]
    Busy {
        /// The status of the answer.
        status: StatusCode,
        /// How long the collector asks to wait before the next attempt.
        retry_after: Option<Duration>,
    },
    /// The collector refuses the batch for good. Do not send it again.
    #[error("the collector refuses spans: {0}")]
    Refused(StatusCode),
}

/// The work of the exporting thread.
pub(super) struct Exporter {
    endpoint: CollectorUrl,
    node: NodeId,
    queue: mpsc::Receiver<FinishedRequest>,
    stop: watch::Receiver<bool>,
    metrics: Arc<Metrics>,
    pauses: Backoff,
    /// Whether the last attempt failed. The log has one line when that begins and one when it ends.
    is_failing: bool,
}

impl Exporter {
    pub(super) fn new(
        endpoint: CollectorUrl,
        node: NodeId,
        queue: mpsc::Receiver<FinishedRequest>,
        stop: watch::Receiver<bool>,
        metrics: Arc<Metrics>,
    ) -> Self {
        Self { endpoint, node, queue, stop, metrics, pauses: PAUSES, is_failing: false }
    }

    /// Sends batches until `stop` is true, and then the requests that are still in the queue.
    pub(super) async fn run(mut self) {
        let mut spans = Vec::new();
        while !self.is_stopping() {
            self.gather(&mut spans).await;
            if !spans.is_empty() && !self.is_stopping() {
                let batch = self.batch(std::mem::take(&mut spans));
                self.send(batch).await;
            }
        }
        while let Ok(request) = self.queue.try_recv() {
            self.add(request, &mut spans);
        }
        if !spans.is_empty() {
            let batch = self.batch(spans);
            self.send(batch).await;
        }
    }

    fn is_stopping(&self) -> bool {
        *self.stop.borrow() || self.stop.has_changed().is_err()
    }

    /// Collects the next batch: waits for a request, and then up to [`BATCH_WAIT`] for others.
    async fn gather(&mut self, spans: &mut Vec<Span>) {
        let mut deadline = None;
        while spans.len() < BATCH_SPANS_MAX {
            let waited = async {
                match deadline {
                    Some(deadline) => tokio::time::sleep_until(deadline).await,
                    None => std::future::pending().await,
                }
            };
            let request = tokio::select! {
                _ = self.stop.wait_for(|stopping| *stopping) => return,
                () = waited => return,
                Some(request) = self.queue.recv() => request,
            };
            deadline.get_or_insert_with(|| Instant::now() + BATCH_WAIT);
            self.add(request, spans);
        }
    }

    fn add(&self, request: FinishedRequest, spans: &mut Vec<Span>) {
        spans.extend(request.into_spans(self.node, span_id));
    }

    /// Encodes a batch.
    fn batch(&self, spans: Vec<Span>) -> Batch {
        let span_count = spans.len() as u64;
        let scope = InstrumentationScope {
            name: "quoit".to_owned(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
        };
        let resource = Resource {
            attributes: vec![
                KeyValue::text("service.name", "quoit"),
                KeyValue::text("service.instance.id", self.node.to_string()),
                KeyValue::text("service.version", env!("CARGO_PKG_VERSION")),
            ],
        };
        let scope_spans = vec![ScopeSpans { scope: Some(scope), spans }];
        let resource_spans = vec![ResourceSpans { resource: Some(resource), scope_spans }];
        let body = ExportTraceServiceRequest { resource_spans }.encode_to_vec().into();
        Batch { span_count, body }
    }

    /// Sends a batch, up to [`ATTEMPTS_MAX`] times; once if the node stops. Then drops it if it was not accepted.
    async fn send(&mut self, batch: Batch) {
        for attempt in 1..=ATTEMPTS_MAX {
            let timeout = if self.is_stopping() { LAST_TIMEOUT } else { POST_TIMEOUT };
            let posted = tokio::time::timeout(timeout, post(&self.endpoint, batch.body.clone()));
            let posted = tokio::select! {
                posted = posted => posted.unwrap_or(Err(PostError::TooSlow)),
                // If the node begins to stop during this attempt, the shorter deadline holds from then on.
                () = stopped_for(self.stop.clone(), LAST_TIMEOUT), if !self.is_stopping() => {
                    Err(PostError::TooSlow)
                }
            };
            let error = match posted {
                Ok(rejected) => return self.on_accepted(&batch, rejected),
                Err(error) => error,
            };
            self.on_failed(&error);
            let requested = match error {
                PostError::Refused(_) => break,
                PostError::Busy { retry_after, .. } => retry_after.unwrap_or_default(),
                PostError::Away(_) | PostError::Http(_) | PostError::TooSlow => Duration::ZERO,
            };
            let pause = self.pauses.pause().max(requested.min(PAUSE_MAX));
            if self.is_stopping() || attempt == ATTEMPTS_MAX {
                break;
            }
            tokio::select! {
                () = tokio::time::sleep(pause) => {}
                _ = self.stop.wait_for(|stopping| *stopping) => {}
            }
        }
        self.metrics.spans_dropped(batch.span_count);
    }

    fn on_accepted(&mut self, batch: &Batch, rejected: u64) {
        let rejected = rejected.min(batch.span_count);
        self.metrics.spans_exported(batch.span_count - rejected);
        self.metrics.spans_dropped(rejected);
        self.pauses = PAUSES;
        if std::mem::take(&mut self.is_failing) {
            tracing::info!(
                target: log_target::TELEMETRY_EXPORT,
                endpoint = %self.endpoint, "the collector accepts spans again"
            );
        }
    }

    fn on_failed(&mut self, error: &PostError) {
        if !std::mem::replace(&mut self.is_failing, true) {
            tracing::warn!(
                target: log_target::TELEMETRY_EXPORT,
                endpoint = %self.endpoint, %error, "the collector does not accept spans"
            );
        }
    }
}

/// Encoded spans.
struct Batch {
    span_count: u64,
    body: Bytes,
}

/// Completes when `time` has passed since the node began to stop.
async fn stopped_for(mut stop: watch::Receiver<bool>, time: Duration) {
    // An error means that the sender is gone, which stops the thread as well.
    let _ = stop.wait_for(|stopping| *stopping).await;
    tokio::time::sleep(time).await;
}

/// Sends a batch in one request. Returns the number of spans that the collector has rejected.
async fn post(endpoint: &CollectorUrl, body: Bytes) -> Result<u64, PostError> {
    let stream = TcpStream::connect((endpoint.host(), endpoint.port())).await?;
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    // The task that drives the connection ends when this set is dropped, whether or not there is an answer.
    let mut driving = JoinSet::new();
    driving.spawn(connection);
    let host = match endpoint.host() {
        host if host.contains(':') => format!("[{host}]:{}", endpoint.port()),
        host => format!("{host}:{}", endpoint.port()),
    };
    let request = Request::post(endpoint.path())
        .header(HOST, host)
        .header(CONTENT_TYPE, "application/x-protobuf")
        .header(USER_AGENT, concat!("quoit/", env!("CARGO_PKG_VERSION")))
        .body(Full::new(body))
        .expect("an endpoint's parts make a request");
    let answer = sender.send_request(request).await?;
    let status = answer.status();
    match status {
        StatusCode::TOO_MANY_REQUESTS
        | StatusCode::BAD_GATEWAY
        | StatusCode::SERVICE_UNAVAILABLE
        | StatusCode::GATEWAY_TIMEOUT => {
            let header = answer.headers().get(RETRY_AFTER).and_then(|value| value.to_str().ok());
            let retry_after = header.and_then(|text| text.parse().ok()).map(Duration::from_secs);
            Err(PostError::Busy { status, retry_after })
        }
        _ if !status.is_success() => Err(PostError::Refused(status)),
        _ => {
            let body = Limited::new(answer.into_body(), ANSWER_BYTES_MAX).collect().await;
            // The status says that the batch was accepted. If the body is not valid, assume that no span was
            // rejected.
            let rejected = body.ok().and_then(|body| {
                ExportTraceServiceResponse::decode(body.to_bytes()).ok()?.partial_success
            });
            Ok(rejected.and_then(|part| u64::try_from(part.rejected_spans).ok()).unwrap_or(0))
        }
    }
}

/// A random id for a span.
fn span_id() -> u64 {
    // 0 is not a valid id.
    getrandom::u64().expect("the system gives random numbers").max(1)
}

#[cfg(test)]
mod tests {
    use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest as Theirs;
    use opentelemetry_proto::tonic::common::v1::any_value::Value;

    use super::super::span;
    use super::*;

    #[test]
    fn opentelemetry_reads_what_is_sent() {
        let endpoint = "http://127.0.0.1:4318".parse().unwrap();
        let (_sender, queue) = mpsc::channel(1);
        let (_stop, stopping) = watch::channel(false);
        let exporter = Exporter::new(endpoint, NodeId(3), queue, stopping, Metrics::new());
        let mut spans = Vec::new();
        exporter.add(span::tests::request(), &mut spans);
        let batch = exporter.batch(spans.clone());
        let read: Theirs = Message::decode(batch.body.clone()).unwrap();
        let resource = read.resource_spans[0].resource.as_ref().unwrap();
        let text_of = |key: &str| {
            let one = resource.attributes.iter().find(|one| one.key == key).unwrap();
            match one.value.as_ref().unwrap().value.as_ref().unwrap() {
                Value::StringValue(text) => text.clone(),
                other => panic!("{other:?}"),
            }
        };
        assert_eq!(
            (text_of("service.name"), text_of("service.instance.id")),
            ("quoit".into(), "n3".into())
        );
        let scope = &read.resource_spans[0].scope_spans[0];
        assert_eq!(scope.spans.len() as u64, batch.span_count);
        for (ours, theirs) in spans.iter().zip(&scope.spans) {
            assert_eq!(
                (&ours.span_id, &ours.parent_span_id),
                (&theirs.span_id, &theirs.parent_span_id)
            );
            assert_eq!((&ours.name, ours.kind), (&theirs.name, theirs.kind));
            assert_eq!(ours.start_time_unix_nano, theirs.start_time_unix_nano);
            assert_eq!(ours.end_time_unix_nano, theirs.end_time_unix_nano);
        }
        assert_eq!(read.encode_to_vec(), batch.body, "and there is nothing else in it");
    }
}
