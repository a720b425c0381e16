//! A condition or a context that a table cannot keep is refused, by HTTP and by the commands.

use serde_json::json;

use super::JSON;
use crate::http::{Answer, Http, LINES, Up, client};
use crate::shared_cluster;

/// Creates a table whose key `k` has a value. Returns the path of the key, and its reading.
async fn table_with_value(nodes: &Up, name: &str, policy: &str) -> (String, Answer) {
    nodes.table(name, &json!({ "policy": policy }).to_string()).await;
    let key = format!("/v1/tables/{name}/keys/k");
    nodes.ask("PUT", &key, &[], b"kept").await;
    let reading = nodes.ask("GET", &key, &[], b"").await;
    (key, reading)
}

#[track_caller]
fn assert_refused(problem: &serde_json::Value, advice: &str) {
    assert_eq!(
        (&problem["status"], &problem["outcome"]),
        (&422.into(), &"not_done".into()),
        "{problem}"
    );
    assert!(problem["detail"].as_str().is_some_and(|it| it.contains(advice)), "{problem}");
}

async fn problem_of_line(nodes: &Up, table: &str, line: serde_json::Value) -> serde_json::Value {
    let path = format!("/v1/tables/{table}/batch");
    nodes.ask("POST", &path, &LINES, line.to_string().as_bytes()).await.lines()[0]["problem"].take()
}

#[tokio::test]
async fn only_a_register_table_takes_conditions() {
    let nodes = shared_cluster();
    for (policy, advice) in [("latest", "policy register"), ("siblings", "Quoit-Context")] {
        let table = &format!("unconditional-{policy}");
        let (key, reading) = table_with_value(&nodes, table, policy).await;
        let (tag, context) = (reading.header("etag"), reading.header("quoit-context"));
        for method in ["PUT", "DELETE"] {
            for name in ["if-match", "if-none-match"] {
                for value in ["*", tag, "\"other\""] {
                    assert_refused(
                        &nodes.ask(method, &key, &[(name, value)], b"").await.json(),
                        advice,
                    );
                }
            }
        }
        let head = format!(
            "PUT {key} HTTP/1.1\r\nhost: localhost\r\nif-match: *\r\nexpect: 100-continue\r\ncontent-length: 1\r\n\r\n"
        );
        assert!(client::send_raw(nodes.http_address(0), &head).await.starts_with("HTTP/1.1 422 "));
        for line in [
            json!({ "op": "put", "key": "new", "value": "v", "if_absent": true }),
            json!({ "op": "put", "key": "k", "value": "v", "if_context": context }),
            json!({ "op": "delete", "key": "k", "if_context": context }),
        ] {
            assert_refused(&problem_of_line(&nodes, table, line).await, advice);
        }
        let read = nodes.json(&["get", table, "k"]);
        let context = read["context"].as_str().expect("text");
        nodes.fails(&["put", table, "new", "v", "--if-absent"], 2, advice);
        nodes.fails(&["put", table, "k", "v", "--if-context", context], 2, advice);
        nodes.fails(&["delete", table, "k", "--if-context", context], 2, advice);
        // Nothing was written, and reads keep their conditions.
        assert_eq!(nodes.ask("GET", &key, &[("if-none-match", tag)], b"").await.status, 304);
        assert_eq!(nodes.run(&["keys", table]), "k\n");
    }
}

#[tokio::test]
async fn only_a_siblings_table_takes_contexts() {
    let nodes = shared_cluster();
    for (policy, advice) in [("latest", "policy siblings"), ("register", "If-Match")] {
        let table = &format!("contextless-{policy}");
        let (key, reading) = table_with_value(&nodes, table, policy).await;
        let context = reading.header("quoit-context");
        for method in ["PUT", "DELETE"] {
            let refused = nodes.ask(method, &key, &[("quoit-context", context)], b"").await;
            assert_refused(&refused.json(), advice);
        }
        for line in [
            json!({ "op": "put", "key": "k", "value": "v", "context": context }),
            json!({ "op": "delete", "key": "k", "context": context }),
        ] {
            assert_refused(&problem_of_line(&nodes, table, line).await, advice);
        }
        for read in [nodes.json(&["get", table, "k"])["context"].as_str().expect("text"), ""] {
            nodes.fails(&["put", table, "k", "v", "--context", read], 2, advice);
            nodes.fails(&["delete", table, "k", "--context", read], 2, advice);
        }
        assert_eq!(nodes.ask("GET", &key, &[], b"").await.body, "kept");
    }

    // The context of an absent register covers no value, but is not empty.
    let path = "/v1/tables/contextless-register/batch";
    let absent = nodes.ask("POST", path, &LINES, br#"{"op":"get","key":"absent"}"#).await.lines();
    let line =
        json!({ "op": "put", "key": "absent", "value": "v", "context": absent[0]["context"] });
    assert_refused(&problem_of_line(&nodes, "contextless-register", line).await, "if_context");
}

#[tokio::test]
async fn no_write_ignores_a_context_or_a_date() {
    let nodes = shared_cluster();
    let (key, reading) = table_with_value(&nodes, "heedful", "register").await;
    let context = ("quoit-context", reading.header("quoit-context"));
    let date = ("if-unmodified-since", "Sat, 01 Jan 2000 00:00:00 GMT");
    for (method, path, header, advice) in [
        ("POST", &*format!("{key}/add"), context, "single key"),
        ("PATCH", &key, context, "single key"),
        ("DELETE", &format!("{key}/items"), context, "single key"),
        ("POST", "/v1/tables/heedful/batch", context, "single key"),
        ("POST", "/v1/transactions", context, "single key"),
        ("PUT", &key, date, "If-Match"),
        ("DELETE", &key, date, "If-Match"),
        ("PUT", "/v1/buckets/heedful/objects/k", date, "If-Match"),
    ] {
        assert_refused(&nodes.ask(method, path, &[JSON, header], b"").await.json(), advice);
    }
    assert_eq!(nodes.ask("GET", &key, &[], b"").await.body, "kept");
}

#[tokio::test]
async fn no_change_of_a_table_or_an_index_takes_a_condition() {
    let nodes = shared_cluster();
    let (key, _) = table_with_value(&nodes, "unconditional", "register").await;
    nodes.run(&["index", "create", "unconditional", "old", "--partition", "/user"]);
    for (method, path, body) in [
        ("PUT", "", r#"{"policy": "register"}"#),
        ("PUT", "-new", "{}"),
        ("PATCH", "", r#"{"ttl_ms": 60000}"#),
        ("POST", "/rename", r#"{"to": "unconditional-new"}"#),
        ("POST", "/truncate", "{}"),
        ("PUT", "/indexes/new", r#"{"partition": "/town"}"#),
        ("DELETE", "/indexes/old", ""),
    ] {
        let path = format!("/v1/tables/unconditional{path}");
        for name in ["if-match", "if-none-match"] {
            let answer = nodes.ask(method, &path, &[JSON, (name, "*")], body.as_bytes()).await;
            assert_refused(&answer.json(), "keys of register tables");
        }
    }
    assert_eq!(nodes.ask("GET", &key, &[], b"").await.body, "kept");
    for (path, status) in [("-new", 404), ("/indexes/new", 404), ("/indexes/old", 200)] {
        let path = format!("/v1/tables/unconditional{path}");
        assert_eq!(nodes.ask("GET", &path, &[], b"").await.status, status, "{path}");
    }
}

#[test]
fn put_stops_reading_at_the_limit_of_a_value() {
    let nodes = shared_cluster();
    nodes.run(&["tables", "create", "endless"]);
    nodes.fails(&["put", "endless", "k", "--file", "/dev/zero"], 2, "4194304 bytes");
    let zeros = std::fs::File::open("/dev/zero").expect("every system has it");
    quoit_sandbox::fails(
        nodes.command(&["put", "endless", "k"]).stdin(zeros),
        2,
        "standard input has more",
    );
    let fitting = nodes.path("fitting");
    std::fs::write(&fitting, vec![7; 4 << 20]).expect("the folder is ours");
    nodes.run(&["put", "endless", "k", "--file", fitting.to_str().expect("text")]);
}
