//! Every command for data, with every kind of table.

use quoit_sandbox::{Launcher, describe, http_get, until, wanted};

/// The commands that create a table of each kind. `@` stands for the table.
const KINDS: [(&str, &str); 5] = [
    ("plain", "tables create @ --policy register"),
    ("items", "tables create @ --key id:S"),
    ("ordered", "tables create @ --ordered"),
    ("bucket", "buckets create @"),
    ("volumes", "volume create @ --size 1MiB"),
];

/// The commands, each with its exit codes for the kinds above. 2 is a refusal of the input.
const COMMANDS: [(&str, &str); 15] = [
    (r#"put @ k {"id":{"S":"k"}}"#, "00022"),
    ("get @ k", "00022"),
    ("add @ n 1", "02022"),
    ("edit @ k --update REMOVE\tx", "20222"),
    ("scan @ k", "00022"),
    ("scan @ --from a", "22022"),
    ("keys @", "00002"),
    ("export @", "00022"),
    ("import rows.jsonl --table @ KEY", "00022"),
    ("transact steps.json", "00022"),
    ("tables alter @ --feed on", "00022"),
    ("watch @ --limit 0", "00022"),
    ("delete @ k", "00022"),
    ("cp rows.jsonl quoit://@/k", "22202"),
    ("volume snapshot @ first", "22220"),
];

/// The same for the reads of HTTP.
const ROUTES: [(&str, &str); 3] =
    [("keys/catalog", "00022"), ("keys/catalog/items", "00022"), ("keys", "00002")];

#[test]
fn each_command_for_data_serves_its_kinds_of_tables_and_refuses_the_others() {
    let up = Launcher::new(env!("CARGO_BIN_EXE_quoit")).nodes(1).start();
    let mut wrong = Vec::new();
    for (at, (kind, creation)) in KINDS.into_iter().enumerate() {
        let run = |line: &str| {
            // A table with a schema knows its key.
            let line = line
                .replace('@', kind)
                .replace(" KEY", if kind == "items" { "" } else { " --key key" });
            let mut command = up.command(&Vec::from_iter(line.split(' ')));
            command.current_dir(up.scratch()).output().expect("the program starts")
        };
        let write = |name, text: &str| {
            std::fs::write(up.scratch().join(name), text).expect("there is room")
        };
        write(
            "rows.jsonl",
            if kind == "items" {
                r#"{"Item":{"id":{"S":"r"}}}"#
            } else {
                r#"{"key":"r","value":"v"}"#
            },
        );
        write(
            "steps.json",
            &format!(r#"{{"actions":[{{"op":"delete","table":"{kind}","key":"r"}}]}}"#),
        );
        let created = run(creation);
        assert!(created.status.success(), "{}", describe(&created));
        for (route, codes) in ROUTES {
            let path = format!("/v1/tables/{kind}/{route}");
            let answer = http_get(up.http_address(0), &path).expect("the node answers");
            if matches!(answer.status, 200 | 404) != (&codes[at..=at] == "0") {
                wrong.push(format!("{path}: {} {}", answer.status, answer.body));
            }
        }
        for (line, codes) in COMMANDS {
            let output = run(line);
            if output.status.code() != codes[at..=at].parse().ok() {
                wrong.push(format!("{kind}, {line}: {}", describe(&output)));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));

    until("each kind has its background job", || {
        let jobs = up.json(&["jobs"])["jobs"].as_array().cloned().unwrap_or_default();
        let names = jobs
            .iter()
            .filter(|it| it["node"] == "n1" && it["steps"] != 0)
            .map(|it| format!("{} {}", it["job"], it["table"]).replace('"', ""));
        wanted(Vec::from_iter(names), |it| {
            it == &["dead-pieces volumes", "tidying bucket", "tidying ordered"]
        })
    });
}
