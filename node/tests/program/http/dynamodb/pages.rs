//! Query and Scan, and the limits on the size of answers.

use super::*;

const DAYS: [i64; 7] = [-20, -3, 0, 2, 10, 11, 100];

fn entry(id: &str, day: i64) -> Value {
    with(key(id), json!({ "day": { "N": day.to_string() } }))
}

/// Follows `LastEvaluatedKey` to the end, and returns the items of each page.
pub(super) async fn all_pages(sdk: &Sdk<'_>, operation: &str, mut input: Value) -> Vec<Vec<Value>> {
    let mut pages = Vec::new();
    loop {
        let mut page = sdk.done(operation, input.clone()).await;
        let items = page["Items"].as_array().expect("a list").clone();
        assert_eq!(page["Count"], items.len());
        pages.push(items);
        input["ExclusiveStartKey"] = page["LastEvaluatedKey"].take();
        if input["ExclusiveStartKey"].is_null() {
            return pages;
        }
    }
}

pub(super) async fn put_all(sdk: &Sdk<'_>, table: &str, items: &[Value]) {
    for batch in items.chunks(25) {
        let writes: Value =
            batch.iter().map(|item| json!({ "PutRequest": { "Item": item } })).collect();
        let written =
            sdk.done("BatchWriteItem", json!({ "RequestItems": { table: writes } })).await;
        assert_eq!(written["UnprocessedItems"], json!({}));
    }
}

pub(super) async fn of_a_query_go_in_both_directions(sdk: &Sdk<'_>) {
    sdk.done("CreateTable", definition("diary", true)).await;
    let flagged = |day: i64| {
        let flag = if day % 2 == 0 { "even" } else { "odd" };
        with(entry("alice", day), json!({ flag: { "NULL": true } }))
    };
    put_all(sdk, "diary", &DAYS.map(flagged)).await;
    let query = json!({
        "TableName": "diary",
        "KeyConditionExpression": "id = :id AND #day > :first",
        "ExpressionAttributeNames": { "#day": "day" },
        "ExpressionAttributeValues": { ":id": { "S": "alice" }, ":first": { "N": "-20" } },
    });
    let cases: [(Value, &[&[i64]]); 6] = [
        (json!({}), &[&DAYS[1..]]),
        (json!({ "Limit": 4 }), &[&[-3, 0, 2, 10], &[11, 100]]),
        // A page that reaches the limit does not know that it is the last one.
        (json!({ "Limit": 3, "ScanIndexForward": false }), &[&[100, 11, 10], &[2, 0, -3], &[]]),
        (json!({ "ExclusiveStartKey": entry("alice", 5) }), &[&[10, 11, 100]]),
        (
            json!({ "ExclusiveStartKey": entry("alice", 5), "ScanIndexForward": false }),
            &[&[2, 0, -3]],
        ),
        (json!({ "Limit": 4, "FilterExpression": "attribute_exists(odd)" }), &[&[-3], &[11]]),
    ];
    for (more, days) in cases {
        let expected: Vec<Vec<_>> =
            days.iter().map(|page| page.iter().copied().map(flagged).collect()).collect();
        assert_eq!(
            all_pages(sdk, "Query", with(query.clone(), more.clone())).await,
            expected,
            "{more}"
        );
    }
    let counted = sdk.done("Query", with(query.clone(), json!({ "Select": "COUNT" }))).await;
    assert_eq!(counted, json!({ "Count": 6, "ScannedCount": 6 }));
    let elsewhere = with(query, json!({ "ExclusiveStartKey": entry("bob", 5) }));
    assert!(sdk.refused("Query", elsewhere).await.contains("outside query boundaries"));
}

pub(super) async fn of_all_segments_have_each_item_once(sdk: &Sdk<'_>) {
    let others: Vec<_> = (0..40).map(|number| entry(&format!("user {number}"), number)).collect();
    put_all(sdk, "diary", &others).await;
    let scan = json!({ "TableName": "diary", "AttributesToGet": ["id", "day"] });
    let whole = all_pages(sdk, "Scan", scan.clone()).await.concat();
    assert_eq!(whole.len(), others.len() + DAYS.len());
    assert!(others.iter().all(|item| whole.contains(item)));

    let segment =
        |number| with(scan.clone(), json!({ "Segment": number, "TotalSegments": 3, "Limit": 5 }));
    let mut in_parts = Vec::new();
    for number in 0..3 {
        in_parts.push(all_pages(sdk, "Scan", segment(number)).await.concat());
    }
    assert_eq!(in_parts.concat(), whole);
    let wrong = with(segment(0), json!({ "ExclusiveStartKey": in_parts[1][0] }));
    assert!(sdk.refused("Scan", wrong).await.contains("with correct Segment"));
}

pub(super) async fn and_batches_end_at_their_sizes(sdk: &Sdk<'_>) {
    // Each control character takes six bytes in JSON. So a few items are enough for the limit of a batch.
    let large =
        |day| with(entry("large", day), json!({ "text": { "S": "\u{1}".repeat(390 << 10) } }));
    for day in 0..8 {
        sdk.put("diary", large(day)).await;
    }
    let condition =
        json!({ "id": { "ComparisonOperator": "EQ", "AttributeValueList": [{ "S": "large" }] } });
    let query =
        json!({ "TableName": "diary", "KeyConditions": condition, "AttributesToGet": ["day"] });
    let pages = all_pages(sdk, "Query", query).await;
    assert_eq!(pages.iter().map(Vec::len).collect::<Vec<_>>(), [3, 3, 2]);

    let keys: Value = (0..8).map(|day| entry("large", day)).collect();
    let reads = json!({ "diary": { "Keys": keys, "ConsistentRead": true } });
    let mut first = sdk.done("BatchGetItem", json!({ "RequestItems": reads })).await;
    assert_eq!(first["UnprocessedKeys"]["diary"]["ConsistentRead"], true);
    let second =
        sdk.done("BatchGetItem", json!({ "RequestItems": first["UnprocessedKeys"].take() })).await;
    assert_eq!(second["UnprocessedKeys"], json!({}));
    let items =
        [&first, &second].map(|read| read["Responses"]["diary"].as_array().expect("a list"));
    assert_eq!(items.map(Vec::len), [7, 1]);
    assert!(items[0].iter().all(|item| item["day"] != items[1][0]["day"]));
}
