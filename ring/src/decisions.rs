//! The hidden tables that keep the decisions of transactions (`internals/transactions.md`).
//!
//! A table gets one with its first transaction, and keeps it. So nodes know in which tables they must expect intents.
//!
//! A decision concerns keys of other tables too. So when its owner is dropped, a table of decisions stays in the record, and is
//! **retired**: it takes no further commit. The nodes remove it once all its decisions are finished (see `holds`).
//!
//! One table of decisions is the **registry**, where all calls with a named id meet, whatever their tables are.

use crate::layout::{Rejected, Stage, end_rescaling, narrow};
use crate::{ClusterRecord, ConflictPolicy, Table, TableId, VnodeIndex};

impl Table {
    /// Whether keys of this table may have intents.
    pub fn has_transactions(&self) -> bool {
        self.decisions.is_some()
    }
}

impl ClusterRecord {
    /// Gives a `register` table its table of decisions. Returns `false` if it has one, or if there is no such table.
    pub fn enable_transactions(&mut self, table: TableId) -> bool {
        let is_fit = |it: &&mut Table| {
            it.id == table
                && it.options.policy == ConflictPolicy::Register
                && !it.is_hidden()
                && !it.has_transactions()
        };
        let next = self.table_id_next.0.checked_add(1);
        let Some((table, next)) = self.tables.iter_mut().find(is_fit).zip(next) else {
            return false;
        };
        table.decisions = Some(std::mem::replace(&mut self.table_id_next, TableId(next)));
        self.renew_hidden_tables();
        true
    }

    /// Whether a table keeps decisions, also if it is retired.
    pub fn is_of_decisions(&self, table: &Table) -> bool {
        table.owner.is_some_and(|owner| match self.table_by_id(owner) {
            Some(owner) => owner.decisions == Some(table.id),
            None => true,
        })
    }

    /// The tables that keep decisions, also the retired ones. Without any, no key has an intent that can take effect.
    pub fn tables_of_decisions(&self) -> impl Iterator<Item = &Table> {
        self.tables.iter().filter(|table| self.is_of_decisions(table))
    }

    /// Whether there is a table of decisions.
    pub fn has_decisions(&self) -> bool {
        self.tables_of_decisions().next().is_some()
    }

    /// The tables that keep the decisions of dropped tables.
    pub fn retired_tables(&self) -> impl Iterator<Item = &Table> {
        self.tables.iter().filter(|table| self.is_retired(table))
    }

    /// The registry comes last: the oldest of the tables of decisions whose majority is the hardest to lose. That is the greatest odd number
    /// of replicas, if it bears as many failures as the greatest even one. Before it are the former registries, which may still know recent ids.
    ///
    /// A registry outlives its owner as long as another `register` table has the same replicas, because it then needs no further seats.
    pub fn registries(&self) -> Vec<TableId> {
        let has_peer = |table: &Table| {
            self.visible_tables().any(|it| {
                it.options.policy == ConflictPolicy::Register
                    && it.placement() == table.placement()
                    && it.datacenters == table.datacenters
            })
        };
        let (mut registries, mut most) = (Vec::new(), None);
        for table in self.tables_of_decisions() {
            let replicas = self.replica_count(VnodeIndex(0), table.placement());
            let strength = Some((replicas.div_ceil(2), replicas % 2));
            if strength > most && (!self.is_retired(table) || has_peer(table)) {
                registries.push(table.id);
                most = strength;
            }
        }
        registries
    }

    /// The retired tables that go once their decisions are finished: all but the [registries](Self::registries).
    pub fn removable_tables(&self) -> impl Iterator<Item = &Table> {
        let registries = self.retired_tables().next().map_or_else(Vec::new, |_| self.registries());
        self.retired_tables().filter(move |table| !registries.contains(&table.id))
    }

    /// How many further tables the cluster can have.
    pub fn free_tables(&self) -> usize {
        crate::TABLES_MAX.saturating_sub(self.table_count())
    }

    /// Number of the tables that count for [`TABLES_MAX`](crate::TABLES_MAX).
    pub(crate) fn table_count(&self) -> usize {
        self.owning_tables().count() + self.retired_tables().count()
    }

    /// Whether a table keeps the decisions of a table that was dropped.
    pub fn is_retired(&self, table: &Table) -> bool {
        table.owner.is_some_and(|owner| self.table_by_id(owner).is_none())
    }

    /// Whether a table has existed, and is gone. An unknown id alone proves nothing: a later record may have it.
    pub fn has_dropped(&self, table: TableId) -> bool {
        table < self.table_id_next && self.table_by_id(table).is_none()
    }

    /// The record without a user's table, its log and its indexes, or without a retired table. The epoch stays the same.
    ///
    /// # Errors
    /// [`Rejected::NumbersExhausted`].
    pub fn without_table(mut self, doomed: &Table) -> Result<Self, Rejected> {
        let is_gone = |id| doomed.with_hidden_tables().any(|it| it == id);
        self.tables.retain(|table| !is_gone(table.id) || doomed.decisions == Some(table.id));
        if let Some(decisions) = doomed.decisions {
            self.retire(decisions, doomed);
        }
        if let Some(layout) = &mut self.layout {
            layout.roster = self.epoch;
        }
        self.forget_unused_marks();
        end_rescaling(narrow(&self, doomed), doomed.id)
    }

    /// Lets a table of decisions go on without its owner.
    fn retire(&mut self, decisions: TableId, owner: &Table) {
        if let Some(table) = self.tables.iter_mut().find(|table| table.id == decisions) {
            // Operators may see the name while the table is rescaled. The id keeps it apart from all others.
            table.name = format!("{}/dropped/{}", owner.role_name(), decisions.0);
        }
        // From this stage on, the replicas and the labels of the decisions follow from the rescaling.
        let rescalings = self.layout.iter_mut().flat_map(|layout| &mut layout.rescalings);
        for it in rescalings.filter(|it| it.table == owner.id && it.stage >= Stage::Separating) {
            it.table = decisions;
        }
    }
}
