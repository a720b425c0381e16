//! The storage thread of a node, as `node/server/src/storage_worker.rs` runs it. Reads are answered at any
//! time. All other requests are handled in order and in batches: each batch is merged, written to
//! the log, and synced once, while the next one is collected.

use std::sync::Arc;

use quoit_core::continuity::{CONTINUITY_FILE, ContinuityState};
use quoit_core::event::{CoreTask, StorageAnswer, StorageRequest, Tag};
use quoit_core::record::{RECORD_FILE, RecordState, VOTE_FILE};
use quoit_core::{Event as CoreEvent, Instant, Recovered, SCRUB_FILE, ScrubState};
use quoit_ring::{NodeId, VnodeCount, VnodeIndex};
use quoit_storage::codec;
use quoit_storage::disk::Disk;
use quoit_storage::layout::StoredKey;
use quoit_storage::small_file::SmallFile;
use quoit_storage::store::{
    self, BootId, CommitError, Durability, Maintainer, MutationOutcome, Reader, StoreOptions,
    Writer,
};
use quoit_storage::twin::disk::TwinDisk;
use quoit_storage::twin::engine::TwinTables;
use quoit_storage::version::Dot;

use super::floors::set_of;
use super::slow_reads::SlowRead;
use super::{Task, World};
use crate::plan::Schedule;

/// Age after which a store may give up a damaged value that no other replica has. By then all
/// operations and rebuilds that could still bring the value have ended.
pub(super) const FORGET_AFTER_MS: u64 = 20_000;

/// Time between two runs of maintenance.
const MAINTENANCE_US: u64 = 50_000;
/// Interval at which a commit finds out whether its disk still hangs.
const HANG_US: u64 = 100_000;
/// Pause after a failed flush.
const FAILURE_PAUSE_US: u64 = 1_000_000;

/// What the checkers need to know of a request when it is answered.
enum Subject {
    /// A mutation of this key.
    Mutation(bytes::Bytes),
    /// A promise of a replica that counts.
    Promise(StoredKey, Dot),
    /// The store distrusts some or all of its data, or is released from promises.
    Distrust,
    /// A document, which has a file of its own. A failed sync of the log does not concern it.
    Document,
    Other,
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

/// The store of a process and the queue of its storage thread.
pub(crate) struct Worker {
    pub(crate) writer: Writer,
    pub(crate) reader: Reader,
    pub(crate) maintainer: Maintainer,
    waiting: Vec<(Tag, StorageRequest, Option<Instant>)>,
    /// The reads that are held up.
    pub(super) slow_reads: Vec<SlowRead>,
    /// The answers for the batch that is being committed.
    batch: Vec<(Tag, StorageAnswer, Subject)>,
    /// Whether a batch is scheduled or being committed.
    busy: bool,
    /// Whether maintenance is scheduled.
    maintained: bool,
    /// Whether a sync of the log is scheduled. Used only if commits do not sync.
    syncs_soon: bool,
    /// Whether an fsync has failed: nothing more may be acknowledged.
    pub(crate) poisoned: bool,
}

impl Worker {
    /// Opens the store as `quoit serve` does. Returns the worker, the recovered state for the core,
    /// and descriptions of the damage that was found.
    pub(crate) fn open(
        (disk, tables): (&TwinDisk, &TwinTables),
        (node, boot): (NodeId, BootId),
        schedule: &Schedule,
        identity: u64,
    ) -> Result<(Self, Recovered, Vec<String>), String> {
        let disk: Arc<dyn Disk> = Arc::new(disk.clone());
        let load = |name| SmallFile::new(disk.clone(), name).load().map_err(|e| e.to_string());
        let (record, vote) = (load(RECORD_FILE)?, load(VOTE_FILE)?);
        let (record, vote) = (record.map(|it| it.bytes), vote.map(|it| it.bytes));
        let record = RecordState::read(record.as_deref(), vote.as_deref());
        let record = record.map_err(|error| error.to_string())?;
        let continuity = load(CONTINUITY_FILE)?.map(|it| it.bytes);
        let continuity = ContinuityState::read(continuity.as_deref());
        let scrub = load(SCRUB_FILE).ok().flatten().map(|it| it.bytes);
        let rarities = &schedule.rarities;
        let options = StoreOptions {
            vnodes: VnodeCount::new(schedule.vnodes).map_err(|error| error.to_string())?,
            segment_bytes: rarities.segment_bytes,
            memory_bytes_max: rarities.memory_bytes_max,
            // Low enough that some sibling sets must be read from the tables.
            heads_bytes_max: rarities.memory_bytes_max / 4,
            siblings_max: usize::from(rarities.siblings_max),
            forget_after_ms: FORGET_AFTER_MS,
            durability: match schedule.periodic_ms {
                0 => Durability::Group,
                _ => Durability::Periodic,
            },
            ..StoreOptions::default()
        };
        let engine = Arc::new(tables.open());
        let mut opened =
            store::open(disk, engine, options, None, identity).map_err(|error| match error {
                // The source of the error names the file.
                store::OpenError::Log(source) => format!("the log: {source}"),
                other => other.to_string(),
            })?;
        let lost_power = schedule.periodic_ms > 0
            && record
                .begin_run(node, &mut opened.writer, boot)
                .map_err(|error| error.to_string())?;
        let recovered = Recovered {
            record,
            lease: opened.writer.lease(),
            continuity: continuity.map_err(|error| error.to_string())?,
            sequence: opened.report.sequence,
            distrusted: opened.reader.distrusted(),
            lost_power,
            hints: opened.reader.count_hints(),
            scrub: ScrubState::read(scrub.as_deref()),
        };
        let worker = Self {
            writer: opened.writer,
            reader: opened.reader,
            maintainer: opened.maintainer,
            waiting: Vec::new(),
            slow_reads: Vec::new(),
            batch: Vec::new(),
            busy: false,
            maintained: false,
            syncs_soon: false,
            poisoned: false,
        };
        Ok((worker, recovered, opened.report.damage))
    }

    pub(crate) fn is_behind(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Whether no batch is under way.
    pub(super) fn is_idle(&self) -> bool {
        !self.busy
    }

    fn read(&self, request: StorageRequest) -> StorageAnswer {
        request.read(&self.reader)
    }

    /// Merges the next batch. Returns the answers that need not wait for the sync.
    fn prepare(&mut self, requests_max: usize, now: Instant) -> Vec<(Tag, StorageAnswer)> {
        let mut prepared = Vec::new();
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
            self.batch.push((tag, answer, subject));
        }
        prepared
    }

    /// Commits the batch and returns its answers. If the commit fails, each answer becomes a
    /// failure.
    fn commit(&mut self) -> Vec<(Tag, StorageAnswer, Subject)> {
        let mut answers = std::mem::take(&mut self.batch);
        let Err(error) = self.writer.commit() else { return answers };
        self.poisoned |= matches!(error, CommitError::Poisoned(_));
        let reason = error.to_string();
        answers.iter_mut().for_each(|(tag, answer, _)| answer.take_back(*tag, &reason));
        answers
    }
}

impl World {
    /// Gives a request of the core to its storage thread.
    pub(super) fn ask_storage(
        &mut self,
        node: usize,
        tag: Tag,
        request: StorageRequest,
        until: Option<Instant>,
    ) {
        if Self::may_be_slow(&request) && self.holds_read(node) {
            return self.begin_slow_read(node, tag, request);
        }
        let read_us = self.machines[node].plan.read_us;
        let process = self.machines[node].process.as_mut().expect("the process runs");
        let life = process.life;
        if !request.is_read() {
            self.observe_request(node, life, &request);
            let process = self.machines[node].process.as_mut().expect("the process runs");
            process.worker.waiting.push((tag, request, until));
            if !std::mem::replace(&mut process.worker.busy, true) {
                self.schedule_task(5, node, Task::Work);
            }
        } else if read_us == 0 {
            let answer = process.worker.read(request);
            self.immediate.push_back((node, CoreEvent::Storage { tag, answer }));
        } else {
            let delay_us = read_us / 2 + self.disks[node].below(read_us);
            let task = Task::Read(Box::new((tag, request, until)));
            self.schedule_task(delay_us, node, task);
        }
    }

    /// Shows a request to the checkers before the storage thread changes the store.
    fn observe_request(&mut self, node: usize, life: u64, request: &StorageRequest) {
        match request {
            StorageRequest::Apply { mutation, .. }
            | StorageRequest::Learn { mutation }
            | StorageRequest::Accept { mutation, .. } => {
                let vnode = self.genesis.vnodes.vnode_of(mutation.key.token());
                self.checks.dots.on_apply(node, life, Some(vnode), mutation);
            }
            StorageRequest::BeginEra if self.schedule.membership.is_planned() => {
                let vnodes: Vec<VnodeIndex> = self.genesis.vnodes.all().collect();
                self.on_distrusted(node, &vnodes);
            }
            StorageRequest::Distrust { vnodes } => {
                self.checks.dots.on_distrusted(life, vnodes);
                self.on_distrusted(node, vnodes);
                self.on_vnodes_distrusted(node, vnodes);
            }
            StorageRequest::Forget { keys } => self.check_forgotten(node, keys),
            StorageRequest::FallbackWrite { write, .. } => {
                self.checks.dots.on_apply(node, life, None, &write.mutation);
                let verdict = &mut self.checks.bounds.verdict;
                self.checks.actors.on_stand_in(node, life, write, verdict);
            }
            StorageRequest::ChangeHints(changes) => {
                self.checks.actors.on_hints_changed(life, changes);
                self.check_hints(node, changes);
            }
            StorageRequest::Save { name: RECORD_FILE, bytes } => self.note_adopting(node, bytes),
            _ => {}
        }
    }

    /// Answers a read after the disk's latency.
    pub(super) fn on_read(
        &mut self,
        node: usize,
        tag: Tag,
        request: StorageRequest,
        until: Option<Instant>,
    ) {
        let now = self.machines[node].now(self.time_us).instant;
        let process = self.machines[node].process.as_ref().expect("the process runs");
        let answer = match until {
            Some(until) if now > until => request.too_late(),
            Some(_) | None => process.worker.read(request),
        };
        self.handle(node, CoreEvent::Storage { tag, answer });
    }

    /// Begins the next batch.
    pub(super) fn work(&mut self, node: usize) {
        let requests_max = self.schedule.rarities.batch_requests_max as usize;
        let sync_us = self.machines[node].plan.sync_us;
        let sync_us = sync_us / 2 + self.disks[node].below(sync_us);
        let sync_us = sync_us + self.machines[node].more_sync_us;
        let now = self.machines[node].now(self.time_us).instant;
        let process = self.machines[node].process.as_mut().expect("the process runs");
        let prepared = process.worker.prepare(requests_max, now);
        self.schedule_task(sync_us, node, Task::Commit);
        for (tag, answer) in prepared {
            self.handle(node, CoreEvent::Storage { tag, answer });
        }
    }

    /// Finishes the sync of a batch. The next batch begins before the core learns of this one, as
    /// in the real thread.
    pub(super) fn commit(&mut self, node: usize) {
        if self.machines[node].hangs > 0 {
            return self.schedule_task(HANG_US, node, Task::Commit);
        }
        let machine = &mut self.machines[node];
        let process = machine.process.as_mut().expect("the process runs");
        let life = process.life;
        let was_poisoned = process.worker.poisoned;
        let answers = process.worker.commit();
        if machine.tears && machine.disk.has_crashed() {
            return self.tear(node);
        }
        let process = machine.process.as_mut().expect("the process runs");
        let more = !process.worker.waiting.is_empty();
        process.worker.busy = more;
        let syncs = self.schedule.periodic_ms > 0
            && !std::mem::replace(&mut process.worker.syncs_soon, true);
        if more {
            self.schedule_task(0, node, Task::Work);
        }
        if syncs {
            self.schedule_task(self.schedule.periodic_ms * 1_000, node, Task::Sync);
        }
        self.maintain_later(node, 1_000 + self.disks[node].clone().below(MAINTENANCE_US));
        self.check_promises(node, &answers);
        if answers
            .iter()
            .any(|(tag, ..)| matches!(tag, Tag::Settling(_) | Tag::Core(CoreTask::Trust { .. })))
        {
            self.end_slow_reads(node, u64::MAX);
        }
        for (tag, answer, subject) in answers {
            self.checks.actors.on_answer(life, &answer);
            match &answer {
                StorageAnswer::Applied(MutationOutcome::Merged(set)) => {
                    self.checks.fsyncs.on_acknowledged(node, was_poisoned);
                    if let Subject::Mutation(key) = subject {
                        self.machines[node].durable.insert(key, set.clone());
                    }
                }
                StorageAnswer::Saved(_) if matches!(subject, Subject::Document) => {}
                StorageAnswer::Saved(Ok(())) | StorageAnswer::AppliedMany(_) => {
                    self.checks.fsyncs.on_acknowledged(node, was_poisoned);
                    match tag {
                        Tag::Settling(_) => self.check_floors(node),
                        Tag::Core(CoreTask::Trust { vnode }) => {
                            self.on_trusted(node, vnode);
                            self.note_trust_after_power_failure(node);
                            self.check_trusted(node, vnode);
                            self.on_vnode_trusted(node, vnode);
                        }
                        _ => {}
                    }
                }
                _ => {}
            }
            self.handle(node, CoreEvent::Storage { tag, answer });
        }
        let machine = &mut self.machines[node];
        if machine.has_lost_unsynced {
            machine.has_lost_unsynced =
                machine.process.as_ref().is_none_or(|it| it.core.recovering().1 > 0);
        }
    }

    /// Shows the checker of promises a batch that has just been committed.
    fn check_promises(&mut self, node: usize, answers: &[(Tag, StorageAnswer, Subject)]) {
        let (machine, promises) = (&self.machines[node], &mut self.checks.promises);
        let worker = &machine.process.as_ref().expect("the process runs").worker;
        let held = |key: &StoredKey| set_of(&worker.reader.read(key))?.ballot();
        let is_distrusted = answers.iter().any(|(.., it)| matches!(it, Subject::Distrust));
        if is_distrusted || machine.is_damaged {
            return promises.on_distrusted(node);
        }
        // A promise of this batch may follow a state of this batch, so only earlier promises count here.
        promises.on_committed(node, held);
        for (_, answer, subject) in answers {
            if let (StorageAnswer::Promised(Ok(promised)), Subject::Promise(key, ballot)) =
                (answer, subject)
            {
                let state = codec::decode(&promised.set).ok();
                let ballots = (*ballot, state.and_then(|state| state.ballot()));
                promises.on_promised(node, key.clone(), ballots, worker.writer.lease());
            }
        }
    }

    /// Syncs the log, if commits do not.
    pub(super) fn sync(&mut self, node: usize) {
        let process = self.machines[node].process.as_mut().expect("the process runs");
        process.worker.syncs_soon = false;
        process.worker.poisoned |= process.worker.writer.sync().is_err();
    }

    fn maintain_later(&mut self, node: usize, delay_us: u64) {
        let process = self.machines[node].process.as_mut().expect("the process runs");
        if process.worker.maintainer.has_work()
            && !std::mem::replace(&mut process.worker.maintained, true)
        {
            self.schedule_task(delay_us, node, Task::Maintain);
        }
    }

    pub(super) fn maintain(&mut self, node: usize) {
        let process = self.machines[node].process.as_mut().expect("the process runs");
        process.worker.maintained = false;
        // A flush fails on a full disk, and is tried again later.
        let failed = process.worker.maintainer.flush().is_err();
        if self.machines[node].tears && self.machines[node].disk.has_crashed() {
            return self.tear(node);
        }
        self.maintain_later(node, if failed { FAILURE_PAUSE_US } else { MAINTENANCE_US });
    }

    /// Closes the memtable, so that it is flushed.
    pub(super) fn rotate(&mut self, node: usize) {
        if let Some(process) = &mut self.machines[node].process {
            process.worker.writer.rotate();
            self.maintain_later(node, 100);
        }
    }
}
