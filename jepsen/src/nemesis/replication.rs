//! Changes of the N of the workload's table, from 3 to 5 and back, while a node is killed, stands still or is cut off.

use std::time::Duration;

use fastrand::Rng;
use quoit_client::Client;
use tokio::time::sleep;

use super::{heal_all, partition, process};
use crate::cluster::{Cluster, ClusterError};
use crate::recorder::Recorder;

/// The N with which the table is created, and the N to which it is raised.
const LOW: u8 = 3;
pub(crate) const HIGH: u8 = 5;
/// Time from the start of the plan to the fault, in milliseconds.
const BEFORE_FAULT_MS: std::ops::Range<u64> = 0..5_000;
/// Duration of the fault, in milliseconds.
const FAULT_MS: std::ops::Range<u64> = 2_000..6_000;

/// Changes the table's N to the other value, and waits until the plan has ended. Three of four plans meet a fault.
pub(super) async fn change(
    cluster: &mut Cluster,
    client: &Client,
    table: &str,
    is_high: &mut bool,
    recorder: &Recorder,
    random: &mut Rng,
) -> Result<String, ClusterError> {
    let (from, to) = if *is_high { (HIGH, LOW) } else { (LOW, HIGH) };
    let mut description = format!("N changes from {from} to {to}");
    cluster.alter_replication(table, to).await?;
    cluster.apply().await?;
    *is_high = !*is_high;
    recorder.nemesis("start", &description, &description);
    if random.u8(..4) > 0 {
        sleep(Duration::from_millis(random.u64(BEFORE_FAULT_MS))).await;
        let count = cluster.nodes.len();
        let any = random.usize(..count);
        let fault = match random.u8(..3) {
            0 => process::pause(cluster, any),
            1 => partition::apply(cluster, partition::one(count, any)).await?,
            _ => process::kill(cluster, &[any]).await,
        };
        description = format!("{description}, {fault}");
        recorder.nemesis("disturb", &fault, &description);
        sleep(Duration::from_millis(random.u64(FAULT_MS))).await;
        heal_all(cluster).await?;
    }
    cluster.wait_for_replication(client, table, to).await?;
    Ok(description)
}
