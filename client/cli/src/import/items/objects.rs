//! Makes an item of a JSON object.
//!
//! | object | written by |
//! |---|---|
//! | `{"Item": ITEM}` | DynamoDB's export, `quoit export`, `aws dynamodb get-item` |
//! | `ITEM` | `aws dynamodb scan`, in its list `Items`; `quoit export --format raw` |
//! | `{"key": ..., "item": ITEM, "written_ms": ...}` | `quoit export --format jsonl`, `quoit scan --json` |
//! | ordinary JSON, whose values have no types | other programs; read only with `--format jsonl` |

use std::borrow::Cow;
use std::collections::BTreeMap;

use quoit_admin::read_item;
use quoit_client::items::limits::{ITEM_BYTES_MAX, LEVELS_MAX};
use quoit_client::items::{AttributeValue, Item, ValueError};
use serde_json::value::RawValue;

use super::splitter::{Content, Splitter};
use super::{INCREMENTAL, unfit};
use crate::import::json::{NOT_UTF_8, syntax_error};
use crate::import::malformed::Malformed;

type Fields<'a> = BTreeMap<Cow<'a, str>, &'a RawValue>;

/// How the values of an object are written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Dialect {
    /// DynamoDB JSON: each value names its type.
    Typed,
    /// Ordinary JSON. Strings, numbers, booleans, null, arrays and objects become `S`, `N`, `BOOL`, `NULL`, `L` and `M`.
    Ordinary,
}

/// Reads the item in an object that begins on `line`. `key` is the name of the table's partition key.
pub(crate) fn item(
    object: &[u8],
    line: u64,
    key: &str,
    dialect: Dialect,
) -> Result<Item, Malformed> {
    let fields = fields(object, line)?;
    let typed = match exported(&fields) {
        Some(item) => item,
        None if dialect == Dialect::Ordinary => {
            let mut left = ITEM_BYTES_MAX;
            return members(fields, 1, &mut left);
        }
        None if is_change(&fields) && !fields.contains_key(key) => return Err(unfit(INCREMENTAL)),
        None => wrapped(&fields, key).unwrap_or(object),
    };
    read_item(typed).map_err(|error| match typed.len() == object.len() && has_no_types(&fields) {
        true => unfit(format_args!("{error}; or import ordinary JSON with --format jsonl")),
        false => unfit(error),
    })
}

/// Whether a page of `aws dynamodb scan` or `query` says that further pages follow.
pub(crate) fn is_continued(page: &[u8], line: u64) -> Result<bool, Malformed> {
    // The page lacks the lines of its items, so a place in it would be wrong.
    let broken = |_| Malformed::Json("the text around its list Items is broken".to_owned());
    let fields = fields(page, line).map_err(broken)?;
    let has = |name: &str| fields.get(name).is_some_and(|value| value.get() != "null");
    Ok(has("LastEvaluatedKey") || has("NextToken"))
}

/// Whether the first object of a text is an item in DynamoDB JSON, or a change of one.
pub(crate) fn begins_with_item(sample: &[u8], key: &str) -> bool {
    let first = Splitter::new(1, true).take(sample).into_iter().next();
    let Some(Content::Object(object)) = first.map(|piece| piece.content) else { return false };
    fields(&object, 1).is_ok_and(|fields| is_change(&fields))
        || item(&object, 1, key, Dialect::Typed).is_ok_and(|item| !item.is_empty())
}

fn fields(object: &[u8], line: u64) -> Result<Fields<'_>, Malformed> {
    let text = std::str::from_utf8(object).map_err(|_| Malformed::Json(NOT_UTF_8.to_owned()))?;
    serde_json::from_str(text).map_err(|error| {
        let below = error.line().saturating_sub(1);
        let why = syntax_error(text.split('\n').nth(below).unwrap_or_default(), &error);
        Malformed::Json(if below == 0 {
            why
        } else {
            format!("in line {}, {why}", line + below as u64)
        })
    })
}

/// The item in a line of `quoit export --format jsonl`. No attribute in DynamoDB JSON is a bare number.
fn exported<'a>(fields: &Fields<'a>) -> Option<&'a [u8]> {
    let known = ["key", "sort", "item", "written_ms", "expires_ms"];
    let is_export = fields.get("written_ms")?.get().parse::<u64>().is_ok()
        && fields.keys().all(|name| known.contains(&name.as_ref()));
    fields.get("item").filter(|_| is_export).map(|item| item.get().as_bytes())
}

/// The item in `{"Item": ...}`. An item may have an attribute of this name, so the place of the key decides.
fn wrapped<'a>(outer: &Fields<'a>, key: &str) -> Option<&'a [u8]> {
    let inner = outer.get("Item")?.get().as_bytes();
    let is_wrapped = match key {
        "Item" => fields(inner, 1).is_ok_and(|inner| inner.contains_key(key)),
        _ => !outer.contains_key(key),
    };
    is_wrapped.then_some(inner)
}

/// Whether an object is a line of an incremental export.
fn is_change(fields: &Fields<'_>) -> bool {
    let metadata = fields.get("Metadata");
    fields.contains_key("Keys")
        && metadata.is_some_and(|it| it.get().contains("WriteTimestampMicros"))
}

fn has_no_types(fields: &Fields<'_>) -> bool {
    fields.values().any(|value| !value.get().starts_with('{'))
}

/// Converts the fields of ordinary JSON. `left` is the number of values that may still be kept: each has at least one
/// byte of the item's size.
fn members(fields: Fields<'_>, level: usize, left: &mut usize) -> Result<Item, Malformed> {
    fields.into_iter().map(|(name, json)| Ok((name, value(json.get(), level, left)?))).collect()
}

fn value(json: &str, level: usize, left: &mut usize) -> Result<AttributeValue, Malformed> {
    let invalid = |error: ValueError| unfit(format_args!("the item is invalid: {error}"));
    let broken = |error: serde_json::Error| Malformed::Json(error.to_string());
    *left = left.checked_sub(1).ok_or_else(|| invalid(ValueError::TooLarge))?;
    if level > LEVELS_MAX {
        return Err(invalid(ValueError::TooDeep));
    }
    Ok(match json.as_bytes().first() {
        Some(b'"') => serde_json::from_str::<String>(json).map_err(broken)?.into(),
        Some(b'{') => members(serde_json::from_str(json).map_err(broken)?, level + 1, left)?.into(),
        Some(b'[') => {
            let elements: Vec<&RawValue> = serde_json::from_str(json).map_err(broken)?;
            let values = elements.iter().map(|element| value(element.get(), level + 1, left));
            AttributeValue::List(values.collect::<Result<_, _>>()?)
        }
        Some(b'n') => AttributeValue::Null,
        Some(b't' | b'f') => (json == "true").into(),
        // The digits are read from the text, because a float would round them.
        _ => AttributeValue::Number(
            json.parse().map_err(|error| invalid(ValueError::Number(error)))?,
        ),
    })
}
