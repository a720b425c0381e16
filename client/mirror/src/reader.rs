//! Refreshes the keys that the records of one shard name, page by page. The position advances only after the target has confirmed a page.

use std::collections::HashSet;
use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep_until};

use crate::answers::{Record, Records};
use crate::error::MirrorError;
use crate::mirror::{Mirror, wall_time};
use crate::service::Retries;
use crate::shards::Position;
use crate::stream::{Place, Stream};

/// Minimum time between two reads of a shard that has no backlog. AWS's own readers use this rate.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Number of records in a page from which the next page is read at once.
const BACKLOG_RECORDS_MIN: usize = 100;
/// Maximum time for which one empty page counts towards `--settle`. Waiting for a throttled call shows nothing about the shard.
const QUIET_PER_PAGE_MAX: Duration = Duration::from_secs(1);
/// For how long after its beginning a mirror may read from the oldest record, in seconds. AWS keeps records for 24 hours.
const OLDEST_IS_SAFE_S: u64 = 23 * 3_600;

pub(crate) struct Reader<'a> {
    mirror: &'a Mirror<'a>,
    stream: &'a Stream<'a>,
    shard: String,
    iterator: Option<String>,
    /// For how long the pages have been empty.
    quiet: Duration,
}

impl<'a> Reader<'a> {
    pub(crate) fn new(mirror: &'a Mirror<'a>, stream: &'a Stream<'a>, shard: String) -> Self {
        Self { mirror, stream, shard, iterator: None, quiet: Duration::ZERO }
    }

    /// Returns when the shard is closed and all its records are applied. Holds one of the permits while it has a page.
    pub(crate) async fn run(mut self, permits: &Semaphore) -> Result<(), MirrorError> {
        let settle = Duration::from_secs(self.mirror.context.arguments.settle);
        loop {
            let began = Instant::now();
            let permit = permits.acquire().await.expect("the semaphore is never closed");
            let Records { records, next_shard_iterator } = self.read().await?;
            let count = records.len();
            if count > 0 {
                self.quiet = Duration::ZERO;
                self.apply(records).await?;
            } else if self.quiet >= settle {
                self.mirror.lag.borrow_mut().on_settled(&self.shard);
            }
            drop(permit);
            if next_shard_iterator.is_none() {
                self.mirror.state.borrow_mut().shards.advance(&self.shard, Position::Finished);
                self.mirror.lag.borrow_mut().on_finished(&self.shard);
                return Ok(());
            }
            self.iterator = next_shard_iterator;
            if count < BACKLOG_RECORDS_MIN && !self.mirror.is_hurried.get() {
                sleep_until(began + POLL_INTERVAL).await;
            }
            if count == 0 {
                self.quiet += began.elapsed().min(QUIET_PER_PAGE_MAX);
            }
        }
    }

    async fn read(&mut self) -> Result<Records, MirrorError> {
        let mut retries = Retries::new();
        loop {
            let iterator = match self.iterator.take() {
                Some(iterator) => iterator,
                None => self.new_iterator().await?,
            };
            match self.stream.records(&iterator).await {
                Err(error) if error.is("ExpiredIterator") => {
                    // The new iterator begins at the last record, and passes the same empty pages again.
                    self.quiet = Duration::ZERO;
                    self.stream.service.pause(&mut retries, "an iterator has expired").await?;
                }
                result => return result,
            }
        }
    }

    async fn new_iterator(&self) -> Result<String, MirrorError> {
        let position = self.mirror.state.borrow().shards.position(&self.shard);
        let age_s = wall_time().as_secs().saturating_sub(self.mirror.state.borrow().began_s);
        let place = match &position {
            Position::At(number) => Place::At(number),
            Position::After(number) => Place::After(number),
            Position::Oldest if age_s < OLDEST_IS_SAFE_S => Place::Oldest,
            Position::Oldest => {
                return Err(MirrorError::Gap(format!(
                    "the source cannot tell whether records of the shard {} have expired",
                    self.shard
                )));
            }
            Position::Finished => unreachable!("a finished shard has no reader"),
        };
        self.stream.iterator(&self.shard, place).await
    }

    /// Applies a page that is not empty.
    async fn apply(&self, records: Vec<Record>) -> Result<(), MirrorError> {
        let Mirror { state, lag, .. } = self.mirror;
        let count = records.len() as u64;
        let last = &records[records.len() - 1].dynamodb;
        let position = Position::After(last.sequence_number.clone());
        let last_time_s = last.approximate_creation_date_time;
        lag.borrow_mut()
            .on_record(&self.shard, age(records[0].dynamodb.approximate_creation_date_time));
        let (keys, mut seen) = (records.into_iter().map(|it| it.dynamodb.keys.0), HashSet::new());
        self.mirror.refresh(keys.filter(|key| seen.insert(key.clone())).collect()).await?;
        lag.borrow_mut().on_record(&self.shard, age(last_time_s));
        let mut state = state.borrow_mut();
        state.shards.advance(&self.shard, position);
        state.counts.changes += count;
        Ok(())
    }
}

/// The age of a record with this time, in seconds since 1970.
fn age(time_s: Option<f64>) -> Duration {
    let time = time_s.and_then(|time_s| Duration::try_from_secs_f64(time_s).ok());
    time.map_or(Duration::ZERO, |time| wall_time().saturating_sub(time))
}
