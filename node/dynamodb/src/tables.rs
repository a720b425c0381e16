//! Operations on tables. They read and change the cluster record.
//!
//! Each of them begins with a fresh record. A change is answered when all members that can be reached have its record. So
//! the next request sees the change, whichever node it asks.

use std::sync::Arc;

use quoit_client::tracking::{Feed, History, Index, Restore, Tracking, TrackingChange};
use quoit_client::{Client, ClusterId, ClusterRecord, TableId, TableSchema};
use quoit_gateway::{ActionOutcome, Need};

use crate::context::{Context, TIMEOUT};
use crate::error::{Error, Kind};
use crate::table_name::TableName;

pub(crate) mod absent;
mod create;
mod definitions;
mod delete;
mod describe;
mod description;
mod protections;
mod recovery;
mod restore;
mod service;
mod settings;
mod stream;
mod tags;
mod time_to_live;
mod update;

pub(crate) use create::CreateTable;
pub(crate) use definitions::INDEX_NAME;
pub(crate) use delete::{DeleteTable, Deletions};
pub(crate) use describe::{DescribeTable, ListTables};
pub(crate) use description::{describe_keys, remove_nulls, seconds};
pub(crate) use protections::{DeleteResourcePolicy, GetResourcePolicy, PutResourcePolicy};
pub(crate) use recovery::{DescribeContinuousBackups, UpdateContinuousBackups};
pub(crate) use restore::RestoreTableToPointInTime;
pub(crate) use service::{DescribeEndpoints, DescribeLimits};
use settings::Settings;
pub(crate) use stream::{View, stream_arn, stream_label};
pub(crate) use tags::{ListTagsOfResource, TagResource, UntagResource};
pub(crate) use time_to_live::{DescribeTimeToLive, UpdateTimeToLive};
pub(crate) use update::UpdateTable;

/// Number of changes for which a table lists the call that has made them.
const CALLS_LISTED_MAX: usize = 16;

/// The tables of the cluster at one moment.
pub(crate) struct Catalog {
    client: Client,
    record: Arc<ClusterRecord>,
}

/// A table with a schema, as the cluster record has it.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct StoredTable {
    id: TableId,
    schema: TableSchema,
    /// The decoded `schema.settings`.
    settings: Settings,
    /// The streams and the indexes, also those that other clients have made.
    tracking: Option<Arc<Tracking>>,
    restore: Option<Arc<Restore>>,
}

impl Catalog {
    /// Checks the client's right, and fetches the record.
    pub(crate) async fn open(context: &Context<'_>, need: Need<'_>) -> Result<Self, Error> {
        context.check(need)?;
        let client = context.requester.client(need, TIMEOUT).await?;
        let record = client.refresh_record().await?;
        Ok(Self { client, record })
    }

    pub(crate) async fn for_reading(
        context: &Context<'_>,
        name: &TableName,
    ) -> Result<Self, Error> {
        Self::open(context, Need::Read(&name.in_record())).await
    }

    async fn for_changing(context: &Context<'_>, name: &TableName) -> Result<Self, Error> {
        Self::open(context, Need::Change(&name.in_record())).await
    }

    pub(crate) fn cluster(&self) -> ClusterId {
        self.record.cluster
    }

    /// The tables that lists show to this client, with their full names.
    pub(crate) fn readable_tables<'a>(
        &'a self,
        context: &'a Context<'_>,
    ) -> impl Iterator<Item = (&'a str, Option<&'a Tracking>)> {
        (self.record.tables.iter())
            .filter(|table| context.requester.has_right(Need::Read(&table.name)))
            .filter_map(|table| {
                Some((table.schema.as_ref()?.full_name.as_str(), table.tracking.as_deref()))
            })
            // The commands can create tables with shorter names than requests may have.
            .filter(|(name, _)| name.len() >= TableName::BYTES_MIN)
    }

    fn find(&self, name: &TableName) -> Result<Option<StoredTable>, Error> {
        self.record.table(&name.in_record()).map_or(Ok(None), |table| Self::stored(table, name))
    }

    /// A table as this endpoint sees it; `None` unless it has a schema with this name.
    fn stored(
        table: &quoit_gateway::TableDefinition,
        name: &TableName,
    ) -> Result<Option<StoredTable>, Error> {
        let schema = table.schema.as_deref().filter(|schema| schema.full_name == name.name());
        let Some(schema) = schema.cloned() else { return Ok(None) };
        let (mut settings, tracking) = (Settings::of(&schema)?, table.tracking.clone());
        // Other clients drop indexes without their settings.
        settings.indexes.retain(|name, _| table.index(name).is_some());
        Ok(Some(StoredTable {
            id: table.id,
            schema,
            settings,
            tracking,
            restore: table.restore.clone(),
        }))
    }

    pub(crate) fn table(
        &self,
        context: &Context<'_>,
        name: &TableName,
    ) -> Result<StoredTable, Error> {
        let table = self.find(name)?.ok_or_else(|| not_found(name))?;
        context.used_table.get_or_init(|| name.in_record());
        Ok(table)
    }

    /// Changes the schema or the settings of a table, once for all attempts of a call, and returns the changed table.
    /// `apply` returns the changes of the stream and the indexes, which take effect in the same step.
    async fn change(
        &mut self,
        context: &Context<'_>,
        name: &TableName,
        apply: impl Fn(&mut StoredTable) -> Result<Vec<TrackingChange>, Error>,
    ) -> Result<StoredTable, Error> {
        let call = context.attempt.map(|attempt| attempt.call);
        let client = self.client.clone();
        let mut new = self.table(context, name)?;
        let changed = client.change_schema::<Error>(|record| {
            self.record = Arc::clone(record);
            let old = self.table(context, name)?;
            new = old.clone();
            if call.is_some_and(|call| old.settings.changed_by.contains(&call)) {
                return Ok(None);
            }
            let tracking = apply(&mut new)?;
            if new == old && tracking.is_empty() {
                return Ok(None);
            }
            let calls = call.into_iter().chain(old.settings.changed_by);
            new.settings.changed_by = calls.take(CALLS_LISTED_MAX).collect();
            new.schema.settings = new.settings.encode();
            Ok(Some((new.id, new.schema.clone(), tracking)))
        });
        let record = changed.await?;
        if record.epoch > self.record.epoch {
            self.adopt(record).await;
        }
        Ok(self.find(name)?.filter(|table| table.id == new.id).unwrap_or(new))
    }

    /// Takes the record that a change has made, and waits until the members have it.
    async fn adopt(&mut self, record: Arc<ClusterRecord>) {
        self.client.wait_for_members(&record).await;
        self.record = record;
    }
}

impl StoredTable {
    fn indexes(&self) -> &[Index] {
        self.tracking.as_ref().map_or(&[], |tracking| &tracking.indexes)
    }

    fn history(&self) -> Option<&History> {
        self.tracking.as_ref()?.history.as_ref()
    }

    fn feeds(&self) -> &[Feed] {
        self.tracking.as_ref().map_or(&[], |tracking| &tracking.feeds)
    }

    /// The feed that has not ended, if there is one.
    fn feed(&self) -> Option<&Feed> {
        self.tracking.as_ref()?.feed()
    }
}

fn not_found(name: &TableName) -> Error {
    let message = format!("Requested resource not found: Table: {name} not found");
    Error::new(Kind::ResourceNotFound, message)
}

/// Runs a change of a table, and notes its outcome in the audit log.
async fn audited<T>(
    context: &Context<'_>,
    name: &TableName,
    change: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    /// Notes the change as unknown if the client closes its connection first, which drops the change.
    struct Unfinished<'a>(Option<(&'a Context<'a>, &'a str)>);

    impl Drop for Unfinished<'_> {
        fn drop(&mut self) {
            if let Some((context, table)) = self.0 {
                let outcome = ActionOutcome::Unknown("the client did not wait for the answer");
                context.requester.audit(context.operation, Some(table), outcome);
            }
        }
    }

    let table = name.in_record();
    let mut unfinished = Unfinished(Some((context, &table)));
    let result = change.await;
    unfinished.0 = None;
    let outcome = match &result {
        Ok(_) => ActionOutcome::Done,
        Err(error) if error.kind == Kind::InternalServer => ActionOutcome::Unknown(&error.message),
        Err(error) => ActionOutcome::NotDone(&error.message),
    };
    context.requester.audit(context.operation, Some(&table), outcome);
    result
}
