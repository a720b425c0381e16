//! A node that stops in an orderly way fails no request.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use quoit_client::{Context, Profile, RetryPolicy};
use quoit_ring::NodeId;
use quoit_sandbox::{Signal, Up, until};

use crate::cluster;
use crate::directories::{add_directories, fill_large, shares};
use crate::shards::Stopper;

/// Runs `stop` while writes go on. The table has the policy `register`, so a write without an answer is not repeated.
fn while_writing(up: &Up, stop: impl FnOnce()) {
    let (client, is_over, begun) = (up.client(), AtomicBool::new(false), AtomicU64::new(0));
    let table = client.table("t").expect("there");
    std::thread::scope(|scope| {
        let _stopper = Stopper(&is_over);
        let write_on = || {
            while !is_over.load(Ordering::Relaxed) {
                let key = begun.fetch_add(1, Ordering::Relaxed).to_string();
                table.put(key.as_str(), "v", &Context::none()).expect("no write fails");
            }
        };
        (0..8).for_each(|_| drop(scope.spawn(write_on)));
        until("writes succeed", || begun.load(Ordering::Relaxed) > 100);
        stop();
    });
}

#[test]
#[ignore = "slow: .ci/deep stories"]
fn no_write_fails_while_a_node_with_several_shards_restarts_for_its_disks_or_stops() {
    let launcher = cluster();
    let up = launcher.start();
    up.run(&["shards", "4", "--yes"]);
    up.run(&["tables", "create", "t", "--policy", "register"]);
    fill_large(&up, &up.client());
    up.run(&["snapshot", "create", "flushed"]);
    up.stop();
    add_directories(&launcher, &["n1"], r#""b""#);
    let up = launcher.env("QUOIT_STORAGE_MEMTABLE_MIB", "1").start();
    up.wait_for_states(&["serving"; 3]);
    assert_eq!(shares(&up, 0), "4 0");
    while_writing(&up, || drop(up.run(&["disks", "balance", "n1"])));
    assert_eq!(shares(&up, 0), "2 2");
    up.wait_for_states(&["serving"; 3]);
    while_writing(&up, || {
        up.signal("n3", Signal::TERM);
        up.wait_for("n3 died");
    });
    up.stop();
}

/// Otherwise its next request could be on the way when the connection closes.
#[test]
fn an_idle_client_learns_of_a_stop_without_being_refused() {
    let up = cluster().start();
    up.run(&["tables", "create", "t"]);
    let client = up.client();
    let status = |node| client.wait(client.inner().status(NodeId(node)));
    let table = client.table("t").expect("there");
    let table = table.with_profile(&Profile::new().retry(RetryPolicy::never()));
    until("the client is connected to n3", || status(3));
    up.signal("n3", Signal::TERM);
    until("n3 has left the gossip", || status(1).is_ok_and(|it| !it.members[2].up));
    // This answer comes after the announcement, unless the connection is closed already.
    let _ = status(3);
    for key in 0..20 {
        table.get(key.to_string().as_str()).expect("n3 is not asked");
    }
    up.wait_for("n3 died");
    up.stop();
}
