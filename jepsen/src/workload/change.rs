//! What the workloads with `register` tables have in common: reads, plain writes and compare-and-sets of
//! numbers, and how changes end.

use bytes::Bytes;
use quoit_client::{
    ConditionError, Context, IntoKey, Key, KeyAction, KeyCondition, Table, Value as Stored,
    with_sources,
};

use super::encoding::{decode, encode, name};
use super::request::{Completion, Request};
use crate::history::Value;

/// A compare-and-set from one value to another; nil stands for a key without a value.
pub(super) fn compare_and_set(key: i64, expected: Option<i64>, new: Option<i64>) -> Request {
    let value = Value::List(vec![Value::from(expected), Value::from(new)]);
    Request { f: "cas", key, value }
}

/// Sends a read, a write of a number, or a compare-and-set.
pub(super) async fn perform(request: &Request, table: &Table) -> Completion {
    let encoded = |number| encode(&[number]);
    perform_on(name(request.key).into_key(), request, table, encoded, number).await
}

/// Like [`perform`], for any form of keys and values. `encode` makes the value of a number, and `found` reverses that.
pub(super) async fn perform_on(
    key: Key,
    request: &Request,
    table: &Table,
    encode: impl Fn(i64) -> Bytes,
    found: fn(&[Stored]) -> Value,
) -> Completion {
    let encoded = |value: &Value| value.as_int().map(&encode);
    if let Some([expected, new]) = request.value.as_list() {
        let condition = encoded(expected).map_or(KeyCondition::Absent, KeyCondition::Value);
        let action = encoded(new).map_or(KeyAction::Delete, KeyAction::put);
        return completion(table.change(key, condition, action).await, found);
    }
    if let Some(value) = encoded(&request.value) {
        let written: Completion = table.put(key, value, &Context::none()).await.into();
        return match written {
            Completion::Written(_) => Completion::Done,
            other => other,
        };
    }
    match table.get(key).await {
        Ok(reading) => Completion::Read(found(&reading.siblings), None),
        Err(error) => error.into(),
    }
}

/// How a change ended. `found` converts what the key held, if the condition was false.
pub(super) fn completion<T>(
    outcome: Result<T, ConditionError>,
    found: impl FnOnce(&[Stored]) -> Value,
) -> Completion {
    match outcome {
        Ok(_) => Completion::Done,
        Err(ConditionError::NotMet(reading)) => Completion::NotMet(found(&reading.siblings)),
        Err(error) => failure(&error),
    }
}

/// How a change ended that has got no answer.
pub(super) fn failure(error: &ConditionError) -> Completion {
    let text = with_sources(error);
    if error.is_unknown() { Completion::Info(text) } else { Completion::Fail(text) }
}

/// What the key held after a request, as far as the completion tells; nil if the key had no value.
pub(super) fn held<'a>(request: &'a Request, completion: &'a Completion) -> Option<&'a Value> {
    match completion {
        Completion::Read(value, _) | Completion::NotMet(value) => Some(value),
        Completion::Done => match request.value.as_list() {
            Some([_, new]) => Some(new),
            _ => Some(&request.value),
        },
        Completion::Written(_)
        | Completion::Refused(_)
        | Completion::Fail(_)
        | Completion::Info(_) => None,
    }
}

/// The number that a key holds; nil if the key has no value. Several values become -1, which no process
/// writes, so the checker reports them.
fn number(siblings: &[Stored]) -> Value {
    match siblings {
        [] => Value::Nil,
        [stored] => Value::Int(*decode(stored).first().unwrap_or(&-1)),
        _ => Value::Int(-1),
    }
}
