//! Commands for the items of a partition key.

use quoit_sandbox::describe;

use crate::cluster;

#[test]
fn a_delete_says_that_items_stay_and_can_delete_all() {
    let up = cluster().nodes(1).start();
    up.run(&["tables", "create", "diary"]);
    for day in ["1", "2"] {
        up.run(&["put", "diary", "alice", "rain", "--sort", day]);
    }
    let said = || describe(&up.command(&["delete", "diary", "alice"]).output().expect("it runs"));
    assert!(said().contains("delete diary alice --all-items"), "{}", said());
    up.fails(&["delete", "diary", "alice", "--all-items", "--sort", "1"], 2, "--sort");
    assert_eq!(up.json(&["delete", "diary", "alice", "--all-items", "--yes"])["deleted"], 2);
    assert_eq!(up.run(&["scan", "diary", "alice"]), "");
    assert!(!said().contains("--all-items"), "{}", said());
}

#[test]
fn a_copy_gets_the_policy_of_its_export_unless_the_import_names_another() {
    let up = cluster().nodes(1).start();
    up.run(&["tables", "create", "tickets", "--policy", "register"]);
    up.run(&["add", "tickets", "sold", "--ttl", "1h"]);
    let file = up.path("tickets.jsonl");
    let file = file.to_str().expect("text");
    up.fails(
        &["export", "tickets", "--format", "jsonl", "--output", file],
        0,
        "--create --restore",
    );
    let import = ["import", file, "--create", "--restore", "--table"];
    up.run(&[&import[..], &["tickets-plain", "--policy", "latest"]].concat());
    up.fails(
        &[&import[..], &["tickets-plain", "--policy", "register"]].concat(),
        2,
        "policy latest",
    );
    up.fails(&[&import[..], &["tickets-copy"]].concat(), 0, "fencing tokens");
    assert_eq!(up.run(&["add", "tickets-copy", "sold"]), "2\n");
    assert!(up.json(&["get", "tickets-copy", "sold"])["siblings"][0]["expires_ms"].is_u64());
}
