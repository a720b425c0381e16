//! Writing and deleting large values.

use std::collections::VecDeque;
use std::io;

use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt};

use super::manifest::{Manifest, UploadId};
use super::{LargeReading, LargeValues, PART_BYTES, WINDOW};
use crate::table::write::BegunWrite;
use crate::{ConflictPolicy, Context, IntoKey, Key, WriteError, Written};

/// Why a large value was not written, or is not known to be written.
///
/// ```
/// # quoit_sandbox::with_large_values(async |films| {
/// use quoit_client::large::LargeWriteError;
///
/// // A directory can be opened, but not read.
/// let directory = tokio::fs::File::open(".").await?;
/// let error = films.put("cats", directory, None).await.unwrap_err();
/// assert!(matches!(error, LargeWriteError::Input(_)));
/// # Ok(()) });
/// ```
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum LargeWriteError {
    /// The input could not be read to its end. No part of the value is visible.
    #[error("not written: the input cannot be read: {0}")]
    Input(#[source] io::Error),
    /// The value has more parts than can be numbered.
    #[error("not written: the value is longer than {} bytes", u64::from(u32::MAX) * PART_BYTES as u64)]
    TooLong,
    /// A part could not be written. No part of the value is visible.
    #[error("not written: part {part} failed: {error}")]
    Part {
        /// Number of the part, from 0.
        part: u32,
        /// The reason.
        #[source]
        error: WriteError,
    },
    /// The manifest was not written, or the outcome is unknown ([`LargeWriteError::is_unknown`]).
    #[error(transparent)]
    Manifest(WriteError),
    /// Does not occur: a client connects only if the operating system gives it random numbers.
    #[error("not written: the system gives no random numbers: {0}")]
    Random(getrandom::Error),
}

impl LargeWriteError {
    /// Whether the value may become visible nonetheless, now or later.
    pub fn is_unknown(&self) -> bool {
        matches!(self, Self::Manifest(error) if error.is_unknown())
    }
}

impl LargeValues {
    /// Writes a value from `input`, with at most 2 MiB of it in memory. In a `siblings` table, the value replaces those
    /// in `over`, and without `over` it is a further sibling. Other tables refuse `over`, as [`Table::put`](crate::Table::put)
    /// refuses a context: there the value replaces any other. The parts of the replaced values are deleted, and so are
    /// those of a write that fails.
    ///
    /// ```
    /// # quoit_sandbox::with_large_values(async |films| {
    /// films.put("cats", &b"a short film"[..], None).await?;
    /// let reading = films.get("cats").await?;
    /// films.put("cats", tokio::io::empty(), Some(&reading)).await?;
    /// assert_eq!(films.get("cats").await?.siblings[0].length(), 0);
    /// # Ok(()) });
    /// ```
    pub async fn put(
        &self,
        key: impl IntoKey,
        mut input: impl AsyncRead + Unpin,
        over: Option<&LargeReading>,
    ) -> Result<Written, LargeWriteError> {
        let tables = self.pinned();
        let key = key.into_key();
        let context = over.map_or_else(Context::none, |over| over.context.clone());
        tables.values.check_context(&context).map_err(LargeWriteError::Manifest)?;
        let first = next_part(&mut input).await.map_err(LargeWriteError::Input)?;
        let manifest = if first.len() < PART_BYTES {
            Manifest { length: first.len() as u64, upload: None, inline: first }
        } else {
            let upload = UploadId::draw(&*tables.parts.driver.runtime);
            let (mut written, mut under_way) = (0, VecDeque::new());
            match tables.put_parts(upload, first, &mut input, &mut written, &mut under_way).await {
                Ok(length) => Manifest { length, upload: Some(upload), inline: Bytes::new() },
                Err(error) => {
                    // A deletion is small, and would overtake its part.
                    while !under_way.is_empty() {
                        let _ = tables.end_part(&mut under_way).await;
                    }
                    tables.delete_parts(upload, written).await;
                    return Err(error);
                }
            }
        };
        let replaced = tables.replaced_blindly(&key).await;
        let put = tables.values.put(&key, manifest.encode(), &context).await;
        match (&put, manifest.upload) {
            (Ok(_), _) => tables.delete_parts_of(over.or(replaced.as_ref())).await,
            // If the manifest may have been written, its parts must stay.
            (Err(error), Some(upload)) if !error.is_unknown() => {
                tables.delete_parts(upload, manifest.parts()).await;
            }
            (Err(_), _) => {}
        }
        put.map_err(LargeWriteError::Manifest)
    }

    /// Deletes values, and their parts: in a `siblings` table those of `reading`. Other tables take only `None`, and
    /// delete any value, as [`Table::delete`](crate::Table::delete) does.
    ///
    /// ```
    /// # quoit_sandbox::with_large_values(async |films| {
    /// films.put("cats", &b"a short film"[..], None).await?;
    /// let reading = films.get("cats").await?;
    /// films.delete("cats", &reading).await?;
    /// assert!(films.get("cats").await?.siblings.is_empty());
    /// # Ok(()) });
    /// ```
    pub async fn delete<'a>(
        &self,
        key: impl IntoKey,
        reading: impl Into<Option<&'a LargeReading>>,
    ) -> Result<Written, WriteError> {
        let tables = self.pinned();
        let (key, reading) = (key.into_key(), reading.into());
        let context = reading.map_or_else(Context::none, |reading| reading.context.clone());
        let replaced = tables.replaced_blindly(&key).await;
        let deleted = tables.values.delete(key, &context).await?;
        tables.delete_parts_of(reading.or(replaced.as_ref())).await;
        Ok(deleted)
    }

    /// The value that a write without a context is about to replace. `None` in a `siblings` table, where such a write
    /// replaces nothing, and if the key cannot be read: then a sweep finds the parts.
    async fn replaced_blindly(&self, key: &Key) -> Option<LargeReading> {
        if self.values.definition().options.policy == ConflictPolicy::Siblings {
            return None;
        }
        self.get(key).await.ok()
    }

    /// Writes the parts, and returns their total length. `begun` counts the parts that may have been written, also
    /// after an error.
    async fn put_parts(
        &self,
        upload: UploadId,
        first: Bytes,
        input: &mut (impl AsyncRead + Unpin),
        begun: &mut u32,
        under_way: &mut VecDeque<(u32, Result<BegunWrite, WriteError>)>,
    ) -> Result<u64, LargeWriteError> {
        let (mut length, mut part) = (0, first);
        while !part.is_empty() {
            if under_way.len() == WINDOW {
                self.end_part(under_way).await?;
            }
            let (number, is_last) = (*begun, part.len() < PART_BYTES);
            *begun = number.checked_add(1).ok_or(LargeWriteError::TooLong)?;
            length += part.len() as u64;
            let key: Key = upload.part(number);
            let write = self.parts.begin_write(key, Some(part), &Context::none());
            under_way.push_back((number, write));
            part = match is_last {
                true => Bytes::new(),
                false => next_part(input).await.map_err(LargeWriteError::Input)?,
            };
        }
        while !under_way.is_empty() {
            self.end_part(under_way).await?;
        }
        Ok(length)
    }

    async fn end_part(
        &self,
        under_way: &mut VecDeque<(u32, Result<BegunWrite, WriteError>)>,
    ) -> Result<(), LargeWriteError> {
        let Some((part, write)) = under_way.pop_front() else { return Ok(()) };
        let written = self.parts.end_write(write).await;
        written.map(drop).map_err(|error| LargeWriteError::Part { part, error })
    }

    async fn delete_parts_of(&self, reading: Option<&LargeReading>) {
        for value in reading.iter().flat_map(|reading| &reading.siblings) {
            // A restored table has parts with the same keys, and a manifest that the reading has not replaced.
            let is_here = value.parts.definition().id == self.parts.definition().id;
            if let Some(upload) = value.manifest.upload.filter(|_| is_here) {
                self.delete_parts(upload, value.manifest.parts()).await;
            }
        }
    }

    /// Deletes the parts of a value that is not visible. The next sweep deletes those that cannot be deleted now.
    async fn delete_parts(&self, upload: UploadId, count: u32) {
        let mut under_way = VecDeque::new();
        let mut failed = 0_u32;
        for number in 0..count {
            if under_way.len() == WINDOW
                && let Some(first) = under_way.pop_front()
            {
                failed += u32::from(self.parts.end_write(first).await.is_err());
            }
            let delete = self.parts.begin_write(upload.part(number), None, &Context::none());
            under_way.push_back(delete);
        }
        for delete in under_way {
            failed += u32::from(self.parts.end_write(delete).await.is_err());
        }
        if failed > 0 {
            tracing::warn!(
                failed,
                "parts of a large value were not deleted: a sweep will find them"
            );
        }
    }
}

/// Reads the next part. Only the last one is shorter than [`PART_BYTES`].
async fn next_part(input: &mut (impl AsyncRead + Unpin)) -> io::Result<Bytes> {
    let mut part = BytesMut::new();
    let mut limited = input.take(PART_BYTES as u64);
    while limited.read_buf(&mut part).await? > 0 {}
    Ok(part.freeze())
}
