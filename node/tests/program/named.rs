//! The life of a cluster whose nodes have names, one secret and contacts, and no files of their own.

mod recipes;

use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};
use std::sync::{Arc, Mutex};

use quoit_client::{Client, ClientBuilder, Level, NameResolver};
use quoit_node::up::HTTP_PORT_OFFSET;
use quoit_sandbox::{LIMIT, Ports, Process, describe, http_get, succeeds, until, wanted};
use serde_json::Value;
use tokio::runtime::Runtime;

use crate::PROGRAM;

/// The nodes. `q-2` has the certificate of an outside issuer, without an id. The others issue their own.
const NAMES: [&str; 4] = ["q-0", "q-1", "q-2", "q-3"];

struct Hosts {
    runtime: Runtime,
    ports: Arc<Mutex<Ports>>,
    running: BTreeMap<usize, Process>,
    directory: tempfile::TempDir,
    /// Variables for all later commands and nodes.
    variables: BTreeMap<&'static str, String>,
    has_issuer: bool,
}

impl Hosts {
    fn new() -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let runtime = Runtime::new().expect("a runtime");
        let ports = Arc::new(Mutex::new(Ports::claim()));
        let hosts = Self {
            runtime,
            ports,
            running: BTreeMap::new(),
            directory,
            variables: BTreeMap::new(),
            has_issuer: true,
        };
        hosts.run("ca secret secret");
        hosts.run("ca secret backup-key");
        hosts.run("ca issue --node-name q-2 --out issued");
        hosts.run("ca issue --for-client shop --role read-write --out shop");
        hosts
    }

    /// Gives all nodes other addresses, from their next starts on.
    fn renumber(&self) {
        *self.ports.lock().expect("no panic") = Ports::claim();
    }

    fn port(&self, at: usize) -> u16 {
        self.ports.lock().expect("no panic").base() + at as u16
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn command(&self, line: &str) -> Command {
        let contacts = [0, 1, 2].map(|at| format!("localhost:{}", self.port(at))).join(",");
        let mut command = Command::new(PROGRAM);
        command.current_dir(self.directory.path()).args(line.split(' '));
        command.env("QUOIT_SECRET_FILE", "secret").env("QUOIT_CONTACT", &contacts);
        command.env("QUOIT_CLUSTER_CONTACTS", contacts).stdin(Stdio::null());
        command.envs(&self.variables);
        command
    }

    fn node(&self, at: usize, line: &str) -> Command {
        let mut command = self.command(line);
        command.env("QUOIT_NODE_NAME", NAMES[at]).env("QUOIT_NODE_DATA_DIRECTORY", NAMES[at]);
        command.env("QUOIT_NODE_ADVERTISE", format!("localhost:{}", self.port(at)));
        command.env("QUOIT_HTTP_DATA", "true").env("QUOIT_STORAGE_SEGMENT_MIB", "4");
        command.envs((at == 0).then_some(("QUOIT_BACKUP_KEY_FILE", "backup-key")));
        match at {
            2 if self.has_issuer => command
                .env("QUOIT_TLS_AUTHORITY", "issued/authority.pem")
                .env("QUOIT_TLS_CERTIFICATE", "issued/node.pem")
                .env("QUOIT_TLS_KEY", "issued/node.key"),
            _ => command.env("QUOIT_TLS_SECRET_FILE", "secret"),
        };
        command.envs(&self.variables);
        command
    }

    fn start(&mut self, nodes: &[usize]) {
        for &at in nodes {
            let mut command = self.node(at, "serve --stop-on-stdin-close");
            command.stdout(Stdio::null()).stderr(Stdio::null());
            self.running.insert(at, Process::spawn(&mut command));
        }
    }

    fn kill(&mut self, nodes: &[usize]) {
        self.running.retain(|at, _| !nodes.contains(at));
    }

    fn wipe(&mut self, nodes: &[usize]) {
        self.kill(nodes);
        nodes.iter().for_each(|at| fs::remove_dir_all(self.path(NAMES[*at])).expect("ours"));
    }

    fn output(&self, line: &str) -> Output {
        self.command(line).output().expect("the program runs")
    }

    #[track_caller]
    fn run(&self, line: &str) -> String {
        succeeds(&mut self.command(line))
    }

    /// Runs a command that waits for nodes, and returns its JSON.
    #[track_caller]
    fn json(&self, line: &str) -> Value {
        let text = self.run(&format!("{line} --json --timeout-ms {}", LIMIT.as_millis()));
        serde_json::from_str(&text).expect("JSON")
    }

    /// Waits until the answer of a node to an HTTP request contains a text.
    #[track_caller]
    fn wait_for(&self, at: usize, path: &str, text: &str) {
        let address = ([127, 0, 0, 1], self.port(at) + HTTP_PORT_OFFSET).into();
        until(&format!("{path} of {} has {text:?}", NAMES[at]), || {
            wanted(http_get(address, path)?, |answer| answer.body.contains(text))
        });
    }

    /// A client that knows only the name `quoit`, which stands for the present addresses of all nodes.
    fn client(&self) -> Client {
        let ports = Arc::clone(&self.ports);
        let resolver = NameResolver::new(move |_| {
            let base = ports.lock().expect("no panic").base();
            Ok((base..)
                .take(NAMES.len())
                .map(|port| SocketAddr::from(([127, 0, 0, 1], port)))
                .collect())
        });
        let builder =
            ClientBuilder::from_directory(self.path("shop")).expect("a client's directory");
        let builder = builder.resolver(resolver).contacts(["quoit:1".parse().expect("an address")]);
        self.runtime.block_on(builder.connect()).expect("the cluster serves")
    }

    /// Waits until all three replicas answer a client with the value of the key `k`.
    #[track_caller]
    fn read_all(&self, client: &Client) {
        let table = self
            .runtime
            .block_on(client.table("t"))
            .expect("it is known")
            .with_read_level(Level::All);
        let reading = until("all replicas answer", || self.runtime.block_on(table.get("k")));
        assert!(reading.single().is_some());
    }
}

#[track_caller]
fn assert_fails(output: &Output, code: i32, because: &str) {
    let text = describe(output);
    assert!(output.status.code() == Some(code) && text.contains(because), "{text}");
}

#[test]
fn nodes_with_one_secret_become_a_cluster_move_are_wiped_join_and_leave() {
    let mut hosts = Hosts::new();
    create(&mut hosts);
    let client = hosts.client();

    hosts.kill(&[0, 1, 2]);
    hosts.renumber();
    hosts.start(&[0, 1, 2]);
    hosts.read_all(&client);
    hosts.wait_for(2, "/v1/tables/t/keys/k", "value");

    // A missing file of the backups does not keep q-0 from reloading its credentials.
    fs::remove_file(hosts.path("backup-key")).expect("ours");
    // Nodes look at their files only every 10 s, so the other steps are taken meanwhile.
    let secrets =
        ["secret", "other"].map(|name| fs::read_to_string(hosts.path(name)).expect("ours"));
    fs::write(hosts.path("both"), secrets.concat()).expect("ours");
    fs::rename(hosts.path("both"), hosts.path("secret")).expect("ours");

    hosts.wipe(&[1]);
    until("the status says how to start q-1", || {
        wanted(hosts.run("status"), |it| {
            it.contains("`systemctl start quoit` on the host, or the container, of q-1")
        })
    });
    hosts.start(&[1]);
    hosts.wait_for(1, "/readyz", "ready");
    hosts.read_all(&client);
    join_and_leave(&mut hosts);

    // q-0 has not been restarted, and accepts a certificate of the second secret.
    fs::write(hosts.path("swapped"), [&*secrets[1], &secrets[0]].concat()).expect("ours");
    let id = hosts.json("status")["cluster"].as_str().expect("an id").to_owned();
    let port = hosts.port(0);
    let line =
        format!("get t k --secret-file swapped --cluster-id {id} --contact localhost:{port}");
    until("q-0 accepts the second secret", || {
        wanted(hosts.output(&line), |it| it.status.success())
    });

    // The tokens of the cluster follow from its secret too.
    hosts.run("token create shop");
    let mixed_up = {
        hosts.kill(&[1]);
        hosts.node(3, "serve").env("QUOIT_NODE_DATA_DIRECTORY", NAMES[1]).output().expect("it runs")
    };
    assert_fails(&mixed_up, 2, "belongs to q-1 (n2), and this node is called q-3");
    let foreign = hosts.node(1, "serve").env("QUOIT_TLS_SECRET_FILE", "other").output();
    assert_fails(
        &foreign.expect("it runs"),
        3,
        "correct node.data_directory, cluster.id or tls.secret_file",
    );
}

/// Three empty nodes wait for `quoit init`, and two commands at once create one cluster.
#[test]
fn a_node_that_cannot_reach_its_own_outer_address_serves_http() {
    let mut hosts = Hosts::new();
    let [inner, outer] = [0, 3].map(|at| format!("127.0.0.1:{}", hosts.port(at)));
    hosts
        .variables
        .extend(["QUOIT_CONTACT", "QUOIT_CLUSTER_CONTACTS"].map(|it| (it, inner.clone())));
    hosts.start(&[0]);
    hosts.json("init --nodes 1 --vnodes 16");
    hosts.run("tables create t");
    hosts.run("put t k value");
    hosts.kill(&[0]);
    hosts.variables.insert("QUOIT_NODE_LISTEN", inner);
    hosts.variables.insert("QUOIT_NODE_ADVERTISE", outer.clone());
    hosts.variables.insert("QUOIT_CLUSTER_CONTACTS", outer);
    hosts.start(&[0]);
    hosts.wait_for(0, "/v1/tables/t/keys/k", "value");
}

fn create(hosts: &mut Hosts) {
    hosts.start(&[0, 1, 2]);
    hosts.run("ca secret other");
    (0..3).for_each(|at| hosts.wait_for(at, "/readyz", "waits for `quoit init`"));
    hosts.wait_for(0, "/v1/tables", "access rules");
    assert_fails(&hosts.output("init --nodes 3 --secret-file other"), 2, "or the secret");
    assert_fails(&hosts.output("init --nodes 3 --client shop"), 5, "admin is needed");
    assert_fails(&hosts.output("init --nodes 4 --timeout-ms 1"), 3, "the contacts lead to 3");
    let foreign = hosts.output("resize --members q-0 --secret-file other");
    assert_fails(&foreign, 3, "or the secret");
    assert!(!describe(&foreign).contains("client.toml"), "{}", describe(&foreign));
    assert_eq!(
        hosts.json("resize --leave-only --members q-0 q-1")["members"],
        serde_json::json!([])
    );
    fs::write(hosts.path("made-before"), "").expect("ours");
    assert_eq!(hosts.json("init --nodes 3 --once made-before")["created"], false);
    std::thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| hosts.json("init --nodes 3 --vnodes 16"));
        }
    });
    assert_eq!(hosts.json("init --nodes 5 --once made")["created"], false);
    assert!(hosts.path("made").exists());
    (0..3).for_each(|at| hosts.wait_for(at, "/readyz", "ready"));
    hosts.run("tables create t");
    hosts.run("put t k value --level all");
    let status = hosts.json("status --client shop");
    let third = &status["nodes"][2];
    assert_eq!((&third["node"], &third["name"]), (&"n3".into(), &"q-2".into()));
    assert_eq!(third["host"], format!("localhost:{}", hosts.port(2)));
}

/// A fourth node joins and leaves. It stays idle, and asks for a new id at its next start.
fn join_and_leave(hosts: &mut Hosts) {
    hosts.start(&[3]);
    assert_eq!(hosts.json("resize --members q-0 q-1 q-2 q-3")["members"][3]["node"], "n4");
    hosts.json("resize --members q-0,q-1,q-2");
    hosts.wait_for(3, "/readyz", "has left the cluster");
    hosts.wait_for(3, "/healthz", "alive");
    hosts.kill(&[3]);
    hosts.start(&[3]);
    hosts.wait_for(3, "/readyz", "waits to join");
    assert!(hosts.run("plan").contains("n5 joins"));
    assert!(!hosts.path("q-3/tables").exists());
    hosts.kill(&[3]);
}
