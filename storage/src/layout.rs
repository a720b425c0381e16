//! The keys of the sorted tables. All numbers are big-endian, so the order of the bytes is the order of the fields.
//!
//! ```text
//! a key's set:          u64 token | u32 table | u16 length | partition key | sort key
//! an out-of-line value: as the set of its key, with bit 31 of the table set, then u64 time | u64 actor
//! ```
//!
//! Virtual nodes and digest leaves are contiguous ranges of keys, and so are the items of a partition key, ascending
//! by sort key.
//!
//! Rows of local indexes and due lists have keys of their own (see `derived`), and so have receipts and fences (see `calls`).
//!
//! Data for other nodes comes last: writes that this node keeps for a primary, and hints. The hints of a node ascend
//! by time.
//!
//! ```text
//! a write kept for a primary:      u64 2^64 - 1 | u32 2^32 - 1 | u16  8 | u64 primary | stored key
//! a hint for this node's own data: u64 2^64 - 1 | u32 2^32 - 1 | u16 16 | u64 target | u64 hybrid time | stored key
//! a hint for a write that is kept: u64 2^64 - 1 | u32 2^32 - 1 | u16 17 | u64 target | u64 hybrid time | stored key
//! ```

mod calls;
mod derived;

use std::ops::Range;

use bytes::{Buf, Bytes, BytesMut};
use quoit_ring::{HybridTime, NodeId, TableId, Token, VnodeCount, VnodeIndex};

pub(crate) use self::calls::CallEntry;
pub(crate) use self::derived::garbage_lists;
pub use self::derived::{due_lists, due_prefix, rows_prefix};
use crate::put::Put;
use crate::version::{Actor, Dot};

/// Size of token, table and length.
const FIXED_BYTES: usize = 14;
const DOT_BYTES: usize = 16;
/// The highest bit of the table's id. If it is set, the entry is no key's set.
const OUT_OF_LINE: u32 = 1 << 31;
/// Marks data for other nodes, in the place of the table's id.
const FOR_OTHERS: u32 = u32::MAX;
/// Marks an entry that is derived from a set, in the place of the table's id.
const DERIVED: u32 = u32::MAX - 1;
/// Marks a write that is kept for a primary, in the place of the length.
const KEPT_WRITE: u16 = 8;
/// Size of the node and the time before the key of a hint.
const HINT_BYTES: usize = 16;
/// Maximum length of partition key and sort key together: the log has 16 bits for the length of a stored key, also of
/// one in a hint.
pub const KEY_BYTES_MAX: usize = u16::MAX as usize - FIXED_BYTES - (FIXED_BYTES + HINT_BYTES);

/// A key of the sorted tables. The order is that of the bytes.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StoredKey {
    /// The first bytes. They almost always decide a comparison, which then needs none of the bytes on the heap.
    token: Token,
    bytes: Bytes,
}

/// Which data a hint is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum HintKind {
    /// The key's data on this node, which is a primary of the key. The hint is only a reference, so it is never stale.
    Reference,
    /// A write that this node keeps as a fallback, in the target's place.
    StandIn,
}

impl HintKind {
    /// All kinds.
    pub const ALL: [Self; 2] = [Self::Reference, Self::StandIn];

    fn code(self) -> u16 {
        match self {
            Self::Reference => 16,
            Self::StandIn => 17,
        }
    }

    fn of_code(code: u16) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.code() == code)
    }
}

/// A stored key is damaged, or its parts are too long.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a stored key is damaged or too long")]
pub struct KeyError;

impl StoredKey {
    /// The stored key with these bytes, which are at least [`FIXED_BYTES`].
    fn of(bytes: Bytes) -> Self {
        Self { token: Token((&bytes[..]).get_u64()), bytes }
    }

    /// Creates the stored key of a key's set.
    ///
    /// # Errors
    /// The key is too long, or the table's id is 2^31 - 2 or more. (Ids count up from 1.)
    pub fn new(
        token: Token,
        table: TableId,
        partition: &[u8],
        sort: &[u8],
    ) -> Result<Self, KeyError> {
        if partition.len() + sort.len() > KEY_BYTES_MAX || table.0 >= DERIVED & !OUT_OF_LINE {
            return Err(KeyError);
        }
        let mut bytes = BytesMut::with_capacity(FIXED_BYTES + partition.len() + sort.len());
        put_partition(token, table, partition, &mut bytes);
        bytes.put_slice(sort);
        Ok(Self::of(bytes.freeze()))
    }

    /// Decodes a stored key of any kind.
    pub fn from_bytes(bytes: Bytes) -> Result<Self, KeyError> {
        if bytes.len() < FIXED_BYTES {
            return Err(KeyError);
        }
        let key = Self::of(bytes);
        if key.is_for_others() {
            let is_right =
                key.hinted().is_some() || key.stand_in().is_some() || key.is_about_calls();
            return if is_right { Ok(key) } else { Err(KeyError) };
        }
        if key.is_derived() {
            let is_right = key.due_key().is_some() || key.index_row().is_some();
            return if is_right { Ok(key) } else { Err(KeyError) };
        }
        let dot_bytes = if key.is_out_of_line() { DOT_BYTES } else { 0 };
        let least = FIXED_BYTES + key.partition_bytes() + dot_bytes;
        if least > key.bytes.len() { Err(KeyError) } else { Ok(key) }
    }

    /// The stored key of a write's out-of-line value.
    pub fn value_key(&self, dot: Dot) -> Self {
        assert!(!self.is_out_of_line(), "only a key has values");
        let mut bytes = BytesMut::with_capacity(self.bytes.len() + DOT_BYTES);
        bytes.put_u64(self.token().0);
        bytes.put_u32(self.table().0 | OUT_OF_LINE);
        bytes.put_slice(&self.bytes[12..]);
        bytes.put_u64(dot.time.0);
        bytes.put_u64(dot.actor.0);
        Self::of(bytes.freeze())
    }

    /// The stored key of the hint that `target` has missed a write of this key.
    pub fn hint(&self, kind: HintKind, target: NodeId, time: HybridTime) -> Self {
        assert!(!self.is_out_of_line(), "only keys have hints");
        let mut bytes = BytesMut::with_capacity(FOR_NODE_BYTES + 8 + self.bytes.len());
        bytes.put_slice(&hints_prefix(kind, target));
        bytes.put_u64(time.0);
        bytes.put_slice(&self.bytes);
        Self::of(bytes.freeze())
    }

    /// The stored key of the data that this node keeps under this key for `primary`.
    pub fn stand_in_for(&self, primary: NodeId) -> Self {
        assert!(!self.is_out_of_line(), "only keys have data that is kept for a primary");
        let mut bytes = BytesMut::with_capacity(FOR_NODE_BYTES + self.bytes.len());
        put_for_node(KEPT_WRITE, primary, &mut bytes);
        bytes.put_slice(&self.bytes);
        Self::of(bytes.freeze())
    }

    /// Whether this is the stored key of data for another node: a hint, a write that is kept for a primary, or an entry about calls.
    pub fn is_for_others(&self) -> bool {
        self.table().0 == FOR_OTHERS
    }

    /// The kind, target, time and key of a hint; `None` if this is no hint's stored key.
    pub fn hinted(&self) -> Option<(HintKind, NodeId, HybridTime, Self)> {
        let (code, target, mut rest) = self.for_node()?;
        let kind = HintKind::of_code(code)?;
        let time = HybridTime(rest.try_get_u64().ok()?);
        Some((kind, target, time, Self::from_plain_bytes(rest)?))
    }

    /// The primary and the key of a write that is kept for this primary; `None` for any other stored key.
    pub fn stand_in(&self) -> Option<(NodeId, Self)> {
        let (code, primary, rest) = self.for_node()?;
        let key = Self::from_plain_bytes(rest).filter(|_| code == KEPT_WRITE)?;
        Some((primary, key))
    }

    fn for_node(&self) -> Option<(u16, NodeId, Bytes)> {
        let mut rest = self.bytes.clone();
        let is_there =
            rest.try_get_u64().ok()? == u64::MAX && rest.try_get_u32().ok()? == FOR_OTHERS;
        let (code, node) = (rest.try_get_u16().ok()?, rest.try_get_u64().ok()?);
        is_there.then_some((code, NodeId(node), rest))
    }

    fn from_plain_bytes(bytes: Bytes) -> Option<Self> {
        let key = (bytes.len() >= FIXED_BYTES).then(|| Self::of(bytes))?;
        let is_whole = FIXED_BYTES + key.partition_bytes() <= key.bytes.len();
        (is_whole && !key.is_out_of_line()).then_some(key)
    }

    /// Whether this is no key's set, but an out-of-line value, a derived entry or data for another node.
    pub fn is_out_of_line(&self) -> bool {
        self.table().0 & OUT_OF_LINE != 0
    }

    /// The key and the dot of an out-of-line value; `None` for any other stored key.
    pub fn owner(&self) -> Option<(Self, Dot)> {
        if !self.is_out_of_line() || self.is_for_others() || self.is_derived() {
            return None;
        }
        let end = self.bytes.len() - DOT_BYTES;
        let mut bytes = BytesMut::from(&self.bytes[..end]);
        bytes[8..12].copy_from_slice(&(self.table().0 & !OUT_OF_LINE).to_be_bytes());
        let mut dot = &self.bytes[end..];
        let (time, actor) = (HybridTime(dot.get_u64()), Actor(dot.get_u64()));
        Some((Self::of(bytes.freeze()), Dot { time, actor }))
    }

    /// The bytes.
    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    pub(crate) fn into_bytes(self) -> Bytes {
        self.bytes
    }

    /// The token of the partition key.
    pub fn token(&self) -> Token {
        self.token
    }

    /// The table.
    pub fn table(&self) -> TableId {
        TableId((&self.bytes[8..]).get_u32())
    }

    fn partition_bytes(&self) -> usize {
        usize::from((&self.bytes[12..]).get_u16())
    }

    /// The partition key.
    pub fn partition(&self) -> Bytes {
        self.bytes.slice(FIXED_BYTES..FIXED_BYTES + self.partition_bytes())
    }

    /// Whether the sort key is not empty.
    pub(crate) fn has_sort_key(&self) -> bool {
        self.bytes.len() > FIXED_BYTES + self.partition_bytes()
    }

    /// The sort key.
    pub fn sort(&self) -> Bytes {
        self.bytes.slice(FIXED_BYTES + self.partition_bytes()..)
    }
}

/// Size of the beginning of data for another node, up to the node's id.
const FOR_NODE_BYTES: usize = FIXED_BYTES + 8;

fn put_for_node(code: u16, node: NodeId, bytes: &mut BytesMut) {
    put_for_others(code, bytes);
    bytes.put_u64(node.0);
}

fn put_for_others(code: u16, bytes: &mut BytesMut) {
    bytes.put_u64(u64::MAX);
    bytes.put_u32(FOR_OTHERS);
    bytes.put_u16(code);
}

/// The prefix of all hints of a kind.
pub fn all_hints_prefix(kind: HintKind) -> Bytes {
    let mut bytes = BytesMut::with_capacity(FIXED_BYTES);
    put_for_others(kind.code(), &mut bytes);
    bytes.freeze()
}

/// The prefix of the hints of a kind for one node. The hybrid time follows.
pub fn hints_prefix(kind: HintKind, target: NodeId) -> Bytes {
    let mut bytes = BytesMut::with_capacity(FOR_NODE_BYTES);
    put_for_node(kind.code(), target, &mut bytes);
    bytes.freeze()
}

/// The prefix of all writes that this node keeps for primaries.
pub fn all_stand_ins_prefix() -> Bytes {
    let mut bytes = BytesMut::with_capacity(FIXED_BYTES);
    put_for_others(KEPT_WRITE, &mut bytes);
    bytes.freeze()
}

/// The prefix of the writes that this node keeps for one primary.
pub fn stand_ins_prefix(primary: NodeId) -> Bytes {
    let mut bytes = BytesMut::with_capacity(FOR_NODE_BYTES);
    put_for_node(KEPT_WRITE, primary, &mut bytes);
    bytes.freeze()
}

/// The prefix of all items of a partition key.
pub fn partition_prefix(token: Token, table: TableId, partition: &[u8]) -> Bytes {
    let mut bytes = BytesMut::with_capacity(FIXED_BYTES + partition.len());
    put_partition(token, table, partition, &mut bytes);
    bytes.freeze()
}

fn put_partition(token: Token, table: TableId, partition: &[u8], bytes: &mut BytesMut) {
    bytes.put_u64(token.0);
    bytes.put_u32(table.0);
    bytes.put_u16(u16::try_from(partition.len()).expect("checked when the key came in"));
    bytes.put_slice(partition);
}

/// The token and the table with which the bytes of a stored key begin, if its table is another one than `table`. All keys
/// with this prefix are of other tables, or are out-of-line values.
pub fn foreign_prefix(key: &[u8], table: TableId) -> Option<[u8; 12]> {
    key.first_chunk::<12>().copied().filter(|prefix| prefix[8..] != table.0.to_be_bytes())
}

/// The table to which a stored key belongs: as a set, an out-of-line value or a derived entry. `None` for data for other nodes.
#[inline]
pub fn table_of(key: &[u8]) -> Option<TableId> {
    let word = |at: usize| Some(u32::from_be_bytes(*key.get(at..)?.first_chunk()?));
    match word(8)? {
        FOR_OTHERS => None,
        DERIVED => word(FIXED_BYTES).map(TableId),
        table => Some(TableId(table & !OUT_OF_LINE)),
    }
}

/// Whether these are the bytes of the stored key of an out-of-line value.
pub fn is_value_key(key: &[u8]) -> bool {
    let table = key.get(8..).and_then(<[u8]>::first_chunk);
    table.is_some_and(|table| (OUT_OF_LINE..DERIVED).contains(&u32::from_be_bytes(*table)))
}

/// The token at the beginning of a stored key. Missing bytes count as zeros, so keys with different tokens have the order of
/// their tokens.
#[inline]
pub fn token_of(bytes: &[u8]) -> Token {
    let padded = || std::array::from_fn(|at| bytes.get(at).copied().unwrap_or(0));
    Token(u64::from_be_bytes(bytes.first_chunk().copied().unwrap_or_else(padded)))
}

/// The smallest bytes after everything that begins with `prefix`; `None` if there are none.
pub fn after_prefix(prefix: &[u8]) -> Option<Bytes> {
    let last = prefix.iter().rposition(|&byte| byte != u8::MAX)?;
    let mut end = prefix[..=last].to_vec();
    end[last] += 1;
    Some(end.into())
}

/// The range of a virtual node's keys: the beginning, and the end (excluded; `None` for the last virtual node).
pub fn vnode_range(vnodes: VnodeCount, vnode: VnodeIndex) -> (Bytes, Option<Bytes>) {
    let bound = |vnode| Bytes::copy_from_slice(&vnodes.first_token(vnode).0.to_be_bytes());
    let next = VnodeIndex(vnode.0 + 1);
    (bound(vnode), (next.0 < vnodes.get()).then(|| bound(next)))
}

/// Like [`vnode_range`], but the last virtual node ends before the due lists and the data for other nodes, which belong to none.
pub fn vnode_contents(vnodes: VnodeCount, vnode: VnodeIndex) -> Range<Bytes> {
    let (from, to) = vnode_range(vnodes, vnode);
    from..to.unwrap_or_else(|| due_lists().start)
}

/// The end of a scan of keys. Without one, it would go on through millions of receipts and hints.
pub(crate) fn end_of_keys(to: Option<&[u8]>) -> Option<&[u8]> {
    to.or(Some(&[u8::MAX; 12]))
}

/// The range of a digest leaf's keys: the beginning, and the end (excluded; `None` for the last leaf).
pub fn leaf_range(leaf: usize) -> (Bytes, Option<Bytes>) {
    let bound = |leaf: u16| Bytes::copy_from_slice(&(u64::from(leaf) << 48).to_be_bytes());
    let index = u16::try_from(leaf).expect("there are 2^16 leaves");
    (bound(index), index.checked_add(1).map(bound))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn a_key_reads_back_as_it_was_laid_out(
            token: u64, table in 0..OUT_OF_LINE - 2,
            partition in prop::collection::vec(any::<u8>(), 0..30), sort in prop::collection::vec(any::<u8>(), 0..30),
        ) {
            let key = StoredKey::new(Token(token), TableId(table), &partition, &sort).expect("short");
            let again = StoredKey::from_bytes(key.bytes().clone()).expect("laid out");
            prop_assert_eq!(again.token(), Token(token));
            prop_assert_eq!(again.table(), TableId(table));
            prop_assert_eq!(&again.partition()[..], &partition[..]);
            prop_assert_eq!(&again.sort()[..], &sort[..]);
            let dot = Dot { time: HybridTime(token ^ 1), actor: Actor(u64::from(table)) };
            let value = StoredKey::from_bytes(key.value_key(dot).bytes().clone()).expect("laid out");
            prop_assert!(value.is_out_of_line() && !key.is_out_of_line());
            prop_assert_eq!(value.token(), key.token());
            prop_assert_eq!(value.owner(), Some((key.clone(), dot)));
            prop_assert_eq!([&key, &value].map(|it| table_of(it.bytes())), [Some(TableId(table)); 2]);
            let (target, time) = (NodeId(token ^ 2), HybridTime(token ^ 3));
            let read = |key: StoredKey| StoredKey::from_bytes(key.bytes().clone()).expect("laid out");
            for kind in HintKind::ALL {
                let hint = read(key.hint(kind, target, time));
                prop_assert!(hint.is_for_others() && hint.is_out_of_line() && hint.owner().is_none());
                prop_assert!(hint > key && hint > key.value_key(dot) && hint.stand_in().is_none());
                prop_assert_eq!(hint.hinted(), Some((kind, target, time, key.clone())));
            }
            let stand_in = read(key.stand_in_for(target));
            prop_assert!(stand_in.is_for_others() && stand_in.is_out_of_line() && stand_in.owner().is_none());
            prop_assert!(stand_in > key && stand_in > key.value_key(dot) && stand_in.hinted().is_none());
            prop_assert_eq!(table_of(stand_in.bytes()), None);
            prop_assert_eq!(stand_in.stand_in(), Some((target, key)));
        }

        #[test]
        fn items_of_one_partition_key_are_ordered_by_sort_key(
            a in prop::collection::vec(any::<u8>(), 0..10), b in prop::collection::vec(any::<u8>(), 0..10),
        ) {
            let key = |sort: &[u8]| StoredKey::new(Token(1), TableId(1), b"p", sort).expect("short");
            prop_assert_eq!(key(&a).cmp(&key(&b)), a.cmp(&b));
        }

        #[test]
        fn any_bytes_are_a_key_or_refused(bytes in prop::collection::vec(any::<u8>(), 0..40)) {
            if let Ok(key) = StoredKey::from_bytes(bytes.into()) {
                if let Some((kind, target, time, of)) = key.hinted() {
                    prop_assert_eq!(of.hint(kind, target, time), key);
                    return Ok(());
                }
                if let Some((primary, of)) = key.stand_in() {
                    prop_assert_eq!(of.stand_in_for(primary), key);
                    return Ok(());
                }
                if let Some((owner, dot)) = key.owner() {
                    prop_assert_eq!(owner.value_key(dot), key);
                    return Ok(());
                }
                let again = StoredKey::new(key.token(), key.table(), &key.partition(), &key.sort());
                prop_assert_eq!(again, Ok(key));
            }
        }
    }

    #[test]
    fn the_end_of_a_prefix_drops_trailing_bytes_of_255() {
        assert_eq!(after_prefix(&[1, 255, 255]).as_deref(), Some(&[2][..]));
        assert_eq!(after_prefix(&[255]), None);
    }
}
