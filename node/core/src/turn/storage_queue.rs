//! Counts the requests that the storage worker has not answered, so that the core can refuse work while the queue is full.

use super::disk_watch::DiskWatch;
use crate::event::{CoreTask, StorageAnswer, StorageRequest, Tag};

/// The core's view of the storage worker's queue.
#[derive(Debug, Default)]
pub(crate) struct StorageQueue {
    unanswered: usize,
    pub(crate) disk_watch: DiskWatch,
}

impl StorageQueue {
    /// Number of unanswered requests.
    pub(super) fn len(&self) -> usize {
        self.unanswered
    }

    /// Notes a request to the storage worker. Requests of settled time are counted, but not watched.
    pub(super) fn on_asked(&mut self, tag: Tag, request: &StorageRequest) {
        self.unanswered += 1;
        if !matches!(tag, Tag::Settling(_)) {
            self.disk_watch.on_asked(tag, request);
        }
    }

    /// Notes that the storage worker has answered.
    pub(crate) fn on_answered(&mut self, tag: Tag, answer: &StorageAnswer) {
        self.disk_watch.on_answered(tag, answer);
        // Not counted: requests for the cluster record, of which there is one at a time, and `Prepared`, which
        // another answer to the same request follows.
        let counted = !matches!(tag, Tag::Core(CoreTask::Vote | CoreTask::Record))
            && !matches!(answer, StorageAnswer::Prepared(_));
        if counted {
            assert!(self.unanswered > 0, "storage answers what it was asked, once");
            self.unanswered -= 1;
        }
    }
}
