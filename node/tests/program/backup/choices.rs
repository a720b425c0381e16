//! A copy is a state that has existed: what restores and imports do with tables that have data, and what they leave after a failure.

#![allow(clippy::unwrap_used, reason = "the helpers are parts of tests")]

use std::io::Write;
use std::process::{Child, Stdio};

use quoit_sandbox::{fails, succeeds};
use serde_json::Value;

use super::*;

const LINE: &str = "{\"key\":\"k\",\"value\":\"imported\",\"written_ms\":5}\n";

fn run(up: &Up, line: &str) -> String {
    up.run(&Vec::from_iter(line.split(' ')))
}

#[track_caller]
fn ends(up: &Up, line: &str, code: i32, because: &str) {
    up.fails(&Vec::from_iter(line.split(' ')), code, because);
}

fn snapshot(up: &Up) -> String {
    run(up, "snapshot create s");
    carry(up, "s", &up.path("saved")).remove(0)
}

fn tables(up: &Up) -> BTreeMap<String, Value> {
    let listed = up.json(&["tables"])["tables"].take();
    let named = |it: &Value| (it["table"].as_str().unwrap().to_owned(), it.clone());
    listed.as_array().unwrap().iter().map(named).collect()
}

fn names(up: &Up) -> Vec<String> {
    tables(up).into_keys().collect()
}

fn definition(up: &Up, name: &str) -> quoit_ring::Table {
    up.client().table(name).unwrap().inner().definition().clone()
}

#[test]
fn a_table_with_data_changes_only_by_choice_and_all_tables_are_replaced_together() {
    let up = cluster().nodes(1).start();
    run(&up, "tables create accounts --policy register");
    run(&up, "tables create gone --ttl 1h");
    run(&up, "put accounts ann 100");
    run(&up, "put gone k v");
    let folder = snapshot(&up);
    run(&up, "tables drop gone --yes");
    run(&up, "put accounts ann 70");
    run(&up, "put accounts ben 30");
    run(&up, "tables alter accounts --recovery 1h");
    run(&up, "tables alter accounts --max-rate 777");
    let today = held(&up.client(), "accounts");
    for (options, because) in
        [("", "--replace"), (" --yes", "--merge"), (" --replace", "--yes"), (" --merge", "--yes")]
    {
        ends(&up, &format!("restore {folder}{options}"), 2, because);
        assert_eq!(names(&up), ["accounts"]);
    }
    assert_eq!(held(&up.client(), "accounts"), today);

    let running = up.client();
    let accounts = running.table("accounts").unwrap();
    run(&up, &format!("restore {folder} --table gone --table accounts --replace --yes"));
    assert_eq!(names(&up), ["accounts", "gone"]);
    assert_eq!(accounts.get("ann").unwrap().siblings[0].bytes, "100");
    assert!(accounts.get("ben").unwrap().siblings.is_empty());
    let replaced = &tables(&up)["accounts"];
    assert_eq!(replaced["quota"]["max_rate"], 777);
    assert_eq!(replaced["recovery"]["period_ms"], 3_600_000);
    assert_eq!(definition(&up, "gone").options.ttl_ms, Some(3_600_000));

    // The history of the deleted key is data too.
    run(&up, "delete accounts ann");
    ends(&up, &format!("restore {folder} --table accounts"), 2, "--replace");
    run(&up, "tables create blank --policy siblings");
    run(&up, &format!("restore {folder} --table accounts --into blank"));
    assert_eq!(run(&up, "get blank ann").trim(), "100");
    assert_eq!(definition(&up, "blank").options.policy.to_string(), "siblings");
}

#[test]
fn a_restore_that_fails_leaves_all_tables_as_they_were_and_revocations_come_first() {
    let up = cluster().nodes(1).start();
    for table in ["accounts", "files"] {
        run(&up, &format!("tables create {table}"));
        run(&up, &format!("put {table} k old"));
    }
    up.client().table("files").unwrap().put("long", vec![7; 1_300_000], &Context::none()).unwrap();
    let client = up.client();
    let revoked = vec![quoit_ring::access::Revocation {
        issuer: "ca".into(),
        serial: vec![0xab, 0xcd],
        expires: None,
    }];
    let rules = quoit_ring::access::Access { revoked, ..Default::default() };
    let change = quoit_ring::access::AccessChange::Add(rules);
    client.wait(quoit_cli::change_access(client.inner(), change, &[])).unwrap();
    let folder = snapshot(&up);

    let new = cluster().nodes(1).env("QUOIT_LIMITS_VALUE_BYTES_MAX", "1200000").start();
    ends(&new, &format!("restore {folder}"), 2, "no table was changed");
    assert_eq!(names(&new), [""; 0]);
    assert!(run(&new, "access list").contains("abcd"), "without --access");
    run(&new, "tables create accounts");
    ends(&new, &format!("restore {folder}"), 2, "no table was changed");
    assert!(held(&new.client(), "accounts").is_empty());
    run(&new, "put accounts k new");
    ends(&new, &format!("restore {folder} --replace --yes"), 2, r#"the key "long" of files"#);
    assert_eq!(names(&new), ["accounts"]);
    assert_eq!(run(&new, "get accounts k").trim(), "new");
    ends(&new, &format!("restore {folder} --merge --yes"), 2, "all others are restored");
    assert_eq!(run(&new, "get files k").trim(), "old");
}

/// Begins an import from a pipe, and returns once it fills its table.
fn begin_import(up: &Up, table: &str) -> Child {
    let mut import = up.command(&["import", "-", "--restore", "--create", "--policy", "latest"]);
    let import = import
        .args(["--table", table, "--allow", "repeated-keys"])
        .stdin(Stdio::piped())
        .stderr(Stdio::piped());
    let mut import = import.spawn().unwrap();
    import.stdin.as_mut().unwrap().write_all(LINE.repeat(2_000).as_bytes()).unwrap();
    until("the import has its table", || names(up).iter().any(|it| it.starts_with(table)));
    import
}

#[test]
fn a_stopped_copy_has_no_name_and_is_dropped_by_the_next_one() {
    let up = cluster().nodes(1).start();
    let mut stopped = begin_import(&up, "copy");
    stopped.kill().unwrap();
    stopped.wait().unwrap();
    ends(&up, "keys copy", 2, "no table");
    let folder = snapshot(&up);
    ends(&up, &format!("restore {folder}"), 0, "is left out: it was itself being restored");
    let file = up.path("lines.jsonl").display().to_string();
    fs::write(&file, LINE).unwrap();
    let import = format!("import {file} --table copy --restore --create --policy latest");
    ends(&up, &import, 0, "of an earlier restore is dropped");
    assert_eq!(names(&up), ["copy"]);

    run(&up, "put copy later v");
    ends(&up, &import, 2, "--replace");
    fs::write(&file, format!("{LINE}{{}}\n")).unwrap();
    ends(&up, &format!("{import} --replace --yes"), 2, "no table was changed");
    fs::write(&file, LINE).unwrap();
    run(&up, &format!("{import} --merge --yes"));
    assert_eq!(held(&up.client(), "copy").len(), 2);
    run(&up, &format!("{import} --replace --yes"));
    assert_eq!(run(&up, "keys copy"), "k\n");

    // Somebody else takes the name first.
    let late = begin_import(&up, "taken");
    run(&up, "tables create taken");
    run(&up, "put taken theirs v");
    assert!(!late.wait_with_output().unwrap().status.success());
    assert_eq!(run(&up, "keys taken"), "theirs\n");
    assert_eq!(names(&up), ["copy", "taken"]);
}

#[test]
fn a_key_keeps_more_siblings_than_writers_may_add() {
    let up = cluster().nodes(1).env("QUOIT_LIMITS_SIBLINGS_MAX", "40").start();
    run(&up, "tables create carts --policy siblings");
    let carts = up.client().table("carts").unwrap();
    for number in 0..40 {
        carts.put("ann", number.to_string(), &Context::none()).unwrap();
    }
    let expected = held(&up.client(), "carts");
    let folder = snapshot(&up);
    let file = up.path("carts.jsonl").display().to_string();
    run(&up, &format!("export carts --format jsonl --output {file}"));

    let new = cluster().nodes(1).start();
    let restore = format!("restore {folder}");
    let import = format!("import {file} --restore --create --table copy");
    for (command, table) in [(restore, "carts"), (import, "copy")] {
        run(&new, &command);
        assert_eq!(held(&new.client(), table), expected);
        ends(&new, &format!("put {table} ann more --blind"), 2, "siblings");
        run(&new, &format!("put {table} ann resolved"));
        run(&new, &format!("{command} --merge --yes"));
        assert_eq!(held(&new.client(), table), expected);
    }
}

#[test]
fn a_copy_has_the_options_of_its_original_or_is_refused() {
    let up = cluster().nodes(1).start();
    run(&up, "tables create carts --policy siblings --ttl 30d --r one --w all --sloppy");
    run(&up, "tables alter carts --max-rate 777");
    run(&up, "put carts ann apples");
    let file = up.path("carts.jsonl").display().to_string();
    run(&up, &format!("export carts --format jsonl --output {file}"));
    run(&up, &format!("import {file} --table copy --create --restore"));

    let piped = up.command(&["export", "carts", "--format", "jsonl"]).output().unwrap();
    fs::write(&file, &piped.stdout).unwrap();
    let import = format!("import {file} --table piped --create --restore");
    ends(&up, &import, 2, "does not have the options");
    let printed = String::from_utf8(piped.stderr).unwrap();
    run(&up, &format!("{import} --definitions {}", printed.split('\'').nth(1).unwrap()));
    let kept = |name| (definition(&up, name).options, definition(&up, name).quota);
    assert_eq!([kept("copy"), kept("piped")], [kept("carts"), kept("carts")]);
    ends(&up, "export carts", 0, "raw has no times of expiry");
}

#[test]
fn a_schema_and_its_protection_are_copied_and_a_protected_table_is_not_replaced() {
    let up = cluster().nodes(1).start();
    let name = &"orders".repeat(20);
    run(&up, &format!("tables create {name} --key id:S --sort day:N --ttl-attribute until"));
    run(&up, &format!("tables alter {name} --r all"));
    run(&up, &format!("tables alter {name} --deletion-protection on"));
    run(&up, &format!("put {name} ann {{}} --sort 1"));
    let folder = snapshot(&up);
    let file = up.path("orders.jsonl").display().to_string();
    run(&up, &format!("export {name} --format jsonl --output {file}"));
    run(&up, &format!("import {file} --table copy --create"));
    let restore = format!("restore {folder} --replace --yes");
    ends(&up, &restore, 2, "deletion protection");
    run(&up, &format!("tables alter {name} --deletion-protection off"));
    run(&up, &restore);
    for table in [name, "copy"] {
        let found = definition(&up, &quoit_ring::TableSchema::table_name(table));
        let schema = found.schema.unwrap();
        assert_eq!(schema.full_name, table);
        assert_eq!(schema.expiry_attribute.as_deref(), Some("until"));
        assert_eq!(found.options.read_level.to_string(), "all");
        run(&up, &format!("get {table} ann --sort 1"));
        ends(&up, &format!("tables drop {table} --yes"), 2, "deletion protection");
    }
}

#[test]
fn a_role_for_a_prefix_suffices_to_replace_a_table_and_the_quota_stays() {
    let up = cluster().nodes(1).start();
    run(&up, "tables create shop-carts");
    run(&up, "put shop-carts k old");
    let folder = snapshot(&up);
    run(&up, "put shop-carts k new");
    run(&up, "tables alter shop-carts --max-rate 777");
    let restore = |name: &str, tables: &str, choice: &str| {
        run(&up, &format!("access grant {name} --role admin --table {tables}"));
        let mut command = up.quoit();
        command.arg("--client").arg(up.issue_client(name, &[]));
        command.args(["restore", &folder, choice, "--yes"]);
        command
    };
    fails(&mut restore("exact", "shop-carts", "--replace"), 5, "--merge");
    succeeds(&mut restore("prefix", "shop-*", "--replace"));
    assert_eq!(run(&up, "get shop-carts k").trim(), "old");
    assert_eq!(tables(&up)["shop-carts"]["quota"]["max_rate"], 777);
    assert_eq!(names(&up), ["shop-carts"]);
}

#[test]
fn the_command_that_an_export_of_items_prints_changes_data_only_by_choice() {
    let up = cluster().nodes(1).start();
    run(&up, "tables create bank --key id:S");
    run(&up, r#"put bank ann {"v":{"N":"100"}}"#);
    let file = up.path("bank").display().to_string();
    for format in ["jsonl", "dynamodb-json", "raw"] {
        let export = ["export", "bank", "--format", format, "--output", &file];
        let printed = String::from_utf8(up.command(&export).output().unwrap().stderr).unwrap();
        let (_, options) = printed.split('`').nth(1).unwrap().split_once(" import ").unwrap();
        let import = format!("import {}", options.replace('\'', ""));
        run(&up, r#"put bank ben {"v":{"N":"30"}}"#);
        ends(&up, &import, 2, "--replace");
        run(&up, &format!("{import} --merge --yes"));
        run(&up, "get bank ben");
        run(&up, &format!("{import} --replace --yes"));
        assert_eq!(run(&up, "export bank").lines().count(), 1);
    }
    // A file of items alone is no copy of a table.
    run(&up, &format!("import {file} --table bank --create --key id:S"));
}

#[test]
fn a_copy_that_does_not_get_its_quota_fails_and_says_that_it_has_its_data() {
    let up = cluster().nodes(1).start();
    run(&up, "tables create shop-carts");
    run(&up, "put shop-carts k old");
    run(&up, "tables alter shop-carts --max-rate 777");
    let folder = snapshot(&up);
    let file = up.path("carts.jsonl").display().to_string();
    run(&up, &format!("export shop-carts --format jsonl --output {file}"));
    run(&up, "access grant tenant --role admin --table shop-*");
    let tenant = up.issue_client("tenant", &[]);
    for (line, table) in [
        (format!("import {file} --create --restore --table"), "shop-imported"),
        (format!("restore {folder} --table shop-carts --into"), "shop-restored"),
    ] {
        let mut command = up.quoit();
        command.arg("--client").arg(&tenant).args(line.split(' ')).arg(table);
        let output = command.output().unwrap();
        let said = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(5), "{said}");
        assert!(said.contains("lacks its limits") && !said.contains("no table was"), "{said}");
        assert_eq!(run(&up, &format!("get {table} k")).trim(), "old");
    }
}
