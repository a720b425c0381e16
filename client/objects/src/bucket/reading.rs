//! Reads the bytes of an object.
//!
//! Invariant 54: a reader that extends the grace period in time loses no chunk. A reader never returns other bytes than those of its
//! object: chunks never change, and a missing one is an error.

use std::collections::VecDeque;
use std::fmt;
use std::ops::Range;

use bytes::Bytes;
use futures_util::future::{Either, select, try_join_all};
use quoit_ring::{Code, Level};

use super::chunk::{ChunkId, FirstAttempt, head_bytes, split_value};
use super::gathering::HEDGE_MS;
use super::manifest::{Content, PartList};
use super::record::{Record, State, record_key};
use super::{Bucket, Object, Part, fragment};
use crate::format::Stored;
use crate::table::RACES_MAX;
use crate::{Error, Id};

/// Maximum number of chunks that are asked for beside the next one.
const AHEAD_MAX: usize = 3;

/// Reads a range of an object's bytes, chunk by chunk.
pub struct Reader {
    bucket: Bucket,
    key: String,
    /// The bytes of a small object.
    inline: Option<Bytes>,
    upload: Id,
    chunk_bytes: u64,
    /// The code, if the object is large enough to have fragments.
    code: Option<Code>,
    /// What has not been asked for: attempts, each with its size and a range of its bytes.
    left: VecDeque<(Id, u64, Range<u64>)>,
    asked: VecDeque<Asked>,
    ahead: usize,
    /// The monotonic clock at which the grace period is extended next.
    extension_at_ms: u64,
}

/// A chunk that was asked for.
struct Asked {
    chunk: ChunkId,
    /// The bytes of its data that are to be returned.
    wanted: Range<usize>,
    /// The first attempt, until its answer is awaited.
    first: Option<FirstAttempt>,
    /// Takes the place of the first attempt if only a part of the chunk is wanted. It finds the wanted bytes.
    part: Option<FirstAttempt>,
}

impl fmt::Debug for Reader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reader").field("key", &self.key).finish_non_exhaustive()
    }
}

impl Bucket {
    /// Begins to read some bytes of an object. What the range has beyond the object's end is left out.
    ///
    /// # Errors
    /// Any error of a read.
    pub async fn read(&self, object: &Object, range: Range<u64>) -> Result<Reader, Error> {
        let end = range.end.min(object.info.size);
        let range = range.start.min(end)..end;
        let mut reader = Reader {
            bucket: self.clone(),
            key: object.key.clone(),
            inline: None,
            upload: Id::default(),
            chunk_bytes: 1,
            code: self.code_for(object.info.size),
            left: VecDeque::new(),
            asked: VecDeque::new(),
            ahead: AHEAD_MAX,
            extension_at_ms: object.read_at_ms + self.directory.tuning.extension_ms(),
        };
        let runs = match &object.content {
            _ if range.is_empty() => Vec::new(),
            Content::Inline(bytes) => {
                reader.inline = Some(bytes.slice(range.start as usize..range.end as usize));
                Vec::new()
            }
            Content::Chunks { upload, chunk_bytes, list } => {
                (reader.upload, reader.chunk_bytes) = (*upload, u64::from(*chunk_bytes));
                reader.extend_grace().await;
                match list {
                    None => vec![(Id::default(), object.info.size)],
                    Some(_) => self
                        .parts_of(object)
                        .await?
                        .iter()
                        .map(|it| (it.attempt, it.size))
                        .collect(),
                }
            }
        };
        let mut offset = 0;
        for (attempt, size) in runs {
            let within =
                range.start.saturating_sub(offset)..range.end.saturating_sub(offset).min(size);
            reader.left.extend((!within.is_empty()).then_some((attempt, size, within)));
            offset += size;
        }
        Ok(reader)
    }

    /// The parts of an object, in order; none unless it was uploaded in parts.
    ///
    /// # Errors
    /// Any error of a read.
    pub async fn parts_of(&self, object: &Object) -> Result<Vec<Part>, Error> {
        let Content::Chunks { upload, list: Some(list), .. } = object.content else {
            return Ok(Vec::new());
        };
        let parts = self.read_list(upload, list).await?;
        let is_whole = parts.iter().map(|it| it.size).sum::<u64>() == object.info.size;
        if is_whole { Ok(parts) } else { Err(Error::Unreadable(PartList::NAME)) }
    }

    pub(super) async fn read_list(&self, upload: Id, list: Id) -> Result<Vec<Part>, Error> {
        let value = self.read_chunk(ChunkId { upload, attempt: list, number: 0 }).await?;
        Ok(PartList::decode(&split_value(&value)?.1)?.0)
    }
}

impl Reader {
    /// Limits the chunks that are asked for beside the next one, to save memory.
    #[doc(hidden)]
    pub fn set_ahead(&mut self, chunks: usize) {
        self.ahead = chunks.min(AHEAD_MAX);
    }

    /// Returns the next bytes, at most one chunk; `None` at the end. After an error it may be called again, and continues at the same
    /// position.
    ///
    /// # Errors
    /// [`Error::Missing`], or any error of a read.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        if self.left.is_empty() && self.asked.is_empty() {
            return Ok(self.inline.take());
        }
        self.extend_grace().await;
        self.ask_ahead();
        let Asked { chunk, wanted, first, part } =
            self.asked.front_mut().expect("a chunk was asked for");
        if let Some(part) = part.take()
            && let Some(bytes) = part.await
        {
            self.asked.pop_front();
            return Ok(Some(bytes));
        }
        let first = first.take().unwrap_or_else(|| self.bucket.ask_for_chunk(*chunk, self.code));
        let value = self.bucket.chunk_after(*chunk, first.await).await?;
        let (key, data) = split_value(&value)?;
        if key != self.key || data.len() < wanted.end {
            return Err(Error::Unreadable("a chunk of the object"));
        }
        let bytes = data.slice(wanted.clone());
        self.asked.pop_front();
        Ok(Some(bytes))
    }

    fn ask_ahead(&mut self) {
        while self.asked.len() <= self.ahead
            && let Some((attempt, size, range)) = self.left.front_mut()
        {
            let (number, skipped) =
                (range.start / self.chunk_bytes, range.start % self.chunk_bytes);
            let length = (range.end - range.start).min(self.chunk_bytes - skipped);
            let whole = self.chunk_bytes.min(*size - number * self.chunk_bytes);
            // No chunk has the greatest number, so a manifest with a wrong size ends in an error.
            let number = u32::try_from(number).unwrap_or(u32::MAX);
            let chunk = ChunkId { upload: self.upload, attempt: *attempt, number };
            let wanted = skipped as usize..(skipped + length) as usize;
            let part = (length < whole).then(|| {
                self.bucket.ask_for_part(
                    &self.key,
                    (chunk, whole as usize),
                    wanted.clone(),
                    self.code,
                )
            });
            let first = part.is_none().then(|| self.bucket.ask_for_chunk(chunk, self.code));
            self.asked.push_back(Asked { chunk, wanted, first, part });
            range.start += length;
            if range.is_empty() {
                self.left.pop_front();
            }
        }
    }

    /// Begins the grace period of the chunks again, if it is time for that. A failure is no error, because the chunks are probably
    /// still there. A client that may not write always fails.
    async fn extend_grace(&mut self) {
        let (now_ms, period_ms) =
            (self.bucket.uploads.cluster.elapsed_ms(), self.bucket.directory.tuning.extension_ms());
        if now_ms >= self.extension_at_ms {
            let is_done = self.bucket.renew_if_dead(self.upload).await.is_ok();
            self.extension_at_ms = now_ms + if is_done { period_ms } else { period_ms / 8 };
        }
    }
}

impl Bucket {
    /// Asks the nearest replica for some bytes of a chunk with `length` bytes of data, and with `code` also the seats that have them.
    fn ask_for_part(
        &self,
        key: &str,
        (chunk, length): (ChunkId, usize),
        wanted: Range<usize>,
        code: Option<Code>,
    ) -> FirstAttempt {
        let bytes = head_bytes(key) + wanted.start..head_bytes(key) + wanted.end;
        let replica = self.chunks.get_part(chunk.key(), bytes, Some(Level::LocalOne));
        let ask = |(seat, bytes)| self.fragments(seat).get_part(chunk.key(), bytes, None);
        let seats =
            code.map(|code| try_join_all(fragment::places(code, key, length, wanted).map(ask)));
        let cluster = self.chunks.cluster.clone();
        Box::pin(async move {
            if let Ok(Some(bytes)) = replica.await {
                return Some(bytes);
            }
            // If a seat is away or slow, the whole chunk is decoded.
            let Either::Left((Ok(parts), _)) = select(seats?, cluster.sleep(HEDGE_MS)).await else {
                return None;
            };
            Some(parts.into_iter().collect::<Option<Vec<_>>>()?.concat().into())
        })
    }

    async fn renew_if_dead(&self, upload: Id) -> Result<(), Error> {
        for _ in 0..RACES_MAX {
            let held = self.uploads.get(record_key(upload)).await?;
            // In any other state, the grace period has not begun, or is over.
            let Some(record) =
                held.decode::<Record>()?.filter(|it| matches!(it.state, State::Dead(_)))
            else {
                return Ok(());
            };
            if self.set_state(upload, (&record, &held), record.state).await? {
                return Ok(());
            }
        }
        Err(Error::Contended)
    }
}
