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

/// Flushes four large values, and returns the path of their blob file.
fn blob_file(node: &mut Node) -> PathBuf {
    write(node, 0..4, false);
    let (_, held) = freeze(node);
    let mut paths = held.tables.iter().map(|file| held.directory.join(&file.name));
    paths.find(|path| fs::metadata(path).unwrap().len() == 2 << 20).unwrap()
}

/// Flips a bit in a file, and has the tables find that as after a failed upload.
fn spoil(node: &Node, path: &Path, at: usize) {
    let mut bytes = fs::read(path).unwrap();
    let checksum = xxh3_128(&bytes);
    bytes[at] ^= 1;
    fs::write(path, bytes).unwrap();
    node.tables.doubt_files(|it| it == checksum);
    node.tables.verify_doubted().unwrap();
}

fn lacking(node: &mut Node) -> Vec<StoredKey> {
    let (_, held) = freeze(node);
    Vec::from_iter(node.tables.gaps(&held).unwrap().keys)
}

#[test]
fn files_lack_an_emptied_value_until_its_rebuild_also_after_a_restart_or_an_upgrade() {
    let directory = tempfile::tempdir().unwrap();
    let mut node = open(directory.path());
    let blob = blob_file(&mut node);
    assert!(!node.tables.inspect_next().unwrap(), "healthy tables read nothing");
    spoil(&node, &blob, 7);
    assert!(node.tables.gaps(&node.tables.hold()).unwrap().damaged[0].contains(key(0).bytes()));
    node.opened.maintainer.compact().unwrap();
    for is_upgrade in [false, true] {
        drop(node);
        if is_upgrade {
            fs::remove_file(directory.path().join("tables/.tmp-suspects")).unwrap();
        }
        node = open(directory.path());
        assert_eq!(lacking(&mut node), [key(0)]);
        assert_eq!(node.tables.keys_to_rebuild(9), [key(0)]);
    }
    let (_, earlier) = freeze(&mut node);
    write(&mut node, 0..1, true);
    assert_eq!(node.tables.keys_to_rebuild(9), []);
    assert_eq!(lacking(&mut node), []);
    assert_eq!(node.tables.gaps(&earlier).unwrap().keys, [key(0)].into());
}

#[test]
fn files_lack_a_value_that_was_cut_out_without_its_set_also_after_a_compaction() {
    let directory = tempfile::tempdir().unwrap();
    let mut node = open(directory.path());
    let values = vec![large(0).1];
    let (placement, policy) = (Placement::new(3), ConflictPolicy::Latest);
    let early = Mutation { key: key(0), placement, policy, change: Change::KeepValues, values };
    node.opened.writer.prepare(early.clone());
    let (_, held) = freeze(&mut node);
    let change = Change::Merge { set: SiblingSet::of(large(0).0), rebuild: false, authority: None };
    node.opened.writer.prepare(Mutation { change, values: Vec::new(), ..early });
    assert_eq!(lacking(&mut node), []);
    assert!(!node.tables.inspect_next().unwrap());
    // A new process has no block in its cache.
    drop(node);
    let mut node = open(directory.path());
    spoil(&node, &held.directory.join(&held.tables[0].name), 100);
    node.tables.prepare_repair().unwrap().unwrap().commit().unwrap();
    node.tables.begin_reclaim(quoit_storage::file_list::FamilyId::Shared);
    node.opened.maintainer.compact().unwrap();
    assert_eq!(node.tables.hold().tables.len(), 1);
    assert_eq!(lacking(&mut node), [key(0)]);
}

#[test]
fn files_lack_a_key_whose_record_in_the_log_was_damaged() {
    let directory = tempfile::tempdir().unwrap();
    let mut node = open(directory.path());
    assert!(!node.tables.inspect_next().unwrap());
    write(&mut node, 7..8, false);
    write(&mut node, 8..9, false);
    drop(node);
    for path in fs::read_dir(directory.path().join("log")).unwrap().map(|it| it.unwrap().path()) {
        let mut bytes = fs::read(&path).unwrap();
        if let Some(at) = bytes.windows(64).position(|it| it == [7; 64]) {
            bytes[at + 32] ^= 1;
            fs::write(path, bytes).unwrap();
        }
    }
    assert_eq!(lacking(&mut open(directory.path())), [key(7)]);
}

#[test]
fn an_error_that_says_nothing_about_the_data_is_no_damage() {
    let directory = tempfile::tempdir().unwrap();
    let mut node = open(directory.path());
    let (blob, aside) = (blob_file(&mut node), directory.path().join("aside"));
    // A link to itself cannot be opened, like any file while descriptors are lacking.
    fs::rename(&blob, &aside).unwrap();
    std::os::unix::fs::symlink(&blob, &blob).unwrap();
    let reader = &node.opened.reader;
    assert_eq!(reader.read_with_values(&key(0)).found, Found::Unreadable);
    assert!(scrub(&node, usize::MAX).is_disturbed);
    assert!(reader.figures().damage.is_none() && !node.tables.knows_damage());
    fs::rename(&aside, &blob).unwrap();
    assert_eq!(scrub(&node, usize::MAX).damaged, []);
}

#[test]
fn a_snapshot_of_values_that_stayed_in_their_segments_outlasts_the_log() {
    let directory = tempfile::tempdir().unwrap();
    let mut node = open_with(directory.path(), 2 << 20);
    (0..8).for_each(|number| write(&mut node, number..number + 1, false));
    let (snapshots, frozen) =
        (Snapshots::new(&directory.path().join("snapshots")), freeze(&mut node));
    let mut paths = frozen.1.tables.iter().map(|file| frozen.1.directory.join(&file.name));
    assert!(paths.any(|path| fs::read(path).unwrap().starts_with(b"QUOITLOG")));
    snapshots.create(manifest("a"), &[store(&frozen)]).unwrap();
    for number in 8..20 {
        write(&mut node, number..number + 1, false);
        freeze(&mut node);
    }
    let snapshot = Snapshot::open(&snapshots.folder(&name("a"))).unwrap();
    assert_eq!(snapshot.verify(&mut |_| {}), []);
    let frozen = snapshot.read(&TablesOptions::default()).unwrap();
    for number in 0..8 {
        let (version, value) = large(number);
        assert!(frozen.value(&key(number), &version).unwrap() == Some(value.bytes));
    }
}
