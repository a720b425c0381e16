//! A bank: tellers move money between accounts while an auditor adds them up. The total never changes, even if you kill a node.
//!
//! ```console
//! $ cargo run -- up                                       # in another terminal
//! $ cargo run -p quoit-client --example bank quoit-data/client 30     # for 30 seconds
//! ```

use std::error::Error;
use std::time::{Duration, Instant};

use quoit_client::transaction::TransactionError;
use quoit_client::{Change, Client, ClientBuilder, ConflictPolicy, Table, TableOptions, Value};
use tokio::task::JoinSet;

const OWNERS: [&str; 5] = ["ann", "ben", "cleo", "dan", "eve"];

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let directory = std::env::args().nth(1).unwrap_or_else(|| "quoit-data/client".to_owned());
    let seconds = std::env::args().nth(2).map_or(Ok(5), |text| text.parse::<u32>());
    let seconds = seconds.map_err(|_| "the second argument is a number of seconds")?;
    let client = ClientBuilder::from_directory(directory)?.connect().await?;
    let options = TableOptions { policy: ConflictPolicy::Register, ..TableOptions::default() };
    client.create_table("accounts", options).await?;
    let accounts = client.table("accounts").await?;

    let closing = Instant::now() + Duration::from_secs(seconds.into());
    let teller = |number| teller(client.clone(), accounts.clone(), number, closing);
    let tellers: JoinSet<u32> = (1..=3).map(teller).collect();
    while Instant::now() < closing {
        // Five separate gets could see a transfer half done. This sees all accounts at one moment.
        match client.read_together(OWNERS.map(|owner| (&accounts, owner))).await {
            Ok(found) => {
                let balances: Vec<u64> = found.iter().map(|it| balance(&it.value)).collect();
                println!("{balances:3?}: the total is {}", balances.iter().sum::<u64>());
            }
            Err(error) => eprintln!("no audit this time: {error}"),
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    println!("{} transfers were made", tellers.join_all().await.iter().sum::<u32>());
    client.close().await;
    Ok(())
}

/// Makes transfers until the bank closes, and returns how many. Each teller has an amount and a direction of its own.
async fn teller(client: Client, accounts: Table, number: usize, closing: Instant) -> u32 {
    let mut made = 0;
    for turn in (number..).take_while(|_| Instant::now() < closing) {
        let [from, to] = [turn, turn + number].map(|at| OWNERS[at % OWNERS.len()]);
        match transfer(&client, &accounts, from, to, 15 * number as u64).await {
            Ok(is_made) => made += u32::from(is_made),
            // Even if the outcome is unknown, the transfer is done as a whole or not at all.
            Err(error) => {
                eprintln!("{from} to {to}: {error}");
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
        }
    }
    made
}

/// Moves money unless `from` has too little, and says whether it has.
async fn transfer(
    client: &Client,
    accounts: &Table,
    from: &str,
    to: &str,
    amount: u64,
) -> Result<bool, TransactionError> {
    // If another teller changes one of the accounts meanwhile, this is called again with the new values.
    let changes = |values: &[Option<Value>]| match balance(&values[0]).checked_sub(amount) {
        Some(rest) => [rest, balance(&values[1]) + amount].map(|it| Change::from(it.to_string())),
        None => [Change::Keep, Change::Keep],
    };
    let updated = client.update_together([(accounts, from), (accounts, to)], changes).await?;
    Ok(updated.committed.is_some())
}

/// A balance is a whole number as text. A new account has 100.
fn balance(account: &Option<Value>) -> u64 {
    let Some(value) = account else { return 100 };
    String::from_utf8_lossy(&value.bytes).parse().expect("only this program writes the accounts")
}
