//! A bucket with an erasure code, on six real nodes.

use std::fs;

use quoit_sandbox::{Up, until, wanted};

use crate::cluster;
use crate::objects::{files_in, text};

/// Sizes of files: in the manifest, a chunk that keeps its replicas, one that is coded, and several.
const SIZES: [usize; 4] = [100, 9_000, 300_000, (4 << 20) + 17];

#[test]
fn a_coded_object_is_read_without_two_members() {
    let up = cluster().nodes(6).start();
    let content = "0123456789".repeat(30_000);
    let [file, back] = ["file", "back"].map(|name| text(up.path(name)));
    fs::write(&file, &content).unwrap();
    up.run(&["buckets", "create", "archive", "--code", "4+2", "--grace", "5s"]);
    up.run(&["cp", &file, "quoit://archive/file"]);
    until("the replicas are gone", || {
        wanted(stored_bytes(&up), |it| *it < 2 * content.len() as u64)
    });
    up.kill("n1");
    up.kill("n2");
    up.run(&["cp", "quoit://archive/file", &back]);
    assert!(fs::read_to_string(back).unwrap() == content);
}

#[test]
#[ignore = "slow: .ci/deep stories"]
fn coded_objects_outlive_two_wiped_members_twice_and_come_back_from_a_snapshot() {
    let up = cluster().nodes(6).start();
    let source = up.path("source");
    fs::create_dir(&source).unwrap();
    for size in SIZES {
        let bytes = Vec::from_iter((0..size).map(|at| (at * 31 / 7 + at / 4_099) as u8));
        fs::write(source.join(size.to_string()), bytes).unwrap();
    }
    let has_all = |up: &Up| {
        let back = tempfile::tempdir().unwrap();
        up.run(&["cp", "-r", "quoit://archive/", &text(back.path().to_owned())]);
        files_in(back.path()) == files_in(&source)
    };
    up.fails(&["buckets", "create", "archive", "--code", "5+1"], 2, "4+2, 6+3 and 8+3");
    up.fails(&["buckets", "create", "archive", "--code", "6+3"], 2, "needs 9 members");
    let created = up.json(&["buckets", "create", "archive", "--code", "4+2", "--grace", "20s"]);
    assert!(created["n"] == 5 && created["code"] == "4+2", "{created}");
    up.run(&["cp", "-r", &text(source.clone()), "quoit://archive/"]);
    let coded_bytes_max = SIZES.iter().sum::<usize>() as u64 * 155 / 100;
    until("the replicas are gone", || wanted(stored_bytes(&up), |it| *it <= coded_bytes_max));

    // Without a rebuild after the first two, only two fragments of each chunk would be left.
    let mut restarted = Vec::new();
    for pair in [["n1", "n2"], ["n3", "n4"]] {
        for node in pair {
            up.kill(node);
        }
        assert!(has_all(&up));
        for node in pair {
            fs::remove_dir_all(up.directory.join(node).join("data")).unwrap();
            restarted.push(up.serve(node));
        }
        up.wait_for_states(&["serving"; 6]);
    }

    up.run(&["snapshot", "create", "s"]);
    let folders = [1, 2, 3, 4].map(|it| text(up.directory.join(format!("n{it}/data/snapshots/s"))));
    let restore = Vec::from_iter(["restore"].into_iter().chain(folders.iter().map(String::as_str)));
    let small = cluster().nodes(1).start();
    small.fails(&restore[..4], 2, "archive");
    up.run(&["tables", "drop", "archive", "--yes"]);
    for (target, code) in [(&small, None), (&up, Some("4+2"))] {
        target.run(&restore);
        assert_eq!(target.json(&["buckets"])["buckets"][0]["code"].as_str(), code);
        assert!(has_all(target));
    }
}

/// The bytes of all tables in all nodes.
fn stored_bytes(up: &Up) -> u64 {
    up.statuses().iter().flat_map(|status| &status.tables).map(|table| table.bytes).sum()
}
