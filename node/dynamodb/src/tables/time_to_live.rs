//! UpdateTimeToLive and DescribeTimeToLive. The status is `ENABLING` or `DISABLING` until a pass has corrected the expiry of
//! the existing items.

use std::time::Duration;

use quoit_client::TableSchema;
use quoit_client::runtime::Backoff;
use quoit_client::{Client, TableId};
use serde_json::json;
use tokio::time::sleep;
use tokio::time::timeout;

use super::definitions::ATTRIBUTE_NAME;
use super::{Catalog, StoredTable, audited};
use crate::context::Context;
use crate::error::{Error, refuse_if};
use crate::model::Constraint::Required;
use crate::model::{self, present, structure};
use crate::operation::{Operation, Request};
use crate::reply::Reply;
use crate::table_name::TableName;

/// How long UpdateTimeToLive waits for the pass before it answers.
const PASS_TIMEOUT: Duration = Duration::from_secs(1);

structure! {
    pub(crate) struct UpdateTimeToLive {
        "TableName" table: String,
        "TimeToLiveSpecification" specification: TimeToLiveSpecification = [Required],
    }
}

structure! {
    pub(crate) struct TimeToLiveSpecification {
        "Enabled" is_enabled: bool = [Required],
        "AttributeName" attribute: String = ATTRIBUTE_NAME,
    }
}

structure! {
    pub(crate) struct DescribeTimeToLive {
        "TableName" table: String,
    }
}

struct ExpiryChange {
    table: TableName,
    is_enabled: bool,
    attribute: String,
}

struct ExpiryDescription(TableName);

impl Request for UpdateTimeToLive {
    fn validate(mut self) -> Result<impl Operation, Error> {
        let table = TableName::of_table(self.table.take())?;
        model::check(&self)?;
        let TimeToLiveSpecification { is_enabled, attribute } = present(self.specification);
        Ok(ExpiryChange { table, is_enabled: present(is_enabled), attribute: present(attribute) })
    }
}

impl Operation for ExpiryChange {
    async fn run(self, context: &Context<'_>) -> Result<Reply, Error> {
        let mut catalog = Catalog::for_changing(context, &self.table).await?;
        let apply = |table: &mut StoredTable| self.apply(&mut table.schema).map(|()| Vec::new());
        let change = catalog.change(context, &self.table, apply);
        let table = audited(context, &self.table, change).await?.id;
        // So a small table is never seen as pending.
        context.gateway.host().hasten_jobs(table);
        let _ = timeout(PASS_TIMEOUT, wait_for_pass(&catalog.client, table)).await;
        let specification = json!({ "Enabled": self.is_enabled, "AttributeName": self.attribute });
        Ok(Reply::of(&json!({ "TimeToLiveSpecification": specification })))
    }
}

impl ExpiryChange {
    fn apply(&self, schema: &mut TableSchema) -> Result<(), Error> {
        let is_enabled = schema.expiry_attribute.is_some();
        let current = schema.expiry_attribute.as_ref().unwrap_or(&self.attribute);
        refuse_if! {
            *current != self.attribute =>
                "TimeToLive is active on a different AttributeName: current AttributeName is {current}",
            is_enabled && self.is_enabled => "TimeToLive is already enabled",
            !is_enabled && !self.is_enabled => "TimeToLive is already disabled",
        }
        schema.expiry_attribute = self.is_enabled.then(|| self.attribute.clone());
        Ok(())
    }
}

impl Request for DescribeTimeToLive {
    fn validate(self) -> Result<impl Operation, Error> {
        TableName::of_table(self.table).map(ExpiryDescription)
    }
}

impl Operation for ExpiryDescription {
    async fn run(self, context: &Context<'_>) -> Result<Reply, Error> {
        let schema = Catalog::for_reading(context, &self.0).await?.table(context, &self.0)?.schema;
        let status = match (&schema.expiry_attribute, schema.is_expiry_pending) {
            (Some(_), true) => "ENABLING",
            (Some(_), false) => "ENABLED",
            (None, true) => "DISABLING",
            (None, false) => "DISABLED",
        };
        let mut description = json!({ "TimeToLiveStatus": status });
        if let Some(attribute) = schema.expiry_attribute {
            description["AttributeName"] = attribute.into();
        }
        Ok(Reply::of(&json!({ "TimeToLiveDescription": description })))
    }
}

async fn wait_for_pass(client: &Client, table: TableId) {
    for pause in Backoff::new(10, 50) {
        sleep(pause).await;
        let Ok(record) = client.refresh_record().await else { continue };
        let schema = record.table_by_id(table).and_then(|table| table.schema.as_deref());
        if !schema.is_some_and(|it| it.is_expiry_pending) {
            return client.wait_for_members(&record).await;
        }
    }
}
