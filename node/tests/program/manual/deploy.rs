//! Follows the installation of `deploy.md` on one host, without root.
//!
//! The three nodes share one temporary folder in place of `/etc/quoit`, so nothing is copied. They have ports on loopback in place of host
//! names, and the test starts them in place of systemd.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use quoit_node::up::{HTTP_PORT_OFFSET, S3_PORT_OFFSET};
use quoit_sandbox::{LIMIT, Ports, Process, has_programs, succeeds};

use super::{Page, top};
use crate::PROGRAM;

const MARKER: &str = "run by: node/tests/program/manual/deploy.rs";
const NODES: [u16; 3] = [0, 1, 2];

#[test]
fn the_steps_give_a_cluster_that_answers_a_token_by_https() {
    if !has_programs("the installation of the manual", &["curl", "openssl"]) {
        return;
    }
    let (folder, ports) = (tempfile::tempdir().expect("a temporary folder"), Ports::claim());
    let (folder, base) = (folder.path(), ports.base());
    let blocks = Page::read(top().join("node/docs/deploy.md")).blocks();

    let toml = blocks.iter().find(|it| it.language == "toml").expect("the configuration");
    let configs = NODES.map(|node| {
        let path =
            folder.join(if node == 0 { "quoit.toml".into() } else { format!("{node}.toml") });
        let text = on_this_host(&of_node(&toml.lines.join("\n"), node), folder, base);
        fs::write(&path, text).expect("the folder is ours");
        path
    });

    let session = blocks.iter().filter(|it| it.marker.as_deref() == Some(MARKER));
    let (commands, shown): (Vec<_>, Vec<_>) =
        session.flat_map(|it| &it.lines).partition(|line| line.starts_with("# "));
    let commands = commands.iter().map(|line| on_this_host(&line[2..], folder, base));
    let commands = Vec::from_iter(commands.filter(|line| !line.starts_with("scp ")));
    let start = commands.iter().position(|it| it.starts_with("systemctl ")).expect("a start");

    run(&commands[..start], folder);
    let _nodes = configs.map(|config| {
        let mut node = Command::new(PROGRAM);
        node.args(["serve", "--stop-on-stdin-close", "--config"]).arg(config);
        node.env("AWS_EC2_METADATA_DISABLED", "true");
        Process::spawn(node.stdout(Stdio::null()).stderr(Stdio::null()))
    });
    let printed = run(&commands[start + 1..], folder);

    assert!(NODES.iter().all(|node| printed.contains(&format!("dc1/r{node}"))), "{printed}");
    assert_eq!(printed.lines().last(), Some(shown.last().expect("the last answer").as_str()));
}

/// The configuration of `q-0`, changed for another node.
fn of_node(config: &str, node: u16) -> String {
    config
        .replace("name = \"q-0", &format!("name = \"q-{node}"))
        .replace("advertise = \"q-0", &format!("advertise = \"q-{node}"))
        .replace("dc1/r0", &format!("dc1/r{node}"))
        .replace("/var/lib/quoit/node", &format!("/etc/quoit/data-{node}"))
        .replace("0.0.0.0", &format!("q-{node}"))
}

/// Replaces the folders, host names and ports of the page.
fn on_this_host(text: &str, folder: &Path, base: u16) -> String {
    let mut text = text
        .replace("/etc/quoit", &folder.to_string_lossy())
        .replace("q-0 q-1 q-2", "localhost")
        .replace("s3.example.com", &format!("localhost:{}", base + S3_PORT_OFFSET));
    for node in NODES {
        for offset in [0, HTTP_PORT_OFFSET, S3_PORT_OFFSET] {
            let local = format!("localhost:{}", base + node + offset);
            text = text.replace(&format!("q-{node}:{}", 7101 + offset), &local);
        }
    }
    text
}

/// Runs commands in one shell, which stops at the first failure. Returns what they have printed.
fn run(commands: &[String], folder: &Path) -> String {
    let programs = Path::new(PROGRAM).parent().expect("the program is in a folder");
    let script = format!("PATH={programs:?}:$PATH\n{}", commands.join("\n"));
    let mut shell = Command::new("timeout");
    shell.arg(LIMIT.as_secs().to_string()).args(["bash", "-exc", &script]);
    succeeds(shell.current_dir(folder).env_remove("QUOIT_CLIENT").stdin(Stdio::null()))
}
