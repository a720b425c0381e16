//! Snapshots of which some files are damaged, missing, or not wanted.

use quoit_ring::VnodeIndex;
use quoit_storage::engine::{self, Engine, Scope, Sequence};

use super::*;

const FLOOR: HybridTime = HybridTime(1 << 40);

/// A snapshot with all keys at time 1 in one file, and at time 2 in a newer one. Also returns the path of the newer file.
fn overwritten(directory: &Path) -> (Snapshot, PathBuf) {
    let mut node = open(directory);
    fill(&mut node, 1);
    drop(freeze(&mut node));
    fill(&mut node, 2);
    (0..4).for_each(|vnode| node.opened.writer.raise_floor(VnodeIndex(vnode), FLOOR));
    node.opened.writer.commit().unwrap();
    let frozen = freeze(&mut node);
    let snapshot = create(directory, &frozen);
    let newer = snapshot.folder.join(&frozen.1.tables.last().unwrap().name);
    (snapshot, newer)
}

fn create(directory: &Path, frozen: &(Bytes, HeldTables)) -> Snapshot {
    let snapshots = Snapshots::new(&directory.join("snapshots"));
    snapshots.create(manifest("a"), &[store(frozen)]).unwrap();
    Snapshot::open(&snapshots.folder(&name("a"))).unwrap()
}

/// Requires that each key is right unless it is in a gap. Returns the number of keys in gaps, and that of rows.
fn salvaged(snapshot: &Snapshot) -> (u64, u64) {
    let scratch = tempfile::tempdir().unwrap();
    let damaged = snapshot.verify(&mut |_| {});
    let options = TablesOptions { open_files_max: 0, ..TablesOptions::default() };
    let frozen = snapshot.salvage(&options, Scope::All, &damaged, scratch.path()).unwrap();
    let rows = frozen.rows(Stream::Own, None, usize::MAX, usize::MAX).unwrap();
    let mut in_gaps = 0;
    for number in 0..KEYS {
        let key = key(number);
        let vnode = snapshot.manifest.record.vnodes.vnode_of(key.token());
        let row = frozen.row(Stream::Own, &key).unwrap();
        assert_eq!(row.as_ref(), rows.iter().find(|it| it.key == key));
        let known = row.map(|it| it.known).unwrap_or_default();
        assert_eq!(frozen.is_in_gap(&key), known.set != set(number, 2), "key {number}");
        assert!(!frozen.is_in_gap(&key) || frozen.has_gap(TableId(1), vnode));
        let counts = !frozen.is_in_gap(&key) && frozen.is_trusted(vnode, Placement::new(3));
        assert_eq!(known.until, if counts { FLOOR } else { HybridTime::ZERO });
        in_gaps += u64::from(frozen.is_in_gap(&key));
    }
    (in_gaps, rows.len() as u64)
}

#[test]
fn a_flipped_bit_costs_its_block_and_never_shows_an_older_row_outside_of_a_gap() {
    let directory = tempfile::tempdir().unwrap();
    let (snapshot, newer) = overwritten(directory.path());
    let intact = fs::read(&newer).unwrap();
    // The index, the filter and the metadata are at the end.
    let tail = (intact.len().saturating_sub(2_000)..intact.len()).step_by(53);
    for at in (0..intact.len()).step_by(3_001).chain(tail) {
        let mut bytes = intact.clone();
        bytes[at] ^= 1;
        fs::write(&newer, bytes).unwrap();
        let (in_gaps, _) = salvaged(&snapshot);
        assert!(at > intact.len() / 2 || (1..KEYS / 2).contains(&in_gaps), "{in_gaps} at {at}");
    }
}

#[test]
fn a_missing_file_costs_only_what_depends_on_it() {
    let directory = tempfile::tempdir().unwrap();
    let (snapshot, newer) = overwritten(directory.path());
    let [flushed, list] = ["flushed", "list"].map(|name| snapshot.folder.join(name));
    for (path, expected) in [(newer, (KEYS, KEYS)), (flushed, (0, KEYS)), (list, (KEYS, 0))] {
        let aside = directory.path().join("aside");
        fs::rename(&path, &aside).unwrap();
        assert_eq!(salvaged(&snapshot), expected, "{}", path.display());
        fs::rename(&aside, &path).unwrap();
    }
}

/// Tables 1 and 2 share their table files, and table 3 has its own. Each has a blob file.
#[test]
fn a_table_needs_neither_the_families_nor_the_blob_files_of_others() {
    let directory = tempfile::tempdir().unwrap();
    let (flushed, _) = freeze(&mut open(&directory.path().join("empty")));
    let options = TablesOptions { blob_bytes_min: 16, ..TablesOptions::default() };
    let tables = Tables::open(&directory.path().join("tables"), options.clone()).unwrap().0;
    tables.want_separate([TableId(3)].into());
    let key_of = |table| StoredKey::new(Token(1), TableId(table), b"key", b"").unwrap();
    let bytes = Bytes::from(vec![7; 100]);
    let content = Content::OutOfLine { length: 100, checksum: xxh3_64_with_seed(&bytes, 1) };
    let version = Version::new(Dot { time: HybridTime(1), actor: Actor(1) }, content, None);
    for table in 1..=3 {
        let key = key_of(table).value_key(version.dot).bytes().clone();
        tables
            .insert(
                vec![engine::Change { key, value: Some(bytes.clone()) }],
                Sequence(table.into()),
            )
            .unwrap();
        tables.rotate();
        tables.flush().unwrap();
    }
    let whole = create(directory.path(), &(flushed, tables.hold()));
    let mut narrow = whole.clone();
    let scope = Scope::Tables(&[TableId(1)]);
    narrow.narrow(scope);
    let spared = whole.manifest.files.iter().filter(|it| !narrow.manifest.files.contains(it));
    assert_eq!(spared.filter(|it| fs::remove_file(whole.folder.join(&it.name)).is_ok()).count(), 3);
    let frozen = narrow.salvage(&options, scope, &[], directory.path()).unwrap();
    assert_eq!(frozen.value(&key_of(1), &version).unwrap(), Some(bytes));

    let frozen =
        whole.salvage(&options, Scope::All, &whole.verify(&mut |_| {}), directory.path()).unwrap();
    assert_eq!(frozen.value(&key_of(2), &version).unwrap(), None);
    assert_eq!(
        [1, 2, 3].map(|id| frozen.has_gap(TableId(id), VnodeIndex(0))),
        [false, false, true]
    );
}

#[test]
fn the_limit_of_a_manifest_holds_for_its_writer_and_is_enough_for_16_tb() {
    let mut manifest = manifest("a");
    let empty_bytes = manifest.seal().unwrap().len() as u64;
    assert!(manifest.seal_within(empty_bytes).is_ok());
    let name = "shard-63/tables/1000000000".to_owned();
    manifest.files.push(SnapshotFile { name, bytes: 256 << 20, checksum: checksum_text(0) });
    assert!(manifest.seal_within(empty_bytes).is_err());
    let entry_bytes = manifest.seal().unwrap().len() as u64 - empty_bytes + 1;
    let files = (16 << 40) / TablesOptions::default().blob_bytes_min;
    assert!(2 * files * entry_bytes < Manifest::BYTES_MAX);
}
