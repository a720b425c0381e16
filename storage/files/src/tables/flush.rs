//! Flushing closed memtables to files, one at a time and the oldest first.
//!
//! If the disk was full for a while, several memtables wait, and together they need more space than one. Once the
//! oldest is flushed, the log can drop its records, which frees space for the next. A flush that has found no
//! room leaves out what later memtables replace (see `purge`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use lsm_tree::table::filter::standard_bloom::Builder;
use lsm_tree::{CompressionType, InternalValue, SeqNo, ValueType};
use quoit_storage::disk::is_full;
use quoit_storage::engine::{Engine, EngineError, Sequence};
use quoit_storage::file_list::{Border, FileList, Pointer};
use quoit_storage::prefetch;

use super::blobs::{BlobFiles, BlobWriter};
use super::budget::lock;
use super::commit::Memtables;
use super::failure::{Failure, caught};
use super::files::NewFiles;
use super::key_filter::KeyFilter;
use super::masks::Watch;
use super::memtable::{Entry, Merged};
use super::output::Output;
use super::row_cache::{FlushedRow, Update};
use super::space::lacks_space;
use super::view::Closed;
use super::{NUMBERS_START, Tables};

/// Size of a memtable divided by that of the index and the filter in its table file.
const OVERHEAD_DIVISOR: u64 = 8;
/// Size of the entries that a flush loads from memory together. They fit into the processor's cache.
const GROUP_BYTES: usize = 256 << 10;

impl Tables {
    /// Flushes the memtables that were closed before the call, up to `limit`. Later ones must wait: otherwise steady writes could keep the call
    /// from returning, and the caller from cutting the log.
    pub(super) fn flush_closed(&self, limit: Sequence) -> Result<(), EngineError> {
        let mut has_failed = self.flushing.lock().expect("a flush does not panic");
        let published = self.highest_sequence();
        let closed_count = self.closed_count.load(Ordering::Acquire);
        // First, because masks free the space that the memtables may lack.
        self.update_families(&has_failed).map_err(Failure::of_write)?;
        for _ in 0..closed_count {
            if self.views.oldest_closed().is_some_and(|oldest| oldest.last > limit) {
                break;
            }
            // On a full disk, a job would use the space that the flush needs.
            let _turn = has_failed.then(|| self.space.account.turn());
            let begin = || (self.views.oldest_closed(), self.rows.update());
            let ((Some(oldest), rows), watch) = self.masks.watch(begin) else { break };
            let bytes = oldest.bytes;
            let flushed = self.flush_oldest(oldest, &rows, &watch);
            *has_failed = flushed.is_err();
            if flushed.as_ref().is_err_and(lacks_space) {
                self.space.is_starved.store(true, Ordering::Relaxed);
            }
            flushed.map_err(|failure| explain(failure, bytes))?;
        }
        self.space.is_starved.store(false, Ordering::Relaxed);
        // Records that did not change the tables, such as leases, need no flush. Without this, the log could never drop them.
        let last = self.sequence_if_flushed().or((limit <= published).then_some(limit));
        let last = last.filter(|last| *last > self.persisted_sequence());
        last.map_or(Ok(()), |last| {
            self.commit(NewFiles::default(), Memtables::Stay, |list| list.sequence = last)
                .map_err(Failure::of_write)
        })
    }

    /// The sequence of the last insert, if no data is in memory only.
    fn sequence_if_flushed(&self) -> Option<Sequence> {
        let active_bytes = self.writer();
        let is_flushed = *active_bytes == 0 && self.closed_count.load(Ordering::Acquire) == 0;
        is_flushed.then(|| self.highest_sequence())
    }

    /// Writes the oldest closed memtable to new files, which take its place in the view.
    fn flush_oldest(
        &self,
        Closed { memtable, last, .. }: Closed,
        rows: &Update<'_>,
        watch: &Watch,
    ) -> Result<(), Failure> {
        self.end_doubt()?;
        let (sorted, list) = ([memtable.sorted()], self.views.files().list.clone());
        let (family_of, mut hashes) = (&|key: &[u8]| list.family_of(key), BTreeMap::new());
        let overwrites = self.overwrites(1);
        let mut written = caught(|| {
            let entries: Vec<&Entry> = Merged::new(&sorted, &[], None)
                .filter(|entry| !overwrites.has(entry.key()))
                .collect();
            let evacuated = BlobFiles::new();
            let mut blobs = BlobWriter::new(self, &evacuated);
            let adopted = blobs.adopt(&lock(&memtable.offered), &entries, &list);
            let copied = entries.iter().copied().filter(|it| !adopted.contains_key(it.key()));
            self.announce_large_values(copied, &list, &mut blobs);
            let items = groups(&entries)
                .inspect(|group| {
                    prefetch::slices(group.iter().map(|entry| entry.bytes()));
                    let flushed: Vec<FlushedRow<'_>> = group.iter().copied().map(row_of).collect();
                    for row in &flushed {
                        hashes.entry(family_of(row.key)).or_insert_with(Vec::new).push(row.hash);
                    }
                    // If the flush fails, the memtable stays in the view, and hides the rows that were updated.
                    rows.set(flushed);
                })
                .flatten()
                .map(|entry| Ok(item_of(entry, adopted.get(entry.key()), NUMBERS_START + last.0)));
            // Compactions soon rewrite these files, so they are not compressed.
            let (compression, bytes_max) = (CompressionType::None, u64::MAX);
            let output = Output { family_of, compression, bytes_max, blobs };
            self.write_files(items, Border::START..Border::END, output)
        })?;
        let filters: BTreeMap<_, _> =
            hashes.into_iter().map(|(id, of)| (id, Arc::new(KeyFilter::of(&of)))).collect();
        for file in &mut written.files.tables {
            file.keys = filters.get(&family_of(file.table.metadata.key_range.min())).cloned();
        }
        let bytes = written.bytes();
        self.commit(written.files, Memtables::OldestLeaves, |list| {
            for (id, pieces) in written.pieces {
                let family = list.family_mut(id).expect("no family is removed during a flush");
                family.add_flush(watch.unmasked(id, pieces));
            }
            list.sequence = last;
            overwrites.note_in(list);
        })?;
        self.closed_count.fetch_sub(1, Ordering::Release);
        self.flushed_bytes.fetch_add(bytes, Ordering::Relaxed);
        Ok(())
    }

    fn announce_large_values<'a>(
        &self,
        entries: impl Iterator<Item = &'a Entry>,
        list: &FileList,
        blobs: &mut BlobWriter<'_>,
    ) {
        let (mut sizes, bytes_min) = (BTreeMap::new(), self.options.blob_value_bytes_min());
        for entry in entries.filter(|entry| entry.memory_bytes() >= bytes_min) {
            if let Some(value) = entry.value().filter(|value| blobs.is_large(entry.key(), value)) {
                *sizes.entry(list.family_of(entry.key())).or_default() += value.len() as u64;
            }
        }
        sizes.into_iter().for_each(|(id, bytes)| blobs.announce(id, bytes));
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
fn item_of(entry: &Entry, pointer: Option<&Pointer>, number: SeqNo) -> InternalValue {
    if let Some(pointer) = pointer {
        return InternalValue::from_components(
            entry.key(),
            pointer.encode(),
            number,
            ValueType::Indirection,
        );
    }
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
