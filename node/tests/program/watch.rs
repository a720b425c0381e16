//! `quoit watch`, and feeds in `quoit tables`. One cluster serves all checks.

use std::io::{BufRead, BufReader, Lines};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Output, Stdio};

use quoit_sandbox::{Signal, Up, describe, signal};
use serde_json::{Value, json};

use crate::{PROGRAM, cluster};

/// A running `quoit watch --json`, which has its position.
struct Watching {
    process: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Watching {
    fn start(up: &Up, options: &[&str]) -> Self {
        Self::of(up.command(&[&["watch", "orders", "--json"], options].concat()))
    }

    fn of(mut command: Command) -> Self {
        let mut process =
            command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("it starts");
        let mut lines = BufReader::new(process.stdout.take().expect("piped")).lines();
        assert!(lines.next().expect("a first line").expect("text").contains("progress"));
        Self { process, lines }
    }

    /// The new value of the next event.
    fn value(&mut self) -> Value {
        let lines = self.lines.by_ref().map(|line| line.expect("text"));
        let mut lines = lines.map(|line| serde_json::from_str::<Value>(&line).expect("JSON"));
        lines.find(|line| line["kind"] != "progress").expect("an event")["new"][0]["value"].take()
    }

    fn end(self) -> Output {
        self.process.wait_with_output().expect("it was started here")
    }
}

#[test]
fn a_watch_prints_each_change_once_through_signals_and_the_kill_of_a_node() {
    let up = cluster().start();
    up.run(&["tables", "create", "orders", "--policy", "register"]);
    up.fails(&["watch", "orders"], 2, "--feed on");
    up.fails(
        &["tables", "alter", "orders", "--feed", "on", "--retention", "1m"],
        2,
        "1 hour to 30 days",
    );
    let altered = up.json(&[
        "tables",
        "alter",
        "orders",
        "--feed",
        "on",
        "--lanes",
        "8",
        "--retention",
        "2h",
    ]);
    assert_eq!(
        (&altered["feed"]["phase"], &altered["feed"]["lanes"]),
        (&json!("active"), &json!(8))
    );
    assert!(up.run(&["tables"]).contains("orders  active      8  2h"));

    up.run(&["index", "create", "orders", "by-user", "--partition", "/user"]);
    assert_eq!(up.json(&["tables"])["tables"][0]["indexes"][0]["phase"], "active");

    events_are_lines_with_old_and_new_values(&up);
    a_watch_continues_after_ctrl_c_and_after_a_kill(&up, up.scratch());
    a_revoked_role_gets_no_further_event(&up);

    let mut watching = Watching::start(&up, &[]);
    up.signal("n1", Signal::KILL);
    let mut values: Vec<String> = (0..8).map(|number| format!("k{number}")).collect();
    values.iter().for_each(|key| {
        drop(up.run(&["put", "orders", key, key, "--if-absent", "--timeout-ms", "60000"]))
    });
    while !values.is_empty() {
        let value = watching.value();
        // A watch may begin with writes of the moments before.
        if ["4", "public", "secret"].iter().any(|it| value == *it) {
            continue;
        }
        values.remove(values.iter().position(|it| value == *it).expect("each comes once"));
    }
    // The reader of the pipe goes away while no event comes.
    drop(watching.lines);
    assert!(watching.process.wait().expect("it was started here").success());
}

fn events_are_lines_with_old_and_new_values(up: &Up) {
    let cursor = up.run(&["watch", "orders", "--limit", "0"]);
    up.run(&["put", "orders", "ann", "tea"]);
    up.run(&["put", "orders", "ann", "two\nlines"]);
    up.run(&["delete", "orders", "ann"]);
    assert_eq!(
        up.run(&["watch", "orders", "--from", cursor.trim(), "--limit", "3"]),
        "put ann: none -> \"tea\"\nput ann: \"tea\" -> \"two\\nlines\"\ndelete ann: \"two\\nlines\" -> none\n"
    );
    up.run(&["tables", "create", "stock", "--key", "id:N", "--feed", "on"]);
    up.run(&["put", "stock", "7", r#"{"kept": {"N": "5"}}"#]);
    assert_eq!(
        up.run(&["watch", "stock", "--partition", "7.0", "--from", "oldest", "--limit", "1"]),
        "put 7: none -> {\"id\":{\"N\":\"7\"},\"kept\":{\"N\":\"5\"}}\n"
    );
    up.fails(&["watch", "stock", "--from", cursor.trim()], 2, "another table");
    up.fails(&["watch", "orders", "--from", &cursor[..20]], 2, "cut or changed");
    let discarded = up.run(&["watch", "stock", "--limit", "0"]);
    up.run(&["tables", "alter", "stock", "--feed", "discard", "--yes"]);
    up.fails(&["watch", "stock", "--from", discarded.trim()], 2, "has expired");
}

fn a_watch_continues_after_ctrl_c_and_after_a_kill(up: &Up, scratch: &Path) {
    let mut watching = Watching::start(up, &["--partition", "ben"]);
    up.run(&["put", "orders", "ben", "1"]);
    assert_eq!(watching.value(), "1");
    signal(Signal::TERM, watching.process.id());
    let ended = watching.end();
    assert_eq!(ended.status.code(), Some(143), "{}", describe(&ended));
    let note = String::from_utf8(ended.stderr).expect("text");
    let cursor = note.split_whitespace().last().expect("a cursor");

    let file = scratch.join("cursor");
    let options =
        ["--partition", "ben", "--from", cursor, "--cursor-file", file.to_str().expect("text")];
    up.run(&["put", "orders", "ben", "2"]);
    let mut watching = Watching::start(up, &options);
    assert_eq!(watching.value(), "2");
    // The cursor after an event is saved before the next event is printed.
    up.run(&["put", "orders", "ben", "3"]);
    assert_eq!(watching.value(), "3");
    watching.process.kill().expect("it was started here");
    watching.end();
    up.run(&["put", "orders", "ben", "4"]);
    let next = up.run(&[&["watch", "orders", "--limit", "1"], &options[..]].concat());
    assert!(next.ends_with("-> \"3\"\n") || next.ends_with("-> \"4\"\n"), "{next}");
}

fn a_revoked_role_gets_no_further_event(up: &Up) {
    let shop = up.issue_client("shop", &["--role", "read-only"]);
    let mut command = Command::new(PROGRAM);
    command.arg("--client").arg(shop).args(["watch", "orders", "--json", "--partition", "cat"]);
    let mut watching = Watching::of(command);
    up.run(&["put", "orders", "cat", "public"]);
    assert_eq!(watching.value(), "public");
    up.run(&["access", "deny", "shop"]);
    up.run(&["put", "orders", "cat", "secret"]);
    assert!(watching.lines.all(|line| !line.expect("text").contains("secret")));
    let ended = watching.end();
    assert_eq!(ended.status.code(), Some(5), "{}", describe(&ended));
}
