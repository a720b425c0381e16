//! Flushing closed memtables to files, one at a time and the oldest first.
//!
//! If the disk was full for a while, several memtables wait, and together they need more space than one. Once the
//! oldest is flushed, the log can drop its records, which frees space for the next.

use lsm_tree::table::filter::standard_bloom::Builder;
use lsm_tree::{AbstractTree, InternalValue, SeqNo, ValueType};
use quoit_storage::disk::is_full;
use quoit_storage::engine::EngineError;
use quoit_storage::prefetch;

use super::failure::{Failure, caught};
use super::files::Flushed;
use super::key_filter::KeyFilter;
use super::memtable::{Entry, Merged};
use super::row_cache::FlushedRow;
use super::version_file::RUNS_MAX;
use super::view::Closed;
use super::{COLLECT_ALL, NUMBERS_START, Tables};

/// Size of a memtable divided by that of the index and the filter in its table file.
const OVERHEAD_DIVISOR: u64 = 8;
/// Size of the entries that a flush loads from memory together. They fit into the processor's cache.
const GROUP_BYTES: usize = 256 << 10;

impl Tables {
    /// Writes the oldest closed memtable to new files, which take its place in the view.
    pub(super) fn flush_oldest(&self, oldest: Closed) -> Result<(), EngineError> {
        // Only flushes add runs, one each, and they do not overlap.
        if self.views.level_0().runs >= RUNS_MAX {
            return Err(EngineError::Io(format!(
                "level 0 has {RUNS_MAX} runs, and must be compacted before the next flush"
            )));
        }
        let Closed { memtable, last, bytes } = oldest;
        let (sorted, mut keys) = ([memtable.sorted()], KeyFilter::with_room(memtable.len()));
        let quiet = || self.quiet();
        let mut run = self.leftovers.begin_flush(&quiet);
        let _running = self.behind.watch(self.views.next_number());
        // If the flush fails, the memtable stays in the view, and hides the rows that were updated.
        let rows = self.rows.update();
        let tables = caught(|| {
            let entries: Vec<&Entry> = Merged::new(&sorted, &[], None).collect();
            let items = groups(&entries)
                .inspect(|group| {
                    prefetch::slices(group.iter().map(|entry| entry.bytes()));
                    let flushed: Vec<FlushedRow<'_>> = group.iter().copied().map(row_of).collect();
                    flushed.iter().for_each(|row| keys.add(row.hash));
                    rows.set(flushed);
                })
                .flatten()
                .map(|entry| Ok(item_of(entry, NUMBERS_START + last.0)));
            let (tables, _) = self.tree.flush_to_tables(items)?.unwrap_or_default();
            self.tree.register_tables(&tables, None, None, &[], COLLECT_ALL)?;
            Ok(tables.iter().map(|table| table.id()).collect())
        })
        .map_err(|failure| explain(failure, bytes))?;
        self.note_commit(Some(Flushed { tables, keys }));
        run.succeed();
        Ok(())
    }
}

/// Splits entries into groups of about [`GROUP_BYTES`].
fn groups<'a>(entries: &'a [&'a Entry]) -> impl Iterator<Item = &'a [&'a Entry]> {
    let mut bytes = 0;
    entries.chunk_by(move |entry, _| {
        bytes += entry.memory_bytes();
        let has_room = bytes < GROUP_BYTES;
        if !has_room {
            bytes = 0;
        }
        has_room
    })
}

fn row_of(entry: &Entry) -> FlushedRow<'_> {
    FlushedRow { key: entry.key(), hash: Builder::get_hash(entry.key()), value: entry.value() }
}

/// An entry as lsm-tree stores it.
fn item_of(entry: &Entry, number: SeqNo) -> InternalValue {
    match entry.value() {
        Some(value) => InternalValue::from_components(entry.key(), value, number, ValueType::Value),
        None => InternalValue::new_tombstone(entry.key(), number),
    }
}

/// Converts the error of flushing a memtable of this size, and adds the space that is needed if the disk is full.
fn explain(failure: Failure, bytes: u64) -> EngineError {
    if let Failure::Returned(lsm_tree::Error::Io(error)) = &failure
        && is_full(error)
    {
        let needed_mib = (bytes + bytes / OVERHEAD_DIVISOR).div_ceil(1 << 20);
        return EngineError::Io(format!("{error}; at least {needed_mib} MiB must be free"));
    }
    failure.of_write()
}
