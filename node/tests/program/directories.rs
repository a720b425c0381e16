//! Nodes with several data directories: a disk that goes away under a running node or before a start, its replacement, a further
//! disk, and snapshots.

use std::fs;
use std::path::{Path, PathBuf};

use quoit_client::{Context, blocking};
use quoit_sandbox::{Launcher, Up, describe, until};
use serde_json::Value;

use crate::backup::{carry, fill, held};
use crate::cluster;

/// Gives the nodes of a stopped cluster further data directories.
pub(super) fn add_directories(launcher: &Launcher, nodes: &[&str], further: &str) {
    let list = format!("data_directories = [\"data\", {further}]");
    for node in nodes {
        launcher.edit_config(node, |text| text.replace("data_directory = \"data\"", &list));
    }
}

/// Writes the table `large`, which gives each of four shards more than 1 MiB. With memtables of that size, they move only on order.
pub(super) fn fill_large(up: &Up, client: &blocking::Client) {
    up.run(&["tables", "create", "large"]);
    let (table, mut random) = (client.table("large").expect("made"), 1_u64);
    for key in 0..160 {
        let mut next = || {
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (random ^ random >> 32).to_le_bytes()
        };
        let value = Vec::from_iter((0..1 << 14).flat_map(|_| next()));
        table.put(key.to_string().as_str(), value, &Context::none()).expect("written");
    }
}

/// The directories of the node at this position, as `quoit disks` shows them.
fn listed(up: &Up, node: usize) -> Vec<Value> {
    up.nodes_of(&["disks"])[node]["directories"].as_array().cloned().unwrap_or_default()
}

/// The number of shards in each directory of a node, and a `!` for one that does not work.
pub(super) fn shares(up: &Up, node: usize) -> String {
    let share = |it: &Value| {
        let count = it["shards"].as_array().expect("a list").len();
        format!("{count}{}", if it["state"] == "working" { "" } else { "!" })
    };
    Vec::from_iter(listed(up, node).iter().map(share)).join(" ")
}

fn text(path: &Path) -> &str {
    path.to_str().expect("text")
}

/// Makes requests of several kinds for keys of all shards. Each must succeed.
fn use_all_shards(up: &Up, client: &blocking::Client, round: &str) {
    for name in ["latest", "register"] {
        let table = client.table(name).expect("there");
        for key in (0..40).map(|number| format!("{round} {number}")) {
            table.put(key.as_str(), round.to_owned(), &Context::none()).expect("it is available");
            table.get(key.as_str()).expect("it is available");
        }
        assert_eq!(
            held(client, name).keys().filter(|it| it.0.starts_with(round.as_bytes())).count(),
            40
        );
    }
    up.run(&["tables", "create", round]);
}

/// The number of keys in each node.
fn live_keys(up: &Up) -> Vec<u64> {
    up.statuses().iter().map(|status| status.tables.iter().map(|it| it.live_keys).sum()).collect()
}

/// Whether a further data directory has files of snapshots.
fn has_annex(directory: &Path) -> bool {
    fs::read_dir(directory.join("snapshots")).is_ok_and(|mut entries| entries.next().is_some())
}

#[test]
#[ignore = "slow: .ci/deep stories"]
fn a_failed_disk_costs_only_its_shards_and_is_refilled_after_its_replacement() {
    let launcher = cluster().vnodes(64);
    let directory = &launcher.directory;
    launcher.start().stop();
    add_directories(&launcher, &["n1", "n2", "n3"], r#""b", "c", "d""#);
    let up = launcher.start();
    up.run(&["shards", "4", "--yes"]);
    up.wait_for_states(&["serving"; 3]);
    assert_eq!([0, 1, 2].map(|node| shares(&up, node)), ["1 1 1 1"; 3]);
    let first = up.client();
    fill(&up, &first);
    for policy in ["latest", "register"] {
        up.run(&["tables", "create", policy, "--policy", policy]);
    }
    up.run(&["tables", "create", "single", "--n", "1"]);
    let before = (held(&first, "names"), held(&first, "carts"));
    up.run(&["snapshot", "create", "moved"]);

    // The disk of the first shard goes away, with the votes and the audit log.
    let (lost, aside): (PathBuf, _) = (directory.join("n1/data"), launcher.path("unmounted"));
    up.fails(&["disks", "replace", "n1", text(&lost), "--yes"], 2, "works");
    fs::rename(&lost, &aside).expect("ours");
    up.wait_for_states(&["degraded", "serving", "serving"]);
    until("the directory is given up", || shares(&up, 0) == "1! 1 1 1");
    assert!(up.json(&["status"])["problems"].to_string().contains(text(&lost)));
    use_all_shards(&up, &first, "running");
    let refused = up.command(&["snapshot", "create", "part"]).output().expect("it runs");
    assert!(!refused.status.success() && !lost.exists());
    drop(first);
    up.stop();

    // The node starts without it, and does not take an empty directory for it.
    fs::create_dir(&lost).expect("ours");
    let up = launcher.start();
    up.wait_for_states(&["degraded", "serving", "serving"]);
    let second = up.client();
    use_all_shards(&up, &second, "started");
    assert_eq!(fs::read_dir(&lost).expect("ours").count(), 0);
    up.fails(&["disks", "balance", "n1"], 2, "is empty or missing");
    up.fails(&["disks", "replace", "n1", text(&lost)], 2, "--yes");
    up.fails(&["disks", "replace", "n1", text(&lost)], 2, "writes to single may be lost");
    up.run(&["disks", "replace", "n1", text(&lost), "--yes"]);
    assert_eq!(shares(&up, 0), "1 1 1 1");
    assert!(has_annex(&directory.join("n1/b")), "the folder of a snapshot may be elsewhere");

    // Only the table without other replicas waits for the operator, and only in the lost quarter of the ring.
    let status = || up.nodes_of(&["status"]).swap_remove(0);
    until("the shard knows of its loss", || status()["state"] == "degraded");
    let count = |name: &str| status()[name].as_u64().expect("a number");
    assert!((1..=count("replica_vnodes") / 4).contains(&count("recovering_vnodes")));
    up.run(&["tables", "drop", "single", "--yes"]);
    up.wait_for_states(&["serving"; 3]);
    until("all replicas have all keys", || live_keys(&up).windows(2).all(|it| it[0] == it[1]));
    assert!(before == (held(&second, "names"), held(&second, "carts")));
    up.stop();
}

#[test]
#[ignore = "slow: .ci/deep stories"]
fn shards_move_to_further_disks_and_snapshots_stay_on_the_disks_of_their_shards() {
    let launcher = cluster().nodes(1);
    let directory = &launcher.directory;
    let up = launcher.start();
    up.run(&["shards", "4", "--yes"]);
    let before = {
        let client = up.client();
        fill(&up, &client);
        fill_large(&up, &client);
        ["names", "carts", "large"].map(|table| held(&client, table))
    };
    up.run(&["snapshot", "create", "flushed"]);
    up.stop();

    add_directories(&launcher, &["n1"], r#""b""#);
    let up = launcher.env("QUOIT_STORAGE_MEMTABLE_MIB", "1").start();
    assert_eq!(
        (shares(&up, 0), &up.nodes_of(&["disks"])[0]["is_balanced"]),
        ("4 0".into(), &false.into())
    );
    up.run(&["disks", "balance", "n1"]);
    assert_eq!(shares(&up, 0), "2 2");
    up.wait_for_states(&["serving"]);
    assert!(!directory.join("n1/data/shards-4/3").exists());
    let tables = |up: &Up| ["names", "carts", "large"].map(|table| held(&up.client(), table));
    assert!(before == tables(&up));

    up.run(&["snapshot", "create", "all"]);
    assert!(has_annex(&directory.join("n1/b")));
    let folders = carry(&up, "all", &launcher.path("backup"));
    up.stop();

    // The files stay while the folder of the snapshots is away, and go with their snapshot even if their disk is away then.
    let start_without = |name: &str| {
        fs::rename(directory.join(name), launcher.path("away")).expect("ours");
        launcher.start()
    };
    let put_back =
        |name: &str| fs::rename(launcher.path("away"), directory.join(name)).expect("ours");
    start_without("n1/data/snapshots").stop();
    put_back("n1/data/snapshots");
    let up = start_without("n1/b");
    up.run(&["snapshot", "delete", "all", "--yes"]);
    up.stop();
    put_back("n1/b");
    assert!(has_annex(&directory.join("n1/b")));
    launcher.start().stop();
    assert!(!has_annex(&directory.join("n1/b")));
    let other = cluster().nodes(1).start();
    other.run(&["restore", &folders[0]]);
    assert!(before == tables(&other));
    other.stop();
}

#[test]
fn a_known_member_without_any_of_its_disks_waits_for_them_and_loses_nothing() {
    let launcher = cluster();
    let directory = &launcher.directory;
    let up = launcher.start();
    up.run(&["tables", "create", "single", "--n", "1"]);
    up.kill("n1");
    let at = |name: &str| directory.join("n1").join(name);
    add_directories(&launcher, &["n1"], r#""b""#);
    fs::rename(at("data"), at("unmounted")).expect("ours");
    let config = at("quoit.toml");
    let node = up.serve("n1");
    until("the node waits", || {
        let output = up.command(&["ready", "--config", text(&config)]).output().expect("it runs");
        describe(&output).contains("waits for its disks")
    });
    assert!(!at("data/log").exists());
    fs::remove_dir_all(at("data")).expect("ours");
    fs::rename(at("unmounted"), at("data")).expect("ours");
    fs::remove_file(at("b/.provisional")).expect("ours");
    // A node that had taken a new incarnation would stay degraded, because of the table with N = 1.
    up.wait_for_states(&["serving"; 3]);
    node.stop();
    up.stop();
}

#[test]
fn shards_are_spread_over_two_disks_and_a_failed_one_is_replaced() {
    let launcher = cluster().nodes(1);
    launcher.start().stop();
    add_directories(&launcher, &["n1"], r#""b""#);
    let up = launcher.start();
    up.run(&["shards", "2", "--yes"]);
    up.run(&["disks", "balance", "n1"]);
    assert_eq!(shares(&up, 0), "1 1");
    let lost = up.directory.join("n1/b");
    fs::rename(&lost, launcher.path("unmounted")).expect("ours");
    until("the directory is given up", || shares(&up, 0) == "1 1!");
    fs::create_dir(&lost).expect("ours");
    up.fails(&["disks", "balance", "n1"], 2, text(&lost));
    up.run(&["disks", "replace", "n1", text(&lost), "--yes"]);
    assert_eq!(shares(&up, 0), "1 1");
    up.stop();
}
