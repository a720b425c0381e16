//! Metrics of feeds and indexes. The series exist only in clusters that have used them.
//!
//! As in `tables`, the label is the id of the table, and never that of one of its hidden tables.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, PoisonError};

use prometheus_client::registry::Registry;
use quoit_protocol::feed::{lag_entry, sweep_entry};
use quoit_protocol::status::NodeStatus;
use quoit_ring::{ClusterRecord, Table, TableId};

use super::series::{
    AddMetric, Counters, Gauges, Label, Seconds, label, raise_counter, set_gauge, set_seconds,
};

/// The counters of the core that are shown under their own names, with their help texts.
const COUNTERS: [(&str, &str); 3] = [
    ("published_events", "Events that this node has published to feeds and indexes"),
    ("watched_events", "Events that this node has sent to the readers of feeds"),
    (
        "publisher_failures",
        "Attempts of this node to publish events that have failed, and are repeated",
    ),
];

/// All series of this module.
#[derive(Debug)]
pub(super) struct TrackingSeries {
    lag_seconds: Seconds,
    sweep_ratio: Seconds,
    feed_bytes: Gauges,
    index_bytes: Gauges,
    counters: [Counters; COUNTERS.len()],
    /// The tables that have series. Only outdated series are removed, so that a scrape never misses the others.
    shown: Mutex<BTreeSet<TableId>>,
}

impl TrackingSeries {
    /// Creates and registers all series.
    pub(super) fn new(registry: &mut Registry) -> Self {
        Self {
            lag_seconds: registry.add(
                "table_lag_seconds",
                "Age of the oldest event of a table that this replica holds, and that is not published yet",
            ),
            sweep_ratio: registry.add(
                "table_sweep_ratio",
                "Progress of the sweep that this node runs for a feed or an index of a table, from 0 to 1",
            ),
            feed_bytes: registry.add(
                "table_feed_bytes",
                "Published events of a table that this replica stores, before compression",
            ),
            index_bytes: registry.add(
                "table_index_bytes",
                "Entries of the global indexes of a table that this replica stores, before compression",
            ),
            counters: COUNTERS.map(|(name, help)| registry.add(name, help)),
            shown: Mutex::default(),
        }
    }

    pub(super) fn show(&self, status: &NodeStatus, record: &ClusterRecord) {
        let tables: Vec<&Table> = record.tables.iter().filter(|it| it.tracking.is_some()).collect();
        if !tables.is_empty() {
            self.show_tables(&tables, status);
        }
        let present: BTreeSet<TableId> = tables.iter().map(|table| table.id).collect();
        let mut shown = self.shown.lock().unwrap_or_else(PoisonError::into_inner);
        for gone in shown.difference(&present).map(|table| label("table_id", table.0)) {
            self.lag_seconds.remove(&gone);
            self.sweep_ratio.remove(&gone);
            self.feed_bytes.remove(&gone);
            self.index_bytes.remove(&gone);
        }
        *shown = present;
    }

    fn show_tables(&self, tables: &[&Table], status: &NodeStatus) {
        let entries: BTreeMap<&str, u64> =
            status.counters.iter().map(|(name, value)| (name.as_str(), *value)).collect();
        let held: BTreeMap<TableId, u64> =
            status.tables.iter().map(|it| (it.table, it.bytes)).collect();
        for ((name, _), family) in COUNTERS.into_iter().zip(&self.counters) {
            raise_counter(family, Label::new(), entries.get(name).copied().unwrap_or(0));
        }
        for table in tables {
            let labels = label("table_id", table.id.0);
            // Both entries are in thousandths of the metric's unit.
            for (family, entry) in [
                (&self.lag_seconds, lag_entry(table.id)),
                (&self.sweep_ratio, sweep_entry(table.id)),
            ] {
                match entries.get(entry.as_str()) {
                    Some(value) => set_seconds(family, labels.clone(), *value as f64 / 1_000.0),
                    None => drop(family.remove(&labels)),
                }
            }
            let bytes = |id: TableId| held.get(&id).copied().unwrap_or(0);
            let feed = table.tracking.as_ref().map_or(0, |tracking| bytes(tracking.log));
            let indexes = table.indexes().iter().map(|index| bytes(index.id)).sum();
            set_gauge(&self.feed_bytes, labels.clone(), feed);
            set_gauge(&self.index_bytes, labels, indexes);
        }
    }
}
