//! Advice on backups, and on settings in which the members differ.

use std::fs;

use quoit_sandbox::Up;
use quoit_sandbox::s3::Server;

use super::{advised, commands_in, run, wait_for_problem, wait_until_well};
use crate::buckets::{KEY, URL, schedule};
use crate::cluster;

fn reload(up: &Up, node: &str) {
    run(up, &format!("reload --config {}", up.config(node).display()));
}

#[test]
#[ignore = "slow: .ci/deep stories"]
fn backups_become_complete_again() {
    let (up, server) = (cluster().vnodes(16).start(), Server::start());
    fs::write(up.path("key"), KEY).expect("written");
    fs::write(up.path("other"), KEY.replace('0', "1")).expect("written");
    run(&up, "tables create carts");
    schedule(&up, &server, up.scratch());

    up.edit_config("n3", |text| text.replace("../../key", "../../other"));
    reload(&up, "n3");
    wait_for_problem(&up, "give all nodes the same [backup] key_file");
    up.edit_config("n3", |text| text.replace("../../other", "../../key"));
    reload(&up, "n3");
    wait_until_well(&up);

    run(&up, &format!("backup schedule --every 10s --keep 1h --to {URL} --yes"));
    for node in ["n2", "n3"] {
        up.kill(node);
    }
    let commands = commands_in(&wait_for_problem(&up, "a backup was missed"), "backup");
    let [list, now] = &commands[..] else { panic!("{commands:?}") };
    let listed = run(&up, list);
    assert!(listed.contains("incomplete") && listed.contains("n2 and n3"), "{listed}");
    let _nodes = ["n2", "n3"].map(|node| up.serve(node));
    up.wait_for_states(&["serving"; 3]);
    assert!(run(&up, now).contains("is complete"));
    wait_until_well(&up);
}

#[test]
#[ignore = "slow: .ci/deep stories"]
fn a_revocation_of_one_node_is_imported_and_its_client_gets_a_new_certificate() {
    let up = cluster().vnodes(16).start();
    let status = |client| {
        let output = up.quoit().arg("--client").arg(client).arg("status").output();
        quoit_sandbox::describe(&output.expect("it runs"))
    };
    let revoked = up.issue_client("audit", &["--role", "read-only"]);
    let (directory, certificate) = (up.directory.display(), revoked.join("client.pem"));
    run(&up, &format!("ca revoke --file-only --dir {directory} {}", certificate.display()));
    up.configure_node("n1", "[tls]", "revoked = '../revoked.pem'");
    reload(&up, "n1");
    assert!(status(&revoked).contains("ca issue`"));

    run(&up, &advised(&up, "access import").replace("NODE", "n1"));
    wait_until_well(&up);
    assert!(!status(&revoked).contains("n2 "));
    fs::remove_dir_all(&revoked).expect("ours");
    assert!(status(&up.issue_client("audit", &["--role", "read-only"])).contains("no problems"));
}
