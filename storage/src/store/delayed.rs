//! Slow reads for the simulator, which has no threads: a read that begins at one moment and ends at a later one.
//!
//! The whole read runs at the later moment. But its first accesses see copies from the earlier moment, so the result is
//! that of a reading thread that was held up in between.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use quoit_ring::TableId;

use super::Reader;
use super::access::Access;
use super::trust::Published;
use crate::engine::{
    Change, Direction, Engine, EngineError, EngineSize, Mask, Pressure, Scope, Sequence, Visit,
};
use crate::twin::engine::TwinTables;

impl Reader {
    /// Begins a slow read on a simulated store with these tables. Use the returned reader for one request, at any later
    /// time while the store is open.
    ///
    /// The request sees the store as it is now until it has begun `accesses` gets or scans of the tables, and as it is
    /// at the later time from then on. With 0 it is held up right before its first get or scan.
    pub fn delayed(&self, tables: &TwinTables, accesses: usize) -> Self {
        let seen = Arc::new(Published::new(self.vnodes.get()));
        let engine = Delayed {
            earlier: Box::new(tables.moment()),
            later: self.engine.0.clone(),
            accesses,
            begun: AtomicUsize::new(0),
            seen: seen.clone(),
            published: self.vnodes.0.clone(),
        };
        Self { engine: Access(Arc::new(engine)), vnodes: Access(seen), ..self.clone() }
    }
}

/// The tables of a delayed reader.
struct Delayed {
    earlier: Box<dyn Engine>,
    later: Arc<dyn Engine>,
    /// Number of gets and scans that go to `earlier`.
    accesses: usize,
    /// Number of gets and scans so far.
    begun: AtomicUsize,
    /// The state of the virtual nodes that the delayed reader sees.
    seen: Arc<Published>,
    /// The state of the virtual nodes that all other readers see.
    published: Arc<Published>,
}

impl Delayed {
    /// The tables for the next get or scan.
    fn next(&self) -> &dyn Engine {
        let number = self.begun.fetch_add(1, Ordering::Relaxed) + 1;
        if number >= self.accesses {
            self.seen.set(self.published.get());
        }
        if number <= self.accesses { &*self.earlier } else { &*self.later }
    }
}

impl Engine for Delayed {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.next().get(key)
    }

    fn scan_in(
        &self,
        scope: Scope<'_>,
        direction: Direction,
        from: &[u8],
        to: Option<&[u8]>,
        visit: &mut Visit<'_>,
    ) {
        self.next().scan_in(scope, direction, from, to, visit);
    }

    fn insert(&self, changes: Vec<Change>, sequence: Sequence) -> Result<(), EngineError> {
        self.later.insert(changes, sequence)
    }

    fn want_separate(&self, tables: BTreeSet<TableId>) {
        self.later.want_separate(tables);
    }

    fn is_separate(&self, table: TableId) -> bool {
        self.later.is_separate(table)
    }

    fn mask(&self, masks: Vec<Mask>, sequence: Sequence) {
        self.later.mask(masks, sequence);
    }

    fn masked_sequence(&self) -> Sequence {
        self.later.masked_sequence()
    }

    fn has_unsaved_masks(&self) -> bool {
        self.later.has_unsaved_masks()
    }

    fn memory_bytes(&self) -> u64 {
        self.later.memory_bytes()
    }

    fn rotate(&self) -> Option<Sequence> {
        self.later.rotate()
    }

    fn flush_through(&self, last: Sequence) -> Result<Sequence, EngineError> {
        self.later.flush_through(last)
    }

    fn compact(&self) -> Result<(), EngineError> {
        self.later.compact()
    }

    fn persisted_sequence(&self) -> Sequence {
        self.later.persisted_sequence()
    }

    fn pressure(&self) -> Pressure {
        self.later.pressure()
    }

    fn size(&self) -> EngineSize {
        self.later.size()
    }
}
