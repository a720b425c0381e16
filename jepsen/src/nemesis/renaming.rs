//! The workload's table gets another name, and its own again, while a node is killed, stands still or is cut off.

use std::time::Duration;

use quoit_client::{Client, Renaming};
use tokio::time::sleep;

use super::Scene;
use crate::cluster::ClusterError;
use crate::retry::retry;

/// Time from the first renaming to the fault, in milliseconds.
const BEFORE_FAULT_MS: std::ops::Range<u64> = 0..1_500;
/// Time for which the table has the other name.
const AWAY: Duration = Duration::from_secs(1);
/// Time within which a renaming must succeed, and the pause between its tries.
const PATIENCE: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(200);

/// Renames the table and renames it back. The clients keep their handles.
pub(super) async fn there_and_back(
    scene: &mut Scene<'_>,
    table: &str,
) -> Result<String, ClusterError> {
    let (client, other) = (scene.client, format!("{table}-renamed"));
    let description = format!("{table} becomes {other} and {table} again");
    scene.recorder.fault_begins(&description);
    let renamings = async {
        rename(client, table, &other).await?;
        sleep(AWAY).await;
        rename(client, &other, table).await
    };
    let fault = scene.disturb_one(BEFORE_FAULT_MS, &description);
    Ok(tokio::try_join!(renamings, fault)?.1)
}

/// Repeats one renaming until its outcome is known.
async fn rename(client: &Client, from: &str, to: &str) -> Result<(), ClusterError> {
    let failed = |why: String| ClusterError::Wrong(format!("{from} cannot become {to}: {why}"));
    let record = client.record();
    let table = record.table(from).ok_or_else(|| failed("the client lacks it".to_owned()))?;
    let attempt = async || client.rename_tables([Renaming::new(table, to)]).await;
    retry(PATIENCE, PAUSE, attempt).await.map(drop).map_err(|error| failed(error.to_string()))
}
