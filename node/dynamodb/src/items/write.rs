//! PutItem, UpdateItem and DeleteItem. Each becomes one [`Write`].

use std::collections::BTreeMap;

use quoit_items::json::UncheckedItem;
use quoit_items::legacy::{self, ValueUpdate};
use quoit_items::partiql::Returning;
use quoit_items::{Condition, ExpressionParameters, Item, Update};
use serde::Serialize;

use super::{Change, Write};
use crate::capacity::{
    CapacityRequest, CollectionRequest, ConsumedCapacity, ItemCollectionMetrics,
};
use crate::context::Context;
use crate::error::{Error, refuse_if};
use crate::model::Constraint::{OneOf, Required};
use crate::model::{self, present, structure};
use crate::operation::{Operation, Request};
use crate::parameters::{ConditionParameters, Styles};
use crate::reply::Reply;
use crate::table_name::TableName;

structure! {
    pub(crate) struct PutItem {
        "TableName" table: String,
        "Item" item: UncheckedItem = [Required],
        ..write: WriteParameters,
    }
}

structure! {
    pub(crate) struct UpdateItem {
        "TableName" table: String,
        "Key" key: UncheckedItem = [Required],
        "UpdateExpression" update: String,
        "AttributeUpdates" attribute_updates: BTreeMap<String, ValueUpdate>,
        ..write: WriteParameters,
    }
}

structure! {
    pub(crate) struct DeleteItem {
        "TableName" table: String,
        "Key" key: UncheckedItem = [Required],
        ..write: WriteParameters,
    }
}

structure! {
    pub(crate) struct WriteParameters {
        "ReturnValues" returned: String =
            [OneOf(&["ALL_NEW", "UPDATED_OLD", "ALL_OLD", "NONE", "UPDATED_NEW"])],
        ..condition: ConditionParameters,
        ..capacity: CapacityRequest,
        ..collection: CollectionRequest,
    }
}

/// A valid request to write one item.
struct ItemWrite {
    write: Write,
    capacity: CapacityRequest,
    collection: CollectionRequest,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Output<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    attributes: Option<Item>,
    #[serde(skip_serializing_if = "Option::is_none")]
    consumed_capacity: Option<ConsumedCapacity<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    item_collection_metrics: Option<ItemCollectionMetrics>,
}

impl Request for PutItem {
    fn validate(mut self) -> Result<impl Operation, Error> {
        let table = TableName::of_items(self.table.take())?;
        model::check(&self)?;
        self.write.check_styles()?;
        let item = present(self.item).check()?;
        self.write.into_replacement(table, Change::Put { item })
    }
}

impl Request for DeleteItem {
    fn validate(mut self) -> Result<impl Operation, Error> {
        let table = TableName::of_items(self.table.take())?;
        model::check(&self)?;
        self.write.check_styles()?;
        let key = present(self.key).check()?;
        self.write.into_replacement(table, Change::Delete { key })
    }
}

impl Request for UpdateItem {
    fn validate(mut self) -> Result<impl Operation, Error> {
        let table = TableName::of_items(self.table.take())?;
        model::check(&self)?;
        let given = &self.write.condition;
        let styles = Styles {
            expressions: &[
                ("UpdateExpression", self.update.is_some()),
                ("ConditionExpression", given.condition.is_some()),
            ],
            legacy: &[
                ("AttributeUpdates", self.attribute_updates.is_some()),
                ("Expected", given.expected.is_some()),
                ("ConditionalOperator", given.operator.name.is_some()),
            ],
            has_names: given.names.is_some(),
            has_values: given.values.is_some(),
        };
        styles.check()?;
        let key = present(self.key).check()?;
        let legacy = self.attribute_updates.map(legacy::attribute_updates).transpose()?;
        let (condition, update) = self.write.parse(self.update.as_deref())?;
        let update = update.or(legacy).unwrap_or_default();
        Ok(self.write.into_write(table, Change::Update { key, update }, condition))
    }
}

impl WriteParameters {
    /// Stage 4 for a put or a delete.
    fn check_styles(&self) -> Result<(), Error> {
        let given = &self.condition;
        let styles = Styles {
            expressions: &[("ConditionExpression", given.condition.is_some())],
            legacy: &[
                ("Expected", given.expected.is_some()),
                ("ConditionalOperator", given.operator.name.is_some()),
            ],
            has_names: given.names.is_some(),
            has_values: given.values.is_some(),
        };
        styles.check()
    }

    /// The remaining checks of a put or a delete.
    fn into_replacement(mut self, table: TableName, change: Change) -> Result<ItemWrite, Error> {
        refuse_if! {
            !matches!(self.returned(), None | Some(Returning::AllOld)) =>
                "ReturnValues can only be ALL_OLD or NONE",
        }
        let (condition, _) = self.parse(None)?;
        Ok(self.into_write(table, change, condition))
    }

    /// Stage 6: the condition in either style, and the expression of an update, which shares its placeholders.
    fn parse(
        &mut self,
        update: Option<&str>,
    ) -> Result<(Option<Condition>, Option<Update>), Error> {
        let given = &mut self.condition;
        let expected = given.expected.take().unwrap_or_default();
        let junction = given.operator.junction(expected.len(), "Expected")?;
        let legacy = legacy::expected(expected, junction)?;
        let parameters = ExpressionParameters {
            update,
            condition: given.condition.as_deref(),
            names: given.names.take(),
            values: given.values.take(),
            ..ExpressionParameters::default()
        };
        let parsed = parameters.parse()?;
        Ok((parsed.condition.or(legacy), parsed.update))
    }

    fn into_write(
        self,
        table: TableName,
        change: Change,
        condition: Option<Condition>,
    ) -> ItemWrite {
        let returns_item_if_false = self.condition.failure.returns_item();
        let write =
            Write { table, change, condition, returned: self.returned(), returns_item_if_false };
        ItemWrite { write, capacity: self.capacity, collection: self.collection }
    }

    fn returned(&self) -> Option<Returning> {
        match self.returned.as_deref()? {
            "ALL_OLD" => Some(Returning::AllOld),
            "UPDATED_OLD" => Some(Returning::ModifiedOld),
            "ALL_NEW" => Some(Returning::AllNew),
            "UPDATED_NEW" => Some(Returning::ModifiedNew),
            _ => None,
        }
    }
}

impl Operation for ItemWrite {
    async fn run(self, context: &Context<'_>) -> Result<Reply, Error> {
        let Self { write, capacity, collection } = self;
        let table = context.writable(&write.table).await?;
        let key = write.key(&table)?;
        let (attributes, cost) =
            write.make(context, &table, &key, &capacity, context.attempt).await?;
        Ok(Reply::of(&Output {
            attributes,
            consumed_capacity: capacity.report(&write.table, cost),
            item_collection_metrics: collection.report(&table, write.change.attributes()),
        }))
    }
}
