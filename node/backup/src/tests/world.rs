//! A model of a cluster around the real rules, agents and formats. A write is a number, and a table file is a list of them.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;

use quoit_admin::sample;
use quoit_ring::assignment::initial_record;
use quoit_ring::backup::{BackupChange, BackupPolicy, BackupTime};
use quoit_ring::layout::separated;
use quoit_ring::{
    ClusterRecord, Level, Member, NodeId, RingKey, Table, TableId, TableOptions, VnodeIndex, Zone,
};
use quoit_storage_files::snapshot::{SnapshotFile, checksum_text};
use tempfile::TempDir;
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

use super::bucket::MemoryBucket;
use crate::agent::{Agent, Held, Spool, Step};
use crate::error::BackupError;
use crate::key::Protection;
use crate::part::{Distrust, Part, object_of};
use crate::rules::{Timetable, surplus};
use crate::series::Series;
use crate::{Wanted, download, find, inventory};

pub(super) const INTERVAL_SECONDS: u64 = 10;
pub(super) const KEEP_SECONDS: u64 = 25;

/// Random numbers from a seed.
#[derive(Debug, Clone)]
pub(super) struct Random(pub(super) u64);

impl Random {
    pub(super) fn below(&mut self, limit: usize) -> usize {
        self.0 = xxh3_64(&self.0.to_le_bytes());
        (self.0 % limit as u64) as usize
    }

    pub(super) fn pick<T: Clone>(&mut self, all: &[T]) -> Option<T> {
        all.get(self.below(all.len().max(1))).cloned()
    }
}

/// An acknowledged write. Its number is its place in [`World::writes`].
pub(super) struct Write {
    pub(super) table: TableId,
    pub(super) vnode: VnodeIndex,
    at: BackupTime,
}

pub(super) struct Node {
    /// The record that the node follows. It stays behind while the node is cut off.
    pub(super) record: ClusterRecord,
    pub(super) is_cut_off: bool,
    pub(super) is_stopped: bool,
    pub(super) is_refilling: bool,
    /// The numbers of its writes.
    pub(super) data: BTreeSet<usize>,
    flushed: BTreeSet<usize>,
    files: Vec<(SnapshotFile, PathBuf)>,
    last_file: u64,
    pending: RefCell<BTreeMap<BackupTime, (Part, PathBuf)>>,
    /// The files that uploads have found damaged.
    pub(super) reported: RefCell<BTreeSet<String>>,
    timetable: Timetable,
    agent: Option<Agent>,
}

impl Node {
    pub(super) fn new(record: &ClusterRecord, now: BackupTime) -> Self {
        Self {
            record: record.clone(),
            is_cut_off: false,
            is_stopped: false,
            is_refilling: false,
            data: BTreeSet::new(),
            flushed: BTreeSet::new(),
            files: Vec::new(),
            last_file: 0,
            pending: RefCell::default(),
            reported: RefCell::default(),
            timetable: Timetable::new(now),
            agent: None,
        }
    }

    pub(super) fn counts(&self) -> bool {
        !self.is_cut_off && !self.is_stopped && !self.is_refilling
    }

    /// Forgets what is only in memory.
    pub(super) fn restart(&mut self, now: BackupTime) {
        (self.timetable, self.agent) = (Timetable::new(now), None);
    }

    pub(super) fn first_file(&self) -> PathBuf {
        self.files[0].1.clone()
    }
}

impl Spool for Node {
    fn pending(&self) -> Result<Vec<BackupTime>, BackupError> {
        Ok(self.pending.borrow().keys().copied().collect())
    }

    fn open(&self, time: BackupTime) -> Result<(Part, PathBuf), BackupError> {
        Ok(self.pending.borrow()[&time].clone())
    }

    fn takes_space(&self, time: BackupTime) -> bool {
        let is_live = |file: &SnapshotFile| self.files.iter().any(|(live, _)| live == file);
        self.pending.borrow()[&time].0.files.iter().any(|file| file.is_table() && !is_live(file))
    }

    fn discard(&self, time: BackupTime) -> Result<(), BackupError> {
        self.pending.borrow_mut().remove(&time);
        Ok(())
    }

    fn report_damage(&self, file: &SnapshotFile) {
        self.reported.borrow_mut().insert(file.name.clone());
    }

    fn hold(&self) -> Result<Held, BackupError> {
        let live =
            self.files.iter().map(|(file, path)| (object_of(file, BackupTime(0)), path.clone()));
        let mut held = Held { paths: live.collect(), _guard: None };
        for (part, folder) in self.pending.borrow().values() {
            held.paths.extend(part.objects().map(|(object, it)| (object, folder.join(&it.name))));
        }
        Ok(held)
    }
}

pub(super) struct World {
    pub(super) random: Random,
    pub(super) now: BackupTime,
    pub(super) record: ClusterRecord,
    pub(super) nodes: BTreeMap<NodeId, Node>,
    pub(super) writes: Vec<Write>,
    pub(super) bucket: MemoryBucket,
    pub(super) protection: Protection,
    disk: TempDir,
    paths_used: u64,
}

pub(super) fn member(id: u64, datacenter: &str) -> Member {
    let zone = Zone { datacenter: datacenter.to_owned(), rack: format!("r{id}") };
    Member { id: NodeId(id), zone, ..sample::record().members[0].clone() }
}

impl World {
    /// Three nodes, or three in each of two datacenters, with one table and a schedule.
    pub(super) fn new(seed: u64, has_datacenters: bool) -> Self {
        let (model, now) = (sample::record(), BackupTime(1_000_001));
        let ids = 1..=if has_datacenters { 6 } else { 3 };
        let members = ids.map(|id| member(id, if id <= 3 { "a" } else { "b" })).collect();
        let record = initial_record(model.cluster, RingKey(seed, 1), model.vnodes, 3, members);
        let record = record.expect("enough members");
        let record = if has_datacenters { separated(record, 3).expect("valid") } else { record };
        let policy = BackupPolicy {
            destination: "s3://memory".parse().expect("a destination"),
            interval_seconds: INTERVAL_SECONDS,
            keep_seconds: KEEP_SECONDS,
        };
        let record =
            record.with_backups(&BackupChange::Schedule(policy), now.wall()).expect("valid");
        // The nodes start after the first request, so that a test begins without a backup.
        let now = BackupTime(now.0 + 1);
        let mut world = Self {
            random: Random(seed),
            now,
            nodes: record.members.iter().map(|it| (it.id, Node::new(&record, now))).collect(),
            record,
            writes: Vec::new(),
            bucket: MemoryBucket::default(),
            protection: Protection::Key([1; 32]),
            disk: tempfile::tempdir().expect("a directory"),
            paths_used: 0,
        };
        world.create_table(3, Level::Quorum);
        world
    }

    pub(super) fn node(&mut self, id: NodeId) -> &mut Node {
        self.nodes.get_mut(&id).expect("a member")
    }

    pub(super) fn series(&self) -> Series {
        Series::of_cluster(self.bucket.shared(), self.protection.clone(), &self.record)
    }

    /// Makes a record the present one. All nodes that are not cut off follow it.
    pub(super) fn follow(&mut self, record: ClusterRecord) {
        self.nodes.retain(|id, _| record.member(*id).is_some());
        for member in &record.members {
            let node = self.nodes.entry(member.id).or_insert_with(|| Node::new(&record, self.now));
            if !node.is_cut_off {
                node.record = record.clone();
            }
        }
        self.record = record;
    }

    pub(super) fn create_table(&mut self, replication: u8, write_level: Level) {
        let (mut record, id) = (self.record.clone(), self.record.table_id_next);
        let options = TableOptions { replication, write_level, ..TableOptions::default() };
        record.tables.push(Table::new(id, format!("t{}", id.0), options));
        (record.table_id_next.0, record.epoch.0) = (id.0 + 1, record.epoch.0 + 1);
        self.follow(record);
    }

    /// Writes to as few replicas as the table's level allows.
    pub(super) fn write(&mut self) {
        let Some(table) = self.random.pick(&self.record.tables) else { return };
        let vnode = self.random.pick(&Vec::from_iter(self.record.vnodes.all())).expect("some");
        let replicas: Vec<NodeId> = self.record.primaries(vnode, table.placement()).collect();
        let near = self.random.pick(&self.record.datacenters()).expect("some");
        let quorum =
            self.record.quorum(table.options.write_level, table.placement(), &replicas, near);
        let quorum = quorum.expect("the level fits the table");
        let mut taking: Vec<NodeId> =
            replicas.into_iter().filter(|id| self.nodes[id].counts()).collect();
        if !quorum.is_met(taking.iter().copied()) {
            return;
        }
        for _ in 0..2 * taking.len() {
            let spared = self.random.pick(&taking);
            if quorum.is_met(taking.iter().copied().filter(|id| Some(*id) != spared)) {
                taking.retain(|id| Some(*id) != spared);
            }
        }
        let number = self.writes.len();
        self.writes.push(Write { table: table.id, vnode, at: self.now });
        for id in taking {
            self.node(id).data.insert(number);
        }
    }

    fn new_path(&mut self) -> PathBuf {
        self.paths_used += 1;
        self.disk.path().join(self.paths_used.to_string())
    }

    /// Writes a table file with the node's new writes. As in real ones, its content is unique.
    fn flush(&mut self, id: NodeId) {
        let path = self.new_path();
        let first_line = format!("{} {}\n", self.record.ring_key.0, self.paths_used);
        let node = self.node(id);
        let lines: String =
            node.data.difference(&node.flushed).map(|it| format!("{it}\n")).collect();
        if lines.is_empty() {
            return;
        }
        let content = first_line + &lines;
        fs::write(&path, &content).expect("written");
        (node.last_file, node.flushed) = (node.last_file + 1, node.data.clone());
        node.files.push((part_file(&format!("tables/{}", node.last_file), &content), path));
    }

    pub(super) fn compact(&mut self, id: NodeId) {
        let node = self.node(id);
        (node.files, node.flushed) = (Vec::new(), BTreeSet::new());
        self.flush(id);
    }

    pub(super) fn wipe(&mut self, id: NodeId) {
        *self.node(id) = Node { is_refilling: true, ..Node::new(&self.record, self.now) };
    }

    /// Lets a node make the parts that are due.
    pub(super) fn tick(&mut self, id: NodeId) {
        let (now, node) = (self.now, self.node(id));
        let schedule = node.record.backup_schedule().expect("scheduled").clone();
        while !self.node(id).is_stopped
            && let Some(time) = self.node(id).timetable.due(&schedule, now)
        {
            self.flush(id);
            let folder = self.new_path();
            let node = self.node(id);
            fs::create_dir_all(folder.join("tables")).expect("made");
            for (file, path) in &node.files {
                fs::hard_link(path, folder.join(&file.name)).expect("linked");
            }
            fs::write(folder.join("current"), "always the same").expect("written");
            let tables = node.files.iter().map(|(file, _)| file.clone());
            let files = tables.chain([part_file("current", "always the same")]).collect();
            let distrust = Distrust::new(node.record.vnodes, |_, _| !node.is_refilling);
            let part = Part {
                time,
                node: id,
                record: node.record.clone(),
                distrust,
                files,
                hold: None,
                claim: None,
            };
            let mut pending = node.pending.borrow_mut();
            pending.entry(time).or_insert((part, folder));
            if let Some(time) = surplus(&Vec::from_iter(pending.keys().copied()), BackupTime(0)) {
                pending.remove(&time);
            }
        }
    }

    /// Lets a node take one step in the bucket. Failures are the point of these tests, so they are ignored.
    pub(super) fn work(&mut self, id: NodeId) {
        self.work_under(id, &self.series(), &|| Ok(None));
    }

    /// The same in a series that `claim` guards.
    pub(super) fn work_under(
        &mut self,
        id: NodeId,
        series: &Series,
        claim: &dyn Fn() -> Result<Option<u64>, BackupError>,
    ) {
        let now = self.now;
        let node = self.node(id);
        if node.is_stopped {
            return;
        }
        let mut agent = node.agent.take().unwrap_or_else(|| Agent::new(id));
        let step = Step {
            series,
            claim,
            spool: node,
            record: &node.record,
            keep_seconds: KEEP_SECONDS,
            is_in_force: &|| !node.is_cut_off,
        };
        let _ = agent.upload(step, &mut |_| Ok(()));
        let _ = agent.tend(step, now, &mut |_| Ok(()));
        node.agent = Some(agent);
    }

    pub(super) fn ids(&self) -> Vec<NodeId> {
        self.nodes.keys().copied().collect()
    }

    /// Advances to the next scheduled backup, and lets all nodes make their parts.
    pub(super) fn make_parts(&mut self) -> BackupTime {
        self.now = self.record.backup_schedule().expect("scheduled").next_slot(self.now);
        self.ids().into_iter().for_each(|id| self.tick(id));
        self.now
    }

    pub(super) fn work_until_idle(&mut self) {
        // One round for each pending part, one for repairs, and one to see the parts of the others.
        for _ in 0..5 {
            self.ids().into_iter().for_each(|id| self.work(id));
        }
    }

    pub(super) fn back_up(&mut self) -> BackupTime {
        let time = self.make_parts();
        self.work_until_idle();
        time
    }

    /// The backups that are listed as complete.
    pub(super) fn complete(&self) -> Vec<BackupTime> {
        let listed = inventory(&self.series()).expect("no faults").backups;
        listed.iter().filter(|it| it.shortage.is_none()).map(|it| it.time).collect()
    }

    /// Restores each backup that is listed as complete, and returns their times.
    pub(super) fn check(&self) -> Vec<BackupTime> {
        let complete = self.complete();
        complete.iter().for_each(|time| self.restore(*time));
        complete
    }

    /// Requires that the listed parts can be downloaded, and have each write that was acknowledged before the backup.
    pub(super) fn restore(&self, time: BackupTime) {
        let (series, wanted) = (self.series(), Wanted { time: Some(time), allows_missing: false });
        let (listed, _) = find(&series, wanted, self.now).expect("it is complete");
        let directory = tempfile::tempdir_in(self.disk.path()).expect("a directory");
        let got = download(&series, listed.clone(), wanted, directory.path(), &|_| {});
        let got = got.expect("a complete backup can be restored");
        assert_eq!(got.backup.listed(), listed.listed(), "a part that counts is damaged");
        let mut restored = BTreeSet::new();
        for folder in &got.folders {
            for entry in fs::read_dir(folder.join("tables")).expect("made") {
                let text = fs::read_to_string(entry.expect("listed").path()).expect("a text");
                restored.extend(text.lines().filter_map(|line| line.parse::<usize>().ok()));
            }
        }
        let latest = listed.chosen().map(|part| &part.record).max_by_key(|it| it.epoch);
        let latest = latest.expect("a complete backup has parts");
        for (number, write) in self.writes.iter().enumerate().filter(|(_, it)| it.at < time) {
            let is_restored =
                latest.table_by_id(write.table).is_some() && restored.contains(&number);
            assert!(is_restored || latest.is_dropped(write.table), "{time:?} lacks write {number}");
        }
    }
}

fn part_file(name: &str, content: &str) -> SnapshotFile {
    let checksum = checksum_text(xxh3_128(content.as_bytes()));
    SnapshotFile { name: name.to_owned(), bytes: content.len() as u64, checksum }
}
