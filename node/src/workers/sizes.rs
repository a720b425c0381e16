//! Adds up the sizes of the tables that have a limit, and marks those as full that have reached it (section 28 of the design).

use std::time::Duration;

use quoit_client::{Client, QuotaChange};
use tokio::time::sleep;

use super::LOG_TARGET;
use super::problems::Problems;

/// Pause between two measurements. A table can exceed its limit by what it takes in this time.
const PAUSE: Duration = Duration::from_secs(10);
/// How long a member may take to report its sizes.
const PATIENCE: Duration = Duration::from_secs(2);

/// Works until the future is dropped. The next measurement makes up for any failure.
pub(super) async fn run(client: Client, problems: Problems) {
    let report = problems.report("a limit on the size of a table is not checked");
    loop {
        let mut outcome = Ok(());
        let (sizes, record) =
            (client.table_sizes(PATIENCE).await.unwrap_or_default(), client.record());
        for table in &record.tables {
            let Some(bytes) = sizes.stored_bytes(&record, table) else {
                if table.quota.bytes_max.is_some() {
                    outcome = Err(format!("too few members report the size of {}", table.name));
                }
                continue;
            };
            let (measured, name) = (QuotaChange::Measured(bytes), table.name.as_str());
            if table.quota.changed(measured) == table.quota {
                continue;
            }
            let Some(handle) =
                client.table_now(name).await.ok().filter(|it| it.definition().id == table.id)
            else {
                continue;
            };
            match handle.change_quota([measured]).await {
                Ok(_) if table.quota.is_full => {
                    tracing::info!(target: LOG_TARGET, table = name, bytes, "the table takes data again")
                }
                Ok(_) => {
                    tracing::warn!(target: LOG_TARGET, table = name, bytes, "the table is full")
                }
                Err(error) => {
                    outcome = Err(format!("the size of {name} cannot be recorded: {error}"));
                }
            }
        }
        report.note(&outcome);
        sleep(PAUSE).await;
    }
}
