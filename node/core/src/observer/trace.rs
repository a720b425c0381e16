//! Traces: how much time each stage of a request took, for requests that carry a trace id.
//!
//! The coordinator collects the stages and sends them to the client just before its answer ([`Traced`]). A replica
//! sends its own stages to the coordinator in the same way ([`PeerStages`]). The driver reports the times that
//! pass outside the core: when a message arrived, and how long a storage thread worked. Requests without a trace
//! id only cost a search in two empty lists.
//!
//! [`Traced`]: quoit_protocol::Traced

use std::collections::VecDeque;

use quoit_protocol::facts::Label;
use quoit_protocol::{ClientRequest, ClientResponse, Failure, Stage, StageKind, TraceId};
use quoit_ring::{ClusterRecord, Level, NodeId};

use crate::messages::operation::{OperationId, Origin};
use crate::messages::peer::PeerStages;
use crate::storage::tag::Tag;
use crate::time::Instant;

/// Maximum number of requests that are traced at a time. Beyond it, the oldest request loses its trace.
const TRACES_MAX: usize = 64;
/// Maximum number of stages in a trace.
const STAGES_MAX: usize = 256;

/// How a storage thread spent its time on a request, in microseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Spent {
    /// A read.
    Read {
        /// Time in the queue.
        waited_us: u64,
        /// Time of the read itself.
        took_us: u64,
    },
    /// A write. Writes share their batch's times, and each one reports them in full.
    Write {
        /// Time in the queue, until its batch began.
        waited_us: u64,
        /// Time in which the batch was merged.
        merged_us: u64,
        /// Time in which the batch was written to the commit log, and synced if the durability requires it.
        committed_us: u64,
    },
}

impl Spent {
    /// The stages in their order. The last one ends at `end_us`.
    fn stages(self, node: NodeId, end_us: u64) -> Vec<Stage> {
        let parts = match self {
            Self::Read { waited_us, took_us } => {
                vec![(StageKind::StorageQueue, waited_us), (StageKind::Read, took_us)]
            }
            Self::Write { waited_us, merged_us, committed_us } => vec![
                (StageKind::StorageQueue, waited_us),
                (StageKind::Merge, merged_us),
                (StageKind::Commit, committed_us),
            ],
        };
        let whole: u64 = parts.iter().map(|(_, took)| took).sum();
        let mut began_us = end_us.saturating_sub(whole);
        let mut stages = Vec::with_capacity(parts.len());
        for (kind, took_us) in parts {
            stages.push(Stage { node, kind, began_us, took_us });
            began_us += took_us;
        }
        stages
    }
}

/// The kind of a traced request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TracedOperation {
    /// A read of a key.
    Get,
    /// A write of a key.
    Put,
    /// A delete of a key.
    Delete,
    /// A page of a partition key's items.
    Scan,
    /// A page of a table.
    Export,
    /// A transaction. Its table is its home.
    Transaction,
}

impl TracedOperation {
    /// The name in one word, as traces show it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Get => "get",
            Self::Put => "put",
            Self::Delete => "delete",
            Self::Scan => "scan",
            Self::Export => "export",
            Self::Transaction => "transaction",
        }
    }
}

/// A traced request, without its keys and values.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TracedRequest {
    /// The trace that it belongs to.
    pub trace: TraceId,
    /// The kind of request.
    pub operation: TracedOperation,
    /// The table's name; `None` if this node does not know the table.
    pub table: Option<String>,
    /// The level of the request or, if it names none, of its table.
    pub level: Option<Level>,
}

impl TracedRequest {
    /// Describes a client's request, if it carries a trace id.
    pub(crate) fn of(message: &ClientRequest, record: Option<&ClusterRecord>) -> Option<Self> {
        let head = message.head()?;
        let trace = head.trace?;
        let operation = match message.facts().label? {
            Label::Get => TracedOperation::Get,
            Label::Put => TracedOperation::Put,
            Label::Delete => TracedOperation::Delete,
            Label::Scan => TracedOperation::Scan,
            Label::Export => TracedOperation::Export,
            Label::Transaction => TracedOperation::Transaction,
            Label::Watch | Label::Table | Label::Status => return None,
        };
        let table = record.and_then(|record| record.table_by_id(head.table));
        let table = table.filter(|table| !table.is_hidden());
        let usual = table.map(|table| match operation {
            TracedOperation::Put | TracedOperation::Delete => table.options.write_level,
            TracedOperation::Transaction => Level::Quorum,
            TracedOperation::Get | TracedOperation::Scan | TracedOperation::Export => {
                table.options.read_level
            }
        });
        let level = head.level.or(usual);
        Some(Self { trace, operation, table: table.map(|table| table.name.clone()), level })
    }
}

/// A client's traced request that this node has answered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FinishedTrace {
    /// The request.
    pub request: TracedRequest,
    /// The failure that was the answer; `None` if the request succeeded.
    pub failure: Option<Failure>,
    /// When the request arrived.
    pub began: Instant,
    /// Time from its arrival to its answer, in microseconds.
    pub took_us: u64,
    /// The stages, as the client gets them in [`Traced`](quoit_protocol::Traced).
    pub stages: Vec<Stage>,
}

/// The trace of a request that is about to be answered.
pub(crate) struct Ended {
    /// The client's request; `None` for a write that a peer has forwarded.
    pub(crate) request: Option<TracedRequest>,
    pub(crate) began: Instant,
    pub(crate) report: PeerStages,
}

impl Ended {
    /// The finished trace of a client's request; `None` for a write that a peer has forwarded.
    pub(crate) fn finished(&self, response: &ClientResponse) -> Option<FinishedTrace> {
        let failure = match response {
            ClientResponse::Failure(failure) => Some(failure.clone()),
            _ => None,
        };
        Some(FinishedTrace {
            request: self.request.clone()?,
            failure,
            began: self.began,
            took_us: self.report.took_us,
            stages: self.report.stages.clone(),
        })
    }
}

/// The trace of a request that this node coordinates.
#[derive(Debug)]
struct Trace {
    origin: Origin,
    request: Option<TracedRequest>,
    operation: Option<OperationId>,
    began: Instant,
    stages: Vec<Stage>,
    asked: Vec<Asked>,
}

/// A request to another node that has not been answered: to a replica, or a forwarded write.
#[derive(Debug)]
struct Asked {
    request: u64,
    node: NodeId,
    kind: StageKind,
    at: Instant,
    report: Option<PeerStages>,
}

/// The trace of a request that this node serves as a replica.
#[derive(Debug)]
struct Served {
    from: NodeId,
    request: u64,
    came: Instant,
    stages: Vec<Stage>,
}

/// The traces of all requests that have not been answered.
#[derive(Debug)]
pub(crate) struct Traces {
    own: NodeId,
    /// When the next message that will be handled arrived.
    came: Option<Instant>,
    open: VecDeque<Trace>,
    served: VecDeque<Served>,
}

impl Traces {
    pub(crate) fn new(own: NodeId) -> Self {
        Self { own, came: None, open: VecDeque::new(), served: VecDeque::new() }
    }

    /// Whether any request is traced.
    pub(crate) fn is_any(&self) -> bool {
        !(self.open.is_empty() && self.served.is_empty())
    }

    /// Notes when the next message that will be handled arrived.
    pub(crate) fn on_came(&mut self, at: Instant) {
        self.came = Some(at);
    }

    /// Begins the trace of a request that this node coordinates: a client's, or a write that a peer has forwarded.
    pub(crate) fn begin(&mut self, origin: Origin, request: Option<TracedRequest>, now: Instant) {
        let (began, queue) = self.queued(now);
        let (operation, asked) = (None, Vec::new());
        let stages = vec![queue];
        push_bounded(&mut self.open, Trace { origin, request, operation, began, stages, asked });
    }

    /// Begins the trace of a request that this node serves as a replica.
    pub(crate) fn begin_serving(&mut self, from: NodeId, request: u64, now: Instant) {
        let (came, queue) = self.queued(now);
        push_bounded(&mut self.served, Served { from, request, came, stages: vec![queue] });
    }

    /// When the request that is being handled arrived, and its first stage: the time in this node's event queue.
    fn queued(&mut self, now: Instant) -> (Instant, Stage) {
        let came = self.came.take().unwrap_or(now).min(now);
        let (node, kind) = (self.own, StageKind::Queue);
        (came, Stage { node, kind, began_us: 0, took_us: us_between(came, now) })
    }

    /// Connects a request's trace with the operation that was begun for the request.
    pub(crate) fn name(&mut self, origin: Origin, operation: OperationId) {
        if let Some(trace) = self.open.iter_mut().find(|trace| trace.origin == origin) {
            trace.operation = Some(operation);
        }
    }

    fn of_request(&mut self, request: u64) -> Option<&mut Trace> {
        let (operation, _) = OperationId::of_request(request);
        self.open.iter_mut().find(|trace| trace.operation == Some(operation))
    }

    /// Notes that an operation has sent a request to a node.
    pub(crate) fn on_asked(&mut self, request: u64, node: NodeId, kind: StageKind, at: Instant) {
        if let Some(trace) = self.of_request(request)
            && trace.asked.len() < STAGES_MAX
        {
            trace.asked.push(Asked { request, node, kind, at, report: None });
        }
    }

    /// Notes the stages that a node reports. They arrive before the node's answer.
    pub(crate) fn on_stages(&mut self, from: NodeId, request: u64, stages: PeerStages) {
        let is_same = |asked: &&mut Asked| asked.request == request && asked.node == from;
        if let Some(trace) = self.of_request(request)
            && let Some(asked) = trace.asked.iter_mut().rfind(is_same)
        {
            asked.report = Some(stages);
        }
    }

    /// Adds the stages of a request that a node has answered.
    pub(crate) fn on_answered(&mut self, from: NodeId, request: u64, now: Instant) {
        let Some(trace) = self.of_request(request) else { return };
        let is_same = |asked: &Asked| asked.request == request && asked.node == from;
        let Some(at) = trace.asked.iter().rposition(is_same) else { return };
        let Asked { node, kind, at, report, .. } = trace.asked.swap_remove(at);
        let (began_us, took_us) = (us_between(trace.began, at), us_between(at, now));
        trace.stages.push(Stage { node, kind, began_us, took_us });
        let Some(report) = report else { return };
        // The clocks of two nodes are not comparable. So the time that the node does not account for is the
        // network's, and half of it is assumed to lie before the node's stages.
        let network_us = took_us.saturating_sub(report.took_us);
        let (kind, shift_us) = (StageKind::Network, began_us + network_us / 2);
        trace.stages.push(Stage { node, kind, began_us, took_us: network_us });
        let shifted =
            |stage: Stage| Stage { began_us: stage.began_us.saturating_add(shift_us), ..stage };
        let room = STAGES_MAX.saturating_sub(trace.stages.len());
        trace.stages.extend(report.stages.into_iter().take(room).map(shifted));
    }

    /// Adds the stages that a storage thread reports for a request.
    pub(crate) fn on_spent(&mut self, tag: Tag, spent: Spent, now: Instant) {
        let own = self.own;
        match tag {
            Tag::Operation(request) => {
                if let Some(trace) = self.of_request(request)
                    && trace.stages.len() < STAGES_MAX
                {
                    let end_us = us_between(trace.began, now);
                    trace.stages.extend(spent.stages(own, end_us));
                }
            }
            Tag::Peer { from, request, .. } => {
                let is_same =
                    |served: &&mut Served| (served.from, served.request) == (from, request);
                if let Some(served) = self.served.iter_mut().find(is_same) {
                    let end_us = us_between(served.came, now);
                    served.stages.extend(spent.stages(own, end_us));
                }
            }
            Tag::Core(_)
            | Tag::Exchange(_)
            | Tag::PeerExchange { .. }
            | Tag::Settling(_)
            | Tag::Transfer(_)
            | Tag::Sweep(_) => {}
        }
    }

    /// Ends the trace of a request that this node served as a replica; `None` if it was not traced.
    pub(crate) fn end_serving(
        &mut self,
        from: NodeId,
        request: u64,
        now: Instant,
    ) -> Option<PeerStages> {
        let is_same = |served: &Served| (served.from, served.request) == (from, request);
        let at = self.served.iter().position(is_same)?;
        let Served { came, stages, .. } = self.served.remove(at)?;
        Some(PeerStages { took_us: us_between(came, now), stages })
    }

    /// Ends the trace of a request that this node coordinated; `None` if it was not traced.
    pub(crate) fn end(&mut self, origin: Origin, now: Instant) -> Option<Ended> {
        let at = self.open.iter().position(|trace| trace.origin == origin)?;
        let Trace { request, began, mut stages, .. } = self.open.remove(at)?;
        stages.sort_by_key(|stage| stage.began_us);
        let report = PeerStages { took_us: us_between(began, now), stages };
        Some(Ended { request, began, report })
    }
}

fn us_between(earlier: Instant, later: Instant) -> u64 {
    later.0.saturating_sub(earlier.0)
}

/// Appends an item, and drops the oldest one if there are [`TRACES_MAX`].
fn push_bounded<T>(list: &mut VecDeque<T>, item: T) {
    if list.len() == TRACES_MAX {
        list.pop_front();
    }
    list.push_back(item);
}
