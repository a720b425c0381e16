//! Roles of clients, revocation, and the replacement of certificates, tokens and authorities while a cluster serves.

mod recorded;
mod signed;

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use quoit_client::{ClientBuilder, ReadError, WriteError, blocking, with_sources};
use quoit_sandbox::{LIMIT, Process, Signal, Up, fails, succeeds, until, wanted};

use crate::cluster;

/// A cluster of three nodes whose commands name their client. Nodes have the numbers of their ids here.
struct Cluster(Up);

impl Deref for Cluster {
    type Target = Up;

    fn deref(&self) -> &Up {
        &self.0
    }
}

impl Cluster {
    fn node(&self, number: usize) -> PathBuf {
        self.path(&format!("data/n{number}"))
    }

    /// Reloads all nodes, one after the other.
    fn reload(&self) {
        (1..=3).for_each(|number| self.reload_node(number));
    }

    fn reload_node(&self, number: usize) {
        let log = || fs::read_to_string(self.node(number).join("log.txt")).expect("the node's log");
        let count = |log: &str| log.matches("INFO quoit_node::reload: reloaded").count();
        let before = count(&log());
        self.signal(&format!("n{number}"), Signal::HUP);
        until("the node has reloaded", || wanted(log(), |log| count(log) > before));
    }

    /// A command with the credentials in the directory `client`.
    fn command_of(&self, client: &str, words: &str) -> Command {
        let mut command = self.quoit();
        command.arg("--client").arg(self.path(client)).args(words.split_whitespace());
        command
    }

    #[track_caller]
    fn does(&self, client: &str, words: &str) -> String {
        succeeds(&mut self.command_of(client, words))
    }

    /// Checks the exit code of a command, and its standard error.
    #[track_caller]
    fn fails(&self, client: &str, words: &str, code: i32, because: &str) {
        fails(self.command_of(client, words).stdout(Stdio::null()), code, because);
    }

    /// Issues a certificate for a client, and writes the client's directory.
    fn issue(&self, authority: &str, words: &str, out: &str) {
        let points: String = (0..3)
            .map(|at| format!(" --contact-point 127.0.0.1:{}", self.base_port() + at))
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
        let length = body.len();
        let request = format!(
            "{method} {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\
             Authorization: Bearer {token}\r\nContent-Length: {length}\r\n\r\n{body}"
        );
        // A node closes its port for a moment when it has got its id.
        until("the node answers", || -> std::io::Result<_> {
            let mut stream = TcpStream::connect(("127.0.0.1", self.base_port() + 99 + node))?;
            stream.write_all(request.as_bytes())?;
            let mut answer = String::new();
            stream.read_to_string(&mut answer)?;
            let status = answer.split(' ').nth(1).ok_or(std::io::ErrorKind::UnexpectedEof)?;
            Ok((status.parse().expect("a number"), answer.clone()))
        })
    }

    fn audit(&self, node: usize) -> Vec<serde_json::Value> {
        let text = fs::read_to_string(self.node(node).join("data/audit.jsonl")).expect("the log");
        text.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect()
    }
}

#[test]
fn roles_are_kept_changed_and_revoked_while_the_cluster_serves() {
    let cluster = Cluster(cluster().with_authority().start());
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
    for command in ["scrub run", "snapshot list", "snapshot create s", "snapshot delete s"] {
        cluster.fails("shop", command, 5, "shop may not");
    }
    cluster.fails("shop", "repair run", 5, "shop may not tell nodes what to do");
    cluster.does("reader", "status");
    cluster.does("reader", "hints");
    cluster.does("reader", "scrub status");
    cluster.does("reader", "export --table carts");
    cluster.fails("reader", "repair accept-loss --node n1 --all --yes", 5, "tell nodes what to do");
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
    cluster.configure("[http]", "token_file = '../../tokens'");
    cluster.configure(
        "[access]",
        "default_role = \"none\"\n\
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
    cluster.configure("[tls]", "revoked = '../revoked.pem'");
    cluster.reload();
    until("the connection ends", || {
        wanted(carts.get("two"), |it| {
            matches!(it, Err(ReadError::Unreachable { .. } | ReadError::Timeout { .. }))
        })
        .map(drop)
    });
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
    let only_second = format!("contact_points = [\"127.0.0.1:{}\"]", cluster.base_port() + 1);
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
        until("the load goes on", || self.rounds.load(Ordering::Relaxed) >= goal);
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
    let cluster = Cluster(cluster().start());
    cluster.configure_node("n1", "[http]", "require_token = true");
    cluster.reload_node(1);
    assert_eq!([1, 2].map(|node| cluster.http_of(node, "GET", "/v1/tables", "", "").0), [401, 200]);
}

#[test]
fn a_refused_reload_shows_in_the_status_until_one_succeeds() {
    let cluster = Cluster(cluster().start());
    let path = cluster.node(2).join("quoit.toml");
    let good = fs::read_to_string(&path).expect("up made it");
    fs::write(&path, good.replace("[tls]\n", "[tls]\nrevokd = 1\n")).expect("ours");
    cluster.signal("n2", Signal::HUP);
    let status = || cluster.does("data/client", "status");
    until("the status shows the reload", || {
        wanted(status(), |it| it.contains("n2: the last reload was refused"))
    });
    let text = status();
    assert!(text.contains("unknown setting tls.revokd") && !text.contains("degraded"), "{text}");
    fs::write(&path, good).expect("ours");
    cluster.reload_node(2);
    let status = || cluster.does("data/client", "status");
    until("the status shows the reload", || wanted(status(), |it| it.starts_with("no problems")));
}

#[test]
fn status_names_a_revoked_certificate_if_only_some_nodes_refuse_it() {
    let cluster = Cluster(cluster().start());
    cluster.issue("data", "audit --role read-only", "reader");
    let (data, certificate) = (cluster.path("data"), cluster.path("reader/client.pem"));
    let words = format!("ca revoke --file-only --dir {} {}", data.display(), certificate.display());
    cluster.does("data/client", &words);
    // The other two nodes have no list of revoked certificates yet.
    cluster.configure_node("n1", "[tls]", "revoked = '../revoked.pem'");
    cluster.reload_node(1);
    let text = cluster.does("reader", "status");
    assert!(text.contains("n1 refuses the certificate of this client"), "{text}");
    assert!(text.contains("certificate: Revoked") && text.contains("ca issue"), "{text}");
    assert!(!text.contains("UDP") && !text.contains("n1 is down"), "{text}");
    let status = cluster.command(&["status"]).output().expect("the program runs");
    let text = String::from_utf8_lossy(&status.stdout);
    assert!(text.contains("differ in their revoked certificates (n1 | n2 and n3)"), "{text}");
}

#[test]
fn a_node_joins_only_with_the_roles_and_revocations_of_the_members() {
    let cluster = Cluster(cluster().start());
    cluster.issue("data", "shop --role read-write", "shop");
    let (data, certificate) = (cluster.path("data"), cluster.path("shop/client.pem"));
    let words = format!("ca revoke --file-only --dir {} {}", data.display(), certificate.display());
    cluster.does("data/client", &words);
    let role = "name = 'reports'\nrole = 'read-only'";
    cluster.configure("[tls]", "revoked = '../revoked.pem'").configure("[[access.clients]]", role);
    cluster.reload();

    let place = cluster.node(4);
    cluster.add_node(4);
    let is_staged = || cluster.does("data/client", "plan").contains("n4 joins");
    // Returns what the node has written if it ends by itself, and `None` if it stages its join.
    let try_to_join = || {
        let mut node = cluster.serve("n4");
        until("n4 ends or stages its join", || node.has_ended() || is_staged());
        node.has_ended().then(|| fs::read_to_string(place.join("log.txt")).expect("its log"))
    };
    let text = try_to_join().expect("it lacks both");
    assert!(text.contains("other roles ([access]) and revoked certificates"), "{text}");
    cluster.configure_node("n4", "[[access.clients]]", role);
    let text = try_to_join().expect("it lacks the list");
    assert!(text.contains("other revoked certificates ([tls] revoked) than n3"), "{text}");
    cluster.configure_node("n4", "[tls]", "revoked = '../revoked.pem'");
    assert_eq!(try_to_join(), None);
    assert!(is_staged());

    // One member gets a further rule between the staging and the plan.
    let further = role.replace("reports", "audit");
    cluster.edit_config("n2", |text| format!("{text}[[access.clients]]\n{further}\n"));
    cluster.does("data/client", &format!("reload --config {}", cluster.config("n2").display()));
    cluster.does("data/client", "apply --yes");
    until("the plan has begun", || !is_staged());
    let text = try_to_join().expect("it lacks the new rule");
    assert!(text.contains("other roles ([access]) than n2"), "{text}");
}

#[test]
fn an_authority_is_replaced_without_failed_requests() {
    let cluster = Cluster(cluster().with_authority().start());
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
