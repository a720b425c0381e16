//! What the files hold, and how much work they cause. No figure reads the disk.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use quoit_storage::compaction::Backlog;
use quoit_storage::file_list::BASE;

use super::Tables;

/// What the files hold. A file counts as a whole, although parts of it may have been merged already.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct FileContents {
    /// Size of the files.
    pub bytes: u64,
    /// Number of entries, with removals and what they have replaced.
    pub entries: u64,
    /// Number of removals outside the base, which a reclaim drops.
    pub removals: u64,
    /// The most by which the files grow during a reclaim. It replaces the base job by job, and the other runs at the end.
    pub reclaim_bytes_max: u64,
}

/// The work of flushes and compactions since the tables were opened.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TablesWork {
    /// Size of the files that flushes have written.
    pub flushed_bytes: u64,
    /// Size of the files that compactions have written.
    pub compacted_bytes: u64,
    /// Number of compactions that were completed.
    pub compactions: u64,
    /// Duration of the jobs that only reclaims have needed.
    pub reclaim_time: Duration,
    /// The work that is left.
    pub backlog: Backlog,
}

impl Tables {
    /// Counts what the files hold.
    pub fn file_contents(&self) -> FileContents {
        let files = self.views.files();
        let runs = files.list.runs().iter().filter(|run| run.age != BASE);
        let pieces = runs.flat_map(|run| &run.pieces);
        let newer: BTreeMap<u64, u64> = pieces.map(|it| (it.file.number, it.file.bytes)).collect();
        let (tables, newer_bytes) = (files.tables(), newer.values().sum::<u64>());
        FileContents {
            bytes: files.size.disk_bytes,
            entries: files.size.keys_estimate,
            removals: newer.keys().map(|number| tables[number].metadata.tombstone_count).sum(),
            reclaim_bytes_max: newer_bytes + self.options.limits().job_bytes,
        }
    }

    /// The work so far. Never waits for a flush or a compaction.
    pub fn work(&self) -> TablesWork {
        TablesWork {
            flushed_bytes: self.flushed_bytes.load(Ordering::Relaxed),
            compacted_bytes: self.compactions.written_bytes.load(Ordering::Relaxed),
            compactions: self.compactions.completed.load(Ordering::Relaxed),
            reclaim_time: Duration::from_micros(
                self.compactions.reclaim_us.load(Ordering::Relaxed),
            ),
            backlog: self.views.files().backlog,
        }
    }
}
