//! The operations of a batch: reads the lines of its request.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use quoit_admin::fields::{self, given};
use quoit_admin::{KeyChange, Notation, Unfit, WrittenEdit};
use quoit_client::{ChangeId, Context, Key, KeyAction, KeyCondition};
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Value as Json, json};

use crate::changes::{add_action, change_id, put_action};
use crate::edit;
use crate::problem::Problem;
use crate::query::ttl_of;
use crate::tag::{context_of, context_text, unchanged};

/// A line of the request, as JSON.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with op and key")]
struct OperationJson {
    op: Verb,
    key: Option<String>,
    key_base64: Option<String>,
    sort: Option<String>,
    sort_base64: Option<String>,
    value: Option<String>,
    value_base64: Option<String>,
    /// The value as a JSON document, as tables with a schema show it.
    item: Option<Box<RawValue>>,
    edit: Option<Box<RawValue>>,
    context: Option<String>,
    ttl: Option<f64>,
    #[serde(default, deserialize_with = "fields::given_whole_number")]
    amount: Option<i64>,
    #[serde(default, deserialize_with = "given")]
    if_absent: Option<bool>,
    #[serde(default, deserialize_with = "given")]
    if_value: Option<String>,
    #[serde(default, deserialize_with = "given")]
    if_value_base64: Option<String>,
    #[serde(default, deserialize_with = "given")]
    if_context: Option<String>,
    #[serde(default, deserialize_with = "given")]
    repeats: Option<String>,
    /// The last line of a list of keys may have this field, and programs turn such lines into operations.
    #[serde(rename = "cursor")]
    _cursor: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Verb {
    Get,
    Put,
    Delete,
    Add,
    Edit,
}

/// The operation of a line.
#[derive(Debug, PartialEq)]
pub(super) enum Operation {
    Get(Key),
    Put {
        key: Key,
        value: Bytes,
        context: Context,
        ttl: Option<Duration>,
    },
    Delete {
        key: Key,
        context: Option<Context>,
    },
    /// A write with a condition, an addition, or the repetition of one of these.
    Change {
        key: Key,
        change: KeyChange,
    },
    Edit {
        key: Key,
        edit: WrittenEdit,
        repeats: Option<ChangeId>,
    },
}

impl Operation {
    pub(super) fn key(&self) -> &Key {
        let (Self::Get(key)
        | Self::Put { key, .. }
        | Self::Delete { key, .. }
        | Self::Change { key, .. }
        | Self::Edit { key, .. }) = self;
        key
    }

    /// The operation with its key and its values in the form in which the table stores them.
    pub(super) fn stored(mut self, notation: &Notation) -> Result<Self, Unfit> {
        if matches!(&self, Self::Change { change, .. } if change.action.adds()) {
            notation.check_addition()?;
        }
        let (Self::Get(key)
        | Self::Put { key, .. }
        | Self::Delete { key, .. }
        | Self::Change { key, .. }
        | Self::Edit { key, .. }) = &mut self;
        *key = notation.stored_key(key.clone())?;
        match &mut self {
            Self::Put { key, value, ttl, .. } => {
                notation.check_ttl(ttl.is_some())?;
                *value = notation.stored_value(key, value.clone())?;
            }
            Self::Change { key, change } => {
                notation.store_change(key, &mut change.condition, &mut change.action)?;
            }
            Self::Get(_) | Self::Delete { .. } | Self::Edit { .. } => {}
        }
        Ok(self)
    }
}

/// Reads a line of the request.
pub(super) fn read(line: &[u8]) -> Result<Operation, Problem> {
    let mut given: OperationJson = serde_json::from_slice(line)
        .map_err(|error| Problem::invalid(format!("the line is not a valid operation: {error}")))?;
    let condition = condition(&mut given)?;
    let repeats = given.repeats.as_deref().map(change_id).transpose()?;
    let partition = bytes("key", given.key, given.key_base64)?
        .ok_or_else(|| Problem::invalid("the line has no key"))?;
    let sort = bytes("sort", given.sort, given.sort_base64)?.unwrap_or_default();
    let key = Key { partition, sort };
    let value = match (bytes("value", given.value, given.value_base64)?, given.item) {
        (Some(_), Some(_)) => return Err(Problem::invalid("give either value or item, not both")),
        (value, item) => value.or(item.map(|item| item.get().to_owned().into())),
    };
    // An empty context is the same as none.
    let context = given.context.as_deref().map(context_of).transpose()?;
    let context = context.filter(|context| !context.as_bytes().is_empty());
    let ttl = given.ttl.map(ttl_of).transpose();
    let ttl = ttl.map_err(|range| Problem::invalid(format!("ttl: {range}")))?;
    let only = |field: &str, verbs: &str| Problem::invalid(format!("{field} is only for {verbs}"));
    if given.amount.is_some() && given.op != Verb::Add {
        return Err(only("amount", "add"));
    }
    if given.edit.is_some() && given.op != Verb::Edit {
        return Err(only("edit", "the op edit"));
    }
    let is_change = condition.is_some() || repeats.is_some();
    match (given.op, value) {
        (Verb::Edit, value) => match given.edit {
            Some(json)
                if value.is_none() && ttl.is_none() && context.is_none() && condition.is_none() =>
            {
                Ok(Operation::Edit { key, edit: edit::read(json.get().as_bytes())?, repeats })
            }
            _ => {
                Err(Problem::invalid("the op edit has a key, the field edit, and perhaps repeats"))
            }
        },
        (Verb::Put, None) => Err(Problem::invalid("the line has no value")),
        (Verb::Get | Verb::Delete | Verb::Add, Some(_)) => Err(only("value", "put")),
        (Verb::Get | Verb::Delete, None) if ttl.is_some() => Err(only("ttl", "put and add")),
        (Verb::Get | Verb::Add, None) if context.is_some() => {
            Err(only("context", "put and delete"))
        }
        (Verb::Get, None) if is_change => {
            Err(Problem::invalid("conditions and repeats are only for put, delete and add"))
        }
        (Verb::Get, None) => Ok(Operation::Get(key)),
        _ if is_change && context.is_some() => {
            Err(Problem::invalid("context does not go with a condition or repeats: use if_context"))
        }
        (Verb::Put, Some(value)) if is_change => {
            Ok(change(key, condition, put_action(value, ttl), repeats))
        }
        (Verb::Put, Some(value)) => {
            Ok(Operation::Put { key, value, context: context.unwrap_or_default(), ttl })
        }
        (Verb::Delete, None) if is_change => Ok(change(key, condition, KeyAction::Delete, repeats)),
        (Verb::Delete, None) => Ok(Operation::Delete { key, context }),
        (Verb::Add, None) => {
            Ok(change(key, condition, add_action(given.amount.unwrap_or(1), ttl), repeats))
        }
    }
}

fn change(
    key: Key,
    condition: Option<KeyCondition>,
    action: KeyAction,
    repeats: Option<ChangeId>,
) -> Operation {
    let condition = condition.unwrap_or(KeyCondition::Any);
    Operation::Change { key, change: KeyChange { condition, action, repeats } }
}

/// Takes the condition out of a line; `None` if the line has none.
fn condition(given: &mut OperationJson) -> Result<Option<KeyCondition>, Problem> {
    let value = bytes("if_value", given.if_value.take(), given.if_value_base64.take())?;
    let context = given.if_context.as_deref().map(context_of).transpose()?;
    let all = [
        (given.if_absent == Some(true)).then_some(KeyCondition::Absent),
        value.map(KeyCondition::Value),
        context.as_ref().map(unchanged),
    ];
    let mut all = all.into_iter().flatten();
    let condition = all.next();
    match all.next() {
        None => Ok(condition),
        Some(_) => Err(Problem::invalid("give only one of if_absent, if_value and if_context")),
    }
}

/// The bytes of a field that is given either as text or in base64.
fn bytes(
    name: &str,
    text: Option<String>,
    base64: Option<String>,
) -> Result<Option<Bytes>, Problem> {
    fields::bytes(name, text, base64).map_err(Problem::invalid)
}

/// Greatest number of seconds that a JSON number (a double) represents to the nanosecond.
const EXACT_SECONDS_MAX: f64 = 1e6;

/// Checks the reading of a line, for [`crate::decoding`]: if the line is valid, the same operation with all bytes
/// in base64 must read the same.
pub(crate) fn check_reading(line: &[u8]) {
    edit::check_reading(line);
    if let Ok(operation) = read(line) {
        let _ = operation.stored(&quoit_admin::sample::notation("id:N", Some("part:B")));
    }
    let Ok(operation) = read(line) else { return };
    let given = |key: &Key| {
        let (partition, sort) = (STANDARD.encode(&key.partition), STANDARD.encode(&key.sort));
        json!({ "key_base64": partition, "sort_base64": sort })
    };
    let mut again = given(operation.key());
    match &operation {
        Operation::Get(_) => again["op"] = "get".into(),
        Operation::Put { value, context, ttl, .. } => {
            again["op"] = "put".into();
            again["value_base64"] = STANDARD.encode(value).into();
            again["context"] = context_text(context).into();
            again["ttl"] = ttl.map(|ttl| ttl.as_secs_f64()).into();
        }
        Operation::Delete { context, .. } => {
            again["op"] = "delete".into();
            again["context"] = context.as_ref().map(context_text).into();
        }
        Operation::Change { change, .. } => put_change(&mut again, change),
        // An edit has no bytes in base64.
        Operation::Edit { .. } => return,
    }
    if again["ttl"].as_f64().is_some_and(|ttl| ttl > EXACT_SECONDS_MAX) {
        return;
    }
    let again = read(again.to_string().as_bytes());
    assert!(again.is_ok_and(|again| again == operation), "a line says the same in base64");
}

/// Adds a change to the line of [`check_reading`].
fn put_change(line: &mut Json, change: &KeyChange) {
    if let Some(id) = change.repeats {
        line["repeats"] = id.to_string().into();
    }
    match &change.condition {
        KeyCondition::Any => {}
        KeyCondition::Absent => line["if_absent"] = true.into(),
        KeyCondition::Present => unreachable!("no line has this condition"),
        KeyCondition::Value(value) => line["if_value_base64"] = STANDARD.encode(value).into(),
        KeyCondition::Context(context) => {
            line["if_context"] = context_text(&Context::from_bytes(context.clone())).into();
        }
    }
    match &change.action {
        KeyAction::Put { value, ttl_ms, .. } => {
            line["op"] = "put".into();
            line["value_base64"] = STANDARD.encode(value).into();
            line["ttl"] = ttl_ms.map(|ttl_ms| ttl_ms as f64 / 1_000.0).into();
        }
        KeyAction::Delete => line["op"] = "delete".into(),
        KeyAction::Add(amount) => {
            line["op"] = "add".into();
            line["amount"] = (*amount).into();
        }
        KeyAction::AddExpiring { amount, ttl_ms } => {
            line["op"] = "add".into();
            line["amount"] = (*amount).into();
            line["ttl"] = (*ttl_ms as f64 / 1_000.0).into();
        }
        KeyAction::Keep | KeyAction::PutExpiring { .. } => unreachable!("no line has this action"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(partition: &'static [u8], sort: &'static [u8]) -> Key {
        Key { partition: partition.into(), sort: sort.into() }
    }

    #[test]
    fn operations_are_read() {
        assert_eq!(
            read(br#"{"op": "get", "key": "k", "sort_base64": "/w=="}"#),
            Ok(Operation::Get(key(b"k", b"\xff")))
        );
        let put = br#"{"op":"put","key_base64":"AA==","value":"v","context":"AP8","ttl":1.5}"#;
        let expected = Operation::Put {
            key: key(b"\0", b""),
            value: "v".into(),
            context: Context::from_bytes(vec![0, 255]),
            ttl: Some(Duration::from_millis(1_500)),
        };
        assert_eq!(read(put), Ok(expected));
        let delete = Operation::Delete { key: key(b"k", b""), context: None };
        assert_eq!(read(br#"{"op":"delete","key":"k"}"#), Ok(delete));
    }

    #[test]
    fn a_condition_an_addition_and_a_repetition_make_a_change() {
        let id = "00112233445566778899aabbccddeeff0011223344556677";
        let repeated = format!(r#"{{"op":"add","key":"k","repeats":"{id}"}}"#);
        let put = |ttl_ms| KeyAction::Put { value: "v".into(), checksum: 0, ttl_ms };
        let context = || KeyCondition::Context(Bytes::from_static(b"\0\xff"));
        for (line, condition, action, repeats) in [
            (
                r#"{"op":"put","key":"k","value":"v","ttl":1.5,"if_absent":true}"#,
                KeyCondition::Absent,
                put(Some(1_500)),
                None,
            ),
            (
                r#"{"op":"put","key":"k","value":"v","if_value_base64":"/w=="}"#,
                KeyCondition::Value(Bytes::from_static(b"\xff")),
                put(None),
                None,
            ),
            (r#"{"op":"delete","key":"k","if_context":"AP8"}"#, context(), KeyAction::Delete, None),
            (r#"{"op":"add","key":"k","amount":-2}"#, KeyCondition::Any, KeyAction::Add(-2), None),
            (r#"{"op":"add","key":"k","amount":2.0}"#, KeyCondition::Any, KeyAction::Add(2), None),
            (repeated.as_str(), KeyCondition::Any, KeyAction::Add(1), id.parse().ok()),
        ] {
            let change = KeyChange { condition, action, repeats };
            let expected = Operation::Change { key: key(b"k", b""), change };
            assert_eq!(read(line.as_bytes()), Ok(expected), "{line}");
            check_reading(line.as_bytes());
        }
    }

    #[test]
    fn an_invalid_line_gets_a_problem_that_names_the_mistake() {
        for (line, why) in [
            ("nonsense", "not a valid operation"),
            ("{}", "op"),
            (r#"{"op":"get"}"#, "no key"),
            (r#"{"op":"steal","key":"k"}"#, "steal"),
            (r#"{"op":"put","key":"k"}"#, "no value"),
            (r#"{"op":"get","key":"k","value":"v"}"#, "for put"),
            (r#"{"op":"delete","key":"k","ttl":1}"#, "for put"),
            (r#"{"op":"get","key":"k","context":"AP8"}"#, "for put and delete"),
            (r#"{"op":"get","key":"k","key_base64":"aw=="}"#, "not both"),
            (r#"{"op":"get","key_base64":"a"}"#, "not valid base64"),
            (r#"{"op":"put","key":"k","value":"v","ttl":0}"#, "ttl"),
            (r#"{"op":"put","key":"k","value":"v","context":"="}"#, "context"),
            (r#"{"op":"get","key":"k","sorted":true}"#, "sorted"),
            (r#"{"op":"get","key":"k","if_absent":true}"#, "only for put"),
            (r#"{"op":"put","key":"k","value":"v","amount":1}"#, "for add"),
            (r#"{"op":"add","key":"k","amount":1.5}"#, "1.5"),
            (r#"{"op":"add","key":"k","repeats":"7"}"#, "change_id"),
            (r#"{"op":"add","key":"k","context":"AP8","if_absent":true}"#, "for put and delete"),
            (r#"{"op":"delete","key":"k","context":"AP8","if_value":"v"}"#, "if_context"),
            (r#"{"op":"delete","key":"k","if_absent":true,"if_value":"v"}"#, "only one"),
            (r#"{"op":"put","key":"k","value":"v","if_value":null}"#, "null"),
        ] {
            let problem = read(line.as_bytes()).expect_err(line);
            let text = serde_json::to_string(&problem.document()).unwrap();
            assert!(text.contains(why), "{line}: {text}");
        }
    }
}
