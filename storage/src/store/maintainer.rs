//! The maintainer: flushes and compacts the tables, and writes the checkpoints that let the log be cut.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::flushed::Flushed;
use super::freeze::Freezes;
use super::{Shared, lock};
use crate::disk::Disk;
use crate::engine::{Engine, EngineError, Room, Sequence};
use crate::log::{free_retired, free_spares};

/// Why a freeze has no state although no flush has failed.
const NOT_FLUSHED: &str = "the memory was not written to the files: try again";

/// Maintains the tables, from threads of the caller.
#[derive(Clone)]
pub struct Maintainer {
    pub(super) engine: Arc<dyn Engine>,
    pub(super) disk: Arc<dyn Disk>,
    pub(super) shared: Arc<Shared>,
    pub(super) freezes: Freezes,
}

impl Maintainer {
    /// Whether a closed memtable or a mask waits for a flush, or a checkpoint waits to be written.
    pub fn has_work(&self) -> bool {
        self.engine.has_unsaved_masks()
            || !lock(&self.shared.checkpoints).is_empty()
            || self.freezes.first().is_some()
    }

    /// Flushes closed memtables, writes their checkpoint, and lets the log be cut. Also keeps a spare segment ready.
    ///
    /// Use a separate thread for [`Maintainer::compact`]: if a flush has to wait for a compaction, the writer stops.
    ///
    /// # Errors
    /// A message for the operator. Nothing was lost; call again later.
    pub fn flush(&self) -> Result<(), String> {
        let mut keeper = lock(&self.shared.flushing);
        let has_work = self.has_work();
        if has_work {
            self.flush_and_note_failure()?;
        }
        // A new spare segment would take space of the reserve.
        if self.engine.room() != Room::Ample {
            free_retired(&*self.disk);
            return Ok(());
        }
        if has_work {
            // The log also works with a spare segment that is only reserved.
            let _ = keeper.fill_reserved();
        }
        // Without a spare segment, the log allocates the next one itself.
        let _ = keeper.keep();
        Ok(())
    }

    /// Flushes, and keeps the error for [`super::StoreFigures`]. The caller holds the lock `flushing`.
    pub(super) fn flush_and_note_failure(&self) -> Result<(), String> {
        let flushed = self.flush_closed();
        if flushed.is_err() {
            self.make_room();
        }
        *lock(&self.shared.flush_failure) = flushed.clone().err();
        flushed
    }

    /// Flushes the memtables that are closed now, and stops at each exact freeze among them.
    fn flush_closed(&self) -> Result<(), String> {
        // A freeze gets into its list together with its checkpoint. So one that is missed below comes after all of these memtables.
        let last = lock(&self.shared.checkpoints).last().map(|checkpoint| checkpoint.sequence);
        let last = last.unwrap_or_else(|| self.engine.persisted_sequence());
        while let Some(frozen) = self.freezes.first() {
            let flushed = self.flush_through(frozen);
            let state = lock(&self.shared.flushed).clone().filter(|it| it.sequence >= frozen);
            let failure = || flushed.clone().err().unwrap_or_else(|| NOT_FLUSHED.to_owned());
            self.freezes.end_first(state.map(|it| it.encode()).ok_or_else(failure));
            flushed?;
            if frozen >= last {
                return Ok(());
            }
        }
        self.flush_through(last)
    }

    fn flush_through(&self, last: Sequence) -> Result<(), String> {
        let flushed = self.engine.flush_through(last);
        if flushed.is_err() {
            // The disk may be full. Give the flush the space of the spare segments: once it succeeds, the log can be
            // cut, which frees more.
            free_spares(&*self.disk);
        }
        // A failed flush may have written some of the memtables, so look at what the tables hold.
        let persisted = self.engine.persisted_sequence();
        // The newest checkpoint that the files cover. A newer one would let the log drop records that are in no file.
        let due = {
            let checkpoints = lock(&self.shared.checkpoints);
            checkpoints.iter().rfind(|checkpoint| checkpoint.sequence <= persisted).cloned()
        };
        if let Some(mut checkpoint) = due {
            checkpoint.tables = persisted;
            *lock(&self.shared.flushed) =
                Some(Flushed { sequence: checkpoint.sequence, vnodes: checkpoint.vnodes.clone() });
            // Save the checkpoint before the log is cut: the next start replays the log from the saved checkpoint on.
            checkpoint.save(&self.disk).map_err(|error| error.to_string())?;
            lock(&self.shared.checkpoints).retain(|other| other.sequence > checkpoint.sequence);
            self.shared.cut.fetch_max(checkpoint.sequence.0 + 1, Ordering::Release);
        }
        flushed.map(drop).map_err(|error| error.to_string())
    }

    /// Runs one round of compaction, if one is due.
    ///
    /// # Errors
    /// After [`EngineError::Damaged`], every further round fails until the damaged block is cut out of the tables
    /// (see `loss`).
    pub fn compact(&self) -> Result<(), EngineError> {
        let compacted = self.engine.compact();
        match &compacted {
            Ok(()) => {}
            Err(EngineError::Io(_)) => self.make_room(),
            Err(error @ EngineError::Damaged(_)) => self.shared.note_damage(error),
        }
        compacted
    }

    /// Ends the report of damage that was repaired without a loss. If there is more, the next read that finds it reports
    /// it.
    pub fn forget_damage(&self) {
        *lock(&self.shared.damage) = None;
    }

    /// Frees the space that the log keeps for later segments, in case the disk is full.
    fn make_room(&self) {
        match self.engine.room() {
            Room::Ample => free_retired(&*self.disk),
            Room::Scarce | Room::Exhausted => free_spares(&*self.disk),
        };
    }
}
