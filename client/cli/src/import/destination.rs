//! The table to which an import writes.

use std::future::Future;

use quoit_client::{FailureCode, Key, WriteError};

use crate::restoration::{Restoration, StoredValue};

/// A table that takes the rows of an import: one in a cluster or, in tests, one in memory.
pub(crate) trait Destination {
    /// Whether a key can have several values (siblings).
    fn keeps_siblings(&self) -> bool;

    /// Replaces all values of the key by these.
    fn write(
        &self,
        key: Key,
        values: Vec<StoredValue>,
    ) -> impl Future<Output = Result<(), WriteError>> + Send + 'static;
}

impl Destination for Restoration {
    fn keeps_siblings(&self) -> bool {
        Self::keeps_siblings(self)
    }

    fn write(
        &self,
        key: Key,
        values: Vec<StoredValue>,
    ) -> impl Future<Output = Result<(), WriteError>> + Send + 'static {
        let restoration = self.clone();
        async move {
            // In a table that keeps only the latest value, a write replaces every earlier one without reading it.
            let reads_first = restoration.keeps_siblings();
            match restoration.replace(&key, &values, reads_first).await {
                // An index refuses the value. But an earlier import may have stored the value before it created the index.
                Err(WriteError::Refused { code: FailureCode::Invalid, .. })
                    if !reads_first && restoration.table().definition().is_tracked() =>
                {
                    restoration.replace(&key, &values, true).await.map(drop)
                }
                result => result.map(drop),
            }
        }
    }
}
