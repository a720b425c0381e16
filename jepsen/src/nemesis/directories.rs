//! One of a node's data directories fails, while its other ones go on.

use std::time::Duration;

use quoit_client::Level;
use quoit_protocol::disks::DisksAction;
use tokio::time::{Instant, sleep};

use super::power::{cut_now, some_or_all};
use super::selection::names;
use super::{HOLD_MS, Scene, heal_all};
use crate::checker::{AVAILABLE, EXCUSED};
use crate::cluster::{Cluster, ClusterError, DIRECTORIES, DiskFaults, Keep, READY_TIMEOUT};
use crate::retry::retry;

/// Pause between two questions to the node.
const POLL: Duration = Duration::from_millis(100);
/// Time in which the peers hear that a shard has stopped, and the requests end that were under way.
const SETTLE: Duration = Duration::from_secs(4);

/// What happens to one directory.
pub(super) struct Story {
    /// The node.
    pub(super) at: usize,
    /// The index of its disk.
    pub(super) disk: usize,
    /// Whether nodes lose their power meanwhile. The node may then have to start without the directory.
    pub(super) cuts_power: bool,
    /// Whether an operator puts an empty disk in its place. Otherwise it works again after a power cut.
    pub(super) replaces: bool,
    /// The level of all requests.
    pub(super) level: Level,
}

impl Story {
    /// Lets every read, write and sync of the disk fail. The node must name the directory, and stay ready. Unless the power is cut, no
    /// request may fail once that is noticed. A replacement must cost only the shards of this disk.
    pub(super) async fn play(&self, scene: &mut Scene<'_>) -> Result<String, ClusterError> {
        let mut description = format!("disk {} of {} fails", self.disk + 1, names(&[self.at]));
        scene.recorder.nemesis(EXCUSED, "requests may fail until the failure is noticed", "");
        scene.recorder.fault_begins(&description);
        self.break_disk(scene.cluster);
        if self.cuts_power {
            scene.sleep(..3_000).await;
            let some = some_or_all(scene.cluster.nodes.len(), scene.random);
            let keep = Keep::any(scene.random);
            let cut = cut_now(scene.cluster, &some, keep, scene.random).await;
            scene.recorder.nemesis("cut", &cut, &description);
            self.break_disk(scene.cluster);
            scene.cluster.start_all()?;
            description = format!("{description}, {cut}");
        }
        self.wait_for_report(scene, &description).await?;
        if !self.cuts_power {
            sleep(SETTLE).await;
            // Two replicas have no majority without one of them.
            let neighbours = scene.cluster.nodes_in(scene.cluster.places()[self.at]).len();
            if self.level != Level::All && neighbours > 2 {
                scene.recorder.nemesis(AVAILABLE, "no request may fail", &description);
            }
        }
        scene.sleep(HOLD_MS).await;
        scene.recorder.nemesis(EXCUSED, "requests may fail while the node starts again", "");
        if self.replaces {
            self.replace(scene, &description).await?;
            return Ok(format!("{description}, and is replaced"));
        }
        // After a failed sync, only a power cut shows what is on the disk.
        cut_now(scene.cluster, &[self.at], Keep::any(scene.random), scene.random).await;
        heal_all(scene.cluster).await?;
        Ok(format!("{description}, and works again"))
    }

    fn break_disk(&self, cluster: &Cluster) {
        let faults = DiskFaults {
            syncs_to_fail: u32::MAX,
            per_mille_to_fail: 1_000,
            ..DiskFaults::default()
        };
        cluster.nodes[self.at].disks()[self.disk].set_faults(faults);
    }

    /// Waits until the node is ready, its status names the directory, and no other directory has failed.
    async fn wait_for_report(
        &self,
        scene: &Scene<'_>,
        description: &str,
    ) -> Result<(), ClusterError> {
        let node = &scene.cluster.nodes[self.at];
        let named = format!("{} has failed", node.data_of(self.disk).display());
        let ask = async || {
            let problems =
                scene.client.status(node.id()).await.map(|it| it.problems).unwrap_or_default();
            let readiness = scene.cluster.fetch(self.at, "/readyz").await.unwrap_or_default();
            let listed =
                scene.client.disks(node.id(), DisksAction::List).await.map(|it| it.directories);
            let failed = listed.iter().flatten().filter(|it| it.problem.is_some()).count();
            if problems.iter().any(|it| it.contains(&named))
                && failed == 1
                && readiness.starts_with("HTTP/1.1 200")
            {
                return Ok(());
            }
            Err(format!(
                "{description}, and the node says {problems:?}, with {failed} failed directories; /readyz says {readiness:?}"
            ))
        };
        retry(READY_TIMEOUT, POLL, ask).await.map_err(ClusterError::Wrong)
    }

    async fn replace(&self, scene: &Scene<'_>, description: &str) -> Result<(), ClusterError> {
        let node = &scene.cluster.nodes[self.at];
        let disk = &node.disks()[self.disk];
        disk.replace();
        disk.set_faults(DiskFaults::default());
        disk.take_failed();
        let (id, path) = (node.id().to_string(), node.data_of(self.disk));
        let arguments = ["disks", "replace", &id, &path.to_string_lossy(), "--yes"];
        scene.cluster.operate(&arguments, READY_TIMEOUT).await?;
        let began = Instant::now();
        while began.elapsed() < READY_TIMEOUT {
            match scene.client.status(node.id()).await {
                // The disks have equal parts of the ring, in which the node may own more or less than elsewhere.
                Ok(status)
                    if status.recovering_vnodes
                        > scene.client.record().vnodes.get() / u32::from(DIRECTORIES) =>
                {
                    let count = status.recovering_vnodes;
                    return Err(ClusterError::Wrong(format!(
                        "{description}, and {count} virtual nodes are refilled"
                    )));
                }
                Ok(status) if status.state != "starting" && status.recovering_vnodes == 0 => break,
                _ => sleep(POLL).await,
            }
        }
        Ok(())
    }
}
