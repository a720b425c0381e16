//! Converts finished requests to spans.
//!
//! A request is one span, and each of its stages is a span below. A stage that took place on another node is a child
//! of the span in which the coordinator waited for that node. If a write was forwarded to a primary, the waits of
//! that primary for its replicas are children of the wait for the primary.
//!
//! All times are by the coordinator's clock: see [`Stage::began_us`].

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quoit_core::FinishedTrace;
use quoit_protocol::{Stage, StageKind, TraceId};
use quoit_ring::NodeId;

use super::message::{KeyValue, Span, SpanKind, Status, StatusCode};
use crate::callers;
use crate::metrics::{Indexed as _, RequestOutcome};

/// A traced request that has ended.
#[derive(Debug, Clone)]
pub enum FinishedRequest {
    /// A request that this node has coordinated.
    Coordinated(Coordinated),
    /// A request that the HTTP server of this node has answered.
    Served(Served),
}

/// A client's request that this node has coordinated.
#[derive(Debug, Clone)]
pub struct Coordinated {
    pub(crate) trace: Box<FinishedTrace>,
    /// When the request arrived.
    pub(crate) began: SystemTime,
}

/// A request for data by HTTP.
#[derive(Debug, Clone)]
pub struct Served {
    /// The trace that the client has named.
    pub trace: TraceId,
    /// The client's span, which the span of this request goes below.
    pub parent: u64,
    /// The HTTP method.
    pub method: String,
    /// The path with placeholders for the table and the key.
    pub route: &'static str,
    /// The call; `None` if the method and the route say what the request does.
    pub call: Option<ServedCall>,
    /// The name of the table; `None` if the request names no existing table.
    pub table: Option<String>,
    /// The HTTP status of the answer.
    pub status: u16,
    /// When the request arrived.
    pub began: SystemTime,
    /// Time from the arrival of the request to the beginning of its answer.
    pub took: Duration,
}

/// The call of one of AWS's APIs.
#[derive(Debug, Clone)]
pub struct ServedCall {
    /// The service, as AWS's SDKs write it: `DynamoDB`.
    pub service: &'static str,
    /// The name of the operation, such as `PutItem`.
    pub operation: &'static str,
    /// The id of the request in the answer.
    pub request_id: String,
    /// The type of the error in the answer.
    pub error: Option<&'static str>,
}

impl FinishedRequest {
    /// Number of spans of this request.
    pub(crate) fn span_count(&self) -> u64 {
        match self {
            Self::Coordinated(Coordinated { trace, .. }) => 1 + trace.stages.len() as u64,
            Self::Served(_) => 1,
        }
    }

    /// Converts the request to spans. `own` is this node; `draw_id` returns a new span id, never 0.
    pub(super) fn into_spans(self, own: NodeId, draw_id: impl FnMut() -> u64) -> Vec<Span> {
        match self {
            Self::Coordinated(request) => request.into_spans(own, draw_id),
            Self::Served(request) => vec![request.into_span(draw_id)],
        }
    }
}

impl Coordinated {
    fn into_spans(self, own: NodeId, mut draw_id: impl FnMut() -> u64) -> Vec<Span> {
        let FinishedTrace { request, failure, took_us, stages, .. } = *self.trace;
        let began = unix_ns(self.began);
        let outcome = failure.as_ref().map_or(RequestOutcome::Done, callers::outcome);
        let (operation, root) = (request.operation.name(), draw_id());
        let mut attributes = vec![
            KeyValue::text("db.system.name", "quoit"),
            KeyValue::text("db.operation.name", operation),
            KeyValue::text("quoit.outcome", outcome.name()),
            KeyValue::text("quoit.coordinator", own.to_string()),
        ];
        attributes.extend(request.table.map(|name| KeyValue::text("db.collection.name", name)));
        let level = request.level.map(|level| KeyValue::text("quoit.level", level.to_string()));
        attributes.extend(level);
        let mut spans = vec![Span {
            trace_id: trace_bytes(request.trace),
            span_id: root.to_be_bytes().to_vec(),
            parent_span_id: Vec::new(),
            name: operation.to_owned(),
            kind: SpanKind::Server.into(),
            start_time_unix_nano: began,
            end_time_unix_nano: began.saturating_add(ns(took_us)),
            attributes,
            status: failure.map(|_| Status { code: StatusCode::Error.into() }),
        }];
        let ids: Vec<u64> = stages.iter().map(|_| draw_id()).collect();
        for (at, stage) in stages.iter().enumerate() {
            let parent = parent_of(at, &stages).map_or(root, |parent| ids[parent]);
            let start = began.saturating_add(ns(stage.began_us));
            spans.push(Span {
                trace_id: trace_bytes(request.trace),
                span_id: ids[at].to_be_bytes().to_vec(),
                parent_span_id: parent.to_be_bytes().to_vec(),
                name: stage.kind.name().to_owned(),
                kind: SpanKind::Internal.into(),
                start_time_unix_nano: start,
                end_time_unix_nano: start.saturating_add(ns(stage.took_us)),
                attributes: vec![KeyValue::text("quoit.node", stage.node.to_string())],
                status: None,
            });
        }
        spans
    }
}

impl Served {
    fn into_span(self, mut draw_id: impl FnMut() -> u64) -> Span {
        let start = unix_ns(self.began);
        let took = u64::try_from(self.took.as_nanos()).unwrap_or(u64::MAX);
        let name = match &self.call {
            Some(call) => format!("{}.{}", call.service, call.operation),
            None => format!("{} {}", self.method, self.route),
        };
        let mut attributes = vec![
            KeyValue::text("http.request.method", self.method),
            KeyValue::text("http.route", self.route),
            KeyValue::number("http.response.status_code", self.status),
        ];
        attributes.extend(self.call.into_iter().flat_map(ServedCall::into_attributes));
        attributes.extend(self.table.map(|name| KeyValue::text("db.collection.name", name)));
        Span {
            trace_id: trace_bytes(self.trace),
            span_id: draw_id().to_be_bytes().to_vec(),
            parent_span_id: self.parent.to_be_bytes().to_vec(),
            name,
            kind: SpanKind::Server.into(),
            start_time_unix_nano: start,
            end_time_unix_nano: start.saturating_add(took),
            attributes,
            // The conventions of OpenTelemetry: a status 4xx is no error for a server's span.
            status: (self.status >= 500).then(|| Status { code: StatusCode::Error.into() }),
        }
    }
}

impl ServedCall {
    /// The attributes by OpenTelemetry's conventions for databases and for calls of AWS.
    fn into_attributes(self) -> impl Iterator<Item = KeyValue> {
        let always = [
            KeyValue::text("db.system.name", format!("aws.{}", self.service.to_lowercase())),
            KeyValue::text("db.operation.name", self.operation),
            KeyValue::text("rpc.system", "aws-api"),
            KeyValue::text("rpc.service", self.service),
            KeyValue::text("rpc.method", self.operation),
            KeyValue::text("aws.request_id", self.request_id),
        ];
        always.into_iter().chain(self.error.map(|error| KeyValue::text("error.type", error)))
    }
}

/// The index of the wait during which a stage took place. Of several, the shortest.
fn parent_of(at: usize, stages: &[Stage]) -> Option<usize> {
    let stage = &stages[at];
    let is_parent = |wait: &Stage| match (wait.kind, stage.kind) {
        (_, StageKind::Forward) => false,
        (StageKind::Forward, StageKind::Replica) => true,
        (StageKind::Replica, StageKind::Replica) => false,
        (StageKind::Replica | StageKind::Forward, _) => wait.node == stage.node,
        _ => false,
    };
    let end = |stage: &Stage| stage.began_us.saturating_add(stage.took_us);
    let holds = |wait: &Stage| wait.began_us <= stage.began_us && end(stage) <= end(wait);
    let found = stages.iter().enumerate().filter(|(_, wait)| is_parent(wait) && holds(wait));
    found.min_by_key(|(_, wait)| wait.took_us).map(|(parent, _)| parent)
}

fn trace_bytes(trace: TraceId) -> Vec<u8> {
    [trace.0.to_be_bytes(), trace.1.to_be_bytes()].concat()
}

fn unix_ns(time: SystemTime) -> u64 {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_nanos()).unwrap_or(u64::MAX)
}

/// Nanoseconds.
fn ns(microseconds: u64) -> u64 {
    microseconds.saturating_mul(1_000)
}

#[cfg(test)]
pub(super) mod tests {
    use quoit_core::{Instant, TracedOperation, TracedRequest};
    use quoit_ring::Level;

    use super::*;

    const TRACE: TraceId = TraceId(0x0af7_6519_16cd_43dd, 0x8448_eb21_1c80_319c);

    fn stage(node: u64, kind: StageKind, began_us: u64, took_us: u64) -> Stage {
        Stage { node: NodeId(node), kind, began_us, took_us }
    }

    fn coordinated(stages: Vec<Stage>) -> FinishedRequest {
        let request = TracedRequest {
            trace: TRACE,
            operation: TracedOperation::Put,
            table: Some("carts".to_owned()),
            level: Some(Level::Quorum),
        };
        let trace =
            FinishedTrace { request, failure: None, began: Instant(5), took_us: 700, stages };
        let began = UNIX_EPOCH + Duration::from_secs(1_700_000_000);
        FinishedRequest::Coordinated(Coordinated { trace: Box::new(trace), began })
    }

    pub(in crate::telemetry) fn request() -> FinishedRequest {
        coordinated(vec![
            stage(1, StageKind::Queue, 0, 7),
            stage(2, StageKind::Replica, 7, 300),
            stage(2, StageKind::Commit, 107, 60),
        ])
    }

    fn spans(request: FinishedRequest) -> Vec<Span> {
        let mut drawn = 0;
        request.into_spans(NodeId(1), || {
            drawn += 1;
            drawn
        })
    }

    fn texts(span: &Span) -> Vec<(&str, String)> {
        let shown = |one: &KeyValue| match &one.value.as_ref().unwrap().value {
            Some(super::super::message::Value::Text(text)) => text.clone(),
            Some(super::super::message::Value::Number(number)) => number.to_string(),
            None => String::new(),
        };
        span.attributes.iter().map(|one| (one.key.as_str(), shown(one))).collect()
    }

    #[test]
    fn a_request_is_a_span_and_its_stages_are_spans_below_it() {
        let spans = spans(request());
        assert_eq!(spans.len() as u64, request().span_count());
        let start = 1_700_000_000_000_000_000;
        let shown: Vec<_> = spans
            .iter()
            .map(|span| {
                let parent = span.parent_span_id.last().copied().unwrap_or(0);
                let (from, to) = (span.start_time_unix_nano, span.end_time_unix_nano);
                (span.name.as_str(), span.span_id[7], parent, from - start, to - from)
            })
            .collect();
        let expected = [
            ("put", 1, 0, 0, 700_000),
            ("queue", 2, 1, 0, 7_000),
            ("replica", 3, 1, 7_000, 300_000),
            ("commit", 4, 3, 107_000, 60_000),
        ];
        assert_eq!(shown, expected);
        let expected = [
            ("db.system.name", "quoit"),
            ("db.operation.name", "put"),
            ("quoit.outcome", "done"),
            ("quoit.coordinator", "n1"),
            ("db.collection.name", "carts"),
            ("quoit.level", "quorum"),
        ];
        assert_eq!(texts(&spans[0]), expected.map(|(name, text)| (name, text.to_owned())));
        assert_eq!(texts(&spans[3]), [("quoit.node", "n2".to_owned())]);
        assert!(spans.iter().all(|span| span.trace_id == TRACE.to_string().as_bytes_of_hex()));
    }

    #[test]
    fn the_stages_of_a_forwarded_write_are_below_the_wait_for_its_primary() {
        let stages = vec![
            stage(1, StageKind::Queue, 0, 0),
            stage(2, StageKind::Forward, 0, 500),
            stage(2, StageKind::Network, 0, 100),
            stage(2, StageKind::Commit, 60, 100),
            stage(1, StageKind::Replica, 60, 400),
            stage(1, StageKind::Commit, 200, 100),
        ];
        let parents: Vec<_> = (0..stages.len()).map(|at| parent_of(at, &stages)).collect();
        assert_eq!(parents, [None, None, Some(1), Some(1), Some(1), Some(4)]);
    }

    #[test]
    fn the_span_of_an_http_request_is_below_the_span_of_its_client() {
        let served = Served {
            trace: TRACE,
            parent: 0xb7ad_6b71_6920_3331,
            method: "GET".to_owned(),
            route: "/v1/tables/{table}/keys/{key}",
            call: None,
            table: Some("carts".to_owned()),
            status: 503,
            began: UNIX_EPOCH,
            took: Duration::from_micros(3),
        };
        let [span] = &spans(FinishedRequest::Served(served))[..] else { panic!("one span") };
        assert_eq!(span.name, "GET /v1/tables/{table}/keys/{key}");
        assert_eq!(span.parent_span_id, 0xb7ad_6b71_6920_3331_u64.to_be_bytes());
        assert_eq!(span.end_time_unix_nano, 3_000);
        assert_eq!(span.status, Some(Status { code: 2 }));
        assert!(texts(span).contains(&("http.response.status_code", "503".to_owned())));
    }

    trait OfHex {
        fn as_bytes_of_hex(&self) -> Vec<u8>;
    }

    impl OfHex for String {
        fn as_bytes_of_hex(&self) -> Vec<u8> {
            let digits = |at: usize| u8::from_str_radix(&self[at..at + 2], 16).unwrap();
            (0..self.len()).step_by(2).map(digits).collect()
        }
    }
}
