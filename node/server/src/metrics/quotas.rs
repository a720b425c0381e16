//! Metrics of the tables that have a quota. As in `tables`, the label is the table's id.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

use prometheus_client::registry::Registry;
use quoit_protocol::quota::Exceeded;
use quoit_protocol::status::NodeStatus;
use quoit_ring::{ClusterRecord, TableId};

use super::series::{AddMetric, Counters, Gauges, Label, label, raise_counter, set_gauge};

/// All series of this module.
#[derive(Debug)]
pub(super) struct QuotaSeries {
    refusals: Counters,
    full: Gauges,
    /// The tables that have series.
    shown: Mutex<BTreeSet<TableId>>,
}

impl QuotaSeries {
    /// Creates and registers all series.
    pub(super) fn new(registry: &mut Registry) -> Self {
        Self {
            refusals: registry.add(
                "quota_refusals",
                "Requests that this node has refused for a limit of their table",
            ),
            full: registry.add("table_full", "1 while a table has reached the limit of its size"),
            shown: Mutex::default(),
        }
    }

    pub(super) fn show(&self, status: &NodeStatus, record: &ClusterRecord) {
        let mut shown = self.shown.lock().unwrap_or_else(PoisonError::into_inner);
        let before = std::mem::take(&mut *shown);
        for table in record.tables.iter().filter(|table| record.limits_of(table).is_set()) {
            shown.insert(table.id);
            set_gauge(
                &self.full,
                label("table_id", table.id.0),
                record.limits_of(table).is_full.into(),
            );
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
