//! GetRecords: the events of a lane, as records in the view of their stream.

use std::time::Duration;

use quoit_client::Value;
use quoit_client::feed::{Event, EventKind};
use quoit_gateway::Share;
use quoit_items::{Item, KeySchema};
use serde::Serialize;
use serde_json::json;
use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_128;

use super::names::{SequenceNumber, ShardIterator, StreamArn};
use super::{ITERATOR_LIFE_MS, Stream};
use crate::context::Context;
use crate::error::{Error, Kind, refuse_if};
use crate::model::Constraint::{AtLeast, AtMost, LengthAtLeast, LengthAtMost, Required};
use crate::model::{self, present, structure};
use crate::operation::{Operation, Request};
use crate::reply::{JsonArray, Reply};
use crate::tables::View;

/// Maximum number of records in one answer.
const RECORDS_MAX: u32 = 1_000;
/// Size of the JSON with which an answer is full.
const ANSWER_BYTES_FULL: usize = 1 << 20;
/// How long one request goes on reading a shard that has more events.
const READING_MAX: Duration = Duration::from_secs(2);
/// How long a reader waits in all if it asks each shard of an idle stream in turn. An event is published moments after its write
/// is confirmed, and many programs take the first empty answer for the end of their writes.
const ROUND_WAIT: Duration = Duration::from_secs(1);
/// The shortest wait for a record of one shard.
const WAIT_MIN: Duration = Duration::from_millis(50);

structure! {
    pub(crate) struct GetRecords {
        "ShardIterator" iterator: String = [Required, LengthAtLeast(1), LengthAtMost(2048)],
        "Limit" limit: i32 = [AtLeast(1), AtMost(RECORDS_MAX as i64)],
    }
}

struct ShardRead {
    iterator: ShardIterator,
    limit: u32,
}

/// What the records of one answer have in common.
struct Format<'a> {
    stream: &'a StreamArn,
    view: View,
    keys: KeySchema,
    region: &'a str,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Record<'a> {
    #[serde(rename = "eventID")]
    event_id: String,
    event_name: &'static str,
    event_version: &'static str,
    event_source: &'static str,
    aws_region: &'a str,
    dynamodb: Modification,
    #[serde(skip_serializing_if = "Option::is_none")]
    user_identity: Option<serde_json::Value>,
}

/// AWS's `StreamRecord`.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Modification {
    approximate_creation_date_time: u64,
    keys: Item,
    #[serde(skip_serializing_if = "Option::is_none")]
    new_image: Option<Item>,
    #[serde(skip_serializing_if = "Option::is_none")]
    old_image: Option<Item>,
    sequence_number: String,
    size_bytes: usize,
    stream_view_type: &'static str,
}

impl Request for GetRecords {
    fn validate(self) -> Result<impl Operation, Error> {
        model::check(&self)?;
        let iterator = ShardIterator::parse(&present(self.iterator))?;
        Ok(ShardRead { iterator, limit: self.limit.map_or(RECORDS_MAX, i32::unsigned_abs) })
    }
}

impl Operation for ShardRead {
    async fn run(mut self, context: &Context<'_>) -> Result<Reply, Error> {
        let arn = self.iterator.stream.clone();
        let stream = Stream::find(context, &arn).await?;
        refuse_if! {
            !stream.lanes.contains(self.iterator.next.lane) || self.iterator.next.number == 0 =>
                "Invalid ShardIterator: get a new one with GetShardIterator",
        }
        if context.now().0 > self.iterator.deadline_ms {
            let message =
                "Iterator expired. It is valid for 15 minutes: get a new one with GetShardIterator";
            return Err(Error::new(Kind::ExpiredIterator, message));
        }
        let (view, keys) = (View::of(&stream.feed), stream.table.rules().keys);
        let format = Format { stream: &arn, view, keys, region: context.region() };
        let (records, has_ended) =
            self.read(&stream, &format, context.requester.page_room().await?).await?;
        context.requester.confirm()?;
        let mut rest = json!({});
        if !has_ended {
            self.iterator.deadline_ms = context.now().0 + ITERATOR_LIFE_MS;
            rest["NextShardIterator"] = self.iterator.to_string().into();
        }
        Ok(Reply::of_array("Records", records, &rest))
    }
}

impl ShardRead {
    /// Returns the next records and whether the shard has ended, and advances the iterator. Reads on until the answer is full or
    /// the lane has no more: one read may end with a batch or have only skipped events, and readers take a short answer for the end.
    async fn read(
        &mut self,
        stream: &Stream,
        format: &Format<'_>,
        page: Share,
    ) -> Result<(JsonArray, bool), Error> {
        let (began, mut records, mut room) = (Instant::now(), JsonArray::default(), self.limit);
        let patience = (ROUND_WAIT / u32::from(stream.lanes.get())).max(WAIT_MIN);
        let mut page = Some(page);
        let ShardIterator { next, since_ms, .. } = &mut self.iterator;
        loop {
            let has_records = room < self.limit;
            let wait = if has_records || page.is_some() {
                Duration::ZERO
            } else {
                patience.saturating_sub(began.elapsed())
            };
            // A search for a time skips many events, so the client's limit would make it slow.
            let limit = if *since_ms > 0 { RECORDS_MAX } else { room };
            let read = match stream
                .handle()
                .read_lane(stream.feed.id, next.lane, next.number, limit, wait)
                .await
            {
                Ok(read) => read,
                // If the failure lasts, the next request gets it.
                Err(_) if has_records => return Ok((records, false)),
                Err(error) => return Err(error.into()),
            };
            for event in read.events.iter().filter(|event| !changes_nothing(event)) {
                if room == 0 || records.len_bytes() >= ANSWER_BYTES_FULL {
                    next.number = event.number;
                    return Ok((records, false));
                }
                if event.time.0 >= *since_ms {
                    (*since_ms, room) = (0, room - 1);
                    records.push(&format.record(event)?);
                }
            }
            next.number = read.next;
            // A request that waits for events needs no room for a whole page.
            if read.events.is_empty() && !read.has_ended && !has_records && page.take().is_some() {
                continue;
            }
            if room == 0
                || read.has_ended
                || read.events.is_empty()
                || began.elapsed() >= READING_MAX
            {
                return Ok((records, read.has_ended));
            }
        }
    }
}

/// DynamoDB has no record for a write that leaves its item as it is. Equal items have equal bytes.
fn changes_nothing(event: &Event) -> bool {
    event.old.as_ref().zip(event.new.first()).is_some_and(|(old, new)| old.bytes == new.bytes)
}

impl Format<'_> {
    fn record(&self, event: &Event) -> Result<Record<'_>, Error> {
        let image = |value: Option<&Value>, is_shown: bool| {
            value.filter(|_| is_shown).map(|value| Item::decode(&value.bytes)).transpose()
        };
        let keys = self
            .keys
            .decode_key(&event.key.partition, &event.key.sort)
            .ok_or_else(Error::foreign_key)?;
        let old_image = image(event.old.as_ref(), self.view.has_old)?;
        let new_image = image(event.new.first(), self.view.has_new)?;
        let sequence_number = SequenceNumber { lane: event.lane, number: event.number }.to_string();
        let id = format!("{}/{}/{sequence_number}", self.stream.table, self.stream.label);
        let expiry = || json!({ "Type": "Service", "PrincipalId": "dynamodb.amazonaws.com" });
        Ok(Record {
            event_id: format!("{:032x}", xxh3_128(id.as_bytes())),
            event_name: match event.kind {
                EventKind::Put if event.old.is_none() => "INSERT",
                EventKind::Put => "MODIFY",
                EventKind::Delete | EventKind::Expire => "REMOVE",
            },
            event_version: "1.1",
            event_source: "aws:dynamodb",
            aws_region: self.region,
            user_identity: (event.kind == EventKind::Expire).then(expiry),
            dynamodb: Modification {
                approximate_creation_date_time: event.time.0 / 1_000,
                size_bytes: old_image
                    .iter()
                    .chain(&new_image)
                    .chain([&keys])
                    .map(Item::size_bytes)
                    .sum(),
                keys,
                new_image,
                old_image,
                sequence_number,
                stream_view_type: self.view.name,
            },
        })
    }
}
