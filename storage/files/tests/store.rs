//! The store on real files: it keeps the same promises as on the simulated disk and tables.

#![expect(clippy::unwrap_used, reason = "a test stops where it fails")]

#[path = "store/large_values.rs"]
mod large_values;

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use quoit_ring::{ConflictPolicy, HybridTime, Placement, TableId, Token};
use quoit_storage::codec;
use quoit_storage::engine::{Engine, Pressure};
use quoit_storage::layout::StoredKey;
use quoit_storage::store::{
    self, Change, CleanupPosition, Found, Mutation, MutationOutcome, Opened, PageRange,
    StoreOptions, Unwanted,
};
use quoit_storage::version::{Actor, Content, Dot, SiblingSet, Version};
use quoit_storage_files::disk::FileDisk;
use quoit_storage_files::tables::{OpenReport, Tables, TablesOptions};
use xxhash_rust::xxh3::xxh3_64_with_seed;

const KEYS: u64 = 50;

fn open(directory: &Path) -> Opened {
    open_with(directory, 64 << 10).0
}

/// Opens the store with memtables of this size.
fn open_with(directory: &Path, memory_bytes_max: u64) -> (Opened, Arc<Tables>) {
    open_after(directory, memory_bytes_max, |_| {})
}

fn open_after(
    directory: &Path,
    memory_bytes_max: u64,
    before_replay: fn(&Tables),
) -> (Opened, Arc<Tables>) {
    let disk = Arc::new(FileDisk::open(directory).unwrap());
    let options = TablesOptions {
        expect_existing: directory.join("log").exists(),
        ..TablesOptions::default()
    };
    let (tables, report) = Tables::open(&directory.join("tables"), options).unwrap();
    before_replay(&tables);
    let tables = Arc::new(tables);
    let lost = match report {
        OpenReport::Created | OpenReport::Opened => None,
        OpenReport::Rebuilt { reason, .. } => Some(reason),
    };
    let options =
        StoreOptions { memory_bytes_max, segment_bytes: 64 << 10, ..StoreOptions::default() };
    let opened = store::open(disk, tables.clone(), options, lost, 5).unwrap();
    tables.acknowledge_rebuild().unwrap();
    (opened, tables)
}

fn key(number: u64) -> StoredKey {
    let token = Token(number.wrapping_mul(0x9e37_79b9_7f4a_7c15));
    StoredKey::new(token, TableId(1), &number.to_be_bytes(), b"").unwrap()
}

fn set(number: u64, time: u64) -> SiblingSet {
    let bytes = Bytes::from(vec![time as u8; 500]);
    let checksum = xxh3_64_with_seed(&bytes, key(number).token().0);
    let dot = Dot { time: HybridTime(time), actor: Actor(1) };
    SiblingSet::of(Version::new(dot, Content::Value { bytes, checksum }, None))
}

fn merge(opened: &mut Opened, number: u64, time: u64, rebuild: bool) {
    let change = Change::Merge { set: set(number, time), rebuild, authority: None };
    let policy = ConflictPolicy::Latest;
    let mutation = Mutation {
        key: key(number),
        placement: Placement::new(3),
        policy,
        change,
        values: Vec::new(),
    };
    let outcome = opened.writer.prepare(mutation);
    assert!(matches!(outcome, MutationOutcome::Merged(_)), "{outcome:?}");
}

/// Writes all keys several times, with flushes and compactions in between.
fn fill(opened: &mut Opened, times: std::ops::Range<u64>) {
    for time in times {
        for number in 0..KEYS {
            merge(opened, number, time, false);
        }
        opened.writer.commit().unwrap();
        if time % 3 == 0 {
            opened.maintainer.flush().unwrap();
            opened.maintainer.compact().unwrap();
        }
    }
}

fn check(opened: &Opened, time: u64) {
    for number in 0..KEYS {
        let expected = Found::Set(codec::encode(&set(number, time)));
        assert_eq!(opened.reader.read(&key(number)), expected);
    }
    assert_eq!(opened.reader.read(&key(KEYS)), Found::Set(Bytes::new()));
    let (rows, more) =
        opened.reader.page(TableId(1), PageRange::ALL, 1_000, 1 << 30, false).unwrap();
    assert_eq!((rows.len() as u64, more), (KEYS, false));
    assert_eq!(opened.reader.figures().tables[0].1.live, KEYS);
}

#[test]
fn committed_writes_survive_every_restart() {
    let directory = tempfile::tempdir().unwrap();
    for round in 0..4 {
        let mut opened = open(directory.path());
        assert_eq!(opened.report.damage, Vec::<String>::new());
        if round > 0 {
            check(&opened, round * 10);
        }
        fill(&mut opened, round * 10 + 1..round * 10 + 11);
        check(&opened, (round + 1) * 10);
        let before = opened.writer.digests().clone();
        drop(opened);
        let again = open(directory.path());
        assert_eq!(*again.writer.digests(), before);
    }
}

#[test]
fn lost_tables_are_reported_once_and_rebuilt_key_by_key() {
    let directory = tempfile::tempdir().unwrap();
    fill(&mut open(directory.path()), 1..10);
    std::fs::remove_dir_all(directory.path().join("tables")).unwrap();
    let mut opened = open(directory.path());
    assert!(opened.report.distrusted > 0 && !opened.report.damage.is_empty());
    assert_eq!(opened.reader.read(&key(0)), Found::Unreadable);
    assert_eq!(opened.reader.read(&key(KEYS)), Found::Unreadable);
    merge(&mut opened, 0, 9, true);
    opened.writer.commit().unwrap();
    drop(opened);
    let opened = open(directory.path());
    assert_eq!(opened.report.damage, Vec::<String>::new());
    assert_eq!(opened.reader.read(&key(0)), Found::Set(codec::encode(&set(0, 9))));
    assert_eq!(opened.reader.read(&key(1)), Found::Unreadable);
}

#[test]
fn an_emptied_log_directory_is_reported_and_new_writes_are_kept() {
    let directory = tempfile::tempdir().unwrap();
    fill(&mut open(directory.path()), 1..10);
    std::fs::remove_dir_all(directory.path().join("log")).unwrap();
    std::fs::create_dir(directory.path().join("log")).unwrap();
    let mut opened = open(directory.path());
    assert!(opened.report.distrusted > 0);
    merge(&mut opened, 0, 20, true);
    opened.writer.commit().unwrap();
    assert_eq!(opened.reader.read(&key(0)), Found::Set(codec::encode(&set(0, 20))));
    drop(opened);
    let opened = open(directory.path());
    assert_eq!(opened.reader.read(&key(0)), Found::Set(codec::encode(&set(0, 20))));
}

/// Leaves a log that is 300 times as long as the smallest memtable. All its writes have the same key, so that the
/// runs of a replay overlap.
fn write_long_log(directory: &Path) {
    let (mut opened, _) = open_with(directory, 1 << 30);
    (0..KEYS).for_each(|number| merge(&mut opened, number, 400, false));
    opened.writer.commit().unwrap();
    opened.writer.rotate();
    opened.maintainer.flush().unwrap();
    for time in 401..=700 {
        merge(&mut opened, 0, time, false);
    }
    opened.writer.commit().unwrap();
}

#[test]
fn a_replay_with_much_smaller_memtables_leaves_tables_that_open_again() {
    let directory = tempfile::tempdir().unwrap();
    write_long_log(directory.path());
    for _ in 0..2 {
        let (opened, tables) = open_with(directory.path(), 1);
        assert_eq!(opened.report.damage, Vec::<String>::new());
        assert_ne!(tables.pressure(), Pressure::Halt);
        assert_eq!(opened.reader.read(&key(0)), Found::Set(codec::encode(&set(0, 700))));
        assert_eq!(opened.reader.read(&key(1)), Found::Set(codec::encode(&set(1, 400))));
    }
}

#[test]
fn a_replay_adds_few_runs_to_tables_that_cannot_be_compacted() {
    let directory = tempfile::tempdir().unwrap();
    write_long_log(directory.path());
    let (opened, tables) = open_after(directory.path(), 1, Tables::stop_compactions);
    assert_eq!((tables.pressure(), tables.work().compactions), (Pressure::Halt, 0));
    assert!(tables.work().backlog.runs < 60, "{:?}", tables.work());
    assert_eq!(opened.reader.read(&key(0)), Found::Set(codec::encode(&set(0, 700))));
}

#[test]
fn a_replay_goes_on_beside_a_damaged_file_that_stops_its_compactions() {
    let directory = tempfile::tempdir().unwrap();
    write_long_log(directory.path());
    let files = || std::fs::read_dir(directory.path().join("tables/tables")).unwrap().flatten();
    let flushed = files().next().unwrap().path();
    let mut bytes = std::fs::read(&flushed).unwrap();
    bytes[100] ^= 1;
    std::fs::write(&flushed, bytes).unwrap();
    let (opened, _) = open_with(directory.path(), 1);
    assert!(flushed.exists() && files().count() < 60, "{} files", files().count());
    assert_eq!(opened.reader.read(&key(0)), Found::Set(codec::encode(&set(0, 700))));
}

#[test]
fn a_large_table_becomes_separate_and_its_drop_deletes_its_files_without_a_flush() {
    let directory = tempfile::tempdir().unwrap();
    let (mut opened, tables) = open_with(directory.path(), 1 << 20);
    for number in 0..5_000 {
        merge(&mut opened, number, 1, false);
        if number % 500 == 499 {
            opened.writer.commit().unwrap();
            opened.maintainer.flush().unwrap();
        }
    }
    while !opened.writer.digests().is_separate(TableId(1)) {
        opened.writer.continue_separating();
        opened.writer.commit().unwrap();
        opened.maintainer.compact().unwrap();
    }
    let files = || std::fs::read_dir(directory.path().join("tables/tables")).unwrap().count();
    let persisted = tables.persisted_sequence();
    assert!(files() > 0 && tables.memory_bytes() > 0);
    let unwanted = Unwanted { tables: [].into(), table_id_next: TableId(2), vnodes: [].into() };
    opened.writer.clean(unwanted, CleanupPosition::Start([].into())).unwrap();
    opened.writer.commit().unwrap();
    opened.maintainer.flush().unwrap();
    assert_eq!((files(), tables.persisted_sequence()), (0, persisted));
    drop((opened, tables));
    // The replay flushes the entries before the mask.
    let (opened, tables) = open_with(directory.path(), 10_000);
    assert_eq!((tables.size().keys_estimate, &opened.report.damage), (0, &Vec::new()));
    assert!(opened.writer.digests().tables().is_empty());
    assert_eq!(opened.reader.read(&key(4_999)), Found::Set(Bytes::new()));
}
