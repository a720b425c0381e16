//! Masks: removing a separate table, or its part of some virtual nodes, with one record of the log and without a read.
//!
//! The record is committed on its own, right after a batch. So no mutation is prepared from data that is masked before it is
//! committed. It is always synced, because the tables delete their files without waiting for a flush. It may take the space
//! that the log leaves free, so a table can be dropped on a disk that its writes have filled.

use quoit_ring::{TableId, VnodeCount, VnodeIndex};

use super::batch::Batch;
use super::dead_runs::DeadRuns;
use super::record::masks_record;
use super::{CommitError, Unwanted, Writer};
use crate::digest::Digests;
use crate::engine::Mask;
use crate::file_list::{Border, KeyRange};
use crate::layout::due_lists;
use crate::log::LogError;

/// A record takes no further table once it has this many virtual nodes.
const VNODES_MAX: usize = 1 << 16;

/// What is masked of one table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Masking {
    pub(super) table: TableId,
    /// Ascending. Empty for the whole table, with its due list.
    pub(super) vnodes: Vec<VnodeIndex>,
}

impl Masking {
    /// The mask for the tables.
    pub(super) fn mask(&self, count: VnodeCount) -> Mask {
        if self.vnodes.is_empty() {
            return Mask { table: self.table, ranges: vec![Border::START..Border::END] };
        }
        // The due lists follow the keys of the last virtual node, but belong to none.
        let border = |vnode: u32| match vnode < count.get() {
            true => Border::of_token(count.first_token(VnodeIndex(vnode)).0),
            false => Border::before(&due_lists().start),
        };
        let range = |it: &[VnodeIndex]| border(it[0].0)..border(it[it.len() - 1].0 + 1);
        let known = &self.vnodes[..self.vnodes.partition_point(|vnode| vnode.0 < count.get())];
        let ranges: Vec<KeyRange> = known.chunk_by(|a, b| a.0 + 1 == b.0).map(range).collect();
        Mask { table: self.table, ranges }
    }

    /// Takes the masked keys out of the digests.
    pub(super) fn apply(&self, digests: &mut Digests, count: VnodeCount) {
        if self.vnodes.is_empty() {
            digests.mask_table(self.table);
        }
        for vnode in self.vnodes.iter().filter(|vnode| vnode.0 < count.get()) {
            digests.mask_vnode(self.table, count, *vnode);
        }
    }
}

impl Writer {
    /// What masks can remove of some unwanted data.
    pub(super) fn maskings(&self, unwanted: &Unwanted) -> Vec<Masking> {
        let (mut maskings, mut vnode_count) = (Vec::new(), 0);
        for table in self.digests.separate_tables() {
            if !self.digests.is_separate(table) || !self.engine.is_separate(table) {
                continue;
            }
            if unwanted.is_dropped(table) {
                maskings.push(Masking { table, vnodes: Vec::new() });
                continue;
            }
            let is_due = |it: &VnodeIndex| self.digests.holds(table, *it) && self.may_forget(*it);
            let vnodes: Vec<VnodeIndex> = unwanted.vnodes.iter().copied().filter(is_due).collect();
            if !vnodes.is_empty() && vnode_count < VNODES_MAX {
                vnode_count += vnodes.len();
                maskings.push(Masking { table, vnodes });
            }
        }
        maskings
    }

    /// Takes what is to be masked after the batch. Leaves out the virtual nodes that the batch writes to: these writes may have
    /// come after the request, because the virtual node is moving back here.
    pub(super) fn take_unwanted(&mut self) -> Option<Unwanted> {
        let mut unwanted = self.batch.unwanted.take()?;
        for entry in self.batch.entries.iter().filter(|entry| entry.value.is_some()) {
            if let Some(vnode) = unwanted.vnode_of(&entry.key, self.options.vnodes) {
                unwanted.vnodes.remove(&vnode);
            }
        }
        Some(unwanted)
    }

    /// Masks what can be masked. The batch is empty. Nothing changes if the log has no room, or while an exact freeze needs the files.
    pub(super) fn commit_masks(&mut self, unwanted: &Unwanted) -> Result<(), CommitError> {
        let maskings = self.maskings(unwanted);
        if maskings.is_empty() || self.is_poisoned() || self.freezes.first().is_some() {
            return Ok(());
        }
        let appended = self.log.append_urgently(&masks_record(&maskings));
        let last = match appended.and_then(|last| self.sync_log().map(|()| last)) {
            Ok(last) => last,
            Err(LogError::Full(_)) => return Ok(()),
            Err(error) => return Err(self.poison(&error)),
        };
        let count = self.options.vnodes;
        let dead_runs = DeadRuns::before_removal(&self.shared.dead_runs);
        self.engine.mask(maskings.iter().map(|it| it.mask(count)).collect(), last);
        drop(dead_runs);
        for masking in &maskings {
            if masking.vnodes.is_empty() {
                let held = self.digests.tables().get(&masking.table);
                self.masked_keys += held.map_or(0, |it| it.live + it.tombstones);
                self.due_fronts.remove(masking.table);
            }
            masking.apply(&mut self.digests, count);
        }
        self.trees.on_all_changed();
        self.heads.clear();
        self.engine.want_separate(self.digests.separate_tables());
        self.publish(Batch::default(), last)
    }
}
