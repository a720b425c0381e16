//! Tables of format 1, written as the earlier releases did: by lsm-tree's own tree.

use std::collections::BTreeMap;

use lsm_tree::config::PinningPolicy;
use lsm_tree::{AbstractTree, AnyTree, Config, InternalValue, SeqNo, Tree, ValueType};
use xxhash_rust::xxh3::xxh3_128;

use super::crashes::{Crashes, Image, image_of, open_unsynced, restore};
use super::*;
use crate::file_operations::FileSystem;
use crate::tables::marker::{Marker, sealed};
use crate::tables::{NUMBERS_START, remove_leftovers};

type Map = BTreeMap<Bytes, Bytes>;

fn old_tree(directory: &Path) -> Tree {
    let config = Config::new(directory.join("tables"), Default::default(), Default::default())
        .index_block_partitioning_policy(PinningPolicy::all(true))
        .filter_block_partitioning_policy(PinningPolicy::all(true));
    let AnyTree::Standard(tree) = config.open().unwrap() else { panic!("no values lie apart") };
    Marker::write(&FileSystem, &directory.join("tables.marker"), 1).unwrap();
    tree
}

/// Flushes the changes of a round to a run of its own.
fn add_run(tree: &Tree, round: u64, count: u64, model: &mut Map) {
    let changes = random_changes(round, count);
    apply(model, &changes);
    let sorted: BTreeMap<_, _> = changes.into_iter().map(|it| (it.key, it.value)).collect();
    let number = NUMBERS_START + round;
    let items = sorted.into_iter().map(|(key, value)| match value {
        Some(value) => InternalValue::from_components(&*key, &*value, number, ValueType::Value),
        None => InternalValue::new_tombstone(&*key, number),
    });
    let (files, _) = tree.flush_to_tables(items.map(Ok)).unwrap().unwrap();
    tree.register_tables(&files, None, None, &[], SeqNo::MAX).unwrap();
}

fn write_persisted(directory: &Path, sequence: u64, version: u64) {
    let record = sealed([*b"QTPERS01", sequence.to_le_bytes(), version.to_le_bytes()].concat());
    let bytes = [&record[..], &[0; 4_096 - 32], &record].concat();
    fs::write(directory.join("tables/persisted"), bytes).unwrap();
}

/// Tables with several files in the last level, and this many runs in level 0. The log went on without changes up to 1,000.
fn old_tables(runs: u64) -> (tempfile::TempDir, Map) {
    let (directory, mut model) = (tempfile::tempdir().unwrap(), Map::new());
    let tree = old_tree(directory.path());
    add_run(&tree, 1, 400, &mut model);
    tree.major_compact(8_000, SeqNo::MAX).unwrap();
    assert!(tree.table_count() > 1);
    (2..2 + runs).for_each(|round| add_run(&tree, round, 12, &mut model));
    write_persisted(directory.path(), 1_000, tree.current_version().id());
    (directory, model)
}

fn marker_of(directory: &Path) -> Marker {
    Marker::read(&directory.join("tables.marker")).unwrap()
}

fn check_migrated(directory: &Path, model: &Map) -> Tables {
    let (tables, report) = open_unsynced(directory);
    assert_eq!((report, tables.persisted_sequence()), (OpenReport::Opened, Sequence(1_000)));
    assert_holds(&tables, model);
    let names = image_of(directory).into_keys().filter(|it| it.parent() == Some("tables".as_ref()));
    assert_eq!(names.collect::<Vec<_>>(), ["tables/list.a", "tables/list.b"].map(Path::new));
    assert_eq!(marker_of(directory), Marker::Format(2));
    tables
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn old_tables_open_without_a_copy_of_their_data_and_are_compacted() {
    // With 256 runs, their number in the version file is 0, and lsm-tree itself cannot open them.
    for runs in [0, 3, 256] {
        let (directory, mut model) = old_tables(runs);
        let files = |directory: &Path| -> Image {
            image_of(directory)
                .into_iter()
                .filter(|(it, _)| it.starts_with("tables/tables"))
                .collect()
        };
        let before = files(directory.path());
        fs::write(directory.path().join("tables/tables/999"), "left by a crash").unwrap();
        remove_leftovers(&directory.path().join("tables")).unwrap();
        assert_eq!(files(directory.path()), before);
        let tables = check_migrated(directory.path(), &model);
        assert_eq!(files(directory.path()), before);
        let changes = random_changes(1_001, 100);
        apply(&mut model, &changes);
        tables.insert(changes, Sequence(1_001)).unwrap();
        flush_all(&tables);
        settle(&tables);
        assert_eq!(tables.pressure(), Pressure::None);
        assert_holds(&tables, &model);
        compact_all(&tables);
        assert_eq!(shared_contents(&tables).entries, model.len() as u64);
        drop(tables);
        assert_holds(&open(directory.path()).0, &model);
    }
}

#[test]
fn a_migration_goes_on_after_a_crash_at_any_operation_and_after_a_second_one() {
    let (directory, model) = old_tables(2);
    let crashes_of = |image: &Image| {
        let directory = restore(image);
        let crashes = Crashes::of(directory.path(), u64::MAX);
        Tables::open_with(&directory.path().join("tables"), options(), crashes.clone()).unwrap();
        crashes.take()
    };
    let first = crashes_of(&image_of(directory.path()));
    assert!(first.len() > 12);
    for image in first.iter().flat_map(crashes_of).collect::<std::collections::BTreeSet<_>>() {
        let directory = restore(&image);
        if marker_of(directory.path()) == Marker::Format(1) {
            assert!(image.contains_key(Path::new("tables/current")), "the old program may run");
        }
        check_migrated(directory.path(), &model);
    }
}

#[test]
fn what_the_old_program_writes_after_an_interrupted_migration_counts() {
    let (directory, mut model) = old_tables(2);
    let migrated = restore(&image_of(directory.path()));
    drop(open(migrated.path()));
    for name in ["tables/list.a", "tables/list.b"] {
        fs::copy(migrated.path().join(name), directory.path().join(name)).unwrap();
    }
    add_run(&old_tree(directory.path()), 9, 50, &mut model);
    check_migrated(directory.path(), &model);
}

#[test]
fn the_oldest_run_becomes_the_base_also_with_removals() {
    let (directory, mut model) = (tempfile::tempdir().unwrap(), Map::new());
    add_run(&old_tree(directory.path()), 1, 400, &mut model);
    let (tables, _) = open(directory.path());
    assert_eq!(
        (tables.views.files().list.shared().runs()[0].age, shared_contents(&tables).removals),
        (0, 0)
    );
    assert_holds(&tables, &model);
}

#[test]
fn without_its_record_a_migration_only_makes_the_replay_longer() {
    let (directory, model) = old_tables(2);
    fs::remove_file(directory.path().join("tables/persisted")).unwrap();
    let (tables, _) = open(directory.path());
    assert_eq!(tables.persisted_sequence(), Sequence(3));
    assert_holds(&tables, &model);
}

#[test]
fn old_tables_that_have_gone_back_in_time_are_rebuilt() {
    let (directory, _) = old_tables(2);
    write_persisted(directory.path(), 1_000, 99);
    remove_leftovers(&directory.path().join("tables")).unwrap_err();
    assert!(matches!(open(directory.path()).1, OpenReport::Rebuilt { aside: Some(_), .. }));
}

#[test]
fn a_flipped_bit_in_the_old_list_never_causes_a_wrong_value() {
    let (directory, model) = old_tables(1);
    let whole = image_of(directory.path());
    for (name, bytes) in whole.iter().filter(|(it, _)| !it.starts_with("tables/tables")) {
        for at in (0..bytes.len()).step_by(bytes.len() / 25 + 1) {
            let (mut image, mut bytes) = (whole.clone(), bytes.to_vec());
            bytes[at] ^= 1 << (at % 8);
            image.insert(name.clone(), bytes.into());
            let directory = restore(&image);
            match open_unsynced(directory.path()) {
                (tables, OpenReport::Opened) => assert_holds(&tables, &model),
                (_, report) => assert!(matches!(report, OpenReport::Rebuilt { .. }), "{name:?}"),
            }
        }
    }
}

#[test]
fn files_without_their_damaged_blocks_keep_their_new_checksums() {
    let (directory, _) = old_tables(1);
    let newest = image_of(directory.path()).into_iter().filter_map(|(name, bytes)| {
        Some((name.strip_prefix("tables/tables").ok()?.to_str()?.parse::<u64>().ok()?, bytes))
    });
    let (number, bytes) = newest.max().unwrap();
    let checksums = [xxh3_128(&bytes), 7].map(u128::to_le_bytes).concat();
    let note = sealed([&b"QTEXCI01"[..], &number.to_le_bytes(), &checksums].concat());
    fs::write(directory.path().join("tables.excised"), note).unwrap();
    let held = open(directory.path()).0.hold();
    let (last, others) = held.tables.split_last().unwrap();
    assert_eq!(last.checksum, 7);
    let real = |name: &str| xxh3_128(&fs::read(held.directory.join(name)).unwrap());
    assert!(others.iter().all(|file| file.checksum == real(&file.name)));
}

#[test]
fn an_old_snapshot_is_read_and_not_changed() {
    let (directory, model) = old_tables(2);
    let before = image_of(directory.path());
    assert_holds(
        &Tables::open_frozen(&directory.path().join("tables"), &options()).unwrap(),
        &model,
    );
    assert_eq!(image_of(directory.path()), before);
}
