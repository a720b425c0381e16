//! Damaged files and failed disks under running nodes: their repair, and what a snapshot counts for meanwhile.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use quoit_client::Context;
use quoit_sandbox::{Up, until, wanted};

use crate::cluster;
use crate::directories::add_directories;

/// Writes two values that go to a blob file: `a` and `b`, each of which repeats its key.
pub(super) fn write_large(up: &Up, table: &str) {
    let table = up.client().table(table).expect("there");
    for key in ["a", "b"] {
        table.put(key, key.repeat(600_000), &Context::none()).expect("it is available");
    }
    // A snapshot has the nodes flush their memory.
    up.run(&["snapshot", "create", "flush"]);
    up.run(&["snapshot", "delete", "flush", "--yes"]);
}

/// In each file of a node, flips a bit at the offset that `find` returns for its bytes.
pub(super) fn spoil(up: &Up, node: &str, find: impl Fn(&[u8]) -> Option<usize>) {
    let files = fs::read_dir(up.directory.join(node).join("data/tables/tables")).expect("there");
    let spoil = |path: PathBuf| {
        let file = fs::OpenOptions::new().write(true).open(&path).ok()?;
        let bytes = fs::read(path).ok()?;
        find(&bytes).map(|at| file.write_all_at(&[bytes[at] ^ 1], at as u64).expect("ours"))
    };
    assert!(files.flatten().filter_map(|file| spoil(file.path())).count() > 0);
}

pub(super) fn value_of(key: u8) -> impl Fn(&[u8]) -> Option<usize> {
    move |bytes| bytes.windows(64).position(|it| it == [key; 64])
}

/// Whether the parts of a snapshot in these folders are enough for a restore.
fn is_restorable(up: &Up, name: &str, directories: &[&str]) -> bool {
    let folders = directories.iter().map(|it| up.directory.join(it).join("snapshots").join(name));
    up.command(&["restore", "--dry-run"]).args(folders).output().expect("it runs").status.success()
}

#[test]
fn no_snapshot_is_complete_without_the_only_copy_of_a_value_until_its_loss_is_accepted() {
    let up = cluster().nodes(1).start();
    up.run(&["tables", "create", "t"]);
    write_large(&up, "t");
    spoil(&up, "n1", value_of(b'a'));
    assert!(!up.command(&["get", "t", "a"]).output().expect("it runs").status.success());
    until("the loss shows", || up.json(&["status"])["problems"].to_string().contains("table t "));
    // Until the intact value has left the damaged file, a part counts for none of this file's virtual nodes.
    until("a snapshot lacks only the lost value", || {
        let made = up.command(&["snapshot", "create", "short"]).output().expect("it runs");
        assert!(!made.status.success() && !is_restorable(&up, "short", &["n1/data"]));
        let list = up.run(&["snapshot", "list"]);
        up.run(&["snapshot", "delete", "short", "--yes"]);
        wanted(list, |it| it.contains("short on n1 does not count in 1 virtual node:"))
    });
    up.run(&["repair", "accept-loss", "--node", "n1", "--all", "--yes"]);
    up.wait_for_states(&["serving"]);
    up.run(&["snapshot", "create", "whole"]);
    assert!(is_restorable(&up, "whole", &["n1/data"]));
    assert_eq!(up.run(&["get", "t", "b"]).trim().len(), 600_000);
    up.stop();
}

#[test]
fn an_ordered_scrub_repairs_values_and_the_structure_of_files() {
    let up = cluster().start();
    up.run(&["tables", "create", "t", "--w", "all"]);
    write_large(&up, "t");
    spoil(&up, "n1", value_of(b'a'));
    spoil(&up, "n2", value_of(b'b'));
    spoil(&up, "n3", |bytes| bytes.len().checked_sub(1).filter(|last| *last < 100_000));
    let nodes = up.nodes_of(&["scrub", "run", "--wait"]);
    assert!(nodes[..2].iter().all(|it| it["mended_keys"].as_u64() > Some(0)), "{nodes:?}");
    up.run(&["snapshot", "create", "s"]);
    for directory in ["n1/data", "n2/data", "n3/data"] {
        assert!(is_restorable(&up, "s", &[directory]), "{directory}");
    }
    up.stop();
}

#[test]
#[ignore = "slow: .ci/deep stories"]
fn a_snapshot_is_complete_while_failed_disks_have_different_shards() {
    let launcher = cluster();
    let directory = &launcher.directory;
    launcher.start().stop();
    add_directories(&launcher, &["n1", "n2", "n3"], r#""b""#);
    let up = launcher.start();
    up.run(&["shards", "2", "--yes"]);
    up.wait_for_states(&["serving"; 3]);
    up.run(&["tables", "create", "t"]);
    write_large(&up, "t");
    let fail = |disk: &str| {
        fs::rename(directory.join(disk), directory.join(format!("{disk}-away"))).expect("ours");
        until("the failure shows", || up.json(&["status"])["problems"].to_string().contains(disk));
    };
    // The first of these has the folder of the snapshots.
    ["n1/data", "n2/b"].into_iter().for_each(fail);
    up.run(&["snapshot", "create", "s"]);
    assert!(is_restorable(&up, "s", &["n1/b", "n2/data", "n3/data"]));
    assert!(!is_restorable(&up, "s", &["n2/data", "n3/data"]));
    fail("n3/b");
    assert!(
        !up.command(&["snapshot", "create", "short"]).output().expect("it runs").status.success()
    );
    up.stop();
}
