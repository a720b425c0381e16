//! The operations of [`Engine`] on the tables: reads, inserts, flushes and compactions.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};

use bytes::Bytes;
use lsm_tree::Slice;
use lsm_tree::table::filter::standard_bloom::Builder;
use quoit_ring::TableId;
use quoit_storage::compaction::{LAG_MAX, RUNS_HALT};
use quoit_storage::engine::{
    Change, Direction, Engine, EngineError, EngineSize, Mask, Pressure, Room, Scope, Sequence,
    ValueFile, Visit,
};
use quoit_storage::file_list::Pointer;

use super::Tables;
use super::blobs::is_pointer;
use super::budget::lock;
use super::failure::{Failure, caught};
use super::files::Files;
use super::pinned::Reach;
use super::view::into_bytes;

/// Number of closed memtables that wait for a flush at which the writer should slow down.
const SEALED_SLOW: usize = 3;
/// Number of closed memtables that wait for a flush at which the writer must stop.
const SEALED_HALT: usize = 4;
/// Takes the place of [`SEALED_HALT`] while the disk is full. Each attempt to reclaim space closes a small memtable.
const FULL_SEALED_HALT: usize = 64;
/// While the disk is full, the writer must also stop if the closed memtables have the size of this many full ones.
const FULL_MEMTABLES_HALT: u64 = 6;
/// Maximum number of indexes that are pinned after a flush. Its own files are the newest, so they come first.
const PINNED_BY_FLUSH_MAX: usize = 4;
/// Maximum number of indexes that are pinned after a compaction. After a start, the others follow in later rounds.
const PINNED_BY_COMPACTION_MAX: usize = 64;

/// What the memtables and table files have under a key.
enum Found {
    Value(Option<Bytes>),
    /// A pointer into a blob file, which these files keep from being deleted.
    Pointer(Arc<Files>, Slice),
}

impl Engine for Tables {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        let found = self.find(key, Reach::Disk).map_err(Failure::of_read);
        match found.inspect_err(|error| self.note_damage(error, Direction::Ascending, Some(key)))? {
            Found::Value(value) => Ok(value),
            Found::Pointer(files, pointer) => self.follow(&files, &pointer).map(Some),
        }
    }

    fn get_in_memory(&self, key: &[u8]) -> Option<Option<Bytes>> {
        match self.find(key, Reach::Memory).ok()? {
            Found::Value(value) => Some(value),
            Found::Pointer(..) => None,
        }
    }

    fn get_part(&self, key: &[u8], bytes: Range<usize>) -> Option<(Bytes, u64)> {
        let Ok(Found::Pointer(files, pointer)) = self.find(key, Reach::Disk) else { return None };
        let pointer = Pointer::decode(&pointer)?;
        Some((files.blobs.get(&pointer.number)?.read_part(&pointer, bytes)?, pointer.checksum))
    }

    fn offer(&self, file: ValueFile) {
        lock(&self.views.active().offered).push(file);
    }

    fn prefetch(&self, keys: &[&[u8]]) {
        let flushed = self.views.current().prefetch(keys);
        self.rows.prefetch(flushed.into_iter().map(Builder::get_hash).collect());
    }

    fn scan_in(
        &self,
        scope: Scope<'_>,
        direction: Direction,
        from: &[u8],
        to: Option<&[u8]>,
        visit: &mut Visit<'_>,
    ) {
        if to.is_some_and(|to| to <= from) {
            return;
        }
        let intact = &mut |key, value| visit(Ok((key, value)));
        if let Err(error) = self.visit_range(scope, direction, (from, to), intact) {
            visit(Err(error));
        }
    }

    fn insert(&self, changes: Vec<Change>, sequence: Sequence) -> Result<(), EngineError> {
        let mut active_bytes = self.writer();
        let published = self.published.load(Ordering::Relaxed);
        // The files have these records already. In a memtable they would hide newer versions in the files.
        if sequence <= self.opened_at {
            assert_eq!(published, self.opened_at.0, "a replay comes before new inserts");
            return Ok(());
        }
        assert!(sequence.0 > published, "inserts come in the log's order");
        *active_bytes += self.views.active().insert(&changes);
        self.active_bytes.store(*active_bytes, Ordering::Relaxed);
        self.published.store(sequence.0, Ordering::Release);
        Ok(())
    }

    fn want_separate(&self, tables: BTreeSet<TableId>) {
        *self.wanted.lock().unwrap_or_else(PoisonError::into_inner) = Some(tables);
    }

    fn is_separate(&self, table: TableId) -> bool {
        self.views.files().list.is_separate(table)
    }

    fn mask(&self, masks: Vec<Mask>, sequence: Sequence) {
        self.apply_masks(masks, sequence);
    }

    fn masked_sequence(&self) -> Sequence {
        self.views.files().list.masked
    }

    fn has_unsaved_masks(&self) -> bool {
        !self.masks.are_saved()
    }

    /// Size of the memtable that inserts go to, without closed ones: compare it with a limit to decide when to rotate.
    fn memory_bytes(&self) -> u64 {
        self.active_bytes.load(Ordering::Relaxed)
    }

    fn rotate(&self) -> Option<Sequence> {
        let mut active_bytes = self.writer();
        if *active_bytes == 0 {
            return None;
        }
        let published = self.published.load(Ordering::Relaxed);
        self.views.rotate(Sequence(published), *active_bytes);
        *active_bytes = 0;
        self.active_bytes.store(0, Ordering::Relaxed);
        self.closed_count.fetch_add(1, Ordering::Release);
        Some(Sequence(published))
    }

    fn flush_through(&self, last: Sequence) -> Result<Sequence, EngineError> {
        self.flush_closed(last)?;
        // The threads that compact may be busy for long.
        self.views.pin_indexes(PINNED_BY_FLUSH_MAX);
        Ok(self.persisted_sequence())
    }

    fn compact(&self) -> Result<(), EngineError> {
        // On a full disk the compaction may free the space that this needs.
        let added = self.add_families_between_flushes().map_err(Failure::of_write);
        let compacted = self.compact_once().and(added);
        self.views.pin_indexes(PINNED_BY_COMPACTION_MAX);
        self.verify_blob_if_due();
        compacted
    }

    fn persisted_sequence(&self) -> Sequence {
        self.views.files().list.sequence
    }

    fn pressure(&self) -> Pressure {
        let (closed, runs) = (self.closed_count.load(Ordering::Relaxed), self.views.runs());
        if closed >= SEALED_HALT || runs >= RUNS_HALT {
            // On a full disk only deletions are written, and without them flushes and compactions would never catch up.
            let takes_deletions = self.present_room() != Room::Ample
                && closed < FULL_SEALED_HALT
                && self.closed_bytes() < FULL_MEMTABLES_HALT * self.options.memtable_bytes
                && runs < 2 * RUNS_HALT;
            if takes_deletions { Pressure::Slow } else { Pressure::Halt }
        } else if closed >= SEALED_SLOW || self.views.lag() > 0 {
            Pressure::Slow
        } else {
            Pressure::None
        }
    }

    fn room(&self) -> Room {
        self.present_room()
    }

    fn is_bookkeeping(&self, table: TableId) -> bool {
        lock(&self.space.bookkeeping).contains(&table)
    }

    fn size(&self) -> EngineSize {
        self.views.current().size()
    }
}

impl Tables {
    /// How much the writer should slow down for compactions: from 0, while they keep up, to 1.
    pub fn lag(&self) -> f64 {
        f64::from(self.views.lag()) / f64::from(LAG_MAX)
    }

    fn find(&self, key: &[u8], reach: Reach) -> Result<Found, Failure> {
        let generation = self.rows.generation();
        let view = self.views.current();
        if let Some(entry) = view.unflushed(key) {
            return Ok(Found::Value(entry.owned_value()));
        }
        let hash = Builder::get_hash(key);
        if let Some(value) = self.rows.get(key, hash) {
            return Ok(Found::Value(Some(value)));
        }
        let found = caught(|| view.files.find((key, hash), &self.blocks, reach))?;
        if let Some(entry) = found.as_ref().filter(|entry| is_pointer(entry)) {
            return Ok(Found::Pointer(view.files.clone(), entry.value.clone()));
        }
        let value = found.filter(|it| !it.key.is_tombstone()).map(|it| into_bytes(it.value));
        Ok(Found::Value(value.inspect(|value| self.rows.keep(key, hash, value, generation))))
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
