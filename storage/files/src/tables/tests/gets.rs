//! Gets through the row cache and through pinned indexes.

use std::os::unix::fs::FileExt;
use std::sync::atomic::AtomicU64;

use super::*;

/// A key whose first eight bytes are shared by `items` keys, as those of a partition key are.
fn key(number: u64, items: u64) -> Bytes {
    let token = (number / items).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    [token.to_be_bytes(), number.to_be_bytes()].concat().into()
}

fn pinned(tables: &Tables) -> Vec<u64> {
    tables.views.files().pinned()
}

#[test]
fn a_memtable_takes_the_memory_of_one_that_was_flushed() {
    let directory = tempfile::tempdir().unwrap();
    let (tables, _) = open(directory.path());
    let address = || tables.views.current().unflushed(b"key").unwrap().bytes().as_ptr();
    put(&tables, "key", "first", 1);
    let first = address();
    flush_all(&tables);
    // The allocator would return a block here that was freed.
    let _other = Vec::<u8>::with_capacity(1 << 20);
    put(&tables, "key", "second", 2);
    assert_eq!(address(), first);
    assert_eq!(tables.get(b"key").unwrap().unwrap(), "second");
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn gets_find_the_newest_values_with_and_without_pinned_indexes_and_rows() {
    const KEYS: u64 = 9_000;
    for (items, row_cache_bytes) in [(1, 0), (40, 0), (KEYS, 0), (1, 200_000)] {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("tables");
        let options = TablesOptions { row_cache_bytes, ..options() };
        let (tables, _) = Tables::open(&path, options.clone()).unwrap();
        let mut model = BTreeMap::new();
        let check = |tables: &Tables, model: &BTreeMap<Bytes, Option<Bytes>>| {
            let keys: Vec<Bytes> = (0..KEYS + 100).map(|number| key(number, items)).collect();
            for group in keys.chunks(64) {
                tables.prefetch(&group.iter().map(|key| &key[..]).collect::<Vec<_>>());
                for key in group {
                    assert_eq!(tables.get(key).unwrap(), model.get(key).cloned().flatten());
                }
            }
        };
        for round in 1..=3 {
            let changes = (0..KEYS).step_by(round).map(|number| {
                let length = if number % 1_000 == 0 { 20_000 } else { 50 + round };
                let value = (number % 7 != round as u64).then(|| vec![round as u8; length].into());
                Change { key: key(number, items), value }
            });
            let changes: Vec<Change> = changes.collect();
            model.extend(changes.iter().map(|it| (it.key.clone(), it.value.clone())));
            tables.insert(changes, Sequence(round as u64)).unwrap();
            flush_all(&tables);
            assert_eq!(pinned(&tables).len(), round);
            check(&tables, &model);
        }
        drop(tables);
        let (tables, _) = Tables::open(&path, options).unwrap();
        assert_eq!(pinned(&tables), [0; 0], "an open does not wait for them");
        check(&tables, &model);
        compact_all(&tables);
        tables.compact().unwrap();
        assert_eq!(pinned(&tables).len(), 1);
        check(&tables, &model);
    }
}

#[test]
fn the_newest_files_get_the_memory_for_pinned_indexes() {
    let directory = tempfile::tempdir().unwrap();
    // Each index takes 13 KB, and half of the cache is for them.
    let options = TablesOptions { block_cache_bytes: 64_000, ..options() };
    let (tables, _) = Tables::open(&directory.path().join("tables"), options).unwrap();
    for round in 1..=4 {
        let changes = (0..9_000).map(|number| change(key(number, 1), Some("value"))).collect();
        tables.insert(changes, Sequence(round)).unwrap();
        flush_all(&tables);
    }
    assert_eq!(pinned(&tables), [3, 2]);
}

#[test]
fn all_filters_are_pinned_before_any_list_of_blocks() {
    let directory = tempfile::tempdir().unwrap();
    // A filter takes 0.6 KB, and a list of blocks 3 KB.
    let options = TablesOptions { block_cache_bytes: 14_000, ..options() };
    let (tables, _) = Tables::open(&directory.path().join("tables"), options).unwrap();
    let value = "v".repeat(1_100);
    for round in 1..=4 {
        let changes = (0..500).map(|it| change(key(round * 500 + it, 1), Some(&value))).collect();
        tables.insert(changes, Sequence(round)).unwrap();
        flush_all(&tables);
    }
    assert_eq!(pinned(&tables), [3, 2, 1, 0]);
    let is_excluded = |number: &u64| tables.get_in_memory(&key(*number, 1)) == Some(None);
    assert!((0..500).filter(is_excluded).count() > 450);
    assert!((500..2_500).all(|number| tables.get(&key(number, 1)).unwrap().is_some()));
}

#[test]
fn a_get_in_memory_answers_from_the_caches_and_never_from_the_disk() {
    let directory = tempfile::tempdir().unwrap();
    let options = TablesOptions { row_cache_bytes: 1 << 20, ..options() };
    let open = || Tables::open(&directory.path().join("tables"), options.clone()).unwrap().0;
    let (tables, value) = (open(), "v".repeat(1_000));
    let changes = (0..500).map(|number| change(key(number, 1), Some(&value))).collect();
    tables.insert(changes, Sequence(1)).unwrap();
    flush_all(&tables);
    drop(tables);
    let (tables, found) = (open(), Some(Some(Bytes::from(value))));
    put(&tables, "unflushed", "1", 2);
    assert_eq!(tables.get_in_memory(b"unflushed"), Some(Some("1".into())));
    assert_eq!(tables.get_in_memory(&key(1, 1)), None, "the index is not pinned yet");
    tables.compact().unwrap();
    assert_eq!(tables.get_in_memory(&key(777, 1)), Some(None), "the filter excludes it");
    assert_eq!(tables.get(&key(1, 1)).ok(), found);
    let file = fs::File::open(tables.paths.table(0)).unwrap();
    let is_cached = || {
        let (mut byte, flags) = ([0], rustix::io::ReadWriteFlags::NOWAIT);
        rustix::io::preadv2(&file, &mut [std::io::IoSliceMut::new(&mut byte)], 0, flags).is_ok()
    };
    // Some file systems cannot tell what is in the page cache.
    fs::read(tables.paths.table(0)).unwrap();
    assert_eq!(tables.get_in_memory(&key(2, 1)), found.clone().filter(|_| is_cached()));
    rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed).unwrap();
    // A read that does not wait may still make the system fetch the block. So ask for one that is far from the probe.
    let last = (0..500).map(|number| key(number, 1)).max().unwrap();
    let answer = tables.get_in_memory(&last);
    assert!(answer.is_none() || is_cached(), "the block is not in the page cache any more");
    // Without data in the file, only the row cache can answer. A failure is left to a get that may use the disk.
    fs::write(tables.paths.table(0), "").unwrap();
    assert_eq!([1, 3].map(|it| tables.get_in_memory(&key(it, 1))), [found, None]);
    assert!(!tables.has_reports());
}

/// Overwrites some bytes in the first block of the first file.
fn damage_first_block(tables: &Tables) {
    let file = fs::OpenOptions::new().write(true).open(tables.paths.table(0)).unwrap();
    file.write_all_at(b"damage", 40).unwrap();
}

#[test]
fn a_damaged_block_hides_no_item_of_its_partition_key_in_the_next_block() {
    let directory = tempfile::tempdir().unwrap();
    let (tables, _) = open(directory.path());
    let value = "v".repeat(1_500);
    let changes = (0..5).map(|number| change(key(number, 5), Some(&value))).collect();
    tables.insert(changes, Sequence(1)).unwrap();
    flush_all(&tables);
    damage_first_block(&tables);
    assert!(matches!(tables.get(&key(0, 5)), Err(EngineError::Damaged(_))));
    assert_eq!(tables.get(&key(4, 5)).unwrap(), Some(value.into()));
}

#[test]
fn a_row_that_the_row_cache_does_not_take_leaves_its_block_in_the_other_cache() {
    for (row_cache_bytes, length) in [(0, 10), (1 << 20, 5_000)] {
        let directory = tempfile::tempdir().unwrap();
        let options = TablesOptions { row_cache_bytes, ..options() };
        let (tables, _) = Tables::open(&directory.path().join("tables"), options).unwrap();
        let value = "v".repeat(length);
        let changes = (0..500).map(|number| change(key(number, 1), Some(&value))).collect();
        tables.insert(changes, Sequence(1)).unwrap();
        flush_all(&tables);
        // The first get opens the file, through lsm-tree.
        assert!(tables.get(&key(1, 1)).unwrap().is_some());
        assert!(tables.get(&key(0, 1)).unwrap().is_some());
        damage_first_block(&tables);
        assert_eq!(tables.get(&key(0, 1)).unwrap(), Some(value.into()));
    }
}

#[test]
fn a_cached_row_needs_no_file_until_damage_is_found() {
    let directory = tempfile::tempdir().unwrap();
    let options = TablesOptions { row_cache_bytes: 1 << 20, ..options() };
    let (tables, _) = Tables::open(&directory.path().join("tables"), options).unwrap();
    put(&tables, "a", "value", 1);
    flush_all(&tables);
    damage_first_block(&tables);
    assert_eq!(tables.get(b"a").unwrap(), Some("value".into()));
    tables.scan(b"", None, &mut |item| {
        assert!(matches!(item, Err(EngineError::Damaged(_))));
        true
    });
    assert!(matches!(tables.get(b"a"), Err(EngineError::Damaged(_))), "as the scan says");
}

#[test]
fn no_get_leaves_an_outdated_row_while_flushes_go_on() {
    let directory = tempfile::tempdir().unwrap();
    // Room for a few rows, so that most gets read a file and keep the row.
    let options = TablesOptions { row_cache_bytes: 150, ..options() };
    let (tables, _) = Tables::open(&directory.path().join("tables"), options).unwrap();
    let keys: Vec<Bytes> = (0..8).map(|number| key(number, 1)).collect();
    let flushed = AtomicU64::new(0);
    const ROUNDS: u64 = 60;
    thread::scope(|scope| {
        let read = || {
            for key in keys.iter().cycle() {
                let least = flushed.load(Ordering::SeqCst);
                let value = tables.get(key).unwrap().unwrap_or_else(|| "0".into());
                assert!(std::str::from_utf8(&value).unwrap().parse::<u64>().unwrap() >= least);
                if least == ROUNDS {
                    break;
                }
            }
        };
        scope.spawn(read);
        scope.spawn(read);
        for round in 1..=ROUNDS {
            let value = round.to_string();
            let changes = keys.iter().map(|key| change(key.clone(), Some(&value))).collect();
            tables.insert(changes, Sequence(round)).unwrap();
            flush_all(&tables);
            flushed.store(round, Ordering::SeqCst);
            tables.compact().unwrap();
        }
    });
}
