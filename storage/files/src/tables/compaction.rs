//! Running compactions. [`quoit_storage::compaction`] chooses them.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};
use std::time::Instant;

use lsm_tree::{CompressionType, Table};
use quoit_storage::compaction::{Job, Situation, choose, space_to_finish};
use quoit_storage::engine::EngineError;
use quoit_storage::file_list::{BASE, FileList};

use super::commit::Memtables;
use super::failure::{Failure, caught};
use super::files::Files;
use super::merge::{Inputs, read_through};
use super::output::Written;
use super::{Compression, Tables, excision};
use crate::disk::free_bytes;

/// The disk counts as nearly full if it has room for fewer jobs than this.
const ROOMY_JOBS: u64 = 4;
/// Compactions compress once the files have the size of this many memtables. A smaller store is rewritten often, and gains little.
const COMPRESSED_MEMTABLES: u64 = 16;

/// The compactions of all threads.
#[derive(Default)]
pub(super) struct Compactions {
    state: Mutex<State>,
    /// Shared by running jobs. A flush that has failed takes it alone: on a full disk, a job would use the space that it needs.
    pub(super) disk: RwLock<()>,
    is_stopped: AtomicBool,
    /// Number of jobs that were completed.
    pub(super) completed: AtomicU64,
    pub(super) written_bytes: AtomicU64,
    /// Duration of the jobs that only reclaims have needed.
    pub(super) reclaim_us: AtomicU64,
}

#[derive(Default)]
struct State {
    running: Vec<Job>,
    /// The last job that has met damage.
    damaged: Option<Job>,
    reclaim: Reclaim,
}

/// The state of the last reclaim.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Reclaim {
    /// It is complete, or there was none.
    #[default]
    Done,
    /// The runs up to this age are being merged into the base.
    Running(u64),
    /// A flush or a compaction has failed, so the reclaim was ended.
    GivenUp,
}

impl Tables {
    /// Has the next compactions merge all present files into the base, which leaves out removed entries.
    pub fn begin_reclaim(&self) {
        self.compactions.state().reclaim = Reclaim::Running(self.views.files().list.newest_age());
    }

    /// How far the last [`Tables::begin_reclaim`] has come.
    pub fn reclaim(&self) -> Reclaim {
        self.compactions.state().follow_reclaim(&self.views.files().list)
    }

    /// Ends the running compactions, and begins no other. For a node that stops.
    pub fn stop_compactions(&self) {
        self.compactions.is_stopped.store(true, Ordering::Relaxed);
    }

    /// Runs the next job, if one is due beside those of other threads.
    pub(super) fn compact_once(&self) -> Result<(), EngineError> {
        let _disk = self.compactions.disk.read().unwrap_or_else(PoisonError::into_inner);
        let Some((job, bytes_max, files)) = self.begin_job() else { return Ok(()) };
        // A job keeps only its inputs, so that other jobs can delete theirs meanwhile.
        let inputs = files.inputs_of(&job);
        let compression = self.compression_for(&files);
        drop(files);
        let began = Instant::now();
        let done = self.merge(&job, &inputs, (compression, bytes_max));
        if job.is_reclaim {
            let took_us = u64::try_from(began.elapsed().as_micros()).unwrap_or(u64::MAX);
            self.compactions.reclaim_us.fetch_add(took_us, Ordering::Relaxed);
        }
        self.compactions.state().running.retain(|other| *other != job);
        let Some(failure) = done.err().filter(|_| !self.compactions.is_stopped()) else {
            return Ok(());
        };
        self.compactions.give_up_reclaim();
        // A full disk must not be taken for damage, so look whether the inputs can be read. A reclaim is no reason to give
        // damaged blocks up.
        let tables = inputs.iter().flatten().map(|(table, _)| table);
        if job.is_reclaim || !failure.may_be_damage() || !excision::has_damage(tables) {
            return Err(failure.of_write());
        }
        self.compactions.state().damaged = Some(job);
        Err(failure.of_read())
    }

    /// The inputs of the last job that has met damage.
    pub(super) fn damaged_inputs(&self) -> Vec<Table> {
        let job = self.compactions.state().damaged.clone();
        let inputs = job.map(|job| self.views.files().inputs_of(&job)).unwrap_or_default();
        inputs.into_iter().flatten().map(|(table, _)| table).collect()
    }

    /// Chooses a job. Also returns the size of the output after which it ends, and the files that it was chosen from.
    fn begin_job(&self) -> Option<(Job, u64, Arc<Files>)> {
        // The files are read under the lock. So a job that is not running any more is in their list, or has failed.
        let mut state = self.compactions.state();
        let files = self.views.files();
        let reclaimed_age = match state.follow_reclaim(&files.list) {
            Reclaim::Running(age) => age,
            Reclaim::Done | Reclaim::GivenUp => BASE,
        };
        if self.compactions.is_stopped() || (files.backlog.bytes == 0 && reclaimed_age == BASE) {
            return None;
        }
        let mut limits = self.options.limits();
        let reserved: u64 = state.running.iter().map(|job| job.bytes).sum();
        let free = self.free_bytes().saturating_sub(reserved);
        let is_short_of_space = free < ROOMY_JOBS * limits.job_bytes;
        // The first job always tries, because its result may be much smaller than its input.
        if is_short_of_space && !state.running.is_empty() {
            return None;
        }
        limits.job_bytes = limits.job_bytes.min(free / 2).max(self.options.file_bytes);
        let running = &state.running;
        let job =
            choose(&files.list, &Situation { limits, running, reclaimed_age, is_short_of_space })?;
        state.running.push(job.clone());
        Some((job, limits.job_bytes, files))
    }

    fn free_bytes(&self) -> u64 {
        File::open(&self.paths.directory).ok().and_then(|it| free_bytes(&it)).unwrap_or(u64::MAX)
    }

    /// Fails if the result of a job would keep the space that flushes need, or that the rest of its inputs needs.
    fn check_space(&self, job: &Job, written: &Written) -> io::Result<()> {
        let free = self.free_bytes();
        if free >= ROOMY_JOBS * self.options.limits().job_bytes {
            return Ok(());
        }
        let merged = (&written.range, job.ages.clone());
        let rest = space_to_finish(&self.views.files().list, merged, written.bytes());
        // Whole inputs leave nothing behind. Their result may be a little larger than they were.
        let needed = rest.filter(|rest| *rest > 0).map_or(0, |it| it + self.options.flush_bytes());
        if free >= needed {
            return Ok(());
        }
        let needed_mib = (needed + written.bytes()).div_ceil(1 << 20);
        Err(io::Error::new(ErrorKind::StorageFull, format!("about {needed_mib} MiB must be free")))
    }

    fn compression_for(&self, files: &Files) -> CompressionType {
        let is_large = files.size.disk_bytes >= COMPRESSED_MEMTABLES * self.options.memtable_bytes;
        match self.options.compression {
            Compression::Lz4 if is_large => CompressionType::Lz4,
            Compression::Lz4 | Compression::None => CompressionType::None,
        }
    }

    fn merge(
        &self,
        job: &Job,
        inputs: &Inputs,
        output: (CompressionType, u64),
    ) -> Result<(), Failure> {
        self.end_doubt()?;
        let written = caught(|| {
            let entries = read_through(inputs)
                .map(|entry| match self.compactions.is_stopped() {
                    true => Err(io::Error::other("the node is stopping").into()),
                    false => entry,
                })
                .filter(|entry| {
                    !(job.drops_removals() && entry.as_ref().is_ok_and(|it| it.key.is_tombstone()))
                });
            self.write_files(entries, job.range.clone(), output)
        })?;
        self.check_space(job, &written)?;
        let bytes = written.bytes();
        self.commit(written.files, Memtables::Stay, |list| {
            list.add_merge(&written.range, job.ages.clone(), written.pieces);
        })?;
        self.compactions.completed.fetch_add(1, Ordering::Relaxed);
        self.compactions.written_bytes.fetch_add(bytes, Ordering::Relaxed);
        Ok(())
    }
}

impl Compactions {
    /// Ends a reclaim after a failure. On a full disk, its attempts would take the space that flushes need.
    pub(super) fn give_up_reclaim(&self) {
        let mut state = self.state();
        if let Reclaim::Running(_) = state.reclaim {
            state.reclaim = Reclaim::GivenUp;
        }
    }

    fn is_stopped(&self) -> bool {
        self.is_stopped.load(Ordering::Relaxed)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// Notes the end of the reclaim if the list has none of its runs any more. Returns its state.
    fn follow_reclaim(&mut self, list: &FileList) -> Reclaim {
        if let Reclaim::Running(age) = self.reclaim
            && !list.runs().iter().any(|run| (BASE + 1..=age).contains(&run.age))
        {
            self.reclaim = Reclaim::Done;
        }
        self.reclaim
    }
}
