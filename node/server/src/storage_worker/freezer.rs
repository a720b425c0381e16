//! Takes the state of the whole store at one moment: for snapshots, and for removing damaged blocks from the
//! tables.

use std::ops::Range;
use std::sync::mpsc::{Receiver, Sender, TryRecvError, sync_channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use quoit_storage::engine::Sequence;
use quoit_storage::store::{CommitError, Maintainer};
use quoit_storage_files::tables::{HeldTables, Tables};

use super::writer::{SequenceSender, Work, WriterCommand};

/// Maximum number of attempts. An attempt fails if the memory that was closed for it was flushed together
/// with later writes.
const ATTEMPTS_MAX: u32 = 16;

/// Takes the state of the store at one moment. Any thread may call.
#[derive(Clone)]
pub struct Freezer {
    /// The channel to the writer. It is `None` once the node stops, because the writer ends when the last sender
    /// is dropped.
    writes: Arc<Mutex<Option<Sender<Work>>>>,
    maintainer: Maintainer,
    tables: Arc<Tables>,
}

/// The state of the store at one moment. The files are kept until this is dropped.
pub struct FrozenStore {
    /// All log records up to this one are in the tables.
    pub sequence: Sequence,
    /// The encoded state of the virtual nodes (such as floors and distrust) that belongs to the tables.
    pub flushed: Bytes,
    /// The files of the tables.
    pub tables: HeldTables,
}

/// A state of the store whose moment is fixed, and whose files are still being written.
pub struct ClosedStore {
    sequence: Sequence,
    maintainer: Maintainer,
    flushed: Receiver<Result<(Bytes, HeldTables), String>>,
}

impl ClosedStore {
    /// Waits for the flush.
    ///
    /// # Errors
    /// See [`FreezeError`].
    pub fn flush(self) -> Result<FrozenStore, FreezeError> {
        // Each call ends at least one freeze, unless another thread has done so. A failure reaches the freeze that it concerns.
        loop {
            match self.flushed.try_recv() {
                Ok(result) => {
                    let (flushed, tables) = result.map_err(FreezeError::Flush)?;
                    return Ok(FrozenStore { sequence: self.sequence, flushed, tables });
                }
                Err(TryRecvError::Empty) => drop(self.maintainer.flush()),
                Err(TryRecvError::Disconnected) => return Err(FreezeError::Stopping),
            }
        }
    }
}

/// Why the state could not be taken. The store works on as before.
#[derive(Debug, thiserror::Error)]
pub enum FreezeError {
    /// The node is stopping.
    #[error("the node is stopping")]
    Stopping,
    /// The log could not be synced.
    #[error(transparent)]
    Commit(#[from] CommitError),
    /// The memory could not be flushed.
    #[error("{0}")]
    Flush(String),
    /// Each time the closed memory was flushed together with later writes.
    #[error("the node writes and flushes too fast: try again when there is less load")]
    Busy,
}

impl Freezer {
    pub(super) fn new(writes: Sender<Work>, maintainer: Maintainer, tables: Arc<Tables>) -> Self {
        Self { writes: Arc::new(Mutex::new(Some(writes))), maintainer, tables }
    }

    /// Locks the channel to the writer. A poisoned lock is harmless, because the threads that hold it only send.
    pub(super) fn writes(&self) -> MutexGuard<'_, Option<Sender<Work>>> {
        self.writes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn maintainer(&self) -> &Maintainer {
        &self.maintainer
    }

    pub(crate) fn tables(&self) -> &Tables {
        &self.tables
    }

    /// Fixes the present state, without waiting for a flush. It contains everything that was committed before the call, and nothing
    /// that is submitted after its return.
    ///
    /// # Errors
    /// See [`FreezeError`].
    pub fn freeze(&self) -> Result<ClosedStore, FreezeError> {
        let (sender, flushed) = sync_channel(1);
        let tables = Arc::clone(&self.tables);
        // The send fails only if nobody needs the files any more.
        let hold = move |state: Result<Bytes, String>| {
            drop(sender.send(state.map(|state| (state, tables.hold()))));
        };
        let sequence = self.close(|closed| WriterCommand::Freeze(Box::new(hold), closed))?;
        Ok(ClosedStore { sequence, maintainer: self.maintainer.clone(), flushed })
    }

    /// Writes everything that is committed to the table files.
    pub(crate) fn flush_memory(&self) -> Result<(), FreezeError> {
        self.close(WriterCommand::CloseMemory)?;
        self.maintainer.flush().map_err(FreezeError::Flush)
    }

    /// Removes damaged key ranges from the tables by calling `remove`. Before that, the virtual nodes with
    /// these ranges are marked as distrusted, and the mark is durable. So a crash at any point leaves no key
    /// that seems to be absent although it was lost.
    ///
    /// # Errors
    /// See [`FreezeError`]. An error of `remove` becomes a [`FreezeError::Flush`].
    pub(super) fn remove_ranges(
        &self,
        lost: &[Range<Bytes>],
        remove: impl FnOnce() -> Result<(), String>,
    ) -> Result<(), FreezeError> {
        let sequence =
            self.close(|closed| WriterCommand::DistrustAndClose(lost.to_vec(), closed))?;
        let mut remove = Some(remove);
        let once = || remove.take().map_or(Ok(()), |remove| remove());
        let removed = self.flush(sequence, once);
        // Send this even after an error: the virtual nodes are distrusted already, and the core has to know
        // it to refill them.
        self.send(WriterCommand::ReportLoss(lost.to_vec()))?;
        removed
    }

    /// Has the writer close the tables' memory. Returns the last log record in it.
    fn close(
        &self,
        command: impl FnOnce(SequenceSender) -> WriterCommand,
    ) -> Result<Sequence, FreezeError> {
        let (closed, sequence) = sync_channel(1);
        self.send(command(closed))?;
        Ok(sequence.recv().map_err(|_| FreezeError::Stopping)??)
    }

    pub(super) fn send(&self, command: WriterCommand) -> Result<(), FreezeError> {
        match self.writes().as_ref().map(|writer| writer.send(Work::Command(command))) {
            Some(Ok(())) => Ok(()),
            Some(Err(_)) | None => Err(FreezeError::Stopping),
        }
    }

    /// Flushes the memory that was closed at `sequence`, and calls `hold` before anything else is flushed.
    fn flush(
        &self,
        mut sequence: Sequence,
        mut hold: impl FnMut() -> Result<(), String>,
    ) -> Result<(), FreezeError> {
        for _ in 0..ATTEMPTS_MAX {
            let held = self.maintainer.freeze(sequence, &mut hold).map_err(FreezeError::Flush)?;
            if held.is_some() {
                return Ok(());
            }
            // The memory was flushed together with later writes. Close it again, and try to flush it alone.
            sequence = self.close(WriterCommand::CloseMemory)?;
        }
        Err(FreezeError::Busy)
    }
}
