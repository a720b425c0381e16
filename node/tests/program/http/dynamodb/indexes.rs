//! Global and local secondary indexes.

use quoit_client::tracking::{IndexDefinition, IndexField, IndexKind, TrackingChange};
use quoit_client::{SchemaKey, SchemaKeyType};

use super::pages::{all_pages, put_all};
use super::*;

const TABLE: &str = "scores";

/// An item of the player `id`. Days that differ by 3 have equal points, so pages end among equal keys of an index.
fn score(id: &str, day: i64) -> Value {
    json!({
        "id": { "S": id },
        "day": { "N": day.to_string() },
        "game": { "S": "go" },
        "points": { "N": (day % 3 * 6 - 2).to_string() },
        "place": { "S": format!("{}{}", if day % 2 == 0 { "bar" } else { "club" }, 9 - day) },
        "note": { "S": "rain" },
    })
}

fn scores() -> Vec<Value> {
    ["ann", "bo"].into_iter().flat_map(|id| (0..6).map(move |day| score(id, day))).collect()
}

pub(super) fn index(name: &str, keys: &[&str], projection: Value) -> Value {
    let roles = keys.iter().zip(["HASH", "RANGE"]);
    let keys: Value =
        roles.map(|(name, role)| json!({ "AttributeName": name, "KeyType": role })).collect();
    json!({ "IndexName": name, "KeySchema": keys, "Projection": projection })
}

pub(super) fn attributes(keys: &[(&str, &str)]) -> Value {
    keys.iter()
        .map(|(name, kind)| json!({ "AttributeName": name, "AttributeType": kind }))
        .collect()
}

/// A Query of the index `by-points` for the game, or of `by-place` for one player, with a further key condition.
fn query(index: &str, condition: &str, values: Value) -> Value {
    let (name, value) = if index == "by-place" { ("id", "ann") } else { ("game", "go") };
    json!({
        "TableName": TABLE,
        "IndexName": index,
        "KeyConditionExpression": format!("{name} = :key {condition}"),
        "ExpressionAttributeValues": with(json!({ ":key": { "S": value } }), values),
    })
}

fn part_of(item: &Value, names: &[&str]) -> Value {
    Value::Object(names.iter().map(|name| ((*name).to_owned(), item[name].clone())).collect())
}

fn sorted(mut items: Vec<Value>) -> Vec<Value> {
    items.sort_by_key(|item| (item["id"].to_string(), item["day"].to_string()));
    items
}

pub(super) async fn are_read_like_tables(sdk: &Sdk<'_>) {
    let included = json!({ "ProjectionType": "INCLUDE", "NonKeyAttributes": ["place"] });
    let keys = [("id", "S"), ("day", "N"), ("game", "S"), ("points", "N"), ("place", "S")];
    let indexes = json!({
        "AttributeDefinitions": attributes(&keys),
        "GlobalSecondaryIndexes": [index("by-points", &["game", "points"], included)],
        "LocalSecondaryIndexes": [index("by-place", &["id", "place"], json!({ "ProjectionType": "KEYS_ONLY" }))],
    });
    let created = sdk.done("CreateTable", with(definition(TABLE, true), indexes)).await;
    assert_eq!(created["TableDescription"]["GlobalSecondaryIndexes"][0]["IndexStatus"], "ACTIVE");
    put_all(sdk, TABLE, &scores()).await;
    // This item is in neither index.
    sdk.put(TABLE, part_of(&score("ann", 7), &["id", "day", "game"])).await;
    sdk.until_all("Query", query("by-points", "", json!({})), |page| page["Count"] == 12).await;

    check_global_queries(sdk).await;
    check_local_queries(sdk).await;
    check_scans(sdk).await;
    check_refusals(sdk).await;
    check_costs_of_writes(sdk).await;
    let counted = |it: &Value| it["Table"]["GlobalSecondaryIndexes"][0]["ItemCount"] == 12;
    sdk.until("DescribeTable", json!({ "TableName": TABLE }), counted).await;
}

async fn check_global_queries(sdk: &Sdk<'_>) {
    let points = |item: &Value| -> i64 {
        item["points"]["N"].as_str().and_then(|it| it.parse().ok()).expect("a number")
    };
    let four = || json!({ ":a": { "N": "4" } });
    let cases: [(&str, Value, &[i64]); 7] = [
        ("", json!({}), &[-2, 4, 10]),
        ("AND points = :a", four(), &[4]),
        ("AND points < :a", four(), &[-2]),
        ("AND points <= :a", four(), &[-2, 4]),
        ("AND points > :a", four(), &[10]),
        ("AND points >= :a", four(), &[4, 10]),
        ("AND points BETWEEN :b AND :a", with(four(), json!({ ":b": { "N": "-2" } })), &[-2, 4]),
    ];
    for (condition, values, wanted) in cases {
        let input = with(query("by-points", condition, values), json!({ "Limit": 3 }));
        let up = all_pages(sdk, "Query", input.clone()).await.concat();
        let mut down = all_pages(sdk, "Query", with(input, json!({ "ScanIndexForward": false })))
            .await
            .concat();
        down.reverse();
        assert!(up == down && up.is_sorted_by_key(points), "{condition}: {up:?} {down:?}");
        let items = scores().into_iter().filter(|item| wanted.contains(&points(item)));
        let entries: Vec<_> =
            items.map(|it| part_of(&it, &["id", "day", "game", "points", "place"])).collect();
        assert_eq!(sorted(up), entries, "{condition}");
    }

    let first =
        json!({ "Limit": 1, "ProjectionExpression": "place", "ReturnConsumedCapacity": "INDEXES" });
    let page = sdk.done("Query", with(query("by-points", "", json!({})), first)).await;
    let last = &page["LastEvaluatedKey"];
    assert_eq!(&part_of(last, &["id", "day", "game", "points"]), last);
    assert_eq!(page["Items"][0], part_of(&page["Items"][0], &["place"]));
    let cost = json!({
        "TableName": TABLE,
        "CapacityUnits": 0.5,
        "Table": { "CapacityUnits": 0.0 },
        "GlobalSecondaryIndexes": { "by-points": { "CapacityUnits": 0.5 } },
    });
    assert_eq!(page["ConsumedCapacity"], cost);

    let filter = json!({ "FilterExpression": "id = :id", "Select": "COUNT" });
    let page = sdk
        .done("Query", with(query("by-points", "", json!({ ":id": { "S": "bo" } })), filter))
        .await;
    assert_eq!(page, json!({ "Count": 6, "ScannedCount": 12 }));
}

async fn check_local_queries(sdk: &Sdk<'_>) {
    let bars = query("by-place", "AND begins_with(place, :a)", json!({ ":a": { "S": "bar" } }));
    let bars = with(bars, json!({ "ConsistentRead": true, "Limit": 2 }));
    let cases: [(Value, &[&str]); 3] = [
        (json!({}), &["id", "day", "place"]),
        (json!({ "ProjectionExpression": "note, place" }), &["note", "place"]),
        (json!({ "Select": "ALL_ATTRIBUTES" }), &["id", "day", "game", "points", "place", "note"]),
    ];
    for (selection, names) in cases {
        let found = all_pages(sdk, "Query", with(bars.clone(), selection)).await.concat();
        assert_eq!(found, [4, 2, 0].map(|day| part_of(&score("ann", day), names)));
    }
    // A page that is interrupted before its first row ends with such a position. This one is before all entries of "ann".
    let position = json!({ "quoit:partition": { "B": "YW5u" }, "quoit:sort": { "B": "" } });
    let continued = with(bars.clone(), json!({ "ExclusiveStartKey": position }));
    assert_eq!(all_pages(sdk, "Query", continued).await.concat().len(), 3);
    let fetching = json!({ "Select": "ALL_ATTRIBUTES", "ReturnConsumedCapacity": "INDEXES" });
    let cost = sdk.done("Query", with(bars, fetching)).await["ConsumedCapacity"].take();
    let parts = [&cost["Table"], &cost["LocalSecondaryIndexes"]["by-place"], &cost];
    assert_eq!(parts.map(|part| part["CapacityUnits"].as_f64()), [2.0, 1.0, 3.0].map(Some));
}

async fn check_scans(sdk: &Sdk<'_>) {
    let cases: [(&str, &[&str]); 2] = [
        ("by-points", &["id", "day", "game", "points", "place"]),
        ("by-place", &["id", "day", "place"]),
    ];
    for (name, projected) in cases {
        let mut found = Vec::new();
        for segment in 0..2 {
            let scan = json!({ "TableName": TABLE, "IndexName": name, "Limit": 5, "Segment": segment, "TotalSegments": 2 });
            found.extend(all_pages(sdk, "Scan", scan).await.concat());
        }
        assert_eq!(
            sorted(found),
            scores().iter().map(|it| part_of(it, projected)).collect::<Vec<_>>()
        );
    }
}

async fn check_refusals(sdk: &Sdk<'_>) {
    let start = part_of(&score("ann", 1), &["id", "day", "game", "points"]);
    let start = |more: Value| json!({ "ExclusiveStartKey": with(start.clone(), more) });
    let foreign = json!({ "quoit:partition": { "B": "AA==" }, "quoit:sort": { "B": "" } });
    for (members, expected) in [
        (json!({ "IndexName": "absent" }), "does not have the specified index: absent"),
        (json!({ "ConsistentRead": true }), "Consistent reads are not supported on global"),
        (json!({ "Select": "ALL_ATTRIBUTES" }), "because its projection type is not ALL"),
        (json!({ "ProjectionExpression": "note, place" }), "by-points does not project [note]"),
        (json!({ "FilterExpression": "note = :key" }), "one or more filter attributes: [note]"),
        (json!({ "FilterExpression": "points = :key" }), "Primary key attribute: points"),
        (json!({ "KeyConditionExpression": "id = :key" }), "missed key schema element: game"),
        (
            json!({ "ExclusiveStartKey": part_of(&score("ann", 1), &["id", "day"]) }),
            "starting key is invalid",
        ),
        (start(json!({ "note": { "S": "rain" } })), "starting key is invalid"),
        (start(json!({ "points": { "S": "4" } })), "does not match the schema"),
        (start(json!({ "game": { "S": "chess" } })), "outside query boundaries"),
        (json!({ "ExclusiveStartKey": foreign }), "of another query"),
    ] {
        let error = sdk.refused("Query", with(query("by-points", "", json!({})), members)).await;
        assert!(error.starts_with("ValidationException") && error.contains(expected), "{error}");
    }
}

async fn check_costs_of_writes(sdk: &Sdk<'_>) {
    // An entry whose key changes is deleted and written. The local index does not project the points.
    for (attribute, value, global, local) in [
        ("note", json!({ "S": "sun" }), None, None),
        ("points", json!({ "N": "99" }), Some(2.0), None),
        ("place", json!({ "S": "home" }), Some(1.0), Some(2.0)),
    ] {
        let update = json!({
            "TableName": TABLE,
            "Key": part_of(&score("bo", 0), &["id", "day"]),
            "AttributeUpdates": { attribute: { "Value": value } },
            "ReturnConsumedCapacity": "INDEXES",
            "ReturnItemCollectionMetrics": "SIZE",
        });
        let output = sdk.done("UpdateItem", update).await;
        let units = |kind: &str, name: &str| {
            output["ConsumedCapacity"][kind][name]["CapacityUnits"].as_f64()
        };
        let found = (
            units("GlobalSecondaryIndexes", "by-points"),
            units("LocalSecondaryIndexes", "by-place"),
        );
        assert_eq!((found, output.get("Attributes")), ((global, local), None), "{output}");
        assert_eq!(output["ItemCollectionMetrics"]["ItemCollectionKey"], key("bo"));
    }
}

pub(super) async fn are_added_to_tables_with_items_by_any_client(sdk: &Sdk<'_>) {
    // No write could give an item this key once the index exists, so the item gets no entry.
    let long = with(
        part_of(&score("cy", 0), &["id", "day"]),
        json!({ "note": { "S": "x".repeat(3_000) } }),
    );
    sdk.put(TABLE, long).await;
    let creation =
        json!({ "Create": index("by-note", &["note"], json!({ "ProjectionType": "ALL" })) });
    let update = json!({
        "TableName": TABLE,
        "AttributeDefinitions": attributes(&[("note", "S")]),
        "GlobalSecondaryIndexUpdates": [creation],
    });
    let updated = sdk.done("UpdateTable", update).await["TableDescription"].take();
    let described = &updated["GlobalSecondaryIndexes"][1];
    assert_eq!(
        (&described["IndexStatus"], &described["Backfilling"]),
        (&json!("CREATING"), &json!(true))
    );

    let client = sdk.nodes.client_async().await;
    let day = IndexField::Attribute(SchemaKey::new("day", SchemaKeyType::Number));
    let by_day = IndexDefinition::new("by-day", IndexKind::Global(day), None);
    client
        .change_tracking(TABLE, [TrackingChange::CreateIndex(by_day)])
        .await
        .expect("all nodes are up");
    let are_active = |it: &Value| {
        let indexes = it["Table"]["GlobalSecondaryIndexes"].as_array().expect("a list");
        indexes.len() == 3
            && indexes.iter().all(|it| it["IndexStatus"] == "ACTIVE" && it["Backfilling"].is_null())
    };
    let table = sdk.until_all("DescribeTable", json!({ "TableName": TABLE }), are_active).await;
    let native = &table["Table"]["GlobalSecondaryIndexes"][2];
    assert_eq!(
        &with(native.clone(), index("by-day", &["day"], json!({ "ProjectionType": "ALL" }))),
        native
    );
    for (name, limit, count) in [("by-note", 1, 12), ("by-day", 100, 14)] {
        let whole = json!({ "TableName": TABLE, "IndexName": name });
        sdk.until_all("Scan", whole.clone(), |page| page["Count"] == count).await;
        let scan = with(whole, json!({ "Limit": limit }));
        assert_eq!(all_pages(sdk, "Scan", scan).await.concat().len(), count, "{name}");
    }

    let deletion = json!({ "TableName": TABLE, "GlobalSecondaryIndexUpdates": [{ "Delete": { "IndexName": "by-day" } }] });
    sdk.done("UpdateTable", deletion).await;
    let is_gone = |it: &Value| it["Table"]["GlobalSecondaryIndexes"][2].is_null();
    sdk.until_all("DescribeTable", json!({ "TableName": TABLE }), is_gone).await;
    let error = sdk.refused("Scan", json!({ "TableName": TABLE, "IndexName": "by-day" })).await;
    assert!(error.ends_with("does not have the specified index: by-day"), "{error}");
    sdk.done("DeleteTable", json!({ "TableName": TABLE })).await;
}
