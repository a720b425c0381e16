//! The repair of damaged files, between the compactions of one thread. All reports end here, whoever has met the damage.

use std::fs::File;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use quoit_protocol::Backoff;
use quoit_storage::engine::EngineError;
use quoit_storage::layout::{StoredKey, all_stand_ins_prefix};
use quoit_storage::store::is_held_by_others;
use quoit_storage_files::tables::Excision;

use super::freezer::{FreezeError, Freezer};
use super::removal::Removal;
use crate::log_target;

/// The pauses between two searches for damage that reads have met. A search reads whole files. The pause
/// doubles after each search that finds nothing to repair.
const SEARCH_PAUSES: Backoff = Backoff::new(5_000, 600_000);
/// Pause after a failure.
const RETRY_PAUSE: Duration = Duration::from_secs(5);
/// How often the core is told the keys that still need a rebuild.
const KEYS_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum number of keys that the core is told at a time.
const KEYS_MAX: usize = 65_536;
/// How long damage may stop the compactions before it is removed without the core's agreement. Writers may wait for compactions.
const BLOCKED_MAX: Duration = Duration::from_secs(15);
/// An empty file beside the list of the table files. It keeps the report of lost stand-ins until an operator deletes it.
const LOST_STAND_INS_FILE: &str = "lost-sloppy-writes";

/// What the event loop learns of the repair, without a wait for the disk.
#[derive(Default)]
pub(crate) struct Findings {
    keys: Mutex<Vec<StoredKey>>,
    has_damage: AtomicBool,
    needs_restart: AtomicBool,
    has_sloppy_table: AtomicBool,
    /// The path of [`LOST_STAND_INS_FILE`], if the file exists.
    lost_stand_ins: Mutex<Option<PathBuf>>,
}

/// The state of the repair of one store.
pub(super) struct DamageRepair {
    freezer: Freezer,
    removal: Arc<Removal>,
    findings: Arc<Findings>,
    /// Earliest time of the next search.
    search_at: Instant,
    /// Pause after the next search that finds nothing to repair.
    search_pauses: Backoff,
    retry_at: Instant,
    keys_at: Instant,
    /// When damage first stopped a compaction, since the last repair.
    blocked_since: Option<Instant>,
}

/// Why damage was not repaired. Try again later.
#[derive(Debug, thiserror::Error)]
enum RepairError {
    #[error(transparent)]
    Tables(#[from] EngineError),
    #[error(transparent)]
    Store(#[from] FreezeError),
}

impl Findings {
    /// Takes the keys that need a rebuild.
    pub(crate) fn take_keys(&self) -> Vec<StoredKey> {
        std::mem::take(&mut self.keys.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Whether damaged files wait for their repair.
    pub(crate) fn has_damage(&self) -> bool {
        self.has_damage.load(Ordering::Acquire)
    }

    /// Sets whether the store may keep writes for other nodes.
    pub(crate) fn set_has_sloppy_table(&self, has_any: bool) {
        self.has_sloppy_table.store(has_any, Ordering::Release);
    }

    /// The report of lost writes that were kept for other nodes, as text for operators.
    pub(crate) fn lost_stand_ins(&self) -> Option<String> {
        let file = self.lost_stand_ins.lock().unwrap_or_else(PoisonError::into_inner);
        Some(format!(
            "damage may have destroyed writes to sloppy tables that this node kept for other nodes: a write that no other \
             node has is lost, and later backups lack it too; delete {} to end this report",
            file.as_ref()?.display()
        ))
    }

    /// Whether data for other nodes was cut out. Only a start counts the rest, and restores its hints.
    pub(crate) fn needs_restart(&self) -> bool {
        self.needs_restart.load(Ordering::Acquire)
    }
}

impl DamageRepair {
    pub(super) fn new(freezer: Freezer, removal: Arc<Removal>, findings: Arc<Findings>) -> Self {
        let now = Instant::now();
        Self {
            freezer,
            removal,
            findings,
            search_at: now,
            search_pauses: SEARCH_PAUSES,
            retry_at: now,
            keys_at: now,
            blocked_since: None,
        }
    }

    /// A compaction has met no damage. If none is known either, later damage gets the whole time for an agreement.
    pub(super) fn on_compacted(&mut self) {
        self.blocked_since.take_if(|_| !self.findings.has_damage());
    }

    /// Removes the damage that has stopped the compactions for too long, and returns whether it has. The core is not asked.
    pub(super) fn unblock_compactions(&mut self) -> bool {
        // The compaction has reported its files, so the usual repair is under way. Only that one waits for the other replicas.
        if self.blocked_since.get_or_insert_with(Instant::now).elapsed() < BLOCKED_MAX {
            return false;
        }
        let prepared = self.freezer.tables().prepare_excision().map_err(RepairError::from);
        let removed = prepared.and_then(|it| it.map(|it| self.cut_out(it)).transpose());
        let is_removed = matches!(removed.inspect_err(warn), Ok(Some(())));
        self.blocked_since.take_if(|_| is_removed);
        is_removed
    }

    /// Takes the steps that are due. Each reads a few files at most.
    pub(super) fn advance(&mut self) {
        if Instant::now() < self.retry_at {
            return;
        }
        let verified = self.freezer.tables().verify_doubted().map_err(RepairError::from);
        if self.freezer.tables().knows_damage() {
            self.findings.has_damage.store(true, Ordering::Release);
        }
        // A step that fails holds up no other.
        let steps = [verified, self.search(), self.repair_found(), self.inspect()];
        for error in steps.into_iter().filter_map(Result::err) {
            warn(&error);
            self.retry_at = Instant::now() + RETRY_PAUSE;
        }
    }

    fn search(&mut self) -> Result<(), RepairError> {
        let tables = self.freezer.tables();
        if !tables.has_reports() || Instant::now() < self.search_at {
            return Ok(());
        }
        let known = tables.reported_damage();
        let searched = tables.search_reported();
        if tables.reported_damage() != known {
            self.search_pauses = SEARCH_PAUSES;
        }
        self.search_at = Instant::now() + self.search_pauses.pause();
        Ok(searched?)
    }

    /// Repairs the damage that was found. Gives up data only if the core agrees.
    fn repair_found(&mut self) -> Result<(), RepairError> {
        let tables = self.freezer.tables();
        let Some(lost) = tables.reported_damage() else {
            self.removal.withdraw();
            return Ok(());
        };
        if !lost.is_empty() && !self.removal.is_agreed(&lost) {
            return Ok(());
        }
        // If the damage has changed since the search, the next round asks the core again.
        if let Some(excision) = tables.prepare_repair()?.filter(|it| it.lost() == lost) {
            self.cut_out(excision)?;
            self.blocked_since = None;
            // The search that shows the remaining reports to be outdated.
            (self.search_at, self.search_pauses) = (Instant::now(), SEARCH_PAUSES);
        }
        Ok(())
    }

    /// Looks for keys that have lost data, and ends the reports of damage once nothing is left to look for.
    fn inspect(&mut self) -> Result<(), RepairError> {
        let tables = self.freezer.tables();
        let knows_damage = tables.knows_damage();
        if !knows_damage {
            self.freezer.maintainer().forget_damage();
        }
        let inspected = tables.inspect_next();
        let has_inspected = matches!(inspected, Ok(true));
        if has_inspected || self.keys_at <= Instant::now() {
            let keys = tables.keys_to_rebuild(KEYS_MAX);
            *self.findings.keys.lock().unwrap_or_else(PoisonError::into_inner) = keys;
            let file =
                Some(tables.hold().directory.join(LOST_STAND_INS_FILE)).filter(|it| it.exists());
            *self.findings.lost_stand_ins.lock().unwrap_or_else(PoisonError::into_inner) = file;
            self.keys_at = Instant::now() + KEYS_INTERVAL;
        }
        if !knows_damage && !has_inspected {
            self.findings.has_damage.store(false, Ordering::Release);
        }
        Ok(inspected.map(drop)?)
    }

    fn cut_out(&self, excision: Excision<'_>) -> Result<(), RepairError> {
        let lost = excision.lost().to_vec();
        if lost.is_empty() {
            excision.commit().map_err(|error| EngineError::Io(error.to_string()))?;
            tracing::warn!(
                target: log_target::STORAGE_WORKER_MAINTENANCE,
                "repaired damaged table files; no data was lost"
            );
            return Ok(());
        }
        if self.findings.has_sloppy_table.load(Ordering::Acquire)
            && lost.iter().any(may_have_stand_ins)
        {
            let directory = self.freezer.tables().hold().directory;
            File::create(directory.join(LOST_STAND_INS_FILE))
                .and_then(|_| File::open(&directory)?.sync_all())
                .map_err(|error| EngineError::Io(error.to_string()))?;
        }
        self.freezer
            .remove_ranges(&lost, || excision.commit().map_err(|error| error.to_string()))?;
        tracing::error!(
            target: log_target::STORAGE_WORKER_MAINTENANCE,
            blocks = lost.len(),
            "removed damaged blocks from the tables: the other replicas refill their contents; tables with N = 1 refuse the \
             keys that may have been there until `quoit repair accept-loss`"
        );
        if !is_held_by_others(&lost) {
            tracing::error!(
                target: log_target::STORAGE_WORKER_MAINTENANCE,
                "the blocks may have had hints or writes for other nodes; the node starts again by itself"
            );
            self.findings.needs_restart.store(true, Ordering::Release);
        }
        Ok(())
    }
}

fn may_have_stand_ins(keys: &Range<Bytes>) -> bool {
    let prefix = all_stand_ins_prefix();
    keys.contains(&prefix) || keys.start.starts_with(&prefix)
}

fn warn(error: &RepairError) {
    tracing::warn!(
        target: log_target::STORAGE_WORKER_MAINTENANCE,
        %error, "cannot verify or repair a part of the tables; trying again later"
    );
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use quoit_ring::{
        ConflictPolicy, HybridTime, NodeId, Placement, ShardCount, ShardId, TableId, Token,
    };
    use quoit_storage::store::{self, Change, Durability, FallbackWrite, Mutation, StoreOptions};
    use quoit_storage::version::{Actor, Content, Dot, SiblingSet, Version};
    use quoit_storage_files::disk::FileDisk;
    use quoit_storage_files::tables::{Tables, TablesOptions};

    use super::*;
    use crate::clock::Clock;
    use crate::directories::{Directories, Directory};
    use crate::metrics::Metrics;
    use crate::snapshots::SnapshotService;
    use crate::storage_worker::{Parts, StorageWorker};

    /// Starts the threads of a store that keeps one write for another node.
    fn start_fallback(directory: &Path) -> StorageWorker {
        let disk = Arc::new(FileDisk::open(directory).unwrap());
        let tables = Tables::open(&directory.join("tables"), TablesOptions::default()).unwrap().0;
        let tables = Arc::new(tables);
        let options = StoreOptions { segment_bytes: 64 << 10, ..StoreOptions::default() };
        let mut opened = store::open(disk, tables.clone(), options, None, 5).unwrap();
        let dot = Dot { time: HybridTime(1), actor: Actor(1) };
        let set = SiblingSet::of(Version::new(dot, Content::Tombstone, None));
        let mutation = Mutation {
            key: StoredKey::new(Token(7), TableId(1), b"k", b"").unwrap(),
            placement: Placement::new(3),
            policy: ConflictPolicy::Latest,
            change: Change::Merge { set, rebuild: false, authority: None },
            values: Vec::new(),
        };
        let write = FallbackWrite { primary: NodeId(2), time: dot.time, mutation };
        assert!(opened.writer.write_as_fallback(write).1.is_some());
        opened.writer.commit().unwrap();
        let parts = Parts {
            shards: ShardCount::ONE,
            writer: opened.writer,
            reader: opened.reader,
            maintainer: opened.maintainer,
            tables,
            durability: Durability::Group,
            periodic_interval: Duration::from_secs(1),
            poll_us: 0,
            waiting_bytes_max: 1 << 20,
            scan_bytes_max: 1 << 30,
            metrics: Metrics::new(),
            clock: Clock::new(0),
        };
        StorageWorker::start(parts).unwrap().0
    }

    /// Damages the only table file, has `report` called with its path and its checksum, and waits for the repair.
    fn lose_stand_in(worker: &StorageWorker, report: impl FnOnce(&Path, u128)) {
        let held = worker.freezer.freeze().unwrap().flush().unwrap().tables;
        let file = &held.tables[0];
        let path = held.directory.join(&file.name);
        let mut bytes = fs::read(&path).unwrap();
        bytes[50] ^= 1;
        fs::write(&path, bytes).unwrap();
        report(&path, file.checksum);
        wait_until("the block is given up", || {
            worker.decide_removal(|_| true);
            worker.findings().needs_restart()
        });
        assert!(!worker.freezer.tables().hold().tables.contains(file));
    }

    fn wait_until(what: &str, is_done: impl Fn() -> bool) {
        let deadline = Instant::now() + Duration::from_secs(60);
        while !is_done() {
            assert!(Instant::now() < deadline, "waited in vain until {what}");
            std::thread::yield_now();
        }
    }

    #[test]
    fn a_file_that_an_upload_reports_is_repaired_and_lost_stand_ins_are_reported_after_the_restart()
    {
        let directory = tempfile::tempdir().unwrap();
        let worker = start_fallback(directory.path());
        worker.findings().set_has_sloppy_table(true);
        lose_stand_in(&worker, |_, sum| worker.freezer.tables().doubt_files(|it| it == sum));
        worker.stop();
        let worker = start_fallback(directory.path());
        wait_until("the loss is reported", || worker.findings().lost_stand_ins().is_some());
        let advice = worker.findings().lost_stand_ins().unwrap();
        let (_, file) =
            advice.trim_end_matches(" to end this report").split_once("delete ").unwrap();
        std::fs::remove_file(file).unwrap();
        wait_until("the report ends", || worker.findings().lost_stand_ins().is_none());
        worker.stop();
    }

    #[test]
    fn a_file_that_a_move_between_disks_cannot_read_is_repaired() {
        let directory = tempfile::tempdir().unwrap();
        let worker = start_fallback(directory.path());
        let top = Directory::new(directory.path().to_owned(), vec![ShardId::WHOLE], None);
        let snapshots = SnapshotService::new(
            &directory.path().join("snapshots"),
            NodeId(1),
            Durability::Group,
            (
                vec![worker.freezer()],
                Arc::new(Directories::new(NodeId(1), vec![top], |_| String::new())),
            ),
            Clock::new(0),
            tokio::sync::mpsc::unbounded_channel().0,
        );
        lose_stand_in(&worker, |path, _| snapshots.report_unreadable(path));
        let note = directory.path().join("tables").join(LOST_STAND_INS_FILE);
        assert!(!note.exists(), "no table is sloppy");
        drop(snapshots);
        worker.stop();
    }
}
