//! Gives names to other tables (`internals/names.md`). Data, requests and transactions know a table only by its id, so one version of
//! the record exchanges any number of tables at once, and no key is touched.
//!
//! Invariant: a table that loses its name to another one is dropped in the same version. So a request that still names its id is
//! refused, and never reaches a table that its client did not mean.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::layout::Rejected;
use crate::table::is_table_name;
use crate::tracking::{FeedOptions, Phase, TrackingChange, TrackingError};
use crate::{
    ClusterRecord, Quota, TABLES_MAX, Table, TableId, TableOptionsError, TableSchema, WallTime,
};

/// Maximum number of former names under which running clients still find a table.
const FORMER_NAMES_MAX: usize = 8;

/// Gives a name to a table.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Renaming {
    /// The table.
    pub table: TableId,
    /// The name that the table has.
    pub from: String,
    /// The name that the table gets. For a table with a schema, this is the full name.
    pub to: String,
    /// The table that has this name, and is dropped; `None` if the name must be free.
    pub replaces: Option<TableId>,
}

/// Why names cannot be given as requested. Nothing was changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the texts say it")]
pub enum RenamingError {
    #[error(
        "the table {0} was dropped, renamed or replaced meanwhile: list the tables, and try again"
    )]
    Outdated(String),
    #[error("a table {0} exists: drop it first, or choose another name")]
    Taken(String),
    #[error("the name {0} occurs twice: a change can give or take each name only once")]
    Repeated(String),
    #[error(transparent)]
    Name(TableOptionsError),
    #[error("{0}")]
    Incomplete(String),
    #[error("the number of replicas of the table {0} is changing: try again when that is done")]
    Rescaling(String),
    #[error(
        "the cluster has {TABLES_MAX} tables, which is the limit: drop one first, or purge a dropped one"
    )]
    Full,
    #[error(transparent)]
    Tracking(#[from] TrackingError),
    #[error(transparent)]
    Layout(#[from] Rejected),
}

impl Renaming {
    /// Gives `table` a name that no table has.
    pub fn new(table: &Table, to: impl Into<String>) -> Self {
        Self { table: table.id, from: table.name.clone(), to: to.into(), replaces: None }
    }

    /// Takes the name from this table, which is dropped.
    #[must_use]
    pub fn replacing(self, table: &Table) -> Self {
        Self { replaces: Some(table.id), ..self }
    }

    /// The new name as roles and the cluster record have it.
    pub fn stored_name(&self) -> String {
        TableSchema::table_name(&self.to)
    }

    /// Whether the table has its new name in a record.
    pub fn is_done_in(&self, record: &ClusterRecord) -> bool {
        record.table(&self.stored_name()).is_some_and(|table| table.id == self.table)
    }

    fn check(&self, record: &ClusterRecord) -> Result<(), RenamingError> {
        let table = record.table(&self.from).filter(|table| table.id == self.table);
        let table = table.ok_or_else(|| RenamingError::Outdated(self.from.clone()))?;
        let fits = match &table.schema {
            Some(schema) => renamed_schema(schema, &self.to).check(&self.stored_name()).is_ok(),
            None => is_table_name(&self.to),
        };
        if !fits {
            let name = self.to.chars().take(80).collect();
            return Err(RenamingError::Name(TableOptionsError::Name(name)));
        }
        if let Some(reason) = table.refusal_while_restored() {
            return Err(RenamingError::Incomplete(reason));
        }
        match (record.table(&self.stored_name()).map(|holder| holder.id), self.replaces) {
            (holder, expected) if holder == expected => Ok(()),
            (_, None) => Err(RenamingError::Taken(self.to.clone())),
            (_, Some(_)) => Err(RenamingError::Outdated(self.to.clone())),
        }
    }
}

impl ClusterRecord {
    /// The record in which these tables have their new names. Call it for a record that has its new epoch already.
    ///
    /// # Errors
    /// See [`RenamingError`].
    pub fn renamed(mut self, renamings: &[Renaming], now: WallTime) -> Result<Self, RenamingError> {
        let mut names = BTreeSet::new();
        for renaming in renamings {
            renaming.check(&self)?;
            for name in [renaming.from.clone(), renaming.stored_name()] {
                if let Some(name) = names.replace(name) {
                    return Err(RenamingError::Repeated(name));
                }
            }
        }
        for Renaming { table, to, replaces, .. } in renamings {
            let renamed = self.table_by_id(*table).expect("it was checked").clone();
            self.keep_quota(&renamed);
            self = self.give_name(*table, to, *replaces, now)?;
        }
        Ok(self)
    }

    /// The record in which an empty table with the same definition has replaced this one. Call it for a record that has its new epoch
    /// already.
    ///
    /// # Errors
    /// See [`RenamingError`].
    pub fn truncated(mut self, table: &Table, now: WallTime) -> Result<Self, RenamingError> {
        if let Some(reason) = table.refusal_while_restored() {
            return Err(RenamingError::Incomplete(reason));
        }
        if table.temporary_placement.is_some() {
            return Err(RenamingError::Rescaling(table.name.clone()));
        }
        let empty = Table {
            id: self.table_id_next,
            schema: table.schema.as_deref().map(|schema| Arc::new(schema.without_items())),
            tracking: None,
            decisions: None,
            restore: None,
            former_names: Vec::new(),
            quota: Quota::default(),
            ..table.clone()
        };
        let id = empty.id;
        self.table_id_next = TableId(empty.with_hidden_tables().max().unwrap_or(id).0 + 1);
        self.tables.push(empty);
        self = self.give_name(id, table.full_name(), Some(table.id), now)?;
        self.tables.iter_mut().filter(|it| it.id == id).for_each(|it| it.is_truncation = true);
        self.change_tracking(id, &table.tracking_changes(), true, now)?;
        match self.table_count() {
            0..=TABLES_MAX => Ok(self),
            _ => Err(RenamingError::Full),
        }
    }

    /// The table that a client means by a definition from an earlier record: the one that has its name, or else the one that has had
    /// it last. A table of another kind or policy is never meant.
    pub fn successor_of(&self, meant: &Table) -> Option<&Table> {
        if let Some(same) = self.table_by_id(meant.id).filter(|same| same.name == meant.name) {
            return Some(same);
        }
        let is_alike = |other: &&Table| {
            let shape = |it: &Table| (it.kind(), it.options.policy);
            let keys = |it: &Table| it.schema.as_ref().map(|schema| schema.keys.clone());
            shape(other) == shape(meant) && keys(other) == keys(meant)
        };
        let renamed = || self.visible_tables().find(|it| it.former_names.contains(&meant.name));
        self.table(&meant.name).or_else(renamed).filter(is_alike)
    }

    /// Notes that a table takes this name. No client means a renamed table by it again, also after the new one is dropped.
    pub fn take_name(&mut self, name: &str) {
        self.tables.iter_mut().for_each(|table| table.former_names.retain(|former| former != name));
    }

    fn give_name(
        mut self,
        id: TableId,
        full_name: &str,
        replaces: Option<TableId>,
        now: WallTime,
    ) -> Result<Self, RenamingError> {
        let mut former_names = Vec::new();
        if let Some(replaced) = replaces.and_then(|id| self.table_by_id(id)).cloned() {
            self.keep_quota(&replaced);
            self = self.dropping(&replaced, now)?;
            former_names = replaced.former_names;
        }
        let name = TableSchema::table_name(full_name);
        let quota = self.inherit_quota(&name);
        let table =
            self.tables.iter_mut().find(|it| it.id == id).expect("no renamed table is dropped");
        // A quota stays with its name. A table also takes its own along, so that no tenant escapes it by a new name.
        if quota.is_set() {
            table.quota = quota;
        }
        table.schema = table.schema.as_deref().map(|it| Arc::new(renamed_schema(it, full_name)));
        former_names.append(&mut table.former_names);
        former_names.push(std::mem::replace(&mut table.name, name.clone()));
        table.former_names =
            former_names.split_off(former_names.len().saturating_sub(FORMER_NAMES_MAX));
        table.predecessor = replaces.or(table.predecessor);
        table.is_truncation = false;
        self.take_name(&name);
        self.upgrade();
        self.renew_hidden_tables();
        Ok(self)
    }
}

impl Table {
    /// The name of the table that a restore in place fills for a name.
    pub fn interim_name(name: &str) -> String {
        TableSchema::table_name(&format!("{name}.being-restored"))
    }

    /// The name as its user has written it. Only that of a table with a schema can differ from [`Table::name`].
    pub fn full_name(&self) -> &str {
        self.schema.as_ref().map_or(self.role_name(), |schema| &schema.full_name)
    }

    /// The changes that give a new table the feed, the indexes and the point-in-time recovery of this one.
    pub fn tracking_changes(&self) -> Vec<TrackingChange> {
        let lanes = self.tracking.as_ref().map(|tracking| tracking.lanes);
        let feed = self.feed().filter(|feed| feed.phase <= Phase::Active).map(|feed| {
            let (retention_ms, label) = (Some(feed.retention_ms), feed.label.clone());
            TrackingChange::EnableFeed(FeedOptions { retention_ms, lanes, label })
        });
        let history = self
            .history()
            .map(|it| TrackingChange::EnableHistory { period_ms: it.period_ms, lanes });
        let indexes =
            self.indexes().iter().map(|it| TrackingChange::CreateIndex(it.definition.clone()));
        feed.into_iter().chain(history).chain(indexes).collect()
    }
}

fn renamed_schema(schema: &TableSchema, full_name: &str) -> TableSchema {
    TableSchema { full_name: full_name.to_owned(), ..schema.clone() }
}

#[cfg(test)]
mod tests;
