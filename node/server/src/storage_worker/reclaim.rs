//! Decides when the space of removed data is reclaimed: after a drop, a move, deletions or expiry.
//!
//! Ordinary compactions follow writes, so they may never come. A reclaim rewrites all table files. So it waits until a
//! good part of them is garbage, and takes a small part of the time at most.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use quoit_storage::store::Reader;
use quoit_storage_files::tables::{FileContents, Reclaim};

use super::freezer::Freezer;
use crate::disk_space;
use crate::log_target;

/// How often the size of the data is looked at. It must have stopped falling for this long.
const LOOK_INTERVAL: Duration = Duration::from_secs(5);
/// Time after a start until the replayed memory is flushed. Removals in it are counted only then.
const FLUSH_AFTER: Duration = Duration::from_secs(60);
/// Pause after the disk had no room for a reclaim.
const NO_ROOM_PAUSE: Duration = Duration::from_secs(60);
/// A reclaim is due if the garbage is at least the data divided by this.
const GARBAGE_SHARE: u64 = 10;
/// Size of the files below which a reclaim is not worth its work, in bytes.
const FILE_BYTES_MIN: u64 = 1 << 20;
/// The pause after a reclaim, as a multiple of the duration of its jobs.
const PAUSE_FACTOR: u32 = 10;

/// The trigger of reclaims. It runs between the compactions of one thread.
pub(super) struct ReclaimTrigger {
    reader: Reader,
    /// The directory of the tables, whose file system needs room for the new files.
    directory: PathBuf,
    look_at: Instant,
    /// When the memory is flushed for the first time; `None` afterwards.
    flush_at: Option<Instant>,
    sizes: Sizes,
    /// While a reclaim runs: the duration of all earlier ones, and the size of the files at its beginning.
    running: Option<(Duration, u64)>,
}

/// The size of the keys and values that the store holds, in bytes.
#[derive(Debug, Default, Clone, Copy)]
struct Sizes {
    /// At the last look.
    last: u64,
    /// The greatest since the last reclaim.
    peak: u64,
}

impl Sizes {
    /// Notes the present size. Returns whether it is still falling.
    fn note(&mut self, bytes: u64) -> bool {
        self.peak = self.peak.max(bytes);
        // Steady expiry never ends, so a small fall does not count.
        std::mem::replace(&mut self.last, bytes).saturating_sub(bytes) > self.peak / 1_000
    }

    /// Estimates the free space that a reclaim needs: the part of the files that stays, and a tenth more for writes.
    fn needed_bytes(self, files: FileContents) -> u64 {
        let part = |kept: u64, all: u64| {
            let bytes = u128::from(files.bytes) * u128::from(kept) / u128::from(all.max(1));
            u64::try_from(bytes).unwrap_or(u64::MAX)
        };
        // A removal takes an older entry with it, and hardly any space itself.
        let values = files.entries.saturating_sub(files.removals);
        let kept = match self.peak > self.last {
            true => part(self.last, self.peak),
            false => part(values.saturating_sub(files.removals), values),
        };
        (kept + kept / 10).min(files.reclaim_bytes_max)
    }

    /// Whether a reclaim is due. The sizes show a few large values that were removed. The files show removals from before
    /// a restart, and those that later writes have made up for.
    fn is_due(self, files: FileContents) -> bool {
        let is_much = |part: u64, whole: u64| part > 0 && part >= whole / GARBAGE_SHARE;
        files.bytes >= FILE_BYTES_MIN
            && (is_much(self.peak - self.last, self.peak) || is_much(files.removals, files.entries))
    }
}

impl ReclaimTrigger {
    pub(super) fn new(reader: Reader, directory: PathBuf) -> Self {
        let now = Instant::now();
        let flush_at = Some(now + FLUSH_AFTER);
        Self { reader, directory, look_at: now, flush_at, sizes: Sizes::default(), running: None }
    }

    /// Has the next compactions reclaim the space if that is due.
    ///
    /// # Errors
    /// The reason as text. Nothing was lost, and a later call tries again.
    pub(super) fn begin_if_due(&mut self, freezer: &Freezer) -> Result<(), String> {
        let began = Instant::now();
        let figures = self.reader.figures();
        let bytes = figures.tables.iter().map(|(_, table)| table.bytes).sum();
        self.sizes.peak = self.sizes.peak.max(bytes);
        self.follow(freezer, began)?;
        if self.running.is_some() || began < self.look_at {
            return Ok(());
        }
        self.look_at = began + LOOK_INTERVAL;
        if self.sizes.note(bytes) {
            return Ok(());
        }
        let is_large = freezer.tables().file_contents().bytes >= FILE_BYTES_MIN;
        if self.flush_at.take_if(|at| *at <= began).is_some() && is_large {
            freezer.flush_memory().map_err(|error| error.to_string())?;
        }
        let files = freezer.tables().file_contents();
        // A reclaim would only meet the damage again.
        if !self.sizes.is_due(files) || figures.damage.is_some() {
            return Ok(());
        }
        let needed = self.sizes.needed_bytes(files);
        if disk_space::measure(&self.directory).is_some_and(|space| space.free_bytes < needed) {
            self.look_at = began + NO_ROOM_PAUSE;
            return Err(format!("that needs {} of free space", quoit_ring::bytes_text(needed)));
        }
        freezer.flush_memory().map_err(|error| error.to_string())?;
        freezer.tables().begin_reclaim();
        self.running = Some((freezer.tables().work().reclaim_time, files.bytes));
        Ok(())
    }

    /// Notes the end of the running reclaim, if it has ended.
    fn follow(&mut self, freezer: &Freezer, now: Instant) -> Result<(), String> {
        let state = self.running.map(|_| freezer.tables().reclaim());
        let has_ended = matches!(state, Some(Reclaim::Done | Reclaim::GivenUp));
        let Some((earlier, before)) = self.running.take_if(|_| has_ended) else { return Ok(()) };
        let took = freezer.tables().work().reclaim_time - earlier;
        self.look_at = now + LOOK_INTERVAL.max(took * PAUSE_FACTOR);
        if state == Some(Reclaim::GivenUp) {
            return Err("a flush or a compaction has failed".to_owned());
        }
        self.sizes.peak = self.sizes.last;
        tracing::info!(
            target: log_target::STORAGE_WORKER_RECLAIM,
            before, after = freezer.tables().file_contents().bytes, "reclaimed the space of removed data"
        );
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reclaim_is_due_once_a_tenth_of_the_bytes_or_entries_has_gone() {
        let files = FileContents {
            bytes: 1 << 30,
            entries: 1_000,
            removals: 99,
            reclaim_bytes_max: 1 << 20,
        };
        let mut sizes = Sizes::default();
        assert!(!sizes.note(1_000_000) && !sizes.is_due(files));
        assert!(sizes.is_due(FileContents { removals: 100, ..files }));
        assert!(sizes.note(901_000) && !sizes.is_due(files));
        assert!(!sizes.note(900_000) && sizes.is_due(files));
        let small = FileContents { bytes: 1_000, ..files };
        assert!(!sizes.is_due(small));
        assert_eq!([small, files].map(|it| sizes.needed_bytes(it)), [990, 1 << 20]);
        assert_eq!(Sizes::default().needed_bytes(FileContents { removals: 200, ..small }), 825);
    }
}
