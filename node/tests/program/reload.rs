//! Reloads by SIGHUP and by `quoit reload`. These tests need no systemd.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream, UdpSocket};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

const PROGRAM: &str = env!("CARGO_BIN_EXE_quoit");
/// How long a test waits for something before it fails.
const LIMIT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A cluster of one node. It is stopped when this is dropped.
struct Up {
    process: Child,
    node: String,
    http_port: u16,
}

impl Up {
    fn start(directory: &Path) -> Self {
        Self::start_by(&mut Command::new(PROGRAM), directory)
    }

    /// Starts the cluster by a command that runs the program with the arguments that follow.
    fn start_by(program: &mut Command, directory: &Path) -> Self {
        let port = free_port();
        let mut process = program
            .args([
                "up",
                "--nodes",
                "1",
                "--vnodes",
                "8",
                "--base-port",
                &port.to_string(),
                "--dir",
            ])
            .arg(directory)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .expect("the program starts");
        let output = BufReader::new(process.stdout.take().expect("piped"));
        let mut lines = output.lines().map_while(Result::ok);
        let node = lines.find_map(|line| Some(line.split_once(" is process ")?.1.to_owned()));
        // This is the last line that `up` prints here, so the pipe can be closed.
        assert!(lines.any(|line| line.contains("Ctrl-C stops")), "it goes on");
        Self { process, node: node.expect("it serves"), http_port: port + 100 }
    }

    /// Asks for the list of tables by HTTP.
    fn tables(&self) -> String {
        let mut stream = TcpStream::connect(("127.0.0.1", self.http_port)).expect("it listens");
        let request = "GET /v1/tables HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";
        stream.write_all(request.as_bytes()).expect("it reads");
        let mut answer = String::new();
        stream.read_to_string(&mut answer).expect("it answers");
        answer
    }

    fn hang_up(&self) {
        signal("-HUP", &self.node);
    }
}

impl Drop for Up {
    fn drop(&mut self) {
        // Wait until the node has stopped, so that nobody writes to the directory any more.
        let _ = Command::new("kill").args(["-INT", &self.process.id().to_string()]).status();
        let _ = self.process.wait();
    }
}

fn signal(signal: &str, process: &str) {
    let status = Command::new("kill").args([signal, process]).status().expect("kill is there");
    assert!(status.success());
}

/// A free UDP port, for which the port of HTTP (100 above) is free too.
fn free_port() -> u16 {
    let free = || {
        let port = UdpSocket::bind("127.0.0.1:0").ok()?.local_addr().ok()?.port();
        TcpListener::bind(("127.0.0.1", port.checked_add(100)?)).ok()?;
        Some(port)
    };
    (0..100).find_map(|_| free()).expect("some ports are free")
}

#[track_caller]
fn wait_for(log: &Path, text: &str) {
    let began = Instant::now();
    loop {
        let lines = fs::read_to_string(log).expect("the node's log");
        if lines.contains(text) {
            return;
        }
        assert!(began.elapsed() < LIMIT, "{text:?} is not in the log:\n{lines}");
        std::thread::sleep(POLL_INTERVAL);
    }
}

#[test]
fn a_reload_applies_all_files_or_none() {
    let scratch = tempfile::tempdir().expect("a temporary directory");
    let directory = scratch.path().join("data");
    let up = Up::start(&directory);
    let (node, client) = (directory.join("n1"), directory.join("client"));
    let (config, log) = (node.join("quoit.toml"), node.join("log.txt"));

    // Reload with new certificates, another log level, and a setting that needs a restart.
    let new = scratch.path().join("new");
    let issued = Command::new(PROGRAM)
        .args(["ca", "issue", "--node", "n1", "--dir"])
        .arg(&directory)
        .arg("--out")
        .arg(&new)
        .output()
        .expect("the program runs");
    assert!(issued.status.success(), "{issued:?}");
    for name in ["node.pem", "node.key"] {
        fs::rename(new.join(name), node.join(name)).expect("one file system");
    }
    let settings = fs::read_to_string(&config).expect("the configuration");
    let changed = "[log]\nlevel = \"info,quoit_node=debug\"\n[storage]\nsegment_mib = 32\n";
    fs::write(&config, format!("{settings}\n{changed}")).expect("written");
    up.hang_up();
    wait_for(&log, "reloaded: certificates, roles, tokens, log.level and [limits]");
    wait_for(&log, "settings=\"storage.segment_mib\"");
    let list = || {
        let mut command = Command::new(PROGRAM);
        command.arg("--client").arg(&client).args(["tables", "list"]).output().expect("it runs")
    };
    assert!(list().status.success(), "{:?}", list());
    assert!(up.tables().starts_with("HTTP/1.1 200"), "{}", up.tables());
    wait_for(&log, "DEBUG");

    // Reload with a client's certificate instead of the node's. This is refused, and the node continues to serve.
    fs::copy(client.join("client.pem"), node.join("node.pem")).expect("copied");
    up.hang_up();
    wait_for(&log, "not reloaded: the node goes on with what it has");
    assert!(list().status.success(), "{:?}", list());
}

#[test]
fn the_reload_command_reports_the_outcome() {
    let scratch = tempfile::tempdir().expect("a temporary directory");
    let directory = scratch.path().join("data");
    let up = Up::start(&directory);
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
    fs::write(&config, format!("{settings}\n[storage]\nsegment_mib = 32\n")).expect("written");
    let (code, text) = reload();
    assert!(code == Some(0) && text.contains("need a restart: storage.segment_mib"), "{text}");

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
    let scratch = tempfile::tempdir().expect("a temporary directory");
    let directory = scratch.path().join("data");
    let up = Up::start_by(Command::new("nohup").arg(PROGRAM), &directory);
    // The system sends this signal when the session ends.
    signal("-HUP", &up.process.id().to_string());
    wait_for(&directory.join("n1/log.txt"), "reloaded: certificates, roles, tokens");
    assert!(up.tables().starts_with("HTTP/1.1 200"), "{}", up.tables());
}

/// A node that runs in a terminal. It ends with the terminal.
struct InTerminal {
    terminal: Child,
    node: String,
}

impl InTerminal {
    /// Starts the node in a pseudoterminal of the program `script`. The node's output goes to `log`.
    fn start(config: &Path, log: &Path) -> Self {
        let (program, config) = (Path::new(PROGRAM).display(), config.display());
        let run =
            format!("echo $$; exec {program} serve --config {config} >{} 2>&1", log.display());
        let mut terminal = Command::new("script")
            .args(["--quiet", "--flush", "--command", &run, "/dev/null"])
            .env("SHELL", "/bin/sh")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .expect("script is a part of util-linux");
        let mut node = String::new();
        let output = terminal.stdout.as_mut().expect("piped");
        BufReader::new(output).read_line(&mut node).expect("it says its number");
        Self { terminal, node: node.trim().to_owned() }
    }

    /// Closes the terminal, as when its window is closed.
    fn close(&mut self) {
        let _ = self.terminal.kill();
        let _ = self.terminal.wait();
    }
}

impl Drop for InTerminal {
    fn drop(&mut self) {
        self.close();
    }
}

#[test]
fn in_a_terminal_sighup_reloads_until_the_terminal_is_closed() {
    let scratch = tempfile::tempdir().expect("a temporary directory");
    let directory = scratch.path().join("data");
    drop(Up::start(&directory));
    let (config, log) = (directory.join("n1/quoit.toml"), scratch.path().join("log.txt"));
    fs::write(&log, "").expect("ours");
    let mut terminal = InTerminal::start(&config, &log);
    wait_for(&log, "event_loop: ready");
    signal("-HUP", &terminal.node);
    wait_for(&log, "reloaded: certificates");
    terminal.close();
    wait_for(&log, "the terminal was closed");
    wait_for(&log, "quoit_node::event_loop: stopped");
}
