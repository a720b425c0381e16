//! Real clients of NBD use a volume while nodes and its server are killed.

use std::process::Command;
use std::thread;

use quoit_sandbox::{has_programs, succeeds};

use super::server::Server;
use crate::cluster;

/// Each job writes at random places behind the file system, and verifies them.
const FIO: &str = "fio --ioengine=nbd --uri=$URI --rw=randwrite --iodepth=16 --verify=crc32c --verify_fatal=1 --end_fsync=1";
const JOBS: &str = "--name=small --offset=64M --size=4M --bs=4k --fsync=32 --name=mixed --offset=96M --size=16M --bsrange=512-256k";

#[test]
#[ignore = "slow: .ci/deep stories"]
fn real_clients_find_their_data_although_nodes_and_the_server_are_killed() {
    if !has_programs("real clients of NBD", &["qemu-img", "nbdcopy", "fio", "e2fsck"]) {
        return;
    }
    let up = cluster().start();
    let shell = |server: &Server, script: &str| {
        let mut shell = Command::new("sh");
        shell
            .args(["-exc", script])
            .current_dir(up.scratch())
            .env("URI", &server.uri)
            .env("FILES", env!("CARGO_MANIFEST_DIR"));
        succeeds(&mut shell);
    };
    up.run(&["volume", "create", "disk", "--size", "128M"]);
    let (mut server, mut restarted) = (Server::start(&up, "a b.sock", &["disk"]), Vec::new());
    shell(&server, "mke2fs -q -t ext4 -d \"$FILES/core\" image 64M");
    let scripts = [
        "qemu-img convert -n -t writeback -f raw -O raw image $URI; qemu-img compare -f raw -F raw image $URI",
        "qemu-io -f raw $URI -c 'write -P 7 120M 6M' -c 'write -P 9 125829121 1000' -c 'discard 122M 1M' -c 'write -z 124M 4k'",
        &format!("{FIO} {JOBS}"),
    ];
    for ((node, _), script) in up.nodes.iter().zip(scripts) {
        thread::scope(|scope| {
            scope.spawn(|| shell(&server, script));
            up.kill(node);
        });
        restarted.push(up.serve(node));
        up.wait_for_states(&["serving"; 3]);
    }

    drop(server);
    server = Server::start(&up, "a b.sock", &["disk", "--take-over", "--yes"]);
    shell(&server, &format!("{FIO} --verify_only {JOBS}"));
    shell(
        &server,
        "qemu-io -f raw $URI -c 'read -P 9 125829121 1000' -c 'read -P 7 121M 1M' -c 'read -P 0 122M 1M' -c 'read -P 0 124M 4k'",
    );
    shell(
        &server,
        "nbdcopy $URI copy; cmp -n 64M image copy; e2fsck -fn copy; nbdinfo --list $URI; nbdinfo --map $URI | grep hole,zero",
    );
    shell(
        &server,
        "truncate -s 128M image; nbdcopy --flush image $URI; qemu-img compare -f raw -F raw image $URI",
    );
    assert_eq!(server.stop(), Some(0));
}
