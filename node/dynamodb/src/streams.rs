//! DynamoDB Streams. A stream is a feed of a table with a schema, and its shards are the lanes of the feed, which never split.
//!
//! Whoever may read a table may read its streams. Nothing is kept for a reader: its iterator has its position.

use quoit_client::Table;
use quoit_client::feed::{LaneBounds, WatchError};
use quoit_client::tracking::{Feed, Lane, LaneCount, Phase};
use quoit_items::limits::excerpt;

use crate::context::{Context, ItemTable};
use crate::error::{Error, Kind};
use crate::model::Constraint::{self, LengthAtLeast, LengthAtMost, Required};
use crate::tables::{Catalog, stream_label};

mod describe;
mod names;
mod position;
mod records;

pub(crate) use describe::{DescribeStream, ListStreams};
pub(crate) use names::ShardIterator;
use names::{StreamArn, shard_id};
pub(crate) use position::GetShardIterator;
pub(crate) use records::GetRecords;

/// How long an iterator is valid, as in AWS: 15 minutes.
const ITERATOR_LIFE_MS: u64 = 15 * 60_000;
const STREAM_ARN: [Constraint; 3] = [Required, LengthAtLeast(37), LengthAtMost(1024)];

/// A stream that the client may read.
struct Stream {
    table: ItemTable,
    feed: Feed,
    lanes: LaneCount,
}

impl Stream {
    /// Finds a stream in the record that this node has, or else in a fresh one.
    async fn find(context: &Context<'_>, arn: &StreamArn) -> Result<Self, Error> {
        match Self::find_known(context, arn).await {
            Err(error) if error.kind == Kind::ResourceNotFound => {
                Self::find_fresh(context, arn).await
            }
            found => found,
        }
    }

    async fn find_fresh(context: &Context<'_>, arn: &StreamArn) -> Result<Self, Error> {
        Catalog::for_reading(context, &arn.table).await?;
        Self::find_known(context, arn).await
    }

    async fn find_known(context: &Context<'_>, arn: &StreamArn) -> Result<Self, Error> {
        let not_found = || {
            let shown = arn.to_string();
            let message =
                format!("Requested resource not found: Stream: {} not found", excerpt(&shown));
            Error::new(Kind::ResourceNotFound, message)
        };
        let table = context.readable(&arn.table).await;
        let table = table.map_err(|error| {
            if error.kind == Kind::ResourceNotFound { not_found() } else { error }
        })?;
        let tracking = table.0.definition().tracking.clone().ok_or_else(not_found)?;
        let mut feeds = tracking.feeds.iter().filter(|feed| is_kept(feed, context));
        let feed = feeds.rfind(|feed| stream_label(feed) == arn.label).ok_or_else(not_found)?;
        Ok(Self { table, feed: feed.clone(), lanes: tracking.lanes })
    }

    /// The lanes with the ids of their shards. A feed that is being prepared cannot be read yet, so it has no shards.
    fn shards(&self) -> impl Iterator<Item = (Lane, String)> {
        let lanes = self.lanes.all().filter(|_| self.feed.phase != Phase::Preparing);
        lanes.map(|lane| (lane, shard_id(&self.feed, lane)))
    }

    async fn bounds(&self, lane: Lane) -> Result<LaneBounds, WatchError> {
        self.handle().lane_bounds(self.feed.id, lane).await
    }

    fn handle(&self) -> &Table {
        &self.table.0
    }
}

/// A disabled stream exists until its last records have expired.
fn is_kept(feed: &Feed, context: &Context<'_>) -> bool {
    feed.ended.is_none_or(|ended| context.now().0 < ended.0.saturating_add(feed.retention_ms))
}
