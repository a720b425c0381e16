//! The commands in tables with a schema: items, edits, expiry, files and snapshots. The checks share one cluster.

mod files;
mod rules;
mod snapshots;

use std::io::Write;
use std::process::Stdio;

use quoit_sandbox::{Signal, Up, describe, until_async};
use serde_json::{Value, json};

use crate::cluster;

/// A time in the year 2286, in seconds since 1970.
const LATE: u64 = 9_999_999_999;

#[test]
fn all_commands_take_and_show_items() {
    // Without an endpoint, the commands must correct the expiry of items themselves.
    let up = cluster().env("QUOIT_HTTP_DATA", "false").start();
    check_tables(&up);
    check_keys_and_items(&up);
    check_edits(&up);
    check_expiry(&up);
    files::check_round_trips(&up, up.scratch());
    files::check_export_of_aws(&up, up.scratch());
    snapshots::check_restore(&up, up.scratch());
    rules::check_lifecycle(&up);
    up.stop();
}

#[test]
#[ignore = "slow: .ci/deep stories"]
fn a_paused_node_delays_only_the_passes_that_need_it() {
    let up = cluster().start();
    rules::check_passes_beside_a_paused_node(&up);
    rules::check_that_a_stuck_pass_delays_no_other(&up);
    up.stop();
}

/// The words of a command line. Its JSON has no spaces, and `~` stands for a space inside a word.
fn words(line: &str) -> Vec<String> {
    line.split(' ').map(|word| word.replace('~', " ")).collect()
}

#[track_caller]
fn run(up: &Up, line: &str) -> String {
    up.run(&words(line).iter().map(String::as_str).collect::<Vec<_>>())
}

#[track_caller]
fn json_of(up: &Up, line: &str) -> Value {
    serde_json::from_str(&run(up, &format!("{line} --json"))).expect("JSON")
}

#[track_caller]
fn ends(up: &Up, line: &str, code: i32, says: &str) {
    up.fails(&words(line).iter().map(String::as_str).collect::<Vec<_>>(), code, says);
}

/// Runs a command with bytes on its standard input, and returns its status and all its output.
fn piped(up: &Up, line: &str, input: &[u8]) -> String {
    let mut command = up.command(&[]);
    command.args(words(line)).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut process = command.spawn().expect("the program starts");
    process.stdin.take().expect("piped").write_all(input).expect("it reads");
    describe(&process.wait_with_output().expect("it was started here"))
}

fn long_name() -> String {
    "long".repeat(30)
}

fn check_tables(up: &Up) {
    let create = "tables create orders --key id:S --sort day:N";
    let schema = json!({
        "full_name": "orders", "key": "id:S", "sort": "day:N", "ttl_attribute": null, "is_ttl_pending": false, "indexes": [],
    });
    assert_eq!(json_of(up, create)["schema"], schema);
    ends(up, create, 0, "register; the key is id:S, day:N");
    ends(up, "tables create orders --key id:N", 2, "a table with this name exists");
    ends(up, "tables create orders --policy register", 2, "exists with");
    ends(up, "tables create other --key id:S --policy latest", 2, "leave out the policy");
    ends(up, "tables create other --key id:S --ttl 1h", 2, "expire by one of their attributes");
    ends(up, "tables alter orders --ttl 1h", 2, "expire by one of their attributes");
    run(up, "tables create plain");

    let long = long_name();
    run(up, &format!("tables create {long} --key id:B"));
    run(up, &format!("put {long} AP8= {{}}"));
    assert_eq!(run(up, &format!("keys {long}")), "AP8=\n");
    let listed = run(up, "tables");
    assert!(
        listed.lines().any(|line| line.starts_with(&long) && line.contains("id:B")),
        "{listed}"
    );
    ends(up, "access list", 0, "");
    ends(up, "status", 0, "n3");
}

fn check_keys_and_items(up: &Up) {
    for day in ["10", "-1.5", "9"] {
        run(up, &format!(r#"put orders ann {{"note":{{"S":"\u001b\u009b"}}}} --sort {day}"#));
    }
    let nine = r#"{"day":{"N":"9"},"id":{"S":"ann"},"note":{"S":"\u001b\u009b"}}"#;
    assert_eq!(run(up, "get orders ann --sort 9.0"), format!("{nine}\n"));
    let read = json_of(up, "get orders ann --sort 1e1");
    assert_eq!((&read["sort"], &read["item"]["day"]), (&json!("10"), &json!({"N": "10"})));
    let days = |range: &str| {
        let lines = run(up, &format!("scan orders ann{range}"));
        lines
            .lines()
            .map(|line| line.split('\t').next().expect("a key").to_owned())
            .collect::<Vec<_>>()
    };
    assert_eq!(days(""), ["-1.5", "9", "10"]);
    assert_eq!(days(" --from -2 --to 10 --descending"), ["9", "-1.5"]);

    ends(up, "get orders ann", 2, "the sort key day:N");
    ends(up, "scan orders ann --from monday", 2, "write a number");
    ends(up, "put orders ann text --sort 1", 2, "not in DynamoDB JSON");
    ends(up, r#"put orders ann {"id":{"S":"ben"}} --sort 1"#, 2, "differs from the key");
    ends(up, "put orders ann {} --sort 1 --ttl 1h", 2, "--ttl-attribute");
    ends(up, "add orders ann --sort 1", 2, "with an edit");
    ends(up, "put orders ann {} --sort 9 --if-absent", 1, nine);
    run(up, &format!("put orders ann {{}} --sort 9 --if-value {nine}"));
    ends(up, &format!("delete orders ann --sort 9 --if-value {nine}"), 1, "the condition is false");
    run(up, "delete orders ann --sort 9 --if-value {}");
    assert_eq!(json_of(up, "delete orders ann --all-items --yes")["deleted"], 2);

    let token = |line: &str| json_of(up, line)["token"].clone();
    assert_eq!(token(&format!("ring YW5u --table {}", long_name())), token("ring ann"));
}

fn check_edits(up: &Up) {
    let edit = "edit orders ben --sort 1";
    let count = format!(
        r##"{edit} --update ADD~#n~:one --names {{"#n":"count"}} --values {{":one":{{"N":"1"}}}}"##
    );
    let item = |count: u32| {
        format!(r#"{{"count":{{"N":"{count}"}},"day":{{"N":"1"}},"id":{{"S":"ben"}}}}"#)
    };
    assert_eq!(run(up, &format!("{count} --return both")), format!("null\n{}\n", item(1)));
    // Any id of the present may be repeated. The first attempt under it makes the edit, and the second finds it.
    let written_ms = json_of(up, "get orders ben --sort 1")["siblings"][0]["written_ms"].as_u64();
    let id = format!("{:032x}{:016x}", 7, (written_ms.expect("a time") + 1) << 16);
    for _ in 0..2 {
        assert_eq!(json_of(up, &format!("{count} --repeats {id}")), json!({"done": true}));
    }
    let absent = "--condition attribute_not_exists(id) --return old";
    ends(up, &format!("{edit} --put {{}} {absent}"), 1, &item(2));
    ends(up, &format!("{edit} --delete {absent} --json"), 1, r#"{"done":false,"old":{"count""#);
    ends(up, &format!("{edit} --update REMOVE~id"), 2, "part of the key");
    ends(up, &format!("{edit} --update SET~a~=~b"), 2, "does not exist");
    ends(up, &format!("{edit} --update SET~a~=~:x"), 2, ":x");
    ends(up, "edit plain ben --delete", 2, "has no schema");
    assert!(piped(up, &format!("{edit} --put - --return old"), b"{}").contains(&item(2)));
    assert_eq!(
        json_of(up, &format!("{edit} --delete --return new")),
        json!({"done": true, "new": null})
    );
}

fn check_expiry(up: &Up) {
    run(up, &format!(r#"put orders cy {{"until":{{"N":"{LATE}"}}}} --sort 1"#));
    let expiry = || json_of(up, "get orders cy --sort 1")["siblings"][0]["expires_ms"].as_u64();
    for (change, expected) in [
        ("--ttl-attribute until --yes", Some(LATE * 1_000)),
        ("--no-ttl-attribute", None),
        ("--ttl-attribute until --yes", Some(LATE * 1_000)),
    ] {
        let altered = json_of(up, &format!("tables alter orders {change}"));
        assert_eq!((&altered["schema"]["is_ttl_pending"], expiry()), (&json!(false), expected));
    }
    ends(up, "tables alter plain --ttl-attribute until", 2, "has no schema");
}
