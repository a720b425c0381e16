//! What the clients know of the writes of a key, as the checkers of feeds need it.

use quoit_ring::HybridTime;

use super::{Ledger, TableKey};

/// A write of a value. Times are virtual, in microseconds.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct PastWrite {
    /// Number of the operation, which the value names.
    pub(crate) id: u32,
    pub(crate) began_us: u64,
    pub(crate) acknowledged_us: Option<u64>,
    /// Whether the client was told that the write was certainly not done.
    pub(crate) is_refused: bool,
    /// Whether the write may take effect several times, and after its refusal.
    pub(crate) is_excused: bool,
    /// The time of the dot that came with the acknowledgement.
    pub(crate) written: HybridTime,
    /// Whether the value may be gone: it has a time to live, or the context of another write covers it.
    pub(crate) may_be_gone: bool,
}

impl Ledger {
    /// The writes of values to a key, ascending by number. Deletions and additions are left out.
    pub(crate) fn past_writes(&self, table_key: TableKey) -> Vec<PastWrite> {
        let writes =
            self.writes.iter().filter(|(_, it)| it.table_key == table_key && !it.deletes());
        let past = writes.map(|(id, write)| PastWrite {
            id: *id,
            began_us: write.began,
            acknowledged_us: write.acknowledged,
            is_refused: write.refused,
            is_excused: false,
            written: write.dot.time,
            may_be_gone: write.superseders > 0 || write.ttl_ms.is_some(),
        });
        past.collect()
    }

    /// Whether a write or a deletion of a key has begun after a time, and is known to have taken effect.
    pub(crate) fn is_written_after(&self, table_key: TableKey, time_us: u64) -> bool {
        let mut done = self.writes.values().filter(|it| it.acknowledged.is_some() || it.seen);
        done.any(|write| write.table_key == table_key && write.began > time_us)
    }
}
