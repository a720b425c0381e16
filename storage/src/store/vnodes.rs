//! The state of whole virtual nodes: whether this replica's data there can be trusted, and the floors.
//!
//! **Eras.** After a loss of unknown extent a new era begins, and every virtual node is distrusted: its absent keys are
//! unknown, and sets from earlier eras are incomplete. Trust returns in two ways:
//! - A key that is rebuilt gets a record of the new era, and counts again at once.
//! - A virtual node is trusted again after enough other replicas have been merged in, for one placement at a
//!   time (see [`super::distrust`]). Until then merged sets keep the older era of their keys.
//!
//! A node that is about to copy a virtual node, or that has handed one over, distrusts this virtual node alone
//! ([`Vnodes::distrust_some`]). This begins an era too, because only a new era can make stored sets incomplete. The
//! other virtual nodes stay as they are, with one exception: if they are distrusted, keys that were rebuilt in an
//! earlier era do not count any more. These keys are rebuilt once more, or count together with their virtual node.
//!
//! A key with its own mark (see [`crate::stored`]) stays incomplete even if its virtual node is trusted. If it is known
//! which keys may be lost, tables with N = 1 are distrusted for these keys only (see [`super::lost_keys`]).
//!
//! **Floors.** A floor T means that every replica of the virtual node has applied all dots up to T, that no such dot is
//! made any more, and that the replicas held the same pairs up to T (see `version::floor`). This holds for complete
//! keys only.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use quoit_ring::{HybridTime, Placement, TableId, Token, VnodeCount, VnodeIndex};

use super::distrust::{Distrust, PlacementSet};
use super::lost_keys::{KeyRanges, LostKeys, UNREPLICATED};
use crate::layout::{StoredKey, token_of, vnode_range};
use crate::stored::Era;

const WORD_BITS: u32 = u64::BITS;

/// The state of all virtual nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Vnodes {
    count: VnodeCount,
    era: Era,
    /// One bit for each virtual node: whether any of its tables is distrusted. Empty if none is.
    distrusted: Vec<u64>,
    /// Virtual nodes that are distrusted for some of their tables only, with the placements of these tables.
    /// No set is empty.
    partly: BTreeMap<VnodeIndex, PlacementSet>,
    /// The keys that distrusted virtual nodes may have lost in tables with N = 1. Virtual nodes without an entry may
    /// have lost any key.
    lost_keys: LostKeys,
    /// Virtual nodes that are distrusted only because of a power failure. Kept in memory only: each start finds them
    /// anew (see [`super::runs`]). Each has the tables for which that is not so, because this node only learns them there.
    lost_power: BTreeMap<VnodeIndex, BTreeSet<TableId>>,
    /// The floor of each virtual node; empty if all floors are zero.
    floors: Vec<HybridTime>,
}

impl Vnodes {
    /// The state of a new store: everything is trusted, and all floors are zero.
    pub(super) fn new(count: VnodeCount) -> Self {
        Self {
            count,
            era: Era(0),
            distrusted: Vec::new(),
            partly: BTreeMap::new(),
            lost_keys: LostKeys::default(),
            lost_power: BTreeMap::new(),
            floors: Vec::new(),
        }
    }

    /// The current era, which new records get.
    pub(super) fn era(&self) -> Era {
        self.era
    }

    /// Number of virtual nodes.
    pub(super) fn count(&self) -> VnodeCount {
        self.count
    }

    pub(super) fn vnode_of(&self, token: Token) -> VnodeIndex {
        self.count.vnode_of(token)
    }

    /// Begins an era: every virtual node is distrusted. Does nothing if the era is not later than the current one.
    pub(super) fn begin_era(&mut self, era: Era) {
        if era <= self.era {
            return;
        }
        self.era = era;
        self.partly.clear();
        self.lost_power.clear();
        self.lost_keys = LostKeys::default();
        let bits = self.count.get();
        let words = bits.div_ceil(WORD_BITS) as usize;
        self.distrusted = vec![u64::MAX; words];
        // Bits beyond the last virtual node must stay clear: `distrusted_count` counts them, and `trust` waits for all
        // bits to be zero.
        if bits < WORD_BITS {
            self.distrusted[0] = (1 << bits) - 1;
        }
    }

    /// Begins an era that distrusts some virtual nodes, for all tables, and leaves the others as they are. Does nothing
    /// if the era is not later than the current one.
    pub(super) fn distrust_some(&mut self, era: Era, vnodes: &[VnodeIndex]) {
        if era <= self.era {
            return;
        }
        self.era = era;
        let count = self.count.get();
        for vnode in vnodes.iter().filter(|vnode| vnode.0 < count) {
            self.distrusted.resize(count.div_ceil(WORD_BITS) as usize, 0);
            self.distrusted[(vnode.0 / WORD_BITS) as usize] |= 1 << (vnode.0 % WORD_BITS);
            // These three narrow an earlier distrust to some tables, some keys or one cause. The new distrust has no
            // such limit.
            self.partly.remove(vnode);
            self.lost_keys.remove(*vnode);
            self.lost_power.remove(vnode);
        }
    }

    /// Notes that a power failure is the only reason for the distrust of the virtual nodes that this node `owns`.
    pub(super) fn on_power_failure(&mut self, owns: impl Fn(VnodeIndex) -> bool) {
        let distrusted = self.distrusted().map(|(vnode, _)| vnode);
        self.lost_power =
            distrusted.filter(|vnode| owns(*vnode)).map(|vnode| (vnode, BTreeSet::new())).collect();
    }

    /// Notes that this node lacks more of some virtual nodes than a power failure has taken, because it is no replica there: of any
    /// table, or of `only` one.
    pub(super) fn forget_power_failure(
        &mut self,
        vnodes: &BTreeSet<VnodeIndex>,
        only: Option<TableId>,
    ) {
        self.lost_power.retain(|vnode, learned| {
            learned.extend(only.filter(|_| vnodes.contains(vnode)));
            only.is_some() || !vnodes.contains(vnode)
        });
    }

    /// Whether any virtual node is distrusted only because of a power failure. Every other loss ends that for all of them.
    pub(super) fn is_refilled_after_power_failure(&self) -> bool {
        !self.lost_power.is_empty()
    }

    /// Whether a key is distrusted only because of a power failure. Such a key has lost nothing if it belongs to a
    /// `register` table, because states and the lease are always synced.
    pub(super) fn has_only_lost_power(&self, key: &StoredKey) -> bool {
        self.lost_power
            .get(&self.vnode_of(key.token()))
            .is_some_and(|learned| !learned.contains(&key.table()))
    }

    /// Trusts a virtual node again, except for tables with one of the placements in `except`. Tables that are
    /// trusted already stay trusted. Returns whether anything changed.
    pub(super) fn trust(&mut self, vnode: VnodeIndex, except: PlacementSet) -> bool {
        if !self.is_distrusted(vnode, None) {
            return false;
        }
        let before = self.partly.get(&vnode).copied();
        let left = before.map_or(except, |before| before.and(except));
        if !left.contains(UNREPLICATED) {
            self.lost_keys.remove(vnode);
        }
        if left.is_empty() {
            self.partly.remove(&vnode);
            self.lost_power.remove(&vnode);
            self.distrusted[(vnode.0 / WORD_BITS) as usize] &= !(1 << (vnode.0 % WORD_BITS));
            // `has_distrusted` tests only whether the vector is empty.
            if self.distrusted.iter().all(|word| *word == 0) {
                self.distrusted = Vec::new();
            }
        } else {
            self.partly.insert(vnode, left);
        }
        before != Some(left)
    }

    /// Limits the distrust of a virtual node to some keys, for tables with N = 1. Returns `false` if nothing changed,
    /// for instance because there is no room for the ranges.
    pub(super) fn limit_loss(&mut self, vnode: VnodeIndex, lost: KeyRanges) -> bool {
        self.is_distrusted(vnode, Some(UNREPLICATED)) && self.lost_keys.insert(vnode, lost)
    }

    /// The keys of a virtual node that may be lost in tables with N = 1, if the ranges `lost` are added; `None` if any
    /// of its keys may be lost.
    pub(super) fn lost_keys_with(
        &self,
        vnode: VnodeIndex,
        lost: &[Range<Bytes>],
    ) -> Option<KeyRanges> {
        let before = match self.is_distrusted(vnode, Some(UNREPLICATED)) {
            // If the virtual node is distrusted without ranges, any key may be lost already. Ranges would narrow that.
            true => self.lost_keys.of(vnode)?.clone(),
            false => KeyRanges::default(),
        };
        let (first, end) = vnode_range(self.count, vnode);
        Some(before.with(lost, &first, end.as_ref())).filter(|after| !after.is_empty())
    }

    /// See [`Vnodes::limit_loss`].
    pub(super) fn lost_keys(&self) -> &LostKeys {
        &self.lost_keys
    }

    /// Whether the tables of a virtual node with this placement are distrusted; with `None`, whether any of
    /// its tables is.
    pub(super) fn is_distrusted(&self, vnode: VnodeIndex, placement: Option<Placement>) -> bool {
        self.distrust(vnode)
            .is_some_and(|distrust| placement.is_none_or(|placement| distrust.concerns(placement)))
    }

    /// Which tables of a virtual node are distrusted; `None` if none is.
    pub(super) fn distrust(&self, vnode: VnodeIndex) -> Option<Distrust> {
        let word = self.distrusted.get((vnode.0 / WORD_BITS) as usize);
        let is_distrusted = word.is_some_and(|word| word >> (vnode.0 % WORD_BITS) & 1 == 1);
        let part = self.partly.get(&vnode);
        is_distrusted.then(|| part.map_or(Distrust::All, |left| Distrust::Of(*left)))
    }

    /// Whether any virtual node is distrusted.
    pub(super) fn has_distrusted(&self) -> bool {
        !self.distrusted.is_empty()
    }

    pub(super) fn distrusted_count(&self) -> u32 {
        self.distrusted.iter().map(|word| word.count_ones()).sum()
    }

    /// Whether any virtual node is distrusted for some of its tables only.
    pub(super) fn has_partly_distrusted(&self) -> bool {
        !self.partly.is_empty()
    }

    /// The distrusted virtual nodes, ascending, each with the tables that are distrusted.
    pub(super) fn distrusted(&self) -> impl Iterator<Item = (VnodeIndex, Distrust)> {
        let first = |word: usize| u32::try_from(word).unwrap_or(u32::MAX) * WORD_BITS;
        let bits = |at: u32, word: u64| {
            (0..WORD_BITS).filter(move |bit| word >> bit & 1 == 1).map(move |bit| at + bit)
        };
        let words = self.distrusted.iter().enumerate();
        let vnodes = words.flat_map(move |(at, word)| bits(first(at), *word)).map(VnodeIndex);
        vnodes.filter_map(move |vnode| Some((vnode, self.distrust(vnode)?)))
    }

    /// The first era whose records of a key are complete; era 0 if the key is trusted. `placement` is that of the
    /// key's table; with `None` the key is trusted only if all tables of its virtual node are.
    pub(super) fn trusted_from(&self, key: &StoredKey, placement: Option<Placement>) -> Era {
        let vnode = self.vnode_of(key.token());
        let is_distrusted = self.has_distrusted()
            && self.is_distrusted(vnode, placement)
            && (placement != Some(UNREPLICATED) || self.lost_keys.may_have(vnode, key.bytes()));
        if is_distrusted { self.era } else { Era(0) }
    }

    /// The era of a key without a record. It makes the key as complete as its virtual node: incomplete until the
    /// virtual node is trusted again, and complete from then on.
    pub(super) fn absent_era(&self, key: &StoredKey, placement: Placement) -> Era {
        match self.trusted_from(key, Some(placement)) {
            Era(0) => self.era,
            // One era before the first complete one. An ordinary merge keeps this era, and so leaves the key
            // incomplete.
            Era(from) => Era(from - 1),
        }
    }

    pub(super) fn floor(&self, vnode: VnodeIndex) -> HybridTime {
        self.floors.get(vnode.0 as usize).copied().unwrap_or_default()
    }

    /// The floor of a key's virtual node.
    pub(super) fn floor_of(&self, token: Token) -> HybridTime {
        if self.floors.is_empty() { HybridTime::ZERO } else { self.floor(self.vnode_of(token)) }
    }

    /// Raises a floor; a floor never goes down. Returns whether it was lower.
    pub(super) fn raise_floor(&mut self, vnode: VnodeIndex, floor: HybridTime) -> bool {
        if vnode.0 >= self.count.get() || floor <= self.floor(vnode) {
            return false;
        }
        self.floors.resize(self.count.get() as usize, HybridTime::ZERO);
        self.floors[vnode.0 as usize] = floor;
        true
    }

    /// Whether any key from `from` (included) to `to` (excluded; `None`: the end) may be distrusted in tables with this
    /// placement; with `None`, in any table.
    pub(super) fn distrusts_range(
        &self,
        from: &[u8],
        to: Option<&[u8]>,
        placement: Option<Placement>,
    ) -> bool {
        let first = self.vnode_of(token_of(from));
        self.distrusted().any(|(vnode, distrust)| {
            let begin = self.count.first_token(vnode).0.to_be_bytes();
            vnode >= first
                && to.is_none_or(|to| begin[..] < *to)
                && placement.is_none_or(|placement| distrust.concerns(placement))
                && (placement != Some(UNREPLICATED) || self.lost_keys.may_have_any(vnode, from, to))
        })
    }

    /// Converts the state to another number of virtual nodes, which is possible while it is the same for all of them.
    ///
    /// # Errors
    /// The number of the stored state, if it cannot be converted.
    pub(super) fn with_count(self, count: VnodeCount) -> Result<Self, VnodeCount> {
        if self.count == count {
            return Ok(self);
        }
        let mut other = Self::new(count);
        if !self.floors.is_empty() || self.has_partly_distrusted() {
            return Err(self.count);
        }
        if self.distrusted_count() == self.count.get() {
            other.begin_era(self.era);
        } else if self.has_distrusted() {
            return Err(self.count);
        }
        other.era = self.era;
        Ok(other)
    }

    /// ```text
    /// u32 Q | u32 era | u32 number of distrusted virtual nodes
    /// unless all are distrusted: u64 for each 64 virtual nodes, one bit each; nothing if none is distrusted
    /// u32 number of floors, for each, ascending: u32 virtual node, u64 floor
    /// only if some are partly distrusted: u32 their number,
    ///     for each, ascending: u32 virtual node, 4 bytes: the placements
    /// ```
    /// The reader must know whether the last part exists ([`Vnodes::has_partly_distrusted`]). [`Vnodes::lost_keys`] are
    /// not included: without them, whole virtual nodes are distrusted.
    pub(super) fn encode_into(&self, out: &mut BytesMut) {
        let distrusted = self.distrusted_count();
        out.put_u32_le(self.count.get());
        out.put_u32_le(self.era.0);
        out.put_u32_le(distrusted);
        if distrusted < self.count.get() {
            self.distrusted.iter().for_each(|word| out.put_u64_le(*word));
        }
        let floors = self.count.all().map(|vnode| (vnode, self.floor(vnode)));
        let floors: Vec<_> = floors.filter(|(_, floor)| *floor > HybridTime::ZERO).collect();
        out.put_u32_le(u32::try_from(floors.len()).expect("at most Q"));
        for (vnode, floor) in floors {
            out.put_u32_le(vnode.0);
            out.put_u64_le(floor.0);
        }
        if self.has_partly_distrusted() {
            out.put_u32_le(u32::try_from(self.partly.len()).expect("at most Q"));
            for (vnode, placements) in &self.partly {
                out.put_u32_le(vnode.0);
                out.put_slice(&placements.to_bytes());
            }
        }
    }

    /// Decodes the state; `None` if it is damaged.
    pub(super) fn decode(input: &mut &[u8], has_partly_distrusted: bool) -> Option<Self> {
        let count = VnodeCount::new(input.try_get_u32_le().ok()?).ok()?;
        let era = Era(input.try_get_u32_le().ok()?);
        let distrusted = input.try_get_u32_le().ok()?;
        let mut vnodes = Self::new(count);
        if distrusted > 0 {
            // `begin_era` sets all bits, and the stored words clear those of the trusted virtual nodes. It does nothing
            // for era 0, in which no virtual node can be distrusted.
            vnodes.begin_era(era);
            if vnodes.distrusted.is_empty() {
                return None;
            }
        }
        vnodes.era = era;
        if distrusted > 0 && distrusted < count.get() {
            for word in &mut vnodes.distrusted {
                *word &= input.try_get_u64_le().ok()?;
            }
        }
        if vnodes.distrusted_count() != distrusted {
            return None;
        }
        for _ in 0..input.try_get_u32_le().ok()? {
            let vnode = VnodeIndex(input.try_get_u32_le().ok()?);
            let floor = HybridTime(input.try_get_u64_le().ok()?);
            vnodes.raise_floor(vnode, floor).then_some(())?;
        }
        if has_partly_distrusted {
            for _ in 0..input.try_get_u32_le().ok()? {
                let vnode = VnodeIndex(input.try_get_u32_le().ok()?);
                let placements =
                    PlacementSet::from_bytes(input.try_get_u32_le().ok()?.to_le_bytes())?;
                (!placements.is_empty() && vnodes.trust(vnode, placements)).then_some(())?;
            }
        }
        Some(vnodes)
    }
}

#[cfg(test)]
mod tests;
