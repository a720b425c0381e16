//! Invariant 33: a number of a lane names one event for ever, and the numbers of a lane have no gaps.
//!
//! An event gets here from each decided state of its lane, from each batch that a replica is asked to store, and from each
//! reader. In the end, a new reader must get exactly these events.
//!
//! Limit: in a `latest` or `siblings` table, a batch that was on its way when its feed ended can add events after a reader was told
//! of the end. No promise may depend on them, so the other checkers do not get them.

use std::collections::BTreeMap;

use quoit_protocol::feed::FeedEvent;
use quoit_ring::TableId;
use quoit_ring::tracking::{FeedId, Lane};

use super::Verdict;
use super::events::shown;

/// A lane of one feed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct FeedLane {
    pub(crate) table: TableId,
    pub(crate) feed: FeedId,
    pub(crate) lane: Lane,
}

#[derive(Default)]
pub(crate) struct Numbers {
    pub(crate) verdict: Verdict,
    lanes: BTreeMap<FeedLane, BTreeMap<u64, FeedEvent>>,
    /// The first number of each lane's latest batch. All earlier batches were stored before it was made.
    latest_batches: BTreeMap<FeedLane, u64>,
    /// The least number at which a reader was told that a lane has ended, and whether no event may follow.
    ends: BTreeMap<FeedLane, (u64, bool)>,
}

impl Numbers {
    /// Checks events that `source` has under these numbers.
    pub(crate) fn on_events<'a>(
        &mut self,
        lane: FeedLane,
        events: impl Iterator<Item = (u64, &'a FeedEvent)>,
        source: &str,
    ) {
        let known = self.lanes.entry(lane).or_default();
        for (number, event) in events {
            let first = known.entry(number).or_insert_with(|| event.clone());
            self.verdict.expect(first == event, || {
                format!(
                    "{number} of {lane:?} was {}, but {source} has {}",
                    shown(first),
                    shown(event)
                )
            });
        }
        self.check_end(lane);
    }

    /// Checks that a lane has no event from the number on at which a reader is told that the feed has ended, if that `is_exact`.
    pub(crate) fn on_ended(&mut self, lane: FeedLane, next: u64, is_exact: bool) {
        let (told, _) = self.ends.entry(lane).or_insert((next, is_exact));
        *told = next.min(*told);
        self.check_end(lane);
    }

    fn check_end(&mut self, lane: FeedLane) {
        let (told, end) = (self.ends.get(&lane).copied(), self.end(lane));
        self.verdict.expect(
            told.is_none_or(|(told, is_exact)| told == end || (told < end && !is_exact)),
            || {
                format!(
                    "a reader was told that {lane:?} ends at {told:?}, but its next number is {end}"
                )
            },
        );
    }

    /// Checks that a reader who has gone from `from` to `next` has got all events between them that it wants, and no others.
    pub(crate) fn on_read(
        &mut self,
        lane: FeedLane,
        (from, next): (u64, u64),
        numbers: &[u64],
        is_wanted: impl Fn(&FeedEvent) -> bool,
    ) {
        let known = self.lanes.entry(lane).or_default();
        let is_due = |number: &u64| known.get(number).is_none_or(&is_wanted);
        self.verdict.expect(
            from <= next && (from..next).filter(is_due).eq(numbers.iter().copied()),
            || format!("a reader of {lane:?} goes from {from} to {next}, and gets {numbers:?}"),
        );
    }

    /// Notes that a lane has a batch which begins with this number.
    pub(crate) fn on_batch(&mut self, lane: FeedLane, first: u64) {
        let latest = self.latest_batches.entry(lane).or_default();
        *latest = first.max(*latest);
    }

    /// The number after the events of a lane that are certainly in stored batches.
    pub(crate) fn stored_end(&self, lane: FeedLane) -> u64 {
        self.latest_batches.get(&lane).copied().unwrap_or(1)
    }

    /// The number after the greatest one that a lane has given to an event.
    pub(crate) fn end(&self, lane: FeedLane) -> u64 {
        self.lanes.get(&lane).and_then(BTreeMap::last_key_value).map_or(1, |(last, _)| last + 1)
    }

    /// The events of a lane, in the order of their numbers, up to the end of which a reader was told.
    pub(crate) fn events(&self, lane: FeedLane) -> impl Iterator<Item = &FeedEvent> {
        let end = self.ends.get(&lane).map_or(u64::MAX, |(told, _)| *told);
        self.lanes.get(&lane).into_iter().flat_map(move |known| known.range(..end)).map(|it| it.1)
    }
}

#[cfg(test)]
mod tests {
    use super::super::events::tests::event;
    use super::*;

    const LANE: FeedLane = FeedLane { table: TableId(1), feed: FeedId(1), lane: Lane(0) };

    fn with_three_events() -> Numbers {
        let (mut numbers, events) = (Numbers::default(), [1, 2, 3].map(|id| event(None, &[id])));
        numbers.on_events(LANE, (1..).zip(&events), "a state");
        numbers
    }

    #[test]
    fn a_number_with_two_events_is_found() {
        let mut numbers = with_three_events();
        numbers.on_events(LANE, [(2, &event(None, &[2]))].into_iter(), "a batch");
        assert_eq!((numbers.end(LANE), &numbers.verdict.violation), (4, &None));
        numbers.on_events(LANE, [(3, &event(None, &[2]))].into_iter(), "a batch");
        assert!(numbers.verdict.violation.is_some());
    }

    #[test]
    fn an_event_after_the_end_of_its_feed_is_found() {
        let mut numbers = with_three_events();
        numbers.on_ended(LANE, 4, true);
        assert_eq!(numbers.verdict.violation, None);
        numbers.on_events(LANE, [(4, &event(None, &[4]))].into_iter(), "a state");
        assert!(numbers.verdict.violation.is_some());
    }

    #[test]
    fn a_reader_may_skip_only_what_it_does_not_want() {
        let is_wrong = |got: &[u64], unwanted: u64| {
            let mut numbers = with_three_events();
            numbers.on_read(LANE, (1, 4), got, |event| event.new[0].checksum != unwanted);
            numbers.verdict.violation.is_some()
        };
        assert!(!is_wrong(&[1, 2, 3], 0) && !is_wrong(&[1, 3], 2));
        assert!(is_wrong(&[1, 3], 0) && is_wrong(&[1, 2, 3], 2) && is_wrong(&[1, 2, 2, 3], 0));
    }
}
