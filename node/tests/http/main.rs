//! Data and cluster status by HTTP, from a cluster of real nodes.
//!
//! Everything stays on loopback and in a temporary directory. Tests end only processes that they started, by process
//! id.

#[path = "../program/ports.rs"]
mod ports;

mod authentication;
mod batches;
mod browser;
mod client;
mod conditions;
mod datacenters;
mod dynamodb;
mod examples;
mod indexes;
mod keys;
mod objects;
mod page;
mod schemas;
mod spans;
mod tables;
mod transactions;
mod watch;

use std::io::Write;
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use quoit_node::up::{Cluster, READY_TIMEOUT, UpOptions, prepare};
use tempfile::TempDir;

use client::{Answer, LIMIT, ask};

use ports::free_base_port;

const PROGRAM: &str = env!("CARGO_BIN_EXE_quoit");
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

/// A cluster of three nodes. They stop when this is dropped, because their standard input ends.
struct Nodes {
    cluster: Cluster,
    directory: TempDir,
}

impl Nodes {
    async fn start() -> Self {
        Self::start_with(|_, _| {}).await
    }

    /// Starts the cluster. Before that, calls `edit` for each node with the directory of the test and the path of the
    /// node's configuration.
    async fn start_with(edit: impl Fn(&Path, &Path)) -> Self {
        Self::start_as(|options| options, edit).await
    }

    /// Like [`Nodes::start_with`], with other options of `quoit up`.
    async fn start_as(choose: fn(UpOptions) -> UpOptions, edit: impl Fn(&Path, &Path)) -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let options = choose(UpOptions {
            directory: directory.path().join("data"),
            nodes: None,
            replication: None,
            base_port: Some(free_base_port()),
            vnodes: quoit_ring::VnodeCount::new(64).ok(),
            datacenters: None,
            distance: None,
        });
        drop(prepare(&options).expect("the directory is new"));
        for node in ["n1", "n2", "n3"] {
            edit(directory.path(), &options.directory.join(node).join("quoit.toml"));
        }
        let prepared = prepare(&options).expect("the directory is valid");
        let mut cluster = Cluster::start(prepared, Path::new(PROGRAM)).await.expect("it starts");
        cluster.wait_ready(READY_TIMEOUT).await.expect("all serve");
        Self { cluster, directory }
    }

    fn address(&self, node: usize) -> SocketAddr {
        self.cluster.nodes()[node].config.http.listen
    }

    /// Creates a table, and waits until all nodes know it. A majority decides about the table; the other nodes refuse
    /// requests for it until they have heard of it.
    async fn table(&self, name: &str, options: &str) {
        let request = client::request("PUT", &format!("/v1/tables/{name}"))
            .header("content-type", "application/json");
        let answer = ask(self.address(0), request, options.to_owned()).await;
        assert_eq!(answer.status, 201, "{answer:?}");
        let began = std::time::Instant::now();
        while !self.all_know_the_tables().await {
            assert!(began.elapsed() < LIMIT, "a node does not hear of the table {name}");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    async fn all_know_the_tables(&self) -> bool {
        let tables = self.ask("GET", "/v1/tables", &[], b"").await.json();
        let tables = tables["tables"].as_array().expect("a list").len() as u64;
        let cluster = self.ask("GET", "/ui/cluster.json", &[], b"").await.json();
        let nodes = cluster["nodes"].as_array().expect("a list");
        // Each new table adds one to the epoch, and the first epoch has no tables.
        nodes.iter().filter_map(|node| node["epoch"].as_u64()).all(|epoch| epoch > tables)
    }

    /// Sends a request to the first node.
    async fn ask(&self, method: &str, path: &str, headers: &[(&str, &str)], body: &[u8]) -> Answer {
        self.ask_node(0, method, path, headers, body).await
    }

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
        ask(self.address(node), request, body.to_vec()).await
    }

    /// Kills a node's process at once.
    fn kill(&self, node: usize) {
        self.signal(node, "-KILL");
    }

    fn signal(&self, node: usize, signal: &str) {
        let (_, process) = self.cluster.process_ids().nth(node).expect("it was started");
        let status = Command::new("kill").args([signal, &process.to_string()]).status();
        assert!(status.expect("kill is there").success());
    }

    async fn stop(self) {
        self.cluster.stop(|_| {}).await;
    }
}

/// Runs a shell script, and returns its output.
fn shell(script: &str) -> String {
    let mut shell: Child = Command::new("sh")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .expect("a shell is there");
    shell.stdin.take().expect("piped").write_all(script.as_bytes()).expect("it reads");
    let output = shell.wait_with_output().expect("it was started here");
    String::from_utf8(output.stdout).expect("text")
}
