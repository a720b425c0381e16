//! A cluster and a copy of its data directories, which have the same schedule of backups. They take turns at the same addresses.

use std::fs;

use quoit_sandbox::s3::{ACCESS_KEY, Server};
use quoit_sandbox::{Launcher, Up, succeeds};

use crate::cluster;

const URL: &str = "s3://bucket/quoit";
const NODES: [&str; 3] = ["n1", "n2", "n3"];

/// Stops the cluster, and starts the one whose directories were put aside.
fn swap(up: Up, launcher: &Launcher) -> Up {
    up.stop();
    for folder in NODES.map(|node| launcher.directory.join(node)) {
        for (from, to) in [("data", "former"), ("aside", "data"), ("former", "aside")] {
            fs::rename(folder.join(from), folder.join(to)).expect("ours");
        }
    }
    launcher.start()
}

/// Restores the newest backup into a new table, and returns its value.
fn restored(up: &Up, settings: &[(&str, String)], into: &str) -> String {
    let mut restore = up.command(&["restore", URL, "--table", "orders", "--into", into]);
    succeeds(restore.envs(settings.iter().cloned()));
    up.run(&["get", into, "k"]).trim().to_owned()
}

#[test]
#[ignore = "slow: .ci/deep stories"]
fn a_clone_and_its_original_each_write_and_restore_their_own_backups() {
    let (launcher, server) = (cluster(), Server::start());
    let file = |name: &str, content: &str| {
        fs::write(launcher.path(name), content).expect("written");
        launcher.path(name).to_str().expect("text").to_owned()
    };
    let credentials = format!("aws_access_key_id={ACCESS_KEY}\naws_secret_access_key=secret");
    let settings = [
        ("QUOIT_BACKUP_KEY_FILE", file("key", &"0123".repeat(16))),
        ("QUOIT_BACKUP_CREDENTIALS_FILE", file("credentials", &credentials)),
        ("QUOIT_BACKUP_ENDPOINT", server.url.clone()),
    ];
    let launcher = settings.iter().fold(launcher.clone(), |it, (name, value)| it.env(name, value));
    let original = launcher.start();
    original.run(&["tables", "create", "orders"]);
    original.run(&["put", "orders", "k", "shared"]);
    original.run(&["backup", "schedule", "--every", "300d", "--keep", "400d", "--to", URL]);
    original.run(&["backup", "now"]);
    original.stop();
    for folder in NODES.map(|node| launcher.directory.join(node)) {
        succeeds(
            std::process::Command::new("cp").args(["-a", "data", "aside"]).current_dir(folder),
        );
    }
    let before = server.objects().clone();

    let clone = swap(launcher.start(), &launcher);
    assert_eq!(restored(&clone, &settings, "inherited"), "shared");
    clone.run(&["put", "orders", "k", "trial"]);
    clone.run(&["backup", "now"]);
    assert_eq!(restored(&clone, &settings, "back"), "trial");
    let (first, _) = before.iter().find(|(path, _)| path.contains("/manifests/")).expect("made");
    let series = first.split("/n").next().expect("a path");
    let mut after = server.objects().clone();
    after.retain(|path, _| path.starts_with(series));
    assert!(after == before, "the clone has changed the series of its original");

    let original = swap(clone, &launcher);
    assert_eq!(restored(&original, &settings, "back"), "shared");
    original.run(&["put", "orders", "k", "real"]);
    assert!(series.ends_with(
        original.json(&["backup", "list"])["backups"][0]["series"].as_str().expect("a name")
    ));
    original.run(&["backup", "now"]);
    assert_eq!(restored(&original, &settings, "later"), "real");
    original.stop();
}
