//! Two tenants on one endpoint: neither learns of the other's tables, streams, indexes or tokens of transactions.

use super::*;

fn put(table: &str, token: &str) -> Value {
    let action = json!({ "Put": { "TableName": table, "Item": key(token) } });
    json!({ "TransactItems": [action], "ClientRequestToken": token })
}

#[tokio::test]
async fn a_tenant_learns_nothing_of_another_and_has_each_token_once_for_all_its_tables() {
    let nodes = cluster().start();
    let anybody = Sdk::of(&nodes);
    let stream =
        json!({ "StreamSpecification": { "StreamEnabled": true, "StreamViewType": "KEYS_ONLY" } });
    let mut created = Vec::new();
    for name in ["secret", "own-orders", "own-refunds"] {
        let table = with(definition(name, false), stream.clone());
        created.push(anybody.done("CreateTable", table).await["TableDescription"].take());
    }
    let token =
        |name, tables| nodes.run(&["token", "create", name, "--role", "admin", "--table", tables]);
    let secrets = [token("rival", "secret"), token("tenant", "own-*")];
    let rival = Sdk { name: "rival", secret: secrets[0].trim(), ..anybody.clone() };
    let tenant = Sdk { name: "tenant", secret: secrets[1].trim(), ..anybody.clone() };

    // The rival's table has the first transaction, so its decisions are the registry of all tokens.
    rival.done("TransactWriteItems", put("secret", "once")).await;
    for _ in 0..2 {
        tenant.done("TransactWriteItems", put("own-orders", "once")).await;
        let reused = tenant.refused("TransactWriteItems", put("own-refunds", "once")).await;
        assert_begins(&reused, "IdempotentParameterMismatchException");
    }
    assert_eq!(tenant.get("own-refunds", "once").await, Value::Null);

    for (operation, input) in [
        ("ListTables", json!({})),
        ("ListTables", json!({ "Limit": 1 })),
        ("ListTables", json!({ "ExclusiveStartTableName": "own-refunds" })),
        ("ListStreams", json!({})),
        ("ListStreams", json!({ "Limit": 2 })),
        ("DescribeTable", json!({ "TableName": "own-absent" })),
        ("GetItem", json!({ "TableName": "own-absent", "Key": key("a") })),
        ("DeleteTable", json!({ "TableName": "own-absent" })),
        ("Scan", json!({ "TableName": "own-orders", "IndexName": "absent" })),
        ("ExecuteStatement", json!({ "Statement": "SELECT * FROM \"own-absent\"" })),
        ("TransactWriteItems", put("own-absent", "other")),
    ] {
        let answer = tenant.send(0, operation, input.to_string(), &[]).await;
        let body = String::from_utf8_lossy(&answer.body);
        assert!(answer.status != 500 && !body.contains("secret"), "{operation}: {body}");
    }

    let (arn, stream) = (&created[0]["TableArn"], &created[0]["LatestStreamArn"]);
    let restore = json!({ "SourceTableArn": arn, "TargetTableName": "own-copy", "UseLatestRestorableTime": true });
    for (operation, input) in [
        ("DescribeTable", json!({ "TableName": arn })),
        ("CreateTable", definition("secret", false)),
        ("DeleteTable", json!({ "TableName": "secret" })),
        ("DescribeTimeToLive", json!({ "TableName": "secret" })),
        ("DescribeContinuousBackups", json!({ "TableName": "secret" })),
        ("DescribeContributorInsights", json!({ "TableName": "secret", "IndexName": "guess" })),
        ("ListTagsOfResource", json!({ "ResourceArn": arn })),
        ("GetResourcePolicy", json!({ "ResourceArn": arn })),
        ("ListStreams", json!({ "TableName": "secret" })),
        ("DescribeStream", json!({ "StreamArn": stream })),
        ("Scan", json!({ "TableName": "secret", "IndexName": "guess" })),
        ("BatchGetItem", json!({ "RequestItems": { "secret": { "Keys": [key("a")] } } })),
        ("ExecuteStatement", json!({ "Statement": "SELECT * FROM secret" })),
        ("TransactWriteItems", put("secret", "other")),
        ("RestoreTableToPointInTime", restore),
    ] {
        let of_absent = input.to_string().replace("secret", "absent").parse().expect("JSON");
        let of_absent = tenant.refused(operation, of_absent).await.replace("absent", "secret");
        assert_begins(&of_absent, "AccessDeniedException");
        assert_eq!(tenant.refused(operation, input).await, of_absent, "{operation}");
    }

    rival.done("DeleteTable", json!({ "TableName": "secret" })).await;
    let reused = tenant.refused("TransactWriteItems", put("own-refunds", "once")).await;
    assert_begins(&reused, "IdempotentParameterMismatchException");
    nodes.stop();
}
