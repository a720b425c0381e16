//! The entry that a value has in an index. Coordinators, publishers and clients derive the same one.

use bytes::{BufMut, Bytes, BytesMut};
use quoit_items::Item;
use quoit_ring::tracking::{IndexDefinition, IndexField};
use quoit_ring::{RingKey, SchemaKeyType};

use crate::Key;

/// Maximum size of the two fields of an entry together.
const FIELDS_BYTES_MAX: usize = 4_096;

/// A value of a tracked table. It is decoded once, for all indexes.
#[derive(Debug)]
pub struct IndexedValue<'a> {
    key: &'a Key,
    value: &'a Bytes,
    ring_key: RingKey,
    item: Option<Item>,
}

/// The place of a value in an index.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IndexEntry {
    /// The key of the entry. In a local index, the partition key is that of the item.
    pub key: Key,
}

/// A value can have no entry, because its fields are too long. A write of such a value is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "the fields for the index {index} have {size_bytes} bytes, and may have {FIELDS_BYTES_MAX} together"
)]
pub struct UnfitField {
    index: String,
    size_bytes: usize,
}

impl<'a> IndexedValue<'a> {
    /// The value of a key. `is_item` says that its table has a schema.
    pub fn new(key: &'a Key, value: &'a Bytes, is_item: bool, ring_key: RingKey) -> Self {
        let item = is_item.then(|| Item::decode(value).ok()).flatten();
        Self { key, value, ring_key, item }
    }

    /// The entry in an index; `None` if the value lacks a field of the index.
    pub fn entry(&self, index: &IndexDefinition) -> Result<Option<IndexEntry>, UnfitField> {
        let field =
            |field: Option<&IndexField>| field.map_or(Some(Vec::new()), |it| self.field(it));
        let (Some(partition), Some(field)) = (field(index.partition()), field(index.sort.as_ref()))
        else {
            return Ok(None);
        };
        let size_bytes = partition.len() + field.len();
        if size_bytes > FIELDS_BYTES_MAX + 2 {
            return Err(UnfitField { index: index.name.clone(), size_bytes });
        }
        let mut sort = BytesMut::new();
        for byte in field {
            sort.put_slice(if byte == 0 { &[0, u8::MAX] } else { std::slice::from_ref(&byte) });
        }
        sort.put_slice(&[0, 0]);
        sort.put_u64(self.ring_key.token(&self.key.partition).0);
        sort.put_u64(self.ring_key.token(&self.key.sort).0);
        let partition =
            if index.is_local() { self.key.partition.clone() } else { partition.into() };
        Ok(Some(IndexEntry { key: Key { partition, sort: sort.freeze() } }))
    }

    /// The value of the entry in a global index: the key of the item, and the projected fields.
    pub fn entry_value(&self, _index: &IndexDefinition) -> Bytes {
        rmp_serde::to_vec(&(self.key, self.value))
            .expect("plain data always encodes into memory")
            .into()
    }

    fn field(&self, field: &IndexField) -> Option<Vec<u8>> {
        let IndexField::Attribute(key) = field else { return None };
        let key_type = match key.key_type {
            SchemaKeyType::String => quoit_items::KeyType::String,
            SchemaKeyType::Number => quoit_items::KeyType::Number,
            SchemaKeyType::Binary => quoit_items::KeyType::Binary,
        };
        let bytes = key_type.encode(self.item.as_ref()?.get(&key.name)?)?;
        Some([&[key.key_type as u8][..], &bytes].concat())
    }
}
