//! Objects through the S3 endpoint and through `/v1/buckets`, and ordered tables. All checks share one cluster.

mod clients;
mod promises;

use std::net::SocketAddr;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quoit_client::objects::{BucketOptions, DELETION_SETTING, Etag};
use quoit_sandbox::{Up, until_async, wanted};
use quoit_signature::{Credentials, Signer, Timestamp};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use super::{ANY_SIGNATURE, Http};
use crate::cluster;
use crate::http::client::{Answer, ask, request, send_raw};

type Headers<'a> = &'a [(&'a str, &'a str)];

/// A client of one node's S3 endpoint. Without credentials, it sends any signature.
struct S3 {
    address: SocketAddr,
    credentials: Option<Credentials>,
}

impl S3 {
    fn of(nodes: &Up, node: usize) -> Self {
        Self { address: nodes.s3_address(node), credentials: None }
    }

    async fn ask(&self, method: &str, target: &str, headers: Headers<'_>, body: &[u8]) -> Answer {
        let unsigned = headers
            .iter()
            .fold(request(method, target), |it, (name, value)| it.header(*name, *value));
        let has_host = headers.iter().any(|(name, _)| *name == "host");
        let unsigned =
            if has_host { unsigned } else { unsigned.header("host", self.address.to_string()) };
        let (mut head, ()) =
            unsigned.header("content-length", body.len()).body(()).expect("a request").into_parts();
        match self.credentials.clone() {
            Some(credentials) => {
                let now = Timestamp::of_unix_ms(
                    SystemTime::now().duration_since(UNIX_EPOCH).expect("a right clock").as_secs()
                        * 1_000,
                );
                Signer::new(credentials, "anywhere", "s3")
                    .expect("plain text")
                    .sign(&mut head, body, now);
            }
            None => head.headers.extend(ANY_SIGNATURE[1..].iter().map(|(name, value)| {
                (
                    name.parse::<hyper::header::HeaderName>().expect("a name"),
                    value.parse().expect("a value"),
                )
            })),
        }
        let signed = head
            .headers
            .iter()
            .fold(request(method, target), |it, (name, value)| it.header(name, value));
        ask(self.address, signed, body.to_vec()).await
    }

    /// Sends a request that must succeed.
    async fn done(&self, method: &str, target: &str, headers: Headers<'_>, body: &[u8]) -> Answer {
        let answer = self.ask(method, target, headers, body).await;
        assert!(answer.status < 300, "{method} {target}: {answer:?}");
        answer
    }

    /// The status and the code of a request's error.
    async fn error(&self, method: &str, target: &str, headers: Headers<'_>, body: &[u8]) -> String {
        let answer = self.ask(method, target, headers, body).await;
        format!("{} {}", answer.status, texts(&answer, "Code").concat())
    }

    async fn keys(&self, bucket: &str) -> Vec<String> {
        texts(
            &self.done("GET", &format!("/{bucket}?list-type=2&encoding-type=url"), &[], b"").await,
            "Key",
        )
    }
}

/// The texts of all elements with a name.
fn texts(answer: &Answer, name: &str) -> Vec<String> {
    let body = String::from_utf8_lossy(&answer.body);
    body.split(&format!("<{name}>"))
        .skip(1)
        .filter_map(|rest| rest.split('<').next().map(str::to_owned))
        .collect()
}

fn bytes(size: usize) -> Vec<u8> {
    (0..size).map(|at| (at * 31 / 7 + at / 4_099) as u8).collect()
}

#[tokio::test]
async fn objects_are_served_whole_and_bad_input_stores_nothing() {
    let nodes = cluster().configure("[s3]", "domain = 's3.test'").start();
    let (s3, other) = (S3::of(&nodes, 0), S3::of(&nodes, 1));
    s3.done("PUT", "/photos", &[], b"").await;
    bad_bodies_are_refused(&s3).await;
    keys_are_any_text(&s3, &other).await;
    clients::what_quoit_lacks_is_answered_as_by_s3(&s3).await;
    clients::a_checksum_in_the_url_is_verified(&s3).await;
    clients::a_plus_in_the_source_of_a_copy_is_a_space(&s3).await;
    clients::a_copy_onto_itself_undoes_no_put(&s3, &other).await;
    of_rival_conditional_puts_one_wins(&s3, &other).await;
    parts_become_one_object_with_its_checksum(&s3, &other).await;
    a_stored_page_never_runs_beside_the_web_page(&nodes, &s3).await;
    lifecycle_rules_delete_only_what_they_name(&s3).await;
    a_bucket_keeps_to_its_quota_and_is_emptied_all_the_same(&nodes, &s3).await;
    ordered_keys_are_listed_in_order(&nodes).await;
    a_repeated_creation_of_an_ordered_key_is_made_once(&nodes).await;
    the_nodes_complete_only_the_deletion_that_an_administrator_has_begun(&nodes).await;
    promises::are_kept_or_refused(&s3).await;
    tokens_sign_and_their_roles_hold(&nodes).await;
    promises::a_tenant_gets_the_same_answers_for_foreign_and_absent_buckets(&nodes).await;
    nodes.stop();
}

async fn bad_bodies_are_refused(s3: &S3) {
    let large = bytes(3 << 20);
    let wrong = [
        ("content-md5", "AAAAAAAAAAAAAAAAAAAAAA==", "400 BadDigest"),
        ("content-md5", "short", "400 InvalidDigest"),
        ("x-amz-checksum-crc32", "AAAAAA==", "400 BadDigest"),
        ("x-amz-checksum-invented", "AAAAAA==", "400 InvalidRequest"),
        ("x-amz-content-sha256", &"0".repeat(64), "400 XAmzContentSHA256Mismatch"),
        ("x-amz-server-side-encryption", "AES256", "501 NotImplemented"),
        ("x-amz-acl", "public-read", "501 NotImplemented"),
        ("x-amz-meta-long", &"m".repeat(3_000), "400 MetadataTooLarge"),
        ("if-match", "\"other\"", "404 NoSuchKey"),
    ];
    for (name, value, expected) in wrong {
        assert_eq!(
            s3.error("PUT", "/photos/bad", &[(name, value)], &large).await,
            expected,
            "{name}"
        );
    }
    let chunked = |length| {
        [
            ("x-amz-content-sha256", "STREAMING-UNSIGNED-PAYLOAD-TRAILER"),
            ("x-amz-trailer", "x-amz-checksum-crc32"),
            ("x-amz-decoded-content-length", length),
        ]
    };
    let body = b"5\r\nhello\r\n0\r\nx-amz-checksum-crc32:NhCmhg==\r\n\r\n";
    for length in ["4", "6"] {
        assert_eq!(
            s3.error("PUT", "/photos/bad", &chunked(length), body).await,
            "400 IncompleteBody"
        );
    }
    assert_eq!(
        s3.error("PUT", "/photos/bad", &chunked("5"), b"5\r\nhello\r\n0\r\n\r\n").await,
        "400 InvalidRequest"
    );
    let deep = format!("<Delete>{}", "<Object>".repeat(1_000));
    for document in [
        r#"<!DOCTYPE d [<!ENTITY k "bad">]><Delete><Object><Key>&k;</Key></Object></Delete>"#,
        &deep,
    ] {
        assert_eq!(
            s3.error("POST", "/photos?delete", &[], document.as_bytes()).await,
            "400 MalformedXML"
        );
    }

    let signature = String::from_iter(
        ANY_SIGNATURE[1..].iter().map(|(name, value)| format!("{name}: {value}\r\n")),
    );
    let head = |length: u64| {
        format!(
            "PUT /photos/bad HTTP/1.1\r\nhost: localhost\r\n{signature}expect: 100-continue\r\ncontent-length: {length}\r\n\r\n"
        )
    };
    assert!(send_raw(s3.address, &head(6 << 30)).await.contains("EntityTooLarge"));
    let empty = send_raw(s3.address, &head(0).replace("/bad", "/good")).await;
    assert!(empty.starts_with("HTTP/1.1 200") && empty.contains("connection: close"), "{empty}");
    let mut stream = TcpStream::connect(s3.address).await.expect("it listens");
    stream.write_all(&[head(4 << 20).as_bytes(), &large].concat()).await.expect("the node reads");
    drop(stream);
    s3.done("PUT", "/photos/good", &chunked("5"), body).await;
    assert_eq!(s3.keys("photos").await, ["good"]);
    assert_eq!(s3.done("GET", "/photos/good", &[("range", "bytes=1-99")], b"").await.body, "ello");
    assert_eq!(
        s3.error("GET", "/photos/good", &[("range", "bytes=5-")], b"").await,
        "416 InvalidRange"
    );
    let expired = "/photos/good?X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Credential=a&X-Amz-Date=20150830T123600Z&X-Amz-Expires=60\
        &X-Amz-SignedHeaders=host&X-Amz-Signature=0";
    assert_eq!(
        texts(&ask(s3.address, request("GET", expired), "").await, "Message"),
        ["Request has expired"]
    );
    assert_eq!(ask(s3.address, request("GET", "/photos/good"), "").await.status, 403);
    assert_eq!(s3.error("DELETE", "/photos?policy", &[], b"").await, "501 NotImplemented");
}

async fn keys_are_any_text(s3: &S3, other: &S3) {
    s3.done("PUT", "/keys", &[], b"").await;
    let keys = ["%01%0A", "../x", "/", "%3CKey%3E%26", "a%20%2B", "a//b"];
    for key in keys {
        s3.done("PUT", &format!("/keys/{key}"), &[], key.as_bytes()).await;
        assert_eq!(
            other.done("GET", &format!("/{key}"), &[("host", "keys.s3.test")], b"").await.body,
            key
        );
    }
    assert_eq!(other.keys("keys").await, keys);
    assert_eq!(s3.error("DELETE", "/keys", &[], b"").await, "409 BucketNotEmpty");
    let named = ["&#1;&#10;", "../x", "/", "&lt;Key>&amp;", "a +", "a//b"]
        .map(|key| format!("<Object><Key>{key}</Key></Object>"));
    s3.done("POST", "/keys?delete", &[], format!("<Delete>{}</Delete>", named.concat()).as_bytes())
        .await;
    other.done("DELETE", "/keys", &[], b"").await;
    assert_eq!(s3.error("PUT", "/keys/late", &[], b"late").await, "404 NoSuchBucket");
}

async fn of_rival_conditional_puts_one_wins(s3: &S3, other: &S3) {
    let mut condition = ("if-none-match", "*".to_owned());
    for round in 0..5 {
        let (headers, bodies) =
            ([(condition.0, &*condition.1)], [0, 1].map(|rival| bytes(9_000 + 2 * round + rival)));
        let (first, second) = tokio::join!(
            s3.ask("PUT", "/photos/lock", &headers, &bodies[0]),
            other.ask("PUT", "/photos/lock", &headers, &bodies[1])
        );
        let winner = match (first.status, second.status) {
            (200, 412) => &bodies[0],
            (412, 200) => &bodies[1],
            statuses => panic!("{statuses:?}"),
        };
        assert!(other.done("GET", "/photos/lock", &[], b"").await.body == *winner);
        condition = ("if-match", Etag::of(winner).to_string());
    }
}

async fn parts_become_one_object_with_its_checksum(s3: &S3, other: &S3) {
    let (whole, algorithm) = (bytes((5 << 20) + 300), ("x-amz-checksum-algorithm", "CRC64NVME"));
    let begun = s3.done("POST", "/photos/film?uploads", &[algorithm], b"").await;
    let (target, mut named) =
        (format!("/photos/film?uploadId={}", texts(&begun, "UploadId").concat()), String::new());
    for (number, part) in (1..).zip(whole.chunks(5 << 20)) {
        let sent = other.done("PUT", &format!("{target}&partNumber={number}"), &[], part).await;
        named += &format!(
            "<Part><PartNumber>{number}</PartNumber><ETag>{}</ETag></Part>",
            sent.header("etag")
        );
    }
    assert_eq!(s3.error("GET", "/photos/film", &[], b"").await, "404 NoSuchKey");
    let document = format!("<CompleteMultipartUpload>{named}</CompleteMultipartUpload>");
    let host = [("host", "s3.test:81")];
    let completed = s3.done("POST", &target, &host, document.as_bytes()).await;
    assert_eq!(texts(&completed, "Location"), ["http://s3.test:81/photos/film"]);
    assert_eq!(
        other.done("POST", &target, &host, document.as_bytes()).await.body,
        completed.body,
        "a repetition has the same answer"
    );
    let across =
        other.done("GET", "/photos/film", &[("range", "bytes=5242000-5243000")], b"").await;
    assert!(across.body == whole[5_242_000..=5_243_000]);
    // A copy computes the checksum from the bytes, and the completion from the checksums of the parts.
    let copied = s3.done("PUT", "/photos/copy", &[("x-amz-copy-source", "photos/film")], b"").await;
    assert_eq!(
        texts(&copied, "ChecksumCRC64NVME"),
        [texts(&completed, "ChecksumCRC64NVME").concat()]
    );
    assert_eq!(texts(&copied, "ETag"), [format!("&quot;{}&quot;", Etag::of(&whole))]);
}

async fn a_stored_page_never_runs_beside_the_web_page(nodes: &Up, s3: &S3) {
    let (path, page) = ("/v1/buckets/photos/objects/site/index.html", b"<script>alert(1)</script>");
    let put = nodes
        .ask(
            "PUT",
            path,
            &[("content-type", "text/html"), ("quoit-meta-by", "ann"), ("if-none-match", "*")],
            page,
        )
        .await;
    assert_eq!((put.status, put.header("etag")), (204, &*format!("\"{}\"", Etag::of(page))));
    for got in [
        nodes.ask("GET", path, &[], b"").await,
        s3.done("GET", "/photos/site/index.html", &[], b"").await,
    ] {
        assert_eq!(
            (got.header("content-security-policy"), got.header("content-type"), &got.body[..]),
            ("sandbox", "text/html", &page[..])
        );
    }
    assert_eq!(
        s3.done("HEAD", "/photos/site/index.html", &[], b"").await.header("x-amz-meta-by"),
        "ann"
    );
    assert_eq!(
        s3.error("GET", "/photos/good", &[("origin", "https://other.example")], b"").await,
        "403 AccessDenied"
    );
    assert_eq!(
        s3.error("GET", "/photos/good", &[("host", "rebound.example")], b"").await,
        "403 AccessDenied"
    );
    assert_eq!(nodes.ask("GET", path, &[("range", "bytes=1-6")], b"").await.body, "script");
    assert_eq!(
        nodes.ask("GET", path, &[("range", "bytes=99-")], b"").await.problem(),
        (416, "beyond-end".to_owned())
    );
    assert_eq!(
        nodes.ask("GET", path, &[("if-none-match", put.header("etag"))], b"").await.status,
        304
    );
    assert_eq!(nodes.ask("GET", "/v1/tables/photos/keys/good", &[], b"").await.status, 422);
    assert_eq!(
        nodes.ask("GET", "/v1/tables/photos/keys?prefix=good", &[], b"").await.lines().len(),
        1
    );
    assert_eq!(nodes.ask("DELETE", path, &[("if-match", "\"other\"")], b"").await.status, 412);
    assert_eq!(nodes.ask("DELETE", path, &[], b"").await.status, 204);
    assert_eq!(nodes.ask("GET", path, &[], b"").await.problem(), (404, "absent".to_owned()));
}

async fn lifecycle_rules_delete_only_what_they_name(s3: &S3) {
    s3.done("PUT", "/logs", &[], b"").await;
    for key in ["new/a", "off/a", "old/a", "old/b", "older"] {
        s3.done("PUT", &format!("/logs/{key}"), &[], b"line").await;
    }
    let (past, day) = ("<Date>2020-01-01T00:00:00Z</Date>", "<Days>1</Days>");
    let rules = [("new/", "Enabled", day), ("off/", "Disabled", past), ("old/", "Enabled", past)].map(|(prefix, status, when)| {
        format!("<Rule><Filter><Prefix>{prefix}</Prefix></Filter><Status>{status}</Status><Expiration>{when}</Expiration></Rule>")
    });
    s3.done(
        "PUT",
        "/logs?lifecycle",
        &[],
        format!("<LifecycleConfiguration>{}</LifecycleConfiguration>", rules.concat()).as_bytes(),
    )
    .await;
    until_async("objects expire", async || s3.keys("logs").await.len() <= 3).await;
    assert_eq!(s3.keys("logs").await, ["new/a", "off/a", "older"]);
    assert!(
        s3.done("HEAD", "/logs/new/a", &[], b"")
            .await
            .header("x-amz-expiration")
            .contains("rule-1")
    );
}

async fn ordered_keys_are_listed_in_order(nodes: &Up) {
    let created = nodes
        .ask(
            "PUT",
            "/v1/tables/words",
            &[("content-type", "application/json")],
            br#"{"ordered": true}"#,
        )
        .await;
    assert_eq!((created.status, &created.json()["ordered"]), (201, &true.into()));
    for word in ["pear", "fig", "plum", "quince", "peach"] {
        assert!(
            nodes.ask("PUT", &format!("/v1/tables/words/keys/{word}"), &[], b"fruit").await.status
                < 300
        );
    }
    let first = nodes.ask("GET", "/v1/tables/words/keys?prefix=p&limit=2", &[], b"").await.lines();
    let cursor = first[1]["cursor"].as_str().expect("the limit is reached");
    let rest = nodes
        .ask("GET", &format!("/v1/tables/words/keys?prefix=p&cursor={cursor}"), &[], b"")
        .await
        .lines();
    assert_eq!(
        Vec::from_iter(first.iter().chain(&rest).map(|line| &line["key"])),
        ["peach", "pear", "plum"]
    );
}

async fn a_repeated_creation_of_an_ordered_key_is_made_once(nodes: &Up) {
    let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).expect("a right clock").as_millis();
    let id = format!("{:032x}{:016x}", 7, now_ms << 16);
    for _ in 0..2 {
        let headers = [("quoit-repeats", &*id), ("content-type", "application/json")];
        let added = nodes.ask("POST", "/v1/tables/words/keys/count/add", &headers, b"1").await;
        assert_eq!(added.status, 200, "{added:?}");
    }
    assert_eq!(nodes.ask("GET", "/v1/tables/words/keys/count", &[], b"").await.body, "1");
}

async fn the_nodes_complete_only_the_deletion_that_an_administrator_has_begun(nodes: &Up) {
    let client = nodes.client_async().await;
    let mut options = BucketOptions::default();
    options.grace = Some(Duration::from_secs(1));
    for name in ["closed", "deleted"] {
        let bucket = client.create_bucket(name, options.clone()).await.expect("the name is free");
        bucket.directory().close().await.expect("it is empty");
    }
    let deleted = client.bucket("deleted").await.expect("it exists");
    deleted.configure(DELETION_SETTING, Some(String::new())).await.expect("this client may");
    until_async("a worker drops the bucket", async || {
        client.refresh_record().await.expect("the nodes serve").table("deleted").is_none()
    })
    .await;
    client
        .bucket("closed")
        .await
        .expect("no worker drops it")
        .delete_bucket()
        .await
        .expect("it is empty");
}

async fn tokens_sign_and_their_roles_hold(nodes: &Up) {
    let client = |id: &str, secret: String| S3 {
        credentials: Some(Credentials {
            id: id.to_owned(),
            secret: secret.trim().to_owned(),
            session_token: None,
        }),
        ..S3::of(nodes, 2)
    };
    let admin = client("admin", nodes.run(&["token", "create", "admin", "--role", "admin"]));
    let writer = client(
        "writer",
        nodes.run(&["token", "create", "writer", "--role", "read-write", "--table", "logs"]),
    );
    let reader = client("reader", nodes.run(&["token", "create", "reader", "--role", "read-only"]));
    assert_eq!(
        client("admin", "guessed".to_owned()).error("GET", "/photos/good", &[], b"").await,
        "403 SignatureDoesNotMatch"
    );
    assert_eq!(
        client("nobody", "guessed".to_owned()).error("GET", "/photos/good", &[], b"").await,
        "403 InvalidAccessKeyId"
    );
    writer.done("PUT", "/logs/own", &[], &bytes(9_000)).await;
    assert_eq!(texts(&writer.done("GET", "/", &[], b"").await, "Name"), ["logs"]);
    let refused: [(&S3, &str, &str, Headers<'_>); 7] = [
        (&writer, "GET", "/photos/good", &[]),
        (&writer, "PUT", "/logs/stolen", &[("x-amz-copy-source", "photos/good")]),
        (&writer, "DELETE", "/logs?lifecycle", &[]),
        (&writer, "DELETE", "/logs", &[]),
        (&reader, "PUT", "/logs/own", &[]),
        (&reader, "DELETE", "/logs/own", &[]),
        (&reader, "POST", "/logs/own?uploads", &[]),
    ];
    for (client, method, target, headers) in refused {
        assert_eq!(
            client.error(method, target, headers, b"").await,
            "403 AccessDenied",
            "{method} {target}"
        );
    }

    clients::a_bucket_in_the_host_name_is_reached_or_refused(&admin).await;

    let rule = "<CORSRule><AllowedOrigin>https://*.example</AllowedOrigin><AllowedMethod>GET</AllowedMethod></CORSRule>";
    admin
        .done(
            "PUT",
            "/logs?cors",
            &[],
            format!("<CORSConfiguration>{rule}</CORSConfiguration>").as_bytes(),
        )
        .await;
    let got = reader.done("GET", "/logs/own", &[("origin", "https://app.example")], b"").await;
    assert_eq!(got.header("access-control-allow-origin"), "https://app.example");
    for (origin, method, status) in [
        ("https://app.example", "GET", 200),
        ("https://app.example", "PUT", 403),
        ("https://example.org", "GET", 403),
    ] {
        let preflight = request("OPTIONS", "/logs/own")
            .header("origin", origin)
            .header("access-control-request-method", method);
        assert_eq!(ask(reader.address, preflight, "").await.status, status, "{origin} {method}");
    }
}

async fn a_bucket_keeps_to_its_quota_and_is_emptied_all_the_same(nodes: &Up, s3: &S3) {
    let repeat = async |method, body: &[u8], expected: &str| {
        until_async(&format!("the answer is {expected}"), async || {
            wanted(s3.error(method, "/tenant/small", &[], body).await, |it| it == expected)
        })
        .await;
    };
    nodes.run(&["buckets", "create", "tenant", "--grace", "2s", "--max-rate", "100"]);
    // An object that costs more than a second of the rate is slowed down, and does not fail.
    s3.done("PUT", "/tenant/large", &[], &bytes(2 << 20)).await;
    nodes.run(&["buckets", "alter", "tenant", "--max-rate", "none", "--max-bytes", "1M"]);
    repeat("PUT", b"x", "403 QuotaExceeded").await;
    s3.done("DELETE", "/tenant/large", &[], b"").await;
    repeat("PUT", b"x", "200 ").await;
    nodes.run(&["buckets", "alter", "tenant", "--max-rate", "1"]);
    repeat("GET", b"", "503 SlowDown").await;
    let mut stalled = Vec::new();
    for _ in 0..120 {
        let signature = String::from_iter(
            ANY_SIGNATURE[1..].iter().map(|(name, value)| format!("{name}: {value}\r\n")),
        );
        let head = format!(
            "PUT /tenant/slow HTTP/1.1\r\nhost: localhost\r\n{signature}content-length: 9999999\r\n\r\n"
        );
        let mut stream = std::net::TcpStream::connect(s3.address).expect("it listens");
        std::io::Write::write_all(&mut stream, head.as_bytes()).expect("it is open");
        stalled.push(stream);
    }
    s3.done("PUT", "/neighbour", &[], b"").await;
    s3.done("PUT", "/neighbour/large", &[], &bytes(3 << 20)).await;
    nodes.run(&["tables", "drop", "neighbour", "--yes"]);
    nodes.run(&["tables", "drop", "tenant", "--yes"]);
}
