//! Backups of a node with real stores, which is split between two backups.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quoit_ring::backup::LineageChange;
use quoit_ring::{
    ClusterRecord, ConflictPolicy, Epoch, HybridTime, Placement, ShardCount, ShardId, TableId,
    Token, WallTime,
};
use quoit_storage::layout::StoredKey;
use quoit_storage::store::{self, Change, Mutation, Opened, StoreOptions, Stream};
use quoit_storage::version::{Actor, Content, Dot, SiblingSet, Version};
use quoit_storage_files::disk::FileDisk;
use quoit_storage_files::snapshot::{HeldStore, Manifest, Snapshot, SnapshotName, Snapshots};
use quoit_storage_files::tables::{HeldTables, Tables, TablesOptions};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::*;
use crate::Host;
use crate::agent::{Agent, Step, make_room};
use crate::part::{Distrust, Part};
use crate::spool::SnapshotSpool;

/// The node n1. The other nodes are those of a [`World`].
struct RealNode {
    directory: PathBuf,
    record: ClusterRecord,
    shards: Mutex<Vec<(Opened, Arc<Tables>)>>,
}

impl RealNode {
    /// Opens the stores of so many shards. Each inherits the store of the only shard, if there is one.
    fn open(&self, count: ShardCount) {
        let mut shards = self.shards.lock().unwrap();
        let has_parent = !std::mem::take(&mut *shards).is_empty();
        let folder = |shard: ShardId| self.directory.join(format!("{shard}-of-{}", shard.count()));
        for shard in count.all() {
            if has_parent {
                inherit(&folder(ShardId::WHOLE), &folder(shard));
            }
            let disk = Arc::new(FileDisk::open(folder(shard)).unwrap());
            let tables = Tables::open(&folder(shard).join("tables"), TablesOptions::default());
            let tables = Arc::new(tables.unwrap().0);
            let options = StoreOptions { vnodes: self.record.vnodes, ..StoreOptions::default() };
            let mut opened = store::open(disk, tables.clone(), options, None, 5).unwrap();
            opened.writer.keep_only(shard).unwrap();
            shards.push((opened, tables));
        }
    }

    /// Writes all keys, each in its shard.
    fn write(&self, time: u64) {
        let mut shards = self.shards.lock().unwrap();
        let count = ShardCount::at_most(shards.len());
        for (key, set) in rows(time) {
            let writer = &mut shards[count.shard_of(key.token()).index()].0.writer;
            let change = Change::Merge { set, rebuild: false, authority: None };
            let (placement, policy) = (Placement::new(3), ConflictPolicy::Latest);
            let _ = writer.prepare(Mutation { key, placement, policy, change, values: Vec::new() });
            writer.commit().unwrap();
        }
    }
}

impl Host for RealNode {
    fn change_lineage(&self, _: LineageChange) -> Result<Epoch, String> {
        Err("there is no cluster".to_owned())
    }

    fn now(&self) -> WallTime {
        WallTime(0)
    }

    fn snapshot(&self, into: &Snapshots, name: SnapshotName, id: u64) -> Result<Duration, String> {
        let mut frozen = Vec::new();
        for (opened, tables) in self.shards.lock().unwrap().iter_mut() {
            let from = opened.writer.begin_freeze().unwrap();
            frozen.push(opened.maintainer.freeze(from, || Ok(tables.hold())).unwrap().unwrap());
        }
        let manifest = Manifest {
            format: Manifest::FORMAT,
            program: "test".to_owned(),
            name,
            id: Some(id),
            hold: None,
            made_ms: 1,
            node: N1.to_string(),
            cluster: self.record.cluster.to_string(),
            shards: ShardCount::ONE,
            sequence: 1,
            durability: "group".to_owned(),
            tables: Vec::new(),
            files: Vec::new(),
            record: self.record.clone(),
        };
        let stores =
            frozen.iter().map(|(flushed, tables)| HeldStore { tables, flushed, annex: None });
        into.create(manifest, &Vec::from_iter(stores)).unwrap();
        Ok(Duration::ZERO)
    }

    fn hold_tables(&self) -> Vec<HeldTables> {
        self.shards.lock().unwrap().iter().map(|(_, tables)| tables.hold()).collect()
    }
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

/// Keys all over the ring, ascending, as they are written at this time.
fn rows(time: u64) -> Vec<(StoredKey, SiblingSet)> {
    let row = |number: u64| {
        let (token, bytes) = (Token(number << 60), vec![time as u8; 100]);
        let checksum = xxh3_64_with_seed(&bytes, token.0);
        let dot = Dot { time: HybridTime(time), actor: Actor(1) };
        let version = Version::new(dot, Content::Value { bytes: bytes.into(), checksum }, None);
        (StoredKey::new(token, TableId(1), b"key", b"").unwrap(), SiblingSet::of(version))
    };
    (0..16).map(row).collect()
}

/// Makes a backup of all nodes, and returns the part of n1.
fn back_up(world: &mut World, spool: &SnapshotSpool) -> Part {
    let (time, series) = (world.back_up(), world.series());
    spool.make(time, |_| Ok(())).unwrap();
    let step = Step {
        claim: &|| Ok(None),
        series: &series,
        spool,
        record: &world.record,
        keep_seconds: KEEP_SECONDS,
        is_in_force: &|| true,
    };
    let mut agent = Agent::new(N1);
    agent.upload(step, &mut |_| Ok(())).unwrap();
    agent.tend(step, world.now, &mut |_| Ok(())).unwrap();
    series.get_part(N1, time).unwrap()
}

/// Downloads a backup, and reads the folder of n1.
fn restored(world: &World, time: BackupTime) -> Vec<(StoredKey, SiblingSet)> {
    let (series, wanted) = (world.series(), Wanted { time: Some(time), allows_missing: false });
    let (backup, _) = find(&series, wanted, world.now).unwrap();
    let directory = tempfile::tempdir().unwrap();
    download(&series, backup, wanted, directory.path(), &|_| {}).unwrap();
    let snapshot = Snapshot::open(&directory.path().join("n1")).unwrap();
    assert_eq!(snapshot.verify(&mut |_| {}), []);
    let (frozen, mut found) = (snapshot.read(&TablesOptions::default()).unwrap(), Vec::new());
    loop {
        let rows = frozen.rows(Stream::Own, found.last().map(|(key, _)| key), 3, 1 << 20).unwrap();
        if rows.is_empty() {
            return found;
        }
        found.extend(rows.into_iter().map(|row| (row.key, row.known.set)));
    }
}

#[test]
fn backups_across_a_split_upload_each_file_once_and_delete_only_what_has_expired() {
    let (mut world, directory) = (World::new(1, false), tempfile::tempdir().unwrap());
    world.node(N1).is_stopped = true;
    let node = Arc::new(RealNode {
        directory: directory.path().to_owned(),
        record: world.record.clone(),
        shards: Mutex::default(),
    });
    let spool = SnapshotSpool::new(&directory.path().join("backups"), node.clone());
    node.open(ShardCount::ONE);
    node.write(1);
    let before = back_up(&mut world, &spool);
    node.open(ShardCount::new(2).unwrap());
    node.write(2);
    let after = back_up(&mut world, &spool);
    assert_eq!(after.distrust, Distrust::default(), "foreign virtual nodes do not count");
    assert!(after.objects().count() < after.files.len(), "the shards share a file");
    for (object, _) in before.objects().chain(after.objects()) {
        assert_eq!(world.bucket.uploads(&format!("/n1/files/{object}")), 1, "{object}");
    }
    assert_eq!(restored(&world, before.time), rows(1));
    assert_eq!(restored(&world, after.time), rows(2));
    world.bucket.paths(".manifest.json-").iter().for_each(|path| world.bucket.damage(path));
    assert_eq!(restored(&world, before.time), rows(1), "the part's manifest stands in");
    assert_eq!(restored(&world, after.time), rows(2));

    world.now.0 += 2 * KEEP_SECONDS;
    node.write(3);
    let last = back_up(&mut world, &spool);
    assert_eq!(restored(&world, last.time), rows(3));
    let paths = world.bucket.paths("/n1/files/");
    let left = paths.iter().map(|path| path.rsplit('/').next().unwrap().to_owned());
    let named: BTreeSet<String> = last.objects().map(|(object, _)| object).collect();
    assert_eq!(BTreeSet::from_iter(left), named);
}

/// A node whose free space is below the reserve.
struct FullNode(Arc<RealNode>);

impl Host for FullNode {
    fn change_lineage(&self, _: LineageChange) -> Result<Epoch, String> {
        Err("there is no cluster".to_owned())
    }

    fn now(&self) -> WallTime {
        self.0.now()
    }

    fn snapshot(&self, into: &Snapshots, name: SnapshotName, id: u64) -> Result<Duration, String> {
        self.0.snapshot(into, name, id)
    }

    fn hold_tables(&self) -> Vec<HeldTables> {
        let mut held = self.0.hold_tables();
        held[0].is_disk_full = true;
        held
    }
}

#[test]
fn a_part_that_shares_all_its_files_with_the_store_is_given_up_only_on_a_full_disk() {
    let top = tempfile::tempdir().unwrap();
    let record = World::new(1, false).record;
    let node =
        Arc::new(RealNode { directory: top.path().to_owned(), record, shards: Mutex::default() });
    node.open(ShardCount::ONE);
    node.write(1);
    let folder = top.path().join("backups");
    let time = BackupTime(1_800_000_000);
    let spool = SnapshotSpool::new(&folder, node.clone());
    spool.make(time, |_| Ok(())).unwrap();
    assert_eq!(make_room(&spool).unwrap(), []);
    let full = SnapshotSpool::new(&folder, Arc::new(FullNode(node)));
    assert_eq!(make_room(&full).unwrap(), [time]);
    assert_eq!(make_room(&full).unwrap(), [], "the part is gone");
}
