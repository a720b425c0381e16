//! Writes the chunks of an object or of a part.
//!
//! Invariant: before a chunk is sent, the record of its upload or the row of its attempt has a greater number of chunks. So the worker
//! knows the keys of all chunks, also if the writer has stopped.

use std::collections::VecDeque;
use std::fmt;

use bytes::{Bytes, BytesMut};
use quoit_protocol::change::KeyCondition;
use quoit_ring::WallTime;

use super::chunk::{ATTEMPTS_MAX, ChunkId, begin_value, split_value};
use super::manifest::Content;
use super::record::{Attempt, Record, State, attempt_key, record_key};
use super::{Bucket, Checksum, Condition, Etag, ObjectInfo, Part};
use crate::directory::check_key;
use crate::format::Stored;
use crate::table::{Pending, Table};
use crate::{Error, Id};

/// Maximum number of chunks that are being written.
const IN_FLIGHT_MAX: usize = 6;
/// The number of chunks that is announced first. It doubles when it is reached.
const FIRST_CHUNKS: u64 = 8;

/// An object or a part whose bytes are being written. Nobody sees them before [`Upload::publish`] or [`Upload::finish_part`].
///
/// After an error, call [`Upload::abandon`]. Otherwise the chunks stay until the worker's next pass.
pub struct Upload {
    bucket: Bucket,
    key: String,
    /// The next chunk.
    next: ChunkId,
    /// The number of the part, if this is one.
    part: Option<u16>,
    chunk_bytes: u32,
    expected_size: Option<u64>,
    size: u64,
    /// The value of the next chunk, and the length of its data.
    value: BytesMut,
    buffered: usize,
    in_flight: VecDeque<Writing>,
    ahead: usize,
    /// The number of chunks that the worker knows of, and the monotonic clock when it was stored. `None` before that.
    announced: Option<(u32, u64)>,
    /// Whether anything may have been stored.
    has_begun: bool,
}

/// The write of a chunk, or of its key in the backlog.
struct Writing {
    table: Table,
    chunk: ChunkId,
    value: Bytes,
    request: Pending<()>,
    /// Whether the chunk enters the backlog once it is durable.
    is_to_convert: bool,
}

impl fmt::Debug for Upload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Upload")
            .field("key", &self.key)
            .field("size", &self.size)
            .finish_non_exhaustive()
    }
}

impl Bucket {
    /// Begins to write an object. `expected_size` only saves requests.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the key is empty or too long.
    pub fn upload(&self, key: &str, expected_size: Option<u64>) -> Result<Upload, Error> {
        check_key(key.as_bytes())?;
        let first =
            ChunkId { upload: Id::draw(&*self.uploads.cluster), attempt: Id::default(), number: 0 };
        Ok(Upload::new(self, key, (first, None), self.directory.tuning.chunk_bytes, expected_size))
    }
}

impl Upload {
    /// Where this upload sends its requests.
    #[doc(hidden)]
    pub fn cluster(&self) -> std::sync::Arc<dyn crate::Cluster> {
        self.bucket.directory.keys.cluster.clone()
    }

    pub(super) fn new(
        bucket: &Bucket,
        key: &str,
        (next, part): (ChunkId, Option<u16>),
        chunk_bytes: u32,
        expected_size: Option<u64>,
    ) -> Self {
        Self {
            bucket: bucket.clone(),
            key: key.to_owned(),
            next,
            part,
            chunk_bytes,
            expected_size,
            size: 0,
            value: BytesMut::new(),
            buffered: 0,
            in_flight: VecDeque::new(),
            ahead: IN_FLIGHT_MAX,
            announced: None,
            has_begun: false,
        }
    }

    /// Limits the chunks that are kept while the next one is filled, to save memory.
    #[doc(hidden)]
    pub fn set_ahead(&mut self, chunks: usize) {
        self.ahead = chunks;
    }

    /// Number of bytes so far.
    pub fn size(&self) -> u64 {
        self.size
    }

    /// Whether anything may have been stored, so that [`Upload::abandon`] has work.
    pub fn has_begun(&self) -> bool {
        self.has_begun
    }

    /// Adds the next bytes. Waits while too many chunks are being written.
    ///
    /// # Errors
    /// [`Error::NoUpload`] if the writer was silent for too long, or any error of a request.
    pub async fn write(&mut self, mut bytes: &[u8]) -> Result<(), Error> {
        while !bytes.is_empty() {
            // A full chunk waits for the next byte, so that a small object is never sent as a chunk.
            if self.buffered == self.chunk_bytes as usize {
                self.send_chunk().await?;
            }
            if self.value.is_empty() {
                let left = self.expected_size.map_or(u64::MAX, |it| it.saturating_sub(self.size));
                self.value = begin_value(&self.key, left.min(self.chunk_bytes.into()) as usize);
            }
            let (taken, rest) =
                bytes.split_at(bytes.len().min(self.chunk_bytes as usize - self.buffered));
            self.value.extend_from_slice(taken);
            self.buffered += taken.len();
            self.size += taken.len() as u64;
            bytes = rest;
        }
        let (cluster, tuning) = (&self.bucket.uploads.cluster, &self.bucket.directory.tuning);
        match self.announced {
            Some((chunks, at_ms)) if cluster.elapsed_ms() >= at_ms + tuning.renewal_ms() => {
                self.announce(chunks).await
            }
            _ => Ok(()),
        }
    }

    /// Makes the object visible, if the key meets a condition. `info` describes the bytes that were written.
    ///
    /// # Errors
    /// [`Error::ConditionFalse`], [`Error::NoObject`], [`Error::NoUpload`], or any error of a write.
    ///
    /// # Panics
    /// If this is a part, or if `info` has another size.
    pub async fn publish(&mut self, info: ObjectInfo, condition: &Condition) -> Result<(), Error> {
        self.publish_and_describe(info, condition).await.map(drop)
    }

    /// Like [`Upload::publish`], but returns `info` with the time that was stored.
    #[doc(hidden)]
    pub async fn publish_and_describe(
        &mut self,
        info: ObjectInfo,
        condition: &Condition,
    ) -> Result<ObjectInfo, Error> {
        assert!(
            self.part.is_none() && info.size == self.size,
            "{info:?} does not describe {self:?}"
        );
        info.attributes.check()?;
        let content =
            match self.has_begun || self.buffered > self.bucket.directory.tuning.inline_bytes {
                true => {
                    self.flush().await?;
                    Content::Chunks {
                        upload: self.next.upload,
                        chunk_bytes: self.chunk_bytes,
                        list: None,
                    }
                }
                false if self.buffered == 0 => Content::Inline(Bytes::new()),
                false => Content::Inline(split_value(&self.value.clone().freeze())?.1),
            };
        Ok(self.bucket.publish(&self.key, info, content, condition).await?.info)
    }

    /// Makes the part available for the completion of its upload.
    ///
    /// # Errors
    /// [`Error::NoUpload`], or any error of a request.
    ///
    /// # Panics
    /// If this is no part.
    pub async fn finish_part(
        &mut self,
        etag: Etag,
        checksum: Option<Checksum>,
        modified: WallTime,
    ) -> Result<Part, Error> {
        let number = self.part.expect("only parts are finished");
        self.flush().await?;
        let modified = self.bucket.read_time(&self.key, modified).await?;
        let part =
            Part { number, size: self.size, etag, modified, checksum, attempt: self.next.attempt };
        let row = Attempt { chunks: self.next.number, part: Some(part.clone()) };
        self.has_begun = true;
        self.bucket
            .uploads
            .set(attempt_key(self.next.upload, self.next.attempt), Some(row.encode()))
            .await?;
        self.bucket.open_record(&self.key, self.next.upload).await?;
        Ok(part)
    }

    /// Tells the worker that the chunks may be dead. They stay if the object was published after all.
    pub async fn abandon(mut self) {
        self.in_flight.clear();
        let upload = self.next.upload;
        if self.has_begun
            && let Ok(held) = self.bucket.uploads.get(record_key(upload)).await
            // A note closes the upload, which must go on after the failure of one part.
            && (self.part.is_none() || !held.decode::<Record>().is_ok_and(|it| it.is_some_and(|it| it.state == State::Open)))
        {
            let _ = self.bucket.note(upload, held.now_ms()).await;
        }
    }

    /// Sends the last chunk, and waits until all are durable.
    pub(super) async fn flush(&mut self) -> Result<(), Error> {
        if self.buffered > 0 {
            self.expected_size = Some(self.size);
            self.send_chunk().await?;
        }
        while !self.in_flight.is_empty() {
            self.await_oldest().await?;
        }
        Ok(())
    }

    async fn send_chunk(&mut self) -> Result<(), Error> {
        let too_large = || Error::Invalid("an object may have 2^32 chunks".to_owned());
        let needed = self.next.number.checked_add(1).ok_or_else(too_large)?;
        if self.announced.is_none_or(|(chunks, _)| chunks < needed) {
            let expected =
                self.expected_size.map_or(u64::MAX, |it| it.div_ceil(self.chunk_bytes.into()));
            let chunks = expected.min(FIRST_CHUNKS.max(2 * u64::from(needed)));
            self.announce(u32::try_from(chunks).unwrap_or(u32::MAX).max(needed)).await?;
        }
        while self.in_flight.len() >= IN_FLIGHT_MAX {
            self.await_oldest().await?;
        }
        let value = std::mem::take(&mut self.value).freeze();
        let is_to_convert = self.bucket.code_for(self.buffered as u64).is_some();
        self.begin_write(self.bucket.chunks.clone(), self.next, value, is_to_convert);
        (self.next.number, self.buffered) = (needed, 0);
        while self.in_flight.len() > self.ahead {
            self.await_oldest().await?;
        }
        Ok(())
    }

    fn begin_write(&mut self, table: Table, chunk: ChunkId, value: Bytes, is_to_convert: bool) {
        let request = table.write(chunk.key(), Some(value.clone()));
        self.in_flight.push_back(Writing { table, chunk, value, request, is_to_convert });
    }

    /// Waits until the oldest chunk is durable. A chunk that has failed stays in the queue, so it is never taken for written.
    async fn await_oldest(&mut self) -> Result<(), Error> {
        let Some(Writing { table, chunk, value, request, .. }) = self.in_flight.front_mut() else {
            return Ok(());
        };
        let mut attempts = 1;
        while let Err(error) = request.as_mut().await {
            if attempts == ATTEMPTS_MAX || !error.is_transient() {
                *request = Box::pin(std::future::ready(Err(error.clone())));
                return Err(error);
            }
            *request = table.write(chunk.key(), Some(value.clone()));
            attempts += 1;
        }
        if let Some(Writing { chunk, is_to_convert: true, .. }) = self.in_flight.pop_front() {
            self.begin_write(self.bucket.backlog(), chunk, Bytes::new(), false);
        }
        Ok(())
    }

    /// Stores the number of chunks that may follow. That also shows that the upload is active.
    async fn announce(&mut self, chunks: u32) -> Result<(), Error> {
        let (uploads, ChunkId { upload, attempt, .. }) = (&self.bucket.uploads, self.next);
        let at_ms = uploads.cluster.elapsed_ms();
        self.has_begun = true;
        if self.part.is_some() {
            uploads
                .set(attempt_key(upload, attempt), Some(Attempt { chunks, part: None }.encode()))
                .await?;
        } else {
            let (key, chunk_bytes) = (&self.key, self.chunk_bytes);
            let record = |chunks| {
                Record {
                    key: key.clone(),
                    state: State::Open,
                    chunk_bytes,
                    chunks,
                    multipart: None,
                }
                .encode()
            };
            let is_open = self
                .announced
                .map_or(KeyCondition::Absent, |(before, _)| KeyCondition::Value(record(before)));
            if !uploads.set_if(record_key(upload), Some(record(chunks)), is_open).await? {
                return Err(Error::NoUpload);
            }
        }
        self.announced = Some((chunks, at_ms));
        Ok(())
    }
}
