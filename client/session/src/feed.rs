//! The decisions of a watch: which lanes it reads next, and where its cursor is.
//!
//! A [`Follower`] has at most one request or one page for each lane. So its memory is bounded, and a caller that takes no events
//! pauses it.
//!
//! Invariant: the cursor is after each event that was taken, and before each event in scope that was not.

use std::collections::VecDeque;
use std::sync::Arc;

use quoit_protocol::feed::{
    Cursor, FeedEvent, KeyFilter, LaneOutcome, LanePage, LanePosition, ReadLane,
};
use quoit_ring::TableId;
use quoit_ring::tracking::Lane;

/// How long a follower's requests wait for an event, in milliseconds.
const WAIT_MS: u32 = 5_000;
/// Default for the size of a follower's pages together.
const READ_AHEAD_BYTES: usize = 16 << 20;

/// Follows the lanes of a cursor, without I/O.
///
/// Send each [`Follower::next_request`], pass its answer to [`Follower::on_page`] or call [`Follower::on_failure`], and take the
/// events with [`Follower::take_event`].
#[derive(Debug)]
pub struct Follower {
    table: TableId,
    filter: Option<KeyFilter>,
    cursor: Cursor,
    /// The lanes that have neither a request nor a page, and have not ended.
    unasked: Vec<Lane>,
    /// The pages in the order of their arrival, each with the index of its next event in scope.
    pages: VecDeque<(Lane, Arc<LanePage>, usize)>,
    ended_count: usize,
    lane_count: usize,
    read_ahead_bytes: usize,
}

/// Why a lane cannot be read from the cursor on. To ask again does not help.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LaneRefusal {
    /// See [`LaneOutcome::Expired`].
    Expired,
    /// See [`LaneOutcome::BeyondEnd`].
    BeyondEnd,
}

impl LaneRefusal {
    /// Fails if a page is a refusal.
    pub fn check(page: &LanePage) -> Result<(), Self> {
        match page.outcome {
            LaneOutcome::Open | LaneOutcome::Ended => Ok(()),
            LaneOutcome::Expired => Err(Self::Expired),
            LaneOutcome::BeyondEnd => Err(Self::BeyondEnd),
        }
    }
}

impl Follower {
    /// A follower of the keys that pass the filter, from the cursor on.
    pub fn new(table: TableId, filter: Option<KeyFilter>, cursor: Cursor) -> Self {
        let unasked: Vec<Lane> = cursor.lanes().map(|(lane, _)| lane).collect();
        let (lane_count, pages) = (unasked.len(), VecDeque::new());
        let read_ahead_bytes = READ_AHEAD_BYTES;
        Self { table, filter, cursor, unasked, pages, ended_count: 0, lane_count, read_ahead_bytes }
    }

    /// Sets the maximum size of all pages together. An event that is larger than its lane's share is read all the same.
    pub fn set_read_ahead(&mut self, bytes: usize) {
        self.read_ahead_bytes = bytes;
    }

    /// The position after the last event that was taken. It also passes events that are out of scope.
    pub fn cursor(&self) -> &Cursor {
        &self.cursor
    }

    /// Whether the feed has ended, and all its events were taken.
    pub fn has_ended(&self) -> bool {
        self.ended_count == self.lane_count
    }

    /// The next request to send. The deadline of its operation must leave room for its `wait_ms`.
    pub fn next_request(&mut self) -> Option<(Lane, ReadLane)> {
        let lane = self.unasked.pop()?;
        let next = self.cursor.next_number(lane).expect("these are the cursor's lanes");
        let request = ReadLane {
            filter: self.filter.clone(),
            bytes_max: u32::try_from(self.read_ahead_bytes / self.lane_count).unwrap_or(u32::MAX),
            wait_ms: WAIT_MS,
            ..ReadLane::new(self.table, self.cursor.feed(), lane, LanePosition::Number(next))
        };
        Some((lane, request))
    }

    /// Takes the page that begins at the cursor in this lane. It may have been read without the filter.
    ///
    /// # Errors
    /// If the page is a refusal. Then the lane is asked again, as after a failure.
    pub fn on_page(&mut self, lane: Lane, page: Arc<LanePage>) -> Result<(), LaneRefusal> {
        // The first pages of a watch are read before it has a follower.
        self.unasked.retain(|unasked| *unasked != lane);
        LaneRefusal::check(&page).inspect_err(|_| self.on_failure(lane))?;
        assert_eq!(Some(page.first), self.cursor.next_number(lane), "a page begins at the cursor");
        if let Some(index) = self.skip(lane, &page, 0) {
            self.pages.push_back((lane, page, index));
        }
        Ok(())
    }

    /// The request for a lane has failed. The caller decides when to ask for the next request.
    pub fn on_failure(&mut self, lane: Lane) {
        self.unasked.push(lane);
    }

    /// Forgets all pages and requests, and begins again at the cursor.
    pub fn reset(&mut self) {
        self.unasked = self.cursor.lanes().map(|(lane, _)| lane).collect();
        (self.pages, self.ended_count) = Default::default();
    }

    /// The next event with its lane and its number, if one has arrived.
    pub fn take_event(&mut self) -> Option<(Lane, u64, FeedEvent)> {
        let (lane, page, index) = self.pages.pop_front()?;
        let (number, event) = page.events[index].clone();
        if let Some(index) = self.skip(lane, &page, index + 1) {
            self.pages.push_front((lane, page, index));
        }
        Some((lane, number, event))
    }

    /// Moves the cursor to the next event in scope from `index` on, and returns the index of that event. Without such an event,
    /// the page is used up.
    fn skip(&mut self, lane: Lane, page: &LanePage, index: usize) -> Option<usize> {
        let is_in_scope = |index: &usize| {
            self.filter.as_ref().is_none_or(|filter| filter.admits(&page.events[*index].1.key))
        };
        let found = (index..page.events.len()).find(is_in_scope);
        self.cursor.advance(lane, found.map_or(page.next, |index| page.events[index].0));
        match (found, page.outcome) {
            (Some(_), _) => {}
            (None, LaneOutcome::Ended) => self.ended_count += 1,
            (None, _) => self.unasked.push(lane),
        }
        found
    }
}
