//! PutItem, UpdateItem and DeleteItem. Each becomes one [`Edit`], which the coordinator of the key evaluates.

use std::collections::BTreeMap;

use quoit_client::{Edit, Edited, ItemRules, Key};
use quoit_items::json::UncheckedItem;
use quoit_items::legacy::{self, ValueUpdate};
use quoit_items::{Action, Condition, ExpressionParameters, Item, KeyError, Update};
use serde::Serialize;

use crate::capacity::{
    CapacityRequest, CollectionRequest, ConsumedCapacity, Cost, ItemCollectionMetrics, write_units,
};
use crate::context::{Context, ItemTable};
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

/// A valid write of one item.
pub(crate) struct ItemWrite {
    table: TableName,
    change: Change,
    condition: Option<Condition>,
    returned: Returned,
    returns_item_if_false: bool,
    capacity: CapacityRequest,
    collection: CollectionRequest,
}

/// What a write does to its item.
pub(super) enum Change {
    Put { item: Item },
    Update { key: Item, update: Update },
    Delete { key: Item },
}

/// `ReturnValues`
#[derive(Clone, Copy, PartialEq, Eq)]
enum Returned {
    Nothing,
    AllOld,
    UpdatedOld,
    AllNew,
    UpdatedNew,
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
    type Valid = ItemWrite;

    fn validate(mut self) -> Result<ItemWrite, Error> {
        let table = TableName::of_items(self.table.take())?;
        model::check(&self)?;
        self.write.check_styles()?;
        let item = present(self.item).check()?;
        self.write.into_replacement(table, Change::Put { item })
    }
}

impl Request for DeleteItem {
    type Valid = ItemWrite;

    fn validate(mut self) -> Result<ItemWrite, Error> {
        let table = TableName::of_items(self.table.take())?;
        model::check(&self)?;
        self.write.check_styles()?;
        let key = present(self.key).check()?;
        self.write.into_replacement(table, Change::Delete { key })
    }
}

impl Request for UpdateItem {
    type Valid = ItemWrite;

    fn validate(mut self) -> Result<ItemWrite, Error> {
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
            !matches!(self.returned(), Returned::Nothing | Returned::AllOld) =>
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
        ItemWrite {
            table,
            change,
            condition,
            returned: self.returned(),
            returns_item_if_false: self.condition.on_failure.as_deref() == Some("ALL_OLD"),
            capacity: self.capacity,
            collection: self.collection,
        }
    }

    fn returned(&self) -> Returned {
        match self.returned.as_deref() {
            Some("ALL_OLD") => Returned::AllOld,
            Some("UPDATED_OLD") => Returned::UpdatedOld,
            Some("ALL_NEW") => Returned::AllNew,
            Some("UPDATED_NEW") => Returned::UpdatedNew,
            _ => Returned::Nothing,
        }
    }
}

impl Operation for ItemWrite {
    async fn run(self, context: &Context<'_>) -> Result<Reply, Error> {
        let table = context.writable(&self.table).await?;
        let key = self.change.key(&table.rules())?;
        if let Change::Update { update, .. } = &self.change {
            table.check_paths(update.actions().iter().map(Action::path))?;
        }
        let edited = context.edit(&table, &key, self.edit(&table), context.attempt).await?;
        let mut cost = Cost::default();
        self.change.add_cost(&table, &self.capacity, &edited, &mut cost);
        Ok(Reply::of(&Output {
            attributes: self.returned_attributes(edited),
            consumed_capacity: self.capacity.report(&self.table, cost),
            item_collection_metrics: self.collection.report(&table, self.change.attributes()),
        }))
    }
}

impl ItemWrite {
    fn edit(&self, table: &ItemTable) -> Edit {
        let edit = self.change.edit(table, &self.capacity);
        let mut edit = match self.returned {
            Returned::Nothing => edit,
            Returned::AllOld | Returned::UpdatedOld => edit.returning_old(),
            Returned::AllNew | Returned::UpdatedNew => edit.returning_new(),
        };
        if let Some(condition) = &self.condition {
            edit = edit.only_if(condition);
            if self.returns_item_if_false {
                edit = edit.returning_old_if_false();
            }
        }
        edit
    }

    fn returned_attributes(&self, edited: Edited) -> Option<Item> {
        let item = match self.returned {
            Returned::Nothing => None,
            Returned::AllOld | Returned::UpdatedOld => edited.old,
            Returned::AllNew | Returned::UpdatedNew => edited.new,
        }?;
        match (self.returned, &self.change) {
            (Returned::UpdatedOld | Returned::UpdatedNew, Change::Update { update, .. }) => {
                Some(update.updated_parts(&item)).filter(|parts| !parts.is_empty())
            }
            _ => Some(item),
        }
    }
}

impl Change {
    /// Stage 8: checks the change against the table's schema, and returns the key of its item.
    pub(super) fn key(&self, rules: &ItemRules<'_>) -> Result<Key, KeyError> {
        match self {
            Self::Put { item } => rules.check(item),
            Self::Delete { key } => rules.keys.encode_key(key).map(Key::from),
            Self::Update { key, update } => {
                let key = rules.keys.encode_key(key)?;
                rules.keys.check_update(update)?;
                Ok(key.into())
            }
        }
    }

    /// The cost by index needs the old and the new item. They are not fetched for a total, which some libraries ask for with
    /// every write: a repeated call fails if its items are gone.
    pub(super) fn edit(&self, table: &ItemTable, capacity: &CapacityRequest) -> Edit {
        let needs_items = capacity.wants_parts() && !table.indexes().is_empty();
        let edit = match self {
            Self::Put { item } => Edit::put(item),
            Self::Update { update, .. } if needs_items => Edit::update(update).returning_new(),
            Self::Update { update, .. } => Edit::update(update),
            Self::Delete { .. } => Edit::delete(),
        };
        if needs_items { edit.returning_old() } else { edit }
    }

    /// Adds the cost of the change, as far as its items are known, if the request asks for it.
    pub(super) fn add_cost(
        &self,
        table: &ItemTable,
        capacity: &CapacityRequest,
        edited: &Edited,
        cost: &mut Cost,
    ) {
        if !capacity.wants_report() {
            return;
        }
        let new = match self {
            Self::Put { item } => Some(item),
            Self::Update { .. } | Self::Delete { .. } => edited.new.as_ref(),
        };
        cost.add_to_table(write_units(edited.size_bytes.max(new.map_or(0, Item::size_bytes))));
        cost.add_entries(table, edited.old.as_ref(), new);
    }

    /// The item of a put, or else the key.
    pub(super) fn attributes(&self) -> &Item {
        match self {
            Self::Put { item } => item,
            Self::Update { key, .. } | Self::Delete { key } => key,
        }
    }
}
