//! `[limits] memory_mib`: derives the limit of each queue and cache from one setting.
//!
//! The sum of all limits is below the setting, even if all queues and caches are full at the same time. The rest is
//! for the program itself, for what the allocator keeps, and for the operations in flight, whose number
//! `in_flight_max` limits. Compactions need little memory unless values are large. Then they take the part that the
//! queues leave unused, and merge fewer runs at a time if that is not enough.

use quoit_protocol::frame::{BODY_BYTES_MAX, HEADER_BYTES};

/// Minimum of the setting, in MiB: enough for the largest frames and one memtable.
pub(super) const MIB_MIN: u64 = 64;
/// Maximum of the setting, in MiB.
pub(super) const MIB_MAX: u64 = 1 << 20;
/// Maximum number of memtables at the same time: one that takes writes, and those that wait for a flush. Writers stop
/// before there are more.
const TABLES_IN_MEMORY: u64 = 5;
/// Size to which the default memtable shrinks if the caches are set larger than their defaults.
const CROWDED_MEMTABLE_BYTES: u64 = 32 << 20;
/// Size of the row cache if `memory_mib` is not set.
const ROW_CACHE_BYTES: u64 = 128 << 20;
/// Greatest default size of the row cache. The block cache gets the rest of its share: the filters of a large store need gigabytes.
pub(super) const ROW_CACHE_BYTES_MAX: u64 = 4 << 30;
/// The head cache gets the size of the default row cache divided by this number. Both caches then hold about the same
/// number of keys if the values have 100 bytes.
const HEADS_DIVISOR: u64 = 4;
/// Memory that the default row cache leaves for the program itself.
const PROGRAM_BYTES: u64 = 32 << 20;

/// Limits of a node's queues and caches, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemoryBounds {
    /// The setting itself, if it is set.
    pub limit: Option<u64>,
    /// Size at which a memtable is flushed.
    pub memtable: u64,
    /// The cache of table blocks.
    pub block_cache: u64,
    /// The cache of the dots that keys hold.
    pub heads: u64,
    /// The blocks that all compactions hold together. Each holds one of each of its runs. Scans may hold as much.
    pub compaction: u64,
    /// Messages that wait for one receiver.
    pub queued: usize,
    /// Messages that wait for all receivers together.
    pub queued_total: usize,
    /// Messages from clients that the event loop has not taken yet. Messages from peers may take the same again.
    pub inbound: usize,
    /// Large frames of which only a part has arrived.
    pub large: usize,
    /// Mutations that wait for the storage thread.
    pub waiting_writes: usize,
}

impl MemoryBounds {
    /// The limits if `memory_mib` is not set.
    pub(super) fn defaults() -> Self {
        Self {
            limit: None,
            memtable: 128 << 20,
            block_cache: 128 << 20,
            heads: 64 << 20,
            compaction: u64::MAX,
            queued: 64 << 20,
            queued_total: 1 << 30,
            inbound: 64 << 20,
            large: 256 << 20,
            waiting_writes: 128 << 20,
        }
    }

    /// Limits whose sum is at most `limit`, if `limit` is at least 160 MiB.
    pub(super) fn within(limit: u64) -> Self {
        let default = Self::defaults();
        let share = |part: u64| usize::try_from(limit / part).unwrap_or(usize::MAX);
        let frame = BODY_BYTES_MAX + HEADER_BYTES;
        Self {
            limit: Some(limit),
            memtable: whole_mib(limit / 16 / TABLES_IN_MEMORY * 4).clamp(1 << 20, default.memtable),
            block_cache: whole_mib(limit / 16).max(1 << 20),
            heads: whole_mib(limit / 32).clamp(1 << 20, default.heads),
            compaction: limit / 3,
            queued: share(32).min(default.queued),
            queued_total: share(16).min(default.queued_total),
            inbound: share(16).max(frame).min(default.inbound),
            large: share(8).max(frame).min(default.large),
            waiting_writes: share(8).min(default.waiting_writes),
        }
    }

    /// The default size of a memtable beside caches of this size.
    pub(super) fn memtable_beside(&self, caches: u64) -> u64 {
        let room = self.limit.map_or(u64::MAX, |limit| (limit / 2).saturating_sub(caches));
        whole_mib(room / TABLES_IN_MEMORY).max(CROWDED_MEMTABLE_BYTES).min(self.memtable)
    }

    /// The default size of the row cache: half of the memory, less the memtables, the other caches and
    /// [`PROGRAM_BYTES`].
    pub(super) fn row_cache_beside(&self, memtable: u64, caches: u64) -> u64 {
        let others = TABLES_IN_MEMORY * memtable + caches + PROGRAM_BYTES;
        self.limit.map_or(ROW_CACHE_BYTES, |limit| whole_mib((limit / 2).saturating_sub(others)))
    }

    /// The default sizes of the row cache and of the head cache, if neither is set. The head cache gets a part of
    /// [`MemoryBounds::row_cache_beside`].
    pub(super) fn rows_and_heads_beside(&self, memtable: u64, block_cache: u64) -> (u64, u64) {
        let rest = self.row_cache_beside(memtable, block_cache + self.heads);
        let more_heads = self.limit.map_or(0, |_| whole_mib(rest / HEADS_DIVISOR));
        (rest - more_heads, self.heads + more_heads)
    }

    /// Whether memtables and caches of these sizes leave half of the memory for the rest.
    pub(super) fn has_room_for(&self, memtable: u64, caches: u64) -> bool {
        let tables = TABLES_IN_MEMORY.saturating_mul(memtable);
        self.limit.is_none_or(|limit| tables.saturating_add(caches) <= limit / 2)
    }
}

/// Rounds down to whole MiB, the unit of the settings.
fn whole_mib(bytes: u64) -> u64 {
    bytes >> 20 << 20
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_memtable_leaves_room_for_larger_caches() {
        let bounds = MemoryBounds::within(2_048 << 20);
        assert_eq!(bounds.memtable_beside(bounds.block_cache + bounds.heads), bounds.memtable);
        for (caches_mib, has_room) in [(764, true), (864, true), (865, false)] {
            let memtable = bounds.memtable_beside(caches_mib << 20);
            assert_eq!(bounds.has_room_for(memtable, caches_mib << 20), has_room, "{caches_mib}");
        }
        assert_eq!(MemoryBounds::defaults().memtable_beside(u64::MAX), 128 << 20);
    }

    #[test]
    fn the_default_row_cache_takes_what_the_others_leave() {
        let row_cache_mib = |limit_mib: u64, caches_mib: u64| {
            MemoryBounds::within(limit_mib << 20).row_cache_beside(128 << 20, caches_mib << 20)
                >> 20
        };
        assert_eq!(row_cache_mib(8_192, 576), 2_848);
        assert_eq!(row_cache_mib(2_048, 384), 0);
        assert_eq!(MemoryBounds::defaults().row_cache_beside(1 << 30, 1 << 40), ROW_CACHE_BYTES);
    }

    #[test]
    fn the_sum_of_all_limits_is_within_the_setting() {
        for mib in [160, 256, 1_024, 65_536] {
            let bounds = MemoryBounds::within(mib << 20);
            let others = bounds.block_cache + bounds.heads;
            let caches = others + bounds.row_cache_beside(bounds.memtable, others);
            let all = TABLES_IN_MEMORY * bounds.memtable
                + caches
                + (bounds.queued_total + 2 * bounds.inbound + bounds.large + bounds.waiting_writes)
                    as u64;
            assert!(all <= mib << 20, "{mib} MiB: {bounds:?} are {} MiB", all >> 20);
            assert!(bounds.has_room_for(bounds.memtable, caches), "{bounds:?}");
            assert!(!bounds.has_room_for(mib << 20, 0));
        }
        // With less than 160 MiB, the largest frames may exceed the limit.
        let least = MemoryBounds::within(64 << 20);
        assert!(least.memtable >= 1 << 20 && least.block_cache == 4 << 20, "{least:?}");
        assert!(MemoryBounds::defaults().has_room_for(u64::MAX, 0));
    }
}
