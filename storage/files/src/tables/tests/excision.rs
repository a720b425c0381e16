//! Cutting out blocks that stop compactions: only their own keys are lost.

use std::os::unix::fs::FileExt;

use quoit_storage::file_list::{Border, FileList};

use super::*;
use crate::tables::commit::Memtables;
use crate::tables::files::NewFiles;

const KEYS: u64 = 2_000;

fn key(number: u64) -> Bytes {
    format!("key-{number:05}").into()
}

/// Writes and flushes all keys, and then `flushes - 1` times some of them. The first flush is compacted into the
/// base, and the others stay above it. Returns the values of all keys.
fn fill(tables: &Tables, flushes: u64) -> BTreeMap<Bytes, Bytes> {
    let mut expected = BTreeMap::new();
    for round in 1..=flushes {
        let keys = (0..KEYS).filter(|number| round == 1 || number % round == 0);
        let changes = keys.map(|number| {
            let value = format!("{round}-{number} ").repeat(1 + (number % 40) as usize);
            expected.insert(key(number), Bytes::from(value.clone()));
            change(key(number), Some(&value))
        });
        tables.insert(changes.collect(), Sequence(round)).unwrap();
        flush_all(tables);
        if round == 1 {
            compact_all(tables);
        }
    }
    expected
}

/// Creates tables that the next compaction merges. Also returns the values of all keys.
fn sample(directory: &Path, compression: Compression) -> (Tables, BTreeMap<Bytes, Bytes>) {
    let options = TablesOptions { compression, memtable_bytes: 0, ..options() };
    let (tables, _) = Tables::open(&directory.join("tables"), options).unwrap();
    let expected = fill(&tables, GROUP - 1);
    (tables, expected)
}

/// Changes one byte in each step of `every` bytes, within the data of a table's file.
fn damage(path: &Path, from: u64, every: u64) {
    let file = fs::OpenOptions::new().read(true).write(true).open(path).unwrap();
    // More than the last eighth of the file is index, filter and metadata.
    let end = file.metadata().unwrap().len() * 3 / 4;
    for offset in (from..end).step_by(every as usize) {
        let mut byte = [0];
        file.read_exact_at(&mut byte, offset).unwrap();
        file.write_all_at(&[byte[0] ^ 0x20], offset).unwrap();
    }
}

#[test]
fn no_cache_shows_what_was_cut_out() {
    // A key that a cache still shows would not be copied from other replicas, and be lost when it leaves the cache.
    let directory = tempfile::tempdir().unwrap();
    let (block_cache_bytes, row_cache_bytes) = (64 << 20, 1 << 20);
    let options = TablesOptions { block_cache_bytes, row_cache_bytes, ..options() };
    let (tables, _) = Tables::open(&directory.path().join("tables"), options).unwrap();
    fill(&tables, 1);
    assert_eq!(read_all(&tables).len() as u64, KEYS);
    let table = tables.views.files().tables()[&1].clone();
    damage(&table.path, 9_000, 50_000);
    tables.excision_of(vec![table]).unwrap().unwrap().commit().unwrap();
    let got = |tables: &Tables| -> Vec<_> {
        (0..KEYS).map(|number| tables.get(&key(number)).unwrap()).collect()
    };
    let cached = (read_all(&tables), got(&tables));
    drop(tables);
    let (tables, _) = open(directory.path());
    assert!((read_all(&tables).len() as u64) < KEYS);
    assert!(cached == (read_all(&tables), got(&tables)));
}

#[test]
fn a_compaction_goes_on_once_damaged_blocks_are_cut_out() {
    for compression in [Compression::None, Compression::Lz4] {
        for (from, every) in [(100, u64::MAX >> 1), (9_000, 50_000), (0, 20_000)] {
            let directory = tempfile::tempdir().unwrap();
            let (tables, expected) = sample(directory.path(), compression);
            for entry in fs::read_dir(directory.path().join("tables/tables")).unwrap() {
                damage(&entry.unwrap().path(), from, every);
            }
            assert!(matches!(tables.compact(), Err(EngineError::Damaged(_))));
            // An excision that is dropped changes nothing.
            drop(tables.prepare_excision().unwrap().unwrap());
            assert!(matches!(tables.compact(), Err(EngineError::Damaged(_))));
            let excision = tables.prepare_excision().unwrap().unwrap();
            let lost = excision.lost().to_vec();
            excision.commit().unwrap();
            assert!(tables.prepare_excision().unwrap().is_none());
            tables.compact().unwrap();
            let is_lost = |key: &Bytes| lost.iter().any(|range| range.contains(key));
            let kept = expected.iter().filter(|(key, _)| !is_lost(key));
            assert!(kept.clone().count() > 0 && kept.clone().count() < expected.len());
            for (key, value) in kept {
                assert_eq!(tables.get(key).unwrap().as_ref(), Some(value), "{key:?}");
            }
            let (mut read, mut whole) = (0, true);
            tables.scan(b"", None, &mut |item| {
                read += 1;
                whole &= item.is_ok();
                true
            });
            assert!(whole && read > 0);
            drop(tables);
            assert_eq!(open(directory.path()).1, OpenReport::Opened);
        }
    }
}

/// Whether a scan of all keys meets no damage.
fn scans_whole(tables: &Tables, direction: Direction) -> bool {
    let mut whole = true;
    tables.scan_in(Scope::All, direction, b"", None, &mut |item| {
        whole &= item.is_ok();
        true
    });
    whole
}

/// Creates tables of which no compaction is due, in the base and above it.
fn idle_sample(directory: &Path) -> (Tables, BTreeMap<Bytes, Bytes>) {
    let (tables, _) = open(directory);
    let expected = fill(&tables, 3);
    (tables, expected)
}

#[test]
fn damage_that_only_reads_meet_is_cut_out_although_no_compaction_is_due() {
    Direction::ALL.into_iter().for_each(cut_out_what_scans_meet);
}

fn cut_out_what_scans_meet(direction: Direction) {
    let directory = tempfile::tempdir().unwrap();
    let (tables, expected) = idle_sample(directory.path());
    let files = fs::read_dir(directory.path().join("tables/tables")).unwrap();
    let files: Vec<PathBuf> = files.map(|entry| entry.unwrap().path()).collect();
    assert_eq!(files.len(), 3);
    for file in &files {
        damage(file, 9_000, u64::MAX >> 1);
    }
    // A new process has read no block yet.
    drop(tables);
    let (tables, _) = open(directory.path());
    let mut lost = Vec::new();
    // A scan ends at the first damage, so the next one may find more.
    while !scans_whole(&tables, direction) {
        assert!(lost.len() < files.len());
        tables.compact().unwrap();
        assert!(tables.has_reports() && tables.reported_damage().is_none());
        tables.search_reported().unwrap();
        let found = tables.reported_damage().unwrap();
        let excision = tables.prepare_repair().unwrap().unwrap();
        assert_eq!(excision.lost(), found);
        excision.commit().unwrap();
        assert!(tables.reported_damage().is_none());
        lost.extend(found);
    }
    assert!(!lost.is_empty());
    let kept = expected.iter().filter(|(key, _)| !lost.iter().any(|range| range.contains(*key)));
    assert!(kept.clone().count() * 2 > expected.len());
    for (key, value) in kept {
        assert_eq!(tables.get(key).unwrap().as_ref(), Some(value), "{key:?}");
    }
}

#[test]
fn damaged_indexes_and_filters_are_repaired_without_a_loss() {
    let directory = tempfile::tempdir().unwrap();
    let (tables, expected) = idle_sample(directory.path());
    let mut parts = Vec::new();
    for table in tables.views.files().tables().values() {
        let regions = &table.regions;
        for (region, is_index) in [(regions.index, true), (regions.filter, false)] {
            let region = region.unwrap();
            let middle = *region.offset() + u64::from(region.size()) / 2;
            parts.push((table.path.to_path_buf(), middle as usize, is_index));
        }
    }
    assert_eq!(parts.len(), 6);
    drop(tables);
    for (path, at, is_index) in parts {
        let whole = fs::read(&path).unwrap();
        let mut damaged = whole.clone();
        damaged[at] ^= 1;
        fs::write(&path, damaged).unwrap();
        let (tables, report) = open(directory.path());
        assert_eq!(report, OpenReport::Opened);
        assert!(expected.keys().any(|key| tables.get(key).is_err()), "{path:?} at {at}");
        tables.search_reported().unwrap();
        assert_eq!(tables.reported_damage(), Some(Vec::new()));
        tables.prepare_repair().unwrap().unwrap().commit().unwrap();
        // A new part of an index has the same bytes as the old one. A new part of a filter excludes no key.
        assert_eq!(fs::read(&path).unwrap() == whole, is_index);
        for (key, value) in &expected {
            assert_eq!(tables.get(key).unwrap().as_ref(), Some(value), "{key:?}");
        }
        assert!(scans_whole(&tables, Direction::Ascending));
    }
}

#[test]
fn a_damaged_block_loses_only_the_keys_for_which_its_file_still_counts() {
    let directory = tempfile::tempdir().unwrap();
    let (tables, _) = open(directory.path());
    let changes = (0..KEYS).map(|number| change(key(number), Some("value"))).collect();
    tables.insert(changes, Sequence(1)).unwrap();
    flush_all(&tables);
    // As after a job that has merged the first keys, and has found nothing to keep.
    let merged = Border::START..Border::before(&key(50));
    let edit = |list: &mut FileList| {
        list.family_mut(FamilyId::Shared).unwrap().add_merge(&merged, 0..=1, Vec::new())
    };
    assert!(tables.commit(NewFiles::default(), Memtables::Stay, edit).is_ok());
    damage(&tables.paths.table(0), 100, u64::MAX >> 1);
    assert_eq!(tables.get(&key(49)).unwrap(), None);
    tables.get(&key(50)).unwrap_err();
    tables.search_reported().unwrap();
    let excision = tables.prepare_repair().unwrap().unwrap();
    assert_eq!(excision.lost().iter().map(|it| &it.start).collect::<Vec<_>>(), [&key(50)]);
}

#[test]
fn a_reclaim_that_meets_damage_gives_up_no_block() {
    let directory = tempfile::tempdir().unwrap();
    let (tables, _) = idle_sample(directory.path());
    damage(&tables.paths.table(1), 100, u64::MAX >> 1);
    tables.begin_reclaim(FamilyId::Shared);
    assert!(matches!(tables.compact(), Err(EngineError::Io(_))));
    assert!(tables.reclaim() == Reclaim::GivenUp && tables.prepare_excision().unwrap().is_none());
}

#[test]
fn reads_that_meet_no_damage_report_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let (tables, _) = idle_sample(directory.path());
    assert!(scans_whole(&tables, Direction::Ascending) && !tables.has_reports());
    tables.reported.note(Direction::Ascending, Some(&key(5)));
    tables.search_reported().unwrap();
    assert!(!tables.has_reports() && tables.reported_damage().is_none());
    assert!(tables.prepare_repair().unwrap().is_none());
}

#[test]
fn tables_without_damage_have_nothing_to_cut_out() {
    let directory = tempfile::tempdir().unwrap();
    let (tables, _) = sample(directory.path(), Compression::Lz4);
    assert!(tables.prepare_excision().unwrap().is_none());
    tables.compact().unwrap();
}

#[test]
fn a_snapshot_of_rewritten_tables_has_the_right_checksums() {
    let directory = tempfile::tempdir().unwrap();
    let (tables, _) = sample(directory.path(), Compression::Lz4);
    let newest = directory.path().join(format!("tables/tables/{}", GROUP - 1));
    damage(&newest, 100, u64::MAX >> 1);
    tables.compact().unwrap_err();
    tables.prepare_excision().unwrap().unwrap().commit().unwrap();
    let check = |tables: &Tables| {
        let held = tables.hold();
        for file in &held.tables {
            let bytes = fs::read(held.directory.join(&file.name)).unwrap();
            assert_eq!(xxhash_rust::xxh3::xxh3_128(&bytes), file.checksum, "{}", file.name);
        }
    };
    check(&tables);
    drop(tables);
    check(&open(directory.path()).0);
}

/// Verifies the doubted files, and repairs them. Returns the lost ranges.
fn repair_doubted(tables: &Tables) -> Vec<std::ops::Range<Bytes>> {
    while tables.has_doubts() {
        tables.verify_doubted().unwrap();
    }
    let excision = tables.prepare_repair().unwrap().expect("damage was found");
    let lost = excision.lost().to_vec();
    assert_eq!(tables.reported_damage().as_ref(), Some(&lost));
    excision.commit().unwrap();
    assert!(!tables.knows_damage());
    lost
}

#[test]
fn damage_anywhere_in_an_open_file_is_repaired_and_costs_only_the_reported_keys() {
    /// Changes the bytes of a file, and returns whether that may lose keys.
    type Spoil = fn(&mut Vec<u8>) -> bool;
    fn flip(bytes: &mut [u8], from_end: usize) -> bool {
        bytes[bytes.len() - from_end] ^= 1;
        false
    }
    let spoils: [Spoil; 6] = [
        |bytes| flip(bytes, 1),
        |bytes| flip(bytes, 100),
        |bytes| flip(bytes, 500),
        |bytes| {
            bytes[9_000] ^= 1;
            !flip(bytes, 500)
        },
        |bytes| {
            bytes.truncate(bytes.len() / 2);
            true
        },
        |bytes| {
            bytes.clear();
            true
        },
    ];
    for (case, spoil) in spoils.into_iter().enumerate() {
        let directory = tempfile::tempdir().unwrap();
        let (tables, expected) = idle_sample(directory.path());
        let mut bytes = fs::read(tables.paths.table(2)).unwrap();
        let may_lose = spoil(&mut bytes);
        fs::write(tables.paths.table(2), &bytes).unwrap();
        tables.doubt_files(|_| true);
        let lost = repair_doubted(&tables);
        assert!(may_lose || lost.is_empty(), "case {case}: {lost:?}");
        drop(tables);
        let (tables, report) = open(directory.path());
        assert_eq!(report, OpenReport::Opened, "case {case}");
        let mut numbers = tables.views.files().list.checksums().into_keys();
        assert!(numbers.all(|it| !tables.differs_from_list(it).unwrap()), "case {case}");
        let kept = expected.iter().filter(|(key, _)| !lost.iter().any(|it| it.contains(*key)));
        assert!(bytes.is_empty() || kept.clone().count() * 3 > expected.len(), "case {case}");
        for (key, value) in kept {
            assert_eq!(tables.get(key).unwrap().as_ref(), Some(value), "case {case}: {key:?}");
        }
    }
}

#[test]
fn a_compaction_goes_on_after_the_loss_of_a_whole_file() {
    let directory = tempfile::tempdir().unwrap();
    let (tables, _) = sample(directory.path(), Compression::Lz4);
    fs::remove_file(tables.paths.table(GROUP - 1)).unwrap();
    assert!(matches!(tables.compact(), Err(EngineError::Damaged(_))));
    tables.prepare_excision().unwrap().unwrap().commit().unwrap();
    compact_all(&tables);
    assert_eq!(read_all(&tables).len() as u64, KEYS);
}

#[test]
fn a_reclaim_and_a_snapshot_have_the_damage_repaired_that_they_meet() {
    let directory = tempfile::tempdir().unwrap();
    let (tables, _) = idle_sample(directory.path());
    damage(&tables.paths.table(1), 100, u64::MAX >> 1);
    tables.begin_reclaim(FamilyId::Shared);
    tables.compact().unwrap_err();
    assert_eq!(repair_doubted(&tables).len(), 1);
    while tables.inspect_next().unwrap() {}
    fs::remove_file(tables.paths.table(2)).unwrap();
    tables.gaps(&tables.hold()).unwrap();
    repair_doubted(&tables);
}

#[test]
fn damaged_blocks_that_the_cache_still_has_are_not_lost() {
    let directory = tempfile::tempdir().unwrap();
    let options = TablesOptions { block_cache_bytes: 64 << 20, ..options() };
    let (tables, _) = Tables::open(&directory.path().join("tables"), options).unwrap();
    fill(&tables, 1);
    let before = read_all(&tables);
    damage(&tables.paths.table(1), 9_000, 50_000);
    tables.doubt_files(|_| true);
    assert_eq!(repair_doubted(&tables), []);
    drop(tables);
    assert!(read_all(&open(directory.path()).0) == before);
}
