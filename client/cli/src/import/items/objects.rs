//! Makes an item of a JSON object.
//!
//! | object | written by |
//! |---|---|
//! | `{"Item": ITEM}` | DynamoDB's export, `quoit export`, `aws dynamodb get-item` |
//! | `ITEM` | `aws dynamodb scan`, in its list `Items`; `quoit export --format raw` |
//! | `{"key": ..., "item": ITEM, "written_ms": ...}` | `quoit export --format jsonl`, `quoit scan --json` |
//! | `{"PutRequest": {"Item": ITEM}}`, and an item with the types of Data Pipeline | see [`tools`] |
//! | ordinary JSON, whose values have no types | other programs; read only with `--format jsonl` |

use std::borrow::Cow;
use std::collections::BTreeMap;

use quoit_admin::read_item;
use quoit_client::items::limits::{ITEM_BYTES_MAX, LEVELS_MAX};
use quoit_client::items::{AttributeValue, Item, ValueError};
use serde_json::value::RawValue;

use super::splitter::{Content, Splitter};
use super::{INCREMENTAL, tools, unfit};
use crate::import::json::{NOT_UTF_8, repeated_names, syntax_error};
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
        None if fields.len() == 1 && fields.contains_key("DeleteRequest") => {
            return Err(unfit("it is a DeleteRequest, and an import only stores items"));
        }
        None => match fields.get("PutRequest").filter(|_| fields.len() == 1) {
            Some(request) => wrapped(&self::fields(request.get().as_bytes(), line)?, key),
            None => wrapped(&fields, key),
        }
        .unwrap_or(object),
    };
    // Readers of DynamoDB JSON skip members that they do not know, so the types of Data Pipeline only seem to be missing.
    let read = read_item(typed)
        .or_else(|error| read_item(tools::of_pipeline(typed).ok_or(error)?.as_bytes()));
    read.map_err(|error| match typed.len() == object.len() && has_no_types(&fields) {
        true => unfit(format_args!("{error}; or import ordinary JSON with --format jsonl")),
        false => unfit(error),
    })
}

/// Items, each with its line.
pub(crate) type Items = Vec<(u64, Result<Item, Malformed>)>;

/// The content of an object.
pub(crate) struct Found {
    pub(crate) items: Items,
    /// A sentence about what else the object has.
    pub(crate) left_out: Option<String>,
}

/// Like [`item`], but the object may also be a batch or a model with the items of `table`.
pub(crate) fn items(object: &[u8], line: u64, key: &str, dialect: Dialect, table: &str) -> Found {
    let one = |item| Found { items: vec![(line, item)], left_out: None };
    if let Some(name) = repeated_names(object).pop() {
        return one(Err(Malformed::RepeatedName(name)));
    }
    let itself = item(object, line, key, dialect);
    let may_contain = itself.is_err() && dialect == Dialect::Typed;
    let contained = match may_contain.then(|| tools::contained(object, table)).flatten() {
        None => return one(itself),
        Some(Err(why)) => return one(Err(why)),
        Some(Ok(contained)) => contained,
    };
    let line_ends = Vec::from_iter(memchr::memchr_iter(b'\n', object));
    let read = |inner: &str| {
        let at = inner.as_ptr().addr() - object.as_ptr().addr();
        let line = line + line_ends.partition_point(|end| *end < at) as u64;
        (line, item(inner.as_bytes(), line, key, dialect))
    };
    Found { items: contained.objects.into_iter().map(read).collect(), left_out: contained.left_out }
}

/// Reads a value in ordinary JSON.
pub(super) fn ordinary_value(json: &str) -> Result<AttributeValue, Malformed> {
    let json: &RawValue = serde_json::from_str(json).map_err(|error| {
        unfit(format_args!("the JSON is broken: {}", syntax_error(json, &error)))
    })?;
    if let Some(name) = repeated_names(json.get().as_bytes()).pop() {
        return Err(Malformed::RepeatedName(name));
    }
    value(json.get(), 1, &mut { ITEM_BYTES_MAX })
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
        || (tools::contained(&object, "").is_some()
            && fields(&object, 1).is_ok_and(|it| !it.contains_key(key)))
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
