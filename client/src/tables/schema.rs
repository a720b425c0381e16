//! Functions of [`Client`] that create tables with a schema, and change their schemas.

use std::sync::Arc;

use quoit_protocol::TableChange;
use quoit_ring::{ClusterRecord, TableId, TableOptions, TableSchema};

use crate::runtime::Backoff;
use crate::tracking::TrackingChange;
use crate::{Client, Table, TableChangeError};
use crate::{NewKind, NewTable};

/// How often a change is computed again because other changes of the same schema came first.
const CHANGE_TRIES_MAX: usize = 8;

/// The arguments of [`Client::set_schema_and_tracking`].
type SchemaChange = (TableId, TableSchema, Vec<TrackingChange>);

impl Client {
    /// Creates a `register` table whose values are items with the key attributes of `schema`. The DynamoDB endpoint shows
    /// such tables, and [`Table::edit`] has an example. The table's name is [`TableSchema::table_name`].
    ///
    /// `replication` is N. The default is 3, or the number of members if that is less.
    ///
    /// # Errors
    /// See [`TableChangeError`]. It is [`TableChangeError::Exists`] if a table has this name, unless that table was created
    /// with the same [`TableSchema::created_by`]. If this id is zero, a random one is drawn.
    pub async fn create_table_with_schema(
        &self,
        schema: TableSchema,
        replication: Option<u8>,
    ) -> Result<Arc<ClusterRecord>, TableChangeError> {
        self.create_tracked_table_with_schema(schema, replication, &[], Vec::new()).await
    }

    /// As [`Client::create_table_with_schema`], with a number of replicas for each datacenter, as in
    /// [`Client::create_table_in_datacenters`].
    pub async fn create_table_with_schema_in_datacenters<Name: Into<String>>(
        &self,
        schema: TableSchema,
        replicas: impl IntoIterator<Item = (Name, u8)>,
    ) -> Result<Arc<ClusterRecord>, TableChangeError> {
        self.create_tracked_table_with_schema(
            schema,
            None,
            &self.named_numbers(replicas)?,
            Vec::new(),
        )
        .await
    }

    /// As [`Client::create_table_with_schema`], for a table whose feed and indexes are active from the start. The fields of
    /// its indexes are [attributes](crate::tracking::IndexField::Attribute).
    ///
    /// `datacenters` has the number of replicas in each datacenter. Unless it is empty, `replication` is ignored.
    pub async fn create_tracked_table_with_schema(
        &self,
        schema: TableSchema,
        replication: Option<u8>,
        datacenters: &[(String, u8)],
        tracking: Vec<TrackingChange>,
    ) -> Result<Arc<ClusterRecord>, TableChangeError> {
        let kind = NewKind::Items { schema: Box::new(schema), replication };
        let table = NewTable::new("", kind, TableOptions::default());
        self.create(table.in_datacenters(datacenters).tracked(tracking)).await
    }

    /// Replaces the schema of a table. `schema` is a changed copy of the table's present one: its
    /// [`version`](TableSchema::version) says which one it replaces. The name and the keys cannot change.
    ///
    /// If the expiry attribute changes, the nodes set [`TableSchema::is_expiry_pending`]. A node corrects the existing items, and
    /// then clears it; [`Client::settle_expiry`] does that at once. Until then, an item expires by the earlier attribute only if a
    /// client uses it while a majority of its replicas is cut off.
    ///
    /// # Errors
    /// See [`TableChangeError`]. It is [`TableChangeError::SchemaChanged`] if the table has another version.
    pub async fn set_schema(
        &self,
        table: TableId,
        schema: TableSchema,
    ) -> Result<Arc<ClusterRecord>, TableChangeError> {
        self.set_schema_and_tracking(table, schema, Vec::new()).await
    }

    /// [`Client::set_schema`] and [`Client::change_tracking`] in one change: both take effect, or neither.
    pub async fn set_schema_and_tracking(
        &self,
        table: TableId,
        mut schema: TableSchema,
        tracking: Vec<TrackingChange>,
    ) -> Result<Arc<ClusterRecord>, TableChangeError> {
        let (name, since) = (TableSchema::table_name(&schema.full_name), self.record().epoch);
        schema.check(&name).map_err(TableChangeError::Schema)?;
        schema.changed_by = self.runtime().new_id();
        let schema = Box::new(schema);
        let change = TableChange::SetSchema { name: name.clone(), table, schema, tracking, since };
        let record = self.change_tables(&name, change).await?;
        let changed = record.table_by_id(table).and_then(|table| table.schema.as_deref());
        if changed.is_some_and(|it| it.is_expiry_pending && it.doubts_expiries_after().is_some()) {
            self.outlast_earlier_rules(&record, table).await?;
        }
        Ok(record)
    }

    /// Changes a schema although others change it too. `change` computes the change from a record, or says that none is needed. It
    /// is called again whenever another change has come first.
    #[doc(hidden)]
    pub async fn change_schema<E: From<TableChangeError>>(
        &self,
        mut change: impl FnMut(&Arc<ClusterRecord>) -> Result<Option<SchemaChange>, E>,
    ) -> Result<Arc<ClusterRecord>, E> {
        for pause in Backoff::new(5, 200).take(CHANGE_TRIES_MAX) {
            let record = self.record();
            let Some((table, schema, tracking)) = change(&record)? else { return Ok(record) };
            match self.set_schema_and_tracking(table, schema, tracking).await {
                Err(TableChangeError::SchemaChanged) => {}
                outcome => return Ok(outcome?),
            }
            // The node that is asked may not have heard of the other change yet.
            if !self.refresh_record().await.is_ok_and(|it| it.epoch > record.epoch) {
                self.runtime().sleep(pause).await;
            }
        }
        Err(TableChangeError::SchemaChanged.into())
    }
}

impl Table {
    /// The schema of the table when this handle was created; `None` if the table has none.
    pub fn schema(&self) -> Option<&TableSchema> {
        self.definition.schema.as_deref()
    }
}
