use quoit_protocol::status::{NodeStatus, TableStatus};
use quoit_ring::{ClusterRecord, TableId};

use super::*;
use crate::sample::{self, tracked_status, tracked_view};
use crate::{ClusterOverview, shortages};

fn healthy(lags_ms: [u64; 3]) -> Vec<NodeStatus> {
    (1..).zip(lags_ms).map(|(id, lag_ms)| tracked_status(id, &[], lag_ms)).collect()
}

/// The problems of a view that concern feeds and indexes.
fn problems(view: &ClusterView) -> Vec<Problem> {
    view.problems().into_iter().filter(|problem| problem.what.contains("the feed or")).collect()
}

#[test]
fn the_status_has_the_greatest_lag_the_phases_and_the_sizes() {
    let mut answers = healthy([0, 250, 40]);
    answers[2].counters.push((sweep_entry(TableId(3)), 425));
    let view = tracked_view(true, answers, &[]);
    assert_eq!(view.problems(), []);
    let json = view.json();
    let expected = json!([{
        "table": "orders",
        "lag_ms": 250,
        "sweep_permille": 425,
        "feed": { "phase": "active", "bytes_estimate": 2_048 },
        "indexes": [
            { "name": "by-user", "local": false, "phase": "active", "bytes_estimate": 1_024 },
            { "name": "by-day", "local": true, "phase": "filling", "bytes_estimate": null },
        ],
        "bytes_estimate": 3_072,
    }]);
    assert_eq!(json["tracked_tables"], expected);
    assert_eq!(json["nodes"][2]["counters"], json!({}), "lag and progress count nothing");
    assert_eq!(sample::view(healthy([0; 3]), &[]).json()["tracked_tables"], json!([]));
}

#[test]
fn a_high_lag_is_a_problem_unless_its_node_has_just_started() {
    let of = |answers| problems(&tracked_view(false, answers, &[]));
    assert_eq!(of(healthy([LAG_MS_MAX; 3])), []);
    let slow = of(healthy([0, 125_000, 61_000]));
    assert_eq!(slow[0].nodes, [NodeId(2), NodeId(3)]);
    assert!(slow[0].what.contains("orders lag behind the writes by up to 2m5s: the publishers"));
    let mut restarted = healthy([0, 3_600_000, 0]);
    restarted[1].uptime_ms = 2_000;
    assert_eq!(of(restarted), []);
}

#[test]
fn a_lag_without_a_majority_names_the_members_that_are_down() {
    let stopped = problems(&tracked_view(false, vec![tracked_status(1, &[2, 3], 90_000)], &[2, 3]));
    assert!(stopped[0].what.ends_with("1m30s: without n2 and n3, some keys have no majority"));
    assert!(stopped[0].remedy.as_ref().is_some_and(|it| it.starts_with("start n2 and n3 again")));
}

#[test]
fn the_wait_of_a_sweep_is_found_by_the_name_of_its_table() {
    let mut answers = healthy([0; 3]);
    let reported = format!("the new index {} n2", sweep_waits("orders"));
    answers[2].problems = vec!["the disk is full".to_owned(), reported.clone()];
    let view = tracked_view(true, answers, &[]);
    assert_eq!((view.sweep_wait("orders"), view.sweep_wait("order")), (Some(&*reported), None));
}

#[test]
fn hidden_tables_add_bytes_to_a_node_but_no_keys_and_no_shortages() {
    let json = ClusterOverview::of(tracked_view(false, healthy([0; 3]), &[])).json();
    let node = &json["nodes"][0];
    assert_eq!((&node["live_keys"], &node["tombstones"]), (&34_924.into(), &3.into()));
    assert_eq!(node["data_bytes"], (1 << 21) + 3_072);
    let whole: ClusterRecord = sample::tracked_record(false);
    let short: Vec<String> =
        shortages(&whole, |_, _, _| false).into_iter().map(|it| it.table).collect();
    assert_eq!(short, ["unicode", "carts", "orders"]);
}

#[test]
fn feeds_and_indexes_count_for_a_quota_but_decisions_do_not() {
    let mut record = sample::tracked_record(false);
    assert!(record.enable_transactions(TableId(3)));
    let table = &record.tables[2];
    let counted = |id| {
        let held = TableStatus { table: id, live_keys: 1, tombstones: 0, bytes: 100 };
        let status = |node| NodeStatus { tables: vec![held.clone()], ..sample::status(node, &[]) };
        let answers = (1..=3).map(|node| (quoit_ring::NodeId(node), status(node))).collect();
        TableSizes::of(&record, &answers).stored_bytes(&record, table)
    };
    assert_eq!(Vec::from_iter(table.hidden_tables().map(counted)), [300, 300, 0].map(Some));
}
