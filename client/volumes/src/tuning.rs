//! The sizes and periods of a device. None is part of the format.

use quoit_protocol::Limits;

use crate::SECTOR_BYTES;

/// The sizes and periods of a device. The simulator makes them small.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Tuning {
    /// Number of sectors in a **block**; a power of two. No piece of data crosses the border of a block.
    pub block_sectors: u16,
    /// Number of shown pieces from which on the scattered blocks of a region are written again.
    pub rewrite_pieces: usize,
    /// Maximum number of pieces whose keys are cached. This bounds the memory, whatever the size of the volume.
    pub cached_keys_max: usize,
    /// Seconds between two collections of the regions that were written.
    pub collect_s: u64,
    /// For how many seconds a request waits for the cluster. A file system survives a long pause, but not an error.
    pub patience_s: u64,
    /// Whether lost sectors show what is left of them, which may be older data or zeros.
    pub salvages: bool,
}

impl Tuning {
    /// The defaults for a cluster with these limits.
    pub fn of(limits: &Limits) -> Self {
        let sectors = (limits.value_bytes_max as u64 / SECTOR_BYTES).clamp(1, 256);
        Self {
            block_sectors: 1 << sectors.ilog2(),
            rewrite_pieces: 256,
            cached_keys_max: 1 << 18,
            collect_s: 60,
            patience_s: 120,
            salvages: false,
        }
    }
}
