//! Writes rows into a cluster, with a limited number in flight.
//!
//! Each row is a new write that replaces what the key holds now, so it wins over everything that was written since
//! the snapshot. A key that holds the same values already is skipped. Therefore a merge that was interrupted can be
//! continued by running it again, and a repeated one changes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;
use std::sync::Arc;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use quoit_admin::Notation;
use quoit_cli::{CommandError, Progress, Restoration, note};
use quoit_client::objects::ObjectError;
use quoit_client::{Expiry, FailureCode, Key, WriteError};
use quoit_ring::{Table, TableId};
use tokio::sync::mpsc;

use super::merge::Row;
use super::objects::Buckets;

/// Maximum size of the rows in flight, in bytes. One row is always allowed.
const IN_FLIGHT_BYTES_MAX: usize = 64 << 20;
/// Size of the buffers for one large object, in bytes.
const TRANSFER_BYTES_MAX: u64 = 12 << 20;

/// The table into which the rows of a table are written.
pub(super) struct Target {
    /// The name that the table has for users, or gets when it is whole.
    pub(super) name: String,
    pub(super) restoration: Restoration,
    /// Whether the restore has just created the table, so that it is empty.
    pub(super) is_new: bool,
    /// Set if the table is a bucket.
    pub(super) buckets: Option<Buckets>,
    /// Set if the table holds volumes.
    pub(super) volumes: Option<Arc<quoit_volumes::Restoration>>,
}

/// Counts of a table's restored rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Tally {
    pub(super) keys: u64,
    pub(super) values: u64,
    pub(super) bytes: u64,
    /// Keys that held the same values already, and were skipped.
    pub(super) same: u64,
    /// Keys with a value that will expire.
    pub(super) expiring: u64,
}

/// The keys whose values the cluster has refused, by its limits or for a feed or an index. The restore goes on with the other keys.
#[derive(Debug, Default)]
pub(super) struct Refusals {
    pub(super) count: u64,
    /// The first of these keys, with its table and the reason.
    pub(super) first: Option<String>,
    /// Whether the table of the first key has a feed or indexes.
    pub(super) is_tracked: bool,
    /// The tables that have refused keys.
    pub(super) tables: BTreeSet<TableId>,
}

impl Refusals {
    fn add(&mut self, target: &Target, key: &Key, reason: &str) {
        let table = target.restoration.table().definition();
        self.count += 1;
        self.tables.insert(table.id);
        if self.first.is_none() {
            self.first = Some(format!("{} of {}: {reason}", key_text(table, key), target.name));
            self.is_tracked = table.is_tracked();
        }
    }
}

impl Tally {
    pub(super) fn take(&mut self, row: &Row) {
        self.keys += 1;
        self.expiring +=
            u64::from(row.values.iter().any(|it| matches!(it.expiry, Expiry::AtMs(_))));
        self.values += row.values.len() as u64;
        self.bytes += row.object_bytes.unwrap_or(row.bytes() as u64);
    }
}

impl Row {
    pub(super) fn bytes(&self) -> usize {
        let key = self.key.partition.len() + self.key.sort.len();
        key + self.values.iter().map(|value| value.bytes.len()).sum::<usize>()
    }

    /// The memory that the row takes while it is written.
    fn weight(&self) -> usize {
        self.bytes() + self.object_bytes.unwrap_or(0).min(TRANSFER_BYTES_MAX) as usize
    }
}

struct Done {
    row: Row,
    /// Whether the key was written, or skipped.
    result: Result<bool, Failure>,
}

enum Failure {
    Key(WriteError),
    Object(ObjectError),
    Piece(quoit_volumes::Error),
}

type Write<'a> = Pin<Box<dyn Future<Output = Done> + Send + 'a>>;

/// Writes the rows of a restore.
pub(super) struct Writer<'a> {
    targets: &'a BTreeMap<TableId, Target>,
    in_flight_max: usize,
    in_flight: FuturesUnordered<Write<'a>>,
    bytes_in_flight: usize,
    pub(super) tallies: BTreeMap<TableId, Tally>,
    pub(super) refusals: Refusals,
    /// Number of objects of which the folders lack a chunk.
    pub(super) incomplete: u64,
}

impl<'a> Writer<'a> {
    pub(super) fn new(targets: &'a BTreeMap<TableId, Target>, in_flight_max: usize) -> Self {
        let (in_flight, tallies) = (FuturesUnordered::new(), BTreeMap::new());
        Self {
            targets,
            in_flight_max,
            in_flight,
            bytes_in_flight: 0,
            tallies,
            refusals: Refusals::default(),
            incomplete: 0,
        }
    }

    /// Writes all rows that `rows` delivers. Returns when nothing is in flight any more, also after an error.
    pub(super) async fn run(
        &mut self,
        rows: &mut mpsc::Receiver<Vec<Row>>,
        progress: &mut Progress,
    ) -> Result<(), CommandError> {
        let mut result = Ok(());
        'rows: while let Some(batch) = rows.recv().await {
            for row in batch {
                result = self.take(row, progress).await;
                if result.is_err() {
                    break 'rows;
                }
            }
        }
        while !self.in_flight.is_empty() {
            let reaped = self.reap(progress).await;
            result = result.and(reaped);
        }
        result
    }

    async fn take(&mut self, row: Row, progress: &mut Progress) -> Result<(), CommandError> {
        let Some(target) = self.targets.get(&row.table) else { return Ok(()) };
        let bytes = row.weight();
        while !self.in_flight.is_empty()
            && (self.in_flight.len() >= self.in_flight_max
                || self.bytes_in_flight + bytes > IN_FLIGHT_BYTES_MAX)
        {
            self.reap(progress).await?;
        }
        self.bytes_in_flight += bytes;
        self.in_flight.push(Box::pin(async move {
            // The futures of pieces and objects are large. Without their boxes, each plain key would copy that much.
            let result = match (&target.buckets, &target.volumes) {
                (_, Some(volumes)) => Box::pin(volumes.copy(&row.key, row.values[0].bytes.clone()))
                    .await
                    .map(|()| true)
                    .map_err(Failure::Piece),
                (Some(buckets), _) => {
                    Box::pin(buckets.restore(&row)).await.map_err(Failure::Object)
                }
                // A table that was just created is empty. Any other is read first, so that equal values are skipped.
                (None, None) => target
                    .restoration
                    .replace(&row.key, &row.values, !target.is_new)
                    .await
                    .map_err(Failure::Key),
            };
            Done { row, result }
        }));
        Ok(())
    }

    async fn reap(&mut self, progress: &mut Progress) -> Result<(), CommandError> {
        let Some(Done { row, result }) = self.in_flight.next().await else { return Ok(()) };
        self.bytes_in_flight -= row.weight();
        let target = &self.targets[&row.table];
        let table = target.restoration.table().definition();
        let named = || key_text(table, &row.key);
        let is_written = match result {
            Ok(is_written) => is_written,
            Err(Failure::Key(
                WriteError::Refused { code: FailureCode::Invalid, message, .. }
                | WriteError::TooManySiblings { message },
            )) => {
                self.refusals.add(target, &row.key, &message);
                return Ok(());
            }
            Err(Failure::Key(error @ WriteError::TooLarge { .. })) => {
                self.refusals.add(target, &row.key, &error.to_string());
                return Ok(());
            }
            Err(Failure::Object(ObjectError::Missing(_) | ObjectError::Unreadable(_))) => {
                note(&format!(
                    "{} of {} is not restored: the folders lack a part of its object",
                    named(),
                    target.name
                ));
                self.incomplete += 1;
                return Ok(());
            }
            Err(Failure::Object(error)) => return Err(CommandError::from(error).prefixed(&named())),
            Err(Failure::Piece(error)) => {
                return Err(quoit_nbd::failure(error).prefixed(&target.name));
            }
            Err(Failure::Key(error)) => return Err(CommandError::from(error).prefixed(&named())),
        };
        let tally = self.tallies.entry(row.table).or_default();
        tally.take(&row);
        tally.same += u64::from(!is_written);
        let (bytes, keys) = self
            .tallies
            .values()
            .fold((0, 0), |(bytes, keys), tally| (bytes + tally.bytes, keys + tally.keys));
        progress.set(bytes, keys);
        Ok(())
    }
}

/// A key, as messages name it.
pub(super) fn key_text(table: &Table, key: &Key) -> String {
    let key = Notation::of(table).written_key(key);
    let key = String::from_utf8_lossy(&key.partition);
    format!("key {:?}", key.chars().take(80).collect::<String>())
}
