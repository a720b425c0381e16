//! The sort keys of entries, and the ranges of them that queries read.
//!
//! ```text
//! with a field to sort by:  the field's typed bytes, with 255 after each 0 | 0 0 | hash
//! without one:              hash
//! ```
//!
//! The two zeros sort before every continuation of the field, so the hash decides only among equal fields. It is SipHash-1-3-128 of
//! the item's key, under the key of the ring. The key itself could make the sort key too long.

use std::hash::Hasher;
use std::ops::{Bound, RangeBounds};

use bytes::Bytes;
use quoit_ring::RingKey;
use siphasher::sip128::{Hasher128, SipHasher13};

use super::{FIELDS_BYTES_MAX, FieldValue};
use crate::Key;

const END_OF_FIELD: [u8; 2] = [0, 0];
/// Follows a field in a bound that is after all entries with this field, and before all others that are greater.
const AFTER_FIELD: [u8; 2] = [0, 1];
const HASH_BYTES: usize = 16;

/// Maximum length of a bound of a query: the longest sort key, and the zero byte that means "after this key".
pub const BOUND_BYTES_MAX: usize = 1 + 2 * FIELDS_BYTES_MAX + END_OF_FIELD.len() + HASH_BYTES + 1;

/// The values of the sort field that a query asks for.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum SortRange {
    /// All values.
    #[default]
    All,
    /// The values between two bounds. A range with one bound has only values of that bound's type.
    Between(Bound<FieldValue>, Bound<FieldValue>),
    /// The strings, or the bytes, that begin with these.
    Prefix(FieldValue),
}

impl SortRange {
    /// The values in a range, such as `"2026-01".."2026-07"` or `10..`.
    pub fn of<T: Clone + Into<FieldValue>>(range: impl RangeBounds<T>) -> Self {
        let bound = |bound: Bound<&T>| bound.cloned().map(Into::into);
        Self::Between(bound(range.start_bound()), bound(range.end_bound()))
    }

    /// One value.
    pub fn equal_to(value: impl Into<FieldValue>) -> Self {
        let bound = Bound::Included(value.into());
        Self::Between(bound.clone(), bound)
    }

    /// The values that the range names.
    pub fn values(&self) -> impl Iterator<Item = &FieldValue> {
        let values = match self {
            Self::All => [None, None],
            Self::Between(from, to) => [value_of(from), value_of(to)],
            Self::Prefix(prefix) => [Some(prefix), None],
        };
        values.into_iter().flatten()
    }

    /// The first sort key of the entries in the range, and their end, which is excluded and not before the first key.
    pub fn sort_keys(&self) -> (Bytes, Option<Bytes>) {
        let after = |value| [&escaped(value)[..], &AFTER_FIELD].concat();
        let (from, to) = match (self, self.values().next()) {
            (Self::All, _) | (_, None) => return (Bytes::new(), None),
            (Self::Prefix(prefix), _) => (escaped(prefix), after_prefix(escaped(prefix))),
            (Self::Between(from, to), Some(named)) => {
                let from = match from {
                    Bound::Included(value) => escaped(value),
                    Bound::Excluded(value) => after(value),
                    Bound::Unbounded => vec![named.type_byte()],
                };
                let to = match to {
                    Bound::Included(value) => after(value),
                    Bound::Excluded(value) => escaped(value),
                    Bound::Unbounded => vec![named.type_byte() + 1],
                };
                (from, to)
            }
        };
        let from = Bytes::from(from);
        (from.clone(), Some(from.max(to.into())))
    }
}

fn value_of(bound: &Bound<FieldValue>) -> Option<&FieldValue> {
    match bound {
        Bound::Included(value) | Bound::Excluded(value) => Some(value),
        Bound::Unbounded => None,
    }
}

/// The sort key of an item's entry.
pub(super) fn sort_key(field: Option<&FieldValue>, item: &Key, ring_key: RingKey) -> Bytes {
    let mut sort = Vec::new();
    if let Some(field) = field {
        sort = escaped(field);
        sort.extend(END_OF_FIELD);
    }
    let mut hasher = SipHasher13::new_with_keys(ring_key.0, ring_key.1);
    hasher.write(&(item.partition.len() as u64).to_be_bytes());
    hasher.write(&item.partition);
    hasher.write(&item.sort);
    let hash = hasher.finish128();
    sort.extend([hash.h1, hash.h2].into_iter().flat_map(u64::to_be_bytes));
    sort.into()
}

fn escaped(field: &FieldValue) -> Vec<u8> {
    let bytes = field.typed_bytes();
    let mut escaped = Vec::with_capacity(bytes.len() + END_OF_FIELD.len() + HASH_BYTES);
    for byte in bytes {
        escaped.push(byte);
        if byte == 0 {
            escaped.push(u8::MAX);
        }
    }
    escaped
}

/// The least bytes after all that begin with an escaped field.
fn after_prefix(mut prefix: Vec<u8>) -> Vec<u8> {
    while prefix.pop_if(|byte| *byte == u8::MAX).is_some() {}
    *prefix.last_mut().expect("the type byte is less than 255") += 1;
    prefix
}
