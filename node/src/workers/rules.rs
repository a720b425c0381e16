//! Applies the rules by which data expires: the lifecycle rules of a bucket, and a changed expiry attribute. A change of the rules is
//! one of the table's definition, and so starts the task again.

use std::time::Duration;

use quoit_client::objects::{Chore, Counts};
use quoit_client::rules::ExpiryPass;
use quoit_client::{SettleExpiryError, Table, with_sources};
use quoit_gateway::Gateway;
use quoit_s3::lifecycle;
use tokio::time::{Instant, sleep, sleep_until};

use super::LOOK_PAUSE;
use super::problems::Problems;

/// Longest pause between two applications of a bucket's lifecycle rules. It is 24 grace periods if those are shorter.
const LIFECYCLE_PAUSE_MAX: Duration = Duration::from_secs(86_400);
/// Shortest pause before a pass tries again what has failed.
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// Never ends.
pub(super) async fn follow_lifecycle(
    table: &Table,
    gateway: &Gateway,
    counts: &Counts,
    problems: &Problems,
) {
    let Some(options) = &table.definition().bucket else { return std::future::pending().await };
    let pause = LIFECYCLE_PAUSE_MAX.min(24 * Duration::from_millis(options.grace_ms));
    let report = problems.report(format!(
        "the lifecycle rules of the bucket {} are not applied to all objects",
        table.name()
    ));
    let count = || counts.add(Chore::Expiry, 1);
    loop {
        let mut pass = lifecycle::Pass::of(table);
        let mut next_pass = None;
        loop {
            let began = Instant::now();
            let outcome = pass.advance(gateway.host().corrected_clock(), &count).await;
            report.note(&outcome);
            // An object that always fails must not delay the next pass over the others.
            let next_pass = *next_pass.get_or_insert(Instant::now() + pause);
            // While members are away, most pages have an object that fails, so an attempt may read much of the bucket.
            let retry = Instant::now() + RETRY_PAUSE.max(3 * began.elapsed());
            if outcome.is_ok() || retry >= next_pass {
                break sleep_until(next_pass).await;
            }
            sleep_until(retry).await;
        }
    }
}

/// Ends when all replicas of the table's items have the expiry that follows from its schema.
pub(super) async fn correct_expiry(table: &Table, problems: &Problems) {
    let Some(mut pass) = ExpiryPass::of(table) else { return };
    let is_in_doubt = table.schema().is_some_and(|it| it.doubts_expiries_after().is_some());
    let report = problems.report(format!(
        "the change of the time to live has not reached all items of the table {}{}",
        table.name(),
        if is_in_doubt {
            ", so tombstones and expired values of all tables stay on disk"
        } else {
            ""
        }
    ));
    // The client that has changed a small table makes the pass itself.
    sleep(LOOK_PAUSE).await;
    while let Err(error) = pass.advance(&mut |_| {}).await {
        report.note(&Err(match error {
            SettleExpiryError::MembersBehind => "a member is away, or is not upgraded".to_owned(),
            error => with_sources(&error),
        }));
        sleep(RETRY_PAUSE).await;
    }
}
