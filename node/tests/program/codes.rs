//! A bucket with an erasure code, on six real nodes.

use std::fs;
use std::time::{Duration, Instant};

use crate::cluster::{LIMIT, Up, serve, signal};
use crate::objects::{files_in, text};
use crate::ports::free_base_port;

/// Sizes of files: in the manifest, a chunk that keeps its replicas, one that is coded, and several.
const SIZES: [usize; 4] = [100, 9_000, 300_000, (4 << 20) + 17];

#[test]
#[ignore = "takes a minute"]
fn coded_objects_outlive_two_wiped_members_twice_and_come_back_from_a_snapshot() {
    let scratch = tempfile::tempdir().unwrap();
    let (top, source) = (scratch.path(), scratch.path().join("source"));
    let up = Up::start_sized(&top.join("data"), free_base_port(), 6, &[]);
    fs::create_dir(&source).unwrap();
    for size in SIZES {
        let bytes = Vec::from_iter((0..size).map(|at| (at * 31 / 7 + at / 4_099) as u8));
        fs::write(source.join(size.to_string()), bytes).unwrap();
    }
    let has_all = |up: &Up| {
        let back = tempfile::tempdir().unwrap();
        up.run(&["cp", "-r", "quoit://archive/", &text(back.path().to_owned())]);
        files_in(back.path()) == files_in(&source)
    };
    up.fails(&["buckets", "create", "archive", "--code", "5+1"], 2, "4+2, 6+3 and 8+3");
    up.fails(&["buckets", "create", "archive", "--code", "6+3"], 2, "needs 9 members");
    let created = up.json(&["buckets", "create", "archive", "--code", "4+2", "--grace", "20s"]);
    assert!(created["n"] == 5 && created["code"] == "4+2", "{created}");
    up.run(&["cp", "-r", &text(source.clone()), "quoit://archive/"]);
    let began = Instant::now();
    while stored_bytes(&up) > SIZES.iter().sum::<usize>() as u64 * 155 / 100 {
        assert!(began.elapsed() < 2 * LIMIT, "the replicas stay");
        std::thread::sleep(Duration::from_millis(500));
    }

    // Without a rebuild after the first two, only two fragments of each chunk would be left.
    let mut restarted = Vec::new();
    for pair in [[1, 2], [3, 4]] {
        pair.into_iter().for_each(|number| signal("-KILL", up.nodes[number - 1].1));
        assert!(has_all(&up));
        for place in pair.map(|number| up.directory.join(format!("n{number}"))) {
            fs::remove_dir_all(place.join("data")).unwrap();
            restarted.push(serve(&place.join("quoit.toml")));
        }
        up.wait_for_states(&["serving"; 6]);
    }

    up.run(&["snapshot", "create", "s"]);
    let folders = [1, 2, 3, 4].map(|it| text(up.directory.join(format!("n{it}/data/snapshots/s"))));
    let restore = Vec::from_iter(["restore"].into_iter().chain(folders.iter().map(String::as_str)));
    let small = Up::start_sized(&top.join("small"), free_base_port(), 1, &[]);
    small.fails(&restore[..4], 2, "archive");
    up.run(&["tables", "drop", "archive", "--yes"]);
    for (target, code) in [(&small, None), (&up, Some("4+2"))] {
        target.run(&restore);
        assert_eq!(target.json(&["buckets"])["buckets"][0]["code"].as_str(), code);
        assert!(has_all(target));
    }
    for mut node in restarted {
        node.kill().unwrap();
        node.wait().unwrap();
    }
}

/// The bytes of all tables in all nodes.
fn stored_bytes(up: &Up) -> u64 {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("a runtime").block_on(async {
        let builder =
            quoit_client::ClientBuilder::from_directory(up.client()).expect("up has made it");
        let (client, mut bytes) = (builder.connect().await.expect("the nodes run"), 0);
        for member in &client.record().members {
            let status = client.status(member.id).await.expect("the node runs");
            bytes += status.tables.iter().map(|table| table.bytes).sum::<u64>();
        }
        bytes
    })
}
