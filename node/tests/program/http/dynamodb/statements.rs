//! PartiQL.

use super::calls::repeat;
use super::indexes::{attributes, index};
use super::transactions::reasons;
use super::*;

pub(super) const TABLE: &str = "logbook";

pub(super) fn list(texts: &[&str]) -> Value {
    texts.iter().map(|text| json!({ "Statement": text })).collect()
}

async fn items(sdk: &Sdk<'_>, text: &str) -> Value {
    sdk.done("ExecuteStatement", json!({ "Statement": text })).await["Items"].take()
}

fn number(value: i64) -> Value {
    json!({ "N": value.to_string() })
}

pub(super) async fn write_single_items(sdk: &Sdk<'_>) {
    let all = json!({ "ProjectionType": "ALL" });
    let options = json!({
        "AttributeDefinitions": attributes(&[("id", "S"), ("day", "N"), ("mood", "S")]),
        "GlobalSecondaryIndexes": [index("by-mood", &["mood", "day"], all)],
        "LocalSecondaryIndexes": [index("own-moods", &["id", "mood"], json!({ "ProjectionType": "KEYS_ONLY" }))],
        "StreamSpecification": { "StreamEnabled": true, "StreamViewType": "KEYS_ONLY" },
    });
    sdk.done("CreateTable", with(definition(TABLE, true), options)).await;
    let refused =
        async |text: &str| sdk.refused("ExecuteStatement", json!({ "Statement": text })).await;
    const KEY: &str = "WHERE id = 'zed' AND day = 1";

    // Its repetitions would find the item.
    let insert = "INSERT INTO logbook VALUE {'id': 'zed', 'day': 1, 'n': 0, 'tags': <<'a'>>}";
    repeat(sdk, "insert", "ExecuteStatement", &json!({ "Statement": insert })).await;
    assert_begins(&refused(insert).await, "DuplicateItemException");
    let text = format!(
        "UPDATE logbook SET n = n + ?, tags = set_add(tags, <<'b'>>) {KEY} RETURNING MODIFIED NEW *"
    );
    let outputs = repeat(
        sdk,
        "add",
        "ExecuteStatement",
        &json!({ "Statement": text, "Parameters": [number(2)] }),
    )
    .await;
    assert_eq!(
        outputs,
        vec![json!({ "Items": [{ "n": number(2), "tags": { "SS": ["a", "b"] } }] }); 4]
    );

    for (text, error) in [
        (format!("UPDATE logbook SET n = 9 {KEY} AND n = 1"), "ConditionalCheckFailedException"),
        (format!("DELETE FROM logbook {KEY} AND n = 1"), "ConditionalCheckFailedException"),
        (
            "UPDATE logbook SET n = 9 WHERE id = 'nobody' AND day = 1".to_owned(),
            "ConditionalCheckFailedException",
        ),
        (
            "DELETE FROM logbook WHERE id = 'zed'".to_owned(),
            "ValidationException: Where clause does not contain",
        ),
        (
            format!("UPDATE logbook SET day = 2 {KEY}"),
            "ValidationException: One or more parameter values were invalid: Cannot update",
        ),
        (
            format!("UPDATE logbook SET mood = 2 {KEY}"),
            "ValidationException: One or more parameter values were invalid: Type mismatch",
        ),
    ] {
        assert_begins(&refused(&text).await, error);
    }
    let delete = format!("DELETE FROM logbook {KEY} AND n = 2 RETURNING ALL OLD *");
    assert_eq!(items(sdk, &delete).await[0]["n"], number(2));
    assert_eq!(items(sdk, &delete).await, json!([]));
}

/// Follows `NextToken` to the end, and returns the keys of all items, such as `ann1`.
async fn selected(sdk: &Sdk<'_>, clauses: &str, limit: Option<usize>) -> Vec<String> {
    let mut input =
        json!({ "Statement": format!("SELECT id, day FROM logbook{clauses}"), "Limit": limit });
    let mut keys = Vec::new();
    loop {
        let mut page = sdk.done("ExecuteStatement", input.clone()).await;
        let items = page["Items"].as_array().expect("a list");
        assert!(limit.is_none_or(|limit| items.len() <= limit), "{page}");
        let text = |value: &Value| value.as_str().expect("a key").to_owned();
        keys.extend(items.iter().map(|item| text(&item["id"]["S"]) + &text(&item["day"]["N"])));
        input["NextToken"] = page["NextToken"].take();
        if input["NextToken"].is_null() {
            return keys;
        }
    }
}

pub(super) async fn select_in_pages(sdk: &Sdk<'_>) {
    let entry = |id: &str, day: i64| {
        let mood = if day % 2 == 0 { "busy" } else { "calm" };
        with(
            key(id),
            json!({ "day": number(day), "mood": { "S": mood }, "sky": { "M": { "sun": number(day * 10) } } }),
        )
    };
    let entries = [("ann", 1), ("ann", 2), ("ann", 3), ("bo", 4), ("bo", 5), ("cy", 6)];
    pages::put_all(sdk, TABLE, &entries.map(|(id, day)| entry(id, day))).await;
    for (mood, count) in [("busy", 3), ("calm", 3)] {
        let input = json!({ "Statement": format!("SELECT * FROM logbook.\"by-mood\" WHERE mood = '{mood}'") });
        sdk.until_all("ExecuteStatement", input, |page| !page["Items"][count - 1].is_null()).await;
    }
    for (clauses, expected) in [
        (" WHERE id = 'ann' AND day > 1 ORDER BY day DESC", "ann3 ann2"),
        (" WHERE id IN ['bo', 'al', 'ann'] AND sky.sun <> 20", "ann1 ann3 bo4 bo5"),
        (
            " WHERE id IN ['ann', 'bo'] AND day IN [1, 3, 4] OR id = 'cy' ORDER BY id DESC",
            "cy6 bo4 ann1 ann3",
        ),
        (" WHERE id = 'ann' AND id = 'bo'", ""),
        (
            ".\"by-mood\" WHERE mood IN ['calm', 'busy'] AND day < 5 ORDER BY mood, day DESC",
            "bo4 ann2 ann3 ann1",
        ),
        (".\"own-moods\" WHERE id IN ['bo', 'cy'] AND begins_with(mood, 'b')", "bo4 cy6"),
    ] {
        for limit in [None, Some(1), Some(2)] {
            assert_eq!(
                selected(sdk, clauses, limit).await.join(" "),
                expected,
                "{clauses}, {limit:?}"
            );
        }
    }
    for clauses in [" WHERE day BETWEEN 3 AND 4", ".\"by-mood\" WHERE sky.sun IN [30, 40]"] {
        let mut keys = selected(sdk, clauses, Some(4)).await;
        keys.sort();
        assert_eq!(keys, ["ann3", "bo4"], "{clauses}");
    }
    // The local index does not project `sky`.
    let fetched = items(sdk, "SELECT sky.sun FROM logbook.\"own-moods\" WHERE id = 'cy'").await;
    assert_eq!(fetched, json!([{ "sun": number(60) }]));

    // A scan would need more than one page to examine these two items.
    let text = "SELECT day FROM logbook WHERE id = 'bo' AND day = ? OR id = 'cy' AND day = 6";
    let input = json!({ "Statement": text, "Parameters": [number(5)], "Limit": 2, "ReturnConsumedCapacity": "TOTAL" });
    let capacity = json!({ "TableName": TABLE, "CapacityUnits": 1.0 });
    let expected = json!({ "Items": [{ "day": number(5) }, { "day": number(6) }], "ConsumedCapacity": capacity });
    assert_eq!(sdk.done("ExecuteStatement", input.clone()).await, expected);
    let token =
        sdk.done("ExecuteStatement", with(input.clone(), json!({ "Limit": 1 }))).await["NextToken"]
            .take();
    let other = with(input, json!({ "NextToken": token, "Parameters": [number(4)] }));
    assert_begins(
        &sdk.refused("ExecuteStatement", other).await,
        "ValidationException: Invalid NextToken",
    );
}

pub(super) async fn of_a_batch_end_each_in_its_own_way(sdk: &Sdk<'_>) {
    let outcomes = |output: &Value| -> Value {
        let responses = output["Responses"].as_array().expect("a list").iter();
        responses
            .map(|it| it.get("Error").map_or(&it["Item"], |error| &error["Code"]).clone())
            .collect()
    };
    let writes = list(&[
        "UPDATE logbook SET sky.sun = sky.sun + 1 WHERE id = 'cy' AND day = 6",
        "UPSERT",
        "INSERT INTO logbook VALUE {'id': 'ann', 'day': 1}",
        "DELETE FROM logbook WHERE id = 'bo' AND day = 4 AND mood = 'calm'",
        "DELETE FROM absent WHERE id = 'bo'",
    ]);
    let expected = json!([
        null,
        "ValidationError",
        "DuplicateItem",
        "ConditionalCheckFailed",
        "ResourceNotFound"
    ]);
    for output in
        repeat(sdk, "batch", "BatchExecuteStatement", &json!({ "Statements": writes })).await
    {
        assert_eq!(outcomes(&output), expected);
    }
    let reads = list(&[
        "SELECT sky.sun FROM logbook WHERE id = 'cy' AND day = 6",
        "SELECT * FROM logbook WHERE id = 'cy' AND day = 6 AND mood = 'calm'",
        "SELECT * FROM logbook WHERE id = 'cy'",
    ]);
    let output = sdk
        .done(
            "BatchExecuteStatement",
            json!({ "Statements": reads, "ReturnConsumedCapacity": "TOTAL" }),
        )
        .await;
    assert_eq!(outcomes(&output), json!([{ "sun": number(61) }, null, "ValidationError"]));
    assert_eq!(output["ConsumedCapacity"], json!([{ "TableName": TABLE, "CapacityUnits": 1.0 }]));
    let twice =
        json!({ "Statements": list(&["DELETE FROM logbook WHERE id = 'cy' AND day = 6"; 2]) });
    assert_begins(
        &sdk.refused("BatchExecuteStatement", twice).await,
        "ValidationException: Provided list",
    );
}

pub(super) async fn form_transactions(sdk: &Sdk<'_>) {
    let input = |mood: &str| {
        let statements = list(&[
            &format!(
                "EXISTS(SELECT * FROM logbook WHERE id = 'ann' AND day = 1 AND mood = '{mood}')"
            ),
            "INSERT INTO logbook VALUE {'id': 'dee', 'day': 7}",
            "UPDATE logbook SET sky.sun = sky.sun + 1 WHERE id = 'bo' AND day = 5",
        ]);
        json!({ "TransactStatements": statements })
    };
    let codes = async |input| -> Value {
        reasons(sdk, "ExecuteTransaction", input)
            .await
            .iter()
            .map(|it| it["Code"].clone())
            .collect()
    };
    assert_eq!(codes(input("busy")).await, json!(["ConditionalCheckFailed", "None", "None"]));
    assert_eq!(
        repeat(sdk, "both", "ExecuteTransaction", &input("calm")).await[0],
        json!({ "Responses": [] })
    );
    assert_eq!(codes(input("calm")).await, json!(["None", "DuplicateItem", "None"]));

    let reads = list(&[
        "SELECT sky.sun FROM logbook WHERE id = 'bo' AND day = 5",
        "SELECT * FROM logbook WHERE id = 'ann' AND day = 1 AND mood = 'busy'",
        "SELECT day FROM logbook WHERE id = 'dee' AND day = 7",
    ]);
    let output = sdk.done("ExecuteTransaction", json!({ "TransactStatements": reads })).await;
    assert_eq!(
        output["Responses"],
        json!([{ "Item": { "sun": number(51) } }, {}, { "Item": { "day": number(7) } }])
    );

    let delete = json!({ "Delete": { "TableName": TABLE, "Key": with(key("dee"), json!({ "day": number(7) })) } });
    let input = json!({ "TransactItems": [delete], "ReturnItemCollectionMetrics": "SIZE" });
    let output = sdk.done("TransactWriteItems", input).await;
    assert_eq!(output["ItemCollectionMetrics"][TABLE][0]["ItemCollectionKey"], key("dee"));
}
