//! Indexes by HTTP and by the commands. The checks share one cluster.

use serde_json::{Value, json};

use super::*;

const INDEXES: &str = "/v1/tables/orders/indexes";
const JSON: [(&str, &str); 1] = [("content-type", "application/json")];

#[tokio::test(flavor = "multi_thread")]
async fn indexes_are_created_queried_verified_and_dropped() {
    let nodes = cluster().start();
    nodes.table("orders", r#"{"policy": "register"}"#).await;
    nodes.table("items", r#"{"key": "id:S"}"#).await;
    for (day, user) in
        [json!("ann"), json!(42), json!("ann"), json!(""), json!("ann")].into_iter().enumerate()
    {
        let value = json!({ "user": user, "day": day * 5, "note": "n" }).to_string();
        let answer = nodes
            .ask("PUT", &format!("/v1/tables/orders/keys/o?sort={day}"), &[], value.as_bytes())
            .await;
        assert!(answer.status < 300, "{answer:?}");
    }
    nodes.ask("PUT", "/v1/tables/orders/keys/text", &[], b"no JSON").await;
    check_definitions(&nodes).await;
    check_commands(&nodes);
    check_queries(&nodes).await;
    check_schema(&nodes);
    check_composite(&nodes).await;
    assert_eq!(nodes.ask("DELETE", &format!("{INDEXES}/by-user"), &[], b"").await.status, 204);
    let left = nodes.ask("GET", INDEXES, &[], b"").await.json()["indexes"].take();
    assert_eq!((&left[0]["name"], &left[1]), (&json!("by-day"), &Value::Null));
    quoit(&nodes, "index drop orders by-day --yes", 0);
    assert!(quoit(&nodes, "index query orders none o", 2).contains("has no index"));
    nodes.stop();
}

/// Runs a command whose words have no blanks, checks its exit code, and returns its output and then its messages.
#[track_caller]
fn quoit(nodes: &Up, words: &str, code: i32) -> String {
    let (ended, text) = run(nodes, words);
    assert_eq!(ended, Some(code), "{words}: {text}");
    text
}

/// Repeats a query until it succeeds with the wanted text, because an index may lag. Returns that text.
#[track_caller]
fn query_until(nodes: &Up, words: &str, is_wanted: impl Fn(&str) -> bool) -> String {
    until(&format!("the query {words} has the wanted result"), || {
        let ended = run(nodes, &format!("index query {words}"));
        wanted(ended, |(code, text)| *code == Some(0) && is_wanted(text)).map(|(_, text)| text)
    })
}

fn run(nodes: &Up, words: &str) -> (Option<i32>, String) {
    let mut command = nodes.command(&["--timeout-ms", "60000"]);
    let output = command.args(words.split(' ')).output().expect("it runs");
    let text = String::from_utf8([output.stdout, output.stderr].concat()).expect("text");
    (output.status.code(), text)
}

async fn check_definitions(nodes: &Up) {
    let path = format!("{INDEXES}/by-user");
    for status in [201, 200] {
        let answer =
            nodes.ask("PUT", &path, &JSON, br#"{"partition": "/user", "sort": "/day"}"#).await;
        assert_eq!(
            (answer.status, &answer.json()["partition"]),
            (status, &json!("/user")),
            "{answer:?}"
        );
    }
    for (body, status, kind) in [
        (r#"{"partition": "/other"}"#, 409, "index-differs"),
        (r#"{"partition": "user"}"#, 422, "unfit"),
        (r#"{"local": true}"#, 422, "unfit"),
        (r#"{"partition": "/user", "projection": "some"}"#, 400, "invalid"),
        (r#"["/user"]"#, 400, "invalid"),
    ] {
        assert_eq!(
            nodes.ask("PUT", &path, &JSON, body.as_bytes()).await.problem(),
            (status, kind.into()),
            "{body}"
        );
    }
    for (method, rest) in [("GET", ""), ("DELETE", ""), ("GET", "/keys/ann/items")] {
        let answer = nodes.ask(method, &format!("{INDEXES}/none{rest}"), &[], b"").await;
        assert_eq!(answer.problem(), (404, "unknown-index".into()));
    }
}

fn check_commands(nodes: &Up) {
    quoit(nodes, "index create orders by-day --local --sort /day --keys-only --no-wait", 0);
    for index in ["by-user --partition /user --sort /day", "by-day --local --sort /day --keys-only"]
    {
        assert!(quoit(nodes, &format!("index create orders {index}"), 0).contains("is active"));
    }
    assert!(quoit(nodes, "index list", 0).contains("(local)"));
    let latest =
        query_until(nodes, "orders by-day o --descending --limit 2 --to 20 --sort-type N", |_| {
            true
        });
    assert_eq!(latest, "o\t3\t{\"day\":15}\no\t2\t{\"day\":10}\n2 items\n");
    let row = query_until(nodes, "orders by-user 42.0 --type N --json", |text| !text.is_empty());
    let row: Value = serde_json::from_str(&row).expect("one line");
    query_until(nodes, "orders by-user 42", |text| text.contains("add --type N"));
    assert!(row["sort"] == "1" && row["lag_ms"].is_u64(), "{row}");
    for index in ["by-user", "by-day"] {
        let verified = quoit(nodes, &format!("index verify orders {index}"), 0);
        assert!(
            verified.contains("6 items, 5 of them")
                && verified.contains("such as text: it is no object"),
            "{verified}"
        );
    }
}

async fn check_queries(nodes: &Up) {
    let ask = async |rest: &str| {
        nodes.ask("GET", &format!("{INDEXES}/by-user/keys/{rest}"), &[], b"").await
    };
    until_async("the index is active", async || ask("ann/items").await.status == 200).await;
    let sorts = |answer: &Answer| -> String {
        answer.lines().iter().map(|line| line["sort"].as_str().unwrap_or("+").to_owned()).collect()
    };
    for (rest, expected) in [
        ("ann/items", "024"),
        ("ann/items?above=0&through=20&sort_type=N&order=descending", "42"),
        ("42/items", ""),
        ("42/items?type=N", "1"),
        ("/items", "3"),
    ] {
        assert_eq!(sorts(&ask(rest).await), expected, "{rest}");
    }
    let first = ask("ann/items?limit=2").await;
    assert!(
        sorts(&first) == "02+" && first.header("quoit-lag-ms").parse::<u64>().is_ok(),
        "{first:?}"
    );
    let cursor = first.lines()[2]["cursor"].as_str().expect("text").to_owned();
    assert_eq!(sorts(&ask(&format!("ann/items?cursor={cursor}")).await), "4");
    for (rest, status) in [
        (format!("bob/items?cursor={cursor}"), 400),
        ("ann/items?type=N".into(), 422),
        ("ann/items?from=a&prefix=a".into(), 422),
    ] {
        assert_eq!(ask(&rest).await.status, status, "{rest}");
    }
}

fn check_schema(nodes: &Up) {
    quoit(nodes, r#"put items a {"size":{"N":"7"},"note":{"S":"n"}}"#, 0);
    assert!(quoit(nodes, "index create items by-size --partition /size", 2).contains("id:S"));
    quoit(nodes, "index create items by-size --partition size:N --keys-only", 0);
    let found = query_until(nodes, "items by-size 7.0", |text| text.contains("1 item"));
    assert!(
        found.starts_with("a\t\t{\"id\":{\"S\":\"a\"},\"size\":{\"N\":\"7\"}}\n1 item; lag"),
        "{found}"
    );
}

async fn check_composite(nodes: &Up) {
    nodes.table("sales", r#"{"policy": "register"}"#).await;
    let sales =
        [("a", "bc", 2026, 10), ("a", "bc", 2026, 9), ("ab", "c", 2026, 1), ("a", "bc", 2025, 11)];
    for (key, (shop, town, year, month)) in sales.into_iter().enumerate() {
        let value = json!({ "shop": shop, "town": town, "year": year, "month": month });
        quoit(nodes, &format!("put sales {key} {value}"), 0);
    }
    quoit(nodes, r#"put sales 4 {"shop":"a","town":"bc","year":2026}"#, 0);
    let create = "index create sales by-place --partition /shop --partition /town --sort /year --sort /month";
    assert!(quoit(nodes, &format!("{create} --keys-only"), 0).contains("by-place VALUE VALUE`"));
    assert!(quoit(nodes, "index list sales", 0).contains("/year, /month"));
    let path = "/v1/tables/sales/indexes/by-place";
    let body = json!({ "partition": ["/shop", "/town"], "sort": ["/year", "/month"], "projection": "keys" });
    let same = nodes.ask("PUT", path, &JSON, body.to_string().as_bytes()).await;
    assert_eq!((same.status, &same.json()["partition"]), (200, &body["partition"]), "{same:?}");

    let keys =
        |text: &str| String::from_iter(text.lines().filter_map(|it| Some(it.split_once('\t')?.0)));
    for (words, expected) in [
        ("a bc", "310"),
        ("a bc 2026 --type S,S,N --descending", "01"),
        ("a bc 2026 --type S,S,N --above 9 --sort-type N", "0"),
        ("a bc 2026 9 --type S,S,N,N", "1"),
    ] {
        query_until(nodes, &format!("sales by-place {words}"), |text| keys(text) == expected);
    }
    query_until(nodes, "sales by-place a bc 2026", |text| text.contains("add --type S,S,N"));
    assert!(quoit(nodes, "index verify sales by-place", 0).contains("5 items, 4 of them"));
    for (words, reason) in [
        ("query sales by-place a", "each partition field of the index: /shop, /town"),
        ("query sales by-place a b c d e", "takes at most 4"),
        ("query sales by-place a b c d --from e", "no further field to sort by"),
        ("query sales by-place a b --type N", "one type for each value"),
        ("create sales local --local --sort /a --sort /b", "a local index has one sort field"),
    ] {
        let refusal = quoit(nodes, &format!("index {words}"), 2);
        assert!(refusal.contains(reason), "{refusal}");
    }
    let query = format!("{path}/keys/a/items?and=bc&and=2026&type=S,S,N&to=10&sort_type=N");
    let lines = nodes.ask("GET", &query, &[], b"").await.lines();
    assert_eq!((lines.len(), &lines[0]["key"]), (1, &json!("1")), "{lines:?}");
    assert_eq!(nodes.ask("GET", &format!("{path}/keys/a/items"), &[], b"").await.status, 422);
}
