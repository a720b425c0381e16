//! Renaming and truncating tables.

use super::*;

const JSON: [(&str, &str); 1] = [("content-type", "application/json")];

#[tokio::test]
async fn every_node_follows_a_truncation_and_a_renaming_at_once() {
    let nodes = shared_cluster();
    nodes.table("emptied", r#"{"policy": "register"}"#).await;
    nodes.table("replaced", "").await;
    let key = "/v1/tables/emptied/keys/a";
    nodes.ask("PUT", key, &[], b"1").await;
    let tag = nodes.ask("GET", key, &[], b"").await.header("etag").to_owned();

    // A web page of another site could send this.
    let untyped = nodes.ask("POST", "/v1/tables/emptied/truncate", &[], b"{}").await;
    assert_eq!(untyped.status, 415);
    let truncated = nodes.ask("POST", "/v1/tables/emptied/truncate", &JSON, b"{}").await;
    assert_eq!((truncated.status, &truncated.json()["policy"]), (200, &"register".into()));
    for node in 0..3 {
        let absent = nodes.ask_node(node, "GET", key, &[], b"").await;
        assert_eq!(absent.problem(), (404, "absent".to_owned()));
    }
    nodes.ask("PUT", key, &[], b"2").await;
    assert_eq!(nodes.ask("PUT", key, &[("if-match", &tag)], b"3").await.status, 412);

    let rename = async |body: &str| {
        nodes.ask("POST", "/v1/tables/emptied/rename", &JSON, body.as_bytes()).await
    };
    assert_eq!(rename(r#"{"name": "x"}"#).await.status, 400);
    assert_eq!(rename(r#"{"to": "replaced"}"#).await.status, 422);
    let renamed = rename(r#"{"to": "replaced", "replace": true}"#).await;
    assert_eq!((renamed.status, &renamed.json()["name"]), (200, &"replaced".into()));
    for node in 0..3 {
        let moved = nodes.ask_node(node, "GET", "/v1/tables/replaced/keys/a", &[], b"").await;
        assert_eq!(moved.body, "2");
    }
    assert_eq!(rename(r#"{"to": "again"}"#).await.problem(), (404, "unknown-table".to_owned()));
}
