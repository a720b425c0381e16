//! Roles of clients, revocation, and the replacement of certificates, tokens and authorities while a cluster serves.

mod recorded;
mod signed;

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use quoit_client::{ClientBuilder, ReadError, WriteError, blocking, with_sources};

use crate::ports::free_base_port;

const PROGRAM: &str = env!("CARGO_BIN_EXE_quoit");
/// How long a test waits for something before it fails.
const LIMIT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A cluster of three nodes. It is stopped when this is dropped.
struct Cluster {
    scratch: tempfile::TempDir,
    process: Child,
    nodes: Vec<String>,
    base_port: u16,
    /// Number of reloads of each node.
    reloads: [usize; 3],
}

impl Cluster {
    fn start() -> Self {
        Self::start_with(&[])
    }

    /// `arguments` are further ones for `quoit up`.
    fn start_with(arguments: &[&str]) -> Self {
        let scratch = tempfile::tempdir().expect("a temporary directory");
        let base_port = free_base_port();
        let mut process = Command::new(PROGRAM)
            .args(["up", "--vnodes", "16", "--base-port", &base_port.to_string(), "--dir"])
            .arg(scratch.path().join("data"))
            .args(arguments)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .expect("the program starts");
        let output = BufReader::new(process.stdout.take().expect("piped"));
        let mut lines = output.lines().map_while(Result::ok);
        let line = lines.find(|line| line.contains(" is process ")).expect("it serves");
        let nodes = line
            .split(", ")
            .map(|part| part.split_once(" is process ").expect("as printed").1.trim().to_owned());
        let nodes: Vec<_> = nodes.collect();
        assert!(lines.any(|line| line.contains("Ctrl-C stops")), "it goes on");
        Self { scratch, process, nodes, base_port, reloads: [0; 3] }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.scratch.path().join(name)
    }

    fn node(&self, number: usize) -> PathBuf {
        self.path(&format!("data/n{number}"))
    }

    /// Adds lines to every node's configuration.
    fn configure(&self, lines: &str) {
        for number in 1..=3 {
            let path = self.node(number).join("quoit.toml");
            let text = fs::read_to_string(&path).expect("up made it");
            fs::write(&path, format!("{text}\n{lines}")).expect("ours");
        }
    }

    /// Reloads all nodes, one after the other.
    fn reload(&mut self) {
        (1..=3).for_each(|number| self.reload_node(number));
    }

    fn reload_node(&mut self, number: usize) {
        self.reloads[number - 1] += 1;
        let status = Command::new("kill").args(["-HUP", &self.nodes[number - 1]]).status();
        assert!(status.expect("kill is there").success());
        let log = self.node(number).join("log.txt");
        let text = || fs::read_to_string(&log).expect("the node's log");
        let count = || text().matches("INFO quoit_node::reload: reloaded").count();
        until(|| count() == self.reloads[number - 1], &text);
    }

    /// Runs a command with the credentials in the directory `client`.
    fn quoit(&self, client: &str, words: &str) -> Output {
        Command::new(PROGRAM)
            .arg("--client")
            .arg(self.path(client))
            .args(words.split_whitespace())
            .stdin(Stdio::null())
            .output()
            .expect("the program runs")
    }

    #[track_caller]
    fn does(&self, client: &str, words: &str) -> String {
        let output = self.quoit(client, words);
        assert!(output.status.success(), "{words}: {output:?}");
        String::from_utf8(output.stdout).expect("text")
    }

    #[track_caller]
    fn fails(&self, client: &str, words: &str, code: i32, because: &str) {
        let output = self.quoit(client, words);
        let text = String::from_utf8_lossy(&output.stderr).into_owned();
        assert_eq!(output.status.code(), Some(code), "{words}: {text}");
        assert!(text.contains(because), "{words} should say {because:?}: {text}");
    }

    /// Issues a certificate for a client, and writes the client's directory.
    fn issue(&self, authority: &str, words: &str, out: &str) {
        let points: String = (0..3)
            .map(|at| format!(" --contact-point 127.0.0.1:{}", self.base_port + at))
            .collect();
        let (authority, out) = (self.path(authority), self.path(out));
        let (authority, out) = (authority.display(), out.display());
        let words = format!("ca issue --dir {authority} --out {out} --for-client {words}{points}");
        self.does("data/client", &words);
    }

    /// Sends a request to the first node by HTTP. Returns the status and the whole answer.
    fn http(&self, method: &str, path: &str, token: &str, body: &str) -> (u16, String) {
        self.http_of(1, method, path, token, body)
    }

    fn http_of(
        &self,
        node: u16,
        method: &str,
        path: &str,
        token: &str,
        body: &str,
    ) -> (u16, String) {
        let mut stream =
            TcpStream::connect(("127.0.0.1", self.base_port + 99 + node)).expect("it listens");
        let length = body.len();
        let request = format!(
            "{method} {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\
             Authorization: Bearer {token}\r\nContent-Length: {length}\r\n\r\n{body}"
        );
        stream.write_all(request.as_bytes()).expect("it reads");
        let mut answer = String::new();
        stream.read_to_string(&mut answer).expect("it answers");
        let status = answer.split(' ').nth(1).expect("a status").parse().expect("a number");
        (status, answer)
    }

    fn audit(&self, node: usize) -> Vec<serde_json::Value> {
        let text = fs::read_to_string(self.node(node).join("data/audit.jsonl")).expect("the log");
        text.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        let _ = Command::new("kill").args(["-INT", &self.process.id().to_string()]).status();
        let _ = self.process.wait();
    }
}

#[track_caller]
fn until(holds: impl Fn() -> bool, tell: &dyn Fn() -> String) {
    let began = Instant::now();
    while !holds() {
        assert!(began.elapsed() < LIMIT, "never: {}", tell());
        std::thread::sleep(POLL_INTERVAL);
    }
}

#[test]
fn roles_are_kept_changed_and_revoked_while_the_cluster_serves() {
    let mut cluster = Cluster::start();
    for words in ["tables create carts", "tables create salaries", "put carts one apple"] {
        cluster.does("data/client", words);
    }
    cluster.issue("data", "shop --role read-only --table carts", "shop");
    cluster.issue("data", "audit --role read-only", "reader");
    cluster.issue("data", "billing", "billing");
    let shown =
        cluster.does("shop", &format!("ca show {}/client.pem", cluster.path("shop").display()));
    assert!(shown.contains("read-only in carts"), "{shown}");

    // Roles in certificates.
    assert_eq!(cluster.does("shop", "get carts one"), "apple");
    cluster.does("shop", "scan carts one");
    cluster.fails("shop", "put carts one pear", 5, "shop may not write to table carts");
    cluster.fails("shop", "delete carts one", 5, "read-write is needed");
    cluster.fails("shop", "get salaries one", 5, "shop may not read table salaries");
    cluster.fails("shop", "tables create more", 5, "make or drop table more");
    cluster.fails("shop", "tables drop carts --yes", 5, "make or drop table carts");
    cluster.fails("shop", "status", 5, "shop may not see how nodes are");
    cluster.fails("shop", "repair run", 5, "shop may not tell nodes what to do");
    cluster.does("reader", "status");
    cluster.does("reader", "hints");
    cluster.does("reader", "scrub status");
    cluster.does("reader", "export --table carts");
    cluster.fails("reader", "repair accept-loss --node n1 --all", 5, "tell nodes what to do");
    // Only this host reaches the cluster. Therefore the default role is admin.
    cluster.does("billing", "put salaries one 1000");
    assert_eq!(cluster.http("GET", "/v1/tables/salaries/keys/one", "", "").0, 200);

    // Roles in the configuration replace those in certificates, also on open connections.
    let shop = ClientBuilder::from_directory(cluster.path("shop")).expect("it is ours");
    let shop = blocking::connect(shop).expect("it may connect");
    let carts = shop.table("carts").expect("it may read");
    let put = || carts.put("two", "fig", &Default::default());
    assert!(matches!(put(), Err(WriteError::Forbidden { .. })), "{:?}", put());
    fs::write(
        cluster.path("tokens"),
        "a-token-for-the-shop shop\na-token-for-reports reports role=read-only table=carts\n",
    )
    .expect("ours");
    let tokens = cluster.path("tokens");
    for number in 1..=3 {
        let path = cluster.node(number).join("quoit.toml");
        let text = fs::read_to_string(&path).expect("up made it");
        let line = format!("data = true\ntoken_file = {tokens:?}\n");
        fs::write(&path, text.replace("data = true\n", &line)).expect("ours");
    }
    cluster.configure(
        "[access]\ndefault_role = \"none\"\n\
         [[access.clients]]\nname = \"shop\"\nrole = \"read-write\"\ntables = [\"carts\"]\n",
    );
    cluster.reload();
    put().expect("it may now");
    cluster.fails("billing", "get salaries one", 5, "billing may not use this cluster");
    // HTTP requests need tokens now.
    let key = "/v1/tables/carts/keys/three";
    assert_eq!(cluster.http("GET", key, "", "").0, 401);
    assert_eq!(cluster.http("PUT", key, "a-token-for-the-shop", "kiwi").0, 201);
    assert_eq!(cluster.http("GET", key, "a-token-for-reports", "").0, 200);
    let (status, answer) = cluster.http("PUT", key, "a-token-for-reports", "plum");
    assert!(status == 403 && answer.contains("urn:quoit:problem:forbidden"), "{answer}");
    assert_eq!(
        cluster.http("GET", "/v1/tables/salaries/keys/one", "a-token-for-reports", "").0,
        403
    );

    // After a revocation, open connections end and new ones are refused.
    let certificate = cluster.path("shop/client.pem");
    let words = format!(
        "ca revoke --file-only --dir {} {}",
        cluster.path("data").display(),
        certificate.display()
    );
    cluster.does("data/client", &words);
    let list = cluster.path("data/revoked.pem");
    for number in 1..=3 {
        let path = cluster.node(number).join("quoit.toml");
        let text = fs::read_to_string(&path).expect("up made it");
        fs::write(&path, text.replace("[tls]\n", &format!("[tls]\nrevoked = {list:?}\n")))
            .expect("ours");
    }
    cluster.reload();
    let last = std::cell::RefCell::new(None);
    until(
        || {
            let answer = carts.get("two");
            let is_over =
                matches!(answer, Err(ReadError::Unreachable { .. } | ReadError::Timeout { .. }));
            last.replace(Some(answer));
            is_over
        },
        &|| format!("{:?}", last.borrow()),
    );
    cluster.fails("shop", "get carts one", 3, "certificate: Revoked");
    cluster.does("data/client", "get carts one");

    // The audit log has all of this, and no secrets.
    let lines: Vec<_> = (1..=3).flat_map(|node| cluster.audit(node)).collect();
    let has = |who: &str, action: &str, outcome: &str| {
        lines.iter().any(|line| {
            line["who"] == who && line["action"] == action && line["outcome"] == outcome
        })
    };
    for (who, action, outcome) in [
        ("admin", "create_table", "done"),
        ("shop", "create_table", "forbidden"),
        ("shop", "drop_table", "forbidden"),
        ("shop", "put", "forbidden"),
        ("audit", "accept_loss", "forbidden"),
        ("reports", "put", "forbidden"),
        ("billing", "connect", "forbidden"),
        ("the operator of this host", "reload", "done"),
    ] {
        assert!(has(who, action, outcome), "{who} {action} {outcome}: {lines:#?}");
    }
    let text = lines.iter().map(|line| line.to_string()).collect::<String>();
    for secret in ["a-token-for", "apple", "kiwi", "plum", "1000"] {
        assert!(!text.contains(secret), "{secret}");
    }

    // A client with the list of revoked certificates refuses a node whose certificate is revoked.
    cluster.issue("data", "careful --role read-only", "careful");
    let path = cluster.path("careful/client.toml");
    let text = fs::read_to_string(&path).expect("issued");
    let only_second = format!("contact_points = [\"127.0.0.1:{}\"]", cluster.base_port + 1);
    let lines = text.lines().map(|line| match line.starts_with("contact_points") {
        true => only_second.as_str(),
        false => line,
    });
    let lines: Vec<_> = lines.collect();
    fs::write(&path, format!("{}\nrevoked = {list:?}\n", lines.join("\n"))).expect("ours");
    cluster.does("careful", "get carts one");
    let certificate = cluster.node(2).join("node.pem");
    let words = format!(
        "ca revoke --file-only --dir {} {}",
        cluster.path("data").display(),
        certificate.display()
    );
    cluster.does("data/client", &words);
    cluster.fails("careful", "get carts one", 3, "Revoked");
    cluster.does("data/client", "get carts one");

    // So do the HTTP servers of the other nodes, which are clients of the cluster too.
    cluster.reload_node(1);
    cluster.reload_node(3);
    // Count only puts. An earlier get may still wait on the second node for the others, which refuse its certificate.
    let served = || {
        let (_, metrics) = cluster.http_of(2, "GET", "/metrics", "", "");
        let is_put = |line: &&str| line.starts_with("quoit_requests_total{operation=\"put\"");
        metrics.lines().filter(is_put).map(str::to_owned).collect::<Vec<_>>()
    };
    let before = served();
    for number in 0..40 {
        let key = format!("/v1/tables/carts/keys/after{number}");
        let (status, answer) = cluster.http("PUT", &key, "a-token-for-the-shop", "lime");
        assert_eq!(status, 201, "{answer}");
        assert_eq!(cluster.http("GET", &key, "a-token-for-the-shop", "").0, 200);
    }
    assert_eq!(served(), before, "the node whose certificate is revoked has served none of them");
}

/// Puts and gets by a series of new clients, on another thread, until [`Load::end`].
struct Load {
    stop: Arc<AtomicBool>,
    rounds: Arc<AtomicU64>,
    thread: Option<std::thread::JoinHandle<Vec<String>>>,
}

impl Load {
    fn start(directory: PathBuf) -> Self {
        let (stop, rounds) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
        let (stopping, counted) = (Arc::clone(&stop), Arc::clone(&rounds));
        let run = move || {
            let mut failures = Vec::new();
            while !stopping.load(Ordering::Relaxed) {
                if let Err(failure) = round(&directory) {
                    failures.push(failure);
                }
                counted.fetch_add(1, Ordering::Relaxed);
            }
            failures
        };
        Self { stop, rounds, thread: Some(std::thread::spawn(run)) }
    }

    /// Waits until a new client has made all its requests in the current state of the cluster.
    fn go_on(&self) {
        let goal = self.rounds.load(Ordering::Relaxed) + 2;
        until(|| self.rounds.load(Ordering::Relaxed) >= goal, &|| "the load stands still".into());
    }

    fn end(mut self) -> (u64, Vec<String>) {
        self.stop.store(true, Ordering::Relaxed);
        let failures = self.thread.take().expect("it runs").join().expect("it ends well");
        (self.rounds.load(Ordering::Relaxed), failures)
    }
}

/// The requests of one client.
fn round(directory: &Path) -> Result<(), String> {
    let text = |error: &dyn std::error::Error| with_sources(error);
    let builder = ClientBuilder::from_directory(directory).map_err(|error| text(&error))?;
    let client = blocking::connect(builder).map_err(|error| text(&error))?;
    let table = client.table("carts").map_err(|error| text(&error))?;
    for number in 0..30 {
        let key = format!("key{number}");
        table.put(key.clone(), "value", &Default::default()).map_err(|error| text(&error))?;
        table.get(key).map_err(|error| text(&error))?;
    }
    Ok(())
}

#[test]
fn a_node_can_require_a_token_before_the_cluster_has_one() {
    let mut cluster = Cluster::start();
    let path = cluster.node(1).join("quoit.toml");
    let text = fs::read_to_string(&path).expect("up made it");
    fs::write(&path, text.replace("data = true\n", "data = true\nrequire_token = true\n"))
        .expect("ours");
    cluster.reload_node(1);
    assert_eq!([1, 2].map(|node| cluster.http_of(node, "GET", "/v1/tables", "", "").0), [401, 200]);
}

#[test]
fn a_refused_reload_shows_in_the_status_until_one_succeeds() {
    let mut cluster = Cluster::start();
    let path = cluster.node(2).join("quoit.toml");
    let good = fs::read_to_string(&path).expect("up made it");
    fs::write(&path, good.replace("[tls]\n", "[tls]\nrevokd = 1\n")).expect("ours");
    let told = Command::new("kill").args(["-HUP", &cluster.nodes[1]]).status();
    assert!(told.expect("kill is there").success());
    let status = || cluster.does("data/client", "status");
    until(|| status().contains("n2: the last reload was refused"), &status);
    let text = status();
    assert!(text.contains("unknown setting tls.revokd") && !text.contains("degraded"), "{text}");
    fs::write(&path, good).expect("ours");
    cluster.reload_node(2);
    let status = || cluster.does("data/client", "status");
    until(|| status().starts_with("no problems"), &status);
}

#[test]
fn status_names_a_revoked_certificate_if_only_some_nodes_refuse_it() {
    let mut cluster = Cluster::start();
    cluster.issue("data", "audit --role read-only", "reader");
    let (data, certificate) = (cluster.path("data"), cluster.path("reader/client.pem"));
    let words = format!("ca revoke --file-only --dir {} {}", data.display(), certificate.display());
    cluster.does("data/client", &words);
    // The other two nodes have no list of revoked certificates yet.
    let config = cluster.node(1).join("quoit.toml");
    let text = fs::read_to_string(&config).expect("up made it");
    let revoked = format!("[tls]\nrevoked = {:?}\n", data.join("revoked.pem"));
    fs::write(&config, text.replace("[tls]\n", &revoked)).expect("ours");
    cluster.reload_node(1);
    let text = cluster.does("reader", "status");
    assert!(text.contains("n1 refuses the certificate of this client"), "{text}");
    assert!(text.contains("certificate: Revoked") && text.contains("ca issue"), "{text}");
    assert!(!text.contains("UDP") && !text.contains("n1 is down"), "{text}");
    let status = cluster.quoit("data/client", "status");
    let text = String::from_utf8_lossy(&status.stdout);
    assert!(text.contains("differ in their revoked certificates (n1 | n2 and n3)"), "{text}");
}

#[test]
fn a_node_joins_only_with_the_roles_and_revocations_of_the_members() {
    let mut cluster = Cluster::start();
    cluster.issue("data", "shop --role read-write", "shop");
    let (data, certificate) = (cluster.path("data"), cluster.path("shop/client.pem"));
    let words = format!("ca revoke --file-only --dir {} {}", data.display(), certificate.display());
    cluster.does("data/client", &words);
    let add_list = |config: PathBuf| {
        let text = fs::read_to_string(&config).expect("it was made");
        let revoked = format!("[tls]\nrevoked = {:?}\n", data.join("revoked.pem"));
        fs::write(&config, text.replace("[tls]\n", &revoked)).expect("ours");
    };
    let role = "[[access.clients]]\nname = \"reports\"\nrole = \"read-only\"\n";
    (1..=3).for_each(|number| add_list(cluster.node(number).join("quoit.toml")));
    cluster.configure(role);
    cluster.reload();

    let (place, port) = (cluster.path("n4"), cluster.base_port + 3);
    let (dir, out) = (data.display(), place.display());
    let words =
        format!("ca invite --address 127.0.0.1:{port} --zone local/r4 --dir {dir} --out {out}");
    cluster.does("data/client", &words);
    let config = place.join("quoit.toml");
    let serve = || {
        let mut command = Command::new(PROGRAM);
        command.args(["serve", "--config"]).arg(&config).stdin(Stdio::null());
        command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().expect("the program starts")
    };
    let is_staged = || cluster.does("data/client", "plan").contains("n4 joins");
    // Returns what the node has written if it ends by itself, and `None` if it stages its join.
    let try_to_join = || {
        let mut node = serve();
        let began = Instant::now();
        while node.try_wait().expect("a child").is_none() {
            if is_staged() || began.elapsed() > LIMIT {
                node.kill().expect("a child");
                node.wait().expect("a child");
                return None;
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        let output = node.wait_with_output().expect("a child");
        Some(String::from_utf8_lossy(&output.stderr).into_owned())
    };
    let text = try_to_join().expect("it lacks both");
    assert!(text.contains("other roles ([access]) and revoked certificates"), "{text}");
    fs::write(&config, fs::read_to_string(&config).expect("invite made it") + role).expect("ours");
    let text = try_to_join().expect("it lacks the list");
    assert!(text.contains("other revoked certificates ([tls] revoked) than n3"), "{text}");
    add_list(config.clone());
    assert_eq!(try_to_join(), None);
    assert!(is_staged());

    // One member gets a further rule between the staging and the plan.
    let path = cluster.node(2).join("quoit.toml");
    fs::write(
        &path,
        fs::read_to_string(&path).expect("up made it") + &role.replace("reports", "audit"),
    )
    .expect("ours");
    cluster.does("data/client", &format!("reload --config {}", path.display()));
    cluster.does("data/client", "apply --yes");
    until(|| !is_staged(), &|| "the plan has begun".into());
    let text = try_to_join().expect("it lacks the new rule");
    assert!(text.contains("other roles ([access]) than n2"), "{text}");
}

#[test]
fn an_authority_is_replaced_without_failed_requests() {
    let mut cluster = Cluster::start();
    cluster.does("data/client", "tables create carts");
    // Copy a client's directory, whose certificate will not be renewed.
    fs::create_dir(cluster.path("left")).expect("ours");
    for name in ["client.toml", "client.pem", "client.key", "authority.pem"] {
        fs::copy(cluster.path("data/client").join(name), cluster.path("left").join(name))
            .expect("up made it");
    }
    let load = Load::start(cluster.path("data/client"));
    load.go_on();

    // 1. Create another authority, and trust both.
    let record = fs::read_to_string(cluster.path("data/client/client.toml")).expect("up made it");
    let id = record.split('"').nth(1).expect("its id").to_owned();
    let (former, new) = (cluster.path("data"), cluster.path("new"));
    cluster.does("data/client", &format!("ca init --cluster {id} --dir {}", new.display()));
    let read = |directory: &Path| {
        fs::read_to_string(directory.join("authority.pem")).expect("an authority")
    };
    let mut places: Vec<PathBuf> = (1..=3).map(|number| cluster.node(number)).collect();
    places.push(cluster.path("data/client"));
    let trust = |text: &str| {
        for place in &places {
            let temporary = place.join("authority.new");
            fs::write(&temporary, text).expect("ours");
            fs::rename(&temporary, place.join("authority.pem")).expect("one file system");
        }
    };
    let both = read(&former) + &read(&new);
    trust(&both);
    fs::write(cluster.path("left/authority.pem"), &both).expect("ours");
    cluster.reload();
    load.go_on();

    // 2. Renew all certificates with the new authority.
    let files =
        ["data/n1/node.pem", "data/n2/node.pem", "data/n3/node.pem", "data/client/client.pem"];
    let files: String =
        files.iter().map(|file| format!(" {}", cluster.path(file).display())).collect();
    let (former, new) = (former.display(), new.display());
    let words = format!("ca renew --dir {new} --former {former}{files}");
    assert_eq!(cluster.does("data/client", &words).lines().count(), 4);
    cluster.reload();
    load.go_on();

    // 3. Trust only the new authority.
    trust(&read(&cluster.path("new")));
    cluster.reload();
    load.go_on();
    cluster.fails("left", "get carts key1", 3, "the node does not accept this client");
    let (rounds, failures) = load.end();
    assert!(failures.is_empty(), "{} of {rounds} rounds failed: {failures:#?}", failures.len());
    let status = cluster.does("data/client", "status");
    assert!(status.starts_with("no problems"), "{status}");
    let (_, metrics) = cluster.http("GET", "/metrics", "", "");
    let line = metrics.lines().find(|line| line.starts_with("quoit_certificate_expiry_seconds"));
    assert!(line.is_some_and(|line| line.contains("certificate=\"")), "{metrics}");
}
