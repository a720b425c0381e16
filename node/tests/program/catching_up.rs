//! Nodes that were killed, wiped, damaged or set back to an old copy get everything that they lack. The victim is always n2.

use std::fs;
use std::path::{Path, PathBuf};

use quoit_core::continuity::{CONTINUITY_FILE, ContinuityState};
use quoit_ring::NodeId;
use quoit_sandbox::{Process, Up, describe, succeeds, until, wanted};
use quoit_storage_files::disk::FileDisk;
use serde_json::Value;

use crate::backup::copy_folder;
use crate::cluster;

const UNICODE_DATA: &str = "/usr/share/unicode/UnicodeData.txt";
/// Number of lines that the quick form of a story imports.
const SOME_LINES: usize = 1_000;
const ALL_LINES: usize = usize::MAX;

/// The first lines of Debian's UnicodeData.txt, which has some 34,000. A similar text if that file is not installed.
fn unicode_data(lines_max: usize) -> String {
    let line = |code: u32| {
        format!(
            "{code:04X};NAME OF CHARACTER {};Lo;0;L;;;;;N;;;;;\n",
            code.wrapping_mul(2_654_435_761)
        )
    };
    let text = fs::read_to_string(UNICODE_DATA)
        .unwrap_or_else(|_| (0..34_000).map(|number| line(number * 5)).collect());
    text.split_inclusive('\n').take(lines_max).collect()
}

#[track_caller]
fn import(up: &Up, text: &str, options: &[&str]) {
    let file = up.path("UnicodeData.txt");
    fs::write(&file, text).expect("the directory is there");
    let import = ["import", "--table", "unicode", "--delimiter", ";", "--key", "1"];
    succeeds(up.command(&import).args(options).arg(file));
}

#[track_caller]
fn assert_exports(up: &Up, text: &str) {
    let file = up.path("export.txt");
    succeeds(up.command(&["export", "--table", "unicode", "--output"]).arg(&file));
    assert!(fs::read_to_string(&file).expect("written") == text, "the export differs");
    fs::remove_file(file).expect("written");
}

/// Checks that the victim holds the whole import: kills the other nodes, and reads the table from the victim alone.
#[track_caller]
fn assert_is_whole(up: &Up, victim: Process, text: &str) {
    up.kill("n1");
    up.kill("n3");
    assert_exports(up, text);
    victim.stop();
}

/// The victim's part of a command's JSON; null if the victim has none.
fn of_victim(up: &Up, command: &[&str]) -> Value {
    up.nodes_of(command).into_iter().find(|node| node["node"] == "n2").unwrap_or_default()
}

#[track_caller]
fn wait_for_status(up: &Up, what: &str, is_wanted: impl Fn(&Value) -> bool) {
    until(what, || wanted(of_victim(up, &["status"]), &is_wanted));
}

/// Waits until the other nodes have stored that the victim has started this often. Their answers then reveal a loss of its data.
fn wait_until_remembered(up: &Up, starts: u64) {
    for peer in ["n1", "n3"] {
        until("a peer remembers the start", || {
            let bytes = FileDisk::peek(&up.directory.join(peer).join("data"), CONTINUITY_FILE)?;
            let peers = ContinuityState::read(Some(&bytes)).ok()??.peers;
            peers.into_iter().find(|(id, life)| *id == NodeId(2) && life.starts >= starts)
        });
    }
}

#[test]
#[ignore = "slow: .ci/deep stories"]
fn a_cluster_keeps_everything_when_a_node_is_killed_during_an_import() {
    let text = &unicode_data(ALL_LINES);
    let launcher = cluster();
    let up = launcher.start();
    std::thread::scope(|scope| {
        let importing = scope
            .spawn(|| import(&up, text, &["--create", "--format", "csv", "--in-flight", "16"]));
        until("the import begins", || {
            importing.is_finished() || up.run(&["tables", "list"]).contains("unicode")
        });
        up.kill("n2");
    });

    // The import is complete although one node is down, and the others report the dead node.
    assert_exports(&up, text);
    up.wait_for_states(&["serving", "down", "serving"]);
    assert!(up.run(&["get", "unicode", "0041"]).starts_with("0041;"));
    up.fails(&["put", "unicode", "0041", "x", "--level", "all"], 3, "2 of");

    // Start the node again. All replicas can then be read.
    let victim = up.serve("n2");
    up.wait_for_states(&["serving"; 3]);
    let before = up.run(&["get", "unicode", "0041", "--level", "all"]);
    assert!(before.starts_with("0041;"), "{before}");
    // A second import changes nothing.
    import(&up, text, &[]);
    assert_exports(&up, text);
    victim.stop();
    up.stop();

    // A second `quoit up` continues with the data.
    let up = launcher.start();
    assert_eq!(up.run(&["get", "unicode", "0041", "--level", "all"]), before);
    up.stop();
}

#[test]
fn a_node_that_was_down_gets_missed_writes_without_reads() {
    miss_import(&unicode_data(SOME_LINES));
}

#[test]
#[ignore = "slow: .ci/deep stories"]
fn a_node_that_was_down_gets_many_missed_writes_without_reads() {
    miss_import(&unicode_data(ALL_LINES));
}

fn miss_import(text: &str) {
    let up = cluster().start();
    up.run(&["tables", "create", "unicode", "--r", "one"]);
    up.kill("n2");
    import(&up, text, &[]);

    // Start the node again, and kill it while it gets the missed writes.
    let victim = up.serve("n2");
    let client = up.client();
    until("the first keys arrive", || {
        let status = client.wait(client.inner().status(NodeId(2)));
        status.is_ok_and(|it| it.tables.iter().any(|table| table.live_keys > 0))
    });
    victim.kill();
    let victim = up.serve("n2");
    wait_for_status(&up, "two exchanges are made", |it| {
        it["counters"]["exchanges"].as_u64() >= Some(2)
    });
    assert_is_whole(&up, victim, text);
}

#[test]
fn missed_overwrites_are_repaired_without_hints() {
    let up = cluster().env("QUOIT_REPAIR_HINT_MIB", "0").start();
    let old = unicode_data(100);
    let new = old.replace('\n', "new\n");
    up.run(&["tables", "create", "unicode", "--r", "one"]);
    import(&up, &old, &["--w", "all"]);
    up.kill("n2");
    import(&up, &new, &[]);
    let victim = up.serve("n2");
    wait_for_status(&up, "two exchanges are made", |it| {
        it["counters"]["exchanges"].as_u64() >= Some(2)
    });
    assert_is_whole(&up, victim, &new);
}

#[test]
fn a_lower_read_level_misses_no_earlier_write() {
    // Nothing repairs the victim by itself.
    let up = cluster().env("QUOIT_REPAIR_HINT_MIB", "0").env("QUOIT_REPAIR_INTERVAL_SECONDS", "0");
    let (up, text) = (up.start(), unicode_data(100));
    let lower = ["tables", "alter", "unicode", "--r", "one", "--w", "all"];
    up.run(&["tables", "create", "unicode"]);
    up.kill("n2");
    import(&up, &text, &[]);
    up.fails(&lower, 3, "n2 does not answer");
    assert_eq!(up.json(&["tables"])["tables"][0]["w"], "quorum");
    let victim = up.serve("n2");
    up.run(&lower);
    assert_is_whole(&up, victim, &text);
}

#[test]
fn hints_are_delivered_although_both_nodes_are_killed() {
    deliver_hints(&unicode_data(SOME_LINES));
}

#[test]
#[ignore = "slow: .ci/deep stories"]
fn many_hints_are_delivered_although_both_nodes_are_killed() {
    deliver_hints(&unicode_data(ALL_LINES));
}

fn deliver_hints(text: &str) {
    // Switch anti-entropy off, so that only hints can deliver the missed writes.
    let up = cluster().env("QUOIT_REPAIR_INTERVAL_SECONDS", "0").start();
    up.run(&["tables", "create", "unicode", "--r", "one"]);
    up.kill("n2");
    import(&up, text, &[]);
    let lines = text.lines().count() as u64;
    let hints = || up.nodes_of(&["hints"]);
    until("each key has a hint", || wanted(hinted_keys(&hints()), |keys| *keys >= lines));

    // Kill both nodes while hints are delivered.
    let victim = up.serve("n2");
    until("the delivery begins", || hinted_keys(&hints()) < lines);
    victim.kill();
    let victim = up.serve("n2");
    up.kill("n1");
    let keeper = up.serve("n1");
    until("no hint is left", || wanted(hints(), |it| it.len() == 3 && hinted_keys(it) == 0));
    keeper.kill();
    up.kill("n3");
    assert_exports(&up, text);
    victim.stop();
}

/// Number of keys for which these nodes keep hints.
fn hinted_keys(nodes: &[Value]) -> u64 {
    let hints = nodes.iter().flat_map(|node| node["hints"].as_array().expect("a list"));
    hints.map(|hints| hints["keys"].as_u64().expect("a number")).sum()
}

#[test]
#[ignore = "slow: .ci/deep stories"]
fn a_node_with_a_wiped_disk_notices_it_and_is_refilled() {
    let up = cluster().start();
    let text = unicode_data(ALL_LINES);
    up.run(&["tables", "create", "unicode", "--r", "one"]);
    import(&up, &text, &[]);
    wait_until_remembered(&up, 1);
    up.kill("n2");
    fs::remove_dir_all(up.directory.join("n2/data")).expect("it was stopped");

    let victim = up.serve("n2");
    // The node can coordinate at once, because it asks the others. As a replica it answers only when it is refilled.
    assert!(up.run(&["get", "unicode", "0041", "--level", "quorum"]).starts_with("0041;"));
    wait_for_status(&up, "the node is refilled", |it| it["state"] == "serving");
    assert_is_whole(&up, victim, &text);
}

#[test]
#[ignore = "slow: .ci/deep stories"]
fn an_old_copy_of_a_disk_is_recognised_and_refilled() {
    let up = cluster().start();
    let text = unicode_data(ALL_LINES);
    let (first, rest) = text.split_at(unicode_data(10_000).len());
    up.run(&["tables", "create", "unicode", "--r", "one"]);
    import(&up, first, &[]);
    up.kill("n2");
    let data = up.directory.join("n2/data");
    copy_folder(&data, &up.path("copy"));
    let victim = up.serve("n2");
    up.wait_for_states(&["serving"; 3]);
    import(&up, rest, &[]);
    wait_until_remembered(&up, 2);
    let before = until("the node answers", || of_victim(&up, &["status"])["incarnation"].as_u64());
    victim.kill();
    fs::remove_dir_all(&data).expect("it was stopped");
    copy_folder(&up.path("copy"), &data);

    let victim = up.serve("n2");
    wait_for_status(&up, "a new incarnation is refilled", |it| {
        it["incarnation"].as_u64() > Some(before) && it["state"] == "serving"
    });
    assert_is_whole(&up, victim, &text);
}

#[test]
#[ignore = "slow: .ci/deep stories"]
fn damaged_tables_are_found_and_rebuilt_and_never_read() {
    // The import fills several memtables, but too few for a compaction, which might meet the damage before the scrub.
    let up = cluster()
        .env("QUOIT_STORAGE_MEMTABLE_MIB", "2")
        .env("QUOIT_STORAGE_BLOCK_CACHE_MIB", "1")
        .start();
    let text = unicode_data(ALL_LINES);
    up.run(&["tables", "create", "unicode"]);
    import(&up, &text, &[]);
    up.kill("n2");
    let table = oldest_table(&up.directory.join("n2/data"));
    let mut bytes = fs::read(&table).expect("readable");
    // Do not damage the end of the file: opening the tables would notice that, and rebuild all of them.
    let end = bytes.len().saturating_sub(bytes.len() / 4);
    (1_000..end).step_by(40_000).for_each(|at| bytes[at] ^= 0x10);
    fs::write(&table, bytes).expect("written");

    // While the scrub runs, export the table through a quorum again and again. It must always be complete.
    let victim = up.serve("n2");
    let mut has_found = false;
    until("the scrub has found and rebuilt the damage", || {
        assert_exports(&up, &text);
        wanted(of_victim(&up, &["scrub", "status"]), |scrub| {
            let has = |name: &str| scrub[name].as_u64() > Some(0);
            has_found |= has("damaged_keys") || has("unreadable_blocks");
            has_found && has("ended_ms") && scrub["damaged_keys_left"] == 0
        })
    });
    // Afterwards the node answers reads at level all. When it gives up the damaged blocks, it counts for none of their virtual
    // nodes until these are refilled.
    let is_answered = |line: &str| {
        let (key, _) = line.split_once(';').expect("a key");
        let output =
            up.command(&["get", "unicode", key, "--level", "all"]).output().expect("it runs");
        let said = describe(&output);
        assert!(
            output.status.success() || said.contains("n2 may have lost writes"),
            "{key}: {said}"
        );
        output.status.success()
    };
    let unreadable = || of_victim(&up, &["status"])["unreadable"].as_u64();
    until("the node meets no unreadable key", || {
        let before = unreadable();
        before.is_some() && text.lines().step_by(211).all(is_answered) && unreadable() == before
    });
    victim.stop();
}

/// The oldest file of a node's sorted tables. The newest one may be unfinished, and the node then deletes it at its start.
fn oldest_table(data: &Path) -> PathBuf {
    let folder = data.join("tables/tables");
    let entries = fs::read_dir(&folder).expect("it is there").map(|it| it.expect("an entry"));
    let numbers = entries.filter_map(|entry| entry.file_name().to_str()?.parse::<u64>().ok());
    folder.join(numbers.min().expect("there are tables").to_string())
}
