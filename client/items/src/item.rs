//! Items: attributes by name.

use std::fmt;

use crate::limits::ITEM_BYTES_MAX;
use crate::value::check_name;
use crate::{AttributeValue, ValueError};

/// The attributes of an item, or the members of a map, in the order of their names.
///
/// An item that a program builds may exceed the limits. [`Item::check`] and [`Item::encode`] refuse it then.
// A sorted vector, because decoding fills it without a search, and a tree would take hundreds of bytes for a small map.
#[derive(Clone, PartialEq, Eq, Hash, Default)]
pub struct Item(Vec<(String, AttributeValue)>);

impl Item {
    /// An item without attributes.
    pub const fn new() -> Self {
        Self(Vec::new())
    }

    /// The number of attributes.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether the item has no attribute.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The value of an attribute.
    pub fn get(&self, name: &str) -> Option<&AttributeValue> {
        self.position(name).ok().map(|position| &self.0[position].1)
    }

    /// Sets an attribute, and returns its former value. This takes linear time, so build large items with `collect`.
    pub fn insert(
        &mut self,
        name: impl Into<String>,
        value: impl Into<AttributeValue>,
    ) -> Option<AttributeValue> {
        let name = name.into();
        match self.position(&name) {
            Ok(position) => Some(std::mem::replace(&mut self.0[position].1, value.into())),
            Err(position) => {
                self.0.insert(position, (name, value.into()));
                None
            }
        }
    }

    /// Removes an attribute, and returns its value.
    pub fn remove(&mut self, name: &str) -> Option<AttributeValue> {
        self.position(name).ok().map(|position| self.0.remove(position).1)
    }

    /// The attributes, in the order of their names.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&str, &AttributeValue)> {
        self.0.iter().map(|(name, value)| (name.as_str(), value))
    }

    /// The size of names and values by DynamoDB's formula, which limits and consumed capacity refer to.
    pub fn size_bytes(&self) -> usize {
        self.iter().map(|(name, value)| name.len() + value.size_bytes()).sum()
    }

    /// Checks names, depth and size.
    pub fn check(&self) -> Result<(), ValueError> {
        for (name, value) in self.iter() {
            check_name(name)?;
            value.check()?;
        }
        if self.size_bytes() > ITEM_BYTES_MAX {
            return Err(ValueError::TooLarge);
        }
        Ok(())
    }

    /// `None` unless each name is greater than the one before.
    pub(crate) fn from_ascending(attributes: Vec<(String, AttributeValue)>) -> Option<Self> {
        attributes.is_sorted_by(|a, b| a.0 < b.0).then_some(Self(attributes))
    }

    fn position(&self, name: &str) -> Result<usize, usize> {
        self.0.binary_search_by(|(known, _)| known.as_str().cmp(name))
    }
}

/// Of several values with one name, the last is kept.
impl<N: Into<String>> FromIterator<(N, AttributeValue)> for Item {
    fn from_iter<I: IntoIterator<Item = (N, AttributeValue)>>(attributes: I) -> Self {
        let mut attributes: Vec<(String, AttributeValue)> =
            attributes.into_iter().map(|(name, value)| (name.into(), value)).collect();
        attributes.sort_by(|a, b| a.0.cmp(&b.0));
        attributes.dedup_by(|later, kept| {
            let is_repeated = later.0 == kept.0;
            if is_repeated {
                std::mem::swap(later, kept);
            }
            is_repeated
        });
        Self(attributes)
    }
}

impl IntoIterator for Item {
    type Item = (String, AttributeValue);
    type IntoIter = std::vec::IntoIter<Self::Item>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter()
    }
}

impl fmt::Debug for Item {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_map().entries(self.iter()).finish()
    }
}
