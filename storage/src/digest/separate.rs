//! The leaves that large tables have for themselves. With them, a table or a virtual node leaves the digests without a read.
//!
//! A table gets its leaves by a **count** of its keys, in steps and in the order of the keys. Each step moves their pairs from
//! the shared leaves to the table's. A change of a key goes to the part that has the key at that moment. So the XOR of the
//! parts is right at all times, and replicas need not agree on which tables are separate.

use std::collections::BTreeSet;

use bytes::Bytes;
use quoit_ring::{Placement, TableId, VnodeCount, VnodeIndex};

use super::{BUCKETS_MAX, Delta, Digests, LEAVES, Leaves, TableFigures, leaf_of, leaves_of};
use crate::file_list::FamilyId;
use crate::layout::StoredKey;

/// Number of leaves with buckets, in all parts together, above which tables go back to the shared leaves if there are too many
/// buckets. Each such leaf needs a bucket, however coarse the grid is. So garbage collection would otherwise wait for ever.
const BUCKET_LEAVES_MAX: usize = BUCKETS_MAX / 4;
/// Number of these leaves below which such a table is counted again.
const BUCKET_LEAVES_RESUMED: usize = BUCKET_LEAVES_MAX / 4;

/// The state of a table that has leaves of its own, or is getting them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Separate {
    /// The keys before this one are in the table's own leaves; `None` if all are.
    pub(super) counted_until: Option<Bytes>,
    /// The figures of these keys, for each virtual node.
    pub(super) figures: Vec<TableFigures>,
    /// The table went back to the shared leaves because of its buckets.
    pub(super) has_shared_buckets: bool,
    /// The table's due list may have keys of masked virtual nodes.
    pub(super) has_masked_due: bool,
}

/// One step of a count.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Count {
    /// The table.
    pub table: TableId,
    /// The first key's bytes (included); empty in the first step.
    pub from: Bytes,
    /// Where the next step begins; `None` after the last one.
    pub until: Option<Bytes>,
    /// The pairs and the figures of the keys in between.
    pub leaves: Vec<LeafCount>,
}

/// Some keys of one leaf.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeafCount {
    /// The label of the keys.
    pub placement: Placement,
    /// The index of the leaf.
    pub leaf: u16,
    /// The change that adds the keys to empty digests.
    pub delta: Delta,
}

impl Count {
    /// Adds the next key, given the change that adds it to empty digests.
    pub(crate) fn add(&mut self, key: &StoredKey, placement: Placement, delta: Delta) {
        let leaf = super::index_of(leaf_of(key.token()));
        let has_room = |it: &&mut LeafCount| {
            (it.placement, it.leaf) == (placement, leaf)
                && it.delta.live.max(it.delta.tombstones) < i8::MAX
        };
        let Some(LeafCount { delta: sum, .. }) = self.leaves.last_mut().filter(has_room) else {
            return self.leaves.push(LeafCount { placement, leaf, delta });
        };
        sum.permanent ^= delta.permanent;
        sum.live += delta.live;
        sum.tombstones += delta.tombstones;
        sum.bytes += delta.bytes;
        sum.buckets.extend(delta.buckets);
        sum.merge_buckets();
    }
}

impl Separate {
    pub(super) fn new(vnodes: usize) -> Self {
        Self {
            counted_until: Some(Bytes::new()),
            figures: vec![TableFigures::default(); vnodes],
            has_shared_buckets: false,
            has_masked_due: false,
        }
    }

    /// The figures of the virtual node that has this leaf.
    pub(super) fn figures_at(&mut self, leaf: usize) -> &mut TableFigures {
        let vnode = leaf * self.figures.len() / LEAVES;
        &mut self.figures[vnode]
    }
}

impl Digests {
    /// The part of the leaves that has a key.
    pub(super) fn part_of(&self, key: &StoredKey) -> FamilyId {
        let is_counted =
            |it: &Separate| it.counted_until.as_ref().is_none_or(|until| key.bytes() < until);
        match self.separate.get(&key.table()).is_some_and(is_counted) {
            true => FamilyId::Table(key.table()),
            false => FamilyId::Shared,
        }
    }

    /// The tables that have leaves of their own, or are getting them.
    pub fn separate_tables(&self) -> BTreeSet<TableId> {
        self.separate.keys().copied().collect()
    }

    /// Whether all keys of a table are in its own leaves.
    pub fn is_separate(&self, table: TableId) -> bool {
        self.separate.get(&table).is_some_and(|it| it.counted_until.is_none())
    }

    /// Begins the count of a table, unless it has begun.
    pub(crate) fn begin_count(&mut self, table: TableId, vnodes: VnodeCount) {
        self.separate.entry(table).or_insert_with(|| Separate::new(vnodes.get() as usize));
    }

    /// The counts that are to go on, each with the key at which it does.
    pub(crate) fn counts(&self) -> impl Iterator<Item = (TableId, &Bytes)> {
        let has_room = self.bucket_leaves() < BUCKET_LEAVES_RESUMED;
        self.separate.iter().filter_map(move |(table, it)| {
            let from = it.counted_until.as_ref()?;
            (has_room || !it.has_shared_buckets || !from.is_empty()).then_some((*table, from))
        })
    }

    /// Applies a step of a count. Ignores it if the count is elsewhere, which leaves the pairs in the shared leaves.
    pub(crate) fn count(&mut self, step: &Count, vnodes: VnodeCount) {
        self.begin_count(step.table, vnodes);
        let is_next = |it: &&mut Separate| it.counted_until.as_ref() == Some(&step.from);
        let Some(separate) = self.separate.get_mut(&step.table).filter(is_next) else { return };
        separate.counted_until.clone_from(&step.until);
        for LeafCount { placement, leaf, delta } in &step.leaves {
            self.change_leaf((*placement, FamilyId::Table(step.table)), (*leaf).into(), delta);
            self.change_leaf((*placement, FamilyId::Shared), (*leaf).into(), &delta.inverse());
        }
        self.bound_buckets();
    }

    /// Whether the figures of a separate table have anything in a virtual node.
    pub(crate) fn holds(&self, table: TableId, vnode: VnodeIndex) -> bool {
        let figures = self.separate.get(&table).and_then(|it| it.figures.get(vnode.0 as usize));
        figures.is_some_and(|figures| *figures != TableFigures::default())
    }

    /// Removes everything of a separate table.
    pub(crate) fn mask_table(&mut self, table: TableId) {
        self.take_leaves(table);
        self.separate.remove(&table);
        self.tables.remove(&table);
        self.bound_buckets();
    }

    /// Removes what a separate table has in a virtual node.
    pub(crate) fn mask_vnode(&mut self, table: TableId, vnodes: VnodeCount, vnode: VnodeIndex) {
        let Some(separate) = self.separate.get_mut(&table) else { return };
        let range = leaves_of(vnodes, vnode);
        separate.has_masked_due = true;
        let gone = std::mem::take(separate.figures_at(range.start));
        let all = self.tables.entry(table).or_default();
        all.live = all.live.saturating_sub(gone.live);
        all.tombstones = all.tombstones.saturating_sub(gone.tombstones);
        all.bytes = all.bytes.saturating_sub(gone.bytes);
        let parts = self.leaves.iter_mut().filter(|((_, id), _)| *id == FamilyId::Table(table));
        self.bucket_count -= parts.map(|(_, leaves)| leaves.clear(range.clone())).sum::<usize>();
        self.bound_buckets();
    }

    /// The tables whose due lists may have keys of masked virtual nodes, ascending.
    pub(crate) fn with_masked_due(&self) -> Vec<TableId> {
        self.separate.iter().filter(|(_, it)| it.has_masked_due).map(|(table, _)| *table).collect()
    }

    /// Notes that no due list has keys of masked virtual nodes any more.
    pub(crate) fn end_masked_due(&mut self) {
        self.separate.values_mut().for_each(|it| it.has_masked_due = false);
    }

    /// Digests without keys, whose parts are divided as these are.
    pub fn emptied(&self) -> Self {
        let mut separate = self.separate.clone();
        separate.values_mut().for_each(|it| it.figures.fill(TableFigures::default()));
        Self { separate, ..Self::default() }
    }

    /// Gives up all separate leaves whose figures are for another number of virtual nodes.
    pub(crate) fn follow_vnodes(&mut self, vnodes: VnodeCount) {
        for table in self.separate_tables() {
            if self.separate[&table].figures.len() != vnodes.get() as usize {
                self.share(table);
                self.separate.remove(&table);
            }
        }
    }

    /// Puts a table back into the shared leaves if too many leaves have buckets. Returns whether it did. The smallest table
    /// with buckets is chosen, because it is deleted key by key afterwards.
    pub(super) fn share_buckets(&mut self) -> bool {
        let with_buckets = self.leaves.iter().filter_map(|((_, id), leaves)| match id {
            FamilyId::Table(table) if !leaves.buckets.is_empty() => Some(*table),
            FamilyId::Table(_) | FamilyId::Shared => None,
        });
        let smallest = with_buckets.min_by_key(|table| self.tables.get(table).map(|it| it.bytes));
        let shared = smallest.filter(|_| self.bucket_leaves() > BUCKET_LEAVES_MAX);
        shared.map(|table| self.share(table)).is_some()
    }

    /// Puts the tables back into the shared leaves that other digests have put back since they were [`Digests::emptied`].
    pub(super) fn follow_sharing(&mut self, other: &Self) {
        for (table, theirs) in &other.separate {
            if self.separate.get(table).is_some_and(|it| it.counted_until != theirs.counted_until) {
                self.share(*table);
            }
        }
    }

    fn share(&mut self, table: TableId) {
        for (placement, own) in self.take_leaves(table) {
            let shared = self.leaves.entry((placement, FamilyId::Shared));
            let more = shared.or_insert_with(Leaves::new).add(&own, 0..LEAVES, self.grid_bits);
            self.bucket_count = self.bucket_count.saturating_add_signed(more);
        }
        if let Some(it) = self.separate.get_mut(&table) {
            let (has_masked_due, new) = (it.has_masked_due, Separate::new(it.figures.len()));
            *it = Separate { has_shared_buckets: true, has_masked_due, ..new };
        }
    }

    fn take_leaves(&mut self, table: TableId) -> Vec<(Placement, Leaves)> {
        let placements: Vec<Placement> = self.placements().collect();
        let take = |it: Placement| Some((it, self.leaves.remove(&(it, FamilyId::Table(table)))?));
        let taken: Vec<_> = placements.into_iter().filter_map(take).collect();
        self.bucket_count -= taken.iter().map(|(_, leaves)| leaves.bucket_count()).sum::<usize>();
        taken
    }

    /// Number of leaves with buckets, in all parts together.
    fn bucket_leaves(&self) -> usize {
        self.leaves.values().map(|leaves| leaves.buckets.len()).sum()
    }
}
