//! Notices that the disk hangs or is slow. Such a disk reports no error, and its node still answers pings. So clients and peers would
//! go on choosing the node, and their writes would wait there until their deadlines.
//!
//! One request to the thread that writes is watched at a time. An idle node has such requests too, because it extends
//! the lease of hybrid time every few seconds.

use crate::event::{StorageAnswer, StorageRequest, Tag};
use crate::time::Instant;

/// Number of checks without an answer from which on the disk counts as hanging. There is a check each second. Checks are
/// counted in place of time, so that a process that was paused does not blame its disk.
const CHECKS_MAX: u8 = 4;
/// Duration from which a commit is slow.
const SLOW_MS: u64 = 250;
/// Time in the queue of the thread from which on the disk does not keep up. Admission keeps that of a busy node shorter.
const QUEUED_MS: u64 = 1_500;
/// Number of slow commits in a row from which the disk counts as slow.
const SLOW_COMMITS_MIN: u8 = 3;

/// What a node whose disk hangs tells clients, peers and operators.
pub(crate) const DISK_HANGS: &str = "the disk hangs: it has completed no write for several seconds; until it answers, \
                                     this node stores and coordinates no writes, and the other replicas go on";

/// The space of the file system with a node's data, without what only the superuser may use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskSpace {
    /// The free part.
    pub free_bytes: u64,
    /// The free and the used part together.
    pub size_bytes: u64,
}

impl DiskSpace {
    /// The free part, in thousandths.
    pub fn free_permille(self) -> u16 {
        let permille = u128::from(self.free_bytes) * 1_000 / u128::from(self.size_bytes.max(1));
        u16::try_from(permille).unwrap_or(u16::MAX)
    }
}

/// Whether the thread that writes still answers.
#[derive(Debug, Default)]
pub(crate) struct DiskWatch {
    /// An unanswered request to the thread that writes.
    watched: Option<Tag>,
    /// Since when that request is unanswered, and how long the one before has taken, in milliseconds.
    queued: (Option<Instant>, u64),
    /// Number of checks since that request, or since the last answer of the thread.
    checks: u8,
    /// Since when this node waits for the next answer of the thread.
    waits_since: Option<Instant>,
    /// Whether the present event has such an answer, and whether that is for a change.
    answer: Option<bool>,
    /// Whether the present event has the answer of the watched request.
    has_ended: bool,
    /// Number of slow commits in a row, and the duration of the last one in milliseconds.
    slow: (u8, u64),
}

impl DiskWatch {
    /// Notes a request to the storage worker.
    pub(crate) fn on_asked(&mut self, tag: Tag, request: &StorageRequest) {
        if self.watched.is_none() && !request.is_read() && !request.is_document() {
            self.watched = Some(tag);
        }
    }

    /// Notes an answer of the storage worker.
    pub(crate) fn on_answered(&mut self, tag: Tag, answer: &StorageAnswer) {
        match answer {
            // These come without a sync, and may have the tag of the watched request.
            StorageAnswer::Prepared(_) | StorageAnswer::Found(_) => {}
            _ if self.watched == Some(tag) => {
                self.watched = None;
                self.has_ended = true;
                self.on_progress(answer);
            }
            // The watched request waits in a long queue, but the disk works.
            StorageAnswer::Applied(_)
            | StorageAnswer::AppliedMany(_)
            | StorageAnswer::Promised(..) => self.on_progress(answer),
            _ => {}
        }
    }

    fn on_progress(&mut self, answer: &StorageAnswer) {
        let is_change = matches!(
            answer,
            StorageAnswer::Applied(_) | StorageAnswer::AppliedMany(_) | StorageAnswer::Saved(_)
        );
        (self.checks, self.answer) = (0, Some(is_change));
    }

    /// Call this at the end of each event.
    pub(crate) fn measure(&mut self, now: Instant) {
        // The answers of one commit come at the same instant.
        if let Some(is_change) = self.answer.take()
            && let Some(since) = self.waits_since.take_if(|since| *since < now)
        {
            match now.ms_since(since) {
                took_ms @ SLOW_MS.. => self.slow = (self.slow.0.saturating_add(1), took_ms),
                _ if is_change => self.slow = (0, 0),
                // Promises need no sync.
                _ => {}
            }
        }
        if std::mem::take(&mut self.has_ended) {
            self.queued = (None, self.queued.0.map_or(0, |since| now.ms_since(since)));
        }
        self.queued.0 = self.watched.and(self.queued.0.or(Some(now)));
        self.waits_since = self.watched.and(self.waits_since.or(Some(now)));
    }

    /// How long a commit takes, in milliseconds, if the disk is slow.
    pub(crate) fn slow_ms(&self) -> Option<u64> {
        let (count, took_ms) = self.slow;
        (count >= SLOW_COMMITS_MIN).then_some(took_ms)
    }

    /// Whether the node should leave its writes to others. One long commit or a long queue is enough for that: a wrong verdict only costs a hop.
    pub(crate) fn is_behind(&self, now: Instant) -> bool {
        let waited_ms = self.waits_since.map_or(0, |since| now.ms_since(since));
        let queued_ms = self.queued.0.map_or(0, |since| now.ms_since(since).max(self.queued.1));
        self.slow_ms().is_some()
            || queued_ms >= QUEUED_MS
            || waited_ms.max(self.slow.1) >= 2 * SLOW_MS
    }

    /// Call this once a second.
    pub(crate) fn check(&mut self) {
        self.checks = self.checks.saturating_add(u8::from(self.watched.is_some()));
    }

    /// Whether the disk hangs.
    pub(crate) fn hangs(&self) -> bool {
        self.checks >= CHECKS_MAX
    }
}

#[cfg(test)]
mod tests {
    use quoit_storage::store::MutationOutcome;

    use super::*;

    fn hangs_after(watch: &mut DiskWatch, checks: u8) -> bool {
        (0..checks).for_each(|_| watch.check());
        watch.hangs()
    }

    #[test]
    fn a_disk_hangs_only_while_a_write_waits_and_no_other_one_ends() {
        let (mut watch, tag) = (DiskWatch::default(), Tag::Operation(1));
        watch.on_asked(Tag::Operation(2), &StorageRequest::Figures);
        assert!(!hangs_after(&mut watch, CHECKS_MAX), "reads say nothing about writes");
        watch.on_asked(tag, &StorageRequest::Barrier);
        assert!(!hangs_after(&mut watch, CHECKS_MAX - 1));
        watch.on_answered(Tag::Operation(3), &StorageAnswer::Applied(MutationOutcome::Lacks));
        assert!(!hangs_after(&mut watch, CHECKS_MAX - 1));
        watch.on_answered(tag, &StorageAnswer::Prepared(bytes::Bytes::new()));
        assert!(hangs_after(&mut watch, 1));
        watch.on_answered(tag, &StorageAnswer::Saved(Ok(())));
        assert!(!hangs_after(&mut watch, CHECKS_MAX));
    }
}
