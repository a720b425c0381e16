//! Story 3: while a datacenter is cut off, local levels work in both. Afterwards both have the same data. Then one of
//! them is replaced (`replacement`).

use std::path::Path;
use std::time::Duration;

use quoit_client::{Context, Level, Table};
use tokio::time::{Instant, sleep};

use super::{COMMAND_TIMEOUT, PAUSE, replacement, start, step, table, wrong};
use crate::cluster::{ClusterError, Program};
use crate::datacenters::Datacenters;
use crate::nemesis;

/// How long clients work while the datacenters cannot reach each other. It is longer than nodes take to notice that.
const CUT_TIME: Duration = Duration::from_secs(15);
pub(super) const TABLE: &str = "orders";

pub(super) async fn play(program: &Program, directory: &Path) -> Result<(), ClusterError> {
    // No node is in the third datacenter at first.
    let datacenters = Datacenters { count: 3, distance_ms: 40 };
    let mut cluster = start(program, directory, datacenters).await?;
    let create = ["tables", "create", TABLE, "--r", "local-quorum", "--w", "local-quorum"];
    cluster.operate(&create, COMMAND_TIMEOUT).await?;
    // Both clients must live as long as their tables are used.
    let clients = [cluster.client_in(0).await?, cluster.client_in(1).await?];
    let tables = [table(&clients[0], TABLE).await?, table(&clients[1], TABLE).await?];

    nemesis::cut_datacenter(&cluster, 1).await?;
    let orders = step("local levels go on in both datacenters during a cut", work(&tables)).await?;
    step("other levels fail during a cut", check_failures(&tables)).await?;
    step("the nodes recover when the cut ends", async {
        cluster.network.heal().await?;
        cluster.wait_until_recovered(&clients[0]).await?;
        cluster.repair().await
    })
    .await?;
    step("both datacenters have all writes", check_all(&tables, [orders; 2])).await?;
    replacement::play(&mut cluster, &clients[0], &tables[0], orders).await
}

/// The name of an order that was written in a datacenter.
pub(super) fn order(datacenter: usize, number: usize) -> String {
    format!("order {number} of datacenter {datacenter}")
}

/// Writes orders in both datacenters for a while, and reads each where it was written. Every request must succeed.
/// Returns the number of orders in each datacenter.
async fn work(tables: &[Table]) -> Result<usize, ClusterError> {
    let until = Instant::now() + CUT_TIME;
    let mut orders = 0;
    while Instant::now() < until {
        for (datacenter, table) in tables.iter().enumerate() {
            write_order(table, &order(datacenter, orders)).await?;
        }
        orders += 1;
        sleep(PAUSE).await;
    }
    Ok(orders)
}

/// Writes an order, and reads it in the same datacenter.
pub(super) async fn write_order(table: &Table, name: &str) -> Result<(), ClusterError> {
    table.put(name, name.to_owned(), &Context::none()).await.map_err(wrong)?;
    check_order(table, name).await
}

async fn check_order(table: &Table, name: &str) -> Result<(), ClusterError> {
    let reading = table.get(name.to_owned()).await.map_err(wrong)?;
    match reading.single() {
        Some(value) if value.bytes == name.as_bytes() => Ok(()),
        other => Err(wrong(format!("{name} was written, and {other:?} is read"))),
    }
}

/// Checks that levels fail that need replicas in both datacenters.
async fn check_failures(tables: &[Table]) -> Result<(), ClusterError> {
    for table in tables {
        for level in [Level::Quorum, Level::EachQuorum, Level::All] {
            if table.clone().with_read_level(level).get(order(0, 0)).await.is_ok() {
                return Err(wrong(format!("a read at {level} has succeeded")));
            }
        }
    }
    Ok(())
}

/// Reads all orders with each of the tables' clients. `orders`: their numbers in the first two datacenters.
pub(super) async fn check_all(tables: &[Table], orders: [usize; 2]) -> Result<(), ClusterError> {
    for table in tables {
        for (datacenter, orders) in orders.into_iter().enumerate() {
            for number in 0..orders {
                check_order(table, &order(datacenter, number)).await?;
            }
        }
    }
    Ok(())
}
