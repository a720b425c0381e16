//! Metrics that show the status of the node: figures of its core and of its transport, which are read once a second.
//!
//! They come from the same [`NodeStatus`] as `quoit status --json`, so the two always agree.

use std::collections::BTreeMap;

use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use quoit_protocol::activity::Activity;
use quoit_protocol::status::NodeStatus;
use quoit_ring::NodeId;
use quoit_ring::layout::Layout;

use super::series::{
    AddMetric, Counters, Gauges, Label, Seconds, gauge_value, label, raise_counter, set_gauge,
    set_seconds,
};
use crate::transport::TransportStats;

/// A metric that shows counters of the core.
struct CounterMetric {
    name: &'static str,
    help: &'static str,
    /// The name of the metric's label; empty if it has none.
    label: &'static str,
    /// The name of each counter in the core, with its value of the label.
    counters: &'static [(&'static str, &'static str)],
}

/// The core's counters that are shown here. Other metrics show the other counters.
const COUNTER_METRICS: [CounterMetric; 17] = [
    CounterMetric {
        name: "repairs",
        help: "Outdated replicas that were repaired after a request was answered",
        label: "by",
        counters: &[("background_repairs", "background"), ("rebuilds", "rebuild")],
    },
    CounterMetric {
        name: "detours",
        help: "Requests that needed an additional step, by kind",
        label: "kind",
        counters: &[
            ("older", "greater_dot"),
            ("impatient_reads", "impatient_read"),
            ("stand_ins", "stand_in"),
            ("forwards", "forward"),
            ("repeated_writes", "repeated_write"),
        ],
    },
    CounterMetric {
        name: "exchanges",
        help: "Comparisons with other replicas that this node has started",
        label: "outcome",
        counters: &[("exchanges", "ended"), ("failed_exchanges", "failed")],
    },
    CounterMetric {
        name: "repair_keys",
        help: "Keys that comparisons have transferred",
        label: "direction",
        counters: &[("repair_keys_in", "received"), ("repair_keys_out", "sent")],
    },
    CounterMetric {
        name: "repair_bytes",
        help: "Bytes that comparisons have transferred",
        label: "direction",
        counters: &[("repair_bytes_in", "received"), ("repair_bytes_out", "sent")],
    },
    CounterMetric {
        name: "collected_keys",
        help: "Keys with garbage-collected versions or tombstones",
        label: "",
        counters: &[("collected", "")],
    },
    CounterMetric {
        name: "malformed_messages",
        help: "Invalid messages from other nodes",
        label: "",
        counters: &[("malformed", "")],
    },
    CounterMetric {
        name: "hints",
        help: "Hints for missed writes, by what became of them",
        label: "outcome",
        counters: &[
            ("hints_noted", "noted"),
            ("hints_delivered", "delivered"),
            ("hints_expired", "expired"),
            ("hints_full", "full"),
            ("hints_unreadable", "unreadable"),
            ("hints_absent", "absent"),
            ("hints_too_large", "too_large"),
            ("hints_table_dropped", "table_dropped"),
            ("hints_not_a_replica", "not_a_replica"),
        ],
    },
    CounterMetric {
        name: "copied_bytes",
        help: "Bytes that this node has copied to become an owner of virtual nodes",
        label: "",
        counters: &[("copied_bytes", "")],
    },
    CounterMetric {
        name: "copied_vnodes",
        help: "Virtual nodes that have moved to this node",
        label: "",
        counters: &[("copied_vnodes", "")],
    },
    CounterMetric {
        name: "abandoned_moves",
        help: "Moves of virtual nodes to this node that have to begin again",
        label: "",
        counters: &[("abandoned_moves", "")],
    },
    CounterMetric {
        name: "register_rounds",
        help: "Rounds for keys of register tables; each serves all requests that wait for its key",
        label: "",
        counters: &[("rounds", "")],
    },
    CounterMetric {
        name: "register_attempts",
        help: "Attempts of rounds in register tables; many more than rounds if several nodes coordinate one key",
        label: "",
        counters: &[("round_attempts", "")],
    },
    CounterMetric {
        name: "calls_in_doubt",
        help: "Repeated calls that were carried out although nothing could tell whether an earlier attempt had made them",
        label: "",
        counters: &[("calls_in_doubt", "")],
    },
    CounterMetric {
        name: "transactions",
        help: "Transactions that this node has coordinated to their end",
        label: "outcome",
        counters: &[("transactions", "done"), ("refused_transactions", "refused")],
    },
    CounterMetric {
        name: "transaction_aborted_tries",
        help: "Tries of this node's transactions that others have aborted; each is followed by a new try",
        label: "",
        counters: &[("aborted_tries", "")],
    },
    CounterMetric {
        name: "transaction_resolved_intents",
        help: "Intents that this node has resolved, because they were overdue or in the way of an older transaction",
        label: "",
        counters: &[("resolved_intents", "")],
    },
];

/// All series of this module.
#[derive(Debug)]
pub(super) struct StatusSeries {
    /// Indexed like [`COUNTER_METRICS`].
    counters: [Counters; COUNTER_METRICS.len()],
    serving: Gauge,
    problems: Gauge,
    epoch: Gauge,
    members: Gauges,
    recovering_vnodes: Gauge,
    clock_offset_seconds: Seconds,
    round_trip_seconds: Seconds,
    keys: Gauges,
    hints_waiting: Gauges,
    hints_waiting_bytes: Gauges,
    hints_oldest_seconds: Seconds,
    scrub_ratio: Gauge<f64, std::sync::atomic::AtomicU64>,
    scrub_damage: Gauges,
    queued_bytes: Gauge,
    exchanges_running: Gauge,
    exchange_vnodes_left: Gauge,
    largest_siblings: Gauge,
    staged_changes: Gauge,
    moves_left: Gauge,
    dropped_messages: Counters,
    refused_connections: Counters,
}

impl StatusSeries {
    /// Creates and registers all series.
    pub(super) fn new(registry: &mut Registry) -> Self {
        let series = Self {
            counters: COUNTER_METRICS.map(|metric| registry.add(metric.name, metric.help)),
            serving: registry.add("serving", "1 while the node serves, otherwise 0"),
            problems: registry
                .add("problems", "Number of problems that `quoit status` shows for this node"),
            epoch: registry.add("cluster_epoch", "Version (epoch) of the cluster record"),
            recovering_vnodes: registry.add(
                "recovering_vnodes",
                "Virtual nodes that this replica is still recovering; it does not count for them",
            ),
            queued_bytes: registry.add("transport_queued_bytes", "Bytes that wait to be sent"),
            exchanges_running: registry
                .add("exchanges_running", "Running comparisons with other replicas (exchanges)"),
            exchange_vnodes_left: registry.add(
                "exchange_vnodes_left",
                "Virtual nodes that the running comparisons have not reached yet",
            ),
            largest_siblings: registry.add(
                "largest_siblings",
                "Number of siblings of the key with the most, among recently requested keys",
            ),
            staged_changes: registry
                .add("staged_changes", "Changes of members that wait for `quoit apply`"),
            moves_left: registry.add(
                "moves_left",
                "Virtual nodes that still have to move to other members, in the whole cluster",
            ),
            members: registry
                .add("members", "Members of the cluster, by their state as this node sees it"),
            keys: registry.add("keys", "Keys that this replica stores"),
            hints_waiting: registry
                .add("hints_waiting", "Keys whose writes a node has missed and will receive"),
            hints_waiting_bytes: registry
                .add("hints_waiting_bytes", "Bytes that wait for a node that missed writes"),
            scrub_damage: registry
                .add("scrub_damage", "Damage that the scrub has found and not repaired yet"),
            clock_offset_seconds: registry.add(
                "clock_offset_seconds",
                "Difference between the clock of a member and this node's clock",
            ),
            round_trip_seconds: registry
                .add("round_trip_seconds", "Network round trip to another node"),
            hints_oldest_seconds: registry
                .add("hints_oldest_seconds", "Age of the oldest write that waits for a node"),
            scrub_ratio: registry.add("scrub_ratio", "Progress of the scrub, from 0 to 1"),
            dropped_messages: registry
                .add("transport_dropped_messages", "Dropped messages to other nodes"),
            refused_connections: registry
                .add("transport_refused_connections", "Refused connections"),
        };
        // Prometheus needs the zeros to compute the first increase.
        series.show_counters(&[]);
        series
    }

    /// Updates the series that come from the core's status.
    pub(super) fn show(&self, status: &NodeStatus) {
        self.show_counters(&status.counters);
        self.serving.set(i64::from(status.state != "starting"));
        self.problems.set(gauge_value(status.problems.len() as u64));
        self.epoch.set(gauge_value(status.epoch.0));
        self.recovering_vnodes.set(i64::from(status.recovering_vnodes));
        for (state, up) in [("up", true), ("down", false)] {
            let number = status.members.iter().filter(|member| member.up == up).count();
            set_gauge(&self.members, label("state", state), number as u64);
        }
        self.clock_offset_seconds.clear();
        for member in status.members.iter().filter(|member| member.node != status.node) {
            let seconds = member.clock_offset_ms as f64 / 1_000.0;
            set_seconds(&self.clock_offset_seconds, label("member", member.node), seconds);
        }
        let sum = |of: fn(&quoit_protocol::status::TableStatus) -> u64| {
            status.tables.iter().map(of).sum::<u64>()
        };
        set_gauge(&self.keys, label("kind", "live"), sum(|table| table.live_keys));
        set_gauge(&self.keys, label("kind", "tombstone"), sum(|table| table.tombstones));
        self.show_hints(status);
        if let Some(activity) = &status.activity {
            self.show_activity(activity);
        }
        self.scrub_ratio.set(f64::from(status.scrub.permille) / 1_000.0);
        set_gauge(&self.scrub_damage, label("kind", "waiting_keys"), status.scrub.waiting);
        let hidden = u64::from(status.scrub.hidden);
        set_gauge(&self.scrub_damage, label("kind", "hidden_places"), hidden);
    }

    /// Updates the series of running exchanges and of the largest sibling set.
    fn show_activity(&self, activity: &Activity) {
        let running = || activity.exchanges.iter().filter_map(|exchange| exchange.running);
        self.exchanges_running.set(gauge_value(running().count() as u64));
        let left = running().map(|exchange| u64::from(exchange.left)).sum();
        self.exchange_vnodes_left.set(gauge_value(left));
        let largest = activity.large_sets.first().map_or(0, |set| set.siblings);
        self.largest_siblings.set(i64::from(largest));
    }

    /// Updates the series of membership changes. `None`: the members have never changed.
    pub(super) fn show_layout(&self, layout: Option<&Layout>) {
        let (staged, moves) = layout.map_or((0, 0), |layout| {
            let steps = layout.rescaling().map_or(0, |it| it.steps_left());
            (layout.staged.len() + layout.staged_replicas().len(), layout.moves.len() + steps)
        });
        self.staged_changes.set(gauge_value(staged as u64));
        self.moves_left.set(gauge_value(moves as u64));
    }

    fn show_hints(&self, status: &NodeStatus) {
        let mut waiting: BTreeMap<NodeId, (u64, u64, u64)> = BTreeMap::new();
        for hints in &status.hints {
            let (number, bytes, oldest_ms) = waiting.entry(hints.target).or_default();
            *number += hints.number;
            *bytes += hints.bytes;
            *oldest_ms = (*oldest_ms).max(hints.oldest_ms);
        }
        // Without this, a node whose hints have all been delivered would keep its last figures.
        self.hints_waiting.clear();
        self.hints_waiting_bytes.clear();
        self.hints_oldest_seconds.clear();
        for (target, (number, bytes, oldest_ms)) in waiting {
            let of_target = label("target", target);
            set_gauge(&self.hints_waiting, of_target.clone(), number);
            set_gauge(&self.hints_waiting_bytes, of_target.clone(), bytes);
            set_seconds(&self.hints_oldest_seconds, of_target, oldest_ms as f64 / 1_000.0);
        }
    }

    fn show_counters(&self, counts: &[(String, u64)]) {
        for (metric, family) in COUNTER_METRICS.iter().zip(&self.counters) {
            for (counter, value) in metric.counters {
                let total = counts.iter().find(|it| it.0 == *counter).map_or(0, |it| it.1);
                let labels =
                    if metric.label.is_empty() { Label::new() } else { label(metric.label, value) };
                raise_counter(family, labels, total);
            }
        }
    }

    /// Updates the series that come from the transport.
    pub(super) fn show_transport(&self, stats: &TransportStats) {
        self.queued_bytes.set(gauge_value(stats.queued_bytes));
        for (reason, total) in
            [("unconnected", stats.dropped_unconnected), ("full", stats.dropped_full)]
        {
            raise_counter(&self.dropped_messages, label("reason", reason), total);
        }
        for (reason, total) in [
            ("handshake", stats.refused),
            ("too_many", stats.turned_away),
            ("shed", stats.shed),
            ("garbage", stats.garbage),
            ("not_reading", stats.cut_off),
        ] {
            raise_counter(&self.refused_connections, label("reason", reason), total);
        }
        self.round_trip_seconds.clear();
        for (peer, took) in &stats.round_trips {
            set_seconds(&self.round_trip_seconds, label("peer", peer), took.as_secs_f64());
        }
    }
}
