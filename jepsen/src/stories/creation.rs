//! Story 1: a cluster over two datacenters starts from its configuration or with `quoit up`, and its tables have the
//! wanted number of replicas in each datacenter.

use std::path::Path;

use super::up::Up;
use super::{COMMAND_TIMEOUT, eventually, json, start, step, wrong};
use crate::cluster::{ClusterError, Program};
use crate::datacenters::Datacenters;

/// Tables with the value of `--n`, and the number of replicas in each datacenter that follows.
const TABLES: [(&str, &str, [usize; 2]); 2] =
    [("same", "3", [3, 3]), ("uneven", "dc1=3,dc2=2", [3, 2])];
/// Number of keys whose replicas are looked up in each table.
const KEYS: usize = 8;
/// The datacenters of the nodes, in the order of their ids.
const PLACES: [&str; 6] = ["dc1", "dc1", "dc1", "dc2", "dc2", "dc2"];

pub(super) async fn play(program: &Program, directory: &Path) -> Result<(), ClusterError> {
    let configured = directory.join("configured");
    let datacenters = Datacenters { count: 2, distance_ms: 40 };
    let mut cluster = start(program, &configured, datacenters).await?;
    let client = cluster.client_directory().to_owned();
    step("the nodes are where their configuration says", check_nodes(program, &client)).await?;
    let replicas = "each datacenter has its number of replicas";
    step(replicas, check_tables(program, &client)).await?;
    for node in &mut cluster.nodes {
        node.kill().await;
    }

    let arguments = ["--datacenters", "2", "--nodes", "6", "--distance", "40ms"];
    let up = Up::start(program, &directory.join("up"), &arguments).await?;
    let client = up.client();
    step("`quoit up` starts such a cluster too", check_nodes(program, &client)).await?;
    step(replicas, check_tables(program, &client)).await
}

/// Waits until all nodes serve, and checks in which datacenters they are.
async fn check_nodes(program: &Program, client: &Path) -> Result<(), ClusterError> {
    eventually(async || {
        let status = json(program, client, &["status"]).await?;
        let nodes = status["nodes"].as_array().into_iter().flatten();
        let serving = nodes.filter(|node| node["state"] == "serving");
        let places: Vec<&str> = serving.filter_map(|node| node["datacenter"].as_str()).collect();
        match places == PLACES {
            true => Ok(()),
            false => Err(wrong(format!("the nodes that serve are in {places:?}"))),
        }
    })
    .await
}

async fn check_tables(program: &Program, client: &Path) -> Result<(), ClusterError> {
    for (table, numbers, expected) in TABLES {
        let create = ["tables", "create", table, "--n", numbers];
        eventually(async || program.output(client, &create, COMMAND_TIMEOUT).await).await?;
        for key in 0..KEYS {
            let key = format!("key {key}");
            // The node that the command asks may not know the table yet.
            let ring = ["ring", &key, "--table", table];
            let shown = eventually(async || json(program, client, &ring).await).await?;
            let replicas = shown["replicas"].as_array().into_iter().flatten();
            let places: Vec<&str> =
                replicas.filter_map(|replica| replica["datacenter"].as_str()).collect();
            let found =
                ["dc1", "dc2"].map(|name| places.iter().filter(|place| **place == name).count());
            if found != expected {
                return Err(wrong(format!(
                    "{key:?} has {found:?} replicas in dc1 and dc2 with --n {numbers}"
                )));
            }
        }
    }
    Ok(())
}
