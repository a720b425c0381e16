//! The decisions of one read of a lane: where its page begins, and where the events come from.

use std::sync::Arc;

use quoit_protocol::Page;
use quoit_protocol::feed::{FeedEvent, KeyFilter, LaneOutcome, LanePage, LanePosition, ReadLane};
use quoit_ring::tracking::FeedId;
use quoit_ring::{Epoch, HybridTime, TableId};

use super::memory::{RecentBatches, Tail};
use crate::cluster::ClientRequestId;
use crate::messages::lane::{BATCH_EVENTS_MAX, Batch, FIRST_NUMBER, LaneId};
use crate::time::Instant;
use crate::turn::Turn;
use crate::turn::expiry::corrected_time;

/// How long the event at [`LanePosition::Oldest`] is still kept at least, in milliseconds. In a lane that is written all the
/// time, the very oldest events would expire before the reader asks for its second page.
const OLDEST_LIFE_MS_MIN: u64 = 60_000;

/// A client's read of a lane.
pub(crate) struct LaneRead {
    pub(super) client: ClientRequestId,
    pub(crate) lane: LaneId,
    pub(super) log: TableId,
    pub(super) feed: FeedId,
    filter: Option<KeyFilter>,
    pub(super) limit: u32,
    bytes_max: usize,
    pub(super) wait_until: Instant,
    pub(super) deadline: Instant,
    /// Whether the tail is recent enough to say that the lane has no further event: it was read after this read had arrived, or
    /// has been followed since.
    pub(super) is_fresh: bool,
    place: Place,
}

#[derive(Debug, Clone, Copy)]
enum Place {
    /// The end, which needs a fresh tail.
    End,
    /// The oldest event, whose search needs a fresh tail.
    Oldest,
    /// The oldest event has a number from `low` to `high`. Batches expire in their order, so this is a binary search.
    Between { low: u64, high: u64 },
    /// The page begins at `first`, and no event before `next` passes the filter.
    Known { first: u64, next: u64 },
}

/// What a read needs next.
pub(super) enum Step {
    Answer(LanePage),
    /// A tail that is read from now on.
    Refresh,
    /// The next batch, or the end of the wait.
    Park,
    Scan(Wanted),
}

/// The first `limit` stored batches whose last numbers are from `from` to `to` (excluded).
pub(super) struct Wanted {
    pub(super) from: u64,
    pub(super) to: u64,
    pub(super) limit: u32,
}

impl LaneRead {
    /// The read for a checked request.
    pub(crate) fn new(
        client: ClientRequestId,
        request: ReadLane,
        (lane, log): (LaneId, TableId),
        (now, deadline): (Instant, Instant),
    ) -> Self {
        Self {
            client,
            lane,
            log,
            feed: request.feed,
            filter: request.filter,
            limit: request.limit.min(ReadLane::LIMIT_MAX),
            bytes_max: request.bytes_max.min(ReadLane::BYTES_MAX) as usize,
            wait_until: now
                .plus_ms(request.wait_ms.min(ReadLane::WAIT_MS_MAX).into())
                .min(deadline),
            deadline,
            is_fresh: false,
            place: match request.from {
                LanePosition::Oldest => Place::Oldest,
                LanePosition::Number(first) => Place::Known { first, next: first },
                LanePosition::End => Place::End,
            },
        }
    }

    pub(super) fn next_step(
        &mut self,
        tail: Option<&Tail>,
        batches: &RecentBatches,
        turn: &Turn<'_>,
    ) -> Step {
        let now = turn.instant();
        let Some(tail) = tail else { return Step::Refresh };
        let (end, stored_end) = (tail.end(self.feed), tail.stored_end(self.feed));
        self.place = match self.place {
            Place::End | Place::Oldest if !self.is_fresh => return Step::Refresh,
            Place::End => Place::Known { first: end, next: end },
            Place::Oldest => {
                let soon = corrected_time(turn).plus_ms(OLDEST_LIFE_MS_MIN);
                Place::Between { low: tail.gapless_from(self.feed, soon), high: stored_end }
            }
            place @ (Place::Between { .. } | Place::Known { .. }) => place,
        };
        let (first, next) = match self.place {
            Place::Between { low, high } if low < high => {
                return Step::Scan(Wanted::new(probe(low, high), 1, high));
            }
            Place::Between { high, .. } => (high, high),
            Place::Known { first, next } => (first, next),
            Place::End | Place::Oldest => unreachable!("these were just replaced"),
        };
        if (next > end || self.limit == 0) && !self.is_fresh {
            return Step::Refresh;
        }
        let (events, next) = self.events_in_memory(next, tail, batches);
        self.place = Place::Known { first, next };
        let outcome = if next > end {
            LaneOutcome::BeyondEnd
        } else if next == end && Some(self.feed) <= tail.ended {
            LaneOutcome::Ended
        } else {
            LaneOutcome::Open
        };
        let is_complete = outcome != LaneOutcome::Open || !events.is_empty() || self.limit == 0;
        if !is_complete && next < end && next == first {
            Step::Scan(Wanted::new(next, self.limit, stored_end))
        } else if !is_complete && next == end && now < self.wait_until {
            self.is_fresh = true;
            Step::Park
        } else if !is_complete && next == end && !self.is_fresh {
            Step::Refresh
        } else {
            Step::Answer(LanePage { end, events, ..self.empty_page(outcome) })
        }
    }

    /// The events from a number on that are in memory and fit the page, and the number after those that were looked at.
    fn events_in_memory(
        &self,
        mut next: u64,
        tail: &Tail,
        batches: &RecentBatches,
    ) -> (Vec<(u64, FeedEvent)>, u64) {
        let (mut events, mut bytes, end) = (Vec::new(), 0, tail.end(self.feed));
        let latest = tail.batch(self.feed);
        while next < end
            && let Some(batch) = latest
                .filter(|batch| batch.first <= next)
                .or_else(|| batches.containing(self.lane, self.feed, next))
        {
            for event in &batch.events[(next - batch.first) as usize..] {
                if events.len() >= self.limit as usize {
                    return (events, next);
                }
                if self.filter.as_ref().is_none_or(|filter| filter.admits(&event.key)) {
                    bytes += event.size_bytes();
                    if bytes > self.bytes_max && !events.is_empty() {
                        return (events, next);
                    }
                    events.push((next, event.clone()));
                }
                next += 1;
            }
        }
        (events, next)
    }

    /// Takes the answer to a [`Step::Scan`]. Returns whether the read goes on, which it does unless its next event has expired;
    /// `None` if a batch cannot be decoded.
    ///
    /// The scan begins with the batch that has the wanted number, and leaves out only expired ones. So that batch is the first
    /// item, or has expired, even if the page ends early.
    pub(super) fn on_scanned(
        &mut self,
        page: Page,
        batches: &mut RecentBatches,
        turn: &Turn<'_>,
    ) -> Option<bool> {
        let mut found = None;
        for item in page.items {
            let value = item.siblings.first()?;
            let batch = Batch::decode(&item.key.sort, &value.value)?;
            found.get_or_insert((batch.first, batch.last(), value.expires));
            batches.insert(self.lane, self.feed, Arc::new(batch), turn.instant());
        }
        let (low, high) = match self.place {
            Place::Between { low, high } => (low, high),
            Place::Known { next, .. } => {
                return Some(found.is_some_and(|(first, ..)| first <= next));
            }
            Place::End | Place::Oldest => unreachable!("these need no scan"),
        };
        let (probed, soon) = (probe(low, high), corrected_time(turn).plus_ms(OLDEST_LIFE_MS_MIN));
        self.place = match found {
            None => Place::Between { low: probed + 1, high },
            Some((_, last, Some(expires))) if expires < soon => {
                Place::Between { low: last + 1, high }
            }
            Some((first, ..)) if first > probed => Place::Between { low: first, high: first },
            Some((first, ..)) => Place::Between { low, high: first },
        };
        Some(true)
    }

    /// A page without events, as far as the read has come.
    pub(crate) fn empty_page(&self, outcome: LaneOutcome) -> LanePage {
        let (first, next) = match self.place {
            Place::Known { first, next } => (first, next),
            Place::End | Place::Oldest | Place::Between { .. } => (FIRST_NUMBER, FIRST_NUMBER),
        };
        let (time, epoch) = (HybridTime::ZERO, Epoch(0));
        LanePage { time, epoch, first, next, end: next, events: Vec::new(), outcome }
    }
}

impl Wanted {
    /// The batches with `events` events from a number on, as far as they end before `stored_end`. The range is no longer than
    /// needed, because a scan goes through all expired batches in it.
    fn new(from: u64, events: u32, stored_end: u64) -> Self {
        let to = (from + u64::from(events) + BATCH_EVENTS_MAX).min(stored_end);
        Self { from, to, limit: events }
    }
}

/// The number that the search for the oldest event looks up next. It tries the first one first, because in a young feed nothing
/// has expired.
fn probe(low: u64, high: u64) -> u64 {
    if low == FIRST_NUMBER { low } else { low.midpoint(high - 1) }
}
