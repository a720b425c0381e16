//! The sweep: deletes parts that have no manifest.

use std::collections::BTreeSet;
use std::time::Duration;

use super::LargeValues;
use super::manifest::{Manifest, UploadId};
use crate::{Context, ReadError, WriteError};

/// The result of a sweep.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Swept {
    /// Number of parts that were found.
    pub parts: u64,
    /// Number of parts that were deleted.
    pub deleted: u64,
}

/// Why a sweep stopped early. It may be repeated.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SweepError {
    /// A table could not be read.
    #[error("the tables could not be read completely: {0}")]
    Read(#[from] ReadError),
    /// A part could not be deleted.
    #[error("a part could not be deleted: {0}")]
    Write(#[from] WriteError),
}

impl LargeValues {
    /// Deletes the parts that have no manifest, and were written more than `older_than` ago by this machine's
    /// clock. `older_than` must exceed the duration of any upload, because parts have no manifest until their
    /// upload is complete. A day is a good value. A sweep reads both tables, and uses 16 bytes of memory per value.
    ///
    /// ```
    /// # quoit_sandbox::with_large_values(async |films| {
    /// use quoit_client::large::Swept;
    /// use std::time::Duration;
    ///
    /// let film = vec![7; 1 << 20];
    /// films.put("cats", &film[..], None).await?;
    /// // Parts with a manifest are never deleted, however old they are.
    /// assert_eq!(films.sweep(Duration::ZERO).await?, Swept { parts: 2, deleted: 0 });
    /// # Ok(()) });
    /// ```
    pub async fn sweep(&self, older_than: Duration) -> Result<Swept, SweepError> {
        let tables = self.pinned();
        // Take the time before reading the manifests: parts that are old enough by then have a manifest already, or
        // will never get one.
        let now = Duration::from_millis(tables.parts.driver.runtime.wall().0);
        let before = now.saturating_sub(older_than).as_millis();
        let mut known: BTreeSet<UploadId> = BTreeSet::new();
        let mut values = tables.values.export();
        while let Some(items) = values.next().await? {
            let siblings = items.iter().flat_map(|item| &item.siblings);
            let manifests = siblings.filter_map(|value| Manifest::decode(&value.bytes));
            known.extend(manifests.filter_map(|manifest| manifest.upload));
        }
        let mut swept = Swept::default();
        let mut parts = tables.parts.export();
        while let Some(items) = parts.next().await? {
            for item in items {
                let Some(upload) = UploadId::of_part(&item.key) else { continue };
                swept.parts += 1;
                let written = |at: u64| u128::from(at) < before;
                let is_old = item.siblings.iter().all(|value| written(value.written.wall().0));
                if is_old && !known.contains(&upload) {
                    tables.parts.delete(&item.key, &Context::none()).await?;
                    swept.deleted += 1;
                }
            }
        }
        Ok(swept)
    }
}
