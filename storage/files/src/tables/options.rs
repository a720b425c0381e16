//! Options, result and errors of opening the tables.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quoit_storage::compaction::Limits;

use super::Budget;
use super::row_cache::ROW_BYTES_MAX;

/// Number of files of the greatest size that a compaction reads, approximately.
const FILES_PER_JOB: u64 = 4;
/// Number of memtables that must be flushed before they are merged into the base, however small the base is. So in a small
/// store, this merge takes the place of the lowest tier.
const SLACK_MEMTABLES: u64 = 7;
/// A value stays in its table file if it is shorter than [`TablesOptions::blob_bytes_min`] divided by this.
const BLOB_VALUE_DIVISOR: u64 = 16;

/// How to open [`Tables`].
#[derive(Debug, Clone)]
pub struct TablesOptions {
    /// Whether the caller knows that there were tables here. If there are none now, they are
    /// reported as [`OpenReport::Rebuilt`] and not as created.
    pub expect_existing: bool,
    /// The budget of the file system, if other tables may be there too.
    pub budget: Option<Arc<Budget>>,
    /// Length of a segment of the caller's log, for which the budget keeps room.
    pub segment_bytes: u64,
    /// Size of the cache for data, index and filter blocks. Half of it is for pinned indexes and filters.
    pub block_cache_bytes: u64,
    /// Size of the cache for small entries. 0 turns it off.
    pub row_cache_bytes: u64,
    /// Size at which the caller closes a memtable. It decides how early a small store is compacted and compressed.
    pub memtable_bytes: u64,
    /// Size at which a table file ends at the latest, before compression. The budget of a small disk lowers it.
    pub file_bytes: u64,
    /// Size of the out-of-line values of a family from which on a flush or a compaction writes a blob file.
    pub blob_bytes_min: u64,
    /// Memory for each compaction, which holds one block of each run. A block is as large as its largest value.
    pub compaction_bytes: u64,
    /// Maximum number of open table files.
    pub open_files_max: usize,
    /// How the compactions of a large store compress blocks. May change between opens.
    pub compression: Compression,
}

impl Default for TablesOptions {
    fn default() -> Self {
        Self {
            expect_existing: false,
            budget: None,
            segment_bytes: 0,
            block_cache_bytes: 64 << 20,
            row_cache_bytes: 0,
            memtable_bytes: 64 << 20,
            file_bytes: 256 << 20,
            blob_bytes_min: 1 << 20,
            compaction_bytes: u64::MAX,
            open_files_max: 512,
            compression: Compression::Lz4,
        }
    }
}

impl TablesOptions {
    /// The sizes by which compactions are chosen.
    pub(super) fn limits(&self) -> Limits {
        Limits {
            job_bytes: FILES_PER_JOB * self.file_bytes,
            slack_bytes: SLACK_MEMTABLES * self.memtable_bytes,
            memory_bytes: self.compaction_bytes,
        }
    }

    /// Minimum length of a value in a blob file. Never 0, which is the length of a removal.
    pub(super) fn blob_value_bytes_min(&self) -> usize {
        (self.blob_bytes_min / BLOB_VALUE_DIVISOR).max(1) as usize
    }

    /// Maximum size of all pinned indexes.
    pub(super) fn pinned_bytes(&self) -> u64 {
        self.block_cache_bytes / 2
    }

    /// Maximum size of a key and its value in the row cache.
    pub(super) fn row_bytes_max(&self) -> usize {
        if self.row_cache_bytes == 0 { 0 } else { ROW_BYTES_MAX }
    }
}

/// Compression of blocks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Compression {
    /// No compression.
    None,
    /// With LZ4.
    Lz4,
}

/// The result of [`Tables::open`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OpenReport {
    /// There were no tables, and new ones were created.
    Created,
    /// Existing tables were opened.
    Opened,
    /// The tables were lost or damaged, and were replaced by empty ones. **Every key is unknown** until it has been
    /// read from other replicas: an absent key may have been lost. Every open reports this until
    /// [`Tables::acknowledge_rebuild`] is called.
    Rebuilt {
        /// The damage, for the operator.
        reason: String,
        /// The directory with the damaged files, if there are any.
        aside: Option<PathBuf>,
    },
}

/// Why the tables were not opened. Nothing changed.
#[derive(Debug, thiserror::Error)]
pub enum TablesError {
    /// A later version wrote these tables. Use that version.
    #[error("the tables have format {found}, and this version knows {known}")]
    NewerVersion {
        /// The format on disk.
        found: u32,
        /// The latest format that this version reads.
        known: u32,
    },
    /// Another process has opened the tables.
    #[error("{0} is open in another process")]
    Locked(PathBuf),
    /// The tables' directory contains a file that is not part of them. Move it away.
    #[error("{0} is no file of the tables: move it away")]
    Foreign(PathBuf),
    /// The disk failed in a way that says nothing about the tables. Try again.
    #[error("{path} cannot be accessed")]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
}

impl TablesError {
    pub(super) fn io(path: &Path) -> impl Fn(io::Error) -> TablesError + Copy + use<'_> {
        move |source| TablesError::Io { path: path.to_owned(), source }
    }
}
