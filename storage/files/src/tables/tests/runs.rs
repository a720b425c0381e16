//! The number of runs in level 0: its limits, and trees that are beyond them.

use lsm_tree::{AbstractTree as _, InternalValue, ValueType};

use super::super::version_file::RUNS_MAX;
use super::super::{COLLECT_ALL, NUMBERS_START, guard};
use super::*;

/// Adds a run that overlaps all others, as a flush without a limit would. The run replaces the key "a", adds a key of
/// its own, and removes the key that the run 200 numbers earlier has added.
fn add_run(tables: &Tables, number: u64) {
    let sequence = NUMBERS_START + number;
    let value = |key: String| {
        InternalValue::from_components(key, number.to_string(), sequence, ValueType::Value)
    };
    let removed = number.checked_sub(200).map(|it| InternalValue::new_tombstone(own(it), sequence));
    let items = [value("a".to_owned())].into_iter().chain(removed).chain([value(own(number))]);
    let (files, _) = tables.tree.flush_to_tables(items.map(Ok)).unwrap().unwrap();
    tables.tree.register_tables(&files, None, None, &[], COLLECT_ALL).unwrap();
}

fn own(number: u64) -> String {
    format!("key {number:04}")
}

/// A closed tree with one run in its last level, and this many in level 0.
fn overflowed(runs: u64) -> tempfile::TempDir {
    let directory = tempfile::tempdir().unwrap();
    let (tables, _) = open(directory.path());
    add_run(&tables, 0);
    compact_all(&tables);
    (1..=runs).for_each(|number| add_run(&tables, number));
    directory
}

#[test]
fn no_flush_commits_a_run_that_would_keep_the_tree_from_opening() {
    let directory = overflowed(RUNS_MAX as u64);
    let (tables, report) = open(directory.path());
    assert_eq!(report, OpenReport::Opened);
    put(&tables, "a", "new", 1_000);
    tables.rotate();
    assert!(matches!(tables.flush(), Err(EngineError::Io(_))));
    assert_eq!(tables.tree.l0_run_count(), RUNS_MAX);
    tables.compact().unwrap();
    assert_eq!(tables.flush().unwrap(), Sequence(1_000));
}

#[test]
fn a_tree_with_too_many_runs_opens_with_all_its_data() {
    // With 256 runs the number in the file is 0. With 400, the repair takes two steps.
    for runs in [256, 400] {
        let directory = overflowed(runs);
        // What a repair leaves if it is killed before its commit.
        fs::create_dir_all(directory.path().join("tables.compacting/tables")).unwrap();
        fs::write(directory.path().join(format!("tables/tables/{}", runs + 2)), "half").unwrap();
        let last = (Bytes::from("a"), Bytes::from(runs.to_string()));
        let kept = (runs - 199..=runs).map(|it| (own(it).into(), it.to_string().into()));
        let expected: Vec<(Bytes, Bytes)> = [last].into_iter().chain(kept).collect();
        for _ in 0..2 {
            let (tables, report) = open(directory.path());
            assert_eq!(report, OpenReport::Opened);
            assert_eq!(read_all(&tables), expected);
            assert_eq!(tables.get(b"a").unwrap().unwrap(), runs.to_string());
            assert_eq!(tables.persisted_sequence(), Sequence(runs));
            tables.compact().unwrap();
        }
        assert!(!directory.path().join("tables.compacting").exists());
    }
}

#[test]
fn a_damaged_tree_with_too_many_runs_is_rebuilt_and_says_why() {
    let directory = overflowed(260);
    let tree = directory.path().join("tables");
    let contents = guard::read_version(&tree, &tree.join("current")).unwrap();
    let oldest = contents.file.levels[0].last().unwrap()[0].number;
    let path = tree.join(format!("tables/{oldest}"));
    let mut bytes = fs::read(&path).unwrap();
    bytes[40] ^= 1;
    fs::write(&path, bytes).unwrap();
    let (_, OpenReport::Rebuilt { reason, .. }) = open(directory.path()) else {
        panic!("the tree cannot be opened");
    };
    assert!(reason.contains("260 runs"), "{reason}");
}

#[test]
fn runs_of_large_values_are_compacted_before_their_blocks_outgrow_the_memory() {
    const VALUE_BYTES: usize = 100_000;
    let pressures = |value_bytes: usize| {
        let directory = tempfile::tempdir().unwrap();
        let options = TablesOptions { compaction_bytes: 10 * VALUE_BYTES as u64, ..options() };
        let (tables, _) = Tables::open(&directory.path().join("tables"), options).unwrap();
        let mut pressures = Vec::new();
        for sequence in 1..=10 {
            put(&tables, "a", &"v".repeat(value_bytes), sequence);
            flush_all(&tables);
            pressures.push(tables.pressure());
        }
        tables.compact().unwrap();
        (pressures, tables.tree.l0_run_count(), tables.pressure())
    };
    let rising = [[Pressure::None; 4].to_vec(), vec![Pressure::Slow; 5], vec![Pressure::Halt]];
    assert_eq!(pressures(VALUE_BYTES), (rising.concat(), 0, Pressure::None));
    assert_eq!(pressures(10), (vec![Pressure::None; 10], 10, Pressure::None));
}

#[test]
fn a_reclaim_drops_removed_entries_unless_level_0_needs_a_compaction() {
    let directory = overflowed(250);
    let (tables, _) = open(directory.path());
    let (entries, before) = (read_all(&tables), tables.file_contents());
    assert_eq!(before.removals, 51);
    assert!(!tables.reclaim().unwrap());
    assert_eq!(tables.file_contents(), before);
    tables.compact().unwrap();
    let removal = vec![change(own(250), None)];
    tables.insert(removal, Sequence(1_000)).unwrap();
    flush_all(&tables);
    assert!(tables.reclaim().unwrap());
    let after = tables.file_contents();
    assert_eq!((after.entries, after.removals), (200, 0));
    assert_eq!(read_all(&tables), entries[..200]);
    drop(tables);
    assert_eq!(read_all(&open(directory.path()).0), entries[..200]);
}
