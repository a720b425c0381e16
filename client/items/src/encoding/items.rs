//! The stored form of an item: the format byte 1, then the attributes like the members of a map.
//!
//! A value is the number of its [`AttributeType`], followed by:
//!
//! | type | bytes |
//! |---|---|
//! | `S`, `B` | length, bytes |
//! | `N` | length, [`Number::key_bytes`] |
//! | `BOOL` | 0 or 1 |
//! | `NULL` | nothing |
//! | `L` | count, values |
//! | `M` | count; name and value of each member, ascending by name |
//! | `SS`, `NS`, `BS` | count; the elements without their type, ascending |

use super::{DecodeError, Reader, put_integer, put_several, put_slice};
use crate::limits::{ITEM_BYTES_MAX, LEVELS_MAX};
use crate::value::{CONTAINER_BYTES, ELEMENT_BYTES, FLAG_BYTES};
use crate::{AttributeType, AttributeValue, Item, Number, Set, ValueError};

pub(super) const FORMAT: u8 = 1;

impl Item {
    /// The stored form. Equal items have equal bytes. Fails if [`Item::check`] does.
    ///
    /// The stored form is not limited to [`ITEM_BYTES_MAX`]: very small values take up to four times their size.
    pub fn encode(&self) -> Result<Vec<u8>, ValueError> {
        self.check()?;
        // Enough for most items, so that large values are copied only once.
        let mut out = Vec::with_capacity(self.size_bytes() + 6 * self.len() + 4);
        out.push(FORMAT);
        put_members(&mut out, self);
        Ok(out)
    }

    /// The reverse of [`Item::encode`], for any bytes. The item is within all limits.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(bytes, FORMAT, ITEM_BYTES_MAX)?;
        let count = reader.count()?;
        // Each name has at least one byte.
        if count > ITEM_BYTES_MAX {
            return Err(DecodeError::TooLarge);
        }
        let item = reader.members(count, 1)?;
        reader.finish()?;
        Ok(item)
    }
}

fn put_members(out: &mut Vec<u8>, members: &Item) {
    put_integer(out, members.len());
    for (name, value) in members.iter() {
        put_slice(out, name.as_bytes());
        put_value(out, value);
    }
}

pub(super) fn put_value(out: &mut Vec<u8>, value: &AttributeValue) {
    out.push(value.attribute_type() as u8);
    match value {
        AttributeValue::String(text) => put_slice(out, text.as_bytes()),
        AttributeValue::Number(number) => put_number(out, number),
        AttributeValue::Binary(bytes) => put_slice(out, bytes),
        AttributeValue::Bool(flag) => out.push(u8::from(*flag)),
        AttributeValue::Null => {}
        AttributeValue::List(list) => put_several(out, list, put_value),
        AttributeValue::Map(map) => put_members(out, map),
        AttributeValue::StringSet(set) => {
            put_several(out, set.elements(), |out, text| put_slice(out, text.as_bytes()));
        }
        AttributeValue::NumberSet(set) => put_several(out, set.elements(), put_number),
        AttributeValue::BinarySet(set) => {
            put_several(out, set.elements(), |out, bytes| put_slice(out, bytes));
        }
    }
}

fn put_number(out: &mut Vec<u8>, number: &Number) {
    // The length is below 128, so it takes one byte, which is filled in afterwards.
    let position = out.len();
    out.push(0);
    number.put_key_bytes(out);
    out[position] = (out.len() - position - 1) as u8;
}

impl Reader<'_> {
    pub(super) fn attribute_type(&mut self) -> Result<AttributeType, DecodeError> {
        let number = self.byte()?;
        let found = AttributeType::ALL.into_iter().find(|known| *known as u8 == number);
        found.ok_or(DecodeError::Malformed)
    }

    pub(super) fn value(&mut self, level: usize) -> Result<AttributeValue, DecodeError> {
        if level > LEVELS_MAX {
            return Err(DecodeError::TooDeep);
        }
        Ok(match self.attribute_type()? {
            AttributeType::String => self.string()?.into(),
            AttributeType::Number => self.number()?.into(),
            AttributeType::Binary => self.binary()?.into(),
            AttributeType::Bool => {
                self.charge(FLAG_BYTES)?;
                self.flag()?.into()
            }
            AttributeType::Null => {
                self.charge(FLAG_BYTES)?;
                AttributeValue::Null
            }
            AttributeType::List => {
                let count = self.container()?;
                self.several(count, |reader| reader.value(level + 1))?.into()
            }
            AttributeType::Map => {
                let count = self.container()?;
                self.members(count, level + 1)?.into()
            }
            AttributeType::StringSet => self.set(Self::string)?.into(),
            AttributeType::NumberSet => self.set(Self::number)?.into(),
            AttributeType::BinarySet => self.set(Self::binary)?.into(),
        })
    }

    /// Reads the count of a list or a map. The elements are charged at once, so that nested containers cannot each
    /// reserve memory for the whole limit.
    fn container(&mut self) -> Result<usize, DecodeError> {
        let count = self.count()?;
        self.charge(CONTAINER_BYTES + count * ELEMENT_BYTES)?;
        Ok(count)
    }

    fn members(&mut self, count: usize, level: usize) -> Result<Item, DecodeError> {
        let members = self.several(count, |reader| Ok((reader.name()?, reader.value(level)?)))?;
        Item::from_ascending(members).ok_or(DecodeError::Malformed)
    }

    fn set<T: Ord>(
        &mut self,
        read: fn(&mut Self) -> Result<T, DecodeError>,
    ) -> Result<Set<T>, DecodeError> {
        let count = self.count()?;
        // Only one element can be empty.
        if count > self.allowed_bytes + 1 {
            return Err(DecodeError::TooLarge);
        }
        Set::from_ascending(self.several(count, read)?).ok_or(DecodeError::Malformed)
    }

    fn number(&mut self) -> Result<Number, DecodeError> {
        let number = Number::from_key_bytes(self.slice()?).ok_or(DecodeError::Malformed)?;
        self.charge(number.size_bytes())?;
        Ok(number)
    }
}
