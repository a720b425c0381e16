//! Story 2: local levels do not wait for the other datacenter, and others do. A client whose datacenter is down follows
//! its profile.

use std::path::Path;
use std::time::Duration;

use quoit_client::{Context, DatacenterError, Level, Profile, Table, WriteError};
use tokio::time::Instant;

use super::{COMMAND_TIMEOUT, eventually, start, step, table, wrong};
use crate::cluster::{Cluster, ClusterError, Program};
use crate::datacenters::Datacenters;

/// Far above the time that a write takes within a datacenter, also on a busy host.
const DISTANCE_MS: u16 = 400;
/// Number of writes at each level. The fastest one counts, because the host may be busy.
const WRITES: usize = 10;
const TABLE: &str = "prices";

pub(super) async fn play(program: &Program, directory: &Path) -> Result<(), ClusterError> {
    let datacenters = Datacenters { count: 2, distance_ms: DISTANCE_MS };
    let mut cluster = start(program, directory, datacenters).await?;
    cluster.operate(&["tables", "create", TABLE], COMMAND_TIMEOUT).await?;
    // Both clients must live as long as their tables are used.
    let clients = [cluster.client_in(0).await?, cluster.client_in(1).await?];
    let (here, there) = (table(&clients[0], TABLE).await?, table(&clients[1], TABLE).await?);

    for (level, is_far) in [
        (Level::LocalQuorum, false),
        (Level::One, false),
        (Level::Quorum, true),
        (Level::EachQuorum, true),
    ] {
        let waits = if is_far { "waits" } else { "does not wait" };
        let what = format!("a write at {level} {waits} for the other datacenter");
        step(&what, check_time(&here, level, is_far)).await?;
    }
    step("a write at each-quorum is read everywhere at once", check_reads(&here, &there)).await?;
    step("local levels need a datacenter", check_unplaced(&cluster)).await?;

    for at in cluster.nodes_in(0) {
        cluster.nodes[at].kill().await;
    }
    let local = Profile::new().read_level(Level::LocalQuorum).write_level(Level::LocalQuorum);
    let stays = here.with_profile(&local);
    step("without its datacenter, a client fails", check_unreachable(&stays)).await?;
    let leaves = here.with_profile(&local.other_datacenters(true));
    step("or asks another one, if its profile allows that", async {
        eventually(async || write_and_read(&leaves, &leaves, "moved").await).await
    })
    .await
}

/// Checks whether writes at a level take the distance.
async fn check_time(table: &Table, level: Level, is_far: bool) -> Result<(), ClusterError> {
    let table = table.clone().with_write_level(level);
    let mut least = Duration::MAX;
    for key in 0..WRITES {
        let began = Instant::now();
        let written = table.put(format!("key {key}"), "1", &Context::none()).await;
        written.map_err(wrong)?;
        least = least.min(began.elapsed());
    }
    // Timers may be a little early.
    let distance = Duration::from_millis(DISTANCE_MS.into()).mul_f64(0.9);
    match (least >= distance) == is_far {
        true => Ok(()),
        false => Err(wrong(format!("the fastest of {WRITES} writes at {level} took {least:?}"))),
    }
}

/// Checks that each write at `each-quorum` is read at `local-quorum` in the other datacenter.
async fn check_reads(here: &Table, there: &Table) -> Result<(), ClusterError> {
    let here = here.clone().with_write_level(Level::EachQuorum);
    let there = there.clone().with_read_level(Level::LocalQuorum);
    for number in 0..WRITES {
        write_and_read(&here, &there, &format!("price {number}")).await?;
    }
    Ok(())
}

async fn write_and_read(writer: &Table, reader: &Table, value: &str) -> Result<(), ClusterError> {
    writer.put("apples", value.to_owned(), &Context::none()).await.map_err(wrong)?;
    let reading = reader.get("apples").await.map_err(wrong)?;
    match reading.single() {
        Some(read) if read.bytes == value.as_bytes() => Ok(()),
        other => Err(wrong(format!("{value:?} was written, and {other:?} is read"))),
    }
}

/// Checks that a client that does not say where it is cannot use local levels.
async fn check_unplaced(cluster: &Cluster) -> Result<(), ClusterError> {
    let client = cluster.builder()?.connect().await.map_err(wrong)?;
    let table = table(&client, TABLE).await?.with_write_level(Level::LocalQuorum);
    match table.put("apples", "2", &Context::none()).await {
        Err(WriteError::Datacenter(DatacenterError::NotSet { .. })) => Ok(()),
        other => Err(wrong(format!("a local write of a client without a place: {other:?}"))),
    }
}

/// Checks that writes fail because no node nearby can be reached.
async fn check_unreachable(table: &Table) -> Result<(), ClusterError> {
    eventually(async || match table.put("apples", "3", &Context::none()).await {
        Err(WriteError::Datacenter(DatacenterError::Unreachable { .. })) => Ok(()),
        other => Err(wrong(format!("a local write without any node nearby: {other:?}"))),
    })
    .await
}
