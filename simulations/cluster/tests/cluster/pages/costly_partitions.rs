//! Nodes report large partitions, and reads that pass many dead rows.

use quoit_core::CoreConfig;
use quoit_protocol::ClientResponse;
use quoit_protocol::activity::{AskActivity, CostlyPartitions};
use quoit_ring::ConflictPolicy;

use super::dead_rows::write_items;
use crate::feeds::Tracked;
use crate::feeds::indexes::{by_user, tracking};
use crate::world::{World, delete, named, node, options, put};

fn costly(world: &mut World) -> CostlyPartitions {
    match world.ask(node(1), AskActivity {}) {
        ClientResponse::Status(status) => status.activity.expect("it was asked for").partitions,
        other => panic!("{other:?} is no status"),
    }
}

/// The partition keys of the large partitions, with their numbers of rows.
fn large(world: &mut World) -> Vec<String> {
    let large = costly(world).large.into_iter();
    large
        .map(|it| format!("{} {}", it.partition.key.key.partition.escape_ascii(), it.rows))
        .collect()
}

#[test]
fn writes_make_a_partition_large_and_deletions_make_it_small_again() {
    let (mut world, table) = World::with_table(1, 3, options(ConflictPolicy::Latest));
    write_items(&mut world, node(1), table, 0..1_100, &put("long", "x"));
    write_items(&mut world, node(1), table, 0..30, &put("heavy", &"x".repeat(70_000)));
    write_items(&mut world, node(1), table, 0..100, &put("small", "x"));
    write_items(&mut world, node(1), table, 0..100, &put("long", "overwritten"));
    assert_eq!(large(&mut world), ["heavy 30", "long 1100"]);
    write_items(&mut world, node(1), table, 0..200, &delete("long"));
    assert_eq!(large(&mut world), ["heavy 30"]);
}

#[test]
fn a_large_partition_of_a_global_index_is_reported_with_its_table_and_the_feed_is_not() {
    let Tracked { mut world, table } = Tracked::new(1, tracking(by_user()));
    let order = format!(r#"{{"user":"ann","day":1,"note":"{}"}}"#, "x".repeat(40_000));
    for number in 0..30 {
        world.put(node(1), table, put(named(number), &order)).expect("all are up");
    }
    world.run_ms(2_000);
    let found = costly(&mut world).large;
    let [large] = &found[..] else { panic!("{found:?}") };
    assert_eq!((large.partition.key.table, large.rows), (table, 30));
    assert_eq!(large.partition.index.as_deref(), Some("by-user"));
}

#[test]
fn the_scrub_finds_a_large_partition_that_nobody_reads_or_writes() {
    let often = |config: &mut CoreConfig| config.scrub_period_ms = 20_000;
    let (mut world, table) = World::with(1, 3, often).and_table(options(ConflictPolicy::Latest));
    // The scrub needs several steps for this partition.
    write_items(&mut world, node(1), table, 0..300, &put("heavy", &"x".repeat(10_000)));
    write_items(&mut world, node(1), table, 0..100, &put("small", "x"));
    world.restart(node(1), false);
    world.run_ms(60_000);
    assert_eq!(large(&mut world), ["heavy 300"]);
}

#[test]
fn a_read_that_passes_many_dead_rows_is_reported_for_ten_minutes() {
    let (mut world, table) = World::with_table(1, 3, options(ConflictPolicy::Latest));
    for (partition, deletions) in [("queue", 1_200), ("short", 100)] {
        write_items(&mut world, node(1), table, 0..deletions, &delete(partition));
        write_items(&mut world, node(1), table, deletions..deletions + 1, &put(partition, "job"));
        world.scan(node(1), table, partition, b"", 1).expect("all are up");
    }
    let reads = costly(&mut world).dead_row_reads;
    let [read] = &reads[..] else { panic!("{reads:?}") };
    assert_eq!(read.partition.key.key.partition, "queue");
    assert_eq!((read.dead_rows, read.is_export), (1_200, false));
    world.export(node(1), table, 10);
    assert!(
        costly(&mut world).dead_row_reads.iter().any(|it| it.is_export && it.dead_rows >= 1_200)
    );
    world.run_ms(600_000);
    assert_eq!(costly(&mut world).dead_row_reads, []);
}
