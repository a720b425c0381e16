//! What a node does about its disk.

use std::fs;

use quoit_sandbox::until;

use crate::cluster;

#[test]
fn a_node_stops_when_its_data_directory_is_deleted() {
    let launcher = cluster().nodes(1);
    let up = launcher.start();
    up.run(&["tables", "create", "t"]);
    let mut put = up.command(&["put", "t", "k", "v"]);
    up.stop();
    let mut node = launcher.serve("n1");
    until("the node serves", || put.output().expect("it runs").status.success());
    fs::rename(launcher.directory.join("n1/data"), launcher.path("gone")).expect("ours");
    assert_ne!(node.exit_code(), Some(0), "the node stops");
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
    let up = cluster().nodes(1).start();
    let value = up.path("value");
    let random =
        (0..1_u64 << 18).flat_map(|n| n.pow(3).wrapping_mul(0x9e37_79b9_7f4a_7c15).to_le_bytes());
    fs::write(&value, random.collect::<Vec<u8>>()).expect("ours");
    for table in ["kept", "dropped"] {
        up.run(&["tables", "create", table]);
        up.run(&["put", table, "k", "--file", value.to_str().expect("text")]);
    }
    // A snapshot has the node flush its memory.
    up.run(&["snapshot", "create", "s"]);
    up.run(&["snapshot", "delete", "s", "--yes"]);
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
