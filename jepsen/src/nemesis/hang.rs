//! A disk that hangs: its syncs neither fail nor return, while its node still answers pings.

use quoit_client::Level;
use tokio::time::sleep;

use super::selection::names;
use super::{NOTICE, Scene};
use crate::checker::{AVAILABLE, EXCUSED};
use crate::cluster::{ClusterError, DiskFaults};

/// How long the disk goes on hanging after [`NOTICE`], in milliseconds. Together that is longer than a node's lease of
/// hybrid time, which the node cannot extend meanwhile.
const HANG_MS: std::ops::Range<u64> = 8_000..16_000;

/// Lets the disk of one node hang. The other replicas must serve all keys, and the node must report its problem. The
/// disk still hangs when this returns. `level` is that of all requests.
pub(super) async fn hang(
    scene: &mut Scene<'_>,
    at: usize,
    level: Level,
) -> Result<String, ClusterError> {
    let description = format!("the disk of {} hangs", names(&[at]));
    scene.recorder.nemesis(EXCUSED, "requests may fail until the hang is noticed", "");
    scene.recorder.fault_begins(&description);
    for disk in scene.cluster.nodes[at].disks() {
        disk.set_faults(DiskFaults { hangs: true, ..DiskFaults::default() });
    }
    sleep(NOTICE).await;
    // Two replicas have no majority without one of them.
    let neighbours = scene.cluster.nodes_in(scene.cluster.places()[at]).len();
    if level != Level::All && neighbours > 2 {
        scene.recorder.nemesis(AVAILABLE, "no request may fail", &description);
    }
    scene.sleep(HANG_MS).await;
    let readiness = scene.cluster.fetch(at, "/readyz").await;
    if !readiness.as_ref().is_ok_and(|answer| answer.starts_with("HTTP/1.1 503")) {
        return Err(ClusterError::Wrong(format!("{description}, and /readyz says {readiness:?}")));
    }
    let id = scene.cluster.nodes[at].id();
    match scene.client.status(id).await {
        Ok(status) if status.problems.is_empty() => {
            Err(ClusterError::Wrong(format!("{description}, and its status names no problem")))
        }
        Ok(_) => Ok(description),
        Err(error) => {
            Err(ClusterError::Wrong(format!("{description}, and it tells no status: {error}")))
        }
    }
}
