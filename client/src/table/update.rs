//! Updates: read, change and write a key, and repeat that while others write the key at the same time.

use bytes::Bytes;
use quoit_protocol::Key;
use quoit_protocol::change::{KeyAction, KeyCondition};
use quoit_ring::ConflictPolicy;

use crate::runtime::Backoff;
use crate::table::change::ChangeFailure;
use crate::{Context, IntoKey, ReadError, Reading, Table, Value, WriteError, Written};

/// Maximum number of rounds of an update.
const ROUNDS_MAX: u32 = 16;
/// The upper limits of the pauses between rounds.
const PAUSES: Backoff = Backoff::new(1, 64);

/// The change that an update makes.
///
/// ```
/// # quoit_sandbox::with_table(async |carts| {
/// use quoit_client::Change;
///
/// carts.update("alice", |_| Change::Put("3 apples".into())).await?;
/// carts.update("alice", |siblings| if siblings.len() > 1 { Change::Delete } else { Change::Keep }).await?;
/// assert!(!carts.get("alice").await?.is_absent());
/// # Ok(()) });
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// Replace everything that was read by this value.
    Put(Bytes),
    /// Delete everything that was read.
    Delete,
    /// Change nothing.
    Keep,
}

impl<T: Into<Bytes>> From<T> for Change {
    fn from(value: T) -> Self {
        Self::Put(value.into())
    }
}

/// The result of a successful update.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Updated {
    /// The last write; `None` if nothing was changed.
    pub written: Option<Written>,
    /// Number of rounds. Each reads the key once.
    pub rounds: u32,
}

/// Why an update failed.
///
/// ```
/// # quoit_sandbox::with_client(async |client| {
/// use quoit_client::{TableOptions, UpdateError};
///
/// let options = TableOptions { replication: 1, ..TableOptions::default() };
/// client.create_table("prices", options).await?;
/// let outcome = client.table("prices").await?.update("apples", |_| "2".into()).await;
/// assert!(matches!(outcome, Err(UpdateError::Latest { .. })));
/// # Ok(()) });
/// ```
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum UpdateError {
    /// Nothing was written. In a `latest` table, two concurrent updates would see the same value, and one of them
    /// would be lost unnoticed. Create the table with the policy `siblings` or `register`.
    #[error(
        "not updated: the table {table} keeps only the latest write, so one of two concurrent updates could be \
         lost; create a table with the policy `siblings` or `register`"
    )]
    Latest {
        /// The table.
        table: String,
    },
    /// The key could not be read. This round has written nothing.
    #[error("not updated: {0}")]
    Read(#[source] ReadError),
    /// The write failed, or its outcome is unknown ([`WriteError::is_unknown`]).
    #[error(transparent)]
    Write(WriteError),
    /// Other clients wrote the key in every round. The changes are stored as siblings of theirs. Try again, and
    /// update this key less often. Only in `siblings` tables.
    #[error(
        "written, but only as a sibling of other clients' values, {rounds} times in a row: too many clients \
         write this key"
    )]
    Contended {
        /// Number of rounds.
        rounds: u32,
    },
    /// Nothing was written, because other clients changed the key in every round. Try again, and update this key less
    /// often. Only in `register` tables, which can also add without a read ([`Table::add`]).
    #[error(
        "not updated: other clients have changed the key {rounds} times in a row between the read and the write"
    )]
    Overtaken {
        /// Number of rounds.
        rounds: u32,
    },
}

impl UpdateError {
    /// Whether the change may be done nonetheless, now or later.
    pub fn is_unknown(&self) -> bool {
        matches!(self, Self::Write(error) if error.is_unknown())
    }
}

impl Table {
    /// Reads a key, calls `change` with its siblings, and writes the result in their place. If another client has
    /// written the key in the meantime, the update starts again, so `change` may be called more than once.
    ///
    /// - In a `siblings` table, the values of both clients are stored then, and `change` gets both. It must be able to
    ///   merge them.
    /// - In a `register` table, nothing was written then, and `change` gets the value of the other client. It never
    ///   gets more than one.
    /// - `latest` tables do not support this.
    ///
    /// ```
    /// # quoit_sandbox::with_table(async |carts| {
    /// // A counter: concurrent increments must not be lost.
    /// for _ in 0..3 {
    ///     carts
    ///         .update("visits", |siblings| {
    ///             let read = |bytes: &[u8]| std::str::from_utf8(bytes).ok()?.parse::<u64>().ok();
    ///             let most = siblings.iter().filter_map(|it| read(&it.bytes)).max().unwrap_or(0);
    ///             (most + 1).to_string().into()
    ///         })
    ///         .await?;
    /// }
    /// assert_eq!(carts.get("visits").await?.single().unwrap().bytes, "3");
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// See [`UpdateError`]. No error loses a value.
    pub async fn update(
        &self,
        key: impl IntoKey,
        mut change: impl FnMut(&[Value]) -> Change,
    ) -> Result<Updated, UpdateError> {
        if self.definition.options.policy == ConflictPolicy::Latest {
            return Err(UpdateError::Latest { table: self.name().to_owned() });
        }
        let key = key.into_key();
        let mut pauses = PAUSES;
        for rounds in 1..=ROUNDS_MAX {
            let Reading { mut siblings, context, .. } =
                self.get(key.clone()).await.map_err(UpdateError::Read)?;
            siblings.sort_by_key(|value| value.written);
            let value = match change(&siblings) {
                Change::Put(value) => Some(value),
                Change::Delete => None,
                Change::Keep => return Ok(Updated { written: None, rounds }),
            };
            let written = self.write_change(key.clone(), value, context).await;
            if let Some(written) = written.map_err(UpdateError::Write)? {
                return Ok(Updated { written: Some(written), rounds });
            }
            self.driver.runtime.give_way(pauses.pause()).await;
        }
        let rounds = ROUNDS_MAX;
        Err(if self.is_register() {
            UpdateError::Overtaken { rounds }
        } else {
            UpdateError::Contended { rounds }
        })
    }

    /// Writes the new value of a key that was read with `context`, or deletes the key. Returns `None` if another client
    /// has written the key since. Then a `siblings` table has both values, and a `register` table only the other one.
    async fn write_change(
        &self,
        key: Key,
        value: Option<Bytes>,
        context: Context,
    ) -> Result<Option<Written>, WriteError> {
        if self.is_register() {
            let action = value.map_or(KeyAction::Delete, KeyAction::put);
            let unchanged = KeyCondition::Context(context.bytes);
            return match self.change_register(key, unchanged, action, None).await {
                Ok(changed) => Ok(Some(changed.written)),
                Err(ChangeFailure::NotMet(_)) => Ok(None),
                Err(ChangeFailure::Failed { error, .. }) => Err(error),
            };
        }
        let written = self.write(key, value, &context).await?;
        // If the write has no siblings, its context is a new one, which covers it. Otherwise it is the old context.
        Ok((written.context != context).then_some(written))
    }
}
