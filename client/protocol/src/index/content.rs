//! The value of an entry. Lengths are big-endian.
//!
//! ```text
//! format 1 | u32 length of the partition key | u32 length of the sort key | partition key | sort key | projected value
//! ```

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::Key;

const FORMAT: u8 = 1;
const HEADER_BYTES: usize = 9;

/// What an entry says about its item.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EntryContent {
    /// The key of the item.
    pub key: Key,
    /// See [`IndexedValue::projected`](super::IndexedValue::projected).
    pub value: Bytes,
}

impl EntryContent {
    /// The value of the entry.
    pub fn encode(&self) -> Bytes {
        let Self { key, value } = self;
        let mut bytes = BytesMut::with_capacity(HEADER_BYTES + key.size_bytes() + value.len());
        bytes.put_u8(FORMAT);
        for part in [&key.partition, &key.sort] {
            bytes.put_u32(part.len().try_into().expect("a key has less than 64 KiB"));
        }
        [&key.partition, &key.sort, value].into_iter().for_each(|part| bytes.put_slice(part));
        bytes.freeze()
    }

    /// The reverse of [`EntryContent::encode`], without copying. `None` for other bytes.
    pub fn decode(mut bytes: Bytes) -> Option<Self> {
        bytes.try_get_u8().ok().filter(|format| *format == FORMAT)?;
        let lengths = [bytes.try_get_u32().ok()?, bytes.try_get_u32().ok()?];
        let [partition, sort] = lengths.map(|length| {
            (length as usize <= bytes.len()).then(|| bytes.split_to(length as usize))
        });
        Some(Self { key: Key { partition: partition?, sort: sort? }, value: bytes })
    }
}
