//! The values of attributes: their ten types, their sizes and their order.

use std::cmp::Ordering;
use std::fmt;

use crate::limits::{LEVELS_MAX, NAME_BYTES_MAX};
use crate::{Item, Number, NumberError, Set};

/// The size of an empty list or map.
pub(crate) const CONTAINER_BYTES: usize = 3;
/// What an element of a list or a member of a map adds to its own size.
pub(crate) const ELEMENT_BYTES: usize = 1;
/// The size of a Boolean and of null.
pub(crate) const FLAG_BYTES: usize = 1;

/// The value of an attribute. Values of different types are never equal.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum AttributeValue {
    /// `S`: text, which may be empty.
    String(String),
    /// `N`: an exact number.
    Number(Number),
    /// `B`: bytes, which may be empty.
    Binary(Vec<u8>),
    /// `BOOL`
    Bool(bool),
    /// `NULL`: a value, unlike a missing attribute.
    Null,
    /// `L`: values of any types.
    List(Vec<AttributeValue>),
    /// `M`: values of any types, by name.
    Map(Item),
    /// `SS`
    StringSet(Set<String>),
    /// `NS`
    NumberSet(Set<Number>),
    /// `BS`
    BinarySet(Set<Vec<u8>>),
}

/// The type of an [`AttributeValue`]. It is displayed by its short name, such as `SS`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[expect(missing_docs, reason = "the variants are those of `AttributeValue`")]
pub enum AttributeType {
    // Stored items and trees contain these numbers, so they never change.
    String = 1,
    Number = 2,
    Binary = 3,
    Bool = 4,
    Null = 5,
    List = 6,
    Map = 7,
    StringSet = 8,
    NumberSet = 9,
    BinarySet = 10,
}

/// Why a value or an item is invalid. DynamoDB answers with a `ValidationException`. The texts are DynamoDB's, with
/// their mistakes, because programs compare them.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ValueError {
    /// A value in JSON has no type.
    #[error(
        "Supplied AttributeValue is empty, must contain exactly one of the supported datatypes"
    )]
    NoType,
    /// A value in JSON has several types.
    #[error(
        "Supplied AttributeValue has more than one datatypes set, must contain exactly one of the supported datatypes"
    )]
    SeveralTypes,
    /// A number is malformed or out of range.
    #[error(transparent)]
    Number(#[from] NumberError),
    /// `NULL` is `false`.
    #[error("{INVALID}Null attribute value types must have the value of true")]
    NullIsFalse,
    /// `SS` has no element.
    #[error("{INVALID}An string set  may not be empty")]
    EmptyStringSet,
    /// `NS` has no element.
    #[error("{INVALID}An number set  may not be empty")]
    EmptyNumberSet,
    /// `BS` has no element.
    #[error("{INVALID}Binary sets should not be empty")]
    EmptyBinarySet,
    /// `SS`, which has these elements, repeats one.
    #[error("{INVALID}Input collection [{0}] contains duplicates.")]
    RepeatedString(String),
    /// `NS` has two equal numbers.
    #[error("Input collection contains duplicates")]
    RepeatedNumber,
    /// `BS`, which has these elements, repeats one.
    #[error("{INVALID}Input collection [{0}]of type BS contains duplicates.")]
    RepeatedBinary(String),
    /// An attribute or a member of a map has an empty name.
    #[error("{INVALID}Empty attribute name")]
    EmptyName,
    /// A name is longer than [`NAME_BYTES_MAX`].
    #[error("{INVALID}Attribute name is too large, must be less than 65536 bytes")]
    NameTooLong,
    /// A value is deeper than [`LEVELS_MAX`].
    #[error(
        "Nesting Levels have exceeded supported limits: \
         Attributes in the item have nested levels beyond supported limit"
    )]
    TooDeep,
    /// An item is larger than [`ITEM_BYTES_MAX`](crate::limits::ITEM_BYTES_MAX).
    #[error("Item size has exceeded the maximum allowed size")]
    TooLarge,
}

/// The beginning of many of DynamoDB's messages.
pub(crate) const INVALID: &str = "One or more parameter values were invalid: ";

impl AttributeValue {
    /// The type of the value.
    pub fn attribute_type(&self) -> AttributeType {
        match self {
            Self::String(_) => AttributeType::String,
            Self::Number(_) => AttributeType::Number,
            Self::Binary(_) => AttributeType::Binary,
            Self::Bool(_) => AttributeType::Bool,
            Self::Null => AttributeType::Null,
            Self::List(_) => AttributeType::List,
            Self::Map(_) => AttributeType::Map,
            Self::StringSet(_) => AttributeType::StringSet,
            Self::NumberSet(_) => AttributeType::NumberSet,
            Self::BinarySet(_) => AttributeType::BinarySet,
        }
    }

    /// The size by DynamoDB's formula, which limits and consumed capacity refer to.
    pub fn size_bytes(&self) -> usize {
        match self {
            Self::String(text) => text.len(),
            Self::Number(number) => number.size_bytes(),
            Self::Binary(bytes) => bytes.len(),
            Self::Bool(_) | Self::Null => FLAG_BYTES,
            Self::List(list) => {
                let elements: usize = list.iter().map(Self::size_bytes).sum();
                CONTAINER_BYTES + list.len() * ELEMENT_BYTES + elements
            }
            Self::Map(map) => CONTAINER_BYTES + map.len() * ELEMENT_BYTES + map.size_bytes(),
            Self::StringSet(set) => set.elements().iter().map(String::len).sum(),
            Self::NumberSet(set) => set.elements().iter().map(|number| number.size_bytes()).sum(),
            Self::BinarySet(set) => set.elements().iter().map(Vec::len).sum(),
        }
    }

    /// Compares two strings, two numbers or two binary values. Other pairs have no order. Strings are compared by their
    /// bytes in UTF-8.
    pub fn compare(&self, other: &Self) -> Option<Ordering> {
        match (self, other) {
            (Self::String(left), Self::String(right)) => Some(left.cmp(right)),
            (Self::Number(left), Self::Number(right)) => Some(left.cmp(right)),
            (Self::Binary(left), Self::Binary(right)) => Some(left.cmp(right)),
            _ => None,
        }
    }

    /// Checks the depth of the value, and the names in its maps.
    pub fn check(&self) -> Result<(), ValueError> {
        self.check_at(1)
    }

    fn check_at(&self, level: usize) -> Result<(), ValueError> {
        match self {
            _ if level > LEVELS_MAX => Err(ValueError::TooDeep),
            Self::List(list) => list.iter().try_for_each(|element| element.check_at(level + 1)),
            Self::Map(map) => map.iter().try_for_each(|(name, member)| {
                check_name(name)?;
                member.check_at(level + 1)
            }),
            _ => Ok(()),
        }
    }
}

pub(crate) fn check_name(name: &str) -> Result<(), ValueError> {
    match name.len() {
        0 => Err(ValueError::EmptyName),
        1..=NAME_BYTES_MAX => Ok(()),
        _ => Err(ValueError::NameTooLong),
    }
}

macro_rules! from_contents {
    ($($contents:ty => $variant:ident),* $(,)?) => {$(
        impl From<$contents> for AttributeValue {
            fn from(contents: $contents) -> Self {
                Self::$variant(contents.into())
            }
        }
    )*};
}
from_contents! {
    String => String, &str => String, Vec<u8> => Binary, bool => Bool,
    Number => Number, i32 => Number, u32 => Number, i64 => Number, u64 => Number,
    Vec<AttributeValue> => List, Item => Map,
    Set<String> => StringSet, Set<Number> => NumberSet, Set<Vec<u8>> => BinarySet,
}

impl AttributeType {
    /// All ten types.
    pub const ALL: [Self; 10] = [
        Self::String,
        Self::Number,
        Self::Binary,
        Self::Bool,
        Self::Null,
        Self::List,
        Self::Map,
        Self::StringSet,
        Self::NumberSet,
        Self::BinarySet,
    ];

    /// The short name, as in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::String => "S",
            Self::Number => "N",
            Self::Binary => "B",
            Self::Bool => "BOOL",
            Self::Null => "NULL",
            Self::List => "L",
            Self::Map => "M",
            Self::StringSet => "SS",
            Self::NumberSet => "NS",
            Self::BinarySet => "BS",
        }
    }

    /// The type with this short name.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|known| known.name() == name)
    }

    /// Whether values of this type have an order, and can therefore be keys.
    pub fn is_ordered(self) -> bool {
        matches!(self, Self::String | Self::Number | Self::Binary)
    }

    /// Whether the type is `SS`, `NS` or `BS`.
    pub fn is_set(self) -> bool {
        matches!(self, Self::StringSet | Self::NumberSet | Self::BinarySet)
    }
}

impl fmt::Display for AttributeType {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(self.name())
    }
}
