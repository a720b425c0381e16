//! Blob files: what is written, the return of space, and damage. `crashes` and `masks` have their model tests.

use quoit_storage::engine::Mask;
use quoit_storage::file_list::Border;

use super::crashes::{image_of, open_unsynced_with, restore};
use super::*;

/// Stands for 1 MiB. The sizes in [`scaled`] are those of a node, in the same proportion.
pub(super) const VALUE_BYTES: u64 = 16 << 10;

pub(super) fn scaled() -> TablesOptions {
    TablesOptions {
        blob_bytes_min: VALUE_BYTES,
        memtable_bytes: 16 * VALUE_BYTES,
        file_bytes: 256 * VALUE_BYTES,
        row_cache_bytes: 1 << 20,
        compression: Compression::None,
        ..options()
    }
}

fn fresh(options: TablesOptions) -> (tempfile::TempDir, Tables) {
    let directory = tempfile::tempdir().unwrap();
    let (tables, _) = open_unsynced_with(directory.path(), options);
    (directory, tables)
}

/// The key of an out-of-line value of table 1.
pub(super) fn key(number: u64) -> Bytes {
    [number.wrapping_mul(0x9e37_79b9_7f4a_7c15), 0x8000_0001 << 32]
        .map(u64::to_be_bytes)
        .concat()
        .into()
}

pub(super) fn value(number: u64) -> Bytes {
    number.to_le_bytes().repeat(VALUE_BYTES as usize / 8).into()
}

/// Writes and removes values, and flushes.
pub(super) fn write(
    tables: &Tables,
    new: impl IntoIterator<Item = u64>,
    removed: impl IntoIterator<Item = u64>,
) {
    let new = new.into_iter().map(|it| Change { key: key(it), value: Some(value(it)) });
    let changes = new.chain(removed.into_iter().map(|it| change(key(it), None)));
    tables.insert(changes.collect(), Sequence(tables.highest_sequence().0 + 1)).unwrap();
    flush_all(tables);
}

/// Runs all compactions and evacuations that are due.
pub(super) fn drain(tables: &Tables) {
    let mut before = None;
    while before.replace(tables.work().compactions) != Some(tables.work().compactions) {
        tables.compact().unwrap();
    }
    assert_eq!(bytes_on_disk(tables), tables.size().disk_bytes);
}

pub(super) fn assert_has(tables: &Tables, numbers: impl IntoIterator<Item = u64>) {
    numbers
        .into_iter()
        .for_each(|it| assert!(tables.get(&key(it)).unwrap() == Some(value(it)), "{it}"));
}

fn blob_paths(tables: &Tables) -> Vec<PathBuf> {
    tables.views.files().blobs.keys().map(|number| tables.paths.table(*number)).collect()
}

/// The bytes that flushes and compactions have written, for each byte of this number of values.
fn written(tables: &Tables, values: u64) -> f64 {
    (tables.work().flushed_bytes + tables.work().compacted_bytes) as f64
        / (values * VALUE_BYTES) as f64
}

#[test]
fn a_large_value_is_written_once_and_its_space_returns() {
    let [(_plain, plain), (_directory, tables)] = [u64::MAX, VALUE_BYTES].map(|blob_bytes_min| {
        let (directory, tables) = fresh(TablesOptions { blob_bytes_min, ..scaled() });
        for flush in 0..64 {
            write(&tables, flush * 16..(flush + 1) * 16, []);
            drain(&tables);
        }
        (directory, tables)
    });
    let (without, with) = (written(&plain, 1_024), written(&tables, 1_024));
    assert!(without > 3.0 && (1.0..1.05).contains(&with), "{without}, {with}");
    assert!(shared_contents(&tables).bytes > 1_024 * VALUE_BYTES);
    // Half of the files die as a whole, and the others lose every second value.
    write(&tables, [], (0..512).chain((512..1_024).step_by(2)));
    compact_all(&tables);
    drain(&tables);
    assert_has(&tables, (513..1_024).step_by(2));
    assert!(bytes_on_disk(&tables) < 260 * VALUE_BYTES && written(&tables, 1_024) < 1.3);
    println!("without: {without}, with: {with}, after removals: {}", written(&tables, 1_024));
    write(&tables, [], 0..1_024);
    compact_all(&tables);
    assert_eq!(bytes_on_disk(&tables), 0);
}

#[test]
fn replaced_values_do_not_pile_up_without_a_reclaim() {
    for (is_random, written_max) in [(false, 1.05), (true, 2.5)] {
        let (_directory, tables) = fresh(scaled());
        let (mut live, mut peak) = (Vec::new(), 0);
        for flush in 0..128 {
            let new = flush * 16..(flush + 1) * 16;
            let removed = Vec::from_iter(new.clone().filter(|it| *it >= 384).map(|it: u64| {
                let random = xxhash_rust::xxh3::xxh3_64(&it.to_le_bytes()) as usize % live.len();
                live.remove(if is_random { random } else { 0 })
            }));
            live.extend(new.clone());
            write(&tables, new, removed);
            drain(&tables);
            peak = peak.max(bytes_on_disk(&tables) / VALUE_BYTES);
        }
        assert_has(&tables, live);
        let written = written(&tables, 2_048);
        println!("random: {is_random}, written: {written}, peak: {peak} for 384 values");
        assert!(peak < 2 * 384 && written < written_max);
    }
}

#[test]
fn only_enough_out_of_line_values_make_a_blob_file() {
    let (_directory, tables) = fresh(TablesOptions { blob_bytes_min: 3 * VALUE_BYTES, ..scaled() });
    // A set, a derived entry, and data for another node. Scans need their bytes.
    let others = [1, u32::MAX - 1, u32::MAX].map(|table| Change {
        key: [&[0; 8][..], &table.to_be_bytes()].concat().into(),
        value: Some(value(0).repeat(3).into()),
    });
    tables.insert(others.into(), Sequence(1)).unwrap();
    write(&tables, 0..2, []);
    assert_eq!(blob_paths(&tables).len(), 0);
    write(&tables, 2..5, []);
    assert_eq!(fs::metadata(&blob_paths(&tables)[0]).unwrap().len(), 3 * VALUE_BYTES);
    assert_eq!(tables.get_in_memory(&key(2)), None);
}

#[test]
fn compactions_move_earlier_values_into_blob_files_in_jobs_of_limited_size() {
    for compression in [Compression::None, Compression::Lz4] {
        let (directory, tables) = fresh(TablesOptions { blob_bytes_min: u64::MAX, ..scaled() });
        write(&tables, 0..64, []);
        drop(tables);
        let options = TablesOptions {
            file_bytes: 4 * VALUE_BYTES,
            memtable_bytes: 0,
            compression,
            ..scaled()
        };
        let (tables, _) = open_unsynced_with(directory.path(), options);
        drain(&tables);
        assert_has(&tables, 0..64);
        let bytes: u64 = tables.views.files().list.blobs().values().map(|it| it.bytes).sum();
        match compression {
            Compression::None => {
                assert!(bytes == 64 * VALUE_BYTES && tables.work().compactions > 2)
            }
            Compression::Lz4 => assert!((1..VALUE_BYTES).contains(&bytes)),
        }
    }
}

#[test]
fn masks_free_blob_files_also_those_from_before_a_separation() {
    let (_directory, tables) = fresh(scaled());
    write(&tables, 0..32, []);
    tables.want_separate([TableId(1)].into());
    drain(&tables);
    assert!(tables.is_separate(TableId(1)) && written(&tables, 32) < 1.05);
    for (end, bytes_max) in [(Border::of_token(1 << 63), 18 * VALUE_BYTES), (Border::END, 0)] {
        let mask = Mask { table: TableId(1), ranges: vec![Border::START..end.clone()] };
        tables.mask(vec![mask], Sequence(2));
        tables.flush().unwrap();
        drain(&tables);
        assert!(bytes_on_disk(&tables) <= bytes_max);
        assert_has(&tables, (0..32).filter(|it| !end.is_after(&key(*it))));
    }
}

#[test]
fn a_job_may_copy_pointers_into_a_blob_file_that_a_mask_deletes_meanwhile() {
    let (directory, tables) = fresh(scaled());
    tables.want_separate([TableId(1)].into());
    let middle = Border::of_token(1 << 63);
    let (masked, kept): (Vec<u64>, Vec<u64>) = (0..8).partition(|it| middle.is_after(&key(*it)));
    write(&tables, masked.clone(), []);
    write(&tables, kept.clone(), []);
    tables.begin_reclaim(FamilyId::Table(TableId(1)));
    tables.compact_after(|| {
        let mask = Mask { table: TableId(1), ranges: vec![Border::START..middle] };
        tables.mask(vec![mask], Sequence(3));
        tables.flush().unwrap();
        assert_eq!(blob_paths(&tables).len(), 1);
    });
    drop(tables);
    let (tables, _) = open_unsynced_with(directory.path(), scaled());
    drain(&tables);
    assert_has(&tables, kept);
    assert!(masked.iter().all(|it| tables.get(&key(*it)).unwrap().is_none()));
}

#[test]
fn a_failed_evacuation_leaves_nothing_behind_and_held_files_outlive_the_next() {
    let (_directory, tables) = fresh(scaled());
    write(&tables, 0..8, []);
    write(&tables, [], 0..4);
    compact_all(&tables);
    let (held, old, blocked) = (tables.hold(), blob_paths(&tables), NoCommits::of(&tables));
    assert!(matches!(tables.compact(), Err(EngineError::Io(_))));
    drain(&tables);
    drop(blocked);
    tables.evacuations.end_pause();
    tables.compact().unwrap();
    assert!(blob_paths(&tables) != old && old[0].exists());
    drop(held);
    assert!(!old[0].exists());
    assert_has(&tables, 4..8);
}

#[test]
fn damage_in_any_file_never_causes_a_wrong_or_absent_value_and_a_damaged_blob_file_goes() {
    let (directory, tables) = fresh(scaled());
    write(&tables, 0..4, []);
    let blob = blob_paths(&tables)[0].strip_prefix(directory.path()).unwrap().to_owned();
    let whole = image_of(directory.path());
    let files = whole.iter().filter(|(_, bytes)| !bytes.is_empty());
    for ((name, bytes), round) in files.flat_map(|file| (0..40).map(move |round| (file, round))) {
        let (mut image, mut flipped) = (whole.clone(), bytes.to_vec());
        flipped[round * bytes.len() / 40] ^= 1 << (round % 8);
        let (_, lost) = match round {
            0 => (image.remove(name), 4),
            1 => (image.insert(name.clone(), bytes.slice(..bytes.len() / 2)), 2),
            _ => (image.insert(name.clone(), flipped.into()), 1),
        };
        let directory = restore(&image);
        let (tables, report) = open_unsynced_with(directory.path(), scaled());
        if matches!(report, OpenReport::Rebuilt { .. }) && *name != blob {
            continue;
        }
        let is_damaged = |it: &u64| matches!(tables.get(&key(*it)), Err(EngineError::Damaged(_)));
        let (damaged, intact): (Vec<u64>, Vec<u64>) = (0..4).partition(is_damaged);
        assert_has(&tables, intact.clone());
        if *name == blob {
            assert_eq!(damaged.len(), lost);
            tables.scan(b"", None, &mut |entry| entry.unwrap().1.is_empty());
            assert!(tables.knows_damage());
            drain(&tables);
            assert!(!tables.knows_damage() && !directory.path().join(name).exists());
            assert_has(&tables, intact);
            assert!(damaged.iter().all(|it| tables.get(&key(*it)).unwrap() == Some(Bytes::new())));
        }
    }
}

#[test]
fn damage_in_a_dead_value_is_found() {
    let (_directory, tables) = fresh(scaled());
    write(&tables, 0..16, []);
    write(&tables, [], [0]);
    let path = &blob_paths(&tables)[0];
    for flip in [0, 1] {
        let mut bytes = fs::read(path).unwrap();
        bytes[0] ^= flip;
        fs::write(path, bytes).unwrap();
        tables.verify_next_blob();
        assert_eq!(tables.gaps(&tables.hold()).unwrap().damaged.is_empty(), flip == 0);
        drain(&tables);
        assert_eq!(path.exists(), flip == 0);
    }
    assert_has(&tables, 1..16);
}

#[test]
fn an_error_of_the_disk_gives_up_no_value_and_does_not_stop_other_evacuations() {
    let (directory, tables) = fresh(scaled());
    write(&tables, 0..4, []);
    write(&tables, 4..8, []);
    write(&tables, [], 2..6);
    compact_all(&tables);
    let (paths, away) = (blob_paths(&tables), directory.path().join("away"));
    fs::rename(&paths[0], &away).unwrap();
    fs::create_dir(&paths[0]).unwrap();
    assert!(matches!(tables.compact(), Err(EngineError::Io(_))));
    tables.evacuations.end_pause();
    tables.compact().unwrap();
    assert!(!paths[1].exists());
    fs::remove_dir(&paths[0]).unwrap();
    fs::rename(&away, &paths[0]).unwrap();
    assert_has(&tables, [0, 1, 6, 7]);
}

#[test]
fn gets_find_their_values_while_two_threads_compact_and_evacuate() {
    let (_directory, tables) =
        fresh(TablesOptions { memtable_bytes: 0, file_bytes: 8 * VALUE_BYTES, ..scaled() });
    write(&tables, 0..32, []);
    thread::scope(|scope| {
        let rounds = || (0..60).for_each(|at| write(&tables, (at % 7..32).step_by(5), []));
        let writer = Arc::new(scope.spawn(rounds));
        let compact: fn(&Tables) = |tables| tables.compact().unwrap();
        for work in [compact, compact, |tables| assert_has(tables, 0..32)] {
            let (writer, tables) = (writer.clone(), &tables);
            scope.spawn(move || {
                while !writer.is_finished() {
                    work(tables);
                }
            });
        }
    });
    drain(&tables);
    assert_has(&tables, 0..32);
}
