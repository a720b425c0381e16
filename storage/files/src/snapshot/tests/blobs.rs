//! A store with out-of-line values in blob files: their damage, their rebuild, and their snapshots.

use quoit_storage::store::{Found, PageRange, ScrubStep, Scrubbed, Unwanted};
use quoit_storage::version::OutOfLineValue;

use super::*;

fn large(number: u64) -> (Version, OutOfLineValue) {
    let bytes = Bytes::from(vec![number as u8; 512 << 10]);
    let checksum = xxh3_64_with_seed(&bytes, key(number).token().0);
    let content = Content::OutOfLine { length: bytes.len() as u32, checksum };
    let dot = Dot { time: HybridTime(1), actor: Actor(1) };
    (Version::new(dot, content, None), OutOfLineValue { dot, bytes })
}

fn write(node: &mut Node, numbers: std::ops::Range<u64>, rebuild: bool) {
    for number in numbers {
        let (version, value) = large(number);
        let change = Change::Merge { set: SiblingSet::of(version), rebuild, authority: None };
        let (policy, values) = (ConflictPolicy::Latest, vec![value]);
        let mutation =
            Mutation { key: key(number), placement: Placement::new(3), policy, change, values };
        assert!(matches!(node.opened.writer.prepare(mutation), MutationOutcome::Merged(_)));
    }
    node.opened.writer.commit().unwrap();
}

fn scrub(node: &Node, bytes_max: usize) -> Scrubbed {
    let unwanted =
        Unwanted { tables: [TableId(1)].into(), table_id_next: TableId(2), vnodes: [].into() };
    node.opened.reader.scrub(&ScrubStep {
        listed: Default::default(),
        from: Bytes::new(),
        entries_max: 100,
        bytes_max,
        unwanted,
    })
}

#[test]
fn a_key_with_a_damaged_value_is_unreadable_until_its_rebuild_and_then_a_snapshot_is_whole() {
    let directory = tempfile::tempdir().unwrap();
    let mut node = open(directory.path());
    write(&mut node, 0..4, false);
    let (_, held) = freeze(&mut node);
    let mut paths = held.tables.iter().map(|file| held.directory.join(&file.name));
    let blob = paths.find(|path| fs::metadata(path).unwrap().len() == 2 << 20).unwrap();
    assert!(scrub(&node, 100_000).bytes < 1 << 20, "a step counts the values in blob files");
    let mut bytes = fs::read(&blob).unwrap();
    bytes[7] ^= 1;
    fs::write(&blob, bytes).unwrap();
    let reader = &node.opened.reader;
    assert_eq!(reader.page(TableId(1), PageRange::ALL, 9, 1 << 20, false).unwrap().0.len(), 4);
    assert_eq!(reader.figures().damage, None, "a page without values reads no blob file");
    // Before and after the evacuation.
    for _ in 0..2 {
        assert_eq!(scrub(&node, usize::MAX).damaged, [key(0)]);
        assert_eq!(reader.read_with_values(&key(0)).found, Found::Unreadable);
        node.opened.maintainer.compact().unwrap();
    }
    write(&mut node, 0..1, true);
    assert_eq!(scrub(&node, usize::MAX).damaged, []);
    let snapshots = Snapshots::new(&directory.path().join("snapshots"));
    snapshots.create(manifest("a"), &[store(&freeze(&mut node))]).unwrap();
    fs::remove_dir_all(node.tables.directory()).unwrap();
    let snapshot = Snapshot::open(&snapshots.folder(&name("a"))).unwrap();
    assert_eq!(snapshot.verify(&mut |_| {}), []);
    let frozen = snapshot.read(&TablesOptions::default()).unwrap();
    for number in 0..4 {
        let (version, value) = large(number);
        assert!(frozen.value(&key(number), &version).unwrap() == Some(value.bytes));
    }
}
