//! `quoit up`: the commands that it suggests to a new user, nodes that are started by hand, and output that nobody
//! reads.

use std::fs;
use std::process::Command;
use std::sync::mpsc::channel;

use quoit_client::{ClientBuilder, ConflictPolicy, TableOptions, blocking};
use quoit_node::up::{UpOptions, prepare};
use quoit_ring::VnodeCount;

use crate::cluster::{Up, describe, serve, signal};
use crate::ports::free_base_port;

#[test]
fn the_commands_that_up_suggests_work_with_the_example_of_the_library() {
    let scratch = tempfile::tempdir().expect("a temporary directory");
    let up = Up::start(&scratch.path().join("my data"), free_base_port());
    // Skip commands with `curl`, which may not be installed.
    let suggestions: Vec<_> =
        up.suggestions.iter().filter(|line| !line.trim_start().starts_with("curl")).collect();
    assert_eq!(suggestions.len(), 3, "{suggestions:?}");
    for line in suggestions {
        let output = Command::new("sh").args(["-c", line]).output().expect("a shell");
        assert!(output.status.success(), "{line}: {}", describe(&output));
    }
    // Create the table with the options of client/examples/carts.rs.
    let builder = ClientBuilder::from_directory(up.client()).expect("its directory");
    let client = blocking::connect(builder).expect("the cluster is up");
    let options = TableOptions { policy: ConflictPolicy::Siblings, ..TableOptions::default() };
    client.wait(client.inner().create_table("carts", options)).expect("it is the same table");
    up.stop();
}

#[test]
fn the_addresses_that_up_prints_begin_with_https_if_it_is_configured() {
    let scratch = tempfile::tempdir().expect("a temporary directory");
    let (directory, base_port) = (scratch.path().join("data"), free_base_port());
    let options = UpOptions {
        directory: directory.clone(),
        nodes: Some(1),
        replication: None,
        base_port: Some(base_port),
        vnodes: VnodeCount::new(64).ok(),
        datacenters: None,
        distance: None,
    };
    let config = prepare(&options).expect("it is new").nodes[0].config_path.clone();
    let issued = rcgen::generate_simple_self_signed(vec!["127.0.0.1".to_owned()]).expect("made");
    let write = |name: &str, text: String| fs::write(config.with_file_name(name), text);
    write("http.pem", issued.cert.pem()).expect("ours");
    write("http.key", issued.signing_key.serialize_pem()).expect("ours");
    let text = fs::read_to_string(&config).expect("it was made");
    let https = "data = true\ncertificate = \"http.pem\"\nkey = \"http.key\"\n";
    write("quoit.toml", text.replace("data = true\n", https)).expect("ours");

    let up = Up::start_sized(&directory, base_port, 1, &[]);
    let address = format!("https://127.0.0.1:{}", base_port + 100);
    let expected = [
        format!("data by HTTP: {address}/v1/tables"),
        format!("DynamoDB endpoint: {address}"),
        format!("S3 endpoint: https://127.0.0.1:{}", base_port + 170),
        format!("web page: {address}/"),
    ];
    assert_eq!(up.addresses, expected);
    // `curl` does not trust this certificate.
    assert!(!up.suggestions.iter().any(|line| line.contains("curl")), "{:?}", up.suggestions);
    up.stop();
}

#[test]
fn a_node_that_was_started_by_hand_outlives_up_and_belongs_to_the_next_one() {
    let scratch = tempfile::tempdir().expect("a temporary directory");
    let (directory, base_port) = (scratch.path().join("my data"), free_base_port());
    let mut up = Up::start(&directory, base_port);
    let (id, process) = up.nodes[1].clone();
    signal("-KILL", process);
    let died = up.wait_for(&format!("{id} died"));
    let (_, to_start) = died.split_once("Start it again with `").expect("how to start it");
    let to_start = to_start.strip_suffix('`').expect("a command that no terminal breaks");
    up.wait_for_states(&["serving", "down", "serving"]);
    let remedies = up.json(&["status"])["remedies"].to_string();
    assert!(remedies.contains(&format!("`{to_start}`")), "{to_start:?} is not in {remedies}");
    let checked = Command::new("sh").args(["-c", &format!("{to_start} --check --quiet")]).output();
    let checked = checked.expect("a shell");
    assert!(checked.status.success(), "{to_start}: {}", describe(&checked));
    let config = directory.join(&id).join("quoit.toml");
    let mut node = serve(&config);
    let told = up.wait_for(&format!("{id} was started by hand"));
    let to_stop = format!("`kill {}`", node.id());
    assert!(told.ends_with(&to_stop), "{told}");

    signal("-INT", up.process.id());
    let told = up.lines_until(&format!("{id} still runs"));
    assert!(told.last().is_some_and(|line| line.ends_with(&to_stop)), "{told:?}");
    assert!(!told.iter().any(|line| line.contains("all nodes have stopped")), "{told:?}");
    assert!(up.process.wait().expect("it was started here").success());

    let up = Up::start(&directory, base_port);
    assert_eq!(up.nodes[1], (id.clone(), node.id()));
    up.wait_for_states(&["serving", "serving", "serving"]);
    drop(node.stdin.take());
    assert!(node.wait().expect("it was started here").success());
    up.wait_for(&format!("{id} died"));
    up.stop();
}

#[test]
fn a_cluster_continues_when_nobody_reads_the_output_of_up() {
    let scratch = tempfile::tempdir().expect("a directory");
    let mut up = Up::start(&scratch.path().join("c"), free_base_port());
    up.run(&["tables", "create", "t"]);
    up.run(&["put", "t", "a", "1", "--level", "all"]);
    // The thread that reads the output ends at the next line. `up` cannot print the line after that.
    up.lines = channel().1;
    signal("-KILL", up.nodes[1].1);
    up.wait_for_states(&["serving", "down", "serving"]);
    signal("-KILL", up.nodes[2].1);
    up.wait_for_states(&["serving", "down", "down"]);
    assert_eq!(up.run(&["get", "t", "a", "--level", "one"]).trim(), "1");
    assert!(up.process.try_wait().expect("it was started here").is_none(), "up has ended");
}
