//! Splits of the shards, during which nodes are killed or lose their power.

use std::time::Duration;

use fastrand::Rng;
use quoit_client::Client;
use tokio::time::sleep;

use super::{heal_all, power, process, some_of};
use crate::cluster::{Cluster, ClusterError};
use crate::recorder::Recorder;

/// The greatest number of shards in a test.
pub(crate) const SHARDS_MAX: u8 = 8;
/// Time from the command to the fault, in milliseconds. The members split within this time.
const BEFORE_FAULT_MS: std::ops::Range<u64> = 100..1_500;

/// Doubles the number of shards, unless it is at the maximum. Some nodes fail meanwhile, and start again.
pub(crate) async fn double(
    cluster: &mut Cluster,
    client: &Client,
    recorder: &Recorder,
    random: &mut Rng,
) -> Result<String, ClusterError> {
    let record = client.members(None).await.ok().and_then(|members| members.record);
    let present = record.map_or(usize::from(SHARDS_MAX), |record| record.shard_count().get());
    let count = (2 * present).min(SHARDS_MAX.into());
    let description = format!("{present} shards become {count}");
    recorder.nemesis("start", &description, &description);
    let split = cluster.split(count);
    let disturb = async {
        sleep(Duration::from_millis(random.u64(BEFORE_FAULT_MS))).await;
        let some = some_of(cluster.nodes.len(), random);
        let fault = match random.bool() {
            true => process::kill(cluster, &some).await,
            false => power::cut(cluster, &some, recorder, random).await?,
        };
        recorder.nemesis("disturb", &fault, &description);
        heal_all(cluster).await.map(|_| fault)
    };
    let ((), fault) = tokio::try_join!(split, disturb)?;
    Ok(format!("{description}, {fault}"))
}
