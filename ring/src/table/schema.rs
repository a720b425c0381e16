//! The schema of a table whose values are items with typed attributes, as in Amazon DynamoDB.
//!
//! The cluster record only carries the schema. `quoit-protocol` derives the rules for items from it. The indexes of such
//! a table are no part of its schema: they are [those of the table](crate::Table::indexes), with attributes as fields.

use std::fmt;
use std::hash::Hasher;

use serde::{Deserialize, Serialize};
use siphasher::sip::SipHasher13;

use super::{NAME_BYTES_MAX, is_name_character};
use crate::WallTime;

/// Maximum length of the full name of a table, and of the names of attributes in a schema.
const FULL_NAME_BYTES_MAX: usize = 255;
/// Number of hexadecimal digits in the hash at the end of a shortened name.
const HASH_DIGITS: usize = 16;
/// The bit of [`TableSchema::expiry_version`] that says that stored expiries are in doubt. Released programs refuse a schema with a
/// further field, but they pass this number on, and only compare it.
const IN_DOUBT: u64 = 1 << 63;
/// Number of low bits of such a number that tell changes apart. The bits above them have the time of the first change.
const CHANGE_BITS: u32 = 16;
/// Maximum length of [`TableSchema::ended_attributes`].
const ENDED_ATTRIBUTES_MAX: usize = 8;

/// What the items of a `register` table must look like, and when they expire.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TableSchema {
    /// The name of the table, with up to 255 characters. See [`TableSchema::table_name`].
    pub full_name: String,
    /// The attributes that are the key of an item. They never change.
    pub keys: SchemaKeys,
    /// The attribute with the time at which an item expires, in seconds since 1970; `None` if items never expire.
    pub expiry_attribute: Option<String>,
    /// Whether items may still have an expiry that follows from an earlier `expiry_attribute`.
    pub is_expiry_pending: bool,
    /// Differs after each change of `expiry_attribute`. It also carries [`TableSchema::doubts_expiries_after`].
    pub expiry_version: u64,
    /// Tags and other settings that only the DynamoDB endpoint reads.
    pub settings: String,
    /// Counts the changes of the schema.
    pub version: u64,
    /// The id of the call that has created the table. By it, a repeated call recognises its own table.
    pub created_by: (u64, u64),
    /// The id of the call that has made this version.
    pub changed_by: (u64, u64),
    /// The expiry attributes that have ended while stored expiries were in doubt already, each with the time of its latest end. They
    /// confirm the expiries up to these times. Only nodes have them, and only in an upgraded record.
    #[doc(hidden)]
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ended_attributes: Vec<(String, WallTime)>,
}

/// The key attributes of a table or an index.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SchemaKeys {
    /// The attribute that is the partition key.
    pub partition: SchemaKey,
    /// The attribute that is the sort key, if there is one.
    pub sort: Option<SchemaKey>,
}

/// An attribute that is a key. As text, it is its name, a colon and its type: `id:S`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SchemaKey {
    /// The name of the attribute.
    pub name: String,
    /// The type that the attribute has in every item.
    pub key_type: SchemaKeyType,
}

/// The types that a key attribute can have.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SchemaKeyType {
    /// `S`
    String,
    /// `N`
    Number,
    /// `B`
    Binary,
}

/// Why a table cannot have a schema.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SchemaError {
    /// The full name is malformed, or is not that of the table.
    #[error("a schema has the name of its table: 1 to 255 letters, digits, '_', '-' or '.'")]
    Name,
    /// The name of an attribute is empty or too long.
    #[error("the names of attributes in a schema have 1 to 255 bytes")]
    AttributeName,
    /// The partition key and the sort key are the same attribute.
    #[error("the partition key and the sort key must be different attributes")]
    SameKeys,
    /// The schema is larger than [`TableSchema::BYTES_MAX`].
    #[error("a schema may have 64 KiB: use fewer tags")]
    TooLarge,
    /// The table has another policy than `register`.
    #[error("only register tables can have a schema")]
    Policy,
    /// The table has a default time to live.
    #[error(
        "a table with a schema has no default time to live: its items expire by one of their attributes"
    )]
    DefaultTtl,
}

impl crate::Table {
    /// Leaves out [`TableSchema::ended_attributes`], which clients and nodes of earlier releases cannot read.
    #[doc(hidden)]
    pub fn forget_ended_attributes(&mut self) {
        if let Some(schema) = self.schema.as_mut().filter(|it| !it.ended_attributes.is_empty()) {
            std::sync::Arc::make_mut(schema).ended_attributes.clear();
        }
    }
}

impl TableSchema {
    /// How much of a long name [`TableSchema::table_name`] keeps.
    pub(crate) const BEGINNING_BYTES: usize = NAME_BYTES_MAX - HASH_DIGITS - 1;

    /// Maximum size of a schema.
    pub const BYTES_MAX: usize = 64 << 10;
    /// Maximum size of all schemas of a cluster together. Each version of the cluster record is sent whole.
    pub const ALL_BYTES_MAX: usize = 4 << 20;

    /// A schema whose items never expire.
    pub fn new(full_name: impl Into<String>, keys: SchemaKeys) -> Self {
        Self {
            full_name: full_name.into(),
            keys,
            expiry_attribute: None,
            is_expiry_pending: false,
            expiry_version: 0,
            settings: String::new(),
            version: 0,
            created_by: (0, 0),
            changed_by: (0, 0),
            ended_attributes: Vec::new(),
        }
    }

    /// The name under which Quoit knows the table with this full name. Roles and commands use it.
    ///
    /// Released clients refuse a cluster record with a name of more than 64 characters. So a longer name becomes its first
    /// 47 characters, `-`, and 16 hexadecimal digits of its hash.
    pub fn table_name(full_name: &str) -> String {
        if full_name.len() <= NAME_BYTES_MAX {
            return full_name.to_owned();
        }
        let mut hasher = SipHasher13::new();
        hasher.write(full_name.as_bytes());
        let beginning: String = full_name.chars().take(Self::BEGINNING_BYTES).collect();
        format!("{beginning}-{:0HASH_DIGITS$x}", hasher.finish())
    }

    /// The time at which an earlier expiry attribute ended, as long as any replica may hold an expiry that follows from it. A
    /// stored expiry after this time deletes nothing unless the item's present attribute confirms it.
    pub fn doubts_expiries_after(&self) -> Option<WallTime> {
        if self.expiry_version & IN_DOUBT != 0 {
            return Some(WallTime((self.expiry_version & !IN_DOUBT) >> CHANGE_BITS));
        }
        // An earlier release has turned expiry off, and has not noted when.
        (self.is_expiry_pending && self.expiry_attribute.is_none()).then_some(WallTime(0))
    }

    /// Whether a pass over the items has work left.
    pub fn needs_expiry_pass(&self) -> bool {
        self.is_expiry_pending || self.doubts_expiries_after().is_some()
    }

    /// Whether the expiry attribute has not changed between two versions of a schema.
    #[doc(hidden)]
    pub fn has_expiry_of(&self, other: &Self) -> bool {
        (self.expiry_version ^ other.expiry_version) & !IN_DOUBT == 0
    }

    /// Notes that a pass has corrected all items: on a majority of their replicas, or on all of them.
    #[doc(hidden)]
    pub fn end_expiry_pass(&mut self, has_read_all_replicas: bool) {
        let stays_in_doubt = !has_read_all_replicas && self.doubts_expiries_after().is_some();
        self.is_expiry_pending = false;
        self.expiry_version &= !IN_DOUBT;
        if stays_in_doubt {
            self.expiry_version |= IN_DOUBT;
        }
    }

    /// Makes this schema the version after `held`. `now` is the corrected clock. For nodes.
    #[doc(hidden)]
    pub fn succeed(&mut self, held: &Self, now: WallTime) {
        (self.version, self.created_by) = (held.version + 1, held.created_by);
        if self.expiry_attribute != held.expiry_attribute {
            let ended = held.expiry_attribute.is_some().then_some(now);
            self.is_expiry_pending = true;
            self.expiry_version = match held.doubts_expiries_after().or(ended) {
                Some(time) => {
                    IN_DOUBT | (time.0 << CHANGE_BITS) | (self.version % (1 << CHANGE_BITS))
                }
                None => self.version,
            };
        } else if self.is_expiry_pending
            || held.doubts_expiries_after().is_none()
            || !self.has_expiry_of(held)
        {
            self.expiry_version = held.expiry_version;
        }
        self.ended_attributes.clone_from(&held.ended_attributes);
        let ended = held
            .expiry_attribute
            .as_ref()
            .filter(|_| self.expiry_attribute != held.expiry_attribute);
        if self.doubts_expiries_after().is_none() {
            self.ended_attributes.clear();
        } else if let Some(ended) = ended.filter(|_| held.doubts_expiries_after().is_some()) {
            // The doubt goes back to an earlier end, so it also covers the items that have expired by this attribute.
            self.ended_attributes.retain(|(name, _)| name != ended);
            self.ended_attributes.insert(0, (ended.clone(), now));
            self.ended_attributes.truncate(ENDED_ATTRIBUTES_MAX);
        }
    }

    /// This schema for a table that has no items yet, so that no expiry of an item can be wrong.
    #[must_use]
    pub fn without_items(&self) -> Self {
        Self { expiry_version: 0, is_expiry_pending: false, ..self.clone() }
    }

    /// An upper bound of the bytes that the schema takes in the cluster record.
    pub fn size_bytes(&self) -> usize {
        let texts = self.full_name.len()
            + self.expiry_attribute.as_ref().map_or(0, String::len)
            + self.settings.len();
        90 + texts + self.keys.size_bytes()
    }

    /// Checks the schema for the table with this name.
    pub fn check(&self, table: &str) -> Result<(), SchemaError> {
        let fits = |name: &str| (1..=FULL_NAME_BYTES_MAX).contains(&name.len());
        let is_name = fits(&self.full_name) && self.full_name.chars().all(is_name_character);
        if !is_name || Self::table_name(&self.full_name) != table {
            return Err(SchemaError::Name);
        }
        let mut names = self.keys.iter().map(|key| &key.name).chain(&self.expiry_attribute);
        if !names.all(|name| fits(name)) {
            return Err(SchemaError::AttributeName);
        }
        if self.keys.sort.as_ref().is_some_and(|sort| sort.name == self.keys.partition.name) {
            return Err(SchemaError::SameKeys);
        }
        if self.size_bytes() > Self::BYTES_MAX {
            return Err(SchemaError::TooLarge);
        }
        Ok(())
    }
}

impl SchemaKeys {
    /// The partition key, and then the sort key if there is one.
    pub fn iter(&self) -> impl Iterator<Item = &SchemaKey> {
        [&self.partition].into_iter().chain(&self.sort)
    }

    fn size_bytes(&self) -> usize {
        self.iter().map(|key| 12 + key.name.len()).sum()
    }
}

impl SchemaKey {
    /// The key attribute with this name and type.
    pub fn new(name: impl Into<String>, key_type: SchemaKeyType) -> Self {
        Self { name: name.into(), key_type }
    }
}

impl fmt::Display for SchemaKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let key_type = match self.key_type {
            SchemaKeyType::String => 'S',
            SchemaKeyType::Number => 'N',
            SchemaKeyType::Binary => 'B',
        };
        write!(f, "{}:{key_type}", self.name)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::{ConflictPolicy, Table, TableId, TableOptions};

    fn keys(partition: &str, sort: Option<&str>) -> SchemaKeys {
        let key = |name| SchemaKey::new(name, SchemaKeyType::String);
        SchemaKeys { partition: key(partition), sort: sort.map(key) }
    }

    fn table_with(schema: TableSchema) -> Table {
        let options = TableOptions { policy: ConflictPolicy::Register, ..TableOptions::default() };
        Table { schema: Some(Arc::new(schema)), ..Table::new(TableId(1), "orders", options) }
    }

    #[test]
    fn expiries_are_in_doubt_from_the_end_of_an_attribute_until_all_replicas_were_read() {
        let mut schema = TableSchema::new("orders", keys("id", None));
        let mut doubt_after = |now, change: fn(&mut TableSchema)| {
            let held = schema.clone();
            change(&mut schema);
            schema.succeed(&held, WallTime(now));
            assert_eq!(
                schema.has_expiry_of(&held),
                schema.expiry_attribute == held.expiry_attribute
            );
            schema.doubts_expiries_after().map(|time| time.0)
        };
        assert_eq!(doubt_after(10, |it| it.expiry_attribute = Some("a".into())), None);
        assert_eq!(doubt_after(20, |it| it.expiry_attribute = None), Some(20));
        assert_eq!(doubt_after(30, |it| it.expiry_attribute = Some("b".into())), Some(20));
        assert_eq!(doubt_after(40, |it| it.end_expiry_pass(false)), Some(20));
        assert_eq!(doubt_after(50, |it| it.expiry_version = 0), Some(20));
        assert_eq!(doubt_after(60, |it| it.end_expiry_pass(true)), None);
        (schema.expiry_attribute, schema.is_expiry_pending) = (None, true);
        assert_eq!(
            schema.doubts_expiries_after(),
            Some(WallTime(0)),
            "as earlier releases leave it"
        );
    }

    #[test]
    fn long_names_are_shortened_in_a_way_that_never_changes() {
        assert_eq!(TableSchema::table_name(&"a".repeat(64)), "a".repeat(64));
        let short = TableSchema::table_name(&"a".repeat(65));
        assert_eq!(short, format!("{}-f98268d41ad56f40", "a".repeat(47)));
        assert_ne!(short, TableSchema::table_name(&"a".repeat(66)));
        assert_eq!(TableSchema::new("a".repeat(65), keys("id", None)).check(&short), Ok(()));
    }

    #[test]
    fn each_fault_of_a_schema_is_named() {
        type Fault = fn(&mut TableSchema);
        let cases: [(Fault, SchemaError); 5] = [
            (|it| it.full_name = "other".into(), SchemaError::Name),
            (|it| it.keys = keys("", None), SchemaError::AttributeName),
            (|it| it.expiry_attribute = Some("t".repeat(256)), SchemaError::AttributeName),
            (|it| it.keys = keys("id", Some("id")), SchemaError::SameKeys),
            (|it| it.settings = "x".repeat(64 << 10), SchemaError::TooLarge),
        ];
        for (fault, expected) in cases {
            let mut schema = TableSchema::new("orders", keys("id", None));
            fault(&mut schema);
            assert_eq!(table_with(schema).check_schema(), Err(expected));
        }
    }

    #[test]
    fn a_table_with_a_schema_is_a_register_table_without_a_default_time_to_live() {
        let mut table = table_with(TableSchema::new("orders", keys("id", None)));
        assert_eq!(table.check_schema(), Ok(()));
        table.options.ttl_ms = Some(1);
        assert_eq!(table.check_schema(), Err(SchemaError::DefaultTtl));
        table.options.policy = ConflictPolicy::Latest;
        assert_eq!(table.check_schema(), Err(SchemaError::Policy));
    }

    #[test]
    fn released_programs_skip_the_schema_and_see_a_register_table() {
        #[derive(Deserialize)]
        struct ReleasedTable {
            name: String,
            is_register: bool,
        }
        let mut schema = TableSchema::new("orders", keys("id", Some("day")));
        schema.expiry_attribute = Some("ttl".into());
        (schema.created_by, schema.changed_by) = ((u64::MAX, u64::MAX), (u64::MAX, u64::MAX));
        assert!(rmp_serde::to_vec(&schema).unwrap().len() <= schema.size_bytes());
        let table = table_with(schema);
        let encoded = rmp_serde::to_vec(&table).unwrap();
        assert_eq!(rmp_serde::from_slice::<Table>(&encoded).unwrap(), table);
        let released: ReleasedTable = rmp_serde::from_slice(&encoded).unwrap();
        assert_eq!((released.name.as_str(), released.is_register), ("orders", true));
    }
}
