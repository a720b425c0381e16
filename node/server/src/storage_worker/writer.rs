//! The writer: the one thread that changes the store. It executes requests in order, and commits many of them
//! with one log write and one fsync.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use quoit_core::Spent;
use quoit_storage::engine::{Pressure, Sequence};
use quoit_storage::store::{CommitError, Durability, Expired, Shedding, Writer};
use quoit_storage_files::tables::Tables;
use tokio::sync::mpsc::UnboundedSender;

use super::polling::Polling;
use super::requests::{
    Answered, Answers, Request, Requests, is_for_client, is_mutation, mutation_of,
    single_write_sent_at, us_between,
};
use super::throttle::{Throttle, pace};
use crate::clock::Clock;
use crate::log_target;
use crate::metrics::Metrics;

/// Maximum number of requests in one commit. It bounds how long the first of them has to wait.
const BATCH_REQUESTS_MAX: usize = 4_096;
/// Number of bytes of values from which on a commit takes no more requests.
const BATCH_BYTES_MAX: usize = 16 << 20;
/// Minimum interval between two log lines about failed commits. A full disk fails thousands of commits a
/// second.
const FAILURE_LOG_INTERVAL: Duration = Duration::from_secs(1);
/// How long after its request a mutation may wait for flushes and compactions to catch up; then it is
/// refused.
const TABLES_PATIENCE_MS: u64 = 1_000;
/// How often the writer looks whether a table has become large, and after a failed commit how often it counts one.
const SEPARATION_INTERVAL: Duration = Duration::from_millis(100);
/// The pause after a step of background work while requests come, as a multiple of its duration.
const STEP_PAUSE_FACTOR: u32 = 9;
/// How often the writer looks whether much has expired.
const SHEDDING_INTERVAL: Duration = Duration::from_secs(3);
/// Size of a table below which its expired values wait for the garbage collection.
const SHEDDING_TABLE_BYTES_MIN: u64 = 1 << 20;

/// What the writer's thread receives.
pub(super) enum Work {
    /// Requests to execute and commit, and the number of bytes of their values.
    Requests(Requests, usize),
    /// A command for the time between two commits.
    Command(WriterCommand),
}

/// A command that the writer executes between two commits.
pub(super) enum WriterCommand {
    /// Close the tables' memory, which then contains everything that was committed.
    CloseMemory(SequenceSender),
    /// Close the memory for a snapshot. The thread that flushes calls the function, as [`Writer::begin_exact_freeze`] says.
    Freeze(Box<dyn FnOnce(Result<Bytes, String>) + Send>, SequenceSender),
    /// Distrust the virtual nodes with these key ranges, and close the memory. The ranges are about to be
    /// removed.
    DistrustAndClose(KeyRanges, SequenceSender),
    /// The contents of these key ranges were removed: compute the digests anew and inform the core.
    ReportLoss(KeyRanges),
    /// The bytes of these values may be dropped from now on.
    Shed(Expired),
}

/// Tells the caller of a command which log record is the last one in the closed memory.
pub(super) type SequenceSender = SyncSender<Result<Sequence, CommitError>>;
/// Ranges of keys in the tables.
pub(super) type KeyRanges = Vec<Range<Bytes>>;

impl WriterCommand {
    fn execute(self, writer: &mut Writer, expired: &mut Expired) {
        let close = |writer: &mut Writer, closed: SequenceSender| {
            // Fails only if the caller is gone, and then nobody needs the answer.
            let _ = closed.send(writer.begin_freeze());
        };
        match self {
            Self::CloseMemory(closed) => close(writer, closed),
            Self::Freeze(on_flushed, closed) => {
                let _ = closed.send(writer.begin_exact_freeze(on_flushed));
            }
            Self::DistrustAndClose(lost, closed) => {
                writer.distrust_ranges(&lost);
                close(writer, closed);
            }
            Self::Shed(latest) => {
                *expired = latest;
                let held = writer.digests().tables();
                expired.tables.retain(|(id, _)| {
                    held.get(id).is_some_and(|it| it.bytes >= SHEDDING_TABLE_BYTES_MIN)
                        || expired.full.contains(id)
                });
            }
            Self::ReportLoss(lost) => writer.report_loss(&lost),
        }
    }
}

/// The writer's thread.
pub(super) struct WriterThread {
    pub(super) writer: Writer,
    pub(super) incoming: Receiver<Work>,
    /// Commands to execute after the present commit.
    pub(super) commands: Vec<WriterCommand>,
    pub(super) answers: UnboundedSender<Answers>,
    pub(super) durability: Durability,
    pub(super) periodic_interval: Duration,
    pub(super) metrics: Arc<Metrics>,
    /// When a failed commit was last logged.
    pub(super) failure_logged: Option<Instant>,
    /// The error after which the store accepts no more writes.
    pub(super) failure: Arc<OnceLock<String>>,
    pub(super) waiting_bytes: Arc<AtomicUsize>,
    pub(super) clock: Clock,
    pub(super) throttle: Throttle,
    pub(super) tables: Arc<Tables>,
    pub(super) polling: Arc<Polling>,
    pub(super) stopping: Arc<AtomicBool>,
}

impl WriterThread {
    /// Runs until the last sender of the channel is dropped.
    pub(super) fn run(mut self) {
        let mut interval_ends_at = Instant::now() + self.periodic_interval;
        let mut separate_at = Instant::now();
        let mut shed_at = Instant::now();
        let mut shedding = Shedding::default();
        let mut expired = Expired::default();
        loop {
            let until = self.clock.instant_of(interval_ends_at);
            let wakes_at = until.min(self.clock.instant_of(separate_at.min(shed_at)));
            let (batch, bytes) = match self.polling.receive(&self.incoming, wakes_at) {
                Ok(work) => self.gather(work),
                Err(RecvTimeoutError::Timeout) => {
                    // Otherwise a full disk would get back the log's space only with the next write.
                    self.writer.free_log_space();
                    (Vec::new(), 0)
                }
                Err(RecvTimeoutError::Disconnected) => break,
            };
            if self.clock.instant() >= self.clock.instant_of(separate_at) {
                separate_at =
                    self.take_step(&batch, SEPARATION_INTERVAL, Writer::continue_separating);
            }
            if self.clock.instant() >= self.clock.instant_of(shed_at) {
                let step = |writer: &mut Writer| writer.continue_shedding(&mut shedding, &expired);
                shed_at = self.take_step(&batch, SHEDDING_INTERVAL, step);
            }
            if !batch.is_empty() || self.writer.has_prepared() {
                self.commit_batch(batch, bytes);
            }
            // After the commit, so that a snapshot includes everything that was submitted before it.
            for command in std::mem::take(&mut self.commands) {
                command.execute(&mut self.writer, &mut expired);
            }
            if self.clock.instant() >= until {
                interval_ends_at = Instant::now() + self.periodic_interval;
                if self.durability == Durability::Periodic {
                    self.sync_periodically();
                }
            }
        }
        if let Err(error) = self.writer.end_run() {
            tracing::error!(
                target: log_target::STORAGE_WORKER_WRITER,
                %error, "the last writes may not be durable"
            );
        }
    }

    /// Adds a step of background work to the next commit. `step` returns whether work is left. Returns when to call again.
    fn take_step(
        &mut self,
        batch: &Requests,
        interval: Duration,
        step: impl FnOnce(&mut Writer) -> bool,
    ) -> Instant {
        let began = Instant::now();
        let pause = match step(&mut self.writer)
            && self.failure_logged.is_none_or(|at| at.elapsed() > FAILURE_LOG_INTERVAL)
        {
            true if !batch.is_empty() => began.elapsed() * STEP_PAUSE_FACTOR,
            true => began.elapsed(),
            false => interval,
        };
        Instant::now() + pause
    }

    /// Adds the requests that are already waiting, up to the limits of a commit. Also returns the number of bytes of
    /// all values.
    fn gather(&mut self, first: Work) -> (Requests, usize) {
        let (mut batch, mut bytes) = self.requests_in(first);
        while batch.len() < BATCH_REQUESTS_MAX
            && bytes < BATCH_BYTES_MAX
            && let Ok(more) = self.incoming.try_recv()
        {
            let (more, more_bytes) = self.requests_in(more);
            bytes += more_bytes;
            batch.extend(more);
        }
        (batch, bytes)
    }

    /// The requests in `work`, and the number of bytes of their values. A command is kept until the present commit is
    /// complete.
    fn requests_in(&mut self, work: Work) -> (Requests, usize) {
        match work {
            Work::Requests(batch, bytes) => (batch, bytes),
            Work::Command(command) => {
                self.commands.push(command);
                (Vec::new(), 0)
            }
        }
    }

    /// Slows down or waits if the tables are behind. Only mutations are refused when the tables are behind,
    /// so a batch without mutations does not wait.
    fn wait_for_tables(&mut self, batch: &Requests, bytes: usize) {
        let mutations = batch.iter().filter(|request| is_mutation(&request.request));
        let Some(oldest) = mutations.map(|request| request.sent_at).min() else { return };
        if self.durability == Durability::Periodic && self.writer.pressure() == Pressure::Halt {
            // This thread also does the periodic syncs. Do one now, so that acknowledged writes do not stay
            // unsynced while it waits.
            self.sync_periodically();
        }
        let until = oldest.plus_ms(TABLES_PATIENCE_MS);
        let may_wait = || !self.stopping.load(Ordering::Relaxed) && self.clock.instant() < until;
        pace(bytes, self.tables.lag(), || self.writer.pressure() == Pressure::Slow && may_wait());
        self.throttle.wait(|| self.writer.pressure(), may_wait);
    }

    fn sync_periodically(&mut self) {
        if let Err(error) = self.writer.sync() {
            tracing::error!(
                target: log_target::STORAGE_WORKER_WRITER,
                %error, "the commit log cannot be synced"
            );
        }
    }

    /// Executes a batch of requests, with `bytes` bytes of values, and commits their changes. The order matters:
    ///
    /// 1. All requests are merged in memory, by `StorageRequest::write` of the core, which calls
    ///    [`Writer::prepare`]. None of them is visible to readers yet.
    /// 2. The merged sets are sent to the core at once, so that coordinators can send them to the other
    ///    replicas during the fsync. That acknowledges nothing.
    /// 3. The batch is committed: written to the log, synced if the durability says so, and then inserted
    ///    into the tables.
    /// 4. Only then the final answers are sent. If the commit has failed, they say so, and nothing counts as
    ///    written.
    fn commit_batch(&mut self, batch: Requests, bytes: usize) {
        self.wait_for_tables(&batch, bytes);
        let count = batch.len();
        let mut prepared = Vec::new();
        let mut final_answers = Vec::with_capacity(count);
        let began_at = self.clock.instant();
        let single_sent_at = single_write_sent_at(&batch);
        self.writer.prefetch(&batch.iter().filter_map(mutation_of).collect::<Vec<_>>());
        for Request { tag, request, until, sent_at } in batch {
            let waited_us = us_between(sent_at, began_at);
            let spent = |merged_us| Some(Spent::Write { waited_us, merged_us, committed_us: 0 });
            if until.is_some_and(|until| began_at > until) {
                final_answers.push(Answered { tag, answer: request.too_late(), spent: spent(0) });
                continue;
            }
            // Background work pays for its own time. A client waits for the whole batch.
            let own_began = (!is_for_client(tag)).then(Instant::now);
            let (preliminary, answer) = request.write(&mut self.writer);
            let spent = spent(own_began.map_or(0, |began| began.elapsed().as_micros() as u64));
            prepared.extend(preliminary.map(|answer| Answered { tag, answer, spent: None }));
            final_answers.push(Answered { tag, answer, spent });
        }
        let merged_at = self.clock.instant();
        if !prepared.is_empty() {
            let _ = self.answers.send(prepared);
        }
        let began = Instant::now();
        // A batch of promises writes nothing, and would make the disk look fast.
        let writes = self.writer.has_prepared();
        let committed = self.writer.commit();
        self.metrics.commit(count, writes.then(|| began.elapsed()));
        if let Err(error) = committed {
            let was_logged_lately =
                self.failure_logged.is_some_and(|at| at.elapsed() < FAILURE_LOG_INTERVAL);
            if !was_logged_lately {
                self.failure_logged = Some(Instant::now());
                tracing::error!(
                    target: log_target::STORAGE_WORKER_WRITER,
                    %error, "cannot commit a batch of writes"
                );
            }
            if let CommitError::Poisoned(cause) = &error {
                self.failure.get_or_init(|| cause.clone());
            }
            let reason = error.to_string();
            for answered in &mut final_answers {
                answered.answer.take_back(answered.tag, &reason);
            }
        }
        let merged = us_between(began_at, merged_at);
        let committed_at = self.clock.instant();
        let committed = us_between(merged_at, committed_at);
        for answered in final_answers.iter_mut().filter(|answered| is_for_client(answered.tag)) {
            if let Some(Spent::Write { merged_us, committed_us, .. }) = &mut answered.spent {
                (*merged_us, *committed_us) = (merged, committed);
            }
        }
        // Subtracted only here, so that the limit also covers the batch that is being synced.
        self.waiting_bytes.fetch_sub(bytes, Ordering::Relaxed);
        let _ = self.answers.send(final_answers);
        // After the answers, so that the event loop polls until it has them.
        self.polling.on_commit(single_sent_at, committed_at);
    }
}
