//! The **reservation** of a restore: the generations whose pieces no collection deletes, although no image shows them yet.
//!
//! A restore writes a heartbeat, and a collection ends the reservation of a silent restore. The restore publishes its images only if the
//! catalog still has its reservation. So a wrong guess makes the restore fail, and never damages a volume.

use std::ops::Range;

use bytes::Bytes;
use quoit_objects::table::key_of;
use quoit_protocol::Key;
use quoit_protocol::change::KeyCondition;

use crate::catalog::{Catalog, KEPT_OPEN};
use crate::{Error, Volumes};

/// Pause between two heartbeats, in milliseconds.
pub(crate) const HEARTBEAT_MS: u64 = 1_000;
/// How long a collection waits for a further heartbeat before it ends a reservation, in milliseconds.
const WATCH_MS: u64 = 3 * HEARTBEAT_MS;
/// The value that a collection writes in place of an absent heartbeat, so that the reservation has an age.
const FOUND: Bytes = Bytes::from_static(b"found");

/// How long a collection leaves the reservation to a restore that shows no sign of life.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Patience {
    after_heartbeat_ms: u64,
    /// For the restores of earlier releases, which write no heartbeats.
    after_finding_ms: u64,
}

impl Patience {
    /// An operator has asked for the space.
    pub(crate) const OF_COMMAND: Self = Self { after_heartbeat_ms: 10_000, after_finding_ms: 0 };
    /// A short outage must not end a restore of hours.
    pub(crate) const OF_PASS: Self =
        Self { after_heartbeat_ms: 300_000, after_finding_ms: 86_400_000 };
}

impl Volumes {
    /// Shows that the restore with this reservation is running.
    pub(crate) async fn beat(&self, reserved: &Range<u32>) -> Result<(), Error> {
        let value = Bytes::copy_from_slice(&self.keys.cluster.elapsed_ms().to_be_bytes());
        self.keys.set_if(heartbeat_key(reserved), Some(value), KeyCondition::Any).await?;
        Ok(())
    }

    /// Ends a reservation if its restore has stopped. Returns whether the restore has.
    pub(crate) async fn release_if_silent(
        &self,
        reserved: &Range<u32>,
        patience: Patience,
    ) -> Result<bool, Error> {
        if reserved.is_empty() || *reserved == KEPT_OPEN {
            return Ok(false);
        }
        let key = heartbeat_key(reserved);
        self.keys.set_if(key.clone(), Some(FOUND), KeyCondition::Absent).await?;
        let last = self.keys.get(key.clone()).await?;
        let has_heartbeat = last.value() != Some(FOUND);
        let patience_ms =
            if has_heartbeat { patience.after_heartbeat_ms } else { patience.after_finding_ms };
        if last.age_ms() < patience_ms {
            return Ok(false);
        }
        // Hybrid time can leap, and the hold of a snapshot delays heartbeats. So the last heartbeat may only seem old.
        self.keys.cluster.sleep(WATCH_MS).await;
        if self.keys.get(key).await?.value() != last.value() {
            return Ok(false);
        }
        self.release(reserved).await.map(|()| true)
    }

    /// Ends a reservation, unless the catalog has another one by now.
    pub(crate) async fn release(&self, reserved: &Range<u32>) -> Result<(), Error> {
        let edit = |mut catalog: Catalog, _| async move {
            if catalog.restoring == *reserved {
                catalog.restoring = KEPT_OPEN;
            }
            Ok(catalog)
        };
        self.change(edit).await.map(drop)
    }
}

fn heartbeat_key(reserved: &Range<u32>) -> Key {
    key_of(format!("restore/{}", reserved.start))
}
