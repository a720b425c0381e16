//! The creation of the target, the copy, and the way back.

use quoit_mirror::Phase;
use tokio::time::Instant;

use super::*;

#[tokio::test(start_paused = true)]
async fn the_target_gets_the_indexes_the_throughput_the_stream_and_the_expiry() {
    let pair = Pair::new(0);
    let key = |name: &str| json!([{ "AttributeName": name, "KeyType": "HASH" }]);
    let attribute = |name: &str| json!({ "AttributeName": name, "AttributeType": "S" });
    let units = |count: u32| json!({ "ReadCapacityUnits": count, "WriteCapacityUnits": count });
    let projection = json!({ "ProjectionType": "INCLUDE", "NonKeyAttributes": ["total"] });
    let index =
        |name: &str| json!({ "IndexName": name, "KeySchema": key(name), "Projection": projection });
    let mut expected = definition(Some("KEYS_ONLY"));
    expected["AttributeDefinitions"] =
        json!([attribute("id"), attribute("day"), attribute("owner")]);
    expected["ProvisionedThroughput"] = units(5);
    expected["LocalSecondaryIndexes"] = json!([index("day")]);
    expected["GlobalSecondaryIndexes"] = json!([index("owner")]);
    expected["GlobalSecondaryIndexes"][0]["ProvisionedThroughput"] = units(7);

    // A description has members that CreateTable refuses.
    let mut described = expected.clone();
    described["ProvisionedThroughput"]["NumberOfDecreasesToday"] = 0.into();
    described["LocalSecondaryIndexes"][0]["ItemCount"] = 3.into();
    described["AttributeDefinitions"].as_array_mut().unwrap().push(attribute("former"));
    described["GlobalSecondaryIndexes"].as_array_mut().unwrap().push(index("former"));
    described["GlobalSecondaryIndexes"][1]["IndexStatus"] = "DELETING".into();
    pair.source.world().create(described);
    pair.source.world().expiry_attribute = Some("expires".to_owned());

    pair.target.before("UpdateTimeToLive", 1, |_| Some(Fault::Lost));
    pair.converges("").await;
    expected["BillingMode"] = "PROVISIONED".into();
    assert_eq!(pair.target.world().definition, expected);
    assert_eq!(pair.target.world().expiry_attribute.as_deref(), Some("expires"));
}

#[tokio::test(start_paused = true)]
async fn a_copy_fills_batches_and_sends_unprocessed_items_again() {
    let pair = Pair::new(70);
    pair.target.world().batch_capacity = Some(10);
    pair.converges("--segments 1").await;
    let batches = pair.target.world().inputs("BatchWriteItem");
    let sizes = batches.iter().map(|it| it["RequestItems"]["orders"].as_array().unwrap().len());
    assert_eq!(sizes.max(), Some(25));
    let Progress { phase, scanned, changes, lag_s, .. } = pair.progress();
    // The records from before the copy are not applied.
    assert_eq!((phase, scanned, changes, lag_s), (Phase::CaughtUp, 70, 0, Some(0)));
    assert_eq!(pair.target.world().definition["BillingMode"], "PAY_PER_REQUEST");
}

#[tokio::test(start_paused = true)]
async fn batches_of_large_items_end_at_their_size() {
    let pair = Pair::new(0);
    pair.source.world().enabling = 1;
    for number in 0..3 {
        // Each of these characters takes six bytes in JSON.
        let text = "\u{1}".repeat(360_000);
        pair.source
            .world()
            .put(json!({ "id": { "S": number.to_string() }, "text": { "S": text } }));
    }
    pair.converges("--segments 1").await;
    assert_eq!(pair.target.world().inputs("BatchWriteItem").len(), 2);
}

#[tokio::test(start_paused = true)]
async fn all_segments_together_keep_to_the_rate() {
    let pair = Pair::new(120);
    let began = Instant::now();
    pair.converges("--segments 2 --rate 2").await;
    assert!(began.elapsed() > Duration::from_secs(59));
    let reports = pair.reports.progress.take().into_iter();
    let counts =
        Vec::from_iter(reports.filter(|it| it.phase == Phase::Copying).map(|it| it.scanned));
    // There is a report each second.
    assert!(counts.windows(11).all(|window| window[10] - window[0] <= 22), "{counts:?}");
    assert!(counts.windows(11).any(|window| window[10] - window[0] >= 18), "{counts:?}");
}

#[tokio::test(start_paused = true)]
async fn a_copy_continues_at_its_cursors_with_its_number_of_segments() {
    let pair = Pair::new(300);
    pair.source.before("Scan", 17, |_| Some(Fault::Kill));
    assert_eq!(pair.run("--segments 2").await, None);
    pair.source.world().calls.clear();
    pair.source.before("GetRecords", 100, |_| Some(Fault::Kill));
    assert_eq!(pair.run("--segments 5").await, None);
    assert_eq!(pair.target.world().items, pair.source.world().items);
    let scans = pair.source.world().inputs("Scan");
    assert!(scans.iter().all(|it| it["TotalSegments"] == 2 && it["ExclusiveStartKey"].is_object()));
    assert_eq!(pair.progress().scanned, 300);
}

#[tokio::test(start_paused = true)]
async fn changes_behind_the_cursor_of_the_copy_reach_the_target() {
    let pair = Pair::new(40);
    pair.source.before("Scan", 2, |world| {
        world.put(item("k0", 1));
        world.delete("k1");
        world.put(item("a", 1));
        None
    });
    pair.converges("--segments 1").await;
    assert_eq!(pair.progress().changes, 3);
}

#[tokio::test(start_paused = true)]
async fn the_way_back_deletes_stale_items_and_writes_only_differences() {
    let forth = Pair::new(40);
    forth.converges("").await;
    let back = Pair { source: forth.target, target: forth.source, ..Pair::new(0) };
    back.source.world().delete("k1");
    back.source.world().put(item("k2", 1));
    back.source.world().put(item("new", 1));
    back.source.world().batch_capacity = Some(2);
    back.is_refused("", "add --overwrite").await;

    // The permission to overwrite is part of the state.
    back.target.before("BatchGetItem", 1, |_| Some(Fault::Kill));
    assert_eq!(back.run("--overwrite --segments 1").await, None);
    back.converges("").await;
    let batches = back.target.world().inputs("BatchWriteItem");
    let sizes = batches.iter().map(|it| it["RequestItems"]["orders"].as_array().unwrap().len());
    assert_eq!((sizes.sum::<usize>(), back.progress().removed), (3, 1));
}

#[tokio::test(start_paused = true)]
async fn an_outage_is_shown_and_waited_for_up_to_a_limit() {
    let pair = Pair::new(5);
    pair.target
        .script(|_, operation| (operation == "BatchWriteItem").then_some(Fault::Unreachable));
    let ended = pair.run("").await;
    assert!(
        matches!(&ended, Some(Err(CommandError::NotDone(text))) if text.contains("15 minutes")),
        "{ended:?}"
    );
    let waiting_for = pair.reports.progress.borrow()[100].waiting_for.clone();
    assert_eq!(waiting_for.as_deref(), Some("the target (BatchWriteItem: no route)"));
    pair.target.script(|_, _| None);
    pair.converges("").await;
}
