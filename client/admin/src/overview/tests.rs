//! Tests of the overview.

use quoit_protocol::activity::{HotKey, LargeSet, Measured};
use quoit_protocol::backup::{BACKUP_AGE_SECONDS, BACKUP_INTERVAL_SECONDS, BACKUP_NEWEST};
use quoit_ring::{Naming, TableId, VnodeIndex};

use super::*;
use crate::sample;

fn key(name: &[u8]) -> ShownKey {
    ShownKey::new(TableId(2), VnodeIndex(3), name, b"")
}

fn status(id: u64, per_second: u64, p99_us: u64, age_ms: u64) -> NodeStatus {
    let operation = OperationActivity {
        name: "get".into(),
        per_second,
        p99_us,
        ..OperationActivity::default()
    };
    let hot = |name: &[u8], per_second| HotKey { key: key(name), per_second, writes_permille: 500 };
    let activity = Activity {
        hot_keys: vec![hot(b"a", per_second), hot(b"\xff", 1)],
        large_sets: vec![LargeSet { key: key(b"a"), siblings: id as u32, bytes: 9, age_ms }],
        exchanges: Vec::new(),
        partitions: sample::partitions(1_000 * id),
        slow_keys: vec![SlowKey { key: key(b"a"), is_write: true, took_us: 10_000 * id, age_ms }],
        measured: Measured { operations: vec![operation], ..Measured::default() },
    };
    NodeStatus { activity: Some(Box::new(activity)), ..sample::status(id, &[]) }
}

fn overview() -> ClusterOverview {
    let answers = [status(1, 100, 900, 5), status(2, 50, 2_000, 3)];
    ClusterOverview::of(sample::view(answers.into(), &[3]))
}

#[test]
fn rates_are_added_and_times_are_the_slowest() {
    let json = overview().json();
    assert_eq!(json["operations"][0]["per_second"], 150);
    assert_eq!(json["operations"][0]["p99_us"], 2_000);
    assert_eq!(json["hot_keys"][0]["per_second"], 150);
    assert_eq!(json["hot_keys"][0]["writes_per_second"], 75);
    assert_eq!(json["hot_keys"][0]["nodes"], json!(["n1", "n2"]));
    assert_eq!(json["hot_keys"][0]["table"], "carts");
    assert_eq!(json["hot_keys"][1]["key_base64"], "/w==");
    assert_eq!(json["nodes"][2]["state"], "no answer");
    assert_eq!(json["nodes"][0]["vnodes_first"], 2);
}

#[test]
fn a_member_that_misses_one_overview_is_shown_as_before_unless_it_is_down() {
    let earlier = [(NodeId(3), status(3, 7, 900, 5))].into();
    let json = overview().with_earlier_answers(&earlier).json();
    assert_eq!((&json["nodes"][2]["state"], &json["problems"]), (&"serving".into(), &json!([])));
    assert_eq!(json["operations"][0]["per_second"], 157);
    let mut overview = overview();
    for status in overview.view.answers.values_mut() {
        status.members.iter_mut().for_each(|member| member.up = member.node != NodeId(3));
    }
    let json = overview.with_earlier_answers(&earlier).json();
    assert_eq!(json["nodes"][2]["state"], "down");
}

#[test]
fn the_latest_report_of_a_sibling_set_counts() {
    let json = overview().json();
    assert_eq!(json["large_sets"].as_array().unwrap().len(), 1);
    assert_eq!(json["large_sets"][0]["siblings"], 2);
    // Slow requests for the same key are not combined.
    assert_eq!(json["slow_keys"].as_array().unwrap().len(), 2);
    assert_eq!(json["slow_keys"][0]["node"], "n2");
}

#[test]
fn the_last_backup_and_the_size_of_a_disk_are_null_unless_a_node_reports_them() {
    let mut overview = overview();
    assert_eq!(overview.json()["backups"], Value::Null);
    let reported = [
        (BACKUP_INTERVAL_SECONDS, 60),
        (BACKUP_NEWEST, 1_000),
        (BACKUP_AGE_SECONDS, 121),
        (DISK_SIZE_BYTES, 500),
    ];
    let second = overview.view.answers.get_mut(&NodeId(2)).unwrap();
    second.counters = reported.map(|(name, figure)| (name.to_owned(), figure)).to_vec();
    let json = overview.json();
    // The page reads these fields.
    let backups =
        ["age_seconds", "interval_seconds", "late", "uploading"].map(|it| &json["backups"][it]);
    assert_eq!(json!(backups), json!([121, 60, true, []]));
    assert_eq!(json!([0, 1].map(|at| &json["nodes"][at]["disk_size_bytes"])), json!([null, 500]));
}

#[test]
fn a_node_has_its_name_and_host_also_while_it_does_not_answer() {
    let mut overview = overview();
    let naming = Naming { name: "quoit-2".parse().ok(), host: "db3.example.com:7101".parse().ok() };
    overview.view.changes.names.set(NodeId(3), naming);
    let json = overview.json();
    let called = [0, 2].map(|at| ["name", "host"].map(|field| &json["nodes"][at][field]));
    assert_eq!(json!(called), json!([[null, null], ["quoit-2", "db3.example.com:7101"]]));
}

#[test]
fn a_costly_partition_is_listed_once_with_its_worst_report() {
    let json = overview().json();
    let [large, reads] =
        ["large_partitions", "dead_row_reads"].map(|it| json[it].as_array().unwrap());
    assert_eq!(
        (large.len(), &large[0]["key"], &large[0]["rows"]),
        (1, &json!("bob"), &json!(2_000))
    );
    assert_eq!((reads.len(), &reads[0]["index"]), (1, &json!("by-day")));
    assert_eq!((&reads[0]["table"], &reads[0]["dead_rows"]), (&json!("carts"), &json!(2_000)));
}
