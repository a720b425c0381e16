//! Metrics of the tables that have a quota. As in `tables`, the label is the table's id.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

use prometheus_client::registry::Registry;
use quoit_protocol::quota::Exceeded;
use quoit_protocol::status::NodeStatus;
use quoit_ring::{ClusterRecord, TableId};

use super::status::{Counters, Gauges, Label, label, raise_counter};

/// All series of this module.
#[derive(Debug, Default)]
pub(super) struct QuotaSeries {
    refusals: Counters,
    full: Gauges,
    /// The tables that have series.
    shown: Mutex<BTreeSet<TableId>>,
}

impl QuotaSeries {
    /// Creates and registers all series.
    pub(super) fn new(registry: &mut Registry) -> Self {
        let series = Self::default();
        registry.register(
            "quota_refusals",
            "Requests that this node has refused for a limit of their table",
            series.refusals.clone(),
        );
        registry.register(
            "table_full",
            "1 while a table has reached the limit of its size",
            series.full.clone(),
        );
        series
    }

    pub(super) fn show(&self, status: &NodeStatus, record: &ClusterRecord) {
        let mut shown = self.shown.lock().unwrap_or_else(PoisonError::into_inner);
        let before = std::mem::take(&mut *shown);
        for table in record.tables.iter().filter(|table| table.quota.is_set()) {
            shown.insert(table.id);
            self.full
                .get_or_create_owned(&label("table_id", table.id.0))
                .set(table.quota.is_full.into());
            for (limit, labels) in limits(table.id) {
                raise_counter(
                    &self.refusals,
                    labels,
                    status.counter(&limit.counter(table.id)).unwrap_or(0),
                );
            }
        }
        for gone in before.difference(&shown) {
            self.full.remove(&label("table_id", gone.0));
            limits(*gone).iter().for_each(|(_, labels)| _ = self.refusals.remove(labels));
        }
    }
}

fn limits(table: TableId) -> [(Exceeded, Label); 2] {
    [(Exceeded::Rate, "rate"), (Exceeded::Bytes, "bytes")]
        .map(|(limit, name)| (limit, [label("table_id", table.0), label("limit", name)].concat()))
}
