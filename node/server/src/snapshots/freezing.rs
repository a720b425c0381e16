//! Freezes the stores of all shards for a part of a snapshot, at the moment that the core chooses.

use std::collections::BTreeMap;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use quoit_core::event::{Event, PartEvent, PartStep};
use quoit_ring::{ClusterRecord, Epoch, ShardCount};
use tokio::sync::mpsc::UnboundedSender;

use super::SnapshotAnswer;
use super::coverage;
use crate::clock::Clock;
use crate::directories::Directories;
use crate::storage_worker::{Freezer, FrozenStore};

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
    /// How long the stores took to freeze, without the waits for a hold.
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
                    let frozen = self.freeze_stores(&record)?;
                    let record = ClusterRecord::clone(&record);
                    part = Some(FrozenPart {
                        frozen,
                        record,
                        made_ms,
                        hold: None,
                        took: began.elapsed(),
                    });
                    self.tell(snapshot, PartEvent::Frozen);
                }
                PartStep::Store { hold } => {
                    return Ok(FrozenPart {
                        hold,
                        ..part.expect("the core has the store frozen first")
                    });
                }
            }
        }
    }

    /// Freezes all stores at the same time, so that a hold has to last for only one flush.
    fn freeze_stores(&self, record: &ClusterRecord) -> Result<Vec<FrozenStore>, String> {
        if let [only] = &self.freezers[..] {
            return Ok(vec![only.freeze().map_err(|error| error.to_string())?]);
        }
        thread::scope(|scope| {
            let mut threads = Vec::new();
            let shards = ShardCount::at_most(self.freezers.len()).all();
            for (shard, freezer) in shards.zip(&self.freezers) {
                let works = move || self.directories.of(shard).trouble().is_none();
                // The disk may also fail during the flush.
                let freeze = move || match works().then(|| freezer.freeze()).filter(|_| works()) {
                    Some(frozen) => frozen.map_err(|error| error.to_string()),
                    None => coverage::of_stopped(freezer, shard, self.directories.node(), record),
                };
                let builder = thread::Builder::new().name("quoit-snapshot".into());
                let spawned = builder.spawn_scoped(scope, freeze);
                threads.push(spawned.map_err(|error| error.to_string())?);
            }
            let mut stores = Vec::new();
            for (shard, thread) in threads.into_iter().enumerate() {
                let frozen = thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
                stores.push(frozen.map_err(|error| format!("shard {shard}: {error}"))?);
            }
            Ok(stores)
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
