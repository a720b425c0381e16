//! Purges: the way out if the disk has no room for a reclaim, or not even for the flush of the deletions.
//!
//! A **purge** rewrites one table file at a time within its run, without the entries that newer runs or closed memtables have
//! replaced. So it needs room only for the live entries of one file, and it copies no value of a blob file.
//!
//! With closed memtables, the files get ahead of their sequence, as with a mask. That is safe for the same reasons: the log has these
//! memtables durably, a replay hides the same keys again, and [`FileList::masked`] keeps snapshots from taking such files.

use std::collections::VecDeque;

use quoit_storage::compaction::{Chosen, rewrite};
use quoit_storage::file_list::{FamilyId, FileList};

use super::Tables;
use super::view::Closed;

/// The progress of a purge.
pub(super) struct Purge {
    /// The numbers of the table files that are left. The first one is next.
    left: VecDeque<u64>,
    /// Number of jobs that have failed since a file has left.
    failures: usize,
}

/// Closed memtables whose keys a flush or a purge leaves out.
#[derive(Default)]
pub(super) struct Overwrites(Vec<Closed>);

impl Purge {
    /// Begins with all files that may have entries of a family, the oldest first.
    pub(super) fn of(list: &FileList, id: FamilyId) -> Self {
        let is_separate = list.families().get(&id).is_none_or(|family| family.is_separate());
        let ids = (!is_separate).then_some(FamilyId::Shared).into_iter().chain([id]);
        let families = ids.filter_map(|id| list.families().get(&id));
        Self { left: families.flat_map(|it| it.files().into_keys()).collect(), failures: 0 }
    }

    /// Forgets the files that the list has no more. Returns whether none is left.
    pub(super) fn follow(&mut self, list: &FileList) -> bool {
        let listed = list.files();
        let before = self.left.len();
        self.left.retain(|number| listed.contains_key(number));
        if self.left.len() < before {
            self.failures = 0;
        }
        self.left.is_empty()
    }

    /// The next job; `None` if a running job is in the way.
    pub(super) fn job(&self, list: &FileList, running: &[Chosen]) -> Option<Chosen> {
        rewrite(list, *self.left.front()?, running)
    }

    /// Puts the next file last, because the others may make room for it. Returns whether any file is still worth a try.
    pub(super) fn postpone(&mut self) -> bool {
        self.left.rotate_left(self.left.len().min(1));
        self.failures += 1;
        self.failures < self.left.len()
    }
}

impl Tables {
    /// The closed memtables, without the oldest `skipped`; none while flushes find room.
    pub(super) fn overwrites(&self, skipped: usize) -> Overwrites {
        if !self.is_starved() {
            return Overwrites::default();
        }
        Overwrites(self.views.current().closed.iter().skip(skipped).cloned().collect())
    }
}

impl Overwrites {
    /// Whether one of the memtables replaces or removes a key.
    pub(super) fn has(&self, key: &[u8]) -> bool {
        self.0.iter().any(|closed| closed.memtable.get(key).is_some())
    }

    /// Notes in a list that its files rely on the log up to the end of the memtables.
    pub(super) fn note_in(&self, list: &mut FileList) {
        list.masked = self.0.iter().map(|closed| closed.last).fold(list.masked, Ord::max);
    }
}
