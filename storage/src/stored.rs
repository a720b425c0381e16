//! The envelope around a sibling set in the sorted tables. It detects damage, and says whether the set is complete.
//!
//! ```text
//! u8 format, 1 | u8 marks (1: incomplete, 2: flagged as changed, 4: flagged to expire) | u8 placement | u32 era | u64 checksum
//! | only if flagged: u64 due time | the encoded set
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

use bytes::{Buf, Bytes, BytesMut};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use quoit_ring::{HybridTime, Placement};

use crate::codec;
use crate::layout::StoredKey;
use crate::put::Put;
use crate::version::SiblingSet;

const FORMAT: u8 = 1;
const INCOMPLETE: u8 = 1;
const CHANGED: u8 = 2;
const EXPIRES: u8 = 4;
pub(crate) const CHECKSUM_AT: usize = 7;
/// Size of the envelope before the encoded set, without a flag.
pub const ENVELOPE_BYTES: usize = 15;

/// The number of losses of unknown extent so far. Sets of an earlier era than the last loss cannot be trusted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Era(pub u32);

/// Says that a key of a `latest` or `siblings` table needs an event in the table's feed (see `store::flags`). Digests ignore it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Flag {
    /// The set may have a change that is not published. No such change is earlier than this time.
    Changed(HybridTime),
    /// The set is published, and one of its values expires at this time.
    Expires(HybridTime),
}

impl Flag {
    /// The key's time on the due list.
    pub fn due(self) -> HybridTime {
        let (Self::Changed(due) | Self::Expires(due)) = self;
        due
    }

    /// The flag that stands for both.
    pub(crate) fn and(self, other: Self) -> Self {
        let due = self.due().min(other.due());
        match (self, other) {
            (Self::Expires(_), Self::Expires(_)) => Self::Expires(due),
            _ => Self::Changed(due),
        }
    }
}

/// The fields of an envelope besides the set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Standing {
    /// Whether writes may have been lost under the key.
    pub incomplete: bool,
    /// N of the key's table.
    pub placement: Placement,
    /// The era in which the key was last complete.
    pub era: Era,
    /// Whether the key needs an event.
    pub flag: Option<Flag>,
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
    /// Size of the envelope before the encoded set.
    pub(crate) fn envelope_bytes(self) -> usize {
        ENVELOPE_BYTES + self.flag.map_or(0, |_| size_of::<u64>())
    }

    /// Appends the envelope of a set to `out`. Only the same `key` opens it.
    pub fn seal_into(self, key: &[u8], set: &SiblingSet, out: &mut BytesMut) {
        let start = out.len();
        out.put_u8(FORMAT);
        let flagged = match self.flag {
            None => 0,
            Some(Flag::Changed(_)) => CHANGED,
            Some(Flag::Expires(_)) => EXPIRES,
        };
        out.put_u8(flagged | if self.incomplete { INCOMPLETE } else { 0 });
        out.put_u8(self.placement.to_byte());
        out.put_u32_le(self.era.0);
        out.put_u64_le(0);
        if let Some(flag) = self.flag {
            out.put_u64_le(flag.due().0);
        }
        codec::encode_into(set, out);
        let (header, set) = out[start..].split_at_mut(ENVELOPE_BYTES);
        let checksum = checksum(key, &header[..CHECKSUM_AT], set);
        header[CHECKSUM_AT..].copy_from_slice(&checksum.to_le_bytes());
    }
}

/// Whether an entry of the tables is a set with the mark of an incomplete key. Verifies nothing.
#[inline]
pub fn seems_incomplete(key: &[u8], value: &[u8]) -> bool {
    let is_set = |key: StoredKey| !key.is_out_of_line();
    matches!(value, [FORMAT, marks, ..] if marks & INCOMPLETE != 0)
        && StoredKey::from_bytes(Bytes::copy_from_slice(key)).is_ok_and(is_set)
}

impl Stored {
    /// Opens the envelope of a key's set.
    pub fn open(key: &[u8], sealed: &Bytes) -> Result<Self, EnvelopeError> {
        if sealed.len() < ENVELOPE_BYTES || sealed[0] != FORMAT {
            return Err(EnvelopeError);
        }
        let mut set = sealed.slice(ENVELOPE_BYTES..);
        let mut due = || set.try_get_u64_le().map(HybridTime).map_err(|_| EnvelopeError);
        let flag = match sealed[1] & !INCOMPLETE {
            0 => None,
            CHANGED => Some(Flag::Changed(due()?)),
            EXPIRES => Some(Flag::Expires(due()?)),
            _ => return Err(EnvelopeError),
        };
        let mut header = &sealed[2..ENVELOPE_BYTES];
        let standing = Standing {
            incomplete: sealed[1] & INCOMPLETE != 0,
            placement: Placement::new(header.get_u8()),
            era: Era(header.get_u32_le()),
            flag,
        };
        if header.get_u64_le() != checksum(key, &sealed[..CHECKSUM_AT], &sealed[ENVELOPE_BYTES..]) {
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

    fn sealed() -> (Stored, Bytes) {
        let flag = Some(Flag::Expires(HybridTime(9)));
        let standing =
            Standing { incomplete: true, placement: Placement::new(3), era: Era(7), flag };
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
