//! A disk that hangs: its syncs neither fail nor return, while its node still answers pings.

use std::time::Duration;

use fastrand::Rng;
use quoit_client::{Client, Level};
use tokio::time::sleep;

use super::NOTICE;
use super::selection::names;
use crate::checker::{AVAILABLE, EXCUSED};
use crate::cluster::{Cluster, ClusterError, DiskFaults};
use crate::recorder::Recorder;

/// How long the disk goes on hanging after [`NOTICE`], in milliseconds. Together that is longer than a node's lease of
/// hybrid time, which the node cannot extend meanwhile.
const HANG_MS: std::ops::Range<u64> = 8_000..16_000;

/// Lets the disk of one node hang. The other replicas must serve all keys, and the node must report its problem. The
/// disk still hangs when this returns. `level` is that of all requests.
pub(super) async fn hang(
    cluster: &Cluster,
    client: &Client,
    at: usize,
    level: Level,
    recorder: &Recorder,
    random: &mut Rng,
) -> Result<String, ClusterError> {
    let description = format!("the disk of {} hangs", names(&[at]));
    recorder.nemesis(EXCUSED, "requests may fail until the hang is noticed", "");
    recorder.nemesis("start", &description, &description);
    for disk in cluster.nodes[at].disks() {
        disk.set_faults(DiskFaults { hangs: true, ..DiskFaults::default() });
    }
    sleep(NOTICE).await;
    // Two replicas have no majority without one of them.
    let neighbours = cluster.nodes_in(cluster.places()[at]).len();
    if level != Level::All && neighbours > 2 {
        recorder.nemesis(AVAILABLE, "no request may fail", &description);
    }
    sleep(Duration::from_millis(random.u64(HANG_MS))).await;
    let readiness = cluster.fetch(at, "/readyz").await;
    if !readiness.as_ref().is_ok_and(|answer| answer.starts_with("HTTP/1.1 503")) {
        return Err(ClusterError::Wrong(format!("{description}, and /readyz says {readiness:?}")));
    }
    let id = cluster.nodes[at].id();
    match client.status(id).await {
        Ok(status) if status.problems.is_empty() => {
            Err(ClusterError::Wrong(format!("{description}, and its status names no problem")))
        }
        Ok(_) => Ok(description),
        Err(error) => {
            Err(ClusterError::Wrong(format!("{description}, and it tells no status: {error}")))
        }
    }
}
