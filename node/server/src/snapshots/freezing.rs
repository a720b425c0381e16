//! Freezes the stores of all shards for a part of a snapshot, at the moment that the core chooses.
//!
//! Only the closing of the memtables lies inside the hold. Their flush follows it, and may take any time.

use std::collections::BTreeMap;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use quoit_core::event::{Event, PartEvent, PartStep};
use quoit_ring::{ClusterRecord, Epoch, ShardCount, ShardId};
use tokio::sync::mpsc::UnboundedSender;

use super::SnapshotAnswer;
use super::coverage;
use crate::clock::Clock;
use crate::directories::Directories;
use crate::storage_worker::{ClosedStore, Freezer, FrozenStore};

/// How long a thread waits for the next step. The core gives up earlier, so only an event loop that has ended takes this long.
const STEP_MAX: Duration = Duration::from_secs(120);

/// Connects the threads that make parts with the event loop.
pub(super) struct Freezing {
    /// By shard index.
    pub(super) freezers: Vec<Freezer>,
    directories: Arc<Directories>,
    clock: Clock,
    events: UnboundedSender<SnapshotAnswer>,
    /// The threads that wait for steps, by the name of their snapshot.
    waiting: Mutex<BTreeMap<String, Sender<PartStep>>>,
}

/// The state of the stores, with what a manifest says about them.
pub(super) struct FrozenPart {
    /// By shard index.
    pub(super) frozen: Vec<FrozenStore>,
    pub(super) record: ClusterRecord,
    pub(super) made_ms: u64,
    pub(super) hold: Option<Epoch>,
    /// How long the stores took to freeze, without the waits for a hold and for the flush.
    pub(super) took: Duration,
}

impl Freezing {
    pub(super) fn new(
        freezers: Vec<Freezer>,
        directories: Arc<Directories>,
        clock: Clock,
        events: UnboundedSender<SnapshotAnswer>,
    ) -> Self {
        assert_eq!(ShardCount::at_most(freezers.len()).get(), freezers.len(), "one for each shard");
        Self { freezers, directories, clock, events, waiting: Mutex::default() }
    }

    /// Takes the state for this node's part of a snapshot. Blocks until the core knows whether the part counts.
    pub(super) fn freeze(&self, snapshot: &str) -> Result<FrozenPart, String> {
        let (sender, steps) = channel();
        self.waiting().insert(snapshot.to_owned(), sender);
        self.tell(snapshot, PartEvent::Wanted);
        let part = self.follow(snapshot, &steps);
        self.waiting().remove(snapshot);
        part.inspect_err(|_| self.tell(snapshot, PartEvent::Failed))
    }

    pub(super) fn take_step(&self, snapshot: &str, step: PartStep) {
        if let Some(thread) = self.waiting().get(snapshot) {
            // A thread that has given up needs no step.
            let _ = thread.send(step);
        }
    }

    fn follow(&self, snapshot: &str, steps: &Receiver<PartStep>) -> Result<FrozenPart, String> {
        let mut part = None;
        loop {
            match steps.recv_timeout(STEP_MAX).map_err(|_| "the node is stopping")? {
                PartStep::Freeze(record) => {
                    let (made_ms, began) = (self.clock.wall().0, Instant::now());
                    let closed = self.close_stores()?;
                    part = Some((closed, record, made_ms, began.elapsed()));
                    self.tell(snapshot, PartEvent::Frozen);
                }
                PartStep::Store { hold } => {
                    let (closed, record, made_ms, took) =
                        part.expect("the core has the store frozen first");
                    let frozen = self.flush_stores(closed, &record)?;
                    let record = ClusterRecord::clone(&record);
                    return Ok(FrozenPart { frozen, record, made_ms, hold, took });
                }
            }
        }
    }

    /// Closes the memtables of all stores. A stopped shard has `None`.
    fn close_stores(&self) -> Result<Vec<Option<ClosedStore>>, String> {
        self.for_each_shard(&self.freezers, |shard, freezer| {
            let closed = self.works(shard).then(|| freezer.freeze()).filter(|_| self.works(shard));
            closed.transpose().map_err(|error| error.to_string())
        })
    }

    fn flush_stores(
        &self,
        closed: Vec<Option<ClosedStore>>,
        record: &ClusterRecord,
    ) -> Result<Vec<FrozenStore>, String> {
        self.for_each_shard(closed.into_iter().zip(&self.freezers), |shard, (closed, freezer)| {
            // The disk may also fail during the flush.
            match closed.map(ClosedStore::flush).filter(|_| self.works(shard)) {
                Some(frozen) => frozen.map_err(|error| error.to_string()),
                None => coverage::of_stopped(freezer, shard, self.directories.node(), record),
            }
        })
    }

    /// Whether a shard is not stopped. The only shard of a node never is: the node ends with it.
    fn works(&self, shard: ShardId) -> bool {
        self.freezers.len() == 1 || self.directories.of(shard).trouble().is_none()
    }

    /// Runs `work` for all shards at the same time, each with its element of `inputs`.
    fn for_each_shard<I: Send, O: Send>(
        &self,
        inputs: impl IntoIterator<Item = I>,
        work: impl Fn(ShardId, I) -> Result<O, String> + Sync,
    ) -> Result<Vec<O>, String> {
        let (count, work) = (self.freezers.len(), &work);
        thread::scope(|scope| {
            let mut threads = Vec::new();
            for (shard, input) in ShardCount::at_most(count).all().zip(inputs) {
                let builder = thread::Builder::new().name("quoit-snapshot".into());
                let spawned = builder.spawn_scoped(scope, move || work(shard, input));
                threads.push(spawned.map_err(|error| error.to_string())?);
            }
            let mut outputs = Vec::new();
            for (shard, thread) in threads.into_iter().enumerate() {
                let output = thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
                let of_shard =
                    |error| if count > 1 { format!("shard {shard}: {error}") } else { error };
                outputs.push(output.map_err(of_shard)?);
            }
            Ok(outputs)
        })
    }

    fn tell(&self, snapshot: &str, event: PartEvent) {
        let event = Event::Part { snapshot: snapshot.to_owned(), event };
        // If the event loop has ended, no step follows.
        let _ = self.events.send(SnapshotAnswer::ToCore(event));
    }

    fn waiting(&self) -> MutexGuard<'_, BTreeMap<String, Sender<PartStep>>> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
