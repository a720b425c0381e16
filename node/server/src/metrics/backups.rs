//! The metrics of backups. The series exist only while backups are scheduled, so other clusters get no alerts.

use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use quoit_protocol::backup::{
    BACKUP_AGE_SECONDS, BACKUP_FAILURES, BACKUP_INTERVAL_SECONDS, BACKUP_PENDING,
    BACKUP_UPLOADED_BYTES,
};
use quoit_protocol::status::NodeStatus;

use super::status::{Counters, Label, gauge_value};

/// The entries of the node's status that are shown under their own names, with their help texts.
const GAUGES: [(&str, &str); 3] = [
    (BACKUP_AGE_SECONDS, "Age of the newest complete backup; without one, age of the schedule"),
    (BACKUP_INTERVAL_SECONDS, "Time between two scheduled backups"),
    (BACKUP_PENDING, "Parts of backups that this node has made, and not uploaded yet"),
];
const COUNTERS: [(&str, &str); 2] = [
    (BACKUP_UPLOADED_BYTES, "Bytes of backups that this node has uploaded"),
    (BACKUP_FAILURES, "Failed attempts to make, upload, survey or delete backups"),
];

/// All series of this module, each with its entry in the status.
#[derive(Debug)]
pub(super) struct BackupSeries {
    gauges: [(&'static str, Family<Label, Gauge>); GAUGES.len()],
    counters: [(&'static str, Counters); COUNTERS.len()],
}

impl BackupSeries {
    pub(super) fn new(registry: &mut Registry) -> Self {
        let gauges = GAUGES.map(|(name, help)| {
            let family = Family::<Label, Gauge>::default();
            registry.register(name, help, family.clone());
            (name, family)
        });
        let counters = COUNTERS.map(|(name, help)| {
            let family = Counters::default();
            registry.register(name, help, family.clone());
            (name, family)
        });
        Self { gauges, counters }
    }

    pub(super) fn show(&self, status: &NodeStatus) {
        for (name, family) in &self.gauges {
            match status.counter(name) {
                Some(value) => drop(family.get_or_create(&Label::new()).set(gauge_value(value))),
                None => family.clear(),
            }
        }
        for (name, family) in &self.counters {
            if let Some(total) = status.counter(name) {
                let counter = family.get_or_create(&Label::new());
                counter.inc_by(total.saturating_sub(counter.get()));
            }
        }
    }
}
