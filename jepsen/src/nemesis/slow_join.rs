//! A slow disk during a join. Each move changes the cluster record, and a node follows a record only once it has saved it. So the
//! slow node lags behind the others throughout, and they must go on without it.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::Scene;
use crate::cluster::{ClusterError, DiskFaults, Standing};

/// Duration of each sync of the slow disk.
const SYNC: Duration = Duration::from_millis(400);
/// Maximum time for which the disk stays slow after the plan has begun.
const SLOW_MAX: Duration = Duration::from_secs(30);
/// Pause between two questions whether the plan has ended.
const POLL: Duration = Duration::from_millis(500);

/// Slows the disk of one member down, and lets a node join on the free host. If no host is free, a member leaves first. The disk is
/// still slow when this returns.
pub(super) async fn join(scene: &mut Scene<'_>) -> Result<String, ClusterError> {
    let new = scene.cluster.nodes.len() - 1;
    if scene.cluster.nodes[new].standing != Standing::Outside {
        scene.recorder.fault_begins(&format!("{} leaves", scene.cluster.nodes[new].id()));
        scene.cluster.let_leave(&[new]).await?;
        scene.cluster.apply().await?;
        scene.cluster.finish_changes(scene.client).await?;
    }
    let slow = &scene.cluster.nodes[scene.random.usize(..new)];
    let description =
        format!("syncs of {} take {} ms, and a node joins", slow.id(), SYNC.as_millis());
    scene.recorder.fault_begins(&description);
    let faults =
        DiskFaults { sync_delay_min: SYNC, sync_delay_max: Some(SYNC), ..DiskFaults::default() };
    slow.disks().iter().for_each(|disk| disk.set_faults(faults.clone()));
    scene.cluster.invite(new).await?;
    scene.cluster.apply().await?;
    let began = Instant::now();
    while began.elapsed() < SLOW_MAX && scene.cluster.is_changing(scene.client).await {
        sleep(POLL).await;
    }
    Ok(description)
}
