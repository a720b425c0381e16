//! The operations of [`Engine`] on the tables: reads, inserts, flushes and compactions.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use lsm_tree::AbstractTree;
use lsm_tree::table::filter::standard_bloom::Builder;
use quoit_storage::engine::{
    Change, Direction, Engine, EngineError, EngineSize, Pressure, Sequence,
};

use super::failure::{caught, contained};
use super::view::Closed;
use super::{COLLECT_ALL, Tables, excision};

/// Number of closed memtables that wait for a flush at which the writer should slow down.
const SEALED_SLOW: usize = 3;
/// Number of closed memtables that wait for a flush at which the writer must stop.
const SEALED_HALT: usize = 4;
/// Number of overlapping files in level 0 at which the writer should slow down.
const RUNS_SLOW: usize = 20;
/// Number of overlapping files in level 0 at which the writer must stop.
const RUNS_HALT: usize = 30;
/// Maximum number of indexes that are pinned after a flush. Its own files are the newest, so they come first.
const PINNED_BY_FLUSH_MAX: usize = 4;
/// Maximum number of indexes that are pinned before a compaction. After a start, the others follow in later rounds.
const PINNED_BY_COMPACTION_MAX: usize = 64;

impl Engine for Tables {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        let generation = self.rows.generation();
        let view = self.views.current();
        if let Some(entry) = view.unflushed(key) {
            return Ok(entry.owned_value());
        }
        let hash = Builder::get_hash(key);
        if let Some(value) = self.rows.get(key, hash) {
            return Ok(Some(value));
        }
        let found = contained(|| view.flushed(key, hash));
        match &found {
            Ok(Some(value)) => self.rows.keep(key, hash, value, generation),
            Ok(None) => {}
            Err(error) => self.note_damage(error, Direction::Ascending, Some(key)),
        }
        found
    }

    fn prefetch(&self, keys: &[&[u8]]) {
        let flushed = self.views.current().prefetch(keys);
        self.rows.prefetch(flushed.into_iter().map(Builder::get_hash).collect());
    }

    fn scan_in(
        &self,
        direction: Direction,
        from: &[u8],
        to: Option<&[u8]>,
        visit: &mut dyn FnMut(Result<(Bytes, Bytes), EngineError>) -> bool,
    ) {
        if to.is_some_and(|to| to <= from) {
            return;
        }
        if let Err(error) =
            self.visit_range(direction, from, to, &mut |key, value| visit(Ok((key, value))))
        {
            visit(Err(error));
        }
    }

    fn insert(&self, changes: Vec<Change>, sequence: Sequence) -> Result<(), EngineError> {
        let mut writer = self.writer();
        let published = self.published.load(Ordering::Relaxed);
        // The files have these records already. In a memtable they would hide newer versions in the files.
        if sequence <= self.opened_at {
            assert_eq!(published, self.opened_at.0, "a replay comes before new inserts");
            return Ok(());
        }
        assert!(sequence.0 > published, "inserts come in the log's order");
        writer.active_bytes += self.views.active().insert(&changes);
        self.active_bytes.store(writer.active_bytes, Ordering::Relaxed);
        self.published.store(sequence.0, Ordering::Release);
        Ok(())
    }

    /// Size of the memtable that inserts go to, without closed ones: compare it with a limit to decide when to rotate.
    fn memory_bytes(&self) -> u64 {
        self.active_bytes.load(Ordering::Relaxed)
    }

    fn rotate(&self) -> Option<Sequence> {
        let mut writer = self.writer();
        if writer.active_bytes == 0 {
            return None;
        }
        let published = self.published.load(Ordering::Relaxed);
        self.views.rotate(Sequence(published), writer.active_bytes);
        writer.active_bytes = 0;
        self.active_bytes.store(0, Ordering::Relaxed);
        writer.sealed.push_back(Sequence(published));
        self.sealed_count.store(writer.sealed.len(), Ordering::Relaxed);
        Some(Sequence(published))
    }

    fn flush(&self) -> Result<Sequence, EngineError> {
        let mut record = self.record.lock().expect("a flush does not panic");
        let closed = self.writer().sealed.back().copied();
        // Flush only the memtables that were closed before this call. Otherwise steady writes could keep the call from
        // returning, and the caller from cutting the log.
        let is_due = |oldest: &Closed| Some(oldest.last) <= closed;
        while let Some(oldest) = self.views.oldest_closed().filter(is_due) {
            // Record earlier flushes first, also those of an earlier call: this flush may find no space.
            let flushed = self.writer().sealed.iter().copied().rfind(|last| *last < oldest.last);
            if flushed.is_some() {
                self.note_flushed(&mut record, flushed)?;
            }
            self.flush_oldest(oldest)?;
        }
        let persisted = self.note_flushed(&mut record, closed);
        // The compaction thread may be busy for long.
        self.views.pin_indexes(PINNED_BY_FLUSH_MAX);
        persisted
    }

    fn compact(&self) -> Result<(), EngineError> {
        self.leftovers.sweep();
        self.views.pin_indexes(PINNED_BY_COMPACTION_MAX);
        let version = self.views.version();
        if self.compacted.load(Ordering::Relaxed) == version {
            return Ok(());
        }
        let quiet = || self.quiet();
        let mut run = self.leftovers.begin_compaction(&quiet);
        let running = self.behind.watch(self.views.next_number());
        // A full disk must not be taken for damage, so after an error look whether the tables can be read.
        let compacted =
            caught(|| self.tree.compact(Arc::new(self.strategy.leveled(&self.tree)), COLLECT_ALL))
                .map_err(|failure| match failure.may_be_damage() && excision::is_due(self) {
                    true => failure.of_read(),
                    false => failure.of_write(),
                });
        drop(running);
        if !matches!(compacted, Err(EngineError::Damaged(_))) {
            // Also after an error: the compaction may have failed after its commit.
            self.note_commit(None);
        }
        if compacted.is_ok() {
            run.succeed();
            if self.views.version() == version {
                self.compacted.store(version, Ordering::Relaxed);
            }
        }
        compacted
    }

    fn persisted_sequence(&self) -> Sequence {
        Sequence(self.persisted.load(Ordering::Acquire))
    }

    fn pressure(&self) -> Pressure {
        let sealed = self.sealed_count.load(Ordering::Relaxed);
        let level = self.views.level_0();
        if sealed >= SEALED_HALT || level.runs >= RUNS_HALT || self.strategy.is_full(level) {
            Pressure::Halt
        } else if sealed >= SEALED_SLOW
            || level.runs >= RUNS_SLOW
            || self.strategy.is_crowded(level)
        {
            Pressure::Slow
        } else {
            Pressure::None
        }
    }

    fn size(&self) -> EngineSize {
        let size = self.views.current().size();
        EngineSize { disk_bytes: self.leftovers.disk_bytes(size.disk_bytes), ..size }
    }
}

impl Tables {
    /// Whether the next compaction needs half of [`compaction_bytes`](super::TablesOptions::compaction_bytes) or more.
    /// A few large values then fill the rest, so the writer should wait in proportion to what it writes.
    pub fn is_short_of_memory(&self) -> bool {
        self.strategy.is_crowded(self.views.level_0())
    }

    /// Notes the place of damage that a read has met, at this key or beyond it in the read's direction. `None` is
    /// the end of the tables at which such a read begins.
    pub(super) fn note_damage(
        &self,
        error: &EngineError,
        direction: Direction,
        key: Option<&[u8]>,
    ) {
        if let EngineError::Damaged(_) = error {
            self.reported.note(direction, key);
            self.rows.clear();
        }
    }
}
