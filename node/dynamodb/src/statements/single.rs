//! ExecuteStatement: a page of a `SELECT`, or the write of one item.

use quoit_items::Item;
use quoit_items::partiql::Command;
use serde::Serialize;
use xxhash_rust::xxh3::xxh3_64;

use super::{ParameterizedStatement, Parsed};
use crate::capacity::{CapacityRequest, ConsumedCapacity};
use crate::context::Context;
use crate::error::{Error, refuse_if};
use crate::model::{self, structure};
use crate::operation::{Operation, Request};
use crate::pages::{SelectParameters, SelectRead};
use crate::reply::Reply;

structure! {
    pub(crate) struct ExecuteStatement {
        ..statement: ParameterizedStatement,
        ..select: SelectParameters,
        ..capacity: CapacityRequest,
    }
}

struct SingleStatement {
    task: Task,
    capacity: CapacityRequest,
}

enum Task {
    Read(SelectRead),
    Write(Parsed),
}

/// The answer to a write.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Output<'a> {
    items: &'a [Item],
    #[serde(skip_serializing_if = "Option::is_none")]
    consumed_capacity: Option<ConsumedCapacity<'a>>,
}

impl Request for ExecuteStatement {
    fn validate(mut self) -> Result<impl Operation, Error> {
        model::check(&self)?;
        let parameters = self.statement.take_parameters()?;
        let json = serde_json::to_vec(&(&self.statement.text, &parameters));
        let hash = xxh3_64(&json.expect("all keys are strings"));
        let task = match self.statement.parse_with(parameters)?.without_exists()? {
            Parsed { table, command: Command::Select(select), .. } => {
                Task::Read(SelectRead::new(table, select, hash, self.select)?)
            }
            write => {
                refuse_if! {
                    self.select.token.is_some() => "Invalid NextToken: only a SELECT has pages",
                }
                Task::Write(write)
            }
        };
        Ok(SingleStatement { task, capacity: self.capacity })
    }
}

impl Operation for SingleStatement {
    async fn run(self, context: &Context<'_>) -> Result<Reply, Error> {
        let (statement, capacity) = match self.task {
            Task::Read(read) => return read.run(context, self.capacity).await,
            Task::Write(statement) => (statement, self.capacity),
        };
        let table = context.writable(&statement.table).await?;
        let write = statement.into_write(&table)?;
        let key = write.key(&table)?;
        let (item, cost) = write.make(context, &table, &key, &capacity, context.attempt).await?;
        Ok(Reply::of(&Output {
            items: item.as_slice(),
            consumed_capacity: capacity.report(&write.table, cost),
        }))
    }

    fn only_reads(&self) -> bool {
        matches!(self.task, Task::Read(_))
    }
}
