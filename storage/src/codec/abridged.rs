//! **Abridged sets**, with which a replica answers a coordinator that probably has the same pairs. They are never stored.
//!
//! ```text
//! u8 128 | the encoded set up to the end of its first dot | u64 hash of the rest
//! ```
//!
//! The vector is whole, because replicas garbage-collect vectors at different times. [`super::decode`] refuses an abridged set.

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

use super::versions_part;

const FORMAT: u8 = 128;
/// Size of the number of versions and of the first dot.
const KEPT_BYTES: usize = 18;

/// The abridged form of an encoded set; `None` unless that leaves out at least `saved_bytes_min` bytes.
pub fn abridge(encoded: &[u8], saved_bytes_min: usize) -> Option<Bytes> {
    let rest =
        versions_part(encoded)?.get(KEPT_BYTES..).filter(|it| it.len() >= saved_bytes_min)?;
    let kept = &encoded[..encoded.len() - rest.len()];
    Some([&[FORMAT], kept, &xxh3_64(rest).to_le_bytes()].concat().into())
}

/// Whether these bytes need [`expand`].
pub fn is_abridged(bytes: &[u8]) -> bool {
    bytes.first() == Some(&FORMAT)
}

/// The encoded set that was abridged, if the encoded set `known` has the same pairs.
pub fn expand(abridged: &[u8], known: &Bytes) -> Option<Bytes> {
    let (kept, hash) = abridged.strip_prefix(&[FORMAT])?.split_last_chunk()?;
    let (first, rest) = versions_part(known)?.split_at_checked(KEPT_BYTES)?;
    let is_same = versions_part(kept)? == first && xxh3_64(rest) == u64::from_le_bytes(*hash);
    is_same
        .then(|| if known.starts_with(kept) { known.clone() } else { [kept, rest].concat().into() })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use quoit_ring::HybridTime;

    use super::*;
    use crate::codec::{decode, encode, has_same_pairs};
    use crate::version::{Actor, ChangeName, Content, Dot, SiblingSet, Version};

    /// Few different sets, so that two of them often have the same pairs.
    fn sets() -> impl Strategy<Value = Bytes> {
        (5..7_u64, 0..2_u8, 2..5_u64).prop_map(|(time, byte, name)| {
            let dot = Dot { time: HybridTime(time), actor: Actor(1) };
            let content = Content::Value { bytes: vec![byte; 300].into(), checksum: 0 };
            encode(&SiblingSet::blind(Version::new(dot, content, None), &[ChangeName(name)]))
        })
    }

    proptest! {
        #[test]
        fn exactly_the_sets_with_the_same_pairs_restore_an_abridged_one(sent in sets(), known in sets()) {
            let abridged = abridge(&sent, 256).unwrap();
            prop_assert!(abridged.len() < 80 && is_abridged(&abridged) && decode(&abridged).is_err());
            prop_assert_eq!(abridge(&sent, 400), None);
            prop_assert_eq!(expand(&abridged, &Bytes::new()), None);
            for length in 0..abridged.len() {
                prop_assert_eq!(expand(&abridged[..length], &known), None);
            }
            prop_assert_eq!(expand(&abridged, &known), has_same_pairs(&sent, &known).then_some(sent));
        }
    }
}
