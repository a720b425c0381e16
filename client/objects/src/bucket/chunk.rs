//! Chunks: their keys, their bytes, and how they are read. Each chunk has a partition key of its own, so an object is spread over the
//! whole ring.
//!
//! A chunk's value is the byte of the format, the length of the object's key in two bytes, this key, and the data. With the key, a worker
//! can find the manifest of a chunk whose record is lost.

use std::collections::BTreeSet;

use bytes::{BufMut, Bytes, BytesMut};
use futures_util::future::BoxFuture;
use quoit_protocol::Key;
use quoit_ring::{Code, Level, VnodeIndex};

use super::Bucket;
use crate::format::FORMAT;
use crate::table::{PAGE_ROWS, Pending, Table, key_of};
use crate::{Error, Id};

/// Maximum number of attempts to write a chunk, and to read one at a quorum. One failed request should not end a long transfer.
pub(super) const ATTEMPTS_MAX: u32 = 3;
const NAME: &str = "a chunk of the object";
pub(super) const MISSING: Error = Error::Missing(NAME);

/// The first attempt to read a chunk, which may find nothing although the chunk exists.
pub(super) type FirstAttempt = BoxFuture<'static, Option<Bytes>>;

/// The name of a chunk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ChunkId {
    pub(super) upload: Id,
    /// The default id, unless the upload has parts.
    pub(super) attempt: Id,
    pub(super) number: u32,
}

impl ChunkId {
    pub(super) fn key(self) -> Key {
        key_of(
            [&self.upload.to_bytes()[..], &self.attempt.to_bytes(), &self.number.to_be_bytes()]
                .concat(),
        )
    }

    pub(super) fn of_key(key: &Key) -> Option<Self> {
        let (upload, rest) = key.partition.split_at_checked(Id::BYTES)?;
        let (attempt, number) = rest.split_at_checked(Id::BYTES)?;
        let number = u32::from_be_bytes(number.try_into().ok()?);
        Some(Self { upload: Id::from_bytes(upload)?, attempt: Id::from_bytes(attempt)?, number })
    }

    /// The chunks whose keys a table has in a virtual node.
    pub(super) async fn all_in(table: &Table, vnode: VnodeIndex) -> Result<BTreeSet<Self>, Error> {
        let (mut chunks, mut after) = (BTreeSet::new(), None);
        loop {
            let page = table.some_keys(vnode, after, PAGE_ROWS).await?;
            chunks.extend(page.keys.iter().filter_map(Self::of_key));
            after = page.after;
            if after.is_none() {
                return Ok(chunks);
            }
        }
    }
}

/// The size of a chunk's value before the data.
pub(super) fn head_bytes(key: &str) -> usize {
    3 + key.len()
}

/// The beginning of the value of a chunk, with room for this number of bytes. `key` has been checked.
pub(super) fn begin_value(key: &str, room: usize) -> BytesMut {
    let mut value = BytesMut::with_capacity(head_bytes(key) + room);
    value.put_u8(FORMAT);
    value.put_u16(u16::try_from(key.len()).expect("the length of a key is limited"));
    value.put_slice(key.as_bytes());
    value
}

/// The key of the object and the data in the value of a chunk.
pub(super) fn split_value(value: &Bytes) -> Result<(&str, Bytes), Error> {
    let split = || {
        let [FORMAT, high, low, rest @ ..] = &value[..] else { return None };
        let (key, data) = rest.split_at_checked(usize::from(u16::from_be_bytes([*high, *low])))?;
        Some((str::from_utf8(key).ok()?, value.slice_ref(data)))
    };
    split().ok_or(Error::Unreadable(NAME))
}

impl Bucket {
    /// Asks the nearest replica for a chunk, and with `code` also the seats. A chunk never changes, so any copy is right.
    pub(super) fn ask_for_chunk(&self, chunk: ChunkId, code: Option<Code>) -> FirstAttempt {
        let replica = self.chunks.get_at(chunk.key(), Some(Level::LocalOne));
        let fragments = code.map(|code| self.gather(code, chunk));
        Box::pin(async move {
            match replica.await.ok().and_then(|it| it.answer.value()) {
                None => fragments?.await.ok(),
                value => value,
            }
        })
    }

    /// The value of a chunk. If the first attempt has found none, a quorum is asked.
    pub(super) async fn chunk_after(
        &self,
        chunk: ChunkId,
        first: Option<Bytes>,
    ) -> Result<Bytes, Error> {
        let mut value = first.ok_or(Error::Contended);
        for _ in 0..ATTEMPTS_MAX {
            if value.as_ref().is_err_and(Error::is_transient) {
                value = self.read_exactly(chunk).await;
            }
        }
        value
    }

    pub(super) async fn read_chunk(&self, chunk: ChunkId) -> Result<Bytes, Error> {
        self.chunk_after(chunk, self.ask_for_chunk(chunk, self.code).await).await
    }

    /// The replicas are asked before the seats, because a conversion deletes them only after it has written the fragments.
    async fn read_exactly(&self, chunk: ChunkId) -> Result<Bytes, Error> {
        let replicated = self.chunks.get_at(chunk.key(), Some(Level::Quorum)).await?.answer.value();
        match (replicated, self.code) {
            (None, Some(code)) => self.gather(code, chunk).await,
            (value, _) => value.ok_or(MISSING),
        }
    }

    /// The key of a chunk's object, from a replica or from any fragment that can be read; `None` if there is neither.
    pub(super) async fn object_key(&self, chunk: ChunkId) -> Result<Option<String>, Error> {
        let mut value = self.chunks.get_at(chunk.key(), Some(Level::Quorum)).await?.answer.value();
        for seat in self.seats() {
            if value.is_none() {
                value = self.ask_for_fragment(chunk, seat).await.1.ok().flatten();
            }
        }
        value.map(|value| Ok(split_value(&value)?.0.to_owned())).transpose()
    }

    /// Deletes the replicas and the fragments of a chunk. A seat that is away delays nothing: the pass deletes its fragment later.
    pub(super) fn delete_chunk(&self, chunk: ChunkId) -> Pending<()> {
        let replicas = self.chunks.write(chunk.key(), None);
        if self.code.is_none() {
            return replicas;
        }
        let bucket = self.clone();
        Box::pin(async move {
            replicas.await?;
            // One request at a time, because the worker deletes many chunks at once.
            for seat in bucket.seats() {
                let _ = bucket.fragments(seat).write_once(chunk.key(), None).await;
            }
            bucket.backlog().write(chunk.key(), None).await
        })
    }

    fn seats(&self) -> std::ops::Range<u8> {
        self.code.map_or(0..0, Code::seats)
    }
}
