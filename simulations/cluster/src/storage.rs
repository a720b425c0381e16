//! The storage thread of a node, as `node/server/src/storage_worker.rs` runs it. Reads are answered at any time. All
//! other requests are handled in order and in batches: each batch is merged, written to the log, and synced once, while
//! the next one is collected.

use quoit_core::event::{CoreTask, StorageRequest, Tag};
use quoit_core::{Event as CoreEvent, Instant};
use quoit_storage::engine::Pressure;

use crate::events::Task;
use crate::slow_reads::may_be_slow;
use crate::{At, SimulatedCluster, Stored, Watcher};

/// Time until an idle storage thread takes a request.
const WAKE_US: u64 = 5;
/// Time between two runs of maintenance.
const MAINTENANCE_US: u64 = 50_000;
/// Interval at which a commit finds out whether its disk still hangs.
const HANG_US: u64 = 100_000;
/// Maximum number of requests in a batch of a weak disk. Like a real batch, it is a small part of what the disk writes in a second.
const WEAK_BATCH_MAX: usize = 8;
/// Pause after a failed flush.
const FAILURE_PAUSE_US: u64 = 1_000_000;

impl SimulatedCluster {
    /// Gives a request of the core to its storage thread.
    pub(crate) fn ask_storage(
        &mut self,
        at: At,
        tag: Tag,
        request: StorageRequest,
        until: Option<Instant>,
    ) {
        if may_be_slow(&request) && self.holds_read(at) {
            return self.begin_slow_read(at, tag, request);
        }
        let machine = &mut self.machines[at.node];
        let (now_us, read_us) = (self.time_us, machine.layout.read_us);
        let (request_us, document_us) = (machine.request_us, machine.document_us);
        let until_us = until.map_or(u64::MAX, |until| machine.when(until));
        let worker = &mut machine.running_mut().shards[at.shard.index()].worker;
        if request.is_document() && (document_us > 0 || worker.documents_until_us >= Some(now_us)) {
            let at_us = worker.documents_until_us.unwrap_or(0).max(now_us) + document_us;
            worker.documents_until_us = Some(at_us);
            self.schedule_task(at_us - now_us, at, Task::Save(Box::new((tag, request))));
        } else if !request.is_read() {
            self.ask_writer(at, tag, request, until);
        } else if request_us > 0 {
            let begins_us = worker.reads_until_us.max(now_us);
            worker.reads_until_us = begins_us + if begins_us > until_us { 0 } else { request_us };
            let delay_us = worker.reads_until_us - now_us;
            self.schedule_task(delay_us, at, Task::Read(Box::new((tag, request, until))));
        } else if read_us == 0 {
            // The core is still being served, so it gets the answer after the remaining effects.
            let answer = request.read(&worker.reader);
            self.immediate.push_back((at, CoreEvent::Storage { tag, answer }));
        } else {
            let delay_us = read_us / 2 + machine.latency.below(read_us);
            self.schedule_task(delay_us, at, Task::Read(Box::new((tag, request, until))));
        }
    }

    /// Adds a request to the next batch.
    pub(crate) fn ask_writer(
        &mut self,
        at: At,
        tag: Tag,
        request: StorageRequest,
        until: Option<Instant>,
    ) {
        let is_weak = self.machines[at.node].request_us > 0;
        let worker = &mut self.shard_mut(at).worker;
        // A real node saves documents in a thread of their own, so they do not wait for the long queue of a weak disk.
        let place = match is_weak && request.is_document() {
            true => worker.waiting.iter().rposition(|it| it.1.is_document()).map_or(0, |it| it + 1),
            false => worker.waiting.len(),
        };
        worker.waiting.insert(place, (tag, request, until));
        if !std::mem::replace(&mut worker.busy, true) {
            self.schedule_task(WAKE_US, at, Task::Work);
        }
    }

    /// Answers a read after the disk's latency.
    pub(crate) fn on_read(
        &mut self,
        at: At,
        (tag, request, until): (Tag, StorageRequest, Option<Instant>),
        watcher: &mut dyn Watcher,
    ) {
        let machine = &mut self.machines[at.node];
        let now = machine.now(self.time_us).instant;
        let answer = match until {
            Some(until) if now > until => request.too_late(),
            Some(_) | None => {
                request.read(&machine.running_mut().shards[at.shard.index()].worker.reader)
            }
        };
        self.handle(at, CoreEvent::Storage { tag, answer }, watcher);
    }

    /// Begins the next batch.
    pub(crate) fn work(&mut self, at: At, watcher: &mut dyn Watcher) {
        let machine = &mut self.machines[at.node];
        let (sync_us, requests_max) = (machine.layout.sync_us, machine.layout.batch_requests_max);
        let sync_us = sync_us / 2 + machine.latency.below(sync_us) + machine.more_sync_us;
        let (now, request_us) = (machine.now(self.time_us), machine.request_us);
        let requests_max =
            if request_us > 0 { requests_max.min(WEAK_BATCH_MAX) } else { requests_max };
        let waits_for_flushes = machine.layout.waits_for_flushes;
        let shard = &mut machine.running_mut().shards[at.shard.index()];
        let has_flushed = waits_for_flushes
            && shard.worker.writer.pressure() == Pressure::Halt
            && shard.worker.maintainer.flush().is_ok();
        let flush_us = if has_flushed { MAINTENANCE_US } else { 0 };
        shard.worker.shed(now.instant, || shard.core.expired(now));
        let writes_us = shard.worker.waiting.len().min(requests_max) as u64 * request_us;
        let prepared = shard.worker.prepare(requests_max, now.instant);
        self.schedule_task(flush_us + sync_us + writes_us, at, Task::Commit);
        for (tag, answer) in prepared {
            self.handle(at, CoreEvent::Storage { tag, answer }, watcher);
        }
    }

    /// Finishes the sync of a batch. The next batch begins before the core learns of this one, as in the real thread.
    pub(crate) fn commit(&mut self, at: At, watcher: &mut dyn Watcher) {
        let machine = &mut self.machines[at.node];
        if machine.hangs > 0 {
            return self.schedule_task(HANG_US, at, Task::Commit);
        }
        let batch = machine.running_mut().shards[at.shard.index()].worker.commit();
        if machine.tears && machine.stores[at.shard.index()].disk.has_crashed() {
            return self.tear(at.node, watcher);
        }
        self.schedule_after_commit(at);
        watcher.on_committed(self, at, &batch);
        let changes_claims =
            |it: &Stored| matches!(it.tag, Tag::Settling(_) | Tag::Core(CoreTask::Trust { .. }));
        if batch.iter().any(changes_claims) {
            self.end_slow_reads(at, u64::MAX, watcher);
        }
        for stored in batch {
            watcher.on_stored(self, at, &stored);
            let Stored { tag, answer, .. } = stored;
            self.handle(at, CoreEvent::Storage { tag, answer }, watcher);
        }
        watcher.on_batch_answered(self, at);
    }

    /// Schedules the next batch, the periodic sync and maintenance, as far as they are needed.
    fn schedule_after_commit(&mut self, at: At) {
        let machine = &mut self.machines[at.node];
        let interval_us = machine.layout.sync_interval_us;
        // Drawn from a copy of the stream: the later latencies do not depend on the number of commits.
        let maintenance_us = 1_000 + machine.latency.clone().below(MAINTENANCE_US);
        let worker = &mut machine.running_mut().shards[at.shard.index()].worker;
        worker.busy = !worker.waiting.is_empty();
        let sync_us = interval_us.filter(|_| !std::mem::replace(&mut worker.syncs_soon, true));
        if worker.busy {
            self.schedule_task(0, at, Task::Work);
        }
        if let Some(sync_us) = sync_us {
            self.schedule_task(sync_us, at, Task::Sync);
        }
        self.maintain_later(at, maintenance_us);
    }

    /// Syncs the log, if commits do not.
    pub(crate) fn sync(&mut self, at: At) {
        let worker = &mut self.shard_mut(at).worker;
        worker.syncs_soon = false;
        worker.poisoned |= worker.writer.sync().is_err();
    }

    fn maintain_later(&mut self, at: At, delay_us: u64) {
        let worker = &mut self.shard_mut(at).worker;
        if worker.maintainer.has_work() && !std::mem::replace(&mut worker.maintained, true) {
            self.schedule_task(delay_us, at, Task::Maintain);
        }
    }

    pub(crate) fn maintain(&mut self, at: At, watcher: &mut dyn Watcher) {
        let machine = &mut self.machines[at.node];
        let worker = &mut machine.running_mut().shards[at.shard.index()].worker;
        worker.maintained = false;
        // A flush fails on a full disk, and is tried again later.
        let failed = worker.maintainer.flush().is_err();
        if machine.tears && machine.stores[at.shard.index()].disk.has_crashed() {
            return self.tear(at.node, watcher);
        }
        self.maintain_later(at, if failed { FAILURE_PAUSE_US } else { MAINTENANCE_US });
    }

    /// Closes the memtables of a running node, so that they are flushed soon.
    pub fn rotate(&mut self, node: usize) {
        if self.machines[node].process.is_none() {
            return;
        }
        for at in self.shards_of(node) {
            self.shard_mut(at).worker.writer.rotate();
            self.maintain_later(at, 100);
        }
    }
}
