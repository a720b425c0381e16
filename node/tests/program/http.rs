//! Data and cluster status by HTTP, from a cluster of real nodes.

mod authentication;
mod balancers;
mod batches;
mod browser;
pub(crate) mod client;
mod conditions;
mod datacenters;
mod dynamodb;
mod indexes;
mod keys;
mod objects;
mod page;
mod renaming;
mod schemas;
mod spans;
mod tables;
mod tenants;
mod transactions;
mod watch;

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use quoit_sandbox::{LIMIT, Launcher, Signal, Up, fails, succeeds, until, until_async, wanted};

use crate::{PROGRAM, cluster, shared_cluster};
use client::{Answer, ask};

/// The header of a batch.
const LINES: [(&str, &str); 1] = [("content-type", "application/x-ndjson")];
/// The headers of a call of the DynamoDB API, but its target, from a caller whose signature is not verified.
const ANY_SIGNATURE: [(&str, &str); 3] = [
    ("content-type", "application/x-amz-json-1.0"),
    ("x-amz-date", "20150830T123600Z"),
    (
        "authorization",
        "AWS4-HMAC-SHA256 Credential=a/20150830/b/dynamodb/aws4_request, SignedHeaders=host, Signature=0",
    ),
];

/// Requests to the nodes of a cluster.
trait Http {
    /// Sends a request to the node with this index.
    async fn ask_node(
        &self,
        node: usize,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> Answer;

    /// Sends a request to the first node.
    async fn ask(&self, method: &str, path: &str, headers: &[(&str, &str)], body: &[u8]) -> Answer {
        self.ask_node(0, method, path, headers, body).await
    }

    /// Creates a table, and waits until all nodes know it. A majority decides about the table; the other nodes refuse
    /// requests for it until they have heard of it.
    async fn table(&self, name: &str, options: &str);
}

impl Http for Up {
    async fn ask_node(
        &self,
        node: usize,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> Answer {
        let request = client::request(method, path);
        let request =
            headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        ask(self.http_address(node), request, body.to_vec()).await
    }

    async fn table(&self, name: &str, options: &str) {
        let json = [("content-type", "application/json")];
        let answer =
            self.ask("PUT", &format!("/v1/tables/{name}"), &json, options.as_bytes()).await;
        assert_eq!(answer.status, 201, "{answer:?}");
        wait_for_equal_records(self).await;
    }
}

async fn wait_for_equal_records(nodes: &Up) {
    let client = nodes.client_async().await;
    until_async("all nodes have the same record", async || {
        let mut epochs = Vec::new();
        for member in &client.record().members {
            epochs.push(client.status(member.id).await.map_err(|it| it.to_string())?.epoch);
        }
        wanted(epochs, |epochs| epochs.iter().all(|epoch| *epoch == epochs[0]))
    })
    .await;
}
