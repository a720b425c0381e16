//! BatchWriteItem: up to 25 puts and deletes, all at the same time. The batch is not atomic.
//!
//! Nothing is sent before rights, tables and keys of all writes are checked. A write that fails is returned as
//! unprocessed. The request fails only if no write is confirmed.

use std::collections::{BTreeMap, HashSet};

use futures_util::future::join_all;
use quoit_client::{Edited, Key};
use quoit_gateway::Need;
use quoit_items::json::UncheckedItem;
use quoit_items::{KeyError, ValueError};
use serde::Serialize;
use serde_json::{Value, json};

use super::{Change, REPEATED_KEYS};
use crate::attempt;
use crate::capacity::{
    CapacityRequest, CollectionRequest, ConsumedCapacity, Cost, ItemCollectionMetrics,
};
use crate::context::{Context, ItemTable};
use crate::error::{Error, failure_of_all, refuse_if};
use crate::model::Constraint::{KeysAreTables, LengthAtLeast, LengthAtMost, Required, Values};
use crate::model::{self, present, structure};
use crate::operation::{Operation, Request};
use crate::reply::Reply;
use crate::table_name::TableName;

const WRITES_MAX: usize = 25;

structure! {
    pub(crate) struct BatchWriteItem {
        "RequestItems" tables: BTreeMap<String, Vec<WriteRequest>> =
            [Required, KeysAreTables, Values(&[LengthAtMost(WRITES_MAX), LengthAtLeast(1)])],
        ..capacity: CapacityRequest,
        ..collection: CollectionRequest,
    }
}

structure! {
    pub(crate) struct WriteRequest {
        "PutRequest" put: PutRequest,
        "DeleteRequest" delete: DeleteRequest,
    }
}

structure! {
    pub(crate) struct PutRequest {
        "Item" item: UncheckedItem = [Required],
    }
}

structure! {
    pub(crate) struct DeleteRequest {
        "Key" key: UncheckedItem = [Required],
    }
}

struct BatchWrite {
    parts: Vec<(TableName, Vec<Change>)>,
    capacity: CapacityRequest,
    collection: CollectionRequest,
}

/// A write that is checked against its table.
struct Write<'a> {
    /// The position of the table in the batch.
    part_at: usize,
    change: &'a Change,
    key: Key,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Output<'a> {
    unprocessed_items: BTreeMap<&'a str, Vec<Value>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    consumed_capacity: Vec<ConsumedCapacity<'a>>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    item_collection_metrics: BTreeMap<&'a str, Vec<ItemCollectionMetrics>>,
}

impl Request for BatchWriteItem {
    fn validate(self) -> Result<impl Operation, Error> {
        model::check(&self)?;
        let tables = present(self.tables);
        refuse_if! {
            tables.is_empty() => "The requestItems parameter is required for BatchWriteItem",
            tables.values().map(Vec::len).sum::<usize>() > WRITES_MAX =>
                "Too many items requested for the BatchWriteItem call",
        }
        let part = |(table, writes): (String, Vec<WriteRequest>)| {
            let changes = writes.into_iter().map(WriteRequest::into_change);
            Ok((TableName::of_items(Some(table))?, changes.collect::<Result<_, _>>()?))
        };
        let parts = tables.into_iter().map(part).collect::<Result<_, Error>>()?;
        Ok(BatchWrite { parts, capacity: self.capacity, collection: self.collection })
    }
}

impl WriteRequest {
    fn into_change(self) -> Result<Change, ValueError> {
        match (self.put, self.delete) {
            (Some(put), None) => Ok(Change::Put { item: present(put.item).check()? }),
            (None, Some(delete)) => Ok(Change::Delete { key: present(delete.key).check()? }),
            // AWS uses its text for attribute values here.
            _ => Err(ValueError::SeveralTypes),
        }
    }
}

impl Operation for BatchWrite {
    async fn run(self, context: &Context<'_>) -> Result<Reply, Error> {
        for (table, _) in &self.parts {
            context.check(Need::Write(&table.in_record()))?;
        }
        let mut tables = Vec::new();
        for (table, _) in &self.parts {
            tables.push(context.writable(table).await?);
        }
        let writes = self.check(&tables)?;
        let mut edits = Vec::with_capacity(writes.len());
        for (position, write) in writes.iter().enumerate() {
            let attempt = context.attempt.map(|batch| attempt::of_part(batch, position));
            let table = &tables[write.part_at];
            let edit = write.change.edit(table, &self.capacity);
            edits.push(async move { context.edit(table, &write.key, edit, attempt).await });
        }
        let outcomes = join_all(edits).await;
        if let Some(failure) = failure_of_all(&outcomes) {
            return Err(failure.clone());
        }
        Ok(Reply::of(&self.output(&tables, &writes, &outcomes)))
    }
}

impl BatchWrite {
    /// Stage 8.
    fn check(&self, tables: &[ItemTable]) -> Result<Vec<Write<'_>>, Error> {
        let (mut writes, mut seen) = (Vec::new(), HashSet::new());
        for (part_at, ((_, changes), table)) in self.parts.iter().zip(tables).enumerate() {
            let rules = table.rules();
            for change in changes {
                let key = change.key(&rules).map_err(|error| match error {
                    KeyError::Missing(_) | KeyError::WrongType { .. } => KeyError::Mismatch,
                    other => other,
                })?;
                // A table can occur twice: by its name and by its ARN.
                refuse_if! {
                    !seen.insert((table.0.name(), key.clone())) => "{REPEATED_KEYS}",
                }
                writes.push(Write { part_at, change, key });
            }
        }
        Ok(writes)
    }

    fn output(
        &self,
        tables: &[ItemTable],
        writes: &[Write<'_>],
        outcomes: &[Result<Edited, Error>],
    ) -> Output<'_> {
        let (mut output, mut costs) = (Output::default(), vec![Cost::default(); tables.len()]);
        for (Write { part_at, change, .. }, outcome) in writes.iter().zip(outcomes) {
            let (name, attributes) = (self.parts[*part_at].0.as_given(), change.attributes());
            let Ok(edited) = outcome else {
                output.unprocessed_items.entry(name).or_default().push(match change {
                    Change::Put { item } => json!({ "PutRequest": { "Item": item } }),
                    _ => json!({ "DeleteRequest": { "Key": attributes } }),
                });
                continue;
            };
            change.add_cost(&tables[*part_at], &self.capacity, edited, &mut costs[*part_at]);
            if let Some(metrics) = self.collection.report(&tables[*part_at], attributes) {
                let known = output.item_collection_metrics.entry(name).or_default();
                known.extend(Some(metrics).filter(|metrics| !known.contains(metrics)));
            }
        }
        let reports = self.parts.iter().zip(costs);
        output.consumed_capacity =
            reports.filter_map(|((table, _), cost)| self.capacity.report(table, cost)).collect();
        output
    }
}
