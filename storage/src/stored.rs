//! The envelope around a sibling set in the sorted tables. It detects damage, and says whether the set is complete.
//!
//! ```text
//! u8 format, 1 | u8 flags (1: incomplete) | u8 placement | u32 era | u64 checksum | the encoded set
//! ```
//! The checksum covers everything else and the key, so a set under a wrong key counts as damaged. The
//! placement of the key's table is the key's **label** (see `store::labels`). It selects the digests that count the key, so the digests can be computed
//! from the tables alone.
//!
//! **Incomplete** means that writes under this key may have been lost. The replica still merges sets, but it neither
//! coordinates the key nor counts for it, until the key is rebuilt from a read quorum of the other replicas. Ordinary
//! merges do not end this state.
//!
//! The **era** counts the losses of unknown extent. After such a loss, sets of earlier eras are incomplete too, and
//! absent keys are unknown (see `store::vnodes`).

use bytes::{Buf, BufMut, Bytes, BytesMut};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use quoit_ring::Placement;

use crate::codec;
use crate::version::SiblingSet;

const FORMAT: u8 = 1;
const INCOMPLETE: u8 = 1;
pub(crate) const CHECKSUM_AT: usize = 7;
/// Size of the envelope before the encoded set.
pub const ENVELOPE_BYTES: usize = 15;

/// The number of losses of unknown extent so far. Sets of an earlier era than the last loss cannot be trusted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Era(pub u32);

/// The fields of an envelope besides the set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Standing {
    /// Whether writes may have been lost under the key.
    pub incomplete: bool,
    /// N of the key's table.
    pub placement: Placement,
    /// The era in which the key was last complete.
    pub era: Era,
}

/// An opened envelope.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stored {
    /// Whether and since when the set is complete.
    pub standing: Standing,
    /// The encoded sibling set (see [`crate::codec`]); a slice of the envelope.
    pub set: Bytes,
}

/// The envelope is damaged, so the key's set is unknown.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a stored value is damaged")]
pub struct EnvelopeError;

impl Standing {
    /// Appends the envelope of a set to `out`. Only the same `key` opens it.
    pub fn seal_into(self, key: &[u8], set: &SiblingSet, out: &mut BytesMut) {
        let start = out.len();
        out.put_u8(FORMAT);
        out.put_u8(if self.incomplete { INCOMPLETE } else { 0 });
        out.put_u8(self.placement.to_byte());
        out.put_u32_le(self.era.0);
        out.put_u64_le(0);
        codec::encode_into(set, out);
        let (header, set) = out[start..].split_at_mut(ENVELOPE_BYTES);
        let checksum = checksum(key, &header[..CHECKSUM_AT], set);
        header[CHECKSUM_AT..].copy_from_slice(&checksum.to_le_bytes());
    }
}

impl Stored {
    /// Opens the envelope of a key's set.
    pub fn open(key: &[u8], sealed: &Bytes) -> Result<Self, EnvelopeError> {
        if sealed.len() < ENVELOPE_BYTES || sealed[0] != FORMAT || sealed[1] & !INCOMPLETE != 0 {
            return Err(EnvelopeError);
        }
        let set = sealed.slice(ENVELOPE_BYTES..);
        let mut header = &sealed[2..ENVELOPE_BYTES];
        let standing = Standing {
            incomplete: sealed[1] & INCOMPLETE != 0,
            placement: Placement::new(header.get_u8()),
            era: Era(header.get_u32_le()),
        };
        if header.get_u64_le() != checksum(key, &sealed[..CHECKSUM_AT], &set) {
            return Err(EnvelopeError);
        }
        Ok(Self { standing, set })
    }
}

/// The checksum of an envelope. The hash of each part is the seed for the next part.
pub(crate) fn checksum(key: &[u8], header: &[u8], set: &[u8]) -> u64 {
    xxh3_64_with_seed(set, xxh3_64_with_seed(key, xxh3_64_with_seed(header, 0)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::version::{Actor, Content, Dot, Version};
    use quoit_ring::HybridTime;

    fn sealed() -> (Stored, Bytes) {
        let standing = Standing { incomplete: true, placement: Placement::new(3), era: Era(7) };
        let dot = Dot { time: HybridTime(1), actor: Actor(2) };
        let content = Content::Value { bytes: Bytes::from_static(b"a value"), checksum: 3 };
        let set = SiblingSet::of(Version::new(dot, content, None));
        let mut out = BytesMut::new();
        standing.seal_into(b"key", &set, &mut out);
        (Stored { standing, set: codec::encode(&set) }, out.freeze())
    }

    #[test]
    fn an_envelope_opens_only_under_its_own_key() {
        let (stored, sealed) = sealed();
        assert_eq!(Stored::open(b"key", &sealed), Ok(stored));
        assert_eq!(Stored::open(b"kez", &sealed), Err(EnvelopeError));
    }

    #[test]
    fn every_flipped_bit_and_every_cut_is_refused() {
        let (_, sealed) = sealed();
        for bit in 0..sealed.len() * 8 {
            let mut damaged = sealed.to_vec();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(Stored::open(b"key", &damaged.into()), Err(EnvelopeError), "bit {bit}");
        }
        for length in 0..sealed.len() {
            assert!(Stored::open(b"key", &sealed.slice(..length)).is_err());
        }
    }
}
