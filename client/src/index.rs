//! Secondary indexes: find the items of a `register` table by a field of their values.
//!
//! ```no_run
//! # async fn example(client: quoit_client::Client) -> Result<(), Box<dyn std::error::Error>> {
//! use quoit_client::index::SortRange;
//! use quoit_client::tracking::{Awaited, IndexDefinition, IndexField, IndexKind, TrackingChange};
//!
//! let field = |pointer: &str| IndexField::Pointer(pointer.to_owned());
//! let definition = IndexDefinition::new("by-user", IndexKind::Global(field("/user")), Some(field("/date")));
//! client.change_tracking("orders", [TrackingChange::CreateIndex(definition)]).await?;
//! client.wait_for("orders", Awaited::Index("by-user"), |_progress| ()).await?;
//!
//! let by_user = client.table("orders").await?.index("by-user").await?;
//! let latest = by_user.query("ann", SortRange::of("2026"..)).descending().limit(10);
//! for row in latest.collect().await? {
//!     println!("{:?}: {:?}", row.key, row.value);
//! }
//! # Ok(()) }
//! ```
//!
//! A key of a global index may have several fields: see [`IndexDefinition::with_fields`] and [`Index::query_fields`].
//!
//! A **global** index is eventually consistent: a query may briefly show an item twice or not at all, but never a value that did not
//! take effect. A **local** index is as consistent as a read of each key. Both need the right to read the table.

mod pages;
mod verify;

use std::sync::Arc;

use bytes::Bytes;
use quoit_protocol::Key;
use quoit_protocol::index::{EntryContent, FIELDS_BYTES_MAX, IndexedValue, partition_key};
pub use quoit_protocol::index::{FieldValue, NoEntry, SortRange};
use quoit_protocol::schema::{key_schema, key_type};
use quoit_ring::tracking::{IndexDefinition, IndexField, IndexProjection, Phase};
use quoit_ring::{ClusterRecord, HybridTime, RingKey, TableId};

pub use self::pages::{IndexPage, IndexPages};
pub use self::verify::{Fault, FaultKind, Verification, Verifier, VerifyError, VerifyEvent};
use crate::client::new_table_pauses;
use crate::items::{Item, KeySchema, KeyType};
use crate::pages::invalid;
use crate::{Client, ReadError, Table};

/// A handle for an active index, with the settings of its table's handle. Cheap to clone.
///
/// If the index is built anew with the same definition, queries and scans go on once the new one is active.
#[derive(Debug, Clone)]
pub struct Index {
    table: Table,
    id: TableId,
    definition: Arc<IndexDefinition>,
    /// The key attributes, if the table has a schema.
    keys: Option<Arc<KeySchema>>,
    ring_key: RingKey,
}

/// An item as an index has it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct IndexRow {
    /// The key of the item.
    pub key: Key,
    /// The item's value or the projected part of it, in the same format. In a table with a schema it is an encoded [`Item`], which
    /// always has the key attributes.
    pub value: Bytes,
    /// When the item expires; `None` if it does not.
    pub expires: Option<HybridTime>,
    /// The place of this row, for [`IndexPages::after`].
    pub position: Key,
}

/// Why there is no handle for an index.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum IndexError {
    /// The table has no such index. Create it, or correct the name.
    #[error("the table {table} has no index {name:?}; {}", listed(known))]
    Unknown {
        /// Name of the table.
        table: String,
        /// The name that was asked for.
        name: String,
        /// The names of the table's indexes.
        known: Vec<String>,
    },
    /// The index lacks the entries of older items. Wait with [`Client::wait_for`].
    #[error("the index {name} is {phase}, and answers queries once it is active")]
    NotActive {
        /// Name of the index.
        name: String,
        /// Its progress.
        phase: Phase,
    },
    /// The cluster record cannot be read, or the table was dropped.
    #[error(transparent)]
    Read(#[from] ReadError),
}

quoit_ring::debug_as_sentence!(IndexError);

fn listed(known: &[String]) -> String {
    if known.is_empty() { "it has none".to_owned() } else { format!("it has {}", known.join(", ")) }
}

impl Table {
    /// Returns a handle for an index of this table. Unless this client knows the index as active, it asks for the newest record.
    pub async fn index(&self, name: &str) -> Result<Index, IndexError> {
        if let Ok(index) = self.index_in(&self.driver.record(), name) {
            return Ok(index);
        }
        let client = Client::of_table(self);
        for pause in new_table_pauses() {
            match self.index_in(&*client.refresh_record().await?, name) {
                // Another client may have been told that the index is active, before the node that was asked has heard of it.
                Err(IndexError::NotActive { .. }) => client.runtime().sleep(pause).await,
                found => return found,
            }
        }
        self.index_in(&*client.newest_record().await?, name)
    }

    fn index_in(&self, record: &ClusterRecord, name: &str) -> Result<Index, IndexError> {
        let dropped = || ReadError::UnknownTable { table: self.name().to_owned() };
        let table = self.definition_in(record).ok_or_else(dropped)?;
        let index = table.index(name).ok_or_else(|| IndexError::Unknown {
            table: table.name.clone(),
            name: name.to_owned(),
            known: table.indexes().iter().map(|index| index.definition.name.clone()).collect(),
        })?;
        if index.phase != Phase::Active {
            return Err(IndexError::NotActive { name: name.to_owned(), phase: index.phase });
        }
        Ok(Index {
            table: self.clone(),
            id: index.id,
            definition: Arc::new(index.definition.clone()),
            keys: table.schema.as_ref().map(|schema| Arc::new(key_schema(&schema.keys))),
            ring_key: record.ring_key,
        })
    }
}

impl Index {
    /// What the index contains.
    pub fn definition(&self) -> &IndexDefinition {
        &self.definition
    }

    /// The table of the items.
    pub fn table(&self) -> &Table {
        &self.table
    }

    /// Reads the items with this value in the index's partition field, ascending by the sort field. For a local index, `partition`
    /// is the partition key of the items. Items with equal fields come in an order that is arbitrary, but never changes.
    pub fn query(&self, partition: impl Into<FieldValue>, range: SortRange) -> IndexPages {
        self.query_fields([partition.into()], range)
    }

    /// Like [`Index::query`], for an index with several fields in a key. `values` are those of all partition fields, and then those
    /// of any number of sort fields from the left. `range` applies to the next sort field.
    ///
    /// ```no_run
    /// # use quoit_client::index::{Index, SortRange};
    /// # fn example(by_place: Index) {
    /// // The partition fields are the shop and the town, and the sort fields are the year and the month.
    /// let spring = by_place.query_fields(["north".into(), "Oslo".into(), 2026.into()], SortRange::of(3..=5));
    /// # }
    /// ```
    pub fn query_fields(
        &self,
        values: impl IntoIterator<Item = FieldValue>,
        range: SortRange,
    ) -> IndexPages {
        let values = Vec::from_iter(values);
        match self.split(&values, &range) {
            Ok((partition, sort)) => {
                let partition = match partition {
                    [key] if self.definition.is_local() => key.key_bytes().into(),
                    fields => partition_key(fields),
                };
                IndexPages::query(self.clone(), partition, range.sort_keys_after(sort))
            }
            Err(error) => IndexPages::invalid(self.clone(), error),
        }
    }

    /// Reads the whole index, in an order that is arbitrary, but never changes. For a local index this reads the whole table.
    pub fn scan(&self) -> IndexPages {
        self.scan_part(0, 1)
    }

    /// As [`Index::scan`], but only one of `parts` parts, so that several workers can share a scan. `part` counts from 0. See
    /// [`Table::export_part`].
    pub fn scan_part(&self, part: u32, parts: u32) -> IndexPages {
        IndexPages::scan(self.clone(), part, parts)
    }

    /// The id of the active index that has replaced this one, with the same definition.
    fn successor(&self) -> Option<TableId> {
        let record = self.table.driver.record();
        let index = self.table.definition_in(&record)?.index(&self.definition.name)?;
        let is_successor = index.id != self.id
            && index.phase == Phase::Active
            && index.definition == *self.definition;
        is_successor.then_some(index.id)
    }

    /// Checks a query, and divides its values into those of the partition key and those of the sort key.
    fn split<'a>(
        &self,
        values: &'a [FieldValue],
        range: &SortRange,
    ) -> Result<(&'a [FieldValue], &'a [FieldValue]), ReadError> {
        let (definition, name) = (&*self.definition, &self.definition.name);
        if let SortRange::Prefix(FieldValue::Number(_)) = range {
            return Err(invalid(
                "only strings and bytes have prefixes: ask for a range of numbers",
            ));
        }
        let Some((partition, sort)) =
            values.split_at_checked(definition.partition_fields().count().max(1))
        else {
            let fields = Vec::from_iter(definition.partition_fields().map(IndexField::name));
            let wanted =
                if fields.is_empty() { "the partition key".to_owned() } else { fields.join(", ") };
            return Err(invalid(&format!(
                "a query of the index {name} needs a value for each of: {wanted}"
            )));
        };
        if sort.len() > definition.sort_fields().count() {
            return Err(invalid(&format!(
                "the query has more values than the index {name} has fields"
            )));
        }
        let fields = definition.partition_fields().zip(partition);
        fields
            .chain(definition.sort_fields().zip(sort))
            .try_for_each(|(field, value)| check_value(value, field))?;
        let unsorted = || {
            let further = if sort.is_empty() { "" } else { " further" };
            invalid(&format!(
                "the index {name} has no{further} field to sort by: leave the range out"
            ))
        };
        let next = definition.sort_fields().nth(sort.len());
        range.values().try_for_each(|value| check_value(value, next.ok_or_else(unsorted)?))?;
        let longest_bound = range.values().map(FieldValue::size_bytes).max().unwrap_or(0);
        let bytes = sort.iter().map(FieldValue::size_bytes).sum::<usize>() + longest_bound;
        if bytes > FIELDS_BYTES_MAX {
            return Err(ReadError::TooLarge {
                what: "a key of the index",
                bytes,
                bytes_max: FIELDS_BYTES_MAX,
            });
        }
        Ok((partition, sort))
    }

    fn indexed<'a>(&self, key: &'a Key, value: &'a Bytes) -> IndexedValue<'a> {
        IndexedValue::new(key, value, self.keys.is_some(), self.ring_key)
    }

    /// The row of an entry at this position.
    fn row(
        &self,
        content: EntryContent,
        expires: Option<HybridTime>,
        position: Key,
    ) -> Option<IndexRow> {
        let EntryContent { key, mut value } = content;
        if let Some(keys) =
            self.keys.as_ref().filter(|_| self.definition.projection != IndexProjection::All)
        {
            let attributes = keys.decode_key(&key.partition, &key.sort)?.into_iter();
            value = attributes
                .chain(Item::decode(&value).ok()?)
                .collect::<Item>()
                .encode()
                .ok()?
                .into();
        }
        Some(IndexRow { key, value, expires, position })
    }
}

/// Checks that entries can have this value in a field.
fn check_value(value: &FieldValue, field: &IndexField) -> Result<(), ReadError> {
    let (bytes, bytes_max) = (value.size_bytes(), FIELDS_BYTES_MAX);
    match field {
        _ if bytes > bytes_max => {
            Err(ReadError::TooLarge { what: "a key of the index", bytes, bytes_max })
        }
        IndexField::Attribute(key) if key_type(key.key_type) != value.key_type() => {
            let [wanted, given] =
                [key_type(key.key_type), value.key_type()].map(KeyType::attribute_type);
            Err(invalid(&format!(
                "the attribute {} has the type {wanted} in this index, not {given}",
                key.name
            )))
        }
        IndexField::Attribute(_) | IndexField::Pointer(_) => Ok(()),
    }
}
