//! Makes the next batch of a lane: its limits, and the numbers of its events.

use quoit_ring::tracking::{Feed, History, Tracking};
use quoit_ring::{HybridTime, WallTime};

use super::parking::Parked;
use crate::messages::history::HistoryHead;
use crate::messages::lane::{BATCH_EVENTS_MAX, Cut, LaneState, PARTITION_EVENTS};
use crate::messages::tasks::LaneEvent;
use crate::turn::Turn;
use crate::turn::expiry::{corrected_time, rules};

/// Maximum size of a batch with more than one event.
pub(super) const BATCH_BYTES_MAX: usize = 1 << 20;
/// By how much a batch may outlast its retention to need no cut, in milliseconds. The clocks of publishers differ a little.
const OVERTIME_MS_MAX: u64 = 60_000;
/// Maximum number of cuts in the state of a lane.
const CUTS_MAX: usize = 32;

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

/// The state of a lane with these events as its next batch.
pub(super) fn next_state(
    last: &LaneState,
    events: Vec<LaneEvent>,
    parked: &Parked,
    tracking: &Tracking,
    turn: &Turn<'_>,
) -> LaneState {
    let feed = tracking.feed();
    let has_number = |it: &LaneEvent| {
        !it.is_refresh && !parked.has(it) && feed.is_some_and(|feed| feed.applies_to(it.epoch))
    };
    let numbered: Vec<bool> = events.iter().map(has_number).collect();
    let count = numbered.iter().filter(|has_number| **has_number).count() as u64;
    let feed: Option<&Feed> = feed.filter(|_| count > 0);

    // Only feeds that the record has dropped are forgotten. A later record may have one that this node does not know.
    let oldest = tracking.feeds.first().map(|feed| feed.id);
    let mut next_numbers = last.next_numbers.clone();
    next_numbers.retain(|(id, _)| Some(*id) >= oldest && Some(*id) != feed.map(|feed| feed.id));
    next_numbers.extend(feed.map(|feed| (feed.id, last.next_number(feed.id) + count)));
    let mut next = LaneState {
        sequence: last.sequence + 1,
        next_numbers,
        made_until: events.iter().map(LaneEvent::made_at).fold(last.made_until, HybridTime::max),
        expires: last.expires,
        cuts: last.cuts.iter().copied().filter(|cut| Some(cut.feed) >= oldest).collect(),
        feed: feed.map(|feed| feed.id),
        parked: parked.0.clone().into_iter().collect(),
        history: next_head(last, &events, tracking, turn),
        events: events.into_iter().zip(numbered).collect(),
    };
    if let Some(feed) = feed {
        set_expiry(&mut next, feed, last.next_number(feed.id), turn);
    }
    next
}

/// The head of the history in the state with these events. The events of a parked key come twice, which does a restore no harm.
fn next_head(
    last: &LaneState,
    events: &[LaneEvent],
    tracking: &Tracking,
    turn: &Turn<'_>,
) -> Option<HistoryHead> {
    let after_last = last.history.map(|head| match head.expires {
        Some(_) => {
            let until = last_replacement(last.events.iter().map(|(event, _)| event));
            let stored_until = head.stored_until.max(until.unwrap_or_default());
            HistoryHead { stored: head.stored + 1, stored_until, expires: None, ..head }
        }
        None => head,
    });
    // A later record may have a history that this node does not know. These events are older than that one.
    let is_latest = |it: &&History| after_last.is_none_or(|head| head.history <= it.id);
    let history = tracking.history.as_ref().filter(is_latest);
    let Some((history, until)) = history.zip(last_replacement(events.iter())) else {
        return after_last;
    };
    let kept_from = corrected_time(turn).max(HybridTime::at(until));
    let expires = Some(kept_from.plus_ms(history.period_ms + History::SPARE_MS));
    let base = history.breaks.base();
    let first =
        HistoryHead { history: history.id, stored: base, stored_until: WallTime(0), expires };
    Some(
        after_last
            .filter(|head| head.history == history.id && head.stored >= base)
            .map_or(first, |head| HistoryHead { expires, ..head }),
    )
}

/// The latest cut time among the events that have a value for the history.
fn last_replacement<'a>(events: impl Iterator<Item = &'a LaneEvent>) -> Option<WallTime> {
    events.filter_map(|event| Some(event.lifetime?.until)).max()
}

/// Gives the batch that begins with the number `first` its expiry. Readers find the oldest event by a binary search, so batches must
/// expire in their order, unless a cut says otherwise.
fn set_expiry(state: &mut LaneState, feed: &Feed, first: u64, turn: &Turn<'_>) {
    let now = corrected_time(turn);
    // The voters may have chosen a longer retention. If they have not, the first batch under the lease makes a cut.
    let is_cut_off = rules::lease_ended(turn).is_some() && !rules::is_catching_up(turn);
    let expires = now.plus_ms(if is_cut_off { Feed::RETENTION_MS_MAX } else { feed.retention_ms });
    // Of the cuts that have passed, only the latest one matters.
    if let Some(&passed) = state.cuts.iter().rfind(|cut| cut.feed == feed.id && cut.expires <= now)
    {
        state.cuts.retain(|cut| cut.feed != feed.id || cut.first >= passed.first);
    }
    if state.expires > expires.plus_ms(OVERTIME_MS_MAX) && state.cuts.len() < CUTS_MAX {
        state.cuts.push(Cut { feed: feed.id, first, expires });
        state.expires = expires;
    }
    state.expires = state.expires.max(expires);
}

#[cfg(test)]
mod tests {
    use quoit_ring::tracking::{FeedOptions, TrackingChange};

    use super::*;
    use crate::turn::bench::{Bench, OWN, record};

    #[test]
    fn a_batch_from_clocks_that_were_a_year_ahead_keeps_no_later_one() {
        let mut tracked = record(1, Vec::new());
        let enable = [TrackingChange::EnableFeed(FeedOptions::default())];
        tracked.change_tracking(tracked.tables[0].id, &enable, true, WallTime(0)).unwrap();
        let feed = tracked.tables[0].feed().unwrap();
        // The only voter always has the lease.
        let mut alone = record(1, Vec::new());
        alone.voters = vec![OWN];
        Bench::new(alone).call(|_, turn| {
            let expires = corrected_time(turn).plus_ms(feed.retention_ms);
            let mut state =
                LaneState { expires: expires.plus_ms(365 * 86_400_000), ..LaneState::default() };
            set_expiry(&mut state, feed, 7, turn);
            assert_eq!(state.expires, expires);
            assert_eq!(state.cuts, [Cut { feed: feed.id, first: 7, expires }]);
        });
    }
}
