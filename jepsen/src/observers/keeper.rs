//! The keeper asks for the feed and the indexes that the table lacks, as an operator would, and notes when the feed is active.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quoit_client::tracking::{Feed, FeedOptions, LaneCount, Phase, TrackingChange};
use quoit_client::{Client, with_sources};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::number;
use crate::checker::FEED_ACTIVE;
use crate::history::{Kind, Process};
use crate::indexes::Index;
use crate::recorder::{Details, Recorder};
use crate::workload::Workload;

/// Number of lanes. They are few, so that their batches have events of several keys.
const LANES: u16 = 4;
/// Pause between two looks at the cluster record.
const PAUSE: Duration = Duration::from_millis(500);

/// The feed and the indexes with which the workload's table is created.
pub(crate) fn initial_tracking(workload: Workload) -> Vec<TrackingChange> {
    wanted(workload, false)
}

fn wanted(workload: Workload, has_late_indexes: bool) -> Vec<TrackingChange> {
    let mut feed = FeedOptions::default();
    feed.lanes = LaneCount::try_from(LANES).ok();
    // No event may expire, however far the faults move the clocks.
    feed.retention_ms = Some(Feed::RETENTION_MS_MAX);
    let is_wanted =
        |index: &Index| workload == Workload::Index && (has_late_indexes || !index.is_late());
    let indexes = Index::ALL.into_iter().filter(is_wanted).map(Index::definition);
    let indexes = indexes.map(TrackingChange::CreateIndex);
    [TrackingChange::EnableFeed(feed)].into_iter().chain(indexes).collect()
}

/// Clones share what they have recorded.
#[derive(Debug, Clone)]
pub(super) struct Keeper {
    client: Client,
    workload: Workload,
    recorder: Recorder,
    /// The id of the last feed that the history has as active; 0 before the first.
    recorded: Arc<AtomicU64>,
}

impl Keeper {
    pub(super) fn new(client: Client, workload: Workload, recorder: Recorder) -> Self {
        Self { client, workload, recorder, recorded: Arc::default() }
    }

    /// Works until `stopping` is true. The late indexes are wanted from `late_from` on.
    pub(super) async fn run(self, late_from: Instant, stopping: watch::Receiver<bool>) {
        while !*stopping.borrow() {
            sleep(PAUSE).await;
            // Faults may delay all of this. `Observers::catch_up` reports what has not succeeded in the end.
            let _ = self.step(Instant::now() >= late_from).await;
        }
    }

    /// Records a feed that has become active, and asks for what is missing.
    ///
    /// # Errors
    /// What is not active yet, and why.
    pub(super) async fn step(&self, has_late_indexes: bool) -> Result<(), String> {
        let record = self.client.refresh_record().await;
        let record = record.map_err(|error| format!("there is no cluster record: {error}"))?;
        let table = record.table(self.workload.name()).ok_or("the table is unknown")?;
        if let Some(feed) = table.feed().filter(|feed| feed.phase == Phase::Active)
            && self.recorded.fetch_max(feed.id.0, Ordering::Relaxed) < feed.id.0
        {
            let (id, details) = (number(feed.id.0), Details::default());
            self.recorder.record(Process::Nemesis, Kind::Info, FEED_ACTIVE, id, details);
        }
        let mut missing = wanted(self.workload, has_late_indexes);
        missing.retain(|change| match change {
            TrackingChange::CreateIndex(index) => table.index(&index.name).is_none(),
            _ => table.feed().is_none(),
        });
        if !missing.is_empty() {
            return Err(match self.client.change_tracking(&table.name, missing).await {
                Ok(_) => "a feed or an index was only just created".to_owned(),
                Err(error) => format!("no feed or index is created: {}", with_sources(&error)),
            });
        }
        let feed = table.feed().map(|feed| ("the feed", feed.phase));
        let indexes = table.indexes().iter().map(|index| (&*index.definition.name, index.phase));
        match feed.into_iter().chain(indexes).find(|(_, phase)| *phase != Phase::Active) {
            Some((name, phase)) => Err(format!("{name} is still {phase}")),
            None => Ok(()),
        }
    }
}
