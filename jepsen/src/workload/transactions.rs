//! What the workloads with transactions have in common: their tables, and how transactions end.
//!
//! The workload's table has a schema, so that the nodes can compute new items themselves. A rolling upgrade from nodes without
//! schemas has a plain table, whose values the clients read and replace.

use quoit_client::items::{AttributeValue, Item};
use quoit_client::transaction::{Obstacle, TransactionError};
use quoit_client::{
    Client, Key, SchemaKey, SchemaKeyType, SchemaKeys, Table, TableChangeError, TableOptions,
    TableSchema, with_sources,
};

use super::encoding::name;
use super::request::Completion;
use super::{Workload, bank};

/// The attribute that is the partition key.
const KEY: &str = "id";

/// Creates the tables of a workload.
pub(crate) async fn create_tables(
    client: &Client,
    workload: Workload,
    options: TableOptions,
) -> Result<(), TableChangeError> {
    let keys = SchemaKeys { partition: SchemaKey::new(KEY, SchemaKeyType::String), sort: None };
    let schema = TableSchema::new(workload.name(), keys);
    client.create_table_with_schema(schema, Some(options.replication)).await?;
    if workload == Workload::Bank {
        client.create_table(&bank::receipts_of(workload.name()), options).await?;
    }
    Ok(())
}

/// The item that has a key and nothing else.
pub(super) fn bare_item(key: i64) -> Item {
    [(KEY, AttributeValue::String(name(key)))].into_iter().collect()
}

pub(super) fn key_in(table: &Table, key: i64) -> Key {
    match table.schema() {
        Some(_) => table.key_of(&bare_item(key)).expect("the suite has made the schema"),
        None => Key { partition: name(key).into(), sort: Default::default() },
    }
}

/// The number in an attribute; `None` if it has something else.
pub(super) fn number(value: &AttributeValue) -> Option<i64> {
    let AttributeValue::Number(number) = value else { return None };
    number.to_string().parse().ok()
}

impl From<TransactionError> for Completion {
    fn from(error: TransactionError) -> Self {
        let is_unfit = |obstacle: &Option<Obstacle>| matches!(obstacle, Some(Obstacle::Unfit(_)));
        let text = with_sources(&error);
        match error {
            _ if error.is_unknown() => Self::Info(text),
            TransactionError::Refused(reasons)
                if !reasons.iter().any(|it| is_unfit(&it.obstacle)) =>
            {
                Self::Refused(text)
            }
            TransactionError::Overtaken { .. } => Self::Refused(text),
            _ => Self::Fail(text),
        }
    }
}
