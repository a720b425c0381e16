//! Changes of the cluster's tables.

use quoit_ring::growth::REPLICAS_UNCHOSEN;
use quoit_ring::tracking::TrackingChange;
use quoit_ring::{
    Epoch, QuotaChange, Renaming, TableAlteration, TableId, TableOptions, TableSchema,
};
use serde::{Deserialize, Serialize};

use crate::KnownTables;
use crate::facts::{Blank, Describe, Facts, Label, Needs, Part, Repeat, Target};
use crate::rights::Need;

/// A change of the cluster's tables. A new table gets the cluster's default N if its options have [`REPLICAS_UNCHOSEN`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TableChange {
    /// Create a table. If a table with this name and these options exists, nothing changes. Options that an alteration
    /// can change may differ if the table was altered.
    Create {
        /// Name of the table.
        name: String,
        /// Options of the table.
        options: TableOptions,
    },
    /// Drop a table and all its data.
    Drop {
        /// Name of the table.
        name: String,
    },
    /// Change options of a table.
    Alter {
        /// Name of the table.
        name: String,
        /// The options that change.
        alteration: TableAlteration,
    },
    /// The same as `Create`, with a number of replicas for each datacenter. Only clusters whose datacenters count
    /// separately have such tables.
    CreatePlaced {
        /// Name of the table.
        name: String,
        /// Options of the table. `replication` does not matter.
        options: TableOptions,
        /// Number of replicas in each datacenter.
        datacenters: Vec<(String, u8)>,
    },
    /// Create a table with a schema. If a table with this name exists, the change is refused, unless that table has the
    /// same [`TableSchema::created_by`].
    CreateWithSchema {
        /// Name of the table.
        name: String,
        /// Options of the table.
        options: TableOptions,
        /// Number of replicas in each datacenter; empty if `options` have it.
        datacenters: Vec<(String, u8)>,
        /// The schema.
        schema: Box<TableSchema>,
        /// The feed and the indexes that the table has from the start.
        tracking: Vec<TrackingChange>,
        /// The client's version of the cluster record. A node with an older one leaves the change to others: it may still
        /// have a table that the client has dropped.
        since: Epoch,
    },
    /// Replace the schema of a table. If its version is not that of `schema`, the change is refused, unless the table has
    /// the same [`TableSchema::changed_by`].
    SetSchema {
        /// Name of the table.
        name: String,
        /// The table. Another one may have had its name before.
        table: TableId,
        /// The new schema, with the version that it replaces.
        schema: Box<TableSchema>,
        /// Changes of the feed and the indexes that take effect together with the schema.
        tracking: Vec<TrackingChange>,
        /// As in [`TableChange::CreateWithSchema`].
        since: Epoch,
    },
    /// The same as `CreatePlaced`, with a feed or indexes that are active from the start. A table that exists must have them.
    CreateTracked {
        /// Name of the table.
        name: String,
        /// Options of the table.
        options: TableOptions,
        /// Number of replicas in each datacenter; empty if `options` have it.
        datacenters: Vec<(String, u8)>,
        /// The feed and the indexes.
        tracking: Vec<TrackingChange>,
    },
    /// Change the feed or the indexes of a table. All changes take effect, or none.
    Track {
        /// Name of the table.
        name: String,
        /// The changes.
        tracking: Vec<TrackingChange>,
        /// As in [`TableChange::CreateWithSchema`].
        since: Epoch,
    },
    /// The same as `CreateTracked`, for an ordered table or a bucket. A table that exists must be of the same kind.
    CreateOrdered {
        /// Name of the table.
        name: String,
        /// Options of the table. Its policy is `register`.
        options: TableOptions,
        /// Number of replicas in each datacenter; empty if `options` have it.
        datacenters: Vec<(String, u8)>,
        /// The feed and the indexes.
        tracking: Vec<TrackingChange>,
        /// The grace period in milliseconds, if the table is a bucket.
        grace_ms: Option<u64>,
        /// The erasure code of a bucket.
        code: Option<quoit_ring::Code>,
        /// As in [`TableChange::CreateWithSchema`].
        since: Epoch,
    },
    /// The same as `CreateOrdered`, for a table of volumes.
    CreateForVolumes {
        /// Name of the table.
        name: String,
        /// Options of the table. Its policy is `register`.
        options: TableOptions,
        /// Number of replicas in each datacenter; empty if `options` have it.
        datacenters: Vec<(String, u8)>,
        /// As in [`TableChange::CreateWithSchema`].
        since: Epoch,
    },
    /// Set or remove one setting of a bucket.
    ConfigureBucket {
        /// Name of the bucket.
        name: String,
        /// The bucket. Another one may have had its name before.
        table: TableId,
        /// Name of the setting.
        setting: String,
        /// Its text; `None` removes it.
        text: Option<String>,
        /// As in [`TableChange::CreateWithSchema`].
        since: Epoch,
    },
    /// Change the limits of a table. Only administrators of the whole cluster may, because the limits protect the other tables.
    ChangeQuota {
        /// Name of the table.
        name: String,
        /// The table. Another one may have had its name before.
        table: TableId,
        /// The changes.
        changes: Vec<QuotaChange>,
        /// As in [`TableChange::CreateWithSchema`].
        since: Epoch,
    },
    /// The same as `Drop`, but never for a later table with the same name. If the table is gone, nothing changes.
    DropExactly {
        /// Name of the table.
        name: String,
        /// The table.
        table: TableId,
    },
    /// The same as `DropExactly`, but the table is not kept for restores. It may be one that is kept.
    Purge {
        /// The name that the table has, or had until its drop.
        name: String,
        /// The table.
        table: TableId,
    },
    /// Replace a table by an empty one with the same definition.
    Truncate {
        /// Name of the table.
        name: String,
        /// As in [`TableChange::CreateWithSchema`].
        since: Epoch,
    },
    /// Give names to tables. All changes take effect, or none. If the tables have these names, nothing changes.
    Rename {
        /// The tables and their names.
        renamings: Vec<Renaming>,
        /// As in [`TableChange::CreateWithSchema`].
        since: Epoch,
    },
}

impl TableChange {
    /// The table's name; for several tables, that of the first one.
    pub fn table(&self) -> &str {
        match self {
            Self::Rename { renamings, .. } => renamings.first().map_or("", |first| &first.from),
            Self::Create { name, .. }
            | Self::Drop { name }
            | Self::Alter { name, .. }
            | Self::CreatePlaced { name, .. }
            | Self::CreateWithSchema { name, .. }
            | Self::SetSchema { name, .. }
            | Self::CreateTracked { name, .. }
            | Self::Track { name, .. }
            | Self::CreateOrdered { name, .. }
            | Self::CreateForVolumes { name, .. }
            | Self::ConfigureBucket { name, .. }
            | Self::ChangeQuota { name, .. }
            | Self::Purge { name, .. }
            | Self::Truncate { name, .. }
            | Self::DropExactly { name, .. } => name,
        }
    }

    /// The changes of the table's feed and indexes.
    pub fn tracking(&self) -> &[TrackingChange] {
        match self {
            Self::Create { .. }
            | Self::Drop { .. }
            | Self::Alter { .. }
            | Self::CreatePlaced { .. }
            | Self::CreateForVolumes { .. }
            | Self::ConfigureBucket { .. }
            | Self::ChangeQuota { .. }
            | Self::Purge { .. }
            | Self::Truncate { .. }
            | Self::Rename { .. }
            | Self::DropExactly { .. } => &[],
            Self::CreateWithSchema { tracking, .. }
            | Self::SetSchema { tracking, .. }
            | Self::CreateTracked { tracking, .. }
            | Self::Track { tracking, .. }
            | Self::CreateOrdered { tracking, .. } => tracking,
        }
    }

    /// Whether the change creates a table, and leaves its N to the nodes.
    pub fn leaves_replicas_open(&self) -> bool {
        matches!(
            self,
            Self::Create { options, .. }
                | Self::CreateWithSchema { options, .. }
                | Self::CreateTracked { options, .. }
                | Self::CreateOrdered { options, .. }
                | Self::CreateForVolumes { options, .. }
                if options.replication == REPLICAS_UNCHOSEN
        )
    }

    /// Sets the N of a new table, if the change [leaves it open](Self::leaves_replicas_open).
    pub fn fill_in_replicas(&mut self, replicas: u8) {
        if let Self::Create { options, .. }
        | Self::CreateWithSchema { options, .. }
        | Self::CreateTracked { options, .. }
        | Self::CreateOrdered { options, .. }
        | Self::CreateForVolumes { options, .. } = self
            && options.replication == REPLICAS_UNCHOSEN
        {
            options.replication = replicas;
        }
    }
}

/// Asks a node to change the cluster's tables.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeTables {
    /// The change.
    pub change: TableChange,
    /// Time until the client stops waiting for the answer, in milliseconds.
    pub deadline_ms: u32,
    /// The tables that the answer may leave out. The client's session fills them in.
    #[serde(default, skip_serializing_if = "KnownTables::is_empty")]
    pub known: KnownTables,
}

impl Describe for ChangeTables {
    type Answer = Box<crate::RecordAnswer>;

    fn facts(&self) -> Facts<'_> {
        let (action, repeat) = match self.change {
            TableChange::Create { .. }
            | TableChange::CreatePlaced { .. }
            | TableChange::CreateTracked { .. }
            | TableChange::CreateOrdered { .. }
            | TableChange::CreateForVolumes { .. }
            | TableChange::CreateWithSchema { .. } => ("create_table", Repeat::InSequence),
            TableChange::SetSchema { .. } => ("alter_table", Repeat::InSequence),
            TableChange::DropExactly { .. } => ("drop_table", Repeat::InSequence),
            TableChange::Purge { .. } => ("purge_table", Repeat::InSequence),
            TableChange::Rename { .. } => ("rename_table", Repeat::InSequence),
            // A repetition could hit a newer table of the same name, or undo another client's change.
            TableChange::Drop { .. } => ("drop_table", Repeat::Never),
            TableChange::Truncate { .. } => ("truncate_table", Repeat::Never),
            TableChange::Alter { .. }
            | TableChange::Track { .. }
            | TableChange::ConfigureBucket { .. } => ("alter_table", Repeat::Never),
            TableChange::ChangeQuota { .. } => ("change_quota", Repeat::Never),
        };
        Facts {
            target: Target::Node,
            needs: Needs::Other(match self.change {
                TableChange::ChangeQuota { .. } => Need::Operate,
                _ => Need::Change(self.change.table()),
            }),
            repeat,
            is_write: true,
            label: Some(Label::Table),
            audit: Some(action),
        }
    }

    fn blank(&mut self) -> Blank<'_> {
        Blank::Deadline(&mut self.deadline_ms)
    }

    fn measure(&self, report: &mut dyn FnMut(Part, usize)) {
        report(Part::TableName, self.change.table().len());
    }

    fn audit_target(&self) -> Option<String> {
        if let TableChange::Rename { renamings, .. } = &self.change {
            let text = |it: &Renaming| {
                let replacing = if it.replaces.is_some() { ", which is replaced" } else { "" };
                format!("{} to {}{replacing}", it.from, it.to)
            };
            return Some(Vec::from_iter(renamings.iter().map(text)).join("; "));
        }
        let table = self.change.table();
        let changes: Vec<String> = self.change.tracking().iter().map(audit_text).collect();
        Some(match changes.is_empty() {
            true => table.to_owned(),
            false => format!("{table}: {}", changes.join(", ")),
        })
    }
}

/// A change of a feed or an index, for the audit log.
fn audit_text(change: &TrackingChange) -> String {
    match change {
        TrackingChange::EnableFeed(options) => match options.retention_ms {
            Some(retention_ms) => format!("feed on with retention {} s", retention_ms / 1_000),
            None => "feed on".to_owned(),
        },
        TrackingChange::DisableFeed => "feed off".to_owned(),
        TrackingChange::CreateIndex(index) => format!("create index {}", index.name),
        TrackingChange::DropIndex(name) => format!("drop index {name}"),
        TrackingChange::DiscardEvents => "discard events".to_owned(),
        TrackingChange::EnableHistory { period_ms, .. } => {
            format!("recovery on with period {} s", period_ms / 1_000)
        }
        TrackingChange::DisableHistory => "recovery off".to_owned(),
        TrackingChange::Restore { source, at, .. } => {
            let at = at.map_or_else(|| "the latest time".to_owned(), |at| at.utc_text());
            format!("restore of the table with the id {} to {at}", source.0)
        }
        TrackingChange::EndRestore { .. } => "end of the restore".to_owned(),
    }
}

impl ChangeTables {
    /// A request for a client's session, which fills in the deadline.
    pub fn new(change: TableChange) -> Self {
        Self { change, deadline_ms: 0, known: KnownTables::default() }
    }

    /// The request with a deadline, for a sender without a session.
    #[must_use]
    pub fn within_ms(self, deadline_ms: u32) -> Self {
        Self { deadline_ms, ..self }
    }
}
