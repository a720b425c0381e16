//! Commands for the items of a partition key.

use crate::cluster::{Up, describe};
use crate::ports::free_base_port;

#[test]
fn a_delete_says_that_items_stay_and_can_delete_all() {
    let scratch = tempfile::tempdir().expect("a temporary directory");
    let up = Up::start_sized(&scratch.path().join("data"), free_base_port(), 1, &[]);
    up.run(&["tables", "create", "diary"]);
    for day in ["1", "2"] {
        up.run(&["put", "diary", "alice", "rain", "--sort", day]);
    }
    let said = || describe(&up.command(&["delete", "diary", "alice"]).output().expect("it runs"));
    assert!(said().contains("delete diary alice --all-items"), "{}", said());
    up.fails(&["delete", "diary", "alice", "--all-items", "--sort", "1"], 2, "--sort");
    assert_eq!(up.json(&["delete", "diary", "alice", "--all-items"])["deleted"], 2);
    assert_eq!(up.run(&["scan", "diary", "alice"]), "");
    assert!(!said().contains("--all-items"), "{}", said());
    up.stop();
}
