//! JSON documents in a tracked `register` table: reads, plain writes, and compare-and-sets that replace or delete the value
//! that any process has met last.
//!
//! Each value is written once, and each deletion names its value. So the checker can tell the write of each event.

use bytes::Bytes;
use fastrand::Rng;
use quoit_client::{IntoKey, Key, Table, Value as Stored};

use super::allocation::Allocation;
use super::cas::LastValues;
use super::change::{compare_and_set, perform_on};
use super::encoding::name;
use super::request::{Completion, Request};
use crate::history::Value;
use crate::indexes::{document, partition_of};

/// Percentages of reads, deletions and compare-and-sets. The rest are plain writes.
const READS_PERCENT: u8 = 20;
const DELETES_PERCENT: u8 = 10;
const SWAPS_PERCENT: u8 = 30;

pub(super) fn next(allocation: &Allocation, last: &LastValues, random: &mut Rng) -> Request {
    let key = allocation.key(random);
    match (random.u8(..100), last.get(key)) {
        (draw, _) if draw < READS_PERCENT => Request::read(key),
        (draw, held @ Some(_)) if draw < READS_PERCENT + DELETES_PERCENT => {
            compare_and_set(key, held, None)
        }
        (draw, held @ Some(_)) if draw < READS_PERCENT + DELETES_PERCENT + SWAPS_PERCENT => {
            compare_and_set(key, held, Some(allocation.unique()))
        }
        _ => Request { f: "write", key, value: Value::Int(allocation.unique()) },
    }
}

pub(super) async fn perform(request: &Request, table: &Table) -> Completion {
    let key = (name(partition_of(request.key)), name(request.key)).into_key();
    let encode = |value| Bytes::from(document(request.key, value).to_string());
    perform_on(key, request, table, encode, held).await
}

/// The number of a stored key of any tracked workload; -1, which no process uses, for another key.
pub(crate) fn key_number(key: &Key) -> i64 {
    let name = if key.sort.is_empty() { &key.partition } else { &key.sort };
    let digits = str::from_utf8(name).ok().and_then(|name| name.strip_prefix('k'));
    digits.and_then(|digits| digits.parse().ok()).unwrap_or(-1)
}

/// The number of a stored value of any tracked workload; -1, which no process writes, for another value.
pub(crate) fn value_number(bytes: &[u8]) -> i64 {
    let json: serde_json::Value = serde_json::from_slice(bytes).unwrap_or_default();
    json.get("value").unwrap_or(&json).as_i64().unwrap_or(-1)
}

/// The number that a key holds: nil without a value, and -1 with several.
pub(crate) fn held(siblings: &[Stored]) -> Value {
    match siblings {
        [] => Value::Nil,
        [stored] => Value::Int(value_number(&stored.bytes)),
        _ => Value::Int(-1),
    }
}
