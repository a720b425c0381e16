//! The cleanup: removes the data of dropped tables, and of virtual nodes that this node has handed over.
//!
//! Separate tables are masked (see `masks`). Everything else is deleted key by key, in steps of limited size. The first step
//! deletes nothing, so the later ones see all writes that came before the pass.
//!
//! A pass goes through the dropped tables, then through the virtual nodes, and then through the due lists, which still have
//! the keys of masked virtual nodes. Only the files are read that may have something to delete.

use std::collections::BTreeSet;

use bytes::Bytes;
use quoit_ring::{TableId, VnodeCount, VnodeIndex};

use super::mutation::UNREADABLE;
use super::scan::first_readable_leaf;
use super::{Writer, lock};
use crate::digest::{LEAVES, leaf_of};
use crate::engine::{Direction, EngineError, Scope};
use crate::layout::{StoredKey, due_lists, leaf_range, table_of, token_of, vnode_contents};

/// Maximum number of entries that a step reads.
const ENTRIES_MAX: usize = 512;
/// Maximum number of adjacent virtual nodes that a step reads. Removed entries cost time too, but count for no other limit.
const VNODES_MAX: usize = 32;
/// A step ends once it has read this many bytes.
const BYTES_MAX: usize = 1 << 20;

/// The data that a node does not need any more.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unwanted {
    /// The existing tables.
    pub tables: BTreeSet<TableId>,
    /// The id of the next new table. Tables with lower ids that are not in `tables` were dropped.
    pub table_id_next: TableId,
    /// Virtual nodes that this node has handed over. Their data stays while the store trusts any of it.
    pub vnodes: BTreeSet<VnodeIndex>,
}

/// Where a pass goes on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CleanupPosition {
    /// At the beginning. These dropped tables are searched even if their figures are zero.
    Start(BTreeSet<TableId>),
    /// In the dropped tables, which ascend, at this key.
    Tables(Vec<TableId>, Bytes),
    /// In the virtual nodes, at this key.
    Vnodes(Bytes),
    /// In the due lists, at this key.
    DueLists(Bytes),
    /// After the end. Everything is committed that the steps before have deleted.
    End,
}

/// The result of a step. It holds only if the batch is committed. Otherwise repeat the step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cleaned {
    /// Where the next step begins; `None` after the pass.
    pub next: Option<CleanupPosition>,
    /// Number of keys of dropped tables that were removed.
    pub dropped_keys: u64,
}

impl Unwanted {
    /// No data at all.
    pub const NOTHING: Self =
        Self { tables: BTreeSet::new(), table_id_next: TableId(0), vnodes: BTreeSet::new() };

    /// Whether a table was dropped.
    pub fn is_dropped(&self, table: TableId) -> bool {
        table < self.table_id_next && !self.tables.contains(&table)
    }

    /// The table of an entry, if it was dropped.
    pub fn dropped_table_of(&self, key: &StoredKey) -> Option<TableId> {
        table_of(key.bytes()).filter(|table| self.is_dropped(*table))
    }

    /// The virtual node of an entry, if it was handed over. Due lists and data for other nodes belong to none.
    pub fn vnode_of(&self, key: &StoredKey, count: VnodeCount) -> Option<VnodeIndex> {
        let vnode = Some(count.vnode_of(key.token())).filter(|it| self.vnodes.contains(it))?;
        (!key.is_for_others() && key.due_key().is_none()).then_some(vnode)
    }
}

impl Writer {
    /// Takes a step of a pass with the next commit.
    ///
    /// # Errors
    /// The reason why the step must be repeated later.
    pub fn clean(
        &mut self,
        mut unwanted: Unwanted,
        position: CleanupPosition,
    ) -> Result<Cleaned, &'static str> {
        let mut dropped_keys = 0;
        // A mask of a virtual node would leave entries in the part of the due lists that is done.
        if matches!(position, CleanupPosition::DueLists(_) | CleanupPosition::End) {
            unwanted.vnodes.clear();
        }
        let next = match position {
            // Before each step, because a table may be dropped or become separate during the pass.
            position if !self.maskings(&unwanted).is_empty() => {
                self.batch.unwanted = Some(unwanted);
                Some(position)
            }
            CleanupPosition::Start(mut tables) => {
                let held =
                    self.digests.tables().iter().filter(|(_, it)| **it != Default::default());
                tables.extend(held.map(|(table, _)| *table));
                tables.retain(|table| unwanted.is_dropped(*table));
                Some(CleanupPosition::Tables(tables.into_iter().collect(), Bytes::new()))
            }
            CleanupPosition::Tables(mut tables, from) => {
                tables.retain(|table| unwanted.is_dropped(*table));
                Some(self.clean_tables(tables, &from, &mut dropped_keys)?)
            }
            CleanupPosition::Vnodes(from) => Some(self.clean_vnodes(&unwanted, from)?),
            CleanupPosition::DueLists(from) => Some(self.clean_due_lists(&from)?),
            CleanupPosition::End => {
                self.digests.end_masked_due();
                self.digests.forget_tables(|table| unwanted.is_dropped(table));
                lock(&self.shared.tables).clone_from(self.digests.tables());
                None
            }
        };
        Ok(Cleaned { next, dropped_keys: dropped_keys + std::mem::take(&mut self.masked_keys) })
    }

    fn clean_tables(
        &mut self,
        tables: Vec<TableId>,
        from: &Bytes,
        dropped_keys: &mut u64,
    ) -> Result<CleanupPosition, &'static str> {
        if tables.is_empty() {
            return Ok(CleanupPosition::Vnodes(Bytes::new()));
        }
        let (keys, until) = self.next_entries(Scope::Tables(&tables), from, &due_lists().end)?;
        keys.iter().try_for_each(|key| self.forget(key))?;
        *dropped_keys = keys.iter().filter(|key| !key.is_out_of_line()).count() as u64;
        Ok(until.map_or(CleanupPosition::Vnodes(Bytes::new()), |it| {
            CleanupPosition::Tables(tables, it)
        }))
    }

    fn clean_vnodes(
        &mut self,
        unwanted: &Unwanted,
        from: Bytes,
    ) -> Result<CleanupPosition, &'static str> {
        let count = self.options.vnodes;
        let later = unwanted.vnodes.range(count.vnode_of(token_of(&from))..).copied();
        let mut ranges =
            later.filter(|it| self.may_forget(*it)).map(|it| vnode_contents(count, it));
        let Some(mut range) = ranges.find(|range| from < range.end) else {
            return Ok(CleanupPosition::DueLists(due_lists().start));
        };
        // After a split, most of the ring is unwanted. A step for each virtual node would keep the event loops busy.
        for next in ranges.take(VNODES_MAX - 1) {
            if next.start != range.end {
                break;
            }
            range.end = next.end;
        }
        let (keys, until) = self.next_entries(Scope::All, &from.max(range.start), &range.end)?;
        keys.iter().try_for_each(|key| self.forget(key))?;
        Ok(CleanupPosition::Vnodes(until.unwrap_or(range.end)))
    }

    /// Removes the entries whose keys were masked.
    fn clean_due_lists(&mut self, from: &Bytes) -> Result<CleanupPosition, &'static str> {
        let tables = self.digests.with_masked_due();
        if tables.is_empty() {
            return Ok(CleanupPosition::End);
        }
        let (entries, until) = self.next_entries(Scope::Tables(&tables), from, &due_lists().end)?;
        for at in entries {
            let vnode = at.due_key().map(|(_, key)| self.options.vnodes.vnode_of(key.token()));
            // A virtual node that has come back meanwhile needs some of its entries, so each is compared with its key.
            if vnode.is_some_and(|vnode| self.pending_vnodes().is_distrusted(vnode, None)) {
                self.rederive(&at)?;
            }
        }
        Ok(until.map_or(CleanupPosition::End, CleanupPosition::DueLists))
    }

    /// The next entries of a scope in a range, and where the next step continues. Skips what damage hides: the scrub reports
    /// it once it can be read.
    fn next_entries(
        &self,
        scope: Scope<'_>,
        from: &Bytes,
        to: &Bytes,
    ) -> Result<(Vec<StoredKey>, Option<Bytes>), &'static str> {
        let (mut keys, mut until, mut failed) = (Vec::new(), None, None);
        let (mut last, mut entries, mut bytes) = (from.clone(), 0, 0);
        self.engine.scan_in(scope, Direction::Ascending, from, Some(to), &mut |entry| {
            let Ok((key, value)) = entry.map_err(|error| failed = Some(error)) else {
                return false;
            };
            if entries >= ENTRIES_MAX || bytes >= BYTES_MAX {
                until = Some(key);
                return false;
            }
            (entries, bytes) = (entries + 1, bytes + value.len());
            last.clone_from(&key);
            keys.extend(StoredKey::from_bytes(key).ok().filter(|key| scope.has(key.bytes())));
            true
        });
        match failed {
            None => Ok((keys, until)),
            Some(EngineError::Io(_)) => Err(UNREADABLE),
            Some(error @ EngineError::Damaged(_)) => {
                self.shared.note_damage(&error);
                let leaf = first_readable_leaf(&*self.engine, scope, leaf_of(token_of(&last)) + 1);
                Ok((keys, (leaf < LEAVES).then(|| leaf_range(leaf).0).filter(|next| next < to)))
            }
        }
    }
}
