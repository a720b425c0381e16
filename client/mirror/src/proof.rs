//! The end of `--until-caught-up`.
//!
//! An open shard may return any number of empty pages before a record, so the stream never proves that the target has all changes.
//! A comparison of both tables does. The quiet of the stream only says when a comparison is worth its cost.
//!
//! A difference without a record is never repaired here: it may be the write of a program that has moved to the target.

use std::cell::RefCell;
use std::time::Duration;

use quoit_admin::count_of;
use quoit_items::Item;
use tokio::time::{Instant, sleep};

use crate::Phase;
use crate::error::MirrorError;
use crate::mirror::{Mirror, until, wall_time};
use crate::table::BATCH_KEYS_MAX;
use crate::verify::Comparison;

/// For how long the stream is searched for the records of keys that differ, unless `--settle` is longer.
const SEARCH_MAX: Duration = Duration::from_secs(60);
/// Pause between two comparisons of these keys.
const SEARCH_INTERVAL: Duration = Duration::from_millis(500);
/// By how much the clocks of this host and of the target may differ.
const CLOCK_MARGIN: Duration = Duration::from_secs(1);

/// Returns when the target has every change that the source had before the last comparison began, or when it must be copied again.
pub(crate) async fn prove(mirror: &Mirror<'_>) -> Result<(), MirrorError> {
    let context = mirror.context;
    while !mirror.state.borrow().must_copy_again {
        until(|| mirror.lag.borrow().is_zero(&mirror.state.borrow().shards)).await;
        mirror.enter(Phase::Verifying)?;
        let comparison = Comparison::new(context, &mirror.definition).await?;
        let sample = RefCell::new(Vec::new());
        comparison
            .run(async |differences| {
                let keys = differences.into_iter().map(|(_, key)| key);
                let mut sample = sample.borrow_mut();
                let room = BATCH_KEYS_MAX - sample.len();
                sample.extend(keys.take(room));
                Ok(())
            })
            .await?;
        let sample = sample.into_inner();
        if sample.is_empty() {
            break;
        }
        await_records(mirror, &comparison, sample).await?;
        mirror.enter(Phase::Following)?;
    }
    Ok(())
}

/// Has the readers hurry through empty pages until these keys are equal in both tables.
async fn await_records(
    mirror: &Mirror<'_>,
    comparison: &Comparison<'_>,
    mut keys: Vec<Item>,
) -> Result<(), MirrorError> {
    let context = mirror.context;
    let patience = SEARCH_MAX.max(Duration::from_secs(context.arguments.settle));
    let (mut since, mut changes) = (Instant::now(), mirror.state.borrow().counts.changes);
    mirror.is_hurried.set(true);
    while let Some(first) = keys.first().filter(|_| !mirror.state.borrow().must_copy_again) {
        if since.elapsed() >= patience {
            return Err(MirrorError::Differs(format!(
                "not caught up: the tables differ in {}, such as {}, and the stream has had no record for {} s; if only \
                 the mirror is to write to the target, remove {} and add --overwrite, which gives it the source's items",
                count_of(context.tally.differences.get(), "key"),
                first.to_json(),
                patience.as_secs(),
                context.arguments.state_path().display(),
            )));
        }
        sleep(SEARCH_INTERVAL).await;
        keys = comparison.differing(keys).await?;
        let applied = mirror.state.borrow().counts.changes;
        if applied != std::mem::replace(&mut changes, applied) {
            since = Instant::now();
        }
    }
    mirror.is_hurried.set(false);
    Ok(())
}

/// A time after all writes of the mirror, and before those of programs that start after its end, in seconds since 1970. `None` if
/// the target has no stream. Nothing may write to the target meanwhile.
pub(crate) async fn start_of_consumers(mirror: &Mirror<'_>) -> Result<Option<u64>, MirrorError> {
    if mirror.context.target.definition().await?.stream().is_none() {
        return Ok(None);
    }
    // Records have whole seconds as their times.
    let start = Duration::from_secs((wall_time() + CLOCK_MARGIN).as_secs() + 1);
    sleep((start + CLOCK_MARGIN).saturating_sub(wall_time())).await;
    Ok(Some(start.as_secs()))
}
