//! Quotas: the limits of the rate and size of a table, or of all tables with a prefix together (`internals/quotas.md`).

use std::num::NonZeroU64;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::access::Grant;
use crate::{ClusterRecord, Table, TableId, TableSchema};

/// Maximum number of quotas that outlive their tables.
const KEPT_MAX: usize = 1_024;
/// A full table takes data again below this share of its limit, in percent. Without the gap, a table near its limit would change the
/// cluster record all the time.
const REOPENING_PERCENT: u128 = 95;

/// The limits of a table. They include its hidden tables.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Quota {
    /// Maximum number of units in a second, in each datacenter that counts separately. A request costs one unit, and one more for
    /// each 16 KiB that it reads or writes.
    pub rate_max: Option<NonZeroU64>,
    /// Maximum size of the keys and values, in all replicas together.
    pub bytes_max: Option<NonZeroU64>,
    /// Whether the table has reached [`Quota::bytes_max`], so that nodes refuse further data.
    pub is_full: bool,
}

/// A change of a [`Quota`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum QuotaChange {
    /// Sets [`Quota::rate_max`]; `None` removes the limit.
    Rate(Option<NonZeroU64>),
    /// Sets [`Quota::bytes_max`]; `None` removes the limit.
    Bytes(Option<NonZeroU64>),
    /// Reports the size of the table, as a node has measured it.
    #[doc(hidden)]
    Measured(u64),
}

/// The quotas that hold for a table whose prefix has one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedQuotas {
    own: Quota,
    prefixes: Vec<(String, Quota)>,
}

impl Table {
    /// The limits of this table alone, without those of its prefixes.
    pub fn own_quota(&self) -> Quota {
        self.shared_quotas.as_ref().map_or(self.quota, |shared| shared.own)
    }

    /// The quotas that this table shares with others, each with its prefix, such as `shop-*`. Empty in the record of a node: see
    /// [`ClusterRecord::prefix_quotas_of`].
    pub fn prefix_quotas(&self) -> &[(String, Quota)] {
        self.shared_quotas.as_ref().map_or(&[], |shared| &shared.prefixes)
    }

    /// Whether the size of this table and its hidden ones counts for the quota of a name, or of a prefix such as `shop-*`. A table
    /// that was dropped and can still be restored counts under its former name.
    pub fn counts_for(&self, quota_name: &str) -> bool {
        !self.is_hidden() && covers(quota_name, self.role_name())
    }
}

fn covers(quota_name: &str, table: &str) -> bool {
    Grant::prefix_of(quota_name).map_or(table == quota_name, |prefix| table.starts_with(prefix))
}

impl ClusterRecord {
    /// The quotas of the prefixes that a table's name has, in the record of a node.
    pub fn prefix_quotas_of<'a>(
        &'a self,
        table: &'a Table,
    ) -> impl Iterator<Item = (&'a String, &'a Quota)> {
        self.access().quotas.iter().filter(|(prefix, _)| table.counts_for(prefix))
    }

    /// The strictest of the limits that hold for a table. It is full if the table or one of its prefixes is.
    pub fn limits_of(&self, table: &Table) -> Quota {
        self.prefix_quotas_of(table).fold(table.quota, |all, (_, other)| all.and(*other))
    }

    /// Includes the quotas of its prefixes in a table for clients. So clients of all releases heed them like the table's own.
    pub(crate) fn show_prefix_quotas(&self, table: &mut Table) {
        let prefixes =
            Vec::from_iter(self.prefix_quotas_of(table).map(|(name, it)| (name.clone(), *it)));
        if !prefixes.is_empty() {
            table.shared_quotas = Some(Arc::new(SharedQuotas { own: table.quota, prefixes }));
            table.quota = self.limits_of(table);
        }
    }

    /// Keeps the quota of a table that is dropped, so that its tenant does not escape it.
    pub fn keep_quota(&mut self, dropped: &Table) {
        // The limits of an interim table are those of its source, which may have others at its next restore.
        let is_interim = dropped.restore.as_ref().is_some_and(|restore| {
            Table::interim_name(&TableSchema::table_name(&restore.source_name)) == dropped.name
        });
        if !dropped.quota.is_set() || is_interim {
            return;
        }
        let kept = &mut self.extension_mut().quotas;
        if kept.len() >= KEPT_MAX {
            // By copies and new names, a tenant can leave any number of quotas. So the oldest of the most similar names goes, and
            // not one of another tenant.
            let likeness = |at: &usize| {
                kept[*at].0.bytes().zip(dropped.name.bytes()).take_while(|(a, b)| a == b).count()
            };
            let at = (0..kept.len()).rev().max_by_key(likeness).unwrap_or(0);
            kept.remove(at);
        }
        kept.push((dropped.name.clone(), Quota { is_full: false, ..dropped.quota }));
    }

    /// Takes the quota that a dropped table has left under this name, for a table that is about to get the name.
    pub fn inherit_quota(&mut self, name: &str) -> Quota {
        let Some(extension) = &mut self.extension else { return Quota::default() };
        // Nobody measures a prefix that has no tables.
        for (prefix, quota) in extension.access.quotas.iter_mut().filter(|it| covers(it.0, name)) {
            quota.is_full &= self.tables.iter().any(|table| table.counts_for(prefix));
        }
        let at = extension.quotas.iter().position(|(kept, _)| kept == name);
        at.map_or_else(Quota::default, |at| extension.quotas.remove(at).1)
    }

    /// Gives a table that is being restored each limit of its source for which it has none of its own. Otherwise a tenant could
    /// leave a quota behind by a copy.
    pub fn limit_like_source(&mut self, copy: TableId) {
        let restore = self.table_by_id(copy).and_then(|table| table.restore.as_ref());
        let Some(source) = restore.and_then(|it| self.table_by_id(it.source)).map(|it| it.quota)
        else {
            return;
        };
        for Table { quota, .. } in self.tables.iter_mut().filter(|table| table.id == copy) {
            quota.rate_max = quota.rate_max.or(source.rate_max);
            quota.bytes_max = quota.bytes_max.or(source.bytes_max);
        }
    }
}

impl Quota {
    /// Whether any limit is set.
    pub fn is_set(self) -> bool {
        self.rate_max.is_some() || self.bytes_max.is_some()
    }

    /// The stricter of each limit.
    fn and(self, other: Self) -> Self {
        let least = |a: Option<NonZeroU64>, b| a.into_iter().chain(b).min();
        Self {
            rate_max: least(self.rate_max, other.rate_max),
            bytes_max: least(self.bytes_max, other.bytes_max),
            is_full: self.is_full || other.is_full,
        }
    }

    /// The quota after a change.
    #[must_use]
    pub fn changed(self, change: QuotaChange) -> Self {
        match change {
            QuotaChange::Rate(rate_max) => Self { rate_max, ..self },
            QuotaChange::Bytes(bytes_max) => {
                let is_raised = bytes_max.is_none() || bytes_max > self.bytes_max;
                Self { bytes_max, is_full: self.is_full && !is_raised, ..self }
            }
            QuotaChange::Measured(bytes) => {
                let percent = if self.is_full { REOPENING_PERCENT } else { 100 };
                let is_reached =
                    |most: NonZeroU64| u128::from(bytes) * 100 >= u128::from(most.get()) * percent;
                Self { is_full: self.bytes_max.is_some_and(is_reached), ..self }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::AccessChange;
    use crate::tracking::{Restore, RestoreState};
    use crate::{
        ClusterId, Epoch, Member, NodeId, RingKey, TableOptions, VnodeCount, WallTime, assignment,
    };

    fn record() -> ClusterRecord {
        let (address, zone) = (([127, 0, 0, 1], 1).into(), "d/r".parse().unwrap());
        let members = vec![Member { id: NodeId(1), address, zone, capacity: 1 }];
        let vnodes = VnodeCount::new(4).unwrap();
        assignment::initial_record(ClusterId(7), RingKey(1, 2), vnodes, 1, members).unwrap()
    }

    fn table(name: &str, rate: u64) -> Table {
        let quota = Quota { rate_max: NonZeroU64::new(rate), ..Quota::default() };
        Table { quota, ..Table::new(TableId(1), name, TableOptions::default()) }
    }

    #[test]
    fn a_table_counts_for_its_name_and_its_prefixes_also_after_its_drop() {
        let kept = Table { dropped: Some(WallTime(1)), ..table("games-a/dropped/7", 0) };
        for table in [table("games-a", 0), kept] {
            let counts = ["games-a", "games-*", "games-a*", "games-", "games-ab*", "books-*"]
                .map(|quota| table.counts_for(quota));
            assert_eq!(counts, [true, true, true, false, false, false], "{}", table.name);
        }
    }

    #[test]
    fn clients_see_the_strictest_limits_of_a_table_and_where_each_is_from() {
        let mut record = record();
        record.tables = vec![table("games-a", 50)];
        let changes = [("games-*", 20), ("g*", 90), ("books-*", 1)].map(|(prefix, rate)| {
            let changes = vec![QuotaChange::Rate(NonZeroU64::new(rate))];
            AccessChange::Quota { prefix: prefix.to_owned(), changes }
        });
        for change in changes {
            record = record.with_access(&change, WallTime(0)).unwrap();
        }
        assert!(record.is_upgraded());
        let [whole, shown] = [record.clone(), record.for_clients()]
            .map(|it| rmp_serde::from_slice::<ClusterRecord>(&rmp_serde::to_vec(&it).unwrap()));
        assert_eq!(whole.unwrap(), record);
        let shown = &shown.unwrap().tables[0];
        let rates = [shown.quota, shown.own_quota()].map(|it| it.rate_max.map(u64::from));
        assert_eq!(rates, [Some(20), Some(50)]);
        assert_eq!(Vec::from_iter(shown.prefix_quotas().iter().map(|it| &it.0)), ["g*", "games-*"]);
    }

    #[test]
    fn a_tenant_pushes_out_no_kept_quota_of_another_and_an_interim_table_leaves_none() {
        let mut record = record();
        record.keep_quota(&table("first", 5));
        let restore = Arc::new(Restore {
            source: TableId(1),
            source_name: "source".to_owned(),
            history: TableId(2),
            at: WallTime(0),
            began: Epoch(1),
            call: (1, 1),
            state: RestoreState::Done,
        });
        let interim = Table::interim_name("source");
        record.keep_quota(&Table { restore: Some(restore), ..table(&interim, 9) });
        assert!(!record.inherit_quota(&interim).is_set());
        for number in 0..KEPT_MAX + 10 {
            record.keep_quota(&table(&format!("copy{number}"), 9));
        }
        assert_eq!(record.extension.as_ref().unwrap().quotas.len(), KEPT_MAX);
        assert_eq!(record.inherit_quota("first").rate_max, NonZeroU64::new(5));
    }

    #[test]
    fn a_table_is_full_from_its_limit_on_until_it_is_below_95_percent_or_gets_more() {
        let (limit, size) =
            (|bytes| QuotaChange::Bytes(NonZeroU64::new(bytes)), QuotaChange::Measured);
        let mut quota = Quota::default();
        for (change, is_full) in [
            (size(u64::MAX), false),
            (limit(100), false),
            (size(99), false),
            (size(100), true),
            (size(95), true),
            (size(94), false),
            (size(200), true),
            (limit(50), true),
            (limit(300), false),
            (size(300), true),
            (limit(0), false),
        ] {
            quota = quota.changed(change);
            assert_eq!(quota.is_full, is_full, "{change:?}");
        }
    }
}
