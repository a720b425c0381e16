//! Reads of single lanes.

use std::time::Duration;

use quoit_protocol::ClientResponse;
use quoit_protocol::feed::{LaneOutcome, LanePage, LanePosition, ReadLane};
use quoit_ring::tracking::{FeedId, Lane, Phase};
use quoit_session::feed::LaneRefusal;
use quoit_session::{Answer, Request};

use super::{Event, WatchError};
use crate::runtime::Backoff;
use crate::{Client, Profile, ReadError, Table};

/// The pauses before a failed read is repeated.
const PAUSES: Backoff = Backoff::new(20, 1_000);

/// The numbers of the events that a lane has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct LaneBounds {
    /// The number of the oldest event that is kept for another minute; `next` if there is none.
    pub oldest: u64,
    /// The number that the next event gets.
    pub next: u64,
}

/// Successive events of a lane.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct LaneEvents {
    /// The events.
    pub events: Vec<Event>,
    /// The number from which to read on.
    pub next: u64,
    /// Whether the feed has ended, and the lane has no further event.
    pub has_ended: bool,
}

impl Table {
    /// The numbers of the events in one lane of a feed, which may have ended.
    ///
    /// # Errors
    /// [`WatchError::CursorExpired`] if the table has the feed no more, or [`WatchError::Read`].
    pub async fn lane_bounds(&self, feed: FeedId, lane: Lane) -> Result<LaneBounds, WatchError> {
        let request = ReadLane::new(self.present_id(), feed, lane, LanePosition::Oldest);
        let page = self.lane_page(ReadLane { limit: 0, ..request }).await?;
        Ok(LaneBounds { oldest: page.first, next: page.end })
    }

    /// Reads one lane of a feed, which may have ended, from the event with the number `from` on. Returns at most `limit` events,
    /// and at most 1,000 or about 1 MiB. If the lane has no such event yet, waits for up to `wait`, at most 20 s.
    ///
    /// # Errors
    /// [`WatchError::CursorExpired`], [`WatchError::BeyondEnd`] or [`WatchError::Read`].
    pub async fn read_lane(
        &self,
        feed: FeedId,
        lane: Lane,
        from: u64,
        limit: u32,
        wait: Duration,
    ) -> Result<LaneEvents, WatchError> {
        let wait_ms =
            u32::try_from(wait.as_millis()).unwrap_or(u32::MAX).min(ReadLane::WAIT_MS_MAX);
        let request = ReadLane::new(self.present_id(), feed, lane, LanePosition::Number(from));
        let page = self.checked_lane_page(ReadLane { limit, wait_ms, ..request }).await?;
        let events = page.events.into_iter().map(|(number, it)| Event::new(lane, number, it));
        let has_ended = page.outcome == LaneOutcome::Ended;
        Ok(LaneEvents { events: events.collect(), next: page.next, has_ended })
    }

    /// Like [`Table::checked_lane_page`], but repeats the request until its failures have lasted for `patience`.
    pub(super) async fn lane_page_patiently(
        &self,
        request: ReadLane,
        patience: Duration,
    ) -> Result<LanePage, WatchError> {
        let runtime = &self.driver.runtime;
        let mut failing_since = None;
        let mut pauses = PAUSES;
        loop {
            match self.checked_lane_page(request.clone()).await {
                Err(error)
                    if error.is_transient()
                        && runtime.since(*failing_since.get_or_insert(runtime.now()))
                            < patience =>
                {
                    tracing::debug!(%error, table = self.name(), "a watch asks again");
                    runtime.sleep(pauses.pause()).await;
                }
                result => return result,
            }
        }
    }

    /// Reads a page. If a loss of data has ended the feed, the last page must not tell a reader that it has all events.
    async fn checked_lane_page(&self, request: ReadLane) -> Result<LanePage, WatchError> {
        let (table, feed) = (request.head.table, request.feed);
        let page = self.lane_page(request).await?;
        if page.outcome != LaneOutcome::Ended {
            return Ok(page);
        }
        let mut record = self.driver.record();
        if record.epoch < page.epoch {
            record = Client::of_table(self).refresh_record().await?;
        }
        let tracking = record.table_by_id(table).and_then(|it| it.tracking.as_ref());
        let feed = tracking.and_then(|tracking| tracking.feed_by_id(feed));
        match feed.map(|feed| (feed.phase, feed.is_interrupted)) {
            Some((_, true)) if page.events.is_empty() => Err(WatchError::CursorExpired),
            None | Some((Phase::Ended, false)) => Ok(page),
            // The next read decides: events are left, or the record is that of a node which is behind.
            Some(_) => Ok(LanePage { outcome: LaneOutcome::Open, ..page }),
        }
    }

    async fn lane_page(&self, request: ReadLane) -> Result<LanePage, WatchError> {
        let wait = Duration::from_millis(request.wait_ms.into());
        let timeout = Some(self.profile.timeout_or_default().saturating_add(wait));
        let profile = Profile { timeout, ..self.profile.clone() };
        let submission = self.driver.submit(Request::new(Box::new(request)), None, &profile);
        let mut submission =
            submission.map_err(|error| ReadError::from_session(error, self.name()))?;
        match submission.wait(self.name()).await?.answer {
            Answer::Other(ClientResponse::Lane(page)) => {
                LaneRefusal::check(&page)?;
                Ok(page)
            }
            other => unreachable!("the read of a lane is answered with its page, not {other:?}"),
        }
    }
}
