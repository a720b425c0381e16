//! Adds up the sizes of the tables and prefixes that have a limit, and marks those as full that have reached it (`internals/quotas.md`).

use std::time::Duration;

use quoit_client::{Client, QuotaChange};
use quoit_ring::{ClusterRecord, Quota, Table};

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
        let is_limited = |table| record.limits_of(table).bytes_max.is_some();
        Piece::of_cluster(record, record.tables.iter().any(is_limited))
    }

    fn begin(_: &Context) -> Self {
        Self
    }

    fn consequence(_: &Context) -> String {
        "a limit on the size of a table is not checked".to_owned()
    }

    async fn step(&mut self, context: &Context) -> Result<(), JobError> {
        let client = &context.client;
        // Only the record of a node has the dropped tables that can still be restored.
        let record = client.members(None).await?.record.ok_or("the node has no cluster record")?;
        let sizes = client.sizes_in(&record, PATIENCE).await?;
        let tables = record.visible_tables().map(|it| (&it.name, it.quota, Some(it)));
        let prefixes = record.access().quotas.iter().map(|(name, quota)| (name, *quota, None));
        let limited = Vec::from_iter(tables.chain(prefixes).filter(|it| it.1.bytes_max.is_some()));
        let mut failures = Vec::new();
        for (name, quota, table) in &limited {
            let bytes = sizes.bytes_for_quota(&record, name);
            failures.extend(note_size(client, name, *table, *quota, bytes).await.err());
        }
        let measured = limited.len() - failures.len();
        context.report.progress(format!("{measured} of {} quotas", limited.len()));
        failures.pop().map_or(Ok(()), |error| Err(error.into()))
    }

    fn pause(&self, _: &Context, _: Duration) -> Duration {
        PAUSE
    }
}

/// Changes the record if a quota has become full, or has room again. Without a `table`, `name` is a prefix.
async fn note_size(
    client: &Client,
    name: &str,
    table: Option<&Table>,
    quota: Quota,
    bytes: Option<u64>,
) -> Result<(), String> {
    let bytes = bytes.ok_or_else(|| format!("too few members report the size of {name}"))?;
    let measured = QuotaChange::Measured(bytes);
    if quota.changed(measured) == quota {
        return Ok(());
    }
    let changed = match table {
        Some(table) => client.table_of(table).change_quota([measured]).await.map(drop),
        None => client.change_prefix_quota(name, [measured]).await.map(drop),
    };
    changed.map_err(|error| format!("the size of {name} cannot be recorded: {error}"))?;
    if quota.is_full {
        tracing::info!(target: LOG_TARGET, table = name, bytes, "the table takes data again");
    } else {
        tracing::warn!(target: LOG_TARGET, table = name, bytes, "the table is full");
    }
    Ok(())
}
