//! Writes items and values as DynamoDB JSON.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::ser::SerializeMap;
use serde::{Serialize, Serializer};

use crate::{AttributeValue, Item, Number};

impl Serialize for Item {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.iter())
    }
}

impl Serialize for AttributeValue {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut object = serializer.serialize_map(Some(1))?;
        object.serialize_key(self.attribute_type().name())?;
        match self {
            Self::String(text) => object.serialize_value(text),
            Self::Number(number) => object.serialize_value(number),
            Self::Binary(bytes) => object.serialize_value(&base64_text(bytes)),
            Self::Bool(flag) => object.serialize_value(flag),
            Self::Null => object.serialize_value(&true),
            Self::List(list) => object.serialize_value(list),
            Self::Map(map) => object.serialize_value(map),
            Self::StringSet(set) => object.serialize_value(set.elements()),
            Self::NumberSet(set) => object.serialize_value(set.elements()),
            Self::BinarySet(set) => {
                object.serialize_value(&set.elements().iter().map(base64_text).collect::<Vec<_>>())
            }
        }?;
        object.end()
    }
}

/// A number is written as a string, because readers of JSON round numbers.
impl Serialize for Number {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

pub(crate) fn base64_text(bytes: impl AsRef<[u8]>) -> String {
    STANDARD.encode(bytes)
}
