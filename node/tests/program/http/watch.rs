//! Feeds as server-sent events. One cluster serves all checks.

use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use super::browser::{self, Browser};
use super::*;

const JSON: [(&str, &str); 1] = [("content-type", "application/json")];
const WATCH: &str = "/v1/tables/orders/watch";
/// Watches get three quarters of the connections that the nodes of this test allow, and one client three quarters of these.
const WATCHES_MAX: usize = 18;

/// An open watch.
struct Stream(BufReader<TcpStream>);

/// A server-sent event.
#[derive(Debug, Default)]
struct Message {
    name: String,
    id: String,
    data: Value,
}

impl Stream {
    /// Opens a watch, and reads the message with which it begins. HTTP/1.0 spares the test the decoding of chunks.
    async fn open(address: SocketAddr, query: &str, header: &str) -> (Self, Message) {
        let (mut stream, head) = until_async("the node has room for a watch", async || {
            let mut stream = TcpStream::connect(address).await.expect("it listens");
            let head = format!("GET {WATCH}?{query} HTTP/1.0\r\nHost: {address}\r\n{header}\r\n");
            stream.write_all(head.as_bytes()).await.expect("the node reads");
            let mut stream = Self(BufReader::new(stream));
            let head = stream.paragraph().await;
            // The node may not have noticed yet that earlier watches are closed.
            let is_full = head.first().is_some_and(|line| line.contains(" 503 "));
            (!is_full).then_some((stream, head))
        })
        .await;
        assert!(head.contains(&"content-type: text/event-stream".to_owned()), "{head:?}");
        let first = stream.message().await.expect("a first message");
        assert_eq!(first.name, "progress");
        (stream, first)
    }

    /// The lines up to an empty one, or up to the end.
    async fn paragraph(&mut self) -> Vec<String> {
        let mut lines = Vec::new();
        loop {
            let mut line = String::new();
            let read = tokio::time::timeout(LIMIT, self.0.read_line(&mut line)).await;
            read.expect("a line comes in time").expect("the connection holds");
            match line.trim_end() {
                "" => return lines,
                line => lines.push(line.to_owned()),
            }
        }
    }

    async fn message(&mut self) -> Option<Message> {
        let mut message = Message::default();
        for line in self.paragraph().await {
            match line.split_once(": ").expect("a field") {
                ("event", name) => message.name = name.to_owned(),
                ("id", id) => message.id = id.to_owned(),
                ("data", data) => message.data = serde_json::from_str(data).expect("JSON"),
                (field, _) => assert_eq!(field, "retry"),
            }
        }
        (!message.data.is_null()).then_some(message)
    }

    /// The next message that is no progress; `None` at the end.
    async fn next(&mut self) -> Option<Message> {
        loop {
            match self.message().await {
                Some(message) if message.name == "progress" => {}
                other => return other,
            }
        }
    }
}

async fn put(nodes: &Up, key: &str, value: &[u8]) {
    let answer = nodes.ask("PUT", &format!("/v1/tables/orders/keys/{key}"), &[], value).await;
    assert!((200..300).contains(&answer.status), "{answer:?}");
}

/// Runs a command as an administrator, and returns its output.
fn quoit(nodes: &Up, arguments: &[&str]) -> String {
    nodes.run(&[&["--timeout-ms", "60000"], arguments].concat()).trim().to_owned()
}

#[tokio::test]
async fn a_feed_is_sent_resumed_limited_and_ended() {
    let nodes = cluster().configure("[http]", "connections_max = 32").start();
    nodes.table("plain", "").await;
    nodes.table("orders", r#"{"policy": "register", "feed": {"lanes": 4}}"#).await;
    let feed = nodes.ask("GET", "/v1/tables/orders", &[], b"").await.json()["feed"].take();
    assert_eq!((&feed["phase"], &feed["lanes"]), (&json!("active"), &json!(4)));

    events_have_their_values_and_are_resumed_at_any_node(&nodes).await;
    large_events_keep_their_place_among_small_ones(&nodes).await;
    wrong_requests_are_refused(&nodes).await;
    watches_are_limited_and_leave_room_for_other_requests(&nodes).await;
    a_browser_receives_events(&nodes).await;
    a_feed_that_is_turned_off_ends_its_watches(&nodes).await;
    a_deleted_token_gets_no_further_event(&nodes).await;
    nodes.stop();
}

async fn events_have_their_values_and_are_resumed_at_any_node(nodes: &Up) {
    let (mut all, begun) = Stream::open(nodes.http_address(0), "", "").await;
    let (mut one, _) = Stream::open(nodes.http_address(0), "key=ann&sort=2", "").await;
    put(nodes, "ann?sort=1", b"line\n\ndata: 1").await;
    let first = all.next().await.expect("an event");
    assert_eq!(
        (&first.data["old"], &first.data["new"][0]["value"]),
        (&json!([]), &json!("line\n\ndata: 1"))
    );
    put(nodes, "ann?sort=2", b"\xff").await;
    let second = one.next().await.expect("an event").data;
    assert_eq!((&second["sort"], &second["new"][0]["value_base64"]), (&json!("2"), &json!("/w==")));

    let header = format!("Last-Event-ID: {}\r\n", first.id);
    let (mut resumed, _) = Stream::open(nodes.http_address(1), "from=oldest", &header).await;
    assert_eq!(resumed.next().await.expect("an event").data, second);
    let (mut again, _) =
        Stream::open(nodes.http_address(2), &format!("from={}", begun.id), "").await;
    assert_eq!(again.next().await.expect("an event").data, first.data);
}

async fn large_events_keep_their_place_among_small_ones(nodes: &Up) {
    let (mut live, begun) = Stream::open(nodes.http_address(0), "key=big", "").await;
    let values = [1, 2, 40_000, 50_000, 3, 4].map(|size| "x".repeat(size));
    for value in &values {
        put(nodes, "big", value.as_bytes()).await;
    }
    let query = format!("key=big&from={}", begun.id);
    let (mut late, _) = Stream::open(nodes.http_address(2), &query, "").await;
    for value in values {
        let [live, late] = [live.next().await, late.next().await].map(|it| it.expect("an event"));
        assert!(live.data["new"][0]["value"] == value && live.data == late.data, "{}", value.len());
    }
}

async fn wrong_requests_are_refused(nodes: &Up) {
    let (_, whole) = Stream::open(nodes.http_address(0), "", "").await;
    let (_, part) = Stream::open(nodes.http_address(0), "key=ann", "").await;
    for (path, status, kind) in [
        (format!("{WATCH}?from={}", &whole.id[1..]), 400, "invalid"),
        (format!("{WATCH}?from={}", part.id), 422, "cannot-be-had"),
        (format!("{WATCH}?sort=1"), 422, "unfit"),
        (format!("{WATCH}?key={}", "k".repeat(5_000)), 414, "key-too-long"),
        (format!("/v1/tables/plain/watch?from={}", whole.id), 422, "cannot-be-had"),
        ("/v1/tables/plain/watch".to_owned(), 409, "no-feed"),
    ] {
        assert_eq!(
            nodes.ask("GET", &path, &[], b"").await.problem(),
            (status, kind.to_owned()),
            "{path}"
        );
    }
    for (options, status) in [
        (r#"{"feed": "on"}"#, 400),
        (r#"{"feed": {"lanes": 3}}"#, 400),
        (r#"{"feed": {"retention_ms": 1}}"#, 400),
        (r#"{"feed": {"lanes": 8}}"#, 422),
        (r#"{"feed": true, "ttl_ms": 5}"#, 422),
    ] {
        let refused = nodes.ask("PATCH", "/v1/tables/orders", &JSON, options.as_bytes()).await;
        assert_eq!(refused.status, status, "{options}: {refused:?}");
    }
}

async fn watches_are_limited_and_leave_room_for_other_requests(nodes: &Up) {
    let mut streams = Vec::new();
    while streams.len() < WATCHES_MAX {
        streams.push(Stream::open(nodes.http_address(1), "key=ben", "").await.0);
    }
    let refused = nodes.ask_node(1, "GET", WATCH, &[], b"").await;
    assert_eq!(refused.problem(), (503, "overloaded".to_owned()));
    assert_eq!(nodes.ask_node(1, "GET", "/v1/tables/orders", &[], b"").await.status, 200);
    put(nodes, "ben", b"tea").await;
    for stream in &mut streams {
        assert_eq!(stream.next().await.expect("an event").data["new"][0]["value"], "tea");
    }
}

async fn a_browser_receives_events(nodes: &Up) {
    let Some(program) = browser::installed("a feed in a browser") else { return };
    let mut browser = Browser::open(program).await;
    browser.go(&format!("http://{}/healthz", nodes.http_address(0))).await;
    browser.wait_for("location.pathname == '/healthz' && document.readyState == 'complete'").await;
    let script = format!(
        "window.source = new EventSource('{WATCH}?key=cat'); \
         source.onmessage = (message) => {{ window.last = message; }}; true"
    );
    browser.value(&script).await;
    browser.wait_for("source.readyState == EventSource.OPEN").await;
    put(nodes, "cat", b"milk").await;
    browser
        .wait_for("window.last?.lastEventId && JSON.parse(last.data).new[0].value == 'milk'")
        .await;
}

async fn a_feed_that_is_turned_off_ends_its_watches(nodes: &Up) {
    let (mut stream, _) = Stream::open(nodes.http_address(0), "key=dan", "").await;
    put(nodes, "dan", b"last").await;
    let off = nodes.ask("PATCH", "/v1/tables/orders", &JSON, br#"{"feed": false}"#).await;
    let feed = off.json()["feed"].take();
    assert!(off.status == 200 && (feed["phase"] == "draining" || feed.is_null()), "{off:?}");
    assert_eq!(stream.next().await.expect("an event").data["new"][0]["value"], "last");
    let end = stream.next().await.expect("a problem");
    assert_eq!(end.data["type"], "urn:quoit:problem:feed-ended");
    assert!(stream.next().await.is_none());
    // A node that has not heard of the end yet opens the watch, and ends it later.
    let path = format!("{WATCH}?key=dan");
    let again = until_async("the node refuses the watch", async || {
        wanted(nodes.ask("GET", &path, &[("last-event-id", &end.id)], b"").await, |it| {
            it.status != 200
        })
    })
    .await;
    assert_eq!(again.problem(), (410, "feed-ended".to_owned()));
    quoit(nodes, &["tables", "alter", "orders", "--feed", "on"]);
}

async fn a_deleted_token_gets_no_further_event(nodes: &Up) {
    let token = quoit(nodes, &["token", "create", "shop", "--role", "read-only"]);
    let header = format!("Authorization: Bearer {token}\r\n");
    let (mut stream, _) = Stream::open(nodes.http_address(0), "key=eve", &header).await;
    quoit(nodes, &["token", "delete", "shop"]);
    quoit(nodes, &["put", "orders", "eve", "secret"]);
    let refusal = stream.next().await.expect("a problem");
    assert_eq!((&refusal.data["status"], refusal.id.as_str()), (&json!(401), ""));
    assert!(stream.next().await.is_none());
}
