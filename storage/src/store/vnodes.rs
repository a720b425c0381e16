//! The state of whole virtual nodes: whether this replica's data there can be trusted, and the floors.
//!
//! **Eras.** Each new entry of the [list of distrust](super::distrust) begins an era, and each stored set names the era in which it
//! was last complete. Where an entry covers them, absent keys are unknown, and sets from earlier eras are incomplete. Trust returns in
//! two ways:
//! - A key that is rebuilt gets a record of the present era, and counts again at once.
//! - The entry ends after enough other replicas have been merged in, for one placement at a time (see [`super::scope`]). Until then
//!   merged sets keep the older era of their keys.
//!
//! A key with its own mark (see [`crate::stored`]) stays incomplete even if its virtual node is trusted.
//!
//! **Floors.** A floor T means that every replica of the virtual node has applied all dots up to T, that no such dot is
//! made any more, and that the replicas held the same pairs up to T (see `version::floor`). This holds for complete
//! keys only.

use bytes::{Buf, BufMut, BytesMut};
use quoit_ring::{HybridTime, Placement, Token, VnodeCount, VnodeIndex};

use super::distrust::{Cause, DistrustList};
use super::lost_keys::KeyRanges;
use super::scope::{PlacementSet, Scope};
use crate::layout::{StoredKey, token_of};
use crate::stored::Era;

const WORD_BITS: u32 = u64::BITS;

/// The beginning of an era, in which some virtual nodes get a new entry. The others stay as they are.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct NewEra {
    pub(super) era: Era,
    /// At least one, ascending.
    pub(super) vnodes: Vec<VnodeIndex>,
    pub(super) cause: Cause,
    pub(super) scope: Scope,
    /// The keys that were lost, if they are known. The cause and the scope are then [`Cause::Lost`] and [`Scope::All`].
    pub(super) keys: Option<KeyRanges>,
}

/// The state of all virtual nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Vnodes {
    count: VnodeCount,
    era: Era,
    pub(super) list: DistrustList,
    /// The floor of each virtual node; empty if all floors are zero.
    floors: Vec<HybridTime>,
}

impl Vnodes {
    /// The state of a new store: everything is trusted, and all floors are zero.
    pub(super) fn new(count: VnodeCount) -> Self {
        Self { count, era: Era(0), list: DistrustList::default(), floors: Vec::new() }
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

    /// Begins an era, unless it is not later than the current one.
    pub(super) fn begin(&mut self, new: &NewEra) {
        if new.era <= self.era {
            return;
        }
        self.era = new.era;
        let known = &new.vnodes[..new.vnodes.partition_point(|it| it.0 < self.count.get())];
        match &new.keys {
            Some(keys) => self.list.add_ranges((known, self.count), keys.as_slice(), new.era),
            None => self.list.add(known, new.cause, new.scope, new.era),
        }
    }

    /// Begins an era after a loss of unknown extent.
    pub(super) fn lose_all(&mut self, era: Era) {
        let vnodes = self.count.all().collect();
        self.begin(&NewEra { era, vnodes, cause: Cause::Lost, scope: Scope::All, keys: None });
    }

    /// Whether a key is distrusted only because of a power failure. Such a key has lost nothing if it belongs to a
    /// `register` table.
    pub(super) fn is_only_unsynced(&self, key: &StoredKey, placement: Placement) -> bool {
        self.list.is_only_unsynced(self.vnode_of(key.token()), Some(placement))
    }

    /// Whether the tables of a virtual node with this placement are distrusted; with `None`, whether any of
    /// its tables is.
    pub(super) fn is_distrusted(&self, vnode: VnodeIndex, placement: Option<Placement>) -> bool {
        self.list.entries(vnode, placement).next().is_some()
    }

    /// Whether any virtual node is distrusted.
    pub(super) fn has_distrusted(&self) -> bool {
        !self.list.is_empty()
    }

    pub(super) fn distrusted_count(&self) -> u32 {
        u32::try_from(self.list.len()).expect("at most Q")
    }

    /// Whether any virtual node is distrusted for some of its tables only.
    pub(super) fn has_partly_distrusted(&self) -> bool {
        self.list.scopes().any(|(_, scope)| scope != Scope::All)
    }

    /// The eras of the entries that cover a key.
    fn covering(&self, key: &StoredKey, placement: Option<Placement>) -> impl Iterator<Item = Era> {
        let entries = self.list.entries(self.vnode_of(key.token()), placement);
        entries
            .filter(move |it| it.keys_of(placement).is_none_or(|keys| keys.contain(key.bytes())))
            .map(|it| it.era)
    }

    /// The first era whose records of a key are complete; era 0 if the key is trusted. `placement` is that of the
    /// key's table; with `None` the key is trusted only if all tables of its virtual node are.
    pub(super) fn trusted_from(&self, key: &StoredKey, placement: Option<Placement>) -> Era {
        self.covering(key, placement).max().unwrap_or(Era(0))
    }

    /// The era of a key without a record. It makes the key as complete as its virtual node: incomplete until the
    /// virtual node is trusted again, and complete from then on.
    pub(super) fn absent_era(&self, key: &StoredKey, placement: Placement) -> Era {
        // An ordinary merge keeps this era. It is before all entries, so the key stays incomplete while any of them is left.
        self.covering(key, Some(placement)).min().map_or(self.era, |first| Era(first.0 - 1))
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
        let is_reached = |vnode: &VnodeIndex| {
            to.is_none_or(|to| self.count.first_token(*vnode).0.to_be_bytes()[..] < *to)
        };
        let vnodes = (self.vnode_of(token_of(from)).0..self.count.get()).map(VnodeIndex);
        let mut entries =
            vnodes.take_while(is_reached).flat_map(|it| self.list.entries(it, placement));
        entries.any(|it| it.keys_of(placement).is_none_or(|keys| keys.overlap(from, to)))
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
            other.lose_all(self.era);
        } else if self.has_distrusted() {
            return Err(self.count);
        }
        other.era = self.era;
        Ok(other)
    }

    /// Encodes the **summary**, which snapshots contain. It has the scopes, and neither causes nor ranges of keys.
    ///
    /// ```text
    /// u32 Q | u32 era | u32 number of distrusted virtual nodes
    /// unless all are distrusted: u64 for each 64 virtual nodes, one bit each; nothing if none is distrusted
    /// u32 number of floors, for each, ascending: u32 virtual node, u64 floor
    /// only if some are partly distrusted: u32 their number,
    ///     for each, ascending: u32 virtual node, 4 bytes: the placements
    /// ```
    /// The reader must know whether the last part exists ([`Vnodes::has_partly_distrusted`]).
    pub(super) fn encode_summary(&self, out: &mut BytesMut) {
        let distrusted = self.distrusted_count();
        out.put_u32_le(self.count.get());
        out.put_u32_le(self.era.0);
        out.put_u32_le(distrusted);
        if (1..self.count.get()).contains(&distrusted) {
            let mut words = vec![0_u64; self.count.get().div_ceil(WORD_BITS) as usize];
            for (vnode, _) in self.list.scopes() {
                words[(vnode.0 / WORD_BITS) as usize] |= 1 << (vnode.0 % WORD_BITS);
            }
            words.into_iter().for_each(|word| out.put_u64_le(word));
        }
        let floors = self.count.all().map(|vnode| (vnode, self.floor(vnode)));
        let floors: Vec<_> = floors.filter(|(_, floor)| *floor > HybridTime::ZERO).collect();
        out.put_u32_le(u32::try_from(floors.len()).expect("at most Q"));
        for (vnode, floor) in floors {
            out.put_u32_le(vnode.0);
            out.put_u64_le(floor.0);
        }
        let partly = Vec::from_iter(self.list.scopes().filter(|(_, scope)| *scope != Scope::All));
        if !partly.is_empty() {
            out.put_u32_le(u32::try_from(partly.len()).expect("at most Q"));
            for (vnode, scope) in partly {
                out.put_u32_le(vnode.0);
                out.put_slice(&scope.to_bytes());
            }
        }
    }

    /// Decodes a summary; `None` if it is damaged. Whatever it distrusts counts as lost in its era.
    pub(super) fn decode_summary(input: &mut &[u8], has_partly_distrusted: bool) -> Option<Self> {
        let count = VnodeCount::new(input.try_get_u32_le().ok()?).ok()?;
        let era = Era(input.try_get_u32_le().ok()?);
        let distrusted = input.try_get_u32_le().ok()?;
        let mut lost = Vec::from_iter(count.all().filter(|_| distrusted > 0));
        if (1..count.get()).contains(&distrusted) {
            let words = (0..count.get().div_ceil(WORD_BITS)).map(|_| input.try_get_u64_le().ok());
            let words: Vec<u64> = words.collect::<Option<_>>()?;
            lost.retain(|it| words[(it.0 / WORD_BITS) as usize] >> (it.0 % WORD_BITS) & 1 == 1);
        }
        // Nothing can be distrusted in era 0.
        if lost.len() != distrusted as usize || (distrusted > 0 && era == Era(0)) {
            return None;
        }
        let mut vnodes = Self { era, ..Self::new(count) };
        vnodes.list.add(&lost, Cause::Lost, Scope::All, era);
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
                (!placements.is_empty() && vnodes.list.end(vnode, placements)).then_some(())?;
            }
        }
        Some(vnodes)
    }

    /// Encodes everything, for a checkpoint: a summary that distrusts nothing, and then the list.
    pub(super) fn encode_into(&self, out: &mut BytesMut) {
        Self { list: DistrustList::default(), ..self.clone() }.encode_summary(out);
        self.list.encode_into(out);
    }

    /// Decodes the result of [`Vnodes::encode_into`]; `None` if it is damaged.
    pub(super) fn decode(input: &mut &[u8]) -> Option<Self> {
        let rest = Self::decode_summary(input, false).filter(|it| !it.has_distrusted())?;
        Some(Self { list: DistrustList::decode(input, rest.count, rest.era)?, ..rest })
    }
}

#[cfg(test)]
mod tests;
