//! The export of traced requests to a collector, as OpenTelemetry spans.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc::{Receiver, Sender, channel};

use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::common::v1::KeyValue;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::trace::v1::Span;
use prost::Message;
use quoit_sandbox::{Up, until, until_async, wanted};

use super::{ANY_SIGNATURE, Http, LINES};
use crate::cluster;

const KEY: &str = "the-key-of-alice";
const VALUE: &str = "three-secret-apples";

/// A collector that receives spans by HTTP.
struct Collector {
    address: SocketAddr,
    bodies: Receiver<Vec<u8>>,
    /// All received bytes.
    bytes: Vec<u8>,
    /// The spans of each trace, with the nodes that sent them.
    spans: BTreeMap<Vec<u8>, Vec<(String, Span)>>,
}

impl Collector {
    fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
        let address = listener.local_addr().expect("it is bound");
        let (sender, bodies) = channel();
        std::thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                let sender = sender.clone();
                std::thread::spawn(move || answer(stream, &sender));
            }
        });
        Self { address, bodies, bytes: Vec::new(), spans: BTreeMap::new() }
    }

    /// Receives spans until a trace has spans with all of these names. Returns all spans of the trace, with the nodes
    /// that sent them.
    #[track_caller]
    fn wait_for(&mut self, trace: &str, names: &[&str]) -> Vec<(String, Span)> {
        let trace = decode_hex(trace);
        until(&format!("the trace has {names:?}"), || {
            self.receive();
            let found = self.spans.get(&trace).cloned().unwrap_or_default();
            wanted(found, |found| {
                names.iter().all(|name| found.iter().any(|(_, span)| span.name == *name))
            })
        })
    }

    fn receive(&mut self) {
        while let Ok(body) = self.bodies.try_recv() {
            self.add_spans(&body);
        }
    }

    fn add_spans(&mut self, body: &[u8]) {
        self.bytes.extend(body);
        let request = ExportTraceServiceRequest::decode(body).expect("what OpenTelemetry reads");
        for resource in request.resource_spans {
            let process = resource.resource.expect("a node says who it is").attributes;
            assert_eq!(text(&process, "service.name"), "quoit");
            let node = text(&process, "service.instance.id");
            for span in resource.scope_spans.into_iter().flat_map(|scope| scope.spans) {
                let trace = self.spans.entry(span.trace_id.clone()).or_default();
                trace.push((node.clone(), span));
            }
        }
    }
}

/// Answers one request of an exporter, and sends its body to the test.
fn answer(stream: TcpStream, bodies: &Sender<Vec<u8>>) {
    let mut reader = BufReader::new(stream);
    let (mut head, mut line) = (Vec::new(), String::new());
    while reader.read_line(&mut line).is_ok_and(|read| read > 2) {
        head.push(std::mem::take(&mut line).trim().to_ascii_lowercase());
    }
    assert_eq!(head[0], "post /v1/traces http/1.1", "{head:?}");
    assert!(head.contains(&"content-type: application/x-protobuf".to_owned()), "{head:?}");
    let length = head.iter().find_map(|line| line.strip_prefix("content-length: "));
    let length = length.and_then(|text| text.parse().ok()).expect("a length");
    let mut body = vec![0; length];
    reader.read_exact(&mut body).expect("a body");
    let answer =
        b"HTTP/1.1 200 OK\r\ncontent-type: application/x-protobuf\r\ncontent-length: 0\r\n\r\n";
    reader.get_mut().write_all(answer).expect("the answer is taken");
    // Ignore errors: the test may have ended.
    let _ = bodies.send(body);
}

fn decode_hex(text: &str) -> Vec<u8> {
    let digits = |at: usize| u8::from_str_radix(&text[at..at + 2], 16).expect("hexadecimal");
    (0..text.len()).step_by(2).map(digits).collect()
}

fn text(attributes: &[KeyValue], key: &str) -> String {
    let one = attributes.iter().find(|one| one.key == key);
    match one.and_then(|one| one.value.as_ref()?.value.as_ref()) {
        Some(Value::StringValue(text)) => text.clone(),
        Some(Value::IntValue(number)) => number.to_string(),
        other => panic!("{key} is {other:?} in {attributes:?}"),
    }
}

/// The setting in `[telemetry]` for a collector at this address.
fn export_to(address: SocketAddr) -> String {
    format!("otlp_endpoint = 'http://{address}'")
}

/// The sum of a metric over all nodes.
async fn sum(nodes: &Up, series: &str) -> u64 {
    let mut sum = 0;
    for node in 0..3 {
        let answer = nodes.ask_node(node, "GET", "/metrics", &[], b"").await;
        let text = String::from_utf8(answer.body.to_vec()).expect("text");
        let value = text.lines().find_map(|line| line.strip_prefix(series));
        sum += value.expect("it is there").trim().parse::<u64>().expect("a number");
    }
    sum
}

/// Checks the spans of a client's request: one root span, and below it the spans of the stages, none of which is
/// outside the root's time.
fn check_request(spans: &[(String, Span)], operation: &str, level: &str) {
    let (node, root) = spans.iter().find(|(_, span)| span.name == operation).expect("waited for");
    assert!(root.parent_span_id.is_empty(), "{root:?}");
    let attribute = |key| text(&root.attributes, key);
    assert_eq!(attribute("db.operation.name"), operation);
    assert_eq!(attribute("db.collection.name"), "carts");
    assert_eq!(attribute("quoit.level"), level);
    assert_eq!(attribute("quoit.outcome"), "done");
    assert_eq!(attribute("quoit.coordinator"), *node);
    let stages: Vec<_> = spans.iter().filter(|(_, span)| !span.parent_span_id.is_empty()).collect();
    let ids: BTreeSet<_> = spans.iter().map(|(_, span)| &span.span_id).collect();
    assert_eq!(ids.len(), spans.len(), "each span has an id of its own: {spans:?}");
    for (_, stage) in &stages {
        assert!(ids.contains(&stage.parent_span_id), "{stage:?}");
        assert!(stage.start_time_unix_nano >= root.start_time_unix_nano, "{stage:?} {root:?}");
        assert!(stage.end_time_unix_nano <= root.end_time_unix_nano, "{stage:?} {root:?}");
    }
    let nodes: BTreeSet<_> =
        stages.iter().map(|(_, stage)| text(&stage.attributes, "quoit.node")).collect();
    assert!(nodes.len() >= 2 && nodes.contains(node), "{nodes:?}");
}

/// Checks that the span of a call of the DynamoDB API is named after the operation.
async fn check_dynamodb_call(nodes: &Up, collector: &mut Collector) {
    let call = async |operation: &str, trace: &str, body: &str| {
        let target = format!("DynamoDB_20120810.{operation}");
        let headers =
            [&ANY_SIGNATURE[..], &[("x-amz-target", &target), ("x-amzn-trace-id", trace)]].concat();
        nodes.ask("POST", "/", &headers, body.as_bytes()).await
    };
    let table = r#"{"TableName":"orders","BillingMode":"PAY_PER_REQUEST","KeySchema":[{"AttributeName":"id","KeyType":"HASH"}],
        "AttributeDefinitions":[{"AttributeName":"id","AttributeType":"S"}]}"#;
    assert_eq!(call("CreateTable", "", table).await.status, 200);
    let item = format!(
        r#"{{"TableName":"orders","Item":{{"id":{{"S":"{KEY}"}},"v":{{"S":"{VALUE}"}}}},"ConditionExpression":"attribute_exists(id)"}}"#
    );
    let answer = call(
        "PutItem",
        "Root=1-5759e988-bd862e3fe1be46a994272793;Parent=53995c3f42cd8ad8;Sampled=1",
        &item,
    )
    .await;
    let spans = collector.wait_for("5759e988bd862e3fe1be46a994272793", &["DynamoDB.PutItem"]);
    let (_, span) =
        spans.iter().find(|(_, span)| span.name == "DynamoDB.PutItem").expect("waited for");
    assert_eq!(span.parent_span_id, decode_hex("53995c3f42cd8ad8"));
    for (key, expected) in [
        ("db.system.name", "aws.dynamodb"),
        ("db.operation.name", "PutItem"),
        ("db.collection.name", "orders"),
        ("aws.request_id", answer.header("x-amzn-requestid")),
        ("error.type", "ConditionalCheckFailedException"),
    ] {
        assert_eq!(text(&span.attributes, key), expected);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn traced_requests_export_spans_of_every_node_without_keys_or_values() {
    let mut collector = Collector::start();
    let nodes = cluster().configure("[telemetry]", &export_to(collector.address)).start();
    nodes.table("carts", "{}").await;

    let (put, get) = ("0af7651916cd43dd8448eb211c80319c", "4bf92f3577b34da6a3ce929d0e0e4736");
    nodes.run(&["put", "carts", KEY, VALUE, "--level", "all", &format!("--trace={put}")]);
    nodes.run(&["get", "carts", KEY, "--level", "all", &format!("--trace={get}")]);
    nodes.run(&["get", "carts", KEY]);
    check_request(&collector.wait_for(put, &["put", "commit"]), "put", "all");
    check_request(&collector.wait_for(get, &["get", "read"]), "get", "all");

    let (trace, parent) = ("a3ce929d0e0e47364bf92f3577b34da6", "00f067aa0ba902b7");
    let path = format!("/v1/tables/carts/keys/{KEY}?level=quorum");
    let traceparent = format!("00-{trace}-{parent}-01");
    let headers = [("traceparent", traceparent.as_str())];
    let answer = nodes.ask("GET", &path, &headers, b"").await;
    assert_eq!((answer.status, &answer.body[..]), (200, VALUE.as_bytes()));
    let name = "GET /v1/tables/{table}/keys/{key}";
    let spans = collector.wait_for(trace, &[name, "get", "read"]);
    let (request_span, rest): (Vec<_>, Vec<_>) =
        spans.into_iter().partition(|(_, span)| span.name == name);
    let [(node, request_span)] = &request_span[..] else { panic!("{request_span:?}") };
    assert_eq!((node.as_str(), &request_span.parent_span_id), ("n1", &decode_hex(parent)));
    assert_eq!(text(&request_span.attributes, "http.response.status_code"), "200");
    check_request(&rest, "get", "quorum");

    check_dynamodb_call(&nodes, &mut collector).await;

    for ignored in [traceparent.replace("-01", "-00"), format!("{trace}-01")] {
        let answer = nodes.ask("GET", &path, &[("traceparent", &ignored)], b"").await;
        assert_eq!(answer.status, 200, "{ignored}");
    }
    let known = collector.spans.len();
    assert_eq!(known, 4, "what carries no trace, or is not sampled, is not exported");
    let sent: usize = collector.spans.values().map(Vec::len).sum();
    until_async("the exported spans are counted", async || {
        sum(&nodes, "quoit_spans_total{outcome=\"exported\"}").await >= sent as u64
    })
    .await;
    assert_eq!(sum(&nodes, "quoit_spans_total{outcome=\"dropped\"}").await, 0);

    nodes.stop();
    collector.receive();
    assert_eq!(collector.spans.len(), known);
    for secret in [KEY, VALUE] {
        let is_there = collector.bytes.windows(secret.len()).any(|at| at == secret.as_bytes());
        assert!(!is_there, "{secret} is exported");
    }
}

/// One node's collector accepts connections but never answers. Another node's collector does not exist.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: .ci/deep stories"]
async fn requests_succeed_if_the_collector_hangs_or_is_unreachable() {
    let hanging = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let hanging_address = hanging.local_addr().expect("it is bound");
    let unreachable_address =
        TcpListener::bind("127.0.0.1:0").and_then(|one| one.local_addr()).expect("a port");
    let launcher = cluster();
    for (node, address) in
        [("n1", hanging_address), ("n2", unreachable_address), ("n3", hanging_address)]
    {
        launcher.configure_node(node, "[telemetry]", &export_to(address));
    }
    let nodes = launcher.start();
    nodes.table("carts", "{}").await;
    let headers =
        [LINES[0], ("traceparent", "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01")];
    // Send more requests than the queues of all nodes and the batches in progress can hold.
    let line = |key: usize| format!("{{\"op\":\"put\",\"key\":\"{key}\",\"value\":\"v\"}}\n");
    let lines: String = (0..2_000).map(line).collect();
    for _ in 0..2 {
        let answers = nodes.ask("POST", "/v1/tables/carts/batch", &headers, lines.as_bytes()).await;
        let answers = answers.lines();
        assert_eq!(answers.len(), 2_000);
        for answer in answers {
            assert_eq!(answer["status"], 204, "{answer}");
        }
    }
    assert!(sum(&nodes, "quoit_spans_total{outcome=\"dropped\"}").await > 0, "there is a bound");
    assert_eq!(sum(&nodes, "quoit_spans_total{outcome=\"exported\"}").await, 0);
    nodes.stop();
}
