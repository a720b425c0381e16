//! Decides when the space of removed data is reclaimed: after a move, deletions, expiry, or the drop of a table in shared files.
//!
//! Ordinary compactions follow writes, so they may never come. A reclaim rewrites all files of one family. So it waits until a
//! good part of them is garbage, and takes a small part of the time at most. While the disk is full, much less garbage is enough.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use quoit_ring::TableId;
use quoit_storage::engine::{Engine, Room};
use quoit_storage::file_list::FamilyId;
use quoit_storage::store::Reader;
use quoit_storage_files::tables::{FileContents, Reclaim};

use super::freezer::{FreezeError, Freezer};
use crate::log_target;

/// How often the size of the data is looked at. It must have stopped falling for this long.
const LOOK_INTERVAL: Duration = Duration::from_secs(5);
/// Time after a start until the replayed memory is flushed. Removals in it are counted only then.
const FLUSH_AFTER: Duration = Duration::from_secs(60);
/// Minimum pause of a family after its reclaim has failed, unless more of its data is removed.
const FAILURE_PAUSE: Duration = Duration::from_secs(30);
/// A reclaim is due if the garbage is at least the data divided by this.
const GARBAGE_SHARE: u64 = 10;
/// On a full disk, a reclaim is due if the garbage is at least the size of the table files divided by this.
const FULL_GARBAGE_SHARE: u64 = 100;
/// Size of garbage that is reclaimed however much data stays, if the table files are smaller. Blob files are not rewritten.
const GARBAGE_BYTES_MUCH: u64 = 256 << 20;
/// Replaced values take up to the size of the files divided by this. That is no reason to rewrite large table files after a start.
const USUAL_GARBAGE_SHARE: u64 = 4;
/// Approximate size of an entry in a file, without what counts as data.
const ENTRY_BYTES: u64 = 64;
/// Size of the files below which a reclaim is not worth its work, in bytes.
const FILE_BYTES_MIN: u64 = 1 << 20;
/// The pause of a family after its reclaim, as a multiple of the duration of its jobs.
const PAUSE_FACTOR: u32 = 10;

/// The trigger of reclaims. It runs between the compactions of one thread.
pub(super) struct ReclaimTrigger {
    reader: Reader,
    look_at: Instant,
    /// When the memory is flushed for the first time; `None` afterwards.
    flush_at: Option<Instant>,
    /// See [`Look::is_after_start`]. Ends with the first look after that flush which finds nothing to do.
    is_after_start: bool,
    /// The sizes of each table, and its family at the last look.
    tables: BTreeMap<TableId, (Sizes, FamilyId)>,
    /// The last reclaim of each family that has had one since the start.
    last: BTreeMap<FamilyId, LastReclaim>,
    /// While a reclaim runs: its family, the duration of all earlier ones, and the size of the files at its beginning.
    running: Option<(FamilyId, Duration, u64)>,
}

/// What is remembered of the last reclaim of a family.
#[derive(Debug, Clone, Copy)]
struct LastReclaim {
    /// The end of the family's pause.
    rests_until: Instant,
    /// When the reclaim is repeated; `None` if it has succeeded.
    retry_at: Option<Instant>,
    /// The size of the files afterwards, less that of the data. Overhead and compression explain this difference.
    excess_bytes: i64,
}

/// What a look knows of the whole store.
#[derive(Debug, Clone, Copy)]
struct Look {
    now: Instant,
    is_disk_full: bool,
    /// Whether data may have been removed before the start, which no peak shows.
    is_after_start: bool,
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

    fn excess_bytes(self, files: FileContents) -> i64 {
        files.bytes.cast_signed() - self.last.cast_signed()
    }

    /// Whether a reclaim is due. The sizes show a few large values that were removed. The files show removals and masks from
    /// before a restart, and those that later writes have made up for.
    fn is_due(self, files: FileContents) -> bool {
        let is_much = |part: u64, whole: u64| part > 0 && part >= whole / GARBAGE_SHARE;
        files.bytes >= FILE_BYTES_MIN
            && (is_much(self.peak - self.last, self.peak)
                || self.peak - self.last >= files.table_bytes.max(GARBAGE_BYTES_MUCH)
                || is_much(files.removals, files.entries)
                || is_much(files.masked_bytes, files.bytes))
    }
}

impl Look {
    /// Whether the reclaim of a family should begin.
    fn is_due(self, sizes: Sizes, files: FileContents, last: Option<&LastReclaim>) -> bool {
        let Some(last) = last else {
            // What the files have beyond the data is garbage, also if it was removed before the start.
            let stored = files.bytes.saturating_sub(files.entries * ENTRY_BYTES);
            let usual = files.table_bytes.min(files.bytes / USUAL_GARBAGE_SHARE);
            let peak = if self.is_after_start && stored >= sizes.last + usual {
                sizes.peak.max(stored)
            } else {
                sizes.peak
            };
            return self.is_disk_full || Sizes { peak, ..sizes }.is_due(files);
        };
        let enough = files.table_bytes / FULL_GARBAGE_SHARE;
        let has_shrunk = self.is_disk_full && sizes.peak - sizes.last > enough;
        // Replaced values leave the size of the data as it is.
        let replaced = sizes.excess_bytes(files) - last.excess_bytes;
        let has_replaced = self.is_disk_full && replaced > enough.max(FILE_BYTES_MIN).cast_signed();
        let is_wanted = match last.retry_at {
            Some(at) => at <= self.now,
            None => has_replaced || sizes.is_due(files),
        };
        has_shrunk || (is_wanted && last.rests_until <= self.now)
    }
}

impl ReclaimTrigger {
    pub(super) fn new(reader: Reader) -> Self {
        let now = Instant::now();
        let flush_at = Some(now + FLUSH_AFTER);
        Self {
            reader,
            look_at: now,
            flush_at,
            tables: BTreeMap::new(),
            last: BTreeMap::new(),
            is_after_start: true,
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
            return flush(freezer);
        }
        let bytes = figures.tables.iter().map(|(table, held)| (*table, held.bytes)).collect();
        let has_deletions = figures.tables.iter().any(|(_, held)| held.tombstones > 0)
            || families.values().any(|files| files.removals > 0);
        let look = Look {
            now: began,
            is_disk_full: freezer.tables().room() != Room::Ample || freezer.tables().is_starved(),
            is_after_start: self.is_after_start && has_deletions,
        };
        self.last.retain(|id, _| families.contains_key(id));
        let steady = steady_families(&mut self.tables, &bytes, &families);
        let are_all_steady = steady.len() == families.len();
        let due = steady
            .into_iter()
            .filter(|(id, sizes)| look.is_due(*sizes, families[id], self.last.get(id)));
        let Some((id, _)) =
            due.max_by_key(|(id, sizes)| (sizes.peak - sizes.last, families[id].bytes))
        else {
            self.is_after_start &= self.flush_at.is_some() || !are_all_steady;
            return Ok(());
        };
        flush(freezer)?;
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
        let mut all = Sizes::default();
        for (sizes, _) in self.tables.values_mut().filter(|(_, family)| *family == id) {
            sizes.peak = sizes.last;
            all = all.plus(*sizes);
        }
        let files = freezer.tables().file_contents().remove(&id).unwrap_or_default();
        let retry_at = (state == Some(Reclaim::GivenUp)).then(|| now + FAILURE_PAUSE);
        let rests_until = now + LOOK_INTERVAL.max(took * PAUSE_FACTOR);
        self.last.insert(
            id,
            LastReclaim { rests_until, retry_at, excess_bytes: all.excess_bytes(files) },
        );
        if retry_at.is_some() {
            return Err("a compaction has failed".to_owned());
        }
        let after = files.bytes;
        tracing::info!(
            target: log_target::STORAGE_WORKER_RECLAIM,
            before, after, "reclaimed the space of removed data"
        );
        Ok(())
    }
}

/// Writes the removals in memory to the files. Lack of space is no error, because a purge finds them in the closed memtables.
fn flush(freezer: &Freezer) -> Result<(), String> {
    // Each attempt keeps a checkpoint in memory until a flush succeeds.
    if freezer.tables().is_starved() && freezer.tables().memory_bytes() == 0 {
        return Ok(());
    }
    match freezer.flush_memory() {
        Err(FreezeError::Flush(_)) if freezer.tables().is_starved() => Ok(()),
        flushed => flushed.map_err(|error| error.to_string()),
    }
}

/// Notes the present size of each table in `tables`. Returns the families whose sizes are not falling, with these sizes.
fn steady_families(
    tables: &mut BTreeMap<TableId, (Sizes, FamilyId)>,
    bytes: &BTreeMap<TableId, u64>,
    families: &BTreeMap<FamilyId, FileContents>,
) -> Vec<(FamilyId, Sizes)> {
    let mut sums: BTreeMap<FamilyId, (Sizes, u64)> = BTreeMap::new();
    tables.retain(|table, (sizes, family)| {
        let own = Some(FamilyId::Table(*table)).filter(|own| families.contains_key(own));
        let before = std::mem::replace(&mut sizes.last, bytes.get(table).copied().unwrap_or(0));
        sizes.peak = sizes.peak.max(sizes.last);
        // A family that is gone has taken its garbage along.
        if own.is_none() && *family != FamilyId::Shared {
            sizes.peak = sizes.last;
        }
        *family = own.unwrap_or(FamilyId::Shared);
        let sum = sums.entry(*family).or_default();
        *sum = (sum.0.plus(*sizes), sum.1 + before);
        sizes.peak > 0
    });
    let steady = families.keys().filter_map(|id| {
        let (sizes, before) = sums.get(id).copied().unwrap_or_default();
        (!sizes.is_falling(before)).then_some((*id, sizes))
    });
    steady.collect()
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, mpsc};
    use std::{fs, thread};

    use quoit_ring::{HybridTime, Token};
    use quoit_storage::engine::{Change, Sequence};
    use quoit_storage::layout::StoredKey;
    use quoit_storage::store::{self, Found, StoreOptions};
    use quoit_storage::twin::disk::TwinDisk;
    use quoit_storage::version::{Actor, Dot};
    use quoit_storage_files::tables::{Tables, TablesOptions};

    use super::super::writer::{Work, WriterCommand};
    use super::*;

    #[test]
    fn a_reclaim_begins_although_a_read_has_met_damage() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("tables");
        let tables = Arc::new(Tables::open(&path, TablesOptions::default()).unwrap().0);
        let options = StoreOptions { segment_bytes: 64 << 10, ..StoreOptions::default() };
        let opened =
            store::open(Arc::new(TwinDisk::new(1)), tables.clone(), options, None, 7).unwrap();
        let removed = StoredKey::new(Token(1), TableId(1), b"k", b"").unwrap();
        let large = removed.value_key(Dot { time: HybridTime(1), actor: Actor(1) });
        let changes = vec![
            Change { key: removed.bytes().clone(), value: None },
            Change { key: large.bytes().clone(), value: Some(vec![7_u8; 2 << 20].into()) },
        ];
        tables.insert(changes, Sequence(tables.highest_sequence().0 + 1)).unwrap();
        tables.rotate();
        tables.flush().unwrap();
        let files = fs::read_dir(path.join("tables")).unwrap().map(|it| it.unwrap().path());
        let blob = files.max_by_key(|file| fs::metadata(file).unwrap().len()).unwrap();
        fs::write(blob, vec![0_u8; 2 << 20]).unwrap();
        assert_eq!(opened.reader.read(&large), Found::Unreadable);
        assert!(opened.reader.figures().damage.is_some());

        let (writes, incoming) = mpsc::channel::<Work>();
        thread::spawn(move || {
            if let Ok(Work::Command(WriterCommand::CloseMemory(closed))) = incoming.recv() {
                closed.send(Ok(Sequence(1))).unwrap();
            }
        });
        let freezer = Freezer::new(writes, opened.maintainer, tables);
        ReclaimTrigger::new(opened.reader).begin_if_due(&freezer).unwrap();
        assert!(matches!(freezer.tables().reclaim(), Reclaim::Running(FamilyId::Shared, _)));
    }

    #[test]
    fn a_table_that_has_grown_during_its_reclaim_needs_no_further_one() {
        let files = FileContents { bytes: 1 << 30, table_bytes: 1 << 30, ..Default::default() };
        let mut tables = [(TableId(1), (Sizes { last: 5, peak: 5 }, FamilyId::Shared))].into();
        let families = [(FamilyId::Shared, files)].into();
        let steady = steady_families(&mut tables, &[(TableId(1), 9)].into(), &families);
        assert!(!steady[0].1.is_due(files));
    }

    #[test]
    fn a_reclaim_is_due_once_a_tenth_of_the_bytes_or_entries_has_gone() {
        let files = FileContents {
            bytes: 1 << 30,
            masked_bytes: 0,
            entries: 1_000,
            removals: 99,
            table_bytes: 1 << 30,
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
    }

    fn large_values() -> FileContents {
        FileContents {
            bytes: 151 << 20,
            table_bytes: 1 << 20,
            entries: 8_300,
            ..FileContents::default()
        }
    }

    #[test]
    fn after_a_start_the_files_are_compared_with_the_data() {
        let look = Look { now: Instant::now(), is_disk_full: false, is_after_start: true };
        let is_due =
            |look: Look, last| look.is_due(Sizes { last, peak: last }, large_values(), None);
        assert!(is_due(look, 1 << 20) && !is_due(look, 150 << 20));
        assert!(!is_due(Look { is_after_start: false, ..look }, 1 << 20));
    }

    #[test]
    fn on_a_full_disk_little_garbage_is_reclaimed_but_no_reclaim_is_repeated_in_vain() {
        let now = Instant::now();
        let full = Look { now, is_disk_full: true, is_after_start: false };
        let same = Sizes { last: 150 << 20, peak: 150 << 20 };
        let less = Sizes { last: 149 << 20, ..same };
        let files = large_values();
        let last = LastReclaim { rests_until: now, retry_at: None, excess_bytes: 1 << 20 };
        assert!(full.is_due(same, files, None) && !full.is_due(same, files, Some(&last)));
        assert!(full.is_due(less, files, Some(&last)));
        assert!(!Look { is_disk_full: false, ..full }.is_due(less, files, Some(&last)));
        assert!(full.is_due(same, FileContents { bytes: 155 << 20, ..files }, Some(&last)));
        let failed = LastReclaim { retry_at: Some(now + FAILURE_PAUSE), ..last };
        assert!(
            !full.is_due(same, files, Some(&failed)) && full.is_due(less, files, Some(&failed))
        );
        assert!(Look { now: now + FAILURE_PAUSE, ..full }.is_due(same, files, Some(&failed)));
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
            let mut due = || -> Vec<FamilyId> {
                let steady = steady_families(&mut tables, &bytes, families).into_iter();
                steady.filter(|(_, sizes)| sizes.is_due(files)).map(|(id, _)| id).collect()
            };
            assert!(due().len() <= 1);
            due()
        };
        assert_eq!(look(&[(1, 1_000), (2, 1_000), (3, 1_000), (4, 1_000)], &families), []);
        families.remove(&own(1));
        assert_eq!(look(&[(2, 1_000), (3, 1_000), (4, 1_000)], &families), []);
        assert_eq!(look(&[(2, 500), (3, 1_000), (4, 1_000)], &families), [own(2)]);
        assert_eq!(look(&[(2, 500), (4, 1_000)], &families), [FamilyId::Shared, own(2)]);
    }
}
