//! The threads that work on the store: one writer, several readers, one that saves documents, one that flushes, and one
//! that compacts for every four cores.
//!
//! For each batch of events, the event loop submits two lists of requests: reads, and everything else.
//! Answers come back in batches too.
//! - The **writer** executes everything that is neither a read nor a document, in order (`writer`). It commits
//!   many requests with one log write and one fsync. Meanwhile the event loop collects the next ones.
//! - The **document thread** saves the cluster record, this node's vote and other small files, in order
//!   (`documents`). Each save takes several fsyncs, for which no write waits.
//! - The **readers** never wait for an fsync. Their queue has priorities (`reads`).
//! - The flushing and the compacting threads work in the background (`maintenance`). If they fall behind, the
//!   writer slows down (`throttle`). The first compacting thread also repairs damaged files (`damage`).
//! - While single writes follow each other closely, the writer and the event loop stay awake (`polling`).
//! - Snapshots need the whole store at one moment. They have the writer close the tables' memory between two
//!   batches (`freezer`).
//!
//! The channels have no limit of their own. The core has at most `storage_requests_max` requests in progress,
//! and nothing else goes through the channels.

mod damage;
mod documents;
mod freezer;
mod maintenance;
mod polling;
mod reads;
mod reclaim;
mod removal;
mod requests;
mod throttle;
mod writer;

use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;
use std::time::Duration;

use bytes::Bytes;
use quoit_ring::ShardCount;
use quoit_storage::store::{Durability, Expired, Maintainer, Reader, Writer};
use quoit_storage_files::tables::Tables;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

pub use freezer::{ClosedStore, FreezeError, Freezer, FrozenStore};
pub use polling::Polling;
pub use requests::{Answered, Answers, Request, Requests};

use crate::clock::Clock;
use crate::log_target;
use crate::metrics::Metrics;
use damage::{DamageRepair, Findings};
use documents::save_loop;
use maintenance::{compact_loop, flush_loop, further_compact_loop};
use reads::{Reads, read_loop};
use removal::Removal;
use requests::{take_documents, value_bytes};
use throttle::Throttle;
use writer::{Work, WriterCommand, WriterThread};

/// Number of reading threads. Most of them only wait for the disk, which is fastest with many reads at a time.
const READER_COUNT: usize = 16;
/// The shards divide the readers, but each has at least this many.
const SHARD_READERS_MIN: usize = 4;
/// Number of cores for each thread that compacts.
const CORES_PER_COMPACTION: usize = 4;
/// Number of cores for each reader that may serve scans and repair, which mostly need the processor.
const CORES_PER_BACKGROUND_READER: usize = 2;
/// Memory for each such reader. A scan holds one block of each run, and a block is as large as its largest value.
const BYTES_PER_BACKGROUND_READER: u64 = 128 << 20;

/// Number of compactions that run at a time in each shard.
pub fn compaction_threads(shards: ShardCount) -> usize {
    (cores() / CORES_PER_COMPACTION / shards.get()).max(1)
}

/// Number of cores that this process may use.
pub fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// What the storage threads need: the parts of the store, and settings.
pub struct Parts {
    /// The number of shards in the node, each with a worker of its own.
    pub shards: ShardCount,
    /// Executes all changes; there is only one.
    pub writer: Writer,
    /// Reads committed data.
    pub reader: Reader,
    /// Flushes and compacts the tables.
    pub maintainer: Maintainer,
    /// The files of the tables, for snapshots and for damaged blocks.
    pub tables: Arc<Tables>,
    /// When a commit counts as durable.
    pub durability: Durability,
    /// How often the log is synced if the durability is periodic.
    pub periodic_interval: Duration,
    /// The limit of [`Polling`], in microseconds.
    pub poll_us: u64,
    /// Number of bytes of values waiting for the writer from which on the event loop takes no more messages.
    pub waiting_bytes_max: usize,
    /// Memory for the blocks that scans hold.
    pub scan_bytes_max: u64,
    /// Where the durations of commits are counted.
    pub metrics: Arc<Metrics>,
    /// The clock against which deadlines are checked.
    pub clock: Clock,
}

/// The storage threads, as the event loop sees them.
pub struct StorageWorker {
    /// The channel to the document thread. `None` once the node stops.
    documents: Option<Sender<Requests>>,
    reads: Arc<Reads>,
    reader: Reader,
    freezer: Freezer,
    removal: Arc<Removal>,
    findings: Arc<Findings>,
    polling: Arc<Polling>,
    /// Number of bytes of values that wait for the writer.
    waiting_bytes: Arc<AtomicUsize>,
    waiting_bytes_max: usize,
    failure: Arc<OnceLock<String>>,
    stopping: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

impl StorageWorker {
    /// Starts the threads. The receiver gets their answers.
    ///
    /// # Errors
    /// If the operating system gives no more threads.
    pub fn start(parts: Parts) -> std::io::Result<(Self, UnboundedReceiver<Answers>)> {
        let (answers, answered) = unbounded_channel();
        let stopping = Arc::new(AtomicBool::new(false));
        let waiting_bytes = Arc::new(AtomicUsize::new(0));
        let failure = Arc::new(OnceLock::new());
        let mut threads = Vec::new();
        let spawn = |name: &str, work: Box<dyn FnOnce() + Send>| {
            let name = name.to_owned();
            std::thread::Builder::new().name(name.clone()).spawn(move || {
                // Without one of these threads the node would look alive, but would not answer. A crash is
                // noticed.
                if std::panic::catch_unwind(std::panic::AssertUnwindSafe(work)).is_err() {
                    tracing::error!(
                        target: log_target::STORAGE_WORKER,
                        thread = %name, "a storage thread has panicked: the node stops"
                    );
                    std::process::abort();
                }
            })
        };
        let scans_max = usize::try_from(parts.scan_bytes_max / BYTES_PER_BACKGROUND_READER);
        let scans = (cores() / CORES_PER_BACKGROUND_READER).min(scans_max.unwrap_or(usize::MAX));
        let readers = (READER_COUNT / parts.shards.get()).max(SHARD_READERS_MIN);
        let reads = Reads::new(readers, scans / parts.shards.get());
        for number in 0..readers {
            let (reads, reader, answers) = (reads.clone(), parts.reader.clone(), answers.clone());
            let clock = parts.clock.clone();
            let work = move || read_loop(&reader, &clock, &reads, &answers);
            threads.push(spawn(&format!("quoit-read-{number}"), Box::new(work))?);
        }
        let (documents, incoming) = channel();
        let (disk, clock, answered_documents) =
            (parts.writer.disk(), parts.clock.clone(), answers.clone());
        let work = move || save_loop(&disk, &clock, &incoming, &answered_documents);
        threads.push(spawn("quoit-documents", Box::new(work))?);
        let (writes, incoming) = channel();
        let polling = Arc::new(Polling::new(parts.poll_us, parts.clock.clone()));
        let writing = WriterThread {
            writer: parts.writer,
            incoming,
            commands: Vec::new(),
            answers,
            durability: parts.durability,
            periodic_interval: parts.periodic_interval,
            metrics: parts.metrics,
            failure_logged: None,
            failure: failure.clone(),
            waiting_bytes: waiting_bytes.clone(),
            clock: parts.clock,
            throttle: Throttle::default(),
            tables: parts.tables.clone(),
            polling: polling.clone(),
            stopping: stopping.clone(),
        };
        threads.push(spawn("quoit-write", Box::new(move || writing.run()))?);
        let (maintainer, stop) = (parts.maintainer.clone(), stopping.clone());
        threads.push(spawn("quoit-flush", Box::new(move || flush_loop(&maintainer, &stop)))?);
        for number in 1..compaction_threads(parts.shards) {
            let (maintainer, stop) = (parts.maintainer.clone(), stopping.clone());
            let work = move || further_compact_loop(&maintainer, &stop);
            threads.push(spawn(&format!("quoit-compact{number}"), Box::new(work))?);
        }
        let freezer = Freezer::new(writes, parts.maintainer, parts.tables);
        let removal = Arc::new(Removal::default());
        let findings = Arc::new(Findings::default());
        let repair = DamageRepair::new(freezer.clone(), removal.clone(), findings.clone());
        let (compacted, stop) = (freezer.clone(), stopping.clone());
        let reclaim = reclaim::ReclaimTrigger::new(parts.reader.clone());
        let work = move || compact_loop(&compacted, repair, reclaim, &stop);
        threads.push(spawn("quoit-compact", Box::new(work))?);
        let worker = Self {
            documents: Some(documents),
            freezer,
            removal,
            findings,
            polling,
            reads,
            reader: parts.reader,
            waiting_bytes,
            waiting_bytes_max: parts.waiting_bytes_max,
            failure,
            stopping,
            threads,
        };
        Ok((worker, answered))
    }

    /// Submits the requests of one batch of events. Writes are executed in order, and so are documents. Reads may
    /// overtake them.
    pub fn submit(&mut self, mut writes: Requests, reads: Requests) {
        let documents = take_documents(&mut writes);
        if !documents.is_empty()
            && let Some(sender) = &self.documents
        {
            // Cannot fail: the thread ends only after this sender was dropped.
            let _ = sender.send(documents);
        }
        if let Some(first) = writes.first()
            && let Some(sender) = &*self.freezer.writes()
        {
            self.polling.on_submit(first.sent_at);
            let bytes = value_bytes(&writes);
            self.waiting_bytes.fetch_add(bytes, Ordering::Relaxed);
            // Cannot fail: the writer ends only after this sender was dropped.
            let _ = sender.send(Work::Requests(writes, bytes));
        }
        if !reads.is_empty() {
            self.reads.push(reads);
        }
    }

    /// Whether the writer can take more. If not, the event loop takes no messages, and QUIC's flow control
    /// stops the senders until the disk has caught up.
    pub fn has_room(&self) -> bool {
        self.waiting_bytes.load(Ordering::Relaxed) < self.waiting_bytes_max
    }

    /// The error of the disk after which the store accepts no more writes. A full disk is no such error.
    pub fn failure(&self) -> Option<&str> {
        self.failure.get().map(String::as_str)
    }

    /// Number of bytes of values that wait for the writer.
    pub fn waiting_bytes(&self) -> u64 {
        self.waiting_bytes.load(Ordering::Relaxed) as u64
    }

    /// The files of the tables.
    pub(crate) fn tables(&self) -> &Tables {
        self.freezer.tables()
    }

    /// Lets the writer drop the bytes of expired values, if that is worth its work. Call this about once a second.
    pub(crate) fn allow_shedding(&self, expired: Expired) {
        // Fails only while the node stops.
        let _ = self.freezer.send(WriterCommand::Shed(expired));
    }

    /// The polling for commits, in which the event loop takes part.
    pub fn polling(&self) -> Arc<Polling> {
        self.polling.clone()
    }

    /// A reader for the caller's own thread.
    pub fn reader(&self) -> &Reader {
        &self.reader
    }

    /// If damaged blocks of the tables can only be removed with the keys in them, asks `may_give_up` whether this replica
    /// may lose these ranges of stored keys. Otherwise passes no ranges. Call this about once a second.
    pub fn decide_removal(&self, may_give_up: impl FnOnce(&[Range<Bytes>]) -> bool) {
        self.removal.decide(may_give_up);
    }

    /// What the compaction thread has found out about damage.
    pub(crate) fn findings(&self) -> &Findings {
        &self.findings
    }

    /// Takes the state of the whole store at one moment, for snapshots.
    pub fn freezer(&self) -> Freezer {
        self.freezer.clone()
    }

    /// Executes everything that was submitted, and ends the threads.
    pub fn stop(mut self) {
        self.stopping.store(true, Ordering::Relaxed);
        self.freezer.tables().stop_compactions();
        *self.freezer.writes() = None;
        self.documents = None;
        self.reads.close();
        for thread in self.threads.drain(..) {
            if thread.join().is_err() {
                tracing::error!(target: log_target::STORAGE_WORKER, "a storage thread panicked");
            }
        }
    }
}
