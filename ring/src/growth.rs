//! **Growth**: a table whose N nobody chose gets three replicas as soon as its cluster has the members (`internals/rescaling.md`).
//!
//! This module says which tables lack replicas. They get them by an ordinary [rescaling](crate::layout::Rescaling).

use serde::{Deserialize, Serialize};

use crate::assignment::FIRST_CONFIGURATION;
use crate::{ClusterRecord, Table, TableId};

/// The N of a table for which nobody names one, if the cluster has as many members.
pub const REPLICAS_DEFAULT: u8 = 3;
/// The N in a request to create a table that leaves the choice to the nodes.
pub const REPLICAS_UNCHOSEN: u8 = 0;

/// Who has chosen the N of a table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum ReplicaChoice {
    /// The record does not say: the table is from an earlier release, or was created with at least [`REPLICAS_DEFAULT`].
    #[default]
    Unknown,
    /// A user has chosen N, so it stays.
    User,
    /// Nobody has chosen N, so it grows with the cluster.
    Nobody,
    /// Nobody has chosen N, but an operator has cancelled its growth.
    Cancelled,
}

impl Table {
    /// Whether the table gets the replicas that it [lacks](ClusterRecord::lacks_replicas) without an operator. The N of a sloppy
    /// table cannot change.
    pub fn grows_by_itself(&self) -> bool {
        self.replica_choice == ReplicaChoice::Nobody && !self.options.sloppy
    }
}

impl ClusterRecord {
    /// The N of a new table for which nobody names one. Members that are to leave do not count.
    pub fn default_replicas(&self) -> u8 {
        let leaving = self.layout().leaving.len() + self.layout().dead.len();
        let staying = u8::try_from(self.members.len().saturating_sub(leaving));
        staying.unwrap_or(u8::MAX).clamp(1, REPLICAS_DEFAULT)
    }

    /// Whether a table has fewer replicas than a new one would get, and no user is known to want that. Only the record of a node
    /// can tell.
    pub fn lacks_replicas(&self, table: &Table) -> bool {
        let may_be_unchosen = match table.replica_choice {
            ReplicaChoice::User => false,
            ReplicaChoice::Nobody | ReplicaChoice::Cancelled => true,
            ReplicaChoice::Unknown => {
                self.may_have_grown() && !table.is_rescaled && table.datacenters.is_empty()
            }
        };
        // From its second stage on, a rescaling gives the table the greater of both numbers.
        let running = self.rescaling().filter(|it| it.table == table.id && it.is_apart());
        let replicas = running.map_or(table.replicas_max(), |it| it.from.most);
        may_be_unchosen && replicas < self.default_replicas()
    }

    /// Whether members may have joined since the cluster was created. Their moves change configuration numbers.
    fn may_have_grown(&self) -> bool {
        let has_moved = || self.configurations.iter().any(|it| *it != FIRST_CONFIGURATION);
        self.layout.as_ref().is_some_and(|it| !it.joining.is_empty() || has_moved())
    }

    /// The tables whose growth can begin now.
    pub fn tables_to_grow(&self) -> Vec<TableId> {
        let Some(layout) = self.layout.as_ref().filter(|it| it.are_members_settled()) else {
            return Vec::new();
        };
        let is_due = |table: &&Table| {
            table.grows_by_itself()
                && self.lacks_replicas(table)
                && layout.rescalings.iter().all(|it| it.table != table.id)
        };
        self.visible_tables().filter(is_due).map(|table| table.id).collect()
    }

    /// Whether an operator who asks for these replicas thereby chooses the present N of a table, for which the record has no
    /// user's choice yet.
    pub fn confirms_replicas(&self, table: TableId, replicas: &crate::Replicas) -> bool {
        self.table_by_id(table).is_some_and(|table| {
            let is_open = table.replica_choice == ReplicaChoice::Nobody
                && table.replicas_max() < REPLICAS_DEFAULT;
            !table.is_hidden()
                && crate::Replicas::of(table) == *replicas
                && (is_open || self.lacks_replicas(table))
        })
    }
}
