//! Metrics of the requests for each table. As in `tables`, the label is the table's id.
//!
//! A table gets its series with its first request. Once [`TABLES_MAX`] tables have series, further ones share those with the label
//! `other`. A request costs a search in a small map under a shared lock, and allocates nothing.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{PoisonError, RwLock};
use std::time::Duration;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;
use quoit_ring::{ClusterRecord, TableId};

use super::each;
use super::labels::{Indexed, RequestOutcome};
use super::series::{AddMetric, Counters, Label, label};

/// Maximum number of tables with series of their own.
const TABLES_MAX: usize = 100;
/// Time without a request after which a table loses its series, if no label is free. In seconds.
const IDLE_SECONDS_MAX: u32 = 600;
/// The values of the label `kind`, indexed by whether a request writes.
const KINDS: [&str; 2] = ["read", "write"];

/// All series of this module.
#[derive(Debug)]
pub struct TableRequests {
    requests: Counters,
    seconds: Family<Label, Histogram>,
    /// `None` stands for all tables without series of their own.
    series: RwLock<BTreeMap<Option<TableId>, Series>>,
}

/// The series of one table, indexed like [`KINDS`].
#[derive(Debug)]
struct Series {
    /// Further indexed by outcome.
    requests: [Vec<Counter>; 2],
    seconds: [Histogram; 2],
    idle_seconds: AtomicU32,
}

impl TableRequests {
    pub(super) fn new(registry: &mut Registry) -> Self {
        // From 0.25 ms to 4 s. Each bucket is a series of each table, so they are few.
        let histogram: fn() -> Histogram = || Histogram::new(exponential_buckets(0.000_25, 4.0, 8));
        Self {
            requests: registry
                .add("table_requests", "Requests of clients for a table, by kind and outcome"),
            seconds: registry.add_with(
                "table_request_seconds",
                "Time from the arrival of a request for a table to its answer",
                Family::new_with_constructor(histogram),
            ),
            series: RwLock::default(),
        }
    }

    /// Counts a request that has been answered `took` after its arrival. The table must exist, or else clients could use up the labels.
    pub fn count(&self, table: TableId, is_write: bool, outcome: RequestOutcome, took: Duration) {
        let count = |series: &Series| {
            series.requests[usize::from(is_write)][outcome.index()].inc();
            series.seconds[usize::from(is_write)].observe(took.as_secs_f64());
            series.idle_seconds.store(0, Ordering::Relaxed);
        };
        let all = self.series.read().unwrap_or_else(PoisonError::into_inner);
        if let Some(series) = all.get(&owner(table, &all)) {
            return count(series);
        }
        drop(all);
        let mut all = self.series.write().unwrap_or_else(PoisonError::into_inner);
        let owner = owner(table, &all);
        count(all.entry(owner).or_insert_with(|| self.create(owner)));
    }

    fn create(&self, table: Option<TableId>) -> Series {
        let counter =
            |kind, outcome| self.requests.get_or_create_owned(&labels(table, kind, outcome));
        Series {
            requests: KINDS.map(|kind| each(|it: &RequestOutcome| counter(kind, Some(*it)))),
            seconds: KINDS.map(|kind| self.seconds.get_or_create_owned(&labels(table, kind, None))),
            idle_seconds: AtomicU32::new(0),
        }
    }

    /// Removes the series of dropped tables and, if no label is free, those of idle ones. Call this once a second.
    pub fn free_labels(&self, record: &ClusterRecord) {
        let mut all = self.series.write().unwrap_or_else(PoisonError::into_inner);
        let is_full = is_full(&all);
        all.retain(|table, series| {
            let Some(id) = *table else { return true };
            let idle_seconds = series.idle_seconds.get_mut();
            *idle_seconds = idle_seconds.saturating_add(1);
            let is_dropped =
                record.is_dropped(id) || record.table_by_id(id).is_some_and(|it| it.is_kept());
            let is_freed = is_dropped || (is_full && *idle_seconds > IDLE_SECONDS_MAX);
            if is_freed {
                self.remove(*table);
            }
            !is_freed
        });
    }

    fn remove(&self, table: Option<TableId>) {
        for kind in KINDS {
            self.seconds.remove(&labels(table, kind, None));
            for outcome in RequestOutcome::ALL {
                self.requests.remove(&labels(table, kind, Some(*outcome)));
            }
        }
    }
}

fn is_full(all: &BTreeMap<Option<TableId>, Series>) -> bool {
    all.len() - usize::from(all.contains_key(&None)) >= TABLES_MAX
}

/// The entry that counts a table's requests.
fn owner(table: TableId, all: &BTreeMap<Option<TableId>, Series>) -> Option<TableId> {
    (!is_full(all) || all.contains_key(&Some(table))).then_some(table)
}

/// The labels of a series.
fn labels(table: Option<TableId>, kind: &str, outcome: Option<RequestOutcome>) -> Label {
    let mut labels = label("table_id", table.map_or("other".to_owned(), |it| it.0.to_string()));
    labels.push(("kind", kind.to_owned()));
    labels.extend(outcome.map(|it| ("outcome", it.name().to_owned())));
    labels
}
