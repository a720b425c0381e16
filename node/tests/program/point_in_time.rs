//! Point-in-time recovery as an operator uses it. The checks share one cluster.

use quoit_client::tracking::WaitError;
use quoit_client::{ReadError, TableChangeError};
use quoit_sandbox::{Up, fails, succeeds, until};
use serde_json::json;

use crate::backup::held;
use crate::cluster;

#[test]
fn a_table_is_restored_to_the_time_before_a_mistake() {
    let up = cluster().vnodes(16).start();
    let before = undo_a_mistake(&up);
    refuse_what_cannot_be_restored(&up, &before);
    restore_with_the_library(&up);
    keep_the_order_of_keys(&up);
    obey_the_roles(&up);
    keep_the_setting_in_exports(&up);
    // A majority of each key's replicas is enough.
    up.kill("n3");
    up.run(&["restore", "--table", "orders", "--at", &before, "--into", "without-n3"]);
    assert_eq!(held(&up.client(), "without-n3"), held(&up.client(), "orders-before"));
    up.stop();
}

#[test]
#[ignore = "slow: .ci/deep stories"]
fn a_history_moves_to_new_nodes_and_is_restored_in_both_datacenters() {
    let launcher = cluster().nodes(4).datacenters(2).replication(2).vnodes(16);
    let up = launcher.start();
    run(&up, "tables create orders --n dc1=2,dc2=1 --recovery 1d");
    let client = up.client();
    let orders = client.table("orders").expect("it was created");
    let write_all = |value: &'static str| {
        let write = |key| orders.replace(format!("order {key}"), value).expect("all are up");
        (0..40).map(|key| write(key).dot.time.wall()).max().expect("there are keys").utc_text()
    };
    let before = write_all("paid");
    let wanted = held(&client, "orders");
    std::thread::sleep(std::time::Duration::from_millis(2));
    write_all("lost");
    client.close();
    up.stop();

    let up = launcher.nodes(6).start();
    up.wait_for_states(&["serving"; 6]);
    let restored = up.json(&["restore", "--table", "orders", "--at", &before, "--into", "paid"]);
    assert_eq!(restored["datacenters"], json!({ "dc1": 2, "dc2": 1 }));
    assert_eq!(held(&up.client(), "paid"), wanted);
    up.stop();
}

#[test]
fn one_command_undoes_a_bad_deployment_while_clients_go_on() {
    let up = cluster().vnodes(16).start();
    run(&up, "tables create accounts --recovery 1d --feed on --ttl 1h");
    run(&up, "tables create ledger --recovery 1d");
    run(&up, "tables create audit --recovery 1d");
    run(&up, "index create ledger by-user --partition /user");
    run(&up, "put accounts ann 100");
    run(&up, "put audit began 1");
    let client = up.client();
    let [accounts, ledger] = ["accounts", "ledger"].map(|it| client.table(it).expect("created"));
    let written = ledger.replace("opening", r#"{"user":"ann"}"#).expect("written");
    // A write can count as a quarter of a second later than its dot.
    let before = quoit_client::WallTime(written.dot.time.wall().0 + 250);
    let wanted = ["accounts", "ledger", "audit"].map(|table| held(&client, table));
    until("the time has passed", || now() > before);

    let transfer = client.inner().transaction().add(accounts.inner(), "ann", -30);
    let transfer = transfer.add(accounts.inner(), "ben", 30).put(ledger.inner(), "bad", "{}");
    client.wait(transfer.run()).expect("it commits");
    run(&up, "tables truncate ledger --yes");
    run(&up, "tables drop audit --yes");
    let at = &before.utc_text();
    up.fails(&["restore", "--at", at], 2, "add --replace");
    up.fails(&["restore", "--at", at, "--replace"], 2, "add --yes");
    assert_eq!(run(&up, "get accounts ben"), "30");

    up.run(&["restore", "--at", at, "--replace", "--yes"]);
    assert_eq!(["accounts", "ledger", "audit"].map(|table| held(&client, table)), wanted);
    assert!(accounts.get("ben").expect("the handle follows").is_absent());
    let tables = up.json(&["tables"]);
    let names = tables["tables"].as_array().into_iter().flatten().map(|it| &it["table"]);
    assert_eq!(Vec::from_iter(names), ["accounts", "audit", "ledger"]);
    let [accounts, _, ledger] = [0, 1, 2].map(|at| &tables["tables"][at]);
    assert_eq!(
        (&accounts["ttl_ms"], &accounts["feed"]["phase"]),
        (&json!(3_600_000), &json!("active"))
    );
    assert_eq!(accounts["recovery"]["period_ms"], 86_400_000);
    assert_eq!(ledger["indexes"][0]["phase"], "active");

    // The restore can be undone too.
    let replaced =
        tables["dropped"].as_array().into_iter().flatten().find(|it| it["table"] == "accounts");
    let ended = replaced.expect("it is kept")["dropped_ms"].as_u64().expect("a time");
    let at = quoit_client::WallTime(ended - 1).utc_text();
    up.run(&["restore", "--table", "accounts", "--at", &at, "--replace", "--yes"]);
    assert_eq!(run(&up, "get accounts ben"), "30");
    up.stop();
}

#[test]
fn a_restore_of_all_tables_passes_over_newer_ones_and_names_what_it_leaves() {
    let up = cluster().nodes(1).vnodes(16).start();
    run(&up, "tables create old --recovery 1h");
    let old = up.client().table("old").expect("it was created");
    let written = old.replace("k", "good").expect("written");
    let before = quoit_client::WallTime(written.dot.time.wall().0 + 250);
    until("the time has passed", || now() > before);
    for line in [
        "put old k bad",
        "tables create new --recovery 1h",
        "tables create gone --recovery 1h",
        "tables drop gone --yes",
        // A newer table has had the name that the old one gets.
        "tables create old-v1 --recovery 1h",
        "tables drop old-v1 --yes",
        "tables rename old old-v1",
        "tables create old",
    ] {
        run(&up, line);
    }
    up.fails(&["restore", "--at", "10 minutes ago", "--replace", "--yes"], 2, "no table had");
    let at = &before.utc_text();
    up.fails(&["restore", "--table", "new", "--at", at, "--replace", "--yes"], 2, "not to");

    let left = [
        ("new", "its history begins after that time"),
        ("old", "it has no point-in-time recovery"),
    ];
    let remarks =
        left.map(|(name, why)| format!("the table {name} is left as it is, because {why}"));
    up.fails(&["restore", "--at", at, "--replace"], 2, &remarks.join("; "));
    let restore = ["restore", "--at", at, "--replace", "--yes"];
    up.fails(&restore, 0, &format!("\n{}", remarks.join("\n")));
    assert_eq!(run(&up, "get old-v1 k"), "good");
    let answer = up.json(&restore);
    assert_eq!(
        answer["left"],
        json!(left.map(|(name, why)| json!({ "table": name, "reason": why })))
    );
    assert_eq!(
        (&answer["tables"][0]["table"], &answer["tables"][1]),
        (&json!("old-v1"), &json!(null))
    );
    up.stop();
}

#[test]
fn a_dropped_table_can_be_restored_until_it_is_purged() {
    let up = cluster().nodes(1).vnodes(16).start();
    run(&up, "tables create shop-orders --recovery 1h");
    run(&up, "put shop-orders 1 paid");
    let client = up.client();
    let orders = client.table("shop-orders").expect("it was created");
    // The source of a running restore is dropped.
    client.wait(client.inner().restore_table(orders.inner(), None, "copy")).expect("it begins");
    run(&up, "tables drop shop-orders --yes");
    client.wait(client.inner().wait_for_restore("copy")).expect("the source is kept");
    assert_eq!(run(&up, "get copy 1"), "paid");
    assert!(matches!(orders.get("1"), Err(ReadError::UnknownTable { .. })));
    assert!(run(&up, "tables").contains("DROPPED TABLE"));

    let other = up.issue_client("games", &["--role", "admin", "--table", "games-*"]);
    let listed = succeeds(up.quoit().arg("--client").arg(&other).args(["tables", "--json"]));
    assert!(!listed.contains("dropped"), "{listed}");

    run(&up, "restore --table shop-orders --at now");
    assert_eq!(run(&up, "get shop-orders 1"), "paid");
    run(&up, "tables drop shop-orders --purge --yes");
    assert_eq!(up.json(&["tables"])["dropped"], json!(null));
    up.fails(&["restore", "--table", "shop-orders", "--at", "now"], 2, "no table");
    up.stop();
}

pub(crate) fn now() -> quoit_client::WallTime {
    let since_1970 = std::time::UNIX_EPOCH.elapsed().expect("the clock is set");
    quoit_client::WallTime(since_1970.as_millis().try_into().expect("the time fits"))
}

fn run(up: &Up, line: &str) -> String {
    up.run(&Vec::from_iter(line.split(' ')))
}

/// Returns a time before the mistake.
fn undo_a_mistake(up: &Up) -> String {
    run(up, "tables create orders --policy register");
    run(up, r#"put orders kept {"user":"ann"}"#);
    run(up, "index create orders by-user --partition /user");
    run(up, "tables alter orders --recovery 7d");
    run(up, r#"put orders changed {"user":"ben"} --ttl 1h"#);
    let client = up.client();
    let orders = client.table("orders").expect("it was created");
    let before =
        orders.replace("deleted", "x".repeat(100_000)).expect("written").dot.time.wall().utc_text();
    let wanted = held(&client, "orders");
    assert!(wanted.values().flatten().any(|(_, expires)| expires.is_some()));

    run(up, "tables alter orders --feed on");
    run(up, r#"put orders changed {"user":"nobody"}"#);
    run(up, "delete orders deleted");
    run(up, "tables alter orders --feed off");
    run(up, "put orders added 1");
    let restored =
        up.json(&["restore", "--table", "orders", "--at", &before, "--into", "orders-before"]);
    assert_eq!(
        (&restored["restore"]["state"], &restored["recovery"]),
        (&json!("done"), &json!(null))
    );
    assert_eq!(held(&client, "orders-before"), wanted);
    assert_eq!(restored["indexes"][0]["phase"], "active");
    assert!(run(up, "tables").contains("orders  active    7d "));
    before
}

fn refuse_what_cannot_be_restored(up: &Up, before: &str) {
    run(up, "tables create carts");
    up.fails(&["tables", "alter", "carts", "--recovery", "7d"], 2, "only register tables");
    up.fails(&["tables", "alter", "orders", "--recovery", "36d"], 2, "1 hour to 35 days");
    for (table, at, into, because) in [
        ("orders", "10 minutes ago", "early", "can be restored to the times from 20"),
        ("orders", "2999-01-01T00:00:00Z", "late", ", not to 2999-01-01T00:00:00.000Z"),
        ("orders", before, "carts", "choose another name"),
        ("carts", "now", "copy", "--recovery 7d"),
    ] {
        up.fails(&["restore", "--table", table, "--at", at, "--into", into], 2, because);
    }
}

fn restore_with_the_library(up: &Up) {
    let client = up.client();
    let orders = client.table("orders").expect("it was created");
    let restore = |into| client.wait(client.inner().restore_table(orders.inner(), None, into));
    let wait_for = |table| client.wait(client.inner().wait_for_restore(table));
    assert!(matches!(restore("orders-before"), Err(TableChangeError::Exists)));
    assert!(matches!(wait_for("carts"), Err(WaitError::Withdrawn(_))));
    restore("orders-now").expect("the name is free");
    wait_for("orders-now").expect("it ends");
    assert_eq!(held(&client, "orders-now"), held(&client, "orders"));
}

fn keep_the_order_of_keys(up: &Up) {
    run(up, "tables create words --ordered --recovery 1h");
    for word in ["pear", "apple", "fig"] {
        run(up, &format!("put words {word} fruit"));
    }
    run(up, "restore --table words --at now --into fruits");
    assert_eq!(run(up, "scan fruits"), "apple\tfruit\nfig\tfruit\npear\tfruit\n");
}

fn obey_the_roles(up: &Up) {
    let directory = up.issue_client("shop", &["--role", "admin", "--table", "shop-*"]);
    let as_shop = |line: &str| {
        let mut command = up.quoit();
        command.arg("--client").arg(&directory).args(line.split(' '));
        command
    };
    fails(&mut as_shop("restore --table orders --at now --into shop-orders"), 5, "may not read");
    succeeds(&mut as_shop("tables create shop-carts --recovery 1d"));
    succeeds(&mut as_shop("put shop-carts ann 1"));
    succeeds(&mut as_shop("restore --table shop-carts --at now --into shop-copy"));
    assert_eq!(held(&up.client(), "shop-copy"), held(&up.client(), "shop-carts"));
}

fn keep_the_setting_in_exports(up: &Up) {
    let file = up.path("words.jsonl").display().to_string();
    up.run(&["export", "words", "--format", "jsonl", "--output", &file]);
    run(up, &format!("import {file} --table imported --restore --create --policy register"));
    let tables = up.json(&["tables"])["tables"].take();
    let imported = tables.as_array().into_iter().flatten().find(|it| it["table"] == "imported");
    assert_eq!(imported.expect("it was created")["recovery"]["period_ms"], 3_600_000);
}
