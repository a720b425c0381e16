//! Tokens as access keys, their roles, and the audit log.

use super::*;

pub(super) async fn are_those_of_the_token(anybody: &Sdk<'_>) {
    let data = anybody.nodes.directory.path().join("data");
    let of_streams = streams::requests(anybody).await;
    let mut create = Command::new(PROGRAM);
    create
        .arg("--client")
        .arg(&data)
        .args("token create shop --role read-write --table orders".split(' '));
    let created = create.output().expect("the program runs");
    assert!(created.status.success(), "{created:?}");
    let secret = String::from_utf8(created.stdout).expect("text");
    let shop = Sdk { name: "shop", secret: secret.trim(), ..anybody.clone() };
    let guess = Sdk { secret: "guessed", ..shop.clone() };
    assert_begins(&anybody.refused("ListTables", json!({})).await, "UnrecognizedClientException");
    assert_begins(&guess.refused("ListTables", json!({})).await, "InvalidSignatureException");
    assert_eq!(shop.done("ListTables", json!({})).await, json!({ "TableNames": ["orders"] }));

    let puts = json!([{ "PutRequest": { "Item": key("forbidden") } }]);
    for (operation, input) in [
        ("BatchWriteItem", json!({ "RequestItems": { "orders": puts, "stock": puts } })),
        ("Scan", json!({ "TableName": "stock" })),
        ("DescribeTable", json!({ "TableName": "absent" })),
        ("DeleteTable", json!({ "TableName": "orders" })),
    ]
    .into_iter()
    .chain(of_streams)
    {
        let answer = shop.send(0, operation, input.to_string(), &[]).await;
        assert_begins(&error_of(&answer), "AccessDeniedException: shop may not");
    }
    assert_eq!(shop.done("ListStreams", json!({})).await, json!({ "Streams": [] }));
    assert_eq!(shop.get("orders", "forbidden").await, Value::Null);

    // The client sees the size of its own table only. The web page shows all tables, so it is refused.
    let bearer = format!("Bearer {}", shop.secret);
    let get = async |path| shop.nodes.ask("GET", path, &[("authorization", &bearer)], b"").await;
    let listed = get("/v1/tables?size=true").await.json();
    let tables = listed["tables"].as_array().expect("a list");
    let with_size = tables.iter().filter(|table| table.get("bytes_estimate").is_some());
    assert_eq!(with_size.map(|table| &table["name"]).collect::<Vec<_>>(), ["orders"], "{listed}");
    for path in ["/v1/tables/stock?size=true", "/ui/cluster.json"] {
        assert_eq!(get(path).await.problem(), (403, "forbidden".into()), "{path}");
    }

    let began = std::time::Instant::now();
    for (action, outcome) in
        [("CreateTable", "done"), ("BatchWriteItem", "forbidden"), ("DeleteTable", "forbidden")]
    {
        let is_wanted = |entry: Value| entry["action"] == action && entry["outcome"] == outcome;
        let read =
            || std::fs::read_to_string(data.join("n1/data/audit.jsonl")).expect("it has entries");
        while !read().lines().filter_map(|line| serde_json::from_str(line).ok()).any(is_wanted) {
            assert!(began.elapsed() < LIMIT, "{action} is not in the audit log:\n{}", read());
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
}
