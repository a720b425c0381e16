//! Metrics of the size of each table on this replica.
//!
//! `/metrics` needs no role, so the label is the table's id and not its name.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use quoit_protocol::status::TableStatus;
use quoit_ring::TableId;

use super::status::{Label, gauge_value, label};

/// Maximum number of tables that have series, the largest first.
const TABLES_MAX: usize = 1_000;

/// All series of this module.
#[derive(Debug, Default)]
pub(super) struct TableSeries {
    bytes: Family<Label, Gauge>,
    live_keys: Family<Label, Gauge>,
    /// The tables that have series. Only outdated series are removed, so that a scrape never misses the others.
    shown: Mutex<BTreeSet<TableId>>,
}

impl TableSeries {
    /// Creates and registers all series.
    pub(super) fn new(registry: &mut Registry) -> Self {
        let series = Self::default();
        registry.register(
            "table_bytes",
            "Keys and values of a table that this replica stores, before compression",
            series.bytes.clone(),
        );
        registry.register(
            "table_live_keys",
            "Keys of a table for which this replica stores a value",
            series.live_keys.clone(),
        );
        series
    }

    /// Updates the series. A table of which the replica stores nothing has none, so those of a dropped table end with its
    /// data.
    pub(super) fn show(&self, tables: &[TableStatus]) {
        let labels = |table: TableId| label("table_id", table.0);
        let mut held: Vec<&TableStatus> = tables.iter().filter(|held| held.bytes > 0).collect();
        held.sort_by_key(|held| std::cmp::Reverse(held.bytes));
        held.truncate(TABLES_MAX);
        for held in &held {
            let labels = labels(held.table);
            self.bytes.get_or_create_owned(&labels).set(gauge_value(held.bytes));
            self.live_keys.get_or_create_owned(&labels).set(gauge_value(held.live_keys));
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
