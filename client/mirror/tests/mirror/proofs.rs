//! "Caught up" is true, and the target never goes back in time.

use std::cell::Cell;
use std::rc::Rc;

use super::*;

/// The versions that the target was given for a key, in their order.
fn versions_written(pair: &Pair, id: &str) -> Vec<u64> {
    let batches = pair.target.world().inputs("BatchWriteItem");
    let writes =
        batches.iter().flat_map(|it| it["RequestItems"]["orders"].as_array().expect("a list"));
    let items = writes.map(|it| &it["PutRequest"]["Item"]).filter(|it| it["id"]["S"] == id);
    items
        .map(|it| it["version"]["N"].as_str().and_then(|it| it.parse().ok()).expect("a number"))
        .collect()
}

#[tokio::test(start_paused = true)]
async fn no_record_from_before_the_copy_replaces_an_item() {
    let pair = Pair::new(0);
    {
        let mut world = pair.source.world();
        world.pad("a", 1);
        world.put(item("a", 1));
        world.put(item("b", 1));
        world.pad("a", 400);
        world.put(item("a", 2));
        world.delete("b");
    }
    pair.converges("").await;
    assert!(pair.progress().changes > 0, "the old records were read");
    assert!(versions_written(&pair, "a").iter().all(|version| *version == 2));
    assert_eq!(versions_written(&pair, "b"), [0_u64; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_change_behind_many_empty_pages_is_awaited() {
    let pair = Pair::new(3);
    pair.converges("").await;
    for (version, page_count) in [(1, 40), (2, 300)] {
        pair.source.world().pad("k0", page_count);
        pair.source.world().put(item("k0", version));
        pair.source.world().pad("k0", page_count);
        pair.source.world().delete(&format!("k{version}"));
        pair.converges("").await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_difference_without_a_record_is_named_and_repaired_only_by_request() {
    let changes: [fn(&mut World); 4] = [
        |target| target.put(item("k0", 9)),
        |target| target.put(item("new", 9)),
        |target| target.delete("k1"),
        |target| (0..250).for_each(|number| target.put(item(&format!("n{number}"), 9))),
    ];
    let pair = Pair::new(3);
    pair.converges("").await;
    for change in changes {
        change(&mut pair.target.world());
        let before = pair.target.world().items.clone();
        // A script may repeat its last command after the cut-over.
        let ended = pair.run("--until-caught-up --overwrite").await;
        let Some(Err(CommandError::ConditionFalse(text))) = ended else { panic!("{ended:?}") };
        assert!(text.contains("not caught up") && text.contains("add --overwrite"), "{text}");
        assert_eq!(pair.target.world().items, before);
        std::fs::remove_file(pair.state_path()).unwrap();
        pair.converges("--overwrite").await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_page_of_the_copy_does_not_replace_what_the_stream_has_brought() {
    // The page is delayed before its write, and during it.
    for options in ["--rate 1", ""] {
        let pair = Pair::new(8);
        let mut scans = 0;
        pair.source.script(move |world, operation| {
            // The change follows the Scan that has read the former items.
            if scans > 0 && operation == "GetRecords" {
                world.put(item("k7", 1));
                world.delete("k6");
            }
            scans += u32::from(operation == "Scan");
            None
        });
        let mut refusals = 0..6;
        pair.target.script(move |_, operation| {
            let is_refused = operation == "BatchWriteItem" && refusals.next().is_some();
            is_refused.then_some(Fault::Refusal("ThrottlingException"))
        });
        pair.converges(&format!("--segments 8 {options}")).await;
        assert!(versions_written(&pair, "k7").is_sorted(), "{options}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_copy_may_take_longer_than_records_are_kept() {
    let pair = Pair::new(120);
    let (mut scans, mut lengths) = (0, Vec::new());
    pair.source.script(move |world, operation| {
        if operation == "Scan" && scans < 100 {
            scans += 1;
            world.put(item("k0", scans));
            // Records are kept for ten pages.
            lengths.push(world.shards[0].slots.len());
            world.shards[0].trimmed = lengths.iter().rev().nth(10).copied().unwrap_or(0);
        }
        None
    });
    pair.converges("--segments 1 --rate 1").await;
}

#[tokio::test(start_paused = true)]
async fn a_stream_with_thousands_of_open_shards_settles() {
    let pair = Pair::new(3);
    pair.source.world().shards.extend((0..2_000).map(|_| world::Shard::default()));
    pair.source.world().page_shards = Some(100);
    pair.converges("--settle 1").await;
}

#[tokio::test(start_paused = true)]
async fn an_item_that_was_corrected_at_the_source_stops_the_mirror_no_more() {
    let pair = Pair::new(3);
    pair.converges("").await;
    pair.source.world().put(item("k0", 1));
    pair.target.world().unfit = Some(item("k0", 1));
    pair.is_refused("", "correct it at the source").await;
    (0..20).for_each(|number| pair.source.world().put(item("k1", number)));
    pair.source.world().put(item("k0", 2));
    pair.converges("").await;
}

#[tokio::test(start_paused = true)]
async fn the_end_of_the_time_to_live_reaches_the_target_and_brings_back_what_it_has_deleted() {
    // The mirror is stopped during the change, or runs, or is killed while it follows the change.
    for (is_running, is_killed) in [(false, false), (true, false), (false, true)] {
        let pair = Pair::new(3);
        pair.source.world().expiry_attribute = Some("expires".to_owned());
        pair.converges("").await;
        let has_ended = Rc::new(Cell::new(false));
        let (ends, mut reads) = (Rc::clone(&has_ended), 0);
        pair.source.script(move |world, operation| {
            reads += u32::from(operation == "GetRecords");
            if !is_running || reads > 3 {
                world.expiry_attribute = None;
                ends.set(true);
            }
            (reads == 200).then_some(Fault::Kill)
        });
        pair.target.script(move |world, operation| {
            if has_ended.get() && world.expiry_attribute.is_some() {
                world.delete("k1");
            }
            (is_killed && operation == "UpdateTimeToLive").then_some(Fault::Kill)
        });
        assert_eq!(pair.run("").await, None);
        if is_killed {
            assert_eq!(pair.run("").await, None);
        }
        assert_eq!(pair.target.world().expiry_attribute, None);
        assert_eq!(pair.target.world().items, pair.source.world().items);
    }
}

#[tokio::test(start_paused = true)]
async fn a_time_to_live_that_the_mirror_cannot_follow_is_reported_with_advice_that_works() {
    let pair = Pair::new(3);
    pair.source.world().expiry_attribute = Some("expires".to_owned());
    pair.converges("").await;
    pair.source.world().expiry_attribute = Some("until".to_owned());
    pair.target.world().delete("k1");
    pair.target.script(|_, operation| {
        (operation == "UpdateTimeToLive").then_some(Fault::Refusal("AccessDeniedException"))
    });
    pair.is_refused("", "turn its time to live off").await;
    pair.target.world().expiry_attribute = None;
    pair.converges("").await;
    assert!(pair.has_noted("turn the target's time to live on"));

    pair.target.world().expiry_attribute = Some("other".to_owned());
    pair.is_refused("", "expire by the attribute other").await;
}

#[tokio::test(start_paused = true)]
async fn other_changes_of_the_definition_are_reported_once() {
    let pair = Pair::new(3);
    pair.converges("").await;
    pair.source.world().definition["DeletionProtectionEnabled"] = true.into();
    pair.source.before("GetRecords", 3, |world| {
        world.definition["GlobalSecondaryIndexes"] =
            json!([{ "IndexName": "by-day", "KeySchema": [], "Projection": {} }]);
        None
    });
    pair.converges("").await;
    assert!(
        pair.has_noted("its deletion protection to true")
            && pair.has_noted("its index by-day to {")
    );
    pair.reports.notes.take();
    pair.source.world().definition["GlobalSecondaryIndexes"] = Value::Null;
    pair.converges("").await;
    assert!(pair.has_noted("its index by-day to none") && !pair.has_noted("protection"));
}

#[tokio::test(start_paused = true)]
async fn the_target_is_made_for_the_writes_and_the_shards_of_the_source() {
    for (units, splits, expected) in
        [(4_000, 0, None), (64_000, 0, Some(64_000)), (4_000, 3, Some(16_000))]
    {
        let pair = Pair::new(1);
        pair.source.world().definition["WarmThroughput"] = json!({ "ReadUnitsPerSecond": 12_000, "WriteUnitsPerSecond": units, "Status": "ACTIVE" });
        (0..splits).for_each(|_| pair.source.world().split("k0"));
        pair.converges("").await;
        let created =
            pair.target.world().definition["WarmThroughput"]["WriteUnitsPerSecond"].as_u64();
        assert_eq!(created, expected);
    }
}
