//! The sorted tables on disk: an [`Engine`](quoit_storage::engine::Engine) over the lsm-tree crate.
//!
//! lsm-tree provides sorted files, bloom filters, a block cache and compaction. This module adds what lsm-tree leaves to
//! its user (sequence numbers, the state that readers see, the persisted sequence, limits), a faster memtable, and an
//! open that never trusts damaged files.
//!
//! | module | content |
//! |---|---|
//! | `engine`, `scan`, `flush` | the operations of a running store |
//! | `view`, `memtable`, `files` | what a get sees: unflushed changes, and the list of files |
//! | `row_cache`, `key_filter`, `pinned` | rows, filters and indexes in memory, so that a get reads few blocks or none |
//! | `open`, `guard`, `record` | opening: verify the files, then let lsm-tree open them |
//! | `version_file`, `overflow` | the list of runs, and the repair of a tree with too many |
//! | `reported`, `excision`, `blocks`, `excised` | damage: find it, cut out blocks, compute indexes anew |
//! | `failure` | classify errors |
//! | `strategy`, `leftovers`, `write_behind` | help for flushes and compactions |
//! | `reclaim` | a compaction of all files, for the space of removed entries |
//! | `held` | the files of one moment, for snapshots |
//!
//! # Sequence numbers
//!
//! lsm-tree numbers its own commits (flushes and compactions) from a counter of the caller. A read at a number sees the
//! newest commit *below* it. In the documented use, commits and writes share one counter. Here this would cause gaps in
//! the log's numbering. Therefore commits have their own counter, from 0, and all entries of a memtable whose last
//! sequence is `s` get the number `s + 2^32`. Reads use the greatest number: files have only the newest version of each
//! key, and a scan takes hold of memtables and files when it begins.
//!
//! # Locks
//!
//! lsm-tree has one lock on its list of files, and flushes and compactions hold it while they sync. So gets use a `View`
//! of the memtables and files, and inserts go to the view's memtable. Replacing the view takes only a moment. Scans,
//! which have their own threads, still take the lock.
//!
//! lsm-tree syncs a file of up to 128 MiB only when it is complete, and the log's syncs then have to wait. So a thread
//! makes the system write each new MiB early (`write_behind`).
//!
//! Use one thread for flushes and another one for compactions. With a single thread, flushes wait for compactions, and
//! writers for flushes.
//!
//! # The persisted sequence
//!
//! A flush writes the closed memtables in their order. So the tree's files always contain a
//! prefix of the log. lsm-tree's highest number is only a lower bound of its end, and falls when a compaction drops the
//! newest removals, although the log may have been cut by then. So the end is also in a record of our own, with the
//! number of the tree's version. A tree with a lower version than the record has gone back in time. During a replay,
//! inserts up to the end are skipped: a read searches memtables first, and would take an old record for the newest.
//!
//! # Damage
//!
//! Every block has a 128-bit checksum, which is verified at each read from disk. Indexes and filters are partitioned
//! and not read by the open, so a damaged one causes errors for its keys only. The parts that the open itself
//! reads (the version file, tables of contents, metadata, the tops of indexes) must be intact. Otherwise all tables
//! are rebuilt: if only one table were left out, older versions below it would become visible again.
//!
//! Panics of lsm-tree during reads are caught and count as damage, because it `expect`s much of decoded blocks, and
//! one bad key must not stop a node.
//!
//! A damaged block stops every compaction that reads it. The caller should then cut it out
//! ([`prepare_excision`](Tables::prepare_excision)), or if that is not possible [`condemn`](Tables::condemn) the tables
//! before level 0 fills up. Damage that only reads have met should be cut out as well
//! ([`prepare_repair`](Tables::prepare_repair)): it hides keys, and the next compaction may never come.
//!
//! A failed write is no damage. So a failed flush is never reported as damage, and a failed compaction only if the data
//! that it reads is found to be damaged.
//!
//! # Key-value separation
//!
//! It is off. It would avoid rewriting large values at each level, but large values are rare, and it adds a second
//! kind of file with its own garbage collection and panics.

mod blocks;
mod engine;
mod excised;
mod excision;
mod failure;
mod files;
mod flush;
mod guard;
mod held;
mod key_filter;
mod leftovers;
mod memtable;
mod open;
mod options;
mod overflow;
mod pinned;
mod reclaim;
mod record;
mod reported;
mod row_cache;
mod scan;
mod strategy;
#[cfg(test)]
mod tests;
mod version_file;
mod view;
mod write_behind;

use std::{
    collections::VecDeque,
    fs::File,
    io,
    panic::{AssertUnwindSafe, catch_unwind},
    path::{Path, PathBuf},
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
};

use lsm_tree::{AbstractTree, SeqNo, SequenceNumberCounter, Table, Tree};
use quoit_storage::engine::{EngineError, Sequence};

use self::{
    excised::Excised,
    files::{Files, Flushed},
    guard::{CURRENT_FILE, TABLES_FOLDER},
    leftovers::{Leftovers, Quiet},
    open::TreePaths,
    record::Persisted,
    reported::Reported,
    row_cache::RowCache,
    strategy::Strategy,
    view::Views,
    write_behind::WriteBehind,
};
pub use excision::Excision;
pub use held::{HeldFile, HeldTables, SmallFiles};
pub use open::remove_leftovers;
pub use options::{Compression, OpenReport, TablesError, TablesOptions};
pub use reclaim::FileContents;

/// Offset of the log's sequences in lsm-tree's numbering. The tree's own commits have lower numbers.
const NUMBERS_START: SeqNo = 1 << 32;
/// Makes flushes and compactions keep only the newest version of each key.
const COLLECT_ALL: SeqNo = SeqNo::MAX;
/// A number that no version of the tree has.
const NO_VERSION: u64 = u64::MAX;

/// Sorted tables in a directory. Flush and compact them from maintenance threads. The trait
/// [`Engine`](quoit_storage::engine::Engine) says which thread may call which function.
pub struct Tables {
    tree: Tree,
    /// Numbers the tree's own commits.
    commits: SequenceNumberCounter,
    paths: TreePaths,
    /// The sequence of the last insert.
    published: AtomicU64,
    /// The files contain everything up to this sequence.
    persisted: AtomicU64,
    /// The persisted sequence when the tables were opened. A replay may begin before it.
    opened_at: Sequence,
    writer: Mutex<Writer>,
    /// The memtables and files that gets read, and the memtable for inserts.
    views: Views,
    /// Copies of entries of the files, for gets.
    rows: RowCache,
    /// Copy of [`Writer::active_bytes`], to read it without the lock.
    active_bytes: AtomicU64,
    /// Length of [`Writer::sealed`], to read it without the lock.
    sealed_count: AtomicUsize,
    /// The durable record of the persisted sequence. Locked throughout a flush, so that flushes do not overlap.
    record: Mutex<Persisted>,
    strategy: Strategy,
    /// The version of the tree that needs no compaction.
    compacted: AtomicU64,
    leftovers: Leftovers,
    /// Checksums of table files that were rewritten without a damaged block.
    excised: Mutex<Excised>,
    /// Damage that reads have met.
    reported: Reported,
    behind: WriteBehind,
    brake: reclaim::Brake,
    _lock: File,
}

/// The state that inserts and rotations change.
#[derive(Default)]
struct Writer {
    /// Size of the memtable that inserts go to.
    active_bytes: u64,
    /// The last sequence of each closed memtable that may not be flushed yet.
    sealed: VecDeque<Sequence>,
}

impl Tables {
    /// Opens the tables in `directory`, or creates them if there are none. Replaces them by empty ones if they cannot
    /// be trusted. Files next to the directory, with its name and an ending, belong to the tables too.
    pub fn open(
        directory: &Path,
        options: TablesOptions,
    ) -> Result<(Tables, OpenReport), TablesError> {
        let paths = TreePaths { directory: directory.to_owned() };
        let opened = open::open(&paths, &options)?;
        let (record, _) = Persisted::read(directory).map_err(TablesError::io(directory))?;
        let report = opened.report.clone();
        Ok((Self::new(paths, opened, record, &options), report))
    }

    fn new(
        paths: TreePaths,
        opened: open::Opened,
        mut record: Persisted,
        options: &TablesOptions,
    ) -> Tables {
        let highest = opened.tree.get_highest_persisted_seqno().unwrap_or(0);
        let in_tree = Sequence(highest.saturating_sub(NUMBERS_START));
        record.sequence = record.sequence.max(in_tree);
        Tables {
            views: Views::new(Files::of(&opened.tree, options)),
            rows: RowCache::new(options.row_cache_bytes),
            brake: opened.brake,
            tree: opened.tree,
            commits: opened.commits,
            excised: Mutex::new(Excised::read(paths.excised())),
            reported: Reported::default(),
            leftovers: Leftovers::new(paths.directory.join(TABLES_FOLDER)),
            behind: WriteBehind::new(paths.directory.join(TABLES_FOLDER)),
            paths,
            published: AtomicU64::new(record.sequence.0),
            persisted: AtomicU64::new(record.sequence.0),
            opened_at: record.sequence,
            writer: Mutex::default(),
            active_bytes: AtomicU64::new(0),
            sealed_count: AtomicUsize::new(0),
            record: Mutex::new(record),
            strategy: Strategy::new(options),
            compacted: AtomicU64::new(NO_VERSION),
            _lock: opened.lock,
        }
    }

    /// Ends the reports of [`OpenReport::Rebuilt`]. Call this once it is durably noted that every key may be lost.
    pub fn acknowledge_rebuild(&self) -> Result<(), TablesError> {
        let path = self.paths.rebuilt();
        record::remove(&path).map_err(TablesError::io(&path))
    }

    /// Makes the next open replace these tables by empty ones, and report [`OpenReport::Rebuilt`]. For damage that an
    /// open does not notice, such as a block that stops every compaction.
    pub fn condemn(&self, reason: &str) -> Result<(), TablesError> {
        let path = self.paths.condemned();
        record::replace(&path, reason.as_bytes()).map_err(TablesError::io(&path))
    }

    /// The directory of the tables.
    pub fn directory(&self) -> &Path {
        &self.paths.directory
    }

    /// The greatest sequence that was ever inserted, as far as the tables know. The log must continue above it.
    pub fn highest_sequence(&self) -> Sequence {
        Sequence(self.published.load(Ordering::Acquire))
    }

    fn writer(&self) -> MutexGuard<'_, Writer> {
        self.writer.lock().expect("an insert panics only on a caller's bug")
    }

    /// Updates the view after a possible commit of the tree: a flush, or a compaction (`None`).
    fn note_commit(&self, flushed: Option<Flushed>) {
        assert!(self.commits.get() < NUMBERS_START, "commits reached the log's numbers");
        self.views.on_commit(flushed, &self.tree);
    }

    /// Updates the persisted sequence after a flush. `closed` is the last sequence of the memtables that were flushed;
    /// `None` if there were none. Returns the persisted sequence.
    fn note_flushed(
        &self,
        record: &mut Persisted,
        closed: Option<Sequence>,
    ) -> Result<Sequence, EngineError> {
        let mut next = *record;
        {
            let writer = self.writer();
            if writer.active_bytes == 0 && writer.sealed.back().copied() == closed {
                // All data is in the files. Records that did not change the tables, such as leases, need no flush:
                // without this, the log could never drop them.
                next.sequence = Sequence(self.published.load(Ordering::Relaxed));
            } else if let Some(closed) = closed {
                next.sequence = closed;
            }
        }
        if next.sequence > record.sequence || closed.is_some() {
            next.version = self.tree.current_version().id();
            next.write(&self.paths.directory)
                .map_err(|error| EngineError::Io(error.to_string()))?;
            *record = next;
        }
        let mut writer = self.writer();
        writer.sealed.retain(|sequence| Some(*sequence) > closed);
        self.sealed_count.store(writer.sealed.len(), Ordering::Relaxed);
        self.persisted.store(record.sequence.0, Ordering::Release);
        Ok(record.sequence)
    }

    fn table_path(&self, number: u64) -> PathBuf {
        self.paths.directory.join(TABLES_FOLDER).join(number.to_string())
    }

    fn excised(&self) -> MutexGuard<'_, Excised> {
        self.excised.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes the checksum of a table's file before it is rewritten; durable on return.
    fn note_checksum(&self, table: &Table, checksum: u128) -> io::Result<()> {
        let version = self.tree.current_version();
        let exists = |number| version.iter_tables().any(|table| table.id() == number);
        let original = table.checksum().into_u128();
        self.excised().insert(table.id(), original, checksum, exists)
    }

    /// Lists the files that must stay, and makes later readers use the tree's current version. Call this only while no
    /// flush and no compaction runs: see [`leftovers`].
    fn quiet(&self) -> io::Result<Quiet> {
        let directory = &self.paths.directory;
        let on_disk = guard::read_version(directory, &directory.join(CURRENT_FILE))
            .map_err(|flaw| io::Error::other(format!("{flaw:?}")))?;
        // A panic of lsm-tree may have poisoned its locks.
        let renewed = catch_unwind(AssertUnwindSafe(|| self.views.renew(&self.tree)));
        let (mut needed, readers) =
            renewed.map_err(|_| io::Error::other("lsm-tree has panicked before"))?;
        needed.extend(on_disk.tables);
        Ok(Quiet { needed, readers })
    }
}
