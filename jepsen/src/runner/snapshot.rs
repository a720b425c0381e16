//! A snapshot that is made during transfers. It is restored into other tables, and these are audited like the bank itself.

use std::time::Duration;

use quoit_client::Client;

use super::table_of;
use crate::checker::{AUDIT, EXCUSED};
use crate::cluster::{Cluster, ClusterError};
use crate::history::{Kind, Process, Value};
use crate::recorder::{Details, Recorder};
use crate::workload::{Completion, Connection, Memory, Plan, Workload, receipts_of};

const SNAPSHOT: &str = "transfers";
/// The table into which the accounts are restored.
const RESTORED: &str = "restored";
/// Process number of the audit, above those of the workload and below those of the final reads.
const PROCESS: i64 = 900_000_000;
/// Timeout of each command, and of each read of the restored tables.
const TIMEOUT: Duration = Duration::from_secs(180);

/// Records one audit, which begins with the snapshot. No fault may be active.
///
/// # Errors
/// [`ClusterError`] if the cluster does not recover, or if a snapshot that was made cannot be restored.
pub(super) async fn audit(
    cluster: &mut Cluster,
    client: &Client,
    plan: &Plan,
    recorder: &Recorder,
) -> Result<(), ClusterError> {
    cluster.wait_until_recovered(client).await?;
    recorder.nemesis(EXCUSED, "commits wait for a snapshot", "a snapshot is made and restored");
    let record = |kind, value, details| {
        recorder.record(Process::Client(PROCESS), kind, AUDIT, value, details)
    };
    record(Kind::Invoke, SNAPSHOT.into(), Details::default());
    // A snapshot may fail on a slow machine, because commits wait for it only for some seconds.
    if let Err(error) = cluster.operate(&["snapshot", "create", SNAPSHOT], TIMEOUT).await {
        record(Kind::Fail, SNAPSHOT.into(), Details::of(error.to_string()));
        return Ok(());
    }
    if let Err(error) = restore(cluster).await {
        // Only damage by a nemesis, on several nodes, may leave keys with too few copies.
        let damaged = cluster.nodes.iter().filter(|node| node.was_damaged).count();
        if damaged < 2 || !error.to_string().contains("damaged: ") {
            return Err(error);
        }
        record(Kind::Fail, SNAPSHOT.into(), Details::of(error.to_string()));
        return Ok(());
    }
    let table = table_of(client, RESTORED).await?.with_timeout(TIMEOUT);
    table_of(client, &receipts_of(RESTORED)).await?;
    let restored = Connection { client: client.clone(), table };
    match plan.perform(&plan.final_reads()[0], &restored, &mut Memory::new(PROCESS)).await {
        Completion::Read(statement, _) => record(Kind::Ok, statement, Details::default()),
        failure => record(Kind::Fail, Value::from(SNAPSHOT), Details::of(format!("{failure:?}"))),
    }
    Ok(())
}

async fn restore(cluster: &Cluster) -> Result<(), ClusterError> {
    let folder = |at: usize| cluster.nodes[at].data().join("snapshots").join(SNAPSHOT);
    let folders = cluster.inside().into_iter().map(folder).filter(|it| it.exists());
    let folders = Vec::from_iter(folders.map(|it| it.to_string_lossy().into_owned()));
    let accounts = Workload::Bank.name();
    for (table, into) in
        [(accounts.to_owned(), RESTORED.to_owned()), (receipts_of(accounts), receipts_of(RESTORED))]
    {
        let mut arguments = vec!["restore", "--table", &table, "--into", &into];
        arguments.extend(folders.iter().map(String::as_str));
        cluster.operate(&arguments, TIMEOUT).await?;
    }
    Ok(())
}
