//! Copies: of a table by an export and an import, and of all folders of a cluster.

use std::fs;

use quoit_client::{Context, Expiry, Key, Profile};

use crate::backup::{client, held};
use crate::cluster::{Up, serve};
use crate::disks::until;
use crate::ports::free_base_port;

/// The last time at which a value can expire, in milliseconds since 1970.
const LAST_MS: u64 = (1 << 48) - 1;

#[test]
fn an_export_is_restored_exactly_even_into_a_table_with_a_default_time_to_live() {
    let scratch = tempfile::tempdir().expect("a temporary directory");
    let up = Up::start(&scratch.path().join("data"), free_base_port());
    up.run(&["tables", "create", "first", "--policy", "siblings"]);
    up.run(&["tables", "create", "copy", "--policy", "siblings", "--ttl", "1h"]);
    let client = client(&up);
    let first = client.table("first").expect("made");
    let put = |partition: &'static [u8], sort: &'static [u8], value: &'static str, expiry| {
        let key = Key { partition: partition.into(), sort: sort.into() };
        let table = first.with_profile(&Profile::new().expiry(expiry));
        table.put(&key, value, &Context::none()).expect("written");
    };
    put(b"plain", b"", "two\nlines", Expiry::TableDefault);
    put(b"\xff\0", b"\n\xfe", "any bytes", Expiry::Never);
    put(b"last", b"", "v", Expiry::AtMs(LAST_MS));
    put(b"siblings", b"s", "for ever", Expiry::Never);
    put(b"siblings", b"s", "an hour", Expiry::AfterMs(3_600_000));
    put(b"siblings", b"s", "same", Expiry::AtMs(LAST_MS - 1));
    put(b"siblings", b"s", "same", Expiry::AtMs(LAST_MS - 2));
    put(b"siblings", b"s", "expired", Expiry::AtMs(1));
    put(b"deleted", b"", "v", Expiry::Never);
    let deleted = first.get("deleted").expect("read").context;
    first.delete("deleted", &deleted).expect("deleted");
    let expected = held(&client, "first");
    assert_eq!(expected.values().map(Vec::len).collect::<Vec<_>>(), [1, 1, 4, 1], "{expected:?}");

    let file = scratch.path().join("first.jsonl");
    let path = file.to_str().expect("text");
    up.run(&["export", "first", "--format", "jsonl", "--output", path]);
    let mut exported = fs::read_to_string(&file).expect("written");
    exported.push_str(r#"{"key":"late","value":"v","written_ms":5,"expires_ms":7}"#);
    fs::write(&file, exported).expect("ours");
    for _ in 0..2 {
        let report = up.json(&["import", path, "--table", "copy", "--restore"]);
        assert_eq!(report["written"], 4, "{report}");
        assert_eq!(report["expired"], 1, "{report}");
        assert_eq!(report["inexact_expiry"], false, "{report}");
        assert_eq!(held(&client, "copy"), expected);
    }
    up.stop();
}

#[test]
fn a_copy_of_a_cluster_does_not_start_beside_the_original_and_stays_apart_from_a_later_one() {
    let scratch = tempfile::tempdir().expect("a temporary directory");
    let (original, copy) = (scratch.path().join("original"), scratch.path().join("copy"));
    let (from, to) = (free_base_port(), free_base_port());
    let up = Up::start(&original, from);
    up.run(&["tables", "create", "t"]);
    let keys: Vec<String> = (0..12).map(|number| format!("k{number}")).collect();
    keys.iter().for_each(|key| drop(up.run(&["put", "t", key, "original", "--w", "all"])));
    up.stop();
    let copied = std::process::Command::new("cp").arg("-a").args([&original, &copy]).status();
    assert!(copied.expect("cp is there").success());
    for file in ["n1/quoit.toml", "n2/quoit.toml", "n3/quoit.toml", "client/client.toml"] {
        let moved = |text: String, offset: u16| {
            text.replace(&format!(":{}\"", from + offset), &format!(":{}\"", to + offset))
        };
        let text = fs::read_to_string(copy.join(file)).expect("copied");
        fs::write(
            copy.join(file),
            [0, 1, 2, 100, 101, 102, 170, 171, 172].into_iter().fold(text, moved),
        )
        .expect("ours");
    }
    let start = |node: &str| serve(&copy.join(node).join("quoit.toml"));
    let up = Up::start(&original, from);
    let mut refused = start("n1");
    until("the copy refuses to start", || refused.try_wait().expect("ours").is_some());
    assert_eq!(refused.wait().expect("ours").code(), Some(2));
    up.stop();

    // The copy's n3 never starts, so its record keeps the address of the original's.
    let nodes = ["n1", "n2"].map(start);
    let put = |key: &str| {
        let mut put = std::process::Command::new(env!("CARGO_BIN_EXE_quoit"));
        put.arg("--client").arg(copy.join("client")).args(["put", "t", key, "staging"]);
        until("the copy takes a write", || put.output().expect("it runs").status.success());
    };
    put("first");
    let up = Up::start(&original, from);
    keys.iter().for_each(|key| put(key));
    keys.iter()
        .for_each(|key| assert_eq!(up.run(&["get", "t", key, "--r", "all"]).trim(), "original"));
    for mut node in nodes {
        node.wait().expect("it stops when its input is closed");
    }
    up.stop();
}
