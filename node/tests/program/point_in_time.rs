//! Point-in-time recovery as an operator uses it. The checks share one cluster.

use quoit_client::TableChangeError;
use quoit_client::tracking::WaitError;
use quoit_sandbox::{Up, fails, succeeds};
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
#[ignore = "slow: .ci/run stories"]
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
    let mut wanted = held(&client, "orders");
    wanted.values_mut().flatten().for_each(|(_, expires)| *expires = None);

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
