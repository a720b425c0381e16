//! Snapshots of nodes with several shards.

use quoit_ring::VnodeIndex;

use super::*;

/// Writes all keys at time 1, splits the store into four in `directory`, and lets each shard write its keys at time 2.
fn split(directory: &Path) -> Vec<Node> {
    let parent = directory.join("parent");
    let mut whole = open(&parent);
    fill(&mut whole, 1);
    drop((freeze(&mut whole), whole));
    let child = |shard: ShardId| {
        inherit(&parent, &directory.join(shard.to_string()));
        let mut node = open(&directory.join(shard.to_string()));
        node.opened.writer.keep_only(shard).unwrap();
        fill_shard(&mut node, shard, 2);
        node
    };
    let shards = ShardCount::new(4).unwrap().all().map(child).collect();
    fs::remove_dir_all(&parent).unwrap();
    shards
}

/// Copies a store as a split does, with links to its table files.
fn inherit(parent: &Path, child: &Path) {
    fs::create_dir_all(child).unwrap();
    for entry in fs::read_dir(parent).unwrap().map(Result::unwrap) {
        let (from, to) = (entry.path(), child.join(entry.file_name()));
        if from.is_dir() {
            inherit(&from, &to);
        } else if parent.ends_with("tables/tables") {
            fs::hard_link(from, to).unwrap();
        } else {
            fs::copy(from, to).unwrap();
        }
    }
}

fn create(snapshots: &Snapshots, shards: &mut [Node]) -> Snapshot {
    let frozen: Vec<_> = shards.iter_mut().map(freeze).collect();
    snapshots.create(manifest("a"), &Vec::from_iter(frozen.iter().map(store))).unwrap();
    Snapshot::open(&snapshots.folder(&name("a"))).unwrap()
}

#[test]
fn each_key_and_the_trust_in_it_come_from_its_own_shard() {
    let directory = tempfile::tempdir().unwrap();
    let mut shards = split(directory.path());
    shards[2].opened.writer.distrust(
        &[VnodeIndex(2)],
        quoit_storage::store::Cause::HandedOver,
        quoit_storage::store::Scope::All,
    );
    shards[2].opened.writer.commit().unwrap();
    let snapshot = create(&Snapshots::new(&directory.path().join("snapshots")), &mut shards);
    assert_eq!(read(&snapshot.folder), expected(2));
    let frozen = snapshot.read(&TablesOptions::default()).unwrap();
    for (key, set) in expected(2) {
        assert_eq!(frozen.row(Stream::Own, &key).unwrap().unwrap().known.set, set);
    }
    let (is_trusted, placement) = (snapshot.trust().unwrap(), Placement::new(3));
    for vnode in snapshot.manifest.record.vnodes.all() {
        assert_eq!(is_trusted(vnode, placement), vnode != VnodeIndex(2));
        assert_eq!(frozen.is_trusted(vnode, placement), vnode != VnodeIndex(2));
    }
}

#[test]
fn only_a_part_with_several_shards_has_a_newer_format() {
    let directory = tempfile::tempdir().unwrap();
    let mut shards = split(directory.path());
    let sharded = create(&Snapshots::new(&directory.path().join("sharded")), &mut shards);
    assert_eq!((sharded.manifest.format, sharded.manifest.shards.get()), (4, 4));
    let mut whole = [open(&directory.path().join("node"))];
    let whole = create(&Snapshots::new(&directory.path().join("whole")), &mut whole);
    assert_eq!(whole.manifest.format, 3);
    assert!(!fs::read_to_string(whole.folder.join(MANIFEST_FILE)).unwrap().contains("shard"));
}

#[test]
fn a_file_of_several_shards_counts_once() {
    let directory = tempfile::tempdir().unwrap();
    let (data, root) = (directory.path().join("data"), directory.path().join("snapshots"));
    let (mut shards, snapshots) = (split(&data), Snapshots::new(&root));
    let snapshot = create(&snapshots, &mut shards);
    let (files, bytes) = (&snapshot.manifest.files, snapshot.manifest.bytes());
    assert!(bytes < files.iter().map(|file| file.bytes).sum::<u64>());
    let mut verified = 0;
    assert_eq!(snapshot.verify(&mut |bytes| verified += bytes), []);
    assert_eq!(verified, bytes);
    let small: u64 = files.iter().filter(|file| !file.is_table()).map(|file| file.bytes).sum();
    assert_eq!(snapshots.list().unwrap()[0].own_bytes, small);
    drop(shards);
    fs::remove_dir_all(&data).unwrap();
    assert_eq!(snapshots.list().unwrap()[0].own_bytes, bytes);

    // In a copy without links, each name can be damaged by itself.
    let mut twins = snapshot.manifest.files_with_twins().filter(|(_, twin)| twin.is_some());
    let path = snapshot.folder.join(&twins.next().unwrap().0.name);
    fs::remove_file(&path).unwrap();
    fs::write(&path, "rotten").unwrap();
    assert_eq!(Vec::from_iter(snapshot.verify(&mut |_| {}).into_iter().map(|it| it.path)), [path]);
}

#[test]
fn a_crash_leaves_a_snapshot_of_all_shards_or_none() {
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path().join("snapshots");
    let mut shards = split(directory.path());
    let frozen: Vec<_> = shards.iter_mut().map(freeze).collect();
    for steps in 0.. {
        let stopped = Snapshots { operations: StopsAfter::new(steps), ..Snapshots::new(&root) };
        let made = stopped.create(manifest("a"), &Vec::from_iter(frozen.iter().map(store)));
        let again = Snapshots::new(&root);
        again.clean().unwrap();
        if made.is_ok() || !again.folders().unwrap().is_empty() {
            assert_eq!(read(&root.join("a")), expected(2), "after {steps} steps");
            break;
        }
    }
}

#[test]
fn only_a_folder_with_an_index_is_that_of_a_shard() {
    assert_eq!(split_file_name("shard-12/tables/7"), ("shard-12/", "tables/7"));
    for name in ["tables/7", "list", "shard-1", "shard-/list", "shard-../list"] {
        assert_eq!(split_file_name(name), ("", name));
    }
}

#[test]
fn a_snapshot_is_read_and_deleted_wherever_its_disks_are_mounted() {
    let directory = tempfile::tempdir().unwrap();
    let at = |path: &str| directory.path().join(path);
    let start = |tops: &[&str]| {
        let tops = Vec::from_iter(tops.iter().map(|top| at(top)));
        let snapshots = Snapshots::new(&tops[0].join("snapshots")).in_directories(&tops);
        snapshots.clean().unwrap();
        snapshots
    };
    let mut shards = split(directory.path());
    let frozen: Vec<_> = shards.iter_mut().map(freeze).collect();
    let annex = at("y/snapshots");
    let mut stores = Vec::from_iter(frozen.iter().map(store));
    stores[2..].iter_mut().for_each(|it| it.annex = Some(&annex));
    for text in ["a", "deleted", "orphan"] {
        start(&["x", "y"]).create(manifest(text), &stores).unwrap();
    }
    fs::rename(at("y"), at("z")).unwrap();
    start(&["x"]).delete(&name("deleted")).unwrap();
    fs::remove_dir_all(at("x/snapshots/orphan")).unwrap();
    fs::rename(at("x"), at("y")).unwrap();

    let snapshots = start(&["z", "y"]);
    assert_eq!(snapshots.names().unwrap(), [name("a")]);
    assert!(matches!(snapshots.check_new(&name("a")), Err(SnapshotError::Exists(_))));
    assert_eq!(read(&snapshots.folder(&name("a"))), expected(2));
    snapshots.delete(&name("a")).unwrap();
    snapshots.delete(&name("orphan")).unwrap();
    assert_eq!(snapshots.folders().unwrap(), []);
}
