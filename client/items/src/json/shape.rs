//! What may stand at a place in JSON, and DynamoDB's texts if something else stands there.

use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};

/// The type that DynamoDB's model has at a place.
#[derive(Clone, Copy)]
pub(super) enum Shape {
    String,
    Bytes,
    Boolean,
    List,
    Map,
    AttributeValue,
}

/// What the JSON has at a place.
#[derive(Clone, Copy)]
pub(super) enum Found {
    /// By its name in DynamoDB's texts.
    Scalar(&'static str),
    Array,
    Object,
}

impl Found {
    pub(super) const STRING: Self = Self::Scalar("STRING_VALUE");

    pub(super) fn boolean(flag: bool) -> Self {
        Self::Scalar(if flag { "TRUE_VALUE" } else { "FALSE_VALUE" })
    }
}

/// Reads one place. Each method that is not overridden refuses its JSON type.
pub(super) trait Place<'de>: Sized {
    type Output;

    fn shape(&self) -> Shape;

    fn string<E: Error>(self, _text: &str) -> Result<Self::Output, E> {
        Err(self.shape().refuse(Found::STRING))
    }

    fn boolean<E: Error>(self, flag: bool) -> Result<Self::Output, E> {
        Err(self.shape().refuse(Found::boolean(flag)))
    }

    fn array<A: SeqAccess<'de>>(self, _array: A) -> Result<Self::Output, A::Error> {
        Err(self.shape().refuse(Found::Array))
    }

    fn object<A: MapAccess<'de>>(self, _object: A) -> Result<Self::Output, A::Error> {
        Err(self.shape().refuse(Found::Object))
    }
}

/// Lets serde read a [`Place`]. The result is `None` for `null`, which DynamoDB treats like an absent member.
pub(super) struct Seed<P>(pub(super) P);

const UNEXPECTED_VALUE: &str = "Unexpected value type in payload";
const MODEL_CLASS: &str = "com.amazonaws.dynamodb.v20120810.AttributeValue";

impl Shape {
    pub(super) fn refuse<E: Error>(self, found: Found) -> E {
        let collection = |class: &str| format!("Unrecognized collection type {class}");
        E::custom(match (found, self) {
            (Found::Object, _) => "Start of structure or map found where not expected".to_owned(),
            (Found::Array, Self::String) => collection("class java.lang.String"),
            (Found::Array, Self::Bytes) => collection("class java.nio.ByteBuffer"),
            (Found::Array, Self::Boolean) => collection("class java.lang.Boolean"),
            (Found::Array, Self::AttributeValue) => collection(&format!("class {MODEL_CLASS}")),
            (Found::Array, Self::Map) => {
                collection(&format!("java.util.Map<java.lang.String, {MODEL_CLASS}>"))
            }
            (Found::Scalar(name), Self::String) => format!("{name} cannot be converted to String"),
            (Found::Scalar(name), Self::Boolean) => {
                format!("{name} cannot be converted to Boolean")
            }
            (Found::Scalar(_), Self::Bytes) => {
                "only base-64-encoded strings are convertible to bytes".to_owned()
            }
            (Found::Scalar(_), Self::AttributeValue) => UNEXPECTED_VALUE.to_owned(),
            (_, Self::List | Self::Map) => "Unexpected field type".to_owned(),
        })
    }
}

/// Refuses `null` at a place that cannot be absent.
pub(super) fn required<T, E: Error>(found: Option<T>) -> Result<T, E> {
    found.ok_or_else(|| E::custom(UNEXPECTED_VALUE))
}

impl<'de, P: Place<'de>> DeserializeSeed<'de> for Seed<P> {
    type Value = Option<P::Output>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de, P: Place<'de>> Visitor<'de> for Seed<P> {
    type Value = Option<P::Output>;

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("DynamoDB JSON")
    }

    fn visit_unit<E: Error>(self) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_bool<E: Error>(self, flag: bool) -> Result<Self::Value, E> {
        self.0.boolean(flag).map(Some)
    }

    fn visit_i64<E: Error>(self, _: i64) -> Result<Self::Value, E> {
        Err(self.0.shape().refuse(Found::Scalar("NUMBER_VALUE")))
    }

    fn visit_u64<E: Error>(self, _: u64) -> Result<Self::Value, E> {
        Err(self.0.shape().refuse(Found::Scalar("NUMBER_VALUE")))
    }

    fn visit_f64<E: Error>(self, _: f64) -> Result<Self::Value, E> {
        Err(self.0.shape().refuse(Found::Scalar("DECIMAL_VALUE")))
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Self::Value, E> {
        self.0.string(text).map(Some)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, array: A) -> Result<Self::Value, A::Error> {
        self.0.array(array).map(Some)
    }

    fn visit_map<A: MapAccess<'de>>(self, object: A) -> Result<Self::Value, A::Error> {
        self.0.object(object).map(Some)
    }
}
