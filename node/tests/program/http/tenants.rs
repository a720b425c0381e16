//! Several applications on one node: their shares, their quotas, and the end of their rights.

mod prefixes;
mod privacy;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::*;

pub(super) fn run(up: &Up, line: &str) -> String {
    up.run(&Vec::from_iter(line.split(' '))).trim().to_owned()
}

/// An application with a token.
pub(super) struct Tenant<'a> {
    up: &'a Up,
    pub(super) authorization: String,
}

impl<'a> Tenant<'a> {
    pub(super) fn new(up: &'a Up, words: &str) -> Self {
        Self { up, authorization: format!("Bearer {}", run(up, &format!("token create {words}"))) }
    }

    async fn ask(&self, method: &str, path: &str, body: &[u8]) -> Answer {
        self.up.ask(method, path, &[("authorization", &self.authorization)], body).await
    }

    /// Sends the head of a request. Returns the connection, and the status: 100 once the node waits for the body.
    pub(super) async fn open(&self, line: &str, length: usize) -> (TcpStream, String) {
        let mut stream = TcpStream::connect(self.up.http_address(0)).await.expect("it listens");
        let head = format!(
            "{line} HTTP/1.1\r\nhost: localhost\r\nauthorization: {}\r\nexpect: 100-continue\r\ncontent-length: {length}\r\n\r\n",
            self.authorization
        );
        let status = status_after(&mut stream, &head).await;
        (stream, status)
    }
}

/// Sends a text, and reads the head of the next answer.
pub(super) async fn status_after(stream: &mut TcpStream, text: &str) -> String {
    stream.write_all(text.as_bytes()).await.expect("the node reads");
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(stream.read_u8().await.expect("the node answers").into());
    }
    head[9..12].to_owned()
}

pub(super) fn wait_for_audit(up: &Up, parts: &[&str]) -> String {
    let path = up.config("n1").with_file_name("data").join("audit.jsonl");
    until("the audit log has the line", || {
        wanted(std::fs::read_to_string(&path).expect("ours"), |log| {
            log.lines().any(|line| parts.iter().all(|it| line.contains(it)))
        })
    })
}

#[tokio::test]
#[ignore = "slow: .ci/deep stories"]
async fn a_tenant_that_sends_less_as_the_status_advises_ends_the_problem() {
    let up = cluster().nodes(1).configure("[http]", "connections_max = 32").start();
    run(&up, "buckets create pictures");
    let phones = Tenant::new(&up, "phones --role read-write");
    let mut uploads = Vec::new();
    for number in 0..30 {
        uploads.push(phones.open(&format!("PUT /v1/buckets/pictures/objects/{number}"), 1).await);
    }
    assert!(run(&up, "status").contains("have that client send less at a time"));
    drop(uploads);
    let upload = async || phones.ask("PUT", "/v1/buckets/pictures/objects/cat", b"x").await.status;
    until_async("no problem is left", async || {
        upload().await == 204 && run(&up, "status").contains("no problems")
    })
    .await;
}

#[tokio::test]
async fn requests_that_wait_take_no_place_and_no_tenant_takes_all_connections() {
    let up =
        cluster().nodes(1).configure("[http]", "connections_max = 32\nin_flight_max = 2").start();
    run(&up, "buckets create pictures");
    run(&up, "tables create carts");
    let [phones, shop] =
        ["phones", "shop"].map(|it| Tenant::new(&up, &format!("{it} --role read-write")));
    let mut uploads = Vec::new();
    for number in 0..100 {
        uploads.push(phones.open(&format!("PUT /v1/buckets/pictures/objects/{number}"), 1).await);
    }
    assert_eq!(shop.ask("PUT", "/v1/tables/carts/keys/a", b"1").await.status, 201);
    assert!(run(&up, "status").contains(
        r#"refused "phones" in the last minute, which has its share of the connections"#
    ));
    let metrics = up.ask("GET", "/metrics", &[], b"").await.body;
    assert!(
        String::from_utf8_lossy(&metrics)
            .contains(r#"quoit_pool_refusals_total{pool="connections"} 76"#)
    );
    for (stream, status) in &mut uploads[..24] {
        assert_eq!([status.as_str(), &status_after(stream, "x").await], ["100", "204"]);
    }
}

#[tokio::test]
async fn an_open_request_loses_the_rights_that_are_withdrawn_and_no_others() {
    let up = cluster().nodes(1).start();
    run(&up, "buckets create files");
    run(&up, "tables create carts");
    for (name, withdrawal, expected) in [
        ("a", "token delete a", ["401", "403", "401"]),
        ("b", "access grant b --role read-only", ["403"; 3]),
        ("c", "access grant c --role read-write --table files", ["403", "204", "403"]),
    ] {
        let tenant = Tenant::new(&up, &format!("{name} --role admin"));
        let mut open = Vec::new();
        for path in ["tables/carts/keys/k", &format!("buckets/files/objects/{name}"), "tables/new"]
        {
            open.push(tenant.open(&format!("PUT /v1/{path}"), 2).await.0);
        }
        run(&up, withdrawal);
        for (stream, expected) in open.iter_mut().zip(expected) {
            assert_eq!(status_after(stream, "{}").await, expected, "{withdrawal}");
        }
    }
    up.fails(&["get", "carts", "k"], 1, "");

    let reader = Tenant::new(&up, "reader --role read-write");
    let size = 32 << 20;
    assert_eq!(
        reader.ask("PUT", "/v1/buckets/files/objects/film", &vec![0; size]).await.status,
        204
    );
    let (download, status) = reader.open("GET /v1/buckets/files/objects/film", 0).await;
    run(&up, "access deny reader");
    let mut received = Vec::new();
    _ = download.take(size as u64).read_to_end(&mut received).await;
    assert!(status == "200" && received.len() < size, "{status}: {}", received.len());
}

#[tokio::test]
async fn a_tenant_makes_its_own_tables_and_keeps_their_quotas() {
    let up = cluster().nodes(1).start();
    let shop = Tenant::new(&up, "shop --role admin --table shop-*");
    for (name, status) in [("shop-carts", 201), ("shop", 403), ("my-shop-carts", 403)] {
        assert_eq!(
            shop.ask("PUT", &format!("/v1/tables/{name}"), b"").await.status,
            status,
            "{name}"
        );
    }
    up.fails(&["access", "grant", "shop", "--add", "--role", "read-only"], 2, "admin in shop-*");
    up.fails(&["token", "create", "a", "--role", "admin", "--table", "*-shop"], 2, "may end with");
    run(&up, "tables alter shop-carts --max-rate 777");
    let directory = up.issue_client("shop", &["--role", "admin", "--table", "shop-*"]);
    let as_shop = |line: &str| {
        let mut command = up.quoit();
        command.arg("--client").arg(&directory).args(line.split(' '));
        command
    };
    succeeds(&mut as_shop("tables drop shop-carts --yes"));
    succeeds(&mut as_shop("tables create shop-carts"));
    assert!(run(&up, "tables").contains("777"));
    fails(&mut as_shop("top --once"), 5, "monitor is needed");
}

#[tokio::test]
async fn a_token_that_has_ended_stays_so_and_its_use_is_audited_once() {
    let up = cluster().nodes(1).start();
    run(&up, "tables create carts");
    let [brief, lasting] =
        ["brief --expires 1s", "lasting --expires 90d"].map(|it| Tenant::new(&up, it));
    until_async("the token expires", async || {
        brief.ask("GET", "/v1/tables", b"").await.status == 401
    })
    .await;
    assert_eq!(brief.ask("GET", "/v1/tables", b"").await.status, 401);
    assert_eq!(lasting.ask("GET", "/v1/tables", b"").await.status, 200);
    assert_eq!(run(&up, "token list").matches("expired").count(), 1);

    let id = up.json(&["token", "list"])["tokens"][1]["id"].as_str().expect("an id").to_owned();
    run(&up, "snapshot create nightly");
    run(&up, "token delete lasting");
    let snapshot = up.config("n1").with_file_name("data").join("snapshots/nightly");
    for (options, status) in [(&["--access"][..], 401), (&["--access", "--yes"], 200)] {
        succeeds(up.command(&["restore"]).args(options).arg(&snapshot));
        assert_eq!(lasting.ask("GET", "/v1/tables", b"").await.status, status);
    }
    let log = wait_for_audit(&up, &[&format!(r#""who":"token {id}""#), "unauthenticated"]);
    assert_eq!(log.matches(r#""who":"brief""#).count(), 1, "{log}");
}

#[tokio::test]
async fn the_role_monitor_sees_the_nodes_and_no_key() {
    let up = cluster().nodes(1).start();
    run(&up, "tables create carts");
    let [monitor, shop] =
        ["monitor", "read-only"].map(|it| Tenant::new(&up, &format!("{it} --role {it}")));
    let directory = up.issue_client("grafana", &["--role", "monitor"]);
    let path = "/v1/tables/carts/keys/private";
    until_async("the key is hot", async || {
        futures_util::future::join_all((0..20).map(|_| shop.ask("GET", path, b""))).await;
        shop.ask("GET", "/ui/cluster.json", b"").await.json()["hot_keys"]
            .to_string()
            .contains("private")
    })
    .await;
    let page = monitor.ask("GET", "/ui/cluster.json", b"").await.json().to_string();
    let top = |form| succeeds(up.quoit().arg("--client").arg(&directory).args(["top", form]));
    for shown in [page, top("--json")] {
        assert!(shown.contains("serving") && !shown.contains("private"), "{shown}");
        for list in ["hot_keys", "large_partitions", "dead_row_reads"] {
            assert!(shown.replace(' ', "").contains(&format!(r#""{list}":null"#)), "{shown}");
        }
    }
    let text = top("--once");
    assert!(text.contains("may not see keys") && !text.contains("no hot keys"), "{text}");
    assert_eq!(monitor.ask("GET", path, b"").await.status, 403);
}

#[tokio::test]
async fn an_open_request_ends_when_its_table_gets_the_name_of_another_tenant() {
    let up = cluster().nodes(1).start();
    let books = Tenant::new(&up, "books --role read-write --table books-*");
    for (name, next, expected) in [("books-a", "games-a", "403"), ("books-b", "books-c", "201")] {
        run(&up, &format!("tables create {name} --policy siblings"));
        let (mut stream, _) = books.open(&format!("PUT /v1/tables/{name}/keys/k"), 2).await;
        run(&up, &format!("tables rename {name} {next}"));
        assert_eq!(status_after(&mut stream, "{}").await, expected, "{next}");
    }
    up.fails(&["get", "games-a", "k"], 1, "");
}

#[tokio::test]
async fn the_requests_of_a_table_have_metrics_without_its_name_until_it_is_dropped() {
    let up = cluster().nodes(1).start();
    run(&up, "tables create carts");
    run(&up, "put carts alice full");
    run(&up, "get carts alice");
    let metrics = async || {
        let answer = up.ask("GET", "/metrics", &[], b"").await;
        String::from_utf8_lossy(&answer.body).into_owned()
    };
    let text = metrics().await;
    for kind in ["read", "write"] {
        let done =
            format!(r#"quoit_table_requests_total{{table_id="1",kind="{kind}",outcome="done"}} "#);
        assert!(text.contains(&done) && !text.contains(&format!("{done}0")), "{text}");
    }
    assert!(!text.contains("carts"), "{text}");
    run(&up, "tables drop carts --yes");
    until_async("the series are gone", async || !metrics().await.contains("quoit_table_request"))
        .await;
}
