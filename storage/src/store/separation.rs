//! Giving large tables files and digests of their own, so that masks can remove them (see `masks`).
//!
//! 1. The writer chooses a table by its size.
//! 2. The tables move its entries out of the shared files ([`Engine::want_separate`](crate::engine::Engine::want_separate)).
//! 3. The writer counts its keys, in steps that the log records (see `digest::separate`).
//!
//! Most tables are chosen while they grow, so this takes a moment. The tables of an earlier release take the same way.

use bytes::Bytes;
use quoit_ring::TableId;

use super::Writer;
use super::scan::delta_of;
use crate::codec;
use crate::digest::Count;
use crate::engine::{Direction, EngineError, Scope};
use crate::layout::{StoredKey, due_lists};
use crate::stored::Stored;

/// The least size of a further separate table doubles with up to this number of them. Each costs a file in every flush, and up to
/// 640 KiB in every checkpoint. So a small store has few, and a large table finds room however many small ones came first.
const TABLES_PER_DOUBLING_MAX: u64 = 4;
/// A store gets one table for each doubling for this size of its memtable. Small memtables cause many checkpoints.
const MEMTABLE_BYTES_PER_TABLE: u64 = 32 << 20;
/// Number of chances for a step that a count leaves out after it has met damage. Each such read empties the row cache.
const PAUSE_STEPS: u32 = 600;
/// Maximum number of entries that a step of a count reads.
const ENTRIES_MAX: usize = 1_024;
/// A step ends once it has read this many bytes.
const BYTES_MAX: usize = 512 << 10;

impl Writer {
    /// Chooses further tables to be separate, and adds a step of a count to the batch. Returns whether there is such a step.
    /// Call this between batches: regularly, and more often while it returns `true`.
    pub fn continue_separating(&mut self) -> bool {
        self.choose_separate();
        if self.batch.count.is_none() && self.check_writable().is_ok() {
            self.paused_counts.retain(|_, steps| {
                *steps -= 1;
                *steps > 0
            });
            // In shared files, each count would read all other tables too.
            let counts = self.digests.counts().filter(|(table, _)| self.engine.is_separate(*table));
            for (table, from) in counts {
                if self.batch.count.is_none() && !self.paused_counts.contains_key(&table) {
                    self.batch.count = self.count_step(table, from);
                    self.paused_counts
                        .extend(self.batch.count.is_none().then_some((table, PAUSE_STEPS)));
                }
            }
        }
        self.batch.count.is_some()
    }

    /// Chooses further tables to be separate, the largest first.
    pub(super) fn choose_separate(&mut self) {
        let mut separate = self.digests.separate_tables();
        let per_doubling = (self.options.memory_bytes_max / MEMTABLE_BYTES_PER_TABLE)
            .clamp(1, TABLES_PER_DOUBLING_MAX);
        loop {
            let doublings = (separate.len() as u64 / per_doubling).min(63);
            let bytes_min = self.options.separate_bytes_min.saturating_mul(1 << doublings);
            let large = self.digests.tables().iter().filter(|(_, it)| it.bytes >= bytes_min);
            let others = large.filter(|(table, _)| !separate.contains(table));
            let Some((&table, _)) = others.max_by_key(|(_, it)| it.bytes) else { break };
            self.digests.begin_count(table, self.options.vnodes);
            separate.insert(table);
            self.engine.want_separate(separate.clone());
        }
    }

    /// Counts the next keys of a table, as they are committed. `None` if one of them cannot be read: the shared leaves would
    /// keep its pairs. The count then waits until the damage is repaired.
    fn count_step(&self, table: TableId, from: &Bytes) -> Option<Count> {
        let mut step = Count { table, from: from.clone(), until: None, leaves: Vec::new() };
        let (mut entries, mut bytes, mut is_readable) = (0, 0, true);
        let (scope, to) = (Scope::Tables(&[table]), due_lists().start);
        self.engine.scan_in(scope, Direction::Ascending, from, Some(&to), &mut |entry| {
            match entry {
                Ok((key, _)) if entries >= ENTRIES_MAX || bytes >= BYTES_MAX => {
                    // The scan's bytes would keep a whole block in memory.
                    step.until = Some(Bytes::copy_from_slice(&key));
                }
                Ok((key, sealed)) => {
                    (entries, bytes) = (entries + 1, bytes + sealed.len());
                    is_readable = count_entry(key, &sealed, &mut step).is_some();
                }
                Err(error) => {
                    if let EngineError::Damaged(_) = error {
                        self.shared.note_damage(&error);
                    }
                    is_readable = false;
                }
            }
            is_readable && step.until.is_none()
        });
        is_readable.then_some(step)
    }
}

/// Adds an entry to a step if it is a set of the step's table; `None` if it is damaged.
fn count_entry(key: Bytes, sealed: &Bytes, step: &mut Count) -> Option<()> {
    let key = StoredKey::from_bytes(key).ok()?;
    if key.table() == step.table {
        let Stored { standing, set } = Stored::open(key.bytes(), sealed).ok()?;
        step.add(&key, standing.placement, delta_of(&key, standing, &codec::decode(&set).ok()?));
    }
    Some(())
}
