//! Freezing the store at one moment, for a snapshot.
//!
//! A snapshot consists of the tables' files and of the state of the virtual nodes at the same moment. With a newer
//! floor, writes that the files lack would be taken for deleted; with an older one, deleted pairs of another replica
//! could come back. Two steps keep them together:
//!
//! 1. [`Writer::begin_freeze`] closes the memtable, and notes the state of the virtual nodes with it.
//! 2. [`Maintainer::freeze`] flushes the memtable, and lets the caller take hold of the files before the next flush.
//!
//! Compactions may run meanwhile: they replace files, but not the content.
//!
//! The files of step 2 may have later writes too. [`Writer::begin_exact_freeze`] excludes that, so its state is that of the call, however
//! long the flush takes: flushes stop at its memtable until the files are held, and masks wait.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use bytes::Bytes;

use super::{CommitError, Maintainer, Writer, lock};
use crate::engine::Sequence;

/// Gets the encoded state of the virtual nodes, or the reason why there is none.
type OnFlushed = Box<dyn FnOnce(Result<Bytes, String>) + Send>;

/// The exact freezes that wait for their flush, each with its last log record, ascending.
#[derive(Clone, Default)]
pub(super) struct Freezes(Arc<Mutex<VecDeque<(Sequence, OnFlushed)>>>);

impl Freezes {
    /// The last log record of the earliest freeze.
    pub(super) fn first(&self) -> Option<Sequence> {
        lock(&self.0).front().map(|(last, _)| *last)
    }

    /// Ends the earliest freeze. The list stays locked during its call, so that no mask comes before the files are held.
    pub(super) fn end_first(&self, result: Result<Bytes, String>) {
        let mut waiting = lock(&self.0);
        if let Some((_, on_flushed)) = waiting.pop_front() {
            on_flushed(result);
        }
    }
}

impl Writer {
    /// Closes the memtable after the last commit. Pass the returned sequence to [`Maintainer::freeze`]. Call this
    /// between batches.
    ///
    /// # Errors
    /// See [`CommitError`].
    pub fn begin_freeze(&mut self) -> Result<Sequence, CommitError> {
        self.close_memtable(None)
    }

    /// As [`Writer::begin_freeze`]. The next [`Maintainer::flush`] calls `on_flushed` when the files have all commits up to this call,
    /// and no later one. `on_flushed` gets the state for [`super::Frozen::open`], or a message for the operator. It takes hold of the
    /// files, and must be quick.
    ///
    /// # Errors
    /// See [`CommitError`]. `on_flushed` is not called then.
    pub fn begin_exact_freeze(
        &mut self,
        on_flushed: impl FnOnce(Result<Bytes, String>) + Send + 'static,
    ) -> Result<Sequence, CommitError> {
        self.close_memtable(Some(Box::new(on_flushed)))
    }

    fn close_memtable(&mut self, on_flushed: Option<OnFlushed>) -> Result<Sequence, CommitError> {
        // Commit a lease that changes nothing. This syncs the log, and gives the tables the log's last sequence.
        self.extend_lease(self.lease);
        self.commit()?;
        let last = self.log.last_sequence();
        self.choose_separate();
        let shared = self.shared.clone();
        let mut checkpoints = lock(&shared.checkpoints);
        self.engine.rotate();
        checkpoints.push(self.checkpoint(last));
        lock(&self.freezes.0).extend(on_flushed.map(|it| (last, it)));
        Ok(last)
    }
}

impl Maintainer {
    /// Flushes the memtable that was closed with `from`, and calls `hold` before anything else is flushed. `hold` takes
    /// hold of the tables' files, and must be quick. Returns the encoded state of the virtual nodes, for
    /// [`super::Frozen::open`], and the result of `hold`. Returns `None` if the memtable has not been flushed, or if
    /// a mask has come since: begin again with [`Writer::begin_freeze`].
    ///
    /// # Errors
    /// A message for the operator. Nothing was lost.
    pub fn freeze<T>(
        &self,
        from: Sequence,
        hold: impl FnOnce() -> Result<T, String>,
    ) -> Result<Option<(Bytes, T)>, String> {
        let _keeper = lock(&self.shared.flushing);
        if self.has_work() {
            self.flush_and_note_failure()?;
        }
        let flushed = lock(&self.shared.flushed).clone();
        let Some(flushed) = flushed.filter(|flushed| flushed.sequence >= from) else {
            return Ok(None);
        };
        let held = hold()?;
        // A later mask has taken data out of the files that this state still trusts. A restore would take it for deleted.
        let is_whole = self.engine.masked_sequence() <= flushed.sequence;
        Ok(is_whole.then(|| (flushed.encode(), held)))
    }
}
