//! Decides when the space of removed data is reclaimed: after a move, deletions, expiry, or the drop of a table in shared files.
//!
//! Ordinary compactions follow writes, so they may never come. A reclaim rewrites all files of one family. So it waits until a
//! good part of them is garbage, and takes a small part of the time at most.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use quoit_ring::TableId;
use quoit_storage::file_list::FamilyId;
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
/// The pause of a family after its reclaim, as a multiple of the duration of its jobs.
const PAUSE_FACTOR: u32 = 10;

/// The trigger of reclaims. It runs between the compactions of one thread.
pub(super) struct ReclaimTrigger {
    reader: Reader,
    /// The directory of the tables, whose file system needs room for the new files.
    directory: PathBuf,
    look_at: Instant,
    /// When the memory is flushed for the first time; `None` afterwards.
    flush_at: Option<Instant>,
    /// The sizes of each table, and its family at the last look.
    tables: BTreeMap<TableId, (Sizes, FamilyId)>,
    /// The families that were reclaimed lately, and the ends of their pauses.
    rests: BTreeMap<FamilyId, Instant>,
    /// While a reclaim runs: its family, the duration of all earlier ones, and the size of the files at its beginning.
    running: Option<(FamilyId, Duration, u64)>,
}

/// The size of the keys and values that some tables hold, in bytes.
#[derive(Debug, Default, Clone, Copy)]
struct Sizes {
    /// At the last look.
    last: u64,
    /// The greatest since the last reclaim.
    peak: u64,
}

impl Sizes {
    fn plus(self, other: Self) -> Self {
        Self { last: self.last + other.last, peak: self.peak + other.peak }
    }

    /// Whether the size is still falling, given that at the look before.
    fn is_falling(self, before: u64) -> bool {
        // Steady expiry never ends, so a small fall does not count.
        before.saturating_sub(self.last) > self.peak / 1_000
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

    /// Whether a reclaim is due. The sizes show a few large values that were removed. The files show removals and masks from
    /// before a restart, and those that later writes have made up for.
    fn is_due(self, files: FileContents) -> bool {
        let is_much = |part: u64, whole: u64| part > 0 && part >= whole / GARBAGE_SHARE;
        files.bytes >= FILE_BYTES_MIN
            && (is_much(self.peak - self.last, self.peak)
                || is_much(files.removals, files.entries)
                || is_much(files.masked_bytes, files.bytes))
    }
}

impl ReclaimTrigger {
    pub(super) fn new(reader: Reader, directory: PathBuf) -> Self {
        let now = Instant::now();
        let flush_at = Some(now + FLUSH_AFTER);
        Self {
            reader,
            directory,
            look_at: now,
            flush_at,
            tables: BTreeMap::new(),
            rests: BTreeMap::new(),
            running: None,
        }
    }

    /// Has the next compactions reclaim the space if that is due.
    ///
    /// # Errors
    /// The reason as text. Nothing was lost, and a later call tries again.
    pub(super) fn begin_if_due(&mut self, freezer: &Freezer) -> Result<(), String> {
        let began = Instant::now();
        let figures = self.reader.figures();
        for (table, held) in &figures.tables {
            let (sizes, _) =
                self.tables.entry(*table).or_insert((Sizes::default(), FamilyId::Shared));
            sizes.peak = sizes.peak.max(held.bytes);
        }
        self.follow(freezer, began)?;
        if self.running.is_some() || began < self.look_at {
            return Ok(());
        }
        self.look_at = began + LOOK_INTERVAL;
        let families = freezer.tables().file_contents();
        let is_large = families.values().any(|files| files.bytes >= FILE_BYTES_MIN);
        if self.flush_at.take_if(|at| *at <= began).is_some() && is_large {
            freezer.flush_memory().map_err(|error| error.to_string())?;
        }
        let bytes = figures.tables.iter().map(|(table, held)| (*table, held.bytes)).collect();
        self.rests.retain(|_, until| began < *until);
        let due = due_families(&mut self.tables, &bytes, &families);
        let due = due.into_iter().filter(|(id, _)| !self.rests.contains_key(id));
        let due = due.max_by_key(|(id, _)| families[id].bytes);
        // A reclaim would only meet the damage again.
        let Some((id, sizes)) = due.filter(|_| figures.damage.is_none()) else { return Ok(()) };
        let needed = sizes.needed_bytes(families[&id]);
        if disk_space::measure(&self.directory).is_some_and(|space| space.free_bytes < needed) {
            self.look_at = began + NO_ROOM_PAUSE;
            return Err(format!("that needs {} of free space", quoit_ring::bytes_text(needed)));
        }
        freezer.flush_memory().map_err(|error| error.to_string())?;
        freezer.tables().begin_reclaim(id);
        self.running = Some((id, freezer.tables().work().reclaim_time, families[&id].bytes));
        Ok(())
    }

    /// Notes the end of the running reclaim, if it has ended.
    fn follow(&mut self, freezer: &Freezer, now: Instant) -> Result<(), String> {
        let state = self.running.map(|_| freezer.tables().reclaim());
        let has_ended = matches!(state, Some(Reclaim::Done | Reclaim::GivenUp));
        let Some((id, earlier, before)) = self.running.take_if(|_| has_ended) else {
            return Ok(());
        };
        let took = freezer.tables().work().reclaim_time - earlier;
        if state == Some(Reclaim::GivenUp) {
            self.look_at = now + LOOK_INTERVAL.max(took * PAUSE_FACTOR);
            return Err("a flush or a compaction has failed".to_owned());
        }
        let of_family = self.tables.values_mut().filter(|(_, family)| *family == id);
        of_family.for_each(|(sizes, _)| sizes.peak = sizes.last);
        self.rests.insert(id, now + LOOK_INTERVAL.max(took * PAUSE_FACTOR));
        let after = freezer.tables().file_contents().get(&id).map_or(0, |files| files.bytes);
        tracing::info!(
            target: log_target::STORAGE_WORKER_RECLAIM,
            before, after, "reclaimed the space of removed data"
        );
        Ok(())
    }
}

/// Notes the present size of each table in `tables`. Returns the families whose reclaim is due, with their sizes.
fn due_families(
    tables: &mut BTreeMap<TableId, (Sizes, FamilyId)>,
    bytes: &BTreeMap<TableId, u64>,
    families: &BTreeMap<FamilyId, FileContents>,
) -> Vec<(FamilyId, Sizes)> {
    let mut sums: BTreeMap<FamilyId, (Sizes, u64)> = BTreeMap::new();
    tables.retain(|table, (sizes, family)| {
        let own = Some(FamilyId::Table(*table)).filter(|own| families.contains_key(own));
        let before = std::mem::replace(&mut sizes.last, bytes.get(table).copied().unwrap_or(0));
        // A family that is gone has taken its garbage along.
        if own.is_none() && *family != FamilyId::Shared {
            sizes.peak = sizes.last;
        }
        *family = own.unwrap_or(FamilyId::Shared);
        let sum = sums.entry(*family).or_default();
        *sum = (sum.0.plus(*sizes), sum.1 + before);
        sizes.peak > 0
    });
    let due = families.iter().filter_map(|(id, files)| {
        let (sizes, before) = sums.get(id).copied().unwrap_or_default();
        (!sizes.is_falling(before) && sizes.is_due(*files)).then_some((*id, sizes))
    });
    due.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reclaim_is_due_once_a_tenth_of_the_bytes_or_entries_has_gone() {
        let files = FileContents {
            bytes: 1 << 30,
            masked_bytes: 0,
            entries: 1_000,
            removals: 99,
            reclaim_bytes_max: 1 << 20,
        };
        let sizes = |last| Sizes { last, peak: 1_000_000 };
        assert!(!sizes(901_000).is_due(files));
        assert!(sizes(901_000).is_due(FileContents { removals: 100, ..files }));
        assert!(sizes(901_000).is_due(FileContents { masked_bytes: 1 << 27, ..files }));
        assert!(sizes(901_000).is_falling(1_000_000) && !sizes(900_000).is_falling(901_000));
        let sizes = sizes(900_000);
        assert!(sizes.is_due(files));
        let small = FileContents { bytes: 1_000, ..files };
        assert!(!sizes.is_due(small));
        assert_eq!([small, files].map(|it| sizes.needed_bytes(it)), [990, 1 << 20]);
        assert_eq!(Sizes::default().needed_bytes(FileContents { removals: 200, ..small }), 825);
    }

    #[test]
    fn only_the_family_that_has_the_garbage_is_reclaimed() {
        let files = FileContents { bytes: 1 << 30, ..FileContents::default() };
        let own = |id| FamilyId::Table(TableId(id));
        let mut families = BTreeMap::from([FamilyId::Shared, own(1), own(2)].map(|id| (id, files)));
        let full = (Sizes { last: 1_000, peak: 1_000 }, FamilyId::Shared);
        let mut tables = (1..=4).map(|id| (TableId(id), full)).collect();
        let mut look = |present: &[(u32, u64)], families: &_| -> Vec<FamilyId> {
            let bytes = present.iter().map(|(id, bytes)| (TableId(*id), *bytes)).collect();
            assert!(due_families(&mut tables, &bytes, families).len() <= 1);
            due_families(&mut tables, &bytes, families).into_iter().map(|(id, _)| id).collect()
        };
        assert_eq!(look(&[(1, 1_000), (2, 1_000), (3, 1_000), (4, 1_000)], &families), []);
        families.remove(&own(1));
        assert_eq!(look(&[(2, 1_000), (3, 1_000), (4, 1_000)], &families), []);
        assert_eq!(look(&[(2, 500), (3, 1_000), (4, 1_000)], &families), [own(2)]);
        assert_eq!(look(&[(2, 500), (4, 1_000)], &families), [FamilyId::Shared, own(2)]);
    }
}
