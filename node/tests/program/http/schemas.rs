//! Tables with a schema: their options, typed keys, items and edits. The checks share one cluster.

use serde_json::{Value, json};

use super::*;

const TABLE: &str = "/v1/tables/orders";
const JSON: (&str, &str) = ("content-type", "application/json");

#[tokio::test]
async fn all_routes_take_and_show_items() {
    let nodes = shared_cluster();
    nodes.table("orders", r#"{"key": "id:N", "sort": "day:N"}"#).await;
    nodes.table("no-schema", "").await;
    check_keys(&nodes).await;
    check_edits(&nodes).await;
    check_batch(&nodes).await;
    check_tables(&nodes).await;
}

async fn send(nodes: &Up, method: &str, path: &str, body: Value) -> Answer {
    nodes.ask(method, path, &[JSON], body.to_string().as_bytes()).await
}

async fn get(nodes: &Up, rest: &str) -> Answer {
    nodes.ask("GET", &format!("{TABLE}{rest}"), &[], b"").await
}

fn unfit() -> (u16, String) {
    (422, "unfit".to_owned())
}

async fn check_keys(nodes: &Up) {
    for day in ["10", "-1", "9"] {
        let put =
            send(nodes, "PUT", &format!("{TABLE}/keys/7?sort={day}"), json!({"a": {"S": "b"}}))
                .await;
        assert_eq!(put.status, 201, "{put:?}");
    }
    let nine = json!({"a": {"S": "b"}, "day": {"N": "9"}, "id": {"N": "7"}});
    let read = get(nodes, "/keys/7.0?sort=9").await;
    assert_eq!(read.json(), nine);
    let key = format!("{TABLE}/keys/7?sort=9");
    let document = nodes.ask("GET", &key, &[("accept", "application/json")], b"").await.json();
    assert_eq!(document["siblings"][0]["item"], nine);

    let page = get(nodes, "/keys/7/items?from=-1&limit=2").await.lines();
    assert_eq!((&page[0]["sort"], &page[1]["siblings"][0]["item"]), (&json!("-1"), &nine));
    let cursor = page[2]["cursor"].as_str().expect("there are more");
    assert_eq!(
        get(nodes, &format!("/keys/7/items?cursor={cursor}&to=11")).await.lines()[0]["sort"],
        "10"
    );
    assert_eq!(get(nodes, "/keys/7/items?to=10&order=descending").await.lines()[0]["sort"], "9");
    assert_eq!(get(nodes, "/keys?prefix=7").await.lines()[0], json!({"key": "7", "sort": "-1"}));
    assert_eq!(
        get(nodes, "/keys/7.0/owners").await.json()["token"],
        get(nodes, "/keys/7/owners").await.json()["token"]
    );

    for rest in ["/keys/7", "/keys/seven?sort=1", "/keys/7/items?from=x", "/keys/x/owners"] {
        assert_eq!(get(nodes, rest).await.problem(), unfit(), "{rest}");
    }
    for (method, rest, body) in [
        ("PUT", "?sort=1", json!({"a": "b"})),
        ("PUT", "?sort=1", json!({"id": {"N": "8"}})),
        ("PUT", "?sort=1&ttl=5", json!({})),
        ("POST", "/add?sort=1", json!(1)),
    ] {
        assert_eq!(
            send(nodes, method, &format!("{TABLE}/keys/7{rest}"), body).await.problem(),
            unfit(),
            "{rest}"
        );
    }
    let unchanged = [("if-match", read.header("etag"))];
    assert_eq!(nodes.ask("PUT", &key, &unchanged, b"{}").await.status, 204);
    assert_eq!(nodes.ask("DELETE", &key, &unchanged, b"").await.status, 412);
    assert_eq!(nodes.ask("DELETE", &key, &[], b"").await.status, 204);
    assert_eq!(
        nodes.ask("DELETE", &format!("{TABLE}/keys/7/items"), &[], b"").await.json()["deleted"],
        2
    );
}

async fn check_edits(nodes: &Up) {
    let key = format!("{TABLE}/keys/1?sort=1");
    let count =
        json!({"update": "ADD #n :one", "names": {"#n": "count"}, "values": {":one": {"N": "1"}}})
            .to_string();
    let add = |node| nodes.ask_node(node, "PATCH", &key, &[JSON], count.as_bytes());
    let (one, two, three) = tokio::join!(add(0), add(1), add(2));
    assert_eq!([one.status, two.status, three.status], [204; 3], "{one:?}");
    // Any id of the present may be repeated. The first attempt under it makes the edit, and the second finds it.
    let written_ms: u64 =
        get(nodes, "/keys/1?sort=1").await.header("quoit-written-ms").parse().expect("a time");
    let id = format!("{:032x}{:016x}", 7, (written_ms + 1) << 16);
    let repeats = [JSON, ("quoit-repeats", &id)];
    for node in 0..2 {
        let repeated = nodes.ask_node(node, "PATCH", &key, &repeats, count.as_bytes()).await;
        assert_eq!(repeated.status, 204, "{repeated:?}");
    }
    assert_eq!(nodes.ask("PATCH", &key, &repeats, b"{}").await.json()["outcome"], "unknown");

    let create = json!({"put": {}, "condition": "attribute_not_exists(id)", "return": "both"});
    let refused = send(nodes, "PATCH", &key, create.clone()).await;
    assert_eq!(refused.problem(), (412, "precondition-failed".into()));
    assert_eq!(refused.json()["old"]["count"], json!({"N": "4"}));
    assert_eq!(send(nodes, "PATCH", &key, json!({"update": "SET a = b"})).await.problem(), unfit());
    assert_eq!(
        send(nodes, "PATCH", "/v1/tables/no-schema/keys/1", json!({"delete": true}))
            .await
            .problem(),
        unfit()
    );
    assert_eq!(
        nodes.ask("PATCH", &key, &[JSON, ("if-match", "*")], count.as_bytes()).await.status,
        422
    );
    assert_eq!(send(nodes, "PATCH", &key, json!({"delete": true})).await.status, 204);
    let new = json!({"day": {"N": "1"}, "id": {"N": "1"}});
    assert_eq!(send(nodes, "PATCH", &key, create).await.json(), json!({"old": null, "new": new}));
}

async fn check_batch(nodes: &Up) {
    let lines = [
        json!({"op": "get", "key": "1", "sort": "1"}),
        json!({"op": "put", "key": "2", "sort": "1", "item": {"until": {"N": "9999999999"}}}),
        json!({"op": "edit", "key": "3", "sort": "1", "edit": {"put": {}, "return": "new"}}),
        json!({"op": "put", "key": "1", "sort": "1", "item": {}, "if_absent": true}),
        json!({"op": "put", "key": "1", "sort": "1", "item": {}, "if_value": "{}"}),
        json!({"op": "put", "key": "4", "sort": "1", "value": "text"}),
        json!({"op": "add", "key": "4", "sort": "1"}),
    ];
    let body: String = lines.iter().map(|line| format!("{line}\n")).collect();
    let answers =
        nodes.ask("POST", &format!("{TABLE}/batch"), &LINES, body.as_bytes()).await.lines();
    let statuses: Vec<_> = answers.iter().map(|answer| answer["status"].clone()).collect();
    assert_eq!(statuses, [200, 204, 200, 412, 204, 422, 422], "{answers:#?}");
    assert_eq!(answers[0]["siblings"][0]["item"]["id"], json!({"N": "1"}));
    assert_eq!(answers[2]["new"]["id"], json!({"N": "3"}));
}

async fn check_tables(nodes: &Up) {
    let same = send(nodes, "PUT", TABLE, json!({"key": "id:N", "sort": "day:N"})).await;
    assert_eq!((same.status, &same.json()["schema"]["sort"]), (200, &json!("day:N")));
    for other in [json!({"key": "id:N"}), json!({"policy": "register"})] {
        assert_eq!(send(nodes, "PUT", TABLE, other).await.problem(), (409, "table-differs".into()));
    }
    for wrong in
        [json!({"key": "id"}), json!({"sort": "day:N"}), json!({"key": "id:S", "w": "one"})]
    {
        assert_eq!(send(nodes, "PUT", "/v1/tables/other", wrong).await.status, 422);
    }
    let until = json!({"ttl_attribute": "until"});
    assert_eq!(send(nodes, "PATCH", "/v1/tables/no-schema", until.clone()).await.status, 422);
    assert_eq!(send(nodes, "PATCH", TABLE, until).await.json()["schema"]["ttl_attribute"], "until");

    let long = format!("/v1/tables/{}", "long".repeat(30));
    assert_eq!(send(nodes, "PUT", &long, json!({})).await.status, 400);
    assert_eq!(send(nodes, "PUT", &long, json!({"key": "id:B"})).await.status, 201);
    assert_eq!(
        nodes.ask("GET", &long, &[], b"").await.json()["schema"]["full_name"],
        "long".repeat(30)
    );
}
