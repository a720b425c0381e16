//! `quoit transact`: carries out a transaction whose actions are JSON.

use std::collections::BTreeMap;
use std::io::{self, IsTerminal, Read};
use std::path::{Path, PathBuf};

use clap::Args;
use quoit_admin::{
    ContextText, ReportedKey, TRANSACTION_JSON_BYTES_MAX, TransactionReport, WrittenTransaction,
};
use quoit_client::transaction::{Committed, KeyResult, TransactionError, TransactionId};
use quoit_client::{Client, TableError, TraceId};
use serde_json::json;

use crate::arguments::ConnectionOptions;
use crate::change::{shown, shown_value};
use crate::failure::{CommandError, missing_table};
use crate::import::source;
use crate::output::{Output, note};
use crate::render::Grid;
use crate::tables;
use crate::trace::{self, TraceArguments};

/// Change or read up to 100 keys at one moment: all actions take effect, or none.
///
/// The tables must have the policy `register`. The actions are JSON, and each has `op`, `table` and `key`. `op` is get,
/// check, put (with `value`), delete, add (with `amount`) or edit (with `edit`). An action may have one condition:
/// `if_absent`, `if_present`, `if_value` or `if_context`. If a condition is false, the exit code is 1.
#[derive(Debug, Args)]
pub struct TransactArguments {
    /// The file with the actions, or '-' for standard input.
    #[arg(default_value = "-")]
    file: PathBuf,
    /// Name the transaction, with 1 to 64 bytes. For 10 minutes after it is done, the same transaction with this id changes
    /// nothing.
    #[arg(long, value_name = "TEXT", conflicts_with = "repeats")]
    id: Option<String>,
    /// Repeat the transaction with this id, whose outcome was unknown. It is done once at most.
    #[arg(long, value_name = "ID")]
    repeats: Option<TransactionId>,
    #[command(flatten)]
    trace: TraceArguments,
}

pub(crate) async fn run(
    arguments: &TransactArguments,
    options: &ConnectionOptions,
    output: Output,
) -> Result<(), CommandError> {
    let written = read(&arguments.file)?;
    let client = options.connect().await.map_err(|error| arguments.not_sent(error, output))?;
    let result = carry_out(&client, &written, arguments, output).await;
    client.close().await;
    result
}

/// Reads the actions, in any encoding that `quoit import` recognises.
fn read(path: &Path) -> Result<WrittenTransaction, CommandError> {
    let name =
        if path == Path::new("-") { "standard input".into() } else { path.to_string_lossy() };
    let wrong =
        |reason: String| CommandError::BadInput(format!("{name} has no transaction: {reason}"));
    if path == Path::new("-") && io::stdin().is_terminal() {
        note("type the actions as JSON; Ctrl-D at the start of a line ends them");
    }
    let (input, _) = source::open(path)?;
    let unreadable = |error| wrong(format!("it cannot be read: {error}"));
    let text = source::text(input, false, None).map_err(unreadable)?;
    let (mut json, bytes_max) = (Vec::new(), u64::from(TRANSACTION_JSON_BYTES_MAX));
    let read = text.input.take(bytes_max + 1).read_to_end(&mut json);
    if read.map_err(unreadable)? as u64 > bytes_max {
        return Err(wrong(
            "it has more than 16 MiB, and keys and values may have 4 MiB: split it".to_owned(),
        ));
    }
    if text.is_decoded && source::is_damaged(&json) {
        return Err(wrong("it has bytes that are not valid in its encoding".to_owned()));
    }
    WrittenTransaction::read(&json, ContextText::Hexadecimal).map_err(|it| wrong(it.to_string()))
}

async fn carry_out(
    client: &Client,
    written: &WrittenTransaction,
    arguments: &TransactArguments,
    output: Output,
) -> Result<(), CommandError> {
    let (mut found, trace) = (BTreeMap::new(), arguments.trace.id());
    for name in written.tables().into_keys() {
        let table = tables::find(client, name).await;
        let table = table.map_err(|error| arguments.not_sent(table_failure(error), output))?;
        found.insert(name, trace::apply(table, trace));
    }
    let (mut transaction, report) = written.prepare(client, &found)?;
    if let Some(id) = &arguments.id {
        transaction = transaction.idempotency_id(id);
    }
    if let Some(id) = arguments.repeats {
        transaction = transaction.repeating(id);
    }
    match transaction.run().await {
        Ok(committed) => report_done(&committed, &report, trace, output),
        Err(error) => Err(arguments.failure(report.as_written(error), &report, output)),
    }
}

/// The usual advice for an unknown table would make one whose policy has no transactions, and cannot be changed.
fn table_failure(error: TableError) -> CommandError {
    match &error {
        TableError::Unknown { name, .. } => missing_table(&error, name, " --policy register"),
        _ => error.into(),
    }
}

fn report_done(
    committed: &Committed,
    report: &TransactionReport,
    trace: Option<TraceId>,
    output: Output,
) -> Result<(), CommandError> {
    if output.is_json() {
        let mut object = report.done_json(committed);
        trace::add_stages(&mut object, trace, &committed.service);
        return output.json(&object.into());
    }
    trace::print_stages("done", trace, &committed.service);
    let Some(results) = &committed.results else {
        note("done by an earlier attempt, whose results are not known any more");
        return Ok(());
    };
    let mut grid = Grid::new(&["TABLE", "KEY", "RESULT"], &[]);
    for (key, result) in report.keys().iter().zip(results) {
        let mut key_text = shown(&key.key.partition, "a key");
        if !key.key.sort.is_empty() {
            key_text += &format!(" {}", shown(&key.key.sort, "a sort key"));
        }
        grid.row([key.table.clone(), key_text, result_text(key, result)]);
    }
    output.bytes(grid.render().as_bytes())
}

/// The value that an action has asked for, and its sum. Only `--json` shows long values whole.
fn result_text(key: &ReportedKey, result: &KeyResult) -> String {
    let value = match &result.value {
        None => key.returns_value.then(|| "no value".to_owned()),
        Some(value) => Some(shown_value(&value.bytes, &key.notation)),
    };
    match (value, result.sum) {
        (Some(value), Some(sum)) => format!("{value}, now {sum}"),
        (Some(value), None) => value,
        (None, Some(sum)) => sum.to_string(),
        (None, None) => "done".to_owned(),
    }
}

impl TransactArguments {
    /// Converts the error for which nothing was sent. If an earlier transaction is repeated, its outcome stays unknown.
    fn not_sent(&self, error: CommandError, output: Output) -> CommandError {
        match (self.repeats, error) {
            (Some(id), CommandError::NotDone(reason)) => self.unknown(id, &reason, output),
            (_, error) => error,
        }
    }

    /// Prints what `--json` has to say about a failure, and returns the error of the command.
    fn failure(
        &self,
        error: TransactionError,
        report: &TransactionReport,
        output: Output,
    ) -> CommandError {
        match &error {
            TransactionError::Refused(reasons) => {
                output
                    .tell_failure(json!({"done": false, "reasons": report.reasons_json(reasons)}));
            }
            TransactionError::Unknown { id, error } => {
                return self.unknown(*id, &error.why_unknown(), output);
            }
            error if error.is_unknown() => output.tell_failure(json!({"done": null})),
            _ => {}
        }
        error.into()
    }

    fn unknown(&self, id: TransactionId, reason: &str, output: Output) -> CommandError {
        let (document, how) = match self.id {
            Some(_) => (json!({"done": null}), "the same --id, within 10 minutes".to_owned()),
            None => (json!({"done": null, "change_id": id.to_string()}), format!("--repeats {id}")),
        };
        output.tell_failure(document);
        CommandError::Unknown(format!(
            "it is unknown whether the transaction is done; to find out and to do it once at most, repeat it with {how} ({reason})"
        ))
    }
}
