//! Reloads by SIGHUP and by `quoit reload`. These tests need no systemd.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

use quoit_sandbox::{Process, Signal, Up, has_programs, http_get, signal, succeeds, until, wanted};

use crate::{PROGRAM, cluster};

#[track_caller]
fn assert_serves_http(up: &Up) {
    let answer = http_get(up.http_address(0), "/v1/tables").expect("the node answers");
    assert_eq!(answer.status, 200, "{answer:?}");
}

#[track_caller]
fn wait_for(log: &Path, text: &str) {
    until(&format!("the log has {text:?}"), || {
        wanted(fs::read_to_string(log).expect("the node's log"), |lines| lines.contains(text))
    });
}

#[test]
fn a_reload_applies_all_files_or_none() {
    let launcher = cluster().nodes(1).with_authority();
    let directory = &launcher.directory;
    let up = launcher.start();
    let (node, client) = (directory.join("n1"), directory.join("client"));
    let (config, log) = (node.join("quoit.toml"), node.join("log.txt"));

    // Reload with new certificates, another log level, and a setting that needs a restart.
    let new = launcher.path("new");
    let issue = ["ca", "issue", "--node-name", "n1", "--dir"];
    succeeds(up.quoit().args(issue).arg(directory).arg("--out").arg(&new));
    for name in ["node.pem", "node.key"] {
        fs::rename(new.join(name), node.join(name)).expect("one file system");
    }
    let settings = fs::read_to_string(&config).expect("the configuration");
    let changed = "[log]\nlevel = \"info,quoit_node=debug\"\n[storage]\nmemtable_mib = 32\n";
    fs::write(&config, format!("{settings}\n{changed}")).expect("written");
    up.signal("n1", Signal::HUP);
    wait_for(&log, "reloaded: certificates, roles, tokens, log.level and [limits]");
    wait_for(&log, "settings=\"storage.memtable_mib\"");
    up.run(&["tables", "list"]);
    assert_serves_http(&up);
    wait_for(&log, "DEBUG");

    // Reload with a client's certificate instead of the node's. This is refused, and the node continues to serve.
    fs::copy(client.join("client.pem"), node.join("node.pem")).expect("copied");
    up.signal("n1", Signal::HUP);
    wait_for(&log, "not reloaded: the node goes on with what it has");
    up.run(&["tables", "list"]);
}

#[test]
fn the_reload_command_reports_the_outcome() {
    let launcher = cluster().nodes(1).with_authority();
    let directory = &launcher.directory;
    let up = launcher.start();
    let (node, client) = (directory.join("n1"), directory.join("client"));
    let config = node.join("quoit.toml");
    // Returns the exit code and the output.
    let reload = || {
        let mut command = Command::new(PROGRAM);
        let output = command.arg("reload").arg("--config").arg(&config).output().expect("it runs");
        let text = [output.stdout, output.stderr].concat();
        (output.status.code(), String::from_utf8(text).expect("text"))
    };
    assert_eq!(reload(), (Some(0), "n1 has reloaded\n".to_owned()));
    let settings = fs::read_to_string(&config).expect("the configuration");
    fs::write(&config, format!("{settings}\n[storage]\nmemtable_mib = 32\n")).expect("written");
    let (code, text) = reload();
    assert!(code == Some(0) && text.contains("need a restart: storage.memtable_mib"), "{text}");

    // Reload with a client's certificate instead of the node's, which is refused.
    let certificate = fs::read(node.join("node.pem")).expect("the certificate");
    fs::copy(client.join("client.pem"), node.join("node.pem")).expect("copied");
    let (code, text) = reload();
    assert!(code == Some(2) && text.contains("is not the key of the certificate"), "{text}");
    fs::write(node.join("node.pem"), certificate).expect("written");
    assert_eq!(reload().0, Some(0));

    drop(up);
    let (code, text) = reload();
    assert!(code == Some(3) && text.contains("n1 is not running"), "{text}");
}

#[test]
fn a_cluster_that_nohup_has_started_outlives_its_session() {
    let launcher = cluster().nodes(1);
    let directory = &launcher.directory;
    let up = launcher.through(&["nohup"]).start();
    // The system sends this signal when the session ends.
    signal(Signal::HUP, up.process.id());
    wait_for(&directory.join("n1/log.txt"), "reloaded: certificates, roles, tokens");
    assert_serves_http(&up);
}

#[test]
fn in_a_terminal_sighup_reloads_until_the_terminal_is_closed() {
    if !has_programs("a node in a terminal", &["script"]) {
        return;
    }
    let launcher = cluster().nodes(1);
    launcher.start().stop();
    let log = launcher.path("log.txt");
    fs::write(&log, "").expect("ours");
    // `script` runs the node in a pseudoterminal.
    let run = r#"echo $$; exec "$PROGRAM" serve --config "$CONFIG" >"$LOG" 2>&1"#;
    let mut script = Command::new("script");
    script.args(["--quiet", "--flush", "--command", run, "/dev/null"]).env("SHELL", "/bin/sh");
    script.env("PROGRAM", PROGRAM).env("CONFIG", launcher.config("n1")).env("LOG", &log);
    let mut terminal = Process::spawn(script.stdout(Stdio::piped()).stderr(Stdio::null()));
    let mut node = String::new();
    BufReader::new(terminal.stdout.as_mut().expect("piped")).read_line(&mut node).expect("a line");
    wait_for(&log, "event_loop: ready");
    signal(Signal::HUP, node.trim().parse().expect("a process id"));
    wait_for(&log, "reloaded: certificates");
    terminal.kill();
    wait_for(&log, "the terminal was closed");
    wait_for(&log, "quoit_node::event_loop: stopped");
}
