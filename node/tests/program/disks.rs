//! What a node does about its disk.

use std::fs;
use std::time::{Duration, Instant};

use crate::cluster::{Up, serve};
use crate::ports::free_base_port;

/// Deadline for what a node does by itself.
const LIMIT: Duration = Duration::from_secs(120);

#[track_caller]
pub(super) fn until(what: &str, mut is_true: impl FnMut() -> bool) {
    let began = Instant::now();
    while !is_true() {
        assert!(began.elapsed() < LIMIT, "it does not happen that {what}");
        std::thread::sleep(Duration::from_millis(100));
    }
}

#[test]
fn a_node_stops_when_its_data_directory_is_deleted() {
    let scratch = tempfile::tempdir().expect("a temporary directory");
    let directory = scratch.path().join("data");
    let up = Up::start_sized(&directory, free_base_port(), 1, &[]);
    up.run(&["tables", "create", "t"]);
    let mut put = up.command(&["put", "t", "k", "v"]);
    up.stop();
    let mut node = serve(&directory.join("n1/quoit.toml"));
    until("the node serves", || put.output().expect("it runs").status.success());
    fs::rename(directory.join("n1/data"), scratch.path().join("gone")).expect("ours");
    until("the node stops", || node.try_wait().expect("ours").is_some());
    assert!(!node.wait().expect("ours").success());
}

#[test]
fn the_units_pass_the_id_of_the_boot_which_they_hide() {
    for unit in
        [include_str!("../../systemd/quoit.service"), include_str!("../../systemd/quoit@.service")]
    {
        assert!(unit.lines().any(|line| line == "Environment=QUOIT_BOOT_ID=%b"));
    }
}

#[test]
fn the_space_of_a_dropped_table_returns_without_further_writes() {
    let scratch = tempfile::tempdir().expect("a temporary directory");
    let up = Up::start_sized(&scratch.path().join("data"), free_base_port(), 1, &[]);
    let value = scratch.path().join("value");
    let random =
        (0..1_u64 << 18).flat_map(|n| n.pow(3).wrapping_mul(0x9e37_79b9_7f4a_7c15).to_le_bytes());
    fs::write(&value, random.collect::<Vec<u8>>()).expect("ours");
    for table in ["kept", "dropped"] {
        up.run(&["tables", "create", table]);
        up.run(&["put", table, "k", "--file", value.to_str().expect("text")]);
    }
    // A snapshot has the node flush its memory.
    up.run(&["snapshot", "create", "s"]);
    up.run(&["snapshot", "delete", "s"]);
    let bytes = || -> u64 {
        let files = fs::read_dir(up.directory.join("n1/data/tables/tables")).expect("there");
        files.flatten().filter_map(|file| file.metadata().ok()).map(|file| file.len()).sum()
    };
    assert!(bytes() > 4 << 20);
    until("the disk is measured", || up.json(&["status"])["nodes"][0]["disk_free_bytes"].is_u64());
    up.run(&["tables", "drop", "dropped", "--yes"]);
    until("the space returns", || bytes() < 3 << 20);
    let kept = up.command(&["get", "kept", "k"]).output().expect("it runs");
    assert!(kept.stdout == fs::read(&value).expect("ours"));
    up.stop();
}
