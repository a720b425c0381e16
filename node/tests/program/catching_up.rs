//! Nodes that were killed, wiped, damaged or set back to an old copy get everything that they lack.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use crate::cluster::{LIMIT, Up, describe, serve, serve_with, signal};
use crate::ports::free_base_port;

const UNICODE_DATA: &str = "/usr/share/unicode/UnicodeData.txt";

/// A file of some 34,000 lines to import: Debian's UnicodeData.txt, or a similar file if that is not installed.
fn unicode_data(directory: &Path) -> PathBuf {
    if Path::new(UNICODE_DATA).exists() {
        return UNICODE_DATA.into();
    }
    let path = directory.join("UnicodeData.txt");
    let line = |code: u32| {
        format!(
            "{code:04X};NAME OF CHARACTER {};Lo;0;L;;;;;N;;;;;\n",
            code.wrapping_mul(2_654_435_761)
        )
    };
    let text: String = (0..34_000).map(|number| line(number * 5)).collect();
    fs::write(&path, text).expect("the directory is there");
    path
}

impl Up {
    /// Number of keys for which nodes keep hints.
    fn hints(&self) -> u64 {
        let nodes = self.nodes_of(&["hints"]);
        let hints = nodes.iter().flat_map(|node| node["hints"].as_array().expect("a list"));
        hints.map(|hints| hints["keys"].as_u64().expect("a number")).sum()
    }

    /// The status of one node.
    fn status_of(&self, id: &str) -> serde_json::Value {
        let mut nodes = self.nodes_of(&["status"]).into_iter();
        nodes.find(|node| node["node"] == id).expect("a member")
    }

    /// Number of exchanges that a node has made since its start.
    fn exchanges(&self, id: &str) -> u64 {
        self.status_of(id)["counters"]["exchanges"].as_u64().unwrap_or(0)
    }

    /// Checks that the second node, which was started again as `node`, holds the whole import: kills the other
    /// nodes, and reads the table from this one alone.
    fn expect_whole(&self, node: Child, scratch: &Path, file: &Path) {
        self.expect_whole_with(node, &[&self.nodes[0], &self.nodes[2]], scratch, file);
    }

    /// As [`Up::expect_whole`], for a `node` beside which only `others` still run.
    fn expect_whole_with(
        &self,
        mut node: Child,
        others: &[&(String, u32)],
        scratch: &Path,
        file: &Path,
    ) {
        for (id, process) in others {
            signal("-KILL", *process);
            self.wait_for(&format!("{id} died"));
        }
        let export = scratch.join("export.txt");
        self.run(&["export", "--table", "unicode", "--output", export.to_str().expect("text")]);
        assert!(
            fs::read(&export).expect("written") == fs::read(file).expect("there"),
            "the export differs"
        );
        drop(node.stdin.take());
        assert!(node.wait().expect("it was started here").success());
    }
}

#[test]
fn a_cluster_keeps_everything_when_a_node_is_killed_during_an_import() {
    let scratch = tempfile::tempdir().expect("a temporary directory");
    let directory = scratch.path().join("data");
    let base_port = free_base_port();
    let up = Up::start(&directory, base_port);
    let file = unicode_data(scratch.path());
    let file_name = file.to_str().expect("text");

    // Kill one node in the middle of the import.
    let import = [
        "import",
        "--table",
        "unicode",
        "--create",
        "--format",
        "csv",
        "--delimiter",
        ";",
        "--key",
        "1",
    ];
    let import = up
        .command(&[&import[..], &["--in-flight", "16", file_name]].concat())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the program runs");
    let began = Instant::now();
    let table_made = || {
        let tables = up.command(&["tables", "list"]).output().expect("the program runs");
        String::from_utf8_lossy(&tables.stdout).contains("unicode")
    };
    while !table_made() {
        assert!(began.elapsed() < LIMIT, "the import never began");
    }
    let (killed, process) = up.nodes[1].clone();
    signal("-KILL", process);
    let output = import.wait_with_output().expect("it was started here");
    assert!(output.status.success(), "{}", describe(&output));
    up.wait_for(&format!("{killed} died"));

    // The import is complete although one node is down, and the others report the dead node.
    let export = scratch.path().join("export.txt");
    let export_name = export.to_str().expect("text");
    up.run(&["export", "--table", "unicode", "--output", export_name]);
    assert!(
        fs::read(&export).expect("written") == fs::read(&file).expect("there"),
        "the export differs"
    );
    up.wait_for_states(&["serving", "down", "serving"]);
    assert!(up.run(&["get", "unicode", "0041"]).starts_with("0041;"));
    up.fails(&["put", "unicode", "0041", "x", "--level", "all"], 3, "2 of");

    // Start the node again. All replicas can then be read.
    let config = directory.join(&killed).join("quoit.toml");
    let mut node = serve(&config);
    up.wait_for_states(&["serving", "serving", "serving"]);
    let before = up.run(&["get", "unicode", "0041", "--level", "all"]);
    assert!(before.starts_with("0041;"), "{before}");
    // A second import changes nothing.
    let again = ["import", "--table", "unicode", "--delimiter", ";", "--key", "1", file_name];
    up.run(&again);
    up.run(&["export", "--table", "unicode", "--output", export_name]);
    assert!(
        fs::read(&export).expect("written") == fs::read(&file).expect("there"),
        "the export differs"
    );
    drop(node.stdin.take());
    assert!(node.wait().expect("it was started here").success());
    up.stop();

    // A second `quoit up` continues with the data.
    let up = Up::start(&directory, base_port);
    assert_eq!(up.run(&["get", "unicode", "0041", "--level", "all"]), before);
    up.stop();
}

#[test]
fn a_node_that_was_down_gets_missed_writes_without_reads() {
    let scratch = tempfile::tempdir().expect("a temporary directory");
    let directory = scratch.path().join("data");
    let up = Up::start(&directory, free_base_port());
    let file = unicode_data(scratch.path());
    let file_name = file.to_str().expect("text");
    up.run(&["tables", "create", "unicode", "--r", "one"]);
    let (away, process) = up.nodes[1].clone();
    signal("-KILL", process);
    up.wait_for(&format!("{away} died"));
    let import = ["import", "--table", "unicode", "--delimiter", ";", "--key", "1", file_name];
    up.run(&import);

    // Start the node again, and kill it while it gets the missed writes.
    let config = directory.join(&away).join("quoit.toml");
    let mut node = serve(&config);
    std::thread::sleep(Duration::from_millis(3_000));
    signal("-KILL", node.id());
    node.wait().expect("it was started here");
    let node = serve(&config);
    let began = Instant::now();
    while up.exchanges(&away) < 2 {
        assert!(began.elapsed() < LIMIT, "it makes no exchanges");
        std::thread::sleep(Duration::from_millis(200));
    }

    up.expect_whole(node, scratch.path(), &file);
}

#[test]
#[ignore = "takes minutes: cargo test --workspace --tests -- --ignored"]
fn a_node_with_a_wiped_disk_notices_it_and_is_refilled() {
    let scratch = tempfile::tempdir().expect("a temporary directory");
    let directory = scratch.path().join("data");
    let up = Up::start(&directory, free_base_port());
    let file = unicode_data(scratch.path());
    let file_name = file.to_str().expect("text");
    up.run(&["tables", "create", "unicode", "--r", "one"]);
    let import = ["import", "--table", "unicode", "--delimiter", ";", "--key", "1", file_name];
    up.run(&import);
    // Wait until the others have heard how far this node has come. The node recognises by their answers that its disk
    // was wiped.
    std::thread::sleep(Duration::from_millis(2_500));
    let (wiped, process) = up.nodes[1].clone();
    signal("-KILL", process);
    up.wait_for(&format!("{wiped} died"));
    fs::remove_dir_all(directory.join(&wiped).join("data")).expect("it was stopped");

    let node = serve(&directory.join(&wiped).join("quoit.toml"));
    // The node can coordinate at once, because it asks the others. As a replica it answers only when it is refilled.
    let began = Instant::now();
    let is_whole = || up.status_of(&wiped)["state"] == "serving";
    assert!(up.run(&["get", "unicode", "0041", "--level", "quorum"]).starts_with("0041;"));
    while !is_whole() {
        assert!(began.elapsed() < LIMIT, "it is not filled");
        std::thread::sleep(Duration::from_millis(300));
    }
    up.expect_whole(node, scratch.path(), &file);
}

#[test]
fn hints_are_delivered_although_both_nodes_are_killed() {
    let scratch = tempfile::tempdir().expect("a temporary directory");
    let directory = scratch.path().join("data");
    // Switch anti-entropy off, so that only hints can deliver the missed writes.
    let settings = [("QUOIT_REPAIR_INTERVAL_SECONDS", "0")];
    let up = Up::start_with(&directory, free_base_port(), &settings);
    let file = unicode_data(scratch.path());
    let file_name = file.to_str().expect("text");
    up.run(&["tables", "create", "unicode", "--r", "one"]);
    let [(keeper, keeper_process), (away, away_process), _] = &up.nodes[..] else {
        panic!("three nodes");
    };
    signal("-KILL", *away_process);
    up.wait_for(&format!("{away} died"));
    up.run(&["import", "--table", "unicode", "--delimiter", ";", "--key", "1", file_name]);
    let lines = fs::read_to_string(&file).expect("text").lines().count() as u64;
    let began = Instant::now();
    while up.hints() < lines {
        assert!(began.elapsed() < LIMIT, "{} of {lines} keys are noted", up.hints());
        std::thread::sleep(Duration::from_millis(100));
    }

    // Kill both nodes while hints are delivered.
    let config_of = |id: &str| directory.join(id).join("quoit.toml");
    let mut node = serve_with(&config_of(away), &settings);
    let began = Instant::now();
    while up.hints() == lines {
        assert!(began.elapsed() < LIMIT, "nothing is brought over");
    }
    signal("-KILL", node.id());
    node.wait().expect("it was started here");
    node = serve_with(&config_of(away), &settings);
    signal("-KILL", *keeper_process);
    up.wait_for(&format!("{keeper} died"));
    let mut keeping = serve_with(&config_of(keeper), &settings);
    let is_done = || {
        let nodes = up.nodes_of(&["hints"]);
        nodes.len() == 3 && up.hints() == 0
    };
    while !is_done() {
        assert!(began.elapsed() < LIMIT, "{} keys wait still", up.hints());
        std::thread::sleep(Duration::from_millis(200));
    }
    signal("-KILL", keeping.id());
    keeping.wait().expect("it was started here");
    up.expect_whole_with(node, &[&up.nodes[2]], scratch.path(), &file);
}

#[test]
#[ignore = "takes minutes: cargo test --workspace --tests -- --ignored"]
fn an_old_copy_of_a_disk_is_recognised_and_refilled() {
    let scratch = tempfile::tempdir().expect("a temporary directory");
    let directory = scratch.path().join("data");
    let up = Up::start(&directory, free_base_port());
    let file = unicode_data(scratch.path());
    let text = fs::read_to_string(&file).expect("text");
    let (first, rest) = text.split_at(text.match_indices('\n').nth(9_999).expect("lines").0 + 1);
    let import = |name: &str, part: &str| {
        let path = scratch.path().join(name);
        fs::write(&path, part).expect("written");
        let path = path.to_str().expect("text");
        up.run(&["import", "--table", "unicode", "--delimiter", ";", "--key", "1", path]);
    };
    up.run(&["tables", "create", "unicode", "--r", "one"]);
    import("first", first);
    let (aged, process) = up.nodes[1].clone();
    signal("-KILL", process);
    up.wait_for(&format!("{aged} died"));
    let (data, copy) = (directory.join(&aged).join("data"), scratch.path().join("copy"));
    copy_directory(&data, &copy);
    let config = directory.join(&aged).join("quoit.toml");
    let mut node = serve(&config);
    up.wait_for_states(&["serving"; 3]);
    import("rest", rest);
    // Wait until the others have stored how far this node has come, which they do every ten seconds.
    std::thread::sleep(Duration::from_millis(12_000));
    let incarnation = |up: &Up| {
        let node = up.status_of(&aged);
        (node["incarnation"].as_u64(), node["state"] == "serving")
    };
    let (before, _) = incarnation(&up);
    signal("-KILL", node.id());
    node.wait().expect("it was started here");
    fs::remove_dir_all(&data).expect("it was stopped");
    copy_directory(&copy, &data);

    let node = serve(&config);
    let began = Instant::now();
    while !matches!(incarnation(&up), (now, true) if now > before) {
        assert!(began.elapsed() < LIMIT, "it is not told, or not filled: {:?}", incarnation(&up));
        std::thread::sleep(Duration::from_millis(300));
    }
    up.expect_whole(node, scratch.path(), &file);
}

#[test]
#[ignore = "takes minutes: cargo test --workspace --tests -- --ignored"]
fn damaged_tables_are_found_and_rebuilt_and_never_read() {
    let scratch = tempfile::tempdir().expect("a temporary directory");
    let directory = scratch.path().join("data");
    // The import fills several memtables, but too few for a compaction, which might meet the damage before the scrub.
    let settings = [("QUOIT_STORAGE_MEMTABLE_MIB", "2"), ("QUOIT_STORAGE_BLOCK_CACHE_MIB", "1")];
    let up = Up::start_with(&directory, free_base_port(), &settings);
    let file = unicode_data(scratch.path());
    let file_name = file.to_str().expect("text");
    up.run(&["tables", "create", "unicode"]);
    up.run(&["import", "--table", "unicode", "--delimiter", ";", "--key", "1", file_name]);
    let (struck, process) = up.nodes[1].clone();
    signal("-KILL", process);
    up.wait_for(&format!("{struck} died"));
    let table = oldest_table(&directory.join(&struck).join("data"));
    let mut bytes = fs::read(&table).expect("readable");
    // Do not damage the end of the file: opening the tables would notice that, and rebuild all of them.
    let end = bytes.len().saturating_sub(bytes.len() / 4);
    (1_000..end).step_by(40_000).for_each(|at| bytes[at] ^= 0x10);
    fs::write(&table, bytes).expect("written");

    let mut node = serve_with(&directory.join(&struck).join("quoit.toml"), &settings);
    let began = Instant::now();
    let scrub = || {
        let nodes = up.nodes_of(&["scrub", "status"]);
        nodes.into_iter().find(|node| node["node"] == struck.as_str())
    };
    // While the scrub runs, export the table through a quorum again and again. It must always be complete.
    let export = scratch.path().join("export.txt");
    let export_name = export.to_str().expect("text");
    let (mut found, mut is_through) = (0, false);
    while !is_through {
        assert!(began.elapsed() < LIMIT, "{:?}", scrub());
        let _ = fs::remove_file(&export);
        up.run(&["export", "--table", "unicode", "--output", export_name]);
        assert!(fs::read(&export).expect("written") == fs::read(&file).expect("there"));
        let Some(scrub) = scrub() else { continue };
        let number = |name: &str| scrub[name].as_u64().expect("a number");
        found = found.max(number("damaged_keys") + number("unreadable_blocks"));
        is_through = number("ended_ms") > 0 && found > 0 && number("damaged_keys_left") == 0;
    }
    // Afterwards the node has rebuilt the damaged keys, and answers reads at level all.
    let text = fs::read_to_string(&file).expect("text");
    let keys: Vec<&str> =
        text.lines().step_by(211).map(|line| &line[..line.find(';').expect("a key")]).collect();
    let began = Instant::now();
    // When it gives up the damaged blocks, it counts for none of their virtual nodes until these are refilled.
    let is_answered = |key: &&str| {
        let output = up
            .command(&["get", "unicode", key, "--level", "all"])
            .output()
            .expect("the program runs");
        let text = describe(&output);
        let is_refilling = text.contains(&format!("{struck} may have lost writes"));
        assert!(output.status.success() || is_refilling, "{key}: {text}");
        output.status.success()
    };
    let is_whole = || {
        let node = up.status_of(&struck);
        let before = node["unreadable"].as_u64().expect("a number");
        keys.iter().all(is_answered) && up.status_of(&struck)["unreadable"].as_u64() == Some(before)
    };
    while !is_whole() {
        assert!(began.elapsed() < LIMIT, "it meets keys that it cannot read");
    }
    drop(node.stdin.take());
    assert!(node.wait().expect("it was started here").success());
}

fn copy_directory(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("a directory");
    for entry in fs::read_dir(from).expect("it is there").map(|entry| entry.expect("an entry")) {
        let target = to.join(entry.file_name());
        if entry.file_type().expect("a type").is_dir() {
            copy_directory(&entry.path(), &target);
        } else {
            fs::copy(entry.path(), &target).expect("copied");
        }
    }
}

/// The oldest file of a node's sorted tables. The newest one may be unfinished, and the node then deletes it at its start.
fn oldest_table(data: &Path) -> PathBuf {
    let folder = data.join("tables/tables");
    let entries = fs::read_dir(&folder).expect("it is there").map(|it| it.expect("an entry"));
    let numbers = entries.filter_map(|entry| entry.file_name().to_str()?.parse::<u64>().ok());
    folder.join(numbers.min().expect("there are tables").to_string())
}
