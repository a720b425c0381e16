//! A real cluster inside the process, for the examples in the documentation of the client library. Each example
//! runs as a test against a node that uses QUIC and a disk. The cluster is removed afterwards.
//!
//! The cluster has an empty table `carts` that keeps siblings. The working directory is beside a simulated clone of
//! the repository in which `quoit up` was called. So the examples can name the client's directory as a reader
//! would: `../quoit/quoit-data/client`.

use std::env;
use std::error::Error;
use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::thread;
use std::time::Duration;

use quoit_client::large::LargeValues;
use quoit_client::{
    Client, ClientBuilder, ConflictPolicy, ConnectError, Table, TableOptions, blocking,
};
use quoit_node::serve::{self, ServeError, ServeOptions};
use quoit_node::up::{Prepared, PreparedNode, UpOptions, fetch, prepare};
use quoit_ring::VnodeCount;
use tempfile::TempDir;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::oneshot;

use crate::{Ports, until_async};

/// Result of an example. An error fails the test.
pub type ExampleResult = Result<(), Box<dyn Error>>;

/// The table that every example can use.
const TABLE: &str = "carts";
/// Directory with the client's certificate and configuration, relative to the working directory.
const CLIENT_DIRECTORY: &str = "../quoit/quoit-data/client";
/// Number of virtual nodes. Few, because they are created faster; one node owns all of them anyway.
const VNODES: u32 = 16;
/// Maximum number of attempts to remove the cluster's directory.
const REMOVALS_MAX: u32 = 10;

const POLL_TIMEOUT: Duration = Duration::from_millis(500);

/// Runs an example that connects by itself, with a new cluster beside it.
///
/// # Panics
/// If the cluster does not start, or the example fails.
pub fn with_cluster(example: impl AsyncFnOnce() -> ExampleResult) {
    let _cluster = Cluster::start();
    runtime().block_on(example()).expect("the example succeeds");
}

/// Runs an example with a client of a new cluster.
///
/// # Panics
/// If the cluster does not start, or the example fails.
pub fn with_client(example: impl AsyncFnOnce(Client) -> ExampleResult) {
    with_cluster(async || example(connect().await?).await);
}

/// Runs an example with the table `carts` of a new cluster. The table is empty and keeps siblings.
///
/// # Panics
/// If the cluster does not start, or the example fails.
pub fn with_table(example: impl AsyncFnOnce(Table) -> ExampleResult) {
    with_client(async |client| example(client.table(TABLE).await?).await);
}

/// Runs an example with an empty table of a new cluster that has the policy `register`.
///
/// # Panics
/// If the cluster does not start, or the example fails.
pub fn with_registers(example: impl AsyncFnOnce(Table) -> ExampleResult) {
    with_client(async |client| {
        client.create_table("registers", options(ConflictPolicy::Register)).await?;
        example(client.table("registers").await?).await
    });
}

/// Runs an example with a blocking client of a new cluster.
///
/// # Panics
/// If the cluster does not start, or the example fails.
pub fn with_blocking(example: impl FnOnce(blocking::Client) -> ExampleResult) {
    let _cluster = Cluster::start();
    let client = ClientBuilder::from_directory(CLIENT_DIRECTORY).expect("the directory is whole");
    let client = blocking::connect(client).expect("the node serves");
    example(client).expect("the example succeeds");
}

/// Runs an example with [`LargeValues`] in a new cluster. There are none yet.
///
/// # Panics
/// If the cluster does not start, or the example fails.
pub fn with_large_values(example: impl AsyncFnOnce(LargeValues) -> ExampleResult) {
    with_client(async |client| {
        client.create_table("parts", options(ConflictPolicy::Latest)).await?;
        let (values, parts) = (client.table(TABLE).await?, client.table("parts").await?);
        example(LargeValues::new(values, parts)?).await
    });
}

/// A cluster of one node, on a thread of this process. Dropping it deletes its files. The node itself runs until
/// the process ends, which is then like a crash: an example need not wait for an orderly stop.
///
/// A process can have only one at a time, because the cluster changes the working directory.
#[derive(Debug)]
pub struct Cluster {
    directory_before: PathBuf,
    directory: TempDir,
    _ports: Ports,
}

impl Cluster {
    /// Starts a cluster, and returns when the node is ready and the table exists. May be called inside a runtime.
    ///
    /// # Panics
    /// If the cluster does not start.
    pub fn start() -> Self {
        thread::scope(|scope| scope.spawn(Self::try_start).join())
            .expect("nothing panics")
            .expect("the cluster starts")
    }

    fn try_start() -> Result<Self, Box<dyn Error + Send + Sync>> {
        let (ports, directory) = (Ports::claim(), tempfile::tempdir()?);
        let directory_before = env::current_dir()?;
        let program = directory.path().join("program");
        fs::create_dir(&program)?;
        env::set_current_dir(&program)?;
        let mut prepared = prepare(&UpOptions {
            directory: directory.path().join("quoit/quoit-data"),
            nodes: Some(1),
            replication: Some(1),
            base_port: Some(ports.base()),
            vnodes: Some(VnodeCount::new(VNODES)?),
            datacenters: None,
            distance: None,
        })?;
        let node = prepared.nodes.pop().expect("the cluster has one node");
        // From here on, `drop` removes the directory in any case.
        let cluster = Self { directory_before, directory, _ports: ports };
        let address = node.config.http.listen;
        let (told, ended) = oneshot::channel();
        thread::Builder::new().name("node".to_owned()).spawn(move || told.send(serve(node)))?;
        runtime().block_on(async {
            tokio::select! {
                made = make_table(&prepared, address) => made,
                ended = ended => Err(match ended.expect("the node does not panic") {
                    Ok(()) => "the node was told to stop".into(),
                    Err(error) => error.into(),
                }),
            }
        })?;
        Ok(cluster)
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        let _ = env::set_current_dir(&self.directory_before);
        // The node may still create files, which makes the removal fail. Once the directory is gone, it cannot.
        let mut removals = (0..REMOVALS_MAX).map(|_| fs::remove_dir_all(self.directory.path()));
        let _ = removals.any(|removed| removed.is_ok());
    }
}

fn serve(node: PreparedNode) -> Result<(), ServeError> {
    let options = ServeOptions {
        source: quoit_node::config::Source::file(node.config_path),
        log_level: None,
        stop_on_stdin_close: false,
    };
    serve::run(node.config, options).map(drop)
}

/// Creates the cluster and the table once the node runs. Connecting earlier would take longer: a packet to a port on which
/// nobody listens is lost, and QUIC repeats it only after a second.
async fn make_table(
    prepared: &Prepared,
    address: SocketAddr,
) -> Result<(), Box<dyn Error + Send + Sync>> {
    let status = async |path| fetch(address, path, POLL_TIMEOUT).await.map(|answer| answer.status);
    until_async("the node runs", async || status("/healthz").await.is_ok()).await;
    prepared.init_in_process().await?;
    until_async("the node is ready", async || status("/readyz").await.is_ok_and(|it| it == 200))
        .await;
    let client = connect().await?;
    client.create_table(TABLE, options(ConflictPolicy::Siblings)).await?;
    client.close().await;
    Ok(())
}

fn options(policy: ConflictPolicy) -> TableOptions {
    TableOptions { replication: 1, policy, ..TableOptions::default() }
}

async fn connect() -> Result<Client, ConnectError> {
    ClientBuilder::from_directory(CLIENT_DIRECTORY)?.connect().await
}

/// A runtime with one thread, so that nothing runs in the background while an example does not await it.
fn runtime() -> Runtime {
    Builder::new_current_thread().enable_all().build().expect("the system can create a runtime")
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoit_client::Context;

    #[test]
    fn a_cluster_is_gone_after_its_example() {
        let before = env::current_dir().unwrap();
        let mut directory = PathBuf::new();
        with_table(async |carts| {
            directory = env::current_dir()?.join(CLIENT_DIRECTORY);
            assert!(directory.exists());
            carts.put("alice", "3 apples", &Context::none()).await?;
            assert_eq!(carts.get("alice").await?.siblings.len(), 1);
            Ok(())
        });
        assert!(!directory.exists());
        assert_eq!(env::current_dir().unwrap(), before);
    }
}
