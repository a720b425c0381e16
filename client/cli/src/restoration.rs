//! Gives a key exactly the values that it once had: all siblings, each with its time of expiry. `quoit import` does
//! this with the lines of a file, `quoit restore` with the rows of a snapshot. [`Destinations`] has the tables that both write to.

mod choice;
mod creation;
mod destinations;
mod staging;

use std::time::Duration;

use bytes::Bytes;
use quoit_client::{
    Cause, ConflictPolicy, Context, Expiry, Key, Limits, Profile, Table, Throttling, Value,
    WriteError,
};

use quoit_protocol::Backoff;
use tokio::time::{Instant, sleep};

use crate::clock::now_ms;

pub use choice::Choice;
pub(crate) use destinations::has_keys;
pub use destinations::{Destination, Destinations, Original};
pub use staging::is_staged;

/// Maximum number of times that the values of a key are written. If the client has sent one of several siblings
/// twice, the key may hold it twice, and all are written again.
const ROUNDS_MAX: u32 = 4;
/// For how long the write of a key is repeated while nodes refuse it as overloaded, and the pauses in between.
const OVERLOAD_PATIENCE: Duration = Duration::from_secs(10 * 60);
const OVERLOAD_PAUSES: Backoff = Backoff::new(100, 5_000);

/// The warning for a `register` table that gets earlier values.
pub const COUNTERS_GO_BACK: &str = "warning: counters in register tables go back to their earlier values, and hand out \
     sums again: if these are fencing tokens, add more to each counter than it may have counted since, before clients \
     use it";

/// A value for a key, and when it expires.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredValue {
    /// The value.
    pub bytes: Bytes,
    /// When the value expires.
    pub expiry: Expiry,
}

impl StoredValue {
    /// Whether the value has expired, by the clock of the nodes. That of this machine is `lead_ms` ahead.
    pub(crate) fn has_expired(&self, lead_ms: u64) -> bool {
        matches!(self.expiry, Expiry::AtMs(at_ms) if at_ms <= now_ms().saturating_sub(lead_ms))
    }
}

/// Writes the values of keys into a table.
#[derive(Debug, Clone)]
pub struct Restoration {
    table: Table,
    nodes: KnownNodes,
}

/// What the writes must know about the nodes.
#[derive(Debug, Clone, Default)]
struct KnownNodes {
    /// How far the clock of this machine is ahead of the nodes.
    lead_ms: u64,
    limits: Limits,
}

/// The table that is written to: one in a cluster or, in tests, one in memory.
trait Target: Sync {
    fn keeps_siblings(&self) -> bool;

    /// Reads the values of a key, and the context that covers them.
    fn get(
        &self,
        key: &Key,
    ) -> impl Future<Output = Result<(Vec<Value>, Context), WriteError>> + Send;

    /// Writes a value. Returns whether it was sent several times, so that the key may hold it twice.
    fn put(
        &self,
        key: &Key,
        value: StoredValue,
        context: &Context,
    ) -> impl Future<Output = Result<bool, WriteError>> + Send;
}

impl Target for Table {
    fn keeps_siblings(&self) -> bool {
        self.definition().options.policy == ConflictPolicy::Siblings
    }

    async fn get(&self, key: &Key) -> Result<(Vec<Value>, Context), WriteError> {
        let reading = Table::get(self, key).await.map_err(WriteError::Read)?;
        Ok((reading.siblings, reading.context))
    }

    async fn put(
        &self,
        key: &Key,
        value: StoredValue,
        context: &Context,
    ) -> Result<bool, WriteError> {
        // The nodes derive the expiry of an item from the table's present schema, and refuse any other.
        let expiry = if self.schema().is_some() { Expiry::TableDefault } else { value.expiry };
        let table = self.clone().with_expiry(expiry);
        let written = Table::put(&table, key, value.bytes, context).await?;
        Ok(written.service.trail.attempts > 1)
    }
}

impl Restoration {
    /// How far the clock of this machine is ahead of the nodes. The client must just have connected.
    pub fn clock_lead_ms(client: &quoit_client::Client) -> u64 {
        now_ms().saturating_sub(client.time_of_record().wall().0)
    }

    /// Creates a restoration into this table, with the levels and other settings of the handle. Values expire by the clock of the
    /// nodes, which is `lead_ms` behind that of this machine.
    pub fn new(table: Table, lead_ms: u64, limits: Limits) -> Self {
        Self { table, nodes: KnownNodes { lead_ms, limits } }
    }

    /// The table.
    pub fn table(&self) -> &Table {
        &self.table
    }

    /// Whether the table keeps siblings. Otherwise a key can have only one value.
    pub fn keeps_siblings(&self) -> bool {
        Target::keeps_siblings(&self.table)
    }

    /// Replaces the values of a key by these, without those that have expired. Without `reads_first`, a table that
    /// keeps siblings must not have the key yet. Returns `false` if nothing was written, because the key holds exactly
    /// these values, or all have expired.
    pub async fn replace(
        &self,
        key: &Key,
        values: &[StoredValue],
        reads_first: bool,
    ) -> Result<bool, WriteError> {
        if self.nodes.are_too_many(values) {
            let exempt = self.table.with_profile(&Profile::new().throttling(Throttling::Exempt));
            return self.nodes.replace_patiently(&exempt, key, values, reads_first).await;
        }
        self.nodes.replace_patiently(&self.table, key, values, reads_first).await
    }
}

impl KnownNodes {
    /// Waits while the cluster is overloaded. Nobody waits for a single key of a copy, and a failure would end all of it.
    async fn replace_patiently(
        &self,
        table: &impl Target,
        key: &Key,
        values: &[StoredValue],
        mut reads_first: bool,
    ) -> Result<bool, WriteError> {
        let (began, mut pauses) = (Instant::now(), OVERLOAD_PAUSES);
        loop {
            match self.replace(table, key, values, reads_first).await {
                Err(error)
                    if error.class() == Cause::Overloaded.not_done()
                        && began.elapsed() < OVERLOAD_PATIENCE =>
                {
                    sleep(pauses.pause()).await
                }
                result => return result,
            }
            // Some of the siblings may have been written.
            reads_first |= table.keeps_siblings();
        }
    }

    /// Whether a key has more siblings than writers may add. Both sides of an outage can fill a key up to the limit.
    fn are_too_many(&self, values: &[StoredValue]) -> bool {
        values.len() > usize::from(self.limits.siblings_max)
    }

    async fn replace(
        &self,
        table: &impl Target,
        key: &Key,
        values: &[StoredValue],
        mut reads_first: bool,
    ) -> Result<bool, WriteError> {
        let values: Vec<StoredValue> =
            values.iter().filter(|value| !value.has_expired(self.lead_ms)).cloned().collect();
        if values.is_empty() {
            return Ok(false);
        }
        let bytes: usize = values.iter().map(|value| value.bytes.len()).sum();
        let is_too_large = values.len() > 1 && bytes > self.limits.set_bytes_max as usize;
        for round in 0..ROUNDS_MAX {
            let mut context = Context::none();
            if reads_first {
                let (held, covering) = table.get(key).await?;
                if !covering.is_partial() && are_same(&held, &values) {
                    return Ok(round > 0);
                }
                if table.keeps_siblings() {
                    context = covering;
                }
            }
            if is_too_large {
                // The first write would replace what the key holds, and a later one would be refused.
                let message = format!(
                    "the siblings of the key have {bytes} bytes, which exceeds limits.set_bytes_max"
                );
                return Err(WriteError::TooManySiblings { message });
            }
            // If the key has more siblings than one answer can hold, the others must be replaced as well.
            let mut is_done = !context.is_partial();
            for (index, value) in values.iter().enumerate() {
                // The context replaces what was read, but not the other new values. Older nodes refuse siblings beyond their
                // limit. If there are that many, only the last one replaces anything, so that a refusal loses no value.
                let replaces = !self.are_too_many(&values) || index + 1 == values.len();
                let context = if replaces { context.clone() } else { Context::none() };
                let may_be_there_twice = table.put(key, value.clone(), &context).await?;
                is_done &= !may_be_there_twice;
            }
            if is_done || !table.keeps_siblings() {
                return Ok(true);
            }
            reads_first = true;
        }
        Ok(true)
    }
}

/// Whether a key holds exactly these values, in any order.
fn are_same(held: &[Value], wanted: &[StoredValue]) -> bool {
    let expires_as = |held: &Value, wanted: &StoredValue| match (wanted.expiry, held.expires) {
        (Expiry::Never, None) => true,
        (Expiry::AtMs(at_ms), Some(expires)) => at_ms == expires.wall().0,
        // A time to live begins anew with each write.
        _ => false,
    };
    let mut left: Vec<&Value> = held.iter().collect();
    wanted.iter().all(|wanted| {
        let is_it = |held: &&Value| held.bytes == wanted.bytes && expires_as(held, wanted);
        left.iter().position(is_it).map(|at| left.swap_remove(at)).is_some()
    }) && left.is_empty()
}

#[cfg(test)]
mod tests;
