//! Large values are written once, and their parts are read alone.

use std::fs;
use std::ops::Range;

use quoit_storage::store::Portion;
use quoit_storage::version::OutOfLineValue;

use super::*;

const VALUE_BYTES: usize = 128 << 10;

/// Opens a store whose memtables take 40 values, and whose segments 15.
fn open(directory: &Path) -> (Opened, Arc<Tables>) {
    let disk = Arc::new(FileDisk::open(directory).unwrap());
    let tables =
        Arc::new(Tables::open(&directory.join("tables"), TablesOptions::default()).unwrap().0);
    let options = StoreOptions {
        memory_bytes_max: 5 << 20,
        segment_bytes: 2 << 20,
        ..StoreOptions::default()
    };
    let opened = store::open(disk, tables.clone(), options, None, 5).unwrap();
    assert_eq!([&opened.report.damage[..], &opened.report.notes].concat(), [""; 0]);
    (opened, tables)
}

fn value(number: u64) -> Bytes {
    [number as u8, 1, 2].repeat(VALUE_BYTES)[..VALUE_BYTES].to_vec().into()
}

fn write(opened: &mut Opened, numbers: Range<u64>) {
    for number in numbers {
        let bytes = value(number);
        let content =
            Content::of_value(bytes.clone(), xxh3_64_with_seed(&bytes, key(number).token().0)).0;
        let dot = Dot { time: HybridTime(1), actor: Actor(1) };
        let set = SiblingSet::of(Version::new(dot, content, None));
        opened.writer.prepare(Mutation {
            key: key(number),
            placement: Placement::new(3),
            policy: ConflictPolicy::Latest,
            change: Change::Merge { set, rebuild: false, authority: None },
            values: vec![OutOfLineValue { dot, bytes }],
        });
        opened.writer.commit().unwrap();
    }
}

fn assert_has(opened: &Opened, numbers: Range<u64>) {
    numbers.for_each(|it| {
        assert!(opened.reader.read_with_values(&key(it)).values[0].bytes == value(it))
    });
}

/// The bytes that this thread has read (`rchar`) or written (`wchar`).
fn moved(name: &str) -> usize {
    let counts = fs::read_to_string("/proc/thread-self/io").unwrap();
    counts
        .split_whitespace()
        .skip_while(|it| !it.starts_with(name))
        .nth(1)
        .unwrap()
        .parse()
        .unwrap()
}

#[test]
fn a_flush_keeps_the_segments_of_large_values_and_the_log_never_overwrites_them() {
    for restarts in [false, true] {
        let directory = tempfile::tempdir().unwrap();
        let (mut opened, mut tables) = open(directory.path());
        write(&mut opened, 100..182);
        let before = moved("wchar");
        tables.flush().unwrap();
        assert!(moved("wchar") - before < VALUE_BYTES);
        assert_eq!(tables.size().disk_bytes as usize / VALUE_BYTES, 80);
        if restarts {
            // There is no checkpoint yet, so the start reads the shortened segments.
            drop((opened, tables));
            (opened, tables) = open(directory.path());
        }
        for times in [1..60, 60..120, 120..180] {
            fill(&mut opened, times);
            opened.writer.rotate();
        }
        assert_has(&opened, 100..182);
        let held = tables.hold();
        for file in &held.tables {
            assert_eq!(
                xxhash_rust::xxh3::xxh3_128(&fs::read(held.directory.join(&file.name)).unwrap()),
                file.checksum
            );
        }
    }
}

#[test]
fn values_between_many_small_records_or_from_before_a_restart_are_copied() {
    let directory = tempfile::tempdir().unwrap();
    write(&mut open(directory.path()).0, 100..120);
    let (mut opened, tables) = open(directory.path());
    for number in 120..180 {
        write(&mut opened, number..number + 1);
        fill(&mut opened, number..number + 1);
    }
    opened.writer.rotate();
    tables.flush().unwrap();
    assert_has(&opened, 100..180);
    assert!((80..83).contains(&(tables.size().disk_bytes as usize / VALUE_BYTES)));
}

#[test]
fn a_part_of_4_kib_reads_at_most_16() {
    let directory = tempfile::tempdir().unwrap();
    let (mut opened, tables) = open(directory.path());
    write(&mut opened, 0..41);
    tables.flush().unwrap();
    let portion = Portion { part: Some((0, 1)), ..Portion::ALL };
    assert!(
        opened.reader.read_portion(&key(40), portion).values[0].bytes == value(40),
        "it has no pages yet"
    );
    for number in 0..40 {
        let from = number as usize * 3_000;
        let portion = Portion { part: Some((from as u32, from as u32 + 4_096)), ..Portion::ALL };
        let before = moved("rchar");
        let read = opened.reader.read_portion(&key(number), portion);
        assert!(moved("rchar") - before <= 16 << 10);
        assert!(read.values[0].bytes == value(number)[from..][..4_096]);
    }
}
