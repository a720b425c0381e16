//! The refusals for a quota, in the DynamoDB endpoint and in `/v1`.

use super::*;

pub(super) async fn refuse_in_the_form_of_each_api(sdk: &Sdk<'_>) {
    for name in ["tenant", "neighbour"] {
        sdk.done("CreateTable", definition(name, false)).await;
    }
    let item = with(key("a"), json!({ "text": { "S": "x".repeat(300_000) } }));
    let (put, get) = (
        json!({ "TableName": "tenant", "Item": item }),
        json!({ "TableName": "tenant", "Key": key("a") }),
    );
    sdk.done("PutItem", put.clone()).await;
    let ask = async |method, path: &str| {
        sdk.nodes.ask(method, path, &[], if method == "PUT" { b"{}" } else { b"" }).await
    };

    sdk.nodes.run(&["tables", "alter", "tenant", "--max-bytes", "500K"]);
    assert_begins(
        &lasting_refusal(sdk, "PutItem", &put).await,
        "ItemCollectionSizeLimitExceededException: ",
    );
    assert_eq!(ask("PUT", "/v1/tables/tenant/keys/b").await.problem(), (507, "table-full".into()));
    assert_eq!(
        ask("GET", "/v1/tables/tenant").await.json()["quota"],
        json!({ "max_rate": null, "max_bytes": 512_000, "full": true })
    );
    let beside = |action| json!({ "TransactItems": [{ "Put": { "TableName": "neighbour", "Item": key("a") } }, action] });
    assert_begins(
        &sdk.refused("TransactWriteItems", beside(json!({ "Put": put }))).await,
        "ItemCollectionSize",
    );
    sdk.done(
        "TransactWriteItems",
        beside(json!({ "Delete": { "TableName": "tenant", "Key": key("b") } })),
    )
    .await;

    // Each get puts a node into debt for a minute.
    sdk.nodes.run(&["tables", "alter", "tenant", "--max-bytes", "none", "--max-rate", "1"]);
    assert_begins(
        &lasting_refusal(sdk, "GetItem", &get).await,
        "ProvisionedThroughputExceededException: ",
    );
    let refused = ask("GET", "/v1/tables/tenant/keys/a").await;
    assert_eq!(
        (refused.problem(), refused.header("retry-after")),
        ((429, "throttled".into()), "1")
    );
    let puts = json!([{ "PutRequest": { "Item": key("c") } }]);
    let batch = sdk
        .done("BatchWriteItem", json!({ "RequestItems": { "tenant": puts, "neighbour": puts } }))
        .await;
    assert_eq!(batch["UnprocessedItems"], json!({ "tenant": puts }));
    assert!(
        String::from_utf8_lossy(&ask("GET", "/metrics").await.body)
            .contains("# TYPE quoit_quota_refusals counter")
    );
    for name in ["tenant", "neighbour"] {
        sdk.done("DeleteTable", json!({ "TableName": name })).await;
    }
}

/// Repeats an operation until each node has refused it several times in a row. Returns the error.
async fn lasting_refusal(sdk: &Sdk<'_>, operation: &str, input: &Value) -> String {
    wait_for_equal_records(sdk.nodes).await;
    let mut in_a_row = 0;
    until_async(&format!("all nodes refuse {operation}"), async || {
        let answer = sdk.send(sdk.next_node(), operation, input.to_string(), &[]).await;
        in_a_row = if answer.status == 400 { in_a_row + 1 } else { 0 };
        (in_a_row == 10).then(|| error_of(&answer))
    })
    .await
}
