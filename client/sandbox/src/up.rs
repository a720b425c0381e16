//! A running `quoit up`: what it prints, commands and clients for its cluster, and the end of its nodes.

use std::io::{self, BufRead, BufReader};
use std::net::SocketAddr;
use std::ops::Deref;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Mutex;
use std::sync::mpsc::{Receiver, channel};
use std::thread;
use std::time::Duration;

use quoit_client::{Client, ClientBuilder, NodeStatus, Profile, blocking};
use quoit_node::up::{Fetched, fetch};
use serde_json::Value;

use crate::{LIMIT, Launcher, Process, Signal, fails, signal, succeeds, until, wanted};

/// Timeout of the clients' requests. The library's default is too short for large values on a busy host.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// A running cluster, which stops when this value is dropped. Its paths and addresses are those of its [`Launcher`].
pub struct Up {
    /// The process of `quoit up`.
    pub process: Process,
    /// The id of each node, such as `n1`, and its process id at the start.
    pub nodes: Vec<(String, u32)>,
    /// The lines that `quoit up` has printed at its start.
    pub greeting: Vec<String>,
    lines: Mutex<Receiver<String>>,
    launcher: Launcher,
}

impl Up {
    #[track_caller]
    pub(crate) fn spawn(launcher: Launcher, mut command: Command) -> Self {
        // One pipe for both outputs keeps the lines in order.
        let (reader, writer) = io::pipe().expect("a pipe");
        command.stdout(writer.try_clone().expect("a descriptor")).stderr(writer);
        let process = Process::spawn(&mut command);
        // The command holds the pipe open, which would hide an early end of the process.
        drop(command);
        let (sender, lines) = channel();
        thread::spawn(move || {
            BufReader::new(reader).lines().map_while(Result::ok).try_for_each(|it| sender.send(it))
        });
        let mut up = Self {
            process,
            nodes: Vec::new(),
            greeting: Vec::new(),
            lines: lines.into(),
            launcher,
        };
        up.greeting = up.lines_until("Ctrl-C stops");
        let parts = up.greeting.iter().flat_map(|line| line.split(", "));
        up.nodes = parts
            .filter_map(|part| part.split_once(" is process "))
            .map(|(id, process)| (id.to_owned(), process.trim().parse().expect("a number")))
            .collect();
        assert_eq!(up.nodes.len(), usize::from(up.node_count), "{:#?}", up.greeting);
        up
    }

    /// Waits until `quoit up` prints a line that contains `text`, and returns the line.
    #[track_caller]
    pub fn wait_for(&self, text: &str) -> String {
        self.lines_until(text).pop().expect("the last line has the text")
    }

    /// The next lines that `quoit up` prints, up to and including the one that contains `text`.
    #[track_caller]
    pub fn lines_until(&self, text: &str) -> Vec<String> {
        let lines = self.lines.lock().expect("no earlier wait has failed");
        let mut seen = Vec::<String>::new();
        while !seen.last().is_some_and(|line| line.contains(text)) {
            let Ok(line) = lines.recv_timeout(LIMIT) else {
                panic!("{text:?} was never printed:\n{}", seen.join("\n"));
            };
            seen.push(line);
        }
        seen
    }

    /// Closes the output of `quoit up` after its next line.
    pub fn stop_reading(&mut self) {
        self.lines = channel().1.into();
    }

    /// Runs a command that must succeed, and returns its standard output.
    #[track_caller]
    pub fn run(&self, arguments: &[&str]) -> String {
        succeeds(&mut self.command(arguments))
    }

    /// Runs a command that must end with this exit code, and must print the text `because`.
    #[track_caller]
    pub fn fails(&self, arguments: &[&str], code: i32, because: &str) {
        fails(&mut self.command(arguments), code, because);
    }

    /// Runs a command with `--json`, and returns its document.
    #[track_caller]
    pub fn json(&self, arguments: &[&str]) -> Value {
        serde_json::from_str(&self.run(&[arguments, &["--json"]].concat())).expect("JSON")
    }

    /// The list `nodes` in the JSON of a command: one document for each node that answered.
    #[track_caller]
    pub fn nodes_of(&self, arguments: &[&str]) -> Vec<Value> {
        self.json(arguments)["nodes"].as_array().expect("a list of nodes").clone()
    }

    /// Waits until the nodes have these states, in the order of their ids.
    #[track_caller]
    pub fn wait_for_states(&self, expected: &[&str]) {
        until(&format!("the states are {expected:?}"), || {
            let states = self.nodes_of(&["status"]).into_iter().map(|mut it| it["state"].take());
            wanted(Vec::from_iter(states), |states| states == expected)
        });
    }

    /// The status of each member. All must run.
    pub fn statuses(&self) -> Vec<NodeStatus> {
        let client = self.client();
        let status = |id| until("the node answers", || client.wait(client.inner().status(id)));
        client.inner().record().members.iter().map(|member| status(member.id)).collect()
    }

    /// Issues the credentials of a further client, with options such as `--role`. Returns their directory.
    pub fn issue_client(&self, name: &str, options: &[&str]) -> PathBuf {
        let contact = format!("127.0.0.1:{}", self.base_port());
        let mut issue =
            self.command(&["ca", "issue", "--for-client", name, "--contact-point", &contact]);
        succeeds(
            issue.args(options).arg("--dir").arg(&self.directory).arg("--out").arg(self.path(name)),
        );
        self.path(name)
    }

    /// Connects a blocking client as the administrator.
    pub fn client(&self) -> blocking::Client {
        blocking::connect(self.client_builder()).expect("the cluster serves")
    }

    /// Like [`Up::client`], inside a runtime.
    pub async fn client_async(&self) -> Client {
        self.client_builder().connect().await.expect("the cluster serves")
    }

    fn client_builder(&self) -> ClientBuilder {
        let builder =
            ClientBuilder::from_directory(self.client_directory()).expect("`quoit up` has made it");
        builder.profile(Profile::new().timeout(REQUEST_TIMEOUT))
    }

    /// Sends a signal to the process that a node had at the start.
    #[track_caller]
    pub fn signal(&self, node: &str, kind: Signal) {
        let (_, process) = self.nodes.iter().find(|(id, _)| id == node).expect("a member");
        signal(kind, *process);
    }

    /// Kills a node, and waits for its end. Returns the line with which `quoit up` reports it.
    #[track_caller]
    pub fn kill(&self, node: &str) -> String {
        self.signal(node, Signal::KILL);
        self.wait_for(&format!("{node} died"))
    }

    /// Stops the cluster as Ctrl-C does, and checks that all nodes have stopped.
    #[track_caller]
    pub fn stop(mut self) {
        signal(Signal::INT, self.process.id());
        self.wait_for("all nodes have stopped");
        assert_eq!(self.process.exit_code(), Some(0));
    }
}

impl Deref for Up {
    type Target = Launcher;

    fn deref(&self) -> &Launcher {
        &self.launcher
    }
}

impl Drop for Up {
    fn drop(&mut self) {
        // `quoit up` ends after its nodes, so nothing writes to the directory while it is removed.
        if !self.process.has_ended() {
            signal(Signal::TERM, self.process.id());
            let _ = self.process.wait();
        }
    }
}

/// Sends a GET request, outside a runtime. The error says why there is no answer.
#[tokio::main(flavor = "current_thread")]
pub async fn http_get(address: SocketAddr, path: &str) -> Result<Fetched, String> {
    fetch(address, path, LIMIT).await.map_err(|error| error.to_string())
}
