//! Chooses the positions from which the stream is followed.
//!
//! The position after any record that was read before the copy is correct. A late one is better: each old record costs a
//! read of the source, and may expire before it is read. `LATEST` cannot be stored, because it names no record and its iterator
//! expires.

use futures_util::{StreamExt, TryStreamExt, stream};

use crate::answers::Records;
use crate::error::MirrorError;
use crate::shards::{Position, Shards};
use crate::stream::{Place, SHARDS_IN_FLIGHT_MAX, Stream};

/// Number of pages of old records that are skipped between two looks for a new record.
const PAGES_PER_ROUND: usize = 16;
/// Maximum number of these rounds.
const ROUNDS_MAX: usize = 100_000;

pub(crate) async fn mark(stream: &Stream<'_>) -> Result<Shards, MirrorError> {
    let mut shards = Shards::before_copy(&stream.shards().await?);
    let marks = shards.readable().into_iter().map(|id| {
        let start = shards.position(&id);
        async move { mark_shard(stream, &id, start).await.map(|position| (id, position)) }
    });
    let marks: Vec<_> =
        stream::iter(marks).buffer_unordered(SHARDS_IN_FLIGHT_MAX).try_collect().await?;
    for (id, position) in marks {
        shards.advance(&id, position);
    }
    Ok(shards)
}

async fn mark_shard(
    stream: &Stream<'_>,
    id: &str,
    start: Position,
) -> Result<Position, MirrorError> {
    if let Some(number) = late_record(stream, id).await? {
        return Ok(Position::After(number));
    }
    let Position::At(number) = &start else { return Ok(start) };
    // The shard shows no record. Its first number may be that of a record that has expired.
    match stream.iterator(id, Place::At(number)).await {
        Ok(_) => Ok(start),
        Err(error) if error.is("TrimmedDataAccess") || error.is("Validation") => {
            Ok(Position::Oldest)
        }
        Err(error) => Err(error),
    }
}

/// The sequence number of a record near the end of a shard. A busy shard soon has a new record. Another one is read through.
async fn late_record(stream: &Stream<'_>, id: &str) -> Result<Option<String>, MirrorError> {
    let mut new = Some(stream.iterator(id, Place::Latest).await?);
    let mut old = Some(stream.iterator(id, Place::Oldest).await?);
    let mut latest = None;
    for _ in 0..ROUNDS_MAX {
        if let Some(number) = last_of_page(stream, &mut new).await? {
            return Ok(Some(number));
        }
        for _ in 0..PAGES_PER_ROUND {
            match last_of_page(stream, &mut old).await? {
                Some(number) => latest = Some(number),
                None => return Ok(latest),
            }
        }
    }
    Ok(latest)
}

/// Reads a page, advances the iterator, and returns the sequence number of the page's last record.
async fn last_of_page(
    stream: &Stream<'_>,
    iterator: &mut Option<String>,
) -> Result<Option<String>, MirrorError> {
    let Some(current) = iterator.take() else { return Ok(None) };
    match stream.records(&current).await {
        Ok(Records { mut records, next_shard_iterator }) => {
            *iterator = next_shard_iterator;
            Ok(records.pop().map(|record| record.dynamodb.sequence_number))
        }
        // An earlier position is correct too.
        Err(error) if error.is("ExpiredIterator") || error.is("TrimmedDataAccess") => Ok(None),
        Err(error) => Err(error),
    }
}
