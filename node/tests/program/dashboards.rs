//! The dashboard and the alert rules use only series that a node exports, and the manual lists all of them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use quoit_admin::sample::{tracked_record, tracked_status};
use quoit_protocol::feed::sweep_entry;
use quoit_protocol::status::{
    HintStatus, MemberStatus, NodeStatus, ScrubStatus, StorageStatus, TableStatus,
};
use quoit_ring::layout::{Layout, Move, separated};
use quoit_ring::{
    ClusterId, ClusterRecord, Epoch, Member, NodeId, RingKey, ShardId, TableId, VnodeCount,
    VnodeIndex, Zone, assignment,
};
use quoit_server::directories::{Directories, Directory};
use quoit_server::metrics::{Metrics, RequestOutcome};
use quoit_server::transport::TransportStats;

use crate::generated_page;

fn read(name: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("dashboards").join(name);
    fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// The status of a node that has a peer and keeps hints for it. The series of a peer exist only with such a status.
fn status() -> NodeStatus {
    let member = |node, up| MemberStatus { node: NodeId(node), up, clock_offset_ms: -1_500 };
    NodeStatus {
        node: NodeId(1),
        state: "degraded".to_owned(),
        problems: vec!["one".to_owned()],
        epoch: Epoch(7),
        boot_count: 1,
        uptime_ms: 1,
        version: String::new(),
        members: vec![member(1, true), member(2, false)],
        tables: vec![TableStatus { table: TableId(1), live_keys: 5, tombstones: 2, bytes: 9 }],
        storage: StorageStatus::default(),
        counters: [("hints_delivered", 3), ("collected", 4), ("copied_vnodes", 5)]
            .map(|(name, count)| (name.to_owned(), count))
            .to_vec(),
        incarnation: 1,
        replica_vnodes: 8,
        recovering_vnodes: 0,
        hints: vec![HintStatus {
            target: NodeId(2),
            is_data: false,
            number: 6,
            bytes: 60,
            oldest_ms: 2_500,
            per_second: 0,
        }],
        scrub: ScrubStatus { permille: 250, ..ScrubStatus::default() },
        repair: None,
        activity: None,
        jobs: Vec::new(),
    }
}

/// Two virtual nodes are to move.
fn layout() -> Layout {
    let to_move = |vnode| Move { vnode: VnodeIndex(vnode), seat: 0, to: 1, is_joint: false };
    Layout { moves: vec![to_move(0), to_move(1)], ..Layout::default() }
}

/// A cluster with a node in each of these datacenters.
fn record(datacenters: &[&str]) -> ClusterRecord {
    let member = |(id, datacenter): (u64, &&str)| Member {
        id: NodeId(id),
        address: ([127, 0, 0, 1], 7_000).into(),
        zone: Zone { datacenter: (*datacenter).to_owned(), rack: "r".to_owned() },
        capacity: 1,
    };
    let members = (1..).zip(datacenters).map(member).collect();
    let vnodes = VnodeCount::new(8).expect("a power of two");
    let record = assignment::initial_record(ClusterId(7), RingKey(1, 2), vnodes, 1, members);
    separated(record.expect("valid"), 1).expect("valid")
}

/// What the transport has counted: bytes exchanged with nodes 2 and 3, and round trips to them.
fn traffic(bytes: [(u64, u64); 2]) -> TransportStats {
    let nodes = [NodeId(2), NodeId(3)];
    TransportStats {
        round_trips: nodes.into_iter().zip([40, 30].map(Duration::from_millis)).collect(),
        peer_bytes: nodes.into_iter().zip(bytes).collect(),
        ..TransportStats::default()
    }
}

#[test]
fn traffic_with_other_datacenters_is_counted_until_the_last_node_has_left() {
    let metrics = Metrics::new();
    let of_three = record(&["near", "far", "far"]);
    metrics.set_datacenters(&traffic([(10, 20), (1, 2)]), &of_three, NodeId(1));
    metrics.set_datacenters(&traffic([(15, 20), (1, 7)]), &of_three, NodeId(1));
    // Node 3 has left.
    metrics.set_datacenters(&traffic([(16, 20), (1, 9)]), &record(&["near", "far"]), NodeId(1));
    let counters = vec![("relayed_writes".to_owned(), 5)];
    metrics.set_status(&NodeStatus { counters, ..status() });
    let text = metrics.text();
    for line in [
        "quoit_datacenter_bytes_total{datacenter=\"far\",direction=\"in\"} 17",
        "quoit_datacenter_bytes_total{datacenter=\"far\",direction=\"out\"} 27",
        "quoit_datacenter_round_trip_seconds{datacenter=\"far\"} 0.04",
        "quoit_relayed_writes_total{result=\"answered\"} 5",
        "quoit_relayed_writes_total{result=\"repeated\"} 0",
    ] {
        assert!(text.contains(line), "{line}\n{text}");
    }
    assert!(!text.contains("datacenter=\"near\""), "{text}");
}

#[test]
fn a_cluster_whose_datacenters_do_not_count_separately_has_no_series_for_them() {
    let metrics = Metrics::new();
    let one = record(&["near", "near", "near"]);
    metrics.set_datacenters(&traffic([(10, 20), (1, 2)]), &one, NodeId(1));
    metrics.set_status(&status());
    let text = metrics.text();
    assert!(!text.contains("quoit_datacenter") && !text.contains("quoit_relayed"), "{text}");
}

/// The only data directory of a node.
fn directories(path: &str) -> Directories {
    let only = Directory::new(path.into(), vec![ShardId::WHOLE], None);
    Directories::new(NodeId(1), vec![only], |path| path.display().to_string())
}

#[test]
fn the_path_of_a_directory_stays_one_label() {
    let metrics = Metrics::new();
    metrics.set_directories(&directories("/a\"} 0\n\\"));
    let line = r#"quoit_directory_works{directory="/a\"} 0\n\\"} 1"#;
    assert!(metrics.text().lines().any(|it| it == line), "{}", metrics.text());
}

/// The metrics of a node with this status.
fn text() -> String {
    let metrics = Metrics::new();
    metrics.refusals.count("connections", "shop");
    metrics.table_requests.count(TableId(1), true, RequestOutcome::Done, Duration::ZERO);
    metrics.set_datacenters(
        &traffic([(1, 2), (3, 4)]),
        &record(&["near", "far", "far"]),
        NodeId(1),
    );
    let mut status = status();
    let of_backups = ["age_seconds", "interval_seconds", "pending", "uploaded_bytes", "failures"];
    status.counters.extend(of_backups.map(|name| (format!("backup_{name}"), 1)));
    metrics.take_tracking(&mut sweeping_status(), &tracked_record(true));
    metrics.set_status(&status);
    let mut limited = ClusterRecord::clone(&tracked_record(true));
    limited.tables[0].quota.rate_max = Some(std::num::NonZeroU64::MIN);
    metrics.set_quotas(&status, &limited);
    metrics.set_layout(Some(&layout()));
    metrics.set_directories(&directories("/"));
    for outcome in ["done", "condition_false", "refused", "overloaded", "unavailable", "unknown"] {
        metrics.api_request("dynamodb", "PutItem", outcome, Duration::ZERO);
        metrics.api_request("s3", "PutObject", outcome, Duration::ZERO);
    }
    for (_, name) in quoit_client::objects::Chore::ALL {
        metrics.set_chores(name, 1);
    }
    metrics
        .set_certificates(["node", "authority", "https"].map(|name| (name, UNIX_EPOCH)).to_vec());
    metrics.set_transport(&TransportStats {
        round_trips: vec![(NodeId(2), Duration::from_micros(150))],
        ..TransportStats::default()
    });
    metrics.text()
}

#[test]
fn a_status_is_shown_in_base_units() {
    let text = text();
    for line in [
        "quoit_serving 1",
        "quoit_problems 1",
        "quoit_cluster_epoch 7",
        "quoit_members{state=\"down\"} 1",
        "quoit_clock_offset_seconds{member=\"n2\"} -1.5",
        "quoit_round_trip_seconds{peer=\"n2\"} 0.00015",
        "quoit_keys{kind=\"tombstone\"} 2",
        "quoit_hints_total{outcome=\"delivered\"} 3",
        "quoit_copied_vnodes_total{} 5",
        "quoit_moves_left 2",
        "quoit_hints_waiting{target=\"n2\"} 6",
        "quoit_hints_oldest_seconds{target=\"n2\"} 2.5",
        "quoit_scrub_ratio 0.25",
    ] {
        assert!(text.contains(line), "{line}\n{text}");
    }
}

#[test]
fn the_series_of_a_table_disappear_with_its_data() {
    let metrics = Metrics::new();
    metrics.set_status(&status());
    for line in ["quoit_table_bytes{table_id=\"1\"} 9", "quoit_table_live_keys{table_id=\"1\"} 5"] {
        assert!(metrics.text().contains(line), "{line}\n{}", metrics.text());
    }
    let deleted = TableStatus { table: TableId(1), live_keys: 0, tombstones: 0, bytes: 0 };
    metrics.set_status(&NodeStatus { tables: vec![deleted], ..status() });
    assert!(!metrics.text().contains("table_id"), "{}", metrics.text());
}

#[test]
fn a_hundred_tables_have_series_of_requests_until_they_are_dropped_or_idle() {
    let metrics = Metrics::new();
    let read = |id| {
        metrics.table_requests.count(TableId(id), false, RequestOutcome::Done, Duration::ZERO);
    };
    let reads = |id: &str| {
        let labels = format!(r#"{{table_id="{id}",kind="read",outcome="done"}} "#);
        let text = metrics.text();
        let count = text.lines().find_map(|line| line.split_once(&labels));
        count.map(|(_, count)| count.parse::<u64>().expect("a number"))
    };
    (1..=150).for_each(read);
    read(100);
    assert_eq!(["1", "100", "101", "other"].map(reads), [Some(1), Some(2), None, Some(50)]);

    let mut record = quoit_admin::sample::record();
    record.tables.remove(0);
    metrics.table_requests.free_labels(&record);
    assert!(!metrics.text().contains(r#"table_id="1""#), "the table is dropped");
    [101, 102].into_iter().for_each(read);
    assert_eq!(["101", "102", "other"].map(reads), [Some(1), None, Some(51)]);

    for _ in 0..700 {
        read(2);
        metrics.table_requests.free_labels(&record);
    }
    read(102);
    assert_eq!(["2", "3", "102"].map(reads), [Some(701), None, Some(1)]);
}

/// The status of a node that runs the sweep of a tracked table.
fn sweeping_status() -> NodeStatus {
    let mut status = tracked_status(1, &[], 1_500);
    status.counters.extend([(sweep_entry(TableId(3)), 250), ("published_events".to_owned(), 7)]);
    status
}

#[test]
fn feeds_and_indexes_have_series_under_the_id_of_their_table_as_long_as_it_exists() {
    let metrics = Metrics::new();
    let show = |mut status: NodeStatus, record: &ClusterRecord| {
        metrics.take_tracking(&mut status, record);
        metrics.set_status(&status);
        metrics.text()
    };
    assert!(!show(status(), &record(&["near"])).contains("quoit_publish"));
    let text = show(sweeping_status(), &tracked_record(true));
    for line in [
        "quoit_table_lag_seconds{table_id=\"3\"} 1.5",
        "quoit_table_sweep_ratio{table_id=\"3\"} 0.25",
        "quoit_table_feed_bytes{table_id=\"3\"} 2048",
        "quoit_table_index_bytes{table_id=\"3\"} 1024",
        "quoit_published_events_total{} 7",
        "quoit_publisher_failures_total{} 0",
        "quoit_keys{kind=\"live\"} 34924",
    ] {
        assert!(text.contains(line), "{line}\n{text}");
    }
    assert!(!text.contains("table_id=\"4\"") && !text.contains("table_id=\"5\""), "{text}");
    let swept = show(tracked_status(1, &[], 0), &tracked_record(false));
    assert!(swept.contains("quoit_table_lag") && !swept.contains("quoit_table_sweep"), "{swept}");
    assert!(!show(status(), &record(&["near"])).contains("table_id=\"3\""));
}

#[test]
fn transactions_are_counted_and_their_decisions_are_neither_a_table_nor_an_index() {
    let (mut status, mut record) = (sweeping_status(), tracked_record(true));
    assert!(record.enable_transactions(TableId(3)));
    let table = record.table_by_id(TableId(3)).and_then(|it| it.decisions).expect("it was enabled");
    status.tables.push(TableStatus { table, live_keys: 1, tombstones: 0, bytes: 512 });
    let names = ["transactions", "refused_transactions", "aborted_tries", "resolved_intents"];
    status.counters.extend(names.map(str::to_owned).into_iter().zip(1..));
    let metrics = Metrics::new();
    metrics.take_tracking(&mut status, &record);
    metrics.set_status(&status);
    let text = metrics.text();
    for line in [
        "quoit_table_index_bytes{table_id=\"3\"} 1024",
        "quoit_transactions_total{outcome=\"done\"} 1",
        "quoit_transactions_total{outcome=\"refused\"} 2",
        "quoit_transaction_aborted_tries_total{} 3",
        "quoit_transaction_resolved_intents_total{} 4",
    ] {
        assert!(text.contains(line), "{line}\n{text}");
    }
    assert!(!text.contains(&format!("table_id=\"{}\"", table.0)), "{text}");
}

#[test]
fn the_age_of_backups_disappears_with_their_schedule() {
    let metrics = Metrics::new();
    let counters = vec![("backup_age_seconds".to_owned(), 7)];
    metrics.set_status(&NodeStatus { counters, ..status() });
    assert!(metrics.text().contains("quoit_backup_age_seconds{} 7"), "{}", metrics.text());
    metrics.set_status(&status());
    assert!(!metrics.text().contains("quoit_backup"), "{}", metrics.text());
}

#[test]
fn hint_series_disappear_with_the_hints() {
    let metrics = Metrics::new();
    metrics.set_status(&status());
    metrics.set_status(&NodeStatus { hints: Vec::new(), ..status() });
    assert!(!metrics.text().contains("target=\"n2\""), "{}", metrics.text());
}

/// All series names that a query may use, derived from the types in `/metrics`.
fn exported() -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for line in text().lines() {
        let Some((name, kind)) = line.strip_prefix("# TYPE ").and_then(|rest| rest.split_once(' '))
        else {
            continue;
        };
        let endings: &[&str] = match kind {
            "counter" => &["_total"],
            "histogram" => &["_bucket", "_sum", "_count"],
            "info" => &["_info"],
            _ => &[""],
        };
        names.extend(endings.iter().map(|ending| format!("{name}{ending}")));
    }
    names
}

/// The names of Quoit's series in a text.
fn named(text: &str) -> BTreeSet<String> {
    text.split(|c: char| !(c == '_' || c.is_ascii_alphanumeric()))
        .filter(|word| word.starts_with("quoit_"))
        .map(ToOwned::to_owned)
        .collect()
}

#[test]
fn dashboard_and_alerts_use_only_exported_series() {
    let exported = exported();
    assert!(exported.contains("quoit_requests_total"), "{exported:?}");
    for name in ["quoit.json", "alerts.yml"] {
        let named = named(&read(name));
        assert!(named.len() > 8, "{name} names {named:?}");
        let missing: Vec<_> = named.difference(&exported).collect();
        assert!(missing.is_empty(), "{name} names series that no node has: {missing:?}");
    }
}

#[test]
fn a_series_that_is_not_exported_is_found() {
    let planted = named("sum(rate(quoit_request_total[5m]))");
    assert_eq!(planted.difference(&exported()).count(), 1);
}

#[test]
fn the_manual_has_every_metric() {
    const HEAD: &str = "| metric | type | labels | meaning |\n|---|---|---|---|\n";
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/reference/metrics.md");
    let page = fs::read_to_string(path).expect("the page exists");
    let (prose, _) = page.split_once(HEAD).expect("the page ends with the table");
    let rows: BTreeSet<String> = text().split("# HELP ").skip(1).map(row_of).collect();
    generated_page::assert_is_current(path, &[prose, HEAD, &String::from_iter(rows)].concat());
    let exported = exported();
    assert_eq!(named(prose).difference(&exported).next(), None, "no node has this series");
}

/// The manual's row for a metric, from its lines in `/metrics` after `# HELP`.
fn row_of(metric: &str) -> String {
    let mut lines = metric.lines();
    let (name, help) = lines.next().and_then(|line| line.split_once(' ')).expect("a help text");
    let (_, kind) = lines.next().and_then(|line| line.rsplit_once(' ')).expect("a type");
    let mut labels = BTreeMap::<&str, BTreeSet<&str>>::new();
    for pairs in lines.filter_map(|line| line.split(['{', '}']).nth(1)) {
        for (label, value) in pairs.split(',').filter_map(|pair| pair.split_once('=')) {
            labels.entry(label).or_default().insert(value.trim_matches('"'));
        }
    }
    let labels = labels.into_iter().filter_map(|(label, values)| match label {
        // Every histogram has this label for its buckets.
        "le" => None,
        // The values of these labels differ between clusters.
        "commit" | "datacenter" | "directory" | "member" | "peer" | "shard" | "table_id"
        | "target" | "version" => Some(format!("`{label}`")),
        "pool" => Some(format!("`{label}`, such as connections")),
        "operation" if name.starts_with("quoit_api_") => {
            Some(format!("`{label}`, such as PutItem"))
        }
        _ => Some(format!("`{label}`: {}", Vec::from_iter(values).join(", "))),
    });
    let ending = match kind {
        "counter" => "_total",
        "info" => "_info",
        _ => "",
    };
    let (labels, help) = (Vec::from_iter(labels).join("; "), help.trim_end_matches('.'));
    format!("| `{name}{ending}` | {kind} | {labels} | {help} |\n")
}

#[test]
fn names_follow_the_conventions() {
    for name in exported() {
        let units = ["_milliseconds", "_ms", "_micros", "_kib", "_mib", "_percent"];
        assert!(!units.iter().any(|unit| name.contains(unit)), "{name} has no base unit");
        assert!(name.starts_with("quoit_") && !name.contains("total_total"), "{name}");
    }
}

#[test]
fn the_dashboard_is_json_with_a_query_in_each_panel() {
    let dashboard: serde_json::Value = serde_json::from_str(&read("quoit.json")).expect("JSON");
    let panels = dashboard["panels"].as_array().expect("panels");
    assert!(panels.len() > 20);
    for panel in panels {
        let targets = panel["targets"].as_array().expect("queries");
        assert!(targets.iter().all(|target| target["expr"].is_string()), "{}", panel["title"]);
    }
}
