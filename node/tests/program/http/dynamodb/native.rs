//! Tables that the commands or `/v1` have created. Their schemas have no settings.

use super::*;

pub(super) async fn tables_are_served_too(sdk: &Sdk<'_>) {
    let json = [("content-type", "application/json")];
    let options = br#"{"key": "id:S", "ttl_attribute": "until"}"#;
    assert_eq!(sdk.nodes.ask("PUT", "/v1/tables/by-v1", &json, options).await.status, 201);
    assert_eq!(sdk.nodes.ask("PUT", "/v1/tables/by-v1/keys/a", &[], b"{}").await.status, 201);
    let ask = async |operation: &str, input: Value| {
        // Only this node is certain to know the table already.
        let answer = sdk.send(0, operation, input.to_string(), &[]).await;
        assert_eq!(answer.status, 200, "{operation}: {answer:?}");
        answer.json()
    };
    let name = json!({ "TableName": "by-v1" });
    let described = ask("DescribeTable", name.clone()).await;
    assert_eq!(described["Table"]["KeySchema"], definition("by-v1", false)["KeySchema"]);
    assert_eq!(described["Table"]["TableStatus"], "ACTIVE");
    let expiry = ask("DescribeTimeToLive", name.clone()).await;
    assert_eq!(expiry["TimeToLiveDescription"]["AttributeName"], "until");
    assert_eq!(
        ask("GetItem", json!({ "TableName": "by-v1", "Key": key("a") })).await["Item"],
        key("a")
    );
    ask("PutItem", json!({ "TableName": "by-v1", "Item": key("b") })).await;
    assert_eq!(sdk.nodes.ask("GET", "/v1/tables/by-v1/keys/b", &[], b"").await.json(), key("b"));
    ask("DeleteTable", name).await;
}
