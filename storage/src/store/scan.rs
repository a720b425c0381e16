//! Reading the whole tables, to compute anew what damaged files contained: the digests, the greatest time and the era.

use bytes::Bytes;
use quoit_ring::HybridTime;

use super::derived::has_entries;
use crate::codec;
use crate::digest::{self, Digests};
use crate::engine::Engine;
use crate::layout::{StoredKey, leaf_range};
use crate::stored::{Era, Stored};
use crate::version::SiblingSet;

/// Number of eras to skip after damage. The unreadable part may have records of later eras than the readable one, but
/// never of this many.
pub(super) const ERAS_BEHIND_DAMAGE: u32 = 1 << 16;

/// The result of reading the tables.
pub(super) struct Scanned {
    pub(super) digests: Digests,
    pub(super) greatest_time: HybridTime,
    /// No record is of a later era, not even an unreadable one.
    pub(super) greatest_era: Era,
    /// Some keys could not be read, and it is unknown which ones.
    pub(super) hides_keys: bool,
    /// Some keys have derived entries.
    pub(super) has_derived: bool,
}

/// Reads the whole tables. Skips what cannot be read.
pub(super) fn scan(engine: &dyn Engine) -> Scanned {
    scan_range(engine, &[], None)
}

/// Reads the tables from `from` (included) to `to` (excluded).
pub(super) fn scan_range(engine: &dyn Engine, from: &[u8], to: Option<&[u8]>) -> Scanned {
    let mut scanned = Scanned {
        digests: Digests::default(),
        greatest_time: HybridTime::ZERO,
        greatest_era: Era(0),
        hides_keys: false,
        has_derived: false,
    };
    let mut unreadable = false;
    let mut from = Bytes::copy_from_slice(from);
    loop {
        let mut failed = false;
        engine.scan(&from.clone(), to, &mut |entry| {
            let Ok((bytes, sealed)) = entry else {
                failed = true;
                return false;
            };
            from.clone_from(&bytes);
            unreadable |= scanned.add(bytes, &sealed).is_none();
            true
        });
        unreadable |= failed;
        scanned.hides_keys |= failed;
        let next = failed.then(|| after_damage(&from)).flatten();
        match next.filter(|next| to.is_none_or(|to| next[..] < *to)) {
            Some(next) => from = next,
            None => break,
        }
    }
    if unreadable {
        scanned.greatest_era.0 += ERAS_BEHIND_DAMAGE;
    }
    scanned
}

impl Scanned {
    fn add(&mut self, bytes: Bytes, sealed: &Bytes) -> Option<()> {
        let key = StoredKey::from_bytes(bytes).ok()?;
        if key.is_out_of_line() {
            // The key's set counts its out-of-line values.
            return Some(());
        }
        let Stored { standing, set } = Stored::open(key.bytes(), sealed).ok()?;
        let set = codec::decode(&set).ok()?;
        self.has_derived |= has_entries(&set, standing.flag);
        self.greatest_era = self.greatest_era.max(standing.era);
        self.greatest_time = self.greatest_time.max(set.vector().greatest());
        let mut delta = digest::delta(&key, &SiblingSet::default(), &set);
        if standing.incomplete {
            delta.permanent ^= digest::mark_digest(&key);
        }
        self.digests.apply(&key, standing.placement, &delta);
        Some(())
    }
}

/// Where to continue after damage at or after `from`: at the first key of the next digest leaf.
pub(super) fn after_damage(from: &[u8]) -> Option<Bytes> {
    let mut leaf = [0; 2];
    let known = from.len().min(2);
    leaf[..known].copy_from_slice(&from[..known]);
    leaf_range(usize::from(u16::from_be_bytes(leaf))).1
}
