//! The store of a process, and the batches of its storage thread.

use std::sync::Arc;

use bytes::Bytes;
use quoit_core::continuity::{CONTINUITY_FILE, ContinuityState};
use quoit_core::event::{StorageAnswer, StorageRequest, Tag};
use quoit_core::record::RecordState;
use quoit_core::{Instant, REFILL_FILE, Recovered, RefillMeter, SCRUB_FILE, ScrubState};
use quoit_ring::ShardId;
use quoit_storage::disk::Disk;
use quoit_storage::layout::StoredKey;
use quoit_storage::small_file::SmallFile;
use quoit_storage::store::{self, CommitError, Expired, Maintainer, Reader, Shedding, Writer};
use quoit_storage::version::Dot;

use crate::slow_reads::SlowRead;
use crate::{DiskCopy, Machine, Store};

/// Pause between two looks for expired values, in milliseconds.
const SHEDDING_PAUSE_MS: u64 = 1_000;

/// The store of a process and the queue of its storage thread.
pub struct Worker {
    /// Changes the store. Use it only while the worker [is idle](Self::is_idle), or it commits a part of a batch.
    pub writer: Writer,
    /// Reads the store.
    pub reader: Reader,
    /// Flushes memtables.
    pub maintainer: Maintainer,
    pub(crate) waiting: Vec<(Tag, StorageRequest, Option<Instant>)>,
    /// The reads that are held up.
    pub(crate) slow_reads: Vec<SlowRead>,
    /// When a weak disk has finished all its reads.
    pub(crate) reads_until_us: u64,
    /// When the last slow document reaches the disk. Later ones come no earlier.
    pub(crate) documents_until_us: Option<u64>,
    /// The batch that is being committed.
    batch: Vec<Stored>,
    /// Whether a batch is scheduled or being committed.
    pub(crate) busy: bool,
    /// Whether maintenance is scheduled.
    pub(crate) maintained: bool,
    /// Whether a sync of the log is scheduled. Used only if commits do not sync.
    pub(crate) syncs_soon: bool,
    /// Whether an fsync has failed: nothing more may be acknowledged.
    pub(crate) poisoned: bool,
    shedding: Shedding,
    /// When the store next looks for expired values.
    shed_at: Instant,
}

/// One request of a batch, after the commit.
#[derive(Debug)]
pub struct Stored {
    /// The tag of the request.
    pub tag: Tag,
    /// What the request was about.
    pub subject: Subject,
    /// The answer for the core.
    pub answer: StorageAnswer,
    /// Whether an fsync had failed before this batch was committed.
    pub follows_failed_sync: bool,
}

/// What is kept of a request until it is answered. The store consumes the request itself.
#[derive(Debug)]
pub enum Subject {
    /// A mutation of this key.
    Mutation(Bytes),
    /// A promise of a replica that counts, for this key and ballot.
    Promise(StoredKey, Dot),
    /// The store distrusts some or all of its data, or is released from promises.
    Distrust,
    /// A document, which has a file of its own. A failed sync of the log does not concern it.
    Document,
    /// Anything else.
    Other,
}

impl Worker {
    /// Opens a store as `quoit serve` does on this machine. Returns the worker, the recovered state for the core, and
    /// descriptions of the damage that was found.
    pub(crate) fn open(
        machine: &Machine,
        Store { disk, tables }: &Store,
        shard: ShardId,
        identity: u64,
    ) -> Result<(Self, Recovered, Vec<String>), String> {
        let disk: Arc<dyn Disk> = Arc::new(disk.clone());
        let load = |name| SmallFile::new(disk.clone(), name).load().map_err(|e| e.to_string());
        let record = RecordState::load::<Box<dyn std::error::Error>>(|name| {
            Ok(load(name)?.map(|it| it.bytes))
        });
        let record = record.map_err(|error| error.to_string())?;
        let continuity = load(CONTINUITY_FILE)?.map(|it| it.bytes);
        let continuity = ContinuityState::read(continuity.as_deref());
        let scrub = load(SCRUB_FILE).ok().flatten().map(|it| it.bytes);
        let refills =
            RefillMeter::read(load(REFILL_FILE).ok().flatten().map(|it| it.bytes).as_deref());
        let (engine, options) = (Arc::new(tables.open()), machine.layout.store.clone());
        let mut opened =
            store::open(disk, engine, options, None, identity).map_err(|error| match error {
                // The source of the error names the file.
                store::OpenError::Log(source) => format!("the log: {source}"),
                other => other.to_string(),
            })?;
        opened.writer.keep_only(shard).map_err(|error| error.to_string())?;
        if machine.layout.notes_runs {
            opened.writer.begin_run(machine.boot).map_err(|error| error.to_string())?;
        }
        let recovered = Recovered {
            record,
            lease: opened.writer.lease(),
            continuity: continuity.map_err(|error| error.to_string())?,
            sequence: opened.report.sequence,
            distrusted: opened.reader.distrust_list(),
            hints: opened.reader.count_hints(),
            fences: opened.writer.fences(),
            refills,
            scrub: ScrubState::read(scrub.as_deref()),
        };
        let worker = Self {
            writer: opened.writer,
            reader: opened.reader,
            maintainer: opened.maintainer,
            waiting: Vec::new(),
            slow_reads: Vec::new(),
            reads_until_us: 0,
            documents_until_us: None,
            batch: Vec::new(),
            busy: false,
            maintained: false,
            syncs_soon: false,
            poisoned: false,
            shedding: Shedding::eager(),
            shed_at: Instant(0),
        };
        Ok((worker, recovered, opened.report.damage))
    }

    pub(crate) fn is_behind(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Whether no batch is under way.
    pub fn is_idle(&self) -> bool {
        !self.busy
    }

    /// Whether the store accepts no more writes, so that the node needs a restart.
    pub fn has_failed(&self) -> bool {
        // Saving a small file can fail too, outside of any commit.
        self.poisoned || self.writer.is_poisoned()
    }

    /// Adds a step of the shedding of expired values to the next batch, if one is due.
    pub(crate) fn shed(&mut self, now: Instant, expired: impl FnOnce() -> Option<Expired>) {
        if self.shed_at <= now
            && !self.writer.continue_shedding(&mut self.shedding, &expired().unwrap_or_default())
        {
            self.shed_at = now.plus_ms(SHEDDING_PAUSE_MS);
        }
    }

    /// Merges the next batch. Returns the answers that need not wait for the sync.
    pub(crate) fn prepare(
        &mut self,
        requests_max: usize,
        now: Instant,
    ) -> Vec<(Tag, StorageAnswer)> {
        let mut prepared = Vec::new();
        self.writer.continue_separating();
        let count = self.waiting.len().min(requests_max);
        for (tag, request, until) in self.waiting.drain(..count) {
            let subject = Subject::of(&request);
            let answer = if until.is_some_and(|until| now > until) {
                request.too_late()
            } else {
                let (at_once, answer) = request.write(&mut self.writer);
                prepared.extend(at_once.map(|answer| (tag, answer)));
                answer
            };
            self.batch.push(Stored { tag, subject, answer, follows_failed_sync: false });
        }
        prepared
    }

    /// Commits the batch and returns it. If the commit fails, each answer becomes a failure.
    pub(crate) fn commit(&mut self) -> Vec<Stored> {
        let mut batch = std::mem::take(&mut self.batch);
        batch.iter_mut().for_each(|it| it.follows_failed_sync = self.poisoned);
        let Err(error) = self.writer.commit() else { return batch };
        self.poisoned |= matches!(error, CommitError::Poisoned(_));
        let reason = error.to_string();
        batch.iter_mut().for_each(|it| it.answer.take_back(it.tag, &reason));
        batch
    }
}

impl DiskCopy {
    /// Opens the stores in this copy, as the node on this machine would.
    ///
    /// # Errors
    /// The reason why a store cannot be opened.
    pub fn open(&self, machine: &Machine) -> Result<Vec<Reader>, String> {
        let open = |(shard, store)| Ok(Worker::open(machine, store, shard, 0)?.0.reader);
        self.count().all().zip(&self.stores).map(open).collect()
    }
}

impl Subject {
    fn of(request: &StorageRequest) -> Self {
        match request {
            StorageRequest::Apply { mutation, .. }
            | StorageRequest::Learn { mutation }
            | StorageRequest::Accept { mutation, .. } => {
                Self::Mutation(mutation.key.bytes().clone())
            }
            StorageRequest::Promise { key, ballot, learns: false, .. } => {
                Self::Promise(key.clone(), *ballot)
            }
            StorageRequest::BeginEra
            | StorageRequest::Distrust { .. }
            | StorageRequest::ForgetPromises { .. } => Self::Distrust,
            StorageRequest::Save { .. } => Self::Document,
            _ => Self::Other,
        }
    }
}
