//! Nodes with several shards: a split under load and kills, the loss of one shard, snapshots, and a node that joins.

use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use quoit_client::{Context, blocking};
use quoit_protocol::members::MembersChange;
use quoit_ring::{NodeId, ShardCount};
use quoit_sandbox::{Signal, Up, describe, until};

use crate::backup::{carry, fill, held};
use crate::cluster;

/// The number of shards that each member runs.
fn counts(up: &Up) -> Vec<u64> {
    up.nodes_of(&["status"]).iter().filter_map(|node| node["shards"].as_u64()).collect()
}

/// Writes new keys until `stop` is set, and returns those that were acknowledged.
fn write_on(
    client: &blocking::Client,
    table: &str,
    (stop, done): (&AtomicBool, &AtomicU64),
) -> Vec<String> {
    let table = client.table(table).expect("there");
    let keys = (0..).map(|number| format!("new {number}"));
    keys.take_while(|_| !stop.load(Ordering::Relaxed))
        .filter(|key| table.put(key.as_str(), key.clone(), &Context::none()).is_ok())
        .inspect(|_| _ = done.fetch_add(1, Ordering::Relaxed))
        .collect()
}

/// Sets a flag when it is dropped, so that a failed test ends its threads.
pub(super) struct Stopper<'a>(pub(super) &'a AtomicBool);

impl Drop for Stopper<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[test]
#[ignore = "slow: .ci/deep stories"]
fn a_split_under_load_and_kills_loses_no_acknowledged_write() {
    let up = cluster().start();
    let client = up.client();
    fill(&up, &client);
    let tables = ["latest", "register"];
    for policy in tables {
        up.run(&["tables", "create", policy, "--policy", policy]);
    }
    let before = (held(&client, "names"), held(&client, "carts"));
    up.fails(&["shards", "4"], 2, "--yes");
    up.fails(&["shards", "3", "--yes"], 2, "power of two");
    let (stop, done) = (AtomicBool::new(false), AtomicU64::new(0));
    let go_on = || {
        let wanted = done.load(Ordering::Relaxed) + 100;
        until("writes succeed", || done.load(Ordering::Relaxed) >= wanted);
    };
    let (written, restarted) = std::thread::scope(|scope| {
        let stopper = Stopper(&stop);
        let (client, flags) = (&client, (&stop, &done));
        let writers = tables.map(|table| scope.spawn(move || write_on(client, table, flags)));
        go_on();
        up.run(&["shards", "2", "--yes"]);
        assert_eq!(counts(&up), [2, 2, 2]);
        go_on();

        // n3 is killed somewhere in its next split. The command waits until it is back.
        let mut command = up.command(&["shards", "4", "--yes"]);
        let split = scope.spawn(move || command.output().expect("the program runs"));
        let data = up.directory.join("n3/data");
        until("n3 begins to split", || {
            split.is_finished()
                || ["shards-4.new", "shards-4"].iter().any(|it| data.join(it).exists())
        });
        up.kill("n3");
        let restarted = up.serve("n3");
        let output = split.join().expect("the split ends");
        assert!(output.status.success(), "{}", describe(&output));
        go_on();
        drop(stopper);
        (writers.map(|writer| writer.join().expect("it ends")), restarted)
    });
    up.wait_for_states(&["serving"; 3]);
    assert_eq!(counts(&up), [4, 4, 4]);
    up.fails(&["shards", "2", "--yes"], 2, "4");
    assert!(before == (held(&client, "names"), held(&client, "carts")));
    for (table, keys) in tables.iter().zip(written) {
        let held = held(&client, table);
        let is_lost = |key: &&String| !held.contains_key(&(key.as_bytes().to_vec(), Vec::new()));
        assert_eq!(keys.iter().find(is_lost), None, "in {table}");
    }
    let requests = up.json(&["shards"])["requests"].clone();
    let requests: Vec<u64> = serde_json::from_value(requests).expect("numbers");
    assert!(requests.len() == 4 && !requests.contains(&0), "{requests:?}");
    restarted.stop();
    up.stop();
}

#[test]
#[ignore = "slow: .ci/deep stories"]
fn a_lost_shard_is_refilled_and_a_snapshot_of_all_shards_is_restored() {
    let launcher = cluster();
    let directory = &launcher.directory;
    let up = launcher.start();
    up.run(&["shards", "2", "--yes"]);
    up.wait_for_states(&["serving"; 3]);
    let before = {
        let client = up.client();
        fill(&up, &client);
        (held(&client, "names"), held(&client, "carts"))
    };
    up.stop();

    // Without its identity, the directory is not taken for a new one.
    let (data, aside) = (directory.join("n2/data"), launcher.scratch());
    let rename = |from: &Path, to: &Path| {
        for name in ["identity.a", "identity.b"] {
            fs::rename(from.join(name), to.join(name)).expect("ours");
        }
    };
    rename(&data, aside);
    let mut refused = launcher.serve("n2");
    assert_ne!(refused.exit_code(), Some(0), "the node refuses its directory");
    rename(aside, &data);

    // One node loses a shard, and a fourth one joins with the cluster's number of shards.
    fs::remove_dir_all(directory.join("n1/data/shards-2/1")).expect("ours");
    let up = launcher.start();
    up.wait_for_states(&["serving"; 3]);
    up.stop();
    let up = launcher.nodes(4).start();
    up.wait_for_states(&["serving"; 4]);
    assert_eq!(counts(&up), [2, 2, 2, 2]);
    up.run(&["repair", "run"]);
    up.run(&["snapshot", "create", "all"]);
    let folders = carry(&up, "all", &launcher.path("backup"));
    up.stop();

    let other = cluster().nodes(1).start();
    let folders = folders.iter().map(String::as_str);
    other.run(&["restore"].into_iter().chain(folders).collect::<Vec<_>>());
    let client = other.client();
    assert!(before == (held(&client, "names"), held(&client, "carts")));
    other.stop();
}

#[test]
#[ignore = "slow: .ci/deep stories"]
fn a_shard_that_has_missed_a_record_in_all_members_gets_it_from_the_other_shards() {
    for shard in ["0", "1"] {
        let launcher = cluster().nodes(1);
        let directory = &launcher.directory;
        let folder = directory.join("n1/data/shards-2").join(shard);
        let up = launcher.start();
        up.run(&["shards", "2", "--yes"]);
        let copies = ["record.a", "record.b", "record-changes.a", "record-changes.b"];
        let before = copies.map(|it| (folder.join(it), fs::read(folder.join(it))));
        up.run(&["tables", "create", "t"]);
        up.stop();
        for (path, content) in before {
            _ = fs::remove_file(&path);
            content.into_iter().for_each(|it| fs::write(&path, it).expect("ours"));
        }
        let up = launcher.start();
        (0..16).for_each(|key| drop(up.run(&["put", "t", &key.to_string(), "v"])));
        up.stop();
    }
}

#[test]
fn a_split_is_refused_until_the_member_can_start_again_and_copies_no_log() {
    let launcher = cluster().nodes(1).env("QUOIT_STORAGE_SEGMENT_MIB", "4");
    let up = launcher.start();
    up.run(&["tables", "create", "t"]);
    up.run(&["put", "t", "k", "a value from before the split"]);
    let config = up.directory.join("n1/quoit.toml");
    let right = fs::read_to_string(&config).expect("ours");
    let socket = std::net::UdpSocket::bind("127.0.0.1:0").expect("a free port");
    let taken = format!("shard_port = {}", socket.local_addr().expect("bound").port());
    for (line, reason) in [(taken.as_str(), "UDP port"), ("mistake = 1", "would not start")] {
        fs::write(&config, right.replace("[node]\n", &format!("[node]\n{line}\n"))).expect("ours");
        up.fails(&["shards", "2", "--yes"], 2, reason);
        assert!(refusal_of_unchecked_split(&up).contains(reason));
    }
    fs::write(&config, right).expect("ours");
    up.run(&["shards", "2", "--yes"]);
    assert!(up.run(&["get", "t", "k"]).contains("before the split"));
    let log = up.directory.join("n1/data/shards-2/1/log");
    up.stop();
    for entry in fs::read_dir(log).expect("ours").flatten() {
        let bytes = fs::read(entry.path()).expect("ours");
        assert!(
            bytes.len() <= 2 << 20 && !String::from_utf8_lossy(&bytes).contains("before the split")
        );
    }
}

#[test]
fn a_silent_member_has_not_confirmed_a_split() {
    let up = cluster().start();
    let runtime = tokio::runtime::Runtime::new().expect("it starts");
    let client = runtime.block_on(up.client_async());
    up.signal("n3", Signal::STOP);
    let split =
        client.change_members(Some(NodeId(1)), MembersChange::Shards(ShardCount::at_most(2)));
    let refusal = runtime.block_on(split).expect_err("it is refused").to_string();
    up.signal("n3", Signal::CONT);
    assert!(refusal.contains("n3 has not confirmed"), "{refusal}");
    up.stop();
}

/// Asks for a split as the command of an earlier release does: without asking the members first.
#[tokio::main(flavor = "current_thread")]
async fn refusal_of_unchecked_split(up: &Up) -> String {
    let client = up.client_async().await;
    let change = MembersChange::Shards(ShardCount::at_most(2));
    client.change_members(None, change).await.expect_err("it is refused").to_string()
}
