//! `quoit up`: the commands that it suggests to a new user, nodes that are started by hand, and output that nobody
//! reads.

use std::fs;
use std::process::Command;

use quoit_client::{ConflictPolicy, TableOptions};
use quoit_sandbox::{Signal, describe, http_get, signal, succeeds};

use crate::{assert_names_the_build, cluster};

#[test]
fn the_commands_that_up_suggests_work_with_the_example_of_the_library() {
    let up = cluster().directory_name("my data").start();
    assert_names_the_build(&up.greeting.join("\n"));
    assert_names_the_build(&succeeds(up.quoit().arg("--version")));
    // Skip commands with `curl`, which may not be installed.
    let lines = up.greeting.iter().skip_while(|line| !line.contains("Try in another terminal"));
    let suggestions =
        Vec::from_iter(lines.filter(|line| line.starts_with("  ") && !line.starts_with("  curl")));
    assert_eq!(suggestions.len(), 3, "{suggestions:?}");
    for line in suggestions {
        let output = Command::new("sh").args(["-c", line]).output().expect("a shell");
        assert!(output.status.success(), "{line}: {}", describe(&output));
    }
    // Create the table with the options of client/examples/carts.rs.
    let client = up.client();
    let options = TableOptions { policy: ConflictPolicy::Siblings, ..TableOptions::default() };
    client.wait(client.inner().create_table("carts", options)).expect("it is the same table");
    up.stop();
}

#[test]
fn the_addresses_that_up_prints_begin_with_https_if_it_is_configured() {
    let launcher = cluster().nodes(1);
    let config = launcher.config("n1");
    let issued = rcgen::generate_simple_self_signed(vec!["127.0.0.1".to_owned()]).expect("made");
    let write = |name: &str, text: String| fs::write(config.with_file_name(name), text);
    write("http.pem", issued.cert.pem()).expect("ours");
    write("http.key", issued.signing_key.serialize_pem()).expect("ours");

    let up = launcher.configure("[http]", "certificate = 'http.pem'\nkey = 'http.key'").start();
    let address = format!("https://{}", up.http_address(0));
    let expected = [
        format!("data by HTTP: {address}/v1/tables"),
        format!("DynamoDB endpoint: {address}"),
        format!("S3 endpoint: https://{}", up.s3_address(0)),
        format!("web page: {address}/"),
    ];
    assert_eq!(
        Vec::from_iter(up.greeting.iter().filter(|it| it.contains("://")).cloned()),
        expected
    );
    // `curl` does not trust this certificate.
    assert!(!up.greeting.iter().any(|line| line.contains("curl")), "{:?}", up.greeting);
    up.stop();
}

#[test]
fn a_node_that_was_started_by_hand_outlives_up_and_belongs_to_the_next_one() {
    let launcher = cluster().directory_name("my data");
    let mut up = launcher.start();
    let died = up.kill("n2");
    let (_, to_start) = died.split_once("Start it again with `").expect("how to start it");
    let to_start = to_start.strip_suffix('`').expect("a command that no terminal breaks");
    up.wait_for_states(&["serving", "down", "serving"]);
    let remedies = up.json(&["status"])["remedies"].to_string();
    assert!(remedies.contains(&format!("`{to_start}`")), "{to_start:?} is not in {remedies}");
    let checked = Command::new("sh").args(["-c", &format!("{to_start} --check --quiet")]).output();
    let checked = checked.expect("a shell");
    assert!(checked.status.success(), "{to_start}: {}", describe(&checked));
    let node = up.serve("n2");
    let told = up.wait_for("n2 was started by hand");
    let to_stop = format!("`kill {}`", node.id());
    assert!(told.ends_with(&to_stop), "{told}");

    signal(Signal::INT, up.process.id());
    let told = up.lines_until("n2 still runs");
    assert!(told.last().is_some_and(|line| line.ends_with(&to_stop)), "{told:?}");
    assert!(!told.iter().any(|line| line.contains("all nodes have stopped")), "{told:?}");
    assert!(up.process.wait().expect("it was started here").success());

    let up = launcher.start();
    assert_eq!(up.nodes[1], ("n2".to_owned(), node.id()));
    up.wait_for_states(&["serving", "serving", "serving"]);
    node.stop();
    up.wait_for("n2 died");
    up.stop();
}

#[test]
fn a_cluster_continues_when_nobody_reads_the_output_of_up() {
    let mut up = cluster().start();
    up.run(&["tables", "create", "t"]);
    up.run(&["put", "t", "a", "1", "--level", "all"]);
    // The thread that reads the output ends at the next line. `up` cannot print the line after that.
    up.stop_reading();
    up.signal("n2", Signal::KILL);
    up.wait_for_states(&["serving", "down", "serving"]);
    up.signal("n3", Signal::KILL);
    up.wait_for_states(&["serving", "down", "down"]);
    assert_eq!(up.run(&["get", "t", "a", "--level", "one"]).trim(), "1");
    assert!(up.process.try_wait().expect("it was started here").is_none(), "up has ended");
}

#[test]
fn the_metrics_of_a_ready_node_are_not_those_of_its_start() {
    let up = cluster().start();
    for node in 0..3 {
        let metrics = http_get(up.http_address(node), "/metrics").expect("it is ready").body;
        assert!(metrics.contains("\nquoit_serving 1\n"), "{metrics}");
        assert!(!metrics.contains("\nquoit_cluster_epoch 0\n"), "{metrics}");
    }
}
