//! Nodes whose processes are killed, stopped or restarted.

use std::path::{Path, PathBuf};

use super::selection::names;
use super::{Scene, disk};
use crate::cluster::{Cluster, ClusterError};

/// Pause between the restarts of two nodes, in milliseconds.
const RESTART_PAUSE_MS: std::ops::Range<u64> = 200..1_500;

/// Kills nodes with SIGKILL. They stay down until the fault is healed.
pub(super) async fn kill(cluster: &mut Cluster, some: &[usize]) -> String {
    for at in some {
        cluster.nodes[*at].kill().await;
    }
    format!("{} killed", names(some))
}

/// Stops a node with SIGSTOP until the fault is healed.
pub(super) fn pause(cluster: &mut Cluster, one: usize) -> String {
    cluster.nodes[one].pause();
    format!("{} stands still", names(&[one]))
}

/// Kills a node, and starts it again with an empty disk.
pub(super) async fn lose_disk(cluster: &mut Cluster, one: usize) -> Result<String, ClusterError> {
    cluster.nodes[one].kill().await;
    cluster.nodes[one].wipe()?;
    cluster.start(one)?;
    Ok(format!("{} has lost its disk", names(&[one])))
}

/// Copies the data of a node while the node is down, and waits until it has recovered. Returns the directory of the copy.
pub(super) async fn copy_disk(scene: &mut Scene<'_>, one: usize) -> Result<PathBuf, ClusterError> {
    let node = &mut scene.cluster.nodes[one];
    let copy = node.directory.join("copy");
    node.kill().await;
    disk::wipe(&copy)?;
    disk::copy(&node.data(), &copy)?;
    scene.cluster.start(one)?;
    scene.cluster.wait_until_recovered(scene.client).await?;
    Ok(copy)
}

/// Kills a node, and starts it again with an earlier copy of its data.
pub(super) async fn restore_disk(
    cluster: &mut Cluster,
    one: usize,
    copy: &Path,
) -> Result<(), ClusterError> {
    let node = &mut cluster.nodes[one];
    node.kill().await;
    disk::wipe(&node.data())?;
    disk::copy(copy, &node.data())?;
    cluster.start(one)
}

/// Kills and restarts every node, one after another.
pub(super) async fn restart_in_turn(scene: &mut Scene<'_>) -> Result<String, ClusterError> {
    for at in 0..scene.cluster.nodes.len() {
        scene.recorder.nemesis("restart", &names(&[at]), "rolling restart");
        scene.cluster.nodes[at].kill().await;
        scene.cluster.start(at)?;
        scene.sleep(RESTART_PAUSE_MS).await;
    }
    Ok("all were restarted, one after another".to_owned())
}
