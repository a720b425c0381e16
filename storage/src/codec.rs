//! The encoding of sibling sets, on disk and in messages.
//!
//! The encoding is canonical: equal sets have equal bytes. So a coordinator can compare answers without decoding
//! them. Decoded values are slices of the message, not copies. The set of a key that was never written is empty. All
//! numbers are little-endian:
//!
//! ```text
//! u8  format     without a base: 1, or 2 with out-of-line values; with a base: 3, or 4 with out-of-line values
//! u64 the vector's base                      in formats 3 and 4
//! u16 number of vector entries, then for each, ascending: u64 actor, u64 time
//! u16 number of versions, then for each, ascending by dot:
//!     u64 time, u64 actor, u8 flags (1: has a value, 2: expires, 4: has an out-of-line value, 8: has an extension)
//!     u64 expiry             where flag 2 is set
//!     u64 checksum, u32 length               where flag 1 or 4 is set
//!     the value                              where flag 1 is set
//!     the extension          where flag 8 is set (see `extension`)
//! ```
//!
//! A value is out-of-line if and only if it is longer than [`INLINE_BYTES_MAX`].

mod abridged;
mod extension;

use std::sync::Arc;

use bytes::{Buf, Bytes, BytesMut};
use quoit_ring::HybridTime;

use crate::put::Put;
use crate::version::{
    Actor, Content, Dot, INLINE_BYTES_MAX, SiblingSet, Version, VersionVector, Versions,
};

pub use self::abridged::{abridge, expand, is_abridged};

const FORMAT_INLINE: u8 = 1;
const FORMAT_OUT_OF_LINE: u8 = 2;
const FORMAT_BASE: u8 = 3;
const FORMAT_BASE_OUT_OF_LINE: u8 = 4;
const HAS_VALUE: u8 = 1;
const EXPIRES: u8 = 2;
const OUT_OF_LINE: u8 = 4;
const EXTENDED: u8 = 8;
/// Maximum number of actors in a vector, and of versions in a set.
pub const ENTRIES_MAX: usize = u16::MAX as usize;

/// Why bytes are no sibling set.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum CodecError {
    /// Bytes are missing, left over or out of order.
    #[error("a sibling set is damaged")]
    Damaged,
    /// A newer program wrote the set.
    #[error("a sibling set has format {0}, which this program does not know; use a newer one")]
    Format(u8),
}

/// Size of an encoded set, without its out-of-line values.
pub fn encoded_bytes(set: &SiblingSet) -> usize {
    let version_bytes = |version: &Version| {
        17 + if version.expires.is_some() { 8 } else { 0 }
            + version.extension.as_deref().map_or(0, extension::encoded_bytes)
            + match &version.content {
                Content::Value { bytes, .. } => 12 + bytes.len(),
                Content::OutOfLine { .. } => 12,
                Content::Tombstone => 0,
            }
    };
    if set.is_empty() {
        return 0;
    }
    let base_bytes = if set.vector().base() > HybridTime::ZERO { 8 } else { 0 };
    let vector_bytes = 16 * set.vector().entries().len();
    5 + base_bytes + vector_bytes + set.versions().iter().map(version_bytes).sum::<usize>()
}

/// Size of an encoded set and its out-of-line values.
pub fn whole_bytes(set: &SiblingSet) -> usize {
    let value_bytes = |version: &Version| match &version.content {
        Content::OutOfLine { length, .. } => *length as usize,
        Content::Value { .. } | Content::Tombstone => 0,
    };
    encoded_bytes(set) + set.versions().iter().map(value_bytes).sum::<usize>()
}

/// Whether an encoded set has out-of-line values.
pub fn has_out_of_line(encoded: &[u8]) -> bool {
    matches!(encoded.first(), Some(&(FORMAT_OUT_OF_LINE | FORMAT_BASE_OUT_OF_LINE)))
}

/// Whether a pair of an encoded set may have an expiry. This is exact for a set with one pair, and decodes nothing.
pub fn may_expire(encoded: &[u8]) -> bool {
    match versions_part(encoded) {
        None | Some([0, 0]) => false,
        // The flags follow the dot.
        Some([1, 0, pair @ ..]) => pair.get(16).is_some_and(|flags| flags & EXPIRES != 0),
        Some(_) => true,
    }
}

/// Whether two encoded sets have the same pairs with the same values, whatever their vectors. Bytes that are no
/// set are equal only to the same bytes.
pub fn has_same_pairs(one: &[u8], two: &[u8]) -> bool {
    one == two || versions_part(one).is_some_and(|pairs| versions_part(two) == Some(pairs))
}

/// The part of an encoded set after its vector.
fn versions_part(encoded: &[u8]) -> Option<&[u8]> {
    let before = match encoded.first() {
        None => return Some(&[0; 2]),
        Some(&(FORMAT_INLINE | FORMAT_OUT_OF_LINE)) => 1,
        Some(&(FORMAT_BASE | FORMAT_BASE_OUT_OF_LINE)) => 9,
        Some(_) => return None,
    };
    let mut rest = encoded.get(before..)?;
    let entries = usize::from(rest.try_get_u16_le().ok()?);
    rest.get(16 * entries..)
}

/// Appends an encoded set to `out`.
///
/// # Panics
/// If the set has more than [`ENTRIES_MAX`] entries or versions. All limits are far below.
pub fn encode_into(set: &SiblingSet, out: &mut BytesMut) {
    if set.is_empty() {
        return;
    }
    let count = |length: usize| u16::try_from(length).expect("sets are bounded far below");
    out.reserve(encoded_bytes(set));
    let (has_out_of_line, base) = (set.out_of_line().next().is_some(), set.vector().base());
    out.put_u8(match (base > HybridTime::ZERO, has_out_of_line) {
        (false, false) => FORMAT_INLINE,
        (false, true) => FORMAT_OUT_OF_LINE,
        (true, false) => FORMAT_BASE,
        (true, true) => FORMAT_BASE_OUT_OF_LINE,
    });
    if base > HybridTime::ZERO {
        out.put_u64_le(base.0);
    }
    out.put_u16_le(count(set.vector().entries().len()));
    for (actor, time) in set.vector().entries() {
        out.put_u64_le(actor.0);
        out.put_u64_le(time.0);
    }
    out.put_u16_le(count(set.versions().len()));
    for version in set.versions() {
        out.put_u64_le(version.dot.time.0);
        out.put_u64_le(version.dot.actor.0);
        let value_flag = match &version.content {
            Content::Value { .. } => HAS_VALUE,
            Content::OutOfLine { .. } => OUT_OF_LINE,
            Content::Tombstone => 0,
        };
        let extended = if version.extension.is_some() { EXTENDED } else { 0 };
        out.put_u8(value_flag | extended | if version.expires.is_some() { EXPIRES } else { 0 });
        if let Some(expires) = version.expires {
            out.put_u64_le(expires.0);
        }
        match &version.content {
            Content::Value { bytes, checksum } => {
                assert!(bytes.len() <= INLINE_BYTES_MAX, "longer values are out-of-line");
                out.put_u64_le(*checksum);
                out.put_u32_le(u32::try_from(bytes.len()).expect("values are bounded far below"));
                out.put_slice(bytes);
            }
            Content::OutOfLine { length, checksum } => {
                out.put_u64_le(*checksum);
                out.put_u32_le(*length);
            }
            Content::Tombstone => {}
        }
        if let Some(extension) = &version.extension {
            extension::encode_into(extension, out);
        }
    }
}

/// Encodes a set.
pub fn encode(set: &SiblingSet) -> Bytes {
    let mut out = BytesMut::new();
    encode_into(set, &mut out);
    out.freeze()
}

/// Decodes a set; its values share the memory of `bytes`.
pub fn decode(bytes: &Bytes) -> Result<SiblingSet, CodecError> {
    if bytes.is_empty() {
        return Ok(SiblingSet::default());
    }
    let mut input = bytes.clone();
    let (has_base, has_out_of_line) = match input.try_get_u8().map_err(|_| CodecError::Damaged)? {
        FORMAT_INLINE => (false, false),
        FORMAT_OUT_OF_LINE => (false, true),
        FORMAT_BASE => (true, false),
        FORMAT_BASE_OUT_OF_LINE => (true, true),
        newer => return Err(CodecError::Format(newer)),
    };
    let is_canonical = |set: &SiblingSet| set.out_of_line().next().is_some() == has_out_of_line;
    decode_parts(&mut input, has_base)
        .filter(|set| input.is_empty() && !set.is_empty() && is_canonical(set))
        .ok_or(CodecError::Damaged)
}

fn decode_parts(input: &mut Bytes, has_base: bool) -> Option<SiblingSet> {
    let base = HybridTime(if has_base { input.try_get_u64_le().ok()? } else { 0 });
    if has_base != (base > HybridTime::ZERO) {
        return None;
    }
    let entry_count = usize::from(input.try_get_u16_le().ok()?);
    let (numbers, _) = input.get(..entry_count * 16)?.as_chunks();
    let entries = numbers.as_chunks().0.iter().map(|&[actor, time]| {
        (Actor(u64::from_le_bytes(actor)), HybridTime(u64::from_le_bytes(time)))
    });
    let vector = VersionVector::from_parts(base, entries)?;
    input.advance(entry_count * 16);
    let version_count = usize::from(input.try_get_u16_le().ok()?);
    if input.len() < version_count * 17 {
        return None;
    }
    let mut versions = Versions::with_capacity(version_count);
    for _ in 0..version_count {
        versions.push(decode_version(input)?);
    }
    if !versions.is_sorted_by(|a, b| a.dot < b.dot) {
        return None;
    }
    SiblingSet::from_parts(vector, versions)
}

fn decode_version(input: &mut Bytes) -> Option<Version> {
    let time = HybridTime(input.try_get_u64_le().ok()?);
    let actor = Actor(input.try_get_u64_le().ok()?);
    let flags = input.try_get_u8().ok()?;
    if flags & !(HAS_VALUE | EXPIRES | OUT_OF_LINE | EXTENDED) != 0 {
        return None;
    }
    let expires =
        if flags & EXPIRES != 0 { Some(HybridTime(input.try_get_u64_le().ok()?)) } else { None };
    let mut described = || Some((input.try_get_u64_le().ok()?, input.try_get_u32_le().ok()?));
    let content = match flags & (HAS_VALUE | OUT_OF_LINE) {
        0 => Content::Tombstone,
        OUT_OF_LINE => {
            let (checksum, length) = described()?;
            if length as usize <= INLINE_BYTES_MAX {
                return None;
            }
            Content::OutOfLine { length, checksum }
        }
        HAS_VALUE => {
            let (checksum, length) = described()?;
            let length = length as usize;
            if input.len() < length || length > INLINE_BYTES_MAX {
                return None;
            }
            Content::Value { bytes: input.split_to(length), checksum }
        }
        _ => return None,
    };
    let extension =
        if flags & EXTENDED != 0 { Some(Arc::new(extension::decode(input)?)) } else { None };
    Some(Version { dot: Dot { time, actor }, content, expires, extension })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn set() -> impl Strategy<Value = SiblingSet> {
        let version = (
            1u64..50,
            1u64..5,
            prop::option::of(prop::collection::vec(any::<u8>(), 0..40)),
            prop::option::of(any::<u64>()),
            prop::option::weighted(0.3, extension::tests::any_extension().prop_map(Arc::new)),
        );
        (
            prop::collection::btree_map(1u64..8, 50u64..90, 0..6),
            prop::collection::vec(version, 0..5),
            prop_oneof![Just(0u64), 1u64..70],
        )
            .prop_map(|(vector, versions, base)| {
                let mut vector = VersionVector::new(
                    vector.into_iter().map(|(actor, time)| (Actor(actor), HybridTime(time))),
                );
                let mut distinct = std::collections::BTreeMap::new();
                for (time, actor, value, expires, extension) in versions {
                    let dot = Dot { time: HybridTime(time), actor: Actor(actor) };
                    vector.add(dot);
                    let content = match value {
                        Some(bytes) if bytes.len() == 7 => {
                            Content::OutOfLine { length: 1 << 17, checksum: 7 }
                        }
                        Some(bytes) => Content::Value { bytes: bytes.into(), checksum: 7 },
                        None => Content::Tombstone,
                    };
                    let expires = expires.map(HybridTime);
                    distinct.insert(dot, Version { dot, content, expires, extension });
                }
                vector.raise_base(HybridTime(base));
                SiblingSet::new(vector, distinct.into_values().collect()).expect("made to fit")
            })
    }

    #[test]
    fn the_encoding_is_golden() {
        let dot = Dot { time: HybridTime(0x0102), actor: Actor(0x0a) };
        let content = Content::Value { bytes: Bytes::from_static(b"v"), checksum: 0x0b };
        let set = SiblingSet::of(Version::new(dot, content, Some(HybridTime(0x0c))));
        #[rustfmt::skip]
        let golden = [
            1, 1, 0,
            0x0a, 0, 0, 0, 0, 0, 0, 0, 2, 1, 0, 0, 0, 0, 0, 0,
            1, 0,
            2, 1, 0, 0, 0, 0, 0, 0, 0x0a, 0, 0, 0, 0, 0, 0, 0, 3,
            0x0c, 0, 0, 0, 0, 0, 0, 0,
            0x0b, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, b'v',
        ];
        assert_eq!(&encode(&set)[..], golden);
        let with_base = set.with_base(HybridTime(0x0101));
        #[rustfmt::skip]
        let head = [3, 1, 1, 0, 0, 0, 0, 0, 0];
        assert_eq!(encode(&with_base)[..], [&head[..], &golden[1..]].concat());
    }

    #[test]
    fn a_base_of_zero_or_not_below_all_entries_is_refused() {
        let dot = Dot { time: HybridTime(9), actor: Actor(1) };
        let set = SiblingSet::of(Version::new(dot, Content::Tombstone, None));
        let mut vector = set.vector().clone();
        vector.raise_base(HybridTime(8));
        let bytes = encode(&SiblingSet::new(vector, set.versions().to_vec()).expect("claimed"));
        assert!(decode(&bytes).is_ok());
        for base in [0, 9] {
            let mut other = bytes.to_vec();
            other[1] = base;
            assert_eq!(decode(&other.into()), Err(CodecError::Damaged));
        }
    }

    proptest! {
        #[test]
        fn pairs_are_compared_without_vectors(one in set(), two in set(), base in 0u64..90) {
            let same = |one: &SiblingSet, two: &SiblingSet| has_same_pairs(&encode(one), &encode(two));
            prop_assert!(same(&one, &one.clone().with_base(HybridTime(base))));
            prop_assert_eq!(same(&one, &two), one.versions() == two.versions());
        }

        #[test]
        fn comparing_any_bytes_does_not_panic(bytes in prop::collection::vec(any::<u8>(), 0..60)) {
            let _ = has_same_pairs(&bytes, &[1, 0, 0, 0, 0]);
        }

        #[test]
        fn decoding_undoes_encoding(set in set()) {
            let bytes = encode(&set);
            prop_assert_eq!(bytes.len(), encoded_bytes(&set));
            let expires = set.versions().iter().any(|it| it.expires.is_some());
            prop_assert_eq!(may_expire(&bytes), expires || set.versions().len() > 1);
            prop_assert_eq!(decode(&bytes), Ok(set));
        }

        #[test]
        fn a_truncated_encoding_is_refused(set in set(), at in any::<prop::sample::Index>()) {
            let bytes = encode(&set);
            prop_assume!(bytes.len() > 1);
            prop_assert!(decode(&bytes.slice(..1 + at.index(bytes.len() - 1))).is_err());
        }

        #[test]
        fn bytes_that_decode_are_encoded_to_the_same_bytes(
            bytes in prop::collection::vec(any::<u8>(), 0..120),
        ) {
            let bytes = Bytes::from(bytes);
            if let Ok(set) = decode(&bytes) {
                prop_assert_eq!(encode(&set), bytes);
            }
        }
    }
}
