//! Response times and results of a client's requests.

use std::collections::BTreeMap;

use hdrhistogram::Histogram;
use quoit_protocol::facts::Label;
use quoit_ring::NodeId;
use quoit_session::{Answer, OperationError, Request, Service};

/// Number of significant digits of response times: they are accurate to 1 %.
const DIGITS: u8 = 2;

/// Kind of a request, in [`Metrics`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Kind {
    /// Reads of one key.
    Read,
    /// Writes and deletions.
    Write,
    /// Pages of scans and exports.
    Page,
    /// Everything else: the record, tables, status.
    Other,
    /// Reads of feeds. Their times include the wait for an event.
    Watch,
    /// Transactions, also those that only read. A refused one counts as answered.
    Transaction,
}

impl Kind {
    pub(crate) fn of(request: &Request) -> Self {
        let facts = request.message().facts();
        match facts.label {
            // A change that keeps its key is a get for the node, but its outcome may be unknown.
            Some(Label::Get) if !facts.is_write => Self::Read,
            Some(Label::Get | Label::Put | Label::Delete) => Self::Write,
            Some(Label::Scan | Label::Export) => Self::Page,
            Some(Label::Transaction) => Self::Transaction,
            Some(Label::Watch) => Self::Watch,
            Some(Label::Table | Label::Status) | None => Self::Other,
        }
    }
}

/// Response times and results of one kind of request, or of one coordinator.
#[derive(Debug, Clone)]
pub struct Series {
    /// Response times of the answered requests, in microseconds.
    pub took_us: Histogram<u64>,
    /// Number of repeated attempts.
    pub retries: u64,
    /// Number of requests that failed, with nothing done.
    pub failed: u64,
    /// Number of writes whose outcome is unknown.
    pub unknown: u64,
}

impl Default for Series {
    fn default() -> Self {
        let took_us = Histogram::new(DIGITS).expect("two digits are supported");
        Self { took_us, retries: 0, failed: 0, unknown: 0 }
    }
}

impl Series {
    fn count(&mut self, outcome: &Result<Answer, OperationError>, service: &Service, took_us: u64) {
        match outcome {
            Ok(_) => self.took_us.saturating_record(took_us),
            Err(OperationError::Unknown { .. }) => self.unknown += 1,
            Err(_) => self.failed += 1,
        }
        self.retries += u64::from(service.trail.attempts.saturating_sub(1));
    }
}

/// Response times and results of all requests since the client was created.
///
/// ```
/// # quoit_sandbox::with_client(async |client| {
/// use quoit_client::Kind;
///
/// client.table("carts").await?.get("alice").await?;
/// if let Some(metrics) = client.metrics().await {
///     let reads = metrics.of_kind(Kind::Read);
///     println!("p99 of {} reads: {} us", reads.took_us.len(), reads.took_us.value_at_quantile(0.99));
///     assert_eq!(reads.took_us.len(), 1);
/// }
/// # Ok(()) });
/// ```
#[derive(Debug, Clone, Default)]
pub struct Metrics {
    kinds: BTreeMap<Kind, Series>,
    coordinators: BTreeMap<NodeId, Series>,
}

impl Metrics {
    /// The figures of one kind of request.
    pub fn of_kind(&self, kind: Kind) -> Series {
        self.kinds.get(&kind).cloned().unwrap_or_default()
    }

    /// The figures of reads and writes by coordinator. Requests without an answer belong to no coordinator.
    pub fn by_coordinator(&self) -> &BTreeMap<NodeId, Series> {
        &self.coordinators
    }

    pub(crate) fn count(
        &mut self,
        kind: Kind,
        outcome: &Result<Answer, OperationError>,
        service: &Service,
        took_us: u64,
    ) {
        self.kinds.entry(kind).or_default().count(outcome, service, took_us);
        if let (Kind::Read | Kind::Write, Some(node)) = (kind, service.coordinator) {
            self.coordinators.entry(node).or_default().count(outcome, service, took_us);
        }
    }
}
