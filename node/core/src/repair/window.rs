//! How much repair traffic may be under way to one peer: enough for its rate limit, however long a round trip takes.

use quoit_ring::NodeId;

use super::anti_entropy::ROW_BYTES_MAX;
use crate::cluster::Cluster;

/// Least and greatest size of a window, in bytes. Only a low rate limit makes it smaller. The transport sends no more at a time.
const BYTES: (u64, u64) = (4 << 20, 8 << 20);
/// Least and greatest number of jobs.
const JOBS: (usize, usize) = (4, 64);
/// The size of rows for which each message has room, in bytes.
const MESSAGE_BYTES_MIN: usize = 64 << 10;

/// The size of rows in a message to a near peer while clients are active, in bytes. Their requests wait while the event loops encrypt
/// and decode it.
const GENTLE_BYTES: usize = 256 << 10;
/// A peer is near below this round trip, in milliseconds.
const NEAR_MS: u64 = 10;

/// The shortest time that a peer has taken to answer. Longer ones include queues, which a larger window would only lengthen.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct RoundTrip(Option<u64>);

/// What may be under way.
#[derive(Debug, Clone, Copy)]
pub(super) struct Window {
    /// The size of all rows.
    pub(super) bytes: usize,
    /// The number of virtual nodes that are compared at a time. Each needs a few round trips, however small it is.
    pub(super) jobs: usize,
}

impl RoundTrip {
    pub(super) fn note(&mut self, took_ms: u64) {
        self.0 = Some(self.0.unwrap_or(took_ms).min(took_ms));
    }

    /// The greatest size of the rows in a message.
    pub(super) fn message_bytes_max(self, is_busy: bool) -> usize {
        if is_busy && self.0 < Some(NEAR_MS) { GENTLE_BYTES } else { ROW_BYTES_MAX }
    }

    /// The window for a rate in bytes per second, or for that between datacenters if it is lower.
    pub(super) fn window(self, mut rate: u64, peer: NodeId, cluster: &Cluster) -> Window {
        if cluster.is_far(peer) {
            rate = rate.min(cluster.config.datacenter_bytes_per_second);
        }
        let round_trip_ms = self.0.unwrap_or(0);
        // Jobs also wait for the disks. But what takes more than a second to send might miss its deadline.
        let wanted = rate.saturating_mul(3 * round_trip_ms) / 1_000;
        let bytes = (wanted.clamp(BYTES.0, BYTES.1).min(rate) as usize).max(MESSAGE_BYTES_MIN);
        let jobs = (round_trip_ms as usize).min(bytes / MESSAGE_BYTES_MIN);
        Window { bytes, jobs: jobs.clamp(JOBS.0, JOBS.1) }
    }
}

impl Window {
    /// The size of the rows in a message, while this many jobs share the window.
    pub(super) fn message_bytes(self, jobs: usize) -> usize {
        (self.bytes / jobs.max(1)).clamp(MESSAGE_BYTES_MIN, ROW_BYTES_MAX)
    }
}
