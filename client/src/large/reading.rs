//! Reading large values.

use std::collections::VecDeque;

use bytes::Bytes;
use quoit_ring::HybridTime;

use super::manifest::Manifest;
use super::{LargeValues, WINDOW};
use crate::table::BegunGet;
use crate::{Context, IntoKey, Key, ReadError, Table};

/// Why a large value cannot be read, or not completely.
///
/// ```
/// # quoit_sandbox::with_large_values(async |films| {
/// use quoit_client::large::LargeReadError;
///
/// let film = vec![7; 1 << 20];
/// films.put("cats", &film[..], None).await?;
/// let reading = films.get("cats").await?;
/// films.delete("cats", &reading).await?;
/// let outcome = reading.siblings[0].parts().next().await;
/// assert_eq!(outcome, Err(LargeReadError::Gone { part: 0 }));
/// # Ok(()) });
/// ```
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LargeReadError {
    /// The key or a part cannot be read at the moment.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The value was not written by [`LargeValues`]. Read it from its table.
    #[error("the value was not written as a large one: read it from the table {table}")]
    NotLarge {
        /// The table.
        table: String,
    },
    /// A part does not exist, because the value was replaced or deleted during the read. Read the key again.
    #[error("part {part} is gone: the value was replaced or deleted meanwhile; read the key again")]
    Gone {
        /// Number of the part, from 0.
        part: u32,
    },
}

/// The values of a key. Their contents are read part by part.
///
/// ```
/// # quoit_sandbox::with_large_values(async |films| {
/// films.put("cats", &b"a short film"[..], None).await?;
/// let reading = films.get("cats").await?;
/// assert_eq!(reading.siblings.len(), 1);
/// films.put("cats", &b"a film of dogs"[..], Some(&reading)).await?;
/// assert_eq!(films.get("cats").await?.siblings[0].length(), 14);
/// # Ok(()) });
/// ```
#[derive(Debug, Clone)]
pub struct LargeReading {
    /// The live values: none if the key is absent, several if concurrent writers did not know of each other.
    pub siblings: Vec<LargeValue>,
    /// Covers everything that was read.
    pub context: Context,
}

/// A large value whose contents are not read yet.
///
/// ```
/// # quoit_sandbox::with_large_values(async |films| {
/// films.put("cats", &b"a short film"[..], None).await?;
/// let value = films.get("cats").await?.siblings.remove(0);
/// assert_eq!(value.parts().next().await?.unwrap(), "a short film");
/// # Ok(()) });
/// ```
#[derive(Debug, Clone)]
pub struct LargeValue {
    pub(super) manifest: Manifest,
    pub(super) parts: Table,
    written: HybridTime,
}

/// Reads a value part by part.
///
/// ```
/// # quoit_sandbox::with_large_values(async |films| {
/// let film = vec![7; 1 << 20];
/// films.put("cats", &film[..], None).await?;
/// let mut parts = films.get("cats").await?.siblings[0].parts();
/// let mut copy = Vec::new();
/// while let Some(bytes) = parts.next().await? {
///     copy.extend(bytes);
/// }
/// assert_eq!(copy, film);
/// # Ok(()) });
/// ```
#[derive(Debug)]
pub struct Parts {
    manifest: Manifest,
    table: Table,
    /// Number of the next part to request.
    next: u32,
    under_way: VecDeque<(u32, BegunGet)>,
    /// The contents of a value without parts, until they are returned.
    inline: Option<Bytes>,
}

impl LargeValues {
    /// Reads the manifests of a key, but not the parts.
    ///
    /// ```
    /// # quoit_sandbox::with_large_values(async |films| {
    /// films.put("cats", &b"a short film"[..], None).await?;
    /// assert_eq!(films.get("cats").await?.siblings.len(), 1);
    /// assert!(films.get("dogs").await?.siblings.is_empty());
    /// # Ok(()) });
    /// ```
    pub async fn get(&self, key: impl IntoKey) -> Result<LargeReading, LargeReadError> {
        let tables = self.pinned();
        let reading = tables.values.get(key).await?;
        let siblings = reading.siblings.into_iter().map(|value| {
            let manifest = Manifest::decode(&value.bytes).ok_or_else(|| {
                LargeReadError::NotLarge { table: tables.values.name().to_owned() }
            })?;
            Ok(LargeValue { manifest, parts: tables.parts.clone(), written: value.written })
        });
        Ok(LargeReading {
            siblings: siblings.collect::<Result<_, LargeReadError>>()?,
            context: reading.context,
        })
    }
}

impl LargeValue {
    /// Length of the value in bytes.
    pub fn length(&self) -> u64 {
        self.manifest.length
    }

    /// When the value became visible: the time of its manifest.
    pub fn written(&self) -> HybridTime {
        self.written
    }

    /// Starts to read the contents, from the beginning.
    pub fn parts(&self) -> Parts {
        let inline = Some(self.manifest.inline.clone()).filter(|bytes| !bytes.is_empty());
        let (manifest, table) = (self.manifest.clone(), self.parts.clone());
        Parts { manifest, table, next: 0, under_way: VecDeque::new(), inline }
    }
}

impl Parts {
    /// Returns the next bytes, at least one; `None` at the end. Requests the following parts in advance.
    pub async fn next(&mut self) -> Result<Option<Bytes>, LargeReadError> {
        if let Some(inline) = self.inline.take() {
            return Ok(Some(inline));
        }
        while self.under_way.len() < WINDOW
            && self.next < self.manifest.parts()
            && let Some(upload) = self.manifest.upload
        {
            let key: Key = upload.part(self.next);
            self.under_way.push_back((self.next, self.table.begin_get(key)?));
            self.next += 1;
        }
        let Some((part, begun)) = self.under_way.pop_front() else { return Ok(None) };
        let reading = self.table.end_get(Ok(begun)).await?;
        let value = reading.single().ok_or(LargeReadError::Gone { part })?;
        if value.bytes.len() != self.manifest.part_bytes(part) {
            return Err(LargeReadError::Gone { part });
        }
        Ok(Some(value.bytes.clone()))
    }
}
