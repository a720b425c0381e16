//! The sizes and periods of the protocols.

use quoit_protocol::Limits;
use quoit_ring::{Bucket, Table};

/// Room for the head of a chunk, in bytes: its format and the key of its object.
const CHUNK_HEAD_BYTES_MAX: usize = 2 << 10;

/// Sizes and periods. None of them matters for safety, so clients may differ in them. The simulator makes all of them small.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Tuning {
    /// A range with this number of entries is split.
    pub split_entries: usize,
    /// A range is also split if it has got this number of entries within two seconds.
    pub hot_entries: usize,
    /// Two quiet neighbours are merged if they have fewer entries together.
    pub merge_entries: usize,
    /// One in this number of creations and deletions asks the worker to look at its range.
    pub note_every: u32,
    /// Maximum number of an object's bytes in one chunk.
    pub chunk_bytes: u32,
    /// Maximum size of an object that lies in its manifest.
    pub inline_bytes: usize,
    /// In a bucket with a code, chunks with fewer bytes keep their replicas.
    pub coded_bytes_min: u64,
    /// Minimum size of each part of a multipart upload but the last.
    pub part_bytes_min: u64,
    /// How long dead chunks stay, and how long a put may be silent, in milliseconds.
    pub grace_ms: u64,
    /// How long a multipart upload may be silent, in milliseconds.
    pub multipart_ms: u64,
    /// Time in which the worker examines all keys, in milliseconds.
    pub pass_ms: u64,
}

impl Tuning {
    /// The tuning for a table in a cluster with these limits.
    pub fn of(table: &Table, limits: &Limits) -> Self {
        let grace_ms = table.as_bucket().map_or(Bucket::GRACE_MS, |bucket| bucket.grace_ms);
        let room = (limits.value_bytes_max as usize).saturating_sub(CHUNK_HEAD_BYTES_MAX);
        // An hour becomes a week.
        let week_ms = grace_ms.saturating_mul(7 * 24);
        Self {
            split_entries: 32_768,
            hot_entries: 2_048,
            merge_entries: 4_096,
            note_every: 1_024,
            chunk_bytes: room.clamp(1, 1 << 20) as u32,
            inline_bytes: (4 << 10).min(room / 2),
            coded_bytes_min: 256 << 10,
            part_bytes_min: 5 << 20,
            grace_ms,
            multipart_ms: week_ms,
            pass_ms: week_ms.min(7 * 24 * Bucket::GRACE_MS),
        }
    }

    /// Pause between two looks of the worker at its notes, in milliseconds.
    pub fn tick_ms(&self) -> u64 {
        (self.grace_ms / 4).min(10_000)
    }

    /// How often a put shows that it is active, in milliseconds.
    pub(crate) fn renewal_ms(&self) -> u64 {
        (self.grace_ms / 6).min(60_000)
    }

    /// How often a reader extends the grace period of its chunks, in milliseconds.
    pub(crate) fn extension_ms(&self) -> u64 {
        self.grace_ms / 3
    }

    /// Time without a creation after which a range may be merged, in milliseconds.
    pub(crate) fn quiet_ms(&self) -> u64 {
        self.grace_ms / 6
    }

    /// How long the deletion of a bucket may keep others from creating keys, in milliseconds.
    pub(crate) fn closing_ms(&self) -> u64 {
        self.grace_ms.min(60_000)
    }
}
