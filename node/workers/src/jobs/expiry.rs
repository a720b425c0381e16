//! Gives all items of a table the expiry that follows from its changed schema. The end of the pass changes the record, which ends the job.

use std::time::Duration;

use quoit_client::SettleExpiryError;
use quoit_client::rules::ExpiryPass;
use quoit_ring::{ClusterRecord, Table};

use crate::job::{Context, Job, JobError, Piece};
use crate::supervisor::LOOK_PAUSE;

/// Pause before the pass tries again what has failed.
const RETRY_PAUSE: Duration = Duration::from_secs(5);

pub(super) struct Expiry(ExpiryPass);

impl Job for Expiry {
    const NAME: &'static str = "expiry";
    /// The command that has changed a small table makes the pass itself.
    const DELAY: Duration = LOOK_PAUSE;

    fn outlasts(before: &Table, after: &Table) -> bool {
        before
            .schema
            .as_ref()
            .zip(after.schema.as_ref())
            .is_some_and(|(one, other)| one.has_expiry_of(other))
    }

    fn wanted(record: &ClusterRecord) -> Vec<Piece<'_>> {
        Piece::of_tables(record, |table| {
            table.schema.as_ref().is_some_and(|it| it.needs_expiry_pass())
        })
    }

    fn begin(context: &Context) -> Self {
        Self(ExpiryPass::of(&context.table()).expect("the table needs a pass"))
    }

    fn consequence(context: &Context) -> String {
        let table = context.table();
        let doubt = table.schema().and_then(|it| it.doubts_expiries_after());
        format!(
            "the change of the time to live has not reached all items of the table {}{}",
            table.name(),
            doubt.map_or("", |_| ", so tombstones and expired values of all tables stay on disk")
        )
    }

    async fn step(&mut self, context: &Context) -> Result<(), JobError> {
        match self
            .0
            .advance(&mut |read| context.report.progress(format!("{read} items read")))
            .await
        {
            Err(SettleExpiryError::MembersBehind) => {
                Err("a member is away, or is not upgraded".into())
            }
            outcome => Ok(outcome?),
        }
    }

    fn pause(&self, _: &Context, _: Duration) -> Duration {
        RETRY_PAUSE
    }
}
