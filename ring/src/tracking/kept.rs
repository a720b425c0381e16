//! **Kept tables**: dropped tables that stay in the record until their point-in-time recovery has ended (`internals/names.md`).
//!
//! Nodes repair and move a kept table like any other. The record that clients get lacks it, and only a restore reads it.
//!
//! Invariant: a kept table leaves the record only when its period has passed or a user purges it, and never while a restore reads it.

use super::Phase;
use crate::layout::Rejected;
use crate::{ClusterRecord, Table, TableId, WallTime};

impl Table {
    /// Whether the table was dropped, and stays only for restores.
    pub fn is_kept(&self) -> bool {
        self.dropped.is_some()
    }

    /// Whether a drop keeps the table for restores.
    pub fn outlasts_drop(&self) -> bool {
        self.history().is_some_and(|history| history.phase == Phase::Active)
    }

    /// When the window of a kept table ends.
    pub fn kept_until(&self) -> Option<WallTime> {
        let period_ms = self.history().map_or(0, |history| history.period_ms);
        Some(WallTime(self.dropped?.0.saturating_add(period_ms)))
    }

    /// The name to which roles refer. A kept table has it no more.
    pub fn role_name(&self) -> &str {
        let former = self.dropped.and_then(|_| self.name.split_once('/'));
        former.map_or(&self.name, |(name, _)| name)
    }
}

impl ClusterRecord {
    /// The kept tables, ascending by id.
    pub fn kept_tables(&self) -> impl Iterator<Item = &Table> {
        self.tables.iter().filter(|table| table.is_kept())
    }

    /// The record after a user has dropped a table. The epoch stays the same.
    ///
    /// # Errors
    /// Those of [`ClusterRecord::without_table`].
    pub fn dropping(mut self, doomed: &Table, now: WallTime) -> Result<Self, Rejected> {
        let found = self.tables.iter_mut().find(|table| table.id == doomed.id);
        let Some(table) = found.filter(|table| table.outlasts_drop()) else {
            return self.without_table(doomed);
        };
        // The id keeps the name apart from all others, and the slashes from those of users.
        table.name = format!("{}/dropped/{}", table.name, table.id.0);
        table.dropped = Some(now);
        self.upgrade();
        self.renew_hidden_tables();
        Ok(self)
    }

    /// A table that a running restore fills from this source.
    pub fn restored_from(&self, source: TableId) -> Option<&Table> {
        self.visible_tables().find(|it| it.running_restore().is_some_and(|it| it.source == source))
    }

    /// Removes a kept table whose window has ended, unless a restore reads it. Returns whether the record has changed.
    pub fn end_keeping(&mut self, id: TableId) -> bool {
        let kept = self.table_by_id(id).filter(|table| table.is_kept());
        let Some(table) = kept.filter(|_| self.restored_from(id).is_none()) else { return false };
        self.clone().without_table(table).map(|next| *self = next).is_ok()
    }

    /// Leaves out the kept tables and their hidden tables, for a client that would refuse their names.
    pub fn hide_kept_tables(&mut self) {
        let ids = Vec::from_iter(self.kept_tables().flat_map(Table::with_hidden_tables));
        self.tables.retain(|table| !ids.contains(&table.id));
    }
}
