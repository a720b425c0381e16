//! Random ids of ranges, maps, uploads and attempts.

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::Cluster;

/// 128 bits that name something for ever. As text, it has 32 hexadecimal digits.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub struct Id(u64, u64);

impl Id {
    pub(crate) const BYTES: usize = 16;

    pub(crate) fn draw(cluster: &dyn Cluster) -> Self {
        Self::of(cluster.random())
    }

    /// An id that begins with the lowest `bits` of a number, so that such ids sort by this number.
    pub(crate) fn draw_after(number: u64, bits: u32, cluster: &dyn Cluster) -> Self {
        Self::of(u128::from(number) << (128 - bits) | cluster.random() >> bits)
    }

    /// Reads the text of an id.
    pub fn parse(text: &str) -> Option<Self> {
        let is_right = text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        u128::from_str_radix(text, 16).ok().filter(|_| is_right).map(Self::of)
    }

    pub(crate) fn from_bytes(bytes: &[u8]) -> Option<Self> {
        Some(Self::of(u128::from_be_bytes(bytes.try_into().ok()?)))
    }

    pub(crate) fn to_bytes(self) -> [u8; Self::BYTES] {
        (u128::from(self.0) << 64 | u128::from(self.1)).to_be_bytes()
    }

    /// A key that consists of a byte for its kind, and of this id.
    pub(crate) fn tagged(self, tag: u8) -> Bytes {
        [&[tag][..], &self.to_bytes()].concat().into()
    }

    /// Reverses [`Self::tagged`].
    pub(crate) fn from_tagged(key: &[u8], tag: u8) -> Option<Self> {
        Self::from_bytes(key.strip_prefix(&[tag])?)
    }

    fn of(number: u128) -> Self {
        Self((number >> 64) as u64, number as u64)
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}{:016x}", self.0, self.1)
    }
}
