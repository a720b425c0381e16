//! `quoit edit`: updates, writes or deletes an item of a table with a schema, if a condition on its attributes is true.

use clap::Args;
use quoit_admin::{Notation, WrittenAction, WrittenEdit, safe_json};
use quoit_client::items::Item;
use quoit_client::{ChangeId, Client, EditError, Edited, TraceId};
use serde_json::{Map, Value as Json};

use crate::arguments::KeyArguments;
use crate::change::{self, unresolved_json};
use crate::failure::CommandError;
use crate::items::read_standard_input;
use crate::output::{Output, note};
use crate::trace::{self, TraceArguments};

/// Update, write or delete an item if a condition is true, in a table with a schema.
///
/// The expressions are those of DynamoDB, and items and values are in DynamoDB JSON. The node that coordinates the key
/// checks the condition and computes the new item in one step, so concurrent edits lose nothing. If the condition is
/// false, the exit code is 1.
#[derive(Debug, Args)]
pub struct EditArguments {
    #[command(flatten)]
    key: KeyArguments,
    #[command(flatten)]
    action: ActionArguments,
    /// Edit only if this expression is true, such as 'attribute_not_exists(id)'.
    #[arg(long, value_name = "EXPRESSION")]
    condition: Option<String>,
    /// The attribute names for which placeholders stand, such as '{"#s": "status"}'.
    #[arg(long, value_name = "JSON")]
    names: Option<String>,
    /// The values for which placeholders stand, such as '{":one": {"N": "1"}}'.
    #[arg(long, value_name = "JSON")]
    values: Option<String>,
    /// Print these items, one per line; an absent one is null. The old item is also printed if the condition is false.
    #[arg(long = "return", value_name = "ITEMS")]
    returned: Option<Returned>,
    /// Repeat the edit with this id, whose outcome was unknown. It is done once at most.
    #[arg(long, value_name = "ID")]
    pub(crate) repeats: Option<ChangeId>,
    #[command(flatten)]
    trace: TraceArguments,
}

#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
struct ActionArguments {
    /// Change attributes with SET, REMOVE, ADD and DELETE, such as 'ADD visits :one'. An absent item is created.
    #[arg(long, value_name = "EXPRESSION")]
    update: Option<String>,
    /// Write this item, or with '-' the one on standard input. It may leave out its key attributes.
    #[arg(long, value_name = "ITEM")]
    put: Option<String>,
    /// Delete the item.
    #[arg(long)]
    delete: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Returned {
    /// The item before the edit.
    Old,
    /// The item after the edit.
    New,
    /// The old item, and then the new one.
    Both,
}

impl EditArguments {
    fn written(&self) -> Result<WrittenEdit, CommandError> {
        let action = match (&self.action.update, &self.action.put) {
            (Some(update), _) => WrittenAction::Update(update.clone()),
            (None, Some(item)) if item == "-" => WrittenAction::Put(read_standard_input()?),
            (None, Some(item)) => WrittenAction::Put(item.clone().into()),
            (None, None) => WrittenAction::Delete,
        };
        Ok(WrittenEdit {
            action,
            condition: self.condition.clone(),
            names: self.names.clone(),
            values: self.values.clone(),
            returns_old: matches!(self.returned, Some(Returned::Old | Returned::Both)),
            returns_new: matches!(self.returned, Some(Returned::New | Returned::Both)),
        })
    }
}

pub(crate) async fn run(
    client: &Client,
    arguments: &EditArguments,
    output: Output,
) -> Result<(), CommandError> {
    let (written, trace) = (arguments.written()?, arguments.trace.id());
    let table = change::table(client, &arguments.key.table, arguments.repeats, output).await?;
    let notation = Notation::of(table.definition());
    let key = arguments.key.to_key(&notation)?;
    let edit = written.checked(&notation, &key)?;
    let mut table = trace::apply(table, trace);
    if let Some(id) = arguments.repeats {
        table = table.repeating(id);
    }
    match table.edit(&key, &edit).await {
        Ok(edited) => report_done(&written, &edited, trace, output),
        Err(error @ EditError::ItemsLost { is_done: true }) => {
            note(&error.to_string());
            if output.is_json() { output.json(&outcome_json(true).into()) } else { Ok(()) }
        }
        Err(error) => {
            // If the output cannot be written, the exit code and the message still say what has happened.
            let _ = report_failure(&written, &error, output);
            Err(error.into())
        }
    }
}

fn report_done(
    written: &WrittenEdit,
    edited: &Edited,
    trace: Option<TraceId>,
    output: Output,
) -> Result<(), CommandError> {
    let (old, new) = (edited.old.as_ref(), edited.new.as_ref());
    if output.is_json() {
        let mut object = outcome_json(true);
        object.extend(written.returned_json(old, new));
        trace::add_stages(&mut object, trace, &edited.service);
        return output.json(&object.into());
    }
    trace::print_stages("edited", trace, &edited.service);
    if written.returns_old {
        print_item(old, output)?;
    }
    if written.returns_new {
        print_item(new, output)?;
    }
    if !written.returns_old && !written.returns_new {
        note("edited");
    }
    Ok(())
}

fn report_failure(
    written: &WrittenEdit,
    error: &EditError,
    output: Output,
) -> Result<(), CommandError> {
    let object = match error {
        EditError::ConditionFalse { item } if written.returns_old => {
            if !output.is_json() {
                return print_item(item.as_ref(), output);
            }
            let mut object = outcome_json(false);
            object.extend(written.returned_json(item.as_ref(), None));
            object.remove("new");
            object
        }
        EditError::ConditionFalse { .. } | EditError::ItemsLost { .. } => outcome_json(false),
        EditError::Unknown { id, .. } => unresolved_json(Some(*id)),
        _ if error.is_unknown() => unresolved_json(None),
        _ => return Ok(()),
    };
    if output.is_json() { output.json(&object.into()) } else { Ok(()) }
}

fn outcome_json(is_done: bool) -> Map<String, Json> {
    Map::from_iter([("done".to_owned(), is_done.into())])
}

fn print_item(item: Option<&Item>, output: Output) -> Result<(), CommandError> {
    let line = item.map_or_else(|| "null".to_owned(), |item| safe_json(item.to_json()));
    output.bytes(format!("{line}\n").as_bytes())
}
