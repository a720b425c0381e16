//! Copies: of a table by an export and an import, and of all folders of a cluster.

use std::fs;
use std::process::Command;

use quoit_client::{Context, Expiry, Key, Profile};
use quoit_sandbox::{Process, succeeds, until};

use crate::backup::held;
use crate::{cluster, shared_cluster};

/// The last time at which a value can expire, in milliseconds since 1970.
const LAST_MS: u64 = (1 << 48) - 1;

#[test]
fn an_export_is_restored_exactly_even_into_a_table_with_a_default_time_to_live() {
    let up = shared_cluster();
    up.run(&["tables", "create", "exported", "--policy", "siblings"]);
    up.run(&["tables", "create", "imported", "--policy", "siblings", "--ttl", "1h"]);
    let client = up.client();
    let first = client.table("exported").expect("made");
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
    let expected = held(&client, "exported");
    assert_eq!(expected.values().map(Vec::len).collect::<Vec<_>>(), [1, 1, 4, 1], "{expected:?}");

    let file = up.path("first.jsonl");
    let path = file.to_str().expect("text");
    up.run(&["export", "exported", "--format", "jsonl", "--output", path]);
    let mut exported = fs::read_to_string(&file).expect("written");
    exported.push_str(r#"{"key":"late","value":"v","written_ms":5,"expires_ms":7}"#);
    fs::write(&file, exported).expect("ours");
    for _ in 0..2 {
        let report =
            up.json(&["import", path, "--table", "imported", "--restore", "--merge", "--yes"]);
        assert_eq!(report["written"], 4, "{report}");
        assert_eq!(report["expired"], 1, "{report}");
        assert_eq!(report["inexact_expiry"], false, "{report}");
        assert_eq!(held(&client, "imported"), expected);
    }
}

#[test]
#[ignore = "slow: .ci/deep stories"]
fn a_copy_of_a_cluster_does_not_start_beside_the_original_and_stays_apart_from_a_later_one() {
    let original = cluster().with_authority();
    let copy = cluster();
    let up = original.start();
    up.run(&["tables", "create", "t"]);
    let keys: Vec<String> = (0..12).map(|number| format!("k{number}")).collect();
    keys.iter().for_each(|key| drop(up.run(&["put", "t", key, "original", "--w", "all"])));
    up.stop();
    // Only a list of members says where all nodes of the copy are.
    crate::members::use_ids(&original);
    succeeds(Command::new("cp").arg("-a").args([&original.directory, &copy.directory]));
    for file in ["n1/quoit.toml", "n2/quoit.toml", "n3/quoit.toml", "client/client.toml"] {
        let moved = |text: String, offset: u16| {
            let [from, to] = [&original, &copy].map(|it| format!(":{}\"", it.base_port() + offset));
            text.replace(&from, &to)
        };
        let text = fs::read_to_string(copy.directory.join(file)).expect("copied");
        fs::write(
            copy.directory.join(file),
            [0, 1, 2, 100, 101, 102, 170, 171, 172].into_iter().fold(text, moved),
        )
        .expect("ours");
    }
    let up = original.start();
    assert_eq!(copy.serve("n1").exit_code(), Some(2), "the copy refuses to start");
    up.stop();

    // The copy's n3 never starts, so its record keeps the address of the original's.
    let nodes = ["n1", "n2"].map(|node| copy.serve(node));
    let put = |key: &str| {
        let mut put = copy.command(&["put", "t", key, "staging"]);
        until("the copy takes a write", || put.output().expect("it runs").status.success());
    };
    put("first");
    let up = original.start();
    keys.iter().for_each(|key| put(key));
    keys.iter()
        .for_each(|key| assert_eq!(up.run(&["get", "t", key, "--r", "all"]).trim(), "original"));
    nodes.into_iter().for_each(Process::stop);
    up.stop();
}
