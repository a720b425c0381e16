//! Functions of [`Table`] for many keys at once.

use std::collections::VecDeque;

use bytes::Bytes;

use crate::table::BegunGet;
use crate::table::write::BegunWrite;
use crate::{Context, IntoKey, Key, ReadError, Reading, Table, WriteError, Written};

/// Maximum number of requests in flight per call.
const WINDOW: usize = 256;

impl Table {
    /// Reads many keys at once, each through its own coordinator. Returns the results in the order of the keys. An
    /// error of one key does not affect the others. The result is not a snapshot of one point in time.
    ///
    /// ```
    /// # quoit_sandbox::with_table(async |carts| {
    /// carts.replace("alice", "3 apples").await?;
    /// let mut counts = Vec::new();
    /// for reading in carts.get_many(["alice", "bob"]).await {
    ///     counts.push(reading?.siblings.len());
    /// }
    /// assert_eq!(counts, [1, 0]);
    /// # Ok(()) });
    /// ```
    pub async fn get_many<K: IntoKey>(
        &self,
        keys: impl IntoIterator<Item = K>,
    ) -> Vec<Result<Reading, ReadError>> {
        let mut outcomes = Vec::new();
        let mut under_way: VecDeque<Result<BegunGet, ReadError>> = VecDeque::new();
        for key in keys {
            if under_way.len() >= WINDOW
                && let Some(first) = under_way.pop_front()
            {
                outcomes.push(self.end_get(first).await);
            }
            under_way.push_back(self.begin_get(key.into_key()));
        }
        for begun in under_way {
            outcomes.push(self.end_get(begun).await);
        }
        outcomes
    }

    /// Writes many keys at once, each through its own coordinator, and each like [`Table::put`]. Returns the
    /// results in the order of the writes. This is no transaction: an error of one write does not affect the
    /// others. Writes of the same key are made one after the other.
    ///
    /// ```
    /// # quoit_sandbox::with_table(async |carts| {
    /// use quoit_client::Context;
    ///
    /// let writes = (0..100).map(|n| (format!("key {n}"), "value", Context::none()));
    /// let failed = carts.put_many(writes).await.into_iter().filter(Result::is_err).count();
    /// assert_eq!(failed, 0);
    /// # Ok(()) });
    /// ```
    pub async fn put_many<K: IntoKey, V: Into<Bytes>>(
        &self,
        writes: impl IntoIterator<Item = (K, V, Context)>,
    ) -> Vec<Result<Written, WriteError>> {
        let mut outcomes = Vec::new();
        let mut under_way: VecDeque<(Key, Result<BegunWrite, WriteError>)> = VecDeque::new();
        for (key, value, context) in writes {
            let key = key.into_key();
            while (under_way.len() >= WINDOW || under_way.iter().any(|(other, _)| *other == key))
                && let Some((_, first)) = under_way.pop_front()
            {
                outcomes.push(self.end_write(first).await);
            }
            under_way.push_back((key.clone(), self.begin_write(key, Some(value.into()), &context)));
        }
        for (_, begun) in under_way {
            outcomes.push(self.end_write(begun).await);
        }
        outcomes
    }
}
