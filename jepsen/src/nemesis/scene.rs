//! What a fault of several steps works with.

use std::ops::RangeBounds;
use std::time::Duration;

use fastrand::Rng;
use quoit_client::Client;

use crate::cluster::Cluster;
use crate::recorder::Recorder;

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
}
