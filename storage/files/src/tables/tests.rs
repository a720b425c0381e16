use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
        mpsc,
    },
    thread,
    time::Duration,
};

use bytes::Bytes;
use proptest::prelude::*;
use quoit_ring::TableId;
use quoit_storage::{
    engine::{Change, Direction, Engine, EngineError, Pressure, Scope, Sequence},
    file_list::FamilyId,
    layout::is_value_key,
    twin::contract::{self, Step},
};

use super::{Compression, FileContents, OpenReport, Reclaim, Tables, TablesError, TablesOptions};

mod blobs;
mod crashes;
mod damage;
mod excision;
mod flush;
mod gets;
mod leftovers;
mod masks;
mod migration;
mod runs;
pub(super) mod space;

/// Number of flushes after which a compaction is due, however small they are.
const GROUP: u64 = 8;
/// Number of keys that [`random_changes`] chooses from.
const RANDOM_KEYS: u64 = 600;

fn options() -> TablesOptions {
    TablesOptions { block_cache_bytes: 1 << 20, ..TablesOptions::default() }
}

/// Options with which a few KiB make many files and jobs. Compactions compress, and merge into the base early.
fn small_options() -> TablesOptions {
    TablesOptions { file_bytes: 4_000, memtable_bytes: 0, ..options() }
}

/// Like [`small_options`], but the out-of-line values among [`random_changes`] go to blob files.
fn blob_options() -> TablesOptions {
    TablesOptions { blob_bytes_min: 64, ..small_options() }
}

fn open(directory: &Path) -> (Tables, OpenReport) {
    Tables::open(&directory.join("tables"), options()).unwrap()
}

/// Drops the engine, as if the process had been killed: dropping tables writes nothing.
fn reopen(directory: &Path) -> impl FnMut(Option<Box<dyn Engine>>) -> Box<dyn Engine> {
    let directory = directory.to_owned();
    move |before| {
        let expected = match before {
            Some(before) => {
                drop(before);
                OpenReport::Opened
            }
            None => OpenReport::Created,
        };
        // A small row cache, so that some gets use it and others read the files.
        let options = TablesOptions { row_cache_bytes: 16 << 10, ..small_options() };
        let (tables, report) = Tables::open(&directory.join("tables"), options).unwrap();
        assert_eq!(report, expected);
        Box::new(tables)
    }
}

fn change(key: impl Into<Bytes>, value: Option<&str>) -> Change {
    Change { key: key.into(), value: value.map(|value| Bytes::copy_from_slice(value.as_bytes())) }
}

fn put(tables: &Tables, key: &'static str, value: &str, sequence: u64) {
    tables.insert(vec![change(key, Some(value))], Sequence(sequence)).unwrap();
}

fn flush_all(tables: &Tables) -> Sequence {
    tables.rotate();
    tables.flush().unwrap()
}

/// Merges all files into their bases, however few there are.
fn compact_all(tables: &Tables) {
    for id in tables.file_contents().into_keys() {
        tables.begin_reclaim(id);
        while tables.reclaim() != Reclaim::Done {
            tables.compact().unwrap();
        }
    }
}

fn shared_contents(tables: &Tables) -> FileContents {
    tables.file_contents()[&FamilyId::Shared]
}

/// Runs all compactions that are due.
fn settle(tables: &Tables) {
    while tables.work().backlog.bytes > 0 {
        tables.compact().unwrap();
    }
}

/// A stored key of one of the tables 1 to 4. Every third one is in the same partition. Three of five belong to out-of-line values.
fn random_key(number: u64) -> Bytes {
    let partition = if number.is_multiple_of(3) { 1 } else { number };
    let table = if number.is_multiple_of(3) { 1 } else { 1 + number / 3 % 4 };
    let table = table | u64::from(number % 5 < 3) << 31;
    let token = partition.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    [token, table << 32 | number].map(u64::to_be_bytes).concat().into()
}

/// Changes of random keys, of which a fifth are removals. The same round always has the same ones.
fn random_changes(round: u64, count: u64) -> Vec<Change> {
    let change = |at: u64| {
        let random = xxhash_rust::xxh3::xxh3_64_with_seed(&at.to_le_bytes(), round);
        let text = (0..1 + random % 4).map(|it| format!("{:x}", random.wrapping_mul(2 * it + 1)));
        let value = (!(random >> 8).is_multiple_of(5)).then(|| text.collect::<String>().into());
        Change { key: random_key((random >> 16) % RANDOM_KEYS), value }
    };
    (0..count).map(change).collect()
}

fn apply(model: &mut BTreeMap<Bytes, Bytes>, changes: &[Change]) {
    for Change { key, value } in changes {
        match value {
            Some(value) => model.insert(key.clone(), value.clone()),
            None => model.remove(key),
        };
    }
}

/// Compares gets of all random keys, and scans in both directions, with a map.
fn assert_holds(tables: &Tables, model: &BTreeMap<Bytes, Bytes>) {
    for key in (0..RANDOM_KEYS).map(random_key) {
        assert_eq!(tables.get(&key).unwrap().as_ref(), model.get(&key), "{key:?}");
    }
    assert_eq!(read_all(tables), Vec::from_iter(model.clone()));
    let (from, to) = (random_key(2), random_key(300));
    let mut expected = model.range(from.clone()..to.clone()).rev();
    tables.scan_in(Scope::All, Direction::Descending, &from, Some(&to), &mut |entry| {
        let (key, value) = with_blob(tables, entry.unwrap());
        assert_eq!(expected.next(), Some((&key, &value)));
        true
    });
    assert_eq!(expected.next(), None);
    for table in [1, 4].map(TableId) {
        let scope = Scope::Tables(&[table]);
        let mut expected = model.iter().filter(|(key, _)| scope.has(key));
        tables.scan_in(scope, Direction::Ascending, b"", None, &mut |entry| {
            let (key, value) = with_blob(tables, entry.unwrap());
            assert!(!scope.has(&key) || expected.next() == Some((&key, &value)), "{key:?}");
            true
        });
        assert_eq!(expected.next(), None);
    }
}

/// The size of all files in the folder of the table files.
fn bytes_on_disk(tables: &Tables) -> u64 {
    let files = fs::read_dir(tables.directory().join("tables")).unwrap();
    files.map(|file| file.unwrap().metadata().unwrap().len()).sum()
}

/// While this exists, flushes and compactions write their files, but cannot commit them: a folder is in the way of the list.
struct NoCommits(PathBuf);

impl NoCommits {
    fn of(tables: &Tables) -> Self {
        // A commit that is under way must not find the folder between its write and its rename.
        let _commits = tables.commits.lock().unwrap();
        let path = tables.directory().join("list.b.new");
        fs::create_dir(&path).unwrap();
        Self(path)
    }
}

impl Drop for NoCommits {
    fn drop(&mut self) {
        fs::remove_dir(&self.0).unwrap();
    }
}

/// Completes an entry of a scan whose value is in a blob file.
fn with_blob(tables: &Tables, (key, value): (Bytes, Bytes)) -> (Bytes, Bytes) {
    let blob = (value.is_empty() && is_value_key(&key)).then(|| tables.get(&key).unwrap());
    (key, blob.flatten().unwrap_or(value))
}

fn read_all(tables: &Tables) -> Vec<(Bytes, Bytes)> {
    let mut read = Vec::new();
    tables.scan(b"", None, &mut |item| {
        read.push(with_blob(tables, item.unwrap()));
        true
    });
    read
}

#[test]
fn the_tables_keep_the_contract() {
    let directory = tempfile::tempdir().unwrap();
    contract::check(&mut reopen(directory.path()));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 40, ..ProptestConfig::default() })]

    #[test]
    #[ignore = "slow: .ci/deep scenarios"]
    fn random_steps_agree_with_the_model(
        codes in proptest::collection::vec(any::<(u8, u16, u16)>(), 1..100),
    ) {
        let directory = tempfile::tempdir().unwrap();
        let steps: Vec<Step> = codes.into_iter().map(Step::from_code).collect();
        contract::run(&steps, &mut reopen(directory.path()));
    }
}

#[test]
fn a_scan_keeps_its_state_while_inserts_flushes_and_compactions_go_on() {
    let directory = tempfile::tempdir().unwrap();
    let (tables, _) = open(directory.path());
    let keys: Vec<Bytes> = (0..500).map(|n| Bytes::from(format!("key-{n:04}"))).collect();
    let write = |round: u64| {
        let value = Some(round.to_string());
        let changes = keys.iter().map(|key| change(key.clone(), value.as_deref())).collect();
        tables.insert(changes, Sequence(round)).unwrap();
        flush_all(&tables);
        tables.compact().unwrap();
    };
    write(1);
    put(&tables, "key-0100", "in memory", 2);
    let mut round = 3;
    let mut seen = Vec::new();
    tables.scan(b"", None, &mut |item| {
        let (key, value) = item.unwrap();
        seen.push((key, value));
        if seen.len() % 20 == 0 {
            write(round);
            round += 1;
        }
        true
    });
    assert_eq!(seen.len(), keys.len());
    for (key, value) in &seen {
        let expected = if *key == "key-0100" { "in memory" } else { "1" };
        assert_eq!(value, expected);
    }
    let last = (round - 1).to_string();
    assert!(read_all(&tables).iter().all(|(_, value)| *value == last));
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn readers_see_whole_batches_during_inserts_flushes_and_compactions() {
    let directory = tempfile::tempdir().unwrap();
    let tables = Arc::new(open(directory.path()).0);
    let done = Arc::new(AtomicBool::new(false));
    let batches = |sequence: u64| {
        let value = sequence.to_string();
        (0..8).map(|n| change(format!("key-{n}"), Some(&value))).collect::<Vec<_>>()
    };
    tables.insert(batches(1), Sequence(1)).unwrap();
    thread::scope(|scope| {
        scope.spawn(|| {
            for sequence in 2..30_000 {
                tables.insert(batches(sequence), Sequence(sequence)).unwrap();
                if sequence % 40 == 0 {
                    tables.rotate();
                }
                while tables.pressure() == Pressure::Halt {
                    thread::yield_now();
                }
            }
            done.store(true, Ordering::Release);
        });
        scope.spawn(|| {
            while !done.load(Ordering::Acquire) {
                tables.flush().unwrap();
                tables.compact().unwrap();
            }
        });
        for reverse in [false, true] {
            let (tables, done) = (tables.clone(), done.clone());
            scope.spawn(move || {
                let mut floor = 0;
                while !done.load(Ordering::Acquire) {
                    for n in 0..8 {
                        let n = if reverse { 7 - n } else { n };
                        let value = tables.get(format!("key-{n}").as_bytes()).unwrap().unwrap();
                        let read: u64 = std::str::from_utf8(&value).unwrap().parse().unwrap();
                        assert!(read >= floor, "{read} after {floor}");
                        floor = read;
                    }
                    let read = read_all(&tables);
                    assert_eq!(read.len(), 8);
                    assert!(read.windows(2).all(|pair| pair[0].1 == pair[1].1), "{read:?}");
                }
            });
        }
    });
}

#[test]
fn tables_that_close_without_a_flush_keep_flushed_entries_only() {
    let directory = tempfile::tempdir().unwrap();
    let (tables, _) = open(directory.path());
    put(&tables, "a", "1", 5);
    assert_eq!(flush_all(&tables), Sequence(5));
    put(&tables, "b", "1", 6);
    tables.rotate();
    put(&tables, "c", "1", 7);
    drop(tables);
    let (tables, report) = open(directory.path());
    assert_eq!(report, OpenReport::Opened);
    assert_eq!(tables.persisted_sequence(), Sequence(5));
    assert_eq!(tables.highest_sequence(), Sequence(5));
    assert_eq!(read_all(&tables), [("a".into(), "1".into())]);
}

#[test]
fn inserts_and_reads_do_not_wait_while_a_commit_becomes_durable() {
    let directory = tempfile::tempdir().unwrap();
    let (tables, _) = open(directory.path());
    put(&tables, "in a file", "1", 1);
    put(&tables, "removed", "1", 2);
    flush_all(&tables);
    put(&tables, "closed", "3", 3);
    tables.rotate();
    let tables = Arc::new(tables);
    // Take the lock that a flush and a compaction hold.
    let lock = tables.commits.lock().unwrap();
    let (found, finds) = mpsc::channel();
    let worker = thread::spawn({
        let tables = Arc::clone(&tables);
        move || {
            put(&tables, "in memory", "4", 4);
            tables.insert(vec![change("removed", None)], Sequence(5)).unwrap();
            assert!(tables.size().keys_estimate >= 4 && read_all(&tables).len() == 3);
            let keys = ["in a file", "removed", "closed", "in memory", "nowhere"];
            let values = keys.map(|key| tables.get(key.as_bytes()).unwrap());
            found.send(values).unwrap();
        }
    });
    let values = finds.recv_timeout(Duration::from_secs(20));
    drop(lock);
    worker.join().unwrap();
    let expected = [Some("1"), None, Some("3"), Some("4"), None];
    assert_eq!(values.unwrap(), expected.map(|value| value.map(Bytes::from)));
    // After a flush, the files have the closed memtables as well.
    flush_all(&tables);
    assert!(tables.views.oldest_closed().is_none());
    assert_eq!(tables.get(b"closed").unwrap().unwrap(), "3");
    assert_eq!(tables.get(b"removed").unwrap(), None);
}

#[test]
fn a_read_does_not_open_a_new_file_that_lacks_its_key() {
    let directory = tempfile::tempdir().unwrap();
    let (tables, _) = open(directory.path());
    let changes = vec![change("a", Some("1")), change("z", Some("1"))];
    tables.insert(changes, Sequence(1)).unwrap();
    flush_all(&tables);
    fs::remove_file(tables.paths.table(0)).unwrap();
    assert_eq!(tables.get(b"m").unwrap(), None);
    assert!(matches!(tables.get(b"a"), Err(EngineError::Damaged(_))));
}

#[test]
fn the_persisted_sequence_stays_when_the_newest_removals_are_compacted_away() {
    let directory = tempfile::tempdir().unwrap();
    let (tables, _) = open(directory.path());
    put(&tables, "a", "1", 1);
    flush_all(&tables);
    tables.insert(vec![change("a", None)], Sequence(2)).unwrap();
    flush_all(&tables);
    compact_all(&tables);
    assert_eq!(shared_contents(&tables).entries, 0);
    drop(tables);
    let (tables, _) = open(directory.path());
    assert_eq!(tables.persisted_sequence(), Sequence(2));
    assert_eq!(tables.get(b"a").unwrap(), None);
    tables.insert(vec![change("a", Some("1"))], Sequence(1)).unwrap();
    assert_eq!(tables.get(b"a").unwrap(), None, "a removal outlives its tombstone in a replay");
}

#[test]
fn tables_can_be_open_only_once() {
    let directory = tempfile::tempdir().unwrap();
    let (tables, _) = open(directory.path());
    let again = Tables::open(&directory.path().join("tables"), options());
    assert!(matches!(again, Err(TablesError::Locked(_))));
    drop(tables);
    open(directory.path());
}

#[test]
fn compression_may_change_between_opens() {
    let directory = tempfile::tempdir().unwrap();
    let mut sequence = 0;
    for compression in [Compression::Lz4, Compression::None, Compression::Lz4] {
        let options = TablesOptions { compression, ..small_options() };
        let (tables, _) = Tables::open(&directory.path().join("tables"), options).unwrap();
        for _ in 0..5 {
            sequence += 1;
            let key = format!("key-{}", sequence % 7);
            let value = sequence.to_string().repeat(100);
            tables.insert(vec![change(key, Some(&value))], Sequence(sequence)).unwrap();
            flush_all(&tables);
            compact_all(&tables);
        }
        let is_compressed = |table: &&lsm_tree::Table| {
            table.metadata.data_block_compression != lsm_tree::CompressionType::None
        };
        let is_lz4 = compression == Compression::Lz4;
        assert_eq!(tables.views.files().tables().values().any(is_compressed), is_lz4);
        for n in sequence - 4..=sequence {
            let value = tables.get(format!("key-{}", n % 7).as_bytes()).unwrap().unwrap();
            assert_eq!(value, n.to_string().repeat(100));
        }
    }
}

#[test]
fn a_flush_that_fails_loses_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let (tables, _) = open(directory.path());
    put(&tables, "a", "1", 1);
    tables.rotate();
    // Without the folder no table can be written, also not by root.
    let folder = directory.path().join("tables/tables");
    let away = directory.path().join("away");
    fs::rename(&folder, &away).unwrap();
    assert!(tables.flush().is_err());
    assert_eq!(tables.persisted_sequence(), Sequence(0));
    assert_eq!(tables.get(b"a").unwrap().unwrap(), "1");
    fs::rename(&away, &folder).unwrap();
    assert_eq!(tables.flush().unwrap(), Sequence(1));
    drop(tables);
    assert_eq!(read_all(&open(directory.path()).0).len(), 1);
}
