//! The indexes of the table with a schema, and a model of where its items belong in them.
//!
//! All indexes keep whole values, so each row names the write that it comes from.

use quoit_items::{AttributeValue, Item, Number};
use quoit_ring::tracking::{IndexDefinition, IndexField, IndexKind};
use quoit_ring::{SchemaKey, SchemaKeyType};

use super::items::EXPIRY_ATTRIBUTES;

/// The indexes by their numbers. Each write moves an item in the first two. Many items lack a field of the last two.
pub(crate) const INDEXES: [IndexModel; 4] = [
    IndexModel {
        name: "by-count",
        partition: Some(("count", SchemaKeyType::Number)),
        sort: "writer",
    },
    IndexModel { name: "by-writer", partition: None, sort: "writer" },
    IndexModel {
        name: "by-sort",
        partition: Some(("sort", SchemaKeyType::String)),
        sort: EXPIRY_ATTRIBUTES[0],
    },
    IndexModel { name: "by-end", partition: None, sort: EXPIRY_ATTRIBUTES[1] },
];

/// An index as its users understand it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct IndexModel {
    pub(crate) name: &'static str,
    /// The attribute that is the partition key; `None` for a local index.
    partition: Option<(&'static str, SchemaKeyType)>,
    /// The attribute by which rows are ordered, which is a number.
    sort: &'static str,
}

impl IndexModel {
    /// The index with this name.
    pub(crate) fn named(name: &str) -> Self {
        INDEXES.into_iter().find(|index| index.name == name).expect("runs create no other indexes")
    }

    pub(crate) fn is_local(self) -> bool {
        self.partition.is_none()
    }

    pub(crate) fn definition(self) -> IndexDefinition {
        let field = |(name, key_type)| IndexField::Attribute(SchemaKey::new(name, key_type));
        let kind = self.partition.map_or(IndexKind::Local, |it| IndexKind::Global(field(it)));
        IndexDefinition::new(self.name, kind, Some(field((self.sort, SchemaKeyType::Number))))
    }

    /// The partition of an item in the index, and its place there; `None` if the index lacks the item.
    pub(crate) fn place(self, value: &[u8]) -> Option<(AttributeValue, Number)> {
        let item = Item::decode(value).ok()?;
        let partition = item.get(self.partition.map_or("partition", |(name, _)| name))?;
        let AttributeValue::Number(sort) = item.get(self.sort)? else { return None };
        Some((partition.clone(), *sort))
    }
}
