//! BatchExecuteStatement: up to 25 reads or 25 writes, each of one item, all at the same time. The batch is not atomic.
//!
//! Each statement gets its own result or error. Nothing is sent before the rights to all tables are checked. The request fails as a
//! whole if all its statements have failed for a temporary reason, so that the SDK repeats it.

use std::collections::HashSet;

use futures_util::future::join_all;
use quoit_client::Key;
use quoit_items::Item;

use super::{ItemSelect, ParameterizedStatement, Parsed};
use crate::attempt;
use crate::capacity::{CapacityRequest, Cost, read_units};
use crate::context::{Context, ItemTable};
use crate::error::{Error, failure_of_all, refuse_if};
use crate::items::{Found, REPEATED_KEYS, Write};
use crate::model::Constraint::{LengthAtLeast, LengthAtMost, Required};
use crate::model::{self, present, structure};
use crate::operation::{Operation, Request};
use crate::reply::{Reply, Response, Responses};
use crate::table_set::TableSet;

const STATEMENTS_MAX: usize = 25;

structure! {
    pub(crate) struct BatchExecuteStatement {
        "Statements" statements: Vec<BatchStatementRequest> = [Required, LengthAtMost(STATEMENTS_MAX), LengthAtLeast(1)],
        ..capacity: CapacityRequest,
    }
}

structure! {
    pub(crate) struct BatchStatementRequest {
        "ConsistentRead" is_consistent: bool,
        ..statement: ParameterizedStatement,
    }
}

struct StatementBatch {
    /// The valid statements, each with whether it asks for a consistent read.
    statements: Vec<(Parsed, bool)>,
    /// For each statement of the request, why it is invalid.
    faults: Vec<Option<Error>>,
    capacity: CapacityRequest,
}

/// A statement that is checked against its table.
struct Step<'a> {
    table: &'a ItemTable,
    key: Key,
    task: Task,
}

enum Task {
    Read { select: ItemSelect, is_consistent: bool },
    Write(Write),
}

/// The item that a statement returns, and its cost.
type Outcome = Result<(Option<Item>, Cost), Error>;

impl Request for BatchExecuteStatement {
    fn validate(self) -> Result<impl Operation, Error> {
        model::check(&self)?;
        let (mut statements, mut faults) = (Vec::new(), Vec::new());
        for BatchStatementRequest { is_consistent, statement } in present(self.statements) {
            match statement.parse().and_then(Parsed::without_exists) {
                Ok(parsed) => {
                    statements.push((parsed, is_consistent == Some(true)));
                    faults.push(None);
                }
                Err(fault) => faults.push(Some(fault)),
            }
        }
        refuse_if! {
            statements.windows(2).any(|pair| pair[0].0.is_select() != pair[1].0.is_select()) =>
                "Read and write requests together in the same batch is not supported.",
        }
        Ok(StatementBatch { statements, faults, capacity: self.capacity })
    }
}

impl Operation for StatementBatch {
    async fn run(self, context: &Context<'_>) -> Result<Reply, Error> {
        let only_reads = self.only_reads();
        let Self { statements, faults, capacity } = self;
        let tables =
            TableSet::find(context, statements.iter().map(|(it, _)| it.need()).collect()).await?;
        let (mut runs, mut seen) = (Vec::with_capacity(statements.len()), HashSet::new());
        for (position, (statement, is_consistent)) in statements.into_iter().enumerate() {
            let step =
                tables.of(position).and_then(|table| Step::new(statement, is_consistent, table));
            refuse_if! {
                !only_reads && step.as_ref().is_ok_and(|it| !seen.insert((it.table.0.name(), it.key.clone()))) =>
                    "{REPEATED_KEYS}",
            }
            let capacity = &capacity;
            runs.push(async move { step?.run(context, position, capacity).await });
        }
        let outcomes = join_all(runs).await;
        if outcomes.iter().all(|it| it.as_ref().is_err_and(Error::is_temporary))
            && let Some(failure) = failure_of_all(&outcomes)
        {
            return Err(failure.clone());
        }
        let mut reply = Reply::of(&output(&tables, faults, outcomes, &capacity));
        match reply.reserve(context) {
            Err(error) if only_reads => Err(error),
            // The writes have taken effect, so a lack of memory must not turn their answer into a refusal.
            _ => Ok(reply),
        }
    }

    fn only_reads(&self) -> bool {
        self.statements.iter().all(|(statement, _)| statement.is_select())
    }
}

impl<'a> Step<'a> {
    /// Stage 8.
    fn new(statement: Parsed, is_consistent: bool, table: &'a ItemTable) -> Result<Self, Error> {
        if statement.is_select() {
            let select = statement.into_read(table, "BatchExecuteStatement")?;
            let key = table.rules().keys.encode_key(&select.key)?.into();
            return Ok(Self { table, key, task: Task::Read { select, is_consistent } });
        }
        let write = statement.into_write(table)?;
        Ok(Self { table, key: write.key(table)?, task: Task::Write(write) })
    }

    async fn run(
        self,
        context: &Context<'_>,
        position: usize,
        capacity: &CapacityRequest,
    ) -> Outcome {
        let Self { table, key, task } = self;
        match task {
            Task::Read { select, is_consistent } => {
                let Found { item, size_bytes } = Found::of(&table.0.get(key).await?, None)?;
                let units = read_units(size_bytes, is_consistent);
                Ok((item.map(|item| select.result(item)).transpose()?.flatten(), units.into()))
            }
            Task::Write(write) => {
                let attempt = context.attempt.map(|batch| attempt::of_part(batch, position));
                write.make(context, table, &key, capacity, attempt).await
            }
        }
    }
}

/// Puts the outcomes of the valid statements between the faults of the others.
fn output<'a>(
    tables: &'a TableSet,
    faults: Vec<Option<Error>>,
    outcomes: Vec<Outcome>,
    capacity: &CapacityRequest,
) -> Responses<'a> {
    let (mut outcomes, mut costs) = (outcomes.into_iter().enumerate(), tables.costs());
    let response = |fault: Option<Error>| {
        if let Some(fault) = fault {
            return Response { error: Some(fault.into()), ..Response::default() };
        }
        let (position, outcome) = outcomes.next().expect("each valid statement has an outcome");
        let table_name = Some(tables.name_of(position));
        match outcome {
            Ok((item, cost)) => {
                costs.of(position).add(cost);
                Response { table_name, item, error: None }
            }
            Err(error) => Response { table_name, item: None, error: Some(error.into()) },
        }
    };
    let responses = faults.into_iter().map(response).collect();
    Responses { responses, consumed_capacity: costs.reports(capacity).collect() }
}
