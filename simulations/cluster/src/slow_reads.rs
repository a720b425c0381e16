//! Reads that run beside the writer, as the reading threads of a real node do: a read begins, is held up between two
//! accesses to the store, and ends after further commits.

use quoit_core::Event as CoreEvent;
use quoit_core::event::{StorageAnswer, StorageRequest, Tag};
use quoit_storage::store::Reader;

use crate::events::Task;
use crate::{At, SimulatedCluster, SlowAnswer, Watcher};

/// Maximum time for which a read is held up, in microseconds.
const HELD_US_MAX: u64 = 300_000;
/// The same for reads that others have asked of a store which is being refilled. They may span the end of the refill.
const REFILL_HELD_US_MAX: u64 = 4_000_000;
/// One of this number of reads is held up: while the store trusts all its data, and while it does not.
const ONE_IN: (u64, u64) = (16, 2);

/// A read that has begun.
pub(crate) struct SlowRead {
    tag: Tag,
    request: StorageRequest,
    reader: Reader,
    /// The answer that the read would have got at once.
    at_first: StorageAnswer,
    /// When the read ends at the latest.
    until_us: u64,
}

impl SimulatedCluster {
    /// Whether to hold up the read that begins now.
    pub(crate) fn holds_read(&mut self, at: At) -> bool {
        if self.slow_reads == 0 || self.machines[at.node].process.is_none() {
            return false;
        }
        let one_in = if self.shard(at).distrusted().is_empty() { ONE_IN.0 } else { ONE_IN.1 };
        self.machines[at.node].latency.below(one_in) == 0
    }

    /// Begins a read and holds it up.
    pub(crate) fn begin_slow_read(&mut self, at: At, tag: Tag, request: StorageRequest) {
        let is_served =
            matches!(request, StorageRequest::Read { .. } | StorageRequest::Reconcile { .. });
        let held_us_max = match self.shard(at).distrusted().is_empty() {
            false if is_served => REFILL_HELD_US_MAX,
            _ => HELD_US_MAX,
        };
        let machine = &mut self.machines[at.node];
        let accesses = [0, 1, 1, 1, 2, 3][machine.latency.below(6) as usize];
        let held_us = machine.latency.below(held_us_max);
        let (until_us, tables) =
            (self.time_us + held_us, machine.stores[at.shard.index()].tables.clone());
        let worker = &mut self.shard_mut(at).worker;
        let reader = worker.reader.delayed(&tables, accesses);
        let at_first = request.clone().read(&worker.reader);
        worker.slow_reads.push(SlowRead { tag, request, reader, at_first, until_us });
        self.schedule_task(held_us, at, Task::EndSlowReads);
    }

    /// Ends the reads that a node would hold up until `by_us` at most. A read ends after a while, or just after the store
    /// has trusted a virtual node or raised a floor: then a mix of the earlier and the later state does the most harm.
    pub(crate) fn end_slow_reads(&mut self, at: At, by_us: u64, watcher: &mut dyn Watcher) {
        let Some(process) = &mut self.machines[at.node].process else { return };
        let reads = &mut process.shards[at.shard.index()].worker.slow_reads;
        let ending: Vec<SlowRead> = reads.extract_if(.., |read| read.until_us <= by_us).collect();
        for SlowRead { tag, request, reader, at_first, .. } in ending {
            let at_last = request.clone().read(&self.shard(at).worker.reader);
            let answer = request.read(&reader);
            let answers = SlowAnswer { answer: &answer, at_first: &at_first, at_last: &at_last };
            watcher.on_slow_read(at.node, answers);
            self.handle(at, CoreEvent::Storage { tag, answer }, watcher);
        }
    }
}

/// Whether a request only looks at keys, so that it can be made three times for a comparison.
pub(crate) fn may_be_slow(request: &StorageRequest) -> bool {
    matches!(
        request,
        StorageRequest::Read { .. }
            | StorageRequest::Page { .. }
            | StorageRequest::Survey { .. }
            | StorageRequest::FindMislabelled(_)
            | StorageRequest::Reconcile { .. }
            | StorageRequest::Gather { .. }
            | StorageRequest::ReadStandIns { .. }
    )
}
