//! An option beats a variable, and a variable beats a default. Settings that name two clusters are refused.

use std::fs;
use std::process::Command;

use quoit_sandbox::{Up, fails, succeeds};

use super::words;
use crate::cluster;

const TWO_CLUSTERS: &str = "the settings name two clusters";

/// A command in the folder of `up`, with these variables.
fn quoit(up: &Up, variables: &[(&str, &str)], line: &str) -> Command {
    let mut command = up.quoit();
    for name in ["QUOIT_CLIENT", "QUOIT_SECRET_FILE", "QUOIT_CONTACT", "QUOIT_CLUSTER_ID"] {
        command.env_remove(name);
    }
    command.current_dir(up.scratch()).envs(variables.iter().copied()).args(words(line));
    command
}

#[test]
fn what_the_user_names_wins() {
    let trial = cluster().nodes(1).directory_name("quoit-data").start();
    let other = cluster().nodes(1).start();
    trial.run(&words("tables create of-trial"));
    other.run(&words("tables create of-other"));
    succeeds(&mut quoit(&trial, &[], "ca secret secret"));
    let (address, directory) =
        (format!("127.0.0.1:{}", other.base_port()), other.client_directory());
    let secret = [("QUOIT_SECRET_FILE", "secret"), ("QUOIT_CONTACT", &address)];
    let client = [("QUOIT_CLIENT", directory.to_str().expect("it has a plain name"))];
    let other_id = other.client().inner().record().cluster.to_string();
    let id = [("QUOIT_CLUSTER_ID", other_id.as_str())];

    // The option names the default directory, which is no reason to follow the variables.
    for variables in [&secret[..], &secret[1..], &client, &id] {
        for line in ["--client quoit-data/client tables", "tables --client quoit-data/client"] {
            assert!(succeeds(&mut quoit(&trial, variables, line)).contains("of-trial"));
        }
    }
    assert!(succeeds(&mut quoit(&trial, &client, "tables")).contains("of-other"));
    // A suggested command must reach the same cluster in the same environment.
    let missing = "--client quoit-data/client get missing key";
    fails(&mut quoit(&trial, &secret, missing), 2, "--client quoit-data/client tables create");
    // Workers of the benchmark inherit the variables.
    let bench =
        "--client quoit-data/client bench --workload put --keys 10 --operations 10 --processes 2";
    succeeds(&mut quoit(&trial, &secret, bench));

    // The node at this address does not know the secret, so only a command that ignores the option can succeed.
    let by_secret = format!("--secret-file secret --contact {address} --timeout-ms 500 tables");
    fails(&mut quoit(&trial, &client, &by_secret), 3, "cannot be reached");

    for (variables, line) in [
        (&[client[0], secret[0]][..], "tables"),
        (&[], "--client quoit-data --secret-file secret tables"),
        (&[], &format!("--client quoit-data --cluster-id {other_id} tables")),
        (&id, "tables"),
        (&secret, "--client quoit-data ca issue --for-client shop --out refused"),
        (&[], "--secret-file secret ca issue --dir quoit-data --for-client shop --out refused"),
        (&client, "ca revoke --dir quoit-data quoit-data/client/client.pem"),
    ] {
        fails(&mut quoit(&trial, variables, line), 2, TWO_CLUSTERS);
    }
    assert!(!trial.path("refused").exists() && !trial.path("quoit-data/revoked.pem").exists());

    // --dir overrules the secret, and so the addresses of the secret's cluster.
    let issue = "ca issue --dir quoit-data --for-client shop --role admin --out shop";
    succeeds(&mut quoit(&trial, &secret, issue));
    assert!(!trial.path("shop/client.toml").exists());
    succeeds(&mut quoit(&trial, &secret, "ca revoke --dir quoit-data shop/client.pem"));
    assert_eq!(trial.json(&words("access list"))["revoked"].as_array().map(Vec::len), Some(1));
}

#[test]
fn a_secret_and_a_directory_of_the_same_cluster_do_not_conflict() {
    let launcher = cluster();
    let contact = format!("127.0.0.1:{}", launcher.base_port());
    let quoit = |line: &str| {
        let mut command = launcher.quoit();
        command.current_dir(launcher.scratch()).args(words(line));
        command.env("QUOIT_SECRET_FILE", "secret").env("QUOIT_CLIENT", "shop");
        command
    };
    succeeds(&mut quoit("ca secret secret"));
    succeeds(&mut quoit(&format!(
        "ca issue --for-client shop --contact-point {contact} --out shop"
    )));
    assert!(
        fs::read_to_string(launcher.path("shop/client.toml")).expect("ours").contains(&contact)
    );
    // No node runs. The advice shows that the directory was used.
    fails(&mut quoit("tables --timeout-ms 100"), 3, "contact_points in client.toml");
}
