//! Reading the whole tables, to compute anew what damaged files contained: the digests, the greatest time and the era.

use bytes::Bytes;
use quoit_ring::HybridTime;

use super::derived::has_entries;
use crate::codec;
use crate::digest::{self, Delta, Digests, LEAVES, leaf_of};
use crate::engine::{Direction, Engine, Scope};
use crate::layout::{StoredKey, leaf_range, token_of};
use crate::stored::{Era, Standing, Stored};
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
pub(super) fn scan(engine: &dyn Engine, before: &Digests) -> Scanned {
    scan_range(engine, before, &[], None, &after_damage)
}

/// Reads the tables from `from` (included) to `to` (excluded). The new digests have the same separate tables as those `before`.
/// After damage, `resume` gets the last key that was tried, and says where to go on.
pub(super) fn scan_range(
    engine: &dyn Engine,
    before: &Digests,
    from: &[u8],
    to: Option<&[u8]>,
    resume: &dyn Fn(&[u8]) -> Option<Bytes>,
) -> Scanned {
    let mut scanned = Scanned {
        digests: before.emptied(),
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
        let next = failed.then(|| resume(&from)).flatten();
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
        self.digests.apply(&key, standing.placement, &delta_of(&key, standing, &set));
        Some(())
    }
}

/// The change that adds a stored key to empty digests.
pub(super) fn delta_of(key: &StoredKey, standing: Standing, set: &SiblingSet) -> Delta {
    let mut delta = digest::delta(key, &SiblingSet::default(), set);
    if standing.incomplete {
        delta.permanent ^= digest::mark_digest(key);
    }
    delta
}

/// Where to continue after damage at or after `from`: at the first key of the next digest leaf.
pub(super) fn after_damage(from: &[u8]) -> Option<Bytes> {
    leaf_range(leaf_of(token_of(from))).1
}

/// The first leaf at or after `first` from whose beginning the tables can be read again. In a small store one
/// damaged block covers many leaves, so the search doubles its steps, and then bisects the last one.
pub(super) fn first_readable_leaf(engine: &dyn Engine, scope: Scope<'_>, first: usize) -> usize {
    let is_readable = |leaf: usize| {
        let mut is_readable = true;
        if leaf < LEAVES {
            engine.scan_in(scope, Direction::Ascending, &leaf_range(leaf).0, None, &mut |entry| {
                is_readable = entry.is_ok();
                false
            });
        }
        is_readable
    };
    let (mut step, mut end) = (1, first);
    while !is_readable(end) {
        end = (end + step).min(LEAVES);
        step *= 2;
    }
    let mut bad = first.max(end.saturating_sub(step / 2));
    while bad < end {
        let middle = bad + (end - bad) / 2;
        if is_readable(middle) { end = middle } else { bad = middle + 1 }
    }
    end
}
