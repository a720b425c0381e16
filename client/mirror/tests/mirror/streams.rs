//! The behaviour of streams that AWS documents, and that Quoit's own streams never show.

use super::*;

const GAP: &str = "so the target may lack changes";

/// A pair whose mirror has caught up, and is not running.
async fn mirrored() -> Pair {
    let pair = Pair::new(3);
    pair.converges("").await;
    pair
}

#[tokio::test(start_paused = true)]
async fn parents_are_read_to_their_end_before_their_children() {
    let pair = mirrored().await;
    for version in 1..=6 {
        let mut world = pair.source.world();
        // More empty pages than `--settle` allows in an open shard. The younger a shard, the sooner it is read through.
        world.pad("k0", 70 - 10 * version as usize);
        world.put(item("k0", version));
        world.split("k0");
    }
    pair.source.world().put(item("k0", 7));
    pair.converges("").await;
    assert_eq!(pair.progress().changes, 7);
}

#[tokio::test(start_paused = true)]
async fn shards_that_closed_before_the_copy_are_not_read() {
    let pair = Pair::new(10);
    pair.source.world().split("k0");
    pair.source.world().put(item("k0", 1));
    pair.source.world().split("k0");
    pair.source.world().shards[0].is_unlisted = true;
    pair.converges("").await;
    assert_eq!(pair.progress().changes, 0);
}

#[tokio::test(start_paused = true)]
async fn the_lag_is_not_zero_before_the_children_of_a_closed_shard_are_listed() {
    let pair = mirrored().await;
    pair.source.world().split("k0");
    pair.source.world().put(item("k0", 1));
    let mut listings = 0;
    pair.source.script(move |world, operation| {
        listings += u32::from(operation == "DescribeStream");
        for child in &mut world.shards[1..] {
            child.is_unlisted = listings < 100;
        }
        None
    });
    pair.converges("").await;
}

#[tokio::test(start_paused = true)]
async fn empty_pages_of_an_open_shard_end_nothing_within_the_time_to_settle() {
    let pair = mirrored().await;
    for (page_count, options) in [(15, ""), (200, "--settle 60")] {
        pair.source.world().pad("k0", page_count);
        pair.source.world().put(item("k0", page_count as u64));
        pair.converges(options).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_lag_is_zero_only_while_the_target_has_all_changes_and_the_source_answers() {
    let pair = mirrored().await;
    pair.source.world().put(item("k0", 1));
    let mut refusals = 0..10;
    pair.target.script(move |_, operation| {
        let is_refused = operation == "BatchWriteItem" && refusals.next().is_some();
        is_refused.then_some(Fault::Refusal("ProvisionedThroughputExceededException"))
    });
    let mut reads = 0;
    pair.source.script(move |_, operation| {
        reads += u32::from(operation == "GetRecords");
        (reads > 40).then_some(if reads > 55 { Fault::Kill } else { Fault::Unreachable })
    });
    pair.reports.progress.take();
    assert_eq!(pair.run("").await, None);
    let reports = pair.reports.progress.take();
    let mut stages: Vec<_> =
        reports.iter().filter_map(|it| Some((it.changes, it.lag_s? == 0))).collect();
    stages.dedup();
    assert_eq!(stages, [(0, false), (1, false), (1, true), (1, false)]);
}

#[tokio::test(start_paused = true)]
async fn an_expired_iterator_is_renewed_after_the_last_applied_record() {
    let pair = mirrored().await;
    for version in 1..=12 {
        pair.source.world().put(item(&format!("k{version}"), version));
    }
    pair.source.before("GetRecords", 2, |world| {
        world.iterator_epoch += 1;
        None
    });
    pair.converges("").await;
    assert_eq!(pair.progress().changes, 12);
}

#[tokio::test(start_paused = true)]
async fn the_last_record_of_a_key_in_a_page_counts_in_every_view() {
    for view in ["NEW_IMAGE", "NEW_AND_OLD_IMAGES", "OLD_IMAGE", "KEYS_ONLY"] {
        let pair = Pair::new(0);
        pair.source.world().create(definition(Some(view)));
        pair.source.world().put(item("back", 0));
        pair.converges("").await;
        {
            let mut world = pair.source.world();
            world.delete("back");
            world.put(item("back", 1));
            world.put(item("gone", 1));
            world.delete("gone");
            world.put(item("twice", 1));
            world.put(item("twice", 2));
        }
        pair.converges("").await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_stream_is_turned_on_only_by_request_and_is_awaited() {
    let pair = Pair::new(0);
    pair.source.world().create(definition(None));
    pair.is_refused("", "add --enable-stream").await;
    assert!(pair.target.world().definition.is_null());
    let mut version = 0;
    pair.source.script(move |world, operation| {
        // These writes have no records, so a copy that began too early would miss some of them.
        if world.enabling > 0 {
            version += 1;
            world.put(item("k0", version));
        }
        (operation == "UpdateTable" && world.view().is_none()).then_some(Fault::Lost)
    });
    pair.converges("--enable-stream").await;
}

#[tokio::test(start_paused = true)]
async fn trimmed_records_stop_the_mirror_until_it_copies_again() {
    // Without items, the shard has no record that the position could name.
    for item_count in [0, 3] {
        let pair = Pair::new(item_count);
        pair.converges("").await;
        pair.source.world().put(item("lost", 1));
        pair.source.world().delete("k0");
        pair.source.world().put(item("kept", 1));
        pair.source.world().shards[0].trimmed = item_count as usize + 1;
        pair.is_refused("", "have expired before they were read").await;
        pair.is_refused("--overwrite", GAP).await;
        std::fs::remove_file(pair.state_path()).unwrap();
        pair.converges("--overwrite").await;
    }
}

#[tokio::test(start_paused = true)]
async fn records_that_are_trimmed_ahead_of_an_iterator_stop_the_mirror() {
    let pair = mirrored().await;
    pair.source.before("GetRecords", 3, |world| {
        world.put(item("lost", 1));
        world.shards[0].trimmed = world.shards[0].slots.len();
        None
    });
    pair.is_refused("", GAP).await;
}

#[tokio::test(start_paused = true)]
async fn records_that_are_trimmed_in_an_unread_child_stop_the_mirror() {
    let pair = mirrored().await;
    {
        let mut world = pair.source.world();
        world.split("k0");
        world.put(item("k0", 1));
        let child = world.shard_of("k0");
        world.shards[child].trimmed = 1;
    }
    pair.is_refused("", GAP).await;
}

#[tokio::test(start_paused = true)]
async fn a_generation_of_shards_that_has_expired_unread_stops_the_mirror() {
    let pair = mirrored().await;
    {
        let mut world = pair.source.world();
        world.split("k0");
        world.put(item("k0", 1));
        let child = world.shard_of("k0");
        world.split("k0");
        world.shards[child].is_unlisted = true;
    }
    pair.is_refused("--until-caught-up", "has expired before it was read").await;
}

#[tokio::test(start_paused = true)]
async fn shards_whose_lineage_has_expired_stop_the_mirror() {
    let pair = mirrored().await;
    pair.source.world().split("k0");
    let mut listings = 0;
    pair.source.script(move |world, operation| {
        listings += u32::from(operation == "DescribeStream");
        // The mirror finishes the parent, and then sees only shards that name no parent.
        world.shards[0].is_unlisted = listings > 10;
        for child in &mut world.shards[1..] {
            child.is_unlisted = listings <= 10;
            child.parent = None;
        }
        None
    });
    pair.is_refused("--until-caught-up", "before its children were read").await;
}

#[tokio::test(start_paused = true)]
async fn a_finished_shard_that_leaves_the_list_and_returns_is_not_read_again() {
    let pair = mirrored().await;
    pair.source.world().split("k0");
    pair.source.world().put(item("k0", 1));
    pair.converges("").await;
    for is_unlisted in [true, false] {
        pair.source.world().shards[0].is_unlisted = is_unlisted;
        pair.converges("").await;
    }
    assert_eq!(pair.progress().changes, 1);
}

#[tokio::test(start_paused = true)]
async fn a_shard_without_a_valid_number_is_trusted_for_less_than_a_day() {
    let pair = Pair::new(3);
    pair.source.world().shards[0].trimmed = 3;
    pair.converges("").await;
    pair.converges("").await;
    let mut file: Value =
        serde_json::from_slice(&std::fs::read(pair.state_path()).unwrap()).unwrap();
    file["state"]["began_s"] = (file["state"]["began_s"].as_u64().unwrap() - 24 * 3_600).into();
    file["checksum"] = crc32fast::hash(file["state"].to_string().as_bytes()).into();
    std::fs::write(pair.state_path(), file.to_string()).unwrap();
    pair.is_refused("", "cannot tell whether records").await;
}

#[tokio::test(start_paused = true)]
async fn a_stream_that_is_turned_off_or_replaced_stops_the_mirror() {
    let pair = mirrored().await;
    pair.source.before("GetRecords", 3, |world| {
        world.definition = definition(None);
        None
    });
    pair.is_refused("", "stream was turned off").await;
    pair.source.world().definition = definition(Some("NEW_IMAGE"));
    pair.source.world().begin_stream();
    pair.is_refused("", GAP).await;
}

#[tokio::test(start_paused = true)]
async fn an_open_shard_is_followed_although_it_is_listed_with_an_end() {
    let pair = Pair::new(3);
    pair.source.world().ends_open_shards = true;
    pair.converges("").await;
    pair.source.world().put(item("k0", 1));
    pair.converges("").await;
}
