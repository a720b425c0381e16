//! A counter: many visits are counted at the same time, and each counts once, even if its first answer is lost.
//!
//! ```console
//! $ cargo run -- up                                       # in another terminal
//! $ cargo run -p quoit-client --example counter quoit-data/client
//! ```

use std::{error::Error, time::Duration};

use quoit_client::{ClientBuilder, ConditionError, ConflictPolicy, Table, TableOptions};
use tokio::task::JoinSet;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let directory = std::env::args().nth(1).unwrap_or_else(|| "quoit-data/client".to_owned());
    let client = ClientBuilder::from_directory(directory)?.connect().await?;
    let options = TableOptions { policy: ConflictPolicy::Register, ..TableOptions::default() };
    client.create_table("counters", options).await?;
    let counters = client.table("counters").await?;

    let before = read_visits(&counters).await?;
    let visits: JoinSet<_> = (0..20).map(|_| count_visit(counters.clone())).collect();
    visits.join_all().await.into_iter().collect::<Result<(), _>>()?;
    println!("20 visits: the counter was {before}, and is {}", read_visits(&counters).await?);
    client.close().await;
    Ok(())
}

/// Reads the counter. Its value is a whole number as text.
async fn read_visits(counters: &Table) -> Result<i64, Box<dyn Error>> {
    match counters.get("visits").await?.single() {
        Some(value) => Ok(std::str::from_utf8(&value.bytes)?.parse()?),
        None => Ok(0),
    }
}

/// Counts a visit once.
async fn count_visit(counters: Table) -> Result<(), ConditionError> {
    // The timeout is short so that some answers come too late. Real programs use the default.
    let impatient = counters.clone().with_timeout(Duration::from_millis(5));
    let outcome = match impatient.add("visits", 1).await {
        // The visit may have been counted, or may still be counted later. Send the request again with the same id: the
        // nodes recognise the id, and do not count the visit twice.
        Err(ConditionError::Unknown { id, .. }) => counters.repeating(id).add("visits", 1).await,
        // The visit is certainly not counted.
        Err(error) if !error.is_unknown() => counters.add("visits", 1).await,
        outcome => outcome,
    };
    match outcome {
        // `Contended`: the visit is counted, but others have been counted since, so its own number is not known.
        Ok(_) | Err(ConditionError::Contended(_)) => Ok(()),
        Err(error) => Err(error),
    }
}
