//! Adds up the sizes of the tables that have a limit, and marks those as full that have reached it (`internals/quotas.md`).

use std::time::Duration;

use quoit_client::{Client, QuotaChange};
use quoit_ring::{ClusterRecord, Table};

use crate::LOG_TARGET;
use crate::job::{Context, Job, JobError, Piece};

/// Pause between two measurements. A table can exceed its limit by what it takes in this time.
const PAUSE: Duration = Duration::from_secs(10);
/// How long a member may take to report its sizes.
const PATIENCE: Duration = Duration::from_secs(2);

pub(super) struct Sizes;

impl Job for Sizes {
    const NAME: &'static str = "sizes";

    fn wanted(record: &ClusterRecord) -> Vec<Piece<'_>> {
        Piece::of_cluster(record, record.tables.iter().any(|it| it.quota.bytes_max.is_some()))
    }

    fn begin(_: &Context) -> Self {
        Self
    }

    fn consequence(_: &Context) -> String {
        "a limit on the size of a table is not checked".to_owned()
    }

    async fn step(&mut self, context: &Context) -> Result<(), JobError> {
        let sizes = context.client.table_sizes(PATIENCE).await?;
        let record = context.client.record();
        let limited =
            Vec::from_iter(record.tables.iter().filter(|it| it.quota.bytes_max.is_some()));
        let mut failures = Vec::new();
        for table in &limited {
            failures.extend(
                note_size(&context.client, table, sizes.stored_bytes(&record, table)).await.err(),
            );
        }
        context.report.progress(format!(
            "{} of {} tables",
            limited.len() - failures.len(),
            limited.len()
        ));
        failures.pop().map_or(Ok(()), |error| Err(error.into()))
    }

    fn pause(&self, _: &Context, _: Duration) -> Duration {
        PAUSE
    }
}

/// Changes the record if a table has become full, or has room again.
async fn note_size(client: &Client, table: &Table, bytes: Option<u64>) -> Result<(), String> {
    let name = &table.name;
    let bytes = bytes.ok_or_else(|| format!("too few members report the size of {name}"))?;
    let measured = QuotaChange::Measured(bytes);
    if table.quota.changed(measured) == table.quota {
        return Ok(());
    }
    let changed = client.table_of(table).change_quota([measured]).await;
    changed.map_err(|error| format!("the size of {name} cannot be recorded: {error}"))?;
    if table.quota.is_full {
        tracing::info!(target: LOG_TARGET, table = name, bytes, "the table takes data again");
    } else {
        tracing::warn!(target: LOG_TARGET, table = name, bytes, "the table is full");
    }
    Ok(())
}
