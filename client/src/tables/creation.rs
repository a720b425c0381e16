//! [`NewTable`] defines a table of any kind, and [`Client::create`] creates it.

use std::sync::Arc;

use quoit_protocol::TableChange;
use quoit_ring::growth::{REPLICAS_DEFAULT, REPLICAS_UNCHOSEN, ReplicaChoice};
use quoit_ring::{Code, Epoch};

use crate::tracking::TrackingChange;
use crate::{
    Client, ClusterRecord, ConflictPolicy, FailureCode, TableChangeError, TableKind, TableOptions,
    TableSchema,
};

/// A table that is to be created.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct NewTable {
    /// The name.
    pub name: String,
    /// What the table is to be.
    pub kind: NewKind,
    /// The options. All kinds but [`NewKind::Plain`] get the policy `register`, and [`NewKind::Items`] takes no options.
    pub options: TableOptions,
    /// The number of replicas in each datacenter. Unless it is empty, it replaces N.
    pub datacenters: Vec<(String, u8)>,
    /// The feed and the indexes that are active from the start.
    pub tracking: Vec<TrackingChange>,
    /// Whether the cluster chooses N in place of `options`: see [`NewTable::growing`].
    pub is_growing: bool,
}

/// The [`TableKind`] of a new table, with what that kind needs.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub enum NewKind {
    /// See [`Client::create_table`].
    Plain,
    /// See [`Client::create_table_with_schema`].
    Items {
        /// The schema. Its name replaces that of the table.
        schema: Box<TableSchema>,
        /// N. Without it, the table [grows](NewTable::growing).
        replication: Option<u8>,
    },
    /// See [`Client::create_ordered_table`].
    Ordered,
    /// See [`Client::create_bucket`].
    Bucket {
        /// The grace period, in milliseconds.
        grace_ms: u64,
        /// The erasure code.
        code: Option<Code>,
    },
    /// A table of volumes.
    Volumes,
}

impl NewTable {
    /// A table without a feed and indexes, with the same N in all datacenters.
    pub fn new(name: &str, kind: NewKind, options: TableOptions) -> Self {
        let (datacenters, tracking) = (Vec::new(), Vec::new());
        Self { name: name.to_owned(), kind, options, datacenters, tracking, is_growing: false }
    }

    /// A table of the same kind as another one, which may be in another cluster. It [grows](Self::growing) if the other one does, or
    /// if `options` have fewer replicas than both the other table and the default.
    pub fn like(name: &str, other: &quoit_ring::Table, options: TableOptions) -> Self {
        let kind = match other.kind() {
            TableKind::Plain | TableKind::Hidden { .. } => NewKind::Plain,
            TableKind::Ordered => NewKind::Ordered,
            TableKind::Volumes => NewKind::Volumes,
            TableKind::Bucket => {
                let bucket = other.as_bucket().expect("that is its kind");
                NewKind::Bucket { grace_ms: bucket.grace_ms, code: bucket.code }
            }
            TableKind::Items => {
                let mut schema = other.schema.as_deref().expect("that is its kind").clone();
                schema.full_name = name.to_owned();
                // This is another creation, so it gets an id of its own.
                schema.created_by = (0, 0);
                NewKind::Items { schema: Box::new(schema), replication: Some(options.replication) }
            }
        };
        let is_unchosen =
            matches!(other.replica_choice, ReplicaChoice::Nobody | ReplicaChoice::Cancelled);
        let is_reduced = options.replication < other.replicas_max().min(REPLICAS_DEFAULT);
        Self::new(name, kind, options).growing(is_unchosen || is_reduced)
    }

    /// Sets whether the cluster chooses N: 3, or the number of members if that is less. Such a table gets further replicas by itself when
    /// members join, up to 3. Numbers for [datacenters](Self::in_datacenters) take precedence.
    ///
    /// ```
    /// # quoit_sandbox::with_client(async |client| {
    /// use quoit_client::{NewKind, NewTable, TableOptions};
    ///
    /// let table = NewTable::new("orders", NewKind::Plain, TableOptions::default()).growing(true);
    /// let record = client.create(table).await?;
    /// assert!(record.table("orders").is_some_and(|it| it.grows_by_itself()));
    /// # Ok(()) });
    /// ```
    #[must_use]
    pub fn growing(self, is_growing: bool) -> Self {
        Self { is_growing, ..self }
    }

    /// Sets the number of replicas in each datacenter.
    #[must_use]
    pub fn in_datacenters(self, datacenters: impl Into<Vec<(String, u8)>>) -> Self {
        Self { datacenters: datacenters.into(), ..self }
    }

    /// Sets the feed and the indexes.
    #[must_use]
    pub fn tracked(self, tracking: impl IntoIterator<Item = TrackingChange>) -> Self {
        Self { tracking: tracking.into_iter().collect(), ..self }
    }

    /// Derives N from the numbers of the datacenters, and leaves these as the nodes want them.
    fn place(&mut self, record: &ClusterRecord) -> Result<(), TableChangeError> {
        // Datacenters may have come or gone since a table was created. So the nodes compare the numbers of one that exists.
        self.options.replication = match record.table(&self.name) {
            Some(table) if record.is_separate() || table.has_replicas(&self.datacenters) => {
                table.replicas_max()
            }
            _ => {
                record
                    .check_datacenters(&self.datacenters)
                    .map_err(TableChangeError::Datacenters)?
                    .0
            }
        };
        if record.datacenters().len() == 1 && !record.is_separate() {
            self.datacenters.clear();
        }
        Ok(())
    }

    /// The message for this kind of table.
    #[doc(hidden)]
    pub fn into_change(self, since: Epoch) -> TableChange {
        use TableChange::*;
        let Self { name, kind, options, datacenters, tracking, .. } = self;
        let (grace_ms, code) = match kind {
            NewKind::Bucket { grace_ms, code } => (Some(grace_ms), code),
            _ => (None, None),
        };
        match kind {
            NewKind::Plain if !tracking.is_empty() => {
                CreateTracked { name, options, datacenters, tracking }
            }
            NewKind::Plain if datacenters.is_empty() => Create { name, options },
            NewKind::Plain => CreatePlaced { name, options, datacenters },
            NewKind::Items { schema, .. } => {
                CreateWithSchema { name, options, datacenters, schema, tracking, since }
            }
            NewKind::Ordered | NewKind::Bucket { .. } => {
                CreateOrdered { name, options, datacenters, tracking, grace_ms, code, since }
            }
            NewKind::Volumes => CreateForVolumes { name, options, datacenters, since },
        }
    }
}

impl Client {
    /// Creates a table of any kind. If such a table exists, nothing changes; but see [`Client::create_table_with_schema`].
    ///
    /// # Errors
    /// See [`TableChangeError`].
    pub async fn create(
        &self,
        mut table: NewTable,
    ) -> Result<Arc<ClusterRecord>, TableChangeError> {
        if let NewKind::Items { schema, replication } = &mut table.kind {
            table.name = TableSchema::table_name(&schema.full_name);
            schema.check(&table.name).map_err(TableChangeError::Schema)?;
            if schema.created_by == (0, 0) {
                schema.created_by = self.runtime().new_id();
            }
            table.is_growing |= replication.is_none();
            let replication = replication.unwrap_or(REPLICAS_DEFAULT);
            table.options = TableOptions { replication, ..TableOptions::default() };
        }
        for change in &mut table.tracking {
            if let TrackingChange::Restore { call: call @ (0, 0), .. } = change {
                *call = self.runtime().new_id();
            }
        }
        if table.kind != NewKind::Plain {
            table.options.policy = ConflictPolicy::Register;
        }
        let is_growing = table.is_growing && table.datacenters.is_empty();
        if is_growing {
            table.options.replication = self.default_replication().await;
        }
        let record = self.record();
        if !table.datacenters.is_empty() {
            table.place(&record)?;
        }
        table
            .options
            .check(&table.name, record.members.len())
            .map_err(TableChangeError::Options)?;
        if table.kind == NewKind::Volumes && !table.tracking.is_empty() {
            return Err(TableChangeError::Refused {
                code: FailureCode::Invalid,
                message: quoit_ring::OrderError::VolumeOption.to_string(),
                trail: crate::Trail::default(),
            });
        }
        // With 3 replicas, a new table has nothing to grow. One that exists may still have fewer.
        let is_small = table.options.replication < REPLICAS_DEFAULT
            || record.table(&table.name).is_some_and(|it| it.replicas_max() < REPLICAS_DEFAULT);
        if is_growing && is_small {
            let mut open = table.clone();
            open.options.replication = REPLICAS_UNCHOSEN;
            match self.change_tables(&table.name, open.into_change(record.epoch)).await {
                // The nodes are of an earlier release.
                Err(TableChangeError::Refused { code: FailureCode::Protocol, .. }) => {}
                outcome => return outcome,
            }
        }
        self.change_tables(&table.name.clone(), table.into_change(record.epoch)).await
    }

    /// The numbers of a caller that must name all datacenters, so that none at all is a mistake too.
    pub(crate) fn named_numbers(
        &self,
        replicas: impl IntoIterator<Item = (impl Into<String>, u8)>,
    ) -> Result<Vec<(String, u8)>, TableChangeError> {
        let numbers =
            Vec::from_iter(replicas.into_iter().map(|(name, count)| (name.into(), count)));
        if numbers.is_empty() {
            self.record().check_datacenters(&numbers).map_err(TableChangeError::Datacenters)?;
        }
        Ok(numbers)
    }

    /// The number of members may have grown since this client has last heard of it.
    async fn default_replication(&self) -> u8 {
        let mut record = self.record();
        if record.default_replicas() < REPLICAS_DEFAULT {
            record = self.refresh_record().await.unwrap_or(record);
        }
        record.default_replicas()
    }
}
