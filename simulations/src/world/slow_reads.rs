//! Reads that run beside the writer, as the reading threads of a real node do: a read begins, is held up between two
//! accesses to the store, and ends after further commits.

use quoit_core::Event as CoreEvent;
use quoit_core::event::{StorageAnswer, StorageRequest, Tag};
use quoit_storage::store::{Found, Reader};

use super::{Task, World};

/// Maximum time for which a read is held up, in microseconds.
const HELD_US_MAX: u64 = 300_000;
/// The same for reads that others have asked of a store which is being refilled. They may span the end of the refill.
const REFILL_HELD_US_MAX: u64 = 4_000_000;
/// One of this number of reads is held up: while the store trusts all its data, and while it does not.
const ONE_IN: (u64, u64) = (16, 2);

/// A read that has begun.
pub(super) struct SlowRead {
    tag: Tag,
    request: StorageRequest,
    reader: Reader,
    /// The answer that the read would have got at once.
    at_first: StorageAnswer,
    /// When the read ends at the latest.
    until_us: u64,
}

impl World {
    /// Whether to hold up the read that begins now.
    pub(super) fn holds_read(&mut self, node: usize) -> bool {
        let Some(process) = self.machines[node].process.as_ref().filter(|_| self.slow_reads > 0)
        else {
            return false;
        };
        let one_in =
            if process.worker.reader.distrusted().is_empty() { ONE_IN.0 } else { ONE_IN.1 };
        self.disks[node].below(one_in) == 0
    }

    /// Whether a request only looks at keys, so that it can be made three times for a comparison.
    pub(super) fn may_be_slow(request: &StorageRequest) -> bool {
        matches!(
            request,
            StorageRequest::Read { .. }
                | StorageRequest::Page { .. }
                | StorageRequest::Survey { .. }
                | StorageRequest::Reconcile { .. }
                | StorageRequest::Gather { .. }
                | StorageRequest::ReadStandIns { .. }
        )
    }

    /// Begins a read and holds it up.
    pub(super) fn begin_slow_read(&mut self, node: usize, tag: Tag, request: StorageRequest) {
        let accesses = [0, 1, 1, 1, 2, 3][self.disks[node].below(6) as usize];
        let machine = &mut self.machines[node];
        let worker = &mut machine.process.as_mut().expect("the process runs").worker;
        let is_served =
            matches!(request, StorageRequest::Read { .. } | StorageRequest::Reconcile { .. });
        let held_us = self.disks[node].below(match worker.reader.distrusted().is_empty() {
            false if is_served => REFILL_HELD_US_MAX,
            _ => HELD_US_MAX,
        });
        let until_us = self.time_us + held_us;
        let reader = worker.reader.delayed(&machine.tables, accesses);
        let at_first = request.clone().read(&worker.reader);
        worker.slow_reads.push(SlowRead { tag, request, reader, at_first, until_us });
        self.schedule_task(held_us, node, Task::EndSlowReads);
    }

    /// Ends the reads that a node would hold up until `by_us` at most. A read ends after a while, or just after the store
    /// has trusted a virtual node or raised a floor: then a mix of the earlier and the later state does the most harm.
    pub(super) fn end_slow_reads(&mut self, node: usize, by_us: u64) {
        let Some(process) = &mut self.machines[node].process else { return };
        let ending: Vec<SlowRead> =
            process.worker.slow_reads.extract_if(.., |read| read.until_us <= by_us).collect();
        for SlowRead { tag, request, reader, at_first, .. } in ending {
            let Some(process) = &self.machines[node].process else { return };
            let at_last = request.clone().read(&process.worker.reader);
            let answer = request.read(&reader);
            self.checks.losses.verdict.expect(is_sound(&answer, &at_first, &at_last), || {
                format!(
                    "a slow read of n{} gives {answer:?}, between {at_first:?} and {at_last:?}",
                    node + 1
                )
            });
            self.handle(node, CoreEvent::Storage { tag, answer });
        }
    }
}

/// Whether an answer claims no more than it may: if it has a trust or a floor that the store lacked at the beginning of
/// the read, it must also have the data of the end.
fn is_sound(answer: &StorageAnswer, at_first: &StorageAnswer, at_last: &StorageAnswer) -> bool {
    let claims_more = match (answer, at_first) {
        (StorageAnswer::Found(answer), StorageAnswer::Found(first)) => {
            first.found == Found::Unreadable && answer.found != Found::Unreadable
        }
        (StorageAnswer::Reconciled(answer), StorageAnswer::Reconciled(first)) => {
            (answer.is_trusted && !first.is_trusted) || answer.floor > first.floor
        }
        _ => false,
    };
    let is_of_the_end = match (answer, at_last) {
        (StorageAnswer::Found(answer), StorageAnswer::Found(last)) => answer.found == last.found,
        _ => answer == at_last,
    };
    !claims_more || is_of_the_end
}
