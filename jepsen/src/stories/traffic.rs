//! Story 4: a write crosses to another datacenter once, although it has three replicas there. The metrics of the nodes
//! show that.

use std::path::Path;

use quoit_client::{Context, Level};
use tokio::time::sleep;

use super::{COMMAND_TIMEOUT, PAUSE, eventually, start, step, table, wrong};
use crate::cluster::{Cluster, ClusterError, Program};
use crate::datacenters::Datacenters;

/// Number and size of the values that are written.
const WRITES: u64 = 10;
const VALUE_BYTES: usize = 1 << 20;
/// All values once, and half as much again for everything else that nodes say to each other.
const SENT_BYTES_MAX: u64 = WRITES * VALUE_BYTES as u64 * 3 / 2;
const TABLE: &str = "pictures";

pub(super) async fn play(program: &Program, directory: &Path) -> Result<(), ClusterError> {
    let datacenters = Datacenters { count: 2, distance_ms: 40 };
    let cluster = start(program, directory, datacenters).await?;
    cluster.operate(&["tables", "create", TABLE], COMMAND_TIMEOUT).await?;
    let client = cluster.client().await?;
    let table = table(&client, TABLE).await?.with_write_level(Level::All);
    // Otherwise the first exchanges between the datacenters would meet the writes on their way, and copy them too.
    step("the replicas are compared", cluster.repair()).await?;
    step("each write crosses to the other datacenter once", async {
        let before = sent_bytes(&cluster).await?;
        for number in 0..WRITES {
            let value = vec![u8::try_from(number).unwrap_or_default(); VALUE_BYTES];
            let written = table.put(format!("picture {number}"), value, &Context::none()).await;
            written.map_err(wrong)?;
        }
        // The nodes update their metrics a little later.
        eventually(async || match sent_bytes(&cluster).await? - before {
            sent if sent >= WRITES * VALUE_BYTES as u64 => Ok(()),
            sent => Err(wrong(format!("only {sent} bytes were sent to the other datacenter"))),
        })
        .await?;
        sleep(10 * PAUSE).await;
        match sent_bytes(&cluster).await? - before {
            sent if sent <= SENT_BYTES_MAX => Ok(()),
            sent => Err(wrong(format!("{sent} bytes were sent for {WRITES} values of 1 MiB"))),
        }
    })
    .await
}

/// Number of bytes that the nodes of the first datacenter have sent to the other one.
async fn sent_bytes(cluster: &Cluster) -> Result<u64, ClusterError> {
    let mut sum = 0;
    for at in cluster.nodes_in(0) {
        let text = cluster.fetch(at, "/metrics").await.map_err(wrong)?;
        let lines = text.lines().filter(|line| {
            line.starts_with("quoit_datacenter_bytes_total{") && line.contains("direction=\"out\"")
        });
        let counts = lines.filter_map(|line| line.rsplit(' ').next()?.parse::<u64>().ok());
        sum += counts.sum::<u64>();
    }
    Ok(sum)
}
