//! ListStreams and DescribeStream.

use futures_util::future::try_join_all;
use quoit_client::feed::LaneBounds;
use quoit_client::tracking::{Lane, Phase};
use quoit_gateway::Need;
use serde_json::{Value, json};

use super::names::{SequenceNumber, StreamArn};
use super::{STREAM_ARN, Stream, is_kept};
use crate::context::Context;
use crate::error::Error;
use crate::model::Constraint::{AtLeast, AtMost, LengthAtLeast, LengthAtMost, OneOf, Required};
use crate::model::{self, present, structure};
use crate::operation::{Operation, Request};
use crate::reply::Reply;
use crate::table_name::{TableName, arn};
use crate::tables::{
    Catalog, View, describe_keys, remove_nulls, seconds, stream_arn, stream_label,
};

/// Maximum number of streams or shards in one answer.
const LISTED_MAX: u8 = 100;

structure! {
    pub(crate) struct ListStreams {
        "TableName" table: String,
        "Limit" limit: i32 = [AtLeast(1), AtMost(LISTED_MAX as i64)],
        "ExclusiveStartStreamArn" start: String = [LengthAtLeast(37), LengthAtMost(1024)],
    }
}

structure! {
    pub(crate) struct DescribeStream {
        "StreamArn" arn: String = STREAM_ARN,
        "Limit" limit: i32 = [AtLeast(1), AtMost(LISTED_MAX as i64)],
        "ExclusiveStartShardId" start: String = [LengthAtLeast(28), LengthAtMost(65)],
        "ShardFilter" filter: ShardFilter,
    }
}

structure! {
    pub(crate) struct ShardFilter {
        "Type" kind: String = [Required, OneOf(&["CHILD_SHARDS"])],
        "ShardId" shard: String = [Required, LengthAtLeast(28), LengthAtMost(65)],
    }
}

struct StreamList {
    table: Option<TableName>,
    start: Option<StreamArn>,
    limit: usize,
}

struct StreamDescription {
    arn: StreamArn,
    start: Option<String>,
    limit: usize,
    /// Whether the request asks for the children of a shard. There are none.
    wants_children: bool,
}

impl Request for ListStreams {
    fn validate(mut self) -> Result<impl Operation, Error> {
        let table = self.table.take().map(|name| TableName::of_items(Some(name))).transpose()?;
        model::check(&self)?;
        let start = self.start.as_deref().map(StreamArn::parse).transpose()?;
        Ok(StreamList { table, start, limit: limit_of(self.limit) })
    }
}

impl Operation for StreamList {
    async fn run(self, context: &Context<'_>) -> Result<Reply, Error> {
        let catalog = match &self.table {
            Some(name) => Catalog::for_reading(context, name).await?,
            None => Catalog::open(context, Need::Connect).await?,
        };
        self.table.as_ref().map(|name| catalog.table(context, name)).transpose()?;
        let start = self.start.as_ref().map(|start| (start.table.name(), start.label.as_str()));
        let mut streams = Vec::new();
        for (name, tracking) in catalog.readable_tables(context) {
            let feeds = tracking.into_iter().flat_map(|tracking| &tracking.feeds);
            let feeds = feeds.filter(|_| self.table.as_ref().is_none_or(|it| it.name() == name));
            streams.extend(
                feeds.filter(|it| is_kept(it, context)).map(|it| (name, stream_label(it), it)),
            );
        }
        streams.retain(|(name, label, _)| Some((*name, label.as_str())) > start);
        streams.sort_by(|a, b| (a.0, &a.1).cmp(&(b.0, &b.1)));
        let listed = streams.iter().take(self.limit).map(|(name, label, feed)| {
            let arn = stream_arn(&arn(context.region(), catalog.cluster(), name), feed);
            json!({ "StreamArn": arn, "TableName": name, "StreamLabel": label })
        });
        let mut output = json!({ "Streams": listed.collect::<Value>() });
        if streams.len() > self.limit {
            output["LastEvaluatedStreamArn"] =
                output["Streams"][self.limit - 1]["StreamArn"].clone();
        }
        Ok(Reply::of(&output))
    }
}

impl Request for DescribeStream {
    fn validate(self) -> Result<impl Operation, Error> {
        model::check(&self)?;
        Ok(StreamDescription {
            arn: StreamArn::parse(&present(self.arn))?,
            start: self.start,
            limit: limit_of(self.limit),
            wants_children: self.filter.is_some(),
        })
    }
}

impl Operation for StreamDescription {
    async fn run(self, context: &Context<'_>) -> Result<Reply, Error> {
        let stream = &Stream::find_fresh(context, &self.arn).await?;
        let is_wanted = |id: &String| !self.wants_children && Some(id) > self.start.as_ref();
        let wanted: Vec<_> = stream.shards().filter(|(_, id)| is_wanted(id)).collect();
        let listed = &wanted[..wanted.len().min(self.limit)];
        let bounds = try_join_all(listed.iter().map(|(lane, _)| stream.bounds(*lane))).await?;
        let has_ended = stream.feed.phase == Phase::Ended;
        let shards = listed.iter().zip(bounds).map(|((lane, id), bounds)| {
            json!({ "ShardId": id, "SequenceNumberRange": range(*lane, bounds, has_ended) })
        });
        let mut description = json!({
            "StreamArn": self.arn.to_string(),
            "StreamLabel": self.arn.label,
            "StreamStatus": status(stream.feed.phase),
            "StreamViewType": View::of(&stream.feed).name,
            "CreationRequestDateTime": seconds(stream.feed.began.0),
            "TableName": self.arn.table.name(),
            "KeySchema": describe_keys(&stream.table.schema().keys),
            "Shards": shards.collect::<Value>(),
            "LastEvaluatedShardId": listed.last().filter(|_| wanted.len() > self.limit).map(|(_, id)| id),
        });
        remove_nulls(&mut description);
        Ok(Reply::of(&json!({ "StreamDescription": description })))
    }
}

/// Readers take a shard with an end for closed. The range of a closed shard without records has the one number at which a
/// reader finds that end.
fn range(lane: Lane, bounds: LaneBounds, has_ended: bool) -> Value {
    let text = |number| SequenceNumber { lane, number }.to_string();
    let last = has_ended.then(|| bounds.next.saturating_sub(1).max(bounds.oldest));
    let first = SequenceNumber { lane, number: bounds.oldest };
    json!({ "StartingSequenceNumber": first.as_start(), "EndingSequenceNumber": last.map(text) })
}

fn status(phase: Phase) -> &'static str {
    match phase {
        Phase::Active => "ENABLED",
        Phase::Draining => "DISABLING",
        Phase::Ended => "DISABLED",
        _ => "ENABLING",
    }
}

fn limit_of(given: Option<i32>) -> usize {
    given.map_or(LISTED_MAX.into(), i32::unsigned_abs) as usize
}
