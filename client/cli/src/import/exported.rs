//! Reads the lines that `quoit export --format jsonl` and `quoit scan --json` write: keys of any bytes, sort
//! keys, siblings and times of expiry.
//!
//! Such a line has exactly the fields of [`item_json`](crate::items::item_json), including the time of the
//! write. Objects with other fields are not treated as exported items, because users have objects with a field
//! `key` too.

use quoit_admin::fields;
use quoit_client::{Expiry, Key};
use serde::Deserialize;

use crate::restoration::StoredValue;

/// Maximum length of a line of an export, in bytes: all siblings of a key have at most 16 MiB, and JSON may
/// need six bytes for a character.
pub(crate) const LINE_BYTES_MAX: usize = 112 << 20;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Line {
    key: Option<String>,
    key_base64: Option<String>,
    sort: Option<String>,
    sort_base64: Option<String>,
    value: Option<String>,
    value_base64: Option<String>,
    written_ms: Option<u64>,
    expires_ms: Option<u64>,
    siblings: Option<Vec<Sibling>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Sibling {
    value: Option<String>,
    value_base64: Option<String>,
    written_ms: Option<u64>,
    expires_ms: Option<u64>,
}

/// Returns the item on a line of an export, or `None` if the line is not one.
pub(crate) fn item(record: &[u8]) -> Option<(Key, Vec<StoredValue>)> {
    let line: Line = serde_json::from_slice(record).ok()?;
    let partition = fields::bytes("key", line.key, line.key_base64).ok()??;
    let sort = fields::bytes("sort", line.sort, line.sort_base64).ok()?.unwrap_or_default();
    let values = match line.siblings {
        Some(siblings) => siblings.into_iter().map(value).collect::<Option<_>>()?,
        None => vec![value(Sibling {
            value: line.value,
            value_base64: line.value_base64,
            written_ms: line.written_ms,
            expires_ms: line.expires_ms,
        })?],
    };
    Some((Key { partition, sort }, values))
}

fn value(sibling: Sibling) -> Option<StoredValue> {
    sibling.written_ms?;
    let bytes = fields::bytes("value", sibling.value, sibling.value_base64).ok()??;
    Some(StoredValue { bytes, expiry: sibling.expires_ms.map_or(Expiry::Never, Expiry::AtMs) })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::items::item_json;
    use proptest::prelude::*;
    use quoit_client::{Context, HybridTime, Item, Value};
    use quoit_ring::WallTime;

    proptest! {
        #[test]
        fn exported_items_are_read_back_unchanged(
            partition: Vec<u8>,
            sort in prop_oneof![Just(Vec::new()), any::<Vec<u8>>(), ".{0,9}".prop_map(String::into_bytes)],
            values in prop::collection::vec((any::<Vec<u8>>(), any::<Option<u32>>()), 0..4),
        ) {
            let time = |ms: u32| HybridTime::at(WallTime(u64::from(ms)));
            let value = |(bytes, expires): &(Vec<u8>, Option<u32>)| Value {
                bytes: bytes.clone().into(),
                expires: expires.map(time),
                written: time(5),
            };
            let key = Key { partition: partition.into(), sort: sort.into() };
            let siblings = values.iter().map(value).collect();
            let line = item_json(&Item { key: key.clone(), siblings, context: Context::none() }, &quoit_admin::Notation::default());
            let stored = |(bytes, expires): (Vec<u8>, Option<u32>)| StoredValue {
                bytes: bytes.into(),
                expiry: expires.map_or(Expiry::Never, |ms| Expiry::AtMs(ms.into())),
            };
            let expected = (key, values.into_iter().map(stored).collect());
            prop_assert_eq!(item(line.to_string().as_bytes()), Some(expected));
        }
    }

    #[test]
    fn other_json_objects_are_not_exported_items() {
        for line in [
            r#"{"key":"k","value":"v"}"#,
            r#"{"key":"k","value":{"a":1},"written_ms":5}"#,
            r#"{"key":"k","value":"v","written_ms":5,"name":"n"}"#,
            r#"{"key":"k","name":"v"}"#,
            r#"{"value":"v","written_ms":5}"#,
            r#"{"key":5,"value":"v","written_ms":5}"#,
            "[]",
            "",
        ] {
            assert_eq!(item(line.as_bytes()), None, "{line}");
        }
    }
}
