//! The metrics of a node, for Prometheus.
//!
//! The series that every request updates are created when the node starts, and found by an index: no request looks
//! up a label. A counter then costs one atomic addition, a histogram one short lock. Metrics that are read once a
//! second are in `status`.

mod apis;
mod backups;
mod certificates;
mod compactions;
mod datacenters;
mod directories;
mod labels;
mod quotas;
mod recent;
mod shards;
mod spans;
mod status;
mod tables;
mod tracking;

use std::fmt::Write;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, SystemTime};

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::Registry;
use quoit_protocol::activity::{Activity, Measured};
use quoit_protocol::status::JobStatus;
use quoit_protocol::status::NodeStatus;
use quoit_ring::layout::Layout;
use quoit_ring::{ClusterRecord, NodeId, Table};
use quoit_storage_files::tables::TablesWork;

use crate::directories::Directories;
use crate::transport::TransportStats;
use apis::ApiSeries;
use backups::BackupSeries;
use certificates::Certificates;
use compactions::CompactionSeries;
use datacenters::DatacenterSeries;
use directories::DirectorySeries;
use quotas::QuotaSeries;
use recent::Recent;
pub use shards::ShardLoad;
use shards::ShardSeries;
use spans::Spans;
use status::{StatusSeries, gauge_value};
use tables::TableSeries;
use tracking::TrackingSeries;

pub(crate) use labels::Indexed;
pub use labels::{Direction, Operation, Party, RequestOutcome, StoragePart};

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct RequestLabels {
    operation: Operation,
    outcome: RequestOutcome,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OperationLabels {
    operation: Operation,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct TransportLabels {
    direction: Direction,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct PartyLabels {
    party: Party,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct PartLabels {
    part: StoragePart,
}

/// All metrics of a node. Any thread may call any method.
#[derive(Debug)]
pub struct Metrics {
    registry: Registry,
    /// Indexed by operation, then by outcome.
    requests: Vec<Vec<Counter>>,
    /// Indexed by operation.
    request_seconds: Vec<Histogram>,
    /// Indexed by direction.
    transport_bytes: Vec<Counter>,
    /// Indexed by party.
    connections: Vec<Gauge>,
    /// Indexed by part of the storage.
    storage_bytes: Vec<Gauge>,
    batch_events: Histogram,
    batch_mutations: Histogram,
    fsync_seconds: Histogram,
    event_loop_busy_seconds: Counter<f64, AtomicU64>,
    in_flight: Gauge,
    read_repairs: Counter,
    unreadable: Counter,
    certificates: Certificates,
    read_siblings: Histogram,
    resident_bytes: Gauge,
    storage_queued_bytes: Gauge,
    directories: DirectorySeries,
    status: StatusSeries,
    tables: TableSeries,
    quotas: QuotaSeries,
    compactions: CompactionSeries,
    shards: ShardSeries,
    tracking: TrackingSeries,
    datacenters: DatacenterSeries,
    spans: Spans,
    apis: ApiSeries,
    jobs: tokio::sync::watch::Sender<(Vec<JobStatus>, Vec<String>)>,
    backups: BackupSeries,
    recent: Recent,
}

impl Metrics {
    /// Creates all series, at zero.
    pub fn new() -> Arc<Self> {
        let mut registry = Registry::with_prefix("quoit");
        let version = Info::new([("version", env!("CARGO_PKG_VERSION"))]);
        registry.register("build", "Version of the program", version);
        let requests = Family::<RequestLabels, Counter>::default();
        registry.register(
            "requests",
            "Requests of clients, by operation and outcome",
            requests.clone(),
        );
        let request_seconds =
            Family::<OperationLabels, Histogram>::new_with_constructor(latency_histogram);
        registry.register(
            "request_seconds",
            "Time from the arrival of a request to its answer",
            request_seconds.clone(),
        );
        let transport_bytes = Family::<TransportLabels, Counter>::default();
        registry.register(
            "transport_bytes",
            "Bytes of messages sent and received",
            transport_bytes.clone(),
        );
        let connections = Family::<PartyLabels, Gauge>::default();
        registry.register("connections", "Open connections", connections.clone());
        let storage_bytes = Family::<PartLabels, Gauge>::default();
        registry.register("storage_bytes", "Bytes of stored data", storage_bytes.clone());
        let metrics = Self {
            requests: each(|&operation| {
                each(|&outcome| requests.get_or_create_owned(&RequestLabels { operation, outcome }))
            }),
            request_seconds: each(|&operation| {
                request_seconds.get_or_create_owned(&OperationLabels { operation })
            }),
            transport_bytes: each(|&direction| {
                transport_bytes.get_or_create_owned(&TransportLabels { direction })
            }),
            connections: each(|&party| connections.get_or_create_owned(&PartyLabels { party })),
            storage_bytes: each(|&part| storage_bytes.get_or_create_owned(&PartLabels { part })),
            batch_events: Histogram::new(exponential_buckets(1.0, 2.0, 13)),
            batch_mutations: Histogram::new(exponential_buckets(1.0, 2.0, 13)),
            fsync_seconds: Histogram::new(exponential_buckets(0.000_02, 2.0, 17)),
            event_loop_busy_seconds: Counter::default(),
            in_flight: Gauge::default(),
            read_repairs: Counter::default(),
            unreadable: Counter::default(),
            certificates: Certificates::new(&mut registry),
            read_siblings: Histogram::new(exponential_buckets(1.0, 2.0, 7)),
            resident_bytes: Gauge::default(),
            storage_queued_bytes: Gauge::default(),
            directories: DirectorySeries::new(&mut registry),
            recent: Recent::new(),
            status: StatusSeries::new(&mut registry),
            tables: TableSeries::new(&mut registry),
            quotas: QuotaSeries::new(&mut registry),
            compactions: CompactionSeries::new(&mut registry),
            shards: ShardSeries::new(&mut registry),
            tracking: TrackingSeries::new(&mut registry),
            datacenters: DatacenterSeries::new(&mut registry),
            spans: Spans::new(&mut registry),
            jobs: Default::default(),
            apis: ApiSeries::new(&mut registry),
            backups: BackupSeries::new(&mut registry),
            registry,
        };
        metrics.register_rest()
    }

    /// Registers the series that are a single counter, gauge or histogram.
    fn register_rest(mut self) -> Arc<Self> {
        let registry = &mut self.registry;
        registry.register(
            "batch_events",
            "Events that the event loop handled together",
            self.batch_events.clone(),
        );
        registry.register(
            "batch_mutations",
            "Mutations that shared one write to the commit log",
            self.batch_mutations.clone(),
        );
        registry.register(
            "fsync_seconds",
            "Time of a sync of the commit log",
            self.fsync_seconds.clone(),
        );
        registry.register(
            "event_loop_busy_seconds",
            "Time during which the event loop was busy",
            self.event_loop_busy_seconds.clone(),
        );
        registry.register("in_flight", "Requests in progress", self.in_flight.clone());
        registry.register(
            "read_repairs",
            "Reads that have repaired outdated replicas before they returned",
            self.read_repairs.clone(),
        );
        registry.register("unreadable", "Reads that found damaged data", self.unreadable.clone());
        registry.register(
            "read_siblings",
            "Number of siblings that a read has found",
            self.read_siblings.clone(),
        );
        registry.register(
            "process_resident_memory_bytes",
            "Resident memory of the process",
            self.resident_bytes.clone(),
        );
        registry.register(
            "storage_queued_bytes",
            "Writes that wait for the disk",
            self.storage_queued_bytes.clone(),
        );
        Arc::new(self)
    }

    /// Counts a request that has been answered `took` after its arrival.
    pub fn request(&self, operation: Operation, outcome: RequestOutcome, took: Duration) {
        self.requests[operation.index()][outcome.index()].inc();
        self.request_seconds[operation.index()].observe(took.as_secs_f64());
        self.recent.request(operation, outcome, took);
    }

    /// Counts an operation of an endpoint, such as `PutItem` of the API `dynamodb`.
    pub fn api_request(
        &self,
        api: &'static str,
        operation: &'static str,
        outcome: &'static str,
        took: Duration,
    ) {
        self.apis.request(api, operation, outcome, took);
        // A false condition is an answer like any other.
        self.recent.api_request(
            api,
            operation,
            matches!(outcome, "done" | "condition_false"),
            took,
        );
    }

    /// Sets how often the workers of ordered tables and buckets have done a chore since the start of the node.
    pub fn set_chores(&self, chore: &'static str, total: u64) {
        self.apis.set_chores(chore, total);
    }

    /// Sets the background jobs in the node's status, and the texts for those that keep failing.
    pub fn set_jobs(&self, jobs: Vec<JobStatus>, problems: Vec<String>) {
        self.apis.failing_jobs.set(jobs.iter().filter(|it| it.keeps_failing).count() as i64);
        self.jobs.send_replace((jobs, problems));
    }

    pub(crate) fn job_problems(&self) -> Vec<String> {
        self.jobs.borrow().1.clone()
    }

    pub(crate) fn jobs(&self) -> Vec<JobStatus> {
        self.jobs.borrow().0.clone()
    }

    /// Adds the number of siblings that a read of one key has found.
    pub fn read(&self, siblings: usize) {
        self.read_siblings.observe(siblings as f64);
    }

    /// Number of requests with this outcome since the start of the node.
    pub fn requests(&self, operation: Operation, outcome: RequestOutcome) -> u64 {
        self.requests[operation.index()][outcome.index()].get()
    }

    /// Sets the number of message bytes transferred since the start of the node.
    pub fn set_transport_bytes(&self, direction: Direction, total: u64) {
        let counter = &self.transport_bytes[direction.index()];
        counter.inc_by(total.saturating_sub(counter.get()));
    }

    /// Sets the number of open connections.
    pub fn set_connections(&self, party: Party, count: usize) {
        self.connections[party.index()].set(gauge_value(count as u64));
    }

    /// Sets the size of a part of the storage.
    pub fn set_storage_bytes(&self, part: StoragePart, bytes: u64) {
        self.storage_bytes[part.index()].set(gauge_value(bytes));
    }

    /// Sets the number of requests in progress.
    pub fn set_in_flight(&self, count: usize) {
        self.in_flight.set(gauge_value(count as u64));
    }

    /// Ends the current second: its rates are what [`Metrics::measured`] returns until the next call. The event loop
    /// calls this once a second.
    pub fn second_is_over(&self, resident_bytes: Option<u64>) {
        if let Some(bytes) = resident_bytes {
            self.resident_bytes.set(gauge_value(bytes));
        }
        self.recent.second_is_over();
    }

    /// The load of the last seconds, for `quoit top` and the web page.
    pub fn measured(&self) -> Measured {
        let shown = |gauge: &Gauge| u64::try_from(gauge.get()).unwrap_or(0);
        Measured {
            in_flight: shown(&self.in_flight),
            resident_bytes: shown(&self.resident_bytes),
            ..self.recent.measured()
        }
    }

    /// Adds one round of the event loop: the number of events that it handled, and the time that it took.
    pub fn event_loop_round(&self, events: usize, busy: Duration) {
        self.batch_events.observe(events as f64);
        self.event_loop_busy_seconds.inc_by(busy.as_secs_f64());
        self.recent.busy(busy);
    }

    /// Adds one write to the commit log: its number of mutations, and the duration of its sync.
    pub fn commit(&self, mutations: usize, sync: Duration) {
        self.batch_mutations.observe(mutations as f64);
        self.fsync_seconds.observe(sync.as_secs_f64());
        self.recent.sync(sync);
    }

    /// Counts a read that repaired a replica before it returned.
    pub fn read_repair(&self) {
        self.read_repairs.inc();
    }

    /// Sets the number of reads since the start that met an incomplete key: damaged, and not rebuilt yet.
    pub fn set_unreadable(&self, total: u64) {
        self.unreadable.inc_by(total.saturating_sub(self.unreadable.get()));
    }

    /// Updates the metrics of feeds and indexes, and takes the figures of their hidden tables out of the status. Call it before
    /// [`Metrics::set_status`], which would show them as tables.
    pub fn take_tracking(&self, status: &mut NodeStatus, record: &ClusterRecord) {
        self.tracking.show(status, record);
        status.tables.retain(|held| !record.table_by_id(held.table).is_some_and(Table::is_hidden));
    }

    /// Updates the metrics of the tables that have a quota.
    pub fn set_quotas(&self, status: &NodeStatus, record: &ClusterRecord) {
        self.quotas.show(status, record);
    }

    /// Updates the metrics that show the status of the node.
    pub fn set_status(&self, status: &NodeStatus) {
        self.status.show(status);
        self.backups.show(status);
        self.tables.show(&status.tables);
        self.datacenters.show_counters(&status.counters);
    }

    /// Updates the metrics of running repairs and of large sibling sets.
    pub fn set_activity(&self, activity: &Activity) {
        self.status.show_activity(activity);
    }

    /// Updates the metrics of membership changes. `None`: the members have never changed.
    pub fn set_layout(&self, layout: Option<&Layout>) {
        self.status.show_layout(layout);
    }

    /// Sets the state and the space of the data directories.
    pub fn set_directories(&self, directories: &Directories) {
        self.directories.show(directories);
    }

    /// Sets the size of the writes that wait for the disk.
    pub fn set_storage_queued_bytes(&self, bytes: u64) {
        self.storage_queued_bytes.set(gauge_value(bytes));
    }

    /// Updates the metrics of flushes and compactions.
    pub fn set_tables_work(&self, work: TablesWork) {
        self.compactions.show(work);
    }

    /// Sets the load of each shard, in their order.
    pub fn set_shards(&self, loads: &[ShardLoad]) {
        self.shards.show(loads);
    }

    /// Updates the metrics of connections and messages.
    pub fn set_transport(&self, stats: &TransportStats) {
        self.set_connections(Party::Peer, stats.peers_connected);
        self.set_connections(Party::Client, stats.clients);
        self.set_transport_bytes(Direction::Sent, stats.sent_bytes);
        self.set_transport_bytes(Direction::Received, stats.received_bytes);
        self.status.show_transport(stats);
        self.recent.transport(stats);
    }

    /// Updates the metrics of the traffic between the datacenter of this node, which is `own`, and others.
    pub fn set_datacenters(&self, stats: &TransportStats, record: &ClusterRecord, own: NodeId) {
        self.datacenters.show(stats, record, own);
    }

    /// Counts spans that the collector has accepted.
    pub fn spans_exported(&self, count: u64) {
        self.spans.exported.inc_by(count);
    }

    /// Counts spans that are lost to the collector.
    pub fn spans_dropped(&self, count: u64) {
        self.spans.dropped.inc_by(count);
    }

    /// Sets the certificates in use, each with the time when it expires.
    pub fn set_certificates(&self, expiring: Vec<(&'static str, SystemTime)>) {
        self.certificates.set(expiring);
    }

    /// All series in the OpenMetrics text format, which Prometheus reads.
    pub fn text(&self) -> String {
        self.certificates.show(SystemTime::now());
        let mut text = String::new();
        // Writing to a string does not fail. If it did, an empty document would still be valid.
        if encode(&mut text, &self.registry).is_err() {
            text.clear();
            let _ = writeln!(text, "# EOF");
        }
        text
    }
}

/// A histogram with buckets from 25 microseconds to 13 seconds.
fn latency_histogram() -> Histogram {
    Histogram::new(exponential_buckets(0.000_025, 2.0, 20))
}

/// One series for each value of a label.
fn each<K: Indexed, T>(make: impl FnMut(&K) -> T) -> Vec<T> {
    K::ALL.iter().map(make).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_series_exists_from_the_start_and_counts() {
        let metrics = Metrics::new();
        let zero = metrics.text();
        assert!(zero.contains("quoit_requests_total{operation=\"scan\",outcome=\"unknown\"} 0"));
        assert!(zero.ends_with("# EOF\n"));

        metrics.request(Operation::Put, RequestOutcome::Done, Duration::from_millis(2));
        metrics.set_transport_bytes(Direction::Received, 1_024);
        metrics.set_connections(Party::Peer, 2);
        metrics.set_storage_bytes(StoragePart::Memory, 64);
        metrics.commit(17, Duration::from_micros(70));
        metrics.event_loop_round(30, Duration::from_micros(40));
        metrics.read(3);
        metrics.second_is_over(Some(4_096));
        let text = metrics.text();
        for line in [
            "quoit_requests_total{operation=\"put\",outcome=\"done\"} 1",
            "quoit_request_seconds_count{operation=\"put\"} 1",
            "quoit_transport_bytes_total{direction=\"received\"} 1024",
            "quoit_connections{party=\"peer\"} 2",
            "quoit_storage_bytes{part=\"memory\"} 64",
            "quoit_batch_mutations_sum 17.0",
            "quoit_fsync_seconds_count 1",
            "quoit_event_loop_busy_seconds_total 0.00004",
            "quoit_read_siblings_bucket{le=\"4.0\"} 1",
            "quoit_process_resident_memory_bytes 4096",
        ] {
            assert!(text.contains(line), "{line}\n{text}");
        }
    }
}
