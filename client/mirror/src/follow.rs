//! Follows the stream: finds new shards, and starts a reader for each shard whose parent is finished.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::pin::pin;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};

use crate::error::MirrorError;
use crate::mirror::{Mirror, wall_time};
use crate::reader::Reader;
use crate::stream::{SHARDS_IN_FLIGHT_MAX, Stream};

/// How often readers are started, and how often the shards are listed while some are expected.
const ROUND_INTERVAL: Duration = Duration::from_millis(250);
/// How often the shards are listed otherwise.
const LISTING_INTERVAL: Duration = Duration::from_secs(10);
/// For how long the lineage may be broken until that counts as a gap. Lists of shards are only eventually consistent.
const BROKEN_LINEAGE_MAX: Duration = Duration::from_secs(60);

pub(crate) async fn follow(mirror: &Mirror<'_>) -> Result<Infallible, MirrorError> {
    match supervise(mirror).await {
        Err(MirrorError::Call { operation, refusal, .. })
            if refusal.name() == "TrimmedDataAccess" =>
        {
            Err(MirrorError::Gap(format!(
                "records of the source's stream have expired before they were read ({operation}: {refusal})"
            )))
        }
        Err(MirrorError::Call { operation, refusal, .. })
            if refusal.name() == "ResourceNotFound" && !operation.starts_with("Batch") =>
        {
            Err(MirrorError::Gap(format!(
                "the source's stream or one of its shards is gone ({operation}: {refusal})"
            )))
        }
        result => result,
    }
}

async fn supervise(mirror: &Mirror<'_>) -> Result<Infallible, MirrorError> {
    let arn = mirror.state.borrow().stream.clone();
    let stream = Stream { service: &mirror.context.source.service, arn };
    let permits = Semaphore::new(SHARDS_IN_FLIGHT_MAX);
    let mut readers = FuturesUnordered::new();
    let mut started = BTreeSet::new();
    let mut listing_due = Instant::now();
    let mut broken_since = None;
    loop {
        let awaits_children = mirror.state.borrow().shards.awaits_children();
        if awaits_children || broken_since.is_some() || Instant::now() >= listing_due {
            let listed = beside(&mut readers, stream.shards()).await??;
            let updated = mirror.state.borrow_mut().shards.update(&listed, wall_time().as_secs());
            mirror.lag.borrow_mut().is_lineage_whole = updated.is_ok();
            listing_due = Instant::now() + LISTING_INTERVAL;
            match updated {
                Ok(()) => broken_since = None,
                Err(cause) => {
                    if broken_since.get_or_insert_with(Instant::now).elapsed() >= BROKEN_LINEAGE_MAX
                    {
                        return Err(MirrorError::Gap(format!("in the source's stream, {cause}")));
                    }
                }
            }
        }
        let readable = BTreeSet::from_iter(mirror.state.borrow().shards.readable());
        for shard in readable.difference(&started) {
            readers.push(Reader::new(mirror, &stream, shard.clone()).run(&permits));
        }
        // A shard stays readable until it is finished.
        started = readable;
        beside(&mut readers, sleep(ROUND_INTERVAL)).await?;
    }
}

/// Waits for `work` while the readers run. Fails if a reader does.
async fn beside<T>(
    readers: &mut FuturesUnordered<impl Future<Output = Result<(), MirrorError>>>,
    work: impl Future<Output = T>,
) -> Result<T, MirrorError> {
    let mut work = pin!(work);
    loop {
        tokio::select! {
            biased;
            output = &mut work => return Ok(output),
            Some(ended) = readers.next() => ended?,
        }
    }
}
