//! Metrics of the size of each table on this replica.
//!
//! The label is the table's id. `/metrics` shows series with this label only to the role `monitor`.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

use prometheus_client::registry::Registry;
use quoit_protocol::status::TableStatus;
use quoit_ring::TableId;

use super::series::{AddMetric, Gauges, label, set_gauge};

/// Maximum number of tables that have series, the largest first.
const TABLES_MAX: usize = 1_000;

/// All series of this module.
#[derive(Debug)]
pub(super) struct TableSeries {
    bytes: Gauges,
    live_keys: Gauges,
    /// The tables that have series. Only outdated series are removed, so that a scrape never misses the others.
    shown: Mutex<BTreeSet<TableId>>,
}

impl TableSeries {
    /// Creates and registers all series.
    pub(super) fn new(registry: &mut Registry) -> Self {
        Self {
            bytes: registry.add(
                "table_bytes",
                "Keys and values of a table that this replica stores, before compression",
            ),
            live_keys: registry
                .add("table_live_keys", "Keys of a table for which this replica stores a value"),
            shown: Mutex::default(),
        }
    }

    /// Updates the series. A table of which the replica stores nothing has none, so those of a dropped table end with its
    /// data.
    pub(super) fn show(&self, tables: &[TableStatus]) {
        let labels = |table: TableId| label("table_id", table.0);
        let mut held: Vec<&TableStatus> = tables.iter().filter(|held| held.bytes > 0).collect();
        held.sort_by_key(|held| std::cmp::Reverse(held.bytes));
        held.truncate(TABLES_MAX);
        for held in &held {
            set_gauge(&self.bytes, labels(held.table), held.bytes);
            set_gauge(&self.live_keys, labels(held.table), held.live_keys);
        }
        let present: BTreeSet<TableId> = held.iter().map(|held| held.table).collect();
        let mut shown = self.shown.lock().unwrap_or_else(PoisonError::into_inner);
        for gone in shown.difference(&present).copied().map(labels) {
            self.bytes.remove(&gone);
            self.live_keys.remove(&gone);
        }
        *shown = present;
    }
}
