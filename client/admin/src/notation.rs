//! How people and programs write the keys and the values of a table, in the commands and in the HTTP API.
//!
//! In most tables, keys and values are bytes, and are stored as they are written. In a table with a schema, a value is an
//! item in DynamoDB JSON. A key is written like the content of its attribute there: a string as it is, a number in
//! decimal digits, and a binary value in base64.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use quoit_client::items::json::JsonError;
use quoit_client::items::limits::excerpt;
use quoit_client::items::{AttributeValue, Item, KeyError, Number, ValueError};
use quoit_client::{
    ItemRules, Key, KeyAction, KeyCondition, SchemaKey, SchemaKeyType, TableSchema,
};
use quoit_ring::Table;
use quoit_ring::tracking::Tracking;
use serde_json::{Map, Value as Json};

use crate::json::{key_json, put_bytes};
use crate::text::{safe_json, safe_text};

/// Converts the keys and the values of one table between their written and their stored form. The default is the notation
/// of tables without a schema, which changes nothing.
#[derive(Debug, Clone, Default)]
pub struct Notation {
    schema: Option<Arc<TableSchema>>,
    tracking: Option<Arc<Tracking>>,
}

/// Why a key, an item or an edit does not fit its table. Nothing was sent. The text is safe to show on a terminal.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Unfit(String);

impl Notation {
    /// The notation of a table.
    pub fn of(table: &Table) -> Self {
        Self { schema: table.schema.clone(), tracking: table.tracking.clone() }
    }

    /// The schema of the table, if it has one.
    pub fn schema(&self) -> Option<&TableSchema> {
        self.schema.as_deref()
    }

    /// The stored form of the key of one item. An empty sort key stands for none.
    pub fn stored_key(&self, written: Key) -> Result<Key, Unfit> {
        let Some(schema) = self.schema() else { return Ok(written) };
        let partition = &schema.keys.partition;
        let mut key = Item::new();
        key.insert(&partition.name, key_value(partition, &written.partition)?);
        match (&schema.keys.sort, written.sort.is_empty()) {
            (None, true) => {}
            (None, false) => return Err(has_no_sort_key()),
            (Some(sort), true) => {
                return Err(Unfit::new(format_args!(
                    "the items of this table have the sort key {sort}: name its value too"
                )));
            }
            (Some(sort), false) => drop(key.insert(&sort.name, key_value(sort, &written.sort)?)),
        }
        ItemRules::of(schema).keys.encode_key(&key).map(Key::from).map_err(Unfit::new)
    }

    /// The stored form of a partition key.
    pub fn stored_partition(&self, written: Bytes) -> Result<Bytes, Unfit> {
        let Some(schema) = self.schema() else { return Ok(written) };
        stored_part(&schema.keys.partition, &written)
    }

    /// The stored form of a sort key that bounds a range. The empty key is less than all others, whatever their type.
    pub fn stored_bound(&self, written: Bytes) -> Result<Bytes, Unfit> {
        let Some(schema) = self.schema().filter(|_| !written.is_empty()) else {
            return Ok(written);
        };
        stored_part(schema.keys.sort.as_ref().ok_or_else(has_no_sort_key)?, &written)
    }

    /// The stored form of a value that is to be written under a stored key.
    pub fn stored_value(&self, key: &Key, written: Bytes) -> Result<Bytes, Unfit> {
        match self.schema() {
            Some(_) => {
                self.item_to_write(key, &written)?.encode().map(Bytes::from).map_err(Unfit::new)
            }
            None => Ok(written),
        }
    }

    /// The stored form of a value with which a condition compares. Equal items have equal stored forms.
    pub fn compared_value(&self, key: &Key, written: Bytes) -> Result<Bytes, Unfit> {
        match self.schema() {
            Some(schema) => {
                item_under(schema, key, &written)?.encode().map(Bytes::from).map_err(Unfit::new)
            }
            None => Ok(written),
        }
    }

    /// Gives the values in a change of a stored key their stored form, and refuses what the table cannot do.
    pub fn store_change(
        &self,
        key: &Key,
        condition: &mut KeyCondition,
        action: &mut KeyAction,
    ) -> Result<(), Unfit> {
        if action.adds() {
            self.check_addition()?;
        }
        if let KeyCondition::Value(value) = condition {
            *value = self.compared_value(key, value.clone())?;
        }
        if let KeyAction::Put { value, ttl_ms, .. } = action {
            self.check_ttl(ttl_ms.is_some())?;
            *value = self.stored_value(key, value.clone())?;
        }
        Ok(())
    }

    /// Reads an item that is to be written under a stored key. The item may leave out its key attributes.
    pub(crate) fn item_to_write(&self, key: &Key, json: &[u8]) -> Result<Item, Unfit> {
        let schema = self.required_schema()?;
        let item = item_under(schema, key, json)?;
        let indexes = self.tracking.as_ref().map_or(&[][..], |tracking| &tracking.indexes);
        ItemRules::of(schema).with_indexes(indexes).check(&item).map_err(Unfit::new)?;
        Ok(item)
    }

    /// The schema, for an edit.
    pub(crate) fn required_schema(&self) -> Result<&TableSchema, Unfit> {
        self.schema().ok_or_else(|| {
            Unfit::new(
                "the table has no schema, so its values are no items and cannot be edited: create a table with \
                 key attributes",
            )
        })
    }

    /// Refuses an addition in a table with a schema.
    pub fn check_addition(&self) -> Result<(), Unfit> {
        self.schema().map_or(Ok(()), |_| {
            Err(Unfit::new(
                "the table has a schema, so its values are items and no numbers: add to an attribute with an \
                 edit, such as ADD visits :one",
            ))
        })
    }

    /// Refuses a write with a time to live in a table with a schema.
    pub fn check_ttl(&self, has_ttl: bool) -> Result<(), Unfit> {
        let Some(schema) = self.schema().filter(|_| has_ttl) else { return Ok(()) };
        let remedy = match &schema.expiry_attribute {
            Some(name) => format!("set the attribute {name:?} to a number of seconds since 1970"),
            None => "name one with `quoit tables alter --ttl-attribute`".to_owned(),
        };
        Err(Unfit::new(format_args!(
            "the table has a schema, so a write has no time to live, and items expire by an attribute: {remedy}"
        )))
    }

    /// The written form of a stored key. A part that is no key of this table stays as it is.
    pub fn written_key(&self, stored: &Key) -> Key {
        let Some(schema) = self.schema() else { return stored.clone() };
        Key {
            partition: written_part(Some(&schema.keys.partition), &stored.partition),
            sort: written_part(schema.keys.sort.as_ref(), &stored.sort),
        }
    }

    /// The written form of a stored value. An item is one line of text that is safe to show on a terminal.
    pub fn written_value(&self, stored: &Bytes) -> Bytes {
        self.item(stored).map_or_else(|| stored.clone(), |item| safe_json(item.to_json()).into())
    }

    /// The item of a stored value; `None` if the table has no schema, or if the item has a later format.
    pub fn item(&self, stored: &[u8]) -> Option<Item> {
        self.schema().and_then(|_| Item::decode(stored).ok())
    }

    /// A stored key as JSON. An empty sort key is left out.
    pub fn key_json(&self, stored: &Key) -> Map<String, Json> {
        key_json(&self.written_key(stored))
    }

    /// Adds a stored value to a JSON object: an item under `item`, and bytes under `value` or `value_base64`.
    pub fn put_value(&self, object: &mut Map<String, Json>, stored: &[u8]) {
        match self.item(stored) {
            Some(item) => drop(object.insert("item".to_owned(), item_json(&item))),
            None => put_bytes(object, "value", stored),
        }
    }

    /// Like [`Notation::put_value`], with the times at which the value was written and expires, in milliseconds since 1970.
    pub fn put_sibling(&self, object: &mut Map<String, Json>, value: &quoit_client::Value) {
        self.put_value(object, &value.bytes);
        object.insert("written_ms".into(), value.written.wall().0.into());
        if let Some(expires) = value.expires {
            object.insert("expires_ms".into(), expires.wall().0.into());
        }
    }

    /// Stored values as JSON, each with the fields of [`Notation::put_sibling`].
    pub fn siblings_json(&self, siblings: &[quoit_client::Value]) -> Json {
        let objects = siblings.iter().map(|value| {
            let mut object = Map::new();
            self.put_sibling(&mut object, value);
            object
        });
        objects.collect()
    }
}

impl From<Arc<TableSchema>> for Notation {
    fn from(schema: Arc<TableSchema>) -> Self {
        Self { schema: Some(schema), tracking: None }
    }
}

impl Unfit {
    pub(crate) fn new(reason: impl std::fmt::Display) -> Self {
        Self(safe_text(&reason.to_string()).into_owned())
    }
}

/// An item as DynamoDB JSON.
pub fn item_json(item: &Item) -> Json {
    serde_json::to_value(item).expect("all keys of the maps are strings")
}

/// Reads an item in DynamoDB JSON.
///
/// # Errors
/// The reason shows what DynamoDB JSON looks like, if the text is something else.
pub fn read_item(json: &[u8]) -> Result<Item, Unfit> {
    // Editors on Windows begin a file with a byte order mark.
    Item::from_json(json.strip_prefix("\u{feff}".as_bytes()).unwrap_or(json)).map_err(|error| {
        match error {
            JsonError::Serialization(_) | JsonError::Validation(ValueError::NoType) => {
                Unfit::new(format_args!(
                    "the item is not in DynamoDB JSON ({error}): give each value its type, as in \
             {{\"city\": {{\"S\": \"Oslo\"}}, \"year\": {{\"N\": \"2026\"}}}}"
                ))
            }
            JsonError::Validation(error) => {
                Unfit::new(format_args!("the item is invalid: {error}"))
            }
        }
    })
}

/// Reads an item, and gives it the key attributes that it lacks.
fn item_under(schema: &TableSchema, key: &Key, json: &[u8]) -> Result<Item, Unfit> {
    let mut item = read_item(json)?;
    let attributes = ItemRules::of(schema).keys.decode_key(&key.partition, &key.sort);
    for (name, value) in attributes.ok_or_else(|| Unfit::new(KeyError::Mismatch))? {
        if item.insert(&name, value.clone()).is_some_and(|stated| stated != value) {
            return Err(Unfit::new(format_args!(
                "the attribute {name:?} of the item differs from the key under which it is written: correct it, or \
                 leave it out"
            )));
        }
    }
    Ok(item)
}

fn has_no_sort_key() -> Unfit {
    Unfit::new("the items of this table have no sort key: leave it out")
}

/// Reads the value of an attribute whose type is known, as a key is written.
///
/// # Errors
/// If the text is empty, or is no value of this type.
pub fn key_value(attribute: &SchemaKey, written: &[u8]) -> Result<AttributeValue, Unfit> {
    let unfit = |remedy: &str| {
        let shown = excerpt(&String::from_utf8_lossy(written));
        Unfit::new(format_args!("{shown:?} is no value for {attribute}: {remedy}"))
    };
    let text = std::str::from_utf8(written).ok().filter(|text| !text.is_empty());
    match attribute.key_type {
        SchemaKeyType::String => {
            text.map(Into::into).ok_or_else(|| unfit("write a text in UTF-8 that is not empty"))
        }
        SchemaKeyType::Number => text
            .and_then(|text| text.parse::<Number>().ok())
            .map(Into::into)
            .ok_or_else(|| unfit("write a number with at most 38 digits, such as 42 or -1.5")),
        SchemaKeyType::Binary => text
            .and_then(|text| STANDARD.decode(text).ok())
            .map(Into::into)
            .ok_or_else(|| unfit("write its bytes in base64, with padding")),
    }
}

fn stored_part(attribute: &SchemaKey, written: &[u8]) -> Result<Bytes, Unfit> {
    Ok(match key_value(attribute, written)? {
        AttributeValue::Number(number) => number.key_bytes().into(),
        AttributeValue::Binary(bytes) => bytes.into(),
        _ => Bytes::copy_from_slice(written),
    })
}

/// The written form of the partition key of a global index. A key of several fields keeps its stored form.
pub(crate) fn written_index_partition(stored: &Bytes) -> Bytes {
    let key_type = match stored.first() {
        Some(1) => SchemaKeyType::Number,
        Some(2) => SchemaKeyType::String,
        Some(3) => SchemaKeyType::Binary,
        _ => return stored.clone(),
    };
    written_as(Some(key_type), &stored.slice(1..))
}

fn written_part(attribute: Option<&SchemaKey>, stored: &Bytes) -> Bytes {
    written_as(attribute.map(|attribute| attribute.key_type), stored)
}

fn written_as(key_type: Option<SchemaKeyType>, stored: &Bytes) -> Bytes {
    match key_type {
        None | Some(SchemaKeyType::String) => stored.clone(),
        Some(SchemaKeyType::Binary) => STANDARD.encode(stored).into(),
        Some(SchemaKeyType::Number) => Number::from_key_bytes(stored)
            .map_or_else(|| stored.clone(), |number| number.to_string().into()),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::sample::notation;

    fn key(partition: &str, sort: &str) -> Key {
        Key { partition: partition.to_owned().into(), sort: sort.to_owned().into() }
    }

    #[test]
    fn the_partition_key_of_an_index_is_written_like_its_field() {
        use quoit_protocol::index::{FieldValue, partition_key};
        let fields: [FieldValue; 3] = [42.into(), "ann".into(), vec![0xff].into()];
        let written = fields.map(|field| written_index_partition(&partition_key(&[field])));
        assert_eq!(written, ["42", "ann", "/w=="]);
    }

    #[test]
    fn a_key_that_does_not_fit_is_refused_with_its_type() {
        for (keys, written, reason) in [
            (("id:N", None), key("seven", ""), "no value for id:N: write a number"),
            (("id:B", None), key("a", ""), "base64"),
            (("id:S", None), key("", ""), "not empty"),
            (("id:S", None), key("a", "b"), "no sort key"),
            (("id:S", Some("day:N")), key("a", ""), "the sort key day:N"),
            (("id:S", None), key(&"a".repeat(2_049), ""), "2048 bytes"),
        ] {
            let refusal =
                notation(keys.0, keys.1).stored_key(written).expect_err(reason).to_string();
            assert!(refusal.contains(reason), "{refusal}");
        }
    }

    #[test]
    fn an_item_gets_the_key_attributes_that_it_lacks_and_must_not_contradict_them() {
        let notation = notation("id:S", Some("day:N"));
        let stored = notation.stored_key(key("a", "1.50E1")).expect("it fits");
        let written = |json: &'static str| {
            notation.stored_value(&stored, json.into()).map(|value| notation.written_value(&value))
        };
        let whole = r#"{"day":{"N":"15"},"id":{"S":"a"}}"#;
        assert_eq!(written("{}"), Ok(whole.into()));
        assert_eq!(written(r#"{"day": {"N": "15.0"}}"#), Ok(whole.into()));
        for (json, reason) in [
            (r#"{"day": {"S": "15"}}"#, "differs from the key"),
            (r#"{"city": "Oslo"}"#, "give each value its type"),
            (r#"{"tags": {"SS": []}}"#, "is invalid"),
        ] {
            assert!(written(json).is_err_and(|error| error.0.contains(reason)), "{json}");
        }
    }

    proptest! {
        #[test]
        fn written_keys_are_read_back_and_numbers_keep_their_order(
            bytes in prop::collection::vec(any::<u8>(), 1..20),
            numbers: [i64; 2],
        ) {
            let notation = notation("id:B", Some("day:N"));
            let written = numbers.map(|number| key(&STANDARD.encode(&bytes), &number.to_string()));
            let stored = written.clone().map(|key| notation.stored_key(key).expect("it fits"));
            prop_assert_eq!(&stored[0].partition, &bytes);
            prop_assert_eq!(stored[0].sort.cmp(&stored[1].sort), numbers[0].cmp(&numbers[1]));
            prop_assert_eq!(notation.stored_bound(written[0].sort.clone()), Ok(stored[0].sort.clone()));
            prop_assert_eq!(stored.map(|key| notation.written_key(&key)), written);
        }

        #[test]
        fn a_written_item_has_no_control_characters_and_is_read_back(text in "(?s).{0,20}[\u{7f}-\u{9f}\u{202e}]") {
            let (notation, key) = (notation("id:S", None), key("a", ""));
            let item: Item = [("id", "a".into()), ("text", text.as_str().into())].into_iter().collect();
            let stored = Bytes::from(item.encode().expect("it is small"));
            let written = notation.written_value(&stored);
            let line = std::str::from_utf8(&written).expect("it is text");
            prop_assert!(!line.contains(|it: char| it.is_control() || it == '\u{202e}'), "{}", line);
            prop_assert_eq!(notation.stored_value(&key, written), Ok(stored));
        }
    }
}
