//! TransactGetItems: up to 100 items as they were at one moment.

use std::collections::BTreeMap;

use quoit_items::json::UncheckedItem;
use quoit_items::{Item, Projection};

use super::ACTIONS;
use crate::capacity::CapacityRequest;
use crate::context::Context;
use crate::error::Error;
use crate::model::Constraint::Required;
use crate::model::{self, present, structure};
use crate::operation::{Operation, Request};
use crate::parameters::ReadParameters;
use crate::reply::Reply;
use crate::table_name::TableName;
use crate::table_set::TableSet;

structure! {
    pub(crate) struct TransactGetItems {
        "TransactItems" actions: Vec<TransactGetItem> = ACTIONS,
        ..capacity: CapacityRequest,
    }
}

structure! {
    pub(crate) struct TransactGetItem {
        "Get" get: Get = [Required],
    }
}

structure! {
    pub(crate) struct Get {
        "Key" key: UncheckedItem = [Required],
        "TableName" table: String = [Required],
        "ProjectionExpression" projection: String,
        "ExpressionAttributeNames" names: BTreeMap<String, String>,
    }
}

struct ReadTransaction {
    reads: Vec<Read>,
    capacity: CapacityRequest,
}

struct Read {
    table: TableName,
    key: Item,
    projection: Option<Projection>,
}

impl Request for TransactGetItems {
    fn validate(self) -> Result<impl Operation, Error> {
        model::check(&self)?;
        let reads = present(self.actions).into_iter().map(|action| present(action.get).into_read());
        Ok(ReadTransaction { reads: reads.collect::<Result<_, _>>()?, capacity: self.capacity })
    }
}

impl Get {
    fn into_read(self) -> Result<Read, Error> {
        let Self { key, table, projection, names } = self;
        let (table, read) = (
            TableName::of_items(table)?,
            ReadParameters { projection, names, ..Default::default() },
        );
        read.check_styles()?;
        Ok(Read { table, key: present(key).check()?, projection: read.parse_projection()? })
    }
}

impl Operation for ReadTransaction {
    async fn run(self, context: &Context<'_>) -> Result<Reply, Error> {
        let names = self.reads.iter().map(|read| (&read.table, false)).collect();
        let tables = TableSet::find(context, names).await?.complete()?;
        for (read, table) in self.reads.iter().zip(tables.each()) {
            table.check_paths(read.projection.iter().flat_map(Projection::paths))?;
        }
        let keys: Vec<_> = self.reads.iter().map(|read| &read.key).collect();
        let shown = |position: usize, item: Item| match &self.reads[position].projection {
            Some(projection) => Ok(Some(projection.apply(&item))),
            None => Ok(Some(item)),
        };
        super::read(context, &tables, &keys, &self.capacity, shown).await
    }
}
