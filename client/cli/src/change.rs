//! Changes that depend on what a key holds: `quoit add`, and `quoit put` and `quoit delete` with a condition.
//!
//! A `register` table checks a condition exactly: the node that coordinates the key checks it and writes the key in one
//! step. The library refuses conditions and additions in other tables.

use std::ffi::OsString;

use bytes::Bytes;
use clap::Args;
use quoit_admin::{ChangeDone, KeyChange, Notation};
use quoit_client::items::limits::excerpt;
use quoit_client::{
    ChangeId, Client, ConditionError, Context, Key, KeyAction, KeyCondition, Reading, Table,
    TraceId,
};
use serde_json::{Map, Value as Json};

use crate::arguments::{KeyArguments, to_bytes};
use crate::duration::TimeToLive;
use crate::failure::CommandError;
use crate::items::{report_written, written_json};
use crate::output::Output;
use crate::tables;
use crate::trace::{self, TraceArguments};

/// Maximum length of a key or a value in a message, in characters.
const SHOWN_CHARACTERS_MAX: usize = 80;

/// Add a number to the value of a key, and print the sum.
///
/// The value is a whole number as text. A key without a value counts as 0. If the value expires, the sum expires at the
/// same time. Only tables with the policy `register` can add. Each addition counts once there, also if many clients add
/// at the same time.
///
/// If a node fails meanwhile and others change the key, the addition may be done although its sum is not known any more.
/// Then nothing is printed but a note, and the exit code is 0.
#[derive(Debug, Args)]
pub struct AddArguments {
    #[command(flatten)]
    key: KeyArguments,
    /// The number. A negative one is subtracted.
    #[arg(default_value_t = 1, allow_negative_numbers = true)]
    amount: i64,
    /// How long the sum lives if the key has no value, such as 1h30m, 90s or 500ms [default: the table's].
    #[arg(long)]
    ttl: Option<TimeToLive>,
    /// Repeat the addition with this id, whose outcome was unknown. It counts once at most.
    #[arg(long, value_name = "ID")]
    pub(crate) repeats: Option<ChangeId>,
    #[command(flatten)]
    trace: TraceArguments,
}

/// Options that make a write depend on what the key holds.
#[derive(Debug, Args)]
pub(crate) struct ConditionArguments {
    /// Change the key only if it has exactly this value. Needs a table with the policy `register`.
    #[arg(
        long,
        value_name = "VALUE",
        allow_negative_numbers = true,
        conflicts_with_all = ["if_context", "context", "blind"]
    )]
    if_value: Option<OsString>,
    /// Change the key only if nobody has changed it since it was read. `quoit get --json` shows the context.
    #[arg(long, value_name = "TEXT", conflicts_with_all = ["context", "blind"])]
    if_context: Option<Context>,
    /// Repeat the write with this id, whose outcome was unknown. It is done once at most.
    #[arg(long, value_name = "ID", conflicts_with_all = ["context", "blind"])]
    pub(crate) repeats: Option<ChangeId>,
}

impl ConditionArguments {
    /// Returns the change that the command line describes, or `None` for a write without a condition. `is_for_absent`
    /// says whether the key must have no value.
    pub(crate) fn change(
        &self,
        is_for_absent: bool,
        action: KeyAction,
        notation: &Notation,
        key: &Key,
    ) -> Result<Option<KeyChange>, CommandError> {
        let expected = self
            .if_value
            .clone()
            .map(|value| notation.compared_value(key, to_bytes(value)))
            .transpose()?;
        let bytes = |context: &Context| Bytes::copy_from_slice(context.as_bytes());
        let of_context = || self.if_context.as_ref().map(bytes).map(KeyCondition::Context);
        let condition = is_for_absent
            .then_some(KeyCondition::Absent)
            .or(expected.map(KeyCondition::Value))
            .or_else(of_context)
            .or_else(|| self.repeats.map(|_| KeyCondition::Any));
        Ok(condition.map(|condition| KeyChange { condition, action, repeats: self.repeats }))
    }
}

pub(crate) async fn add(
    client: &Client,
    arguments: &AddArguments,
    output: Output,
) -> Result<(), CommandError> {
    let (key, trace) = (arguments.key.written_key(), arguments.trace.id());
    let AddArguments { amount, ttl, repeats, .. } = *arguments;
    let table = trace::apply(table(client, &arguments.key.table, repeats, output).await?, trace);
    Notation::of(table.definition()).check_addition()?;
    let action = KeyAction::add(amount, ttl.map(TimeToLive::as_millis));
    let change = KeyChange { condition: KeyCondition::Any, action, repeats };
    run(change, "added", &table, &key, trace, output).await
}

/// Returns the table of a write, which repeats the change with the id `repeats`, if any.
pub(crate) async fn table(
    client: &Client,
    name: &str,
    repeats: Option<ChangeId>,
    output: Output,
) -> Result<Table, CommandError> {
    tables::find(client, name).await.map_err(|error| not_sent(error.into(), repeats, output))
}

/// Converts the error for which a write was not sent. If it repeats an earlier change, that one's outcome stays unknown.
pub(crate) fn not_sent(
    error: CommandError,
    repeats: Option<ChangeId>,
    output: Output,
) -> CommandError {
    let (Some(id), CommandError::NotDone(text)) = (repeats, &error) else { return error };
    output.tell_failure(unresolved_json(Some(id)));
    CommandError::Unknown(format!("{text}; whether the change {id} is done is still unknown"))
}

/// Makes the change of a command, and prints the result. `done` says in one word what was done.
pub(crate) async fn run(
    change: KeyChange,
    done: &str,
    table: &Table,
    key: &Key,
    trace: Option<TraceId>,
    output: Output,
) -> Result<(), CommandError> {
    let is_addition = change.action.adds();
    let ChangeDone { written, sum } = match change.make(table, key).await {
        Ok(made) => made,
        Err(ConditionError::NotMet(reading)) => {
            let notation = Notation::of(table.definition());
            output.tell_failure(not_met_json(&reading, &notation));
            return Err(CommandError::ConditionFalse(not_met_text(key, &reading, &notation)));
        }
        Err(error) => {
            if error.is_unknown() {
                output.tell_failure(unknown_json(&error));
            }
            return Err(error.into());
        }
    };
    if output.is_json() {
        let mut object = written_json(&written, trace);
        object.insert("done".into(), true.into());
        if let Some(sum) = sum {
            object.insert("value".into(), sum.to_string().into());
        }
        return output.json(&object.into());
    }
    match sum {
        Some(sum) => {
            trace::print_stages(done, trace, &written.service);
            output.bytes(format!("{sum}\n").as_bytes())
        }
        None if is_addition => {
            let done =
                format!("{done}, but others have changed the key since, so its sum is unknown");
            report_written(&done, &written, trace, output)
        }
        None => report_written(done, &written, trace, output),
    }
}

/// Returns the result of a change whose condition is false, as JSON: what the key holds instead.
fn not_met_json(reading: &Reading, notation: &Notation) -> Map<String, Json> {
    let mut object = Map::new();
    object.insert("done".into(), false.into());
    object.insert("acknowledged".into(), 0.into());
    object.insert("context".into(), reading.context.to_string().into());
    match reading.siblings.as_slice() {
        [] => {}
        [value] => notation.put_value(&mut object, &value.bytes),
        siblings => {
            object.insert("siblings".into(), notation.siblings_json(siblings));
        }
    }
    object
}

/// Returns the result of a change whose outcome is unknown, as JSON.
fn unknown_json(error: &ConditionError) -> Map<String, Json> {
    unresolved_json(match error {
        ConditionError::Unknown { id, .. } => Some(*id),
        _ => None,
    })
}

/// Returns an unknown outcome as JSON, with the id under which the change can be repeated, if there is one.
pub(crate) fn unresolved_json(id: Option<ChangeId>) -> Map<String, Json> {
    let mut object = Map::new();
    object.insert("done".into(), Json::Null);
    if let Some(id) = id {
        object.insert("change_id".into(), id.to_string().into());
    }
    object
}

fn not_met_text(key: &Key, reading: &Reading, notation: &Notation) -> String {
    let key = notation.written_key(key);
    let mut shown_key = shown(&key.partition, "a key");
    if !key.sort.is_empty() {
        shown_key.push_str(&format!(" with the sort key {}", shown(&key.sort, "one")));
    }
    let held = match reading.siblings.as_slice() {
        [] => "has no value".to_owned(),
        [value] => format!("holds {}", shown_value(&value.bytes, notation)),
        siblings => format!("holds {} concurrent values", siblings.len()),
    };
    format!("not written: the condition is false; {shown_key} {held}")
}

/// Returns a stored value for a message: the beginning of an item, and any other value as [`shown`] does.
pub(crate) fn shown_value(stored: &Bytes, notation: &Notation) -> String {
    match notation.schema() {
        Some(_) => excerpt(&String::from_utf8_lossy(&notation.written_value(stored))),
        None => shown(stored, "a value"),
    }
}

/// Returns a key or a value for a message: in quotes, or only `what` it is and its length if it is long or no text.
pub(crate) fn shown(bytes: &[u8], what: &str) -> String {
    match std::str::from_utf8(bytes) {
        Ok(text) if text.chars().count() <= SHOWN_CHARACTERS_MAX => format!("{text:?}"),
        _ => format!("{what} of {} bytes", bytes.len()),
    }
}

#[cfg(test)]
mod tests {
    use quoit_admin::sample::reading;
    use quoit_client::WriteError;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_false_condition_shows_what_the_key_holds() {
        let key = Key { partition: "lock".into(), sort: Bytes::new() };
        let text =
            |values: &[&'static [u8]]| not_met_text(&key, &reading(values), &Notation::default());
        let begin = "not written: the condition is false; \"lock\"";
        assert_eq!(text(&[]), format!("{begin} has no value"));
        assert_eq!(text(&[b"ann\n"]), format!("{begin} holds \"ann\\n\""));
        assert_eq!(text(&[b"\xff\x00"]), format!("{begin} holds a value of 2 bytes"));
        assert_eq!(text(&[b"a", b"b"]), format!("{begin} holds 2 concurrent values"));
        let json = |values: &[&'static [u8]]| {
            Json::from(not_met_json(&reading(values), &Notation::default()))
        };
        let absent = json!({"done": false, "acknowledged": 0, "context": "ab"});
        assert_eq!(json(&[]), absent);
        assert_eq!(json(&[b"\xff"])["value_base64"], "/w==");
        assert_eq!(json(&[b"a", b"b"])["siblings"][1]["value"], "b");
    }

    #[test]
    fn the_outcome_of_a_repeated_change_stays_unknown_if_it_was_not_sent() {
        let id: ChangeId =
            "00112233445566778899aabbccddeeff0011223344556677".parse().expect("it is valid");
        let error = |repeats| {
            not_sent(CommandError::NotDone("no node answers".into()), repeats, Output::new(false))
        };
        assert!(matches!(error(None), CommandError::NotDone(_)));
        assert!(
            matches!(error(Some(id)), CommandError::Unknown(text) if text.contains(&id.to_string()))
        );
    }

    #[test]
    fn an_unknown_outcome_has_the_id_with_which_the_change_can_be_repeated() {
        let digits = "00112233445566778899aabbccddeeff0011223344556677";
        let id = digits.parse().expect("it has 48 hexadecimal digits");
        let unknown = ConditionError::Unknown { id, error: WriteError::Closed };
        assert_eq!(Json::from(unknown_json(&unknown)), json!({"done": null, "change_id": digits}));
        let forgotten = ConditionError::Write(WriteError::Closed);
        assert_eq!(Json::from(unknown_json(&forgotten)), json!({"done": null}));
    }
}
