//! What the files hold, and how much work they cause. No figure reads the disk.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::Duration;

use quoit_storage::compaction::Backlog;
use quoit_storage::file_list::{BASE, Family, FamilyId, Piece};

use super::Tables;

/// What the files of a family hold. A file counts as a whole, although parts of it may have been merged already.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct FileContents {
    /// Size of the table files, and of the values in blob files to which they point.
    pub bytes: u64,
    /// Estimated size of the parts for which the files of the base no longer count.
    pub masked_bytes: u64,
    /// Number of entries, with removals and what they have replaced.
    pub entries: u64,
    /// Number of removals outside the base, which a reclaim drops.
    pub removals: u64,
    /// Size of the table files alone, which a reclaim rewrites.
    pub table_bytes: u64,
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
    /// Counts what the files of each family hold.
    pub fn file_contents(&self) -> BTreeMap<FamilyId, FileContents> {
        let files = self.views.files();
        let tables = files.tables();
        let contents_of = |family: &Family| {
            let mut contents = FileContents::default();
            let (mut counted, mut masked_bytes) = (BTreeSet::new(), 0.0);
            for run in family.runs() {
                for Piece { file, range } in &run.pieces {
                    if run.age == BASE {
                        masked_bytes -=
                            file.bytes_between(&range.start, &range.end) * file.weight_per_byte();
                    }
                    if counted.insert(file.number) {
                        let metadata = &tables[&file.number].metadata;
                        contents.bytes += file.weight();
                        contents.table_bytes += file.bytes;
                        contents.entries += metadata.item_count;
                        if run.age == BASE {
                            masked_bytes += file.weight() as f64;
                        } else {
                            contents.removals += metadata.tombstone_count;
                        }
                    }
                }
            }
            FileContents { masked_bytes: masked_bytes as u64, ..contents }
        };
        files.list.families().iter().map(|(id, family)| (*id, contents_of(family))).collect()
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
