//! The client's commands: their results, their errors, results that cannot be written, and an export that is
//! interrupted.

mod destruction;
mod precedence;
mod truth;

use std::fs::{self, File};
use std::process::{Command, Stdio};

use quoit_sandbox::{Signal, Up, describe, signal, until};

use crate::{PROGRAM, cluster, shared_cluster};

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// A command of the administrator in a pseudoterminal. A shell reads `line`.
fn on_terminal(up: &Up, line: &str) -> Command {
    let run = format!(r#"exec "$PROGRAM" --client "$CLIENT" {line}"#);
    let mut script = Command::new("script");
    script.args(["--quiet", "--return", "--command", &run, "/dev/null"]).stdin(Stdio::null());
    script.env("SHELL", "/bin/sh").env("PROGRAM", PROGRAM).env("CLIENT", up.client_directory());
    script
}

#[test]
fn a_user_meets_clear_errors_and_resolves_siblings() {
    let up = shared_cluster();

    up.fails(&["get", "nowhere", "key"], 2, "nowhere");
    up.fails(&["tables", "create", "wide", "--n", "3", "--w", "4"], 2, "N=3");
    up.run(&["tables", "create", "plain"]);
    up.run(&["tables", "create", "carts", "--policy", "siblings"]);

    up.run(&["put", "plain", "hello", "world"]);
    assert_eq!(up.run(&["get", "plain", "hello"]).trim_end(), "world");
    let elsewhere =
        ["get", "plain", "hello", "--level", "local-quorum", "--datacenter", "frankfurt"];
    up.fails(&elsewhere, 0, "no datacenter \"frankfurt\"");
    up.run(&["delete", "plain", "hello"]);
    up.fails(&["get", "plain", "hello"], 1, "");
    up.run(&["put", "plain", "brief", "x", "--ttl", "1ms"]);
    until("the value expires", || {
        !up.command(&["get", "plain", "brief"]).output().expect("it runs").status.success()
    });
    up.fails(&["get", "plain", "brief"], 1, "");
    up.fails(&["put", "plain", &"k".repeat(5_000), "x"], 2, "4096");
    up.fails(&["put", "plain", "hello", "x", "--level", "4"], 2, "N=3");

    up.run(&["put", "carts", "mine", "apples", "--blind"]);
    up.run(&["put", "carts", "mine", "pears", "--blind"]);
    let both = up.run(&["get", "carts", "mine"]);
    assert!(both.contains("apples") && both.contains("pears"), "{both}");
    up.run(&["put", "carts", "mine", "both"]);
    assert_eq!(up.run(&["get", "carts", "mine"]).trim_end(), "both");

    for sort in ["a", "b", "c", "d"] {
        up.run(&["put", "plain", "list", sort, "--sort", sort]);
    }
    let page = up.run(&["scan", "plain", "list", "--from", "b", "--to", "d", "--json"]);
    assert_eq!(page.lines().count(), 2, "{page}");
    let descending =
        |more: &[&str]| up.run(&[&["scan", "plain", "list", "--descending"], more].concat());
    assert_eq!(descending(&[]), "d\td\nc\tc\nb\tb\na\ta\n");
    assert_eq!(descending(&["--limit", "1"]), "d\td\n");
    let backwards = descending(&["--from", "b", "--to", "d", "--json"]);
    assert!(backwards.lines().eq(page.lines().rev()), "{backwards}");
    up.run(&["put", "plain", "other", "x"]);
    let keys = up.run(&["keys", "plain", "--prefix", "li"]);
    assert_eq!(keys, "list\ta\nlist\tb\nlist\tc\nlist\td\n");
    assert_eq!(up.run(&["keys", "plain", "--limit", "3"]).lines().count(), 3);

    let ring = up.run(&["ring", "--json"]);
    assert!(serde_json::from_str::<serde_json::Value>(&ring).is_ok(), "{ring}");
    let holders = up.run(&["ring", "list", "--table", "plain", "--json"]);
    let holders: serde_json::Value = serde_json::from_str(&holders).expect("one document");
    assert_eq!(holders["key"], "list");
    assert_eq!(holders["replicas"].as_array().map(Vec::len), Some(3), "{holders}");
    let bench = up.run(&[
        "bench",
        "--workload",
        "a",
        "--keys",
        "200",
        "--operations",
        "500",
        "--in-flight",
        "8",
        "--json",
    ]);
    assert!(serde_json::from_str::<serde_json::Value>(&bench).is_ok(), "{bench}");
}

#[test]
fn a_change_may_be_done_if_its_result_cannot_be_written() {
    let up = cluster().nodes(1).start();
    let exit_code = |arguments: &[&str]| {
        let full = File::options().write(true).open("/dev/full").expect("Linux has this device");
        up.command(arguments)
            .stdout(full)
            .stderr(Stdio::null())
            .status()
            .expect("the program runs")
            .code()
    };
    let file = up.path("fruit.csv");
    fs::write(&file, "1,apples\n").expect("a temporary file");
    let file = file.to_str().expect("it has a plain name");
    let import = ["import", file, "--table", "fruit", "--create", "--key", "1", "--json"];
    assert_eq!(exit_code(&import), Some(4));
    assert_eq!(up.run(&["get", "fruit", "1"]).trim_end(), "1,apples");

    assert_eq!(exit_code(&["snapshot", "create", "first"]), Some(4));
    let folder = up.directory.join("n1/data/snapshots/first");
    let folder = folder.to_str().expect("it has a plain name");
    assert_eq!(exit_code(&["restore", folder, "--replace", "--yes"]), Some(4));
    assert_eq!(exit_code(&["snapshot", "delete", "first", "--yes"]), Some(4));

    // These commands change nothing.
    let config = up.directory.join("n1/quoit.toml");
    let config = config.to_str().expect("it has a plain name");
    assert_eq!(exit_code(&["serve", "--check", "--config", config]), Some(3));
    assert_eq!(exit_code(&["completions", "bash"]), Some(3));
    assert_eq!(exit_code(&["get", "fruit", "1"]), Some(3));
    assert_eq!(exit_code(&["snapshot", "list"]), Some(3));
    up.stop();
}

#[test]
fn an_export_that_is_interrupted_leaves_no_file() {
    let up = cluster().start();
    up.run(&["tables", "create", "plain"]);
    up.run(&["put", "plain", "hello", "world"]);
    let folder = up.path("exports");
    fs::create_dir(&folder).expect("a temporary directory");
    let output = folder.join("plain.txt");
    // The export needs an answer of each node, so it lasts until it is interrupted.
    up.signal("n3", Signal::STOP);
    let mut export = up
        .command(&["export", "plain", "--level", "all", "--output"])
        .arg(&output)
        .stderr(Stdio::piped())
        .spawn()
        .expect("the program starts");
    let partial = folder.join("plain.txt.partial");
    until("the export begins", || partial.exists() || export.try_wait().expect("ours").is_some());
    // Unlike an interrupt, this signal also ends programs that a shell has started in the background.
    signal(Signal::TERM, export.id());
    let ended = export.wait_with_output().expect("ours");
    up.signal("n3", Signal::CONT);
    assert_eq!(ended.status.code(), Some(143), "{}", describe(&ended));
    assert!(describe(&ended).contains("plain.txt.partial was removed"), "{}", describe(&ended));
    assert_eq!(fs::read_dir(&folder).expect("ours").count(), 0);
    up.stop();
}

#[test]
fn a_traced_request_reports_the_time_of_each_stage_and_node() {
    let up = shared_cluster();
    up.run(&["tables", "create", "traced"]);
    up.run(&["put", "traced", "alice", "3 apples", "--level", "all"]);
    let id = "0af7651916cd43dd8448eb211c80319c";
    let traced = up.run(&["get", "traced", "alice", "--json", &format!("--trace={id}")]);
    let document: serde_json::Value = serde_json::from_str(&traced).expect("JSON");
    let trace = &document["trace"];
    assert_eq!(trace["id"], id, "{traced}");
    let stages = trace["stages"].as_array().expect("stages");
    let node_of = |stage: &str| {
        let is_it = |one: &&serde_json::Value| one["stage"] == stage;
        stages.iter().filter(is_it).map(|one| one["node"].as_u64().expect("a number")).collect()
    };
    // A stage may occur more than once: if a replica is slow, a third one is asked.
    let (read, network): (Vec<u64>, Vec<u64>) = (node_of("read"), node_of("network"));
    let others = |node: &u64| Some(*node) != trace["coordinator"].as_u64();
    assert!(read.len() >= 2, "two replicas read: {traced}");
    assert!(!network.is_empty() && network.iter().all(others), "{traced}");
    let log_of = |node| fs::read_to_string(up.directory.join(node).join("log.txt")).expect("a log");
    let is_named = ["n1", "n2", "n3"].into_iter().any(|node| log_of(node).contains(id));
    assert!(is_named, "the coordinator names the trace in its log");
    up.fails(&["get", "traced", "alice", "--trace=7"], 2, "32 hexadecimal digits");
}
