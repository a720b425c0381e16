//! What a fault of several steps works with.

use std::ops::RangeBounds;
use std::time::Duration;

use fastrand::Rng;
use quoit_client::Client;

use super::{heal_all, partition, process};
use crate::cluster::{Cluster, ClusterError};
use crate::recorder::Recorder;

/// Duration of a fault that disturbs a change, in milliseconds.
const FAULT_MS: std::ops::Range<u64> = 2_000..6_000;

/// The cluster that the faults hit, the operator's client, and the history.
pub(crate) struct Scene<'a> {
    pub(crate) cluster: &'a mut Cluster,
    pub(crate) client: &'a Client,
    pub(crate) recorder: &'a Recorder,
    /// The source of all choices. A seed repeats its faults only if the order of the draws stays the same.
    pub(crate) random: &'a mut Rng,
}

impl Scene<'_> {
    /// Waits for a random time in this range.
    pub(crate) async fn sleep(&mut self, range_ms: impl RangeBounds<u64>) {
        tokio::time::sleep(Duration::from_millis(self.random.u64(range_ms))).await;
    }

    /// After a time in this range, pauses, cuts off or kills one node, and later heals it. Returns `change` with the fault.
    pub(super) async fn disturb_one(
        &mut self,
        after_ms: impl RangeBounds<u64>,
        change: &str,
    ) -> Result<String, ClusterError> {
        self.sleep(after_ms).await;
        let count = self.cluster.nodes.len();
        let any = self.random.usize(..count);
        let fault = match self.random.u8(..3) {
            0 => process::pause(self.cluster, any),
            1 => partition::apply(self.cluster, partition::one(count, any)).await?,
            _ => process::kill(self.cluster, &[any]).await,
        };
        let description = format!("{change}, {fault}");
        self.recorder.nemesis("disturb", &fault, &description);
        self.sleep(FAULT_MS).await;
        heal_all(self.cluster).await?;
        Ok(description)
    }
}
