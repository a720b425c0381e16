//! Disks that are slow or fail, and power cuts.

use std::time::Duration;

use fastrand::Rng;

use super::Scene;
use super::selection::{names, some_of};
use crate::cluster::{Cluster, ClusterError, DiskFaults, Keep};

/// Maximum delays of a sync to choose from, in milliseconds.
const SYNC_DELAYS_MS: [u64; 4] = [30, 200, 1_000, 3_000];
/// Before half of the power cuts syncs are slowed down, so that more is unsynced when the power is cut.
/// First the maximum delay of a sync, which is also the minimum time until the cut; then the maximum
/// time until the cut. Both in milliseconds.
const SLOW_BEFORE_CUT_MS: (u64, u64) = (400, 1_500);
/// Number of reads and writes that fail, of 1,000.
const FAILING_PER_MILLE: std::ops::Range<u16> = 2..200;

/// Selects all nodes in a third of the cases, and some of them otherwise.
pub(super) fn some_or_all(count: usize, random: &mut Rng) -> Vec<usize> {
    if random.u8(..3) == 0 { (0..count).collect() } else { some_of(count, random) }
}

fn set_faults(cluster: &Cluster, some: &[usize], faults: &DiskFaults) {
    for disk in some.iter().flat_map(|at| cluster.nodes[*at].disks()) {
        disk.set_faults(faults.clone());
    }
}

/// Delays syncs.
pub(super) fn slow_syncs(cluster: &Cluster, random: &mut Rng) -> String {
    let some = some_or_all(cluster.nodes.len(), random);
    let delay = SYNC_DELAYS_MS[random.usize(..SYNC_DELAYS_MS.len())];
    let sync_delay_max = Some(Duration::from_millis(delay));
    set_faults(cluster, &some, &DiskFaults { sync_delay_max, ..DiskFaults::default() });
    format!("syncs of {} take up to {delay} ms", names(&some))
}

/// Lets one sync of each node fail, or all syncs until the fault is healed.
pub(super) fn fail_syncs(cluster: &Cluster, random: &mut Rng) -> String {
    let some = some_or_all(cluster.nodes.len(), random);
    let is_one = random.bool();
    let syncs_to_fail = if is_one { 1 } else { u32::MAX };
    set_faults(cluster, &some, &DiskFaults { syncs_to_fail, ..DiskFaults::default() });
    format!("{} of {} fail", if is_one { "one sync each" } else { "all syncs" }, names(&some))
}

/// Lets a part of the reads and writes on one node fail.
pub(super) fn fail_calls(cluster: &Cluster, one: usize, random: &mut Rng) -> String {
    let per_mille_to_fail = random.u16(FAILING_PER_MILLE);
    set_faults(cluster, &[one], &DiskFaults { per_mille_to_fail, ..DiskFaults::default() });
    format!("{per_mille_to_fail} of 1000 reads and writes of {} fail", names(&[one]))
}

/// Cuts the power of nodes, which loses what they had not synced. In half of the cases the nodes start
/// again at once.
pub(super) async fn cut(scene: &mut Scene<'_>, some: &[usize]) -> Result<String, ClusterError> {
    if scene.random.bool() {
        slow_down(scene, some).await;
    }
    let keep = Keep::any(scene.random);
    let description = cut_now(scene.cluster, some, keep, scene.random).await;
    if scene.random.bool() {
        return Ok(description);
    }
    for at in some {
        scene.cluster.start(*at)?;
    }
    Ok(format!("{description}, and is back at once"))
}

/// Cuts the power of one node while it has unsynced writes, and starts it again before the others have
/// written much.
pub(super) async fn blink(scene: &mut Scene<'_>, one: usize) -> Result<String, ClusterError> {
    slow_down(scene, &[one]).await;
    let keep = if scene.random.bool() { Keep::Some } else { Keep::Nothing };
    let description = cut_now(scene.cluster, &[one], keep, scene.random).await;
    scene.cluster.start(one)?;
    Ok(description)
}

/// Slows syncs down for a while, so that the power cut meets unsynced writes.
async fn slow_down(scene: &mut Scene<'_>, some: &[usize]) {
    let (delay, before) = SLOW_BEFORE_CUT_MS;
    let sync_delay_max = Some(Duration::from_millis(delay));
    set_faults(scene.cluster, some, &DiskFaults { sync_delay_max, ..DiskFaults::default() });
    scene.recorder.nemesis("slow", &names(some), "slow syncs, then a power cut");
    scene.sleep(delay..before).await;
}

pub(super) async fn cut_now(
    cluster: &mut Cluster,
    some: &[usize],
    keep: Keep,
    random: &mut Rng,
) -> String {
    let report = cluster.cut_power(some, keep, random).await;
    let kept = match keep {
        Keep::All => "all",
        Keep::Some => "some",
        Keep::Nothing => "nothing",
    };
    let (sectors, changes) = (report.sectors, report.names);
    format!(
        "power cut at {}: {kept} kept of {sectors} unsynced sectors and {changes} changes of names",
        names(some)
    )
}

/// Cuts the power of the nodes whose disks failed. What looked written there may not be on the disk, and
/// only a power cut shows that.
pub(super) async fn end_failures(cluster: &mut Cluster, random: &mut Rng) -> Option<String> {
    let failed = |at: &usize| cluster.nodes[*at].take_failed();
    let failed: Vec<usize> = (0..cluster.nodes.len()).filter(failed).collect();
    if failed.is_empty() {
        return None;
    }
    let keep = Keep::any(random);
    Some(cut_now(cluster, &failed, keep, random).await)
}
