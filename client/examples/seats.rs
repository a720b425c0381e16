//! Seats of a concert: several buyers want them at the same time, and each seat is sold once.
//!
//! ```console
//! $ cargo run -- up                                       # in another terminal
//! $ cargo run -p quoit-client --example seats quoit-data/client
//! ```

use std::error::Error;

use quoit_client::{ClientBuilder, ConditionError, ConflictPolicy, Table, TableOptions};
use tokio::task::JoinSet;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let directory = std::env::args().nth(1).unwrap_or_else(|| "quoit-data/client".to_owned());
    let client = ClientBuilder::from_directory(directory)?.connect().await?;
    let options = TableOptions { policy: ConflictPolicy::Register, ..TableOptions::default() };
    client.create_table("seats", options).await?;
    let seats = client.table("seats").await?;

    // Each run sells the seats of another concert.
    let concert = quoit_client::new_trace_id().to_string();
    let buyers = ["ann", "ben", "cleo", "dan", "eve"];
    let sales = JoinSet::from_iter(buyers.map(|name| buy(seats.clone(), concert.clone(), name)));
    for sale in sales.join_all().await {
        println!("{}", sale?);
    }
    client.close().await;
    Ok(())
}

/// Buys the first seat that is free, and says how that went.
async fn buy(seats: Table, concert: String, buyer: &'static str) -> Result<String, ConditionError> {
    for seat in ["1A", "1B", "1C"] {
        match seats.put_if_absent((concert.as_str(), seat), buyer).await {
            Ok(_) => return Ok(format!("{buyer} has the seat {seat}")),
            // Another buyer has this seat. Try the next one.
            Err(ConditionError::NotMet(_)) => {}
            // If the outcome is unknown, the buyer may have the seat. The example `counter` shows how to find out.
            Err(error) => return Err(error),
        }
    }
    Ok(format!("{buyer} is too late: all seats are sold"))
}
