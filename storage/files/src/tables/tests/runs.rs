//! Compactions of real files: their order, their parts, and what they leave.

use std::collections::BTreeMap;

use quoit_storage::compaction::{RUNS_HALT, RUNS_SLOW};

use super::*;

/// Writes a third of 600 keys, removes some, and flushes. A third of the keys are in one partition.
fn write_round(tables: &Tables, round: u64, model: &mut BTreeMap<Bytes, Bytes>) {
    let changes = random_changes(round, 200);
    apply(model, &changes);
    tables.insert(changes, Sequence(round)).unwrap();
    flush_all(tables);
}

fn open_small(directory: &Path) -> Tables {
    Tables::open(&directory.join("tables"), small_options()).unwrap().0
}

#[test]
fn runs_that_wait_for_compaction_slow_the_writer_more_and_more_and_then_stop_it() {
    let directory = tempfile::tempdir().unwrap();
    let (tables, _) = open(directory.path());
    let mut pressures = vec![(Pressure::None, 0.0)];
    for sequence in 1..=RUNS_HALT as u64 {
        put(&tables, "a", "1", sequence);
        flush_all(&tables);
        pressures.push((tables.pressure(), tables.lag()));
    }
    let expected = [(Pressure::None, 0.0), (Pressure::Slow, 1.0 / 12.0)];
    assert_eq!(pressures[RUNS_SLOW - 1..=RUNS_SLOW], expected);
    assert_eq!(pressures[RUNS_HALT - 1..], [(Pressure::Slow, 1.0), (Pressure::Halt, 1.0)]);
    drop(tables);
    let (tables, _) = open(directory.path());
    assert_eq!(tables.pressure(), Pressure::Halt);
    settle(&tables);
    assert_eq!((tables.pressure(), tables.work().backlog.runs), (Pressure::None, 5));
}

#[test]
fn the_work_counts_each_file_that_is_written() {
    let directory = tempfile::tempdir().unwrap();
    let (tables, _) = open(directory.path());
    (1..=GROUP).for_each(|round| write_round(&tables, round, &mut BTreeMap::new()));
    let (before, flushed_bytes) = (tables.work(), bytes_on_disk(&tables));
    assert_eq!((before.flushed_bytes, before.compacted_bytes), (flushed_bytes, 0));
    assert_eq!((before.backlog.runs as u64, before.backlog.bytes), (GROUP, flushed_bytes));
    tables.compact().unwrap();
    let after = tables.work();
    assert_eq!((after.compactions, after.compacted_bytes), (1, bytes_on_disk(&tables)));
    assert_eq!((after.backlog.runs, after.backlog.bytes), (1, 0));
}

#[test]
fn no_job_writes_much_more_than_its_limit_even_in_one_large_partition() {
    let directory = tempfile::tempdir().unwrap();
    let options = TablesOptions { file_bytes: 2_000, ..small_options() };
    let (tables, _) = Tables::open(&directory.path().join("tables"), options).unwrap();
    let mut model = BTreeMap::new();
    (1..=12).for_each(|round| write_round(&tables, round, &mut model));
    while tables.work().backlog.bytes > 0 {
        let before = tables.work().compacted_bytes;
        tables.compact().unwrap();
        assert!(tables.work().compacted_bytes - before < 6 * 2_000);
        assert_holds(&tables, &model);
    }
    assert!(tables.work().compactions > 3);
    assert_eq!((tables.work().backlog.runs, shared_contents(&tables).removals), (1, 0));
    assert_eq!(bytes_on_disk(&tables), tables.size().disk_bytes);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn several_threads_compact_beside_flushes() {
    let directory = tempfile::tempdir().unwrap();
    let (tables, mut model) = (open_small(directory.path()), BTreeMap::new());
    thread::scope(|scope| {
        let writer = Arc::new(());
        for _ in 0..3 {
            let (tables, writer) = (&tables, Arc::downgrade(&writer));
            scope.spawn(move || {
                while writer.strong_count() > 0 {
                    tables.compact().unwrap();
                    thread::yield_now();
                }
            });
        }
        for round in 1..=40 {
            write_round(&tables, round, &mut model);
            assert_holds(&tables, &model);
        }
    });
    settle(&tables);
    assert_eq!(bytes_on_disk(&tables), tables.size().disk_bytes);
    drop(tables);
    assert_holds(&open_small(directory.path()), &model);
}

#[test]
fn a_reclaim_drops_removed_entries_unless_it_fails_or_the_node_stops() {
    let directory = tempfile::tempdir().unwrap();
    let ((tables, _), mut model) = (open(directory.path()), BTreeMap::new());
    (1..=3).for_each(|round| write_round(&tables, round, &mut model));
    let before = shared_contents(&tables);
    assert!(before.removals > 0);
    tables.begin_reclaim(FamilyId::Shared);
    let no_commits = NoCommits::of(&tables);
    assert!(matches!(tables.compact(), Err(EngineError::Io(_))));
    drop(no_commits);
    tables.compact().unwrap();
    assert_eq!((tables.reclaim(), shared_contents(&tables)), (Reclaim::GivenUp, before));
    compact_all(&tables);
    let after = shared_contents(&tables);
    assert_eq!((after.entries, after.removals), (model.len() as u64, 0));
    write_round(&tables, 4, &mut model);
    tables.begin_reclaim(FamilyId::Shared);
    tables.stop_compactions();
    tables.compact().unwrap();
    assert_eq!(tables.work().backlog.runs, 2);
    drop(tables);
    assert_holds(&open(directory.path()).0, &model);
}

#[test]
fn a_scan_of_the_newest_entries_leaves_out_the_runs_beyond_its_share() {
    let directory = tempfile::tempdir().unwrap();
    let (tables, _) = super::crashes::open_unsynced_with(directory.path(), options());
    for numbers in [0..100, 100..110, 110..111] {
        let changes = numbers
            .map(|it| Change { key: blobs::key(it).slice(..8), value: Some(blobs::value(it)) });
        tables.insert(changes.collect(), Sequence(tables.highest_sequence().0 + 1)).unwrap();
        flush_all(&tables);
    }
    let counts = [1_000, 50, 4].map(|divisor| {
        let mut count = 0;
        tables.scan_in(Scope::Newest(divisor), Direction::Ascending, &[], None, &mut |entry| {
            count += 1;
            entry.is_ok()
        });
        count
    });
    assert_eq!(counts, [0, 1, 11]);
}
