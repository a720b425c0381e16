//! GetItem. The read is linearizable, whatever `ConsistentRead` says.

use quoit_items::json::UncheckedItem;
use quoit_items::{Item, Projection};
use serde::Serialize;

use super::{Found, key_to_read};
use crate::capacity::{CapacityRequest, ConsumedCapacity, read_units};
use crate::context::Context;
use crate::error::Error;
use crate::model::Constraint::Required;
use crate::model::{self, present, structure};
use crate::operation::{Operation, Request};
use crate::parameters::ReadParameters;
use crate::reply::Reply;
use crate::table_name::TableName;

structure! {
    pub(crate) struct GetItem {
        "TableName" table: String,
        "Key" key: UncheckedItem = [Required],
        ..read: ReadParameters,
        ..capacity: CapacityRequest,
    }
}

struct ItemRead {
    table: TableName,
    key: Item,
    projection: Option<Projection>,
    is_consistent: bool,
    capacity: CapacityRequest,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Output<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    item: Option<Item>,
    #[serde(skip_serializing_if = "Option::is_none")]
    consumed_capacity: Option<ConsumedCapacity<'a>>,
}

impl Request for GetItem {
    fn validate(mut self) -> Result<impl Operation, Error> {
        let table = TableName::of_items(self.table.take())?;
        model::check(&self)?;
        self.read.check_styles()?;
        let key = present(self.key).check()?;
        let projection = self.read.parse_projection()?;
        let (is_consistent, capacity) = (self.read.is_consistent(), self.capacity);
        Ok(ItemRead { table, key, projection, is_consistent, capacity })
    }
}

impl Operation for ItemRead {
    async fn run(self, context: &Context<'_>) -> Result<Reply, Error> {
        let table = context.readable(&self.table).await?;
        let key = key_to_read(&table, &self.key, self.projection.as_ref())?;
        let found = Found::of(&table.0.get(key).await?, self.projection.as_ref())?;
        let units = read_units(found.size_bytes, self.is_consistent);
        let consumed_capacity = self.capacity.report(&self.table, units);
        Ok(Reply::of(&Output { item: found.item, consumed_capacity }))
    }
}
