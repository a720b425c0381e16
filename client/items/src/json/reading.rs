//! Reads attribute values in one pass.
//!
//! A wrong JSON type ends the reading. An invalid value does not, because a wrong JSON type in the rest of the request
//! takes precedence: the reader notes the fault in [`Findings`], and goes on with `NULL` in place of the value.

use std::marker::PhantomData;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess};

use super::base64_text;
use super::shape::{Found, Place, Seed, Shape, boolean_of_text, required};
use crate::limits::{LEVELS_MAX, excerpt};
use crate::value::check_name;
use crate::{AttributeType, AttributeValue, Item, Number, Set, ValueError};

/// What the reader has learnt about one item or value of a request.
pub(super) struct Findings {
    /// The first fault, in the order of the text.
    fault: Option<ValueError>,
    /// The attribute that has the fault.
    faulty_attribute: Option<String>,
    /// How much may still be kept. `None` once something has been left out.
    allowed_bytes: Option<usize>,
}

impl Findings {
    /// The reader only guards its memory; the exact size is checked later. It counts at least one byte for everything
    /// that it keeps, which can be twice DynamoDB's size.
    pub(super) fn new(size_bytes_max: usize) -> Self {
        Self { fault: None, faulty_attribute: None, allowed_bytes: Some(2 * size_bytes_max) }
    }

    pub(super) fn is_too_large(&self) -> bool {
        self.allowed_bytes.is_none()
    }

    pub(super) fn verdict<T>(self, contents: T) -> Result<T, ValueError> {
        match self.fault {
            Some(fault) => Err(fault),
            None if self.is_too_large() => Err(ValueError::TooLarge),
            None => Ok(contents),
        }
    }

    pub(super) fn into_named_fault(self) -> Option<(String, ValueError)> {
        self.faulty_attribute.zip(self.fault)
    }

    /// Returns the value that takes the place of the invalid one.
    fn note(&mut self, fault: impl Into<ValueError>) -> AttributeValue {
        self.fault.get_or_insert(fault.into());
        AttributeValue::Null
    }

    /// Whether something of this size may be kept.
    fn admit(&mut self, size_bytes: usize) -> bool {
        self.allowed_bytes =
            self.allowed_bytes.and_then(|left| left.checked_sub(size_bytes.max(1)));
        !self.is_too_large()
    }

    fn string(&mut self, text: &str) -> String {
        if self.admit(text.len()) { text.to_owned() } else { String::new() }
    }

    fn number(&mut self, text: &str) -> Number {
        self.admit(1);
        text.parse().unwrap_or_else(|fault| {
            self.note(ValueError::Number(fault));
            Number::ZERO
        })
    }

    fn binary<E: Error>(&mut self, text: &str) -> Result<Vec<u8>, E> {
        if !text.len().is_multiple_of(4) {
            let expected = "Base64 encoded length is expected a multiple of 4 bytes";
            return Err(E::custom(format_args!("{expected} but found: {}", text.len())));
        }
        // The last four characters may hold only one byte.
        if !self.admit((text.len() / 4 * 3).saturating_sub(2)) {
            return Ok(Vec::new());
        }
        // The spelling is DynamoDB's.
        STANDARD
            .decode(text)
            .map_err(|_| E::custom("Invalid last non-pad Base64 character dectected"))
    }
}

/// An object with one type, such as `{"S": "text"}`.
pub(super) struct Value<'a> {
    findings: &'a mut Findings,
    level: usize,
}

impl<'a> Value<'a> {
    pub(super) fn read<'de, D: Deserializer<'de>>(
        findings: &'a mut Findings,
        deserializer: D,
    ) -> Result<AttributeValue, D::Error> {
        Self { findings, level: 1 }.deserialize(deserializer)
    }
}

impl<'de> DeserializeSeed<'de> for Value<'_> {
    type Value = AttributeValue;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        let Self { findings, level } = self;
        if level > LEVELS_MAX {
            // `serde_json` skips without recursion, so its own limit of depth does not apply.
            deserializer.deserialize_ignored_any(IgnoredAny)?;
            return Ok(findings.note(ValueError::TooDeep));
        }
        let value = Seed(Value { findings, level }).deserialize(deserializer)?;
        Ok(value.unwrap_or_else(|| findings.note(ValueError::NoType)))
    }
}

impl<'de> Place<'de> for Value<'_> {
    type Output = AttributeValue;

    fn shape(&self) -> Shape {
        Shape::ATTRIBUTE_VALUE
    }

    fn object<A: MapAccess<'de>>(self, mut object: A) -> Result<AttributeValue, A::Error> {
        let Self { findings, level } = self;
        let (mut value, mut types) = (None, 0usize);
        while let Some(key) = object.next_key_seed(Seed(TypeName))? {
            let Some(attribute_type) = key.flatten() else {
                object.next_value::<IgnoredAny>()?;
                continue;
            };
            let contents = Contents { findings, level, attribute_type };
            if let Some(contents) = object.next_value_seed(Seed(contents))? {
                value = Some(contents);
                types += 1;
            }
        }
        Ok(match value {
            None => findings.note(ValueError::NoType),
            Some(_) if types > 1 => findings.note(ValueError::SeveralTypes),
            Some(value) => value,
        })
    }
}

/// A key in a [`Value`]. DynamoDB ignores keys that name no type.
struct TypeName;

impl Place<'_> for TypeName {
    type Output = Option<AttributeType>;

    fn shape(&self) -> Shape {
        Shape::String
    }

    fn string<E: Error>(self, text: &str) -> Result<Self::Output, E> {
        Ok(AttributeType::from_name(text))
    }
}

/// What follows the name of a type.
struct Contents<'a> {
    findings: &'a mut Findings,
    level: usize,
    attribute_type: AttributeType,
}

impl<'de> Place<'de> for Contents<'_> {
    type Output = AttributeValue;

    fn shape(&self) -> Shape {
        match self.attribute_type {
            AttributeType::String | AttributeType::Number => Shape::String,
            AttributeType::Binary => Shape::Bytes,
            AttributeType::Bool | AttributeType::Null => Shape::Boolean,
            AttributeType::Map => Shape::ITEM,
            AttributeType::List
            | AttributeType::StringSet
            | AttributeType::NumberSet
            | AttributeType::BinarySet => Shape::List,
        }
    }

    fn string<E: Error>(self, text: &str) -> Result<AttributeValue, E> {
        match self.attribute_type {
            AttributeType::String => Ok(self.findings.string(text).into()),
            AttributeType::Number => Ok(self.findings.number(text).into()),
            AttributeType::Binary => self.findings.binary(text).map(Into::into),
            AttributeType::Bool | AttributeType::Null => self.boolean(boolean_of_text(text)?),
            _ => Err(self.shape().refuse(Found::STRING)),
        }
    }

    fn boolean<E: Error>(self, flag: bool) -> Result<AttributeValue, E> {
        self.findings.admit(1);
        match self.attribute_type {
            AttributeType::Bool => Ok(flag.into()),
            AttributeType::Null if flag => Ok(AttributeValue::Null),
            AttributeType::Null => Ok(self.findings.note(ValueError::NullIsFalse)),
            _ => Err(self.shape().refuse(Found::boolean(flag))),
        }
    }

    fn array<A: SeqAccess<'de>>(self, array: A) -> Result<AttributeValue, A::Error> {
        match self.attribute_type {
            AttributeType::List => read_list(self.findings, self.level + 1, array),
            AttributeType::StringSet => read_set::<String, A>(self.findings, array),
            AttributeType::NumberSet => read_set::<Number, A>(self.findings, array),
            AttributeType::BinarySet => read_set::<Vec<u8>, A>(self.findings, array),
            _ => Err(self.shape().refuse(Found::Array)),
        }
    }

    fn object<A: MapAccess<'de>>(self, object: A) -> Result<AttributeValue, A::Error> {
        if self.attribute_type != AttributeType::Map {
            return Err(self.shape().refuse(Found::Object));
        }
        Members { findings: self.findings, level: self.level + 1 }.object(object).map(Into::into)
    }
}

/// The attributes of an item, or the members of a map.
pub(super) struct Members<'a> {
    findings: &'a mut Findings,
    level: usize,
}

impl<'a> Members<'a> {
    pub(super) fn of_item(findings: &'a mut Findings) -> Self {
        Self { findings, level: 1 }
    }
}

impl<'de> Place<'de> for Members<'_> {
    type Output = Item;

    fn shape(&self) -> Shape {
        Shape::ITEM
    }

    fn object<A: MapAccess<'de>>(self, mut object: A) -> Result<Item, A::Error> {
        let Self { findings, level } = self;
        let mut members = Vec::new();
        while let Some(name) = object.next_key::<String>()? {
            if let Err(fault) = check_name(&name) {
                findings.note(fault);
            }
            let value = object.next_value_seed(Value { findings, level })?;
            if level == 1 && findings.fault.is_some() {
                findings.faulty_attribute.get_or_insert_with(|| excerpt(&name));
            }
            if findings.admit(name.len()) {
                members.push((name, value));
            }
        }
        Ok(members.into_iter().collect())
    }
}

fn read_list<'de, A: SeqAccess<'de>>(
    findings: &mut Findings,
    level: usize,
    mut array: A,
) -> Result<AttributeValue, A::Error> {
    let mut list = Vec::new();
    while let Some(element) = array.next_element_seed(Value { findings, level })? {
        // After a fault, no value is used any more. An invalid element can be as short as `{}`.
        if findings.admit(1) && findings.fault.is_none() {
            list.push(element);
        }
    }
    Ok(list.into())
}

fn read_set<'de, T: Element, A: SeqAccess<'de>>(
    findings: &mut Findings,
    mut array: A,
) -> Result<AttributeValue, A::Error>
where
    AttributeValue: From<Set<T>>,
{
    let mut elements: Vec<T> = Vec::new();
    while let Some(element) = array.next_element_seed(Seed(ElementPlace(findings, PhantomData)))? {
        let element = required(element)?;
        if !findings.is_too_large() {
            elements.push(element);
        }
    }
    if findings.is_too_large() {
        return Ok(AttributeValue::Null);
    }
    // The error lists the elements in the order of the request, so they cannot be sorted in place yet.
    if Set::new(&elements).is_some_and(|set| set.elements().len() < elements.len()) {
        return Ok(findings.note(T::repeated(&elements)));
    }
    Ok(Set::new(elements).map_or_else(|| findings.note(T::EMPTY), Into::into))
}

struct ElementPlace<'a, T>(&'a mut Findings, PhantomData<T>);

impl<T: Element> Place<'_> for ElementPlace<'_, T> {
    type Output = T;

    fn shape(&self) -> Shape {
        T::SHAPE
    }

    fn string<E: Error>(self, text: &str) -> Result<T, E> {
        T::read(self.0, text)
    }
}

/// What differs between the three kinds of set.
trait Element: Ord + Sized {
    const SHAPE: Shape;
    const EMPTY: ValueError;

    fn read<E: Error>(findings: &mut Findings, text: &str) -> Result<Self, E>;
    fn repeated(elements: &[Self]) -> ValueError;
}

impl Element for String {
    const SHAPE: Shape = Shape::String;
    const EMPTY: ValueError = ValueError::EmptyStringSet;

    fn read<E: Error>(findings: &mut Findings, text: &str) -> Result<Self, E> {
        Ok(findings.string(text))
    }

    fn repeated(elements: &[Self]) -> ValueError {
        ValueError::RepeatedString(excerpt(&elements.join(", ")))
    }
}

impl Element for Number {
    const SHAPE: Shape = Shape::String;
    const EMPTY: ValueError = ValueError::EmptyNumberSet;

    fn read<E: Error>(findings: &mut Findings, text: &str) -> Result<Self, E> {
        Ok(findings.number(text))
    }

    fn repeated(_: &[Self]) -> ValueError {
        ValueError::RepeatedNumber
    }
}

impl Element for Vec<u8> {
    const SHAPE: Shape = Shape::Bytes;
    const EMPTY: ValueError = ValueError::EmptyBinarySet;

    fn read<E: Error>(findings: &mut Findings, text: &str) -> Result<Self, E> {
        findings.binary(text)
    }

    fn repeated(elements: &[Self]) -> ValueError {
        let texts: Vec<_> = elements.iter().map(base64_text).collect();
        ValueError::RepeatedBinary(excerpt(&texts.join(", ")))
    }
}
