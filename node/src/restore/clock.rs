//! The clock by which the values of a snapshot expire. By a host's clock that is ahead, a restore would leave out live values.
//! A clock that is behind does no harm, because the nodes hide expired values.

use std::time::{SystemTime, UNIX_EPOCH};

use quoit_cli::Restoration;
use quoit_client::{Client, HybridTime};
use quoit_ring::WallTime;

/// This host's clock, set back to that of the cluster.
#[derive(Debug, Clone, Copy)]
pub(super) struct Clock {
    /// How far this host is ahead of the nodes.
    pub(super) lead_ms: u64,
}

impl Clock {
    /// Compares the clocks. The client must just have connected. A dry run has no client, and so only this host's clock.
    pub(super) fn of(client: Option<&Client>) -> Self {
        Self { lead_ms: client.map_or(0, Restoration::clock_lead_ms) }
    }

    pub(super) fn now(self) -> HybridTime {
        HybridTime::at(WallTime(host_ms().saturating_sub(self.lead_ms)))
    }
}

fn host_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}
