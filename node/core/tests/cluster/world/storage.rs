//! The storage worker of a node. As in the real driver, reads run at any time, and all other requests in order, in
//! batches with one sync each.

use std::sync::Arc;

use quoit_core::continuity::{CONTINUITY_FILE, ContinuityState};
use quoit_core::event::{StorageAnswer, StorageRequest, Tag};
use quoit_core::record::{RECORD_FILE, RecordState, VOTE_FILE};
use quoit_core::{Event, Instant, Recovered, SCRUB_FILE, ScrubState};
use quoit_ring::{HybridTime, NodeId, TableId, VnodeCount, VnodeIndex};
use quoit_storage::disk::Disk;
use quoit_storage::small_file::SmallFile;
use quoit_storage::store::{self, Distrust, Maintainer, Reader, StoreOptions, Writer};

use super::{Machine, Then, World};

pub(super) struct Worker {
    writer: Writer,
    reader: Reader,
    maintainer: Maintainer,
    waiting: Vec<(Tag, StorageRequest, Option<Instant>)>,
    /// Answers of the batch that is being committed.
    batch: Vec<(Tag, StorageAnswer)>,
    busy: bool,
}

impl Worker {
    pub(super) fn open(
        id: NodeId,
        machine: &Machine,
        vnodes: VnodeCount,
        identity: u64,
    ) -> (Self, Recovered) {
        let disk: Arc<dyn Disk> = Arc::new(machine.disk.clone());
        // Without dots in memory, damage on the disk has an effect at once.
        let (segment_bytes, heads_bytes_max) = (256 << 10, 0);
        let options = StoreOptions {
            vnodes,
            segment_bytes,
            heads_bytes_max,
            durability: machine.durability,
            ..StoreOptions::default()
        };
        let engine = Arc::new(machine.tables.open());
        let mut opened = store::open(disk.clone(), engine, options, None, identity).expect("opens");
        let load = |name| SmallFile::new(disk.clone(), name).load().expect("loads");
        let (record, vote) = (load(RECORD_FILE), load(VOTE_FILE));
        let bytes = |loaded: Option<quoit_storage::small_file::Loaded>| loaded.map(|it| it.bytes);
        let record = RecordState::read(bytes(record).as_deref(), bytes(vote).as_deref());
        let record = record.expect("whole");
        let run = record.begin_run(id, &mut opened.writer, machine.boot);
        let lost_power = run.expect("the disk is well");
        let continuity = bytes(load(CONTINUITY_FILE));
        let scrub = bytes(load(SCRUB_FILE));
        let recovered = Recovered {
            record,
            lease: opened.writer.lease(),
            continuity: ContinuityState::read(continuity.as_deref()).expect("whole"),
            sequence: opened.report.sequence,
            distrusted: opened.reader.distrusted(),
            lost_power,
            hints: opened.reader.count_hints(),
            scrub: ScrubState::read(scrub.as_deref()),
        };
        let worker = Self {
            writer: opened.writer,
            reader: opened.reader,
            maintainer: opened.maintainer,
            waiting: Vec::new(),
            batch: Vec::new(),
            busy: false,
        };
        (worker, recovered)
    }

    pub(super) fn flush(&mut self) {
        self.writer.rotate();
        // A full disk refuses the checkpoint. The next flush tries again.
        let _ = self.maintainer.flush();
    }

    pub(super) fn reader(&self) -> &Reader {
        &self.reader
    }

    fn prepare(&mut self, now: Instant) -> Vec<(Tag, StorageAnswer)> {
        let mut prepared = Vec::new();
        for (tag, request, until) in std::mem::take(&mut self.waiting) {
            let answer = if until.is_some_and(|until| now > until) {
                request.too_late()
            } else {
                let (at_once, answer) = request.write(&mut self.writer);
                prepared.extend(at_once.map(|answer| (tag, answer)));
                answer
            };
            self.batch.push((tag, answer));
        }
        prepared
    }

    fn commit(&mut self) -> Vec<(Tag, StorageAnswer)> {
        let mut answers = std::mem::take(&mut self.batch);
        if let Err(error) = self.writer.commit() {
            let reason = error.to_string();
            answers.iter_mut().for_each(|(tag, answer)| answer.take_back(*tag, &reason));
        }
        answers
    }
}

impl World {
    pub(super) fn ask_storage(
        &mut self,
        id: NodeId,
        tag: Tag,
        request: StorageRequest,
        until: Option<Instant>,
    ) {
        let process = self.process(id);
        let (life, reader) = (process.life, process.worker.reader.clone());
        if !request.is_read() {
            process.worker.waiting.push((tag, request, until));
            if !std::mem::replace(&mut process.worker.busy, true) {
                self.push_in(20, id, life, Then::Work);
            }
            return;
        }
        let answer = request.read(&reader);
        let delay = 20 + self.random.below(200);
        self.push_in(delay, id, life, Then::Event(Box::new(Event::Storage { tag, answer })));
    }

    pub(super) fn work(&mut self, id: NodeId) {
        let now = self.now(id).instant;
        let process = self.process(id);
        let life = process.life;
        let prepared = process.worker.prepare(now);
        let sync_us = self.machines[&id].sync_us;
        let sync_us = sync_us / 2 + self.random.below(sync_us);
        for (tag, answer) in prepared {
            self.push_in(10, id, life, Then::Event(Box::new(Event::Storage { tag, answer })));
        }
        self.push_in(sync_us.max(20), id, life, Then::Commit);
    }

    /// Commits the batch. The next batch is merged before the core gets the answers, as in the real worker.
    pub(super) fn commit(&mut self, id: NodeId) {
        let process = self.process(id);
        let life = process.life;
        let answers = process.worker.commit();
        let more = !process.worker.waiting.is_empty();
        process.worker.busy = more;
        if more {
            self.push_in(0, id, life, Then::Work);
        }
        for (tag, answer) in answers {
            self.push_in(10, id, life, Then::Event(Box::new(Event::Storage { tag, answer })));
        }
    }

    /// Makes a node's store distrust all its data, as after a loss of unknown extent.
    pub fn distrust(&mut self, id: NodeId) {
        let writer = &mut self.process(id).worker.writer;
        writer.begin_era();
        writer.commit().expect("the disk is well");
    }

    /// Makes a node's store give up a key, as if a block of its tables could not be read.
    pub fn give_up(&mut self, id: NodeId, table: TableId, name: &str) {
        let key = self.stored_key(id, table, name).bytes().clone();
        let lost = [key.clone()..[&key[..], &[0]].concat().into()];
        let writer = &mut self.process(id).worker.writer;
        writer.distrust_ranges(&lost);
        writer.commit().expect("the disk is well");
        writer.report_loss(&lost);
    }

    /// Number of virtual nodes that a node's store distrusts for all tables.
    pub fn distrusted(&mut self, id: NodeId) -> usize {
        let distrusted = self.process(id).worker.reader.distrusted().into_iter();
        distrusted.filter(|(_, distrust)| *distrust == Distrust::All).count()
    }

    /// The floor of a virtual node in a node's store.
    pub fn floor(&mut self, id: NodeId, vnode: VnodeIndex) -> HybridTime {
        self.process(id).worker.reader.floor(vnode)
    }

    /// Flushes a node's tables, as its maintenance does.
    pub fn flush(&mut self, id: NodeId) {
        self.process(id).worker.flush();
    }
}
