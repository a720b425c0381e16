//! ExecuteTransaction: up to 100 statements, each for one item. They are a TransactGetItems or a TransactWriteItems.

use quoit_items::Item;
use quoit_items::partiql::Command;
use serde::Serialize;

use super::{ParameterizedStatement, Parsed};
use crate::capacity::{CapacityRequest, CollectionRequest};
use crate::context::{Context, ItemTable};
use crate::error::{Error, refuse_if};
use crate::model::{self, present, structure};
use crate::operation::{Operation, Request};
use crate::reply::Reply;
use crate::table_set::TableSet;
use crate::transactions::{self, ACTIONS, TokenRequest, Written};

structure! {
    pub(crate) struct ExecuteTransaction {
        "TransactStatements" statements: Vec<ParameterizedStatement> = ACTIONS,
        ..token: TokenRequest,
        ..capacity: CapacityRequest,
    }
}

struct StatementTransaction {
    statements: Vec<Parsed>,
    token: TokenRequest,
    capacity: CapacityRequest,
}

/// The answer to writes.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Output<'a> {
    responses: [Item; 0],
    #[serde(flatten)]
    written: Written<'a>,
}

impl Request for ExecuteTransaction {
    fn validate(self) -> Result<impl Operation, Error> {
        model::check(&self)?;
        let statements = all_of(present(self.statements).into_iter().map(parse))?;
        refuse_if! {
            statements.iter().any(|statement| statement.is_select() != statements[0].is_select()) =>
                "ExecuteTransaction API does not support both read and write operations in the same request.",
        }
        Ok(StatementTransaction { statements, token: self.token, capacity: self.capacity })
    }
}

impl Operation for StatementTransaction {
    async fn run(self, context: &Context<'_>) -> Result<Reply, Error> {
        let only_reads = self.only_reads();
        let Self { statements, token, capacity } = self;
        let tables = TableSet::find(context, statements.iter().map(Parsed::need).collect()).await?;
        let absences: Vec<_> =
            (0..statements.len()).map(|position| tables.of(position).err()).collect();
        if absences.iter().any(Option::is_some) {
            // For TransactWriteItems, AWS refuses the request instead.
            return Err(Error::canceled(absences));
        }
        let statements: Vec<(Parsed, &ItemTable)> =
            statements.into_iter().zip(tables.each()).collect();
        if only_reads {
            let reads = all_of(
                statements.into_iter().map(|(it, table)| it.into_read(table, "ExecuteTransaction")),
            )?;
            let keys: Vec<_> = reads.iter().map(|read| &read.key).collect();
            let shown = |position: usize, item| reads[position].result(item);
            return transactions::read(context, &tables, &keys, &capacity, shown).await;
        }
        let writes = all_of(statements.into_iter().map(|(it, table)| it.into_write(table)))?;
        let reports = (&capacity, &CollectionRequest::default());
        let written = transactions::write(context, &tables, &writes, &token, reports).await?;
        Ok(Reply::of(&Output { responses: [], written }))
    }

    fn only_reads(&self) -> bool {
        self.statements.iter().all(Parsed::is_select)
    }
}

fn parse(statement: ParameterizedStatement) -> Result<Parsed, Error> {
    let parsed = statement.parse()?;
    refuse_if! {
        matches!(parsed.command, Command::Update(.., Some(_)) | Command::Delete(_, Some(_))) =>
            "RETURNING clause is not supported in ExecuteTransaction.",
        matches!(&parsed.command, Command::Select(select) | Command::Exists(select) if select.index.is_some()) =>
            "Reads on indices are not supported within transactions.",
    }
    Ok(parsed)
}

/// The results for all statements, or the first error, which then names its statement.
fn all_of<T>(results: impl Iterator<Item = Result<T, Error>>) -> Result<Vec<T>, Error> {
    let named = |position, error: Error| {
        Error::invalid(format!(
            "Validation failed in TransactStatements[{position}]: {}",
            error.message
        ))
    };
    results.enumerate().map(|(position, result)| result.map_err(|it| named(position, it))).collect()
}
