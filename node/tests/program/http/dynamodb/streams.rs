//! DynamoDB Streams.

use super::*;

const TABLE: &str = "news";

fn stream(view: &str) -> Value {
    json!({ "StreamSpecification": { "StreamEnabled": true, "StreamViewType": view } })
}

fn version(id: &str, number: u64) -> Value {
    with(key(id), json!({ "until": { "N": number.to_string() } }))
}

/// Creates a table with a stream, and returns the ARN of the stream.
async fn create(sdk: &Sdk<'_>, name: &str, options: Value) -> Value {
    sdk.done("CreateTable", with(definition(name, false), options)).await["TableDescription"]["LatestStreamArn"].take()
}

async fn describe(sdk: &Sdk<'_>, input: Value) -> Value {
    sdk.done("DescribeStream", input).await["StreamDescription"].take()
}

/// The input of GetShardIterator for the first shard.
async fn first_shard(sdk: &Sdk<'_>, arn: &Value) -> Value {
    let id = describe(sdk, json!({ "StreamArn": arn })).await["Shards"][0]["ShardId"].take();
    json!({ "StreamArn": arn, "ShardId": id, "ShardIteratorType": "TRIM_HORIZON" })
}

async fn iterator(sdk: &Sdk<'_>, shard: &Value, place: Value) -> Value {
    sdk.done("GetShardIterator", with(shard.clone(), place)).await["ShardIterator"].take()
}

/// Reads until it has this number of records or the shard is closed, and advances the iterator.
async fn read(sdk: &Sdk<'_>, iterator: &mut Value, count: usize) -> Vec<Value> {
    let mut records = Vec::new();
    until_async(&format!("the shard has {count} records, or is closed"), async || {
        let limit = (count - records.len()).min(2);
        let mut page =
            sdk.done("GetRecords", json!({ "ShardIterator": *iterator, "Limit": limit })).await;
        records.append(page["Records"].as_array_mut().expect("a list"));
        *iterator = page["NextShardIterator"].take();
        records.len() >= count || iterator.is_null()
    })
    .await;
    records
}

fn images(record: &Value) -> Value {
    json!([record["eventName"], record["dynamodb"]["OldImage"], record["dynamodb"]["NewImage"]])
}

pub(super) async fn have_each_change_once(sdk: &Sdk<'_>) {
    let arn = create(sdk, TABLE, stream("NEW_AND_OLD_IMAGES")).await;
    let expiry = json!({ "Enabled": true, "AttributeName": "until" });
    sdk.done("UpdateTimeToLive", json!({ "TableName": TABLE, "TimeToLiveSpecification": expiry }))
        .await;
    let shard = first_shard(sdk, &arn).await;
    let mut latest = iterator(sdk, &shard, json!({ "ShardIteratorType": "LATEST" })).await;

    // So small numbers are no times. The repeated put and the second deletion change nothing.
    for number in [1, 1, 2] {
        sdk.put(TABLE, version("a", number)).await;
    }
    for _ in 0..2 {
        sdk.done("DeleteItem", json!({ "TableName": TABLE, "Key": key("a") })).await;
    }
    let expired = version("a", now_s() - 60);
    sdk.put(TABLE, expired.clone()).await;
    let records = read(sdk, &mut latest, 5).await;
    let expected = [
        json!(["INSERT", null, version("a", 1)]),
        json!(["MODIFY", version("a", 1), version("a", 2)]),
        json!(["REMOVE", version("a", 2), null]),
        json!(["INSERT", null, expired]),
        json!(["REMOVE", expired, null]),
    ];
    assert_eq!(records.iter().map(images).collect::<Vec<_>>(), expected);
    assert!(
        records[..4]
            .iter()
            .all(|it| it["userIdentity"].is_null() && it["dynamodb"]["Keys"] == key("a"))
    );
    assert_eq!(
        records[4]["userIdentity"],
        json!({ "Type": "Service", "PrincipalId": "dynamodb.amazonaws.com" })
    );

    check_positions(sdk, &shard, &records).await;
    check_disabling(sdk, &shard, &records).await;
    sdk.done("DeleteTable", json!({ "TableName": TABLE })).await;
    create(sdk, TABLE, stream("KEYS_ONLY")).await;
    let error = sdk.refused("GetRecords", json!({ "ShardIterator": latest })).await;
    assert_begins(&error, "ResourceNotFoundException");
    sdk.done("DeleteTable", json!({ "TableName": TABLE })).await;
}

async fn check_positions(sdk: &Sdk<'_>, shard: &Value, records: &[Value]) {
    let at =
        |kind: &str, number: &Value| json!({ "ShardIteratorType": kind, "SequenceNumber": number });
    let at_time = |seconds: u64| json!({ "ShardIteratorType": "AT_TIMESTAMP", "Timestamp": seconds as f64 + 0.5 });
    let second = &records[1]["dynamodb"]["SequenceNumber"];
    for (place, first) in [
        (json!({}), 0),
        (at("AT_SEQUENCE_NUMBER", second), 1),
        (at("AFTER_SEQUENCE_NUMBER", second), 2),
        (at_time(1), 0),
    ] {
        let mut iterator = iterator(sdk, shard, place).await;
        assert_eq!(read(sdk, &mut iterator, records.len() - first).await, records[first..]);
    }
    // The records were published in several batches, and one answer has them all, unless the node is too slow for that.
    let from_oldest = json!({ "ShardIterator": iterator(sdk, shard, json!({})).await });
    sdk.until("GetRecords", from_oldest, |page| page["Records"] == json!(records)).await;
    for place in [
        at("AT_SEQUENCE_NUMBER", &json!("100000000000000000000099")),
        at("AT_SEQUENCE_NUMBER", &json!("100100000000000000000001")),
        at_time(now_s() + 3_600),
    ] {
        assert_begins(
            &sdk.refused("GetShardIterator", with(shard.clone(), place)).await,
            "ValidationException",
        );
    }
    let absent = with(shard.clone(), json!({ "ShardId": "shardId-00000000000000000000-00000000" }));
    assert_begins(&sdk.refused("GetShardIterator", absent).await, "ResourceNotFoundException");

    // An iterator ends with the time before which records are skipped, its deadline and its checksum.
    let valid = iterator(sdk, shard, json!({})).await;
    let position = valid.as_str().and_then(|it| it.rsplitn(4, '|').last()).expect("text");
    let with_times = |since_ms: u64, deadline_ms: u64| {
        let fields = format!("{position}|{since_ms}|{deadline_ms}");
        json!({ "ShardIterator": format!("{fields}|{:08x}", crc32fast::hash(fields.as_bytes())) })
    };
    assert_begins(
        &sdk.refused("GetRecords", with_times(0, now_s() * 1_000 - 60_000)).await,
        "ExpiredIteratorException",
    );
    assert_eq!(sdk.done("GetRecords", with_times(u64::MAX, u64::MAX)).await["Records"], json!([]));
}

async fn check_disabling(sdk: &Sdk<'_>, shard: &Value, records: &[Value]) {
    let (table, arn) = (json!({ "TableName": TABLE }), json!({ "StreamArn": shard["StreamArn"] }));
    let enable = with(table.clone(), stream("NEW_IMAGE"));
    let disable = with(table.clone(), json!({ "StreamSpecification": { "StreamEnabled": false } }));
    assert!(
        sdk.refused("UpdateTable", enable.clone()).await.contains("already has an enabled stream")
    );
    sdk.done("UpdateTable", disable.clone()).await;
    let is_active = |it: &Value| it["Table"]["TableStatus"] == "ACTIVE";
    let described = sdk.until_all("DescribeTable", table.clone(), is_active).await["Table"].take();
    assert!(
        described["StreamSpecification"].is_null()
            && described["LatestStreamArn"] == shard["StreamArn"]
    );
    assert!(sdk.refused("UpdateTable", disable).await.contains("no stream to disable"));
    sdk.put(TABLE, version("b", 1)).await;

    sdk.done("UpdateTable", enable).await;
    let new =
        sdk.until_all("DescribeTable", table.clone(), is_active).await["Table"]["LatestStreamArn"]
            .take();
    sdk.put(TABLE, version("b", 2)).await;
    let mut of_new = iterator(sdk, &first_shard(sdk, &new).await, json!({})).await;
    assert_eq!(
        images(&read(sdk, &mut of_new, 1).await[0]),
        json!(["MODIFY", null, version("b", 2)])
    );

    let old = describe(sdk, arn).await;
    assert_eq!(old["StreamStatus"], "DISABLED");
    assert_eq!(
        old["Shards"][0]["SequenceNumberRange"]["EndingSequenceNumber"],
        records[4]["dynamodb"]["SequenceNumber"]
    );
    assert_eq!(read(sdk, &mut iterator(sdk, shard, json!({})).await, usize::MAX).await, records);

    let first = sdk.done("ListStreams", with(table.clone(), json!({ "Limit": 1 }))).await;
    assert_eq!(first["LastEvaluatedStreamArn"], shard["StreamArn"]);
    let rest = sdk
        .done("ListStreams", with(table, json!({ "ExclusiveStartStreamArn": shard["StreamArn"] })))
        .await;
    assert_eq!(
        (&rest["Streams"][0]["StreamArn"], rest.get("LastEvaluatedStreamArn")),
        (&new, None)
    );
}

/// Leaves the table `headlines` with its stream.
pub(super) async fn show_the_images_of_their_views_in_all_shards(sdk: &Sdk<'_>) {
    for (name, view, old) in
        [("archive", "OLD_IMAGE", version("a", 1)), ("headlines", "KEYS_ONLY", Value::Null)]
    {
        let arn = create(sdk, name, stream(view)).await;
        let mut iterator = iterator(sdk, &first_shard(sdk, &arn).await, json!({})).await;
        for number in [1, 2] {
            sdk.put(name, version("a", number)).await;
        }
        let record = read(sdk, &mut iterator, 2).await.remove(1);
        assert_eq!(
            (images(&record), &record["dynamodb"]["StreamViewType"]),
            (json!(["MODIFY", old, null]), &json!(view))
        );
    }
    sdk.done("DeleteTable", json!({ "TableName": "archive" })).await;

    let warm = json!({ "WarmThroughput": { "WriteUnitsPerSecond": 16_000 } });
    let arn = create(sdk, "ticker", with(stream("KEYS_ONLY"), warm)).await;
    let first = describe(sdk, json!({ "StreamArn": arn, "Limit": 3 })).await;
    let rest = describe(
        sdk,
        json!({ "StreamArn": arn, "ExclusiveStartShardId": first["LastEvaluatedShardId"] }),
    )
    .await;
    let shards: Vec<_> = [&first, &rest]
        .into_iter()
        .flat_map(|it| it["Shards"].as_array().expect("a list"))
        .collect();
    assert_eq!((shards.len(), rest.get("LastEvaluatedShardId")), (4, None));
    let mut missing: Vec<_> = (0..20).map(|id| key(&id.to_string())).collect();
    pages::put_all(sdk, "ticker", &missing).await;
    let mut iterators = Vec::new();
    for shard in shards {
        let shard = json!({ "StreamArn": arn, "ShardId": shard["ShardId"], "ShardIteratorType": "TRIM_HORIZON" });
        iterators.push(iterator(sdk, &shard, json!({})).await);
    }
    until_async("each write has its record", async || {
        for iterator in &mut iterators {
            let mut page = sdk.done("GetRecords", json!({ "ShardIterator": iterator })).await;
            *iterator = page["NextShardIterator"].take();
            for record in page["Records"].as_array().expect("a list") {
                let at = missing.iter().position(|key| *key == record["dynamodb"]["Keys"]);
                missing.remove(at.expect("each write has one record"));
            }
        }
        wanted(&missing, |it| it.is_empty()).map(drop)
    })
    .await;
    sdk.done("DeleteTable", json!({ "TableName": "ticker" })).await;
}

/// Valid requests for the stream of `headlines`.
pub(super) async fn requests(sdk: &Sdk<'_>, table: &str) -> [(&'static str, Value); 4] {
    let table = json!({ "TableName": table });
    let arn = sdk.done("ListStreams", table.clone()).await["Streams"][0]["StreamArn"].take();
    let shard = first_shard(sdk, &arn).await;
    [
        ("GetRecords", json!({ "ShardIterator": iterator(sdk, &shard, json!({})).await })),
        ("GetShardIterator", shard),
        ("DescribeStream", json!({ "StreamArn": arn })),
        ("ListStreams", table),
    ]
}
