//! Requests for keys: reads, writes, conditions, siblings, expiry, scans and errors.

use super::*;

const EVERY_BYTE: &str = "/v1/tables/bytes/keys/%00%ff%2F%25?sort=%0a%fe";

#[tokio::test]
async fn keys_and_values_are_bytes_and_conditions_are_checked() {
    let nodes = shared_cluster();
    nodes.table("bytes", r#"{"policy": "register"}"#).await;

    // A key that is absent, written, read from another node, read again unchanged, replaced and deleted.
    assert_eq!(nodes.ask("GET", EVERY_BYTE, &[], b"").await.problem(), (404, "absent".into()));
    let put = nodes.ask("PUT", EVERY_BYTE, &[], b"\0\xff\r\n").await;
    assert_eq!((put.status, put.body.len()), (201, 0), "{put:?}");
    let got = nodes.ask_node(1, "GET", EVERY_BYTE, &[], b"").await;
    assert_eq!((got.status, &got.body[..]), (200, &b"\0\xff\r\n"[..]));
    assert_eq!(got.header("content-type"), "application/octet-stream");
    assert_eq!(got.header("etag"), put.header("etag"));
    assert_eq!(got.header("quoit-context"), put.header("quoit-context"));
    let head = nodes.ask("HEAD", EVERY_BYTE, &[], b"").await;
    assert_eq!((head.status, head.header("content-length"), head.body.len()), (200, "4", 0));
    let tag = got.header("etag");
    let same = nodes.ask("GET", EVERY_BYTE, &[("if-none-match", tag)], b"").await;
    assert_eq!((same.status, same.body.len(), same.header("etag")), (304, 0, tag));
    let next = nodes.ask_node(2, "PUT", EVERY_BYTE, &[("if-match", tag)], b"next").await;
    assert_eq!(next.status, 204);
    let changed = nodes.ask("GET", EVERY_BYTE, &[("if-none-match", tag)], b"").await;
    assert_eq!((changed.status, &changed.body[..]), (200, &b"next"[..]));
    for (method, headers) in
        [("PUT", ("if-match", tag)), ("DELETE", ("if-match", tag)), ("PUT", ("if-none-match", "*"))]
    {
        let refused = nodes.ask(method, EVERY_BYTE, &[headers], b"late").await;
        assert_eq!(refused.problem(), (412, "precondition-failed".into()));
        assert_eq!(refused.json()["outcome"], "not_done");
        assert_eq!(refused.header("etag"), next.header("etag"));
    }
    let deleted = nodes.ask("DELETE", EVERY_BYTE, &[("if-match", next.header("etag"))], b"").await;
    assert_eq!(deleted.status, 204);
    let absent = nodes.ask("GET", EVERY_BYTE, &[], b"").await;
    assert_eq!(absent.problem(), (404, "absent".into()));
    let any = nodes.ask("PUT", EVERY_BYTE, &[("if-match", "*")], b"x").await;
    assert_eq!(any.problem().0, 412);
    let first = nodes.ask("PUT", EVERY_BYTE, &[("if-none-match", "*")], b"again").await;
    assert_eq!(first.status, 201, "{first:?}");
    let second = nodes.ask("PUT", EVERY_BYTE, &[], b"and again").await;
    assert_eq!(second.status, 204, "it replaces a value: {second:?}");

    // A value with a time to live.
    let brief = "/v1/tables/bytes/keys/brief";
    assert_eq!(nodes.ask("PUT", &format!("{brief}?ttl=0.4"), &[], b"x").await.status, 201);
    let got = nodes.ask("GET", brief, &[], b"").await;
    assert!(got.status == 404 || !got.header("quoit-expires-ms").is_empty());
    until_async("the value expires", async || {
        nodes.ask("GET", brief, &[], b"").await.status == 404
    })
    .await;
}

#[tokio::test]
async fn siblings_are_served_in_two_formats_and_replaced_by_context() {
    let nodes = shared_cluster();
    nodes.table("formats", r#"{"policy": "siblings"}"#).await;
    let key = "/v1/tables/formats/keys/mine";
    let alone = nodes.ask("PUT", key, &[], b"apples").await;
    assert!(alone.status == 201 && alone.headers.contains_key("etag"), "{alone:?}");
    let beside = nodes.ask_node(1, "PUT", key, &[], b"\xffpears").await;
    assert_eq!(beside.status, 204, "{beside:?}");

    let parts = nodes.ask("GET", key, &[], b"").await;
    assert_eq!(parts.status, 300);
    let boundary = parts.header("content-type").strip_prefix("multipart/mixed; boundary=");
    let text = String::from_utf8_lossy(&parts.body);
    assert_eq!(text.matches(&format!("--{}", boundary.expect("multipart"))).count(), 3, "{text}");
    let documents = nodes.ask("GET", key, &[("accept", "application/json")], b"").await;
    let document = documents.json();
    assert_eq!(documents.status, 300);
    assert_eq!(document["context"], parts.header("quoit-context"));
    let mut values: Vec<_> = document["siblings"].as_array().expect("a list").iter().collect();
    values.sort_by_key(|value| value["written_ms"].as_u64());
    let values = values.iter().map(|value| (&value["value"], &value["value_base64"]));
    let values: Vec<_> = values.map(|(text, bytes)| text.as_str().or(bytes.as_str())).collect();
    assert!(values.contains(&Some("apples")) && values.contains(&Some("/3BlYXJz")), "{values:?}");
    let page = nodes.ask("GET", key, &[("accept", "text/html")], b"").await;
    assert_eq!(page.problem(), (406, "not-acceptable".into()));
    // The two formats have different tags, and a client that has one of them does not have the other.
    let (in_parts, in_json) = (parts.header("etag"), documents.header("etag"));
    assert_ne!(in_parts, in_json);
    for (tag, status) in [(in_parts, 304), (in_json, 300)] {
        assert_eq!(nodes.ask("GET", key, &[("if-none-match", tag)], b"").await.status, status);
    }

    let nothing: &[(&str, &str)] = &[];
    for headers in [nothing, &[("quoit-context", "")]] {
        let blind = nodes.ask("DELETE", key, headers, b"").await;
        assert_eq!(blind.problem(), (428, "context-required".into()));
    }
    let context = parts.header("quoit-context");
    let both = nodes.ask("PUT", key, &[("quoit-context", context)], b"both").await;
    assert_eq!(both.status, 204);
    // The old context does not cover the current value, so both values stay.
    assert_eq!(nodes.ask("PUT", key, &[("quoit-context", context)], b"late").await.status, 204);
    let again = nodes.ask("GET", key, &[], b"").await;
    assert_eq!(again.status, 300);
    let deleted =
        nodes.ask("DELETE", key, &[("quoit-context", again.header("quoit-context"))], b"").await;
    // An absent key has a context too: that of its deletion.
    let absent = nodes.ask("GET", key, &[], b"").await;
    assert_eq!((deleted.status, absent.status), (204, 404));
    assert_eq!(absent.header("quoit-context"), deleted.header("quoit-context"));
    let foreign =
        nodes.ask("PUT", "/v1/tables/formats/keys/other", &[("quoit-context", context)], b"").await;
    assert_eq!(foreign.problem(), (400, "invalid".into()));
}

#[tokio::test]
async fn a_scan_continues_at_its_cursor() {
    let nodes = shared_cluster();
    nodes.table("scanned", "").await;
    for sort in 0..7_u8 {
        let path = format!("/v1/tables/scanned/keys/list?sort=%{sort:02x}");
        assert_eq!(nodes.ask("PUT", &path, &[], &[b'a' + sort]).await.status, 201);
    }
    let items = "/v1/tables/scanned/keys/list/items";
    for (query, expected) in [
        ("", "abcdefg"),
        ("&order=ascending&to=%05", "abcde"),
        ("&order=descending", "gfedcba"),
        ("&order=descending&from=%01", "gfedcb"),
    ] {
        let (mut seen, mut more) = (String::new(), String::new());
        loop {
            let path = format!("{items}?limit=3{query}{more}");
            let page = nodes.ask_node(1, "GET", &path, &[], b"").await;
            assert_eq!((page.status, page.header("content-type")), (200, "application/x-ndjson"));
            let mut lines = page.lines();
            let cursor = lines.pop_if(|line| line.get("cursor").is_some());
            assert!(lines.len() <= 3);
            seen.extend(lines.iter().filter_map(|line| line["siblings"][0]["value"].as_str()));
            let Some(cursor) = cursor else { break };
            more = format!("&cursor={}", cursor["cursor"].as_str().expect("text"));
        }
        assert_eq!(seen, expected, "{query}");
    }
    let part = nodes.ask("GET", &format!("{items}?from=%02&to=%04"), &[], b"").await;
    assert_eq!(part.lines().len(), 2);
    let none = nodes.ask("GET", "/v1/tables/scanned/keys/nobody/items", &[], b"").await;
    assert_eq!((none.status, none.body.len()), (200, 0));
    for wrong in ["?limit=0", "?cursor=%2B", "?reverse=true", "?order=down"] {
        let answer = nodes.ask("GET", &format!("{items}{wrong}"), &[], b"").await;
        assert_eq!(answer.problem(), (400, "invalid".into()), "{wrong}");
    }
    for wrong in ["?from=b&to=a", "?from=a&cursor=YQ", "?order=descending&to=b&cursor=YQ"] {
        let answer = nodes.ask("GET", &format!("{items}{wrong}"), &[], b"").await;
        assert_eq!(answer.problem(), (422, "cannot-be-had".into()), "{wrong}");
    }
}

#[tokio::test]
async fn the_keys_of_a_table_are_listed() {
    let nodes = shared_cluster();
    nodes.table("listed", "").await;
    let keys = "/v1/tables/listed/keys";
    for path in ["apple", "avocado?sort=2", "pear", "%ff"] {
        assert_eq!(nodes.ask("PUT", &format!("{keys}/{path}"), &[], b"v").await.status, 201);
    }
    let listed = async |query: &str| {
        let answer = nodes.ask("GET", &format!("{keys}{query}"), &[], b"").await;
        assert_eq!((answer.status, answer.header("content-type")), (200, "application/x-ndjson"));
        let mut lines: Vec<String> = answer.lines().iter().map(ToString::to_string).collect();
        lines.sort();
        lines
    };
    let (apple, avocado) = (r#"{"key":"apple"}"#, r#"{"key":"avocado","sort":"2"}"#);
    assert_eq!(listed("").await, [apple, avocado, r#"{"key":"pear"}"#, r#"{"key_base64":"/w=="}"#]);
    assert_eq!(listed("?prefix=a").await, [apple, avocado]);
    assert_eq!(listed("?limit=2").await.len(), 2);
    assert_eq!(listed("?prefix=nothing").await, [""; 0]);
    // One partition key has several pages, and other virtual nodes follow.
    let put = |n: u32| {
        format!(r#"{{"op":"put","key":"k{}","sort":"{n}","value":"v"}}"#, n.saturating_sub(600))
    };
    let lines: Vec<String> = (0..1_100).map(put).collect();
    nodes.ask("POST", "/v1/tables/listed/batch", &LINES, lines.join("\n").as_bytes()).await;
    for limit in ["", "&limit=170"] {
        let (mut sorts, mut cursor) = (Vec::new(), Some(String::new()));
        while let Some(text) = cursor {
            let path = format!("{keys}?prefix=k{limit}&cursor={text}");
            let lines = nodes.ask("GET", &path, &[], b"").await.lines();
            cursor = lines.last().and_then(|line| line["cursor"].as_str()).map(str::to_owned);
            sorts.extend(lines.iter().map(|line| line["sort"].as_str()?.parse::<u32>().ok()));
        }
        sorts.sort_unstable();
        assert_eq!(sorts, (0..1_100).map(Some).collect::<Vec<_>>());
    }
    for wrong in ["?limit=0", "?from=a", "?cursor=%2B"] {
        let answer = nodes.ask("GET", &format!("{keys}{wrong}"), &[], b"").await;
        assert_eq!(answer.problem(), (400, "invalid".into()), "{wrong}");
    }
}

#[tokio::test]
async fn wrong_requests_get_the_right_status_and_problem() {
    let nodes = shared_cluster();
    nodes.table("problems", "").await;
    let key = "/v1/tables/problems/keys/k";
    for (method, path, headers, status, kind) in [
        ("GET", "/v1/tables/nowhere/keys/k", None, 404, "unknown-table"),
        ("GET", "/v1/tables/nowhere", None, 404, "unknown-table"),
        ("GET", "/v1/elsewhere", None, 404, "no-such-path"),
        ("POST", key, None, 405, "method-not-allowed"),
        ("GET", "/v1/tables/problems/keys/%f", None, 400, "invalid"),
        ("GET", &format!("{key}?level=most"), None, 400, "invalid"),
        ("GET", &format!("{key}?level=4"), None, 422, "cannot-be-had"),
        ("PUT", &format!("{key}?w=4"), None, 422, "cannot-be-had"),
        ("GET", &format!("{key}?w=1"), None, 400, "invalid"),
        ("GET", &format!("{key}?r=1&level=one"), None, 422, "cannot-be-had"),
        ("PUT", &format!("{key}?ttl=0"), None, 400, "invalid"),
        ("GET", &format!("{key}?timeout=61"), None, 400, "invalid"),
        ("PUT", key, Some(("quoit-context", "AP8Q=")), 400, "invalid"),
        ("PUT", key, Some(("if-match", "x")), 400, "invalid"),
        ("PUT", key, Some(("content-encoding", "gzip")), 415, "unsupported-media-type"),
        ("GET", &format!("{key}?sort={}", "s".repeat(4_097)), None, 414, "key-too-long"),
        ("GET", key, Some(("host", "evil.example")), 421, "foreign-host"),
    ] {
        let headers: Vec<_> = headers.into_iter().collect();
        let answer = nodes.ask(method, path, &headers, b"").await;
        assert_eq!(answer.problem(), (status, kind.to_owned()), "{method} {path}");
    }
    // A body that is too large is refused before it is sent.
    let head = format!("PUT {key} HTTP/1.1\r\nhost: localhost\r\ncontent-length: 4194305\r\n\r\n");
    let large = client::send_raw(nodes.http_address(0), &head).await;
    assert!(large.starts_with("HTTP/1.1 413 ") && large.contains("too-large"), "{large}");
    let fits = nodes.ask("PUT", key, &[], &vec![7; 4 << 20]).await;
    assert_eq!(fits.status, 201, "{fits:?}");
    assert_eq!(nodes.ask_node(1, "GET", key, &[], b"").await.body.len(), 4 << 20);

    // With `Expect: 100-continue`, the client learns before it sends the body whether the body is wanted.
    nodes.table("expecting", r#"{"policy": "register"}"#).await;
    let key = "/v1/tables/expecting/keys/k";
    assert_eq!(nodes.ask("PUT", key, &[], b"old").await.status, 201);
    let expects = |condition: &str| {
        format!(
            "PUT {key} HTTP/1.1\r\nhost: localhost\r\n{condition}\r\nexpect: 100-continue\r\n\
             connection: close\r\ncontent-length: 4\r\n\r\n"
        )
    };
    let unwanted = client::send_raw(nodes.http_address(0), &expects("if-none-match: *")).await;
    assert!(unwanted.starts_with("HTTP/1.1 412 "), "{unwanted}");
    let wanted = client::send_raw(nodes.http_address(0), &(expects("if-match: *") + "body")).await;
    assert!(wanted.starts_with("HTTP/1.1 100 ") && wanted.contains("HTTP/1.1 204 "), "{wanted}");

    // The table exists already. The same options are accepted, others are refused.
    let json = [("content-type", "application/json")];
    let same = nodes.ask("PUT", "/v1/tables/problems", &json, b"{}").await;
    assert_eq!((same.status, &same.json()["n"]), (200, &3.into()));
    for (options, status, kind) in [
        (r#"{"policy": "siblings"}"#, 409, "table-differs"),
        (r#"{"policy": "first"}"#, 400, "invalid"),
        (r#"{"replicas": 3}"#, 400, "invalid"),
        (r#"{"n": 4}"#, 422, "cannot-be-had"),
        ("nonsense", 400, "invalid"),
    ] {
        let answer = nodes.ask("PUT", "/v1/tables/problems", &json, options.as_bytes()).await;
        assert_eq!(answer.problem(), (status, kind.to_owned()), "{options}");
    }
    let tables = nodes.ask("GET", "/v1/tables", &[], b"").await.json();
    assert!(tables["tables"].as_array().expect("a list").iter().any(|it| it["name"] == "problems"));
    let document = nodes.ask("GET", "/v1/openapi.json", &[], b"").await.json();
    assert_eq!(document["openapi"], "3.1.0");
}

#[tokio::test]
#[ignore = "slow: .ci/deep stories"]
async fn requests_succeed_while_another_node_is_dead() {
    let nodes = cluster().start();
    nodes.table("plain", "").await;
    let mut written = Vec::new();
    for number in 0..400 {
        if number == 100 {
            nodes.signal("n3", Signal::KILL);
        }
        let path = format!("/v1/tables/plain/keys/{number}");
        let answer = nodes.ask("PUT", &path, &[], path.as_bytes()).await;
        match answer.status {
            // 204 is right too: it is not always known in time whether the key was absent.
            201 | 204 => written.push(path),
            // The dead node was working on this request.
            503 | 504 => assert!(answer.json()["outcome"].is_string(), "{answer:?}"),
            status => panic!("{status}: {answer:?}"),
        }
    }
    assert!(written.len() > 300, "{} of 400 were written", written.len());
    for path in written {
        let got = nodes.ask_node(1, "GET", &path, &[], b"").await;
        assert_eq!((got.status, &got.body[..]), (200, path.as_bytes()));
    }
    // Writes at level all time out until the other nodes consider the node dead. Then they fail at once.
    until_async("a node notices the failure", async || {
        let path = "/v1/tables/plain/keys/0?level=all&timeout=1";
        let all = nodes.ask("PUT", path, &[], b"x").await;
        let outcome = all.json()["outcome"].as_str().map(str::to_owned);
        match all.status {
            503 => {
                assert_eq!(
                    (outcome.as_deref(), all.header("retry-after")),
                    (Some("not_done"), "1")
                );
            }
            504 => assert_eq!(outcome.as_deref(), Some("unknown")),
            status => panic!("{status}: {all:?}"),
        }
        all.status == 503
    })
    .await;
    nodes.stop();
}

#[tokio::test]
async fn a_request_must_have_exactly_one_valid_host() {
    let nodes = shared_cluster();
    for (request, status) in [
        ("GET /healthz HTTP/1.1", 400),
        ("GET /healthz HTTP/1.1\r\nhost: localhost\r\nhost: localhost", 400),
        ("GET /healthz HTTP/1.0\r\nhost: localhost\r\nhost: localhost", 400),
        ("GET /v1/tables HTTP/1.1\r\nhost: local host", 400),
        ("GET /healthz HTTP/1.1\r\nhost: [::1]:7201", 200),
        ("GET /healthz HTTP/1.1\r\nhost:", 200),
        ("GET /healthz HTTP/1.0", 200),
    ] {
        let text = format!("{request}\r\nconnection: close\r\n\r\n");
        let answer = client::send_raw(nodes.http_address(0), &text).await;
        assert_eq!(
            answer.split(' ').nth(1),
            Some(status.to_string().as_str()),
            "{request}: {answer}"
        );
    }
}

#[tokio::test]
async fn no_endpoint_accepts_more_than_64_kib_of_headers() {
    let nodes = shared_cluster();
    for (address, line) in [
        (nodes.http_address(0), "GET /v1/tables"),
        (nodes.http_address(0), "POST /"),
        (nodes.s3_address(0), "GET /"),
    ] {
        for (bytes, is_refused) in [(64 << 10, false), ((64 << 10) + 1, true), (100_000, true)] {
            let head = format!("{line} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\nx: ");
            let request = format!("{head}{}\r\n\r\n", "x".repeat(bytes - head.len() - 4));
            let mut stream = tokio::net::TcpStream::connect(address).await.unwrap();
            let status = super::tenants::status_after(&mut stream, &request).await;
            assert_eq!(status == "431", is_refused, "{line} with {bytes} bytes: {status}");
        }
    }
}

#[tokio::test]
async fn nodes_that_serve_no_data_show_the_owners_of_a_key_too() {
    let launcher = cluster().vnodes(64);
    launcher.edit_config("n2", |text| {
        let (before, s3) = text.split_once("data = true\n").expect("`quoit up` serves data");
        [before, &s3[s3.find("[tls]").expect("it follows [s3]")..]].concat()
    });
    let nodes = launcher.start();
    nodes.table("pairs", r#"{"n": 2}"#).await;
    let ring = nodes.ask("GET", "/ui/cluster.json", &[], b"").await.json()["ring"].take();

    let path = "/v1/tables/pairs/keys/a%2F%ff/owners";
    let owners = nodes.ask("GET", path, &[], b"").await.json();
    assert_eq!((&owners["table"], &owners["key_base64"]), (&"pairs".into(), &"YS//".into()));
    let token = u64::from_str_radix(owners["token"].as_str().expect("digits"), 16).expect("hex");
    // With 64 virtual nodes, the first six bits of the token are the number of the virtual node.
    assert_eq!(owners["vnode"], token >> 58);
    let replica_members = &ring["owners"][usize::try_from(token >> 58).expect("below 64")];
    let member = |rank: usize| {
        let index = replica_members[rank].as_u64().expect("an index");
        ring["members"][usize::try_from(index).expect("below 3")].clone()
    };
    assert_eq!((&owners["n"], owners["replicas"].as_array().map(Vec::len)), (&2.into(), Some(2)));
    assert_eq!(
        [&owners["replicas"][0]["node"], &owners["replicas"][1]["node"]],
        [&member(0), &member(1)]
    );

    assert_eq!(nodes.ask_node(1, "GET", path, &[], b"").await.json(), owners);
    let data = nodes.ask_node(1, "GET", "/v1/tables/pairs/keys/a", &[], b"").await;
    assert_eq!(data.problem(), (404, "no-such-path".into()));
    let unknown = nodes.ask("GET", "/v1/tables/none/keys/a/owners", &[], b"").await;
    assert_eq!(unknown.problem(), (404, "unknown-table".into()));
    let long = format!("/v1/tables/pairs/keys/{}/owners", "k".repeat(5_000));
    assert_eq!(nodes.ask("GET", &long, &[], b"").await.problem(), (414, "key-too-long".into()));
    assert_eq!(nodes.ask("GET", &format!("{path}?sort=a"), &[], b"").await.status, 400);
    nodes.stop();
}

#[tokio::test]
async fn all_items_of_a_key_are_deleted_under_each_policy() {
    let nodes = shared_cluster();
    for policy in ["latest", "siblings", "register"] {
        nodes.table(policy, &format!(r#"{{"policy": "{policy}"}}"#)).await;
        // More items than a page has. In a `siblings` table, the one without a sort key gets two values.
        let put =
            |key, sort| format!(r#"{{"op":"put","key":"{key}","sort":"{sort}","value":"v"}}"#);
        let mut lines: Vec<String> = (0..510).map(|sort| put("a", sort.to_string())).collect();
        lines.extend([put("a", String::new()), put("a", String::new()), put("b", "1".into())]);
        let table = format!("/v1/tables/{policy}");
        nodes.ask("POST", &format!("{table}/batch"), &LINES, lines.join("\n").as_bytes()).await;
        let items = format!("{table}/keys/a/items");
        let refused = nodes.ask("DELETE", &items, &[("if-match", "\"x\"")], b"").await;
        assert_eq!(refused.problem(), (412, "precondition-failed".into()));
        assert_eq!(nodes.ask("DELETE", &items, &[], b"").await.json()["deleted"], 511, "{policy}");
        let left = nodes.ask("GET", &format!("{table}/keys"), &[], b"").await.lines();
        assert_eq!(left, [serde_json::json!({ "key": "b", "sort": "1" })], "{policy}");
    }
}

#[tokio::test]
async fn preconditions_codings_and_methods_follow_rfc_9110() {
    let nodes = shared_cluster();
    nodes.table("rfc", "").await;
    let put = nodes.ask("PUT", "/v1/tables/rfc/keys/k", &[], b"v").await;
    let (other, cached) = (("if-match", "\"x\""), ("if-none-match", put.header("etag")));
    let coding = |name| ("content-encoding", name);
    for (method, path, headers, status) in [
        ("GET", "/rfc/keys/absent", vec![("if-match", "*")], 404),
        ("GET", "/rfc/keys/k", vec![other, ("accept", "image/png")], 406),
        ("GET", "/rfc/keys/k", vec![other], 412),
        ("GET", "/rfc/keys/k", vec![cached], 304),
        ("GET", "/rfc/keys/k", vec![cached, ("accept", "application/json")], 200),
        ("GET", "", vec![other], 412),
        ("GET", "/rfc", vec![other], 412),
        ("GET", "/rfc", vec![("if-match", "*")], 200),
        ("GET", "/missing", vec![other], 404),
        ("GET", "/rfc/keys", vec![("if-none-match", "*")], 304),
        ("GET", "/rfc/keys/k/items", vec![other], 412),
        ("POST", "/rfc/batch", vec![other, LINES[0]], 412),
        ("POST", "/rfc/batch", vec![("if-none-match", "*"), LINES[0]], 412),
        ("PUT", "/rfc/keys/k", vec![coding("identity"), coding("gzip")], 415),
        ("BREW", "/rfc/keys/k", vec![], 501),
    ] {
        let body = if method == "POST" { r#"{"op":"delete","key":"k"}"# } else { "" };
        let answer =
            nodes.ask(method, &format!("/v1/tables{path}"), &headers, body.as_bytes()).await;
        assert_eq!(answer.status, status, "{method} {path} {headers:?}");
        assert_eq!(answer.headers.contains_key("accept-encoding"), status == 415);
    }
    assert_eq!(nodes.ask("GET", "/v1/tables/rfc/keys/k", &[], b"").await.body, &b"v"[..]);
}

#[tokio::test]
async fn a_fully_ready_node_finishes_a_request_in_progress_when_it_stops() {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpStream;

    let nodes = cluster().start();
    nodes.table("plain", "").await;
    until_async("the members see each other", async || {
        nodes.ask("GET", "/readyz?full", &[], b"").await.status == 200
    })
    .await;
    let mut stream = TcpStream::connect(nodes.http_address(0)).await.unwrap();
    let head = "PUT /v1/tables/plain/keys/a HTTP/1.1\r\nhost: localhost\r\nexpect: 100-continue\r\n\
                content-length: 1\r\n\r\n";
    stream.write_all(head.as_bytes()).await.unwrap();
    let mut interim = [0; "HTTP/1.1 100 Continue\r\n\r\n".len()];
    stream.read_exact(&mut interim).await.unwrap();

    nodes.signal("n1", Signal::TERM);
    until_async("the node stops listening", async || {
        TcpStream::connect(nodes.http_address(0)).await.is_err()
    })
    .await;
    stream.write_all(b"v").await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    assert!(answer.starts_with("HTTP/1.1 20"), "{answer}");
    nodes.stop();
}

#[tokio::test]
async fn a_change_of_the_time_to_live_names_a_member_that_may_not_know_it() {
    let nodes = cluster().start();
    nodes.table("t", r#"{"ttl_ms":60000}"#).await;
    nodes.kill("n3");
    let json = [("content-type", "application/json")];
    let answer = until_async("the change is made", async || {
        let answer = nodes.ask("PATCH", "/v1/tables/t", &json, br#"{"ttl_ms":null}"#).await;
        (answer.status == 200).then(|| answer.json())
    });
    assert_eq!(answer.await["unconfirmed"].to_string(), r#"["n3"]"#);
}
