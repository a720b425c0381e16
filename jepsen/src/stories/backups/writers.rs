//! The clients of the story. Each value has a unique number, from which all its bytes follow.

use std::cell::Cell;
use std::convert::Infallible;
use std::time::Duration;

use fastrand::Rng;
use futures_util::future::select_all;
use quoit_client::objects::{Condition, ListingRange, Put};
use quoit_client::{Client, Context};
use tokio::time::sleep;

use super::comparison::{Contents, argument};
use crate::cluster::{Cluster, ClusterError};
use crate::history::{Kind, Process};
use crate::recorder::{Details, Recorder};
use crate::stories::{COMMAND_TIMEOUT, table, wrong};

/// The tables that are written throughout. Each is named after its policy.
const TABLES: [&str; 3] = ["latest", "siblings", "register"];
const BUCKET: &str = "objects";
/// Number of keys in each table that are written again and again. Only the first quarter of them is ever deleted, so that no
/// deletion can hide the loss of the others.
const HOT_KEYS: u32 = 24;
/// Sizes of values, in bytes: those that stay in table files, and those that go to blob files.
const SMALL: std::ops::Range<usize> = 16..2_000;
const LARGE: std::ops::Range<usize> = 70_000..300_000;
/// Pause between two writes to a table.
const PAUSE: Duration = Duration::from_millis(400);

pub(super) struct Writers {
    client: Client,
    recorder: Recorder,
    /// The number of the last write. Each write is a process of its own in the history.
    last: Cell<i64>,
}

/// A write that was not acknowledged: whether its outcome is unknown, and why.
type Unacknowledged = (Kind, String);

impl Writers {
    /// Creates the tables and the bucket.
    pub(super) async fn new(
        cluster: &Cluster,
        client: Client,
        recorder: Recorder,
    ) -> Result<Self, ClusterError> {
        for name in TABLES {
            cluster.operate(&["tables", "create", name, "--policy", name], COMMAND_TIMEOUT).await?;
        }
        cluster.operate(&["buckets", "create", BUCKET, "--grace", "1m"], COMMAND_TIMEOUT).await?;
        table(&client, BUCKET).await?;
        Ok(Self { client, recorder, last: Cell::new(0) })
    }

    pub(super) async fn keep_writing(&self, random: &mut Rng) -> Infallible {
        let names = TABLES.into_iter().chain([BUCKET]);
        select_all(names.map(|name| Box::pin(self.keep_writing_to(name, random.fork())))).await.0
    }

    async fn keep_writing_to(&self, table: &str, mut random: Rng) -> Infallible {
        loop {
            let (key, size) = match random.u8(..100) {
                // Keys that are written once must survive all later faults.
                0 => (random.u32(HOT_KEYS..), Some(random.usize(LARGE))),
                1..10 => (random.u32(HOT_KEYS..), Some(random.usize(SMALL))),
                10..20 => (random.u32(..HOT_KEYS / 4), None),
                20..45 => (random.u32(..HOT_KEYS), Some(random.usize(LARGE))),
                _ => (random.u32(..HOT_KEYS), Some(random.usize(SMALL))),
            };
            // The history has the outcome.
            let _ = self.write(table, key, size).await;
            sleep(PAUSE).await;
        }
    }

    /// Writes a new value of this size, or without a size deletes the key. Records the write, and returns the value.
    pub(super) async fn write(
        &self,
        table: &str,
        key: u32,
        size: Option<usize>,
    ) -> Result<Vec<u8>, ClusterError> {
        let number = self.last.get() + 1;
        self.last.set(number);
        let record = |kind, details| {
            let argument = argument(&format!("{table}/{key}"), size.and(Some(number)));
            self.recorder.record(Process::Client(number), kind, "write", argument, details);
        };
        let value = size.map(|size| value(number, size));
        record(Kind::Invoke, Details::default());
        let written = match table {
            BUCKET => self.write_object(&key.to_string(), value.as_deref()).await,
            _ => self.write_key(table, &key.to_string(), value.clone()).await,
        };
        if let Err((outcome, why)) = written {
            record(outcome, Details::of(why.clone()));
            return Err(wrong(why));
        }
        record(Kind::Ok, Details::default());
        Ok(value.unwrap_or_default())
    }

    async fn write_key(
        &self,
        name: &str,
        key: &str,
        value: Option<Vec<u8>>,
    ) -> Result<(), Unacknowledged> {
        let table = self.client.table(name).await.map_err(failed)?;
        let context = match name {
            "siblings" => table.get(key).await.map_err(failed)?.context,
            _ => Context::none(),
        };
        let written = match value {
            Some(value) => table.put(key, value, &context).await,
            None => table.delete(key, &context).await,
        };
        written
            .map(drop)
            .map_err(|error| if error.is_unknown() { unknown(error) } else { failed(error) })
    }

    async fn write_object(&self, key: &str, value: Option<&[u8]>) -> Result<(), Unacknowledged> {
        let bucket = self.client.bucket(BUCKET).await.map_err(failed)?;
        match value {
            Some(value) => bucket.put(key, value, Put::default()).await.map(drop).map_err(unknown),
            None => bucket.delete(key, &Condition::default()).await.map(drop).map_err(unknown),
        }
    }
}

fn failed(error: impl ToString) -> Unacknowledged {
    (Kind::Fail, error.to_string())
}

fn unknown(error: impl ToString) -> Unacknowledged {
    (Kind::Info, error.to_string())
}

/// Reads all tables and the bucket, and checks the bytes of each value.
pub(super) async fn read_all(client: &Client) -> Result<Contents, ClusterError> {
    let mut contents = Contents::new();
    let mut add = |key: String, bytes: &[u8]| {
        let number = number_of(bytes).ok_or_else(|| {
            wrong(format!("{key} has {} bytes that no client wrote", bytes.len()))
        })?;
        contents.entry(key).or_default().push(number);
        Ok::<(), ClusterError>(())
    };
    for definition in client.record().tables.iter().filter(|it| it.name != BUCKET) {
        let name = &definition.name;
        let table = table(client, name).await?.with_timeout(COMMAND_TIMEOUT);
        for item in table.export().collect().await.map_err(wrong)? {
            let key = String::from_utf8_lossy(&item.key.partition);
            item.siblings.iter().try_for_each(|it| add(format!("{name}/{key}"), &it.bytes))?;
        }
    }
    let bucket = client.bucket(BUCKET).await.map_err(wrong)?;
    let mut rest = ListingRange::of("");
    loop {
        let listing = bucket.list(&rest).await.map_err(wrong)?;
        for object in &listing.objects {
            let found = bucket.get(&object.key, ..).await.map_err(wrong)?;
            let Some((_, mut reader)) = found else { continue };
            let mut bytes = Vec::new();
            while let Some(part) = reader.next().await.map_err(wrong)? {
                bytes.extend_from_slice(&part);
            }
            add(format!("{BUCKET}/{}", object.key), &bytes)?;
        }
        rest.after = listing.next.unwrap_or_default();
        if rest.after.is_empty() {
            return Ok(contents);
        }
    }
}

/// The number, followed by random bytes that cannot be compressed. They depend on the size, so a value that was cut is noticed.
fn value(number: i64, size: usize) -> Vec<u8> {
    let mut bytes = vec![0; size];
    Rng::with_seed(number.unsigned_abs() << 32 | size as u64).fill(&mut bytes);
    bytes[..8].copy_from_slice(&number.to_be_bytes());
    bytes
}

fn number_of(bytes: &[u8]) -> Option<i64> {
    let number = i64::from_be_bytes(*bytes.first_chunk()?);
    (value(number, bytes.len()) == bytes).then_some(number)
}
