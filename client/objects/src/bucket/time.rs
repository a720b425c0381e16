//! The times of new objects, parts and uploads. Lifecycle rules delete by these times, so a writer's wrong clock must not set them.

use quoit_ring::WallTime;

use super::Bucket;
use crate::Error;
use crate::directory::check_key;
use crate::table::Held;

/// Maximum difference between a writer's time and the nodes' hybrid time, in milliseconds. Hybrid time may be ten seconds ahead of all
/// clocks, so within this bound the writer's time is likely the better one.
const DIFFERENCE_MS_MAX: u64 = 20_000;

impl Bucket {
    /// A handle that stores times as they are given. For restores, and for the nodes, which have the cluster's clock.
    #[doc(hidden)]
    #[must_use]
    pub fn with_exact_times(self) -> Self {
        Self { has_exact_times: true, ..self }
    }

    /// The time to store for a writer whose clock shows `given`. `held` is any key that has just been read.
    pub(super) fn corrected(&self, given: WallTime, held: &Held) -> WallTime {
        let is_kept = self.has_exact_times || given.0.abs_diff(held.now_ms()) <= DIFFERENCE_MS_MAX;
        if is_kept { given } else { WallTime(held.now_ms()) }
    }

    /// Like [`Bucket::corrected`], but reads the object's key to learn the cluster's time.
    pub(super) async fn read_time(&self, key: &str, given: WallTime) -> Result<WallTime, Error> {
        if self.has_exact_times {
            return Ok(given);
        }
        check_key(key.as_bytes())?;
        Ok(self.corrected(given, &self.read_manifest(key).await?))
    }
}
