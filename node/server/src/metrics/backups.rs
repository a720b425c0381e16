//! The metrics of backups. The series exist only while backups are scheduled, so other clusters get no alerts.

use prometheus_client::registry::Registry;
use quoit_protocol::backup::{
    BACKUP_AGE_SECONDS, BACKUP_FAILURES, BACKUP_INTERVAL_SECONDS, BACKUP_PENDING,
    BACKUP_UPLOADED_BYTES,
};
use quoit_protocol::status::NodeStatus;

use super::series::{AddMetric, Counters, Gauges, Label, raise_counter, set_gauge};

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
    gauges: [(&'static str, Gauges); GAUGES.len()],
    counters: [(&'static str, Counters); COUNTERS.len()],
}

impl BackupSeries {
    pub(super) fn new(registry: &mut Registry) -> Self {
        Self {
            gauges: GAUGES.map(|(name, help)| (name, registry.add(name, help))),
            counters: COUNTERS.map(|(name, help)| (name, registry.add(name, help))),
        }
    }

    pub(super) fn show(&self, status: &NodeStatus) {
        for (name, family) in &self.gauges {
            match status.counter(name) {
                Some(value) => set_gauge(family, Label::new(), value),
                None => family.clear(),
            }
        }
        for (name, family) in &self.counters {
            if let Some(total) = status.counter(name) {
                raise_counter(family, Label::new(), total);
            }
        }
    }
}
