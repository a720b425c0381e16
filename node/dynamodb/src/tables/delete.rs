//! DeleteTable. The table is gone when the answer arrives, although the answer calls it `DELETING`, as in AWS.

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};

use quoit_client::{TableChangeError, TableId};
use serde_json::json;

use super::description::describe_deleted;
use super::{Catalog, audited, not_found};
use crate::context::Context;
use crate::error::{Error, Kind, refuse_if};
use crate::model::structure;
use crate::operation::{Operation, Request};
use crate::reply::Reply;
use crate::table_name::TableName;

/// Number of calls that [`Deletions`] remembers.
const DELETIONS_MAX: usize = 1024;
/// How long after its first attempt an SDK may repeat a call, in milliseconds.
const REPETITION_MS_MAX: u64 = 35 * 60_000;

structure! {
    pub(crate) struct DeleteTable {
        "TableName" table: String,
    }
}

struct Deletion(TableName);

/// The tables that the latest calls at this node have tried to delete. So a repeated call does not delete a new table with the
/// same name.
#[derive(Debug, Default)]
pub(crate) struct Deletions(Mutex<VecDeque<((u64, u64), TableId)>>);

impl Request for DeleteTable {
    fn validate(self) -> Result<impl Operation, Error> {
        TableName::of_table(self.table).map(Deletion)
    }
}

impl Operation for Deletion {
    async fn run(self, context: &Context<'_>) -> Result<Reply, Error> {
        let mut catalog = Catalog::for_changing(context, &self.0).await?;
        let description = audited(context, &self.0, self.delete(context, &mut catalog)).await?;
        Ok(Reply::of(&json!({ "TableDescription": description })))
    }
}

impl Deletion {
    async fn delete(
        &self,
        context: &Context<'_>,
        catalog: &mut Catalog,
    ) -> Result<serde_json::Value, Error> {
        let Self(name) = self;
        let deletions = &context.shared.deletions;
        let earlier = context.attempt.and_then(|attempt| deletions.table_of(attempt.call));
        let is_repeated = earlier.is_some() || context.attempt.is_some_and(|it| it.number > 1);
        let if_absent = || match is_repeated {
            true => Ok(json!({ "TableName": name.name(), "TableStatus": "DELETING" })),
            false => Err(not_found(name)),
        };
        let table = catalog.find(name)?.filter(|table| earlier.is_none_or(|id| id == table.id));
        let Some(table) = table else { return if_absent() };
        refuse_if! {
            table.settings.is_protected =>
                "Resource cannot be deleted as it is currently protected against deletion. Disable deletion \
                 protection first.",
        }
        let is_young =
            context.now().0.saturating_sub(table.settings.created_ms) < REPETITION_MS_MAX;
        if is_repeated && earlier.is_none() && is_young {
            let message = format!(
                "Attempt to change a resource which is still in use: an earlier attempt of this call may have deleted a \
                 table {name}, and the present one is new. To delete it, call DeleteTable again"
            );
            return Err(Error::new(Kind::ResourceInUse, message));
        }
        if let Some(attempt) = context.attempt {
            deletions.note(attempt.call, table.id);
        }
        match catalog.client.drop_table(&name.in_record()).await {
            Ok(record) => catalog.adopt(record).await,
            Err(TableChangeError::UnknownTable { .. }) => return if_absent(),
            Err(error) => return Err(error.into()),
        }
        Ok(describe_deleted(&table, context, catalog.cluster()))
    }
}

impl Deletions {
    fn table_of(&self, call: (u64, u64)) -> Option<TableId> {
        let calls = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        calls.iter().find(|(known, _)| *known == call).map(|(_, table)| *table)
    }

    fn note(&self, call: (u64, u64), table: TableId) {
        let mut calls = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        calls.truncate(DELETIONS_MAX - 1);
        calls.push_front((call, table));
    }
}
