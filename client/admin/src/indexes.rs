//! Indexes in the commands and the HTTP API: how users write their definitions and queries, and their JSON.

use std::ops::Bound;

use bytes::Bytes;
use quoit_client::index::{FieldValue, Index, IndexPages, IndexRow, SortRange};
use quoit_client::items::limits::excerpt;
use quoit_client::tracking::{self, IndexDefinition, IndexField, IndexKind, IndexProjection};
use quoit_client::{SchemaKey, SchemaKeyType};
use quoit_ring::Table;
use serde_json::{Map, Value, json};

use crate::notation::{Notation, Unfit, key_value};
use crate::schemas::parse_key_attribute;

/// The definition of an index as users write it. A field is a JSON pointer such as `/user` or, in a table with a schema, an attribute
/// such as `user:S`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WrittenIndex {
    /// The partition field of a global index.
    pub partition: Option<String>,
    /// The field to sort by.
    pub sort: Option<String>,
    /// Whether the index is local.
    pub is_local: bool,
    /// The projection.
    pub projection: IndexProjection,
}

/// A query as users write it. Each value is written like a key of a table with a schema: a string as it is, a number in decimal
/// digits, and bytes in base64.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WrittenQuery {
    /// The value of the partition field or, for a local index, the partition key.
    pub partition: Bytes,
    /// The type of `partition`. Without it, the type is that of the attribute, or a string.
    pub partition_type: Option<SchemaKeyType>,
    /// The lower bound of the sort field.
    pub lower: Bound<Bytes>,
    /// The upper bound of the sort field.
    pub upper: Bound<Bytes>,
    /// What the sort field begins with. It takes the place of the bounds.
    pub prefix: Option<Bytes>,
    /// The type of the bounds and of the prefix, with the same default.
    pub sort_type: Option<SchemaKeyType>,
}

impl WrittenIndex {
    /// The definition of this index for a table, checked as far as it concerns no other index.
    ///
    /// # Errors
    /// The reason says what to write instead.
    pub fn definition(self, name: &str, table: &Table) -> Result<IndexDefinition, Unfit> {
        let field = |text: String| match table.schema {
            Some(_) => parse_key_attribute(&text).map(IndexField::Attribute),
            None => Ok(IndexField::Pointer(text)),
        };
        let kind = match (self.partition, self.is_local) {
            (Some(partition), false) => IndexKind::Global(field(partition)?),
            (None, true) => IndexKind::Local,
            (Some(_), true) => {
                return Err(Unfit::new(
                    "a local index has the partition key of its table: leave the partition field out",
                ));
            }
            (None, false) => {
                return Err(Unfit::new("an index needs a partition field, unless it is local"));
            }
        };
        let mut definition = IndexDefinition::new(name, kind, self.sort.map(field).transpose()?);
        definition.projection = self.projection;
        definition.check(table).map_err(Unfit::new)?;
        Ok(definition)
    }
}

impl WrittenQuery {
    /// Begins the query.
    ///
    /// # Errors
    /// If a value does not have its type.
    pub fn pages(&self, index: &Index) -> Result<IndexPages, Unfit> {
        let definition = index.definition();
        let partition = match (definition.partition(), self.partition_type) {
            (Some(field), named) => field_value(field, named, &self.partition)?,
            (None, None) => Notation::of(index.table().definition())
                .stored_partition(self.partition.clone())?
                .into(),
            (None, Some(_)) => {
                return Err(Unfit::new(
                    "a local index is queried by a partition key of its table: leave the type out",
                ));
            }
        };
        let value = |written: &Bytes| {
            let unsorted = || Unfit::new("the index has no field to sort by: leave the range out");
            field_value(definition.sort.as_ref().ok_or_else(unsorted)?, self.sort_type, written)
        };
        let bound = |bound: &Bound<Bytes>| match bound {
            Bound::Included(written) => value(written).map(Bound::Included),
            Bound::Excluded(written) => value(written).map(Bound::Excluded),
            Bound::Unbounded => Ok(Bound::Unbounded),
        };
        let range = match &self.prefix {
            Some(prefix) => SortRange::Prefix(value(prefix)?),
            None => SortRange::Between(bound(&self.lower)?, bound(&self.upper)?),
        };
        Ok(index.query(partition, range))
    }

    /// The bound that two options state, of which one includes its value and the other does not. The first one counts.
    pub fn bound(included: Option<Bytes>, excluded: Option<Bytes>) -> Bound<Bytes> {
        included.map(Bound::Included).or(excluded.map(Bound::Excluded)).unwrap_or(Bound::Unbounded)
    }
}

/// Reads the type of a value in a query.
///
/// # Errors
/// Unless the text is `S`, `N` or `B`.
pub fn parse_field_type(text: &str) -> Result<SchemaKeyType, Unfit> {
    match text {
        "S" => Ok(SchemaKeyType::String),
        "N" => Ok(SchemaKeyType::Number),
        "B" => Ok(SchemaKeyType::Binary),
        _ => Err(Unfit::new(format_args!(
            "{:?} is no type: write S (string), N (number) or B (bytes in base64)",
            excerpt(text)
        ))),
    }
}

fn field_value(
    field: &IndexField,
    named: Option<SchemaKeyType>,
    written: &[u8],
) -> Result<FieldValue, Unfit> {
    let key = match field {
        IndexField::Pointer(pointer) => {
            SchemaKey::new(pointer, named.unwrap_or(SchemaKeyType::String))
        }
        IndexField::Attribute(key) => SchemaKey::new(&key.name, named.unwrap_or(key.key_type)),
    };
    // The field of a document may be empty, unlike a key attribute.
    match (key.key_type, written) {
        (SchemaKeyType::String, []) => Ok("".into()),
        (SchemaKeyType::Binary, []) => Ok(written.into()),
        _ => {
            Ok(FieldValue::of_attribute(&key_value(&key, written)?)
                .expect("it has the type of a key"))
        }
    }
}

/// A field as users write it.
pub fn field_text(field: &IndexField) -> String {
    match field {
        IndexField::Pointer(pointer) => pointer.clone(),
        IndexField::Attribute(key) => key.to_string(),
    }
}

/// An index as JSON.
pub fn index_json(index: &tracking::Index) -> Value {
    let definition = &index.definition;
    json!({
        "name": definition.name,
        "local": definition.is_local(),
        "partition": definition.partition().map(field_text),
        "sort": definition.sort.as_ref().map(field_text),
        "projection": match &definition.projection {
            IndexProjection::All => json!("all"),
            IndexProjection::Keys => json!("keys"),
            IndexProjection::Fields(fields) => json!(fields),
        },
        "phase": index.phase.to_string(),
        "omitted": index.omitted,
    })
}

/// A row of a query as JSON, with the fields that the item of a scan has too.
pub fn index_row_json(row: &IndexRow, notation: &Notation) -> Map<String, Value> {
    let mut object = notation.key_json(&row.key);
    notation.put_value(&mut object, &row.value);
    if let Some(expires) = row.expires {
        object.insert("expires_ms".into(), expires.wall().0.into());
    }
    object
}
