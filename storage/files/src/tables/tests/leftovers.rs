//! Files of failed flushes and compactions: they are deleted while the tables are open, and no other files are.

use std::collections::BTreeSet;
use std::os::unix::fs::symlink;

use super::*;
use crate::tables::{guard::list_tables, remove_leftovers};

const ROUNDS: u64 = GROUP;

fn list(folder: &Path) -> BTreeSet<u64> {
    list_tables(folder).unwrap().into_iter().collect()
}

fn on_disk(tables: &Tables) -> BTreeSet<u64> {
    list(&tables.paths.directory.join("tables"))
}

fn needed(tables: &Tables) -> BTreeSet<u64> {
    tables.views.files().tables().into_keys().collect()
}

/// Writes all keys of a round, and closes the memtable.
fn write(tables: &Tables, round: u64) {
    let value = format!("{round} ").repeat(300);
    let changes = (0..500).map(|n| change(format!("key-{n:04}"), Some(&value)));
    tables.insert(changes.collect(), Sequence(round)).unwrap();
    tables.rotate();
}

fn check(tables: &Tables, round: u64) {
    let read = read_all(tables);
    assert_eq!(read.len(), 500);
    assert!(read.iter().all(|(_, value)| value.starts_with(format!("{round} ").as_bytes())));
}

#[test]
fn a_failed_flush_or_compaction_leaves_nothing_on_the_disk() {
    let directory = tempfile::tempdir().unwrap();
    let (tables, _) = open(directory.path());
    for round in 1..=ROUNDS {
        write(&tables, round);
        let (files, bytes) = (on_disk(&tables), tables.size().disk_bytes);
        {
            let _no_commits = NoCommits::of(&tables);
            for _ in 0..3 {
                assert!(matches!(tables.flush(), Err(EngineError::Io(_))));
                assert_eq!((on_disk(&tables), tables.size().disk_bytes), (files.clone(), bytes));
            }
        }
        tables.flush().unwrap();
        check(&tables, round);
    }
    let files = on_disk(&tables);
    assert_eq!(files.len() as u64, ROUNDS);
    {
        let _no_commits = NoCommits::of(&tables);
        for _ in 0..3 {
            assert!(matches!(tables.compact(), Err(EngineError::Io(_))));
            assert_eq!(on_disk(&tables), files);
        }
    }
    tables.compact().unwrap();
    assert_eq!(on_disk(&tables), needed(&tables));
    check(&tables, ROUNDS);
}

#[test]
fn commits_with_an_unknown_outcome_do_not_pile_their_files_up() {
    let directory = tempfile::tempdir().unwrap();
    let (tables, _) = open(directory.path());
    write(&tables, 1);
    // The first copy of the list is replaced, but the second cannot be.
    let copy = tables.directory().join("list.b");
    fs::remove_file(&copy).and_then(|()| fs::create_dir(&copy)).unwrap();
    for _ in 0..3 {
        tables.flush().unwrap_err();
        assert_eq!(on_disk(&tables), [0].into());
    }
    fs::remove_dir(&copy).unwrap();
    tables.flush().unwrap();
    assert_eq!(on_disk(&tables), [1].into());
}

#[test]
fn files_stay_while_a_reader_may_need_them() {
    let directory = tempfile::tempdir().unwrap();
    let (tables, _) = open(directory.path());
    for round in 1..=ROUNDS {
        write(&tables, round);
        tables.flush().unwrap();
    }
    let held = tables.hold();
    let before = needed(&tables);
    let mut seen = 0;
    tables.scan(b"", None, &mut |item| {
        if seen == 0 {
            tables.compact().unwrap();
            assert!(needed(&tables).is_disjoint(&before));
            write(&tables, ROUNDS + 1);
            let no_commits = NoCommits::of(&tables);
            tables.flush().unwrap_err();
            drop(no_commits);
        }
        assert!(on_disk(&tables).is_superset(&before));
        assert!(item.unwrap().1.starts_with(format!("{ROUNDS} ").as_bytes()));
        seen += 1;
        true
    });
    assert_eq!(seen, 500);
    // The scan has ended. The files that are held for a snapshot stay.
    tables.compact().unwrap();
    assert!(held.tables.iter().all(|file| held.directory.join(&file.name).is_file()));
    drop(held);
    assert_eq!(on_disk(&tables), needed(&tables));
    assert_eq!(tables.size().disk_bytes, bytes_on_disk(&tables));
    tables.flush().unwrap();
    check(&tables, ROUNDS + 1);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn readers_find_every_file_while_flushes_and_compactions_fail() {
    let directory = tempfile::tempdir().unwrap();
    let (tables, _) = open(directory.path());
    let (tables, done) = (Arc::new(tables), AtomicBool::new(false));
    write(&tables, 1);
    tables.flush().unwrap();
    thread::scope(|scope| {
        scope.spawn(|| {
            for round in 2..150 {
                write(&tables, round);
                if round % 3 == 0 {
                    // A flush that fails, sometimes at the same time as a compaction.
                    let _no_commits = NoCommits::of(&tables);
                    tables.flush().unwrap_err();
                }
                while tables.flush().is_err() {}
            }
            done.store(true, Ordering::Release);
        });
        scope.spawn(|| {
            while !done.load(Ordering::Acquire) {
                match tables.compact() {
                    Ok(()) | Err(EngineError::Io(_)) => {}
                    Err(error) => panic!("{error}"),
                }
            }
        });
        scope.spawn(|| {
            while !done.load(Ordering::Acquire) {
                assert_eq!(read_all(&tables).len(), 500);
                for n in 0..500 {
                    assert!(tables.get(format!("key-{n:04}").as_bytes()).unwrap().is_some());
                }
            }
        });
    });
    assert_eq!(on_disk(&tables), needed(&tables));
}

#[test]
fn leftovers_of_the_last_process_are_deleted_before_an_open_needs_space() {
    let directory = tempfile::tempdir().unwrap();
    let place = directory.path().join("tables");
    remove_leftovers(&place).unwrap();
    let (tables, _) = open(directory.path());
    write(&tables, 1);
    tables.flush().unwrap();
    let files = on_disk(&tables);
    drop(tables);
    fs::write(place.join("tables/77"), "half").unwrap();
    remove_leftovers(&place).unwrap();
    assert_eq!(list(&place.join("tables")), files);
    // If it is unknown which files are needed, all of them stay.
    fs::write(place.join("tables/77"), "half").unwrap();
    let list_a = fs::read(place.join("list.a")).unwrap();
    fs::write(place.join("list.a"), "?").unwrap();
    remove_leftovers(&place).unwrap();
    fs::write(place.join("list.b"), "?").unwrap();
    remove_leftovers(&place).unwrap_err();
    assert_eq!(list(&place.join("tables")).len(), files.len() + 1);
    fs::write(place.join("list.a"), list_a).unwrap();
    check(&open(directory.path()).0, 1);
}

#[test]
fn a_sector_that_the_disk_cannot_read_is_damage() {
    let directory = tempfile::tempdir().unwrap();
    let (tables, _) = open(directory.path());
    write(&tables, 1);
    tables.flush().unwrap();
    put(&tables, "later", "1", 2);
    // No memory is mapped at the first addresses, so a read there fails with EIO.
    let table = tables.paths.directory.join("tables/0");
    fs::remove_file(&table).unwrap();
    symlink("/proc/self/mem", &table).unwrap();
    assert!(matches!(tables.get(b"key-0001"), Err(EngineError::Damaged(_))));
    assert_eq!(tables.get(b"later").unwrap().unwrap(), "1");
    let mut last = None;
    tables.scan(b"", None, &mut |item| {
        last = Some(item);
        true
    });
    assert!(matches!(last, Some(Err(EngineError::Damaged(_)))), "{last:?}");
}
