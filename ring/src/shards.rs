//! Shards: the equal parts of the ring that a member works on independently, each with a core, a store and connections of its own.
//!
//! All members have the same number of shards, and a shard talks only to the same shard of its peers. The number only grows. For
//! quorums, repair and losses of data, the replica is the shard: so the record names [incarnations](ClusterRecord::incarnation_of)
//! by member and shard.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::{ClusterRecord, Epoch, NodeId, RecordError, Token, VnodeCount, VnodeIndex};

/// With fewer seats than this in a shard, the shares of the members there differ too much.
pub const SEATS_WANTED: usize = 8;

/// S, the number of shards of each member: a power of two from 1 to 64.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "u32", into = "u32")]
pub struct ShardCount(u8);

/// Why a cluster cannot have a number of shards.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ShardCountError {
    /// The number is not a power of two from 1 to 64.
    #[error("{0} shards: choose a power of two from 1 to {max}", max = ShardCount::MAX)]
    Impossible(u32),
    /// The cluster has this number of shards, which is greater.
    #[error("the cluster has {0} shards, and their number can only grow")]
    Fewer(ShardCount),
    /// The cluster has only this number of virtual nodes.
    #[error("each shard needs a virtual node, and the cluster has {0}: choose at most {0} shards")]
    TooFewVnodes(u32),
}

impl ShardCount {
    /// S of a cluster that was never split.
    pub const ONE: Self = Self(1);
    /// The greatest possible S.
    pub const MAX: Self = Self(64);

    /// Checks that the count is a power of two in range.
    pub fn new(count: u32) -> Result<Self, ShardCountError> {
        let possible = u8::try_from(count).ok().filter(|it| it.is_power_of_two()).map(Self);
        possible.filter(|it| *it <= Self::MAX).ok_or(ShardCountError::Impossible(count))
    }

    /// The greatest possible count up to this number, and at least one.
    pub fn at_most(count: usize) -> Self {
        Self(1 << count.clamp(1, Self::MAX.get()).ilog2())
    }

    /// The count as a number.
    pub fn get(self) -> usize {
        self.0.into()
    }

    /// All shards, clockwise from token 0.
    pub fn all(self) -> impl DoubleEndedIterator<Item = ShardId> + ExactSizeIterator + Clone {
        (0..self.0).map(move |index| ShardId { index, count: self })
    }

    /// The shard that begins at token 0. It also acts for the whole member.
    pub fn first(self) -> ShardId {
        ShardId { index: 0, count: self }
    }

    /// The shard of a token. Its index consists of the token's leading bits.
    pub fn shard_of(self, token: Token) -> ShardId {
        let index = token.0.checked_shr(u64::BITS - self.0.trailing_zeros()).unwrap_or(0);
        ShardId { index: u8::try_from(index).expect("at most 6 bits are left"), count: self }
    }

    /// The shard of a virtual node; `None` if the ring has no such virtual node.
    pub fn shard_of_vnode(self, vnode: VnodeIndex, vnodes: VnodeCount) -> Option<ShardId> {
        (vnode.0 < vnodes.get()).then(|| self.shard_of(vnodes.first_token(vnode)))
    }
}

impl Default for ShardCount {
    fn default() -> Self {
        Self::ONE
    }
}

impl TryFrom<u32> for ShardCount {
    type Error = ShardCountError;

    fn try_from(count: u32) -> Result<Self, Self::Error> {
        Self::new(count)
    }
}

impl From<ShardCount> for u32 {
    fn from(count: ShardCount) -> Self {
        count.0.into()
    }
}

impl fmt::Display for ShardCount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// One shard: which of how many equal parts of the ring it is.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
#[serde(try_from = "(u8, ShardCount)", into = "(u8, ShardCount)")]
pub struct ShardId {
    index: u8,
    count: ShardCount,
}

impl ShardId {
    /// The only shard of a member that was never split.
    pub const WHOLE: Self = Self { index: 0, count: ShardCount::ONE };

    /// The position among the shards of its member, from 0 on.
    pub fn index(self) -> usize {
        self.index.into()
    }

    /// The number of shards of its member.
    pub fn count(self) -> ShardCount {
        self.count
    }

    /// Whether this is the only shard of its member.
    pub fn is_whole(self) -> bool {
        self.count == ShardCount::ONE
    }

    /// Whether this shard acts for the whole member.
    pub fn is_first(self) -> bool {
        self.index == 0
    }

    /// The other shards of the same member.
    pub fn siblings(self) -> impl Iterator<Item = Self> {
        self.count.all().filter(move |other| *other != self)
    }

    /// The shard from which this one was split, when the member had `count` shards.
    pub fn parent(self, count: ShardCount) -> Self {
        count.shard_of(self.first_token())
    }

    /// The first token of the shard's arc.
    pub fn first_token(self) -> Token {
        let shift = u64::BITS - self.count.0.trailing_zeros();
        Token(u64::from(self.index).checked_shl(shift).unwrap_or(0))
    }

    /// Whether the keys with a token belong to this shard.
    pub fn has_token(self, token: Token) -> bool {
        self.count.shard_of(token) == self
    }

    /// Whether a virtual node belongs to this shard.
    pub fn has(self, vnode: VnodeIndex, vnodes: VnodeCount) -> bool {
        self.range(vnodes).contains(&vnode.0)
    }

    /// The indexes of the shard's virtual nodes.
    pub fn range(self, vnodes: VnodeCount) -> Range<u32> {
        let start = |index: u8| (u32::from(index) * vnodes.get()).div_ceil(self.count.0.into());
        start(self.index)..start(self.index + 1)
    }

    /// The shard's virtual nodes, ascending.
    pub fn vnodes(self, vnodes: VnodeCount) -> impl Iterator<Item = VnodeIndex> {
        self.range(vnodes).map(VnodeIndex)
    }

    /// The virtual nodes of the other shards, ascending.
    pub fn foreign_vnodes(self, vnodes: VnodeCount) -> impl Iterator<Item = VnodeIndex> {
        let own = self.range(vnodes);
        (0..own.start).chain(own.end..vnodes.get()).map(VnodeIndex)
    }

    /// How much of the shard's arc lies before a token, in thousandths.
    pub fn permille_at(self, token: Token) -> u32 {
        let passed = token.0.saturating_sub(self.first_token().0) >> 32;
        let permille = (passed * u64::from(self.count.0) * 1_000) >> 32;
        u32::try_from(permille.min(1_000)).expect("at most 1000")
    }

    /// The indexes of those of `count` equal parts of the ring that overlap this shard.
    fn overlapping(self, count: usize) -> Range<usize> {
        let own = self.count.get();
        self.index() * count / own..((self.index() + 1) * count).div_ceil(own)
    }
}

impl TryFrom<(u8, ShardCount)> for ShardId {
    type Error = &'static str;

    fn try_from((index, count): (u8, ShardCount)) -> Result<Self, Self::Error> {
        (index < count.0).then_some(Self { index, count }).ok_or("there is no such shard")
    }
}

impl From<ShardId> for (u8, ShardCount) {
    fn from(shard: ShardId) -> Self {
        (shard.index, shard.count)
    }
}

impl fmt::Display for ShardId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.index.fmt(f)
    }
}

/// What the cluster record says about shards.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Shards {
    /// The number that all members are to have. After a recovery of the cluster, they may have more.
    count: ShardCount,
    /// The members of which only some shards have lost their data: the incarnation for each of some equal parts of the ring.
    /// [`ClusterRecord::incarnations`] has that of the first part, where the member's votes lie.
    incarnations: BTreeMap<NodeId, Vec<u64>>,
}

impl Shards {
    const NONE: &'static Self = &Self { count: ShardCount::ONE, incarnations: BTreeMap::new() };

    pub(crate) fn is_empty(&self) -> bool {
        self == Self::NONE
    }

    pub(crate) fn on_departure(&mut self, node: NodeId) {
        self.incarnations.remove(&node);
    }
}

impl ClusterRecord {
    fn shards(&self) -> &Shards {
        self.extension.as_ref().map_or(Shards::NONE, |extension| &extension.shards)
    }

    /// The number of shards that all members are to have.
    pub fn shard_count(&self) -> ShardCount {
        self.shards().count
    }

    /// The next version, in which the members are to have this number of shards.
    pub fn with_shards(&self, count: ShardCount) -> Result<Self, ShardCountError> {
        let mut next = self.clone();
        next.epoch = Epoch(self.epoch.0 + 1);
        next.set_shard_count(count)?;
        Ok(next)
    }

    /// Gives the first record of a cluster this number of shards, or fewer if a member would have too few seats in one of them.
    pub fn begin_with_shards(&mut self, wanted: ShardCount) {
        let seats = self.members.iter().map(|it| self.owned_vnodes(it.id)).min().unwrap_or(0);
        let count = wanted.min(ShardCount::at_most(seats / SEATS_WANTED));
        self.set_shard_count(count).expect("a member has one seat at most in a virtual node");
    }

    fn set_shard_count(&mut self, count: ShardCount) -> Result<(), ShardCountError> {
        if count < self.shard_count() {
            return Err(ShardCountError::Fewer(self.shard_count()));
        }
        if u32::from(count) > self.vnodes.get() {
            return Err(ShardCountError::TooFewVnodes(self.vnodes.get()));
        }
        if count > ShardCount::ONE {
            self.extension.get_or_insert_default().shards.count = count;
        }
        Ok(())
    }

    /// The incarnation that a shard of a member has taken since it lost its data; 0 if it never lost any. A shard from before a
    /// split gets the greatest one of its parts.
    pub fn incarnation_of(&self, node: NodeId, shard: ShardId) -> u64 {
        let Some(parts) = self.shards().incarnations.get(&node) else {
            return self.incarnation(node);
        };
        parts[shard.overlapping(parts.len())].iter().copied().max().unwrap_or(0)
    }

    /// The incarnations of the same shard of all members.
    pub fn incarnations_of(&self, shard: ShardId) -> Vec<(NodeId, u64)> {
        let of = |node| Some((node, self.incarnation_of(node, shard))).filter(|(_, it)| *it > 0);
        self.members.iter().filter_map(|member| of(member.id)).collect()
    }

    /// Records the incarnation that a shard of a member has taken. Those of its other shards stay.
    pub fn set_incarnation_of(&mut self, node: NodeId, shard: ShardId, incarnation: u64) {
        let before = self.shards().incarnations.get(&node).cloned();
        let before = before.unwrap_or_else(|| vec![self.incarnation(node)]);
        let count = before.len().max(shard.count.get());
        let mut parts: Vec<u64> = (0..count).map(|at| before[at * before.len() / count]).collect();
        parts[shard.overlapping(count)].fill(incarnation);
        if shard.is_first() {
            self.set_incarnation(node, incarnation);
        }
        if count > 1 {
            self.extension.get_or_insert_default().shards.incarnations.insert(node, parts);
        }
    }

    /// Records the incarnation under which a member votes, which is that of its first shard.
    pub(crate) fn set_voting_incarnation(&mut self, node: NodeId, incarnation: u64) {
        // The member may have more shards than this record says. Its first one overlaps this part in any case.
        let shard = if self.shards().is_empty() { ShardId::WHOLE } else { ShardCount::MAX.first() };
        self.set_incarnation_of(node, shard, incarnation);
    }

    pub(crate) fn check_shards(&self) -> Result<(), RecordError> {
        let Shards { count, incarnations } = self.shards();
        let fits = |(node, parts): (&NodeId, &Vec<u64>)| {
            self.member(*node).is_some() && ShardCount::at_most(parts.len()).get() == parts.len()
        };
        match u32::from(*count) <= self.vnodes.get() && incarnations.iter().all(fits) {
            true => Ok(()),
            false => Err(RecordError("its shards do not fit its virtual nodes or its members")),
        }
    }
}

#[cfg(test)]
mod tests;
