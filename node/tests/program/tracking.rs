//! Feeds and indexes as an operator meets them: in the status, in the audit log, in restores and in exports. The checks share one
//! cluster.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use quoit_cli::Definitions;
use quoit_client::feed::{Scope, Start};
use quoit_client::index::SortRange;
use quoit_client::tracking::{
    FeedOptions, IndexDefinition, IndexField, IndexKind, LaneCount, TrackingChange,
};
use quoit_client::{ConflictPolicy, Context, TableOptions};
use quoit_sandbox::{LIMIT, Up, until, wanted};
use serde_json::{Value, json};

use crate::backup::held;
use crate::cluster;

/// Number of keys whose values fit the index. One more has a field that is too long for it.
const KEYS: u64 = 20;

#[test]
fn feeds_and_indexes_are_shown_and_are_kept_by_restores_and_exports() {
    let up = cluster().nodes(1).start();
    fill(&up);
    check_status_and_audit(&up);
    check_restore(&up);
    check_export(&up, up.scratch());
    check_that_clients_follow_a_rebuilt_index(&up);
    up.stop();
}

fn by_user() -> TrackingChange {
    let user = IndexField::Pointer("/user".to_owned());
    TrackingChange::CreateIndex(IndexDefinition::new("by-user", IndexKind::Global(user), None))
}

fn track(up: &Up, table: &str, change: TrackingChange) {
    let client = up.client();
    client.wait(client.inner().change_tracking(table, [change])).expect("the node is up");
}

/// Creates `orders` with a feed, and gives it an index after its data.
fn fill(up: &Up) {
    let client = up.client();
    let options = TableOptions {
        replication: 1,
        policy: ConflictPolicy::Register,
        ..TableOptions::default()
    };
    let mut feed = FeedOptions::default();
    (feed.retention_ms, feed.lanes) = (Some(7_200_000), LaneCount::try_from(2).ok());
    let created =
        client.inner().create_tracked_table("orders", options, [TrackingChange::EnableFeed(feed)]);
    client.wait(created).expect("the node is up");
    let orders = client.table("orders").expect("it was created");
    let users = (0..KEYS).map(|number| (number.to_string(), format!("user {}", number % 3)));
    for (key, user) in users.chain([("long".to_owned(), "x".repeat(5_000))]) {
        orders.put(key, json!({ "user": user }).to_string(), &Context::none()).expect("written");
    }
    track(up, "orders", by_user());
    wait_for_index(up, "orders");
}

/// Waits until the index of a table is active and has an entry for each value that fits.
fn wait_for_index(up: &Up, table: &str) {
    until("the index is filled", || {
        let client = up.client();
        let index =
            client.inner().record().table(table).and_then(|it| it.index("by-user").cloned());
        let index = index.expect("the table has the index");
        let sizes = client.wait(client.inner().table_sizes(LIMIT)).expect("the role allows it");
        let entries = sizes.get(index.id).map(|size| size.live_keys);
        wanted((index.phase.to_string(), entries), |it| *it == ("active".to_owned(), Some(KEYS)))
    });
}

fn definitions(up: &Up, table: &str) -> Definitions {
    Definitions::of(up.client().table(table).expect("it is there").inner().definition())
}

/// Checks that a table has the values, the feed and the index of `orders`.
#[track_caller]
fn check_copy(up: &Up, table: &str) {
    assert_eq!(held(&up.client(), table), held(&up.client(), "orders"));
    assert_eq!(definitions(up, table), definitions(up, "orders"));
    let status = up.json(&["status"]);
    let tables = status["tracked_tables"].as_array().expect("a list");
    let shown = tables.iter().find(|it| it["table"] == table).expect("it is tracked");
    assert_eq!(shown["indexes"][0]["phase"], "active", "the command waits for that");
    wait_for_index(up, table);
}

/// Checks that the feed of a copy begins with one event for each key.
fn check_events(up: &Up, table: &str) {
    let client = up.client();
    let table = client.table(table).expect("it is there");
    let read = async {
        let mut watch =
            table.inner().watch(Scope::Table, Start::Oldest).await.expect("it has a feed");
        let mut keys = BTreeSet::new();
        for _ in 0..=KEYS {
            assert!(keys.insert(watch.next().await.expect("the node is up").key));
        }
    };
    client.wait(async { tokio::time::timeout(LIMIT, read).await }).expect("no event is missing");
}

/// Each client has last heard of the old index.
fn check_that_clients_follow_a_rebuilt_index(up: &Up) {
    let clients = [up.client(), up.client(), up.client()];
    let [queried, scanned, verified] = clients.each_ref().map(|client| {
        let orders = client.table("orders").expect("it is there");
        orders.index("by-user").expect("it is active").inner().clone()
    });
    let query = || clients[0].wait(queried.query("user 1", SortRange::All).collect());
    let of_user = query().expect("the node is up");
    let all = clients[1].wait(scanned.scan().collect()).expect("the node is up");
    let mut scan = scanned.scan().page_items(2);
    let first = clients[1].wait(scan.next()).expect("the node is up").expect("a page").rows;

    track(up, "orders", TrackingChange::DropIndex("by-user".to_owned()));
    track(up, "orders", by_user());
    wait_for_index(up, "orders");
    assert!(!of_user.is_empty());
    assert_eq!(query(), Ok(of_user));
    let rest = clients[1].wait(scan.collect()).expect("the scan goes on");
    assert_eq!([first, rest].concat(), all);
    clients[2].wait(verified.verifier().run(drop)).expect("the new index is compared");

    track(up, "orders", TrackingChange::DropIndex("by-user".to_owned()));
    assert!(query().is_err_and(|error| error.to_string().contains("it was dropped")));

    // Another definition needs a new handle. The first one may still have the old definition, which refuses the range.
    let user = IndexField::Pointer("/user".to_owned());
    let sorted = IndexDefinition::new("by-user", IndexKind::Global(user.clone()), Some(user));
    track(up, "orders", TrackingChange::CreateIndex(sorted));
    wait_for_index(up, "orders");
    let query_range = async || {
        let index = scanned.table().index("by-user").await.expect("it is active");
        index.query("user 1", SortRange::Prefix("user".into())).collect().await
    };
    assert!((0..2).any(|_| clients[1].wait(query_range()).is_ok()));
}

fn check_status_and_audit(up: &Up) {
    until("the lag and the sizes are shown", || {
        let orders = up.json(&["status"])["tracked_tables"][0].take();
        let listed = up.json(&["tables"])["tables"][0].take();
        let sizes = [&orders["feed"]["bytes_estimate"], &listed["tracking_bytes_estimate"]];
        let are_shown =
            orders["lag_ms"].is_u64() && sizes.iter().all(|it| it.as_u64() > Some(5_000));
        wanted((orders, listed), |_| are_shown)
    });
    assert!(up.run(&["status"]).contains("active  1 active\n"));
    assert_eq!(up.json(&["top"])["nodes"][0]["live_keys"], KEYS + 1);
    up.run(&["snapshot", "create", "s"]);
    let audit = fs::read_to_string(up.directory.join("n1/data/audit.jsonl")).expect("it is on");
    assert!(
        audit.contains(r#""action":"alter_table","target":"orders: create index by-user""#),
        "{audit}"
    );
}

fn check_restore(up: &Up) {
    let folder = up.directory.join("n1/data/snapshots/s").display().to_string();
    let manifest = fs::read(Path::new(&folder).join("manifest.json")).expect("it was made");
    let manifest = &serde_json::from_slice::<Value>(&manifest).expect("JSON")["manifest"];
    assert_eq!(manifest["format"], 3, "earlier releases must refuse it, and say why");
    assert_eq!(manifest["tables"].as_array().map(Vec::len), Some(1), "hidden tables are left out");
    let dry: Value = up.json(&["restore", &folder, "--dry-run"]);
    assert_eq!(
        dry["tables"].as_array().map(Vec::len),
        Some(1),
        "hidden tables are left out: {dry}"
    );
    up.fails(&["restore", &folder, "--table", "orders/log"], 2, "it has orders\n");

    let new = |table| vec!["restore", &folder, "--table", "orders", "--into", table];
    let into = |table| [new(table), vec!["--merge", "--yes"]].concat();
    up.fails(&new("copy"), 0, "copy has a new feed");
    check_copy(up, "copy");
    check_events(up, "copy");
    let cursor = up.run(&["watch", "orders", "--limit", "0"]);
    up.fails(&["watch", "copy", "--from", cursor.trim(), "--limit", "0"], 2, "another table");
    // This is what an interrupted merge leaves behind, or one that was asked for the data only.
    up.run(&[into("later"), vec!["--untracked"]].concat());
    assert!(definitions(up, "later").is_empty());
    up.fails(&into("later"), 0, "0 written, 21 unchanged");
    check_copy(up, "later");

    up.run(&["delete", "copy", "long"]);
    up.run(&["delete", "copy", "7"]);
    up.fails(&into("copy"), 2, r#"1 key could not be restored into a table with a feed or indexes, such as the key "long""#);
    up.run(&["get", "copy", "7"]);
    track(up, "copy", TrackingChange::DropIndex("by-user".to_owned()));
    up.run(&into("copy"));
    check_copy(up, "copy");
}

fn check_export(up: &Up, scratch: &Path) {
    let file = scratch.join("orders.jsonl").display().to_string();
    up.run(&["export", "orders", "--format", "jsonl", "--output", &file]);
    let exported = fs::read_to_string(&file).expect("it was written");
    let (first, items) = exported.split_once('\n').expect("it has lines");
    assert_eq!(up.run(&["export", "orders", "--format", "jsonl", "--untracked"]), items);
    assert_eq!(up.run(&["export", "orders"]).lines().count() as u64, KEYS + 1);

    let import = |table| vec!["import", &file, "--restore", "--create", "--table", table];
    up.run(&import("imported"));
    check_events(up, "imported");
    // The second import meets the index, which would refuse one of the stored values. It writes the others again.
    up.run(&[import("imported"), vec!["--merge", "--yes"]].concat());
    check_copy(up, "imported");
    up.fails(
        &[import("wrong"), vec!["--policy", "latest"]].concat(),
        2,
        "only register tables can have indexes",
    );
    fs::write(&file, format!("{}\n{items}", first.replace("/user", "user"))).expect("it is ours");
    up.fails(&import("wrong"), 2, "is no JSON pointer");
    up.fails(&["keys", "wrong"], 2, "no table");
    up.run(&[import("plain"), vec!["--untracked"]].concat());
    assert!(definitions(up, "plain").is_empty());
}
