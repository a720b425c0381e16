//! Metrics that show the status of the node: figures of its core and of its transport, which are read once a second.
//!
//! They come from the same [`NodeStatus`] as `quoit status --json`, so the two always agree.

use std::collections::BTreeMap;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use quoit_protocol::activity::Activity;
use quoit_protocol::status::NodeStatus;
use quoit_ring::NodeId;
use quoit_ring::layout::Layout;

use crate::transport::TransportStats;

pub(super) type Gauges = Family<Label, Gauge>;
pub(super) type Seconds = Family<Label, Gauge<f64, std::sync::atomic::AtomicU64>>;
pub(super) type Counters = Family<Label, Counter>;

/// The label of a series and its value; empty for a series without a label.
pub(super) type Label = Vec<(&'static str, String)>;

pub(super) fn label(name: &'static str, value: impl ToString) -> Label {
    vec![(name, value.to_string())]
}

/// The core's counters that are shown here: the name in the core, the metric, and the value of its label. Other
/// metrics show the other counters.
const COUNTERS: [(&str, CounterMetric, &str); 33] = [
    ("background_repairs", CounterMetric::Repairs, "background"),
    ("rebuilds", CounterMetric::Repairs, "rebuild"),
    ("older", CounterMetric::Detours, "greater_dot"),
    ("impatient_reads", CounterMetric::Detours, "impatient_read"),
    ("stand_ins", CounterMetric::Detours, "stand_in"),
    ("forwards", CounterMetric::Detours, "forward"),
    ("repeated_writes", CounterMetric::Detours, "repeated_write"),
    ("exchanges", CounterMetric::Exchanges, "ended"),
    ("failed_exchanges", CounterMetric::Exchanges, "failed"),
    ("repair_keys_in", CounterMetric::RepairKeys, "received"),
    ("repair_keys_out", CounterMetric::RepairKeys, "sent"),
    ("repair_bytes_in", CounterMetric::RepairBytes, "received"),
    ("repair_bytes_out", CounterMetric::RepairBytes, "sent"),
    ("collected", CounterMetric::Collected, ""),
    ("malformed", CounterMetric::Malformed, ""),
    ("hints_noted", CounterMetric::Hints, "noted"),
    ("hints_delivered", CounterMetric::Hints, "delivered"),
    ("hints_expired", CounterMetric::Hints, "expired"),
    ("hints_full", CounterMetric::Hints, "full"),
    ("hints_unreadable", CounterMetric::Hints, "unreadable"),
    ("hints_absent", CounterMetric::Hints, "absent"),
    ("hints_too_large", CounterMetric::Hints, "too_large"),
    ("hints_table_dropped", CounterMetric::Hints, "table_dropped"),
    ("hints_not_a_replica", CounterMetric::Hints, "not_a_replica"),
    ("copied_bytes", CounterMetric::CopiedBytes, ""),
    ("copied_vnodes", CounterMetric::CopiedVnodes, ""),
    ("abandoned_moves", CounterMetric::AbandonedMoves, ""),
    ("rounds", CounterMetric::Rounds, ""),
    ("round_attempts", CounterMetric::RoundAttempts, ""),
    ("transactions", CounterMetric::Transactions, "done"),
    ("refused_transactions", CounterMetric::Transactions, "refused"),
    ("aborted_tries", CounterMetric::AbortedTries, ""),
    ("resolved_intents", CounterMetric::ResolvedIntents, ""),
];

/// A metric that shows counters of the core.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum CounterMetric {
    Repairs,
    Detours,
    Exchanges,
    RepairKeys,
    RepairBytes,
    Collected,
    Malformed,
    Hints,
    CopiedBytes,
    CopiedVnodes,
    AbandonedMoves,
    Rounds,
    RoundAttempts,
    Transactions,
    AbortedTries,
    ResolvedIntents,
}

impl CounterMetric {
    /// Each metric with its name, the name of its label (empty if it has none), and its help text.
    const ALL: [(Self, &'static str, &'static str, &'static str); 16] = [
        (
            Self::Repairs,
            "repairs",
            "by",
            "Outdated replicas that were repaired after a request was answered",
        ),
        (Self::Detours, "detours", "kind", "Requests that needed an additional step, by kind"),
        (
            Self::Exchanges,
            "exchanges",
            "outcome",
            "Comparisons with other replicas that this node has started",
        ),
        (Self::RepairKeys, "repair_keys", "direction", "Keys that comparisons have transferred"),
        (Self::RepairBytes, "repair_bytes", "direction", "Bytes that comparisons have transferred"),
        (
            Self::Collected,
            "collected_keys",
            "",
            "Keys with garbage-collected versions or tombstones",
        ),
        (Self::Malformed, "malformed_messages", "", "Invalid messages from other nodes"),
        (Self::Hints, "hints", "outcome", "Hints for missed writes, by what became of them"),
        (
            Self::CopiedBytes,
            "copied_bytes",
            "",
            "Bytes that this node has copied to become an owner of virtual nodes",
        ),
        (Self::CopiedVnodes, "copied_vnodes", "", "Virtual nodes that have moved to this node"),
        (
            Self::AbandonedMoves,
            "abandoned_moves",
            "",
            "Moves of virtual nodes to this node that have to begin again",
        ),
        (
            Self::Rounds,
            "register_rounds",
            "",
            "Rounds for keys of register tables; each serves all requests that wait for its key",
        ),
        (
            Self::RoundAttempts,
            "register_attempts",
            "",
            "Attempts of rounds in register tables; many more than rounds if several nodes coordinate one key",
        ),
        (
            Self::Transactions,
            "transactions",
            "outcome",
            "Transactions that this node has coordinated to their end",
        ),
        (
            Self::AbortedTries,
            "transaction_aborted_tries",
            "",
            "Tries of this node's transactions that others have aborted; each is followed by a new try",
        ),
        (
            Self::ResolvedIntents,
            "transaction_resolved_intents",
            "",
            "Intents that this node has resolved, because they were overdue or in the way of an older transaction",
        ),
    ];
}

/// All series of this module.
#[derive(Debug)]
pub(super) struct StatusSeries {
    /// Each metric with the name of its label.
    counters: BTreeMap<CounterMetric, (&'static str, Counters)>,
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
        let counters = CounterMetric::ALL.map(|(metric, name, label, help)| {
            let family = Counters::default();
            registry.register(name, help, family.clone());
            (metric, (label, family))
        });
        let series = Self {
            counters: counters.into(),
            serving: Gauge::default(),
            problems: Gauge::default(),
            epoch: Gauge::default(),
            members: Gauges::default(),
            recovering_vnodes: Gauge::default(),
            clock_offset_seconds: Seconds::default(),
            round_trip_seconds: Seconds::default(),
            keys: Gauges::default(),
            hints_waiting: Gauges::default(),
            hints_waiting_bytes: Gauges::default(),
            hints_oldest_seconds: Seconds::default(),
            scrub_ratio: Gauge::default(),
            scrub_damage: Gauges::default(),
            queued_bytes: Gauge::default(),
            exchanges_running: Gauge::default(),
            exchange_vnodes_left: Gauge::default(),
            largest_siblings: Gauge::default(),
            staged_changes: Gauge::default(),
            moves_left: Gauge::default(),
            dropped_messages: Counters::default(),
            refused_connections: Counters::default(),
        };
        series.register(registry);
        // Prometheus needs the zeros to compute the first increase.
        series.show_counters(&[]);
        series
    }

    fn register(&self, registry: &mut Registry) {
        let gauges: [(&str, &str, &Gauge); 10] = [
            ("serving", "1 while the node serves, otherwise 0", &self.serving),
            (
                "problems",
                "Number of problems that `quoit status` shows for this node",
                &self.problems,
            ),
            ("cluster_epoch", "Version (epoch) of the cluster record", &self.epoch),
            (
                "recovering_vnodes",
                "Virtual nodes that this replica is still recovering; it does not count for them",
                &self.recovering_vnodes,
            ),
            ("transport_queued_bytes", "Bytes that wait to be sent", &self.queued_bytes),
            (
                "exchanges_running",
                "Running comparisons with other replicas (exchanges)",
                &self.exchanges_running,
            ),
            (
                "exchange_vnodes_left",
                "Virtual nodes that the running comparisons have not reached yet",
                &self.exchange_vnodes_left,
            ),
            (
                "largest_siblings",
                "Number of siblings of the key with the most, among recently requested keys",
                &self.largest_siblings,
            ),
            (
                "staged_changes",
                "Changes of members that wait for `quoit apply`",
                &self.staged_changes,
            ),
            (
                "moves_left",
                "Virtual nodes that still have to move to other members, in the whole cluster",
                &self.moves_left,
            ),
        ];
        for (name, help, gauge) in gauges {
            registry.register(name, help, gauge.clone());
        }
        let families: [(&str, &str, &Gauges); 5] = [
            (
                "members",
                "Members of the cluster, by their state as this node sees it",
                &self.members,
            ),
            ("keys", "Keys that this replica stores", &self.keys),
            (
                "hints_waiting",
                "Keys whose writes a node has missed and will receive",
                &self.hints_waiting,
            ),
            (
                "hints_waiting_bytes",
                "Bytes that wait for a node that missed writes",
                &self.hints_waiting_bytes,
            ),
            (
                "scrub_damage",
                "Damage that the scrub has found and not repaired yet",
                &self.scrub_damage,
            ),
        ];
        for (name, help, family) in families {
            registry.register(name, help, family.clone());
        }
        let seconds: [(&str, &str, &Seconds); 3] = [
            (
                "clock_offset_seconds",
                "Difference between the clock of a member and this node's clock",
                &self.clock_offset_seconds,
            ),
            ("round_trip_seconds", "Network round trip to another node", &self.round_trip_seconds),
            (
                "hints_oldest_seconds",
                "Age of the oldest write that waits for a node",
                &self.hints_oldest_seconds,
            ),
        ];
        for (name, help, family) in seconds {
            registry.register(name, help, family.clone());
        }
        registry.register(
            "scrub_ratio",
            "Progress of the scrub, from 0 to 1",
            self.scrub_ratio.clone(),
        );
        let dropped = self.dropped_messages.clone();
        registry.register("transport_dropped_messages", "Dropped messages to other nodes", dropped);
        let refused = self.refused_connections.clone();
        registry.register("transport_refused_connections", "Refused connections", refused);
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
        self.scrub_ratio.set(f64::from(status.scrub.permille) / 1_000.0);
        set_gauge(&self.scrub_damage, label("kind", "waiting_keys"), status.scrub.waiting);
        let hidden = u64::from(status.scrub.hidden);
        set_gauge(&self.scrub_damage, label("kind", "hidden_places"), hidden);
    }

    /// Updates the series of running exchanges and of the largest sibling set.
    pub(super) fn show_activity(&self, activity: &Activity) {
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
        for (counter, metric, value) in COUNTERS {
            let total = counts.iter().find(|count| count.0 == counter).map_or(0, |count| count.1);
            let (name, family) = &self.counters[&metric];
            let labels = if name.is_empty() { Label::new() } else { label(name, value) };
            raise_counter(family, labels, total);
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

/// Sets a counter to a total that is counted elsewhere. A counter never goes down.
pub(super) fn raise_counter(family: &Counters, labels: Label, total: u64) {
    let counter = family.get_or_create_owned(&labels);
    counter.inc_by(total.saturating_sub(counter.get()));
}

fn set_gauge(family: &Gauges, labels: Label, value: u64) {
    family.get_or_create_owned(&labels).set(gauge_value(value));
}

pub(super) fn set_seconds(family: &Seconds, labels: Label, value: f64) {
    family.get_or_create_owned(&labels).set(value);
}

/// The value of an integer gauge, which is signed.
pub(super) fn gauge_value(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}
