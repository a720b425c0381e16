//! A copy of a table in SQLite, which follows the table's feed. The copy stays exact if this program or nodes are killed, because
//! the events and the cursor after them are stored in one transaction.
//!
//! ```console
//! $ cargo run -- up                                       # in another terminal
//! $ cargo run -- tables create orders --policy register --feed on
//! $ cargo run -p quoit-client --example mirror quoit-data/client orders orders.db
//! $ sqlite3 orders.db 'SELECT CAST(partition_key AS TEXT), CAST(value AS TEXT) FROM items'
//! ```

use std::{error::Error, time::Duration};

use futures_util::FutureExt;
use quoit_client::feed::{Cursor, Event, Scope, Start, WatchError};
use quoit_client::{ClientBuilder, Key, Level, Table, Value};
use rusqlite::{Connection, OptionalExtension, Transaction};

/// A key of a `siblings` table has a row for each of its values. `position` has one row, or none before the first copy.
const SCHEMA: &str = "
    PRAGMA journal_mode = WAL;
    CREATE TABLE IF NOT EXISTS items (partition_key BLOB NOT NULL, sort_key BLOB NOT NULL, value BLOB NOT NULL);
    CREATE INDEX IF NOT EXISTS items_by_key ON items (partition_key, sort_key);
    CREATE TABLE IF NOT EXISTS position (cursor TEXT NOT NULL);";
/// Maximum number of events in one transaction.
const BATCH_EVENTS_MAX: usize = 1_000;
/// Pause before another attempt, while the cluster or the feed is not available.
const PAUSE: Duration = Duration::from_millis(500);

#[derive(Debug, thiserror::Error)]
enum MirrorError {
    #[error(transparent)]
    Quoit(#[from] WatchError),
    #[error(transparent)]
    Sqlite(#[from] rusqlite::Error),
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [directory, table, file] = arguments.as_slice() else {
        return Err("usage: mirror CLIENT_DIRECTORY TABLE SQLITE_FILE".into());
    };
    let client = ClientBuilder::from_directory(directory)?.connect().await?;
    // At a lower level, the first copy could miss acknowledged writes.
    let table = client.table(table).await?.with_read_level(Level::Quorum);
    let mut database = Connection::open(file)?;
    database.execute_batch(SCHEMA)?;

    loop {
        let Err(error) = mirror(&table, &mut database).await;
        let MirrorError::Quoit(error) = error else { return Err(error.into()) };
        eprintln!("{error}");
        match error {
            // Events are missing for good, so only a new copy helps. Readers keep the old one until then.
            WatchError::CursorExpired
            | WatchError::FeedEnded
            | WatchError::BeyondEnd
            | WatchError::OtherTable => database.execute_batch("DELETE FROM position")?,
            WatchError::NoFeed { .. } | WatchError::NotActive { .. } => {}
            _ if error.is_transient() => {}
            _ => return Err(error.into()),
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Continues at the stored cursor, or else begins with a copy. Returns only with an error.
async fn mirror(
    table: &Table,
    database: &mut Connection,
) -> Result<std::convert::Infallible, MirrorError> {
    let stored =
        database.query_row("SELECT cursor FROM position", [], |row| row.get::<_, String>(0));
    let cursor = match stored.optional()?.and_then(|text| text.parse().ok()) {
        Some(cursor) => cursor,
        None => copy(table, database).await?,
    };
    let mut watch = table.watch(Scope::Table, Start::Cursor(cursor)).await?;
    loop {
        let first = watch.next().await?;
        let transaction = database.transaction()?;
        apply(table, &transaction, first).await?;
        // Events that have arrived already share the transaction, and so its sync.
        for _ in 1..BATCH_EVENTS_MAX {
            match watch.next().now_or_never() {
                Some(event) => apply(table, &transaction, event?).await?,
                None => break,
            }
        }
        commit(transaction, &watch.cursor())?;
    }
}

/// Replaces the copy by an export, and returns the cursor from which to watch.
async fn copy(table: &Table, database: &mut Connection) -> Result<Cursor, MirrorError> {
    // The cursor comes first, so that it misses no write that the export misses. A write may be in both. Its event then takes the
    // key back for a moment, until the key's later events follow.
    let cursor = table.watch(Scope::Table, Start::Now).await?.cursor();
    let transaction = database.transaction()?;
    transaction.execute("DELETE FROM items", [])?;
    let (mut pages, mut count) = (table.export(), 0);
    while let Some(items) = pages.next().await.map_err(WatchError::Read)? {
        count += items.len();
        items.iter().try_for_each(|item| store(&transaction, &item.key, &item.siblings))?;
    }
    commit(transaction, &cursor)?;
    println!("copied {count} items");
    Ok(cursor)
}

async fn apply(
    table: &Table,
    transaction: &Transaction<'_>,
    event: Event,
) -> Result<(), MirrorError> {
    // After a deletion or an expiry, `new` is empty.
    let values = match event.is_cut {
        true => table.get(&event.key).await.map_err(WatchError::Read)?.siblings,
        false => event.new,
    };
    Ok(store(transaction, &event.key, &values)?)
}

fn store(transaction: &Transaction<'_>, key: &Key, values: &[Value]) -> rusqlite::Result<()> {
    let (partition, sort) = (&key.partition[..], &key.sort[..]);
    let delete = "DELETE FROM items WHERE partition_key = ?1 AND sort_key = ?2";
    transaction.execute(delete, (partition, sort))?;
    for value in values {
        let row = (partition, sort, &value.bytes[..]);
        transaction.execute("INSERT INTO items VALUES (?1, ?2, ?3)", row)?;
    }
    Ok(())
}

fn commit(transaction: Transaction<'_>, cursor: &Cursor) -> rusqlite::Result<()> {
    transaction.execute("DELETE FROM position", [])?;
    transaction.execute("INSERT INTO position VALUES (?1)", [cursor.to_string()])?;
    transaction.commit()
}
