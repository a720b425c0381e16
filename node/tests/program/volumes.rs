//! Volumes on the command line and by NBD, with quotas, roles, snapshots of the cluster and `quoit durability`. All checks share one cluster.

#![allow(clippy::unwrap_used, reason = "the checks are parts of one test")]

mod judges;
mod protocol;
pub(crate) mod server;

use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use quoit_sandbox::{Signal, Up, describe, until};

use self::server::{FLUSH, READ, Server, TRIM, WRITE, WRITE_ZEROES, head};
use crate::objects::text;
use crate::{PROGRAM, cluster};

const SIZE: u64 = 20 << 30;
/// The place that the checks use. It lies in two regions, and in several blocks.
const AT: u64 = (8 << 30) - (200 << 10);
const LENGTH: usize = 400 << 10;
const EPERM: u8 = 1;
const EIO: u8 = 5;
const EINVAL: u8 = 22;
const ENOSPC: u8 = 28;

#[test]
fn volumes_keep_their_flushed_writes_and_share_them_with_snapshots_and_clones() {
    let up = cluster().start();
    up.run(&["volume", "create", "disk", "--size", "20G", "--max-rate", "100000"]);
    bad_requests_change_nothing(&up);
    protocol::check(&up);
    bad_commands_name_their_cause(&up);
    a_second_server_fences_the_first(&up);
    a_clone_and_its_origin_go_their_own_ways(&up);
    a_reader_changes_nothing(&up);
    a_restore_brings_all_images_back(&up);
    the_nines_follow_the_replicas(&up);
    up.signal("n1", Signal::KILL);
    a_full_table_refuses_data_but_is_flushed_and_trimmed(&up);
    the_space_returns(&up);
}

/// Fills the place with a byte, and flushes.
fn fill(server: &Server, byte: u8) {
    let mut nbd = server.connect();
    assert_eq!((nbd.write(AT, &[byte; LENGTH]), nbd.ask(FLUSH, 0, 0)), (0, 0));
}

/// The byte with which the place is filled.
fn byte_in(server: &Server) -> u8 {
    let bytes = server.connect().read(AT - 512, LENGTH + 1_024);
    assert!(bytes == [&[0; 512][..], &[bytes[512]; LENGTH], &[0; 512]].concat());
    bytes[512]
}

fn byte_of(up: &Up, name: &str) -> u8 {
    let server = Server::start(up, "look", &[name]);
    let byte = byte_in(&server);
    assert_eq!(server.stop(), Some(0));
    byte
}

fn bad_requests_change_nothing(up: &Up) {
    let server = Server::start(up, "first", &["disk"]);
    assert_eq!(server.socket.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    let mut nbd = server.connect();
    assert_eq!((nbd.size_bytes, nbd.write(AT, &[1; LENGTH])), (SIZE, 0));
    for (command, offset, length, error) in [
        (READ, SIZE, 512, EINVAL),
        (READ, u64::MAX - 511, 1_024, EINVAL),
        (READ, 0, u32::MAX - 511, EINVAL),
        (READ, 0, 0, EINVAL),
        (TRIM, SIZE - 1, u32::MAX, EINVAL),
        (TRIM, SIZE - 512, 1_024, EINVAL),
        (WRITE_ZEROES, SIZE - 512, 1_024, ENOSPC),
        (99, AT, 512, EINVAL),
    ] {
        assert_eq!(nbd.ask(command, offset, length), error, "{command} at {offset}");
    }
    assert_eq!((nbd.write(SIZE - 512, &[9; 1_024]), nbd.write(AT + 1, &[])), (ENOSPC, EINVAL));
    assert!(server.connect().is_closed_by(&head(WRITE, AT, u32::MAX - 511)));
    assert!(server.connect().is_closed_by(&[b"oops", &head(TRIM, AT, 512)[4..]].concat()));
    assert_eq!(nbd.read(SIZE - 512, 512), [0; 512]);
    // A server that stops in order flushes.
    assert_eq!((server.stop(), byte_of(up, "disk")), (Some(0), 1));
}

fn bad_commands_name_their_cause(up: &Up) {
    up.run(&["tables", "create", "plain"]);
    for (command, cause) in [
        ("volume create disk --size 1G", "exists already"),
        ("volume create plain --size 1G", "an ordinary table"),
        ("volume create a@b --size 1G", "a name is"),
        ("volume create odd --size 1000", "such as 1024"),
        ("volume create huge --size 17T", "16 TiB"),
        ("volume resize disk --size 1G", "can only grow"),
        ("volume serve plain", "no volume or snapshot"),
        ("volume delete disk", "add --yes"),
        ("put disk catalog x", "only volumes"),
        ("delete disk catalog", "only volumes"),
        ("export disk", "holds only volumes"),
        ("tables alter disk --ttl 1h", "time to live"),
        ("tables alter disk --feed on", "without a feed"),
        ("tables alter disk --max-rate 0", "at least 1"),
        ("durability --failure-rate 4", "such as 4%"),
    ] {
        up.fails(&Vec::from_iter(command.split(' ')), 2, cause);
    }
}

fn a_second_server_fences_the_first(up: &Up) {
    let first = Server::start(up, "first", &["disk"]);
    fill(&first, 2);
    up.fails(&["volume", "serve", "disk", "--port", "0"], 3, "--take-over");
    up.fails(&["volume", "delete", "disk", "--yes"], 3, "--take-over");
    let loss =
        "the other server of disk will lose the writes since its last flush; to confirm, add --yes";
    up.fails(&["volume", "serve", "disk", "--port", "0", "--take-over"], 2, loss);
    fill(&first, 2);
    let (mut nbd, second) =
        (first.connect(), Server::start(up, "second", &["disk", "--take-over", "--yes"]));
    nbd.write(AT, &[9; LENGTH]);
    assert_eq!((nbd.ask(FLUSH, 0, 0), nbd.ask(READ, AT, 512), first.stop()), (EIO, EIO, Some(3)));
    assert_eq!(byte_in(&second), 2);
    fill(&second, 3);
}

fn a_clone_and_its_origin_go_their_own_ways(up: &Up) {
    // The last server was killed, and has left its socket.
    let server = Server::start(up, "second", &["disk", "--take-over", "--yes"]);
    up.run(&["volume", "snapshot", "disk", "monday"]);
    up.run(&["volume", "clone", "disk@monday", "twin"]);
    fill(&server, 4);
    // Without another server, nothing is lost, so nothing is asked.
    let twin = Server::start(up, "twin", &["twin", "--take-over"]);
    assert_eq!(byte_in(&twin), 3);
    fill(&twin, 5);
    up.run(&["volume", "resize", "twin", "--size", "16T"]);
    until("a new client sees the size", || twin.connect().size_bytes == 16 << 40);
    up.run(&["snapshot", "create", "s"]);
    fill(&server, 6);
    assert_eq!([server.stop(), twin.stop()], [Some(0); 2]);
    assert_eq!(["disk@monday", "twin", "disk"].map(|name| byte_of(up, name)), [3, 5, 6]);
    assert_eq!(Server::start(up, "look", &["disk@monday"]).connect().write(AT, &[9; 512]), EPERM);
}

fn a_reader_changes_nothing(up: &Up) {
    let reader = text(up.issue_client("reader", &["--role", "read-only", "--table", "disk"]));
    for (command, code) in [
        ("list", 0),
        ("serve twin --port 0", 5),
        ("snapshot disk x", 5),
        ("delete disk@monday --yes", 5),
    ] {
        let output = Command::new(PROGRAM)
            .args(["--client", &reader, "volume"])
            .args(command.split(' '))
            .output()
            .unwrap();
        assert_eq!(output.status.code(), Some(code), "{command}: {}", describe(&output));
    }
}

fn a_restore_brings_all_images_back(up: &Up) {
    let folders = ["n1", "n2"].map(|node| text(up.directory.join(node).join("data/snapshots/s")));
    let restore = ["restore", &folders[0], &folders[1], "--table", "disk"];
    let server = Server::start(up, "first", &["disk"]);
    let [merge, replace] =
        ["--merge", "--replace"].map(|it| [&restore[..], &[it, "--yes"]].concat());
    up.fails(&merge, 3, "stop its server");
    up.fails(&replace, 3, "stop its server");
    up.run(&[&restore[..], &["--into", "beside"]].concat());
    assert_eq!((byte_in(&server), server.stop()), (6, Some(0)));
    assert_eq!(
        ["beside@monday", "beside/beside.twin", "beside", "twin"].map(|name| byte_of(up, name)),
        [3, 5, 4, 5]
    );
    // A clone cannot keep a table from its own name.
    up.run(&[&restore[..], &["--into", "twin"]].concat());
    assert_eq!(["twin", "disk/twin"].map(|name| byte_of(up, name)), [4, 5]);
    up.run(&["tables", "drop", "twin", "--yes"]);
    assert_eq!(up.json(&["tables"])["tables"][2]["quota"]["max_rate"], 100_000);
    up.run(&["tables", "drop", "beside", "--yes"]);
    for restore in [replace, merge] {
        up.run(&restore);
        assert_eq!(["disk", "twin"].map(|name| byte_of(up, name)), [4, 5]);
    }
}

fn the_nines_follow_the_replicas(up: &Up) {
    let shown = up.run(&["durability", "--member-size", "4TB"]);
    assert!(
        ["8.7", "28.1 h", "assumed: the limit", "Left out: "].iter().all(|it| shown.contains(it)),
        "{shown}"
    );
    up.run(&["tables", "alter", "disk", "--n", "2"]);
    let plan = up.run(&["plan"]);
    assert!(
        plan.contains("Durability of disk: the nines of a given key go from 8.8 to 5.0"),
        "{plan}"
    );
    assert!(plan.contains("MiB in all") && plan.contains("To start this plan: "), "{plan}");
    up.run(&["cancel"]);
}

fn a_full_table_refuses_data_but_is_flushed_and_trimmed(up: &Up) {
    let server = Server::start(up, "first", &["disk"]);
    let mut nbd = server.connect();
    let mut last = 1;
    assert_eq!(nbd.write(0, &[last; 512]), 0);
    up.run(&["tables", "alter", "disk", "--max-bytes", "1M"]);
    until("the table is full", || {
        let error = nbd.write(0, &[last % 100 + 1; 512]);
        last = if error == 0 { last % 100 + 1 } else { last };
        error == ENOSPC
    });
    assert_eq!([nbd.ask(TRIM, AT, 1 << 20), nbd.ask(FLUSH, 0, 0)], [0, 0]);
    up.run(&["volume", "delete", "disk@monday", "--yes"]);
    up.run(&["tables", "alter", "disk", "--max-bytes", "none"]);
    until("the table has room", || nbd.write(512, &[200; 512]) == 0);
    drop(server);
    assert_eq!(
        Server::start(up, "first", &["disk", "--take-over", "--yes"]).connect().read(0, 512),
        [last; 512]
    );
}

fn the_space_returns(up: &Up) {
    up.run(&["volume", "delete", "disk", "--yes", "--take-over"]);
    let twin = Server::start(up, "twin", &["twin"]);
    assert_eq!((byte_in(&twin), twin.connect().ask(TRIM, AT, 64 << 20)), (5, 0));
    assert_eq!((twin.stop(), byte_of(up, "twin")), (Some(0), 0));
    until("no piece is left", || {
        up.json(&["volume"])["volumes"][0]["table_bytes_estimate"]
            .as_u64()
            .is_some_and(|it| it < 20_000)
    });
    up.run(&["volume", "delete", "twin", "--yes"]);
    until("the table is dropped", || !up.run(&["tables"]).contains("disk"));
}
