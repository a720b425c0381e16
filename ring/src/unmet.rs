//! Default levels that ask for more replicas than a key has.
//!
//! A level such as `three` is a fixed number. If datacenters count separately, the number of a key's replicas changes when a
//! datacenter comes or goes, and is lower than N in a datacenter with few members. In other clusters, each key has N
//! replicas, and [`TableOptions::check`](crate::TableOptions::check) is enough.

use crate::{ClusterRecord, ConflictPolicy, Level, Table};

/// A default level of a table that cannot be met even if all replicas answer. Choose another level.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the level {level} of table {table} asks for more replicas than the {replicas} of a key")]
pub struct UnmetLevel {
    /// The name of the table.
    pub table: String,
    /// The default level for reads or writes.
    pub level: Level,
    /// Number of replicas of a key in all datacenters together.
    pub replicas: usize,
}

impl Table {
    /// The first default level that cannot be met by this number of replicas. `register` tables ignore their levels.
    pub(crate) fn unmet_level(&self, replicas: usize) -> Option<UnmetLevel> {
        let is_unmet = |level: &Level| fixed_count(*level).is_some_and(|count| count > replicas);
        let level =
            [self.options.write_level, self.options.read_level].into_iter().find(is_unmet)?;
        let is_used = self.options.policy != ConflictPolicy::Register;
        is_used.then(|| UnmetLevel { table: self.name.clone(), level, replicas })
    }
}

impl ClusterRecord {
    /// For each table a default level that cannot be met in some virtual node, if it has one.
    ///
    /// No plan and no change of tables leads to such a level. It remains if a lost datacenter is removed before its successor
    /// has replicas, until these exist.
    pub fn unmet_levels(&self) -> Vec<UnmetLevel> {
        let unmet = |table: &Table| {
            // Most tables have no fixed numbers, and need no look at the virtual nodes.
            table.unmet_level(1)?;
            table.unmet_level(self.replicas_min(table))
        };
        self.tables.iter().filter_map(unmet).collect()
    }

    /// Checks that the default levels of a table of this record can be met, now and when all members have left that are to
    /// leave.
    pub fn check_levels(&self, table: &Table) -> Result<(), UnmetLevel> {
        if !self.is_separate() || table.unmet_level(1).is_none() {
            return Ok(());
        }
        let stays = |node| self.layout.as_ref().is_none_or(|layout| !layout.is_leaving(node));
        let later = |name: &str| {
            let near = self.members.iter().filter(|member| member.zone.datacenter == name);
            near.filter(|member| stays(member.id)).count().min(table.replicas_in(name).into())
        };
        let later: usize = self.datacenters().into_iter().map(later).sum();
        table.unmet_level(later.min(self.replicas_min(table))).map_or(Ok(()), Err)
    }

    /// The least number of replicas that a key of a table has now.
    fn replicas_min(&self, table: &Table) -> usize {
        let count = |vnode| self.replica_count(vnode, table.placement());
        self.vnodes.all().map(count).min().unwrap_or(0)
    }
}

/// Number of replicas that a level asks for, unless that depends on the number of replicas.
fn fixed_count(level: Level) -> Option<usize> {
    match level {
        Level::Two => Some(2),
        Level::Three => Some(3),
        Level::Exactly(count) => Some(count.into()),
        Level::One
        | Level::Quorum
        | Level::All
        | Level::LocalOne
        | Level::LocalQuorum
        | Level::EachQuorum => None,
    }
}
