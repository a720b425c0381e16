//! Chunks: their keys, their bytes, and how they are read. Each chunk has a partition key of its own, so an object is spread over the
//! whole ring.
//!
//! A chunk's value is the byte of the format, the length of the object's key in two bytes, this key, and the data. With the key, a worker
//! can find the manifest of a chunk whose record is lost.

use bytes::{BufMut, Bytes, BytesMut};
use quoit_protocol::Key;
use quoit_ring::Level;

use super::Bucket;
use crate::format::FORMAT;
use crate::table::{Held, Pending, key_of};
use crate::{Answered, Error, Id};

/// Maximum number of attempts to write a chunk, and to read one at a quorum. One failed request should not end a long transfer.
pub(super) const ATTEMPTS_MAX: u32 = 3;
const NAME: &str = "a chunk of the object";

/// The name of a chunk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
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
}

/// The beginning of the value of a chunk, with room for this number of bytes. `key` has been checked.
pub(super) fn begin_value(key: &str, room: usize) -> BytesMut {
    let mut value = BytesMut::with_capacity(3 + key.len() + room);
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
    /// Asks the nearest replica for a chunk. A chunk never changes, so any copy is right.
    pub(super) fn ask_for_chunk(&self, chunk: ChunkId) -> Pending<Answered<Held>> {
        self.chunks.get_at(chunk.key(), Some(Level::LocalOne))
    }

    /// The value of a chunk. If the first answer has none, a quorum is asked.
    pub(super) async fn chunk_after(
        &self,
        chunk: ChunkId,
        first: Result<Answered<Held>, Error>,
    ) -> Result<Bytes, Error> {
        let mut held = first
            .map(|it| it.answer)
            .and_then(|it| if it.is_absent() { Err(Error::Contended) } else { Ok(it) });
        for attempt in 0..ATTEMPTS_MAX {
            // The level of the first request needs the client's datacenter, so any error is worth a second one.
            if held.as_ref().is_err_and(|error| attempt == 0 || error.is_transient()) {
                held =
                    self.chunks.get_at(chunk.key(), Some(Level::Quorum)).await.map(|it| it.answer);
            }
        }
        held?.sibling().map(|it| it.value.clone()).ok_or(Error::Missing(NAME))
    }

    pub(super) async fn read_chunk(&self, chunk: ChunkId) -> Result<Bytes, Error> {
        self.chunk_after(chunk, self.ask_for_chunk(chunk).await).await
    }
}
