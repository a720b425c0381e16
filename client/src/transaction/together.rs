//! Reads several keys at one moment, and updates them with optimistic concurrency control.

use super::{Action, Committed, KeyResult, Obstacle, TransactionError};
use crate::runtime::Backoff;
use crate::{Change, Client, IntoKey, Key, Table, Value};

/// Maximum number of rounds of an update. With their pauses, they take about 7 s.
const ROUNDS_MAX: u32 = 64;
/// The upper limits of the pauses between rounds. They are greater than for single keys, because a round takes longer.
const PAUSES: Backoff = Backoff::new(1, 256);

/// The result of a successful [`Client::update_together`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct UpdatedTogether {
    /// The transaction of the last round; `None` if nothing was changed.
    pub committed: Option<Committed>,
    /// Number of rounds. Each reads the keys once.
    pub rounds: u32,
}

impl Client {
    /// Reads up to 100 keys of `register` tables as they were at one moment. Returns a result for each key, in their order.
    ///
    /// This writes nothing and delays no writer, unless the keys change all the time.
    ///
    /// # Errors
    /// See [`TransactionError`].
    pub async fn read_together<'a, K: IntoKey>(
        &self,
        keys: impl IntoIterator<Item = (&'a Table, K)>,
    ) -> Result<Vec<KeyResult>, TransactionError> {
        let reads =
            keys.into_iter().fold(self.transaction(), |it, (table, key)| it.get(table, key));
        Ok(reads.run().await?.results.expect("the session has checked that a read has results"))
    }

    /// Reads keys at one moment, calls `change` with their values, and makes the changes that it returns, one for each key. If any of the
    /// keys has changed in the meantime, nothing is written, and the update starts again. So `change` may be called more than once.
    ///
    /// ```
    /// # quoit_sandbox::with_client(async |client| {
    /// # let policy = quoit_client::ConflictPolicy::Register;
    /// # client.create_table("accounts", quoit_client::TableOptions { policy, replication: 1, ..Default::default() }).await?;
    /// use quoit_client::{Change, Value};
    ///
    /// let accounts = client.table("accounts").await?;
    /// accounts.replace("ann", "100").await?;
    /// let balance = |value: &Option<Value>| -> Option<u64> { str::from_utf8(&value.as_ref()?.bytes).ok()?.parse().ok() };
    /// client
    ///     .update_together([(&accounts, "ann"), (&accounts, "ben")], |values| {
    ///         match (balance(&values[0]).unwrap_or(0), balance(&values[1]).unwrap_or(0)) {
    ///             (ann @ 30.., ben) => [(ann - 30).to_string().into(), (ben + 30).to_string().into()],
    ///             _ => [Change::Keep, Change::Keep],
    ///         }
    ///     })
    ///     .await?;
    /// assert_eq!(accounts.get("ben").await?.single().unwrap().bytes, "30");
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// See [`TransactionError`]. An unknown outcome is reported as [`TransactionError::Write`], because another update would be another
    /// transaction.
    pub async fn update_together<'a, K: IntoKey, C: IntoIterator<Item = Change>>(
        &self,
        keys: impl IntoIterator<Item = (&'a Table, K)>,
        mut change: impl FnMut(&[Option<Value>]) -> C,
    ) -> Result<UpdatedTogether, TransactionError> {
        let keys: Vec<_> = keys.into_iter().map(|(table, key)| (table, key.into_key())).collect();
        let mut pauses = PAUSES;
        for rounds in 1..=ROUNDS_MAX {
            match self.update_once(&keys, &mut change).await {
                Ok(committed) => return Ok(UpdatedTogether { committed, rounds }),
                Err(error) if error.is_refused_only_for(|it| !matches!(it, Obstacle::Unfit(_))) => {
                }
                Err(TransactionError::Unknown { error, .. }) => {
                    return Err(TransactionError::Write(error));
                }
                Err(error) => return Err(error),
            }
            self.driver.runtime.give_way(pauses.pause()).await;
        }
        Err(TransactionError::Overtaken { rounds: ROUNDS_MAX })
    }

    async fn update_once<C: IntoIterator<Item = Change>>(
        &self,
        keys: &[(&Table, Key)],
        change: &mut impl FnMut(&[Option<Value>]) -> C,
    ) -> Result<Option<Committed>, TransactionError> {
        let results = self.read_together(keys.to_vec()).await?;
        let (values, contexts): (Vec<_>, Vec<_>) =
            results.into_iter().map(|result| (result.value, result.context)).unzip();
        let changes: Vec<Change> = change(&values).into_iter().take(keys.len() + 1).collect();
        if changes.len() != keys.len() {
            let reason = format!(
                "an update of {0} keys must return {0} changes: return `Change::Keep` for a key that stays",
                keys.len()
            );
            return Err(TransactionError::Invalid { reason });
        }
        if changes.iter().all(|change| *change == Change::Keep) {
            return Ok(None);
        }
        let mut commit = self.transaction();
        for (((table, key), change), context) in keys.iter().zip(changes).zip(&contexts) {
            // Keys that stay are checked too, because the new values may depend on them.
            commit = commit.action(table, key, Action::from(change).only_if(context));
        }
        commit.run().await.map(Some)
    }
}
