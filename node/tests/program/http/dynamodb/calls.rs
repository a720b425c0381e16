//! Calls that an SDK repeats, as it does when an answer is lost.

use super::*;

/// Sends an attempt of the call `invocation`.
pub(super) async fn attempt(
    sdk: &Sdk<'_>,
    node: usize,
    call: (&str, u32),
    operation: &str,
    input: &Value,
) -> Answer {
    let (invocation, number) = (call.0, format!("attempt={}; max=9", call.1));
    let headers = [("amz-sdk-invocation-id", invocation), ("amz-sdk-request", &number)];
    sdk.send(node, operation, input.to_string(), &headers).await
}

/// Sends a call twice to one node and then to each of the others. All attempts must succeed.
pub(super) async fn repeat(
    sdk: &Sdk<'_>,
    invocation: &str,
    operation: &str,
    input: &Value,
) -> Vec<Value> {
    let mut outputs = Vec::new();
    for (number, node) in (1..).zip([0, 0, 1, 2]) {
        let answer = attempt(sdk, node, (invocation, number), operation, input).await;
        assert_eq!(answer.status, 200, "attempt {number} of {operation}: {answer:?}");
        outputs.push(answer.json());
    }
    outputs
}

pub(super) async fn that_write_items_are_made_once(sdk: &Sdk<'_>) {
    let create = json!({
        "TableName": "stock",
        "Item": key("counter"),
        "ConditionExpression": "attribute_not_exists(id)",
    });
    repeat(sdk, "create", "PutItem", &create).await;
    let other = attempt(sdk, 0, ("another", 1), "PutItem", &create).await;
    assert_begins(&error_of(&other), "ConditionalCheckFailedException");

    let add = json!({
        "TableName": "stock",
        "Key": key("counter"),
        "AttributeUpdates": { "n": { "Action": "ADD", "Value": { "N": "1" } } },
        "ReturnValues": "UPDATED_NEW",
    });
    for (invocation, sum) in [("first", "1"), ("second", "2")] {
        let output = json!({ "Attributes": { "n": { "N": sum } } });
        assert_eq!(repeat(sdk, invocation, "UpdateItem", &add).await, vec![output; 4]);
    }
    // The first node remembers the answer. The key shows only that the call is done.
    let late = attempt(sdk, 0, ("first", 5), "UpdateItem", &add).await;
    assert_eq!(late.json()["Attributes"]["n"]["N"], "1");
    assert_eq!(sdk.get("stock", "counter").await["n"]["N"], "2");

    // The repetition of a batch must not undo the update that came after its first attempt.
    let puts = ["counter", "other"].map(|id| json!({ "PutRequest": { "Item": key(id) } }));
    let batch = json!({ "RequestItems": { "stock": puts } });
    assert_eq!(attempt(sdk, 0, ("batch", 1), "BatchWriteItem", &batch).await.status, 200);
    sdk.done("UpdateItem", add).await;
    for (number, node) in [(2, 0), (3, 1)] {
        let again = attempt(sdk, node, ("batch", number), "BatchWriteItem", &batch).await;
        assert_eq!(again.json(), json!({ "UnprocessedItems": {} }));
    }
    assert_eq!(sdk.get("stock", "counter").await["n"]["N"], "1");
    assert_eq!(sdk.get("stock", "other").await, key("other"));
}

pub(super) async fn whose_first_attempt_is_late_replace_no_later_write(sdk: &Sdk<'_>) {
    let put = json!({ "TableName": "stock", "Item": key("late") });
    assert_eq!(attempt(sdk, 1, ("late", 2), "PutItem", &put).await.status, 200);
    let change = json!({ "AttributeUpdates": { "v": { "Value": { "S": "new" } } } });
    sdk.done("UpdateItem", with(json!({ "TableName": "stock", "Key": key("late") }), change)).await;
    let slow = Sdk { delay_s: 5, ..sdk.clone() };
    // No SDK waits for the answer to an attempt that it has repeated.
    assert_eq!(attempt(&slow, 0, ("late", 1), "PutItem", &put).await.status, 500);
    // No fence would be left for an attempt that is much older.
    let old = Sdk { delay_s: 3_600, ..sdk.clone() };
    assert_ne!(attempt(&old, 0, ("old", 1), "PutItem", &put).await.status, 200);
    assert_eq!(sdk.get("stock", "late").await["v"]["S"], "new");
    // A client whose clock is behind can still write.
    assert_eq!(attempt(&slow, 0, ("slow", 1), "PutItem", &put).await.status, 200);
    assert_eq!(sdk.get("stock", "late").await, key("late"));
}

pub(super) async fn that_change_tables_succeed_once(sdk: &Sdk<'_>) {
    let (name, create) = (json!({ "TableName": "again" }), definition("again", false));
    let created = repeat(sdk, "create", "CreateTable", &create).await;
    assert!(created.iter().all(|output| *output == created[0]), "{created:?}");
    let enabled =
        json!({ "TimeToLiveSpecification": { "Enabled": true, "AttributeName": "until" } });
    let enable = with(name.clone(), enabled);
    repeat(sdk, "enable", "UpdateTimeToLive", &enable).await;
    let protect = with(name.clone(), json!({ "DeletionProtectionEnabled": true }));
    repeat(sdk, "protect", "UpdateTable", &protect).await;
    sdk.done("UpdateTable", with(name.clone(), json!({ "DeletionProtectionEnabled": false })))
        .await;
    // Late attempts find their calls, although other changes came in between. The table stays unprotected.
    assert_eq!(attempt(sdk, 0, ("enable", 5), "UpdateTimeToLive", &enable).await.status, 200);
    assert_eq!(attempt(sdk, 0, ("protect", 5), "UpdateTable", &protect).await.status, 200);
    repeat(sdk, "delete", "DeleteTable", &name).await;
    let other = attempt(sdk, 0, ("another", 1), "DeleteTable", &name).await;
    assert_begins(&error_of(&other), "ResourceNotFoundException");

    sdk.done("CreateTable", create).await;
    assert_eq!(attempt(sdk, 0, ("delete", 5), "DeleteTable", &name).await.status, 200);
    let elsewhere = attempt(sdk, 1, ("delete", 6), "DeleteTable", &name).await;
    assert_begins(&error_of(&elsewhere), "ResourceInUseException");
    sdk.done("DescribeTable", name).await;
}
