//! TransactWriteItems: up to 100 puts, updates, deletes and checks, which take effect together or not at all.

use std::collections::BTreeMap;

use quoit_items::json::{UncheckedItem, UncheckedValues};
use quoit_items::{ExpressionParameters, Item};

use super::{ACTIONS, TokenRequest};
use crate::capacity::{CapacityRequest, CollectionRequest};
use crate::context::Context;
use crate::error::Error;
use crate::items::{Change, Write};
use crate::model::Constraint::Required;
use crate::model::{self, present, structure};
use crate::operation::{Operation, Request};
use crate::parameters::{FailureRequest, Styles};
use crate::reply::Reply;
use crate::table_name::TableName;
use crate::table_set::TableSet;

structure! {
    pub(crate) struct TransactWriteItems {
        "TransactItems" actions: Vec<TransactWriteItem> = ACTIONS,
        ..capacity: CapacityRequest,
        ..collection: CollectionRequest,
        ..token: TokenRequest,
    }
}

structure! {
    pub(crate) struct TransactWriteItem {
        "ConditionCheck" check: ConditionCheck,
        "Put" put: Put,
        "Delete" delete: Delete,
        "Update" update: Update,
    }
}

structure! {
    pub(crate) struct ConditionCheck {
        "Key" key: UncheckedItem = [Required],
        "ConditionExpression" condition: String = [Required],
        ..common: ActionParameters,
    }
}

structure! {
    pub(crate) struct Put {
        "Item" item: UncheckedItem = [Required],
        "ConditionExpression" condition: String,
        ..common: ActionParameters,
    }
}

structure! {
    pub(crate) struct Delete {
        "Key" key: UncheckedItem = [Required],
        "ConditionExpression" condition: String,
        ..common: ActionParameters,
    }
}

structure! {
    pub(crate) struct Update {
        "Key" key: UncheckedItem = [Required],
        "UpdateExpression" update: String = [Required],
        "ConditionExpression" condition: String,
        ..common: ActionParameters,
    }
}

structure! {
    /// The members of all four actions.
    pub(crate) struct ActionParameters {
        "TableName" table: String = [Required],
        "ExpressionAttributeNames" names: BTreeMap<String, String>,
        "ExpressionAttributeValues" values: UncheckedValues,
        ..failure: FailureRequest,
    }
}

struct WriteTransaction {
    writes: Vec<Write>,
    token: TokenRequest,
    capacity: CapacityRequest,
    collection: CollectionRequest,
}

impl Request for TransactWriteItems {
    fn validate(self) -> Result<impl Operation, Error> {
        model::check(&self)?;
        let Self { actions, token, capacity, collection } = self;
        let writes = present(actions).into_iter().map(TransactWriteItem::into_write);
        Ok(WriteTransaction {
            writes: writes.collect::<Result<_, _>>()?,
            token,
            capacity,
            collection,
        })
    }
}

impl TransactWriteItem {
    fn into_write(self) -> Result<Write, Error> {
        match (self.check, self.put, self.delete, self.update) {
            (Some(ConditionCheck { key, condition, common }), None, None, None) => {
                common.into_write(key, condition, None, |key, _| Change::Check { key })
            }
            (None, Some(Put { item, condition, common }), None, None) => {
                common.into_write(item, condition, None, |item, _| Change::Put { item })
            }
            (None, None, Some(Delete { key, condition, common }), None) => {
                common.into_write(key, condition, None, |key, _| Change::Delete { key })
            }
            (None, None, None, Some(Update { key, update, condition, common })) => common
                .into_write(key, condition, update, |key, update| Change::Update { key, update }),
            _ => Err(Error::invalid(
                "TransactItems can only contain one of Check, Put, Update or Delete",
            )),
        }
    }
}

impl ActionParameters {
    /// Stages 4 to 6 for an action with this item or key, and with these expressions.
    fn into_write(
        self,
        attributes: Option<UncheckedItem>,
        condition: Option<String>,
        update: Option<String>,
        change: fn(Item, quoit_items::Update) -> Change,
    ) -> Result<Write, Error> {
        let Self { table, names, values, failure } = self;
        let table = TableName::of_items(table)?;
        // An update has an expression in any case, so its placeholders pass.
        let expressions = &[("ConditionExpression", condition.is_some() || update.is_some())];
        Styles {
            expressions,
            legacy: &[],
            has_names: names.is_some(),
            has_values: values.is_some(),
        }
        .check()?;
        let attributes = present(attributes).check()?;
        let (condition, update) = (condition.as_deref(), update.as_deref());
        let parsed =
            ExpressionParameters { update, condition, names, values, ..Default::default() }
                .parse()?;
        Ok(Write {
            table,
            change: change(attributes, parsed.update.unwrap_or_default()),
            condition: parsed.condition,
            returned: None,
            returns_item_if_false: failure.returns_item(),
        })
    }
}

impl Operation for WriteTransaction {
    async fn run(self, context: &Context<'_>) -> Result<Reply, Error> {
        let changes = |write: &Write| !matches!(write.change, Change::Check { .. });
        let names = self.writes.iter().map(|write| (&write.table, changes(write))).collect();
        let tables = TableSet::find(context, names).await?.complete()?;
        let reports = (&self.capacity, &self.collection);
        Ok(Reply::of(&super::write(context, &tables, &self.writes, &self.token, reports).await?))
    }
}
