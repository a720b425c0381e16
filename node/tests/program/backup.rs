//! Backup as an operator does it: a snapshot under load, changes to all data, and a restore. The snapshot is restored
//! into the same cluster and into a smaller one, also if files are damaged.

mod choices;
mod obstacles;
mod transfers;

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use futures_util::{StreamExt, stream};
use quoit_client::{Context, Key, blocking};
use quoit_sandbox::{Up, describe, until};

use crate::shards::Stopper;
use crate::{PROGRAM, cluster};

const KEYS: u64 = 300;

/// Values and their times of expiry, in milliseconds since 1970, by partition key and sort key.
type Held = BTreeMap<(Vec<u8>, Vec<u8>), Vec<(Vec<u8>, Option<u64>)>>;

/// All values in a table, sorted, by key.
pub(super) fn held(client: &blocking::Client, table: &str) -> Held {
    let table = client.wait(client.inner().table(table)).expect("it is there");
    let items = client.wait(table.export().collect()).expect("it is read");
    let values = |item: &quoit_client::Item| {
        let value = |value: &quoit_client::Value| {
            (value.bytes.to_vec(), value.expires.map(|time| time.wall().0))
        };
        let mut values: Vec<_> = item.siblings.iter().map(value).collect();
        values.sort();
        values
    };
    items
        .iter()
        .map(|item| ((item.key.partition.to_vec(), item.key.sort.to_vec()), values(item)))
        .collect()
}

/// Fills two tables with short and long values, sort keys, siblings, a deletion, and a value with a time to live.
pub(super) fn fill(up: &Up, client: &blocking::Client) {
    up.run(&["tables", "create", "names"]);
    up.run(&["tables", "create", "carts", "--policy", "siblings"]);
    let (names, carts) =
        (client.table("names").expect("made"), client.table("carts").expect("made"));
    let none = Context::none();
    let put = async |number| {
        let key = Key { partition: format!("key {number}").into(), sort: "s".into() };
        names.inner().put(&key, format!("value {number}"), &none).await.expect("written");
    };
    client.wait(stream::iter(0..KEYS).for_each_concurrent(32, put));
    names.put("long", vec![7; 200_000], &none).expect("written");
    names.put("deleted before", "x", &none).expect("written");
    names.delete("deleted before", &none).expect("deleted");
    carts.put("cart", "apples", &none).expect("written");
    carts.put("cart", vec![8; 100_000], &none).expect("written");
    up.run(&["put", "names", "short-lived", "x", "--ttl", "1h"]);
}

/// Deletes, overwrites and adds keys in both tables.
fn change_all(client: &blocking::Client) {
    let (names, carts) =
        (client.table("names").expect("there"), client.table("carts").expect("there"));
    let none = Context::none();
    for number in 0..KEYS {
        let key = Key { partition: format!("key {number}").into(), sort: "s".into() };
        match number % 3 {
            0 => drop(names.delete(&key, &none).expect("deleted")),
            1 => drop(names.put(&key, "changed", &none).expect("written")),
            _ => {}
        }
    }
    names.delete("long", &none).expect("deleted");
    names.put("after", "new", &none).expect("written");
    let context = carts.get("cart").expect("read").context;
    carts.put("cart", "checked out", &context).expect("written");
}

/// Copies the folders of a snapshot, as a backup would: the originals contain links to live files.
pub(super) fn carry(up: &Up, name: &str, to: &Path) -> Vec<String> {
    let folders = up.nodes.iter().map(|(id, _)| {
        let (from, to) = (up.directory.join(id).join("data/snapshots").join(name), to.join(id));
        copy_folder(&from, &to);
        to.to_str().expect("text").to_owned()
    });
    folders.collect()
}

pub(super) fn copy_folder(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("made");
    for entry in fs::read_dir(from).expect("there").map(|entry| entry.expect("there")) {
        let target = to.join(entry.file_name());
        match entry.path().is_dir() {
            true => copy_folder(&entry.path(), &target),
            false => _ = fs::copy(entry.path(), target).expect("copied"),
        }
    }
}

fn args<'a>(first: &[&'a str], folders: &'a [String]) -> Vec<&'a str> {
    first.iter().copied().chain(folders.iter().map(String::as_str)).collect()
}

/// Writes an increasing counter until `stop` is set. `acknowledged` is the last acknowledged number.
fn count_up(client: &blocking::Client, stop: &AtomicBool, acknowledged: &AtomicU64) {
    let names = client.table("names").expect("there");
    for number in 1.. {
        if stop.load(Ordering::Relaxed) {
            return;
        }
        names.put("counter", number.to_string(), &Context::none()).expect("written");
        acknowledged.store(number, Ordering::Relaxed);
    }
}

#[test]
#[ignore = "slow: .ci/deep stories"]
fn a_snapshot_made_under_load_is_restored_here_and_in_another_cluster() {
    let up = cluster().start();
    let client = up.client();
    fill(&up, &client);
    up.fails(&["snapshot", "create", "no/name"], 2, "a snapshot's name is 1 to 64");
    let (stop, acknowledged) = (AtomicBool::new(false), AtomicU64::new(0));
    let before = std::thread::scope(|scope| {
        let _stopper = Stopper(&stop);
        scope.spawn(|| count_up(&client, &stop, &acknowledged));
        until("writes are acknowledged", || acknowledged.load(Ordering::Relaxed) >= 20);
        let before = acknowledged.load(Ordering::Relaxed);
        let made = up.run(&["snapshot", "create", "nightly"]);
        assert!(made.starts_with("snapshot nightly made on n1, n2 and n3: "), "{made}");
        before
    });
    let after = acknowledged.load(Ordering::Relaxed);
    let (mut names, carts) = (held(&client, "names"), held(&client, "carts"));
    up.fails(
        &["snapshot", "create", "nightly"],
        2,
        "n1, n2 and n3 have a snapshot nightly already",
    );
    let folders = carry(&up, "nightly", &up.path("backup"));

    // Merge into the same cluster: old values return, and newer keys stay.
    change_all(&client);
    up.run(&args(&["restore", "--merge", "--yes"], &folders));
    let counter = (b"counter".to_vec(), Vec::new());
    // Each node has made its part at another count. So the restored count depends on which parts are intact.
    let without_counter = |mut restored: Held| {
        let counted = String::from_utf8(restored.remove(&counter).expect("there")[0].0.clone());
        let counted: u64 = counted.expect("text").parse().expect("a number");
        assert!((before..=after).contains(&counted), "{before} <= {counted} <= {after}");
        restored
    };
    let mut restored = without_counter(held(&client, "names"));
    names.remove(&counter);
    let new = restored.remove(&(b"after".to_vec(), Vec::new()));
    assert_eq!(new, Some(vec![(b"new".to_vec(), None)]));
    assert!(restored == names, "the keys are as they were");
    assert_eq!(held(&client, "carts"), carts, "siblings come back as siblings");
    let lived = client.table("names").expect("there").get("short-lived").expect("read");
    assert!(lived.siblings[0].expires.is_some(), "it lives no longer than it would have");

    // A second merge changes nothing. A replacement has no newer keys.
    let again = up.json(&args(&["restore", "--merge", "--yes"], &folders));
    assert!(
        again["tables"].as_array().expect("a list").iter().all(|it| it["keys"] == it["unchanged"])
    );
    up.run(&args(&["restore", "--replace", "--yes"], &folders));
    assert!(without_counter(held(&client, "names")) == names, "the keys are as they were");
    up.run(&args(&["restore", "--table", "names", "--into", "beside"], &folders));
    assert!(held(&client, "beside") == held(&client, "names"), "beside the table that is there");

    // If a byte was flipped, the file is named. The restore fails unless the other folders make up for it.
    let flipped = fs::read_dir(Path::new(&folders[1]).join("tables")).expect("there").next();
    let flipped = flipped.expect("a table").expect("there").path();
    let mut bytes = fs::read(&flipped).expect("read");
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(&flipped, bytes).expect("written");
    up.fails(&args(&["restore"], &folders[..2]), 2, flipped.to_str().expect("text"));
    let mended = up.json(&args(&["restore", "--table", "names", "--into", "mended"], &folders));
    assert_eq!(mended["damaged_files"], 1, "{mended}");
    assert!(without_counter(held(&client, "mended")) == names, "the other folders have all keys");
    fs::remove_file(&flipped).expect("removed");
    let short = ["restore", "--yes", "--allow-missing", &folders[1]];
    up.fails(&[&short[..], &["--replace"]].concat(), 2, "may have the last copy");
    let merged = up.json(&[&short[..], &["--merge"]].concat());
    assert_eq!(merged["tables_at_risk"][0], "names", "{merged}");
    fs::write(Path::new(&folders[1]).join("manifest.json"), "{").expect("written");
    up.fails(&args(&["restore", "--dry-run"], &folders), 2, "a restore works with the other");
    up.fails(&args(&["restore", "--replace", "--yes"], &folders), 0, "a folder is left out");
    let others = [folders[0].clone(), folders[2].clone()];
    let dry = up.json(&args(&["restore", "--dry-run"], &others));
    assert_eq!(dry["tables"][0]["keys"].as_u64(), Some(names.len() as u64 + 1), "{dry}");
    up.fails(&args(&["restore"], &others[..1]), 2, "may lack acknowledged writes");
    up.fails(&["restore", &format!("{}/tables", folders[0])], 2, "is no snapshot's folder");

    // Restore into another, smaller cluster.
    let smaller = cluster().nodes(2).start();
    smaller.run(&args(&["restore"], &others));
    let elsewhere = smaller.client();
    let restored = without_counter(held(&elsewhere, "names"));
    assert!(restored == names, "the keys are as they were, elsewhere");
    assert_eq!(held(&elsewhere, "carts"), carts);
    smaller.stop();

    // With a dead node, the other nodes make their parts of the snapshot, and the exit code reports the missing part.
    up.kill("n3");
    up.fails(
        &["snapshot", "create", "partly"],
        3,
        "the snapshot partly lacks n3; the parts of the other nodes have all",
    );
    let deleted =
        up.command(&["snapshot", "delete", "nightly", "--yes"]).output().expect("it runs");
    assert!(describe(&deleted).contains("may be left on n3"), "{}", describe(&deleted));
    let listed = up.run(&["snapshot", "list"]);
    assert!(listed.contains("partly") && !listed.contains("nightly"), "{listed}");
}

#[test]
#[ignore = "slow: .ci/deep stories"]
fn an_exact_restore_deletes_earlier_keys_although_hybrid_time_is_ahead_of_the_clocks() {
    let up = cluster().start();
    let tables = ["latest", "siblings", "register"];
    for table in tables {
        up.run(&["tables", "create", table, "--policy", table]);
        up.run(&["put", table, "kept", "v"]);
    }
    up.run(&["snapshot", "create", "s"]);
    let folders = carry(&up, "s", &up.path("backup"));
    // Nodes adopt the time at which a change has begun.
    let since_1970 = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    let now_ms =
        u64::try_from(since_1970.expect("the clock is right").as_millis()).expect("a time");
    let ahead = quoit_ring::HybridTime::at(quoit_ring::WallTime(now_ms + 120_000));
    up.run(&["add", "register", "counter", "--repeats", &format!("{:032x}{:016x}", 1, ahead.0)]);
    let client = up.client();
    let counter = client.table("register").expect("made").get("counter").expect("read");
    assert!(counter.siblings[0].written > ahead);
    for table in tables {
        client.table(table).expect("made").put("later", "v", &Context::none()).expect("written");
    }
    up.run(&args(&["restore", "--exact", "--yes"], &folders));
    for table in tables {
        let keys: Vec<_> =
            held(&client, table).into_keys().map(|(partition, _)| partition).collect();
        assert_eq!(keys, [b"kept"], "{table}");
    }
    up.stop();
}

#[test]
fn a_restore_finds_the_folders_of_one_snapshot_and_refuses_those_of_two() {
    let up = cluster().start();
    up.run(&["tables", "create", "locks", "--policy", "register"]);
    let backup = up.path("backup");
    let [monday, tuesday] = ["monday", "tuesday"].map(|day| {
        up.run(&["add", "locks", "token"]);
        up.run(&["snapshot", "create", "nightly"]);
        let folders = carry(&up, "nightly", &backup.join(day));
        up.run(&["snapshot", "delete", "nightly", "--yes"]);
        folders
    });
    up.fails(&["restore", &monday[0], &monday[1], &tuesday[2]], 2, "2 different snapshots");
    let monday = backup.join("monday");
    up.fails(
        &["restore", "--replace", "--yes", monday.to_str().expect("text")],
        0,
        "fencing tokens",
    );
    assert_eq!(up.run(&["get", "locks", "token"]).trim(), "1");
    for name in ["one", "two"] {
        up.run(&["snapshot", "create", name]);
    }
    up.fails(&["restore", up.directory.to_str().expect("text")], 2, "holds several snapshots");
    up.stop();
}

#[test]
#[ignore = "slow: .ci/deep stories"]
fn the_plan_and_the_list_name_a_snapshot_whose_parts_leave() {
    let up = cluster().nodes(4).start();
    up.run(&["snapshot", "create", "monday"]);
    assert!(!up.run(&["snapshot", "list"]).contains("incomplete"));
    up.run(&["leave", "n4"]);
    assert_eq!(up.json(&["plan"])["snapshots_at_risk"], serde_json::json!(["monday"]));
    up.fails(&["apply", "--wait"], 0, "incomplete without n4: monday");
    up.wait_for_states(&["serving"; 3]);
    let listed = up.run(&["snapshot", "list"]);
    assert!(listed.contains("monday is incomplete: the cluster lacks the parts of n4"), "{listed}");
}
