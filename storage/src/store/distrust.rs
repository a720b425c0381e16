//! The list of the data that a replica distrusts, and why (`internals/losses.md`).
//!
//! A key counts if no entry covers it, or if it was rebuilt in the era of that entry or later. A virtual node has at most one
//! entry for each cause, which bounds the list. Entries of different causes never replace each other: a power failure during a
//! refill does not make the earlier loss a harmless one, and a move does not make a power failure a worse one.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use quoit_ring::{Placement, VnodeCount, VnodeIndex};

use super::lost_keys::{KeyRanges, RANGES_BYTES_MAX, UNREPLICATED};
use super::scope::{PlacementSet, Scope};
use crate::layout::vnode_range;
use crate::stored::Era;

/// Why data is distrusted. The numbers are stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// Any write may be missing, and so may the promises.
    Lost = 0,
    /// A power failure has taken the writes since the last sync. States of `register` tables and the lease are always synced.
    Unsynced = 1,
    /// The node is copying the data, to become a replica.
    Learning = 2,
    /// The node is no replica any more, and deletes the data.
    HandedOver = 3,
}

impl Cause {
    pub(super) fn from_byte(byte: u8) -> Option<Self> {
        [Self::Lost, Self::Unsynced, Self::Learning, Self::HandedOver]
            .get(usize::from(byte))
            .copied()
    }
}

/// An entry of the list: one reason to distrust a virtual node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Distrust {
    pub(super) cause: Cause,
    pub(super) scope: Scope,
    /// The era that began with the entry.
    pub(super) era: Era,
    /// The only keys that are concerned in tables with N = 1, if they are known (see [`super::lost_keys`]).
    pub(super) keys: Option<KeyRanges>,
}

impl Distrust {
    /// Whether the entry concerns the tables of a placement; with `None`, any table.
    fn concerns(&self, placement: Option<Placement>) -> bool {
        placement.is_none_or(|it| self.scope.concerns(it))
    }

    /// The only keys that are concerned in the tables of a placement; `None` if all are.
    pub(super) fn keys_of(&self, placement: Option<Placement>) -> Option<&KeyRanges> {
        self.keys.as_ref().filter(|_| placement == Some(UNREPLICATED))
    }

    /// Widens the entry, so that it also covers an earlier one of its cause.
    fn join(&mut self, earlier: Self) {
        if earlier.scope.concerns(UNREPLICATED) {
            self.keys = self.keys.take().zip(earlier.keys).map(|(one, other)| one.and(other));
        }
        self.scope = self.scope.or(earlier.scope);
        self.era = self.era.max(earlier.era);
    }
}

/// All entries. A clone shares them until one of the two lists changes.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct DistrustList(Arc<BTreeMap<VnodeIndex, Vec<Distrust>>>);

impl DistrustList {
    /// Whether everything is trusted.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Number of virtual nodes with an entry.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// The entries that concern the tables of a placement in a virtual node; with `None`, any table.
    pub(super) fn entries(
        &self,
        vnode: VnodeIndex,
        placement: Option<Placement>,
    ) -> impl Iterator<Item = &Distrust> {
        self.0.get(&vnode).into_iter().flatten().filter(move |it| it.concerns(placement))
    }

    /// The tables of a virtual node that are distrusted for any cause; `None` if there are none.
    pub fn scope(&self, vnode: VnodeIndex) -> Option<Scope> {
        self.entries(vnode, None).map(|it| it.scope).reduce(Scope::or)
    }

    /// The virtual nodes with an entry, ascending, each with its [scope](Self::scope).
    pub fn scopes(&self) -> impl Iterator<Item = (VnodeIndex, Scope)> {
        self.0.keys().filter_map(|vnode| Some((*vnode, self.scope(*vnode)?)))
    }

    /// The era of the latest entry for the tables of a placement in a virtual node. A further loss there has a later one.
    pub fn era(&self, vnode: VnodeIndex, placement: Placement) -> Option<Era> {
        self.entries(vnode, Some(placement)).map(|it| it.era).max()
    }

    /// Whether the tables of a placement are distrusted in a virtual node only because of a power failure; with `None`, all
    /// tables that are distrusted there.
    pub fn is_only_unsynced(&self, vnode: VnodeIndex, placement: Option<Placement>) -> bool {
        let mut causes = self.entries(vnode, placement).map(|it| it.cause).peekable();
        causes.peek().is_some() && causes.all(|it| it == Cause::Unsynced)
    }

    /// Whether an entry says that any data of these tables may be missing. Only such data may be deleted, or copied by a learner.
    pub fn is_disowned(&self, vnode: VnodeIndex, scope: Scope) -> bool {
        self.entries(vnode, None).any(|it| {
            it.cause != Cause::Unsynced && it.keys.is_none() && it.scope.or(scope) == it.scope
        })
    }

    /// Adds an entry to some virtual nodes.
    pub fn add(&mut self, vnodes: &[VnodeIndex], cause: Cause, scope: Scope, era: Era) {
        for vnode in vnodes {
            self.insert(*vnode, Distrust { cause, scope, era, keys: None });
        }
    }

    /// Adds the loss of some ranges of keys to their virtual nodes. Those whose ranges find no room may have lost any key.
    pub(super) fn add_ranges(
        &mut self,
        (vnodes, count): (&[VnodeIndex], VnodeCount),
        lost: &[Range<Bytes>],
        era: Era,
    ) {
        let stored = self.0.values().flatten().flat_map(|it| &it.keys);
        let mut bytes: usize = stored.map(KeyRanges::encoded_bytes).sum();
        for vnode in vnodes {
            let (first, end) = vnode_range(count, *vnode);
            let keys = KeyRanges::within(lost, &first, end.as_ref());
            let has_room = !keys.is_empty() && bytes + keys.encoded_bytes() <= RANGES_BYTES_MAX;
            let keys = has_room.then_some(keys);
            bytes += keys.as_ref().map_or(0, KeyRanges::encoded_bytes);
            self.insert(*vnode, Distrust { cause: Cause::Lost, scope: Scope::All, era, keys });
        }
    }

    fn insert(&mut self, vnode: VnodeIndex, mut entry: Distrust) {
        let entries = Arc::make_mut(&mut self.0).entry(vnode).or_default();
        if let Some(at) = entries.iter().position(|it| it.cause == entry.cause) {
            entry.join(entries.remove(at));
        }
        entries.push(entry);
    }

    /// Ends the entries of a virtual node, except for the tables of some placements. Returns whether anything changed.
    pub fn end(&mut self, vnode: VnodeIndex, except: PlacementSet) -> bool {
        let Some(before) = self.0.get(&vnode) else { return false };
        let rest = |entry: &Distrust| {
            let left = match entry.scope {
                Scope::All => except,
                Scope::Of(placements) => placements.and(except),
            };
            let keys = entry.keys.clone().filter(|_| left.contains(UNREPLICATED));
            (!left.is_empty()).then_some(Distrust { scope: Scope::Of(left), keys, ..*entry })
        };
        let after: Vec<Distrust> = before.iter().filter_map(rest).collect();
        if after == *before {
            return false;
        }
        let all = Arc::make_mut(&mut self.0);
        match after.is_empty() {
            true => all.remove(&vnode),
            false => all.insert(vnode, after),
        };
        true
    }

    /// Forgets the entries of the virtual nodes that are not wanted.
    pub fn retain(&mut self, is_wanted: impl Fn(VnodeIndex) -> bool) {
        Arc::make_mut(&mut self.0).retain(|vnode, _| is_wanted(*vnode));
    }

    /// Limits the loss of a virtual node to some keys. The checkpoints of earlier releases have these apart from the rest.
    pub(super) fn limit(&mut self, vnode: VnodeIndex, keys: &KeyRanges) {
        let entries = Arc::make_mut(&mut self.0).get_mut(&vnode).into_iter().flatten();
        for entry in entries.filter(|it| it.scope.concerns(UNREPLICATED)) {
            entry.keys = Some(keys.clone());
        }
    }

    /// ```text
    /// u32 entries, for each: u32 virtual node | u32 era | 4 bytes: the scope | u8 cause | u8 1 if ranges of keys follow
    /// ```
    pub(super) fn encode_into(&self, out: &mut BytesMut) {
        let count: usize = self.0.values().map(Vec::len).sum();
        out.put_u32_le(u32::try_from(count).expect("at most four for each virtual node"));
        for (vnode, entries) in self.0.iter() {
            for Distrust { cause, scope, era, keys } in entries {
                out.put_u32_le(vnode.0);
                out.put_u32_le(era.0);
                out.put_slice(&scope.to_bytes());
                out.put_slice(&[*cause as u8, u8::from(keys.is_some())]);
                keys.iter().for_each(|keys| keys.encode_into(out));
            }
        }
    }

    /// Decodes the list of a store that has this many virtual nodes, and is in this era; `None` if it is damaged.
    pub(super) fn decode(input: &mut &[u8], count: VnodeCount, latest: Era) -> Option<Self> {
        let mut list = Self::default();
        for _ in 0..input.try_get_u32_le().ok()? {
            let vnode = VnodeIndex(input.try_get_u32_le().ok().filter(|it| *it < count.get())?);
            let era = Era(input.try_get_u32_le().ok().filter(|it| (1..=latest.0).contains(it))?);
            let scope = Scope::from_bytes(input.try_get_u32_le().ok()?.to_le_bytes())?;
            let cause = Cause::from_byte(input.try_get_u8().ok()?)?;
            let keys = match input.try_get_u8().ok()? {
                0 => None,
                1 => Some(KeyRanges::decode(input)?),
                _ => return None,
            };
            list.insert(vnode, Distrust { cause, scope, era, keys });
        }
        Some(list)
    }
}

#[cfg(test)]
mod tests;
