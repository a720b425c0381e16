//! Changes of table options.

use super::*;

const JSON: [(&str, &str); 1] = [("content-type", "application/json")];

#[tokio::test]
async fn a_patch_changes_only_the_given_options_on_every_node() {
    const PATH: &str = "/v1/tables/patched";
    let nodes = shared_cluster();
    nodes.table("patched", r#"{"ttl_ms": 60000}"#).await;
    let mut expected = nodes.ask_node(1, "GET", PATH, &[], b"").await.json();
    let levels = nodes.ask("PATCH", PATH, &JSON, br#"{"r": "one", "w": "all"}"#).await;
    assert_eq!(levels.status, 200, "{levels:?}");
    (expected["r"], expected["w"]) = ("one".into(), "all".into());
    assert_eq!(levels.json(), expected);
    let endless = nodes.ask("PATCH", PATH, &JSON, br#"{"ttl_ms": null}"#).await;
    expected["ttl_ms"] = serde_json::Value::Null;
    assert_eq!((endless.status, endless.json()), (200, expected.clone()));
    until_async("another node shows the new options", async || {
        nodes.ask_node(1, "GET", PATH, &[], b"").await.json() == expected
    })
    .await;
}

#[tokio::test]
async fn a_refused_patch_gives_the_reason_and_changes_nothing() {
    const PATH: &str = "/v1/tables/unpatched";
    let nodes = shared_cluster();
    nodes.table("unpatched", "").await;
    let before = nodes.ask("GET", PATH, &[], b"").await.json();
    for (options, status, kind) in [
        (r#"{"n": 2}"#, 400, "invalid"),
        (r#"{"policy": "latest"}"#, 400, "invalid"),
        (r#"{"sloppy": true, "r": "one"}"#, 400, "invalid"),
        (r#"{"r": null}"#, 400, "invalid"),
        (r#"{"ttl_ms": 0}"#, 400, "invalid"),
        (r#"{"levels": "one"}"#, 400, "invalid"),
        ("", 400, "invalid"),
        (r#"{"w": 4}"#, 422, "cannot-be-had"),
    ] {
        let refused = nodes.ask("PATCH", PATH, &JSON, options.as_bytes()).await;
        assert_eq!(refused.problem(), (status, kind.to_owned()), "{options}");
        assert_eq!(refused.json()["outcome"], "not_done", "{options}");
    }
    let fixed = nodes.ask("PATCH", PATH, &JSON, br#"{"n": 2}"#).await.json();
    let detail = fixed["detail"].as_str().expect("text");
    assert!(detail.contains("`quoit tables alter TABLE --n N`"), "{detail}");
    let elsewhere = nodes.ask("PATCH", "/v1/tables/elsewhere", &JSON, br#"{"r": "one"}"#).await;
    assert_eq!(elsewhere.problem(), (404, "unknown-table".into()));
    let unmet = [JSON[0], ("if-none-match", "*")];
    let refused = nodes.ask("PATCH", PATH, &unmet, br#"{"r": "one"}"#).await;
    assert_eq!(refused.problem(), (422, "cannot-be-had".into()));
    assert_eq!(nodes.ask("GET", PATH, &[], b"").await.json(), before);
}

#[tokio::test]
async fn repeating_a_put_after_a_patch_returns_the_current_options() {
    const PATH: &str = "/v1/tables/put-twice";
    let nodes = shared_cluster();
    nodes.table("put-twice", "").await;
    let first = br#"{"w": "quorum"}"#;
    let altered = nodes.ask("PATCH", PATH, &JSON, br#"{"w": "all", "ttl_ms": 60000}"#).await;
    let again = nodes.ask("PUT", PATH, &JSON, first).await;
    assert_eq!((again.status, again.json()), (200, altered.json()));
    let other = nodes.ask("PUT", PATH, &JSON, br#"{"sloppy": true}"#).await;
    assert_eq!(other.problem(), (409, "table-differs".into()));
}

#[tokio::test]
async fn a_table_has_one_number_of_replicas_or_one_for_each_datacenter() {
    const PATH: &str = "/v1/tables/two-replicas";
    let nodes = shared_cluster();
    nodes.table("two-replicas", r#"{"n": {"local": 2}}"#).await;
    let shown = nodes.ask("GET", PATH, &[], b"").await.json();
    assert_eq!((&shown["n"], shown.get("datacenters")), (&2.into(), None), "{shown}");
    let again = nodes.ask("PUT", PATH, &JSON, br#"{"n": 2}"#).await;
    assert_eq!((again.status, again.json()), (200, shown));
    for (n, status, kind) in [
        (r#"{"elsewhere": 2}"#, 422, "cannot-be-had"),
        (r#"{"local": 2, "elsewhere": 2}"#, 422, "cannot-be-had"),
        (r#"{"local": 0}"#, 422, "cannot-be-had"),
        (r#"{"local": 4}"#, 422, "cannot-be-had"),
        (r#"{"local": "two"}"#, 400, "invalid"),
        ("{}", 400, "invalid"),
        (r#""two""#, 400, "invalid"),
    ] {
        let options = format!(r#"{{"n": {n}}}"#);
        let refused = nodes.ask("PUT", "/v1/tables/other", &JSON, options.as_bytes()).await;
        assert_eq!(refused.problem(), (status, kind.to_owned()), "{options}");
        assert_eq!(refused.json()["outcome"], "not_done", "{options}");
    }
}

#[tokio::test]
async fn the_first_request_to_a_table_that_was_made_again_finds_it() {
    let nodes = cluster().start();
    nodes.table("again", "").await;
    let client = nodes.client_async().await;
    let (key, batch) = ("/v1/tables/again/keys/k", "/v1/tables/again/batch");
    for is_batch in [false, true, false] {
        assert_eq!(nodes.ask("GET", key, &[], b"").await.problem().1, "absent");
        client.drop_table("again").await.expect("dropped");
        let options = quoit_client::TableOptions::default();
        client.create_table("again", options).await.expect("created");
        wait_for_equal_records(&nodes).await;
        if is_batch {
            let line = br#"{"op":"delete","key":"k"}"#;
            assert_eq!(nodes.ask("POST", batch, &LINES, line).await.lines()[0]["status"], 204);
        } else {
            assert_eq!(nodes.ask("DELETE", key, &[], b"").await.status, 204);
        }
    }
    nodes.stop();
}
