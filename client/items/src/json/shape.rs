//! What may stand at a place in JSON, and DynamoDB's texts if something else stands there.
//!
//! The readers of items are built from these parts. An endpoint builds its readers of requests from them too.

use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};

/// The type that DynamoDB's model has at a place. Classes are named as in that model, such as `KeySchemaElement`.
#[derive(Debug, Clone, Copy)]
pub enum Shape {
    /// Text.
    String,
    /// Bytes in Base64.
    Bytes,
    /// `true` or `false`.
    Boolean,
    /// A number of 32 bits.
    Integer,
    /// A number of 64 bits.
    Long,
    /// A list.
    List,
    /// A map whose values have this class.
    Map(&'static str),
    /// A structure of this class, as an element of a list or a value of a map.
    Element(&'static str),
    /// A structure of this class, as a member of another structure.
    Member(&'static str),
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
    const NUMBER: Self = Self::Scalar("NUMBER_VALUE");

    pub(super) fn boolean(flag: bool) -> Self {
        Self::Scalar(if flag { "TRUE_VALUE" } else { "FALSE_VALUE" })
    }
}

/// Reads one place. Each method that is not overridden refuses its JSON type.
pub trait Place<'de>: Sized {
    /// The result of reading.
    type Output;

    /// The type that belongs at this place.
    fn shape(&self) -> Shape;

    /// Reads a string.
    fn string<E: Error>(self, _text: &str) -> Result<Self::Output, E> {
        Err(self.shape().refuse(Found::STRING))
    }

    /// Reads `true` or `false`.
    fn boolean<E: Error>(self, flag: bool) -> Result<Self::Output, E> {
        Err(self.shape().refuse(Found::boolean(flag)))
    }

    /// Reads a number. A fraction is cut off, and a number outside the range becomes the nearest one inside.
    fn number<E: Error>(self, _number: i64) -> Result<Self::Output, E> {
        Err(self.shape().refuse(Found::NUMBER))
    }

    /// Reads an array.
    fn array<A: SeqAccess<'de>>(self, _array: A) -> Result<Self::Output, A::Error> {
        Err(self.shape().refuse(Found::Array))
    }

    /// Reads an object.
    fn object<A: MapAccess<'de>>(self, _object: A) -> Result<Self::Output, A::Error> {
        Err(self.shape().refuse(Found::Object))
    }
}

/// Lets serde read a [`Place`]. The result is `None` for `null`, which DynamoDB treats like an absent member.
#[derive(Debug)]
pub struct Seed<P>(pub P);

const UNEXPECTED_VALUE: &str = "Unexpected value type in payload";

impl Shape {
    pub(super) const ATTRIBUTE_VALUE: Self = Self::Element("AttributeValue");
    pub(super) const ITEM: Self = Self::Map("AttributeValue");

    pub(super) fn refuse<E: Error>(self, found: Found) -> E {
        E::custom(match (found, self) {
            (Found::Object, _) => "Start of structure or map found where not expected".to_owned(),
            (Found::Array, Self::Map(_)) => {
                format!("Unrecognized collection type {}", self.class())
            }
            (Found::Array, _) => format!("Unrecognized collection type class {}", self.class()),
            (Found::Scalar(name), Self::String | Self::Boolean | Self::Integer | Self::Long) => {
                format!("{name} cannot be converted to {self:?}")
            }
            (Found::Scalar(_), Self::Bytes) => {
                "only base-64-encoded strings are convertible to bytes".to_owned()
            }
            (Found::Scalar(_), Self::Element(_)) => UNEXPECTED_VALUE.to_owned(),
            (Found::Scalar(_), Self::List | Self::Map(_) | Self::Member(_)) => {
                "Unexpected field type".to_owned()
            }
        })
    }

    /// The name of the Java class by which DynamoDB's texts call the type.
    fn class(self) -> String {
        let in_package = |class: &str| match class.contains('.') {
            true => class.to_owned(),
            false => format!("com.amazonaws.dynamodb.v20120810.{class}"),
        };
        match self {
            Self::String | Self::Boolean | Self::Integer | Self::Long => {
                format!("java.lang.{self:?}")
            }
            Self::Bytes => "java.nio.ByteBuffer".to_owned(),
            Self::List => "java.util.List".to_owned(),
            Self::Map(values) => format!("java.util.Map<java.lang.String, {}>", in_package(values)),
            Self::Element(class) | Self::Member(class) => in_package(class),
        }
    }
}

/// Reads a string in place of a Boolean, as DynamoDB does.
pub fn boolean_of_text<E: Error>(text: &str) -> Result<bool, E> {
    let is_one_of = |words: [&str; 3]| words.iter().any(|word| word.eq_ignore_ascii_case(text));
    let is_true = is_one_of(["true", "yes", "1"]);
    if !is_true && !is_one_of(["false", "no", "0"]) {
        return Err(E::custom("Unexpected token received from parser"));
    }
    Ok(is_true)
}

/// Refuses `null` at a place that cannot be absent.
pub fn required<T, E: Error>(found: Option<T>) -> Result<T, E> {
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

    fn visit_i64<E: Error>(self, number: i64) -> Result<Self::Value, E> {
        self.0.number(number).map(Some)
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<Self::Value, E> {
        self.visit_i64(i64::try_from(number).unwrap_or(i64::MAX))
    }

    fn visit_f64<E: Error>(self, number: f64) -> Result<Self::Value, E> {
        match self.0.shape() {
            Shape::Integer | Shape::Long => self.visit_i64(number as i64),
            other => Err(other.refuse(Found::Scalar("DECIMAL_VALUE"))),
        }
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
