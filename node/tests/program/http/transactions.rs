//! `POST /v1/transactions`.

use serde_json::{Value, json};

use super::*;

/// The path, with a long timeout for a loaded machine.
const PATH: &str = "/v1/transactions?timeout=50";

async fn transact(nodes: &Up, node: usize, headers: &[(&str, &str)], actions: &[Value]) -> Answer {
    let headers = [headers, &[("content-type", "application/json")]].concat();
    let body = json!({ "actions": actions }).to_string();
    nodes.ask_node(node, "POST", PATH, &headers, body.as_bytes()).await
}

fn add(table: &str, key: &str, amount: i64) -> Value {
    json!({"op": "add", "table": table, "key": key, "amount": amount})
}

#[tokio::test]
async fn a_transaction_takes_effect_wholly_and_once_at_any_node() {
    let nodes = cluster().start();
    nodes.table("accounts", r#"{"policy": "register"}"#).await;
    nodes.table("users", r#"{"policy": "register"}"#).await;
    nodes.table("plain", "").await;
    results_and_reasons_name_each_key(&nodes).await;
    bad_input_is_refused_before_anything_is_written(&nodes).await;
    a_repetition_is_recognised_at_another_node(&nodes).await;
    callers_have_their_own_rights_and_idempotency_keys(&nodes).await;
    nodes.stop();
}

async fn results_and_reasons_name_each_key(nodes: &Up) {
    let claim = json!({"op": "put", "table": "users", "key_base64": "/w==", "value": "ann", "if_absent": true, "return_old": true});
    let actions = [add("accounts", "ann", 5), claim];
    let done = transact(nodes, 0, &[], &actions).await.json();
    assert_eq!(
        (&done["results"][0]["sum"], &done["results"][1]["key_base64"]),
        (&json!(5), &json!("/w==")),
        "{done}"
    );
    let refused = transact(nodes, 1, &[], &actions).await;
    assert_eq!(refused.problem(), (412, "precondition-failed".into()));
    let Value::Object(refusal) = refused.json() else { panic!("{refused:?}") };
    assert_eq!(refusal["outcome"], "not_done");
    assert_eq!(refusal["reasons"][0], json!({"table": "accounts", "key": "ann", "reason": "none"}));
    let second = &refusal["reasons"][1];
    assert_eq!((&second["reason"], &second["value"]), (&json!("condition_false"), &json!("ann")));

    let got = nodes.ask_node(2, "GET", "/v1/tables/accounts/keys/ann", &[], b"").await;
    assert_eq!(got.body, "5");
    let context = got.header("quoit-context");
    let delete = json!({"op": "delete", "table": "accounts", "key": "ann", "if_context": context});
    assert_eq!(transact(nodes, 2, &[], &[delete]).await.status, 200);
}

async fn bad_input_is_refused_before_anything_is_written(nodes: &Up) {
    let first = || add("accounts", "spared", 1);
    let put = |value: Value| json!({"op": "put", "table": "users", "key": "a", "value": value});
    let many = (0..100).map(|key| add("users", &key.to_string(), 1));
    for (actions, status, reason) in [
        (many.chain([first()]).collect(), 422, "has 101 keys"),
        (vec![first(), first()], 422, "actions 1 and 2 have the same key"),
        (vec![first(), add("plain", "a", 1)], 422, "plain has the policy latest"),
        (vec![first(), add("none", "a", 1)], 404, "no table"),
        (vec![first(), put(7.into())], 400, "action 2: value: invalid type"),
        (vec![first(), put("a".repeat(5 << 20).into())], 413, "(4 MiB)"),
    ] {
        let problem = transact(nodes, 0, &[], &actions).await.json();
        assert_eq!(
            (&problem["status"], &problem["outcome"]),
            (&json!(status), &json!("not_done")),
            "{problem}"
        );
        assert!(problem["detail"].as_str().is_some_and(|it| it.contains(reason)), "{problem}");
    }
    assert_eq!(nodes.ask("POST", PATH, &[], b"").await.status, 415);
    assert_eq!(nodes.ask("GET", "/v1/tables/accounts/keys/spared", &[], b"").await.status, 404);
}

async fn a_repetition_is_recognised_at_another_node(nodes: &Up) {
    let now_ms = std::time::UNIX_EPOCH.elapsed().expect("the clock is right").as_millis();
    // The first table has the id 1.
    let lost = format!("{:032x}{:016x}{:08x}", 7, now_ms << 16, 1);
    for header in [("idempotency-key", "order-7"), ("quoit-repeats", &lost)] {
        for node in 0..3 {
            let answer = transact(nodes, node, &[header], &[add("accounts", "once", 1)]).await;
            assert!(
                answer.status == 200 && (node == 0 || answer.json()["done_earlier"] == true),
                "{answer:?}"
            );
        }
    }
    let other =
        transact(nodes, 1, &[("idempotency-key", "order-7")], &[add("accounts", "once", 2)]).await;
    assert_eq!(other.problem(), (422, "idempotency-mismatch".into()));
    assert_eq!(nodes.ask("GET", "/v1/tables/accounts/keys/once", &[], b"").await.body, "2");
    let broken = transact(nodes, 0, &[("quoit-repeats", &lost)], &[]).await.json();
    assert_eq!((&broken["outcome"], &broken["change_id"]), (&json!("unknown"), &json!(lost)));
}

async fn callers_have_their_own_rights_and_idempotency_keys(nodes: &Up) {
    let bearer = |words: &[&str]| {
        let token = nodes.run(&[&["token", "create"], words].concat());
        format!("Bearer {}", token.trim())
    };
    let clerk = bearer(&["clerk", "--role", "read-write", "--table", "accounts"]);
    let auditor = bearer(&["auditor", "--role", "read-only"]);
    let as_clerk = [("authorization", clerk.as_str()), ("idempotency-key", "order-7")];
    let get = |table| json!({"op": "get", "table": table, "key": "once"});
    let forbidden =
        transact(nodes, 0, &as_clerk, &[add("accounts", "once", 1), get("users")]).await;
    assert_eq!(
        (forbidden.problem(), &forbidden.json()["outcome"]),
        ((403, "forbidden".into()), &json!("not_done"))
    );
    let own = transact(nodes, 0, &as_clerk, &[add("accounts", "once", 1)]).await.json();
    assert_eq!(own["results"][0]["sum"], 3, "another caller has used this key: {own}");

    let as_auditor = [("authorization", auditor.as_str())];
    let read = transact(nodes, 1, &as_auditor, &[get("accounts"), get("users")]).await.json();
    assert_eq!(
        (&read["results"][0]["value"], &read["results"][1]["value"]),
        (&json!("3"), &Value::Null),
        "{read}"
    );
    assert_eq!(transact(nodes, 1, &as_auditor, &[add("users", "a", 1)]).await.status, 403);
    assert_eq!(transact(nodes, 1, &[], &[get("users")]).await.status, 401);
}
