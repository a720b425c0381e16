//! Single items and batches, in the table `orders`.

use super::*;

pub(super) async fn are_written_under_conditions(sdk: &Sdk<'_>) {
    let all_types = json!({
        "id": { "S": "all" }, "n": { "N": "-0.25" }, "b": { "B": "AAE=" }, "t": { "BOOL": true },
        "z": { "NULL": true }, "l": { "L": [{ "S": "" }] }, "m": { "M": { "k": { "N": "1" } } },
        "ss": { "SS": ["a", "b"] }, "ns": { "NS": ["1", "2"] }, "bs": { "BS": ["AA=="] },
    });
    let if_absent = json!({
        "TableName": "orders",
        "Item": all_types,
        "ConditionExpression": "attribute_not_exists(id)",
        "ReturnValuesOnConditionCheckFailure": "ALL_OLD",
    });
    sdk.done("PutItem", if_absent.clone()).await;
    let refused = sdk.send(2, "PutItem", if_absent.to_string(), &[]).await;
    assert_eq!(
        error_of(&refused),
        "ConditionalCheckFailedException: The conditional request failed"
    );
    assert_eq!(refused.json()["Item"], all_types);

    let of_key = json!({ "TableName": "orders", "Key": key("all") });
    let projected =
        json!({ "ProjectionExpression": "m.k, l[1]", "ReturnConsumedCapacity": "TOTAL" });
    let capacity = json!({ "TableName": "orders", "CapacityUnits": 0.5 });
    let read = sdk.done("GetItem", with(of_key.clone(), projected)).await;
    assert_eq!(read, json!({ "Item": { "m": all_types["m"] }, "ConsumedCapacity": capacity }));

    let add = |returned: &str| {
        let values = json!({ ":one": { "N": "1" } });
        let update =
            json!({ "UpdateExpression": "ADD n :one", "ExpressionAttributeValues": values });
        with(with(of_key.clone(), update), json!({ "ReturnValues": returned }))
    };
    let number = |text: &str| json!({ "n": { "N": text } });
    for (returned, expected) in [
        ("UPDATED_OLD", number("-0.25")),
        ("UPDATED_NEW", number("1.75")),
        ("ALL_OLD", with(all_types.clone(), number("1.75"))),
        ("ALL_NEW", with(all_types.clone(), number("3.75"))),
        ("NONE", Value::Null),
    ] {
        assert_eq!(
            sdk.done("UpdateItem", add(returned)).await["Attributes"],
            expected,
            "{returned}"
        );
    }
    let unfit = with(add("NONE"), json!({ "UpdateExpression": "ADD t :one" }));
    assert_begins(
        &sdk.refused("UpdateItem", unfit).await,
        "ValidationException: An operand in the update",
    );

    let expected = |text| json!({ "Expected": { "n": { "Value": { "N": text } } }, "ReturnValues": "ALL_OLD" });
    let error = sdk.refused("DeleteItem", with(of_key.clone(), expected("1"))).await;
    assert_begins(&error, "ConditionalCheckFailedException");
    let deleted = sdk.done("DeleteItem", with(of_key.clone(), expected("4.750"))).await;
    assert_eq!(deleted["Attributes"], with(all_types, number("4.75")));
    assert_eq!(sdk.get("orders", "all").await, Value::Null);

    // An update that only removes creates no item, but an empty one does.
    let removal = json!({ "UpdateExpression": "REMOVE n", "ReturnValues": "ALL_NEW" });
    assert_eq!(sdk.done("UpdateItem", with(of_key.clone(), removal)).await, json!({}));
    assert_eq!(sdk.get("orders", "all").await, Value::Null);
    sdk.done("UpdateItem", of_key).await;
    assert_eq!(sdk.get("orders", "all").await, key("all"));

    let metrics = sdk.nodes.ask_node(2, "GET", "/metrics", &[], b"").await.body;
    let line = r#"{api="dynamodb",operation="PutItem",outcome="condition_false"} 1"#;
    assert!(String::from_utf8_lossy(&metrics).contains(line));
}

pub(super) async fn are_read_and_written_in_batches(sdk: &Sdk<'_>) {
    sdk.done("CreateTable", definition("stock", false)).await;
    let put = |id| json!({ "PutRequest": { "Item": with(key(id), json!({ "n": { "N": "1" } })) } });
    let delete = |id| json!({ "DeleteRequest": { "Key": key(id) } });

    // The fault in the second table keeps the write to the first one from being sent.
    let repeated = json!({ "orders": [put("b")], "stock": [put("c"), delete("c")] });
    let error = sdk.refused("BatchWriteItem", json!({ "RequestItems": repeated })).await;
    assert_eq!(error, "ValidationException: Provided list of item keys contains duplicates");
    assert_eq!(sdk.get("orders", "b").await, Value::Null);

    let writes = json!({ "orders": [put("b"), delete("a")], "stock": [put("c")] });
    let written = sdk.done("BatchWriteItem", json!({ "RequestItems": writes })).await;
    assert_eq!(written, json!({ "UnprocessedItems": {} }));
    let reads = json!({
        "orders": { "Keys": [key("a"), key("b")], "ProjectionExpression": "id" },
        "stock": { "Keys": [key("c")] },
    });
    let items = json!({ "orders": [key("b")], "stock": [put("c")["PutRequest"]["Item"]] });
    let read = sdk.done("BatchGetItem", json!({ "RequestItems": reads })).await;
    assert_eq!(read, json!({ "Responses": items, "UnprocessedKeys": {} }));
}
