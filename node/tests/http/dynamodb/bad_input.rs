//! Requests that must be refused.

use super::*;

pub(super) async fn is_refused_and_changes_nothing(sdk: &Sdk<'_>) {
    let put = |value: &str, more: &str| {
        format!(r#"{{"TableName": "stock", "Item": {{"id": {{"S": "bad"}}, "v": {value}}}{more}}}"#)
    };
    let deep = format!(r#"{}{{"S": ""}}{}"#, r#"{"L": ["#.repeat(1_000), "]}".repeat(1_000));
    let long = format!(r#", "ConditionExpression": "{}""#, "(".repeat(1 << 20));
    let cases = [
        (put(r#"{"S": "#, ""), "SerializationException"),
        (put(&deep, ""), "ValidationException: Nesting Levels have exceeded supported limits"),
        (
            put(r#"{"S": ""}"#, &long),
            "ValidationException: Invalid ConditionExpression: Expression size",
        ),
        (put(r#"{"N": "1E+999999999"}"#, ""), "ValidationException: Number overflow"),
    ];
    for (body, error) in cases {
        let answer = sdk.send(0, "PutItem", body, &[]).await;
        assert_eq!(answer.status, 400);
        assert_begins(&error_of(&answer), error);
    }
    let error = sdk.refused("TransactWriteItems", json!({})).await;
    assert_begins(&error, "UnknownOperationException: Quoit does not support");

    // These two are answered before their bodies are sent.
    let head = |more: &str| {
        let target = "X-Amz-Target: DynamoDB_20120810.PutItem";
        let body = "Content-Length: 100000000\r\nExpect: 100-continue";
        format!(
            "POST / HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n{target}\r\n{body}\r\n{more}\r\n"
        )
    };
    let unsigned = client::send_raw(sdk.nodes.address(0), &head("")).await;
    assert!(unsigned.contains("#MissingAuthenticationTokenException"), "{unsigned}");
    let signature = "Authorization: AWS4-HMAC-SHA256 Credential=any/20260101/r/dynamodb/aws4_request, \
        SignedHeaders=host, Signature=0\r\nX-Amz-Date: 20260101T000000Z\r\n";
    assert_begins(&client::send_raw(sdk.nodes.address(0), &head(signature)).await, "HTTP/1.1 413");
    assert_eq!(sdk.get("stock", "bad").await, Value::Null);
}
