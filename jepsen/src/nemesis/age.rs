//! All clocks jump ahead, so that tombstones are garbage-collected, and then an old copy of a disk is
//! restored.
//!
//! Garbage collection advances in steps of 17.5 minutes, longer than a test. So all nodes are stopped,
//! and started again with clocks that are twenty minutes ahead.

use std::time::Duration;

use tokio::time::sleep;

use super::selection::{names, shuffled};
use super::{Scene, process};
use crate::cluster::ClusterError;

/// Size of the jump. Longer than a step of garbage collection (2^20 ms) plus the minimum age of what is
/// collected (70 s).
const LEAP_MS: i64 = 20 * 60 * 1_000;
/// Pause between two parts of the cycle, in milliseconds.
const STEP_MS: std::ops::Range<u64> = 2_500..4_500;
/// Time after which the floors are settled and the tombstones collected: a few exchanges of one second
/// each.
const SETTLE: Duration = Duration::from_secs(12);

/// Runs one cycle. At the end `victim` gets the copy of its disk that was made at the beginning.
pub(super) async fn leap(scene: &mut Scene<'_>, victim: usize) -> Result<String, ClusterError> {
    scene.recorder.nemesis("copy", &names(&[victim]), "its disk is copied");
    let copy = process::copy_disk(scene, victim).await?;
    scene.sleep(STEP_MS).await;

    // Half of the nodes miss writes. After the jump they are alone for a while: they must not collect
    // tombstones that they have not seen.
    let order = shuffled(scene.cluster.nodes.len(), scene.random);
    let (late, early) = order.split_at(order.len() / 2);
    scene.recorder.nemesis("kill", &names(late), "some miss writes");
    process::kill(scene.cluster, late).await;
    scene.sleep(STEP_MS).await;
    process::kill(scene.cluster, early).await;
    for node in &mut scene.cluster.nodes {
        node.age_ms += LEAP_MS;
    }
    let leap = format!("{LEAP_MS} ms");
    scene.recorder.nemesis("leap", &leap, "who has missed writes is there alone");
    for at in late {
        scene.cluster.start(*at)?;
    }
    scene.sleep(STEP_MS).await;
    scene.cluster.start_all()?;
    scene.cluster.wait_until_recovered(scene.client).await?;
    scene.recorder.nemesis("settle", "all", "what was deleted is collected");
    sleep(SETTLE).await;

    process::restore_disk(scene.cluster, victim, &copy).await?;
    Ok(format!("time has leapt ahead, and {} has its disk of before", names(&[victim])))
}
