//! Deletes all items of a partition key.

use std::collections::VecDeque;

use quoit_ring::ConflictPolicy;

use crate::{Item, KeyPart, ScanRange, Table, WriteError};

/// Maximum number of deletions in flight per call.
const WINDOW: usize = 64;

/// Why not all items of a partition key were deleted. Call the function again to continue.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[error("{deleted} items were deleted, and others may be left")]
#[non_exhaustive]
pub struct DeletePartitionError {
    /// Number of items whose deletion was acknowledged.
    pub deleted: u64,
    /// The first failure; or, if there is any, one whose outcome is unknown.
    #[source]
    pub error: WriteError,
}

impl Table {
    /// Deletes all items of a partition key, with and without a sort key, and returns their number.
    ///
    /// The items are read and deleted one by one, at the levels of this handle. So this is no transaction: readers may
    /// see some of them deleted and others not. If R + W > N, every item is deleted whose write was acknowledged before
    /// the call. A write during the call may be deleted or not. In a `siblings` table, only values that were read are.
    ///
    /// ```
    /// # quoit_sandbox::with_table(async |diary| {
    /// diary.replace("alice", "Alice's diary").await?;
    /// diary.replace(("alice", "monday"), "rain").await?;
    /// assert_eq!(diary.delete_partition("alice").await?, 2);
    /// assert!(diary.get(("alice", "monday")).await?.is_absent());
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// See [`DeletePartitionError`].
    pub async fn delete_partition(
        &self,
        partition: impl KeyPart,
    ) -> Result<u64, DeletePartitionError> {
        let mut deleted = 0;
        let mut pages = self.scan(partition, ScanRange::default());
        loop {
            let outcome = match pages.next().await {
                Ok(None) => return Ok(deleted),
                Ok(Some(items)) => self.delete_items(items, &mut deleted).await,
                Err(error) => Err(WriteError::Read(error)),
            };
            outcome.map_err(|error| DeletePartitionError { deleted, error })?;
        }
    }

    /// Deletes the items of a page. After a failure, waits for the deletions in flight, so that the count is exact.
    async fn delete_items(&self, items: Vec<Item>, deleted: &mut u64) -> Result<(), WriteError> {
        let has_siblings = self.definition.options.policy == ConflictPolicy::Siblings;
        // Such a context covers only the siblings that have fitted into the answer.
        let is_large =
            |item: &Item| has_siblings && (item.context.is_none() || item.context.is_partial());
        let (large, others): (Vec<Item>, Vec<Item>) = items.into_iter().partition(is_large);
        for item in large {
            self.delete_siblings(&item).await?;
            *deleted += 1;
        }
        let mut others = others.into_iter();
        let mut under_way = VecDeque::new();
        let mut failure: Option<WriteError> = None;
        loop {
            let room = if failure.is_none() { WINDOW - under_way.len() } else { 0 };
            for Item { key, context, .. } in others.by_ref().take(room) {
                under_way.push_back(self.begin_write(key, None, &self.replacing(context)));
            }
            let Some(first) = under_way.pop_front() else { return failure.map_or(Ok(()), Err) };
            match self.end_write(first).await {
                Ok(_) => *deleted += 1,
                Err(error) if failure.is_none() || error.is_unknown() => failure = Some(error),
                Err(_) => {}
            }
        }
    }

    /// Deletes an item with more siblings than one answer holds.
    async fn delete_siblings(&self, item: &Item) -> Result<(), WriteError> {
        loop {
            let context = self.get(&item.key).await.map_err(WriteError::Read)?.context;
            self.delete(&item.key, &context).await?;
            if !context.is_partial() {
                return Ok(());
            }
        }
    }
}
