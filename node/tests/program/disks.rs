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
