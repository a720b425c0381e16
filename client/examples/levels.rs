//! Consistency levels: a write that waits for all replicas lets a read ask only one. The README shows these lines.
//!
//! ```console
//! $ cargo run -- up                                       # in another terminal
//! $ cargo run -p quoit-client --example levels
//! ```

use std::error::Error;

use quoit_client::{ClientBuilder, Level, TableOptions};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let client = ClientBuilder::from_directory("quoit-data/client")?.connect().await?;
    client.create_table("cities", TableOptions::default()).await?; // N = 3; R and W are Level::Quorum
    let cities = client.table("cities").await?;
    let cities = cities.with_write_level(Level::All).with_read_level(Level::One);
    cities.replace("norway", "Oslo").await?; // waits for three replicas
    let reading = cities.get("norway").await?; // so one replica is enough: R + W > N
    for value in &reading.siblings {
        println!("{}", String::from_utf8_lossy(&value.bytes));
    }
    client.close().await;
    Ok(())
}
