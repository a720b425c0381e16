//! Metrics of the single shards. All other metrics are those of the whole node.

use std::sync::atomic::AtomicU64;
use std::time::Duration;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use super::series::{AddMetric, Counters, Label, gauge_value, label, raise_counter};

/// What one shard has done since the start.
#[derive(Debug, Clone, Copy, Default)]
pub struct ShardLoad {
    /// Number of requests that it has answered with success.
    pub requests: u64,
    /// How long its event loop has worked.
    pub busy: Duration,
}

/// All series of this module.
#[derive(Debug)]
pub(super) struct ShardSeries {
    count: Gauge,
    requests: Counters,
    busy_seconds: Family<Label, Counter<f64, AtomicU64>>,
}

impl ShardSeries {
    /// Creates and registers all series.
    pub(super) fn new(registry: &mut Registry) -> Self {
        let series = Self {
            count: registry.add("shards", "Shards that the node runs"),
            requests: registry
                .add("shard_requests", "Requests that each shard has coordinated with success"),
            busy_seconds: registry
                .add("shard_busy_seconds", "Time in which the event loop of each shard has worked"),
        };
        series.show(&[ShardLoad::default()]);
        series
    }

    pub(super) fn show(&self, loads: &[ShardLoad]) {
        self.count.set(gauge_value(loads.len() as u64));
        for (index, load) in loads.iter().enumerate() {
            raise_counter(&self.requests, label("shard", index), load.requests);
            let busy = self.busy_seconds.get_or_create(&label("shard", index));
            busy.inc_by((load.busy.as_secs_f64() - busy.get()).max(0.0));
        }
    }
}
