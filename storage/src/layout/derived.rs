//! The keys of the entries that the store derives from sets (see `store::derived`).
//!
//! ```text
//! a row of a local index: u64 token    | u32 2^32 - 2 | u16 0 | u32 table | u32 index | the row's bytes
//! a place on a due list:  u64 2^64 - 1 | u32 2^32 - 2 | u16 1 | u32 table | u64 due time | stored key
//! on a garbage list:      u64 token    | u32 2^32 - 2 | u16 0 | u32 table | u32 0     | u64 time | stored key
//! ```
//! A row has the token of its item, so both are in one virtual node. It has no room for the partition key: the entry's value
//! names the item. The due lists follow all keys, and precede the data for other nodes. A garbage list has the form of a local index with
//! the number 0. Its token is the first one of the key's leaf.

use std::ops::Range;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use quoit_ring::{HybridTime, TableId, Token};

use super::{DERIVED, FIXED_BYTES, StoredKey};
use crate::digest::{first_token, leaf_of};
use crate::version::IndexRow;

/// Marks a row, in the place of the length.
const ROW: u16 = 0;
/// Marks a place on a due list, in the place of the length.
const DUE: u16 = 1;
/// Marks a garbage list, in the place of the index. Earlier releases take its entries for surplus rows, and remove them.
const GARBAGE: TableId = TableId(0);
/// Size of a row's key before the row's bytes.
const ROWS_PREFIX_BYTES: usize = FIXED_BYTES + 8;

impl StoredKey {
    /// The stored key of this key's place on the due list of its table.
    pub fn due_at(&self, time: HybridTime) -> Self {
        assert!(!self.is_out_of_line(), "only keys are due");
        let mut bytes = BytesMut::with_capacity(FIXED_BYTES + 12 + self.bytes.len());
        put_prefix(Token(u64::MAX), DUE, self.table(), &mut bytes);
        bytes.put_u64(time.0);
        bytes.put_slice(&self.bytes);
        Self::of(bytes.freeze())
    }

    /// The stored key of a row of this key; `None` if the row is too long. No coordinator makes such a row.
    pub fn row_key(&self, row: &IndexRow) -> Option<Self> {
        let bytes = [&rows_prefix(self.token, self.table(), row.index)[..], &row.sort].concat();
        u16::try_from(bytes.len()).is_ok().then(|| Self::of(bytes.into()))
    }

    /// The stored key of this key's place on the garbage list of its leaf and table, for pairs that a floor of `time` lets go.
    pub(crate) fn garbage_at(&self, time: HybridTime) -> Option<Self> {
        let prefix = rows_prefix(first_token(leaf_of(self.token)), self.table(), GARBAGE);
        let bytes = [&prefix[..], &time.0.to_be_bytes(), &self.bytes].concat();
        u16::try_from(bytes.len()).is_ok().then(|| Self::of(bytes.into()))
    }

    /// The time and the key of a place on a garbage list; `None` for any other stored key.
    pub fn garbage_key(&self) -> Option<(HybridTime, Self)> {
        let (_, mut row) = self.index_row().filter(|(_, row)| row.index == GARBAGE)?;
        Some((HybridTime(row.sort.try_get_u64().ok()?), Self::from_plain_bytes(row.sort)?))
    }

    /// Whether this is the stored key of a row of a local index, or of a place on a list.
    pub fn is_derived(&self) -> bool {
        self.table().0 == DERIVED
    }

    /// The due time and the key of a place on a due list; `None` for any other stored key.
    pub fn due_key(&self) -> Option<(HybridTime, Self)> {
        let (table, mut rest) = self.derived(DUE).filter(|_| self.token == Token(u64::MAX))?;
        let time = HybridTime(rest.try_get_u64().ok()?);
        Some((time, Self::from_plain_bytes(rest).filter(|key| key.table() == table)?))
    }

    /// The table and the row of a local index; `None` for any other stored key.
    pub fn index_row(&self) -> Option<(TableId, IndexRow)> {
        let (table, mut rest) = self.derived(ROW)?;
        Some((table, IndexRow { index: TableId(rest.try_get_u32().ok()?), sort: rest }))
    }

    /// The table of a derived entry of this kind, and the bytes after the table.
    fn derived(&self, kind: u16) -> Option<(TableId, Bytes)> {
        let is_meant = self.is_derived() && self.partition_bytes() == usize::from(kind);
        let mut rest = is_meant.then(|| self.bytes.slice(FIXED_BYTES..))?;
        Some((TableId(rest.try_get_u32().ok()?), rest))
    }
}

/// The prefix of the rows that the items with one token have in a local index.
pub fn rows_prefix(token: Token, table: TableId, index: TableId) -> Bytes {
    let mut bytes = BytesMut::with_capacity(ROWS_PREFIX_BYTES);
    put_prefix(token, ROW, table, &mut bytes);
    bytes.put_u32(index.0);
    bytes.freeze()
}

/// The range of a leaf's garbage lists, from that of this table on.
pub(crate) fn garbage_lists(leaf: usize, first: TableId) -> Range<Bytes> {
    let [from, to] =
        [first, TableId(u32::MAX)].map(|it| rows_prefix(first_token(leaf), it, GARBAGE));
    from..to
}

/// The prefix of a table's due list.
pub fn due_prefix(table: TableId) -> Bytes {
    let mut bytes = BytesMut::with_capacity(FIXED_BYTES + 4);
    put_prefix(Token(u64::MAX), DUE, table, &mut bytes);
    bytes.freeze()
}

/// The range of all due lists.
pub fn due_lists() -> Range<Bytes> {
    due_prefix(TableId(0))..due_prefix(TableId(u32::MAX))
}

fn put_prefix(token: Token, kind: u16, table: TableId, bytes: &mut BytesMut) {
    bytes.put_u64(token.0);
    bytes.put_u32(DERIVED);
    bytes.put_u16(kind);
    bytes.put_u32(table.0);
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use quoit_ring::NodeId;

    use super::*;
    use crate::layout::{KEY_BYTES_MAX, table_of};

    proptest! {
        #[test]
        fn derived_keys_read_back_and_are_no_other_kind(
            token: u64, table in 0..1_u32 << 30, index: u32, time: u64,
            partition in prop::collection::vec(any::<u8>(), 0..30), sort in prop::collection::vec(any::<u8>(), 0..30),
        ) {
            let key = StoredKey::new(Token(token), TableId(table), &partition, b"s").expect("short");
            let read = |key: StoredKey| StoredKey::from_bytes(key.bytes().clone()).expect("laid out");
            let row = IndexRow { index: TableId(index), sort: sort.into() };
            let (due, at) = (read(key.due_at(HybridTime(time))), read(key.row_key(&row).expect("short")));
            for entry in [&due, &at] {
                prop_assert!(entry.is_derived() && entry.is_out_of_line() && !entry.is_for_others());
                prop_assert_eq!(table_of(entry.bytes()), Some(key.table()));
                prop_assert_eq!(due_lists().contains(entry.bytes()), *entry == due);
                prop_assert!(entry.owner().is_none() && *entry > key && *entry < key.stand_in_for(NodeId(0)));
            }
            prop_assert_eq!((at.token(), at.due_key(), due.index_row()), (key.token(), None, None));
            prop_assert_eq!(at.index_row(), Some((key.table(), row)));
            prop_assert_eq!(due.due_key(), Some((HybridTime(time), key)));
            for length in 0..due.bytes().len() - 1 {
                prop_assert!(StoredKey::from_bytes(due.bytes().slice(..length)).is_err());
            }
        }
    }

    #[test]
    fn the_derived_keys_of_the_longest_key_fit_into_the_log() {
        let key = StoredKey::new(Token(1), TableId(2), &[7; KEY_BYTES_MAX], b"").expect("it fits");
        assert!(u16::try_from(key.due_at(HybridTime(3)).bytes().len()).is_ok());
        let row = |length| IndexRow { index: TableId(3), sort: vec![4; length].into() };
        let golden = [0, 0, 0, 0, 0, 0, 0, 1, 255, 255, 255, 254, 0, 0, 0, 0, 0, 2, 0, 0, 0, 3, 4];
        assert_eq!(key.row_key(&row(1)).expect("short").bytes()[..], golden);
        assert_eq!(key.row_key(&row(1 << 16)), None);
    }
}
