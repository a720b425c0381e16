//! Measures how fast this replica is refilled, for `quoit durability`.
//!
//! The rate is the growth of the stored data, divided by the time until the replica counts again. The bytes of exchanges would not
//! do: several peers may send the same key.

use bytes::Bytes;
use quoit_protocol::status::{REFILL_RATE, REFILL_RATE_MAX, REFILLED_SHARDS};

use crate::config::CoreConfig;
use crate::time::Instant;

/// Name of the document with the rate of the last large refill.
pub const REFILL_FILE: &str = "refill";

/// The rate of the last large refill, and the beginning of a running one.
#[derive(Debug, Clone, Default)]
pub struct RefillMeter {
    /// In bytes per second, if all shards were as fast as this one. So the figure stays right when a split copies it.
    member_rate: Option<u64>,
    is_unsaved: bool,
    /// When the running refill was first seen, and the size of the data then.
    began: Option<(Instant, u64)>,
}

impl RefillMeter {
    /// Decodes the document [`REFILL_FILE`]. Without a readable one, the rate is unknown.
    pub fn read(bytes: Option<&[u8]>) -> Self {
        Self { member_rate: bytes.and_then(|it| rmp_serde::from_slice(it).ok()), ..Self::default() }
    }

    /// Takes a reading: `lost` of the replica's `held` virtual nodes lack data, and its keys and values have `bytes`.
    pub(crate) fn observe(
        &mut self,
        (held, lost): (u32, u32),
        bytes: u64,
        config: &CoreConfig,
        now: Instant,
    ) {
        // While only a few virtual nodes are lost, the data grows mostly by the writes of clients.
        if 2 * lost > held {
            self.began.get_or_insert((now, bytes));
        }
        let Some((began, before)) = self.began.take_if(|_| lost == 0) else { return };
        let grown = bytes.saturating_sub(before).saturating_mul(config.shard.count().get() as u64);
        if grown >= config.measured_refill_bytes_min {
            self.member_rate = Some(grown.saturating_mul(1_000) / now.ms_since(began).max(1));
            self.is_unsaved = true;
        }
    }

    /// The document, if it has changed since the last call.
    pub(crate) fn take_unsaved(&mut self) -> Option<Bytes> {
        let rate = self.member_rate.filter(|_| std::mem::take(&mut self.is_unsaved))?;
        Some(rmp_serde::to_vec(&rate).expect("a number always encodes").into())
    }

    /// This shard's entries of the status.
    pub(crate) fn entries(&self, config: &CoreConfig) -> Vec<(String, u64)> {
        let limit = config.repair_busy_bytes_per_second;
        let mut entries = vec![(REFILL_RATE_MAX.to_owned(), limit)];
        if let Some(rate) = self.member_rate {
            entries.push((REFILL_RATE.to_owned(), rate / config.shard.count().get() as u64));
            entries.push((REFILLED_SHARDS.to_owned(), 1));
        }
        entries
    }
}
