//! A worker that leads while it holds a lease. Start several: when one stops, its lease expires, and another one leads.
//!
//! A lease does not promise that there is only one leader. A worker that was paused may still believe that it leads,
//! although its lease has expired and belongs to another one. So the store to which the leader writes must compare
//! fencing tokens: each later leader has a greater one, and the store refuses a smaller one than it has seen.
//!
//! ```console
//! $ cargo run -- up                                       # in another terminal
//! $ cargo run -p quoit-client --example leader quoit-data/client
//! ```

use std::{error::Error, time::Duration};

use quoit_client::{ClientBuilder, ConditionError, ConflictPolicy, TableOptions, new_trace_id};
use tokio::time::sleep;

/// How long a lease lasts if it is not renewed.
const LEASE: Duration = Duration::from_secs(3);

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let directory = std::env::args().nth(1).unwrap_or_else(|| "quoit-data/client".to_owned());
    let client = ClientBuilder::from_directory(directory)?.connect().await?;
    let options = TableOptions { policy: ConflictPolicy::Register, ..TableOptions::default() };
    client.create_table("leaders", options).await?;
    let leaders = client.table("leaders").await?;

    // No other worker may have the same name.
    let (name, lease) = (new_trace_id().to_string(), leaders.clone().with_ttl(LEASE));
    while let Err(error) = lease.put_if_absent("reports", name.clone()).await {
        // `NotMet`: another worker leads.
        let ConditionError::NotMet(_) = error else { return Err(error.into()) };
        sleep(LEASE / 6).await;
    }
    let token = leaders.add("reports token", 1).await?;
    println!("{name} leads with token {token}");
    for report in 1..=3 {
        // Renew the lease before each write. The first renewal also shows that no later leader has a smaller token.
        match lease.put_if_value("reports", name.clone(), name.clone()).await {
            Ok(_) => println!("{name} writes report {report}, and sends its token with it"),
            Err(ConditionError::NotMet(_)) => break,
            Err(error) => return Err(error.into()),
        }
        sleep(LEASE / 6).await;
    }
    client.close().await;
    Ok(())
}
