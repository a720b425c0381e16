//! A table that the gateway has given out for one request.

use std::time::Duration;

use quoit_client::{Key, Level, Limits, ReadError, Reading, Table};
use tokio::time::Instant;

use crate::Refusal;

/// The table of a request, and the deadline of the request.
pub struct Target {
    /// The table, without the deadline.
    pub table: Table,
    /// The cluster's limits on keys and values.
    pub limits: Limits,
    pub(crate) deadline: Instant,
}

impl Target {
    /// Refuses a key that is longer than the cluster stores. `bytes` is the length of the partition key and the sort
    /// key together.
    pub fn check_key_length(&self, bytes: usize) -> Result<(), Refusal> {
        let bytes_max = self.limits.key_bytes_max as usize;
        if bytes <= bytes_max {
            return Ok(());
        }
        Err(Refusal::KeyTooLong { bytes, bytes_max })
    }

    /// Sets a new deadline, `timeout` from now.
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { deadline: Instant::now() + timeout, ..self }
    }

    /// The table, for an operation that must end before the deadline of the request.
    pub fn table_until_deadline(&self) -> Table {
        let left = self.deadline.saturating_duration_since(Instant::now());
        self.table.clone().with_timeout(left)
    }

    /// Reads a key, until the deadline of the request.
    pub async fn read(&self, key: &Key, level: Option<Level>) -> Result<Reading, ReadError> {
        let mut table = self.table_until_deadline();
        if let Some(level) = level {
            table = table.with_read_level(level);
        }
        table.get(key).await
    }
}
