//! The operations in progress, ordered by deadline.

use std::collections::{BTreeMap, BTreeSet};

use quoit_ring::{HybridTime, NodeId, VnodeIndex};

use super::dots::Dots;
use super::hedge_delay::HedgeDelays;
use super::raised_floors::RaisedFloors;
use super::register_keys::{LentToRound, RegisterKeys};
use crate::coordinator::forward::ForwardOperation;
use crate::coordinator::read::ReadOperation;
use crate::coordinator::register::RegisterOperation;
use crate::coordinator::scan::ScanOperation;
use crate::coordinator::span::SpanExport;
use crate::coordinator::write::WriteOperation;
use crate::event::Fence;
use crate::index::local::LocalQuery;
use crate::messages::operation::{Job, OperationId, Origin, Progress, Routing};
use crate::repair::hints::Hints;
use crate::replica::ReplicaAnswer;
use crate::shard::back_pressure::BackPressure;
use crate::time::Instant;
use crate::turn::Turn;

/// A coordinated request.
pub(crate) enum Operation {
    Write(Box<WriteOperation>),
    Read(Box<ReadOperation>),
    Scan(Box<ScanOperation>),
    /// A query of a local index.
    Query(Box<LocalQuery>),
    /// A page of a run of virtual nodes.
    Span(Box<SpanExport>),
    /// A round for a key of a `register` table.
    Register(Box<RegisterOperation>),
    Forward(ForwardOperation),
}

impl Operation {
    fn next_deadline(&self) -> Instant {
        match self {
            Self::Write(write) => write.next_deadline(),
            Self::Read(read) => read.next_deadline(),
            Self::Scan(scan) => scan.next_deadline(),
            Self::Query(query) => query.next_deadline(),
            Self::Span(span) => span.next_deadline(),
            Self::Register(round) => round.next_deadline(),
            Self::Forward(forward) => forward.next_deadline(),
        }
    }

    /// Whether the operation is the work of a feed or an index. That never changes while it runs.
    fn is_of_job(&self) -> bool {
        match self {
            Self::Register(round) => round.is_of_job(),
            Self::Forward(forward) => matches!(
                forward.origin,
                Origin::Own { job: Job::Publisher | Job::Due | Job::Sweep, .. }
            ),
            Self::Write(_) | Self::Read(_) | Self::Scan(_) | Self::Query(_) | Self::Span(_) => {
                false
            }
        }
    }

    /// The routing of the operation's requests to replicas; `None` for a forwarded request, which has none, and for a span.
    pub(crate) fn routing(&self) -> Option<Routing> {
        match self {
            Self::Write(write) => Some(write.routing()),
            Self::Read(read) => Some(read.routing()),
            Self::Scan(scan) => Some(scan.routing()),
            Self::Query(query) => Some(query.routing()),
            Self::Register(round) => Some(round.routing()),
            Self::Span(_) | Self::Forward(_) => None,
        }
    }

    /// What this node's own replica compares with the record again before its answer to the operation counts; `None`
    /// for a forwarded request, which asks no replica.
    pub(crate) fn fence(&self) -> Option<Fence> {
        match self {
            Self::Register(round) => Some(round.fence()),
            Self::Span(span) => span.fence(),
            other => other.routing().map(|routing| routing.fence()),
        }
    }

    /// The configuration of the operation's virtual node has changed. Rounds get each new record beforehand.
    pub(crate) fn on_new_configuration(&mut self, turn: &mut Turn<'_>) -> Progress {
        match self {
            Self::Write(write) => write.on_new_configuration(turn),
            Self::Read(read) => read.on_new_configuration(turn),
            Self::Scan(scan) => scan.on_new_configuration(),
            Self::Query(query) => query.on_new_configuration(),
            Self::Span(_) | Self::Register(_) | Self::Forward(_) => Progress::Continue,
        }
    }

    pub(crate) fn on_answer(
        &mut self,
        from: NodeId,
        slot: u16,
        answer: ReplicaAnswer,
        turn: &mut Turn<'_>,
        lent: Lent<'_>,
    ) -> Progress {
        match self {
            Self::Write(write) => write.on_answer(from, slot, answer, turn, lent.dots, lent.hints),
            Self::Read(read) => {
                read.on_answer(from, slot, answer, turn, lent.hedge_delays, lent.floors)
            }
            Self::Scan(scan) => scan.on_answer(from, slot, answer, turn),
            Self::Query(query) => query.on_answer(from, answer, turn),
            Self::Span(span) => span.on_answer(from, answer, turn),
            Self::Register(round) => {
                round.on_answer(from, slot, answer, turn, &mut lent.for_round())
            }
            Self::Forward(_) => Progress::Continue,
        }
    }

    pub(crate) fn on_peer_lost(
        &mut self,
        node: NodeId,
        turn: &mut Turn<'_>,
        lent: Lent<'_>,
    ) -> Progress {
        match self {
            Self::Write(write) => write.on_peer_lost(node, turn),
            Self::Read(read) => read.on_peer_lost(node, turn, lent.floors),
            Self::Scan(scan) => scan.on_peer_lost(node, turn),
            Self::Query(query) => query.on_peer_lost(node, turn),
            Self::Span(span) => span.on_peer_lost(node, turn),
            Self::Register(round) => round.on_peer_lost(node, turn, &mut lent.for_round()),
            Self::Forward(forward) => forward.on_peer_lost(node, turn),
        }
    }

    /// A peer seems killed or paused, although its connection lasts.
    pub(crate) fn on_silent(
        &mut self,
        node: NodeId,
        turn: &mut Turn<'_>,
        lent: Lent<'_>,
    ) -> Progress {
        match self {
            Self::Forward(forward) if forward.may_be_left => forward.on_peer_lost(node, turn),
            Self::Register(round) => round.on_silent(node, turn, &mut lent.for_round()),
            // The others ask further replicas by themselves.
            _ => Progress::Continue,
        }
    }

    /// Whether the operation has to wait until the lease of hybrid time is longer.
    pub(crate) fn waits_for_lease(&self) -> bool {
        match self {
            Self::Write(write) => write.waits_for_lease(),
            Self::Register(round) => round.waits_for_lease(),
            Self::Read(_) | Self::Scan(_) | Self::Query(_) | Self::Span(_) | Self::Forward(_) => {
                false
            }
        }
    }

    /// The lease of hybrid time is longer now.
    pub(crate) fn on_lease(&mut self, turn: &mut Turn<'_>, lent: Lent<'_>) -> Progress {
        match self {
            Self::Write(write) => write.on_lease(turn, lent.dots, lent.hints),
            Self::Register(round) => round.on_lease(turn, &mut lent.for_round()),
            Self::Read(_) | Self::Scan(_) | Self::Query(_) | Self::Span(_) | Self::Forward(_) => {
                Progress::Continue
            }
        }
    }

    pub(crate) fn on_deadline(&mut self, turn: &mut Turn<'_>, lent: Lent<'_>) -> Progress {
        match self {
            Self::Write(write) => write.on_deadline(turn),
            Self::Read(read) => read.on_deadline(turn, lent.floors),
            Self::Scan(scan) => scan.on_deadline(turn),
            Self::Query(query) => query.on_deadline(turn),
            Self::Span(span) => span.on_deadline(turn),
            Self::Register(round) => round.on_deadline(turn, &mut lent.for_round()),
            Self::Forward(forward) => forward.on_deadline(turn),
        }
    }
}

/// The parts of the shard that an operation of any kind may need. [`Operation`] passes on to each coordinator only its
/// own parts.
pub(crate) struct Lent<'a> {
    pub(crate) dots: &'a mut Dots,
    pub(crate) hints: &'a mut Hints,
    pub(crate) back_pressure: &'a mut BackPressure,
    pub(crate) register_keys: &'a mut RegisterKeys,
    pub(crate) hedge_delays: &'a mut HedgeDelays,
    pub(crate) floors: &'a RaisedFloors,
}

impl<'a> Lent<'a> {
    pub(crate) fn for_round(self) -> LentToRound<'a> {
        LentToRound {
            dots: self.dots,
            hints: self.hints,
            back_pressure: self.back_pressure,
            hedge_delays: self.hedge_delays,
            register_keys: self.register_keys,
        }
    }
}

/// The operations in progress.
pub(crate) struct Operations {
    /// Each operation with its next deadline, which is also its place in `deadlines`.
    running: BTreeMap<OperationId, (Operation, Instant)>,
    deadlines: BTreeSet<(Instant, OperationId)>,
    next: u64,
    job_count: usize,
}

impl Operations {
    /// Ids begin at `first`. It must be random, because a peer may still answer a request of the previous process,
    /// and no operation of this process may take that answer for its own.
    pub(crate) fn new(first: u64) -> Self {
        Self { running: BTreeMap::new(), deadlines: BTreeSet::new(), next: first, job_count: 0 }
    }

    pub(crate) fn len(&self) -> usize {
        self.running.len()
    }

    /// Number of the operations that are the work of feeds and indexes.
    pub(crate) fn job_count(&self) -> usize {
        self.job_count
    }

    pub(crate) fn new_id(&mut self) -> OperationId {
        let id = OperationId::new(self.next);
        self.next += 1;
        id
    }

    /// Ids of the operations in progress, oldest first.
    pub(crate) fn ids(&self) -> Vec<OperationId> {
        self.running.keys().copied().collect()
    }

    pub(crate) fn get_mut(&mut self, id: OperationId) -> Option<&mut Operation> {
        self.running.get_mut(&id).map(|(operation, _)| operation)
    }

    pub(crate) fn keep(&mut self, id: OperationId, operation: Operation) {
        let deadline = operation.next_deadline();
        self.deadlines.insert((deadline, id));
        self.job_count += usize::from(operation.is_of_job());
        self.running.insert(id, (operation, deadline));
    }

    /// Runs one step of an operation. Returns the operation if this was its last step.
    pub(crate) fn step(
        &mut self,
        id: OperationId,
        step: impl FnOnce(&mut Operation) -> Progress,
    ) -> Option<Operation> {
        let (operation, deadline) = self.running.get_mut(&id)?;
        let progress = step(operation);
        let (before, after) = (*deadline, operation.next_deadline());
        // Most steps keep the deadline, and need no change of the index.
        if progress == Progress::Continue && before == after {
            return None;
        }
        assert!(self.deadlines.remove(&(before, id)), "every operation is listed by its deadline");
        match progress {
            Progress::Continue => {
                *deadline = after;
                self.deadlines.insert((after, id));
                None
            }
            Progress::Done => {
                self.job_count -= usize::from(operation.is_of_job());
                self.running.remove(&id).map(|(operation, _)| operation)
            }
        }
    }

    /// Time of the oldest dot that a write or a round in progress has created. Settled time must stay below it.
    pub(crate) fn oldest_dot(&self) -> Option<HybridTime> {
        let dots = self.running.values().filter_map(|(operation, _)| match operation {
            Operation::Write(write) => write.dot_time(),
            Operation::Register(round) => round.oldest_ballot(),
            Operation::Read(_)
            | Operation::Scan(_)
            | Operation::Query(_)
            | Operation::Span(_)
            | Operation::Forward(_) => None,
        });
        dots.min()
    }

    /// Whether this node coordinates a write or a round in a virtual node with this property.
    pub(crate) fn is_writing(&self, is_meant: impl Fn(VnodeIndex) -> bool) -> bool {
        self.running.values().any(|(operation, _)| match operation {
            Operation::Write(write) => is_meant(write.routing().vnode),
            Operation::Register(round) => is_meant(round.routing().vnode),
            Operation::Read(_)
            | Operation::Scan(_)
            | Operation::Query(_)
            | Operation::Span(_)
            | Operation::Forward(_) => false,
        })
    }

    /// Adds the peers whose silence would let operations go on.
    pub(crate) fn add_awaited(&self, awaited: &mut BTreeSet<NodeId>) {
        for (operation, _) in self.running.values() {
            match operation {
                Operation::Forward(forward) if forward.may_be_left => {
                    _ = awaited.insert(forward.to)
                }
                Operation::Register(round) => awaited.extend(round.awaited()),
                _ => {}
            }
        }
    }

    /// Whether this node waits for the answer to a request that it has forwarded.
    pub(crate) fn is_forwarding(&self) -> bool {
        self.running.values().any(|(operation, _)| matches!(operation, Operation::Forward(_)))
    }

    /// Earliest deadline of any operation.
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.deadlines.first().map(|(at, _)| *at)
    }

    /// The operation with the earliest deadline, if that is not after `now`.
    pub(crate) fn due(&self, now: Instant) -> Option<OperationId> {
        self.deadlines.first().filter(|(at, _)| *at <= now).map(|(_, id)| *id)
    }
}
