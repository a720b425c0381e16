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

use bytes::Bytes;

use super::{CommitError, Maintainer, Writer, lock};
use crate::engine::Sequence;

impl Writer {
    /// Closes the memtable after the last commit. Pass the returned sequence to [`Maintainer::freeze`]. Call this
    /// between batches.
    ///
    /// # Errors
    /// See [`CommitError`].
    pub fn begin_freeze(&mut self) -> Result<Sequence, CommitError> {
        // Commit a lease that changes nothing. This syncs the log, and gives the tables the log's last sequence.
        self.extend_lease(self.lease);
        self.commit()?;
        let last = self.log.last_sequence();
        self.choose_separate();
        let shared = self.shared.clone();
        let mut checkpoints = lock(&shared.checkpoints);
        self.engine.rotate();
        checkpoints.push(self.checkpoint(last));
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
