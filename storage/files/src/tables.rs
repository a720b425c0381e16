//! The sorted tables on disk: an [`Engine`](quoit_storage::engine::Engine) of memtables and immutable files.
//!
//! The lsm-tree crate provides the format of the files, their bloom filters and the block cache. Quoit keeps the
//! [list of the files](quoit_storage::file_list) itself, and [chooses the compactions](quoit_storage::compaction).
//!
//! | module | content |
//! |---|---|
//! | `engine`, `scan`, `flush`, `compaction` | the operations of a running store |
//! | `masks`, `families` | removing ranges without a read, and giving tables files of their own |
//! | `view`, `memtable`, `files` | what a read sees: unflushed changes, and the open files of a list |
//! | `row_cache`, `key_filter`, `pinned` | rows, filters and indexes in memory, so that a get reads few blocks or none |
//! | `merge`, `output` | reading several runs as one, and writing new files |
//! | `blobs`, `evacuation` | out-of-line values in files of their own, and the return of their space |
//! | `budget`, `space`, `purge` | the free space of the file system, its reserve, and the way out of a full disk |
//! | `commit`, `list_copies` | changing the list durably, and deleting files |
//! | `open`, `guard`, `marker` | opening: verify the files, and rebuild the tables if they cannot be trusted |
//! | `migration` | the tables of earlier releases |
//! | `reported`, `excision`, `blocks`, `salvage` | damage: find it, cut out blocks, compute indexes anew, replace broken files |
//! | `suspects`, `gaps` | the keys whose data intact files lack |
//! | `failure` | classify errors |
//! | `held` | the files of one moment, for snapshots |
//! | `figures` | sizes and work, for metrics |
//!
//! # Threads
//!
//! Reads and inserts use a `View` of the memtables and files. Replacing the view takes only a moment, so they never wait for a
//! sync. Use one thread for flushes and others for compactions. With a single thread, flushes wait for compactions, and
//! writers for flushes.
//!
//! # Sequences
//!
//! A flush writes the closed memtables in their order. So the files always contain a prefix of the log, and the list says
//! where it ends. Only masks and purges may be ahead of it. During a replay, inserts up to this end are skipped: a read searches memtables first, and would take an
//! old record for the newest.
//!
//! All entries of a memtable whose last sequence is `s` get lsm-tree's number `s + 2^32`, and keep it. So of two versions of a
//! key, the one in the newer run has the greater number. Gets rely on the runs, and merges on the numbers.
//!
//! # Damage
//!
//! Every block has a 128-bit checksum, which is verified at each read from disk. Indexes and filters are partitioned
//! and not read by the open, so a damaged one causes errors for its keys only. The parts that the open itself
//! reads (one copy of the list, tables of contents, metadata, the tops of indexes) must be intact. Otherwise all tables
//! are rebuilt: if only one table were left out, older versions below it would become visible again.
//!
//! Panics of lsm-tree during reads are caught and count as damage, because it `expect`s much of decoded blocks, and
//! one bad key must not stop a node.
//!
//! A damaged block stops every compaction that reads it. The caller should then cut it out
//! ([`prepare_excision`](Tables::prepare_excision)) before runs pile up.
//! Damage that only reads have met should be cut out as well
//! ([`prepare_repair`](Tables::prepare_repair)): it hides keys, and the next compaction may never come.
//!
//! A failed write is no damage. So a failed flush is never reported as damage, and a failed compaction only if the data
//! that it reads is found to be damaged.

mod blobs;
mod blocks;
mod budget;
mod commit;
mod compaction;
mod engine;
mod evacuation;
mod excision;
mod failure;
mod families;
mod figures;
mod files;
mod flush;
mod gaps;
mod guard;
mod held;
mod key_filter;
mod list_copies;
mod marker;
mod masks;
mod memtable;
mod merge;
mod migration;
mod open;
mod options;
mod output;
mod pinned;
mod purge;
mod reported;
mod row_cache;
mod salvage;
mod scan;
mod space;
mod suspects;
#[cfg(test)]
mod tests;
mod view;

use std::{
    collections::BTreeSet,
    fs::File,
    path::Path,
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
};

use lsm_tree::SeqNo;
use quoit_ring::TableId;
use quoit_storage::engine::Sequence;

use self::{
    blobs::{BlobFile, BlobFiles},
    commit::Commits,
    compaction::Compactions,
    evacuation::Evacuations,
    files::Files,
    masks::Masks,
    open::{Contents, Opened, TablesPaths},
    pinned::BlockReader,
    reported::Reported,
    row_cache::RowCache,
    space::Space,
    suspects::Suspects,
    view::Views,
};
use crate::file_operations::{FileOperations, FileSystem};
pub use budget::{Balance, Budget};
pub use compaction::Reclaim;
pub use excision::Excision;
pub use figures::{FileContents, TablesWork};
pub use gaps::Gaps;
pub use held::{HeldFile, HeldTables, SmallFiles};
pub use open::remove_leftovers;
pub use options::{Compression, OpenReport, TablesError, TablesOptions};

/// Offset of the log's sequences in the numbers of entries. The files of all releases have it.
const NUMBERS_START: SeqNo = 1 << 32;

/// Sorted tables in a directory. Flush and compact them from maintenance threads. The trait
/// [`Engine`](quoit_storage::engine::Engine) says which thread may call which function.
pub struct Tables {
    paths: TablesPaths,
    options: TablesOptions,
    operations: Arc<dyn FileOperations>,
    /// The sequence of the last insert.
    published: AtomicU64,
    /// The persisted sequence when the tables were opened. A replay may begin before it.
    opened_at: Sequence,
    /// Size of the memtable that inserts go to. Locked throughout an insert and a rotation.
    writer: Mutex<u64>,
    /// Copy of that size, to read it without the lock.
    active_bytes: AtomicU64,
    /// Number of memtables that wait for their flush.
    closed_count: AtomicUsize,
    /// The memtables and files that reads see, and the memtable for inserts.
    views: Views,
    /// Copies of entries of the files, for gets.
    rows: RowCache,
    blocks: BlockReader,
    masks: Masks,
    /// The tables that should have families; `None` while they are to stay as they are.
    wanted: Mutex<Option<BTreeSet<TableId>>>,
    /// Whether the last flush has failed. Locked throughout a flush, so that flushes do not overlap.
    flushing: Mutex<bool>,
    flushed_bytes: AtomicU64,
    compactions: Compactions,
    evacuations: Evacuations,
    space: Space,
    /// Locked throughout a commit.
    commits: Mutex<Commits>,
    /// The number of the next new file.
    next_number: AtomicU64,
    /// Damage that reads have met.
    reported: Reported,
    suspects: Suspects,
    _lock: Option<File>,
}

impl Tables {
    /// Opens the tables in `directory`, or creates them if there are none. Replaces them by empty ones if they cannot
    /// be trusted. Files next to the directory, with its name and an ending, belong to the tables too.
    pub fn open(
        directory: &Path,
        options: TablesOptions,
    ) -> Result<(Tables, OpenReport), TablesError> {
        Self::open_with(directory, options, Arc::new(FileSystem))
    }

    fn open_with(
        directory: &Path,
        options: TablesOptions,
        operations: Arc<dyn FileOperations>,
    ) -> Result<(Tables, OpenReport), TablesError> {
        let paths = TablesPaths { directory: directory.to_owned() };
        let (opened, report) = open::open(&paths, &options, &*operations)?;
        Ok((Self::new(paths, opened, options, operations), report))
    }

    fn new(
        paths: TablesPaths,
        Opened { contents: Contents { list, tables }, blocks, lock }: Opened,
        mut options: TablesOptions,
        operations: Arc<dyn FileOperations>,
    ) -> Tables {
        let space = Space::new(&mut options);
        let next_number = list.checksums().last_key_value().map_or(0, |(number, _)| number + 1);
        let blobs = list.blobs().iter().map(|(number, listed)| {
            (*number, Arc::new(BlobFile::new(paths.table(*number), *listed)))
        });
        let blobs: BlobFiles = blobs.collect();
        let (sequence, files) =
            (list.sequence, Arc::new(Files::new(list, tables, blobs, &options)));
        Tables {
            suspects: Suspects::load(&paths, &files.list),
            paths,
            operations,
            published: AtomicU64::new(sequence.0),
            opened_at: sequence,
            writer: Mutex::default(),
            active_bytes: AtomicU64::new(0),
            closed_count: AtomicUsize::new(0),
            rows: RowCache::new(options.row_cache_bytes),
            blocks,
            flushing: Mutex::default(),
            flushed_bytes: AtomicU64::new(0),
            compactions: Compactions::default(),
            evacuations: Evacuations::of(&files.blobs),
            space,
            masks: Masks::default(),
            wanted: Mutex::default(),
            commits: Mutex::new(Commits::after(files.clone())),
            next_number: AtomicU64::new(next_number),
            views: Views::new(files),
            reported: Reported::default(),
            options,
            _lock: lock,
        }
    }

    /// Ends the reports of [`OpenReport::Rebuilt`]. Call this once it is durably noted that every key may be lost.
    pub fn acknowledge_rebuild(&self) -> Result<(), TablesError> {
        let path = self.paths.rebuilt();
        marker::remove(&*self.operations, &path).map_err(TablesError::io(&path))
    }

    /// The directory of the tables.
    pub fn directory(&self) -> &Path {
        &self.paths.directory
    }

    /// The greatest sequence that was ever inserted, as far as the tables know. The log must continue above it.
    pub fn highest_sequence(&self) -> Sequence {
        Sequence(self.published.load(Ordering::Acquire))
    }

    fn writer(&self) -> MutexGuard<'_, u64> {
        self.writer.lock().expect("an insert panics only on a caller's bug")
    }
}
