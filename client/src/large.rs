//! Values of any length, which are written and read as streams.
//!
//! A value above the cluster's limit (4 MiB) cannot be sent in one request, and hundreds of megabytes should not be
//! in a program's memory at once. [`LargeValues`] splits its input into parts of 512 KiB, and writes each part
//! under its own key, so that the parts spread over the ring. Then it writes a short manifest under the value's
//! key, which names the parts. The manifest is an ordinary value, with siblings and contexts. GridFS (MongoDB) and
//! Astyanax (Cassandra) store large values in the same way.
//!
//! # What is promised
//! - A value becomes visible with its manifest, which is written after all parts were acknowledged at the write
//!   level of the parts table. The checksum of each part is verified when the part is read.
//! - When a value is replaced or deleted through [`LargeValues`], its parts are deleted right afterwards. A client
//!   that is still reading them gets [`LargeReadError::Gone`], and has to read the key again. The same happens to a
//!   client that found the old manifest, because it reads at a low level.
//! - Parts without a manifest remain if a writer crashes, or if a manifest is overwritten without having been read.
//!   They use space until [`LargeValues::sweep`] deletes them.

mod manifest;
mod reading;
mod sweep;
mod writing;

pub use reading::{LargeReadError, LargeReading, LargeValue, Parts};
pub use sweep::{SweepError, Swept};
pub use writing::LargeWriteError;

use quoit_ring::ConflictPolicy;

use crate::Table;

/// Length of a part in bytes. The last part of a value may be shorter.
pub const PART_BYTES: usize = 512 << 10;
/// Maximum number of parts that a read or a write has in flight.
const WINDOW: usize = 4;

/// Large values: a table with their manifests, and a table with their parts.
///
/// ```
/// # quoit_sandbox::with_large_values(async |films| {
/// # std::fs::write("cats.mp4", vec![7; 1 << 20])?;
/// let file = tokio::fs::File::open("cats.mp4").await?;
/// films.put("cats", file, None).await?;
/// for value in films.get("cats").await?.siblings {
///     let (mut parts, mut length) = (value.parts(), 0);
///     while let Some(bytes) = parts.next().await? {
///         length += bytes.len() as u64;
///     }
///     assert_eq!(length, value.length());
/// }
/// # Ok(()) });
/// ```
#[derive(Debug, Clone)]
pub struct LargeValues {
    values: Table,
    parts: Table,
}

/// Why two tables cannot be used for large values.
///
/// ```
/// # quoit_sandbox::with_table(async |carts| {
/// use quoit_client::large::{LargeTablesError, LargeValues};
///
/// let error = LargeValues::new(carts.clone(), carts).unwrap_err();
/// assert!(matches!(error, LargeTablesError::Same { .. }));
/// # Ok(()) });
/// ```
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
pub enum LargeTablesError {
    /// Both tables are the same. [`LargeValues::sweep`] could not distinguish values from parts.
    #[error(
        "{table} cannot be the table of the values and of their parts: make a table for the parts"
    )]
    Same {
        /// The table.
        table: String,
    },
    /// The table for the parts keeps siblings. Parts never change, so siblings would only waste space.
    #[error("{table} keeps siblings: make the table of the parts with the policy `latest`")]
    Siblings {
        /// The table.
        table: String,
    },
}

impl LargeValues {
    /// Stores manifests in `values`, which may have either policy, and parts in `parts`. The table `parts` must
    /// have the policy `latest`, and contain nothing else.
    ///
    /// ```
    /// # quoit_sandbox::with_client(async |client| {
    /// use quoit_client::TableOptions;
    /// use quoit_client::large::LargeValues;
    ///
    /// let options = TableOptions { replication: 1, ..TableOptions::default() };
    /// client.create_table("parts", options).await?;
    /// let films = LargeValues::new(client.table("carts").await?, client.table("parts").await?)?;
    /// assert!(films.get("cats").await?.siblings.is_empty());
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// If both tables are the same, or `parts` keeps siblings.
    pub fn new(values: Table, parts: Table) -> Result<Self, LargeTablesError> {
        let table = parts.name().to_owned();
        if parts.definition().id == values.definition().id {
            return Err(LargeTablesError::Same { table });
        }
        match parts.definition().options.policy {
            ConflictPolicy::Siblings => Err(LargeTablesError::Siblings { table }),
            // A part that is written twice is the same part.
            ConflictPolicy::Latest | ConflictPolicy::Register => {
                Ok(Self { values, parts: parts.idempotent(true) })
            }
        }
    }

    /// Both tables of this moment, for one operation. If they are replaced meanwhile, it fails: a manifest in one pair of tables
    /// says nothing about the parts in another.
    fn pinned(&self) -> Self {
        let record = self.values.driver.record();
        Self { values: self.values.pinned_in(&record), parts: self.parts.pinned_in(&record) }
    }
}
