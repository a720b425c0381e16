//! Local levels by HTTP, where the node's own datacenter is the local one.

use super::*;

const KEY: &str = "/v1/tables/t/keys/k";

#[tokio::test(flavor = "multi_thread")]
async fn local_levels_are_served_after_the_other_datacenter_has_left() {
    let nodes = cluster().nodes(4).replication(2).datacenters(2).vnodes(8).start();
    nodes.table("t", r#"{"n": 2, "r": "local-quorum", "w": "local-quorum"}"#).await;
    assert_eq!(nodes.ask("PUT", KEY, &[], b"before").await.status, 201);
    nodes.run(&["leave", "n3", "n4"]);
    nodes.run(&["apply", "--wait"]);
    until("the datacenter has left", || !nodes.run(&["status", "--json"]).contains("dc2"));
    assert_eq!(nodes.ask("PUT", KEY, &[], b"after").await.status, 204);
    assert_eq!(nodes.ask_node(1, "GET", KEY, &[], b"").await.body, "after");
    nodes.stop();
}
