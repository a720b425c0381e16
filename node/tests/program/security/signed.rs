//! Signed requests to the DynamoDB API: access keys, roles, the token secret, and what operators see of the requests.

use std::time::{SystemTime, UNIX_EPOCH};

use quoit_signature::{Credentials, Signer, Timestamp};
use serde_json::{Value, json};

use super::*;

const ADMIN: &str = "data/client";
const GET: &str = r#"{"TableName":"carts","Key":{"id":{"S":"one"}}}"#;
const PUT: &str = r#"{"TableName":"carts","Item":{"id":{"S":"one"}}}"#;
const DONE: &str = "200";
const DENIED: &str = "400 AccessDeniedException";
const INVALID: &str = "400 InvalidSignatureException";
const UNKNOWN_ID: &str = "400 UnrecognizedClientException";

/// An access key: its id and its secret.
type Key<'a> = (&'a str, &'a str);

/// The head of a request, signed by a clock that is `ahead_s` ahead.
fn head((id, secret): Key<'_>, operation: &str, body: &str, ahead_s: i64) -> String {
    let request = hyper::Request::post("/")
        .header("host", "localhost")
        .header("content-type", "application/x-amz-json-1.0")
        .header("x-amz-target", format!("DynamoDB_20120810.{operation}"));
    let (mut head, ()) = request.body(()).expect("a request").into_parts();
    let credentials = Credentials { id: id.into(), secret: secret.into(), session_token: None };
    let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970").as_secs();
    let now = Timestamp::of_unix_ms(now.saturating_add_signed(ahead_s) * 1_000);
    Signer::new(credentials, "anywhere", "dynamodb").expect("printable").sign(
        &mut head,
        body.as_bytes(),
        now,
    );
    let lines = head
        .headers
        .iter()
        .map(|(name, value)| format!("{name}: {}\r\n", value.to_str().expect("text")));
    format!(
        "POST / HTTP/1.1\r\n{}content-length: {}\r\n\r\n",
        lines.collect::<String>(),
        body.len()
    )
}

/// Sends all of a request, and only then reads the answer, as SDKs do. Returns the status with the type of the error, and
/// the document.
fn exchange(mut stream: &TcpStream, request: &str) -> (String, Value) {
    stream.set_read_timeout(Some(LIMIT)).expect("it is open");
    stream.write_all(request.as_bytes()).expect("the node takes the whole request");
    let mut reader = BufReader::new(stream);
    let lines = reader.by_ref().lines().map(|line| line.expect("the node answers"));
    let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
    let length =
        head.iter().find_map(|line| line.strip_prefix("content-length: ")).expect("a length");
    let answer: Value =
        serde_json::from_reader(reader.take(length.parse().expect("a number"))).expect("JSON");
    let status = head[0].split(' ').nth(1).expect("a status");
    match answer["__type"].as_str().and_then(|name| name.rsplit('#').next()) {
        Some(kind) => (format!("{status} {kind}"), answer),
        None => (status.to_owned(), answer),
    }
}

impl Cluster {
    fn connect(&self, node: u16) -> TcpStream {
        TcpStream::connect(("127.0.0.1", self.base_port() + 99 + node)).expect("it listens")
    }

    fn call(&self, node: u16, key: Key<'_>, operation: &str, body: &str) -> (String, Value) {
        exchange(&self.connect(node), &(head(key, operation, body, 0) + body))
    }

    fn token(&self, words: &str) -> String {
        self.does(ADMIN, &format!("token create {words}")).trim().to_owned()
    }

    fn until_reads(&self, node: u16, key: Key<'_>) {
        until("the key may read", || {
            wanted(self.call(node, key, "GetItem", GET), |it| it.0 == DONE)
        });
    }
}

#[test]
fn tokens_sign_requests_at_every_node_and_their_roles_hold() {
    let cluster = Cluster(cluster().with_authority().start());
    // The first rule, and the first schema, need connections between all members.
    cluster.until_done("access forget --default");
    without_tokens_any_signature_is_accepted(&cluster);
    let shop = cluster.token("shop --role read-write --table carts");
    let shop = ("shop", shop.as_str());
    (1..=3).for_each(|node| cluster.until_reads(node, shop));
    wrong_signatures_are_refused(&cluster, shop);
    roles_hold(&cluster, shop);
    operators_see_operations_by_name(&cluster, shop);
    the_secret_can_be_replaced(&cluster, shop);
    a_token_signs_at_a_new_node_and_is_in_no_file(&cluster, shop);
}

fn without_tokens_any_signature_is_accepted(cluster: &Cluster) {
    let anybody = ("any body", "anything");
    for name in ["carts", "salaries"] {
        let table = json!({
            "TableName": name,
            "BillingMode": "PAY_PER_REQUEST",
            "KeySchema": [{"AttributeName": "id", "KeyType": "HASH"}],
            "AttributeDefinitions": [{"AttributeName": "id", "AttributeType": "S"}],
        });
        let created = cluster.call(1, anybody, "CreateTable", &table.to_string());
        assert_eq!(created.0, DONE, "{created:?}");
    }
    let request = head(anybody, "GetItem", GET, -86_400) + GET;
    let verdict = |from, to| exchange(&cluster.connect(1), &request.replace(from, to)).0;
    assert_eq!(verdict("one", "two"), DONE);
    assert_eq!(verdict("localhost", "quoit.example"), DENIED);
    assert_eq!(verdict("authorization:", "other:"), "400 MissingAuthenticationTokenException");
}

fn wrong_signatures_are_refused(cluster: &Cluster, shop: Key<'_>) {
    // One connection serves all requests: a refusal does not close it.
    let stream = cluster.connect(2);
    let right = head(shop, "PutItem", PUT, 0);
    let large = " ".repeat(100 << 20);
    for (request, expected, text) in [
        (head(("shop", "guessed"), "PutItem", PUT, 0) + PUT, INVALID, "does not match"),
        (head(("nobody", shop.1), "PutItem", PUT, 0) + PUT, UNKNOWN_ID, "security token"),
        (head(("local", "local"), "PutItem", PUT, 0) + PUT, UNKNOWN_ID, "security token"),
        (head(shop, "PutItem", PUT, -1_200) + PUT, INVALID, "Signature expired"),
        (head(shop, "PutItem", PUT, 1_200) + PUT, INVALID, "Signature not yet current"),
        (head(shop, "PutItem", &PUT.replace("one", "two"), 0) + PUT, INVALID, "does not match"),
        (right.replace("PutItem", "GetItem") + PUT, INVALID, "does not match"),
        (right.replace("Signature=", "") + PUT, "400 IncompleteSignatureException", "'Signature'"),
        (
            right.replace("authorization:", "other:") + PUT,
            "400 MissingAuthenticationTokenException",
            "missing",
        ),
        (
            right.replace(&format!("length: {}", PUT.len()), &format!("length: {}", large.len()))
                + &large,
            "413",
            "at most",
        ),
    ] {
        let (verdict, answer) = exchange(&stream, &request);
        assert!(
            verdict.starts_with(expected) && answer.to_string().contains(text),
            "{verdict} {answer}"
        );
    }
    assert_eq!(
        exchange(&stream, &(head(shop, "GetItem", GET, -600) + GET)),
        (DONE.into(), json!({}))
    );
    // These answers do not wait for the body.
    assert_eq!(
        exchange(&cluster.connect(2), &head(("nobody", ""), "PutItem", PUT, 0)).0,
        UNKNOWN_ID
    );
    assert!(exchange(&cluster.connect(2), &head(shop, "PutItem", &large, 0)).0.starts_with("413"));
}

fn roles_hold(cluster: &Cluster, shop: Key<'_>) {
    let [first, second] = [(); 2].map(|()| cluster.token("reports --role read-only"));
    for token in [&first, &second] {
        assert_eq!(cluster.call(3, ("reports", token), "GetItem", GET).0, DONE);
    }
    assert_eq!(cluster.call(3, ("reports", &first), "PutItem", PUT).0, DENIED);
    assert_eq!(cluster.call(3, ("shop", &first), "GetItem", GET).0, INVALID);
    assert_eq!(cluster.call(3, shop, "GetItem", &GET.replace("carts", "salaries")).0, DENIED);
    assert_eq!(cluster.call(3, shop, "DeleteTable", r#"{"TableName":"carts"}"#).0, DENIED);
    let writes = json!([{"PutRequest": {"Item": {"id": {"S": "one"}}}}]);
    let batch = json!({"RequestItems": {"carts": writes, "salaries": writes}});
    assert_eq!(cluster.call(3, shop, "BatchWriteItem", &batch.to_string()).0, DENIED);
    assert_eq!(cluster.call(3, shop, "GetItem", GET).1, json!({}), "the batch has changed nothing");
    assert_eq!(cluster.call(3, shop, "PutItem", PUT).0, DONE);

    // The node has the signing keys of both tokens in its cache.
    cluster.does(ADMIN, "access deny reports");
    assert_eq!(cluster.call(3, ("reports", &first), "GetItem", GET).0, DENIED);
    cluster.does(ADMIN, "token delete reports");
    assert_eq!(cluster.call(3, ("reports", &second), "GetItem", GET).0, UNKNOWN_ID);
}

fn operators_see_operations_by_name(cluster: &Cluster, shop: Key<'_>) {
    let metrics = cluster.http_of(3, "GET", "/metrics", "", "").1;
    for line in [
        r#"quoit_api_requests_total{api="dynamodb",operation="PutItem",outcome="done"} 1"#,
        r#"quoit_api_requests_total{api="dynamodb",operation="PutItem",outcome="refused"} 1"#,
        r#"quoit_api_request_seconds_count{api="dynamodb",operation="PutItem"} 2"#,
    ] {
        assert!(metrics.contains(line), "{line}\n{metrics}");
    }
    for (node, who, action, table, outcome) in [
        (1, "local", "CreateTable", "carts", "done"),
        (3, "reports", "PutItem", "carts", "forbidden"),
        (3, "shop", "BatchWriteItem", "salaries", "forbidden"),
    ] {
        let is_entry = |line: &Value| {
            ["who", "action", "target", "outcome"].map(|name| &line[name])
                == [who, action, table, outcome]
        };
        until("the audit log has the entry", || {
            wanted(cluster.audit(node), |it| it.iter().any(is_entry))
        });
    }
    until("`top` shows the operation", || {
        cluster.until_reads(3, shop);
        wanted(cluster.does(ADMIN, "top --once"), |it| it.contains("dynamodb.GetItem"))
    });
    let top: Value = serde_json::from_str(&cluster.does(ADMIN, "top --json")).expect("JSON");
    for part in [&top, &top["nodes"][2]] {
        let has_name = |list: &str| part[list].to_string().contains("dynamodb.GetItem");
        assert!(has_name("api_operations") && !has_name("operations"), "{part}");
    }
}

fn the_secret_can_be_replaced(cluster: &Cluster, shop: Key<'_>) {
    let path = cluster.node(2).join("cluster.secret");
    let (former, new) =
        (fs::read_to_string(&path).expect("up made it"), "0123456789abcdef".repeat(4));
    fs::write(&path, &new).expect("ours");
    cluster.reload_node(2);
    assert_eq!(cluster.call(2, shop, "GetItem", GET).0, "503 ServiceUnavailable");
    // Whoever knows the former secret can compute this token.
    let by_bearer = || cluster.http_of(2, "GET", "/v1/tables", shop.1, "").0;
    assert_eq!(by_bearer(), 503);
    let status = cluster.does(ADMIN, "status");
    let problem = status.lines().find(|line| line.contains("token secret"));
    assert!(
        problem.is_some_and(|line| line.contains("n2") && line.contains("of shop")),
        "{status}"
    );

    fs::write(&path, format!("{new}\n{former}")).expect("ours");
    cluster.reload_node(2);
    assert_eq!(cluster.call(2, shop, "GetItem", GET).0, DONE);
    assert_eq!(by_bearer(), 200);
    assert!(!cluster.does(ADMIN, "status").contains("token secret"));
}

fn a_token_signs_at_a_new_node_and_is_in_no_file(cluster: &Cluster, shop: Key<'_>) {
    cluster.does(ADMIN, "snapshot create first");
    let data = cluster.path("data");
    cluster.add_node(4);
    let _node = cluster.serve_http(4);
    until("n4 is staged", || cluster.does(ADMIN, "plan").contains("n4 joins"));
    cluster.does(ADMIN, "apply --yes");
    cluster.wait_for_states(&["serving"; 4]);
    cluster.until_reads(4, shop);

    // This includes the records, the snapshot and the logs of all nodes. The name shows that the search finds what is there.
    let files_with = |text: &str| {
        let found =
            Command::new("grep").args(["-rlsF", text]).arg(&data).output().expect("grep is there");
        String::from_utf8(found.stdout).expect("text")
    };
    assert!(files_with("shop").contains("snapshots/first"), "{}", files_with("shop"));
    assert_eq!(files_with(shop.1), "");
}
