//! Hidden tables: the log of a tracked table, its global indexes, its history, the decisions of its transactions, and the companions of an
//! ordered table.
//!
//! They are tables of the cluster record like any other, so repair and moves need not know of them. The record that clients get lacks
//! them. Only nodes read and write them, except for companions.
//!
//! Invariant: a hidden table has the placement of its **owner** unless it holds fragments, and exists exactly as long as the owner
//! names it. Only a table of decisions outlives its owner (see `decisions`).

use super::Index;
use crate::{ClusterRecord, Companion, ConflictPolicy, RecordError, Table, TableId, TableOptions};

impl Table {
    /// Whether this table keeps data for another one, such as its feed or its directory.
    pub fn is_hidden(&self) -> bool {
        self.owner.is_some()
    }

    /// The ids of the table's hidden tables.
    pub fn hidden_tables(&self) -> impl Iterator<Item = TableId> {
        let is_global = |index: &&Index| !index.definition.is_local();
        let log = self.tracking.as_ref().map(|tracking| tracking.log);
        let indexes = self.indexes().iter().filter(is_global).map(|index| index.id);
        let companions = self.companions().map(|companion| companion.of(self.id));
        let history = self.history().map(|history| history.id);
        log.into_iter().chain(indexes).chain(history).chain(self.decisions).chain(companions)
    }

    /// The id of this table, and those of its hidden tables.
    pub fn with_hidden_tables(&self) -> impl Iterator<Item = TableId> {
        [self.id].into_iter().chain(self.hidden_tables())
    }

    /// The hidden table of this one with an id. No user's table can have its name, which contains a slash.
    pub fn hidden_table(&self, id: TableId) -> Self {
        let index = self.indexes().iter().find(|index| index.id == id);
        let companion = self.companion(id);
        let name = match index {
            Some(index) => format!("{}/index/{}", self.name, index.definition.name),
            None if self.history().is_some_and(|it| it.id == id) => {
                format!("{}/history", self.name)
            }
            // The table may outlive the name of its owner.
            None if self.decisions == Some(id) => format!("decisions/{}/", id.0),
            None => {
                format!("{}/{}", self.name, companion.map_or("log".to_owned(), Companion::name))
            }
        };
        let (replication, policy) = (
            self.options.replication,
            companion.map_or(ConflictPolicy::Register, Companion::policy),
        );
        if let (Some(Companion::Fragments(seat)), Some(code)) = (companion, self.code()) {
            let options =
                TableOptions { replication: code.width(), policy, ..TableOptions::default() };
            return Self { owner: Some(self.id), seat: Some(seat), ..Self::new(id, name, options) };
        }
        Self {
            owner: Some(self.id),
            datacenters: self.datacenters.clone(),
            is_rescaled: self.is_rescaled,
            temporary_placement: self.temporary_placement,
            ..Self::new(id, name, TableOptions { replication, policy, ..TableOptions::default() })
        }
    }
}

impl ClusterRecord {
    /// The tables that users have created and not dropped, ascending by id.
    pub fn visible_tables(&self) -> impl Iterator<Item = &Table> {
        self.owning_tables().filter(|table| !table.is_kept())
    }

    /// The tables that are not hidden: the visible ones and the kept ones, ascending by id.
    pub fn owning_tables(&self) -> impl Iterator<Item = &Table> {
        self.tables.iter().filter(|table| !table.is_hidden())
    }

    /// Derives the hidden tables anew from their owners. Call it after each change of a table's feeds, indexes or replicas.
    pub fn renew_hidden_tables(&mut self) {
        let hidden = self.wanted_hidden_tables();
        self.tables.retain(|table| !table.is_hidden());
        self.tables.extend(hidden);
        self.tables.sort_by_key(|table| table.id);
    }

    /// Checks the invariant of this module.
    pub(super) fn check_hidden_tables(&self) -> Result<(), RecordError> {
        let hidden = self.tables.iter().filter(|table| table.is_hidden());
        match hidden.eq(&self.wanted_hidden_tables()) {
            true => Ok(()),
            false => Err(RecordError("its hidden tables are not those of its feeds and indexes")),
        }
    }

    fn wanted_hidden_tables(&self) -> Vec<Table> {
        let owners = self.owning_tables();
        let mut hidden: Vec<Table> =
            owners.flat_map(|it| it.hidden_tables().map(|id| it.hidden_table(id))).collect();
        hidden.extend(self.tables.iter().filter(|table| self.is_retired(table)).cloned());
        hidden.sort_by_key(|table| table.id);
        hidden
    }
}
