//! Tokens as access keys, their roles, and the audit log.

use super::*;

pub(super) async fn are_those_of_the_token(anybody: &Sdk<'_>) {
    let data = anybody.nodes.directory.path().join("data");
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
    ] {
        let answer = shop.send(0, operation, input.to_string(), &[]).await;
        assert_begins(&error_of(&answer), "AccessDeniedException: shop may not");
    }
    assert_eq!(shop.get("orders", "forbidden").await, Value::Null);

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
