//! `quoit transact`.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use quoit_client::blocking::Client;
use quoit_sandbox::{Up, describe, fails};
use serde_json::{Value, json};

use super::lost_id;

/// Writes files with actions, for the commands of a cluster.
pub(super) struct Files<'a> {
    pub(super) up: &'a Up,
    pub(super) directory: PathBuf,
}

impl Files<'_> {
    fn of_bytes(&self, bytes: impl AsRef<[u8]>) -> String {
        let path = self.directory.join("actions.json");
        fs::write(&path, bytes).expect("the directory belongs to the test");
        path.display().to_string()
    }

    fn of(&self, actions: &[Value]) -> String {
        self.of_bytes(json!({ "actions": actions }).to_string())
    }
}

fn put(table: &str, key: &str, value: &str) -> Value {
    json!({"op": "put", "table": table, "key": key, "value": value})
}

pub(super) fn results_and_reasons_are_shown_in_the_notation_of_their_tables(files: &Files<'_>) {
    let up = files.up;
    let actions = json!({"actions": [
        {"op": "put", "table": "stock", "key": "4.2E1", "item": {"name": {"S": "Äpfel"}}, "if_absent": true},
        {"op": "add", "table": "accounts", "key": "cat", "amount": 3},
        {"op": "get", "table": "users", "key": "ann"},
    ]});
    // PowerShell saves UTF-16, with a byte order mark and CRLF.
    let text = format!("\u{feff}{actions:#}\n").replace('\n', "\r\n");
    let file = files.of_bytes(text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>());
    let output = up.command(&["transact"]).stdin(File::open(&file).unwrap()).output().unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    let words = r#"TABLE KEY RESULT stock "4.2E1" done accounts "cat" 3 users "ann" "Ann""#;
    assert_eq!(
        printed.split_whitespace().collect::<Vec<_>>().join(" "),
        words,
        "{}",
        describe(&output)
    );
    assert!(up.run(&["get", "stock", "42"]).contains("Äpfel"));

    up.fails(&["transact", &file], 1, "action 1 (stock \"4.2E1\"): the condition is false");
    let output = up.command(&["transact", &file, "--json"]).output().unwrap();
    let refusal: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    let reasons = [0, 1, 2].map(|at| refusal["reasons"][at]["reason"].clone());
    assert_eq!(
        (&refusal["done"], reasons),
        (&json!(false), ["condition_false", "none", "none"].map(Value::from))
    );

    let context = up.json(&["get", "accounts", "cat"])["context"].clone();
    let edit = json!({"condition": "attribute_exists(id)", "return": "old"});
    let file = files.of(&[
        json!({"op": "add", "table": "accounts", "key": "cat", "if_context": context}),
        json!({"op": "edit", "table": "stock", "key": "42", "edit": edit}),
    ]);
    let results = &up.json(&["transact", &file])["results"];
    assert_eq!((&results[0]["sum"], &results[1]["item"]["id"]), (&json!(4), &json!({"N": "42"})));
}

pub(super) fn bad_input_has_its_exit_code_and_its_reason(files: &Files<'_>, clerk: &Path) {
    let (up, first) = (files.up, || put("accounts", "spared", "1"));
    let many = (0..100).map(|key| put("users", &key.to_string(), "1"));
    for (actions, reason) in [
        (many.chain([first()]).collect(), "has 101 keys"),
        (vec![first(), first()], "actions 1 and 2 have the same key"),
        (vec![first(), put("plain", "a", "1")], "plain has the policy latest"),
        (vec![first(), put("carts", "a", "1")], "carts has the policy siblings"),
        (vec![first(), put("none", "a", "1")], "no table \"none\""),
        (vec![first(), put("none", "a", "1")], "tables create none --policy register"),
        (vec![first(), put("users", "", "1")], "action 2: the partition key is empty"),
        (vec![first(), put("stock", "seven", "{}")], "action 2: \"seven\" is no value for id:N"),
        (vec![first(), put("users", "a", &"a".repeat(5 << 20))], "(4 MiB)"),
        (vec![first(), json!({"op": "add", "table": "users", "key": "ann"})], "action 2 (users"),
    ] {
        up.fails(&["transact", &files.of(&actions)], 2, reason);
    }
    up.fails(&["transact", &files.of_bytes("")], 2, "has no transaction");
    up.fails(&["transact", &files.of_bytes("```json\n{}\n```\n")], 2, "write a JSON object");
    let file = files.of(&[first(), put("users", "a", "1")]);
    let mut as_clerk = up.quoit();
    as_clerk.arg("--client").arg(clerk).args(["transact", &file]);
    fails(&mut as_clerk, 5, "may not read table users");
    up.fails(&["get", "accounts", "spared"], 1, "");
}

pub(super) fn a_named_or_repeated_transaction_counts_once(files: &Files<'_>, client: &Client) {
    let up = files.up;
    let add = |amount| {
        files.of(&[json!({"op": "add", "table": "accounts", "key": "once", "amount": amount})])
    };
    let home = client.table("accounts").unwrap().inner().definition().id;
    for identity in [["--id", "first"], ["--repeats", &lost_id(1, home).to_string()]] {
        let is_earlier =
            || up.json(&[&["transact", &add(1)], &identity[..]].concat())["done_earlier"] == true;
        is_earlier();
        assert!(is_earlier(), "{identity:?}");
        up.fails(&[&["transact", &add(2)], &identity[..]].concat(), 2, "choose a new id");
    }
    assert_eq!(up.run(&["get", "accounts", "once"]).trim(), "2");
}
