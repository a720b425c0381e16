//! The keys of what a store remembers about calls (see `store::calls`). They follow the due lists.
//!
//! ```text
//! a receipt:        u64 2^64 - 1 | u32 2^32 - 1 | u16 1 | u64 call | unless it is a proof alone: u64 time | u64 actor
//! a fence:          u64 2^64 - 1 | u32 2^32 - 1 | u16 2 | u64 call | u64 attempt | u64 virtual node
//! a gap:            u64 2^64 - 1 | u32 2^32 - 1 | u16 3 | unless it is in all: u64 virtual node
//! the running time: u64 2^64 - 1 | u32 2^32 - 1 | u16 4
//! ```

use bytes::{BufMut, BytesMut};

use super::{FIXED_BYTES, StoredKey, put_for_others};

/// The kinds of entries about calls.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CallEntry {
    Receipt = 1,
    Fence = 2,
    Gap = 3,
    Clock = 4,
}

impl CallEntry {
    /// The key with these fields. With the first ones alone, it is a prefix.
    pub(crate) fn key(self, fields: &[u64]) -> StoredKey {
        let mut bytes = BytesMut::with_capacity(FIXED_BYTES + size_of_val(fields));
        put_for_others(self as u16, &mut bytes);
        fields.iter().for_each(|field| bytes.put_u64(*field));
        StoredKey::of(bytes.freeze())
    }

    /// The field of a key at this position.
    pub(crate) fn field(key: &[u8], position: usize) -> Option<u64> {
        Some(u64::from_be_bytes(*key.get(FIXED_BYTES + 8 * position..)?.first_chunk()?))
    }
}

impl StoredKey {
    /// Whether this is the stored key of an entry about calls.
    pub fn is_about_calls(&self) -> bool {
        let kinds = CallEntry::Receipt as usize..=CallEntry::Clock as usize;
        self.is_for_others() && self.token.0 == u64::MAX && kinds.contains(&self.partition_bytes())
    }
}
