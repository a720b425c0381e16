//! Makes the next batch of a lane: its limits, and the numbers of its events.

use quoit_ring::HybridTime;
use quoit_ring::tracking::{Feed, Tracking};

use crate::feed::lane::{BATCH_EVENTS_MAX, LaneState, PARTITION_EVENTS};
use crate::messages::tasks::LaneEvent;

/// Maximum size of a batch with more than one event.
pub(super) const BATCH_BYTES_MAX: usize = 1 << 20;

/// What a batch can still take.
pub(super) struct Room {
    events: u64,
    bytes: usize,
    is_empty: bool,
}

impl Room {
    /// The room of the batch after `state`. Its numbers must not go beyond their partition.
    pub(super) fn after(state: &LaneState, tracking: &Tracking) -> Self {
        let next = tracking.feed().map_or(0, |feed| state.next_number(feed.id));
        let events = BATCH_EVENTS_MAX.min(PARTITION_EVENTS - next % PARTITION_EVENTS);
        Self { events, bytes: BATCH_BYTES_MAX, is_empty: true }
    }

    /// Takes the room for an event. If it does not fit, the batch is full.
    pub(super) fn take(&mut self, event: &LaneEvent) -> bool {
        let bytes = event.size_bytes();
        if self.is_full() || (bytes > self.bytes && !self.is_empty) {
            self.events = 0;
            return false;
        }
        *self = Self {
            events: self.events - 1,
            bytes: self.bytes.saturating_sub(bytes),
            is_empty: false,
        };
        true
    }

    pub(super) fn is_full(&self) -> bool {
        self.events == 0
    }
}

/// The state of a lane with these events as its next batch. `now` is the corrected clock.
pub(super) fn next_state(
    last: &LaneState,
    events: Vec<LaneEvent>,
    tracking: &Tracking,
    now: HybridTime,
) -> LaneState {
    let feed = tracking.feed();
    let has_number =
        |it: &LaneEvent| !it.is_refresh && feed.is_some_and(|feed| feed.applies_to(it.epoch));
    let numbered: Vec<bool> = events.iter().map(has_number).collect();
    let count = numbered.iter().filter(|has_number| **has_number).count() as u64;
    let feed: Option<&Feed> = feed.filter(|_| count > 0);

    // Only feeds that the record has dropped are forgotten. A later record may have one that this node does not know.
    let oldest = tracking.feeds.first().map(|feed| feed.id);
    let mut next_numbers = last.next_numbers.clone();
    next_numbers.retain(|(id, _)| Some(*id) >= oldest && Some(*id) != feed.map(|feed| feed.id));
    next_numbers.extend(feed.map(|feed| (feed.id, last.next_number(feed.id) + count)));
    LaneState {
        sequence: last.sequence + 1,
        next_numbers,
        made_until: events.iter().map(LaneEvent::made_at).fold(last.made_until, HybridTime::max),
        // Readers find the oldest event by a binary search, so batches must expire in their order.
        expires: feed.map_or(last.expires, |feed| now.plus_ms(feed.retention_ms).max(last.expires)),
        feed: feed.map(|feed| feed.id),
        events: events.into_iter().zip(numbered).collect(),
    }
}
