//! A tenant escapes no quota by a new table, a drop or a copy.

use std::num::NonZeroU64;

use quoit_client::{Context, Exceeded, QuotaChange, TableChangeError};
use quoit_sandbox::{fails, succeeds, until};

use super::privacy::{command_of, connect};
use super::run;
use crate::cluster;

#[tokio::test]
#[ignore = "slow: .ci/deep stories"]
async fn the_tables_and_buckets_of_a_prefix_get_full_together_and_take_data_again() {
    let up = cluster().nodes(1).start();
    run(&up, "tables create books-stock");
    run(&up, "access quota games-* --max-bytes 100K");
    let games = up.issue_client("games", &["--role", "admin", "--table", "games-*"]);
    let as_games = |line: &str| command_of(&up, &games, line);
    let client = connect(&games).await;
    for name in ["games-a", "games-b"] {
        succeeds(&mut as_games(&format!("tables create {name}")));
        let table = client.table(name).await.expect("it was created");
        table.put("k", vec![7; 60 << 10], &Context::none()).await.expect("there is room");
    }
    let problems = || up.json(&["status"])["problems"].to_string();
    until("the prefix is full", || problems().contains("the tables games-* are full together"));
    assert!(
        run(&up, "tables")
            .contains("games-* together: at most 100.0 KiB in all replicas, of which 120.")
    );

    succeeds(&mut as_games("tables create games-new"));
    fails(&mut as_games("put games-new k v"), 3, "games-new and the other tables games-* may hold");
    succeeds(&mut as_games("buckets create games-saves"));
    let file = up.path("save");
    std::fs::write(&file, "v").expect("ours");
    fails(&mut as_games(&format!("cp {} quoit://games-saves/k", file.display())), 3, "table full");
    // The commands have blocked the thread of the first client, so its connection may have ended.
    let table = connect(&games).await.table("games-a").await.expect("it exists");
    let refusal = table.put("l", "v", &Context::none()).await.expect_err("it is full");
    assert_eq!(refusal.exceeded(), Some(Exceeded::Bytes), "{refusal:?}");
    run(&up, "put books-stock k v");

    succeeds(&mut as_games("tables drop games-a --yes"));
    until("the prefix has room", || !problems().contains("full"));
    succeeds(&mut as_games("put games-new k v"));
}

#[tokio::test]
async fn only_operators_set_the_quota_of_a_prefix_and_a_restore_of_the_rules_brings_it_back() {
    let up = cluster().nodes(1).start();
    run(&up, "tables create games-a --max-rate 900");
    for (line, reason) in [
        ("access quota games-a --max-rate 5", "is no prefix"),
        ("access quota * --max-rate 5", "no table can be called"),
        ("access quota games-*", "--max-rate"),
    ] {
        up.fails(&Vec::from_iter(line.split(' ')), 2, reason);
    }
    let rate = [QuotaChange::Rate(NonZeroU64::new(700))];
    let games = up.issue_client("games", &["--role", "admin", "--table", "games-*"]);
    let refusal = connect(&games).await.change_prefix_quota("games-*", rate).await;
    assert!(matches!(refusal, Err(TableChangeError::Forbidden { .. })), "{refusal:?}");
    up.client_async().await.change_prefix_quota("games-*", rate).await.expect("it is an operator");

    let quota = || up.json(&["tables"])["tables"][0]["quota"].clone();
    assert_eq!([&quota()["max_rate"], &quota()["prefixes"][0]["max_rate"]], [900, 700]);
    assert!(run(&up, "access list").contains("at most 700 units a second"));
    run(&up, "snapshot create nightly");
    assert_eq!(run(&up, "access quota games-* --max-rate none"), "games-*: no limits");
    assert!(quota()["prefixes"].is_null());
    let snapshot = up.config("n1").with_file_name("data").join("snapshots/nightly");
    succeeds(up.command(&["restore", "--access", "--yes"]).arg(&snapshot));
    assert_eq!(up.json(&["access", "list"])["quotas"][0]["max_rate"], 700);
}

#[tokio::test]
async fn a_copy_of_a_table_has_its_limits() {
    let up = cluster().nodes(1).start();
    run(&up, "tables create games-a --policy register --recovery 1h --max-bytes 1M --max-rate 900");
    let games = up.issue_client("games", &["--role", "admin", "--table", "games-*"]);
    let client = connect(&games).await;
    let source = client.table("games-a").await.expect("it exists");
    let record = client.restore_table(&source, None, "games-copy").await.expect("it has the role");
    assert_eq!(record.table("games-copy").map(|it| it.quota), Some(source.definition().quota));
}
