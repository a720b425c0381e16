//! Restores that meet lifecycle rules, a wrong clock, lost or refused values, taken names, and few descriptors. All checks share one
//! snapshot.

#![allow(clippy::unwrap_used, reason = "the checks are parts of one test")]

use std::process::Command;

use super::*;
use crate::objects::text;

const RULES: &str = "<LifecycleConfiguration><Rule><ID>week</ID><Status>Enabled</Status><Filter></Filter>\
    <Expiration><Days>7</Days></Expiration></Rule></LifecycleConfiguration>";
const OBJECT_BYTES: usize = 2 << 20;

#[test]
fn an_obstacle_costs_a_restore_only_what_it_concerns_and_is_named() {
    // This host's clock is a day ahead of both clusters.
    let behind = || cluster().nodes(1).env("QUOIT_CLOCK_OFFSET_MS", "-86400000");
    let launcher = behind();
    let up = launcher.start();
    let folder = &snapshot(&up, launcher.scratch());
    few_descriptors_are_enough(folder);
    lifecycle_rules_delete_nothing_unnoticed(&up, folder);
    up.run(&["tables", "drop", "web", "--yes"]);
    up.run(&["volume", "create", "base", "--size", "1M"]);
    up.run(&["volume", "clone", "base", "web"]);
    let said = describe(&up.command(&["restore", folder, "--table", "web"]).output().unwrap());
    assert!(
        said.contains("restored web") && said.contains("write base/web for that one"),
        "{said}"
    );
    up.stop();

    let files = fs::read_dir(Path::new(folder).join("tables")).unwrap().map(Result::unwrap);
    let chunks = files.max_by_key(|it| it.metadata().unwrap().len()).unwrap();
    fs::remove_file(chunks.path()).unwrap();
    let new = behind().env("QUOIT_LIMITS_VALUE_BYTES_MAX", "1200000").start();
    new.fails(&["restore", folder], 2, "no table was changed");
    assert_eq!(new.json(&["tables"])["tables"], serde_json::json!([]));
    let said = describe(&new.command(&["restore", folder, "--merge"]).output().unwrap());
    for expected in [
        "key \"monday\" of logs is not restored",
        "1 key could not be restored, such as the key \"long\" of names",
        "names: 1 key will expire",
        "web: restored web",
    ] {
        assert!(said.contains(expected), "{expected}: {said}");
    }
    assert_eq!(new.run(&["get", "names", "short-lived"]).trim(), "x");
    new.stop();
}

fn snapshot(up: &Up, scratch: &Path) -> String {
    let client = up.client();
    up.run(&["tables", "create", "names"]);
    up.run(&["put", "names", "short-lived", "x", "--ttl", "1h"]);
    client.table("names").unwrap().put("long", vec![7; 1_300_000], &Context::none()).unwrap();
    // The flush gives the object a blob file of its own.
    up.run(&["snapshot", "create", "flush"]);
    up.run(&["volume", "create", "web", "--size", "1M"]);
    up.run(&["buckets", "create", "logs"]);
    let logs = client.wait(client.inner().bucket("logs")).unwrap();
    client.wait(logs.configure("lifecycle", Some(RULES.to_owned()))).unwrap();
    fs::write(scratch.join("object"), vec![1; OBJECT_BYTES]).unwrap();
    up.run(&["cp", &text(scratch.join("object")), "quoit://logs/monday"]);
    up.run(&["snapshot", "create", "s"]);
    carry(up, "s", &scratch.join("backup")).remove(0)
}

/// The hard limit is low too, so the program cannot raise it.
fn few_descriptors_are_enough(folder: &str) {
    let script = "ulimit -n 16 && exec \"$0\" restore --dry-run \"$1\"";
    let output = Command::new("sh").args(["-c", script, PROGRAM, folder]).output().unwrap();
    assert!(output.status.success(), "{}", describe(&output));
}

fn lifecycle_rules_delete_nothing_unnoticed(up: &Up, folder: &str) {
    let merge = ["restore", folder, "--table", "logs", "--merge", "--yes"];
    up.fails(&merge, 0, "has lifecycle rules (week) that delete");
    let report = up.json(&["restore", folder, "--table", "logs", "--into", "audit"]);
    assert!(report["warnings"].to_string().contains("(week) are disabled"), "{report}");
    let client = up.client();
    for (name, status) in [("logs", "Enabled"), ("audit", "Disabled")] {
        let bucket = client.wait(client.inner().bucket(name)).unwrap();
        assert!(bucket.setting("lifecycle").unwrap().contains(status), "{name}");
    }
}
