//! What a node remembers of the lanes that are being read. Events are final, so none of it can become wrong.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use quoit_protocol::feed::FeedEvent;
use quoit_ring::HybridTime;
use quoit_ring::tracking::FeedId;

use crate::messages::lane::{Batch, Cut, FIRST_NUMBER, LaneId, LaneState};
use crate::time::Instant;

/// Maximum size of all recent batches.
const RECENT_BYTES_MAX: usize = 32 << 20;
/// How long a batch counts as recent, in milliseconds.
const RECENT_MS: u64 = 10_000;

/// The latest decided state of a lane that this node knows.
pub(super) struct Tail {
    pub(super) sequence: u64,
    next_numbers: Vec<(FeedId, u64)>,
    cuts: Vec<Cut>,
    /// The numbered events of the state. They may not be stored yet.
    pub(super) latest: Option<(FeedId, Arc<Batch>)>,
    /// This feed and all earlier ones get no further events.
    pub(super) ended: Option<FeedId>,
}

/// The batches that were appended or scanned lately. They spare a scan to readers that are a little behind, and to readers whose
/// pages are smaller than a batch.
#[derive(Default)]
pub(super) struct RecentBatches {
    batches: BTreeMap<BatchId, Arc<Batch>>,
    /// Each batch with the time of its arrival and its size, oldest first.
    order: VecDeque<(Instant, BatchId, usize)>,
    bytes: usize,
}

/// The lane, the feed and the last number of a batch.
type BatchId = (LaneId, FeedId, u64);

impl Tail {
    pub(super) fn of(state: &LaneState, ended: Option<FeedId>) -> Self {
        let latest = state.numbered().map(|(feed, batch)| (feed, Arc::new(batch)));
        Self {
            sequence: state.sequence,
            next_numbers: state.next_numbers.clone(),
            cuts: state.cuts.clone(),
            latest,
            ended,
        }
    }

    /// The number from which on the events of a feed that are left at this time have no gap.
    pub(super) fn gapless_from(&self, feed: FeedId, at: HybridTime) -> u64 {
        let passed = self.cuts.iter().rfind(|cut| cut.feed == feed && cut.expires < at);
        passed.map_or(FIRST_NUMBER, |cut| cut.first)
    }

    /// The number after the last event of a feed.
    pub(super) fn end(&self, feed: FeedId) -> u64 {
        let next = self.next_numbers.iter().find(|(id, _)| *id == feed);
        next.map_or(FIRST_NUMBER, |(_, next)| *next)
    }

    /// The latest batch, if it belongs to this feed.
    pub(super) fn batch(&self, feed: FeedId) -> Option<&Batch> {
        self.latest.as_ref().filter(|(id, _)| *id == feed).map(|(_, batch)| &**batch)
    }

    /// The number before which all events of a feed were stored.
    pub(super) fn stored_end(&self, feed: FeedId) -> u64 {
        self.batch(feed).map_or_else(|| self.end(feed), |batch| batch.first)
    }
}

impl RecentBatches {
    /// The batch with the event of this number.
    pub(super) fn containing(&self, lane: LaneId, feed: FeedId, number: u64) -> Option<&Batch> {
        let (_, batch) =
            self.batches.range((lane, feed, number)..=(lane, feed, u64::MAX)).next()?;
        (batch.first <= number).then_some(&**batch)
    }

    /// Adds a batch. It stays at least until the next call of [`RecentBatches::forget_oldest`].
    pub(super) fn insert(&mut self, lane: LaneId, feed: FeedId, batch: Arc<Batch>, now: Instant) {
        let id = (lane, feed, batch.last());
        let bytes = batch.events.iter().map(FeedEvent::size_bytes).sum();
        if self.batches.insert(id, batch).is_none() {
            self.order.push_back((now, id, bytes));
            self.bytes += bytes;
        }
    }

    pub(super) fn forget_oldest(&mut self, now: Instant) {
        while let Some(&(arrived, id, bytes)) = self.order.front()
            && (self.bytes > RECENT_BYTES_MAX || now.ms_since(arrived) >= RECENT_MS)
        {
            self.order.pop_front();
            self.batches.remove(&id);
            self.bytes -= bytes;
        }
    }
}
