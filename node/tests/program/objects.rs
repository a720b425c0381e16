//! Buckets and ordered tables on the command line, and in snapshots and exports.

#![allow(clippy::unwrap_used, reason = "the checks are parts of one test")]

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use quoit_sandbox::{Signal, Up, describe, until, wanted};
use serde_json::json;

use crate::cluster;

/// Sizes of files: empty, in the manifest, one chunk, exactly one chunk, and several.
const FILES: [(&str, usize); 5] = [
    ("empty", 0),
    ("a b/süß & <c>.txt", 100),
    ("a b/photo.jpg", 70_000),
    ("x/y/z", 1 << 20),
    ("large", (3 << 20) + 17),
];

#[test]
#[ignore = "slow: .ci/deep stories"]
fn files_are_copied_listed_and_restored_and_their_space_returns() {
    let up = cluster().start();
    let top = up.scratch();
    for (name, size) in FILES {
        let path = top.join("source").join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, Vec::from_iter((0..size).map(|at| (at * 31 / 7 + at / 4_099) as u8)))
            .unwrap();
    }
    up.run(&["buckets", "create", "photos", "--grace", "2s"]);
    a_folder_comes_back_as_it_was_and_equal_files_are_skipped(&up, top);
    keys_are_scanned_in_order_also_after_an_export(&up, top);
    up.run(&["snapshot", "create", "s"]);
    no_key_leads_out_of_the_target_folder(&up, top);
    commands_for_keys_refuse_a_bucket(&up, top);

    // The node that works for the bucket may be the one that dies.
    up.signal("n1", Signal::KILL);
    up.fails(&["buckets", "delete", "photos"], 1, "not empty");
    assert_eq!(
        up.json(&["rm", "--recursive", "quoit://photos", "--yes"])["deleted"],
        FILES.len() + 4
    );
    until("the chunks are gone", || {
        let bytes = up.json(&["buckets"])["buckets"][0]["bytes_estimate"].as_u64();
        wanted(bytes, |bytes| bytes.is_some_and(|it| it <= 10_000))
    });
    a_snapshot_brings_deleted_objects_back(&up, top);
    up.run(&["rm", "-r", "quoit://photos/", "--yes"]);
    up.run(&["buckets", "delete", "photos"]);
    up.fails(&["ls", "quoit://photos"], 2, "no bucket \"photos\"");
}

#[test]
fn an_object_is_listed_until_it_is_removed() {
    let up = cluster().nodes(1).start();
    fs::write(up.path("note"), "hello").unwrap();
    up.run(&["buckets", "create", "notes"]);
    up.run(&["cp", &text(up.path("note")), "quoit://notes/first"]);
    assert!(up.run(&["ls", "quoit://notes"]).contains("first"));
    up.run(&["rm", "quoit://notes/first"]);
    assert_eq!(up.run(&["ls", "quoit://notes"]), "");
    up.stop();
}

#[test]
#[ignore = "slow: .ci/deep stories"]
fn a_snapshot_of_buckets_that_misses_its_hold_does_not_speak_of_transactions() {
    let up = cluster().start();
    up.run(&["buckets", "create", "notes"]);
    up.run(&["snapshot", "create", "held"]);
    up.kill("n2");
    up.kill("n3");
    let output = up.command(&["snapshot", "create", "s", "--allow-missing"]).output().unwrap();
    let said = describe(&output);
    assert!(said.contains("missed the hold") && !said.contains("transaction"), "{said}");
}

pub(super) fn text(path: PathBuf) -> String {
    path.display().to_string()
}

/// The files below a folder, by their paths in it.
pub(super) fn files_in(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let of_entry = |entry: fs::DirEntry| match entry.file_type().unwrap().is_dir() {
        true => files_in(&entry.path())
            .into_iter()
            .map(|(path, bytes)| (Path::new(&entry.file_name()).join(path), bytes))
            .collect(),
        false => vec![(entry.file_name().into(), fs::read(entry.path()).unwrap())],
    };
    fs::read_dir(folder).unwrap().flat_map(|entry| of_entry(entry.unwrap())).collect()
}

fn a_folder_comes_back_as_it_was_and_equal_files_are_skipped(up: &Up, top: &Path) {
    let (source, back) = (text(top.join("source")), text(top.join("back")));
    let copy = |from: &str, to: &str| {
        let report = up.json(&["cp", "--recursive", from, to]);
        (report["copied"].as_u64().unwrap(), report["skipped"].as_u64().unwrap())
    };
    assert_eq!(copy(&source, "quoit://photos/2026/"), (5, 0));
    // Another content of the same size.
    fs::write(top.join("source/a b/photo.jpg"), [7; 70_000]).unwrap();
    assert_eq!(copy(&source, "quoit://photos/2026"), (1, 4));
    assert_eq!(
        (copy("quoit://photos/2026/", &back), copy("quoit://photos/2026", &back)),
        ((5, 0), (0, 5))
    );
    assert!(files_in(&top.join("back")) == files_in(&top.join("source")));

    let listed = up.run(&["ls", "quoit://photos/2026/"]);
    let names = Vec::from_iter(listed.lines().map(|line| &line[34..]));
    assert_eq!(names, ["2026/a b/", "2026/empty", "2026/large", "2026/x/"], "{listed}");
    assert_eq!(up.run(&["--json", "ls", "-r", "quoit://photos"]).lines().count(), FILES.len());
    assert!(up.run(&["ls"]).contains("bucket"), "without an object, `ls` is still `tables`");
    up.fails(&["cp", &source, "quoit://photos/"], 2, "add --recursive");
    up.fails(&["cp", "quoit://photos/absent", &back], 1, "is no object");
    up.fails(&["cp", "quoit://photos/2026/empty", "s3://photos/"], 2, "write quoit://BUCKET/KEY");
}

fn keys_are_scanned_in_order_also_after_an_export(up: &Up, top: &Path) {
    up.run(&["tables", "create", "words", "--ordered"]);
    for word in ["pear", "apple", "quince", "fig", "kiwi"] {
        up.run(&["put", "words", word, &word.len().to_string()]);
    }
    up.run(&["rm", "words", "kiwi"]);
    assert_eq!(up.run(&["scan", "words", "--descending", "--limit", "1"]), "quince\t6\n");
    let file = text(top.join("words.jsonl"));
    up.run(&["export", "words", "--format", "jsonl", "--output", &file]);
    up.run(&["import", &file, "--table", "copy", "--create", "--restore"]);
    for table in ["words", "copy"] {
        assert_eq!(up.run(&["scan", table, "--from", "b", "--to", "q"]), "fig\t3\npear\t4\n");
    }
    assert_eq!(up.json(&["tables", "tidy", "words"])["restored_entries"], 0);
    up.run(&["tables", "create", "plain"]);
    up.fails(&["scan", "plain"], 2, "--ordered");
    up.fails(
        &["tables", "create", "other", "--ordered", "--policy", "latest"],
        2,
        "only register tables",
    );
}

fn no_key_leads_out_of_the_target_folder(up: &Up, top: &Path) {
    let file = text(top.join("source/empty"));
    for key in ["../escaped", "a//b", "/absolute", "fine\u{1b}[2J"] {
        up.run(&["cp", &file, &format!("quoit://photos/odd/{key}")]);
    }
    up.fails(
        &["cp", "-r", "quoit://photos/odd", &text(top.join("outer/inner"))],
        2,
        "3 files not copied",
    );
    assert_eq!(
        Vec::from_iter(files_in(&top.join("outer")).into_keys()),
        [Path::new("inner/fine\u{1b}[2J")]
    );
    assert!(!up.run(&["ls", "-r", "quoit://photos/odd"]).contains('\u{1b}'));
}

fn commands_for_keys_refuse_a_bucket(up: &Up, top: &Path) {
    up.fails(&["put", "photos", "key", "value"], 2, "is a bucket");
    up.fails(&["delete", "photos", "2026/large"], 2, "is a bucket");
    up.fails(&["get", "photos", "2026/large"], 2, "is a bucket");
    up.fails(&["export", "photos"], 2, "is a bucket");
    up.fails(&["import", &text(top.join("words.jsonl")), "--table", "photos"], 2, "is a bucket");
    up.fails(&["ls", "quoit://words"], 2, "is a table");
}

fn a_snapshot_brings_deleted_objects_back(up: &Up, top: &Path) {
    let folders =
        ["n1", "n2", "n3"].map(|node| text(up.directory.join(node).join("data/snapshots/s")));
    let manifest: serde_json::Value =
        serde_json::from_slice(&fs::read(Path::new(&folders[0]).join("manifest.json")).unwrap())
            .unwrap();
    assert!(manifest["manifest"]["format"].as_u64() >= Some(3), "earlier releases must refuse it");
    let restore = |options: &[&str]| {
        up.json(&[&["restore", &folders[0], &folders[1], &folders[2]], options].concat())
    };
    up.run(&["cp", &text(top.join("source/large")), "quoit://photos/later"]);
    let report = restore(&["--table", "photos", "--replace", "--yes"]);
    assert_eq!(report["tables"][0]["keys"], json!(FILES.len()), "{report}");
    restore(&["--table", "photos", "--into", "beside"]);
    for bucket in ["photos", "beside"] {
        up.run(&["cp", "-r", &format!("quoit://{bucket}/2026"), &text(top.join(bucket))]);
        assert!(files_in(&top.join(bucket)) == files_in(&top.join("source")), "{bucket}");
    }
    assert_eq!(
        up.run(&["--json", "ls", "-r", "quoit://photos"]),
        up.run(&["--json", "ls", "-r", "quoit://beside"]),
        "with their times"
    );
    up.run(&["cp", "quoit://photos/2026/empty", "quoit://beside/copy"]);
    let time_of = |object| up.json(&["ls", object])["modified_ms"].as_u64().unwrap();
    assert!(time_of("quoit://beside/copy") > time_of("quoit://photos/2026/empty"));
    restore(&["--table", "words", "--into", "again"]);
    assert_eq!(up.run(&["scan", "again"]), up.run(&["scan", "words"]));
}
