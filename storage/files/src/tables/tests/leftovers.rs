//! Files of failed flushes and compactions: they are deleted while the tables are open, and no other files are.

use std::collections::BTreeSet;
use std::os::unix::fs::symlink;

use lsm_tree::AbstractTree as _;

use super::*;
use crate::tables::{leftovers::list, remove_leftovers};

/// Number of flushes after which a compaction is due.
const ROUNDS: u64 = LEVEL_0_RUNS as u64;

/// While this exists, flushes and compactions write their files, but cannot commit them: there is a folder with the
/// name of the tree's next version file.
struct NoCommits(PathBuf);

impl NoCommits {
    fn of(tables: &Tables) -> Self {
        let next = tables.tree.current_version().id() + 1;
        let path = tables.paths.directory.join(format!("v{next}"));
        fs::create_dir(&path).unwrap();
        Self(path)
    }
}

impl Drop for NoCommits {
    fn drop(&mut self) {
        fs::remove_dir(&self.0).unwrap();
    }
}

fn on_disk(tables: &Tables) -> BTreeSet<u64> {
    list(&tables.paths.directory.join("tables")).unwrap()
}

fn needed(tables: &Tables) -> BTreeSet<u64> {
    tables.tree.current_version().iter_tables().map(|table| table.id()).collect()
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
fn files_stay_while_a_reader_may_need_them_and_count_in_the_size() {
    let directory = tempfile::tempdir().unwrap();
    let (tables, _) = open(directory.path());
    for round in 1..=ROUNDS {
        write(&tables, round);
        tables.flush().unwrap();
    }
    let held = tables.hold().unwrap();
    let (before, bytes) = (needed(&tables), tables.size().disk_bytes);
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
    assert!(tables.size().disk_bytes >= bytes + tables.views.current().size().disk_bytes);
    drop(held);
    tables.compact().unwrap();
    assert_eq!(on_disk(&tables), needed(&tables));
    assert_eq!(tables.size(), tables.views.current().size());
    tables.flush().unwrap();
    check(&tables, ROUNDS + 1);
}

#[test]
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
                    let next = tables.tree.current_version().id() + 1;
                    let obstacle = tables.paths.directory.join(format!("v{next}"));
                    let is_blocked = fs::create_dir(&obstacle).is_ok();
                    let _ = tables.flush();
                    if is_blocked {
                        fs::remove_dir(obstacle).unwrap();
                    }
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
    // The cleaning after the next failure deletes all leftovers.
    write(&tables, 150);
    let no_commits = NoCommits::of(&tables);
    tables.flush().unwrap_err();
    drop(no_commits);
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
    assert_eq!(list(&place.join("tables")).unwrap(), files);
    // If it is unknown which files are needed, all of them stay.
    fs::write(place.join("tables/77"), "half").unwrap();
    let current = fs::read(place.join("current")).unwrap();
    fs::write(place.join("current"), "?").unwrap();
    remove_leftovers(&place).unwrap_err();
    assert_eq!(list(&place.join("tables")).unwrap().len(), files.len() + 1);
    fs::write(place.join("current"), current).unwrap();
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
