//! The definitions of indexes. `quoit-protocol` derives the entries of values from them.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{Phase, TrackingChange, TrackingError};
use crate::table::is_name_character;
use crate::{Epoch, SchemaKey, SchemaKeys, Table, TableId};

/// Maximum length of the name of an index, of a field and of a projected field.
const TEXT_BYTES_MAX: usize = 255;
/// Maximum number of fields that a projection names.
const PROJECTED_MAX: usize = 100;

/// An index of a `register` table.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Index {
    /// An id that no table and no other index has ever had. A global index is the hidden table with this id.
    pub id: TableId,
    /// What the index contains.
    pub definition: IndexDefinition,
    /// The progress, up to [`Phase::Active`].
    pub phase: Phase,
    /// The first epoch whose writes the index follows. While the index is [`Phase::Preparing`], the epoch in which that began.
    pub first: Epoch,
    /// Number of values that were too long for an entry when the index was filled. They are not in the index until they are replaced.
    pub omitted: u64,
    /// The epoch in which the index was created. Unlike the id, it stays when the index is built anew.
    #[serde(default)]
    pub created: Epoch,
}

/// What an index contains. It never changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct IndexDefinition {
    /// The name, which no other index of the table has.
    pub name: String,
    /// The partition key of the entries, or the first of its [fields](Self::partition_fields).
    pub kind: IndexKind,
    /// The field by which the entries of a partition key are ordered, or the first of [several](Self::sort_fields). A local
    /// index must have one.
    pub sort: Option<IndexField>,
    /// The parts of a value that a query returns.
    pub projection: IndexProjection,
    /// Only a composite index encodes this field, so the other definitions keep their bytes.
    #[serde(default, skip_serializing_if = "FurtherFields::is_empty")]
    further: FurtherFields,
}

/// The fields that follow the first one in each key of a composite index.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
struct FurtherFields {
    partition: Vec<IndexField>,
    sort: Vec<IndexField>,
}

/// Where the entries of an index are kept.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum IndexKind {
    /// Under this field as their partition key. Queries are eventually consistent.
    Global(IndexField),
    /// Beside their items, under the same partition key. Queries are consistent.
    Local,
}

/// A part of a value that is a key of an index. A value without it has no entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum IndexField {
    /// A JSON pointer (RFC 6901) into a JSON or MessagePack value, in a table without a schema.
    Pointer(String),
    /// An attribute with this type, in a table with a schema.
    Attribute(SchemaKey),
}

/// The parts of a value that a query of an index returns.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum IndexProjection {
    /// The whole value.
    #[default]
    All,
    /// The keys of the item and of its entry.
    Keys,
    /// The keys and these fields: JSON pointers or, in a table with a schema, names of attributes.
    Fields(Vec<String>),
}

impl Index {
    /// Whether the index follows the events of this epoch.
    pub fn applies_to(&self, epoch: Epoch) -> bool {
        self.phase != Phase::Preparing && self.first <= epoch
    }

    /// Whether the index waits for a sweep that began in this epoch. If it was created later, it needs the next one.
    pub fn is_filled_by(&self, began: Epoch) -> bool {
        self.phase == Phase::Filling && self.first <= began
    }
}

impl IndexDefinition {
    /// Maximum number of fields in the partition key of a global index, and in its sort key.
    pub const KEY_FIELDS_MAX: usize = 4;

    /// An index whose queries return whole values.
    pub fn new(name: impl Into<String>, kind: IndexKind, sort: Option<IndexField>) -> Self {
        let further = FurtherFields::default();
        Self { name: name.into(), kind, sort, projection: IndexProjection::All, further }
    }

    /// Like [`IndexDefinition::new`], for keys that may have several fields. Without a partition field the index is local.
    pub fn with_fields(
        name: impl Into<String>,
        partition: impl IntoIterator<Item = IndexField>,
        sort: impl IntoIterator<Item = IndexField>,
    ) -> Self {
        let (mut partition, mut sort) = (partition.into_iter().fuse(), sort.into_iter().fuse());
        let kind = partition.next().map_or(IndexKind::Local, IndexKind::Global);
        let first = Self::new(name, kind, sort.next());
        let further = FurtherFields { partition: partition.collect(), sort: sort.collect() };
        Self { further, ..first }
    }

    /// Whether the partition key or the sort key has several fields.
    pub fn is_composite(&self) -> bool {
        !self.further.is_empty()
    }

    /// Whether the entries are kept beside their items.
    pub fn is_local(&self) -> bool {
        self.kind == IndexKind::Local
    }

    /// The first field of the partition key; `None` for a local index.
    pub fn partition(&self) -> Option<&IndexField> {
        match &self.kind {
            IndexKind::Global(field) => Some(field),
            IndexKind::Local => None,
        }
    }

    /// The fields of the partition key. A local index has none.
    pub fn partition_fields(&self) -> impl Iterator<Item = &IndexField> + Clone {
        self.partition().into_iter().chain(&self.further.partition)
    }

    /// The fields by which entries are ordered. A later field decides only if all earlier ones are equal.
    pub fn sort_fields(&self) -> impl Iterator<Item = &IndexField> + Clone {
        self.sort.iter().chain(&self.further.sort)
    }

    /// The partition fields, and then the sort fields.
    pub fn fields(&self) -> impl Iterator<Item = &IndexField> + Clone {
        self.partition_fields().chain(self.sort_fields())
    }

    /// The fields that are attributes: all fields in a table with a schema, and otherwise none.
    pub fn attributes(&self) -> impl Iterator<Item = &SchemaKey> {
        self.fields().filter_map(IndexField::attribute)
    }

    /// The attributes of the partition key in a table with a schema, whose own keys are `table`.
    pub fn partition_attributes<'a>(
        &'a self,
        table: &'a SchemaKeys,
    ) -> impl Iterator<Item = &'a SchemaKey> + Clone {
        let own = self.partition_fields().filter_map(IndexField::attribute);
        own.chain(self.is_local().then_some(&table.partition))
    }

    /// The attributes of the sort key in a table with a schema.
    pub fn sort_attributes(&self) -> impl Iterator<Item = &SchemaKey> + Clone {
        self.sort_fields().filter_map(IndexField::attribute)
    }

    /// The first of the [`Self::partition_attributes`], and the first of the [`Self::sort_attributes`].
    pub fn keys(&self, table: &SchemaKeys) -> SchemaKeys {
        let partition = self.partition_attributes(table).next().unwrap_or(&table.partition);
        SchemaKeys { partition: partition.clone(), sort: self.sort_attributes().next().cloned() }
    }

    /// An upper bound of the bytes that the index takes in the cluster record, without its hidden table.
    pub(super) fn size_bytes(&self) -> usize {
        let projected = match &self.projection {
            IndexProjection::Fields(fields) => fields.iter().map(|field| 2 + field.len()).sum(),
            IndexProjection::All | IndexProjection::Keys => 0,
        };
        let fields: usize = self.fields().map(|field| 24 + field.name().len()).sum();
        50 + self.name.len() + fields + projected
    }

    /// Checks that `table` can have this index.
    pub fn check(&self, table: &Table) -> Result<(), TrackingError> {
        if !fits(&self.name) || !self.name.chars().all(is_name_character) {
            return Err(TrackingError::IndexName);
        }
        if self.is_local() && self.sort.is_none() {
            return Err(TrackingError::LocalWithoutSort);
        }
        if self.is_composite() {
            self.check_composite()?;
        }
        let has_schema = table.schema.is_some();
        for field in self.fields() {
            match field {
                IndexField::Pointer(pointer) if !has_schema => check_pointer(pointer)?,
                IndexField::Attribute(key) if has_schema => check_attribute(&key.name)?,
                IndexField::Pointer(_) => return Err(TrackingError::NeedsAttributes),
                IndexField::Attribute(_) => return Err(TrackingError::NeedsPointers),
            }
        }
        self.check_attributes(table)?;
        let IndexProjection::Fields(fields) = &self.projection else { return Ok(()) };
        if !(1..=PROJECTED_MAX).contains(&fields.len()) {
            return Err(TrackingError::Projection);
        }
        let check = if has_schema { check_attribute } else { check_pointer };
        fields.iter().try_for_each(|field| check(field))
    }

    fn check_composite(&self) -> Result<(), TrackingError> {
        let FurtherFields { partition, sort } = &self.further;
        if self.is_local()
            || partition.len().max(sort.len()) >= Self::KEY_FIELDS_MAX
            || (self.sort.is_none() && !sort.is_empty())
        {
            return Err(TrackingError::FieldCount);
        }
        let mut names = BTreeSet::new();
        match self.fields().map(IndexField::name).find(|name| !names.insert(*name)) {
            Some(name) => Err(TrackingError::RepeatedField(name.chars().take(80).collect())),
            None => Ok(()),
        }
    }

    /// Checks that an attribute has one type in all keys of a table with a schema. Otherwise no item could have the attribute.
    fn check_attributes(&self, table: &Table) -> Result<(), TrackingError> {
        let Some(schema) = &table.schema else { return Ok(()) };
        let SchemaKeys { partition, sort } = self.keys(&schema.keys);
        if sort.is_some_and(|sort| sort.name == partition.name) {
            return Err(TrackingError::SameAttributes);
        }
        let others = table.indexes().iter().filter(|index| index.definition.name != self.name);
        let mut known = schema.keys.iter().chain(others.flat_map(|it| it.definition.attributes()));
        match known.find(|old| self.attributes().any(|new| new.name == old.name && new != *old)) {
            Some(old) => Err(TrackingError::AttributeType(old.to_string())),
            None => Ok(()),
        }
    }
}

impl FurtherFields {
    fn is_empty(&self) -> bool {
        self.partition.is_empty() && self.sort.is_empty()
    }
}

impl IndexField {
    /// The pointer, or the name of the attribute.
    pub fn name(&self) -> &str {
        match self {
            Self::Pointer(name) | Self::Attribute(SchemaKey { name, .. }) => name,
        }
    }

    fn attribute(&self) -> Option<&SchemaKey> {
        match self {
            Self::Attribute(key) => Some(key),
            Self::Pointer(_) => None,
        }
    }
}

impl TrackingChange {
    /// Whether the change creates an index with several fields in a key.
    pub fn creates_composite_index(&self) -> bool {
        matches!(self, Self::CreateIndex(index) if index.is_composite())
    }
}

fn fits(text: &str) -> bool {
    (1..=TEXT_BYTES_MAX).contains(&text.len())
}

fn check_attribute(name: &str) -> Result<(), TrackingError> {
    if fits(name) { Ok(()) } else { Err(TrackingError::AttributeName) }
}

fn check_pointer(pointer: &str) -> Result<(), TrackingError> {
    let is_escaped = pointer.split('~').skip(1).all(|rest| rest.starts_with(['0', '1']));
    match fits(pointer) && pointer.starts_with('/') && is_escaped {
        true => Ok(()),
        false => Err(TrackingError::Pointer(pointer.chars().take(80).collect())),
    }
}
