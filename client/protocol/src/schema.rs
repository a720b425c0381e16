//! What follows from the schema of a table: the rules for its items, and the refusals of changes of schemas.

use quoit_items::{IndexKeys, Item, KeyAttribute, KeyBytes, KeyError, KeySchema, KeyType};
use quoit_ring::tracking::{Index, IndexDefinition};
use quoit_ring::{SchemaKey, SchemaKeyType, SchemaKeys, Table, TableSchema};
use serde_json::{Map, Value};

use crate::Key;

/// The field of [`TableSchema::settings`] that has the deletion protection. The DynamoDB endpoint writes the same field.
const PROTECTED: &str = "is_protected";

/// The rules for the items of a table with a schema. Clients and coordinators apply the same ones.
#[derive(Debug, Clone)]
pub struct ItemRules<'a> {
    schema: &'a TableSchema,
    indexes: &'a [Index],
    /// The key attributes of the table.
    pub keys: KeySchema,
}

impl<'a> ItemRules<'a> {
    /// The rules that follow from a schema.
    pub fn of(schema: &'a TableSchema) -> Self {
        Self { schema, indexes: &[], keys: key_schema(&schema.keys) }
    }

    /// Adds the rules that follow from the table's indexes. An item may lack their key attributes, but must not have them
    /// with another type.
    #[must_use]
    pub fn with_indexes(self, indexes: &'a [Index]) -> Self {
        Self { indexes, ..self }
    }

    /// Checks an item that is to be written against the keys of the table and of its indexes, and returns its key.
    pub fn check(&self, item: &Item) -> Result<Key, KeyError> {
        let key = self.keys.key_of_item(item)?;
        self.check_index_keys(item, None)?;
        Ok(key.into())
    }

    /// Checks the key attributes of the indexes in which an item differs from the `old` one. An item that is older than
    /// an index may have these attributes with any type, and can still be updated.
    pub fn check_index_keys(&self, item: &Item, old: Option<&Item>) -> Result<(), KeyError> {
        let is_kept =
            |key: &SchemaKey| old.is_some_and(|old| old.get(&key.name) == item.get(&key.name));
        let indexes = self.indexes.iter().map(|index| &index.definition);
        indexes.filter(|index| !index.attributes().all(is_kept)).try_for_each(|index| {
            index_keys(index, &self.schema.keys).check_item(&index.name, item)
        })
    }

    /// Whether the table has an attribute by which its items expire.
    pub fn has_expiry(&self) -> bool {
        self.schema.expiry_attribute.is_some()
    }

    /// When an item expires, in milliseconds since 1970 like `now_ms`; `None` if it never does.
    pub fn expiry_ms(&self, item: &Item, now_ms: u64) -> Option<u64> {
        item.expiry_ms(self.schema.expiry_attribute.as_deref()?, now_ms)
    }

    /// Whether an item has expired at `expiry_ms` by an attribute that has ended since. It was written at `written_ms`.
    #[doc(hidden)]
    pub fn confirms_past_expiry(&self, item: &Item, written_ms: u64, expiry_ms: u64) -> bool {
        self.schema.ended_attributes.iter().any(|(attribute, ended)| {
            expiry_ms.max(written_ms) <= ended.0
                && item.expiry_ms(attribute, written_ms) == Some(expiry_ms)
        })
    }
}

impl From<KeyBytes> for Key {
    fn from(key: KeyBytes) -> Self {
        Self { partition: key.partition.into(), sort: key.sort.into() }
    }
}

/// The key attributes of a schema, in the form that checks and encodes keys.
pub fn key_schema(keys: &SchemaKeys) -> KeySchema {
    KeySchema { partition: attribute(&keys.partition), sort: keys.sort.as_ref().map(attribute) }
}

/// The key attributes of an index of a table with these keys, in the form that checks items and conditions.
pub fn index_keys(index: &IndexDefinition, table: &SchemaKeys) -> IndexKeys {
    let partition = index.partition_attributes(table).map(attribute);
    IndexKeys::new(partition, index.sort_attributes().map(attribute))
}

fn attribute(key: &SchemaKey) -> KeyAttribute {
    KeyAttribute { name: key.name.clone(), key_type: key_type(key.key_type) }
}

/// The type of a key attribute, in the form that encodes values.
pub fn key_type(key_type: SchemaKeyType) -> KeyType {
    match key_type {
        SchemaKeyType::String => KeyType::String,
        SchemaKeyType::Number => KeyType::Number,
        SchemaKeyType::Binary => KeyType::Binary,
    }
}

/// The reverse of [`key_schema`].
pub fn schema_keys(keys: &KeySchema) -> SchemaKeys {
    let key = |attribute: &KeyAttribute| {
        let key_type = match attribute.key_type {
            KeyType::String => SchemaKeyType::String,
            KeyType::Number => SchemaKeyType::Number,
            KeyType::Binary => SchemaKeyType::Binary,
        };
        SchemaKey::new(&attribute.name, key_type)
    };
    SchemaKeys { partition: key(&keys.partition), sort: keys.sort.as_ref().map(key) }
}

/// Whether a table has deletion protection. Only a table with a schema can have it.
pub fn is_protected(table: &Table) -> bool {
    let settings = table.schema.as_deref().and_then(settings_of);
    settings.is_some_and(|settings| settings.get(PROTECTED) == Some(&Value::Bool(true)))
}

/// Why the data of a table must not be dropped or replaced as a whole; `None` if the table has no deletion protection.
pub fn refusal_by_protection(table: &Table) -> Option<String> {
    let name = &table.name;
    is_protected(table).then(|| {
        format!(
            "the table {name} has deletion protection: turn it off first, with `quoit tables alter {name} \
             --deletion-protection off` or UpdateTable"
        )
    })
}

/// The schema with deletion protection turned on or off; `None` if its settings are no JSON object.
pub fn with_protection(schema: &TableSchema, is_on: bool) -> Option<TableSchema> {
    let mut settings = settings_of(schema)?;
    settings.insert(PROTECTED.to_owned(), is_on.into());
    let mut schema = schema.clone();
    schema.settings = Value::Object(settings).to_string();
    Some(schema)
}

fn settings_of(schema: &TableSchema) -> Option<Map<String, Value>> {
    if schema.settings.is_empty() {
        return Some(Map::new());
    }
    serde_json::from_str(&schema.settings).ok()
}

/// The refusals of a change of tables that programs must tell apart.
///
/// Released programs match on all of [`FailureCode`](crate::FailureCode), so it cannot get further codes. These
/// refusals have the code `Invalid`, and their texts are a part of the protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SchemaRefusal {
    /// Another call has created a table with this name.
    Exists,
    /// The schema is not the version that the change replaces.
    Changed,
    /// The cluster has the maximum number of tables, or its schemas have the maximum size.
    Full,
}

impl SchemaRefusal {
    /// The text of the refusal.
    pub fn text(self) -> &'static str {
        match self {
            Self::Exists => "a table with this name exists: drop it first, or choose another name",
            Self::Changed => "the table's schema has changed meanwhile: read it, and try again",
            Self::Full => {
                "a cluster may have 1024 tables, and 4 MiB of schemas: drop a table, or remove tags"
            }
        }
    }

    /// The refusal with this text, if there is one.
    pub fn of_text(text: &str) -> Option<Self> {
        [Self::Exists, Self::Changed, Self::Full].into_iter().find(|it| it.text() == text)
    }
}
