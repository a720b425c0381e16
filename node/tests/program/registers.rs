//! `register` tables from the command line: conditions, additions, repetitions, and their exit codes.

use std::fs::File;
use std::process::Stdio;
use std::time::{SystemTime, UNIX_EPOCH};

use quoit_ring::{HybridTime, WallTime};
use quoit_sandbox::{Up, describe, until};
use serde_json::{Value, json};

use crate::{cluster, shared_cluster};

/// Runs a command whose condition is false, and returns what it prints with `--json`.
#[track_caller]
fn refused(up: &Up, arguments: &[&str]) -> Value {
    let output = up.command(&[arguments, &["--json"]].concat()).output().expect("the program runs");
    assert_eq!(output.status.code(), Some(1), "{arguments:?}: {}", describe(&output));
    serde_json::from_slice(&output.stdout).expect("JSON")
}

/// The id of a change that was sent first at this time.
fn change_id(number: u32, begun: HybridTime) -> String {
    format!("{number:032x}{:016x}", begun.0)
}

fn now() -> HybridTime {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).expect("the clock is right");
    HybridTime::at(WallTime(u64::try_from(since.as_millis()).expect("the clock is right")))
}

#[test]
fn a_condition_is_exact_and_a_false_one_shows_what_the_key_holds() {
    let up = shared_cluster();
    up.run(&["tables", "create", "locks", "--policy", "register"]);
    up.run(&["tables", "create", "no-locks"]);

    let first = up.json(&["put", "locks", "door", "ann", "--if-absent"]);
    assert_eq!(first["done"], true);
    assert!(first["acknowledged"].as_u64() >= Some(2), "{first}");
    let taken = refused(&up, &["put", "locks", "door", "ben", "--if-absent"]);
    assert_eq!((&taken["done"], &taken["value"]), (&false.into(), &"ann".into()));
    up.fails(&["put", "locks", "door", "ben", "--if-value", "cat"], 1, "\"door\" holds \"ann\"");
    up.run(&["put", "locks", "door", "ben", "--if-value", "ann"]);
    assert_eq!(up.run(&["get", "locks", "door"]).trim(), "ben");

    let old = first["context"].as_str().expect("text");
    up.fails(&["put", "locks", "door", "cat", "--if-context", old], 1, "the condition is false");
    let reading = up.json(&["get", "locks", "door"]);
    let new = reading["context"].as_str().expect("text");
    up.run(&["put", "locks", "door", "cat", "--if-context", new]);
    up.fails(&["delete", "locks", "door", "--if-value", "ben"], 1, "the condition is false");
    up.run(&["delete", "locks", "door", "--if-value", "cat"]);
    up.fails(&["put", "locks", "door", "dan", "--if-value", "cat"], 1, "\"door\" has no value");
    let free = refused(&up, &["delete", "locks", "door", "--if-value", "cat"]);
    assert_eq!((&free["done"], free.get("value")), (&false.into(), None));

    up.fails(&["put", "no-locks", "door", "ann", "--if-value", "ben"], 2, "register");
    up.fails(&["add", "no-locks", "visits"], 2, "register");
    up.fails(&["tables", "create", "other", "--policy", "register", "--sloppy"], 2, "majority");
    up.fails(&["tables", "alter", "locks", "--r", "one"], 2, "majority");
}

#[test]
fn each_addition_counts_once_also_if_it_is_repeated() {
    let up = shared_cluster();
    up.run(&["tables", "create", "counters", "--policy", "register"]);

    assert_eq!(up.run(&["add", "counters", "visits"]), "1\n");
    assert_eq!(up.run(&["add", "counters", "visits", "-3"]), "-2\n");
    assert_eq!(up.json(&["add", "counters", "visits", "2"])["value"], "0");
    let add = || up.command(&["add", "counters", "visits"]).stdout(Stdio::null()).spawn();
    let programs: Vec<_> = (0..8).map(|_| add().expect("the program starts")).collect();
    for mut program in programs {
        assert!(program.wait().expect("it was started here").success());
    }
    assert_eq!(up.run(&["get", "counters", "visits"]).trim(), "8");

    // The addition is done, but its sum cannot be written. So the command must not be repeated unseen.
    let full = File::options().write(true).open("/dev/full").expect("Linux has this device");
    let add =
        up.command(&["add", "counters", "visits"]).stdout(full).stderr(Stdio::null()).status();
    assert_eq!(add.expect("the program runs").code(), Some(4));
    assert_eq!(up.run(&["get", "counters", "visits"]).trim(), "9");

    up.run(&["put", "counters", "name", "ann"]);
    up.fails(&["add", "counters", "name"], 2, "does not hold a whole number");
    up.run(&["put", "counters", "most", &i64::MAX.to_string()]);
    up.fails(&["add", "counters", "most"], 2, "64 bits");

    let id = change_id(1, now());
    for _ in 0..2 {
        assert_eq!(up.run(&["add", "counters", "seats", "5", "--repeats", &id]), "5\n");
    }
    // A plain write does not know what was done before it. So this addition may be done already, and another repetition
    // would not find out either.
    up.run(&["put", "counters", "rooms", "8"]);
    let old = change_id(2, HybridTime(1));
    let repeated = ["add", "counters", "rooms", "--repeats", &old, "--timeout-ms", "2000"];
    up.fails(&repeated, 4, "read the key before you write again");
    assert_eq!(up.run(&["get", "counters", "rooms"]).trim(), "8");
}

#[test]
fn a_condition_without_a_majority_is_certainly_not_done() {
    let up = cluster().start();
    up.run(&["tables", "create", "locks", "--policy", "register"]);
    up.run(&["put", "locks", "door", "ann"]);
    up.kill("n2");
    up.kill("n3");
    up.wait_for_states(&["serving", "down", "down"]);
    until("the change is certainly not done", || {
        let change = ["put", "locks", "door", "ben", "--if-value", "ann"];
        let output = up.command(&change).output().expect("the program runs");
        // With 4, the node still waits for the others.
        assert!(matches!(output.status.code(), Some(3 | 4)), "{}", describe(&output));
        output.status.code() == Some(3)
    });
}

#[test]
fn an_exported_register_table_is_restored_into_another() {
    let up = shared_cluster();
    for table in ["seats", "seats-copy"] {
        up.run(&["tables", "create", table, "--policy", "register"]);
    }
    up.run(&["put", "seats", "1a", "ann", "--ttl", "1h"]);
    up.run(&["put", "seats", "1b", "ben"]);
    let file = up.path("seats.jsonl");
    let file = file.to_str().expect("it has a plain name");
    up.run(&["export", "seats", "--format", "jsonl", "--output", file]);
    up.run(&["import", file, "--table", "seats-copy", "--restore"]);
    let expiry = |table| up.json(&["get", table, "1a"])["siblings"][0]["expires_ms"].take();
    assert!(expiry("seats-copy").is_u64() && expiry("seats-copy") == expiry("seats"));
    assert_eq!(up.json(&["get", "seats-copy", "1b"])["value"], json!("ben"));
}
