//! Changes of the N of the workload's table, from 3 to 5 and back, while a node is killed, stands still or is cut off.

use super::Scene;
use crate::cluster::ClusterError;

/// The N with which the table is created, and the N to which it is raised.
const LOW: u8 = 3;
pub(crate) const HIGH: u8 = 5;
/// Time from the start of the plan to the fault, in milliseconds.
const BEFORE_FAULT_MS: std::ops::Range<u64> = 0..5_000;

/// Changes the table's N to the other value, and waits until the plan has ended. Three of four plans meet a fault.
pub(super) async fn change(
    scene: &mut Scene<'_>,
    table: &str,
    is_high: &mut bool,
) -> Result<String, ClusterError> {
    let (from, to) = if *is_high { (HIGH, LOW) } else { (LOW, HIGH) };
    let mut description = format!("N changes from {from} to {to}");
    scene.cluster.alter_replication(table, to).await?;
    scene.cluster.apply().await?;
    *is_high = !*is_high;
    scene.recorder.fault_begins(&description);
    if scene.random.u8(..4) > 0 {
        description = scene.disturb_one(BEFORE_FAULT_MS, &description).await?;
    }
    scene.cluster.wait_for_replication(scene.client, table, to).await?;
    Ok(description)
}
