//! The backups of a running node. One thread makes the parts on time, and another one uploads them, which may take hours.
//! Both start with the first schedule, so other clusters pay nothing.

mod inspections;
mod threads;

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use quoit_protocol::backup::{
    BACKUP_AGE_SECONDS, BACKUP_FAILURES, BACKUP_INTERVAL_SECONDS, BACKUP_KEY_ID, BACKUP_NEWEST,
    BACKUP_PENDING, BACKUP_SCHEDULE_AGE_SECONDS, BACKUP_UPLOADED_BYTES, BackupAnswer,
    BackupProgress, BackupQuestion,
};
use quoit_protocol::status::NodeStatus;
use quoit_ring::backup::{BackupPolicy, BackupTime, LineageChange};
use quoit_ring::{ClusterRecord, Epoch, NodeId, WallTime};
use quoit_storage_files::snapshot::{SnapshotName, Snapshots};
use quoit_storage_files::tables::HeldTables;

use crate::claims::Cluster;
use crate::log_target;
use crate::settings::BackupSettings;
use crate::spool::SnapshotSpool;
use inspections::Inspections;

/// The niceness of the threads that transfer objects. Requests of clients come first.
const NICENESS: i32 = 10;
/// How long the record with a decided change may take from the node's core to this service.
const FOLLOWING_MAX: Duration = Duration::from_secs(5);

/// What backups need from their node. Errors are texts for people.
pub trait Host: Send + Sync {
    /// The data directories that work. Parts may wait in any of them, because their order can change.
    fn data_directories(&self) -> Vec<PathBuf> {
        Vec::new()
    }

    /// The corrected clock.
    fn now(&self) -> WallTime;

    /// Makes a snapshot in `snapshots`, under a hold if the cluster needs one. `id` is what the parts of one snapshot share. Returns
    /// the time from the reading of the part's record until the store was frozen.
    ///
    /// # Errors
    /// Why no snapshot was made.
    fn snapshot(
        &self,
        snapshots: &Snapshots,
        name: SnapshotName,
        id: u64,
    ) -> Result<Duration, String>;

    /// Has the cluster decide a change. Returns the epoch of the record that has it.
    ///
    /// # Errors
    /// Why the change was not made, or why that is unknown.
    fn change_lineage(&self, change: LineageChange) -> Result<Epoch, String>;

    /// Takes hold of the present table files of each shard.
    fn hold_tables(&self) -> Vec<HeldTables>;

    /// Has a file repaired that an upload has found damaged. Name and checksum are those of a snapshot's manifest, which may be from
    /// before a split. Must not block.
    fn report_damage(&self, _name: &str, _checksum: &str) {}
}

/// Makes, uploads and deletes a node's parts of backups, and inspects the bucket for operators. No method waits for the disk
/// or the network. Clones share their state.
#[derive(Clone)]
pub struct BackupService(Arc<Shared>);

struct Shared {
    node: NodeId,
    host: Arc<dyn Host>,
    spool: SnapshotSpool,
    directory: PathBuf,
    started: Instant,
    state: Mutex<State>,
    /// Signals each change of `State::changes`, and each record.
    changed: Condvar,
    uploaded_bytes: AtomicU64,
}

#[derive(Default)]
struct State {
    settings: BackupSettings,
    /// The node's record; `None` until the threads run.
    record: Option<Arc<ClusterRecord>>,
    /// Until when the node may delete backups by the schedule in `record`.
    lease_end: Option<WallTime>,
    /// Counts the events after which the threads have to look again: new settings, a new schedule, a new part.
    changes: u64,
    /// See [`BackupProgress`].
    requested: Option<BackupTime>,
    pending: Vec<BackupTime>,
    /// The part that is being made. Its flush may take long.
    making: Option<BackupTime>,
    /// Why the last part could not be made, or was lost before its upload.
    part_problem: Option<String>,
    /// Why the last step in the bucket has failed.
    bucket_problem: Option<String>,
    /// Whether a part was made after this failure. Then the failure is outdated, and a command waits for the next attempt.
    is_retrying: bool,
    /// The time of the newest complete backup, if any; `None` until the node has tried to find it.
    newest_complete: Option<Option<BackupTime>>,
    key_id: Option<u32>,
    failures: u64,
    is_disk_nearly_full: bool,
    inspections: Inspections,
}

impl BackupService {
    /// `directory` holds the parts until they are uploaded. It must be on the file system of the tables.
    pub fn new(
        node: NodeId,
        directory: &Path,
        settings: BackupSettings,
        host: Arc<dyn Host>,
    ) -> Self {
        Self(Arc::new(Shared {
            node,
            spool: SnapshotSpool::new(directory, Arc::clone(&host)),
            host,
            directory: directory.to_owned(),
            started: Instant::now(),
            state: Mutex::new(State { settings, ..State::default() }),
            changed: Condvar::new(),
            uploaded_bytes: AtomicU64::new(0),
        }))
    }

    /// Uses new settings from the next step on, which begins at once.
    pub fn set_settings(&self, settings: BackupSettings) {
        self.0.change(|state| state.settings = settings);
    }

    /// Follows a cluster record. Call this for each record, once the node serves.
    pub fn follow(&self, record: &ClusterRecord) {
        let mut state = self.0.state();
        let is_first = state.record.is_none();
        // Without a schedule, the threads are needed only to delete the parts of an earlier one.
        if is_first && record.backup_schedule().is_none() && !self.0.has_directory() {
            return;
        }
        let former = state.record.replace(Arc::new(record.clone()));
        drop(state);
        if is_first {
            self.0.start_threads();
        } else if former.is_some_and(|it| it.backup_schedule() != record.backup_schedule()) {
            self.0.change(|_| {});
        } else {
            self.0.changed.notify_all();
        }
    }

    /// Lets the node delete expired backups until `end`, if it follows this version of the record. A node that is paused or cut off
    /// still reaches the bucket, and its schedule may have ended.
    pub fn renew_lease(&self, epoch: Epoch, end: WallTime) {
        let mut state = self.0.state();
        if state.record.as_ref().is_some_and(|record| record.epoch == epoch) {
            state.lease_end = Some(end);
        }
    }

    /// Says whether the disk has less free space than the node needs. If so, parts whose upload fails are given up.
    pub fn set_disk_nearly_full(&self, is_nearly_full: bool) {
        self.0.state().is_disk_nearly_full = is_nearly_full;
    }

    /// Whether parts wait for their upload.
    pub fn has_pending(&self) -> bool {
        !self.0.state().pending.is_empty()
    }

    /// Adds the state of the backups to the node's status.
    pub fn report(&self, status: &mut NodeStatus) {
        let state = self.0.state();
        let Some(schedule) = state.record.as_ref().and_then(|it| it.backup_schedule()) else {
            return;
        };
        let now = self.0.now();
        let age = state.newest_complete.map(|newest| now.since(newest.unwrap_or(schedule.since)));
        let entries = [
            (BACKUP_INTERVAL_SECONDS, Some(schedule.policy.interval_seconds)),
            (BACKUP_SCHEDULE_AGE_SECONDS, Some(now.since(schedule.since))),
            (BACKUP_NEWEST, state.newest_complete.flatten().map(|time| time.0)),
            (BACKUP_AGE_SECONDS, age),
            (BACKUP_KEY_ID, state.key_id.map(u64::from)),
            (BACKUP_PENDING, Some(state.pending.len() as u64)),
            (BACKUP_UPLOADED_BYTES, Some(self.0.uploaded_bytes.load(Ordering::Relaxed))),
            (BACKUP_FAILURES, Some(state.failures)),
        ];
        let known = entries.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?)));
        status.counters.extend(known);
        status.problems.extend(state.problem().map(|why| format!("backups fail: {why}")));
    }

    /// Completes the answer to an operator's question. `record` is the node's record, if it has one.
    pub fn answer(
        &self,
        question: BackupQuestion,
        record: Option<&ClusterRecord>,
        answer: &mut BackupAnswer,
    ) {
        answer.inspected = match question {
            BackupQuestion::Progress | BackupQuestion::Lineage => None,
            BackupQuestion::Start(number, inspection) => {
                inspections::start(&self.0, number, inspection, record).err().map(Err)
            }
            BackupQuestion::Result(number) => self.0.state().inspections.result(number),
        };
        let state = self.0.state();
        answer.progress = BackupProgress {
            requested: state.requested,
            pending: state.pending.iter().copied().chain(state.making).collect(),
            uploaded_bytes: self.0.uploaded_bytes.load(Ordering::Relaxed),
            problem: state.problem().filter(|_| !state.is_retrying).cloned(),
        };
    }
}

impl State {
    fn has_policy(&self, policy: &BackupPolicy) -> bool {
        let present = self.record.as_ref().and_then(|it| it.backup_schedule());
        present.is_some_and(|it| it.policy == *policy)
    }

    fn problem(&self) -> Option<&String> {
        self.part_problem.as_ref().or(self.bucket_problem.as_ref())
    }
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn now(&self) -> BackupTime {
        BackupTime::of(self.host.now())
    }

    fn has_directory(&self) -> bool {
        Snapshots::new(&self.directory).in_directories(&self.host.data_directories()).exists()
    }

    /// Changes the state, and wakes the threads.
    fn change(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.state();
        change(&mut state);
        state.changes += 1;
        self.changed.notify_all();
    }

    /// Waits until there have been more than `seen` changes, but at most for `limit`. Returns whether there have.
    fn wait(&self, seen: u64, limit: Duration) -> bool {
        let waited = self.changed.wait_timeout_while(self.state(), limit, |it| it.changes == seen);
        !waited.unwrap_or_else(PoisonError::into_inner).1.timed_out()
    }

    /// The threads run until the process ends. That is safe at any moment, like a crash.
    fn start_threads(self: &Arc<Self>) {
        let shared = Arc::clone(self);
        let started = spawn("quoit-backup", move || {
            if let Err(error) = shared.spool.clean() {
                tracing::warn!(target: log_target::BACKUPS, %error, "cannot remove an unfinished part");
            }
            let uploader = Arc::clone(&shared);
            match spawn("quoit-upload", move || threads::upload(&uploader)) {
                Ok(()) => threads::make_parts(&shared),
                Err(why) => shared.state().part_problem = Some(why),
            }
        });
        if let Err(why) = started {
            self.state().part_problem = Some(why);
        }
    }
}

impl Cluster for Shared {
    fn record_when(
        &self,
        is_awaited: &dyn Fn(&ClusterRecord) -> bool,
        limit: Duration,
    ) -> Arc<ClusterRecord> {
        let waits = |state: &mut State| !state.record.as_deref().is_some_and(is_awaited);
        let waited = self.changed.wait_timeout_while(self.state(), limit, waits);
        let record = waited.unwrap_or_else(PoisonError::into_inner).0.record.clone();
        record.expect("the threads start with a record")
    }

    fn change(&self, change: LineageChange) -> Result<(), String> {
        let epoch = self.host.change_lineage(change)?;
        self.record_when(&|record| record.epoch >= epoch, FOLLOWING_MAX);
        Ok(())
    }
}

fn spawn(name: &str, work: impl FnOnce() + Send + 'static) -> Result<(), String> {
    let spawned = thread::Builder::new().name(name.to_owned()).spawn(work);
    spawned.map(drop).map_err(|error| format!("the system gives no thread: {error}"))
}

/// Lets other threads go first. If the system refuses, the rate limit still holds.
fn lower_priority() {
    #[cfg(target_os = "linux")]
    let _ = rustix::process::setpriority_process(Some(rustix::thread::gettid()), NICENESS);
}

/// Limits the rate of transfers.
struct RateLimit {
    bytes_per_second: u64,
    /// When the bytes so far are paid for.
    free_at: Instant,
}

impl RateLimit {
    /// For how long an unused rate can be made up for: about the time in which one part of an object is sent.
    const CREDIT_MAX: Duration = Duration::from_secs(1);

    fn new(bytes_per_second: u64) -> Self {
        Self { bytes_per_second, free_at: Instant::now() }
    }

    fn wait_for(&mut self, bytes: u64) {
        let now = Instant::now();
        let cost = Duration::from_secs_f64(bytes as f64 / self.bytes_per_second.max(1) as f64);
        self.free_at = self.free_at.max(now.checked_sub(Self::CREDIT_MAX).unwrap_or(now)) + cost;
        thread::sleep(self.free_at.saturating_duration_since(now));
    }
}
