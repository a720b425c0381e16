//! The opening of a watch: finds its feed and its lanes, and reads the first page of each.

use std::sync::Arc;

use futures_util::future::try_join_all;
use quoit_protocol::feed::{Cursor, KeyFilter, LanePage, LanePosition, ReadLane};
use quoit_ring::ClusterRecord;
use quoit_ring::tracking::{FeedId, Lane, Phase};
use quoit_session::feed::Follower;

use super::{Scope, Start, Watch, WatchError};
use crate::{Client, ReadError, Table};

/// How often a watch is opened at most, if the client's cluster record turns out to be outdated.
const OPENINGS_MAX: u32 = 3;

/// The feed of a watch, and where each of its lanes begins.
#[derive(PartialEq, Eq)]
struct Plan {
    feed: FeedId,
    lanes: Vec<(Lane, LanePosition)>,
}

impl Table {
    /// Opens a watch of the table's feed. When this returns, the watch has its position in every lane, and a cursor that cannot be
    /// continued has been refused. See the [module](crate::feed) for an example.
    ///
    /// # Errors
    /// See [`WatchError`].
    pub async fn watch(&self, scope: Scope, start: Start) -> Result<Watch, WatchError> {
        let filter = scope.into_filter();
        loop {
            let table = self.present();
            match table.open_watch(filter.clone(), &start).await {
                Err(_) if self.is_replaced(table.definition.id) => {}
                outcome => return outcome,
            }
        }
    }

    /// A watch stays with its table, because the feed of a successor does not tell what the replacement has changed.
    async fn open_watch(
        &self,
        filter: Option<KeyFilter>,
        start: &Start,
    ) -> Result<Watch, WatchError> {
        let mut openings = 0;
        loop {
            openings += 1;
            // The client hears of a feed that is turned on or off only if it asks.
            let mut record = self.driver.record();
            if self.plan(&record, filter.as_ref(), start).is_err() {
                record = Client::of_table(self).refresh_record().await?;
            }
            // Another client may have been told that the feed is active, before the node that was asked has heard of it.
            if let Err(WatchError::NotActive { .. } | WatchError::NoFeed { .. }) =
                self.plan(&record, filter.as_ref(), start)
            {
                record = Client::of_table(self).newest_record().await?;
            }
            let plan = self.plan(&record, filter.as_ref(), start)?;
            let pages = self.first_pages(&plan, filter.as_ref()).await;
            let is_in_doubt = match &pages {
                Ok(pages) => pages.iter().any(|page| page.epoch > record.epoch),
                Err(error) => *error == WatchError::CursorExpired,
            };
            if is_in_doubt && openings < OPENINGS_MAX && !matches!(start, Start::Cursor(_)) {
                let newest = Client::of_table(self).refresh_record().await?;
                if self.plan(&newest, filter.as_ref(), start)? != plan {
                    continue;
                }
            }
            let (pages, table) = (pages?, self.definition.id);
            let numbers = pages.iter().map(|page| page.first).collect();
            let cursor = Cursor::new((&record, table), plan.feed, plan.lanes[0].0, numbers);
            let cursor = cursor.expect("the session has checked the numbers");
            let mut follower = Follower::new(table, filter, cursor);
            for ((lane, _), page) in plan.lanes.into_iter().zip(pages) {
                follower.on_page(lane, Arc::new(page))?;
            }
            return Ok(Watch::new(self.clone(), follower));
        }
    }

    fn plan(
        &self,
        record: &ClusterRecord,
        filter: Option<&KeyFilter>,
        start: &Start,
    ) -> Result<Plan, WatchError> {
        let (id, name) = (self.definition.id, || self.name().to_owned());
        let table =
            record.table_by_id(id).ok_or_else(|| ReadError::UnknownTable { table: name() })?;
        if matches!(start, Start::Cursor(cursor) if !cursor.is_of(record, id)) {
            return Err(WatchError::OtherTable);
        }
        let no_feed = || WatchError::NoFeed { table: name() };
        let tracking = table.tracking.as_ref().ok_or_else(no_feed)?;
        let feed = match (start, tracking.feeds.last().map(|feed| (feed.id, feed.phase))) {
            // The nodes know whether they still have this feed.
            (Start::Cursor(cursor), _) => cursor.feed(),
            (_, Some((_, phase))) if phase < Phase::Active => {
                return Err(WatchError::NotActive { phase });
            }
            (Start::Now, Some((feed, Phase::Active))) | (Start::Oldest, Some((feed, _))) => feed,
            _ => return Err(no_feed()),
        };
        let only = filter.map(|filter| tracking.lanes.lane_of(record.token(&filter.partition)));
        let position = |lane| match start {
            Start::Now => Some(LanePosition::End),
            Start::Oldest => Some(LanePosition::Oldest),
            Start::Cursor(cursor) => cursor.next_number(lane).map(LanePosition::Number),
        };
        let lanes = tracking.lanes.all().filter(|lane| only.is_none_or(|only| only == *lane));
        let lanes: Option<_> = lanes.map(|lane| Some((lane, position(lane)?))).collect();
        Ok(Plan { feed, lanes: lanes.ok_or(WatchError::OtherScope)? })
    }

    async fn first_pages(
        &self,
        plan: &Plan,
        filter: Option<&KeyFilter>,
    ) -> Result<Vec<LanePage>, WatchError> {
        let read = |(lane, from): &(Lane, LanePosition)| {
            let request = ReadLane {
                filter: filter.cloned(),
                // One event shows that the cursor is good. Many watches may be opened at once, and some are never read.
                limit: 1,
                ..ReadLane::new(self.definition.id, plan.feed, *lane, *from)
            };
            self.lane_page_patiently(request, self.profile.timeout_or_default())
        };
        try_join_all(plan.lanes.iter().map(read)).await
    }
}
