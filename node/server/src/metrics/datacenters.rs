//! Metrics of the traffic with other datacenters, by datacenter. They exist only if datacenters count separately.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use prometheus_client::registry::Registry;
use quoit_ring::{ClusterRecord, NodeId};

use super::series::{AddMetric, Counters, Seconds, label, raise_counter, set_seconds};
use crate::transport::TransportStats;

/// The core's counters of relayed requests, each with its value of the label `result`.
const RELAYED: [(&str, &str); 2] =
    [("relayed_writes", "answered"), ("repeated_relays", "repeated")];

/// All series of this module.
#[derive(Debug)]
pub(super) struct DatacenterSeries {
    bytes: Counters,
    round_trip_seconds: Seconds,
    relayed_writes: Counters,
    /// The bytes of each node, received and sent, that [`DatacenterSeries::bytes`] contains. Increases are added node by
    /// node: otherwise the departure of a node would hide those of its datacenter.
    counted: Mutex<BTreeMap<NodeId, (u64, u64)>>,
}

impl DatacenterSeries {
    /// Creates and registers all series.
    pub(super) fn new(registry: &mut Registry) -> Self {
        Self {
            bytes: registry.add(
                "datacenter_bytes",
                "Bytes of UDP packets exchanged with the nodes of another datacenter",
            ),
            round_trip_seconds: registry.add(
                "datacenter_round_trip_seconds",
                "Shortest network round trip to a node of another datacenter",
            ),
            relayed_writes: registry.add(
                "relayed_writes",
                "Writes that have reached a replica in another datacenter by way of its neighbour, or were repeated directly",
            ),
            counted: Mutex::default(),
        }
    }

    /// Updates the traffic with the datacenters in which `own` is not.
    pub(super) fn show(&self, stats: &TransportStats, record: &ClusterRecord, own: NodeId) {
        self.round_trip_seconds.clear();
        if !record.is_separate() {
            return;
        }
        let far = |node: NodeId| {
            record.datacenter(node).filter(|name| Some(*name) != record.datacenter(own))
        };
        let mut counted = self.counted.lock().unwrap_or_else(PoisonError::into_inner);
        for (node, (received, sent)) in &stats.peer_bytes {
            let Some(datacenter) = far(*node) else { continue };
            let before = counted.insert(*node, (*received, *sent)).unwrap_or_default();
            for (direction, more) in
                [("in", received.saturating_sub(before.0)), ("out", sent.saturating_sub(before.1))]
            {
                let labels = [label("datacenter", datacenter), label("direction", direction)];
                self.bytes.get_or_create_owned(&labels.concat()).inc_by(more);
            }
        }
        let mut least = BTreeMap::new();
        for (node, took) in &stats.round_trips {
            let Some(datacenter) = far(*node) else { continue };
            let least = least.entry(datacenter).or_insert(*took);
            *least = (*least).min(*took);
        }
        for (datacenter, took) in least {
            let labels = label("datacenter", datacenter);
            set_seconds(&self.round_trip_seconds, labels, took.as_secs_f64());
        }
        // Prometheus needs the zeros to compute the first increase.
        for (_, result) in RELAYED {
            raise_counter(&self.relayed_writes, label("result", result), 0);
        }
    }

    /// Updates the series that come from the core's counters.
    pub(super) fn show_counters(&self, counts: &[(String, u64)]) {
        for (name, total) in counts {
            if let Some((_, result)) = RELAYED.iter().find(|(counter, _)| counter == name) {
                raise_counter(&self.relayed_writes, label("result", result), *total);
            }
        }
    }
}
