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
mod refusals;
mod series;
mod shards;
mod status;
mod table_requests;
mod tables;
mod tracking;

use std::fmt::Write;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, SystemTime};

use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::Registry;
use quoit_protocol::activity::Measured;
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
use series::{AddMetric, Counters, Gauges, gauge_value, label, raise_counter, set_gauge};
pub use shards::ShardLoad;
use shards::ShardSeries;
use status::StatusSeries;
use tables::TableSeries;
use tracking::TrackingSeries;

pub(crate) use labels::Indexed;
pub use labels::{Operation, RequestOutcome};

/// All metrics of a node. Any thread may call any method.
#[derive(Debug)]
pub struct Metrics {
    registry: Registry,
    /// Indexed by operation, then by outcome.
    requests: Vec<Vec<Counter>>,
    /// Indexed by operation.
    request_seconds: Vec<Histogram>,
    transport_bytes: Counters,
    connections: Gauges,
    storage_bytes: Gauges,
    batch_events: Histogram,
    batch_mutations: Histogram,
    fsync_seconds: Histogram,
    event_loop_busy_seconds: Counter<f64, AtomicU64>,
    in_flight: Gauge,
    read_repairs: Counter,
    /// Reads that met an incomplete key: damaged, and not rebuilt yet.
    unreadable: Counter,
    certificates: Certificates,
    read_siblings: Histogram,
    resident_bytes: Gauge,
    storage_queued_bytes: Gauge,
    directories: DirectorySeries,
    status: StatusSeries,
    tables: TableSeries,
    /// The requests for each table.
    pub table_requests: table_requests::TableRequests,
    quotas: QuotaSeries,
    compactions: CompactionSeries,
    shards: ShardSeries,
    tracking: TrackingSeries,
    datacenters: DatacenterSeries,
    spans: Family<[(&'static str, &'static str); 1], Counter>,
    apis: ApiSeries,
    /// The requests for which a pool has had no room.
    pub refusals: refusals::Refusals,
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
        let metrics = Self {
            requests: request_counters(&mut registry),
            request_seconds: request_histograms(&mut registry),
            transport_bytes: registry
                .add("transport_bytes", "Bytes of messages sent and received over the network"),
            connections: registry.add("connections", "Open connections"),
            storage_bytes: registry.add("storage_bytes", "Bytes of stored data"),
            certificates: Certificates::new(&mut registry),
            directories: DirectorySeries::new(&mut registry),
            status: StatusSeries::new(&mut registry),
            tables: TableSeries::new(&mut registry),
            table_requests: table_requests::TableRequests::new(&mut registry),
            quotas: QuotaSeries::new(&mut registry),
            compactions: CompactionSeries::new(&mut registry),
            shards: ShardSeries::new(&mut registry),
            tracking: TrackingSeries::new(&mut registry),
            datacenters: DatacenterSeries::new(&mut registry),
            spans: registry.add("spans", "Spans of traced requests that were exported or dropped"),
            apis: ApiSeries::new(&mut registry),
            refusals: refusals::Refusals::new(&mut registry),
            backups: BackupSeries::new(&mut registry),
            batch_events: registry.add_with(
                "batch_events",
                "Events that the event loop handled together",
                Histogram::new(exponential_buckets(1.0, 2.0, 13)),
            ),
            batch_mutations: registry.add_with(
                "batch_mutations",
                "Mutations that shared one write to the commit log",
                Histogram::new(exponential_buckets(1.0, 2.0, 13)),
            ),
            fsync_seconds: registry.add_with(
                "fsync_seconds",
                "Time of a sync of the commit log",
                Histogram::new(exponential_buckets(0.000_02, 2.0, 17)),
            ),
            event_loop_busy_seconds: registry
                .add("event_loop_busy_seconds", "Time during which the event loop was busy"),
            in_flight: registry.add("in_flight", "Requests in progress"),
            read_repairs: registry.add(
                "read_repairs",
                "Reads that have repaired outdated replicas before they returned",
            ),
            unreadable: registry.add("unreadable", "Reads that found damaged data"),
            read_siblings: registry.add_with(
                "read_siblings",
                "Number of siblings that a read has found",
                Histogram::new(exponential_buckets(1.0, 2.0, 7)),
            ),
            resident_bytes: registry
                .add("process_resident_memory_bytes", "Resident memory of the process"),
            storage_queued_bytes: registry
                .add("storage_queued_bytes", "Writes that wait for the disk"),
            jobs: Default::default(),
            recent: Recent::new(),
            registry,
        };
        // A family has no series before its first update.
        metrics.show_traffic(&TransportStats::default());
        metrics.set_storage_bytes(0, 0, 0);
        metrics.spans_exported(0);
        metrics.spans_dropped(0);
        Arc::new(metrics)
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
        raise_counter(&self.apis.chores, label("chore", chore), total);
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
    pub fn commit(&self, mutations: usize, sync: Option<Duration>) {
        self.batch_mutations.observe(mutations as f64);
        let Some(sync) = sync else { return };
        self.fsync_seconds.observe(sync.as_secs_f64());
        self.recent.sync(sync);
    }

    /// Counts a read that repaired a replica before it returned.
    pub fn read_repair(&self) {
        self.read_repairs.inc();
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
        self.unreadable.inc_by(status.storage.unreadable.saturating_sub(self.unreadable.get()));
        self.status.show(status);
        self.backups.show(status);
        self.tables.show(&status.tables);
        self.datacenters.show_counters(&status.counters);
    }

    /// Updates the metrics of membership changes. `None`: the members have never changed.
    pub fn set_layout(&self, layout: Option<&Layout>) {
        self.status.show_layout(layout);
    }

    /// Sets the state and the space of the data directories.
    pub fn set_directories(&self, directories: &Directories) {
        self.directories.show(directories);
    }

    /// Sets the sizes of the table files, of the writes that the tables hold only in memory, and of those that wait for the disk.
    pub fn set_storage_bytes(&self, table_bytes: u64, memory_bytes: u64, queued_bytes: u64) {
        set_gauge(&self.storage_bytes, label("part", "tables"), table_bytes);
        set_gauge(&self.storage_bytes, label("part", "memory"), memory_bytes);
        self.storage_queued_bytes.set(gauge_value(queued_bytes));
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
        self.show_traffic(stats);
        self.status.show_transport(stats);
        self.recent.transport(stats);
    }

    fn show_traffic(&self, stats: &TransportStats) {
        set_gauge(&self.connections, label("party", "peer"), stats.peers_connected as u64);
        set_gauge(&self.connections, label("party", "client"), stats.clients as u64);
        raise_counter(&self.transport_bytes, label("direction", "sent"), stats.sent_bytes);
        raise_counter(&self.transport_bytes, label("direction", "received"), stats.received_bytes);
    }

    /// Updates the metrics of the traffic between the datacenter of this node, which is `own`, and others.
    pub fn set_datacenters(&self, stats: &TransportStats, record: &ClusterRecord, own: NodeId) {
        self.datacenters.show(stats, record, own);
    }

    /// Counts spans that the collector has accepted.
    pub fn spans_exported(&self, count: u64) {
        self.spans.get_or_create(&[("outcome", "exported")]).inc_by(count);
    }

    /// Counts spans that are lost to the collector.
    pub fn spans_dropped(&self, count: u64) {
        self.spans.get_or_create(&[("outcome", "dropped")]).inc_by(count);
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

fn request_counters(registry: &mut Registry) -> Vec<Vec<Counter>> {
    let family: Family<_, Counter> =
        registry.add("requests", "Requests of clients, by operation and outcome");
    each(|operation: &Operation| {
        let operation = ("operation", operation.name());
        each(|it: &RequestOutcome| family.get_or_create_owned(&[operation, ("outcome", it.name())]))
    })
}

fn request_histograms(registry: &mut Registry) -> Vec<Histogram> {
    let family = Family::<_, Histogram>::new_with_constructor(latency_histogram);
    let help = "Time from the arrival of a request to its answer";
    registry.register("request_seconds", help, family.clone());
    each(|it: &Operation| family.get_or_create_owned(&[("operation", it.name())]))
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
        let stats =
            TransportStats { received_bytes: 1_024, peers_connected: 2, ..Default::default() };
        metrics.set_transport(&stats);
        metrics.set_storage_bytes(0, 64, 0);
        metrics.commit(17, Some(Duration::from_micros(70)));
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
