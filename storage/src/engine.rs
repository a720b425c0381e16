//! The interface to the sorted tables: ordered keys, reads of keys and ranges, and flushes.
//!
//! Everything that is inserted is durable in the commit log already, so an engine needs no log of its own. After a
//! crash it has at least everything up to the flushed sequence ([`Engine::persisted_sequence`]), and the later
//! records of the log are inserted again. An insert may be repeated.
//!
//! Small tables share their files. A **separate** table has files of its own, so its scans read no other table, and a
//! [`Mask`] removes its entries without reading them.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::ops::Range;
use std::path::PathBuf;

use bytes::Bytes;
use quoit_ring::TableId;

use crate::file_list::KeyRange;
use crate::layout::table_of;

/// The number of a record in the commit log, from 1; 0 is before the first record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Sequence(pub u64);

/// Why an operation on the sorted tables failed.
#[derive(Debug, thiserror::Error)]
pub enum EngineError {
    /// Stored data is damaged, so the key (or the range) is unknown on this replica. Other keys may be readable.
    #[error("the sorted tables are damaged: {0}")]
    Damaged(String),
    /// The disk failed in a way that says nothing about the stored data. A reader may try again; a writer must stop.
    #[error("the sorted tables cannot be accessed: {0}")]
    Io(String),
}

/// One change to the tables.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    /// The key's bytes (see [`crate::layout`]).
    pub key: Bytes,
    /// The new value; `None` removes the key.
    pub value: Option<Bytes>,
}

/// The length above which the log and the memtable share the bytes of a value with its sender, instead of copying them.
pub const COPIED_BYTES_MAX: usize = 64 << 10;

/// A durable segment of the log that consists of large values.
#[derive(Debug, Clone)]
pub struct ValueFile {
    /// Where the file is, until its values are flushed.
    pub path: PathBuf,
    /// The length of its content. The tables may cut off the rest.
    pub bytes: u64,
    /// The xxh3-128 of the content.
    pub checksum: u128,
    /// The offset of each value, and the same bytes in memory that were inserted.
    pub values: Vec<(u64, Bytes)>,
}

impl ValueFile {
    /// Whether values of this size waste little enough of a file: at most a sixteenth.
    pub fn is_dense(value_bytes: u64, file_bytes: u64) -> bool {
        value_bytes >= file_bytes - file_bytes / 16
    }
}

/// The entries that a scan needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope<'a> {
    /// All entries.
    All,
    /// The entries of these tables, which ascend. The scan may visit other entries too, also outdated ones.
    Tables(&'a [TableId]),
    /// The entries that were inserted last, as far as they are still apart from the others: the memtables, and runs up to about the size of all
    /// divided by this number. Some may be outdated.
    Newest(u16),
}

impl Scope<'_> {
    /// Whether the scan needs the entry with this key.
    pub fn has(self, key: &[u8]) -> bool {
        match self {
            Self::All | Self::Newest(_) => true,
            Self::Tables(ids) => table_of(key).is_some_and(|id| ids.binary_search(&id).is_ok()),
        }
    }
}

/// The removal of everything that a separate table has in some ranges of keys. Later inserts stay.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mask {
    /// The table.
    pub table: TableId,
    /// Ascending, without overlaps.
    pub ranges: Vec<KeyRange>,
}

impl Mask {
    /// Whether the mask removes the entry with this key.
    pub fn covers(&self, key: &[u8]) -> bool {
        table_of(key) == Some(self.table) && {
            let at = self.ranges.partition_point(|range| !range.end.is_after(key));
            self.ranges.get(at).is_some_and(|range| !range.start.is_after(key))
        }
    }
}

/// The order in which a scan visits the keys of its range. The range itself is the same in both directions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Direction {
    /// From the least key to the greatest.
    Ascending,
    /// From the greatest key to the least.
    Descending,
}

impl Direction {
    /// Both directions.
    pub const ALL: [Self; 2] = [Self::Ascending, Self::Descending];

    /// Compares two keys. The key that a scan visits first is less.
    pub fn compare(self, one: &[u8], other: &[u8]) -> Ordering {
        match self {
            Self::Ascending => one.cmp(other),
            Self::Descending => other.cmp(one),
        }
    }

    /// Takes the element that is next in this direction from an ascending iterator.
    pub fn next<I: DoubleEndedIterator>(self, ascending: &mut I) -> Option<I::Item> {
        match self {
            Self::Ascending => ascending.next(),
            Self::Descending => ascending.next_back(),
        }
    }

    /// Iterates over an ascending iterator in this direction.
    pub fn walk<I: DoubleEndedIterator>(self, mut ascending: I) -> impl Iterator<Item = I::Item> {
        std::iter::from_fn(move || self.next(&mut ascending))
    }
}

/// Gets each entry of a scan, and returns whether the scan goes on.
pub type Visit<'a> = dyn FnMut(Result<(Bytes, Bytes), EngineError>) -> bool + 'a;

/// Sorted tables. Readers and the single writer share one by reference; every method may be called
/// from any thread, but `insert`, `mask` and `rotate` from one at a time.
pub trait Engine: Send + Sync {
    /// The value of a key; `None` if it is absent.
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError>;

    /// Like [`Engine::get`], but never waits for the disk. `None` if the answer needs the disk, or if a get would fail.
    fn get_in_memory(&self, _key: &[u8]) -> Option<Option<Bytes>> {
        None
    }

    /// Some bytes of an out-of-line value, and the checksum that a client would compute for all of it. `None` if they cannot be read and
    /// verified without the rest: use [`Engine::get`] then.
    fn get_part(&self, _key: &[u8], _bytes: Range<usize>) -> Option<(Bytes, u64)> {
        None
    }

    /// Names a file with values of the present memtable. Its flush may keep the file instead of writing them again.
    fn offer(&self, _file: ValueFile) {}

    /// Announces the next gets of this thread, which are then faster. Changes nothing, and never waits for the disk.
    fn prefetch(&self, _keys: &[&[u8]]) {}

    /// Calls `visit` for the keys from `from` (included) to `to` (excluded; `None`: the end), in `direction`, until it
    /// returns `false`. The whole scan sees the state of one moment at its start. If an entry cannot be read, `visit` gets an
    /// error, and the scan ends.
    ///
    /// A scan reads no blob file. So it may give empty bytes for an out-of-line value: read such values with [`Engine::get`].
    fn scan_in(
        &self,
        scope: Scope<'_>,
        direction: Direction,
        from: &[u8],
        to: Option<&[u8]>,
        visit: &mut Visit<'_>,
    );

    /// [`Engine::scan_in`], ascending, for all entries.
    fn scan(&self, from: &[u8], to: Option<&[u8]>, visit: &mut Visit<'_>) {
        self.scan_in(Scope::All, Direction::Ascending, from, to, visit);
    }

    /// Inserts changes atomically: a reader sees all of them or none. The log has them up to `sequence`.
    fn insert(&self, changes: Vec<Change>, sequence: Sequence) -> Result<(), EngineError>;

    /// Names the tables that should be separate. Flushes and compactions then bring that about. Another table shares its files
    /// again once it has none. Do not call this during a replay: a mask in the log needs its table to be as it was.
    fn want_separate(&self, tables: BTreeSet<TableId>);

    /// Whether all entries of a table are durably apart from those of other tables.
    fn is_separate(&self, table: TableId) -> bool;

    /// Applies masks atomically, and never waits for the disk. Ignores those of tables that are not separate. The log has them
    /// **durably** at `sequence`, or between the last insert and `sequence`.
    ///
    /// The next flush makes them durable first, and so frees their space even if no memtable can be written. After a crash the
    /// files may therefore lack entries that a record after the persisted sequence has masked.
    fn mask(&self, masks: Vec<Mask>, sequence: Sequence);

    /// The greatest sequence of a mask, also from before a crash if the files have that mask.
    fn masked_sequence(&self) -> Sequence;

    /// Whether a mask waits for the next flush.
    fn has_unsaved_masks(&self) -> bool;

    /// Size of the memtable that inserts go to, without the closed ones.
    fn memory_bytes(&self) -> u64;

    /// Closes the memtable for a flush, and begins a new one. Call it between inserts. Returns the sequence of the
    /// last insert in the closed memtable, or `None` if it was empty.
    fn rotate(&self) -> Option<Sequence>;

    /// Durably writes all closed memtables to files. Returns the new persisted sequence. After an error the oldest
    /// memtables may be written: see [`Engine::persisted_sequence`]. Slow: call it from a maintenance thread.
    fn flush(&self) -> Result<Sequence, EngineError> {
        self.flush_through(Sequence(u64::MAX))
    }

    /// As [`Engine::flush`], but the memtables with inserts after `last` stay in memory. [`Engine::rotate`] must have been called right
    /// after the insert `last`, so the files then have all inserts up to this one.
    fn flush_through(&self, last: Sequence) -> Result<Sequence, EngineError>;

    /// Runs one round of compaction, if one is due. Slow: call it from a maintenance thread.
    fn compact(&self) -> Result<(), EngineError>;

    /// All inserts up to this sequence are durable in the tables' files.
    fn persisted_sequence(&self) -> Sequence;

    /// Whether the writer must slow down, so that flushes and compactions keep up.
    fn pressure(&self) -> Pressure;

    /// What the disk can still take beside its reserve. Cheap enough for each write.
    fn room(&self) -> Room {
        Room::Ample
    }

    /// Whether a table keeps records about other data, so that deletions of that data write values to it.
    fn is_bookkeeping(&self, _table: TableId) -> bool {
        false
    }

    /// Bytes on disk, and an estimate of the number of keys.
    fn size(&self) -> EngineSize;
}

/// Whether the tables keep up with the writer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Pressure {
    /// The tables keep up.
    None,
    /// The writer should wait about a millisecond between batches.
    Slow,
    /// The writer must stop until flushes and compactions have caught up.
    Halt,
}

/// The free space of a disk, compared with the reserve that flushes, deletions and reclaims need.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Room {
    /// The whole reserve is free.
    #[default]
    Ample,
    /// At least half of the reserve is free. New values are refused, except in bookkeeping tables.
    Scarce,
    /// Less is free. Only what deletions cannot do without is written.
    Exhausted,
}

/// The size of the tables.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct EngineSize {
    /// Size of the table files and blob files.
    pub disk_bytes: u64,
    /// Approximate number of entries. Replaced ones may count until they are compacted.
    pub keys_estimate: u64,
}
