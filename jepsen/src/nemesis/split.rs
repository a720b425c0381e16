//! Splits of the shards, during which nodes are killed or lose their power.

use super::{Scene, heal_all, power, process, some_of};
use crate::cluster::{ClusterError, SHARDS_MAX};

/// Time from the command to the fault, in milliseconds. The members split within this time.
const BEFORE_FAULT_MS: std::ops::Range<u64> = 100..1_500;

/// Doubles the number of shards, unless it is at the maximum. Some nodes fail meanwhile, and start again.
pub(crate) async fn double(scene: &mut Scene<'_>) -> Result<String, ClusterError> {
    let record = scene.client.members(None).await.ok().and_then(|members| members.record);
    let present = record.map_or(usize::from(SHARDS_MAX), |record| record.shard_count().get());
    let count = (2 * present).min(SHARDS_MAX.into());
    let description = format!("{present} shards become {count}");
    scene.recorder.fault_begins(&description);
    let split = scene.cluster.split(count);
    let disturb = async {
        scene.sleep(BEFORE_FAULT_MS).await;
        let some = some_of(scene.cluster.nodes.len(), scene.random);
        let fault = match scene.random.bool() {
            true => process::kill(scene.cluster, &some).await,
            false => power::cut(scene, &some).await?,
        };
        scene.recorder.nemesis("disturb", &fault, &description);
        heal_all(scene.cluster).await.map(|_| fault)
    };
    let ((), fault) = tokio::try_join!(split, disturb)?;
    Ok(format!("{description}, {fault}"))
}
