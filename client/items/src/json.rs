//! DynamoDB JSON, in which each value is an object that names its type: `{"id": {"N": "42"}}`.
//!
//! [`Item`] and [`AttributeValue`] implement `Serialize`. Reading has two steps, because DynamoDB has two kinds of
//! error:
//!
//! 1. [`from_slice`] fails if the text is no JSON, or if a JSON type is wrong (`SerializationException`).
//! 2. A request holds its values as [`UncheckedItem`], [`UncheckedValue`] and [`UncheckedValues`]. These remember an
//!    invalid value (`ValidationException`) until it is asked for, so that other checks can come first.
//!
//! ```
//! use quoit_items::json::{self, UncheckedItem};
//! use quoit_items::ValueError;
//!
//! #[derive(serde::Deserialize)]
//! #[serde(rename_all = "PascalCase")]
//! struct PutItem {
//!     table_name: Option<String>,
//!     item: Option<UncheckedItem>,
//! }
//!
//! let request: PutItem = json::from_slice(br#"{"Item": {"tags": {"SS": []}}}"#)?;
//! assert_eq!(request.table_name, None); // DynamoDB reports this first.
//! assert_eq!(request.item.map(UncheckedItem::check), Some(Err(ValueError::EmptyStringSet)));
//! # Ok::<(), json::SerializationError>(())
//! ```
//!
//! The reader keeps nothing that is too deep or far too large, so its stack and its memory do not grow with the input.
//! Do not put these types under `#[serde(flatten)]` or `#[serde(untagged)]`: serde would copy the input first, without
//! these limits.

use serde::de::DeserializeSeed;
use serde::{Deserialize, Deserializer};

use crate::limits::{ITEM_BYTES_MAX, SUBSTITUTED_BYTES_MAX};
use crate::{AttributeValue, Item, KeyError, ValueError};

mod reading;
pub mod shape;
mod writing;

use reading::{Findings, Members, Value};
use shape::Seed;

pub(crate) use writing::base64_text;

/// The text is no JSON, or a JSON type in it is wrong. DynamoDB answers with a `SerializationException`. For the types
/// inside of attribute values, the text is DynamoDB's.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct SerializationError(String);

/// Why a text is no item.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum JsonError {
    /// The text has not the form of an item.
    #[error(transparent)]
    Serialization(#[from] SerializationError),
    /// A value is invalid, or the item exceeds a limit.
    #[error(transparent)]
    Validation(#[from] ValueError),
}

/// Reads a request, or any other structure, from JSON.
pub fn from_slice<'a, T: Deserialize<'a>>(json: &'a [u8]) -> Result<T, SerializationError> {
    serde_json::from_slice(json).map_err(|error| {
        let text = error.to_string();
        // DynamoDB's texts have no position. For malformed JSON it has no text, and the position helps.
        let position = format!(" at line {} column {}", error.line(), error.column());
        let text = text.strip_suffix(&position).filter(|_| error.is_data()).unwrap_or(&text);
        SerializationError(crate::limits::excerpt(text))
    })
}

impl Item {
    /// Reads an item and checks it.
    pub fn from_json(json: &[u8]) -> Result<Self, JsonError> {
        Ok(from_slice::<UncheckedItem>(json)?.check()?)
    }

    /// The item as one line of JSON.
    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("all keys of the maps are strings")
    }
}

/// An item or a key in a request, which may be invalid.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UncheckedItem(Result<Item, ValueError>);

impl UncheckedItem {
    /// The item, or its first invalid value, or else the limit that it exceeds.
    pub fn check(self) -> Result<Item, ValueError> {
        self.0.and_then(|item| item.check().map(|()| item))
    }

    /// Like [`UncheckedItem::check`], with the texts for `ExclusiveStartKey`.
    pub fn check_start_key(self) -> Result<Item, KeyError> {
        self.check().map_err(KeyError::InvalidStartValue)
    }
}

impl<'de> Deserialize<'de> for UncheckedItem {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut findings = Findings::new(ITEM_BYTES_MAX);
        let members = Seed(Members::of_item(&mut findings)).deserialize(deserializer)?;
        Ok(Self(findings.verdict(shape::required(members)?)))
    }
}

/// A single value in a request, which may be invalid.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UncheckedValue(Result<AttributeValue, ValueError>);

impl UncheckedValue {
    /// The value, or why it is invalid.
    pub fn check(self) -> Result<AttributeValue, ValueError> {
        self.0
    }
}

impl<'de> Deserialize<'de> for UncheckedValue {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut findings = Findings::new(ITEM_BYTES_MAX);
        let value = Value::read(&mut findings, deserializer)?;
        Ok(Self(findings.verdict(value)))
    }
}

/// `ExpressionAttributeValues`: values by their placeholders, which may be invalid. A program that has no JSON builds
/// them with `collect`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UncheckedValues {
    /// Invalid values are replaced, so that their placeholders can still be checked.
    pub(crate) values: Item,
    /// The first invalid value, with its placeholder.
    pub(crate) fault: Option<(String, ValueError)>,
    /// Whether values were left out because of their size.
    pub(crate) is_too_large: bool,
}

impl<'de> Deserialize<'de> for UncheckedValues {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut findings = Findings::new(SUBSTITUTED_BYTES_MAX);
        let members = Seed(Members::of_item(&mut findings)).deserialize(deserializer)?;
        let (values, is_too_large) = (shape::required(members)?, findings.is_too_large());
        Ok(Self { values, fault: findings.into_named_fault(), is_too_large })
    }
}

impl<N: Into<String>> FromIterator<(N, AttributeValue)> for UncheckedValues {
    fn from_iter<I: IntoIterator<Item = (N, AttributeValue)>>(values: I) -> Self {
        let values: Item = values.into_iter().collect();
        let fault =
            values.iter().find_map(|(name, value)| Some((name.to_owned(), value.check().err()?)));
        Self { values, fault, is_too_large: false }
    }
}
