//! The options of a table as a part of [`Definitions`](super::Definitions), so that the copy of an export behaves like its original.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::num::NonZeroU64;
use std::str::FromStr;

use quoit_admin::parse_key_attribute;
use quoit_ring::growth::ReplicaChoice;
use quoit_ring::{
    ConflictPolicy, Level, SchemaKey, SchemaKeys, Table, TableId, TableOptions, TableSchema,
};
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The names of the fields are a stored format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Options {
    #[serde(serialize_with = "write_text", deserialize_with = "read_text")]
    policy: ConflictPolicy,
    n: u8,
    /// Whether nobody has chosen N.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    grows: bool,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    datacenters: BTreeMap<String, u8>,
    #[serde(serialize_with = "write_text", deserialize_with = "read_text")]
    r: Level,
    #[serde(serialize_with = "write_text", deserialize_with = "read_text")]
    w: Level,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    sloppy: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    ttl_ms: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    max_rate: Option<NonZeroU64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    max_bytes: Option<NonZeroU64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    schema: Option<Schema>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Schema {
    key: KeyAttribute,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    sort: Option<KeyAttribute>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    ttl_attribute: Option<String>,
    /// [`TableSchema::settings`], such as tags.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    settings: String,
}

/// Written as `id:S`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct KeyAttribute(
    #[serde(serialize_with = "write_text", deserialize_with = "read_key")] SchemaKey,
);

impl Options {
    pub(super) fn of(table: &Table) -> Self {
        let TableOptions { read_level, write_level, policy, ttl_ms, sloppy, replication: _ } =
            table.options;
        let schema = table.schema.as_deref().map(|schema| Schema {
            key: KeyAttribute(schema.keys.partition.clone()),
            sort: schema.keys.sort.clone().map(KeyAttribute),
            ttl_attribute: schema.expiry_attribute.clone(),
            settings: schema.settings.clone(),
        });
        Self {
            policy,
            n: table.replicas_max(),
            grows: matches!(table.replica_choice, ReplicaChoice::Nobody | ReplicaChoice::Cancelled),
            datacenters: table.datacenters.iter().cloned().collect(),
            r: read_level,
            w: write_level,
            sloppy,
            ttl_ms,
            max_rate: table.own_quota().rate_max,
            max_bytes: table.own_quota().bytes_max,
            schema,
        }
    }

    /// A table with these options. It belongs to no cluster.
    pub(super) fn table(&self, name: &str) -> Table {
        let options = TableOptions {
            replication: self.n,
            read_level: self.r,
            write_level: self.w,
            policy: self.policy,
            ttl_ms: self.ttl_ms,
            sloppy: self.sloppy,
        };
        let mut table = Table::new(TableId(1), name, options);
        table.datacenters = self.datacenters.clone().into_iter().collect();
        if self.grows {
            table.replica_choice = ReplicaChoice::Nobody;
        }
        table.quota.rate_max = self.max_rate;
        table.quota.bytes_max = self.max_bytes;
        table.schema = self.schema.clone().map(|written| {
            let keys = SchemaKeys { partition: written.key.0, sort: written.sort.map(|it| it.0) };
            let mut schema = TableSchema::new(name, keys);
            schema.expiry_attribute = written.ttl_attribute;
            schema.settings = written.settings;
            schema.into()
        });
        table
    }
}

fn write_text<S: Serializer>(value: &impl Display, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(value)
}

fn read_text<'a, D: Deserializer<'a>, T: FromStr<Err: Display>>(from: D) -> Result<T, D::Error> {
    String::deserialize(from)?.parse().map_err(D::Error::custom)
}

fn read_key<'a, D: Deserializer<'a>>(from: D) -> Result<SchemaKey, D::Error> {
    parse_key_attribute(&String::deserialize(from)?).map_err(D::Error::custom)
}
