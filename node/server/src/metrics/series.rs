//! How series are registered and set.

use std::sync::atomic::AtomicU64;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::{Metric, Registry};

pub(super) type Gauges = Family<Label, Gauge>;
pub(super) type Seconds = Family<Label, Gauge<f64, AtomicU64>>;
pub(super) type Counters = Family<Label, Counter>;

/// The label of a series and its value; empty for a series without a label.
pub(super) type Label = Vec<(&'static str, String)>;

pub(super) fn label(name: &'static str, value: impl ToString) -> Label {
    vec![(name, value.to_string())]
}

/// Registers a metric and returns its handle, so that one expression names the metric and its field.
pub(super) trait AddMetric {
    fn add_with<M: Metric + Clone>(&mut self, name: &str, help: &str, metric: M) -> M;

    /// Adds a counter or a gauge at zero, or a family without series.
    fn add<M: Metric + Clone + Default>(&mut self, name: &str, help: &str) -> M {
        self.add_with(name, help, M::default())
    }
}

impl AddMetric for Registry {
    fn add_with<M: Metric + Clone>(&mut self, name: &str, help: &str, metric: M) -> M {
        self.register(name, help, metric.clone());
        metric
    }
}

/// Sets a counter to a total that is counted elsewhere. A counter never goes down.
pub(super) fn raise_counter(family: &Counters, labels: Label, total: u64) {
    let counter = family.get_or_create_owned(&labels);
    counter.inc_by(total.saturating_sub(counter.get()));
}

pub(super) fn set_gauge(family: &Gauges, labels: Label, value: u64) {
    family.get_or_create_owned(&labels).set(gauge_value(value));
}

pub(super) fn set_seconds(family: &Seconds, labels: Label, value: f64) {
    family.get_or_create_owned(&labels).set(value);
}

/// The value of an integer gauge, which is signed.
pub(super) fn gauge_value(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}
