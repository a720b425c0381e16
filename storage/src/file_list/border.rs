//! Borders between stored keys, and the ranges that they enclose.

use std::ops::Range;

use bytes::Bytes;

use crate::layout::token_of;

/// The keys from one border to another.
pub type KeyRange = Range<Border>;

/// The place right before some bytes in the order of keys, or the place after all keys.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Border {
    /// The token of `key`, which almost always decides a comparison; [`RING`] after all keys.
    token: u128,
    key: Bytes,
}

/// Number of tokens.
pub const RING: u128 = 1 << 64;

impl Border {
    /// The border before all keys.
    pub const START: Self = Self { token: 0, key: Bytes::new() };
    /// The border after all keys.
    pub const END: Self = Self { token: RING, key: Bytes::new() };

    /// The border right before a key.
    pub fn before(key: &[u8]) -> Self {
        Self { token: token_of(key).0.into(), key: Bytes::copy_from_slice(key) }
    }

    /// The border before all keys with this token.
    pub fn of_token(token: u64) -> Self {
        // Without the zeros at its end, the border also precedes keys that are shorter than a token.
        Self::before(&token.to_be_bytes()[..8 - token.trailing_zeros() as usize / 8])
    }

    /// The least key after the border; `None` for [`Border::END`].
    pub fn key(&self) -> Option<&Bytes> {
        (self.token < RING).then_some(&self.key)
    }

    /// Whether a key lies before the border.
    pub fn is_after(&self, key: &[u8]) -> bool {
        (self.token, &self.key[..]) > (token_of(key).0.into(), key)
    }

    /// Whether a key is greater than the border's own.
    pub(super) fn is_below(&self, key: &[u8]) -> bool {
        (self.token, &self.key[..]) < (token_of(key).0.into(), key)
    }

    /// Number of tokens from this border to a later one.
    pub(crate) fn tokens_until(&self, later: &Self) -> u128 {
        later.token - self.token
    }

    /// Greater for a border that comes up earlier when the ring is halved again and again.
    pub(crate) fn roundness(&self) -> u32 {
        if self.key.len() > 8 { 0 } else { self.token.trailing_zeros() }
    }

    /// The share of the keys from `first` to `last` (both included) that lie before this border, if they are spread evenly.
    pub(super) fn share_between(&self, first: &Self, last: &Self) -> f64 {
        if self <= first {
            return 0.0;
        } else if self > last {
            return 1.0;
        }
        let [first, own, last] = if first.token == last.token {
            // All keys are in one partition. They are told apart by the bytes after their common prefix.
            let common = first.key.iter().zip(&last.key).take_while(|(a, b)| a == b).count();
            [first, self, last].map(|it| token_of(it.key.get(common..).unwrap_or_default()).0)
        } else {
            [first, self, last].map(|it| it.token as u64)
        };
        (own - first) as f64 / ((last - first) as f64 + 1.0)
    }
}

/// The keys that are in both ranges; `None` if there are none.
pub fn overlap(one: &KeyRange, other: &KeyRange) -> Option<KeyRange> {
    let (start, end) = ((&one.start).max(&other.start), (&one.end).min(&other.end));
    (start < end).then(|| start.clone()..end.clone())
}
